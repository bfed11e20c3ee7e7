//! `etcd snapshot`: saves a snapshot of etcd, verifies it, copies it from the node, and compares the hashes of the copy and
//! the original. It fails if the cluster has an alarm, a learner or an unhealthy member, because an upgrade usually follows.
//!
//! `etcd backup` does the same, even if no later step of the run needs it. One healthy member is enough, because a backup is
//! more important than usual if the others are down.

use async_trait::async_trait;
use dsl::value::Value;
use engine::problem::{Advice, Failure, Remedy};
use runtime::action::{Action, Check, Context, Progress};
use runtime::port::Command;
use runtime::step_warnings::warn_in_step;
use serde::Deserialize;

use crate::args::{EtcdSnapshotArgs, VerbArgs};
use crate::components::etcd::cluster::{EtcdClient, MemberStatus};
use crate::components::etcd::member::EtcdMember;
use crate::etcd::destination::{CopiedSnapshot, SnapshotDestination, is_copied};
use crate::etcd::origin::SnapshotOrigin;
use crate::etcd::retention;
use crate::etcd::snapshot_tool::SnapshotTool;
use crate::host::pod_volume::must_outlive_pod;
use crate::host::rancher::embedded_etcd;
use crate::host::{Host, failure, hash};
use crate::scripts;
use crate::verb::{Result, done, needs, number, record};

/// The hint for a snapshot that lacks data.
const BAD_SNAPSHOT: &str = "do not continue without a valid snapshot; check this node's etcd member";

/// Implements `etcd snapshot` and `etcd backup`.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum SaveEtcd {
    Snapshot,
    Backup,
}

#[async_trait]
impl Action for SaveEtcd {
    async fn check(&self, cx: &Context) -> Result<Check> {
        embedded_etcd::refuse(&Host::of(cx)?)?;
        let EtcdSnapshotArgs { into, encrypt_to, .. } = EtcdSnapshotArgs::of(cx)?;
        if keep(cx) == Some(0) {
            let failure = Failure::last("`keep=0` would delete every backup").for_certain();
            return Err(failure.with_hint("keep at least 1, or omit `keep` to delete nothing"));
        }

        let path = SnapshotDestination::of(cx, &into, &encrypt_to)?.path();
        if is_copied(&Host::here(cx), &path).await? {
            return Ok(done(format!("{path} is verified")));
        }
        must_outlive_pod(cx, path.as_ref()).await?;
        Ok(needs("", path))
    }

    async fn start(&self, cx: &Context, _: &Value) -> Result<Progress> {
        let (etcd, member) = match self {
            SaveEtcd::Snapshot => {
                let etcd = EtcdClient::of(cx).await?;
                let healthy = etcd.healthy().await?;
                (etcd, (healthy.revision, healthy.version))
            }
            SaveEtcd::Backup => {
                let (etcd, status) = healthy_member(cx).await?;
                (etcd, (status.revision(), status.version))
            }
        };
        self.save_and_clean_up(cx, &etcd, member).await.map(Progress::Done)
    }
}

/// Returns how many backups stay in the directory. `None` keeps all.
fn keep(cx: &Context) -> Option<usize> {
    let Some(Value::Number(keep)) = cx.args.get("keep") else { return None };
    Some(usize::try_from(*keep).unwrap_or_default())
}

/// Returns the member of the step's node, or another one if that is not healthy.
async fn healthy_member(cx: &Context) -> Result<(EtcdClient, MemberStatus)> {
    let ask = async |host: &Host| {
        let etcd = EtcdClient::on(host).await?;
        let status = etcd.healthy_member().await?;
        Ok::<_, Failure>((etcd, status))
    };
    let own = Host::of(cx)?;
    let failure = match ask(&own).await {
        Ok(found) => return Ok(found),
        Err(failure) => failure,
    };

    for node in cx.inventory.nodes.values().filter(|node| node.etcd && node.name != own.name) {
        if let Ok(found) = ask(&Host::named(cx, node)).await {
            warn_in_step(format!("the snapshot is from {}: {}", node.name, failure.message));
            return Ok(found);
        }
    }
    Err(failure)
}

impl SaveEtcd {
    /// Saves a snapshot of a member with this revision and version, and removes all files from its node.
    async fn save_and_clean_up(
        self,
        cx: &Context,
        etcd: &EtcdClient,
        (revision, version): (u64, String),
    ) -> Result<Value> {
        let host = &etcd.host;
        let mut origin = SnapshotOrigin::of_cluster(cx, host, &version).await?;
        origin.is_backup = self == SaveEtcd::Backup;

        // The file stays on the node until it is copied.
        let (inside, folder) =
            etcd.member.folder(&*host.shell).await.map_err(|error| failure::shell(&error))?;
        let [inside, file] = [&inside, &folder].map(|folder| format!("{folder}/kup-{}.db", cx.run_id));
        let saved = save(
            cx,
            etcd,
            &SnapshotPaths { inside: &inside, file: &file, folder: &folder },
            revision,
            &origin,
        )
        .await;
        // An interrupted save leaves a file with the ending `.part`.
        let left = ["rm", "-rf", &file, &format!("{file}.part"), &scratch(&file)];
        if let Err(failure) = host.change(&left).await {
            warn_in_step(format!("the etcd snapshot {file} may remain on {}: {failure}", host.name));
        }
        saved
    }
}

/// The place of a snapshot on its node.
struct SnapshotPaths<'a> {
    /// The file as the tools of etcd see it. A container can have another path than the node.
    inside: &'a str,
    file: &'a str,
    folder: &'a str,
}

impl SnapshotPaths<'_> {
    fn seen_by(&self, tool: SnapshotTool) -> &str {
        match tool {
            SnapshotTool::OfMember(_) => self.inside,
            SnapshotTool::OfHost => self.file,
        }
    }
}

async fn save(
    cx: &Context,
    etcd: &EtcdClient,
    paths: &SnapshotPaths<'_>,
    revision: u64,
    origin: &SnapshotOrigin,
) -> Result<Value> {
    let EtcdSnapshotArgs { into, encrypt_to, tested } = EtcdSnapshotArgs::of(cx)?;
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

    let mut tool = tool.filter(|_| tested);
    if tool.is_some()
        && let Some(text) = lacks_space(host, paths, &status).await?
    {
        if !origin.is_backup {
            let hint =
                Advice::new("free up disk space, or skip the test: ", Remedy::set("tested", false), "");
            return Err(Failure::last(text).with_hint(hint));
        }
        warn_in_step(format!("the snapshot was not tested: {text}"));
        tool = None;
    }
    if let Some(tool) = tool {
        test(etcd, tool, paths, &status).await?;
    }

    let destination = SnapshotDestination::of(cx, &into, &encrypt_to)?;
    let CopiedSnapshot { path, sha256, size } = destination.copy(cx, host, paths.file, Some(origin)).await?;
    if let Some(keep) = keep(cx)
        && let Err(failure) = retention::prune(cx, path.as_ref(), origin, keep).await
    {
        warn_in_step(format!("old backups were not deleted: {}", failure.message));
    }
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
async fn verify(
    etcd: &EtcdClient,
    tool: SnapshotTool,
    paths: &SnapshotPaths<'_>,
    revision: u64,
) -> Result<Status> {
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

/// Returns why a node has no room for a test restore. A full disk could destroy the only good copy of the data.
async fn lacks_space(host: &Host, paths: &SnapshotPaths<'_>, saved: &Status) -> Result<Option<String>> {
    let needs = saved.total_size + LOG_SIZE;
    let free = host.ask(Command::read(["df", "--output=avail", "-B1", paths.folder])).await?;
    let free: u64 = free.lines().last().and_then(|line| line.trim().parse().ok()).unwrap_or_default();
    // Keep the same amount of space free, so that the test does not affect the member.
    Ok((free < 2 * needs).then(|| {
        let free = format!("{} on {} has {} free", paths.folder, host.name, Value::Size(free));
        format!(
            "{free}, but the test restore takes {} and needs twice that much free space",
            Value::Size(needs)
        )
    }))
}

/// Restores the snapshot to a separate folder on the node, and compares the result with the snapshot. This does
/// not change the member.
async fn test(
    etcd: &EtcdClient,
    tool: SnapshotTool,
    paths: &SnapshotPaths<'_>,
    saved: &Status,
) -> Result<()> {
    let host = &etcd.host;
    let folder = scratch(paths.file);
    let inside = scratch(paths.seen_by(tool));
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

#[derive(Default, Deserialize)]
#[serde(rename_all = "camelCase", default)]
struct Status {
    revision: u64,
    total_key: u64,
    total_size: u64,
}

#[cfg(test)]
mod tests {
    use engine::problem::FailureClass;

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
        assert_eq!(failure.class, FailureClass::Transient);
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
            here: write /playbooks/snapshots/.gitignore 644
            fetch /var/lib/etcd/kup-r1.db /playbooks/snapshots/c0ffee-r1-n1-workers-n1-step.db
            here: sha256sum /playbooks/snapshots/c0ffee-r1-n1-workers-n1-step.db
            here: write /playbooks/snapshots/c0ffee-r1-n1-workers-n1-step.db.json 600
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
            (FailureClass::Final, "etcd has an active alarm: NOSPACE")
        );
        let learner = refused(member(Fixture::default(), "{}", true, true)).await;
        assert_eq!(learner.message, "etcd member n2 is still a learner");
        let sick = refused(member(Fixture::default(), "{}", false, false)).await;
        assert_eq!(
            (sick.class, sick.message.as_str()),
            (FailureClass::Transient, "etcd at https://10.0.0.2:2379 is not healthy")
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
        assert_eq!(failure.class, FailureClass::Final);
        assert!(fixture.sent().ends_with(&format!("rm -rf {FILE} {FILE}.part {TESTED}\n")));
    }

    #[tokio::test]
    async fn rejects_a_copy_that_differs() {
        let other = HASH.replace('e', "f");
        let fixture = member(Fixture::default(), "{}", false, true)
            .says(&format!("sha256sum {COPY}"), &format!("{other}  x\n"));
        let cx = fixture.step(&arguments(false, &[]));
        assert_eq!(perform(&SaveEtcd::Snapshot, &cx).await.unwrap_err().class, FailureClass::Transient);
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
