//! The options that lead to the cluster, the nodes and the runs. kup adds them to each proposed command that needs them.
//!
//! The hints of verbs name commands without these options. They are completed where kup gets them: for a plan in
//! `RunRequest`, for the events of a run in `RunRecord`, for an error by the caller that shows it, and for a test in
//! `kup test`.

use std::fmt::Debug;
use std::path::PathBuf;

use engine::event::Event;
use engine::problem::{Advice, Failure};
use runtime::journal::RunDir;
use runtime::real::ConnectOptions;
use serde::{Deserialize, Serialize};
use stdlib::hosts::ssh_list;

use crate::files::paths::{absolute, short};
use crate::options::connection::NamedOptions;
use crate::options::run::RunOptions;
use crate::options::sim::{has_simulation, on_same_cluster};
use crate::options::stored::{StoredOptions, load_run_options};
use crate::{one_line, shell_word};

/// Commands that work with a run of another machine.
const WITH_JOURNAL: [&str; 10] =
    ["status", "why", "show", "report", "resume", "rollback", "approve", "retry", "skip", "abort"];

/// Commands that connect to the cluster and its nodes.
const CONNECTING: [&str; 10] =
    ["upgrade", "plan", "run", "rehearse", "resume", "rollback", "approve", "retry", "takeover", "fleet"];

/// Commands that need no runs.
const WITHOUT_RUNS: [&str; 8] = ["check", "doc", "explain", "fmt", "hosts", "new", "rbac", "test"];

/// The options that lead to the cluster, the nodes and the runs. Each field has the name of its option.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct GlobalOptions {
    /// The kubeconfig, instead of that of the environment.
    pub kubeconfig: Option<PathBuf>,
    /// The context of the kubeconfig, instead of its current one.
    pub context: Option<String>,
    /// The configuration for ssh, instead of that of the user.
    pub ssh_config: Option<PathBuf>,
    /// Whether the sudo password comes from the caller.
    pub ask_sudo_password: bool,
    /// Where the sudo password is: `env(NAME)`, `file(PATH)` or `command(LINE)`.
    pub sudo_password: Option<String>,
    /// The file for silences and for messages to the owners of pods.
    pub notify: Option<PathBuf>,
    /// The folder for runs.
    pub state_dir: Option<PathBuf>,
    /// The namespace whose Secrets keep the run.
    pub journal: Option<String>,
    /// The values file of a command for stored runs. Its connection is already in the other fields.
    #[serde(skip)]
    pub values: Option<PathBuf>,
    /// The values file of any command, which printed commands name instead of its options.
    #[serde(skip)]
    pub named: Option<NamedOptions>,
    /// The options of this command that choose the cluster of a new run, for the commands in hints.
    #[serde(skip)]
    pub cluster: String,
}

impl GlobalOptions {
    /// Returns the options for an existing run. Options of the current command line take precedence over the
    /// stored ones.
    pub(crate) fn of_run(&self, folder: &RunDir) -> GlobalOptions {
        let saved = StoredOptions::read(folder).unwrap_or_default().global;
        // Omit an option if the environment already selects its file.
        let kubeconfig = saved.kubeconfig.filter(|file| kubeconfig_from_environment().as_ref() != Some(file));
        let notify = saved.notify.filter(|file| notify_from_environment().as_ref() != Some(file));
        let now = self.clone();
        let cluster = match load_run_options(folder) {
            Some(args) => args.cluster(),
            // Packed runs and those of kup 0.1.0 have no command. They must not lead to a real cluster either.
            None if has_simulation(folder) => on_same_cluster(RunOptions::default(), folder).cluster(),
            None => String::new(),
        };
        GlobalOptions {
            cluster,
            // A context is only valid together with its kubeconfig.
            context: now.context.or(saved.context.filter(|_| self.kubeconfig.is_none())),
            kubeconfig: now.kubeconfig.or(kubeconfig.map(short)),
            ssh_config: now.ssh_config.or(saved.ssh_config.map(short)),
            notify: now.notify.or(notify.map(short)),
            ask_sudo_password: now.ask_sudo_password
                || (saved.ask_sudo_password && self.sudo_password.is_none()),
            sudo_password: now.sudo_password.or(saved.sudo_password.filter(|_| !self.ask_sudo_password)),
            ..now
        }
    }

    /// Returns the given options that lead to the cluster, the nodes and the monitoring, each with its value.
    pub(crate) fn access_options(&self) -> Vec<(&'static str, String)> {
        let path = |path: &Option<PathBuf>| path.as_ref().map(|path| path.to_string_lossy().into_owned());
        let options = [
            ("--kubeconfig", path(&self.kubeconfig)),
            ("--context", self.context.clone()),
            ("--ssh-config", path(&self.ssh_config)),
            ("--notify", path(&self.notify)),
        ];
        options.into_iter().filter_map(|(name, value)| Some((name, value?))).collect()
    }

    /// Returns the kubeconfig and the context that the user has chosen.
    pub(crate) fn connection(&self) -> ConnectOptions {
        ConnectOptions { kubeconfig: self.kubeconfig.clone(), context: self.context.clone() }
    }

    /// Returns the file of systems and people to notify.
    pub(crate) fn notify_file(&self) -> Option<PathBuf> {
        self.notify.clone().or_else(notify_from_environment)
    }

    /// Adds the necessary options to a command such as `kup resume RUN`, unless it has them.
    pub fn complete(&self, command: &str) -> String {
        let verb = command.split_whitespace().nth(1).unwrap_or_default();
        let connects = CONNECTING.contains(&verb);
        let path = |path: &Option<PathBuf>| path.as_ref().map(|path| path.to_string_lossy().into_owned());
        let options = [
            (connects, "--kubeconfig ", path(&self.kubeconfig)),
            (connects, "--ssh-config ", path(&self.ssh_config)),
            (connects, "--notify ", path(&self.notify)),
            (!WITHOUT_RUNS.contains(&verb), "--state-dir ", path(&self.state_dir)),
            (WITH_JOURNAL.contains(&verb), "--journal ", self.journal.clone()),
            (connects, "--context ", self.context.clone()),
            (connects && self.ask_sudo_password, "--ask-sudo-password", Some(String::new())),
            (connects, "--sudo-password ", self.sudo_password.clone()),
        ];
        let mut text = command.to_string();
        for (is_needed, name, value) in options {
            if let Some(value) = value.filter(|_| is_needed && !has_option(command, name.trim_end())) {
                let value = if value.is_empty() { value } else { shell_word(&value) };
                text.push_str(&format!(" {name}{value}"));
            }
        }
        // The file would also give its settings to a new run, so only a command for a stored run gains it.
        self.shortened(&text, WITH_JOURNAL.contains(&verb))
    }

    fn shortened(&self, command: &str, may_add_file: bool) -> String {
        one_line(
            &self.named.as_ref().map_or(command.to_string(), |named| named.shorten(command, may_add_file)),
        )
    }

    /// Completes a command for a run that has no ID yet, so the options must select it.
    pub fn complete_before_run(&self, command: &str, args: &RunOptions) -> String {
        let mut text = self.complete(command);
        // A context selects only real runs.
        if args.sim.is_some() {
            return text;
        }

        let mut options = self.access_options();
        options.retain(|(name, _)| matches!(*name, "--kubeconfig" | "--context"));
        if options.is_empty()
            && let Some(file) = args.values.as_ref().filter(|file| file.is_file())
        {
            options.push(("--values", file.to_string_lossy().into_owned()));
        }
        for (name, value) in options {
            if !has_option(&text, name) {
                text += &format!(" {name} {}", shell_word(&value));
            }
        }
        self.shortened(&text, true)
    }

    /// Adds the necessary options to the commands that a hint quotes: `` `kup run std/certs-renew` ``.
    pub fn complete_hint(&self, hint: &str) -> String {
        const KUP: &str = "`kup ";
        let mut pieces = hint.split(KUP);
        let mut text = pieces.next().unwrap_or_default().to_string();
        for piece in pieces {
            text += &match piece.split_once('`') {
                Some((words, rest)) => {
                    format!("`{}`{rest}", self.complete_with_cluster(&format!("kup {words}")))
                }
                None => format!("{KUP}{piece}"),
            };
        }

        // The removal of a lost node is conditional, so it has no remedy. It must still reach the right cluster.
        for command in ["kubectl delete node ", "kubectl taint nodes "] {
            text = text.replace(&format!("`{command}"), &format!("`{}", self.complete_kubectl(command)));
        }
        text
    }

    /// Completes a command. A new run also gets the options that choose its cluster.
    pub(crate) fn complete_with_cluster(&self, line: &str) -> String {
        let mut words = line.split_whitespace().skip(1);
        let verb = words.next().unwrap_or_default();
        if !matches!(verb, "upgrade" | "plan" | "run") {
            return self.complete(line);
        }
        // Without a playbook, this is only the name of a command or an option: `kup plan`, `kup run --key`.
        if verb != "upgrade" && words.next().is_none_or(|word| word.starts_with('-')) {
            return line.to_string();
        }
        // A command that lists its nodes must not lead from a simulation to real machines.
        if has_option(line, "--no-cluster")
            && has_option(line, "--ssh")
            && !has_option(line, "--sim")
            && let Some(sim) = ssh_list::option(&self.cluster, "--sim")
        {
            return self.complete(&format!("{line} --sim {}", shell_word(&sim)));
        }
        let has_cluster = ["--sim", "--ssh", "--hosts"].iter().any(|option| has_option(line, option));
        let cluster = if has_cluster { "" } else { self.cluster.as_str() };
        self.complete(&format!("{line}{cluster}"))
    }

    /// Lets a command of kubectl reach the same cluster as kup.
    pub fn complete_kubectl(&self, command: &str) -> String {
        let mut options = String::new();
        for (name, value) in self.access_options() {
            if matches!(name, "--kubeconfig" | "--context") {
                options += &format!(" {name} {}", shell_word(&value));
            }
        }
        match command.strip_prefix("kubectl") {
            Some(rest) => format!("kubectl{options}{rest}"),
            None => command.to_string(),
        }
    }

    /// Completes the commands in the sentence of some advice.
    pub fn complete_advice(&self, advice: &Advice) -> Advice {
        let mut text = self.complete_hint(advice);
        for command in advice.commands() {
            text = text.replace(command, &self.complete_kubectl(command));
        }
        advice.reworded(text)
    }

    /// Completes the hint of a failure.
    pub(crate) fn complete_failure(&self, failure: &mut Failure) {
        failure.hint = self.complete_advice(&failure.hint);
    }

    /// Completes the hint of an event, if it has one.
    pub(crate) fn complete_event(&self, event: &mut Event) {
        if let Event::AttemptFailed { failure, .. }
        | Event::StepFailed { failure, .. }
        | Event::UndoRetried { failure, .. }
        | Event::UndoFailed { failure, .. } = event
        {
            self.complete_failure(failure);
        }
    }
}

fn has_option(command: &str, option: &str) -> bool {
    command.split_whitespace().any(|word| word == option)
}

/// Returns the kubeconfig from `$KUBECONFIG`, if the variable names exactly one file.
pub(super) fn kubeconfig_from_environment() -> Option<PathBuf> {
    let names = std::env::var_os("KUBECONFIG")?;
    let mut paths = std::env::split_paths(&names).filter(|path| !path.as_os_str().is_empty());
    let first = paths.next().filter(|_| paths.next().is_none())?;
    absolute(&first).ok()
}

/// Returns the file that `$KUP_NOTIFY` names.
fn notify_from_environment() -> Option<PathBuf> {
    let path = std::env::var_os("KUP_NOTIFY").filter(|path| !path.is_empty())?;
    absolute(&PathBuf::from(path)).ok()
}

#[cfg(test)]
mod tests {

    use super::*;

    #[test]
    fn each_command_has_the_options_that_it_takes() {
        let global = GlobalOptions {
            kubeconfig: Some("admin.conf".into()),
            ssh_config: Some("ssh/config".into()),
            state_dir: Some("/runs".into()),
            context: Some("blue".into()),
            sudo_password: Some("env(SUDO)".into()),
            ..GlobalOptions::default()
        };
        let cluster = "--kubeconfig admin.conf --ssh-config ssh/config --state-dir /runs --context blue --sudo-password 'env(SUDO)'";
        assert_eq!(global.complete("kup status r1"), "kup status r1 --state-dir /runs");
        assert_eq!(global.complete("kup resume r1"), format!("kup resume r1 {cluster}"));
        assert_eq!(GlobalOptions::default().complete("kup resume"), "kup resume");
        let fleet = GlobalOptions { journal: Some("fleet".into()), ..GlobalOptions::default() };
        assert_eq!(fleet.complete("kup approve dev-1"), "kup approve dev-1 --journal fleet");
        assert_eq!(fleet.complete("kup run std/x"), "kup run std/x");
        let blue = GlobalOptions { context: Some("blue".into()), ..GlobalOptions::default() };
        let hint = "repair cp3, or `kup run std/x --set a=b`; see `kup status` and `kup resume r1`";
        let expected = "repair cp3, or `kup run std/x --set a=b --context blue`; see `kup status` and `kup resume r1 \
                        --context blue`";
        assert_eq!(blue.complete_hint(hint), expected);
        assert_eq!(blue.complete_hint(expected), expected, "it is complete already");
        for other in
            ["the line has `kup run x", "`kup plan` shows it", "`kup run --key` continues it", "`ls`"]
        {
            assert_eq!(blue.complete_hint(other), other);
        }
    }

    #[test]
    fn a_command_in_a_hint_has_the_same_simulated_cluster_or_hosts() {
        let complete = |args: RunOptions, hint: &str| {
            let global = GlobalOptions {
                cluster: args.cluster(),
                state_dir: Some("s".into()),
                ..GlobalOptions::default()
            };
            global.complete_hint(hint)
        };
        let sim = |shape: &str| RunOptions { sim: Some(shape.to_string()), ..RunOptions::default() };
        assert_eq!(
            complete(sim("my shape.toml"), "`kup run std/x`, see `kup doc hosts`"),
            "`kup run std/x --sim 'my shape.toml' --state-dir s`, see `kup doc hosts`"
        );
        assert_eq!(complete(sim("a.toml"), "`kup run x --sim`"), "`kup run x --sim --state-dir s`");
        assert_eq!(complete(sim("a.toml"), "`kup resume`"), "`kup resume --state-dir s`");
        let hosts = RunOptions { hosts: Some("h.toml".into()), no_cluster: true, ..RunOptions::default() };
        assert_eq!(
            complete(hosts, "`kup run std/x`"),
            "`kup run std/x --hosts h.toml --no-cluster --state-dir s`"
        );
    }
}
