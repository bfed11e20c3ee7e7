//! Prints how far a fleet is: while its waves run, and as tables.

use indexmap::IndexSet;
use operations::fleet::goals::ClusterDrift;
use operations::fleet::progress::{ClusterLine, ClusterProgress, time, word};
use operations::fleet::{FleetProgress, WaveEvent};
use operations::one_line;
use operations::wording::count;

use crate::layout::Layout;
use crate::report::typed_line;
use crate::style::{CYAN, OutputStyle, RESET, YELLOW};
use crate::terminal::Console;

/// The messages after the first signal and after further ones.
const STOPPING: &str = "stopping: running steps will finish, and no more clusters will start. Press Ctrl-C \
     again to cancel running steps where safe";
const CANCELLING: &str = "canceling running steps where safe";

/// Prints the progress, what waits, and the next commands.
pub(super) fn print_progress(console: Console, progress: &FleetProgress) {
    if console.style == OutputStyle::Json {
        for wave in &progress.waves {
            console.result(&typed_line("fleet_wave", wave));
            for cluster in &wave.clusters {
                console.result(&json(cluster));
            }
        }
        return;
    }

    let mut rows = vec![["wave", "state", "clusters"].map(str::to_string)];
    for wave in &progress.waves {
        rows.push([wave.wave.clone(), wave.text(), counts(&wave.clusters)]);
    }
    console.result(&Layout::UNLIMITED.table("", &rows, 0));

    let mut rows = vec![["cluster", "version", "target", "behind since", "why"].map(str::to_string)];
    rows.extend(progress.clusters().filter_map(drift_row));
    if rows.len() > 1 {
        console.result(&format!("\n{}", Layout::UNLIMITED.table("", &rows, 0)));
    }

    for cluster in progress.clusters().filter(|one| needs_a_look(one)) {
        console.result(&painted(cluster));
        // The other commands are alternatives.
        for (i, command) in cluster.next.iter().enumerate() {
            console.result(&format!("{}: {command}", if i == 0 { "next" } else { "or" }));
        }
        if let Some(hint) = &progress.other_upgrade
            && cluster.state == ClusterProgress::Failed
            && cluster.next.is_empty()
        {
            // Its run belongs to another request, and a key has only one run.
            console.result(&format!("hint: {hint}"));
        }
    }

    // One command can continue several waves.
    let commands: IndexSet<&String> = progress.waves.iter().flat_map(|wave| &wave.next).collect();
    let is_printed = |command: &String| progress.clusters().any(|cluster| cluster.next.contains(command));
    for command in commands.into_iter().filter(|command| !is_printed(command)) {
        console.result(&format!("next: {command}"));
    }
}

/// Returns the row of a cluster in the table of versions.
fn drift_row(line: &ClusterLine) -> Option<[String; 5]> {
    let ClusterDrift { version, target, behind, since, mixed } = line.drift.as_ref()?;
    let unknown = || "unknown".to_string();
    let day = since.map_or_else(unknown, |day| day.to_string());
    let since = if *behind == Some(false) { "-".to_string() } else { day };
    // A long cause follows below the table.
    let why = if needs_a_look(line) { line.state_text() } else { one_line(&line.why) };
    let version = version.as_ref().map_or_else(unknown, ToString::to_string);
    Some([line.cluster.clone(), mixed.clone().unwrap_or(version), target.to_string(), since, why])
}

/// Returns how many clusters are in each state: `3 done, 1 paused`.
fn counts(clusters: &[ClusterLine]) -> String {
    use ClusterProgress::{Done, Failed, Paused, Running, Unreachable, Waiting};
    let states = [Done, Running, Paused, Failed, Unreachable, Waiting];
    let counted = states.map(|state| (clusters.iter().filter(|one| one.state == state).count(), state));
    let parts = counted.iter().filter(|(count, _)| *count > 0);
    let remark = |state| match clusters.iter().filter(|one| one.is_done_with_exceptions()).count() {
        count @ 1.. if state == Done => format!(" ({count} with nodes excluded)"),
        _ => String::new(),
    };
    parts
        .map(|(count, state)| format!("{count} {}{}", word(state), remark(*state)))
        .collect::<Vec<String>>()
        .join(", ")
}

/// Returns whether the cluster gets a line of its own below the tables.
fn needs_a_look(cluster: &ClusterLine) -> bool {
    let is_open = ![ClusterProgress::Waiting, ClusterProgress::Done].contains(&cluster.state);
    (is_open && cluster.reason.is_none()) || cluster.is_done_with_exceptions()
}

/// Returns the line for people.
fn painted(cluster: &ClusterLine) -> String {
    if cluster.is_done_with_exceptions() {
        format!("{YELLOW}{}{RESET}", cluster.text())
    } else {
        cluster.text()
    }
}

/// Returns the line for programs.
fn json(cluster: &ClusterLine) -> String {
    typed_line("fleet_cluster", cluster)
}

/// Prints what happens while the waves run.
pub(super) fn print_event(console: Console, event: WaveEvent<'_>) {
    let say = |text: String| console.say(&format!("{CYAN}wave{RESET} {text}"));
    match event {
        WaveEvent::Due { wave, clusters, reason } => {
            let reason = reason.map_or(String::new(), |reason| format!("; {}", one_line(reason)));
            say(format!("{wave}: {}{reason}", count(clusters, "cluster")));
        }
        WaveEvent::Cluster(cluster) => console.result(&match console.style {
            OutputStyle::Json => json(cluster),
            OutputStyle::Human | OutputStyle::Plain => painted(cluster),
        }),
        WaveEvent::Soaking { wave, until } => {
            say(format!("{wave} is done; the next wave starts at {}", time(until)))
        }
        WaveEvent::SoakSkipped { wave } => say(format!("{wave} is done; a simulated fleet skips the soak")),
        WaveEvent::Stopping => console.alarm(STOPPING),
        WaveEvent::Cancelling => console.alarm(CANCELLING),
    }
}
