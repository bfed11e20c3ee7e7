//! Describes the forecast of the drains: which nodes are slow or blocked, why, and what to change.

use std::cmp::Reverse;

use engine::plan;
use indexmap::{IndexMap, IndexSet};
use stdlib::drain_forecast::{BetterOrder, DrainForecast, DrainVerdict, PlanForecast, Shortage};

use crate::plan::estimate::about;
use crate::wording::{count, first_of, took};

/// The maximum number of applications without a ready pod that a plan names.
const MOST_OUTAGES: usize = 50;

/// Several nodes whose drains are described in one line.
#[derive(Default)]
struct Group<'f> {
    nodes: IndexSet<&'f str>,
    pods: IndexSet<&'f str>,
    /// The applications that are short of pods after the proposed change, each at its worst moment.
    then: IndexMap<&'f str, &'f Shortage>,
    rounds: usize,
    ms: u64,
}

/// Returns the blocked drains, each reason once and with what to do. Then come the pods that do not start again, and what the
/// forecast does not consider.
pub(super) fn warnings(forecast: &PlanForecast) -> Vec<(String, String)> {
    let groups = groups(&forecast.drains).into_iter();
    let blocked = groups.filter(|((verdict, ..), _)| *verdict == Reverse(DrainVerdict::Blocked));
    let blocked = blocked.map(|((_, text, fix), group)| {
        let cost = cost(&group).map(|cost| format!(". Then {cost}")).unwrap_or_default();
        (format!("drain of {}", node_names(&group)), format!("{text}. To do: {fix}{cost}"))
    });
    let down = down(&forecast.drains).into_iter();
    let down = down.map(|(node, text, fix)| (format!("drain of {node}"), format!("{text}. To do {fix}")));
    let unknown = forecast.unknown.iter().map(|why| ("drain forecast".to_string(), why.clone()));
    let stopped = outages(&forecast.drains, |short| short.wanted > 1 && short.cordoned.is_empty());
    let stopped = (!stopped.is_empty())
        .then(|| format!("these applications lose their last ready pod: {}", first_of(&stopped)));
    let others =
        stopped.into_iter().chain(forecast.warnings.iter().cloned()).map(|text| ("drains".to_string(), text));
    blocked.chain(down).chain(others).chain(unknown).collect()
}

/// Returns how many nodes have no problem, and a line for each problem. Returns nothing if there is no forecast.
pub fn lines(forecast: &PlanForecast) -> Vec<String> {
    let PlanForecast { drains, order, unknown, warnings, stopped: _ } = forecast;
    let mut lines = Vec::new();
    if !drains.is_empty() {
        let nodes: IndexSet<&str> = drains.iter().map(|drain| drain.node.as_str()).collect();
        let others = drains.iter().filter(|drain| drain.verdict != DrainVerdict::Ok);
        let others: IndexSet<&str> = others.map(|drain| drain.node.as_str()).collect();
        let ok = nodes.len() - others.len();
        lines.push(format!("drains: {ok} of {} ok", count(nodes.len(), "node")));
    } else if !unknown.is_empty() {
        lines.push("drains: no forecast".to_string());
    }
    for ((Reverse(verdict), text, fix), group) in groups(drains) {
        let nodes = node_names(&group);
        if verdict == DrainVerdict::Blocked {
            let pods: Vec<String> = group.pods.iter().map(|pod| pod.to_string()).collect();
            lines.push(format!("  blocked  {nodes}: {text}: {}", first_of(&pods)));
            lines.push(format!("           to do: {fix}"));
            lines.extend(cost(&group).map(|cost| format!("           then {cost}")));
        } else {
            let time = format!("{}, {}", count(group.rounds, "round"), about(group.ms));
            lines.push(format!("  slow     {nodes}: {text} ({time})"));
        }
    }
    lines.extend(short_lines(drains).map(|line| format!("  short    {line}")));
    for (_, text, fix) in down(drains) {
        lines.push(format!("  down     {text}"));
        lines.push(format!("           to do {fix}"));
    }
    let deleted = drains.iter().flat_map(|drain| drain.deleted.iter().map(move |pod| (drain, pod)));
    let deleted: Vec<String> = deleted.map(|(drain, pod)| format!("{pod} ({})", drain.node)).collect();
    if !deleted.is_empty() {
        lines.push(format!("  deleted  pods without a controller do not come back: {}", first_of(&deleted)));
    }
    lines.extend(order.as_ref().map(order_line));
    lines.extend(warnings.iter().map(|text| format!("  warning  {text}")));
    lines.extend(unknown.iter().map(|why| format!("  unknown  {why}")));
    lines
}

/// Returns a line for each application that has no ready pod for a time, and one for each reason why others are short of pods.
pub fn short_lines(drains: &[DrainForecast]) -> impl Iterator<Item = String> {
    let mut lines: Vec<String> = outages(drains, |short| short.cordoned.is_empty());
    let more = lines.split_off(lines.len().min(MOST_OUTAGES)).len();
    lines.extend((more > 0).then(|| format!("{}; `--json` has them", count(more, "more application"))));
    lines.iter_mut().for_each(|line| line.insert_str(0, "no ready pod: "));
    for (leaves, what) in
        [(false, "fewer pods until the node is back"), (true, "fewer pods until you add a node")]
    {
        let apps = worst_moments(drains, |drain, short| {
            short.cordoned.is_empty() && short.ready > 0 && drain.leaves == leaves
        });
        lines.extend((!apps.is_empty()).then(|| format!("{what}: {}", first_of(&apps))));
    }
    lines.into_iter()
}

/// Describes the applications that have no ready pod for a time, those with several replicas first.
fn outages(drains: &[DrainForecast], is_meant: impl Fn(&Shortage) -> bool) -> Vec<String> {
    let mut by_app: IndexMap<&str, Vec<(&DrainForecast, &Shortage)>> = IndexMap::new();
    for drain in drains {
        for short in drain.short.iter().filter(|short| short.ready == 0 && is_meant(short)) {
            by_app.entry(&short.application).or_default().push((drain, short));
        }
    }
    by_app.sort_by_cached_key(|_, all| all[0].1.wanted < 2);
    let describe = |all: &Vec<(&DrainForecast, &Shortage)>| {
        let (drain, first) = all[0];
        let time = match all.iter().map(|(_, short)| short.lasts_ms).sum() {
            _ if drain.leaves && !first.why.is_empty() => "until you add a node".to_string(),
            0 if first.why.is_empty() => "until a new pod has started".to_string(),
            0 => "until the node is back".to_string(),
            time @ ..60_000 => format!("for about {}", took(time)),
            time => format!("for {}", about(time)),
        };
        let times =
            if all.len() > 1 { format!(" in all, during {} drains", all.len()) } else { String::new() };
        format!("{} {time}{times} ({}, after {})", first.application, drain.node, about(drain.at))
    };
    by_app.values().map(describe).collect()
}

/// Returns the nodes that stay cordoned although some pods need them, each with these pods' applications and what to do.
fn down(drains: &[DrainForecast]) -> Vec<(&str, String, String)> {
    let short = drains.iter().flat_map(|drain| &drain.short);
    let nodes: IndexSet<&str> = short.map(|short| short.cordoned.as_str()).collect();
    let nodes = nodes.into_iter().filter(|node| !node.is_empty());
    let describe = |node| {
        let apps = first_of(&worst_moments(drains, |_, short| short.cordoned == node));
        let why = format!("{node} was cordoned before the run and stays cordoned");
        let text = format!("{why}, so some pods do not start again: {apps}");
        (node, text, format!("before or after the run: kubectl uncordon {node}"))
    };
    nodes.map(describe).collect()
}

/// Describes some shortages: of each application, the first of the moments with the fewest pods.
fn worst_moments(
    drains: &[DrainForecast],
    is_meant: impl Fn(&DrainForecast, &Shortage) -> bool,
) -> Vec<String> {
    let short = drains.iter().flat_map(|drain| drain.short.iter().map(move |short| (drain, short)));
    let mut worst: IndexMap<&str, (&DrainForecast, &Shortage)> = IndexMap::new();
    for (drain, shortage) in short.filter(|(drain, short)| is_meant(drain, short)) {
        let known = worst.entry(&shortage.application).or_insert((drain, shortage));
        if shortage.ready < known.1.ready {
            *known = (drain, shortage);
        }
    }
    worst.into_values().map(|(drain, short)| shortage(drain, short)).collect()
}

/// Describes an application that is short of pods: how many it has, and during which drain.
fn shortage(drain: &DrainForecast, short: &Shortage) -> String {
    let Shortage { application, ready, wanted, .. } = short;
    format!("{application} {ready} of {wanted} ({}, after {})", drain.node, about(drain.at))
}

/// Proposes another order, with what it improves.
fn order_line(order: &BetterOrder) -> String {
    let BetterOrder { first, planned, then } = order;
    let numbers = [
        ("blocked drains", planned.blocked, then.blocked),
        ("times with too few pods", planned.short, then.short),
    ];
    let better = numbers.into_iter().filter(|(_, planned, then)| then < planned);
    let better = better.map(|(what, planned, then)| format!("{then} {what} instead of {planned}"));
    let better = better.collect::<Vec<_>>().join(", ");
    format!("  order    better with `--set early={}`: {better}", first.join(","))
}

/// Groups the causes of slow and blocked drains, the blocked ones first. The key has the verdict, the text and what to do.
fn groups(drains: &[DrainForecast]) -> IndexMap<(Reverse<DrainVerdict>, &str, &str), Group<'_>> {
    let mut groups: IndexMap<_, Group<'_>> = IndexMap::new();
    for drain in drains {
        for cause in &drain.causes {
            let key = (Reverse(drain.verdict), cause.text.as_str(), cause.fix.as_str());
            let group = groups.entry(key).or_default();
            group.nodes.insert(&drain.node);
            group.pods.extend(cause.pods.iter().map(String::as_str));
            for short in &cause.then {
                let worst = group.then.entry(&short.application).or_insert(short);
                if short.ready < worst.ready {
                    *worst = short;
                }
            }
            group.rounds = group.rounds.max(drain.rounds);
            group.ms = group.ms.max(drain.ms + drain.waits_ms);
        }
    }
    groups.sort_by(|(one, ..), _, (other, ..), _| one.cmp(other));
    groups
}

/// Describes the applications that are short of pods after the proposed change, or returns `None` if there are none.
fn cost(group: &Group<'_>) -> Option<String> {
    let describe = |short: &&Shortage| {
        let Shortage { application, ready, wanted, why, cordoned, .. } = short;
        let until = match (why.as_str(), cordoned.as_str()) {
            ("", _) => "a new one has started".to_string(),
            (_, "") => "the node is back".to_string(),
            (_, node) => format!("you uncordon {node}"),
        };
        format!("{application} has {ready} of {wanted} pods until {until}")
    };
    let apps: Vec<String> = group.then.values().map(describe).collect();
    (!apps.is_empty()).then(|| first_of(&apps))
}

fn node_names(group: &Group<'_>) -> String {
    plan::names(&group.nodes.iter().copied().collect::<Vec<&str>>())
}

#[cfg(test)]
mod tests {
    use stdlib::drain_forecast::{Cause, Disruption};

    use super::*;

    fn drain(node: &str, verdict: DrainVerdict, causes: Vec<Cause>) -> DrainForecast {
        let step = format!("workers/{node}/drain");
        let node = node.to_string();
        let at = 700_000;
        let short = Vec::new();
        let deleted = Vec::new();
        DrainForecast {
            step,
            node,
            at,
            verdict,
            pods: 2,
            rounds: 2,
            ms: 35_000,
            causes,
            short,
            deleted,
            leaves: false,
            waits_ms: 0,
            recovery_ms: 0,
        }
    }

    fn cause(text: &str, pod: &str, fix: &str) -> Cause {
        Cause { text: text.into(), pods: vec![pod.into()], fix: fix.into(), then: Vec::new() }
    }

    #[test]
    fn a_proposed_change_has_a_cost() {
        let short = |ready, why: &str, cordoned: &str| Shortage {
            application: "shop/web".to_string(),
            ready,
            wanted: 4,
            why: why.to_string(),
            ms: 0,
            lasts_ms: 0,
            cordoned: cordoned.to_string(),
        };
        let forecast = |shortages: Vec<Shortage>| {
            let blocked = |(index, short): (usize, Shortage)| {
                let mut cause = cause("budget shop/web allows 0 pods", "shop/web-1", "kubectl patch pdb web");
                cause.then.push(short);
                drain(&format!("w{index}"), DrainVerdict::Blocked, vec![cause])
            };
            let drains = shortages.into_iter().enumerate().map(blocked).collect();
            PlanForecast { drains, ..PlanForecast::default() }
        };
        let full = "all nodes are full";
        for (shortages, cost) in [
            (vec![short(3, full, ""), short(1, full, "")], "1 of 4 pods until the node is back"),
            (vec![short(0, full, "w0")], "0 of 4 pods until you uncordon w0"),
            (vec![short(0, "", "")], "0 of 4 pods until a new one has started"),
        ] {
            let forecast = forecast(shortages);
            assert_eq!(lines(&forecast)[3..], [format!("           then shop/web has {cost}")]);
            let (_, why) = warnings(&forecast).remove(0);
            assert!(
                why.ends_with(&format!(". To do: kubectl patch pdb web. Then shop/web has {cost}")),
                "{why}"
            );
        }
    }

    #[test]
    fn pods_that_need_a_cordoned_node_do_not_start_again() {
        let mut drains = vec![drain("w1", DrainVerdict::Slow, Vec::new())];
        drains[0].short = vec![Shortage {
            application: "shop/web".to_string(),
            ready: 0,
            wanted: 4,
            why: "all other nodes are out of service".to_string(),
            ms: 0,
            lasts_ms: 0,
            cordoned: "w1".to_string(),
        }];
        let forecast = PlanForecast { drains, ..PlanForecast::default() };
        let text = "w1 was cordoned before the run and stays cordoned, so some pods do not start again: \
                    shop/web 0 of 4 (w1, after about 12m)";
        let expected = [
            "drains: 0 of 1 node ok".to_string(),
            format!("  down     {text}"),
            "           to do before or after the run: kubectl uncordon w1".to_string(),
        ];
        assert_eq!(lines(&forecast), expected);
        let why = format!("{text}. To do before or after the run: kubectl uncordon w1");
        assert_eq!(warnings(&forecast), [("drain of w1".to_string(), why)]);
    }

    #[test]
    fn nodes_with_the_same_cause_share_a_line() {
        let held = |pod: &str| vec![cause("budget shop/web allows 0 pods", pod, "kubectl patch pdb web")];
        let mut drains = vec![
            drain("w1", DrainVerdict::Slow, vec![cause("budget shop/db needs 2 of its 3 pods", "", "")]),
            drain("w2", DrainVerdict::Blocked, held("shop/web-1")),
            drain("w3", DrainVerdict::Ok, Vec::new()),
            drain("w4", DrainVerdict::Blocked, held("shop/web-2")),
        ];
        let short = |application: &str, ready, ms| Shortage {
            application: application.to_string(),
            ready,
            wanted: 3,
            why: if ms == 0 { "all nodes are full".to_string() } else { String::new() },
            ms,
            lasts_ms: ms,
            cordoned: String::new(),
        };
        drains[2].short =
            vec![short("shop/cache", 0, 4_000), short("shop/db", 0, 840_000), short("shop/web", 2, 0)];
        drains[3].short = vec![short("shop/web", 1, 0)];
        drains[2].deleted.push("shop/debug".into());
        let order = BetterOrder {
            first: vec!["w3".into(), "w1".into()],
            planned: Disruption { blocked: 2, short: 3 },
            then: Disruption { blocked: 2, short: 0 },
        };
        let unknown = vec!["cannot list the persistent volumes".into()];
        let forecast = PlanForecast { drains, order: Some(order), unknown, ..PlanForecast::default() };
        let expected = [
            "drains: 1 of 4 nodes ok",
            "  blocked  w2, w4: budget shop/web allows 0 pods: shop/web-1, shop/web-2",
            "           to do: kubectl patch pdb web",
            "  slow     w1: budget shop/db needs 2 of its 3 pods (2 rounds, less than 1m)",
            "  short    no ready pod: shop/cache for about 4s (w3, after about 12m)",
            "  short    no ready pod: shop/db for about 14m (w3, after about 12m)",
            "  short    fewer pods until the node is back: shop/web 1 of 3 (w4, after about 12m)",
            "  deleted  pods without a controller do not come back: shop/debug (w3)",
            "  order    better with `--set early=w3,w1`: 0 times with too few pods instead of 3",
            "  unknown  cannot list the persistent volumes",
        ];
        assert_eq!(lines(&forecast), expected);
        let expected = [
            ("drain of w2, w4", "budget shop/web allows 0 pods. To do: kubectl patch pdb web"),
            (
                "drains",
                "these applications lose their last ready pod: shop/cache for about 4s (w3, after about 12m), \
                 shop/db for about 14m (w3, after about 12m)",
            ),
            ("drain forecast", "cannot list the persistent volumes"),
        ];
        assert_eq!(warnings(&forecast), expected.map(|(about, why)| (about.to_string(), why.to_string())));
        assert_eq!(lines(&PlanForecast::default()), Vec::<String>::new());
    }
}
