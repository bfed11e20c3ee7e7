//! Plain hosts for tests. Each is an sshd on a local port, with the configuration files to connect to it.

use std::fs;
use std::os::unix::fs::PermissionsExt;
use std::path::Path;
use std::process::{Child, Command, Stdio};
use std::time::{Duration, Instant};

use testing::login;

use super::tool;
use super::{Kup, repository};

/// Running hosts that ssh can reach. Dropping the value stops them.
pub(crate) struct Hosts {
    daemons: Vec<Child>,
}

const PROGRAM: &str = "/usr/sbin/sshd";

/// The password of the user `ops`, and its hash.
pub(crate) const PASSWORD: &str = "correct horse";
const HASH: &str =
    "$6$kupkupkup$/n8Q7AHwOlht.txB6VKnqhhIGZ8l8kpUGZ1JA606m7hvVoGhvRpqigBBDptk7vcf4ZnZDsENeqjTfFCBAI2o61";

/// The options of kup to use these hosts.
pub(crate) const OPTIONS: &str = "--hosts hosts.toml --ssh-config ssh/config";

/// The tasks `take out` and `bring back`, which take a host out of service and return it. Without a cluster they can only
/// claim it.
pub(crate) const OUT_OF_SERVICE: &str = r#"
## Takes the host out of service.
task take out (node: node = here)
  ensures  drained(node)
{
  run command "true" on=node { allow undo-or-say-so "it changes nothing" }
}

## Returns the host to service.
task bring back (node: node = here)
  ends     drained(node)
{
  run command "true" on=node { allow undo-or-say-so "it changes nothing" }
}
"#;

impl Hosts {
    /// Starts hosts, and writes `hosts.toml` and `ssh/config` into the working directory. If that is not
    /// possible, prints the reason and returns `None`, so that the test is skipped.
    pub(crate) fn start(kup: &Kup, names: &[&str]) -> Option<Hosts> {
        Hosts::start_with(kup, names, None)
    }

    /// Starts hosts with a program that replaces every login shell. The program finds the command line in
    /// `SSH_ORIGINAL_COMMAND`.
    pub(crate) fn start_with(kup: &Kup, names: &[&str], shell: Option<&str>) -> Option<Hosts> {
        let hosts: Vec<(&str, Option<&str>)> = names.iter().map(|name| (*name, None)).collect();
        Hosts::begin(kup, &hosts, shell)
    }

    /// Starts hosts with the login user `ops` and the password [`PASSWORD`]. Each host has its own sudoers lines.
    pub(crate) fn start_with_sudo(kup: &Kup, hosts: &[(&str, &str)]) -> Option<Hosts> {
        if !tool::has(&["sudo"]) || !tool::can_mount() {
            return None;
        }
        // sshd reads the keys of a user as that user.
        fs::set_permissions(kup.path(""), fs::Permissions::from_mode(0o755)).unwrap();
        let hosts: Vec<_> = hosts.iter().map(|(name, sudoers)| (*name, Some(*sudoers))).collect();
        Hosts::begin(kup, &hosts, None)
    }

    fn begin(kup: &Kup, logins: &[(&str, Option<&str>)], shell: Option<&str>) -> Option<Hosts> {
        if !can_start() {
            return None;
        }
        // Only a privileged sshd needs this directory.
        let _ = fs::create_dir_all("/run/sshd");
        fs::create_dir_all(kup.path("ssh")).unwrap();
        let at = |name: &str| kup.path("ssh").join(name).display().to_string();
        for key in ["host", "user"] {
            let options = ["-q", "-t", "ed25519", "-N", "", "-f", &at(key)];
            assert!(Command::new("ssh-keygen").args(options).status().unwrap().success());
        }
        let mut hosts = Hosts { daemons: Vec::new() };
        let mut config = String::new();
        let mut known = String::new();
        let mut toml = String::new();
        let key = fs::read_to_string(at("host.pub")).unwrap();
        for (name, sudoers) in logins {
            let user = if sudoers.is_some() { "ops" } else { "root" };
            let (daemon, port) = listening(&at, name, *sudoers, shell);
            hosts.daemons.push(daemon);
            known.push_str(&format!("[127.0.0.1]:{port} {key}"));
            toml.push_str(&format!("[[host]]\nname = \"{name}\"\n"));
            config.push_str(&format!(
                "Host {name}\n HostName 127.0.0.1\n Port {port}\n User {user}\n IdentityFile {}\n IdentitiesOnly yes\n UserKnownHostsFile {}\n",
                at("user"),
                at("known"),
            ));
        }
        for (path, text) in [("ssh/known", known), ("ssh/config", config), ("hosts.toml", toml)] {
            fs::write(kup.path(path), text).unwrap();
        }
        Some(hosts)
    }
}

impl Hosts {
    /// Stops the hosts and closes all open connections.
    pub(crate) fn vanish(self) {
        for daemon in &self.daemons {
            let pid = daemon.id();
            let sessions = fs::read_to_string(format!("/proc/{pid}/task/{pid}/children")).unwrap_or_default();
            let _ = tool::kill().arg("-9").arg(pid.to_string()).args(sessions.split_whitespace()).status();
        }
    }
}

impl Drop for Hosts {
    fn drop(&mut self) {
        for daemon in &mut self.daemons {
            let _ = daemon.kill();
            let _ = daemon.wait();
        }
    }
}

/// Returns whether this user can start hosts on this machine. Otherwise reports the reason.
fn can_start() -> bool {
    let root = Command::new("id").arg("-u").output().is_ok_and(|id| id.stdout == b"0\n");
    match (Path::new(PROGRAM).exists(), root) {
        (false, _) => tool::missing("sshd"),
        (true, false) => tool::missing("root, to start sshd"),
        (true, true) => return tool::has(&["ssh"]),
    }
    false
}

/// A port that refuses connections. No program gets it when it asks for any free port.
pub(crate) const CLOSED_PORT: u16 = 1;

/// Returns an unused port. Another program can take it first.
pub(crate) fn free_port() -> u16 {
    std::net::TcpListener::bind("127.0.0.1:0").unwrap().local_addr().unwrap().port()
}

fn daemon(
    at: &dyn Fn(&str) -> String,
    name: &str,
    port: u16,
    sudoers: Option<&str>,
    shell: Option<&str>,
) -> Child {
    let mut command = Command::new(repository().join("tests/support/with-own-records.sh"));
    command.arg(at(&format!("{name}.records")));
    if let Some(sudoers) = sudoers {
        let folder = at(&format!("{name}.ops"));
        fs::create_dir_all(&folder).unwrap();
        command.arg(repository().join("tests/support/with-ops.sh")).args([&folder, HASH, sudoers]);
    }

    command
        .arg(PROGRAM)
        .args(["-D", "-e", "-f", "/dev/null", "-h", &at("host"), "-p", &port.to_string()])
        .args(["-o", "ListenAddress=127.0.0.1", "-o", "StrictModes=no", "-o", "UsePAM=no"])
        .args(["-o", "PermitRootLogin=yes", "-o", "PasswordAuthentication=no"])
        // This key exchange is fast. No test depends on the algorithm.
        .args(["-o", "KexAlgorithms=curve25519-sha256"])
        // This home directory has no dotfiles, so the tests do not depend on the user's.
        .args(["-o", &format!("SetEnv=HOME={}", at("home"))])
        .args(["-o", &login::noisy(shell.unwrap_or(login::CLIENT_COMMAND))])
        .args(["-o", &format!("PidFile={}", at(&format!("{name}.pid")))])
        .args(["-o", &format!("AuthorizedKeysFile={}", at("user.pub"))])
        .stdin(Stdio::null())
        .stdout(Stdio::null())
        .stderr(fs::File::create(at(&format!("{name}.log"))).unwrap())
        .spawn()
        .unwrap()
}

/// Starts an sshd, waits until it listens, and returns it with its port. Tries several ports, because another
/// test can take a free port first.
fn listening(
    at: &dyn Fn(&str) -> String,
    name: &str,
    sudoers: Option<&str>,
    shell: Option<&str>,
) -> (Child, u16) {
    let log = || fs::read_to_string(at(&format!("{name}.log"))).unwrap_or_default();
    for _ in 0..5 {
        let port = free_port();
        let mut daemon = daemon(at, name, port, sudoers, shell);
        let begun = Instant::now();
        while daemon.try_wait().unwrap().is_none() && begun.elapsed() < Duration::from_secs(10) {
            if log().contains(&format!("Server listening on 127.0.0.1 port {port}")) {
                return (daemon, port);
            }
            std::thread::sleep(Duration::from_millis(20));
        }
        let _ = daemon.kill();
        let _ = daemon.wait();
    }
    panic!("sshd does not listen: {}", log());
}
