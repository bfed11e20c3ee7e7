//! Tests with real external programs that kup calls or generates files for. They check the accepted input and
//! the output of these programs. `tests/scripts/get-tools.sh` installs them. If one is missing, its test is skipped, or fails
//! in the full check.

mod alertmanager;
mod apply;
mod apt;
mod collector;
mod dnf;
mod downloaded;
mod editors;
mod eks;
mod emulation;
mod etcd;
mod fields;
mod fleet;
mod helm;
mod inventories;
mod kept_files;
mod kubeconfigs;
mod lint;
mod lock;
mod package_faults;
mod package_plans;
mod powershell;
mod prometheus;
mod recorded;
mod registry;
mod release_notes;
mod scripts;
mod server_certificates;
mod signer;
mod treesitter;
mod zypper;

use std::io::{Read, Write};
use std::net::TcpStream;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::sync::Arc;
use std::time::{Duration, Instant};

use dsl::value::Value;
use engine::problem::Failure;
use runtime::action::{Check, Context, Progress};
use runtime::port::Ports;
use runtime::secret::Secrets;
use runtime::session::Session;

use crate::support::tool;

/// A server of another program on a local port. It ends with this value.
struct Server {
    child: Child,
    port: u16,
}

impl Server {
    /// Starts a program, and waits until it accepts connections.
    fn start(command: &mut Command, port: u16) -> Server {
        let name = command.get_program().to_string_lossy().into_owned();
        let child = command.stdout(Stdio::null()).stderr(Stdio::null()).spawn().expect(&name);
        let server = Server { child, port };
        wait_for(&name, || TcpStream::connect(("127.0.0.1", port)).ok());
        server
    }

    /// Returns the JSON at a path.
    fn get(&self, path: &str) -> serde_json::Value {
        let mut stream = TcpStream::connect(("127.0.0.1", self.port)).unwrap();
        write!(stream, "GET {path} HTTP/1.0\r\nhost: 127.0.0.1\r\n\r\n").unwrap();
        let mut answer = String::new();
        stream.read_to_string(&mut answer).unwrap();
        let (_, body) = answer.split_once("\r\n\r\n").unwrap();
        serde_json::from_str(body).unwrap_or_else(|e| panic!("{e}: {answer}"))
    }
}

impl Drop for Server {
    fn drop(&mut self) {
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}

/// Repeats a question until it has an answer.
#[track_caller]
fn wait_for<T>(what: &str, mut ask: impl FnMut() -> Option<T>) -> T {
    let since = Instant::now();
    loop {
        if let Some(answer) = ask() {
            return answer;
        }
        assert!(since.elapsed() < Duration::from_secs(60), "no answer: {what}");
        std::thread::sleep(Duration::from_millis(50));
    }
}

/// Returns a Kubernetes program, or skips the test.
#[track_caller]
fn kubernetes(name: &str) -> Option<PathBuf> {
    tool::pinned(&format!("conda/bin/{name}"))
}

/// Checks and starts a verb as the engine does. If there is nothing to do, returns the reason.
async fn begin(cx: &Context, verb: &str) -> Result<Progress, Failure> {
    let actions = operations::library::actions();
    let action = actions.get(verb).expect("a verb");
    match action.check(cx).await? {
        Check::Done(why) => Ok(Progress::Done(Value::Text(why.to_string()))),
        Check::Needs { undo_state: before, .. } => action.start(cx, &before).await,
    }
}

/// Returns the context of a step that is performed without a run. Its inventory is empty.
fn context(ports: Ports, playbook_dir: &Path, key: &str, args: &[(&str, Value)]) -> Context {
    let session = Session {
        run_id: "test".into(),
        playbook_dir: playbook_dir.into(),
        ports,
        inventory: Arc::default(),
        secrets: Arc::new(Secrets::closed()),
    };
    Context {
        session: Arc::new(session),
        key: key.into(),
        attempt: 1,
        node: None,
        args: Arc::new(args.iter().map(|(name, value)| (name.to_string(), value.clone())).collect()),
        timeout: Duration::MAX,
        long: false,
        gives: false,
        result_use: Default::default(),
        again: false,
        has_new_settings: false,
        has_backups: true,
        repairs_node: false,
        accepted: Vec::new(),
        workloads: None,
        node_tests: None,
    }
}

/// Returns the patches of a minor version that the nodes of a step can install, or why there are none.
async fn patches(cx: &Context, minor: &str) -> String {
    use stdlib::packages::installable::{CommonPatches, common_patches};

    let minor = minor.parse().unwrap();
    match common_patches(&cx.ports, &cx.inventory, &[minor], None).await.remove(&minor).unwrap() {
        CommonPatches::Found(all) => all.iter().map(ToString::to_string).collect::<Vec<_>>().join(" "),
        CommonPatches::Unknown(why) => format!("unknown: {why}"),
        CommonPatches::Unreadable(why) => format!("unreadable: {why}"),
    }
}
