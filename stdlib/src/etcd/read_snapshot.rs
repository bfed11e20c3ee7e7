//! `read etcd snapshot`: reads a snapshot on the local machine, and fails if it cannot be restored. `etcd restore` reads
//! it in the same way.
//!
//! A snapshot ends with the SHA-256 hash of its database. The restore tool refuses a file without this hash, but the
//! control plane has stopped by then. `etcdutl snapshot status` ignores the hash, and accepts damaged files. So kup
//! compares it itself (etcd v3.6, etcdutl/snapshot/v3_snapshot.go, `copyAndVerifyDB` and `Status`).

use async_trait::async_trait;
use dsl::value::Value;
use engine::hash::Sha256;
use engine::problem::Failure;
use runtime::action::{Action, Check, Context, Progress};

use crate::args;
use crate::etcd::encrypt::{self, ENDING};
use crate::etcd::origin::{SnapshotOrigin, SnapshotOwnership};
use crate::host::{Host, failure, hash};
use crate::verb::{Result, needs};

/// The length of the hash at the end of a snapshot.
const HASH: usize = 32;

/// A database consists of whole blocks of this size. So the restore tool knows from the size of a file whether it ends with a
/// hash (`hasChecksum`).
const BLOCK: usize = 512;

/// The commands that find another snapshot.
const OTHERS: &str = "`kup runs` lists your runs, and `kup show RUN` prints the path of a run's snapshot";

pub(crate) struct ReadEtcdSnapshot;

#[async_trait]
impl Action for ReadEtcdSnapshot {
    async fn check(&self, _: &Context) -> Result<Check> {
        Ok(needs("", ""))
    }

    async fn start(&self, cx: &Context, _: &Value) -> Result<Progress> {
        let snapshot = origin_of(cx, &read(cx).await?).await?;
        // The plan has judged the origin, unless only the key reveals it.
        if check(cx).await? != snapshot
            && target(cx)
                .await?
                .is_some_and(|cluster| snapshot.ownership(&cluster) == SnapshotOwnership::Foreign)
        {
            let finding = snapshot.foreign(cx);
            if !cx.accepted.contains(&finding.name()) {
                return Err(Failure::of(vec![finding]));
            }
        }
        Ok(Progress::Done(Value::Text(format!("can be restored: {}", snapshot.describe(cx)))))
    }
}

/// Describes the cluster that a run restores. Returns `None` if it has no etcd member.
pub(super) async fn target(cx: &Context) -> Result<Option<SnapshotOrigin>> {
    let Some(member) = cx.inventory.nodes.values().find(|node| node.etcd) else { return Ok(None) };
    SnapshotOrigin::of_cluster(cx, &Host::named(cx, member), "").await.map(Some)
}

async fn origin_of(cx: &Context, content: &[u8]) -> Result<SnapshotOrigin> {
    let path = args::path(cx, "from")?;
    let recorded = SnapshotOrigin::beside(&Host::here(cx), &path.display().to_string()).await?;
    let name = path.file_name().unwrap_or_default().to_string_lossy();
    Ok(recorded.unwrap_or_else(|| SnapshotOrigin::in_data(&name, content)))
}

/// Reads the snapshot in the argument `from`, and decrypts it if necessary.
pub(super) async fn read(cx: &Context) -> Result<Vec<u8>> {
    let (path, mut content) = stored(cx).await?;
    if encrypt::is_encrypted(&content) {
        let keys = args::secret(cx, "key").await?.ok_or_else(|| no_key(&path))?;
        content = encrypt::decrypt(&content, &keys).map_err(|why| {
            Failure::last(format!("`key` cannot decrypt {path} on this machine: {why}")).with_hint(format!(
                "use a private key that matches one of its public keys, or another snapshot: {OTHERS}"
            ))
        })?;
        expect_hash(&path, &content)?;
    }
    Ok(content)
}

/// Checks the same snapshot and returns its origin. It does not decrypt it, because a plan cannot read the key.
pub(super) async fn check(cx: &Context) -> Result<SnapshotOrigin> {
    let (path, content) = stored(cx).await?;
    let has_key = matches!(cx.args.get("key"), Some(Value::Secret(_)));
    if encrypt::is_encrypted(&content) && !has_key {
        return Err(no_key(&path));
    }
    origin_of(cx, &content).await
}

/// Returns the path and the content of the file. Fails if it has changed since `etcd snapshot` saved its hash in a
/// separate file.
async fn stored(cx: &Context) -> Result<(String, Vec<u8>)> {
    let path = args::path(cx, "from").map_err(Failure::for_certain)?.display().to_string();
    let here = Host::here(cx);
    let content = here.shell.read(&path).await;
    let content = content.map_err(|error| failure::shell(&error).with_hint(OTHERS).for_certain())?;
    let content =
        content.ok_or_else(|| unusable(format!("snapshot {path} does not exist on this machine")))?;
    let has_changed = |line: String| hash::in_line(&line) != hash::of(&content);
    if here.read(&format!("{path}.sha256")).await?.is_some_and(has_changed) {
        return Err(unusable(format!(
            "{path} on this machine has changed since it was saved: its checksum does not match {path}.sha256"
        )));
    }
    if !encrypt::is_encrypted(&content)
        && let Err(refused) = expect_hash(&path, &content)
    {
        let has_no_hash = !content.is_empty() && content.len().is_multiple_of(BLOCK);
        return Err(if has_no_hash { refused.with_hint(add_hash(&path)) } else { refused });
    }
    Ok((path, content))
}

/// Returns the hint for a file without a hash. It can be a copy of a member's database, which the restore tool accepts only
/// with `--skip-hash-check`. The command checks the copy before it adds the hash, because it can be damaged.
fn add_hash(path: &str) -> String {
    format!(
        "{OTHERS}. If this is a copy of an etcd member's member/snap/db file, convert it and use \
         {path}.snapshot: `etcdutl snapshot status {path} && (cat {path}; openssl dgst -sha256 -binary \
         {path}) > {path}.snapshot`"
    )
}

/// Fails if a snapshot does not end with the hash of its database.
fn expect_hash(path: &str, content: &[u8]) -> Result<()> {
    let (database, hash) = content.split_at(content.len().saturating_sub(HASH));
    let has_hash = content.len() % BLOCK == HASH;
    let cause = match content {
        [] => "it is empty",
        _ if has_hash && Sha256::digest(database)[..] == *hash => return Ok(()),
        _ => "its integrity hash is missing or wrong, so it is truncated, corrupt or not a snapshot",
    };
    Err(unusable(format!("{path} on this machine cannot be restored: {cause}")))
}

/// Returns the failure for a file that no step can repair.
fn unusable(message: String) -> Failure {
    Failure::last(message).with_hint(OTHERS).for_certain()
}

/// Returns the failure for an encrypted snapshot without a key.
fn no_key(path: &str) -> Failure {
    let plain = path.strip_suffix(ENDING).map_or_else(|| format!("{path}.db"), str::to_string);
    let hint = format!(
        "pass the private key (for std/etcd-restore: `--set 'key=file(key.txt)'`), or decrypt it \
         yourself: age --decrypt -i key.txt -o {plain} {path}"
    );
    Failure::last(format!("{path} on this machine is encrypted")).with_hint(hint).for_certain()
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use age::secrecy::ExposeSecret;
    use age::x25519::Identity;
    use dsl::value::Secret;
    use runtime::secret::{SecretSource, Secrets};

    use super::*;
    use crate::testing::fixture::{Fixture, perform};
    use crate::testing::snapshot;

    /// Returns a step for this file. `None` means that there is no file.
    fn step(content: Option<&[u8]>) -> Context {
        let fixture = Fixture::default();
        let fixture = match content {
            Some(content) => fixture.bytes("/playbooks/s.db", content),
            None => fixture,
        };
        fixture.step(&[("from", Value::Path("./s.db".into()))])
    }

    #[tokio::test]
    async fn refuses_the_files_that_the_restore_tool_refuses() {
        let good = snapshot();
        perform(&ReadEtcdSnapshot, &step(Some(&good))).await.unwrap();
        let mut damaged = good.clone();
        damaged[100] ^= 1;
        let two_hashes = [&good[..], &Sha256::digest(&good)[..]].concat();
        let cause =
            "/playbooks/s.db on this machine cannot be restored: its integrity hash is missing or wrong";
        for (content, message) in [
            (None, "snapshot /playbooks/s.db does not exist on this machine"),
            (Some(&b""[..]), "/playbooks/s.db on this machine cannot be restored: it is empty"),
            (Some(&good[..4096]), cause),
            (Some(&good[..2048]), cause),
            (Some(&damaged[..]), cause),
            (Some(&two_hashes[..]), cause),
            (Some(&b"kind: Pod\n"[..]), cause),
        ] {
            let cx = step(content);
            let failure = perform(&ReadEtcdSnapshot, &cx).await.unwrap_err();
            assert!(failure.message.starts_with(message), "{failure:?}");
            assert!(failure.hint.starts_with("`kup runs`"), "{failure:?}");
            assert!(check(&cx).await.unwrap_err().certain, "the plan must be blocked: {failure:?}");
        }
    }

    #[tokio::test]
    async fn suggests_how_to_add_the_hash_to_a_copied_database() {
        let hint = async |content: &[u8]| check(&step(Some(content))).await.unwrap_err().hint;
        let command = "`etcdutl snapshot status /playbooks/s.db && (cat /playbooks/s.db; \
                       openssl dgst -sha256 -binary /playbooks/s.db) > /playbooks/s.db.snapshot`";
        let copy = hint(&snapshot()[..4096]).await;
        assert!(copy.ends_with(command), "{copy}");
        assert_eq!(hint(b"kind: Pod\n").await, OTHERS);
        assert_eq!(hint(b"").await, OTHERS);
    }

    #[tokio::test]
    async fn refuses_a_file_that_has_changed_since_it_was_saved() {
        let fixture = Fixture::default()
            .bytes("/playbooks/s.db", &snapshot())
            .file("/playbooks/s.db.sha256", &format!("{}  s.db\n", "0".repeat(64)));
        let failure = check(&fixture.step(&[("from", Value::Path("./s.db".into()))])).await.unwrap_err();
        assert!(failure.message.contains("has changed since it was saved"), "{failure:?}");
    }

    struct Key(String);

    #[async_trait]
    impl SecretSource for Key {
        async fn read(&self, _: &Secret) -> Result<String, String> {
            Ok(self.0.clone())
        }
    }

    #[tokio::test]
    async fn decrypts_a_snapshot_with_its_key() {
        #[expect(deprecated, reason = "users have X25519 keys")]
        let [own, other] = [Identity::generate(), Identity::generate()];
        let seal = |content: &[u8]| age::encrypt(&own.to_public(), content).unwrap();
        let sealed = seal(&snapshot());
        let with_key = |content: &[u8], key: &Identity| {
            let fixture = Fixture::default().bytes("/playbooks/s.db.age", content);
            let from = ("from", Value::Path("./s.db.age".into()));
            let mut cx = fixture.step(&[from, ("key", Value::Secret(Secret::File("key.txt".into())))]);
            cx.secrets = Arc::new(Secrets::new(Arc::new(Key(key.to_string().expose_secret().to_string()))));
            cx
        };
        assert_eq!(read(&with_key(&sealed, &own)).await.unwrap(), snapshot());
        let wrong = read(&with_key(&sealed, &other)).await.unwrap_err();
        assert!(wrong.message.starts_with("`key` cannot decrypt /playbooks/s.db.age on this machine"));
        assert!(read(&with_key(&sealed[..sealed.len() - 1], &own)).await.is_err(), "it is truncated");
        let damaged = read(&with_key(&seal(b"kind: Pod\n"), &own)).await.unwrap_err();
        assert!(damaged.message.contains("integrity hash is missing or wrong"), "{damaged:?}");
        // A plan cannot read the key, but it notices that there is none.
        let mut cx = with_key(&sealed, &own);
        cx.secrets = Arc::new(Secrets::closed());
        check(&cx).await.unwrap();
        Arc::make_mut(&mut cx.args).shift_remove("key");
        let failure = check(&cx).await.unwrap_err();
        assert_eq!(failure.message, "/playbooks/s.db.age on this machine is encrypted");
        assert!(failure.certain);
        assert!(
            failure.hint.ends_with("age --decrypt -i key.txt -o /playbooks/s.db /playbooks/s.db.age"),
            "{}",
            failure.hint
        );
    }
}
