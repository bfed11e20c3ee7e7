//! `etcdctl` and `etcdutl`, in the etcd container of a control plane or on a host of an external etcd.

use engine::hash::{Sha256, hex};
use runtime::port::Output;
use serde_json::{Value, json};

use crate::cli::{
    ToolArgs, ToolResult, error, exit, failure, json_line, option, sha256, success, unsupported,
};
use crate::node::process::Process;
use crate::random::Random;
use crate::world::etcd::MemberData;
use crate::world::etcd::answers::no_quorum;
use crate::world::layout::url;
use crate::world::{FaultKind, Node, World};

/// The length of the SHA-256 checksum at the end of a snapshot. It is not part of the database.
const CHECKSUM: usize = 32;
/// A database consists of whole blocks of this size. So etcdutl knows from the size of a file whether it ends with a checksum
/// (etcd v3.6, etcdutl/snapshot/v3_snapshot.go, `hasChecksum`).
const BLOCK: usize = 512;
/// The size of a simulated database: 20 pages.
const SIZE: usize = 20 * 4096;
/// The text that marks a simulated snapshot.
const MAGIC: &str = "etcd snapshot of a simulated cluster ";

/// Runs one of the tools on a node with an etcd member.
pub(super) async fn tool(process: &Process, program: &str, args: &[&str]) -> ToolResult {
    const CLIENT: [&str; 5] = ["--endpoints=", "--cacert=", "--cert=", "--key=", "--command-timeout="];
    let is_own = |arg: &&str| !CLIENT.iter().any(|flag| arg.starts_with(flag));
    let words: Vec<&str> = args.iter().copied().filter(is_own).collect();
    let version = version(process);
    match (program, words.as_slice()) {
        (_, ["version"]) => {
            Ok(success(format!("{program} version: {version}\nAPI version: {}\n", minor(&version))))
        }
        // Up to 3.5, both tools support these commands. In 3.6 they were removed from etcdctl.
        ("etcdctl", ["snapshot", "status" | "restore", ..]) if is_old(&version) => etcdutl(process, &words),
        ("etcdctl", _) => etcdctl(process, ToolArgs::parse(args, &[])).await,
        _ => etcdutl(process, &words),
    }
}

/// Runs a tool in the image of the member. The images of registry.k8s.io have no etcdutl up to 3.5.21, and in 3.6.4.
/// kubernetes/kubernetes: cluster/images/etcd/Makefile, and <https://github.com/kubernetes/kubernetes/pull/134251>.
pub(super) async fn tool_in_image(process: &Process, program: &str, args: &[&str]) -> ToolResult {
    let numbers: Vec<u32> = version(process).split('.').filter_map(|number| number.parse().ok()).collect();
    if program == "etcdutl" && matches!(numbers.as_slice(), [3, 4, _] | [3, 5, ..=21] | [3, 6, ..=4]) {
        return Err(error("OCI runtime exec failed: exec: \"etcdutl\": executable file not found in $PATH"));
    }
    tool(process, program, args).await
}

/// Prints the hash of a snapshot's database as `sha256sum` does, and then the hash at its end as `od` does.
pub(super) fn hashes(node: &Node, path: &str) -> Output {
    let content = node.files.read(path).unwrap_or_default();
    let (database, stored) = content.split_at(content.len().saturating_sub(CHECKSUM));
    let bytes: Vec<String> = stored.iter().map(|byte| hex(&[*byte])).collect();
    success(format!("{}  -\n {}\n", sha256(database), bytes.join(" ")))
}

/// Returns the version of the member on the node.
fn version(process: &Process) -> String {
    process.world(|w| w.etcd.members.get(&process.node).map(|m| m.version.clone()).unwrap_or_default())
}

/// Returns whether etcdctl of this version can still read snapshots.
fn is_old(version: &str) -> bool {
    ["3.4", "3.5"].contains(&minor(version))
}

fn minor(version: &str) -> &str {
    version.rsplit_once('.').map_or(version, |(minor, _)| minor)
}

async fn etcdctl(process: &Process, args: ToolArgs<'_>) -> ToolResult {
    let node = &process.node;
    let is_for_all = args.has(&["--cluster"]);
    let words: Vec<&str> = args.words.iter().copied().filter(|word| *word != "json").collect();
    let is_for_own = !is_for_all && words.first() == Some(&"endpoint");
    let endpoint = args.value(&["--endpoints"]).unwrap_or("127.0.0.1:2379");
    if let Some(file) = process.on(|n| missing_certificate(n, &args)) {
        return Err(error(format!("open {file}: no such file or directory")));
    }
    if args.value(&["--endpoints"]).is_some() && !process.world(|w| listens(w, node, endpoint)) {
        return time_out(process).await;
    }

    let has_failed_member = |w: &mut World| w.etcd.members.values().any(|m| !m.up) || !w.etcd.quorum();
    if (is_for_own && !process.world(|w| w.etcd.answers(node)))
        || (is_for_all && process.world(has_failed_member))
    {
        time_out(process).await?;
    }
    // The command connects only to the member on its node. If that member is stopped, there is no answer
    // about the others either.
    if !is_for_own && !process.world(|w| w.etcd.is_up(node)) {
        return time_out(process).await;
    }
    match words.as_slice() {
        ["snapshot", "save", path] => return save(process, path).await,
        ["member", "remove", _] | ["move-leader", _] => process.busy(50, 200).await?,
        ["del", _] if !process.world(|w| w.etcd.quorum()) => return time_out(process).await,
        ["defrag"] => process.busy(400, 1500).await?,
        _ => {}
    }
    Ok(process.world(|w| match words.as_slice() {
        ["endpoint", "health"] if is_for_own => w.etcd.own_health(node, endpoint),
        ["endpoint", "health"] => w.etcd.health(),
        ["endpoint", "status"] if is_for_own => w.etcd.own_status(node, endpoint, w.store.revision()),
        ["endpoint", "status"] => w.etcd.status(w.store.revision()),
        ["member", "list"] => w.etcd.member_list(),
        ["member", "remove", id] => remove_member(w, id),
        ["alarm", "list"] => w.etcd.alarm_list(w.store.revision()),
        ["alarm", "disarm"] => {
            w.etcd.members.values_mut().for_each(|member| member.full = false);
            success("")
        }
        ["del", "/registry/leases/kube-system/kup"] => {
            success(format!("{}\n", u8::from(w.store.remove("leases", "kube-system", "kup").is_some())))
        }
        ["move-leader", id] => w.etcd.move_leader(node, id),
        ["defrag"] => w.etcd.defrag(node, endpoint),
        _ => unsupported("etcdctl", &words),
    }))
}

/// Returns a file of the client that the container of a static pod does not have. It only mounts the certificates of etcd.
fn missing_certificate<'a>(node: &Node, args: &ToolArgs<'a>) -> Option<&'a str> {
    let folder = format!("{}/etcd/", node.layout.certificates);
    args.values(&["--cacert", "--cert", "--key"])
        .find(|file| !node.serves_etcd() && !file.starts_with(&folder))
}

/// Returns whether a client on a node finds a member at a URL.
fn listens(world: &World, node: &str, endpoint: &str) -> bool {
    let node = &world.nodes[node];
    let own = [url(node.layout.loopback(), 2379), url("localhost", 2379), url(&node.address, 2379)];
    let mut all = own.into_iter().chain(world.etcd.members.values().map(|member| member.endpoint()));
    node.serves_etcd() || all.any(|known| endpoint.split(',').any(|given| given == known))
}

/// Waits five seconds, as a client does for an endpoint that does not respond. Returns the error of the client.
async fn time_out(process: &Process) -> ToolResult {
    process.busy(5000, 5100).await?;
    Ok(no_quorum())
}

fn remove_member(world: &mut World, id: &str) -> Output {
    let output = world.etcd.remove_member(id);
    // The process of a removed member exits by itself.
    for ((node, component), pod) in &mut world.static_pods {
        pod.up &= component != "etcd" || world.etcd.members.contains_key(node);
    }
    world.nodes_changed();
    output
}

async fn save(process: &Process, path: &str) -> ToolResult {
    if !process.world(|w| w.etcd.quorum()) {
        return time_out(process).await;
    }
    if !path.starts_with("/var/lib/etcd/") && !process.on(|n| n.serves_etcd()) {
        // The container can only access its data directory.
        return Err(error(format!(
            "could not open {path}.part (open {path}.part: no such file or directory)"
        )));
    }
    process.busy(800, 2500).await?;
    let revision = process.world(|w| w.store.revision());
    process.world(|w| w.snapshots.insert(revision, w.store.snapshot()));
    let mut filler = Random::named(revision, "snapshot");
    let mut bytes = format!("{MAGIC}{}\n", properties(&mut filler, revision, &version(process))).into_bytes();
    bytes.extend(std::iter::repeat_with(|| filler.bits().to_le_bytes()).flatten().take(SIZE - bytes.len()));
    bytes.extend(Sha256::digest(&bytes));
    process.on(|node| node.files.write(path, bytes, 0o600));
    Ok(success(format!("Snapshot saved at {path}\n")))
}

/// Returns the properties of a database, as `snapshot status` prints them.
fn properties(random: &mut Random, revision: u64, version: &str) -> Value {
    let hash = random.bits() >> 32;
    let keys = 400 + revision / 2;
    json!({"hash": hash, "revision": revision, "totalKey": keys, "totalSize": SIZE, "version": version})
}

fn etcdutl(process: &Process, words: &[&str]) -> ToolResult {
    match words {
        ["snapshot", "status", path, ..] => {
            let mut properties = process.on(|n| snapshot_properties(n, path))?;
            // etcdutl prints `version` only since 3.6.
            if properties["version"].as_str().is_some_and(is_old) {
                properties.as_object_mut().map(|map| map.shift_remove("version"));
            }
            Ok(json_line(properties))
        }
        ["snapshot", "restore", path, flags @ ..] => process.on(|n| restore(n, path, flags)),
        _ => Err(unsupported("etcdutl", words)),
    }
}

/// Splits a file into its database and its checksum. The checksum of a copied database is empty.
fn split_checksum(content: &[u8]) -> (&[u8], &[u8]) {
    let length = if content.len() % BLOCK == CHECKSUM { CHECKSUM } else { 0 };
    content.split_at(content.len() - length)
}

/// Reads the properties of a snapshot or a copied database. Like etcdutl, it does not compare the checksum. The database of a
/// real etcd gets default values.
fn snapshot_properties(node: &Node, path: &str) -> Result<Value, Output> {
    let content =
        node.files.read(path).ok_or_else(|| error(format!("stat {path}: no such file or directory")))?;
    if let Ok(data) = serde_json::from_slice::<MemberData>(content) {
        let revision = data.revision.unwrap_or(1);
        return Ok(properties(&mut Random::named(revision, "restored"), revision, "3.6.0"));
    }
    let (database, _) = split_checksum(content);
    if database.is_empty() || !database.len().is_multiple_of(BLOCK) {
        return Err(error("invalid database"));
    }
    let head = database.split(|b| *b == b'\n').next().unwrap_or_default();
    let saved = head.strip_prefix(MAGIC.as_bytes()).and_then(|json| serde_json::from_slice(json).ok());
    Ok(saved.unwrap_or_else(|| json!({"hash": 0, "revision": 1, "totalKey": 1, "totalSize": database.len()})))
}

/// Returns why etcdutl refuses to restore a file without `--skip-hash-check`.
fn checksum_error(content: &[u8]) -> Option<String> {
    let (database, expected) = split_checksum(content);
    if expected.is_empty() {
        return Some("snapshot missing hash but --skip-hash-check=false".to_string());
    }
    let found = Sha256::digest(database);
    // Go prints the bytes without commas.
    let list = |bytes: &[u8]| format!("{bytes:?}").replace(',', "");
    (found[..] != *expected).then(|| format!("expected sha256 {}, got {}", list(expected), list(&found[..])))
}

/// Creates the data directory of a member if the flags are correct.
fn restore(node: &mut Node, path: &str, flags: &[&str]) -> ToolResult {
    let folder = option(flags, "--data-dir").ok_or_else(|| unsupported("etcdutl", flags))?;
    // The defaults of etcdutl describe a cluster with one member.
    let name = option(flags, "--name").unwrap_or("default");
    let members = option(flags, "--initial-cluster").unwrap_or("default=http://localhost:2380");
    let token = option(flags, "--initial-cluster-token").unwrap_or("etcd-cluster");
    let url = option(flags, "--initial-advertise-peer-urls").unwrap_or("http://localhost:2380");
    if node.files.exists(folder) {
        return Err(error(format!("data-dir \"{folder}\" not empty or could not be read")));
    }
    if !members.split(',').any(|member| member == format!("{name}={url}")) {
        return Err(error(format!(
            "couldn't find local name \"{name}\" in the initial cluster configuration"
        )));
    }
    let content =
        node.files.read(path).ok_or_else(|| error(format!("open {path}: no such file or directory")))?;
    if let Some(why) = checksum_error(content).filter(|_| !flags.contains(&"--skip-hash-check")) {
        // etcdutl copies the database before it compares the checksum, and does not remove the copy.
        node.files.write(&MemberData::path(folder), "", 0o600);
        return Err(error(why));
    }
    let data = MemberData::restored(token, members, snapshot_properties(node, path)?["revision"].as_u64());
    data.write(&mut node.files, folder);
    Ok(restored(path))
}

fn restored(path: &str) -> Output {
    exit(0, "", format!("info\tsnapshot/v3_snapshot.go:305\trestored snapshot\t{{\"path\": \"{path}\"}}\n"))
}

/// Returns the error in the log of an etcd that has exited because of old data (F19).
pub(super) fn last_error(node: &mut Node) -> Output {
    let has_exited = node.fault(FaultKind::OldStore).is_some_and(|fault| fault.occurrences > 0);
    if has_exited { old_store_log() } else { failure(1, "") }
}

fn old_store_log() -> Output {
    success(
        "2026-01-01T00:00:00.000000000Z stderr F {\"level\":\"fatal\",\"msg\":\"illegal v2store \
         content\",\"error\":\"detected disallowed custom content in v2store\"}\n",
    )
}
