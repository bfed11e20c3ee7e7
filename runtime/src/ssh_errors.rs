//! Why ssh cannot connect to a host, and the one thing that a user can do about it.

use indexmap::IndexMap;

/// The reason why kup has no connection to a host.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub enum SshFault {
    /// The host does not answer, for example because it reboots.
    NoAnswer,
    /// The name of the host does not resolve.
    UnknownName,
    /// The host or its bastion has refused the login. A key can be renewed while a run continues.
    Login {
        /// Whether the host would take a password, with which a user can install a key.
        takes_password: bool,
    },
    /// ssh has not seen the key of the host or of its bastion before. Only a person can trust it.
    UnknownKey,
    /// ssh has not seen the host's key, and its configuration discards new keys.
    DiscardedKey,
    /// The login shell is csh or tcsh. Their quotes end at a line break, so they would execute lines of data.
    CShell,
    /// The host or its bastion has another key than the one that ssh knows.
    ChangedKey {
        /// The command that removes the old key.
        forget: String,
    },
}

/// The option with which ssh asks about a new key, also if its configuration is strict.
const ASK: &str = "-o StrictHostKeyChecking=ask";

impl SshFault {
    /// Returns whether there is a host that answers, but no login. Waiting for the host does not help.
    pub fn is_refusal(&self) -> bool {
        match self {
            SshFault::NoAnswer | SshFault::UnknownName => false,
            SshFault::Login { .. }
            | SshFault::UnknownKey
            | SshFault::DiscardedKey
            | SshFault::CShell
            | SshFault::ChangedKey { .. } => true,
        }
    }
}

/// Returns what a user can do about hosts that kup cannot reach: one hint for each obstacle. Each host has the command with
/// which a user connects to it, such as `ssh -F config ops@w1`, or an empty text.
pub fn advice(hosts: &[(&SshFault, &str)]) -> Vec<String> {
    let mut alike: IndexMap<&SshFault, Vec<&str>> = IndexMap::new();
    for &(obstacle, by_hand) in hosts {
        if !by_hand.is_empty() {
            alike.entry(obstacle).or_default().push(by_hand);
        }
    }
    alike.iter().map(|(obstacle, commands)| hint(obstacle, commands)).collect()
}

/// Returns the hint for hosts with the same obstacle. There is at least one.
fn hint(obstacle: &SshFault, commands: &[&str]) -> String {
    let first = commands[0];
    match obstacle {
        SshFault::NoAnswer => format!("try `{first} true` from this machine"),
        SshFault::UnknownName => {
            "add the name to DNS, or set a `HostName` for it in your SSH config".to_string()
        }
        SshFault::Login { takes_password: true } => {
            let install = for_each(commands, "ssh-copy-id", "");
            format!("kup supports only key-based SSH authentication; install your key: `{install}`")
        }
        SshFault::Login { takes_password: false } => {
            format!("load this user's SSH key with `ssh-add FILE`; `{first} true` must work without a prompt")
        }
        SshFault::UnknownKey => {
            let connect = for_each(commands, &format!("ssh {ASK}"), " true");
            format!("connect once and verify the host key fingerprint: `{connect}`")
        }
        SshFault::DiscardedKey => format!(
            "kup always verifies host keys, so set `UserKnownHostsFile` to a real file in your SSH config; then {}",
            hint(&SshFault::UnknownKey, commands)
        ),
        SshFault::CShell => {
            let change = for_each(commands, "ssh -t", " chsh -s /bin/bash");
            format!("use another SSH user, or change this one's login shell: `{change}`")
        }
        SshFault::ChangedKey { forget } => {
            let connect = for_each(commands, &format!("ssh {ASK}"), " true");
            format!("replace the host key only if the host was reinstalled: `{forget} && {connect}`")
        }
    }
}

/// Returns one line that runs `program` instead of `ssh` for each host. The commands differ only in their last word.
fn for_each(commands: &[&str], program: &str, end: &str) -> String {
    let (ssh, first) = commands[0].rsplit_once(' ').unwrap_or_default();
    let options = ssh.strip_prefix("ssh").unwrap_or_default();
    if commands.len() == 1 {
        return format!("{program}{options} {first}{end}");
    }

    let hosts: Vec<&str> = commands.iter().filter_map(|command| command.rsplit(' ').next()).collect();
    format!("for host in {}; do {program}{options} $host{end}; done", hosts.join(" "))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn hosts_with_the_same_obstacle_get_one_command() {
        let login = SshFault::Login { takes_password: true };
        let hosts = [
            (&login, "ssh -F 'my config' ops@a"),
            (&SshFault::NoAnswer, "ssh -F 'my config' ops@b"),
            (&login, "ssh -F 'my config' ops@c"),
            (&SshFault::UnknownKey, ""),
        ];

        let expected = [
            "kup supports only key-based SSH authentication; install your key: \
             `for host in ops@a ops@c; do ssh-copy-id -F 'my config' $host; done`",
            "try `ssh -F 'my config' ops@b true` from this machine",
        ];
        assert_eq!(advice(&hosts), expected);
    }
}
