//! The files that a command `keeps`, and `restore kept files`, which is its undo.
//!
//! A list on the host names the files that did not exist. kup writes it after the copies and before the command, and removes it
//! after the restore. So a further attempt never keeps what an earlier one has changed.

use crate::commands::file::File;
use crate::host::{FOLDER, hash};
use crate::verb::*;

/// Fails if kup cannot keep one of the files of a command.
pub(super) async fn check(cx: &Context) -> Result<()> {
    for path in paths(cx, "keeps")? {
        File::at(cx, &path)?.attributes().await?;
    }
    Ok(())
}

/// Keeps the files of a command that is about to start.
pub(super) async fn keep(cx: &Context, host: &Host) -> Result<()> {
    let paths = paths(cx, "keeps")?;
    if paths.is_empty() || host.read(&list(cx, host)).await?.is_some() {
        return Ok(());
    }

    let mut missing = String::new();
    for path in &paths {
        let file = File::at(cx, path)?;
        if file.attributes().await?.is_some() {
            file.keep(&version(cx)).await?;
        } else {
            missing += &format!("{path}\n");
        }
    }

    if !host.is_local() {
        host.make_folder(FOLDER).await?;
    }
    host.write(&list(cx, host), &missing, 0o600).await
}

pub(super) struct RestoreKeptFiles;

#[async_trait]
impl Action for RestoreKeptFiles {
    async fn check(&self, cx: &Context) -> Result<Check> {
        let host = Host::of(cx)?;
        let is_kept = host.read(&list(cx, &host)).await?.is_some();
        Ok(if is_kept {
            needs("", "")
        } else {
            done("the command has not started, or its files are restored")
        })
    }

    async fn start(&self, cx: &Context, _: &Value) -> Result<Progress> {
        let host = Host::of(cx)?;
        let missing = host.read(&list(cx, &host)).await?.unwrap_or_default();
        let paths = paths(cx, "paths")?;

        // The copies stay until the end, so that a missing one always means a loss.
        for path in &paths {
            let file = File::at(cx, path)?;
            let kept = file.part(&version(cx));
            if missing.lines().any(|line| line == path) {
                file.change(["rm", "-f", path]).await?;
            } else if file.is("-e", &kept).await? {
                let part = file.part("new");
                file.change(["cp", "-a", &kept, &part]).await?;
                file.put(&part).await?;
            } else {
                let hint = format!("this was {path} before the run: restore it yourself");
                return Err(Failure::last(format!("{} no longer has {kept}", host.name)).with_hint(hint));
            }
        }

        let mut remove = vec!["rm".to_string(), "-f".to_string(), list(cx, &host)];
        for path in &paths {
            remove.push(File::at(cx, path)?.part(&version(cx)));
        }
        host.ask(Command { root: !host.is_local(), ..Command::change(remove) }).await?;
        Ok(Progress::Done(Value::None))
    }
}

/// Returns the paths in an argument. A run of an older version of kup has no such argument.
fn paths(cx: &Context, name: &str) -> Result<Vec<String>> {
    if cx.args.contains_key(name) { args::words(cx, name) } else { Ok(Vec::new()) }
}

/// Returns a name that a command and its undo share, in each round.
fn version(cx: &Context) -> String {
    let step = cx.key.split("/undo/").next().and_then(|key| key.split("/again/").next()).unwrap_or_default();
    format!("{}-{}", cx.run_id, &hash::of(step)[..10])
}

fn list(cx: &Context, host: &Host) -> String {
    let name = format!("{}.kept", version(cx));
    // On the local machine, kup may run without root.
    if host.is_local() { format!("/var/tmp/kup-{name}") } else { format!("{FOLDER}/{name}") }
}
