//! Adds the options to proposed commands that they need to reach the same cluster, nodes and runs. Each run
//! stores its options, so that `kup status` can propose complete commands, and later commands can continue it. The options
//! contain local paths and names, so `kup runs pack` leaves them out.
//!
//! The hints of verbs name commands without these options. They are completed where kup gets them: for a plan in
//! `RunRequest`, for the events of a run in `RunRecord`, for an error in `Console`, and for a test in
//! `kup test`.

use std::path::PathBuf;

use engine::event::{Event, Failure};
use runtime::journal::RunDir;
use runtime::live::Connect;
use serde::{Deserialize, Serialize};

use crate::cli::config::{absolute, short, who};
use crate::cli::hint::{Hint, Kind, Part, Proposal};
use crate::cli::{Global, RunArgs, next_command, one_line, shell_word};
use crate::record::run_record::save_for_proposals;
use crate::run::simulation::{Simulation, on_same_cluster};

/// The file in the folder of the run.
const FILE: &str = "options.json";

/// Commands that work with a run of another machine.
const WITH_JOURNAL: [&str; 10] =
    ["status", "why", "show", "report", "resume", "rollback", "approve", "retry", "skip", "abort"];

/// Commands that connect to the cluster and its nodes.
const CONNECTING: [&str; 9] =
    ["upgrade", "plan", "run", "resume", "rollback", "approve", "retry", "takeover", "fleet"];

/// Commands that need no runs.
const WITHOUT_RUNS: [&str; 8] = ["check", "doc", "explain", "fmt", "hosts", "new", "rbac", "test"];

/// The options of a run, as its folder has them.
#[derive(Default, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct StoredOptions {
    #[serde(flatten)]
    pub(crate) global: Global,
    /// The machine on which the paths are valid. Empty in runs of older versions.
    pub(crate) machine: String,
    /// Whether `$KUBECONFIG` has named the kubeconfig, and not an option.
    pub(crate) is_kubeconfig_of_environment: bool,
}

impl StoredOptions {
    /// Prepares options for the folder of a run.
    pub(crate) fn new(global: &Global) -> StoredOptions {
        let whole = |path: &Option<PathBuf>| path.as_deref().and_then(|path| absolute(path).ok());
        let kubeconfig = whole(&global.kubeconfig).or_else(from_environment);
        let ssh_config = whole(&global.ssh_config);
        let notify = whole(&global.notify_file());
        StoredOptions {
            global: Global { kubeconfig, ssh_config, notify, ..global.clone() },
            machine: who().host,
            is_kubeconfig_of_environment: global.kubeconfig.is_none(),
        }
    }

    /// Reads the options of a run. Packed runs and those of older versions have none.
    pub(crate) fn read(folder: &RunDir) -> Option<StoredOptions> {
        folder.read_json(FILE).ok()
    }

    /// Stores the options in the folder of a run.
    pub(crate) fn save(&self, folder: &RunDir) {
        save_for_proposals(folder, FILE, self);
    }
}

impl Global {
    /// Returns the options for an existing run. Options of the current command line take precedence over the
    /// stored ones.
    pub(crate) fn of_run(&self, folder: &RunDir) -> Global {
        let saved = StoredOptions::read(folder).unwrap_or_default().global;
        // Omit an option if the environment already selects its file.
        let kubeconfig = saved.kubeconfig.filter(|file| from_environment().as_ref() != Some(file));
        let notify = saved.notify.filter(|file| notify_from_environment().as_ref() != Some(file));
        let now = self.clone();
        let cluster = match next_command::load(folder) {
            Some(args) => args.cluster(),
            // Packed runs and those of kup 0.1.0 have no command. They must not lead to a real cluster either.
            None if Simulation::is_saved(folder) => on_same_cluster(RunArgs::default(), folder).cluster(),
            None => String::new(),
        };
        Global {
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
    pub(crate) fn connection(&self) -> Connect {
        Connect { kubeconfig: self.kubeconfig.clone(), context: self.context.clone() }
    }

    /// Returns the file of systems and people to notify.
    pub(crate) fn notify_file(&self) -> Option<PathBuf> {
        self.notify.clone().or_else(notify_from_environment)
    }

    /// Adds the necessary options to a command such as `kup resume RUN`, unless it has them.
    pub(crate) fn complete(&self, command: &str) -> String {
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
        one_line(&text)
    }

    /// Adds the necessary options to the commands in a hint: `` `kup run std/certs-renew` ``.
    pub(crate) fn complete_hint(&self, hint: &str) -> String {
        let complete = |part: &Part<'_>| match part {
            Part::Text(text) => text.to_string(),
            Part::Command(command) => format!("`{}`", self.complete_in_hint(command)),
        };
        Hint::parse(hint).parts.iter().map(complete).collect()
    }

    /// Completes a command of a hint. A new run also gets the options that choose its cluster.
    fn complete_in_hint(&self, Proposal { kind, line }: &Proposal) -> String {
        if !matches!(kind, Some(Kind::Upgrade | Kind::Plan | Kind::Run)) {
            return self.complete(line);
        }
        // Without a playbook, this is only the name of a command or an option: `kup plan`, `kup run --key`.
        let playbook = line.split_whitespace().nth(2).filter(|word| !word.starts_with('-'));
        if *kind != Some(Kind::Upgrade) && playbook.is_none() {
            return line.clone();
        }
        let has_cluster = ["--sim", "--hosts"].iter().any(|option| has_option(line, option));
        let cluster = if has_cluster { "" } else { self.cluster.as_str() };
        self.complete(&format!("{line}{cluster}"))
    }

    /// Completes the hint of a failure.
    pub(crate) fn complete_failure(&self, failure: &mut Failure) {
        failure.hint = self.complete_hint(&failure.hint);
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

impl RunArgs {
    /// Returns the options that choose the cluster of a new run, such as ` --sim 3+5@v1.33.4`. They begin with a space.
    pub(crate) fn cluster(&self) -> String {
        let RunArgs { sim, hosts, no_cluster, .. } = self.clone().corrected();
        RunArgs { sim, hosts, no_cluster, ..RunArgs::default() }.arguments()
    }
}

fn has_option(command: &str, option: &str) -> bool {
    command.split_whitespace().any(|word| word == option)
}

/// Returns the kubeconfig from `$KUBECONFIG`, if the variable names exactly one file.
fn from_environment() -> Option<PathBuf> {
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
        let global = Global {
            kubeconfig: Some("admin.conf".into()),
            ssh_config: Some("ssh/config".into()),
            state_dir: Some("/runs".into()),
            context: Some("blue".into()),
            sudo_password: Some("env(SUDO)".into()),
            ..Global::default()
        };
        let cluster = "--kubeconfig admin.conf --ssh-config ssh/config --state-dir /runs --context blue --sudo-password 'env(SUDO)'";
        assert_eq!(global.complete("kup status r1"), "kup status r1 --state-dir /runs");
        assert_eq!(global.complete("kup resume r1"), format!("kup resume r1 {cluster}"));
        assert_eq!(Global::default().complete("kup resume"), "kup resume");
        let fleet = Global { journal: Some("fleet".into()), ..Global::default() };
        assert_eq!(fleet.complete("kup approve dev-1"), "kup approve dev-1 --journal fleet");
        assert_eq!(fleet.complete("kup run std/x"), "kup run std/x");
        let blue = Global { context: Some("blue".into()), ..Global::default() };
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
        let complete = |args: RunArgs, hint: &str| {
            let global = Global { cluster: args.cluster(), state_dir: Some("s".into()), ..Global::default() };
            global.complete_hint(hint)
        };
        let sim = |shape: &str| RunArgs { sim: Some(shape.to_string()), ..RunArgs::default() };
        assert_eq!(
            complete(sim("my shape.toml"), "`kup run std/x`, see `kup doc hosts`"),
            "`kup run std/x --sim 'my shape.toml' --state-dir s`, see `kup doc hosts`"
        );
        assert_eq!(complete(sim("a.toml"), "`kup run x --sim`"), "`kup run x --sim --state-dir s`");
        assert_eq!(complete(sim("a.toml"), "`kup resume`"), "`kup resume --state-dir s`");
        let hosts = RunArgs { hosts: Some("h.toml".into()), no_cluster: true, ..RunArgs::default() };
        assert_eq!(
            complete(hosts, "`kup run std/x`"),
            "`kup run std/x --hosts h.toml --no-cluster --state-dir s`"
        );
    }
}
