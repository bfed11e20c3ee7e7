//! A separate sshd on the local host, and the files for connecting to it.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::{Child, Command as Process, Stdio};
use std::sync::Arc;
use std::time::Duration;

use kup_runtime::port::{Shell, Shells};
use kup_runtime::real::{SshOptions, SshShells, SudoPasswords};
use testing::login;

use crate::tool;

/// An sshd for one test, with its keys and its port. It is stopped when this value is dropped.
pub(crate) struct Sshd {
    pub(crate) folder: tempfile::TempDir,
    daemon: Child,
}

impl Sshd {
    pub(crate) fn start() -> Option<Sshd> {
        Sshd::with(&[])
    }

    /// Starts an sshd with additional options, written as `Name=value`.
    pub(crate) fn with(options: &[&str]) -> Option<Sshd> {
        let user = String::from_utf8(Process::new("id").arg("-un").output().unwrap().stdout).unwrap();
        Sshd::begin(user.trim(), &[], options)
    }

    /// Starts an sshd for the user `ops`, whose password has this hash, with these lines in sudoers.
    pub(crate) fn with_sudo(hash: &str, sudoers: &str) -> Option<Sshd> {
        let script = concat!(env!("CARGO_MANIFEST_DIR"), "/../tests/support/with-ops.sh");
        if !tool::has(&["sudo"]) || !tool::can_mount() {
            return None;
        }
        Sshd::begin("ops", &[script, "FOLDER", hash, sudoers], &[])
    }

    /// Starts an sshd by running another program. In its arguments, `FOLDER` is replaced by the directory of
    /// the sshd.
    fn begin(user: &str, by: &[&str], options: &[&str]) -> Option<Sshd> {
        let program =
            ["/usr/sbin/sshd", "/usr/local/sbin/sshd"].into_iter().find(|p| PathBuf::from(p).exists());
        let Some(program) = program else {
            tool::missing("sshd");
            return None;
        };
        if !tool::has(&["ssh"]) {
            return None;
        }
        let folder = tempfile::Builder::new().prefix("kup-sshd").tempdir_in("/tmp").unwrap();
        let at = |name: &str| folder.path().join(name).display().to_string();
        for key in ["host", "user"] {
            let made =
                Process::new("ssh-keygen").args(["-q", "-t", "ed25519", "-N", "", "-f", &at(key)]).status();
            assert!(made.unwrap().success());
        }
        fs::copy(at("user.pub"), at("authorized")).unwrap();
        let port = std::net::TcpListener::bind("127.0.0.1:0").unwrap().local_addr().unwrap().port();
        let mut sshd = Sshd { daemon: Sshd::spawn(by, program, &at, port, options), folder };
        fs::create_dir(sshd.path("s")).unwrap();
        let host_key = fs::read_to_string(sshd.path("host.pub")).unwrap();
        fs::write(sshd.path("known"), format!("[127.0.0.1]:{port} {host_key}")).unwrap();
        let config = |known: &str, port: u16, more: &str| {
            format!(
                "Host *\n HostName 127.0.0.1\n Port {port}\n User {user}\n IdentityFile {}\n IdentitiesOnly yes\n UserKnownHostsFile {}\n {more}\n",
                at_in(&sshd, "user"),
                at_in(&sshd, known),
            )
        };
        fs::write(sshd.path("config"), config("known", port, "")).unwrap();
        fs::write(sshd.path("stranger"), config("nobody", port, "")).unwrap();
        fs::write(sshd.path("closed"), config("known", 1, "")).unwrap();
        for _ in 0..100 {
            if std::net::TcpStream::connect(("127.0.0.1", port)).is_ok() {
                return Some(sshd);
            }
            if let Ok(Some(status)) = sshd.daemon.try_wait() {
                tool::missing(&format!("sshd that starts ({status})"));
                return None;
            }
            std::thread::sleep(Duration::from_millis(50));
        }
        panic!("sshd does not listen");
    }

    fn spawn(by: &[&str], program: &str, at: &dyn Fn(&str) -> String, port: u16, options: &[&str]) -> Child {
        // Only an sshd that runs as root needs this directory, and only tests that run as root start one.
        let _ = fs::create_dir_all("/run/sshd");
        let by = by.iter().map(|word| word.replace("FOLDER", at("").trim_end_matches('/')));
        let words: Vec<String> = by.chain([program.to_string()]).collect();
        Process::new(&words[0])
            .args(&words[1..])
            .args(["-D", "-e", "-f", "/dev/null", "-h", &at("host"), "-p", &port.to_string()])
            .args(["-o", "ListenAddress=127.0.0.1", "-o", "StrictModes=no", "-o", "UsePAM=no"])
            .args(["-o", &format!("PidFile={}", at("pid"))])
            .args(["-o", &format!("AuthorizedKeysFile={}", at("authorized"))])
            .args(["-o", "PermitRootLogin=yes", "-o", "PasswordAuthentication=no"])
            // A fast key exchange, because no test depends on it.
            .args(["-o", "KexAlgorithms=curve25519-sha256"])
            // A home directory without dotfiles, so the tests do not depend on the user's.
            .args(["-o", &format!("SetEnv=HOME={}", at("home"))])
            .args(options.iter().flat_map(|option| ["-o", option]))
            .args(["-o", &login::noisy(login::CLIENT_COMMAND)])
            .stdin(Stdio::null())
            .stdout(Stdio::null())
            .stderr(fs::File::create(at("log")).unwrap())
            .spawn()
            .unwrap()
    }

    pub(crate) fn path(&self, name: &str) -> PathBuf {
        self.folder.path().join(name)
    }

    pub(crate) fn shells(&self, config: &str) -> SshShells {
        self.shells_with(config, SudoPasswords::default())
    }

    pub(crate) fn shells_with(&self, config: &str, passwords: SudoPasswords) -> SshShells {
        SshShells::new(SshOptions {
            config: Some(self.path(config)),
            sockets: Some(self.path("s")),
            passwords,
            warn: None,
        })
    }

    pub(crate) fn shell(&self) -> (SshShells, Arc<dyn Shell>) {
        let shells = self.shells("config");
        let shell = shells.on("node");
        (shells, shell)
    }

    /// Returns the priority of each ssh process that is connected to this sshd (`nice` in proc_pid_stat(5)).
    pub(crate) fn priorities(&self) -> Vec<String> {
        let processes = fs::read_dir("/proc").unwrap().map(|process| process.unwrap().path());
        let config = at_in(self, "config");
        let read = |process: &Path, name: &str| fs::read_to_string(process.join(name)).unwrap_or_default();
        let is_ours = |process: &PathBuf| {
            let line = read(process, "cmdline");
            line.starts_with("ssh\0") && line.contains(&config)
        };
        let nice = |process: PathBuf| {
            read(&process, "stat").rsplit(')').next()?.split(' ').nth(17).map(str::to_string)
        };
        processes.filter(is_ours).filter_map(nice).collect()
    }

    /// Returns the processes that serve the connections.
    pub(crate) fn connections(&self) -> Vec<String> {
        let children = fs::read_to_string(format!("/proc/{0}/task/{0}/children", self.daemon.id()));
        children.unwrap().split_whitespace().map(str::to_string).collect()
    }

    /// Ends the connections like a reboot, by killing the processes that serve them.
    pub(crate) fn cut(&self) {
        for pid in self.connections() {
            assert!(tool::kill().args(["-9", &pid]).status().unwrap().success());
        }
    }
}

pub(crate) fn at_in(sshd: &Sshd, name: &str) -> String {
    sshd.path(name).display().to_string()
}

impl Drop for Sshd {
    fn drop(&mut self) {
        let _ = self.daemon.kill();
        let _ = self.daemon.wait();
    }
}
