//! Reads the arguments of a step as Rust types. The checker has already verified the types, so a
//! wrong type is a bug in kup. It still only fails the step, and does not crash the run.
//!
//! A verb may read its own arguments by name with the functions here. If other code needs them too, they are a struct in `verbs.rs`.

mod typed;
pub(crate) mod verbs;

use std::path::PathBuf;
use std::time::Duration;

use dsl::value::{Minor, Value, Version};
use engine::local_path;
use engine::problem::Failure;
use runtime::action::Context;

use crate::verb::Result;

pub use self::typed::{ArgsStruct, VerbArgs, verify};
pub(crate) use self::verbs::WaitRolloutArgs;
pub use self::verbs::{
    ARGS_STRUCTS, DrainArgs, EksNodeGroupArgs, EmulationArgs, EnsurePackagesArgs, EtcdSnapshotArgs,
    EvictionPermission, Force, HealthScope, HelmUpgradeArgs, InstallRuntimeArgs, K3sArgs, KubeadmApplyArgs,
    KubeadmUpgradeArgs, KubeletRestartArgs, LeaveServiceArgs, NodeGroupArgs, OsUpgradeArgs,
    OverwriteEditsArgs, RancherSnapshotArgs, RebootArgs, RestartComponentArgs, SoakArgs, TryNewNodeArgs,
    TryNodeArgs, UpgradeRange, VersionSkewArgs, WaitHealthyArgs, snapshot_directory,
};

fn wrong(name: &str, wanted: &str) -> Failure {
    Failure::last(format!("the argument `{name}` is not {wanted}"))
}

/// Returns an argument that is a version.
pub fn version(cx: &Context, name: &str) -> Result<Version> {
    match cx.args.get(name) {
        Some(Value::Version(version)) => Ok(version.clone()),
        _ => Err(wrong(name, "a version")),
    }
}

/// Returns an argument that is a list of versions. It is empty if the step does not have the argument.
pub(crate) fn versions(cx: &Context, name: &str) -> Vec<Version> {
    let items = match cx.args.get(name) {
        Some(Value::List(items)) => &items[..],
        Some(one) => std::slice::from_ref(one),
        None => &[],
    };

    let mut versions = Vec::new();
    for item in items {
        if let Value::Version(version) = item {
            versions.push(version.clone());
        }
    }
    versions
}

/// Returns an argument that is a minor release. For a version, this is its minor release.
pub fn minor(cx: &Context, name: &str) -> Result<Minor> {
    match cx.args.get(name) {
        Some(Value::Minor(minor)) => Ok(*minor),
        Some(Value::Version(version)) => Ok(version.minor()),
        _ => Err(wrong(name, "a minor version")),
    }
}

/// Returns an argument that is a duration.
pub fn duration(cx: &Context, name: &str) -> Result<Duration> {
    match cx.args.get(name) {
        Some(Value::Duration(millis)) => Ok(Duration::from_millis(*millis)),
        _ => Err(wrong(name, "a duration")),
    }
}

/// Returns an argument that is a text or a path.
pub fn text<'a>(cx: &'a Context, name: &str) -> Result<&'a str> {
    cx.args.get(name).and_then(Value::as_text).ok_or_else(|| wrong(name, "a string"))
}

/// Returns a path on the local machine. A relative path starts at the folder of the playbook.
pub(crate) fn path(cx: &Context, name: &str) -> Result<PathBuf> {
    local_path(&cx.playbook_dir, text(cx, name)?).map_err(Failure::last)
}

/// Returns a node that need not be given.
pub(crate) fn node<'a>(cx: &'a Context, name: &str) -> Option<&'a str> {
    if let Some(Value::Node(name)) = cx.args.get(name) { Some(name) } else { None }
}

/// Returns a text that need not be given.
pub(crate) fn optional_text<'a>(cx: &'a Context, name: &str) -> Option<&'a str> {
    cx.args.get(name).and_then(Value::as_text)
}

/// Returns whether an argument is this word.
pub fn is(cx: &Context, name: &str, word: &str) -> bool {
    optional_text(cx, name) == Some(word)
}

/// Returns whether an argument is `true`.
pub fn is_true(cx: &Context, name: &str) -> bool {
    cx.args.get(name) == Some(&Value::Bool(true))
}

/// Reads an optional secret. Its content may only be passed to the standard input of a command.
pub(crate) async fn secret(cx: &Context, name: &str) -> Result<Option<String>> {
    match cx.args.get(name) {
        Some(Value::Secret(secret)) => cx.secrets.reveal(secret).await.map(Some),
        None | Some(Value::None) => Ok(None),
        Some(_) => Err(wrong(name, "a secret")),
    }
}

/// Returns an argument that is a list of words. A single word also counts as a list.
pub fn words(cx: &Context, name: &str) -> Result<Vec<String>> {
    match cx.args.get(name) {
        Some(Value::List(items)) => items
            .iter()
            .map(|item| item.as_text().map(str::to_string).ok_or_else(|| wrong(name, "a list of words")))
            .collect(),
        Some(Value::Word(word)) => Ok(vec![word.clone()]),
        _ => Err(wrong(name, "a list of words")),
    }
}

/// Returns whether a node is in an argument that is a set of nodes.
pub(crate) fn has_node(cx: &Context, name: &str, node: &str) -> bool {
    matches!(cx.args.get(name), Some(Value::Nodes(nodes)) if nodes.iter().any(|one| one == node))
}

/// Returns the node of a step: its argument `node`, or the node of its lane.
pub(crate) fn node_of(cx: &Context) -> Result<&str> {
    let named = node(cx, "node").or(cx.node.as_ref().map(|node| node.name.as_str()));
    named.ok_or_else(|| Failure::last("the step has no node").with_hint("add `node=NAME`"))
}
