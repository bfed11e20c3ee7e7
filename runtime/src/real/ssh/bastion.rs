//! The bastions in the user's ssh configuration, and the meaning of errors when connecting through them. All nodes
//! with the same bastion in `ProxyJump` share one connection to it.

use std::collections::HashMap;
use std::fs;
use std::path::{Path, PathBuf};
use std::process::Stdio;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use tokio::process::Command;
use tokio::sync::{OnceCell, Semaphore, SemaphorePermit};

use super::control_master::{ALIVE_INTERVAL, CONNECT_TIMEOUT, IDLE_TIMEOUT};
use super::login_gate::LoginGate;
use super::persistent_shell::random;
use super::socket_folder::entries;
use crate::port::SshFault;

/// The maximum number of logins through a bastion at the same time. By default, sshd begins to refuse them at ten.
const MAX_LOGINS: usize = 8;

/// How long a login waits for its turn. Without a limit, thousands of nodes would not answer in time.
const TURN_TIMEOUT: Duration = Duration::from_secs(30);

/// The message of ssh if a bastion cannot reach a node through a shared connection. It has no cause.
const NOT_FORWARDED: &str = "forwarding request failed";

/// Messages that ssh prints if the other side, or a host on the way, closes the connection before its first
/// message. An sshd does this if too many logins are in progress (`MaxStartups` in sshd_config(5): it begins
/// with the tenth). A proxy command that fails has the same effect. ssh prints the second text if it could
/// not send its own first message any more.
const TURNED_AWAY: [&str; 2] = ["kex_exchange_identification: ", "banner exchange: "];

/// Signs of a host key that ssh does not trust, in lower case.
const KEY_REFUSED: [&str; 2] = ["host key verification failed", "identification has changed"];

/// Signs of a refused login, in lower case.
const LOGIN_REFUSED: [&str; 4] =
    ["permission denied", "authentication fail", "no supported authentication", "expired"];

/// Signs of other errors for which a retry does not help, in lower case.
const PERMANENT: [&str; 14] = [
    "could not resolve",
    "name or service not known",
    "connection refused",
    "timed out",
    "no route to host",
    "unreachable",
    "open failed",
    "forwarding failed",
    NOT_FORWARDED,
    "not found",
    "no such file",
    "bad configuration",
    "invalid format",
    "error:",
];

/// Returns whether the connection ended before the host's first message.
fn is_turned_away(said: &str) -> bool {
    TURNED_AWAY.iter().any(|sign| said.contains(sign))
}

/// Returns whether a connection failed only because too many were opened at the same time.
pub(super) fn is_crowded(said: &str) -> bool {
    let lower = said.to_lowercase();
    is_turned_away(said) && !is_refused(said) && !PERMANENT.iter().any(|sign| lower.contains(sign))
}

/// Returns whether a login was refused. A retry would only count as another failed login.
pub(super) fn is_refused(said: &str) -> bool {
    let lower = said.to_lowercase();
    KEY_REFUSED.iter().chain(&LOGIN_REFUSED).any(|sign| lower.contains(sign))
}

/// Returns why the connection to a host has failed, and the reason for people. ssh has the same exit code for all its errors.
pub(super) fn refusal(said: &str, host: &str) -> LoginRefusal {
    let lower = said.to_lowercase();
    let has = |signs: &[&str]| signs.iter().any(|sign| lower.contains(sign));
    if let Some((line, forget)) = changed_key(said) {
        return (SshFault::ChangedKey { forget }, line.to_string());
    }
    if said.contains(NOT_FORWARDED) && !is_refused(said) {
        return (SshFault::NoAnswer, "the bastion cannot connect to it".to_string());
    }

    let obstacle = if has(&KEY_REFUSED) {
        SshFault::UnknownKey
    } else if has(&LOGIN_REFUSED) {
        // `Permission denied (publickey,password).` A key for a bastion cannot be installed through the name of a node.
        SshFault::Login { takes_password: has(&["password)", "password,"]) && !is_turned_away(said) }
    } else if lower.contains(&format!("could not resolve hostname {}:", host.to_lowercase())) {
        SshFault::UnknownName
    } else {
        SshFault::NoAnswer
    };
    (obstacle, said.to_string())
}

/// Returns the message of ssh about a changed host key, without its long warning, and the command that
/// removes the old key.
fn changed_key(said: &str) -> Option<(&str, String)> {
    let lines = || said.split("; ");
    let key = lines().find(|line| line.starts_with("Host key for ") && line.contains(" has changed"))?;
    let host = key.strip_prefix("Host key for ")?.split(' ').next()?;
    // `Offending ED25519 key in /root/.ssh/known_hosts:3`
    let offending = lines().find(|line| line.starts_with("Offending "))?;
    let (file, _) = offending.split_once(" key in ")?.1.rsplit_once(':')?;
    Some((key, shlex::try_join(["ssh-keygen", "-f", file, "-R", host]).ok()?))
}

/// Returns whether the bastion refused the login, and not the target host.
pub(super) fn is_refused_by_bastion(said: &str) -> bool {
    is_turned_away(said) && is_refused(said)
}

/// The kind of a failed login, and its reason for people.
pub(super) type LoginRefusal = (SshFault, String);

/// The bastions, by the option that names them.
#[derive(Default)]
pub(super) struct Bastions {
    possible: OnceCell<bool>,
    known: Mutex<HashMap<String, Arc<Bastion>>>,
}

/// A bastion, or another proxy that leads to nodes.
pub(super) struct Bastion {
    /// Opens with the first successful login.
    pub(super) gate: LoginGate<LoginRefusal>,
    /// Limits the logins that are in progress.
    logins: Semaphore,
    /// The value of `ProxyJump`, or `None` for a proxy command.
    jump: Option<String>,
    shared: OnceCell<Option<String>>,
}

impl Bastions {
    /// Returns the bastion that leads to a host, or `None` if ssh connects directly.
    pub(super) async fn of(&self, host: &str, config: Option<&Path>) -> Option<Arc<Bastion>> {
        if !*self.possible.get_or_init(async || may_have_any(config)).await {
            return None;
        }
        let settings = settings(&[host.to_string()], config).await?;
        let jump = setting(&settings, "proxyjump");
        let proxy = jump.or_else(|| setting(&settings, "proxycommand"))?;
        let new = || {
            Arc::new(Bastion {
                gate: LoginGate::default(),
                logins: Semaphore::new(MAX_LOGINS),
                jump: jump.map(str::to_string),
                shared: OnceCell::new(),
            })
        };
        let mut known = self.known.lock().unwrap_or_else(PoisonError::into_inner);
        Some(known.entry(proxy.to_string()).or_insert_with(new).clone())
    }
}

impl Bastion {
    /// Waits for the turn of a login, but only for a limited time.
    pub(super) async fn turn(&self) -> Option<SemaphorePermit<'_>> {
        tokio::time::timeout(TURN_TIMEOUT, self.logins.acquire()).await.ok()?.ok()
    }

    /// Returns a proxy command that replaces `ProxyJump`. The first one connects to the bastion, and the others use
    /// its control socket in `folder`. Returns `None` if the user has an own command or an own control socket.
    pub(super) async fn shared_command(&self, config: Option<&Path>, folder: &Path) -> Option<&str> {
        let make = async || {
            let bastion = jump_arguments(self.jump.as_deref()?);
            if setting(&settings(&bastion, config).await?, "controlpath").is_some() {
                return None;
            }
            // ssh expands `%` in a proxy command.
            let quoted = |path: &Path| Some(shlex::try_quote(path.to_str()?).ok()?.replace('%', "%%"));
            let socket = quoted(&folder.join(format!("b{:08x}", random() as u32)))?;
            let config = config.map_or(Some(String::new()), |file| Some(format!("-F {} ", quoted(file)?)))?;
            let [idle, connect, alive] =
                [IDLE_TIMEOUT, CONNECT_TIMEOUT, ALIVE_INTERVAL].map(|time| time.as_secs());
            let bastion = shlex::try_join(bastion.iter().map(String::as_str)).ok()?;
            Some(format!(
                "ssh {config}-S {socket} -o ControlMaster=auto -o ControlPersist={idle} -o ConnectTimeout={connect} \
                 -o ServerAliveInterval={alive} -W '[%h]:%p' {bastion}"
            ))
        };
        self.shared.get_or_init(make).await.as_deref()
    }
}

/// Returns the arguments with which ssh connects to the last host of a `ProxyJump`: `[other,...][user@]host[:port]`.
fn jump_arguments(jump: &str) -> Vec<String> {
    let (others, last) = jump.rsplit_once(',').unwrap_or(("", jump));
    let with_port = last.rsplit_once(':').filter(|(_, port)| port.parse::<u16>().is_ok());
    let (host, port) = with_port.unwrap_or((last, ""));
    let options = [("-J", others), ("-p", port)].into_iter().filter(|(_, value)| !value.is_empty());
    let options = options.flat_map(|(option, value)| [option, value]).chain(["--"]).map(str::to_string);
    // An IPv6 address has brackets.
    options.chain([host.replace(['[', ']'], "")]).collect()
}

/// Returns whether ssh would not keep a host's key, as with `UserKnownHostsFile /dev/null`. It writes to the first file.
pub(super) async fn discards_keys(host: &str, config: Option<&Path>) -> bool {
    let settings = settings(&[host.to_string()], config).await.unwrap_or_default();
    let files = settings.lines().find_map(|line| line.strip_prefix("userknownhostsfile "));
    matches!(files.and_then(|files| files.split(' ').next()), Some("/dev/null" | "none"))
}

/// Returns the settings that ssh has for a host.
async fn settings(host: &[String], config: Option<&Path>) -> Option<String> {
    let mut ssh = Command::new("ssh");
    ssh.arg("-G").stdin(Stdio::null()).stderr(Stdio::null());
    if let Some(config) = config {
        ssh.arg("-F").arg(config);
    }
    Some(String::from_utf8_lossy(&ssh.args(host).output().await.ok()?.stdout).into_owned())
}

fn setting<'s>(settings: &'s str, name: &str) -> Option<&'s str> {
    let value = settings.lines().find_map(|line| line.strip_prefix(name)?.strip_prefix(' '));
    value.filter(|value| *value != "none")
}

/// Returns whether a configuration could contain a bastion. Only in this case kup asks ssh itself, because
/// this takes some milliseconds for each host.
fn may_have_any(config: Option<&Path>) -> bool {
    let home = std::env::home_dir().unwrap_or_default().join(".ssh");
    if let Some(file) = config {
        return mentions_any(file, &home, 0);
    }
    let system = Path::new("/etc/ssh");
    mentions_any(&home.join("config"), &home, 0) || mentions_any(&system.join("ssh_config"), system, 0)
}

/// Returns whether a file, or one that it includes, contains such an option. Relative names of included files
/// refer to `folder`.
fn mentions_any(file: &Path, folder: &Path, depth: usize) -> bool {
    // The same limit as in ssh (READCONF_MAX_DEPTH in OpenSSH's readconf.c).
    const MAX_DEPTH: usize = 16;
    // ssh needs the content of a pipe itself.
    let text = if file.is_file() { fs::read(file).unwrap_or_default() } else { Vec::new() };
    let any_of = |files: Vec<PathBuf>| files.iter().any(|file| mentions_any(file, folder, depth + 1));
    let may_mention = |name: &str| included(name, folder).is_none_or(any_of);
    let is_separator = |c: char| c.is_whitespace() || c == '=' || c == '"';
    String::from_utf8_lossy(&text).lines().any(|line| {
        let mut words = line.split(is_separator).filter(|word| !word.is_empty());
        match words.next().map(str::to_lowercase).as_deref() {
            Some("proxyjump" | "proxycommand") => true,
            Some("include") => depth >= MAX_DEPTH || words.any(may_mention),
            _ => false,
        }
    })
}

/// Returns the files that a pattern can match, and possibly others. Returns `None` if this is unknown.
fn included(name: &str, folder: &Path) -> Option<Vec<PathBuf>> {
    let path = match name.strip_prefix("~/") {
        Some(rest) => std::env::home_dir()?.join(rest),
        None => folder.join(name),
    };
    let is_plain = |text: &str| !text.contains(['*', '?', '[', '%', '$', '~']);
    let parent = path.parent()?;
    match (is_plain(&path.to_string_lossy()), is_plain(&parent.to_string_lossy())) {
        (true, _) => Some(vec![path]),
        (false, true) => Some(entries(parent).map(|file| file.path()).collect()),
        (false, false) => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_crowd_is_told_from_a_refusal() {
        let crowd = "kex_exchange_identification: Connection closed by remote host; Connection closed by 10.0.0.1 port 22";
        let behind = "kex_exchange_identification: read: Connection reset by peer; Connection reset by 10.0.0.1 port 22; \
                      kex_exchange_identification: Connection closed by remote host; Connection closed by UNKNOWN port 65535";
        let banner = format!("Authorized use only. All sessions are recorded.; {crowd}");
        let early = "banner exchange: Connection to UNKNOWN port 65535: Broken pipe";
        for text in [crowd, behind, &banner, early] {
            assert!(is_crowded(text) && !is_refused(text), "{text}");
        }
        for (why, by_bastion) in [
            ("ops@bastion: Permission denied (publickey).", true),
            ("Received disconnect from 10.0.0.1 port 22:2: Too many authentication failures", true),
            ("Host key verification failed.", true),
            ("channel 0: open failed: connect failed: No route to host; stdio forwarding failed", false),
            ("ssh: Could not resolve hostname bastion: Name or service not known", false),
            ("/bin/sh: 1: exec: tsh: not found", false),
        ] {
            let text = format!("{why}; {crowd}");
            assert!(!is_crowded(&text), "{text}");
            assert_eq!(is_refused_by_bastion(&text), by_bastion, "{text}");
            assert_eq!(is_refused_by_bastion(&format!("{why}; {early}")), by_bastion, "{text}");
        }
        // Here the node itself refuses the login.
        let node = "root@w1: Permission denied (publickey).";
        assert!(is_refused(node) && !is_refused_by_bastion(node));
    }

    #[test]
    fn the_last_host_of_a_jump_has_the_shared_connection() {
        for (jump, arguments) in [
            ("gate", "-- gate"),
            ("ops@[10.0.0.1]:2222", "-p 2222 -- ops@10.0.0.1"),
            ("a:22,b,[fd00::1]", "-J a:22,b -- fd00::1"),
        ] {
            assert_eq!(jump_arguments(jump).join(" "), arguments);
        }
    }

    #[test]
    fn ssh_is_asked_for_bastions_only_where_its_configuration_may_have_one() {
        let folder = tempfile::tempdir().unwrap();
        let file = |name: &str, text: &str| {
            let path = folder.path().join(name);
            fs::create_dir_all(path.parent().unwrap()).unwrap();
            fs::write(&path, text).unwrap();
            path
        };
        let plain = file("plain", "Host *\n  User ops\n  # ProxyJump bastion\n");
        assert!(!may_have_any(Some(&plain)) && !may_have_any(Some(&folder.path().join("none"))));
        assert!(may_have_any(Some(&file("jump", "Host w*\n  proxyjump=bastion\n"))));
        file("parts/one.conf", "Match host w1\n\tProxyCommand nc %h %p\n");
        let parts = folder.path().join("parts");
        assert!(may_have_any(Some(&file("all", &format!("Include {}/*.conf\n", parts.display())))));
        assert!(!may_have_any(Some(&file("some", &format!("Include {}/two.conf\n", parts.display())))));
    }
}
