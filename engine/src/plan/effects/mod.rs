//! Says what a user's step does, from its parsed commands and the table in `binaries.rs`. A mention is not an intention: `df /data`
//! unmounts nothing. Each answer is yes, no or unknown, and each caller decides what unknown means for its check.
//!
//! Only two other places search a step's text: `plan/rollback/commands.rs`, for the value that a wait expects, and
//! `operations/src/plan/example_clusters/mod.rs`, for the target version and the package repository's directory.
//!
//! For an unknown binary:
//!
//! - The rollback omits the step, and reports it.
//! - The node test and the checks before a restart accept changes only to what its arguments name. The plan lists what the node
//!   test accepts.
//! - Certificate and package checks warn instead of refusing, and say so.
//! - The check for restarts in a batch warns.
//!
//! For disks and swap, the node overrules the text. The plan only warns if a changing command may repair them, and the run
//! repeats the check just before each reboot and kubelet restart. Active swap passes a reboot only if the run has removed its
//! source. A local disk must return if it is in fstab, unless it was missing before the run. A mount that is in use must also
//! return if it was there at the first reboot, and no step removed it from fstab by name.
//!
//! Known limits: conditions and functions are not evaluated, so a command in any branch counts. The run cannot check before a
//! restart or a reboot that shares its step with other changes. A new mount that is not in fstab may vanish, because a rollback
//! removes it too.

mod binaries;
mod files;
#[cfg(test)]
mod tests;

use dsl::program::{ArgumentRole, VerbKind};
use dsl::value::Value;

use self::files::FileEdit;
use crate::plan::Step;
use crate::shell::{SimpleCommand, TOO_DEEP, UNKNOWN_VALUE, simple_commands};

/// Whether a step makes a change. Of several commands, the greatest answer counts.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Certainty {
    /// No command makes it.
    No,
    /// A binary that kup does not know may make it.
    Unknown,
    /// A known command makes it.
    Yes,
}

/// Something that a step does on its host.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum HostChange {
    /// Creates or deletes files, or changes their permissions.
    Files,
    /// Writes into a file.
    Content,
    /// Loads the current configuration, so it is safe to repeat.
    Reload,
    /// Starts a systemd unit.
    Start,
    /// Stops a unit or a process, and leaves it stopped.
    Stop,
    /// Takes a service down, at least for a moment.
    Interrupt,
    /// Lets a unit start at boot.
    Enable,
    /// Keeps a unit from starting at boot.
    Disable,
    /// Reboots or powers off the host.
    Reboot,
    /// Mounts a file system.
    Mount,
    /// Unmounts a file system, or makes it read-only.
    Unmount,
    /// Changes the disks or the swap that a boot activates.
    Disks,
    /// May turn swap off, or let the kubelet tolerate it. Only the node can tell whether it has.
    Swap,
    /// Sets an MTU.
    Mtu,
    /// Removes a route.
    RemoveRoute,
    /// Closes a port.
    ClosePort,
    /// Changes the number of huge pages.
    HugePages,
    /// Changes the kubelet's settings.
    Kubelet,
    /// Changes the container runtime's settings.
    Runtime,
    /// Changes a static pod manifest.
    StaticPods,
    /// Changes the package repositories, or updates their index.
    Repositories,
    /// Downloads packages or images for a later step.
    Download,
    /// Installs or removes packages.
    Packages,
    /// Holds packages.
    Holds,
    /// Renews kubeadm's certificates.
    Certificates,
    /// Upgrades the control plane.
    ControlPlane,
    /// Changes something that no check asks about, and that interrupts nothing.
    Harmless,
    /// Changes anything else that no check asks about, such as an API object.
    Other,
}

/// One command of a step, or the work of a verb such as `write file`.
#[derive(Clone, Debug, Default)]
pub struct CommandEffects {
    /// The binary and its arguments.
    words: Vec<String>,
    /// The effect of the binary; `None` if it is unknown.
    changes: Option<Vec<HostChange>>,
    /// The paths, units, ports and other names in its arguments.
    names: Vec<String>,
    /// The effects of the files that it writes.
    edits: Vec<FileEdit>,
    /// Whether it only computes an argument of a restart.
    is_for_restart: bool,
}

/// The effects of one or more steps, in order.
#[derive(Clone, Debug, Default)]
pub struct HostEffects(Vec<CommandEffects>);

impl HostEffects {
    /// Returns what a user's step does. `script` is the text of its script, if that is for a shell.
    pub fn of(step: &Step, script: Option<&str>) -> HostEffects {
        let content: Vec<String> = step.args_with(ArgumentRole::Content).flat_map(texts).collect();
        if step.kind == VerbKind::File {
            let path = step.written_file().unwrap_or(UNKNOWN_VALUE);
            let edits = files::of_verb(path, &content.join("\n"), step.text_arg(ArgumentRole::Replaced));
            return HostEffects(vec![CommandEffects {
                changes: Some(vec![HostChange::Content]),
                edits,
                ..CommandEffects::default()
            }]);
        }
        if step.kind == VerbKind::Setup {
            return HostEffects(vec![CommandEffects::of_setup(step)]);
        }
        if step.kind != VerbKind::Command {
            return HostEffects::default();
        }

        let Some(file) = step.text_arg(ArgumentRole::Script) else {
            // A line that uses a result is unknown until the run.
            return HostEffects::of_line(step.text_arg(ArgumentRole::Command).unwrap_or(UNKNOWN_VALUE));
        };
        let call = CommandEffects::unknown([&[file.to_string()], &content[..]].concat());
        let Some(text) = script else { return HostEffects(vec![call]) };

        // A script has many arguments of its own, so only those of the step say what its unknown binaries are about.
        let mut effects = HostEffects::of_text(text, &content);
        for command in effects.0.iter_mut().filter(|command| command.changes.is_none()) {
            command.names.retain(|name| call.names.contains(name));
        }
        effects
    }

    /// Returns what a command line does.
    pub fn of_line(line: &str) -> HostEffects {
        HostEffects::of_text(line, &[])
    }

    fn of_text(text: &str, args: &[String]) -> HostEffects {
        let parsed = simple_commands(text, args);
        let unnamed_file = files::of_unnamed(&parsed);
        let mut directory = "";
        let mut commands: Vec<CommandEffects> = Vec::new();
        for (index, simple) in parsed.iter().enumerate() {
            if let [program, path] = &simple.words[..]
                && program == "cd"
            {
                directory = path;
            }

            let mut command = CommandEffects::of(simple, directory, &unnamed_file);
            if simple.words.iter().any(|word| word == "start")
                && let Some(stop) = commands.iter_mut().find(|stop| starts_again(&stop.words, &simple.words))
            {
                stop.changes = Some(vec![HostChange::Reload, HostChange::Interrupt]);
                command.changes.get_or_insert_default().push(HostChange::Reload);
            }
            if command.is(HostChange::Reload) {
                for substitution in &mut commands[index - simple.substitutions..] {
                    substitution.is_for_restart = true;
                }
            }
            commands.push(command);
        }
        HostEffects(commands)
    }

    /// Adds the effects of a later step.
    pub fn append(&mut self, later: HostEffects) {
        self.0.extend(later.0);
    }

    /// Returns the commands.
    pub fn commands(&self) -> &[CommandEffects] {
        &self.0
    }

    /// Returns whether a command makes a change. Any unknown binary may make it.
    pub fn does(&self, change: HostChange) -> Certainty {
        let answer = |command: &CommandEffects| {
            let doubt = if command.changes.is_none() { Certainty::Unknown } else { Certainty::No };
            command.does_to(change, None).max(doubt)
        };
        self.0.iter().map(answer).max().unwrap_or(Certainty::No)
    }

    /// Returns whether a change to a mount, a unit or another subject is in place at the end. An unknown binary may make it only if
    /// its arguments name the subject, or without one, a file that matters for the change.
    pub fn does_to(&self, change: HostChange, subject: Option<&str>) -> Certainty {
        self.cause(change, subject).map_or(Certainty::No, |command| command.does_to(change, subject))
    }

    /// Returns the command that decides the answer of [`HostEffects::does_to`], unless that is no.
    pub fn cause(&self, change: HostChange, subject: Option<&str>) -> Option<&CommandEffects> {
        let mut causes: Vec<&CommandEffects> = Vec::new();
        for command in &self.0 {
            if command.reverts(change, subject) {
                // An edit still applies at the next boot.
                causes.retain(|cause| !cause.edits.is_empty() && cause.changes.is_some());
            } else if command.does_to(change, subject) != Certainty::No {
                causes.push(command);
            }
        }
        causes.into_iter().max_by_key(|command| command.does_to(change, subject))
    }

    /// Returns the first binary that kup does not know.
    pub fn unknown_binary(&self) -> Option<&str> {
        self.0.iter().find(|command| command.changes.is_none()).map(CommandEffects::binary)
    }

    /// Returns whether kup has stopped reading the commands, because they are nested too deeply.
    pub fn is_too_deep(&self) -> bool {
        self.0.iter().any(|command| command.binary() == TOO_DEEP)
    }

    /// Returns whether all binaries are known, and make only these changes besides those through files.
    pub fn only(&self, allowed: &[HostChange]) -> bool {
        self.0.iter().all(|command| command.only(allowed))
    }

    /// Returns whether the commands at most restart or reboot, so that they cannot be the repair of swap or a disk.
    pub fn only_restart(&self) -> bool {
        self.only(&[HostChange::Reboot, HostChange::Interrupt, HostChange::Reload, HostChange::Start])
            && self.does(HostChange::Swap) == Certainty::No
    }

    /// Returns the node `here` if `kubeadm reset` runs on it, and the arguments of `kubectl delete node`.
    pub fn removed_nodes<'a>(&'a self, here: Option<&'a str>) -> Vec<&'a str> {
        let mut nodes = Vec::new();
        for command in &self.0 {
            let words: Vec<&str> = command.words.iter().map(String::as_str).collect();
            let has = |word: &str| words.contains(&word);
            match command.binary().rsplit('/').next() {
                _ if words.iter().any(|word| word.starts_with("--dry-run")) => {}
                Some("kubeadm") if has("reset") => nodes.extend(here),
                Some("kubectl") if has("delete") => {
                    let is_kind = |word: &str| ["no", "node", "nodes"].contains(&word);
                    nodes.extend(words.iter().copied().skip_while(|word| !is_kind(word)).skip(1));
                    let pairs = words.iter().copied().filter_map(|word| word.split_once('/'));
                    nodes.extend(pairs.filter(|(kind, _)| is_kind(kind)).map(|(_, name)| name));
                }
                _ => {}
            }
        }
        nodes
    }

    /// Returns whether the commands only restart, reload or check, such as `nginx -t && systemctl reload nginx`.
    pub(crate) fn only_reload(&self) -> bool {
        let is_repeatable = |command: &CommandEffects| {
            command.is(HostChange::Reload)
                || command.only(&[])
                || (command.is_for_restart && command.changes.is_none())
        };
        self.0.iter().any(|command| command.is(HostChange::Reload)) && self.0.iter().all(is_repeatable)
    }
}

impl CommandEffects {
    /// Returns the binary, or the file of a script.
    pub fn binary(&self) -> &str {
        match self.words.first().map(String::as_str) {
            None | Some(UNKNOWN_VALUE) => "a command that the run builds",
            Some(binary) => binary,
        }
    }

    /// Returns whether the binary is unknown, and its arguments name something.
    pub fn is_unknown_with_arguments(&self) -> bool {
        self.changes.is_none() && !self.names.is_empty()
    }

    /// Describes a parsed command. `unnamed_file` has the changes through a path that only the run knows.
    fn of(simple: &SimpleCommand, directory: &str, unnamed_file: &[FileEdit]) -> CommandEffects {
        let words = simple.words.clone();
        let mut command = match binaries::changes(&words) {
            Some(changes) => CommandEffects {
                changes: Some(changes),
                names: names(&words[1..]),
                words,
                ..CommandEffects::default()
            },
            None => CommandEffects::unknown(words),
        };

        let written = binaries::written_paths(simple);
        let is_deletion = command.is(HostChange::Files) && simple.file.is_none();
        // A restart may write a log.
        if let Some(changes) = &mut command.changes
            && !written.is_empty()
            && !is_deletion
        {
            changes.push(HostChange::Content);
        }
        for path in written {
            let path = if path.starts_with(['/', '$']) { path } else { format!("{directory}/{path}") };
            command.edits.extend(files::of_command(&path, simple, unnamed_file));
        }
        command
    }

    fn unknown(words: Vec<String>) -> CommandEffects {
        CommandEffects {
            names: names(&words[1..]),
            edits: files::of_unknown(&words),
            words,
            ..CommandEffects::default()
        }
    }

    /// Describes a step that sets up a service or packages.
    fn of_setup(step: &Step) -> CommandEffects {
        let Some(service) = step.text_arg(ArgumentRole::Service) else {
            let names = names(&Vec::from_iter(step.args.values().flat_map(texts)));
            return CommandEffects {
                changes: Some(vec![HostChange::Packages]),
                names,
                ..CommandEffects::default()
            };
        };

        let mut changes = Vec::new();
        for (name, value) in step.args.iter() {
            let Value::Bool(is_on) = value else { continue };
            changes.push(match (step.traits.param(ArgumentRole::Running) == Some(name), is_on) {
                (true, true) => HostChange::Start,
                (true, false) => HostChange::Stop,
                (false, true) => HostChange::Enable,
                (false, false) => HostChange::Disable,
            });
        }
        CommandEffects { changes: Some(changes), names: names(&[service]), ..CommandEffects::default() }
    }

    fn is(&self, change: HostChange) -> bool {
        self.changes.as_ref().is_some_and(|changes| changes.contains(&change))
    }

    fn only(&self, allowed: &[HostChange]) -> bool {
        self.changes.as_ref().is_some_and(|changes| changes.iter().all(|change| allowed.contains(change)))
    }

    fn does_to(&self, change: HostChange, subject: Option<&str>) -> Certainty {
        let own = match &self.changes {
            Some(changes) if changes.contains(&change) && is_named(subject, &self.names) => Certainty::Yes,
            Some(_) if change == HostChange::Swap && self.may_change_swap() => Certainty::Yes,
            None if subject.is_some() && is_named(subject, &self.names) => Certainty::Unknown,
            None if change == HostChange::Swap && self.may_change_swap() => Certainty::Unknown,
            Some(_) | None => Certainty::No,
        };
        let edits = self.edits.iter().filter(|edit| edit.change == change && is_named(subject, &edit.names));
        edits.map(|edit| edit.answer).fold(own, Certainty::max)
    }

    /// There are too many ways to turn swap off for a table, so any changing command counts that names it.
    fn may_change_swap(&self) -> bool {
        let is_about_swap =
            |word: &String| word.replace("swappiness", "").contains("swap") || word.contains("zram");
        !self.only(&[HostChange::Content, HostChange::Harmless, HostChange::Other])
            && self.words.iter().chain(&self.names).any(is_about_swap)
    }

    /// Returns whether the command ends an earlier change, as `mount` ends `umount`.
    fn reverts(&self, change: HostChange, subject: Option<&str>) -> bool {
        let opposite = [
            (HostChange::Unmount, HostChange::Mount),
            (HostChange::Stop, HostChange::Start),
            (HostChange::Disable, HostChange::Enable),
        ];
        let is_for_all = self.is(HostChange::Mount) && self.words.iter().any(|word| word == "-a");
        opposite.iter().any(|(first, second)| *first == change && self.is(*second))
            && (is_for_all || is_named(subject, &self.names))
    }
}

fn texts(value: &Value) -> Vec<String> {
    match value {
        Value::List(items) => items.iter().map(Value::to_string).collect(),
        value => Vec::from_iter(value.as_text().map(str::to_string)),
    }
}

fn starts_again(stop: &[String], start: &[String]) -> bool {
    let expected = stop.iter().map(|word| if word == "stop" { "start" } else { word.as_str() });
    stop != start && expected.eq(start.iter().map(String::as_str))
}

/// Returns the names in some words. `app.service` stands for `app`, `/data/` for `/data`, and `80/tcp` for `80`.
fn names(words: &[impl AsRef<str>]) -> Vec<String> {
    let mut names = Vec::new();
    for word in words {
        for name in word.as_ref().split(|c: char| !c.is_alphanumeric() && !"/._-".contains(c)) {
            let endings = [".service", ".socket", "/tcp", "/"];
            let bare =
                endings.iter().find_map(|ending| name.strip_suffix(ending)).filter(|bare| !bare.is_empty());
            names.push(bare.unwrap_or(name).to_string());
        }
    }
    names.retain(|name| !name.is_empty());
    names
}

/// An IPv6 address has several names.
fn is_named(subject: Option<&str>, known: &[String]) -> bool {
    subject.is_none_or(|subject| names(&[subject]).iter().all(|name| known.contains(name)))
}
