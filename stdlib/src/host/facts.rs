//! Runs several read-only commands on a node in a single ssh command, because each ssh command
//! costs a round trip. Many nodes are queried at the same time.

use std::collections::BTreeMap;
use std::time::Duration;

use engine::inventory::Node;
use engine::problem::Failure;
use runtime::action::Context;
use runtime::port::Command;

use crate::host::quote::quoted;
use crate::host::{Host, failure};
use crate::verb::Result;

/// The prefix of a line that starts the output of a command.
const MARK: &str = "== ";

/// The name of a command, and the command itself. It must not contain shell syntax, except for `| grep` and lists.
pub(crate) type NamedCommand = (&'static str, &'static str);

/// The same for a command that is built at run time.
pub(crate) type FactQuery = (String, String);

/// Returns the commands as a list that can grow.
pub(crate) fn queries(commands: &[NamedCommand]) -> Vec<FactQuery> {
    commands.iter().map(|(name, line)| (name.to_string(), line.to_string())).collect()
}

/// Returns a command that ends with a path. The path may come from the node, so it is quoted.
pub(crate) fn with_path(name: String, command: &str, path: &str) -> FactQuery {
    (name, format!("{command} {}", quoted(path)))
}

/// Returns the command that reads a file. Its name is the path.
pub(crate) fn file(path: &str) -> FactQuery {
    with_path(path.to_string(), "cat", path)
}

/// Returns the command that reads the lines of a file that contain one of the words. Its name is the path.
pub(crate) fn lines(path: &str, words: &[&str]) -> FactQuery {
    let (name, line) = file(path);
    (name, format!("{line} | grep {}", quoted(&words.join("\\|"))))
}

/// Returns the command that reads all files below a folder, for [`HostFacts::files_in`].
pub(crate) fn folder(path: &str) -> FactQuery {
    with_path(path.to_string(), "grep -Ra ''", path)
}

/// The output of the commands on one node.
pub(crate) struct HostFacts {
    pub(crate) node: Node,
    /// How many seconds the node's clock is ahead of kup's, and the uncertainty: half of the round
    /// trip. `None` if the commands did not include [`TIME`].
    pub(crate) ahead: Option<(f64, f64)>,
    answers: BTreeMap<String, String>,
}

impl HostFacts {
    /// Runs the commands as root on a node. A missing file is not a failure.
    pub(crate) async fn read(cx: &Context, node: &Node, queries: Vec<FactQuery>) -> Result<HostFacts> {
        let mut facts = HostFacts { node: node.clone(), ahead: None, answers: BTreeMap::new() };
        let sent = cx.ports.clock.wall();
        facts.add(cx, queries).await?;
        let time = facts.of(TIME.0).trim().parse().ok();
        facts.ahead = time.and_then(|time| clock_offset(time, sent, cx.ports.clock.wall()));
        Ok(facts)
    }

    /// Runs those of the commands that have not run yet.
    pub(crate) async fn add(&mut self, cx: &Context, mut queries: Vec<FactQuery>) -> Result<()> {
        queries.retain(|(name, _)| {
            !self.answers.contains_key(name) && self.answers.insert(name.clone(), String::new()).is_none()
        });
        if queries.is_empty() {
            return Ok(());
        }
        let host = Host::named(cx, &self.node);
        let said = run(&host, &queries).await.map_err(|failure| {
            let message = format!("{}: {}", self.node.name, failure.message);
            Failure { message, ..failure }
        })?;
        split(&said, &mut self.answers);
        Ok(())
    }

    /// Returns the files that [`folder`] has read by their paths, in the order of the paths.
    pub(crate) fn files_in(&self, folder: &str) -> BTreeMap<String, String> {
        let mut files: BTreeMap<String, String> = BTreeMap::new();
        for (path, line) in self.of(folder).lines().filter_map(|line| line.split_once(':')) {
            files.entry(path.to_string()).or_default().extend([line, "\n"]);
        }
        files
    }

    /// Replaces the output of a command.
    pub(crate) fn set(&mut self, query: &str, answer: String) {
        self.answers.insert(query.to_string(), answer);
    }

    /// Returns the output of a command; empty if it read a file that does not exist.
    pub(crate) fn of(&self, query: &str) -> &str {
        self.answers.get(query).map_or("", String::as_str)
    }
}

/// The command that reads the clock.
pub(crate) const TIME: NamedCommand = ("time", "date +%s.%N");

/// The command that lists the active swap.
pub(crate) const SWAPS: NamedCommand = ("swaps", "cat /proc/swaps");

/// Returns whether the output of [`SWAPS`] shows active swap.
pub(crate) fn has_swap(facts: &HostFacts) -> bool {
    facts.of(SWAPS.0).lines().skip(1).any(|line| !line.trim().is_empty())
}

/// Returns the control plane nodes.
pub(crate) fn control_planes(cx: &Context) -> impl Iterator<Item = &Node> {
    cx.inventory.nodes.values().filter(|node| node.control_plane && !node.outside_cluster)
}

/// Runs the commands. Many of them fail on a healthy node, so only their errors tell a breakdown from a missing file.
async fn run(host: &Host, queries: &[FactQuery]) -> Result<String> {
    let output = host.run(Command::read(["sh", "-c", &script(queries)]).as_root()).await?;
    failure::expect_answer("reading the node's configuration", &output)?;
    Ok(failure::expect("sh", output)?.stdout)
}

fn script(queries: &[FactQuery]) -> String {
    let mut script = String::new();
    for (name, line) in queries {
        let mark = quoted(&[MARK, name.as_str()].concat());
        script.extend(["echo ", mark.as_str(), "; ", line.as_str(), "; "]);
    }
    script + "true"
}

/// Returns how far a clock is ahead, and the uncertainty. It assumes that the clock was read in the middle of the round trip.
fn clock_offset(there: f64, sent: Duration, came: Duration) -> Option<(f64, f64)> {
    let half = came.checked_sub(sent)?.as_secs_f64() / 2.0;
    Some((there - sent.as_secs_f64() - half, half))
}

/// Adds each line to the answer of its command. If a file has no line break at its end, the next name is on its last line.
fn split(said: &str, answers: &mut BTreeMap<String, String>) {
    let mut name = "";
    for line in said.lines() {
        // Few lines have a mark, and `contains` is much faster than a search from the end.
        let marked = if line.contains(MARK) { line.rsplit_once(MARK) } else { None };
        let next = marked.filter(|(_, next)| answers.contains_key(*next));
        let text = next.map_or(line, |(text, _)| text);
        if let Some(answer) = answers.get_mut(name).filter(|_| next.is_none() || !text.is_empty()) {
            answer.extend([text, "\n"]);
        }
        name = next.map_or(name, |(_, next)| next);
    }
}

#[cfg(test)]
mod tests {
    use engine::problem::FailureClass;

    use super::*;
    use crate::testing::fixture::Fixture;

    #[test]
    fn splits_the_output_of_several_commands() {
        let script = script(&queries(&[TIME, ("swaps", "cat /proc/swaps")]));
        assert_eq!(script, "echo '== time'; date +%s.%N; echo '== swaps'; cat /proc/swaps; true");
        let mut answers = ["time", "empty", "swaps"].map(|name| (name.to_string(), String::new())).into();
        split("== time\n17.5== empty\n== swaps\na\n== b\n", &mut answers);
        assert_eq!((answers["time"].as_str(), answers["swaps"].as_str()), ("17.5\n", "a\n== b\n"));
        assert_eq!(answers["empty"], "");
    }

    #[test]
    fn compares_the_clock_with_the_middle_of_the_round_trip() {
        let sent = Duration::from_secs(100);
        let came = Duration::from_secs(102);
        assert_eq!(clock_offset(161.0, sent, came), Some((60.0, 1.0)));
    }

    #[test]
    fn a_shell_does_not_interpret_a_path() {
        let path = "/no/it's $(id); echo `id`";
        let script = script(&[with_path(path.to_string(), "echo", path)]);
        let said = std::process::Command::new("sh").args(["-c", &script]).output().unwrap().stdout;
        assert_eq!(String::from_utf8(said).unwrap(), format!("== {path}\n{path}\n"));
    }

    #[tokio::test]
    async fn a_command_that_breaks_down_is_not_an_empty_file() {
        for (stderr, is_answer) in [
            ("cat: /etc/fstab: No such file or directory", true),
            ("sh: 1: crictl: not found", true),
            ("cat: /etc/fstab: Input/output error", false),
            ("Failed to get properties: Connection timed out", false),
            ("Killed", false),
        ] {
            let queries = vec![file("/etc/fstab")];
            let line = format!("sh -c {}", script(&queries));
            let cx = Fixture::default().ends(&line, 0, "== /etc/fstab\n", stderr).step(&[]);
            assert_eq!(HostFacts::read(&cx, &Node::default(), queries).await.is_ok(), is_answer, "{stderr}");
        }
    }

    #[tokio::test]
    async fn a_killed_command_is_not_a_missing_file() {
        let cx = Fixture::default().ends("test -e /a", 1, "", "").ends("test -e /b", 137, "", "").step(&[]);
        let host = Host::of(&cx).unwrap();
        assert_eq!(host.exists("/a").await, Ok(false));
        assert_eq!(host.exists("/b").await.unwrap_err().class, FailureClass::Transient);
    }
}
