//! `kup runs`: lists all runs, with the latest one last. `kup runs prune`, `pack` and `unpack` remove, export and
//! import runs. `kup runs repair` repairs a node of a simulated one.

use std::path::Path;

use dsl::value::Version;
use engine::event::Outcome;
use engine::scheduler::RunMode;
use operations::advice::next_command;
use operations::environment::simulation;
use operations::record::cluster_name::ClusterName;
use operations::record::listing::{self, ListedRun};
use operations::record::run_record::RunRecord;
use operations::record::selection::narrow_to_cluster;
use operations::record::{key, remote_runs};
use operations::run::pack_and_prune;
use operations::wording::count;
use operations::{Exit, Result, one_line, printable};
use serde_json::json;

use crate::cli::Cli;
use crate::cli::args::RunsAction;
use crate::layout::Layout;
use crate::report::{for_people, mode_word, typed_line};
use crate::style::{OutputStyle, RESET, YELLOW};

/// Performs an action on the stored runs. Without one, lists them.
pub(crate) fn runs(cli: &Cli, action: Option<RunsAction>) -> Result<Exit> {
    match action {
        None => list(cli),
        Some(RunsAction::Prune { keep }) => prune(cli, keep),
        Some(RunsAction::Pack { run, file }) => pack(cli, &run, &file),
        Some(RunsAction::Unpack { file }) => unpack(cli, &file),
        Some(RunsAction::Repair { node, run }) => repair(cli, &node, run.as_deref()),
    }
}

fn list(cli: &Cli) -> Result<Exit> {
    let console = cli.console;
    let store = cli.context.store()?;
    let mut runs = store.list()?;
    // Without a journal, the run has not started.
    runs.retain(|run| store.get(run).is_some_and(|folder| folder.journal().exists()));
    if runs.is_empty() {
        let why = remote_runs::no_local_runs(&cli.context);
        console.say(&why.message);
        why.hints.iter().for_each(|hint| console.note(hint));
    } else {
        remote_runs::mention(&cli.context);
    }

    let global = &cli.context.global;
    let total = runs.len();
    narrow_to_cluster(&cli.context, &mut runs)?;
    if runs.len() < total {
        let hidden = count(total - runs.len(), "run");
        let option = if global.values.is_some() { "--values" } else { "--context" };
        console
            .note(&format!("`{option}` hides {hidden}; to list all, run `{}`", global.complete("kup runs")));
    }

    let folders = Vec::from_iter(runs.iter().filter_map(|run| store.get(run)));
    let mut rows = Vec::new();
    for (folder, listed) in folders.iter().zip(listing::list(&cli.context, &folders)) {
        let run = folder.run().to_string();
        let key = key::key_of(folder).unwrap_or_default();
        let facts = listed.as_ref().ok().map(|listed| &listed.listing);
        let except = facts.map(|facts| facts.exceptions.clone()).unwrap_or_default();
        let is_partial =
            facts.is_some_and(|facts| facts.outcome == Some(Outcome::Done)) && !except.is_empty();
        let (user, started) = facts.map(|facts| (facts.user.clone(), facts.started.clone())).unzip();
        let from = facts.and_then(|facts| facts.from.as_ref()).map(Version::to_string);
        let (state, cluster, description, title) = match listed {
            Ok(listed) => (
                state(&listed),
                Some(listed.listing.cluster),
                listed.listing.description,
                listed.listing.title,
            ),
            // An unreadable run must not prevent the others from being listed.
            Err(error) => ("unreadable", None, one_line(&error.message), error.message),
        };

        match console.style {
            OutputStyle::Json => {
                let mut fields =
                    json!({"run": run, "state": state, "title": title, "key": key, "cluster": cluster});
                (fields["started"], fields["user"]) = (json!(started), json!(user));
                fields["from_version"] = json!(from);
                if !except.is_empty() {
                    fields["except"] = json!(except);
                }
                console.result(&typed_line("run", &fields));
            }
            OutputStyle::Human | OutputStyle::Plain => {
                let key = if key.is_empty() { key } else { format!(" (key {})", one_line(&key)) };
                let name = if console.is_brief() { ClusterName::brief } else { ClusterName::to_string };
                let cluster = cluster.as_ref().map(name).unwrap_or_default();
                let state = if is_partial { one_line(&except.done()) } else { for_people(state).to_string() };
                let description = description + &key;
                rows.push(RunRow { run, state, is_partial, cluster, description, from, user });
            }
        }
    }

    if console.is_brief() && !rows.is_empty() {
        print_table(cli, rows);
    } else {
        print_rows(cli, &rows);
    }
    Ok(Exit::Done)
}

/// A run in the list for people.
struct RunRow {
    run: String,
    state: String,
    /// Whether the run is done with exceptions.
    is_partial: bool,
    cluster: String,
    description: String,
    /// The version of the cluster before the run.
    from: Option<String>,
    user: Option<String>,
}

/// Prints the list for a terminal. A narrow one omits the last columns.
fn print_table(cli: &Cli, rows: Vec<RunRow>) {
    let layout = Layout::new(cli.console.layout().width().min(120), cli.console.layout().is_ascii());
    let cut = |text: &str, columns| layout.shorten(&one_line(text), columns);
    let mut table = vec![["RUN", "STATE", "CLUSTER", "PLAYBOOK", "FROM", "USER"].map(String::from)];
    for RunRow { run, state, is_partial, cluster, description, from, user } in rows {
        let state = if is_partial { format!("{YELLOW}{}{RESET}", cut(&state, 16)) } else { state };
        let [from, user] = [from, user].map(|text| cut(&text.unwrap_or_default(), 12));
        table.push([one_line(&run), state, cut(&cluster, 26), description, from, user]);
    }
    cli.console.result(&layout.table("", &table, 3));
}

/// Prints one complete line for each run and no header.
fn print_rows(cli: &Cli, rows: &[RunRow]) {
    const STATE_WIDTH: usize = 11;
    let state_width = rows.iter().map(|row| row.state.chars().count()).fold(STATE_WIDTH, usize::max);
    let width = rows.iter().map(|row| row.cluster.chars().count()).max().unwrap_or(0);
    for RunRow { run, state, is_partial, cluster, description, .. } in rows {
        let state = format!("{state:state_width$}");
        let state = if *is_partial { format!("{YELLOW}{state}{RESET}") } else { state };
        cli.console.result(&format!("{}  {state}  {cluster:width$}  {description}", printable(run)));
    }
}

fn state(run: &ListedRun) -> &'static str {
    match run.listing.outcome {
        _ if run.is_closed => "closed",
        Some(outcome) => mode_word(RunMode::Finished(outcome)),
        None if run.is_alive => "running",
        None => "interrupted",
    }
}

fn prune(cli: &Cli, keep: usize) -> Result<Exit> {
    let removed = pack_and_prune::prune(&cli.context, keep)?;
    for (folder, title) in &removed {
        cli.console.result(&format!("removed {}  {title}", printable(folder.run())));
    }
    cli.console.say(&format!("{} removed", count(removed.len(), "run")));
    Ok(Exit::Done)
}

fn pack(cli: &Cli, run: &str, file: &Path) -> Result<Exit> {
    let saved = pack_and_prune::pack(&cli.context, run, file)?;
    let file = file.display().to_string();
    cli.console.say(&format!("wrote run {} to `{}`", printable(saved.id()), printable(&file)));
    for place in pack_and_prune::unmasked_credentials(&saved) {
        cli.console.warn_always(&format!("the file contains an unmasked credential in {place}"));
    }
    cli.console.say(
        "kup masks only the credentials it recognizes in command output, so review the file before sharing",
    );
    cli.console.say("the playbook's scripts are not included; continue the run on one machine only");
    Ok(Exit::Done)
}

fn unpack(cli: &Cli, file: &Path) -> Result<Exit> {
    let saved = pack_and_prune::unpack(&cli.context, file)?;
    cli.console.say(&format!("imported run {}", printable(saved.id())));
    cli.console.next(&saved.command("status"));
    let proposals = next_command::proposals(&cli.context, &saved, false);
    if proposals.iter().any(|command| command.resumes()) {
        cli.console.next(&saved.command("takeover"));
    }
    Ok(Exit::Done)
}

fn repair(cli: &Cli, node: &str, run: Option<&str>) -> Result<Exit> {
    let saved = RunRecord::open(&cli.context, run)?;
    simulation::repair(&cli.context, &saved, node)?;
    cli.console.say(&format!(
        "repaired {} in the simulated cluster of run {}",
        printable(node),
        printable(saved.id())
    ));
    cli.console.next(&saved.command(if saved.pause().is_some() { "resume" } else { "status" }));
    Ok(Exit::Done)
}
