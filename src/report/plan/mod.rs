//! The text of a plan: its steps, its duration, what users of the cluster may notice, and the way back.

mod impact;
mod markdown;
pub(crate) mod verdict;

use std::panic::resume_unwind;
use std::thread;

use dsl::value::Value;
use engine::law::Law;
use engine::plan::{self, Plan};
use indexmap::{IndexMap, IndexSet};
use operations::library::shipped;
use operations::options::RunOptions;
use operations::plan::estimate::about;
use operations::plan::planning::Planned;
use operations::plan::request::RunRequest;
use operations::plan::timetable::Timetable;
use operations::plan::{drain_problems, laws};
use operations::{Context, printable};

use self::impact::interruptions;
pub(crate) use self::markdown::markdown;

/// Returns the plan as text: the status of the playbook, such as `experimental. ...`, the steps, and what to know before
/// the run.
pub(crate) fn text(cx: &Context, args: &RunOptions, request: &RunRequest, planned: &Planned) -> String {
    // The commands that print this text also need the hash, which takes long for a large plan.
    thread::scope(|scope| {
        scope.spawn(|| planned.hash());
        describe(cx, args, request, planned)
    })
}

fn describe(cx: &Context, args: &RunOptions, request: &RunRequest, planned: &Planned) -> String {
    let Planned { plan, session, .. } = planned;
    let status = status(request).map_or(String::new(), |status| format!("{status}\n\n"));
    // The estimate of a large plan also takes long.
    let (timetable, steps) = thread::scope(|scope| {
        let steps = scope.spawn(|| plan::show(plan, &session.inventory));
        let timetable = Timetable::new(cx, args, planned);
        (timetable, steps.join().unwrap_or_else(|panic| resume_unwind(panic)))
    });
    let laws: String = laws::notes(plan, &request.sources).into_iter().map(|note| note + "\n").collect();
    let mut text = format!("{status}{steps}{laws}\n{}", plan::legend(plan));
    if let Some(times) = &timetable {
        text.push('\n');
        let rows = stage_rows(times);
        let width = rows.iter().map(|[stage, ..]| stage.chars().count()).max().unwrap_or(0);
        for [stage, _, takes] in &rows {
            text.push_str(&format!("{stage:width$}  {takes}\n"));
        }
        text.push_str(&format!("{}\n", times.explanation()));
    }
    let interruptions = interruptions(planned);
    if !interruptions.is_empty() {
        text.push_str(&format!("\nusers may notice:\n  {}\n", interruptions.join("\n  ")));
    }
    let drains = drain_problems::lines(&planned.drains);
    if !drains.is_empty() {
        text.push_str(&format!("\n{}\n", drains.join("\n")));
    }
    if plan.has_work() {
        text.push_str(&format!("\nway back: {}\n", way_back(plan, timetable.as_ref())));
    }
    text.extend(stdlib::tables::Tables::in_use().notes().iter().map(|note| format!("\n{note}")));
    printable(&text).trim_end().to_string()
}

/// Returns the status of a shipped playbook.
fn status(request: &RunRequest) -> Option<&str> {
    let sources = &request.sources;
    sources.files().next().and_then(|file| shipped::status(sources.text(file)))
}

/// Returns a row for each stage, and one for the whole run.
fn stage_rows(times: &Timetable) -> Vec<[String; 3]> {
    let stages =
        times.stages.iter().map(|stage| [stage.name.clone(), stage.nodes.clone(), stage.takes.text()]);
    stages.chain([["whole run".to_string(), String::new(), times.whole.text()]]).collect()
}

/// Returns until when the run can be rolled back, and what is possible afterwards.
fn way_back(plan: &Plan, timetable: Option<&Timetable>) -> String {
    let ends = plan.ends_of_way_back();
    if ends.is_empty() {
        let excluded =
            plan.steps.iter().filter(|step| step.changes() && step.allows(Law::UndoOrSaySo)).count();
        return match excluded {
            0 => "`kup rollback` undoes the changes".to_string(),
            _ => format!(
                "`kup rollback` undoes the changes, but not those of {excluded} steps with `allow undo-or-say-so`"
            ),
        };
    }
    let mut actions: IndexMap<&str, IndexSet<Option<&str>>> = IndexMap::new();
    for (id, _) in &ends {
        let step = plan.step(*id);
        actions.entry(&step.action).or_default().insert(step.node.as_deref());
    }
    let starts = |(action, nodes): (&str, IndexSet<Option<&str>>)| {
        // A step without a node can start before those on nodes.
        let nodes: Option<Vec<&str>> = nodes.into_iter().collect();
        match nodes.unwrap_or_default().as_slice() {
            [] => format!("`{action}` starts"),
            [node] => format!("`{action}` starts on {node}"),
            nodes => format!("`{action}` starts on the first of {}", plan::names(nodes)),
        }
    };
    let until: Vec<String> = actions.into_iter().map(starts).collect();
    let at = timetable.and_then(|times| times.no_return);
    let wait =
        if timetable.is_some_and(Timetable::has_windows) { " and the wait for the window" } else { "" };
    let at = at.map_or(String::new(), |at| format!(", {} after the start{wait}", about(at)));
    let until = until.join(" or ");
    let why = plan::one_way_reasons(&ends);
    let longer = match plan.params.get("way_back") {
        Some(Value::Duration(0)) => {
            ". With `--set way_back=7d`, a minor upgrade can be rolled back for 7 days: `kup doc way-back`"
        }
        _ => "",
    };
    format!("`kup rollback` undoes the changes until {until}{at}. Then: {why}{longer}")
}

/// Returns why a run would change nothing.
pub(crate) fn nothing(planned: &Planned) -> &'static str {
    match planned.plan.steps.is_empty() {
        true => "nothing to do: the plan has no steps",
        false => "nothing to change: the work of each step is done or not needed",
    }
}
