//! `k3s snapshot` and `rke2 snapshot`: save the embedded etcd with the server's own command, copy the snapshot to the local
//! machine, and compare the hashes. The server's token is also copied, because a snapshot cannot be restored without it.

use stdlib::etcd::snapshot::{copy, is_copied, target};
use stdlib::host::rancher::Distribution;
use stdlib::verb::*;

/// Implements `k3s snapshot` and `rke2 snapshot`.
pub(crate) struct Snapshot(pub(crate) &'static Distribution);

#[async_trait]
impl Action for Snapshot {
    async fn check(&self, cx: &Context) -> Result<Check> {
        let path = target(cx)?.display().to_string();
        if is_copied(&Host::here(cx), &path).await? {
            return Ok(done(format!("{path} is verified")));
        }
        Ok(needs("", path))
    }

    async fn start(&self, cx: &Context, _: &Value) -> Result<Progress> {
        let host = Host::of(cx)?;
        let folder = format!("/var/lib/rancher/{}/server", self.0.name);
        let base = format!("kup-{}", cx.run_id);
        host.change(&[&self.0.binary(&host).await?, "etcd-snapshot", "save", "--name", &base]).await?;
        let file = newest(&host, &format!("{folder}/db/snapshots"), &base).await?;
        let copied = copy(cx, &host, &file, None).await;
        // Delete the snapshot on the server, because only the local copy is needed.
        if let Err(failure) = host.run(Command::change(["rm", "-f", &file])).await {
            tracing::warn!(host = host.name, file, failure.message, "a snapshot is left on the server");
        }
        let copied = copied?;
        let token = target(cx)?.with_extension("token");
        let fetched = host.shell.fetch(&format!("{folder}/token"), &token, None).await;
        fetched.map_err(|error| failure::shell(&error))?;
        Ok(Progress::Done(record([
            ("path", Value::Text(copied.path)),
            ("sha256", Value::Text(copied.sha256)),
            ("size", Value::Size(copied.size)),
        ])))
    }
}

/// Finds the saved file. The server adds the node's name and the time to the file name, and `.zip` if it is compressed.
async fn newest(host: &Host, folder: &str, base: &str) -> Result<String> {
    let listed = host.ask(Command::read(["ls", "-A", folder]).as_root()).await?;
    // All times in the names have the same number of digits, so the last name is the newest one.
    let newest = listed.lines().filter(|name| name.starts_with(base)).max();
    let text = format!("no snapshot {base} is in {folder} of {}", host.name);
    let hint =
        "if `etcd-snapshot-dir` or `data-dir` names another folder, save and copy the snapshot yourself";
    newest.map(|name| format!("{folder}/{name}")).ok_or_else(|| Failure::last(text).with_hint(hint))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::fixture::{Fixture, perform};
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
            .file(&file, "snapshot")
            .file("/var/lib/rancher/rke2/server/token", "K10::server:x\n");
        let cx = fixture.step(&[("into", Value::Path("./snapshots".into()))]);
        let snapshot = Snapshot(&RKE2);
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
