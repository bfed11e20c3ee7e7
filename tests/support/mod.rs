//! Runs the real binary in a separate environment: an empty home directory, a temporary state directory, no
//! kubeconfig, no colours, and the working directory of the test.

pub(crate) mod by_hand;
pub(crate) mod crash_injection;
pub(crate) mod editor;
pub(crate) mod labels;
pub(crate) mod playbooks;
pub(crate) mod read_injection;
pub(crate) mod simulation;
pub(crate) mod sshd;
pub(crate) mod terminal;
pub(crate) mod web;

use std::ffi::OsString;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Mutex, mpsc};
use std::time::Duration;

use tempfile::TempDir;
pub(crate) use testing::{hostile, tier, tool};

/// The maximum duration of a command. A test fails if it takes longer.
const LIMIT: Duration = Duration::from_secs(300);

/// Returns the shape of a cluster without a StatefulSet. A pod of one stays on a dead node, and its budget then blocks each drain.
pub(crate) fn stateless(control_plane: usize, workers: usize) -> String {
    format!(
        "version = \"v1.33.4\"\ncontrol_plane = {control_plane}\npool = [{{ name = \"w\", count = {workers} }}]\n\
         workload = [{{ name = \"web\", namespace = \"shop\", replicas = 4 }}]\n"
    )
}

/// Returns the path of the kup binary. `KUP` can select another build.
pub(crate) fn binary() -> String {
    std::env::var("KUP").unwrap_or_else(|_| env!("CARGO_BIN_EXE_kup").to_string())
}

/// Returns a valid snapshot of an unknown etcd: pages, followed by their checksum.
pub(crate) fn snapshot() -> Vec<u8> {
    let mut bytes = vec![7; 4096];
    bytes.extend(engine::hash::Sha256::digest(&bytes));
    bytes
}

/// Returns the hosts file for a simulated cluster whose etcd is a service.
pub(crate) fn service_hosts(cluster: &sim::Cluster) -> Option<Vec<stdlib::hosts::HostEntry>> {
    let shape = sim::world::lock(&cluster.world).shape.clone();
    if !shape.has_cluster() {
        let host = |name: String| stdlib::hosts::HostEntry { ssh: name.clone(), name, ..Default::default() };
        return Some(shape.hosts.into_iter().map(host).collect());
    }
    let names = shape.etcd_services();
    let is_server = shape.components == sim::ComponentLayout::HardWay && shape.external_etcd().is_none();
    let server = is_server.then_some(stdlib::hosts::HostRole::ControlPlane);
    let host = |name: String| stdlib::hosts::HostEntry {
        ssh: name.clone(),
        name,
        roles: server.into_iter().chain([stdlib::hosts::HostRole::Etcd]).collect(),
        ..stdlib::hosts::HostEntry::default()
    };
    (!names.is_empty()).then(|| names.into_iter().map(host).collect())
}

/// Processes items in parallel, with one thread per processor. Returns all reported errors.
pub(crate) fn side_by_side<T: Sync>(items: &[T], tell: impl Fn(&T) -> Vec<String> + Sync) -> Vec<String> {
    let next = AtomicUsize::new(0);
    let wrong = Mutex::new(Vec::new());
    let threads = std::thread::available_parallelism().map_or(2, usize::from);
    // A panic or a skip names the test by its thread.
    let test = std::thread::current().name().unwrap_or_default().to_string();
    std::thread::scope(|scope| {
        for _ in 0..threads {
            let work = || {
                while let Some(item) = items.get(next.fetch_add(1, Ordering::Relaxed)) {
                    let found = tell(item);
                    wrong.lock().unwrap().extend(found);
                }
            };
            std::thread::Builder::new().name(test.clone()).spawn_scoped(scope, work).unwrap();
        }
    });
    wrong.into_inner().unwrap()
}

/// An environment to run kup in.
pub(crate) struct Kup {
    folder: TempDir,
    env: Vec<(OsString, OsString)>,
}

/// The result of running kup.
#[derive(Debug)]
pub(crate) struct Ran {
    pub(crate) code: i32,
    pub(crate) stdout: String,
    pub(crate) stderr: String,
}

impl Kup {
    /// Creates an empty environment.
    pub(crate) fn new() -> Kup {
        Kup { folder: TempDir::new().unwrap(), env: Vec::new() }
    }

    /// Writes a file into the working directory.
    pub(crate) fn with(self, path: &str, content: impl AsRef<[u8]>) -> Kup {
        let path = self.path(path);
        std::fs::create_dir_all(path.parent().unwrap()).unwrap();
        std::fs::write(path, content).unwrap();
        self
    }

    /// Writes the main playbook into the working directory, as `up.kup`.
    pub(crate) fn with_main_job(self) -> Kup {
        let text = std::fs::read(repository().join("playbooks/kubeadm-minor.kup")).unwrap();
        self.with("up.kup", text)
    }

    /// Sets an environment variable.
    pub(crate) fn env(mut self, name: &str, value: impl Into<OsString>) -> Kup {
        self.env.push((name.into(), value.into()));
        self
    }

    /// Returns the absolute path of a file in the working directory.
    pub(crate) fn path(&self, path: &str) -> PathBuf {
        self.folder.path().join(path)
    }

    /// Returns the state directory, which contains the runs.
    pub(crate) fn state(&self) -> PathBuf {
        self.path("state")
    }

    /// Runs kup with arguments that are separated by spaces.
    pub(crate) fn run(&self, line: &str) -> Ran {
        self.run_args(&line.split_whitespace().collect::<Vec<_>>())
    }

    /// Runs kup with arguments that are quoted as for a shell.
    pub(crate) fn enter(&self, line: &str) -> Ran {
        self.output(Command::new(binary()).args(shlex::split(line).expect("complete quotes")))
    }

    pub(crate) fn run_args(&self, args: &[&str]) -> Ran {
        self.output(Command::new(binary()).args(args))
    }

    /// Runs a command in this environment.
    pub(crate) fn output(&self, command: &mut Command) -> Ran {
        self.ended(self.spawn(command, Stdio::null()))
    }

    /// Starts kup with arguments that are separated by spaces, and does not wait for its end.
    pub(crate) fn begin(&self, line: &str) -> Child {
        self.spawn(Command::new(binary()).args(line.split_whitespace()), Stdio::null())
    }

    /// Starts a command whose standard input is a pipe.
    pub(crate) fn speak(&self, command: &mut Command) -> Child {
        self.spawn(command, Stdio::piped())
    }

    fn spawn(&self, command: &mut Command, stdin: Stdio) -> Child {
        command
            .current_dir(self.folder.path())
            .env_clear()
            .env("PATH", std::env::var_os("PATH").unwrap_or_default())
            .env("HOME", self.path("home"))
            .env("USER", "tester")
            .env("KUP_STATE_DIR", self.state())
            .envs(self.env.iter().map(|(k, v)| (k, v)))
            .stdin(stdin)
            .stdout(Stdio::piped())
            .stderr(Stdio::piped());
        command.spawn().unwrap()
    }

    /// Waits for the end of a started command.
    pub(crate) fn ended(&self, child: Child) -> Ran {
        let pid = child.id();
        let (done, ended) = mpsc::channel();
        std::thread::spawn(move || done.send(child.wait_with_output()));
        let Ok(output) = ended.recv_timeout(LIMIT) else {
            let _ = tool::kill().args(["-9", &pid.to_string()]).status();
            panic!("kup ran longer than {LIMIT:?}");
        };
        let output = output.unwrap();
        let text = |bytes: Vec<u8>| String::from_utf8(bytes).unwrap();
        let code = output.status.code().expect("kup ends by itself and not by a signal");
        let ran = Ran { code, stdout: text(output.stdout), stderr: text(output.stderr) };
        assert!(code != 101 && !ran.stderr.contains("panicked at"), "kup panicked:\n{}", tail(&ran.stderr));
        labels::check(&ran.stdout);
        labels::check(&ran.stderr);
        ran
    }
}

impl Ran {
    /// Checks the exit code.
    #[track_caller]
    pub(crate) fn exits(self, code: i32) -> Ran {
        assert_eq!(self.code, code, "stdout:\n{}\nstderr:\n{}", tail(&self.stdout), tail(&self.stderr));
        self
    }

    /// Checks that stderr contains a text.
    #[track_caller]
    pub(crate) fn says(self, piece: &str) -> Ran {
        assert!(self.stderr.contains(piece), "`{piece}` is not in stderr:\n{}", tail(&self.stderr));
        self
    }

    /// Checks that stdout contains a text.
    #[track_caller]
    pub(crate) fn prints(self, piece: &str) -> Ran {
        assert!(self.stdout.contains(piece), "`{piece}` is not in stdout:\n{}", tail(&self.stdout));
        self
    }

    /// Returns stdout and stderr, for a text that must be in neither.
    pub(crate) fn all(&self) -> String {
        format!("{}{}", self.stdout, self.stderr)
    }

    /// Parses the lines of stdout as JSON.
    #[track_caller]
    pub(crate) fn json(&self) -> Vec<serde_json::Value> {
        self.stdout.lines().map(|line| serde_json::from_str(line).expect(line)).collect()
    }
}

/// Returns the end of a long text.
fn tail(text: &str) -> String {
    let lines: Vec<&str> = text.lines().collect();
    lines[lines.len().saturating_sub(60)..].join("\n")
}

/// Returns the root directory of the repository.
pub(crate) fn repository() -> &'static Path {
    Path::new(env!("CARGO_MANIFEST_DIR"))
}
