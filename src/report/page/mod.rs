//! `kup report`: renders a run as a single HTML page without external resources. It reads the journal like
//! the other reports, and contains the same log as the plain output. `kup watch` serves the same page, with more about
//! the present.

mod axis;
mod live;

use std::fmt::Write;

use engine::plan::{Plan, StepId};
use engine::scheduler::StepState;
use indexmap::IndexMap;

use self::axis::Axis;
pub(crate) use self::live::Live;
use super::summary::{
    Activity, Attempt, Decision, FailedAttempt, Period, RunSummary, StepResult, StepSummary,
};
use super::text::Text;
use super::{Report, Snapshot, clock, count, for_people, mode_word, took};
use crate::cli::escape::{one_line, printable};
use crate::plan::laws;
use crate::record::run_record::RunRecord;
use crate::report::why::Cause;

const STYLE: &str = include_str!("page.css");
/// The maximum number of rows in the timeline. The table contains all nodes.
const MAX_ROWS: usize = 300;
/// The minimum duration of a listed wait, in milliseconds.
const MIN_WAIT_MS: u64 = 5000;

/// Renders the page of a run. `next` are the commands to continue it. With `live`, this is the page that `kup watch` serves,
/// whose script replaces the content when the run changes.
pub(crate) fn page(snapshot: &Snapshot<'_>, next: &[String], live: Option<&Live>) -> String {
    let (saved, why) = (snapshot.saved, snapshot.explain());
    let (plan, run, log) = (saved.plan(), saved.summary(), log(saved));
    let is_interrupted = live.is_some() && !snapshot.alive && !saved.is_stopped();
    let state = if is_interrupted { "interrupted" } else { for_people(mode_word(saved.state().mode)) };
    let mut out = String::new();
    let title = text(&plan.title);
    // The content security policy prevents the page from loading or running anything else, even if a text from
    // the run contains markup.
    let (policy, script) = match live {
        Some(_) => ("; script-src 'self'; connect-src 'self'", "<script src=\"live.js\" defer></script>\n"),
        None => ("", ""),
    };
    let _ = write!(
        out,
        "<!doctype html>\n<html lang=\"en\">\n<head>\n<meta charset=\"utf-8\">\n\
         <meta http-equiv=\"Content-Security-Policy\" content=\"default-src 'none'; style-src 'unsafe-inline'{policy}\">\n\
         <meta name=\"viewport\" content=\"width=device-width, initial-scale=1\">\n\
         <title>{title}: {state}</title>\n<style>\n{STYLE}</style>\n{script}</head>\n<body>\n<header>\n\
         <h1>{title}</h1>\n<p class=\"state s-{class}\">{state}</p>\n",
        class = state.replace(' ', "-"),
    );
    if live.is_none() {
        facts(&mut out, saved, run);
    }
    out.push_str("</header>\n<main>\n");
    if live.is_some() || !why.causes.is_empty() || !next.is_empty() {
        out.push_str("<section>\n<h2>State</h2>\n");
        if let Some(live) = live {
            live.progress(&mut out, snapshot);
        }
        let _ = writeln!(out, "<div class=\"why\"><p>{}</p>", text(&why.text));
        causes(&mut out, &why.causes);
        out.push_str("</div>\n");
        for command in next {
            let _ = writeln!(out, "<p class=\"next\">next: <code>{}</code></p>", text(command));
        }
        if next.is_empty() && live.is_some() && snapshot.alive {
            out.push_str("<p class=\"next\">next: nothing to do, because kup is working on the run</p>\n");
        }
        out.push_str("</section>\n");
    }
    if live.is_some() {
        live::activity(&mut out, snapshot, &log);
    }
    timeline(&mut out, plan, run);
    steps(&mut out, plan, run, |id| snapshot.step_state(id) != StepState::Waiting);
    waits(&mut out, plan, run);
    failures(&mut out, plan, run);
    decisions(&mut out, run);
    if live.is_some() {
        out.push_str("<section>\n<h2>Run</h2>\n");
        facts(&mut out, saved, run);
        out.push_str("</section>\n");
    }
    let events = count(saved.recorded.events.len(), "event");
    let _ = writeln!(
        out,
        "<section class=\"screen\">\n<h2>Log</h2>\n<details><summary>{events}</summary>\n\
         <pre>{log}</pre></details>\n</section>"
    );
    hashes(&mut out, saved);
    out.push_str("</main>\n</body>\n</html>\n");
    out
}

/// Escapes text from other sources for HTML.
fn text(text: &str) -> String {
    let entities = [('&', "&amp;"), ('<', "&lt;"), ('>', "&gt;"), ('"', "&quot;"), ('\'', "&#39;")];
    entities.iter().fold(printable(text).into_owned(), |text, (c, entity)| text.replace(*c, entity))
}

fn line(of: &str) -> String {
    text(&one_line(of))
}

fn facts(out: &mut String, saved: &RunRecord, run: &RunSummary) {
    let (header, plan) = (&saved.recorded.header, &saved.stored.plan);
    let of = |any: &[StepResult]| run.steps.values().filter(|step| any.contains(&step.result)).count();
    let tally = [
        (of(&[StepResult::Changed]), "changed something"),
        (of(&[StepResult::Unchanged]), "found it done, or only looked"),
        (of(&[StepResult::Skipped]), "not needed or left out"),
        (of(&[StepResult::Failed, StepResult::NotUndone]), "failed"),
        (of(&[StepResult::Undone]), "undone"),
    ];
    let tally: Vec<String> =
        tally.iter().filter(|(n, _)| *n > 0).map(|(n, what)| format!("{n} {what}")).collect();
    let cluster = match (saved.is_simulated(), saved.stored.inventory.cluster.as_str()) {
        (true, _) => "simulated".to_string(),
        (false, "") => "plain hosts".to_string(),
        (false, id) => id.to_string(),
    };
    let params = plan.params.iter().map(|(name, value)| {
        let origin = plan.origins.get(name).map(|origin| format!(" ({origin})")).unwrap_or_default();
        format!("{name} = {}{origin}", value.brief())
    });
    let mut rows = vec![
        ("run", header.run.clone()),
        ("begun", format!("{} by {} on {}", header.started, header.user, header.host)),
        ("took", took(run.end)),
        ("cluster", format!("{cluster}, {}", count(saved.stored.inventory.nodes.len(), "node"))),
        ("steps", format!("{} in the plan: {}", plan.steps.len(), tally.join(", "))),
    ];
    let accepted = plan.accepted.iter().map(|one| format!("{} by {}: {}", one.finding, one.by, one.why));
    let allowed = laws::allowed(plan).into_iter().map(|(law, why)| format!("{law}: {why}"));
    let lists: [(_, Vec<String>); 3] =
        [("parameters", params.collect()), ("accepted", accepted.collect()), ("allowed", allowed.collect())];
    rows.extend(
        lists.into_iter().filter(|(_, all)| !all.is_empty()).map(|(name, all)| (name, all.join("; "))),
    );
    out.push_str("<dl>\n");
    for (name, value) in rows {
        let _ = writeln!(out, "<dt>{name}</dt><dd>{}</dd>", line(&value));
    }
    out.push_str("</dl>\n");
}

fn causes(out: &mut String, all: &[Cause]) {
    if all.is_empty() {
        return;
    }
    out.push_str("<ul>\n");
    for cause in all {
        let _ = write!(out, "<li>{}", line(&cause.text));
        if !cause.hint.is_empty() {
            let _ = write!(out, " <span class=\"hint\">hint: {}</span>", line(&cause.hint));
        }
        causes(out, &cause.causes);
        out.push_str("</li>\n");
    }
    out.push_str("</ul>\n");
}

/// Draws one row for each node. It shows when steps were running, waiting, retried or undone.
fn timeline(out: &mut String, plan: &Plan, run: &RunSummary) {
    let mut rows: IndexMap<&str, Vec<(StepId, &StepSummary)>> = IndexMap::new();
    for (id, step) in run.steps.iter().filter(|(_, step)| !step.periods.is_empty()) {
        let node = plan.step(*id).node.as_deref().unwrap_or("-");
        rows.entry(node).or_default().push((*id, step));
    }
    if rows.is_empty() {
        return;
    }
    let end = run.end.max(1);
    let axis = Axis::of(run);
    out.push_str("<section>\n<h2>Timeline</h2>\n<p class=\"legend\">");
    for (class, word) in [
        ("changed", "changed something"),
        ("looked", "looked"),
        ("failed", "failed"),
        ("waits", "waits"),
        ("backs-off", "until it is tried again"),
        ("takes-back", "undone"),
    ] {
        let _ = write!(out, "<span><i class=\"{class}\"></i>{word}</span>");
    }
    if axis.short().next().is_some() {
        out.push_str("<span><i class=\"quiet\"></i>a long time without a change, drawn short</span>");
    }
    out.push_str("</p>\n<div class=\"timeline\">\n<div class=\"row axis\"><b></b><div>");
    for at in axis.ticks() {
        let _ = write!(out, "<span style=\"left:{:.2}%\">{}</span>", axis.position(at), clock(at));
    }
    out.push_str("</div></div>\n");
    for (node, steps) in rows.iter().take(MAX_ROWS) {
        let _ = write!(out, "<div class=\"row\"><b>{}</b><div>", line(node));
        for (from, to) in axis.short() {
            let (left, told) = (axis.position(from), took(to - from));
            let width = axis.position(to) - left;
            let _ = write!(
                out,
                "<i class=\"quiet\" style=\"left:{left:.2}%;width:{width:.2}%\" title=\"{told} without a change\"></i>"
            );
        }
        for at in &run.resumed {
            let _ = write!(out, "<i class=\"resumed\" style=\"left:{:.2}%\"></i>", axis.position(*at));
        }
        // Draw waits last, so that they are on top of the running steps.
        let mut bars: Vec<_> = steps
            .iter()
            .flat_map(|(id, step)| step.periods.iter().map(move |one| (*id, *step, one)))
            .collect();
        bars.sort_by_key(|(_, _, period)| period.activity != Activity::Running);
        for (id, step, period) in bars {
            bar(out, &plan.step(id).text, step, period, end, &axis);
        }
        out.push_str("</div></div>\n");
    }
    out.push_str("</div>\n");
    if rows.len() > MAX_ROWS {
        let _ = writeln!(out, "<p>{} more nodes are in the table.</p>", rows.len() - MAX_ROWS);
    }
    out.push_str("</section>\n");
}

fn bar(out: &mut String, name: &str, step: &StepSummary, period: &Period, end: u64, axis: &Axis) {
    let (from, to) = (period.from, period.to.unwrap_or(end));
    let (class, what) = match period.activity {
        Activity::Running if step.failed => ("failed", String::new()),
        Activity::Running => (result(step).0, String::new()),
        Activity::Waiting => ("waits", format!(" waits: {}", period.reason)),
        Activity::BackingOff => ("backs-off", format!(" failed: {}", period.reason)),
        Activity::Undoing => ("takes-back", " is being undone".to_string()),
    };
    let left = axis.position(from);
    let _ = write!(
        out,
        "<i class=\"{class}\" style=\"left:{left:.3}%;width:{:.3}%\" title=\"{}\"></i>",
        axis.position(to) - left,
        line(&format!("{name}{what} ({} from {})", took(to - from), clock(from)))
    );
}

/// Returns the class and the word for the result of a step.
fn result(step: &StepSummary) -> (&'static str, &'static str) {
    match step.result {
        StepResult::Changed => ("changed", "done"),
        StepResult::Unchanged => ("looked", "ok"),
        StepResult::Failed => ("failed", "failed"),
        StepResult::NotUndone => ("failed", "not undone"),
        StepResult::Active => ("under-way", "under way"),
        StepResult::Skipped => ("skipped", "skipped"),
        StepResult::Undone if step.failed => ("undone", "failed, undone"),
        StepResult::Undone => ("undone", "undone"),
    }
}

fn table(out: &mut String, title: &str, heads: &[&str], rows: &[Vec<String>]) {
    if rows.is_empty() {
        return;
    }
    // A browser repeats the head of a table on each printed page.
    let _ = write!(out, "<section>\n<h2>{title}</h2>\n<div class=\"scroll\"><table>\n<thead><tr>");
    let _ = writeln!(out, "<th>{}</th></tr></thead>\n<tbody>", heads.join("</th><th>"));
    for row in rows {
        let _ = writeln!(out, "<tr><td>{}</td></tr>", row.join("</td><td>"));
    }
    out.push_str("</tbody></table></div>\n</section>\n");
}

fn node(plan: &Plan, id: StepId) -> String {
    line(plan.step(id).node.as_deref().unwrap_or("-"))
}

fn steps(out: &mut String, plan: &Plan, run: &RunSummary, has_started: impl Fn(StepId) -> bool) {
    let row = |(id, step): (&StepId, &StepSummary)| {
        let (class, word) = result(step);
        let waited = step.time(Activity::Waiting, run.end);
        vec![
            step.periods.first().map_or(String::new(), |first| clock(first.from)),
            node(plan, *id),
            line(&plan.step(*id).text),
            format!("<span class=\"how h-{class}\">{word}</span>"),
            line(&step.outcome),
            if step.periods.is_empty() { String::new() } else { took(step.time(Activity::Running, run.end)) },
            if waited >= 1000 { took(waited) } else { String::new() },
            if step.attempts > 1 { step.attempts.to_string() } else { String::new() },
        ]
    };
    let rows: Vec<Vec<String>> = run.steps.iter().filter(|(id, _)| has_started(**id)).map(row).collect();
    let heads = ["at", "node", "step", "result", "what", "took", "waited", "attempts"];
    table(out, "Steps", &heads, &rows);
}

fn waits(out: &mut String, plan: &Plan, run: &RunSummary) {
    let mut rows = Vec::new();
    for (id, step) in &run.steps {
        for wait in step.periods.iter().filter(|period| period.activity == Activity::Waiting) {
            let time = wait.to.unwrap_or(run.end).saturating_sub(wait.from);
            if time >= MIN_WAIT_MS {
                let name = line(&plan.step(*id).text);
                rows.push(vec![clock(wait.from), took(time), node(plan, *id), name, line(&wait.reason)]);
            }
        }
    }
    table(out, "Waits", &["at", "for", "node", "step", "reason"], &rows);
}

fn failures(out: &mut String, plan: &Plan, run: &RunSummary) {
    let row = |(id, failed): (StepId, &FailedAttempt)| {
        let which = match failed.attempt {
            Attempt::Retried(attempt) => format!("attempt {attempt}"),
            Attempt::Last(attempt) => format!("attempt {attempt}, the last"),
            Attempt::UndoRetried(attempt) => format!("attempt {attempt} to undo it"),
            Attempt::LastUndo => "the last attempt to undo it".to_string(),
        };
        let (name, message) = (line(&plan.step(id).text), line(&failed.failure.message));
        vec![clock(failed.at), node(plan, id), name, which, message]
    };
    let rows: Vec<Vec<String>> = run.failed_attempts().into_iter().map(row).collect();
    table(out, "Failures", &["at", "node", "step", "which", "why"], &rows);
}

/// Lists the decisions of users, and when the run paused.
fn decisions(out: &mut String, run: &RunSummary) {
    let row = |decision: &Decision| {
        let Decision { at, what, about, by, why } = decision;
        vec![clock(*at), what.to_string(), line(about), line(by), line(why)]
    };
    let rows: Vec<Vec<String>> = run.decisions.iter().map(row).collect();
    table(out, "Decisions", &["at", "what", "about", "by", "why"], &rows);
}

/// Returns the log of the run, escaped for HTML.
fn log(saved: &RunRecord) -> String {
    let (mut reporter, mut out) = (Text::log(), String::new());
    for (at, event) in &saved.recorded.events {
        let lines = reporter.event(saved.plan(), *at, event);
        if !lines.is_empty() {
            let _ = writeln!(out, "{}", text(&lines));
        }
    }
    out
}

fn hashes(out: &mut String, saved: &RunRecord) {
    let rows = [
        ("plan", saved.stored.digest.as_str()),
        ("journal", saved.recorded.chain()),
        ("kup", env!("CARGO_PKG_VERSION")),
    ];
    out.push_str("<section>\n<h2>Hashes</h2>\n<dl>\n");
    for (name, value) in rows {
        let _ = writeln!(out, "<dt>{name}</dt><dd><code>{}</code></dd>", line(value));
    }
    let _ = writeln!(
        out,
        "</dl>\n<p>The journal's hash is that of its last record, which holds those of all before it: {}.</p>\n</section>",
        count(saved.recorded.events.len(), "record")
    );
}
