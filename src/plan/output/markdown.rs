//! A plan as Markdown, for a change request.

use std::collections::HashSet;

use engine::plan;

use super::{Timetable, Verdict, drains, interruptions, stage_rows, status, way_back};
use crate::cli::args::RunArgs;
use crate::cli::config::Cli;
use crate::cli::escape::{one_line, printable};
use crate::plan::laws;
use crate::plan::planning::Planned;
use crate::report::count;
use crate::run::request::RunRequest;

/// Returns the plan, what to know before the run, and the commands for it.
pub(crate) fn markdown(
    cli: &Cli,
    args: &RunArgs,
    request: &RunRequest,
    planned: &Planned,
    verdict: &Verdict,
) -> String {
    let (Planned { plan, session, .. }, hash) = (planned, planned.hash());
    let timetable = Timetable::new(cli, args, planned);
    let changes = plan.steps.iter().filter(|step| step.changes());
    // During the run, a `when` decides about the others.
    let number = match (plan.changes(), changes.clone().count()) {
        (certain, most) if certain == most => most.to_string(),
        (certain, most) => format!("{certain} to {most}"),
    };
    let nodes: HashSet<&str> = changes.filter_map(|step| step.node.as_deref()).collect();
    let mut facts = vec![
        ["changes".to_string(), format!("{number} on {}", count(nodes.len(), "node"))],
        ["preflight".to_string(), verdict.text()],
        ["plan".to_string(), format!("`{hash}`")],
    ];
    let mut fact = |name: &str, value: Option<String>| {
        facts.extend(value.map(|value| [name.to_string(), prose(&value)]));
    };
    fact("takes", timetable.as_ref().map(|times| times.whole.text()));
    fact("ends, if it starts now", timetable.as_ref().and_then(|times| times.ends.clone()));
    fact("approvals", plan.approval_count());
    stdlib::tables::Tables::in_use().notes().into_iter().for_each(|note| fact("table", Some(note)));
    let mut out = format!("# {}\n\n", prose(&plan.title));
    if let Some(status) = status(request) {
        out.push_str(&format!("Status: {}\n\n", prose(status)));
    }
    table(&mut out, ["", ""], &facts);
    if let Some(times) = &timetable {
        out.push_str("## Stages\n\n");
        let rows = stage_rows(times).into_iter().map(|row| row.map(|cell| prose(&cell)));
        table(&mut out, ["stage", "nodes", "takes"], &rows.collect::<Vec<_>>());
        out.push_str(&format!("{}\n\n", prose(&times.explanation())));
    }
    out.push_str("## Risks\n\n");
    let reasons = verdict.blockers.iter().map(|reason| ("**forbids the run** ", reason));
    let reasons = reasons.chain(verdict.warnings.iter().map(|reason| ("", reason)));
    let reasons =
        reasons.map(|(mark, reason)| format!("{mark}{}: {}", prose(&reason.about), prose(&reason.text)));
    let users = interruptions(plan, &session.inventory).into_iter().map(|text| prose(&text));
    let notes = laws::notes(plan, &request.sources);
    let risks: Vec<String> = users.chain(reasons).chain(notes.lines().map(prose)).collect();
    match risks.is_empty() {
        true => out.push_str("kup has found none.\n"),
        false => risks.iter().for_each(|risk| out.push_str(&format!("- {risk}\n"))),
    }
    let drains = drains::lines(&planned.drains);
    if !drains.is_empty() {
        out.push_str("\n## Drains\n\n");
        drains.iter().for_each(|line| out.push_str(&format!("    {}\n", printable(line))));
    }
    if plan.has_work() {
        out.push_str(&format!("\n## Way back\n\n{}\n", prose(&way_back(plan, timetable.as_ref()))));
    }
    let run = args.command("run", &cli.global);
    out.push_str("\n## Commands\n\n");
    for (command, meaning) in [
        (format!("{run} --plan {}", &hash[..12]), "run exactly this plan"),
        (cli.global.complete("kup status"), "show the progress and the next command"),
        (cli.global.complete("kup pause"), "let running steps finish, and start no new ones"),
        (cli.global.complete("kup rollback"), "undo the changes, as long as there is a way back"),
    ] {
        out.push_str(&format!("    # {meaning}\n    {command}\n"));
    }
    out.push_str("\n## Steps\n\n");
    let steps = format!("{}\n{}", plan::show(plan, &session.inventory), plan::legend(plan));
    for line in printable(&steps).lines() {
        // Four spaces make a block of code, in which no character has a meaning.
        out.push_str(format!("    {line}").trim_end());
        out.push('\n');
    }
    out.trim_end().to_string()
}

fn table<const N: usize>(out: &mut String, heads: [&str; N], rows: &[[String; N]]) {
    out.push_str(&format!("| {} |\n|{}\n", heads.join(" | "), " --- |".repeat(N)));
    rows.iter().for_each(|row| out.push_str(&format!("| {} |\n", row.join(" | "))));
    out.push('\n');
}

/// Escapes text, so that Markdown shows it as it is. Backticks stay, because messages use them as Markdown does.
fn prose(text: &str) -> String {
    let mut out = String::with_capacity(text.len() + 8);
    for c in one_line(text).chars() {
        if "\\*<[|".contains(c) {
            out.push('\\');
        }
        out.push(c);
    }
    out
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn text_cannot_become_markup() {
        assert_eq!(prose("<b> ![x](http://y) a|b\n`c`"), r"\<b> !\[x](http://y) a\|b / `c`");
        let mut out = String::new();
        table(&mut out, ["a", "b"], &[["1".to_string(), "2".to_string()]]);
        assert_eq!(out, "| a | b |\n| --- | --- |\n| 1 | 2 |\n\n");
    }
}
