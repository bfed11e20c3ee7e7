//! Judges the step between two releases of a runtime, and advises one to a node whose runtime is too old. Each release in a hint is
//! one that the node can get.

use std::collections::HashMap;

use dsl::value::Minor;
use engine::inventory::Node;
use engine::problem::{Advice, Failure, Finding, Remedy};
use runtime::action::Context;
use runtime::failed_read::OrLog;

use super::installed::{self, InstalledProgram, runtime_of};
use super::releases::{self, AUTO, ReleaseGoal, SETTING, follows_kubernetes, is_supported, line, step_hint};
use crate::checks::Findings;
use crate::finding::RUNTIME;
use crate::host::Host;
use crate::host::runtimes::{self, AgeSeverity};
use crate::verb::Result;

/// Returns the finding for a step that the makers of a runtime do not support. Its name is the same on all nodes with this step.
pub(super) async fn judge(host: &Host, installed: &InstalledProgram) -> Result<Option<Finding>> {
    let InstalledProgram { release: now, goal, .. } = installed;
    let runtime = runtime_of(host)?;
    let name = &runtime.name;

    let (text, hint) = if goal.is_below(now) {
        (
            format!("{name} {now} is newer than {goal}, and downgrades are not supported"),
            Some("choose a newer version".into()),
        )
    } else if !is_supported(runtime, now, &goal.0) {
        let text = format!("{name} does not support upgrading from {now} to {goal}");
        (text, step_hint(runtime, now, goal, &installed.offered(host).await?))
    } else {
        return Ok(None);
    };

    let minor = |release: &str| line(release).iter().map(u32::to_string).collect::<Vec<_>>().join(".");
    let no_other = "the repositories have no version with a supported upgrade path; if you accept this one, kup tests each node and can roll back";
    let finding = RUNTIME.at(&format!("{}-to-{}", minor(now), minor(&goal.0)), text);
    Ok(Some(finding.with_hint(hint.unwrap_or_else(|| no_other.into()))))
}

/// Fails if the step is not supported, and nobody has accepted this.
pub(super) async fn expect_decided(cx: &Context, host: &Host, installed: &InstalledProgram) -> Result<()> {
    match judge(host, installed).await? {
        Some(finding) if !cx.accepted.contains(&finding.name()) => Err(Failure::of(vec![finding])),
        _ => Ok(()),
    }
}

/// Reports the nodes whose runtime is too old for a version of Kubernetes, and offers its upgrade.
pub(crate) async fn check_without_upgrade(cx: &Context, nodes: &[&Node], to: Minor, findings: &mut Findings) {
    // Nodes with the same system and runtime have the same repositories, so one of them answers for all.
    let mut known: HashMap<(&str, &str), Advice> = HashMap::new();
    for node in nodes {
        let Some((weight, text)) = releases::misfit(node, runtimes::reported(&node.runtime).1, to) else {
            continue;
        };
        let mut finding = RUNTIME.on(&node.name, text);

        if weight != AgeSeverity::Note {
            let kind = (node.os.as_str(), node.runtime.as_str());
            let advice = match known.get(&kind) {
                Some(advice) => advice.clone(),
                None => advise(cx, node, to).await,
            };
            finding.hint.clone_from(&advice);
            known.insert(kind, advice);
        }
        releases::report(weight, finding, findings);
    }
}

async fn advise(cx: &Context, node: &Node, to: Minor) -> Advice {
    let host = Host::named(cx, node);
    // kup cannot upgrade Docker, and k3s and RKE2 contain their runtime.
    let Ok(runtime) = runtime_of(&host) else { return Advice::default() };
    let (name, now) = runtimes::reported(&node.runtime);
    let setting = |question: String| {
        Advice::new(
            "add ",
            Remedy::offer(SETTING, AUTO, question),
            ", which upgrades it during the same drain",
        )
    };
    let offer = |goal: &ReleaseGoal| setting(format!("Upgrade {name} to {goal} during the same drain?"));

    if follows_kubernetes(runtime) {
        let goal = ReleaseGoal::at_least(now, to);
        return if goal.is_met_by(now) { Advice::default() } else { offer(&goal) };
    }

    let read = async {
        let installed = installed::runtime(cx, &host, AUTO).await.or_log()??;
        Some((installed.offered(&host).await.or_log()?, installed.goal))
    };
    // The run would be refused with the setting alone, so two of these sentences have no remedy.
    let setting = setting(String::new());
    match read.await {
        None => setting,
        Some((offered, goal)) if !offered.iter().any(|release| goal.is_met_by(release)) => {
            format!("the repositories have no {name} {goal} or newer; add a repository that does, then {setting}").into()
        }
        Some((_, goal)) if is_supported(runtime, now, &goal.0) => offer(&goal),
        Some((offered, goal)) => step_hint(runtime, now, &goal, &offered).unwrap_or_else(|| {
            format!("{setting}. The repositories have {goal}, which is not a supported upgrade path, so kup will ask you to confirm").into()
        }),
    }
}
