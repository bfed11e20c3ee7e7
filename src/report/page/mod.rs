//! `kup report`: renders a run as a single HTML page without external resources. It reads the journal like
//! the other reports, and contains the same log as the plain output. `kup watch` serves the same page, with more about
//! the present.
//!
//! maud escapes HTML. Text from a run also needs `printable` or `one_line`, which mask credentials.

mod axis;
mod downtime;
mod history;
mod live;
mod output;

use engine::event::Event;
use engine::params::ValueOrigin;
use engine::plan::{Plan, StepId};
use engine::scheduler::StepState;
use indexmap::IndexMap;
use maud::{Html, ToHtml, html};
use operations::plan::laws;
use operations::record::proposal::Proposal;
use operations::record::run_record::RunRecord;
use operations::record::summary::{
    AttemptNumber, RecordedDecision, StepActivity, StepPeriod, StepResult, StepSummary,
};
use operations::wording::{clock, count, took};
use operations::{one_line, printable};
use stdlib::host::log_cause::chain;

use self::axis::TimeAxis;
use self::history::RunHistory;
use super::text::TextReporter;
use super::{NodesByPool, RunSnapshot, ending, node_lines, state_text, warning_lines};
use crate::report::why::WhyCause;

pub(crate) use self::live::LiveData;

/// The maximum number of rows in the timeline. The table contains all nodes.
const MAX_ROWS: usize = 300;
/// The minimum duration of a listed wait, in milliseconds.
const MIN_WAIT_MS: u64 = 5000;

/// Renders the page of a run. `next` are the alternatives for continuing it, and `remaining` says what remains for its exceptions.
/// With `live`, this is the page that `kup watch` serves, whose script replaces the content when the run changes.
pub(crate) fn page(
    snapshot: &RunSnapshot<'_>,
    remaining: &[String],
    next: &[Proposal],
    live: Option<&LiveData>,
) -> String {
    let saved = snapshot.saved;
    let history = &RunHistory::of(snapshot.saved);
    let plan = saved.plan();
    let log = log(saved, history);

    let content = html! {
        // First the present.
        (state(snapshot, remaining, next, live))
        (nodes(&NodesByPool::of(saved)))
        @if live.is_some() { (live::activity(snapshot, &log)) }

        // Then the record of the run.
        (downtime::totals(saved.scheduler().plan(), history))
        (facts(snapshot, history))
        (differences(history))
        (timeline(plan, history))
        (pauses(history))
        (failures(plan, history))
        (output::of_failed_steps(saved))
        (decisions(history))
        (waits(plan, history))
        (steps(plan, history, |id| snapshot.step_state(id) != StepState::Waiting))
        (commands(saved, history))
        (foot(saved, &log))
    };
    document(snapshot, live.is_some(), content).into_string()
}

/// Renders the page around its content, with the title, the cluster and the state.
fn document(snapshot: &RunSnapshot<'_>, is_live: bool, content: Html) -> Html {
    let saved = snapshot.saved;
    let is_interrupted = is_live && !snapshot.alive && !saved.is_stopped();
    let state = if is_interrupted { "interrupted".to_string() } else { state_text(saved) };
    // The style sheet has a class for the color of the state.
    let has_regressions = saved.is_over() && !saved.summary().regressions.is_empty();
    let class = if saved.is_done_with_exceptions() || has_regressions {
        "except".to_string()
    } else {
        state.replace(' ', "-")
    };

    // The content security policy prevents the page from loading or running anything else, even if a text from
    // the run contains markup.
    let live_policy = if is_live { "; script-src 'self'; connect-src 'self'" } else { "" };
    let policy = format!("default-src 'none'; style-src 'unsafe-inline'{live_policy}");
    let title = printable(&saved.plan().title);

    html! {
        (Html::from_already_escaped_const("<!doctype html>\n"))
        html lang="en" { "\n"
            head { "\n"
                meta charset="utf-8"; "\n"
                meta http-equiv="Content-Security-Policy" content=(policy); "\n"
                meta name="viewport" content="width=device-width, initial-scale=1"; "\n"
                title { (printable(&saved.cluster().short())) ": " (state) ": " (title) } "\n"
                style { "\n" (Html::from_already_escaped_const(include_str!("page.css"))) } "\n"
                @if is_live { script src="live.js" defer {} "\n" }
            } "\n"
            body { "\n"
                header { "\n"
                    h1 { (title) } "\n"
                    p class="cluster" { (printable(&saved.cluster().with_size(&saved.stored.inventory))) } "\n"
                    p { (printable(&ending::versions(saved).unwrap_or_default())) } "\n"
                    p class={ "state s-" (class) } { (state) } "\n"
                } "\n"
                main { "\n" (content) } "\n"
            } "\n"
        } "\n"
    }
}

/// Renders a section with its heading.
fn section(title: &str, content: Html) -> Html {
    html! { section { "\n" h2 { (title) } "\n" (content) } "\n" }
}

/// Renders what needs attention: nodes, warnings, the causes of waits and failures, and the next commands.
fn state(
    snapshot: &RunSnapshot<'_>,
    remaining: &[String],
    next: &[Proposal],
    live: Option<&LiveData>,
) -> Html {
    let why = snapshot.explain();
    let mut notices = node_lines(snapshot.saved, snapshot.alive);
    notices.extend(warning_lines(snapshot.saved).iter().map(|warning| format!("warning: {warning}")));
    notices.extend(ending::regressions(snapshot.saved, usize::MAX));
    notices.extend(ending::untested(snapshot.saved));
    notices.extend_from_slice(remaining);
    let is_all_well = why.causes.is_empty() && next.is_empty() && notices.is_empty();
    // A live page needs the section for its progress.
    if is_all_well && live.is_none() {
        return Html::default();
    }

    let content = html! {
        @if let Some(live) = live { (live.progress(snapshot)) }
        div class="why" { p { (printable(&why.text)) } "\n" (causes(&why.shown())) } "\n"
        @for notice in &notices { p class="notice" { (printable(notice)) } "\n" }
        @if !next.is_empty() {
            (alternatives(snapshot.saved, next))
        } @else if live.is_some() && snapshot.alive {
            p class="next" { "next: no action needed; the run is in progress" } "\n"
        }
    };
    section("State", content)
}

/// Renders the next commands, each after its purpose. They name the run, because a page can be read after later runs.
fn alternatives(saved: &RunRecord, next: &[Proposal]) -> Html {
    html! {
        p class="next" { "Your options:" } "\n"
        dl class="options" { "\n"
            @for command in next {
                dt { (one_line(&command.label())) } dd { code { (printable(&command.line(saved))) } } "\n"
            }
        } "\n"
    }
}

/// Renders the progress of each pool, and the nodes that need attention.
fn nodes(pools: &NodesByPool) -> Html {
    html! {
        (table("Pools", NodesByPool::HEADS, &printable_rows(&pools.rows())))
        (table("Nodes that need attention", NodesByPool::PROBLEM_HEADS, &printable_rows(&pools.problems())))
    }
}

fn printable_rows<const N: usize>(rows: &[[String; N]]) -> Vec<[String; N]> {
    rows.iter().map(|row| row.each_ref().map(|cell| printable(cell).into_owned())).collect()
}

/// Renders the section "Run": who began it, how long it took, and its parameters and exceptions.
fn facts(snapshot: &RunSnapshot<'_>, history: &RunHistory) -> Html {
    let saved = snapshot.saved;
    let header = &saved.recorded.header;
    let plan = saved.plan();

    let times = match (history.period(), saved.is_simulated()) {
        (Some(period), true) => format!("{period}, in simulated time"),
        (Some(period), false) => period,
        (None, _) => {
            "relative to the start and excluding pauses, because an older kup started this run".to_string()
        }
    };
    let accepted = plan.accepted.iter().map(|one| format!("{} by {}: {}", one.finding, one.by, one.why));
    let allowed = laws::allowed(plan).into_iter().map(|(law, why)| format!("{law}: {why}"));
    // The parameters with default values are folded away below the others.
    let [chosen, defaults] =
        [false, true].map(|are_defaults| parameters(saved.scheduler().plan(), are_defaults));
    let rows = [
        ("run", header.run.clone()),
        ("started", format!("{} by {} on {}", header.started, header.user, header.host)),
        ("times", times),
        ("duration", snapshot.time_spent().text()),
        ("steps", format!("{} in the plan: {}", plan.steps.len(), tally(saved))),
        ("parameters", chosen),
        ("excluded", saved.excluded().join(", ")),
        ("accepted", accepted.collect::<Vec<_>>().join("; ")),
        ("allowed", allowed.collect::<Vec<_>>().join("; ")),
    ];

    let defaults = one_line(&defaults);
    let content = html! {
        dl { "\n"
            @for (name, value) in &rows {
                @if !value.is_empty() { dt { (name) } dd { (one_line(value)) } "\n" }
            }
        } "\n"
        @if !defaults.is_empty() { details { summary { "other parameters" } p { (defaults) } } "\n" }
    };
    section("Run", content)
}

/// Counts the steps by their result.
fn tally(saved: &RunRecord) -> String {
    let kinds: [(&[StepResult], &str); 5] = [
        (&[StepResult::Changed], "changed"),
        (&[StepResult::Unchanged], "unchanged or read-only"),
        (&[StepResult::Skipped], "not needed or excluded"),
        (&[StepResult::Failed, StepResult::NotUndone], "failed"),
        (&[StepResult::Undone], "undone"),
    ];

    let mut parts = Vec::new();
    for (results, what) in kinds {
        let number = saved.summary().steps.values().filter(|step| results.contains(&step.result)).count();
        if number > 0 {
            parts.push(format!("{number} {what}"));
        }
    }
    parts.join(", ")
}

/// Lists the parameters that have their default values, or the others.
fn parameters(plan: &Plan, are_defaults: bool) -> String {
    let default = ValueOrigin::Default.to_string();
    let mut params = Vec::new();
    for (name, value) in &plan.params {
        let origin = plan.origins.get(name);
        let is_default = origin == Some(&default);
        if is_default != are_defaults {
            continue;
        }

        params.push(match origin {
            Some(origin) if !is_default => format!("{name} = {} ({origin})", value.brief()),
            Some(_) | None => format!("{name} = {}", value.brief()),
        });
    }
    params.join("; ")
}

fn causes(all: &[&WhyCause]) -> Html {
    if all.is_empty() {
        return Html::default();
    }
    html! {
        ul { "\n"
            @for cause in all {
                li {
                    (one_line(&cause.text))
                    (causes(&cause.shown()))
                    @if !cause.hint.is_empty() { " " span class="hint" { "hint: " (one_line(&cause.hint)) } }
                } "\n"
            }
        } "\n"
    }
}

/// Draws one row for each node. It shows when steps were running, waiting, retried or undone.
fn timeline(plan: &Plan, history: &RunHistory) -> Html {
    let run = &history.summary;
    let mut rows: IndexMap<&str, Vec<(StepId, &StepSummary, &StepPeriod)>> = IndexMap::new();
    for (id, step) in &run.steps {
        let node = plan.step(*id).node.as_deref().unwrap_or("-");
        for period in &step.periods {
            rows.entry(node).or_default().push((*id, step, period));
        }
    }
    if rows.is_empty() {
        return Html::default();
    }
    // Draw waits last, so that they are on top of the running steps.
    for bars in rows.values_mut() {
        bars.sort_by_key(|(_, _, period)| period.activity != StepActivity::Running);
    }

    let axis = TimeAxis::of(run);
    let content = html! {
        (legend(history, &axis))
        div class="timeline" { "\n"
            div class="row axis" {
                b {}
                div {
                    @for at in axis.ticks() {
                        span style=(format!("left:{:.2}%", axis.position(at))) { (history.clock(at)) }
                    }
                }
            } "\n"
            (downtime::rows(history, &axis))
            @for (node, bars) in rows.iter().take(MAX_ROWS) {
                div class="row" {
                    b { (one_line(node)) }
                    div {
                        (background(history, &axis))
                        @for (id, step, period) in bars { (bar(&plan.step(*id).text, step, period, history, &axis)) }
                    }
                } "\n"
            }
        } "\n"
        @if rows.len() > MAX_ROWS { p { (rows.len() - MAX_ROWS) " more nodes are in the table." } "\n" }
    };
    section("Timeline", content)
}

fn legend(history: &RunHistory, axis: &TimeAxis) -> Html {
    let mut entries = vec![
        ("changed", "changed"),
        ("looked", "unchanged"),
        ("failed", "failed"),
        ("waits", "waiting"),
        ("backs-off", "waiting to retry"),
        ("takes-back", "undone"),
        ("paused", "paused"),
    ];
    if !history.summary.downtime.periods.is_empty() {
        entries.extend(downtime::LEGEND);
    }
    if axis.short().next().is_some() {
        entries.push(("quiet", "idle period (shortened)"));
    }
    html! {
        p class="legend" { @for (class, meaning) in entries { span { i class=(class) {} (meaning) } } } "\n"
    }
}

/// Marks the shortened periods and the pauses in the row of a node.
fn background(history: &RunHistory, axis: &TimeAxis) -> Html {
    html! {
        @for (from, to) in axis.short() {
            i class="quiet" style=(axis.style(from, to, 2)) title={ "idle for " (took(to - from)) } {}
        }
        @for pause in &history.pauses {
            i class="paused" style=(axis.style(pause.from, pause.to.unwrap_or(history.summary.end), 2)) {}
        }
    }
}

fn bar(name: &str, step: &StepSummary, period: &StepPeriod, history: &RunHistory, axis: &TimeAxis) -> Html {
    let (from, to) = (period.from, period.to.unwrap_or(history.summary.end));
    let (class, what) = match period.activity {
        StepActivity::Running if step.failed || step.failed_in(period) => ("failed", String::new()),
        StepActivity::Running => (result(step).0, String::new()),
        StepActivity::Waiting => ("waits", format!(" waiting: {}", period.reason)),
        StepActivity::BackingOff => ("backs-off", format!(" failed: {}", period.reason)),
        StepActivity::Undoing => ("takes-back", " is being undone".to_string()),
    };
    let title =
        one_line(&format!("{name}{what} ({} from {})", took(history.work(period)), history.clock(from)));
    html! { i class=(class) style=(axis.style(from, to, 3)) title=(title) {} }
}

/// Returns the class and the word for the result of a step.
fn result(step: &StepSummary) -> (&'static str, &'static str) {
    match step.result {
        StepResult::Changed => ("changed", "done"),
        StepResult::Unchanged => ("looked", "ok"),
        StepResult::Failed => ("failed", "failed"),
        StepResult::NotUndone => ("failed", "not undone"),
        StepResult::Active => ("under-way", "in progress"),
        StepResult::Skipped => ("skipped", "skipped"),
        StepResult::Undone if step.failed => ("undone", "failed, undone"),
        StepResult::Undone => ("undone", "undone"),
    }
}

/// Renders a section with a table, if it has rows.
fn table<const N: usize>(title: &str, heads: [&str; N], rows: &[[impl ToHtml; N]]) -> Html {
    if rows.is_empty() {
        return Html::default();
    }

    let class = title.split(' ').next().unwrap_or_default().to_lowercase();
    let content = html! {
        div class="scroll" {
            table class={ "t-" (class) } { "\n"
                // A browser repeats the head of a table on each printed page.
                thead { tr { @for head in heads { th { (head) } } } } "\n"
                tbody { "\n" @for row in rows { tr { @for cell in row { td { (cell) } } } "\n" } }
            }
        } "\n"
    };
    section(title, content)
}

fn node(plan: &Plan, id: StepId) -> String {
    one_line(plan.step(id).node.as_deref().unwrap_or("-"))
}

fn steps(plan: &Plan, history: &RunHistory, has_started: impl Fn(StepId) -> bool) -> Html {
    let mut rows = Vec::new();
    for (id, step) in &history.summary.steps {
        if !has_started(*id) {
            continue;
        }

        let (class, word) = result(step);
        let worked: u64 = step.periods_of(StepActivity::Running).map(|period| history.work(period)).sum();
        let waited: u64 = step.periods_of(StepActivity::Waiting).map(|period| history.work(period)).sum();
        rows.push([
            html! { @if let Some(first) = step.periods.first() { (history.clock(first.from)) } },
            node(plan, *id).to_html(),
            one_line(&plan.step(*id).text).to_html(),
            html! { span class={ "how h-" (class) } { (word) } },
            one_line(&step.outcome).to_html(),
            html! { @if !step.periods.is_empty() { (took(worked)) } },
            html! { @if waited >= 1000 { (took(waited)) } },
            html! { @if step.attempts > 1 { (step.attempts) } },
        ]);
    }
    table("Steps", ["at", "node", "step", "result", "details", "took", "waited", "attempts"], &rows)
}

fn waits(plan: &Plan, history: &RunHistory) -> Html {
    let mut rows = Vec::new();
    for (id, step) in &history.summary.steps {
        for wait in step.periods_of(StepActivity::Waiting).filter(|wait| history.work(wait) >= MIN_WAIT_MS) {
            let length = took(history.work(wait));
            let name = one_line(&plan.step(*id).text);
            rows.push([history.clock(wait.from), length, node(plan, *id), name, one_line(&wait.reason)]);
        }
    }
    table("Waits", ["at", "for", "node", "step", "reason"], &rows)
}

fn pauses(history: &RunHistory) -> Html {
    let mut rows = Vec::new();
    for pause in &history.pauses {
        let until = pause.to.map_or("ongoing".to_string(), |to| history.clock(to));
        let length = history.length(pause).map(took).unwrap_or_default();
        rows.push([history.clock(pause.from), until, length, one_line(&pause.why)]);
    }
    table("Pauses", ["from", "until", "for", "reason"], &rows)
}

fn failures(plan: &Plan, history: &RunHistory) -> Html {
    let mut rows = Vec::new();
    for (id, failed) in history.summary.failed_attempts() {
        let which = match failed.attempt {
            AttemptNumber::Retried(attempt) => format!("attempt {attempt}"),
            AttemptNumber::Last(attempt) => format!("attempt {attempt} (final)"),
            AttemptNumber::UndoRetried(attempt) => format!("undo attempt {attempt}"),
            AttemptNumber::LastUndo => "final undo attempt".to_string(),
        };
        let name = one_line(&plan.step(id).text);
        let message = one_line(&chain(&failed.failure));
        rows.push([history.clock(failed.at), node(plan, id), name, which, message]);
    }
    table("Failures", ["at", "node", "step", "attempt", "error"], &rows)
}

/// Lists what the tests of nodes have found to be different after the changes.
fn differences(history: &RunHistory) -> Html {
    let all = history.summary.differences.iter();
    let rows = Vec::from_iter(all.map(|(difference, node)| [one_line(node), one_line(difference)]));
    table("Differences on nodes", ["first seen on", "difference"], &rows)
}

/// Lists each command that may have changed a host, and each write to the API. The list is long, so it is folded.
fn commands(saved: &RunRecord, history: &RunHistory) -> Html {
    let mut rows = Vec::new();
    for (index, (at, event)) in saved.recorded.events.iter().enumerate() {
        if let Event::CommandSent(sent) = event {
            let time = saved.recorded.time(index).map_or_else(|| clock(*at), |time| history.time(time));
            let user = if sent.root { "root" } else { "" };
            let command = html! { code { (one_line(&sent.command)) } };
            let [place, outcome] = [sent.place(), &sent.outcome()].map(|text| one_line(text).to_html());
            rows.push([time.to_html(), place, user.to_html(), command, outcome]);
        }
    }
    html! {
        @if !rows.is_empty() {
            details {
                summary { (count(rows.len(), "command")) } "\n"
                (table("Commands", ["at", "on", "as", "command", "result"], &rows))
            } "\n"
        }
    }
}

/// Lists the decisions of users.
fn decisions(history: &RunHistory) -> Html {
    let mut rows = Vec::new();
    for RecordedDecision { at, what, about, by, why } in &history.summary.decisions {
        if *what != "paused" {
            rows.push([history.clock(*at), what.to_string(), one_line(about), one_line(by), one_line(why)]);
        }
    }
    table("Decisions", ["at", "action", "subject", "by", "reason"], &rows)
}

/// Returns the log of the run.
fn log(saved: &RunRecord, history: &RunHistory) -> String {
    let mut reporter = TextReporter::log(saved.exceptions());
    let mut out = String::new();
    for (index, (at, event)) in saved.recorded.events.iter().enumerate() {
        let stamp = saved.recorded.time(index).map_or_else(|| clock(*at), |time| history.time(time));
        let lines = reporter.lines(saved.plan(), *at, &stamp, event);
        if !lines.is_empty() {
            out += &printable(&lines);
            out.push('\n');
        }
    }
    out
}

/// Returns the end of the page, with the log and the hashes.
fn foot(saved: &RunRecord, log: &str) -> Html {
    let rows = [
        ("cluster UID", saved.stored.inventory.cluster.as_str()),
        ("plan", saved.stored.digest.as_str()),
        ("journal", saved.recorded.chain()),
        ("kup", env!("CARGO_PKG_VERSION")),
    ];
    let [events, records] = ["event", "record"].map(|noun| count(saved.recorded.events.len(), noun));

    let hashes = html! {
        dl { "\n"
            @for (name, value) in rows {
                @if !value.is_empty() { dt { (name) } dd { code { (one_line(value)) } } "\n" }
            }
        } "\n"
        p { "The journal is a hash chain of " (records) ". The hash above is that of its last record." } "\n"
    };
    html! {
        section class="screen" { "\n"
            h2 { "Log" } "\n"
            details { summary { (events) } "\n" pre { (log) } } "\n"
        } "\n"
        (section("Hashes", hashes))
    }
}
