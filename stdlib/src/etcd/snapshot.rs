//! `etcd snapshot`: saves a snapshot of etcd, verifies it, copies it from the node, and compares the hashes of the copy and
//! the original. It fails if the cluster has an alarm, a learner or an unhealthy member, because an upgrade usually follows.
//!
//! `etcd backup` does the same, even if no later step of the run needs it, and even if another member is down. A backup is then
//! more important than usual.

use std::path::{Path, PathBuf};

use async_trait::async_trait;
use dsl::value::Value;
use engine::inventory::Inventory;
use engine::problem::{Advice, Failure, Remedy};
use runtime::action::{Action, Check, Context, Progress};
use runtime::port::{Command, Encryption};
use runtime::step_warnings::warn_in_step;
use serde::Deserialize;

use crate::args::{EtcdSnapshotArgs, VerbArgs};
use crate::components::etcd::cluster::EtcdClient;
use crate::components::etcd::member::EtcdMember;
use crate::etcd::encrypt::{ENDING, Recipients};
use crate::etcd::snapshot_tool::SnapshotTool;
use crate::host::pod_volume::must_outlive_pod;
use crate::host::rancher::embedded_etcd;
use crate::host::{Host, failure, hash};
use crate::scripts;
use crate::verb::{Result, done, needs, number, record};

/// The hint for a snapshot that lacks data.
const BAD_SNAPSHOT: &str = "do not continue without a valid snapshot; check this node's etcd member";

/// Implements `etcd snapshot` and `etcd backup`.
pub(crate) enum SaveEtcd {
    Snapshot,
    Backup,
}

#[async_trait]
impl Action for SaveEtcd {
    async fn check(&self, cx: &Context) -> Result<Check> {
        embedded_etcd::refuse(&Host::of(cx)?)?;
        let (into, _) = destination(cx)?;
        let here = Host::here(cx);
        let path = into.display().to_string();
        if is_copied(&here, &path).await? {
            return Ok(done(format!("{path} is verified")));
        }
        must_outlive_pod(cx, &into).await?;
        Ok(needs("", path))
    }

    async fn start(&self, cx: &Context, _: &Value) -> Result<Progress> {
        let etcd = EtcdClient::of(cx).await?;
        let revision = match self {
            SaveEtcd::Snapshot => etcd.healthy().await?.revision,
            SaveEtcd::Backup => etcd.healthy_member().await?.revision(),
        };
        save_and_clean_up(cx, &etcd, revision).await.map(Progress::Done)
    }
}

/// Saves a snapshot of a member, and removes all files from its node. `before` is the revision of etcd.
async fn save_and_clean_up(cx: &Context, etcd: &EtcdClient, before: u64) -> Result<Value> {
    let host = &etcd.host;
    // The file stays on the node until it is copied.
    let (inside, folder) = etcd.member.folder(&*host.shell).await.map_err(|error| failure::shell(&error))?;
    let [inside, file] = [&inside, &folder].map(|folder| format!("{folder}/kup-{}.db", cx.run_id));
    let saved = save(cx, etcd, &Paths { inside: &inside, file: &file, folder: &folder }, before).await;
    // An interrupted save leaves a file with the ending `.part`.
    let left = ["rm", "-rf", &file, &format!("{file}.part"), &scratch(&file)];
    if let Err(failure) = host.change(&left).await {
        warn_in_step(format!("the etcd snapshot {file} may remain on {}: {failure}", host.name));
    }
    saved
}

/// The place of a snapshot on its node.
struct Paths<'a> {
    /// The file as the tools of etcd see it. A container can have another path than the node.
    inside: &'a str,
    file: &'a str,
    folder: &'a str,
}

impl Paths<'_> {
    fn seen_by(&self, tool: SnapshotTool) -> &str {
        match tool {
            SnapshotTool::OfMember(_) => self.inside,
            SnapshotTool::OfHost => self.file,
        }
    }
}

async fn save(cx: &Context, etcd: &EtcdClient, paths: &Paths<'_>, revision: u64) -> Result<Value> {
    let host = &etcd.host;
    if let EtcdMember::Service(_) = etcd.member {
        host.make_folder(paths.folder).await?;
    }
    etcd.change("etcdctl", &["snapshot", "save", paths.inside]).await?;
    let tool = SnapshotTool::find(etcd).await?;
    let status = match tool {
        Some(tool) => verify(etcd, tool, paths, revision).await?,
        None => {
            compare_hash(host, paths.file).await?;
            Status { revision, ..Status::default() }
        }
    };
    let tool = if EtcdSnapshotArgs::of(cx)?.tested { tool } else { None };
    if let Some(tool) = tool {
        test(etcd, tool, paths, &status).await?;
    }
    let (into, seal) = destination(cx)?;
    let CopiedSnapshot { path, sha256, size } = copy(cx, host, paths.file, &into, seal).await?;
    Ok(record([
        ("path", Value::Text(path)),
        ("sha256", Value::Text(sha256)),
        ("revision", number(status.revision)),
        ("keys", number(status.total_key)),
        ("size", Value::Size(size)),
        ("tested", Value::Bool(tool.is_some())),
    ]))
}

async fn status(etcd: &EtcdClient, tool: SnapshotTool, file: &str) -> Result<Status> {
    tool.json(etcd, &["snapshot", "status", file, "-w", "json"]).await
}

/// Checks that a snapshot has keys, and is not older than a revision.
async fn verify(etcd: &EtcdClient, tool: SnapshotTool, paths: &Paths<'_>, revision: u64) -> Result<Status> {
    let status = status(etcd, tool, paths.seen_by(tool)).await?;
    if status.total_key == 0 || status.revision < revision {
        let keys = status.total_key;
        let saved = status.revision;
        let text =
            format!("the snapshot has {keys} keys at revision {saved}, but etcd was at revision {revision}");
        return Err(Failure::last(text).with_hint(BAD_SNAPSHOT));
    }
    Ok(status)
}

/// Checks that a snapshot ends with the SHA-256 hash of its database. This needs no tool of etcd.
async fn compare_hash(host: &Host, file: &str) -> Result<()> {
    let said = host.ask(Command::read(scripts::SNAPSHOT_HASH.argv(&[file])).as_root()).await?;
    let (computed, stored) = said.split_once('\n').unwrap_or_default();
    let stored: String = stored.split_whitespace().collect();
    if !stored.is_empty() && hash::in_line(computed) == stored {
        return Ok(());
    }
    Err(Failure::last("the snapshot's integrity hash is missing or wrong").with_hint(BAD_SNAPSHOT))
}

/// The size of the write-ahead log of a member: one file of 64 MB that is allocated at the start, and
/// the next one (etcd v3.6, server/storage/wal/wal.go, `SegmentSizeBytes`, and file_pipeline.go).
const LOG_SIZE: u64 = 2 * 64_000_000;

/// Returns the folder for the test restore of a snapshot.
fn scratch(file: &str) -> String {
    format!("{}-tested", file.trim_end_matches(".db"))
}

/// Restores the snapshot to a separate folder on the node, and compares the result with the snapshot. This does
/// not change the member. It requires enough free space, because a full disk could destroy the only good copy.
async fn test(etcd: &EtcdClient, tool: SnapshotTool, paths: &Paths<'_>, saved: &Status) -> Result<()> {
    let host = &etcd.host;
    let folder = scratch(paths.file);
    let inside = scratch(paths.seen_by(tool));
    let needs = saved.total_size + LOG_SIZE;
    let free = host.ask(Command::read(["df", "--output=avail", "-B1", paths.folder])).await?;
    let free: u64 = free.lines().last().and_then(|line| line.trim().parse().ok()).unwrap_or_default();
    // Keep the same amount of space free, so that the test does not affect the member.
    if free < 2 * needs {
        let free = format!("{} on {} has {} free", paths.folder, host.name, Value::Size(free));
        let text = format!(
            "{free}, but the test restore takes {} and needs twice that much free space",
            Value::Size(needs)
        );
        return Err(Failure::last(text).with_hint(Advice::new(
            "free up disk space, or skip the test: ",
            Remedy::set("tested", false),
            "",
        )));
    }
    // Remove the incomplete data of an earlier attempt, because the tool requires that the folder does not exist.
    host.change(&["rm", "-rf", &folder]).await?;
    tool.change(etcd, &["snapshot", "restore", paths.seen_by(tool), "--data-dir", &inside]).await?;
    let restored = status(etcd, tool, &format!("{inside}/member/snap/db")).await?;
    host.change(&["rm", "-rf", &folder]).await?;
    if restored.revision == saved.revision && restored.total_key > 0 {
        return Ok(());
    }
    let found = format!("{} keys at revision {}", restored.total_key, restored.revision);
    let keys = saved.total_key;
    let revision = saved.revision;
    let text = format!("after a test restore, the snapshot has {found}, not {keys} at {revision}");
    Err(Failure::last(text).with_hint(BAD_SNAPSHOT))
}

/// A snapshot on the local machine.
pub struct CopiedSnapshot {
    /// The file that was written.
    pub path: String,
    /// The hash of that file.
    pub sha256: String,
    /// The size in bytes.
    pub size: u64,
}

/// Copies a snapshot from its node to the local machine, and encrypts it if the step has a public
/// key. Compares the received data with the hash of the original.
pub async fn copy(
    cx: &Context,
    host: &Host,
    file: &str,
    into: &Path,
    seal: Option<Recipients>,
) -> Result<CopiedSnapshot> {
    let copied = fetch(cx, host, file, into, seal).await?;

    // This file has the format of `sha256sum -c`. It is written last, so a snapshot that has it is verified.
    let CopiedSnapshot { path, sha256, .. } = &copied;
    let name = into.file_name().map_or_else(|| path.clone(), |name| name.to_string_lossy().into_owned());
    Host::here(cx).write(&format!("{path}.sha256"), &format!("{sha256}  {name}\n"), 0o600).await?;
    Ok(copied)
}

/// Copies any file of a backup to a path on the local machine, and compares the hashes.
pub async fn fetch(
    cx: &Context,
    host: &Host,
    file: &str,
    into: &Path,
    seal: Option<Recipients>,
) -> Result<CopiedSnapshot> {
    let origin = hash(host, file).await?;
    let here = Host::here(cx);
    if let Some(folder) = into.parent() {
        here.ask(unprivileged(["mkdir".to_string(), "-p".to_string(), folder.display().to_string()])).await?;
    }
    let encryption = seal.as_ref().map(|seal| seal as &dyn Encryption);
    let size = host.shell.fetch(file, into, encryption).await;
    let size = size.map_err(|error| failure::shell(&error))?;
    let path = into.display().to_string();
    let sha256 = hash(&here, &path).await?;
    let read = seal.map_or_else(|| sha256.clone(), |seal| seal.hash().unwrap_or_default());
    if read != origin {
        let text =
            format!("{path} does not match the file on {}: its checksum is {read}, not {origin}", host.name);
        return Err(Failure::transient(text));
    }
    Ok(CopiedSnapshot { path, sha256, size })
}

/// Returns the local path of this step's etcd snapshot, and the keys that encrypt it.
fn destination(cx: &Context) -> Result<(PathBuf, Option<Recipients>)> {
    let EtcdSnapshotArgs { into, encrypt_to, .. } = EtcdSnapshotArgs::of(cx)?;
    let seal = Recipients::of(&encrypt_to)?;
    let mut path = target(cx, &into)?.into_os_string();
    path.push(if seal.is_some() { ENDING } else { "" });
    Ok((path.into(), seal))
}

/// Returns whether there is a verified snapshot at a path on the local machine.
pub async fn is_copied(here: &Host, path: &str) -> Result<bool> {
    let Some(line) = here.read(&format!("{path}.sha256")).await? else { return Ok(false) };
    let Some(known) = line.split_whitespace().next() else { return Ok(false) };
    Ok(hash(here, path).await.is_ok_and(|found| found == known))
}

/// Returns the path of this step's snapshot on the local machine, without the ending of an encrypted file.
pub fn target(cx: &Context, into: &str) -> Result<PathBuf> {
    let file = file_name(&cx.inventory, &cx.run_id, &Host::of(cx)?.name, &cx.key);
    Ok(engine::local_path(&cx.playbook_dir, into).map_err(Failure::last)?.join(file))
}

/// Returns the name of a snapshot. It contains the step: a run may save a snapshot before each minor release, and must not
/// confuse them.
pub fn file_name(inventory: &Inventory, run: &str, host: &str, step: &str) -> String {
    let cluster = if inventory.cluster.is_empty() { "hosts" } else { &inventory.cluster };
    let plain = |c: char| if c.is_alphanumeric() || matches!(c, '.' | '_') { c } else { '-' };
    let step: String = step.chars().map(plain).collect();
    format!("{cluster}-{run}-{host}-{step}.db")
}

/// Returns the SHA-256 hash of a file, computed on its host.
async fn hash(host: &Host, path: &str) -> Result<String> {
    let said = host.ask(Command { root: !host.is_local(), ..Command::read(["sha256sum", path]) }).await?;
    let hash = hash::in_line(&said);
    if hash.len() == 64 && hash.bytes().all(|b| b.is_ascii_hexdigit()) {
        return Ok(hash.to_string());
    }
    Err(Failure::last(format!("`sha256sum {path}` printed no checksum")).with_output(failure::tail(&said)))
}

/// Returns a command for the local machine that runs as the user of kup, and not as root.
pub(crate) fn unprivileged(argv: [String; 3]) -> Command {
    Command { root: false, ..Command::change(argv) }
}

#[derive(Default, Deserialize)]
#[serde(rename_all = "camelCase", default)]
struct Status {
    revision: u64,
    total_key: u64,
    total_size: u64,
}

#[cfg(test)]
mod tests {
    use engine::problem::Class;

    use super::*;
    use crate::testing::fixture::{Fixture, perform};

    const CTL: &str = "crictl exec abc123 etcdctl --endpoints=https://127.0.0.1:2379 --cacert=/etc/kubernetes/pki/etcd/ca.crt --cert=/etc/kubernetes/pki/etcd/server.crt --key=/etc/kubernetes/pki/etcd/server.key";
    const HASH: &str = "e3b0c44298fc1c149afbf4c8996fb92427ae41e4649b934ca495991b7852b855";
    const COPY: &str = "/playbooks/snapshots/c0ffee-r1-n1-workers-n1-step.db";
    const FILE: &str = "/var/lib/etcd/kup-r1.db";

    /// Adds the responses of a cluster. Responses that were added before take precedence.
    fn member(fixture: Fixture, alarms: &str, learner: bool, healthy: bool) -> Fixture {
        let members =
            format!(r#"{{"members":[{{"ID":1,"name":"n1"}},{{"ID":2,"name":"n2","isLearner":{learner}}}]}}"#);
        let health = format!(
            r#"[{{"endpoint":"https://10.0.0.2:2379","health":{healthy},"took":"9ms","error":"context deadline exceeded"}}]"#
        );
        fixture
            .says("crictl ps --name ^etcd$ --label io.kubernetes.pod.namespace=kube-system -q", "abc123\n")
            .says(&format!("{CTL} alarm list -w json"), alarms)
            .says(&format!("{CTL} member list -w json"), &members)
            .ends(&format!("{CTL} endpoint health --cluster -w json"), i32::from(!healthy), &health, "")
            .says(&format!("{CTL} endpoint status --cluster -w json"), r#"[{"Endpoint":"x","Status":{"header":{"revision":90}}},{"Endpoint":"y","Status":{"header":{"revision":91}}}]"#)
            .says(&format!("{CTL} snapshot save {FILE}"), "Snapshot saved\n")
            .says("crictl exec abc123 etcdutl version", "etcdutl version: 3.5.24\n")
            .says(&format!("crictl exec abc123 etcdutl snapshot status {FILE} -w json"), r#"{"hash":1,"revision":92,"totalKey":7,"totalSize":4096,"version":"3.5.24"}"#)
            .says(&format!("sha256sum {FILE}"), &format!("{HASH}  {FILE}\n"))
            .file(FILE, "snapshot")
    }

    const CHECK: &str = "crictl exec abc123 etcdutl snapshot";
    const TESTED: &str = "/var/lib/etcd/kup-r1-tested";

    /// Adds a member whose snapshot can be restored. `status` is the status of the restored data.
    fn restorable(fixture: Fixture, free: &str, status: &str) -> Fixture {
        member(fixture, "{}", false, true)
            .says("df --output=avail -B1 /var/lib/etcd", &format!("     Avail\n{free}\n"))
            .says(&format!("{CHECK} restore {FILE} --data-dir {TESTED}"), "")
            .says(&format!("{CHECK} status {TESTED}/member/snap/db -w json"), status)
            .says(&format!("sha256sum {COPY}"), &format!("{HASH}  {COPY}\n"))
    }

    fn arguments(tested: bool, keys: &[&str]) -> [(&'static str, Value); 3] {
        let keys = keys.iter().map(|key| Value::Text(key.to_string())).collect();
        [
            ("into", Value::Path("./snapshots".into())),
            ("encrypt_to", Value::List(keys)),
            ("tested", Value::Bool(tested)),
        ]
    }

    #[tokio::test]
    async fn tests_a_snapshot_with_a_restore() {
        let fixture = restorable(Fixture::default(), "300000000", r#"{"revision":92,"totalKey":6}"#);
        let value = perform(&SaveEtcd::Snapshot, &fixture.step(&arguments(true, &[]))).await.unwrap();
        assert_eq!(value.get("tested"), Some(&Value::Bool(true)));
        let sent = fixture.sent();
        let lines: Vec<&str> = sent.lines().skip_while(|line| !line.starts_with("df ")).take(5).collect();
        assert_eq!(
            lines,
            [
                "df --output=avail -B1 /var/lib/etcd",
                &format!("rm -rf {TESTED}"),
                &format!("{CHECK} restore {FILE} --data-dir {TESTED}"),
                &format!("{CHECK} status {TESTED}/member/snap/db -w json"),
                &format!("rm -rf {TESTED}"),
            ]
        );
    }

    #[tokio::test]
    async fn a_backup_only_needs_a_healthy_member_of_its_own() {
        let own =
            r#"[{"Endpoint":"x","Status":{"header":{"member_id":1,"revision":90},"version":"3.5.24"}}]"#;
        let fixture = member(Fixture::default(), "{}", true, false)
            .says(&format!("{CTL} endpoint status -w json"), own)
            .says(&format!("sha256sum {COPY}"), &format!("{HASH}  {COPY}\n"));
        let cx = fixture.step(&arguments(false, &[]));
        assert!(perform(&SaveEtcd::Snapshot, &cx).await.is_err());
        let value = perform(&SaveEtcd::Backup, &cx).await.unwrap();
        assert_eq!(value.get("revision"), Some(&Value::Number(92)));
    }

    #[tokio::test]
    async fn rejects_a_bad_restore_and_checks_the_free_space() {
        let other = restorable(Fixture::default(), "300000000", r#"{"revision":91,"totalKey":6}"#);
        let failure = perform(&SaveEtcd::Snapshot, &other.step(&arguments(true, &[]))).await.unwrap_err();
        assert_eq!(
            failure.message,
            "after a test restore, the snapshot has 6 keys at revision 91, not 7 at 92"
        );
        let sent = other.sent();
        assert!(sent.ends_with(&format!("rm -rf {FILE} {FILE}.part {TESTED}\n")), "{sent}");
        assert!(!sent.contains("fetch"));
        let full = restorable(Fixture::default(), "200000000", r#"{"revision":92,"totalKey":6}"#);
        let failure = perform(&SaveEtcd::Snapshot, &full.step(&arguments(true, &[]))).await.unwrap_err();
        assert!(failure.hint.values().eq([("tested", "false")]), "{failure:?}");
        assert!(!full.sent().contains("snapshot restore"));
    }

    #[tokio::test]
    async fn compares_an_encrypted_snapshot_with_the_original() {
        #[expect(deprecated, reason = "users have X25519 keys")]
        let key = age::x25519::Identity::generate().to_public().to_string();
        let of_it = "16c3b6be5db7ea6a4cb1b9ee5d2df3a0e6ad2ad9a5ea0b1fe2ac5ae1c46e0f4f";
        let fixture = member(
            Fixture::default().says(&format!("sha256sum {FILE}"), &format!("{}  x\n", hash::of(b"snapshot"))),
            "{}",
            false,
            true,
        )
        .says(&format!("sha256sum {COPY}.age"), &format!("{of_it}  x\n"));
        let cx = fixture.step(&arguments(false, &[&key]));
        let value = perform(&SaveEtcd::Snapshot, &cx).await.unwrap();
        assert_eq!(value.get("path").and_then(Value::as_text), Some(&*format!("{COPY}.age")));
        assert_eq!(value.get("sha256").and_then(Value::as_text), Some(of_it));
        assert!(fixture.content(&format!("{COPY}.age.sha256")).unwrap().starts_with(of_it));
        assert!(matches!(SaveEtcd::Snapshot.check(&cx).await, Ok(Check::Done(_))));
        // The hashes differ because the data was damaged during the transfer.
        let fixture = member(Fixture::default(), "{}", false, true)
            .says(&format!("sha256sum {COPY}.age"), &format!("{of_it}  x\n"));
        let failure =
            perform(&SaveEtcd::Snapshot, &fixture.step(&arguments(false, &[&key]))).await.unwrap_err();
        assert_eq!(failure.class, Class::Transient);
    }

    #[tokio::test]
    async fn verifies_a_snapshot_on_the_node_and_after_the_copy() {
        let fixture = member(Fixture::default(), "{}", false, true)
            .says(&format!("sha256sum {COPY}"), &format!("{HASH}  {COPY}\n"));
        let cx = fixture.step(&arguments(false, &[]));
        let value = perform(&SaveEtcd::Snapshot, &cx).await.unwrap();
        assert_eq!(value.get("revision"), Some(&Value::Number(92)));
        assert_eq!(
            fixture.content(&format!("{COPY}.sha256")).unwrap(),
            format!("{HASH}  c0ffee-r1-n1-workers-n1-step.db\n")
        );
        let sent = fixture.sent().replace(CTL, "CTL");
        expect_test::expect![[r#"
            crictl ps --name ^etcd$ --label io.kubernetes.pod.namespace=kube-system -q
            CTL alarm list -w json
            CTL member list -w json
            CTL endpoint health --cluster -w json
            CTL endpoint status --cluster -w json
            CTL snapshot save /var/lib/etcd/kup-r1.db
            crictl exec abc123 etcdutl version
            crictl exec abc123 etcdutl snapshot status /var/lib/etcd/kup-r1.db -w json
            sha256sum /var/lib/etcd/kup-r1.db
            here: mkdir -p /playbooks/snapshots
            fetch /var/lib/etcd/kup-r1.db /playbooks/snapshots/c0ffee-r1-n1-workers-n1-step.db
            here: sha256sum /playbooks/snapshots/c0ffee-r1-n1-workers-n1-step.db
            here: write /playbooks/snapshots/c0ffee-r1-n1-workers-n1-step.db.sha256 600
            rm -rf /var/lib/etcd/kup-r1.db /var/lib/etcd/kup-r1.db.part /var/lib/etcd/kup-r1-tested
        "#]]
        .assert_eq(&sent);
        assert!(matches!(SaveEtcd::Snapshot.check(&cx).await, Ok(Check::Done(_))));
    }

    async fn refused(fixture: Fixture) -> Failure {
        let failure = perform(&SaveEtcd::Snapshot, &fixture.step(&arguments(false, &[]))).await.unwrap_err();
        assert!(!fixture.sent().contains("snapshot save"));
        failure
    }

    #[tokio::test]
    async fn refuses_an_unhealthy_cluster() {
        let alarm =
            refused(member(Fixture::default(), r#"{"alarms":[{"memberID":1,"alarm":1}]}"#, false, true))
                .await;
        assert_eq!(
            (alarm.class, alarm.message.as_str()),
            (Class::Final, "etcd has an active alarm: NOSPACE")
        );
        let learner = refused(member(Fixture::default(), "{}", true, true)).await;
        assert_eq!(learner.message, "etcd member n2 is still a learner");
        let sick = refused(member(Fixture::default(), "{}", false, false)).await;
        assert_eq!(
            (sick.class, sick.message.as_str()),
            (Class::Transient, "etcd at https://10.0.0.2:2379 is not healthy")
        );
    }

    #[tokio::test]
    async fn rejects_and_removes_an_empty_snapshot() {
        let empty = Fixture::default().says(
            &format!("crictl exec abc123 etcdutl snapshot status {FILE} -w json"),
            r#"{"revision":92,"totalKey":0}"#,
        );
        // The last response to a command is repeated, so the response for the empty snapshot must come first.
        let fixture = member(empty, "{}", false, true);
        let failure = perform(&SaveEtcd::Snapshot, &fixture.step(&arguments(false, &[]))).await.unwrap_err();
        assert_eq!(failure.class, Class::Final);
        assert!(fixture.sent().ends_with(&format!("rm -rf {FILE} {FILE}.part {TESTED}\n")));
    }

    #[tokio::test]
    async fn rejects_a_copy_that_differs() {
        let other = HASH.replace('e', "f");
        let fixture = member(Fixture::default(), "{}", false, true)
            .says(&format!("sha256sum {COPY}"), &format!("{other}  x\n"));
        let cx = fixture.step(&arguments(false, &[]));
        assert_eq!(perform(&SaveEtcd::Snapshot, &cx).await.unwrap_err().class, Class::Transient);
        assert_eq!(fixture.content(&format!("{COPY}.sha256")), None);
    }

    #[tokio::test]
    async fn finds_the_snapshot_in_the_folder_that_the_container_mounts() {
        let manifest = "spec: { containers: [{ command: [etcd, --data-dir=/var/lib/etcd], volumeMounts: \
                        [{ name: d, mountPath: /var/lib/etcd }] }], volumes: [{ name: d, hostPath: { path: /new } }] }";
        let fixture = restorable(Fixture::default(), "0", r#"{"revision":92,"totalKey":6}"#)
            .file("/etc/kubernetes/manifests/etcd.yaml", manifest)
            .says("df --output=avail -B1 /new", "Avail\n300000000\n")
            .says("sha256sum /new/kup-r1.db", &format!("{HASH}  x\n"));
        perform(&SaveEtcd::Snapshot, &fixture.step(&arguments(true, &[]))).await.unwrap();
        let sent = fixture.sent();
        assert!(sent.contains("fetch /new/kup-r1.db ") && sent.contains("rm -rf /new/kup-r1.db "), "{sent}");
    }
}
