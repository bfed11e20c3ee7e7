//! `kup rollback [RUN]`: undoes the changes of a run, or with `--node` those of one node.

use engine::event::Outcome;
use engine::scheduler::{Input, RunMode};
use operations::environment::reachability::RequiredNodes;
use operations::identity::whoami;
use operations::record::control_socket::ControlRequest;
use operations::record::run_record::RunRecord;
use operations::record::superseded::{LaterRuns, RunDirection};
use operations::run::cluster_notes;
use operations::run::decision::{find_node, reason};
use operations::run::launch::{self, LockClaim};
use operations::run::rollback_goal;
use operations::run::rollback_refusals::{
    is_rolled_back, kept_changes, must_allow_rollback, node_must_allow_rollback, open_for_node,
};
use operations::{Exit, Result, one_line};

use crate::cli::Cli;
use crate::commands::control::hand_over;
use crate::report::plan::rollback::undos;
use crate::run::findings::shows_summary;
use crate::run::next_steps::{print_next_commands, report_changed_files};

/// Rolls back a run. It starts even if kup cannot reach the `unreachable` nodes.
pub(crate) fn rollback(
    cli: &Cli,
    run: Option<&str>,
    why: Option<&str>,
    unreachable: Vec<String>,
    yes: bool,
) -> Result<Exit> {
    let console = cli.console;
    let why = reason(why)?;
    let mut saved = RunRecord::open_for_rollback(&cli.context, run)?;
    cluster_notes::add_to(&cli.context, &mut saved);
    for node in &unreachable {
        find_node(&saved, node)?;
    }

    let name = saved.id();
    let scheduler = saved.scheduler();
    if scheduler.state().mode == RunMode::Finished(Outcome::Compensated) {
        console.say(&format!("run {name} is already rolled back"));
        return Ok(Exit::Done);
    }
    must_allow_rollback(&saved)?;
    LaterRuns::of(&cli.context, &saved).must_allow(RunDirection::Back(None))?;

    console.must_be_able_to_ask(yes, "kup status")?;
    report_changed_files(cli, &saved);
    show_plan(cli, &saved, None);
    console.confirm(yes, &format!("Roll back {}?", saved.in_question()))?;
    if yes {
        console.say(&format!("rolling back run {name}: {}", one_line(&saved.plan().title)));
    }

    if saved.has_other_process() {
        let text = "rollback requested: running steps will finish, then all steps will be undone";
        return hand_over(cli, &saved, &[ControlRequest::Rollback { by: whoami(), why }], text);
    }
    let inputs = vec![Input::Rollback { by: whoami(), why }];
    let required = RequiredNodes::AllNodes { except: unreachable };
    launch::resume_if_reachable(
        &cli.context,
        cli,
        saved.with_repaired_files(),
        inputs,
        LockClaim::Own,
        &required,
    )
}

/// Rolls back one node of a run. The run is paused afterwards, but the command has succeeded if the node is back.
pub(crate) fn rollback_node(
    cli: &Cli,
    run: Option<&str>,
    node: &str,
    why: Option<&str>,
    yes: bool,
) -> Result<Exit> {
    let console = cli.console;
    let why = reason(why)?;
    let saved = open_for_node(&cli.context, run, node)?;
    let name = saved.id().to_string();
    if is_rolled_back(&saved, node) {
        rollback_goal::must_still_be_reached(&cli.context, &saved, node)?;
        console.say(&format!("{node} is already rolled back"));
        print_next_commands(cli, &saved);
        return Ok(Exit::Done);
    }
    node_must_allow_rollback(&saved, node)?;
    LaterRuns::of(&cli.context, &saved).must_allow(RunDirection::Back(Some(node)))?;

    console.must_be_able_to_ask(yes, "kup status")?;
    report_changed_files(cli, &saved);
    show_plan(cli, &saved, Some(node));
    for text in kept_changes(&saved, node) {
        console.say(&console.layout().line(&one_line(&text)));
    }
    console.confirm(yes, &format!("Roll back {node} in {}?", saved.in_question()))?;

    if saved.has_other_process() {
        let text = format!(
            "rollback of {node} requested: running steps will finish first, and the run will pause afterward"
        );
        let request = ControlRequest::RollbackNode { node: node.to_string(), by: whoami(), why };
        return hand_over(cli, &saved, &[request], &text);
    }
    let inputs = vec![Input::RollbackNode { node: node.to_string(), by: whoami(), why }];
    let required = RequiredNodes::Node(node.to_string());
    let saved = saved.with_repaired_files();
    let exit = launch::resume_if_reachable(&cli.context, cli, saved, inputs, LockClaim::Own, &required)?;

    let saved = RunRecord::open(&cli.context, Some(&name))?;
    Ok(if is_rolled_back(&saved, node) { Exit::Done } else { exit })
}

/// Prints the steps of the rollback. Scripts parse the standard output, so they get the list on stderr.
fn show_plan(cli: &Cli, saved: &RunRecord, node: Option<&str>) {
    let console = cli.console;
    let text = format!("{}\n", undos(console.layout(), saved, node));
    if shows_summary(console) {
        console.result(&text);
    } else {
        console.say(&text);
    }
}
