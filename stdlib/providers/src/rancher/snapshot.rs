//! `k3s snapshot` and `rke2 snapshot`: save the embedded etcd with the server's own command, or the SQLite of k3s. They copy the
//! backup to the local machine, and compare the hashes. The server's token is also copied, because a restore needs it.

use async_trait::async_trait;
use dsl::value::Value;
use engine::problem::Failure;
use runtime::action::{Action, Check, Context, Progress};
use runtime::port::Command;
use runtime::step_warnings::warn_in_step;
use stdlib::args::{RancherSnapshotArgs, VerbArgs};
use stdlib::etcd::destination::{CopiedSnapshot, SnapshotDestination, is_copied};
use stdlib::etcd::sqlite;
use stdlib::host::Host;
use stdlib::host::rancher::layout::RancherLayout;
use stdlib::host::rancher::{K3S, RancherDistribution};
use stdlib::verb::{Result, done, needs, record};

/// Implements `k3s snapshot` and `rke2 snapshot`.
pub(crate) struct RancherSnapshot(pub(crate) &'static RancherDistribution);

#[async_trait]
impl Action for RancherSnapshot {
    async fn check(&self, cx: &Context) -> Result<Check> {
        let path = destination(cx)?.path();
        if is_copied(&Host::here(cx), &path).await? {
            return Ok(done(format!("{path} is verified")));
        }

        let host = Host::of(cx)?;
        let token = RancherLayout::read(self.0, &host).await?.token();
        if !host.exists(&token).await? {
            let unit = self.0.unit(&host);
            return Err(Failure::last(format!(
                "{} has no {token}, so kup cannot find the data directory",
                host.name
            ))
            .with_hint(format!(
                "set `data-dir` in the unit {unit} or its configuration files, where kup looks for it"
            )));
        }
        Ok(needs("", path))
    }

    async fn start(&self, cx: &Context, _: &Value) -> Result<Progress> {
        let host = Host::of(cx)?;
        let layout = RancherLayout::read(self.0, &host).await?;
        let into = destination(cx)?;

        // The token comes first, because the hash of the datastore marks the backup as complete.
        into.fetch(cx, &host, &layout.token(), "token").await?;
        let has_etcd = cx.node.as_ref().is_some_and(|node| node.etcd);
        let copied = match &layout.sqlite {
            Some(database) if *self.0 == K3S && !has_etcd => sqlite::save(cx, &host, database, &into).await?,
            _ => self.save_etcd(cx, &host, &layout, &into).await?,
        };
        Ok(Progress::Done(record([
            ("path", Value::Text(copied.path)),
            ("sha256", Value::Text(copied.sha256)),
            ("size", Value::Size(copied.size)),
        ])))
    }
}

impl RancherSnapshot {
    async fn save_etcd(
        &self,
        cx: &Context,
        host: &Host,
        layout: &RancherLayout,
        into: &SnapshotDestination,
    ) -> Result<CopiedSnapshot> {
        let base = format!("kup-{}", cx.run_id);
        let binary = self.0.binary(host).await?;
        let mut command = vec![binary.as_str(), "etcd-snapshot", "save", "--name", &base];
        command.extend(layout.flags.iter().map(String::as_str));
        host.change(&command).await?;

        let file = newest(host, &layout.snapshots, &base).await?;
        let copied = into.copy(cx, host, &file, None).await;
        // Delete the snapshot on the server, because only the local copy is needed.
        if let Err(failure) = host.change(&["rm", "-f", &file]).await {
            warn_in_step(format!("the etcd snapshot {file} may remain on {}: {failure}", host.name));
        }
        copied
    }
}

fn destination(cx: &Context) -> Result<SnapshotDestination> {
    let RancherSnapshotArgs { into, encrypt_to } = RancherSnapshotArgs::of(cx)?;
    SnapshotDestination::of(cx, &into, &encrypt_to)
}

/// Finds the saved file. The server adds the node's name and the time to the file name, and `.zip` if it is compressed.
async fn newest(host: &Host, folder: &str, base: &str) -> Result<String> {
    let listed = host.ask(Command::read(["ls", "-A", folder]).as_root()).await?;
    // All times in the names have the same number of digits, so the last name is the newest one.
    let newest = listed.lines().filter(|name| name.starts_with(base)).max();
    let text = format!("snapshot {base} not found in {folder} on {}", host.name);
    let hint = "set `etcd-snapshot-dir` and `data-dir` in the unit or its configuration files, where kup looks for them";
    newest.map(|name| format!("{folder}/{name}")).ok_or_else(|| Failure::last(text).with_hint(hint))
}

#[cfg(test)]
mod tests {
    use super::*;
    use fixtures::fixture::{Fixture, perform};
    use stdlib::host::rancher::RKE2;

    const HASH: &str = "e3b0c44298fc1c149afbf4c8996fb92427ae41e4649b934ca495991b7852b855";
    const FOLDER: &str = "/var/lib/rancher/rke2/server/db/snapshots";

    #[tokio::test]
    async fn copies_the_newest_snapshot_and_the_token() {
        let file = format!("{FOLDER}/kup-r1-n1-1800000009");
        let copy = "/playbooks/snapshots/c0ffee-r1-n1-workers-n1-step.db";
        let fixture = Fixture::default()
            .says(
                "systemctl show rke2-agent -p ExecStart",
                "ExecStart={ path=/usr/bin/rke2 ; argv[]=/usr/bin/rke2 server ; }\n",
            )
            .says("/usr/bin/rke2 etcd-snapshot save --name kup-r1", "")
            .says(
                &format!("ls -A {FOLDER}"),
                "kup-r1-n1-1800000001\nkup-r1-n1-1800000009\netcd-snapshot-n1-1900000000\n",
            )
            .says(&format!("sha256sum {file}"), &format!("{HASH}  x\n"))
            .says(&format!("sha256sum {copy}"), &format!("{HASH}  x\n"))
            .says("test -e /var/lib/rancher/rke2/server/token", "")
            .says("sha256sum /var/lib/rancher/rke2/server/token", &format!("{HASH}  x\n"))
            .says(&format!("sha256sum {}", copy.replace(".db", ".token")), &format!("{HASH}  x\n"))
            .file(&file, "snapshot")
            .file("/var/lib/rancher/rke2/server/token", "K10::server:x\n");
        let cx = fixture
            .step(&[("into", Value::Path("./snapshots".into())), ("encrypt_to", Value::List(Vec::new()))]);
        let snapshot = RancherSnapshot(&RKE2);
        let said = perform(&snapshot, &cx).await.unwrap();
        assert_eq!(said.get("sha256").and_then(Value::as_text), Some(HASH));
        assert_eq!(
            fixture.content("/playbooks/snapshots/c0ffee-r1-n1-workers-n1-step.token").unwrap(),
            "K10::server:x\n"
        );
        assert!(fixture.sent().contains(&format!("rm -f {file}\n")));
        assert!(matches!(snapshot.check(&cx).await, Ok(Check::Done(_))));
    }
}
