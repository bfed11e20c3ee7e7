//! `etcd restore`: replaces the data of a control plane node's member with a snapshot. All members must be stopped,
//! and must be restored from the same file with the same token and member list. Otherwise they do not form one
//! cluster. The old data is kept. https://etcd.io/docs/v3.6/op-guide/recovery/
//!
//! All files stay inside the data folder, because it may be a separate file system that cannot be renamed. etcd only uses `member`
//! in this folder, and only logs a warning about other names (etcd v3.6, server/etcdmain/etcd.go, `identifyDataDirOrDie`).
//!
//! ```text
//! kup-snapshot.db     -> kup-restored/member    with etcdutl, in the image of the member
//! member              -> member.kup-RUN         the old data, for the undo; only after the restore is complete
//! kup-restored/member -> member
//! ```

use async_trait::async_trait;
use dsl::value::Value;
use engine::problem::Failure;
use runtime::action::{Action, Check, Context, Progress};
use runtime::port::{Command, Output};

use crate::components::etcd::cluster::EtcdClient;
use crate::components::etcd::member::{self, EtcdFlags};
use crate::components::settings;
use crate::etcd::{read_snapshot, snapshot_tool, static_pods};
use crate::host::rancher::embedded_etcd;
use crate::host::{Host, background, failure, hash};
use crate::release::numbers;
use crate::verb::{Result, done, needs_with};
use crate::{args, document};

const MARK: &str = "/var/lib/kup/etcd-restored";
const LEASE_KEY: &str = "/registry/leases/kube-system/kup";
const WHAT: &str = "`etcdutl snapshot restore`";

pub(crate) struct EtcdRestore;

/// The settings of a member, from its manifest or its systemd unit.
#[derive(Clone, Debug, PartialEq, Eq)]
struct Peer {
    name: String,
    url: String,
    data: String,
    /// The image of its container; `None` for a systemd service.
    image: Option<String>,
}

#[async_trait]
impl Action for EtcdRestore {
    async fn check(&self, cx: &Context) -> Result<Check> {
        let host = Host::of(cx)?;
        embedded_etcd::refuse(&host)?;
        // All members get the same file, and it can have gigabytes. So a plan reads it only for the first one.
        let first = cx.inventory.nodes.values().find(|node| node.etcd);
        let mut origin = String::new();
        if first.is_none_or(|first| first.name == host.name) {
            origin = read_snapshot::check(cx).await?.describe(cx);
        }
        let path = args::path(cx, "from")?;
        if host.read(MARK).await?.is_some_and(|run| run.trim() == &*cx.run_id) {
            return Ok(done(format!("restored from {}", path.display())));
        }
        // Without the API, nothing else shows that the host has a member.
        let is_assumed = cx.inventory.cluster.is_empty();
        let own = Peer::of(&host).await.map_err(|failure| Failure { certain: is_assumed, ..failure })?;
        // Without a tool, the run must stop before it stops the control plane.
        own.tool(&host, cx).await?;
        Ok(needs_with("", origin, Value::Text(own.data)))
    }

    async fn start(&self, cx: &Context, _: &Value) -> Result<Progress> {
        let host = Host::of(cx)?;
        // After a crash of kup, the tool may still be running.
        if let Some(handle) = background::find(cx, &host).await? {
            return Ok(background::started(cx, &handle, &host, WHAT));
        }
        let peers = peers(cx).await?;
        let own = Peer::of(&host).await?;
        bring(cx, &host, &copy(&own.data)).await?;
        // Remove the incomplete data of an earlier attempt.
        host.change(&["rm", "-rf", &restored(&own.data)]).await?;
        let argv = own.restore(cx, &host, &peers).await?;
        background::start(cx, &host, &Command::change(argv), WHAT).await
    }

    async fn poll(&self, cx: &Context, handle: &Value) -> Result<Progress> {
        background::follow(cx, handle, WHAT, async |host, output| ended(cx, &host, output).await).await
    }

    async fn clean(&self, cx: &Context) {
        background::clean(cx).await;
    }

    async fn undo(&self, cx: &Context, before: &Value) -> Result<()> {
        let host = Host::of(cx)?;
        let Some(data) = before.as_text() else { return Ok(()) };
        static_pods::hold_stopped(&host, &["etcd"]).await?;
        let member = member(data);
        let aside = aside(cx, data);
        if host.exists(&aside).await? {
            if host.exists(&member).await? {
                // Keep the restored data, because the user may want to inspect it.
                host.change(&["mv", "-T", &member, &format!("{aside}-restored")]).await?;
            }
            host.change(&["mv", "-T", &aside, &member]).await?;
        }
        host.change(&["rm", "-rf", MARK, &restored(data), &copy(data)]).await
    }
}

/// Fails if a restore has reached only some members. If they started now, they would form two clusters.
pub(crate) async fn must_not_be_half_done(cx: &Context) -> Result<()> {
    let mut runs = Vec::new();
    let mut is_half_done = false;
    for node in cx.inventory.nodes.values().filter(|node| node.etcd) {
        let host = Host::named(cx, node);
        runs.push(host.read(MARK).await?);
        is_half_done |= host.exists(&restored(&Peer::of(&host).await?.data)).await?;
    }

    runs.dedup();
    if runs.len() == 1 && !is_half_done {
        return Ok(());
    }
    let hint = "finish the restore with std/etcd-restore, or roll back its run with `kup rollback`";
    Err(Failure::last("etcd stays stopped, because not all members have been restored").with_hint(hint))
}

/// Deletes kup's Lease if this run has restored the host's member. The Lease belongs to whichever run was active during the
/// snapshot, and would block the next one. This must happen before the first API server starts, so only the first member does it.
pub(super) async fn free_restored_lock(cx: &Context, host: &Host) -> Result<()> {
    let is_first =
        cx.inventory.nodes.values().find(|node| node.etcd).is_some_and(|node| node.name == host.name);
    if is_first && host.read(MARK).await?.is_some_and(|run| run.trim() == &*cx.run_id) {
        EtcdClient::on(host).await?.change("etcdctl", &["del", LEASE_KEY]).await?;
    }
    Ok(())
}

/// Puts the restored data into place when the tool has ended.
async fn ended(cx: &Context, host: &Host, output: Output) -> Result<Progress> {
    failure::expect_work(WHAT, &output)?;
    let Peer { data, image, .. } = Peer::of(host).await?;
    if image.is_none() && host.exists(&restored(&data)).await? {
        // The service may run as another user than root.
        let owner = format!("--reference={data}");
        host.change(&["chown", "-R", &owner, &restored(&data)]).await?;
    }
    exchange(cx, host, &data).await?;
    host.write_private(MARK, &format!("{}\n", cx.run_id)).await?;
    host.change(&["rm", "-rf", &restored(&data), &copy(&data)]).await?;
    Ok(Progress::Done(Value::Text(format!("the old data is in {}", aside(cx, &data)))))
}

/// Returns the folder with the data of a member.
fn member(data: &str) -> String {
    format!("{data}/member")
}

/// Returns the folder in which a run keeps the old data.
fn aside(cx: &Context, data: &str) -> String {
    format!("{data}/member.kup-{}", cx.run_id)
}

/// Returns the folder for the restored data. The tool requires an empty folder.
fn restored(data: &str) -> String {
    format!("{data}/kup-restored")
}

/// Returns the path of the snapshot on the node.
fn copy(data: &str) -> String {
    format!("{data}/kup-snapshot.db")
}

/// Renames the old data and moves the restored data into place. After a crash, it continues where it stopped.
async fn exchange(cx: &Context, host: &Host, data: &str) -> Result<()> {
    let new = member(&restored(data));
    let member = member(data);
    let aside = aside(cx, data);
    if !host.exists(&new).await? {
        return Ok(());
    }
    if host.exists(&member).await? {
        match host.exists(&aside).await? {
            // An earlier attempt has already saved the old data, so this is data that it restored.
            true => host.change(&["rm", "-rf", &member]).await?,
            false => host.change(&["mv", "-T", &member, &aside]).await?,
        }
    }
    host.change(&["mv", "-T", &new, &member]).await
}

/// Copies the snapshot to a node, unless the node already has it. Decrypts it first if necessary.
async fn bring(cx: &Context, host: &Host, file: &str) -> Result<()> {
    let content = read_snapshot::read(cx).await?;
    let hash = hash::of(&content);
    let there = host.run(Command::read(["sha256sum", file]).as_root()).await?;
    if there.ok() && there.stdout.starts_with(&hash) {
        return Ok(());
    }
    host.shell.write(file, &content, 0o600).await.map_err(|error| failure::shell(&error))?;
    let copied = host.ask(Command::read(["sha256sum", file]).as_root()).await?;
    let differs = || Failure::transient(format!("{file} on {} does not match the uploaded file", host.name));
    copied.starts_with(&hash).then_some(()).ok_or_else(differs)
}

/// Reads the settings of all members. Fails if a member or an apiserver is running, because it would write to the new cluster.
async fn peers(cx: &Context) -> Result<Vec<Peer>> {
    let mut peers = Vec::new();
    for node in cx.inventory.nodes.values().filter(|node| node.etcd) {
        let host = Host::named(cx, node);
        static_pods::hold_stopped(&host, &["kube-apiserver", "etcd"]).await?;
        peers.push(Peer::of(&host).await?);
    }
    Ok(peers)
}

impl Peer {
    async fn of(host: &Host) -> Result<Peer> {
        let peer = match static_pods::manifest(host, "etcd").await? {
            Some(text) => Peer::read(&text),
            None => {
                let unit = member::unit(&*host.shell).await.map_err(|error| failure::shell(&error))?;
                unit.and_then(|(_, given)| Peer::of_flags(&given))
            }
        };
        peer.ok_or_else(|| {
            Failure::last(format!(
                "cannot find the etcd member name in a manifest or systemd unit on {}",
                host.name
            ))
            .with_hint("check /etc/kubernetes/manifests/etcd.yaml and `systemctl cat etcd` on that node")
        })
    }

    /// Reads the settings of a process.
    fn of_flags(given: &EtcdFlags) -> Option<Peer> {
        Some(Peer {
            name: given.get("name")?.to_string(),
            url: given.get("initial-advertise-peer-urls")?.to_string(),
            data: given.get("data-dir")?.trim_end_matches('/').to_string(),
            image: None,
        })
    }

    /// Reads the settings from the manifest of a static pod.
    fn read(text: &str) -> Option<Peer> {
        let peer = Peer::of_flags(&EtcdFlags::of_manifest(text))?;
        let pod = document::object(text)?;
        let image = settings::container("etcd", &pod)["image"].as_str()?;
        // After an earlier restore, the folder on the node often has another path than in the container.
        let data = settings::etcd_data(text);
        (peer.data == data.inside).then(|| Peer {
            data: data.on_node,
            image: Some(image.to_string()),
            ..peer
        })
    }

    /// Returns the command that restores this member. It uses the tool in the member's image, or else the tool on the host.
    async fn restore(&self, cx: &Context, host: &Host, peers: &[Peer]) -> Result<Vec<String>> {
        let members: Vec<String> = peers.iter().map(|peer| format!("{}={}", peer.name, peer.url)).collect();
        let (mut argv, version) = self.tool(host, cx).await?;
        let file = copy(&self.data);
        let into = restored(&self.data);
        argv.extend(["snapshot", "restore", &file, "--data-dir", &into].map(str::to_string));
        argv.extend(["--name", &self.name, "--initial-advertise-peer-urls", &self.url].map(str::to_string));
        argv.extend(["--initial-cluster", &members.join(",")].map(str::to_string));
        argv.extend(["--initial-cluster-token", &format!("kup-{}", cx.run_id)].map(str::to_string));
        if bumps(&version) {
            // Controllers and kubelets remember revisions, so old revision numbers must not be used again.
            argv.extend(["--bump-revision", "1000000000", "--mark-compacted"].map(str::to_string));
        }
        Ok(argv)
    }

    /// Returns the command that starts the tool, and its version. `ctr` runs the tool in the member's image with access to
    /// the data folder. If the image is missing or has no tool, the host must have one, as for a systemd service.
    async fn tool(&self, host: &Host, cx: &Context) -> Result<(Vec<String>, String)> {
        let mut said = String::new();
        if let Some(image) = &self.image {
            let list = ["ctr", "-n", "k8s.io", "images", "ls", "-q", &format!("name=={image}")];
            let images = host.run(Command::read(list).as_root()).await?;
            if images.ok() && !images.stdout.trim().is_empty() {
                let mount = format!("type=bind,src={0},dst={0},options=rbind:rw", self.data);
                let id = format!("kup-restore-{}-{}", cx.run_id, cx.attempt);
                let run = ["ctr", "-n", "k8s.io", "run", "--rm", "--mount", &mount, image, &id];
                let version = image.rsplit(':').next().unwrap_or_default().to_string();
                let probe =
                    host.run(Command::read([&run[..], &["etcdutl", "version"]].concat()).as_root()).await?;
                if probe.ok() || snapshot_tool::is_in_etcdctl(&version) {
                    let tool = if probe.ok() { "etcdutl" } else { "etcdctl" };
                    return Ok((run.into_iter().chain([tool]).map(str::to_string).collect(), version));
                }
            }
            said = failure::said(&images);
        }
        for tool in ["etcdutl", "etcdctl"] {
            let own = host.run(Command::read([tool, "version"])).await?;
            let version =
                own.stdout.lines().next().and_then(|line| line.rsplit(' ').next()).unwrap_or_default();
            if own.ok() && (tool == "etcdutl" || snapshot_tool::is_in_etcdctl(version)) {
                return Ok((vec![tool.to_string()], version.to_string()));
            }
        }
        let image = self.image.as_ref().map(|image| format!(", and `ctr` found none in {image}"));
        let text = format!("{} has no tool to restore a snapshot{}", host.name, image.unwrap_or_default());
        let hint = "install etcdutl on that node, in the member's minor version: https://etcd.io/docs/latest/install/";
        Err(Failure::last(text).with_output(failure::tail(&said)).with_hint(hint).for_certain())
    }
}

/// Returns whether etcdutl can raise the revision: since 3.5.10, and in all releases of 3.6.
fn bumps(version: &str) -> bool {
    numbers(version).as_slice() >= [3, 5, 10].as_slice()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::fixture::{Fixture, perform};
    use crate::testing::snapshot;
    use engine::inventory::Node;
    use std::sync::Arc;

    const MANIFEST: &str = "spec:\n  containers:\n  - command:\n    - etcd\n    - --data-dir=/var/lib/etcd\n    - --initial-advertise-peer-urls=https://10.0.0.1:2380\n    - --name=n1\n    image: registry.k8s.io/etcd:3.5.24-0\n";
    const RESTORE: &str = "ctr -n k8s.io run --rm --mount type=bind,src=/var/lib/etcd,dst=/var/lib/etcd,options=rbind:rw registry.k8s.io/etcd:3.5.24-0 kup-restore-r1-1 etcdutl snapshot restore /var/lib/etcd/kup-snapshot.db --data-dir /var/lib/etcd/kup-restored --name n1 --initial-advertise-peer-urls https://10.0.0.1:2380 --initial-cluster n1=https://10.0.0.1:2380 --initial-cluster-token kup-r1 --bump-revision 1000000000 --mark-compacted";

    fn step(fixture: &Fixture) -> Context {
        let mut cx = fixture.step(&[("from", Value::Path("./s.db".into()))]);
        let mut inventory = (*cx.inventory).clone();
        inventory.nodes[0].etcd = true;
        cx.inventory = Arc::new(inventory);
        cx
    }

    fn node() -> Fixture {
        Fixture::default()
            .file("/etc/kubernetes/kup-stopped/etcd.yaml", MANIFEST)
            .bytes("/playbooks/s.db", &snapshot())
            .says("sha256sum /var/lib/etcd/kup-snapshot.db", &format!("{}  x\n", hash::of(snapshot())))
            .says("ls -A /etc/kubernetes/manifests", "")
            .says("crictl ps --name ^kube-apiserver$ --label io.kubernetes.pod.namespace=kube-system -q", "")
            .says("test -e /var/lib/etcd/kup-restored/member", "")
            .says("test -e /var/lib/etcd/member", "")
            .says("mv -T /var/lib/etcd/member /var/lib/etcd/member.kup-r1", "")
            .says("mv -T /var/lib/etcd/kup-restored/member /var/lib/etcd/member", "")
            .says(
                "ctr -n k8s.io images ls -q name==registry.k8s.io/etcd:3.5.24-0",
                "registry.k8s.io/etcd:3.5.24-0\n",
            )
            .says(&format!("{} version", RESTORE.split(" snapshot restore").next().unwrap()), "")
    }

    #[tokio::test]
    async fn restores_with_the_tool_in_the_image_and_keeps_the_old_data() {
        let fixture =
            node().says("crictl ps --name ^etcd$ --label io.kubernetes.pod.namespace=kube-system -q", "");
        let cx = step(&fixture);
        let show = "systemctl show kup-r1-a2906e1d50-1.service -p LoadState,ActiveState,SubState,Result,ExecMainCode,ExecMainStatus";
        let fixture = fixture.says(show, "LoadState=not-found\n").says(
            show,
            "LoadState=loaded\nActiveState=active\nSubState=exited\nResult=success\nExecMainCode=1\nExecMainStatus=0\n",
        );
        let said = perform(&EtcdRestore, &cx).await.unwrap();
        assert_eq!(said.as_text(), Some("the old data is in /var/lib/etcd/member.kup-r1"));
        let sent = fixture.sent();
        assert!(sent.contains(RESTORE), "{sent}");
        let at = |what: &str| sent.find(what).unwrap_or_else(|| panic!("{what}\n{sent}"));
        assert!(at("systemd-run") < at("mv -T /var/lib/etcd/member /var/lib/etcd/member.kup-r1"), "{sent}");
        let put = "mv -T /var/lib/etcd/kup-restored/member /var/lib/etcd/member";
        assert!(at("member.kup-r1") < at(put), "{sent}");
        assert_eq!(fixture.content(MARK).as_deref(), Some("r1\n"));
        assert!(matches!(EtcdRestore.check(&cx).await, Ok(Check::Done(_))));
    }

    #[tokio::test]
    async fn fails_while_a_member_or_an_apiserver_runs() {
        let fixture = node()
            .says("crictl ps --name ^etcd$ --label io.kubernetes.pod.namespace=kube-system -q", "abc\n");
        let cx = step(&fixture);
        let fixture = fixture.says("systemctl show kup-r1-a2906e1d50-1.service -p LoadState,ActiveState,SubState,Result,ExecMainCode,ExecMainStatus", "LoadState=not-found\n");
        let failure = perform(&EtcdRestore, &cx).await.unwrap_err();
        assert_eq!(failure.message, "etcd is still running on n1");
        assert!(!fixture.sent().contains("mv "));
    }

    #[tokio::test]
    async fn a_plan_needs_the_snapshot_and_reads_it_only_for_the_first_member() {
        let fixture = Fixture::default().file("/etc/kubernetes/kup-stopped/etcd.yaml", MANIFEST);
        let fixture = fixture.says("etcdutl version", "etcdutl version: 3.5.24\n");
        let mut cx = step(&fixture);
        let failure = EtcdRestore.check(&cx).await.unwrap_err();
        assert_eq!(failure.message, "snapshot /playbooks/s.db does not exist on this machine");
        assert!(failure.certain, "the plan must be blocked");
        let mut inventory = (*cx.inventory).clone();
        let first = inventory.nodes[0].clone();
        inventory.nodes.shift_insert(0, "n0".into(), Node { name: "n0".into(), ..first });
        cx.inventory = Arc::new(inventory);
        assert!(matches!(EtcdRestore.check(&cx).await, Ok(Check::Needs { .. })));
    }

    #[test]
    fn raises_revisions_if_the_tool_can() {
        for (image, can) in [("3.5.9-0", false), ("3.5.10-0", true), ("3.6.5-0", true), ("v3.7.0", true)] {
            assert_eq!(bumps(image), can, "{image}");
        }
    }

    #[test]
    fn restores_into_the_folder_that_the_container_mounts() {
        let mount = "    volumeMounts: [{ name: d, mountPath: /var/lib/etcd }]\n  volumes: [{ name: d, hostPath: { path: /new } }]\n";
        assert_eq!(Peer::read(&format!("{MANIFEST}{mount}")).unwrap().data, "/new");
    }
}
