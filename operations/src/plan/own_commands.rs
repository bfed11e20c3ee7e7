//! What the commands of a user can do, according to their syntax tree. kup knows some programs, and says of all others that it
//! does not know.

use std::path::Path;

use dsl::program::Role;
use engine::local_path;
use engine::plan::Step;
use engine::shell::commands_in;
use stdlib::preflight::of_plan::OwnWork;

/// The programs that only read, or change files or the state of the shell.
const HARMLESS: &[&str] = &[
    ":",
    "[",
    "[[",
    "apt-cache",
    "apt-mark",
    "cat",
    "cd",
    "chmod",
    "chown",
    "cp",
    "cut",
    "date",
    "df",
    "du",
    "echo",
    "exit",
    "export",
    "false",
    "grep",
    "head",
    "hostname",
    "id",
    "install",
    "ln",
    "logger",
    "ls",
    "mkdir",
    "mv",
    "printf",
    "rm",
    "rmdir",
    "sed",
    "set",
    "sha256sum",
    "sleep",
    "sort",
    "stat",
    "sysctl",
    "tail",
    "tar",
    "tee",
    "test",
    "touch",
    "tr",
    "true",
    "uname",
    "unzip",
    "wc",
];

/// The programs that stop a process or a node.
const STOPPING: &[&str] = &["halt", "kill", "killall", "pkill", "poweroff", "reboot", "shutdown"];

/// The commands of `systemctl` and `service` that stop a service or a node, and those that let it run.
const STOPPING_VERBS: &[&str] = &[
    "condrestart",
    "force-reload",
    "halt",
    "kexec",
    "kill",
    "poweroff",
    "reboot",
    "reload-or-restart",
    "restart",
    "stop",
    "try-reload-or-restart",
    "try-restart",
];
const HARMLESS_VERBS: &[&str] = &[
    "daemon-reload",
    "enable",
    "is-active",
    "is-enabled",
    "reload",
    "reset-failed",
    "show",
    "start",
    "status",
];

/// The programs that install or download something, but cannot give an API server another version.
const INSTALLERS: &[&str] = &[
    "apt",
    "apt-get",
    "crictl",
    "ctr",
    "curl",
    "dnf",
    "dpkg",
    "helm",
    "kubectl",
    "rpm",
    "systemctl",
    "wget",
    "yum",
    "zypper",
];

/// The answer to a question about commands. Of several commands, the greatest answer counts.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Answer {
    No,
    Unknown,
    Yes,
}

/// The commands that a step of the user can run, each as its words.
pub(crate) struct OwnCommands(Option<Vec<Vec<String>>>);

impl OwnCommands {
    /// Reads the line of a step. The commands of a script, and of a line that depends on results, are unknown.
    pub(crate) fn of_line(step: &Step) -> OwnCommands {
        OwnCommands(step.text_arg(Role::Command).map(commands_in))
    }

    /// Reads the line of a step, or its script if that is for a shell.
    pub(crate) fn of(step: &Step, playbook_dir: &Path) -> OwnCommands {
        match step.text_arg(Role::Script) {
            Some(file) => OwnCommands(shell_script(playbook_dir, file).as_deref().map(commands_in)),
            None => OwnCommands::of_line(step),
        }
    }

    /// Returns whether the commands stop or restart a service.
    pub(crate) fn interrupt_a_service(&self) -> Answer {
        self.ask(|program, args| {
            let has = |verbs: &[&str]| args.iter().any(|arg| verbs.contains(arg));
            match program {
                _ if HARMLESS.contains(&program) => Answer::No,
                _ if STOPPING.contains(&program) => Answer::Yes,
                "systemctl" | "service" if has(STOPPING_VERBS) => Answer::Yes,
                "systemctl" if has(&["disable", "mask"]) && has(&["--now"]) => Answer::Yes,
                "systemctl" | "service" if has(HARMLESS_VERBS) => Answer::No,
                // The scripts of a package can restart its service, but a download runs none of them.
                "apt" | "apt-get" | "dnf" | "zypper"
                    if has(&["--download-only", "--downloadonly", "makecache"]) =>
                {
                    Answer::No
                }
                "apt" | "apt-get" if has(&["update"]) => Answer::No,
                _ => Answer::Unknown,
            }
        })
    }

    /// Returns whether one of the known commands reboots or powers off its node.
    pub(crate) fn stop_their_node(&self) -> bool {
        let answer = self.ask(|program, args| {
            let stops = match program {
                "halt" | "poweroff" | "reboot" => true,
                "shutdown" => !args.contains(&"-c") && !args.contains(&"-k"),
                "systemctl" => args.iter().any(|arg| ["halt", "kexec", "poweroff", "reboot"].contains(arg)),
                _ => false,
            };
            if stops { Answer::Yes } else { Answer::No }
        });
        answer == Answer::Yes
    }

    /// Returns what the known commands do with their node and its services.
    pub(crate) fn work(&self) -> OwnWork {
        let mut work = OwnWork { reboots: self.stop_their_node(), ..OwnWork::default() };
        for words in self.0.iter().flatten() {
            work.text += &format!(" {}", words.join(" "));
            let starts = words.iter().any(|word| word == "start" || word.ends_with("restart"));
            if starts && ["systemctl", "service"].contains(&words[0].as_str()) {
                work.started_units
                    .extend(words[1..].iter().map(|unit| unit.trim_end_matches(".service").to_string()));
            }
        }
        work
    }

    /// Returns whether the commands upgrade the control plane of their node.
    pub(crate) fn upgrade_a_control_plane(&self) -> Answer {
        self.ask(|program, args| match program {
            "kubeadm" => {
                let from_upgrade: Vec<&str> =
                    args.iter().copied().skip_while(|arg| *arg != "upgrade").collect();
                let has = |word: &str| from_upgrade.contains(&word);
                let has_control_plane = !has("phase") || has("control-plane");
                let upgrades = (has("apply") || has("node")) && has_control_plane && !has("--dry-run");
                if upgrades { Answer::Yes } else { Answer::No }
            }
            _ if [HARMLESS, STOPPING, INSTALLERS].iter().any(|known| known.contains(&program)) => Answer::No,
            _ => Answer::Unknown,
        })
    }

    /// Asks about each program with its arguments.
    fn ask(&self, about: impl Fn(&str, &[&str]) -> Answer) -> Answer {
        let Some(commands) = &self.0 else { return Answer::Unknown };
        let answers = commands.iter().filter_map(|words| {
            let (program, args) = words.split_first()?;
            Some(about(program, &args.iter().map(String::as_str).collect::<Vec<&str>>()))
        });
        answers.max().unwrap_or(Answer::No)
    }
}

/// Returns the text of a script, unless its first line names another interpreter than a shell.
fn shell_script(playbook_dir: &Path, file: &str) -> Option<String> {
    // A pipe can be read only once.
    let path = local_path(playbook_dir, file).ok().filter(|path| path.is_file())?;
    let text = runtime::file::read_text(&path).ok()?;
    let interpreter = text.lines().next()?.strip_prefix("#!").unwrap_or("sh");
    let is_shell = |words: &Vec<String>| ["sh", "bash", "dash"].contains(&words[0].as_str());
    commands_in(interpreter).first().is_some_and(is_shell).then_some(text)
}

#[cfg(test)]
mod tests {

    use super::*;

    fn commands(line: &str) -> OwnCommands {
        OwnCommands(Some(commands_in(line)))
    }

    #[test]
    fn the_program_decides_whether_a_service_is_interrupted() {
        for (line, answer) in [
            ("echo do not restart or stop > /etc/motd", Answer::No),
            ("systemctl daemon-reload && systemctl enable --now app", Answer::No),
            ("sudo sh -c 'systemctl try-restart app'", Answer::Yes),
            ("own-tool; service app restart;", Answer::Yes),
            ("systemctl disable --now app", Answer::Yes),
            ("docker restart app", Answer::Unknown),
            ("apt-get update && apt-get install -y app", Answer::Unknown),
        ] {
            assert_eq!(commands(line).interrupt_a_service(), answer, "{line}");
        }
    }

    #[test]
    fn the_program_decides_whether_a_control_plane_is_upgraded() {
        for (line, answer) in [
            ("echo kubeadm upgrade apply v1.34.2", Answer::No),
            ("apt-get install kubeadm=1.34.2-1.1 && kubeadm upgrade plan v1.34.2", Answer::No),
            ("kubeadm upgrade node phase kubelet-config", Answer::No),
            ("/usr/local/bin/kubeadm --v 5 upgrade apply $VERSION", Answer::Yes),
            ("own-upgrade 1.34.2", Answer::Unknown),
        ] {
            assert_eq!(commands(line).upgrade_a_control_plane(), answer, "{line}");
        }
    }
}
