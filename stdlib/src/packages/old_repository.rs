//! Keeps the old repository file of a node for an undo. The journal has its `path` and its `content`. If it may have a login,
//! it stays on the node instead, and the journal has the path of this `copy` and the old `minors`.

use dsl::value::{Minor, Value};
use engine::problem::Failure;
use runtime::action::Context;

use super::PackageProject;
use super::repository::RepositoryFile;
use crate::host::{FOLDER, Host, hash};
use crate::verb::{Result, text_fields};

/// Returns the state for the journal.
pub(crate) fn state(cx: &Context, file: RepositoryFile) -> Value {
    if !file.has_login() {
        return text_fields([("path", file.path), ("content", file.content)]);
    }
    let copy = format!("{FOLDER}/repository-{}-{:.12}", cx.run_id, hash::of(cx.key.as_bytes()));
    text_fields([("minors", minors(&file)), ("path", file.path), ("copy", copy)])
}

/// Returns the minor releases of a file as a text.
pub(crate) fn minors(file: &RepositoryFile) -> String {
    file.minors().iter().map(Minor::to_string).collect::<Vec<_>>().join(", ")
}

/// Makes the copy if the state needs one, and returns the old file. `is_new` recognizes the work of an earlier attempt.
pub(crate) async fn keep(
    host: &Host,
    project: PackageProject,
    state: &Value,
    is_new: impl Fn(&RepositoryFile) -> bool,
) -> Result<RepositoryFile> {
    if let Ok(copy) = field(state, "copy") {
        let now = current(host, project, state).await?;
        if !is_new(&now) || host.read(copy).await?.is_none() {
            host.write_private(copy, &now.content).await?;
        }
    }
    read(host, project, state).await
}

/// Returns the old file.
pub(crate) async fn read(host: &Host, project: PackageProject, state: &Value) -> Result<RepositoryFile> {
    let path = field(state, "path")?.to_string();
    let Ok(copy) = field(state, "copy") else {
        return Ok(RepositoryFile { project, path, content: field(state, "content")?.to_string() });
    };
    if let Some(content) = host.read(copy).await? {
        return Ok(RepositoryFile { project, path, content });
    }
    // The step can have stopped before it made the copy.
    let now = current(host, project, state).await?;
    let old = field(state, "minors")?;
    if minors(&now) == old {
        return Ok(now);
    }
    Err(Failure::last(format!("{} no longer has {copy}, the backup of its old repository file", host.name))
        .with_hint(format!("manually change the URL in {path} to {old}")))
}

async fn current(host: &Host, project: PackageProject, state: &Value) -> Result<RepositoryFile> {
    let path = field(state, "path")?.to_string();
    let content =
        host.read(&path).await?.ok_or_else(|| Failure::last(format!("{} has no {path}", host.name)))?;
    Ok(RepositoryFile { project, path, content })
}

fn field<'v>(state: &'v Value, name: &str) -> Result<&'v str> {
    let text = state.get(name).and_then(Value::as_text);
    text.ok_or_else(|| Failure::last("the journal does not record the old repository file"))
}
