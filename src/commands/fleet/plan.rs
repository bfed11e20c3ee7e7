//! `kup fleet plan`: prints the plans of all clusters as one table, and why some are not ready.

use indexmap::IndexMap;
use operations::fleet::{self, Fleet, PlanLine};
use operations::wording::first_of;
use operations::{Exit, Result, one_line};

use crate::cli::Cli;
use crate::layout::Layout;
use crate::report::typed_line;
use crate::style::{OutputStyle, RED, RESET, YELLOW};

/// Plans all clusters, and prints a table.
pub(super) fn plan(cli: &Cli, fleet: &Fleet) -> Result<Exit> {
    let rows = fleet::plan(&cli.context, fleet)?;
    match cli.console.style {
        OutputStyle::Json => {
            for row in &rows {
                cli.console.result(&typed_line("fleet_plan", row));
            }
        }
        OutputStyle::Human | OutputStyle::Plain => cli.console.result(&text(fleet, &rows)),
    }
    print_reasons(cli, fleet, &rows);
    cli.console.next(&fleet::command_after_plan(&cli.context, fleet, &rows)?);
    Ok(if rows.iter().any(PlanLine::is_blocked) { Exit::Blocked } else { Exit::Done })
}

/// Prints why clusters are not ready, and their warnings, each text once. Also prints the findings that are no longer
/// accepted.
fn print_reasons(cli: &Cli, fleet: &Fleet, rows: &[PlanLine]) {
    let mut reasons: IndexMap<(bool, &str), Vec<String>> = IndexMap::new();
    for row in rows {
        for why in &row.reasons {
            reasons.entry((row.is_blocked(), why)).or_default().push(row.cluster.clone());
        }
        for warning in &row.warnings {
            reasons.entry((false, warning)).or_default().push(row.cluster.clone());
        }
    }

    // The reasons that stop clusters come last, next to the command.
    reasons.sort_by_key(|(is_blocked, _), _| *is_blocked);
    for ((is_blocked, why), clusters) in reasons {
        let text = format!("{}: {}", first_of(&clusters), one_line(why));
        if is_blocked {
            cli.console.alarm(&format!("{RED}not ready{RESET}: {text}"));
        } else {
            cli.console.say(&format!("{YELLOW}warning{RESET}: {text}"));
        }
    }

    for text in fleet.ended_acceptances() {
        cli.console.note(&one_line(&text));
    }
}

/// Returns the table for people, and why kup has chosen its versions.
fn text(fleet: &Fleet, rows: &[PlanLine]) -> String {
    let mut cells = vec![["cluster", "wave", "versions", "steps", "estimate", "verdict"].map(str::to_string)];
    cells.extend(rows.iter().map(|line| {
        let steps = line.steps.to_string();
        let verdict = line.verdict.replace('_', " ");
        let mut versions = line.mixed.clone().unwrap_or_else(|| line.versions.join(" "));
        if let Some(target) = line.version_after.as_ref().filter(|target| **target != versions) {
            versions.push_str(&format!(" -> {}", one_line(target)));
        }
        [line.cluster.clone(), line.wave.clone(), versions, steps, line.time.clone(), verdict]
    }));
    let mut reasons: Vec<&str> =
        fleet.waves.iter().flat_map(|wave| &wave.chosen).map(|chosen| chosen.reason.as_str()).collect();
    reasons.dedup();
    Layout::UNLIMITED.table("", &cells, 0)
        + &reasons.iter().map(|reason| format!("\ntarget: {}", one_line(reason))).collect::<String>()
}
