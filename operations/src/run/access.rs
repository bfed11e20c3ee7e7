//! Chooses the options with which a command continues a run: those of the run, unless the command replaces them.
//!
//! A path is only valid on the machine that has stored it. Elsewhere it could name another user's keys, or an ssh configuration
//! that starts programs.

use runtime::real::ConnectOptions;

use crate::identity::who;
use crate::options::GlobalOptions;
use crate::options::stored::StoredOptions;
use crate::record::run_record::RunRecord;
use crate::{Context, Error, Exit, Notice, one_line, shell_word};

/// The ways in which a command reaches the cluster and the nodes of a saved run.
pub(crate) struct RunAccess {
    /// The options for proposed commands.
    pub(crate) options: GlobalOptions,
    /// The context with the options for the connections.
    pub(crate) cx: Context,
    /// The options for the next command.
    pub(crate) to_store: StoredOptions,
    /// The options that the run had on another machine, and that the command lacks.
    missing: Vec<String>,
}

impl RunAccess {
    /// Chooses the options, and reports those that it adds or misses.
    pub(crate) fn of(cx: &Context, saved: &RunRecord) -> RunAccess {
        let access = RunAccess::choose(cx, saved);
        access.report(&cx.global, saved);
        access
    }

    /// Only chooses the options.
    pub(super) fn choose(cx: &Context, saved: &RunRecord) -> RunAccess {
        let given = &cx.global;
        let stored = StoredOptions::read(&saved.folder);
        let local = stored.as_ref().filter(|stored| is_of_this_machine(stored, saved));
        let mut options = given.of_run(&saved.folder);
        if local.is_none() {
            options = GlobalOptions { cluster: options.cluster, ..given.clone() };
        }
        let follows_environment =
            given.kubeconfig.is_none() && local.is_some_and(|stored| stored.is_kubeconfig_of_environment);
        if follows_environment && has_newer_kubeconfig(&options, saved) {
            options.kubeconfig = None;
        }
        let mut to_store = StoredOptions::new(&options);
        to_store.is_kubeconfig_of_environment |= follows_environment;
        let cx = cx.with_options(for_connections(cx, &options, saved));
        let missing = match local {
            Some(_) => Vec::new(),
            None => missing_options(&cx.global, stored.as_ref(), saved),
        };
        RunAccess { options, cx, to_store, missing }
    }

    fn report(&self, given: &GlobalOptions, saved: &RunRecord) {
        let given = given.access_options();
        let added = self.options.access_options().into_iter().filter(|option| !given.contains(option));
        let added: Vec<String> =
            added.map(|(name, value)| format!("{name} {}", shell_word(&value))).collect();
        if !added.is_empty() {
            self.cx.report(Notice::StoredOptionsUsed { options: &added });
        }
        if !self.missing.is_empty() {
            self.cx.report(Notice::StoredOptionsMissing { run: saved.id(), options: &self.missing });
        }
    }

    /// Adds the missing options to the error of a connection.
    pub(crate) fn explain(&self, mut error: Error) -> Error {
        if error.exit == Exit::Environment && !self.missing.is_empty() {
            let missing = one_line(&self.missing.join(", "));
            error.hints.insert(
                0,
                format!("the run was started with {missing}; add the equivalent for this machine"),
            );
        }
        error
    }
}

fn is_of_this_machine(stored: &StoredOptions, saved: &RunRecord) -> bool {
    let machine = if stored.machine.is_empty() { &saved.recorded.header.host } else { &stored.machine };
    *machine == who().host
}

/// Returns whether the environment replaces the kubeconfig that it named before. CI often makes a new file for each job.
fn has_newer_kubeconfig(options: &GlobalOptions, saved: &RunRecord) -> bool {
    let is_gone = options.kubeconfig.as_ref().is_some_and(|file| !file.exists());
    let is_set = std::env::var_os("KUBECONFIG").is_some_and(|files| !files.is_empty());
    let of_environment = ConnectOptions { kubeconfig: None, context: options.context.clone() };
    is_gone || (is_set && saved.cluster().is_selected_by(&of_environment))
}

/// Returns the options for the connections of a command.
fn for_connections(cx: &Context, options: &GlobalOptions, saved: &RunRecord) -> GlobalOptions {
    let given = &cx.global;
    // kup asks for a password again, and does not read it from where an earlier command has found it.
    let had_password = options.ask_sudo_password || options.sudo_password.is_some();
    let asks_again = had_password && given.sudo_password.is_none() && cx.passwords.is_available();
    // The current context of the kubeconfig may have changed since the run started.
    let context_of_run = || {
        let cluster = saved.cluster();
        let named =
            ConnectOptions { kubeconfig: options.kubeconfig.clone(), context: Some(cluster.name.clone()) };
        let may_choose = given.kubeconfig.is_none() && !cluster.server.is_empty();
        named.context.clone().filter(|_| may_choose && cluster.is_selected_by(&named))
    };
    GlobalOptions {
        context: options.context.clone().or_else(context_of_run),
        ask_sudo_password: given.ask_sudo_password || asks_again,
        sudo_password: given.sudo_password.clone(),
        ..options.clone()
    }
}

/// Returns the options that a run had on another machine, and that a command lacks. The value is added if it is known.
fn missing_options(used: &GlobalOptions, stored: Option<&StoredOptions>, saved: &RunRecord) -> Vec<String> {
    let used = GlobalOptions { notify: used.notify_file(), ..used.clone() }.access_options();
    let is_missing = |name: &str| used.iter().all(|(used, _)| *used != name);
    let Some(stored) = stored else {
        let names = saved.recorded.header.options.iter().filter(|name| is_missing(name));
        return names.map(|name| format!("`{name}`")).collect();
    };
    let mut had = stored.global.access_options();
    had.retain(|(name, _)| {
        is_missing(name) && !(*name == "--kubeconfig" && stored.is_kubeconfig_of_environment)
    });
    had.iter().map(|(name, value)| format!("`{name} {}`", shell_word(value))).collect()
}
