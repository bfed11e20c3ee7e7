//! `kup report`: renders a run as a single HTML page without external resources. It reads the journal like
//! the other reports, and contains the same log as the plain output. `kup watch` serves the same page, with more about
//! the present. `head.html` and `foot.html` are templates for `format!`.

mod axis;
mod downtime;
mod history;
mod live;
mod output;

use std::fmt::Write;

use engine::event::Event;
use engine::params::Origin;
use engine::plan::{Plan, StepId};
use engine::scheduler::StepState;
use indexmap::IndexMap;
use operations::plan::laws;
use operations::record::proposal::Proposal;
use operations::record::run_record::RunRecord;
use operations::record::summary::{Activity, Attempt, Period, RecordedDecision, StepResult, StepSummary};
use operations::wording::{clock, count, took};
use operations::{one_line, printable};
use stdlib::host::log_cause::chain;

use self::axis::Axis;
use self::history::{History, Pause};
use super::text::Text;
use super::{NodesByPool, RunSnapshot, ending, node_lines, state_text, warning_lines};
use crate::html;
use crate::report::why::Cause;

pub(crate) use self::live::Live;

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
    live: Option<&Live>,
) -> String {
    let saved = snapshot.saved;
    let history = &History::of(snapshot.saved);
    let plan = saved.plan();
    let log = log(saved, history);

    // First the present.
    let mut out = head(snapshot, live.is_some());
    state(&mut out, snapshot, remaining, next, live);
    nodes(&mut out, &NodesByPool::of(saved));
    if live.is_some() {
        live::activity(&mut out, snapshot, &log);
    }

    // Then the record of the run.
    downtime::totals(&mut out, saved.scheduler().plan(), history);
    facts(&mut out, snapshot, history);
    differences(&mut out, history);
    timeline(&mut out, plan, history);
    pauses(&mut out, history);
    failures(&mut out, plan, history);
    output::of_failed_steps(&mut out, saved);
    decisions(&mut out, history);
    waits(&mut out, plan, history);
    steps(&mut out, plan, history, |id| snapshot.step_state(id) != StepState::Waiting);
    commands(&mut out, saved, history);
    out + &foot(saved, &log)
}

/// Returns the beginning of the page, with the title, the cluster and the state.
fn head(snapshot: &RunSnapshot<'_>, is_live: bool) -> String {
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
    let (policy, script) = if is_live {
        ("; script-src 'self'; connect-src 'self'", "<script src=\"live.js\" defer></script>\n")
    } else {
        ("", "")
    };

    format!(
        include_str!("head.html"),
        policy = policy,
        script = script,
        style = include_str!("page.css"),
        title = text(&saved.plan().title),
        name = text(&saved.cluster().short()),
        cluster = text(&saved.cluster().with_size(&saved.stored.inventory)),
        summary = text(&ending::versions(saved).unwrap_or_default()),
        state = text(&state),
        class = class,
    )
}

/// Writes what needs attention: nodes, warnings, the causes of waits and failures, and the next commands.
fn state(
    out: &mut String,
    snapshot: &RunSnapshot<'_>,
    remaining: &[String],
    next: &[Proposal],
    live: Option<&Live>,
) {
    let why = snapshot.explain();
    let mut notices = node_lines(snapshot.saved, snapshot.alive);
    notices.extend(warning_lines(snapshot.saved).iter().map(|warning| format!("warning: {warning}")));
    notices.extend(ending::regressions(snapshot.saved, usize::MAX));
    notices.extend(ending::untested(snapshot.saved));
    notices.extend_from_slice(remaining);
    let is_all_well = why.causes.is_empty() && next.is_empty() && notices.is_empty();
    // A live page needs the section for its progress.
    if is_all_well && live.is_none() {
        return;
    }

    out.push_str("<section>\n<h2>State</h2>\n");
    if let Some(live) = live {
        live.progress(out, snapshot);
    }
    let _ = writeln!(out, "<div class=\"why\"><p>{}</p>", text(&why.text));
    causes(out, &why.shown());
    out.push_str("</div>\n");

    for notice in notices {
        let _ = writeln!(out, "<p class=\"notice\">{}</p>", text(&notice));
    }
    alternatives(out, snapshot.saved, next);
    if next.is_empty() && live.is_some() && snapshot.alive {
        out.push_str("<p class=\"next\">next: no action needed; the run is in progress</p>\n");
    }
    out.push_str("</section>\n");
}

/// Writes the next commands, each after its purpose. They name the run, because a page can be read after later runs.
fn alternatives(out: &mut String, saved: &RunRecord, next: &[Proposal]) {
    if next.is_empty() {
        return;
    }

    out.push_str("<p class=\"next\">Your options:</p>\n<dl class=\"options\">\n");
    for command in next {
        let purpose = line(&command.label());
        let _ = writeln!(out, "<dt>{purpose}</dt><dd><code>{}</code></dd>", text(&command.line(saved)));
    }
    out.push_str("</dl>\n");
}

/// Writes the progress of each pool, and the nodes that need attention.
fn nodes(out: &mut String, pools: &NodesByPool) {
    table(out, "Pools", &NodesByPool::HEADS, escaped(&pools.rows()));
    table(out, "Nodes that need attention", &NodesByPool::PROBLEM_HEADS, escaped(&pools.problems()));
}

fn escaped<const N: usize>(rows: &[[String; N]]) -> Vec<Vec<String>> {
    rows.iter().map(|row| row.iter().map(|cell| text(cell)).collect()).collect()
}

/// Escapes text from other sources for HTML.
fn text(text: &str) -> String {
    html::escaped(&printable(text))
}

fn line(of: &str) -> String {
    text(&one_line(of))
}

/// Writes the section "Run": who began it, how long it took, and its parameters and exceptions.
fn facts(out: &mut String, snapshot: &RunSnapshot<'_>, history: &History) {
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

    out.push_str("<section>\n<h2>Run</h2>\n<dl>\n");
    for (name, value) in rows.iter().filter(|(_, value)| !value.is_empty()) {
        let _ = writeln!(out, "<dt>{name}</dt><dd>{}</dd>", line(value));
    }
    out.push_str("</dl>\n");

    let defaults = line(&defaults);
    if !defaults.is_empty() {
        let _ = writeln!(out, "<details><summary>other parameters</summary><p>{defaults}</p></details>");
    }
    out.push_str("</section>\n");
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
    let default = Origin::Default.to_string();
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

fn causes(out: &mut String, all: &[&Cause]) {
    if all.is_empty() {
        return;
    }
    out.push_str("<ul>\n");
    for cause in all {
        let _ = write!(out, "<li>{}", line(&cause.text));
        causes(out, &cause.shown());
        if !cause.hint.is_empty() {
            let _ = write!(out, " <span class=\"hint\">hint: {}</span>", line(&cause.hint));
        }
        out.push_str("</li>\n");
    }
    out.push_str("</ul>\n");
}

/// Draws one row for each node. It shows when steps were running, waiting, retried or undone.
fn timeline(out: &mut String, plan: &Plan, history: &History) {
    let run = &history.summary;
    let mut rows: IndexMap<&str, Vec<(StepId, &StepSummary, &Period)>> = IndexMap::new();
    for (id, step) in &run.steps {
        let node = plan.step(*id).node.as_deref().unwrap_or("-");
        for period in &step.periods {
            rows.entry(node).or_default().push((*id, step, period));
        }
    }
    if rows.is_empty() {
        return;
    }

    let axis = Axis::of(run);
    out.push_str("<section>\n<h2>Timeline</h2>\n");
    legend(out, history, &axis);

    out.push_str("<div class=\"timeline\">\n<div class=\"row axis\"><b></b><div>");
    for at in axis.ticks() {
        let _ = write!(out, "<span style=\"left:{:.2}%\">{}</span>", axis.position(at), history.clock(at));
    }
    out.push_str("</div></div>\n");

    downtime::rows(out, history, &axis);
    for (node, bars) in rows.iter_mut().take(MAX_ROWS) {
        let _ = write!(out, "<div class=\"row\"><b>{}</b><div>", line(node));
        background(out, history, &axis);
        // Draw waits last, so that they are on top of the running steps.
        bars.sort_by_key(|(_, _, period)| period.activity != Activity::Running);
        for (id, step, period) in bars {
            bar(out, &plan.step(*id).text, step, period, history, &axis);
        }
        out.push_str("</div></div>\n");
    }
    out.push_str("</div>\n");

    if rows.len() > MAX_ROWS {
        let _ = writeln!(out, "<p>{} more nodes are in the table.</p>", rows.len() - MAX_ROWS);
    }
    out.push_str("</section>\n");
}

fn legend(out: &mut String, history: &History, axis: &Axis) {
    out.push_str("<p class=\"legend\">");
    out.extend(include_str!("legend.html").lines());
    out.push_str(downtime::legend(history));
    if axis.short().next().is_some() {
        out.push_str("<span><i class=\"quiet\"></i>idle period (shortened)</span>");
    }
    out.push_str("</p>\n");
}

/// Marks the shortened periods and the pauses in the row of a node.
fn background(out: &mut String, history: &History, axis: &Axis) {
    for (from, to) in axis.short() {
        let place = axis.style(from, to, 2);
        let time = took(to - from);
        let _ = write!(out, "<i class=\"quiet\" style=\"{place}\" title=\"idle for {time}\"></i>");
    }
    for Pause { from, to, .. } in &history.pauses {
        let place = axis.style(*from, to.unwrap_or(history.summary.end), 2);
        let _ = write!(out, "<i class=\"paused\" style=\"{place}\"></i>");
    }
}

fn bar(out: &mut String, name: &str, step: &StepSummary, period: &Period, history: &History, axis: &Axis) {
    let (from, to) = (period.from, period.to.unwrap_or(history.summary.end));
    let (class, what) = match period.activity {
        Activity::Running if step.failed || step.failed_in(period) => ("failed", String::new()),
        Activity::Running => (result(step).0, String::new()),
        Activity::Waiting => ("waits", format!(" waiting: {}", period.reason)),
        Activity::BackingOff => ("backs-off", format!(" failed: {}", period.reason)),
        Activity::Undoing => ("takes-back", " is being undone".to_string()),
    };
    let title = line(&format!("{name}{what} ({} from {})", took(history.work(period)), history.clock(from)));
    let _ = write!(out, "<i class=\"{class}\" style=\"{}\" title=\"{title}\"></i>", axis.style(from, to, 3));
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

fn table(out: &mut String, title: &str, heads: &[&str], rows: Vec<Vec<String>>) {
    if rows.is_empty() {
        return;
    }

    let class = title.split(' ').next().unwrap_or_default().to_lowercase();
    // A browser repeats the head of a table on each printed page.
    let _ = write!(
        out,
        "<section>\n<h2>{title}</h2>\n<div class=\"scroll\"><table class=\"t-{class}\">\n<thead><tr>"
    );
    let _ = writeln!(out, "<th>{}</th></tr></thead>\n<tbody>", heads.join("</th><th>"));
    for row in rows {
        let _ = writeln!(out, "<tr><td>{}</td></tr>", row.join("</td><td>"));
    }
    out.push_str("</tbody></table></div>\n</section>\n");
}

fn node(plan: &Plan, id: StepId) -> String {
    line(plan.step(id).node.as_deref().unwrap_or("-"))
}

fn steps(out: &mut String, plan: &Plan, history: &History, has_started: impl Fn(StepId) -> bool) {
    let mut rows = Vec::new();
    for (id, step) in &history.summary.steps {
        if !has_started(*id) {
            continue;
        }

        let (class, word) = result(step);
        let worked: u64 = step.periods_of(Activity::Running).map(|period| history.work(period)).sum();
        let waited: u64 = step.periods_of(Activity::Waiting).map(|period| history.work(period)).sum();
        rows.push(vec![
            step.periods.first().map_or(String::new(), |first| history.clock(first.from)),
            node(plan, *id),
            line(&plan.step(*id).text),
            format!("<span class=\"how h-{class}\">{word}</span>"),
            line(&step.outcome),
            if step.periods.is_empty() { String::new() } else { took(worked) },
            if waited >= 1000 { took(waited) } else { String::new() },
            if step.attempts > 1 { step.attempts.to_string() } else { String::new() },
        ]);
    }
    table(out, "Steps", &["at", "node", "step", "result", "details", "took", "waited", "attempts"], rows);
}

fn waits(out: &mut String, plan: &Plan, history: &History) {
    let mut rows = Vec::new();
    for (id, step) in &history.summary.steps {
        for wait in step.periods_of(Activity::Waiting).filter(|wait| history.work(wait) >= MIN_WAIT_MS) {
            let length = took(history.work(wait));
            let name = line(&plan.step(*id).text);
            rows.push(vec![history.clock(wait.from), length, node(plan, *id), name, line(&wait.reason)]);
        }
    }
    table(out, "Waits", &["at", "for", "node", "step", "reason"], rows);
}

fn pauses(out: &mut String, history: &History) {
    let mut rows = Vec::new();
    for pause in &history.pauses {
        let until = pause.to.map_or("ongoing".to_string(), |to| history.clock(to));
        let length = history.length(pause).map(took).unwrap_or_default();
        rows.push(vec![history.clock(pause.from), until, length, line(&pause.why)]);
    }
    table(out, "Pauses", &["from", "until", "for", "reason"], rows);
}

fn failures(out: &mut String, plan: &Plan, history: &History) {
    let mut rows = Vec::new();
    for (id, failed) in history.summary.failed_attempts() {
        let which = match failed.attempt {
            Attempt::Retried(attempt) => format!("attempt {attempt}"),
            Attempt::Last(attempt) => format!("attempt {attempt} (final)"),
            Attempt::UndoRetried(attempt) => format!("undo attempt {attempt}"),
            Attempt::LastUndo => "final undo attempt".to_string(),
        };
        let name = line(&plan.step(id).text);
        let message = line(&chain(&failed.failure));
        rows.push(vec![history.clock(failed.at), node(plan, id), name, which, message]);
    }
    table(out, "Failures", &["at", "node", "step", "attempt", "error"], rows);
}

/// Lists what the tests of nodes have found to be different after the changes.
fn differences(out: &mut String, history: &History) {
    let all = history.summary.differences.iter();
    let rows = all.map(|(difference, node)| vec![line(node), line(difference)]).collect();
    table(out, "Differences on nodes", &["first seen on", "difference"], rows);
}

/// Lists each command that may have changed a host, and each write to the API. The list is long, so it is folded.
fn commands(out: &mut String, saved: &RunRecord, history: &History) {
    let mut rows = Vec::new();
    for (index, (at, event)) in saved.recorded.events.iter().enumerate() {
        if let Event::CommandSent(sent) = event {
            let time = saved.recorded.time(index).map_or_else(|| clock(*at), |time| history.time(time));
            let user = if sent.root { "root" } else { "" };
            let command = format!("<code>{}</code>", line(&sent.command));
            rows.push(vec![time, line(sent.place()), user.to_string(), command, line(&sent.outcome())]);
        }
    }
    if !rows.is_empty() {
        let _ = writeln!(out, "<details><summary>{}</summary>", count(rows.len(), "command"));
        table(out, "Commands", &["at", "on", "as", "command", "result"], rows);
        out.push_str("</details>\n");
    }
}

/// Lists the decisions of users.
fn decisions(out: &mut String, history: &History) {
    let mut rows = Vec::new();
    for RecordedDecision { at, what, about, by, why } in &history.summary.decisions {
        if *what != "paused" {
            rows.push(vec![history.clock(*at), what.to_string(), line(about), line(by), line(why)]);
        }
    }
    table(out, "Decisions", &["at", "action", "subject", "by", "reason"], rows);
}

/// Returns the log of the run, escaped for HTML.
fn log(saved: &RunRecord, history: &History) -> String {
    let mut reporter = Text::log(saved.exceptions());
    let mut out = String::new();
    for (index, (at, event)) in saved.recorded.events.iter().enumerate() {
        let stamp = saved.recorded.time(index).map_or_else(|| clock(*at), |time| history.time(time));
        let lines = reporter.lines(saved.plan(), *at, &stamp, event);
        if !lines.is_empty() {
            let _ = writeln!(out, "{}", text(&lines));
        }
    }
    out
}

/// Returns the end of the page, with the log and the hashes.
fn foot(saved: &RunRecord, log: &str) -> String {
    let rows = [
        ("cluster UID", saved.stored.inventory.cluster.as_str()),
        ("plan", saved.stored.digest.as_str()),
        ("journal", saved.recorded.chain()),
        ("kup", env!("CARGO_PKG_VERSION")),
    ];
    let mut hashes = String::new();
    for (name, value) in rows.into_iter().filter(|(_, value)| !value.is_empty()) {
        let _ = writeln!(hashes, "<dt>{name}</dt><dd><code>{}</code></dd>", line(value));
    }

    let [events, records] = ["event", "record"].map(|noun| count(saved.recorded.events.len(), noun));
    format!(include_str!("foot.html"), events = events, log = log, hashes = hashes, records = records)
}
