//! Tests the verbs for etcd with a real cluster of three local members, each of which is a separate host for
//! kup. Covers their status, the change of the leader, defragmentation, and a snapshot that can be restored.
//! The tests run with each minor version that has different tools: 3.4 from Debian, and 3.5 and 3.6, which
//! `tests/scripts/get-tools.sh` builds if Go is installed.

use std::fs;
use std::net::TcpListener;
use std::path::{Path, PathBuf};
use std::process::{Child, Command as Program, Stdio};
use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use dsl::value::Value;
use engine::inventory::{Inventory, Node};
use engine::problem::Failure;
use indexmap::IndexMap;
use runtime::action::Progress;
use runtime::port::{Command, Encryption, Output, Ports, Shell, ShellError, Shells};
use sim::world::lock;
use tempfile::TempDir;

use super::{begin, context};
use crate::support::tool;

/// The directory in which verbs store files on a host. Each test replaces it by its own directory.
const KUP: &str = "/var/lib/kup";

/// The versions that `tests/scripts/get-tools.sh` builds. The etcdctl of 3.5 can restore snapshots, the one of 3.6 cannot.
const BUILT: [&str; 2] = ["etcd-3.5.11", "etcd-3.6.5"];

/// The programs of one release.
#[derive(Clone)]
struct Tools(PathBuf);

impl Tools {
    /// Returns the release in a directory, or the one on the PATH if `place` is empty. Returns `None` if it
    /// is not installed.
    fn of(place: &str) -> Option<Tools> {
        if place.is_empty() {
            if !tool::has(&["etcd", "etcdctl"]) {
                return None;
            }
            return Some(Tools(PathBuf::new()));
        }
        let etcdctl = tool::compiled(&format!("{place}/etcdctl"))?;
        Some(Tools(etcdctl.parent()?.into()))
    }

    fn path(&self, program: &str) -> PathBuf {
        self.0.join(program)
    }

    fn run(&self, program: &str, args: &[&str]) -> Output {
        run(&self.path(program), args)
    }

    /// Returns the program that reads snapshots. Up to 3.4, this is etcdctl.
    fn snapshot_tool(&self) -> &'static str {
        if self.run("etcdutl", &["version"]).ok() { "etcdutl" } else { "etcdctl" }
    }
}

/// A running member and its client port.
struct Member {
    name: String,
    client: u16,
    process: Child,
}

/// All members of the cluster.
struct Members {
    tools: Tools,
    folder: TempDir,
    members: Vec<Member>,
}

impl Drop for Members {
    fn drop(&mut self) {
        for member in &mut self.members {
            let _ = member.process.kill();
            let _ = member.process.wait();
        }
    }
}

impl Members {
    /// Starts three members.
    fn start(tools: Tools) -> Members {
        let folder = TempDir::new().expect("a folder");
        let free: Vec<TcpListener> =
            (0..6).map(|_| TcpListener::bind("127.0.0.1:0").expect("a port")).collect();
        let ports: Vec<u16> = free.iter().map(|l| l.local_addr().expect("an address").port()).collect();
        drop(free);
        let peer = |i: usize| format!("http://127.0.0.1:{}", ports[3 + i]);
        let all: Vec<String> = (0..3).map(|i| format!("e{}={}", i + 1, peer(i))).collect();
        let members = (0..3).map(|i| {
            let client = format!("http://127.0.0.1:{}", ports[i]);
            let name = format!("e{}", i + 1);
            // Some settings are flags and others are variables, because kup reads both from the process.
            let process = Program::new(tools.path("etcd"))
                .arg(format!("--data-dir={}", folder.path().join(&name).display()))
                .args(["--name", &name, "--listen-client-urls", &client, "--listen-peer-urls", &peer(i)])
                .args(["--initial-advertise-peer-urls", &peer(i), "--initial-cluster", &all.join(",")])
                .env("ETCD_ADVERTISE_CLIENT_URLS", &client)
                .env("ETCD_UNSUPPORTED_ARCH", std::env::consts::ARCH)
                .stdout(Stdio::null())
                .stderr(Stdio::null())
                .spawn()
                .expect("etcd starts");
            Member { name, client: ports[i], process }
        });
        let members = members.collect();
        let started = Members { tools, folder, members };
        for _ in 0..200 {
            if started.ctl(&["endpoint", "health", "--cluster"]).code == 0 {
                return started;
            }
            std::thread::sleep(Duration::from_millis(50));
        }
        panic!("the three members do not form a cluster within ten seconds");
    }

    fn ctl(&self, args: &[&str]) -> Output {
        let endpoint = format!("--endpoints=http://127.0.0.1:{}", self.members[0].client);
        self.tools.run("etcdctl", &[&[endpoint.as_str()], args].concat())
    }

    fn here(&self, text: &str) -> String {
        text.replace(KUP, &self.folder.path().join("kup").display().to_string())
    }

    /// Writes and deletes data, so that the database has much free space.
    fn grow(&self) {
        let value = "x".repeat(16 * 1024);
        for i in 0..40 {
            assert_eq!(self.ctl(&["put", &format!("k{i}"), &value]).code, 0);
        }
        assert_eq!(self.ctl(&["del", "k", "--prefix"]).code, 0);
        let status = self.ctl(&["put", "end", "1", "-w", "json"]).stdout;
        let status: serde_json::Value = serde_json::from_str(&status).expect("JSON");
        let revision = status["header"]["revision"].as_u64().expect("a revision").to_string();
        assert_eq!(self.ctl(&["compact", "--physical", &revision]).code, 0);
        // Each member frees the pages separately, with its next commits.
        let roomy = |member: &serde_json::Value| {
            let bytes = |name: &str| member["Status"][name].as_u64().unwrap_or_default();
            bytes("dbSizeInUse") * 10 < bytes("dbSize")
        };
        for _ in 0..200 {
            assert_eq!(self.ctl(&["put", "end", "2"]).code, 0);
            let said = self.ctl(&["endpoint", "status", "--cluster", "-w", "json"]).stdout;
            let said: serde_json::Value = serde_json::from_str(&said).expect("JSON");
            if said.as_array().is_some_and(|members| members.iter().all(roomy)) {
                return;
            }
            std::thread::sleep(Duration::from_millis(50));
        }
        panic!("the compacted space is not free");
    }
}

fn run(program: &Path, args: &[&str]) -> Output {
    match Program::new(program).args(args).output() {
        Ok(output) => Output {
            code: output.status.code().unwrap_or(1),
            stdout: String::from_utf8_lossy(&output.stdout).into_owned(),
            stderr: String::from_utf8_lossy(&output.stderr).into_owned(),
        },
        Err(_) => Output { code: 127, ..Output::default() },
    }
}

struct All(Arc<Members>);

struct Host(Arc<Members>, String);

impl Shells for All {
    fn on(&self, ssh: &str) -> Arc<dyn Shell> {
        Arc::new(Host(self.0.clone(), ssh.to_string()))
    }

    fn here(&self) -> Arc<dyn Shell> {
        self.on("here")
    }
}

#[async_trait]
impl Shell for Host {
    async fn run(&self, command: &Command) -> Result<Output, ShellError> {
        let words: Vec<String> = command.argv.iter().map(|word| self.0.here(word)).collect();
        let words: Vec<&str> = words.iter().map(String::as_str).collect();
        Ok(match words.as_slice() {
            ["systemctl", "show", "etcd.service", "-p", "MainPID"] => {
                let own = self.0.members.iter().find(|member| member.name == self.1);
                let pid = own.map_or(0, |member| member.process.id());
                Output { stdout: format!("MainPID={pid}\n"), ..Output::default() }
            }
            [program @ ("etcdctl" | "etcdutl"), args @ ..] => self.0.tools.run(program, args),
            [program @ ("df" | "mkdir" | "rm" | "sha256sum"), args @ ..] => run(Path::new(program), args),
            other => panic!("unexpected command: {other:?}"),
        })
    }

    async fn read(&self, path: &str) -> Result<Option<Vec<u8>>, ShellError> {
        Ok(fs::read(self.0.here(path)).ok())
    }

    async fn write(&self, path: &str, content: &[u8], _: u32) -> Result<(), ShellError> {
        fs::write(self.0.here(path), content).map_err(|e| ShellError::Refused(e.to_string()))
    }

    async fn fetch(
        &self,
        path: &str,
        into: &Path,
        encryption: Option<&dyn Encryption>,
    ) -> Result<u64, ShellError> {
        runtime::real::LocalHost.fetch(&self.0.here(path), into, encryption).await
    }
}

/// Performs a verb on a member as the engine does.
async fn perform(
    members: &Arc<Members>,
    verb: &str,
    on: &str,
    args: &[(&str, Value)],
) -> Result<Value, Failure> {
    let cluster = sim::Cluster::start(sim::Shape::parse("1@v1.33.4").expect("a shape"), 1, Vec::new());
    let node = |name: &str| Node {
        name: name.into(),
        ssh: name.into(),
        etcd: true,
        outside_cluster: true,
        ..Node::default()
    };
    let nodes: IndexMap<String, Node> = ["e1", "e2", "e3"].map(|name| (name.to_string(), node(name))).into();
    let ports = Ports { shells: Arc::new(All(members.clone())), ..cluster.ports() };
    let mut cx = context(ports, members.folder.path(), verb, args);
    cx.node = nodes.get(on).cloned().map(Arc::new);
    cx.inventory = Arc::new(Inventory { nodes, ..Inventory::default() });
    let actions = operations::library::actions();
    let mut progress = begin(&cx, verb).await?;
    for _ in 0..200 {
        match progress {
            Progress::Done(value) => return Ok(value),
            Progress::Noted(note) => return Ok(Value::Text(note.to_string())),
            Progress::Pending { handle, .. } => {
                progress = actions.get(verb).expect("a verb").poll(&cx, &handle).await?;
            }
        }
    }
    panic!("{verb} never ends");
}

async fn leader(members: &Arc<Members>) -> String {
    let mut leaders = Vec::new();
    for name in ["e1", "e2", "e3"] {
        let said = perform(members, "read etcd member", name, &[]).await.expect("it answers");
        if said.get("leads") == Some(&Value::Bool(true)) {
            leaders.push(name.to_string());
        }
    }
    assert_eq!(leaders.len(), 1, "{leaders:?}");
    leaders.remove(0)
}

#[test]
fn the_etcd_verbs_work_with_the_etcd_of_debian() {
    let Some(tools) = Tools::of("") else { return };
    goes_through_all(tools, "3.");
}

#[test]
fn the_etcd_verbs_work_with_etcd_3_5() {
    let Some(tools) = Tools::of(BUILT[0]) else { return };
    goes_through_all(tools, "3.5.11");
}

#[test]
fn the_etcd_verbs_work_with_etcd_3_6() {
    let Some(tools) = Tools::of(BUILT[1]) else { return };
    goes_through_all(tools, "3.6.5");
}

fn goes_through_all(tools: Tools, version: &str) {
    let members = Members::start(tools);
    members.grow();
    let members = Arc::new(members);
    sim::runtime().block_on(async {
        let well = perform(&members, "check etcd", "e1", &[]).await.expect("it is well").to_string();
        assert!(well.starts_with(&format!("3 etcd members healthy ({version}")), "{well}");
        assert!(well.contains(", external)"), "{well}");

        let waste = [("waste", Value::Share(8000))];
        let first = leader(&members).await;
        let refused = perform(&members, "etcd defrag", &first, &waste).await.expect_err("it leads");
        assert_eq!(refused.message, format!("{first} is the etcd leader"));
        perform(&members, "etcd move leader", &first, &[]).await.expect("another one takes over");
        assert_ne!(leader(&members).await, first);
        let left = perform(&members, "etcd move leader", &first, &[]).await.expect("it is no leader");
        assert_eq!(left.to_string(), format!("{first} is not the etcd leader"));

        let size = |said: &Value| match said.get("size") {
            Some(Value::Size(size)) => *size,
            other => panic!("{other:?}"),
        };
        let before = size(&perform(&members, "read etcd member", &first, &[]).await.expect("it answers"));
        perform(&members, "etcd defrag", &first, &waste).await.expect("it is defragmented");
        let after = size(&perform(&members, "read etcd member", &first, &[]).await.expect("it answers"));
        assert!(after < before / 2, "{before} -> {after}");
        let again = perform(&members, "etcd defrag", &first, &waste).await.expect("there is nothing to do");
        assert!(again.to_string().ends_with(" is free"), "{again}");

        let into = ("into", Value::Path("saved".into()));
        let tested = ("tested", Value::Bool(true));
        let all = [into.clone(), tested, ("encrypt_to", Value::List(Vec::new()))];
        let saved = perform(&members, "etcd backup", "e2", &all).await.expect("it is saved");
        assert!(matches!(saved.get("keys"), Some(Value::Number(keys)) if *keys > 0), "{saved}");
        assert_eq!(saved.get("tested"), Some(&Value::Bool(true)));
        let path = path(&saved);
        assert_eq!(remains(&members), Vec::<String>::new(), "there must be no file on the host");
        // The restore tool of this version accepts the snapshot, and a new etcd serves the saved data.
        let scratch = members.folder.path().join("scratch").display().to_string();
        let tools = &members.tools;
        assert!(restores(tools, &path, &scratch));
        assert_eq!(served(tools, &scratch), "end\n2\n");

        // kup accepts and refuses the same files as the restore tool.
        let good = fs::read(&path).expect("a file");
        let half = good.len() / 2;
        let end = good.len() - 32;
        let mut damaged = good.clone();
        damaged[half] ^= 1;
        let tried = members.folder.path().join("tried.db").display().to_string();
        let files = [&good[..], &good[..end], &good[..half], &damaged[..], &good[..0]];
        for (i, content) in files.into_iter().enumerate() {
            fs::write(&tried, content).expect("it is written");
            let from = [("from", Value::Path(tried.clone()))];
            let read = perform(&members, "read etcd snapshot", "e1", &from).await;
            assert_eq!(read.is_ok(), i == 0, "{read:?}");
            assert_eq!(restores(tools, &tried, &format!("{tried}-{i}")), i == 0, "file {i}");
        }
        test_copied_database(&members, &good).await;
        test_simulation(&members, &good).await;

        // This snapshot is encrypted, and only the holder of the key can read it.
        #[expect(deprecated, reason = "users have X25519 keys")]
        let key = age::x25519::Identity::generate();
        let to = Value::List(vec![Value::Text(key.to_public().to_string())]);
        let sealed = perform(
            &members,
            "etcd snapshot",
            "e2",
            &[into, ("encrypt_to", to), ("tested", Value::Bool(false))],
        )
        .await;
        let sealed = fs::read(self::path(&sealed.expect("it is saved"))).expect("a file");
        assert!(sealed.starts_with(b"age-encryption.org/v1\n"));
        let opened = age::decrypt(&key, &sealed).expect("its key opens it");
        let again = members.folder.path().join("again.db").display().to_string();
        fs::write(&again, &opened).expect("it is written");
        assert!(tools.run(tools.snapshot_tool(), &["snapshot", "status", &again, "-w", "json"]).ok());
    });
}

/// Checks that the command in kup's hint makes a snapshot from a copy of a member's database, which has no hash.
async fn test_copied_database(members: &Arc<Members>, snapshot: &[u8]) {
    let copy = members.folder.path().join("copy.db").display().to_string();
    fs::write(&copy, &snapshot[..snapshot.len() - 32]).expect("it is written");
    let from = [("from", Value::Path(copy.clone()))];
    let refused = perform(members, "read etcd snapshot", "e1", &from).await.expect_err("it has no hash");
    let command = refused.hint.rsplit('`').nth(1).expect("a command");
    let tool = members.tools.path(members.tools.snapshot_tool()).display().to_string();
    let made = run(Path::new("sh"), &["-c", &command.replace("etcdutl", &tool)]);
    assert!(made.ok(), "{command}: {made:?}");
    assert!(fs::read(format!("{copy}.snapshot")).expect("a file") == snapshot, "{command}");
}

/// Checks that the simulated etcdutl answers like the real one for files that are not complete snapshots.
async fn test_simulation(members: &Members, snapshot: &[u8]) {
    const STATUS: &str = "snapshot status FILE";
    const RESTORE: &str = "snapshot restore FILE --data-dir FOLDER";
    const UNCHECKED: &str = "snapshot restore FILE --data-dir FOLDER --skip-hash-check";
    let shape = sim::Shape::from_toml("version = \"v1.33.4\"\ncontrol_plane = 1\netcd = { hosts = 1 }\n");
    let cluster = sim::Cluster::start(shape.expect("a shape"), 1, Vec::new());
    let shell = cluster.ports().shells.on("e1");
    let copy = &snapshot[..snapshot.len() - 32];
    let wrong_hash = [copy, &[0; 32]].concat();
    for (i, (content, line, error)) in [
        (copy, STATUS, ""),
        (copy, RESTORE, "Error: snapshot missing hash but --skip-hash-check=false"),
        (copy, UNCHECKED, ""),
        (&wrong_hash[..], STATUS, ""),
        (&wrong_hash[..], RESTORE, "Error: expected sha256"),
        (&wrong_hash[..], UNCHECKED, ""),
        (&b"kind: Pod\n"[..], STATUS, "Error: invalid database"),
    ]
    .into_iter()
    .enumerate()
    {
        let file = members.folder.path().join(format!("compared-{i}")).display().to_string();
        fs::write(&file, content).expect("it is written");
        lock(&cluster.world).nodes.get_mut("e1").expect("a host").files.write(&file, content, 0o600);
        let line = line.replace("FILE", &file).replace("FOLDER", &format!("{file}-data"));
        let args: Vec<&str> = line.split(' ').collect();
        let real = members.tools.run(members.tools.snapshot_tool(), &args);
        let simulated = shell.run(&Command::change([&["etcdutl"], &args[..]].concat())).await;
        let simulated = simulated.expect("the host answers");
        assert_eq!(error_of(&simulated), error_of(&real), "{line}");
        assert_eq!(error_of(&real).split(" [").next(), Some(error), "{line}");
    }
}

/// Returns the error that a program has printed. Empty if it succeeded.
fn error_of(output: &Output) -> &str {
    if output.ok() {
        return "";
    }
    output.stderr.lines().rfind(|line| line.starts_with("Error: ")).unwrap_or(&output.stderr)
}

/// Returns whether the restore tool of this release accepts a snapshot.
fn restores(tools: &Tools, file: &str, into: &str) -> bool {
    tools.run(tools.snapshot_tool(), &["snapshot", "restore", file, "--data-dir", into]).ok()
}

/// Returns the path of a saved snapshot.
fn path(saved: &Value) -> String {
    saved.get("path").and_then(Value::as_text).expect("a path").to_string()
}

/// Returns the files in kup's directory on the hosts.
fn remains(members: &Members) -> Vec<String> {
    let all = fs::read_dir(members.folder.path().join("kup")).into_iter().flatten().flatten();
    all.map(|file| file.file_name().to_string_lossy().into_owned()).collect()
}

/// Starts an etcd with a data directory, and returns its output for the key `end`.
fn served(tools: &Tools, data: &str) -> String {
    let free = [(); 2].map(|()| TcpListener::bind("127.0.0.1:0").expect("a port"));
    let [client, peer] =
        free.map(|l| format!("http://127.0.0.1:{}", l.local_addr().expect("an address").port()));
    let mut process = Program::new(tools.path("etcd"))
        .args(["--data-dir", data, "--listen-client-urls", &client, "--advertise-client-urls", &client])
        .args(["--listen-peer-urls", &peer])
        .env("ETCD_UNSUPPORTED_ARCH", std::env::consts::ARCH)
        .stdout(Stdio::null())
        .stderr(Stdio::null())
        .spawn()
        .expect("etcd starts");
    let mut said = Output::default();
    for _ in 0..200 {
        said = tools.run("etcdctl", &[&format!("--endpoints={client}"), "get", "end"]);
        if said.code == 0 {
            break;
        }
        std::thread::sleep(Duration::from_millis(50));
    }
    let _ = process.kill();
    let _ = process.wait();
    said.stdout
}
