//! Judges the configuration of containerd: whether the installed release can start again, and whether a new one runs pods with it.

use engine::inventory::Node;
use engine::problem::Finding;
use runtime::action::Context;
use serde_json::Value as Json;

use super::cgroup_driver;
use crate::checks::Findings;
use crate::finding::{BROKEN_CONFIGURATION, RUNTIME};
use crate::host::facts::{self, FactQuery, HostFacts};
use crate::host::runtimes::containerd_file;
use crate::host::runtimes::{BrokenSetting, CONTAINERD, Runtime, TABLE};
use crate::host::{Host, binary, failure, rancher, systemd};
use crate::release::is_older;
use crate::verb::Result;

/// The names of the CRI plugin in the configuration: in version 1, and since version 2.
const CRI: [&str; 2] = ["cri", "io.containerd.grpc.v1.cri"];

/// The command that lists the settings and images in use which newer releases do not support.
const DEPRECATIONS: &str = "ctr deprecations list";

/// What that command prints if it fails. containerd has it since 1.6.25 and 1.7.9.
const NO_LIST: &str = "unknown";

/// The name of the command that shows how containerd starts.
const START: &str = "start of containerd";

/// Returns the commands that read the settings of a node's runtime.
pub(crate) fn queries(node: &Node) -> Vec<FactQuery> {
    let Some(runtime) = Runtime::of(node) else { return Vec::new() };
    let mut queries = Vec::from_iter(runtime.images_query());

    // k3s and RKE2 write their own configuration.
    if rancher::distribution(node).is_none() {
        if runtime.name == CONTAINERD {
            queries.push(facts::file(&runtime.configuration));
            queries.push((START.to_string(), format!("systemctl show {} -p ExecStart", runtime.unit())));
        }
        queries.extend(cgroup_driver::query(runtime));
    }
    queries
}

/// Returns the configuration file in the properties of containerd's unit.
pub(super) fn file_in(shown: &str) -> &str {
    let mut words = binary::exec_words(shown);
    while let Some(word) = words.next() {
        match word.split_once('=') {
            Some(("--config" | "-config" | "-c", path)) => return path,
            None if matches!(word, "--config" | "-config" | "-c") => {
                return words.next().unwrap_or(containerd_file());
            }
            _ => {}
        }
    }
    containerd_file()
}

/// Returns the text of the usual configuration file. Returns `None` unless the node has a containerd that reads it.
pub(super) fn usual_text(facts: &HostFacts) -> Option<&str> {
    let is_containerd = Runtime::of(&facts.node).is_some_and(|runtime| runtime.name == CONTAINERD);
    let is_own = is_containerd && rancher::distribution(&facts.node).is_none();
    (is_own && file_in(facts.of(START)) == containerd_file()).then(|| facts.of(containerd_file()))
}

/// Reports a configuration with which containerd does not start, or has no CRI.
pub(crate) fn check_start(facts: &HostFacts, findings: &mut Findings) {
    let Some(text) = usual_text(facts) else { return };
    let node = &facts.node.name;
    let file = containerd_file();

    match toml::from_str::<Json>(text) {
        // Docker's package comes with such a file.
        Ok(configuration) if disables_cri(&configuration) => findings.refuse(without_cri(node, file)),
        Ok(_) => {}
        Err(error) => {
            let why = failure::printable(error.message());
            let text = format!("containerd would fail to restart, because {file} is not valid TOML: {why}");
            let hint = "fix the file, and test it with `containerd config dump`";
            findings.refuse(BROKEN_CONFIGURATION.on(node, text).with_hint(hint));
        }
    }
}

pub(super) fn disables_cri(configuration: &Json) -> bool {
    let mut disabled = configuration["disabled_plugins"].as_array().into_iter().flatten();
    disabled.any(|plugin| CRI.iter().any(|name| plugin == name))
}

pub(super) fn without_cri(node: &str, file: &str) -> Finding {
    let text =
        format!("{file} disables the CRI plugin, so containerd cannot run pods after its next restart");
    BROKEN_CONFIGURATION.on(node, text).with_hint("remove it from `disabled_plugins`")
}

/// Asks the running containerd of a node what a release would break. With `is_strict`, a feature that it lacks prevents the
/// upgrade.
pub(super) async fn check_upgrade(
    cx: &Context,
    node: &Node,
    release: &str,
    is_strict: bool,
) -> Result<Findings> {
    let mut all = queries(node);
    all.push((DEPRECATIONS.to_string(), format!("{DEPRECATIONS} --format json || echo {NO_LIST}")));
    let facts = HostFacts::read(cx, node, all).await?;
    let mut findings = Findings::default();

    let configuration: Json = toml::from_str(usual_text(&facts).unwrap_or_default()).unwrap_or_default();
    findings.named = broken_settings(&node.name, containerd_file(), &configuration, release);

    if facts.of(DEPRECATIONS).trim_end().ends_with(NO_LIST) {
        findings.note(format!("`{DEPRECATIONS}` failed, so kup cannot check for deprecated features"));
    }
    let deprecations: Vec<Json> = serde_json::from_str(facts.of(DEPRECATIONS)).unwrap_or_default();
    for deprecation in &deprecations {
        let id = deprecation["id"].as_str().and_then(|id| id.rsplit('/').next()).unwrap_or_default();
        let message = failure::printable(deprecation["message"].as_str().unwrap_or(id));
        let mut lacking = TABLE.removed.iter().filter(|removed| !is_older(release, &removed.from));

        if lacking.any(|removed| removed.ids.iter().any(|known| known == id)) {
            let text = format!("containerd {release} no longer supports a feature in use: {message}");
            let hint = format!("migrate away from it; `{DEPRECATIONS}` lists it until containerd restarts");
            findings.put(is_strict, RUNTIME.on(&node.name, text).with_hint(hint));
        } else {
            let hint = format!(
                "migrate the features that `{DEPRECATIONS}` lists before a later release removes them"
            );
            findings.warn(RUNTIME.on(&node.name, format!("containerd warns: {message}")).with_hint(hint));
        }
    }
    Ok(findings)
}

/// Returns a finding for each setting with which a release runs no pods.
pub(super) fn broken_settings(node: &str, file: &str, configuration: &Json, release: &str) -> Vec<Finding> {
    let mut found = Vec::new();
    let mut keys = Vec::new();
    for rule in TABLE.broken_setting.iter().filter(|rule| applies(rule, configuration, release)) {
        if !keys.contains(&&rule.key) {
            keys.push(&rule.key);
            let text = format!("containerd {release} {} in {file}", rule.what);
            found.push(BROKEN_CONFIGURATION.on(node, text).with_hint(&rule.hint));
        }
    }
    found
}

fn applies(rule: &BrokenSetting, configuration: &Json, release: &str) -> bool {
    !is_older(release, &rule.from)
        && rule.below.as_ref().is_none_or(|below| is_older(release, below))
        && is_set(configuration, &rule.key, &rule.values)
        && rule.beside.as_ref().is_none_or(|key| is_set(configuration, key, &[]))
}

/// Returns whether a path that ends with `key` has one of the values. Without values, each one counts that is not empty. The
/// beginning of the path differs between the versions of the format.
fn is_set(table: &Json, key: &[String], values: &[String]) -> bool {
    let is_here = match key.iter().fold(table, |value, name| &value[name]) {
        Json::String(text) => values.contains(text) || (values.is_empty() && !text.is_empty()),
        Json::Object(entries) => values.is_empty() && !entries.is_empty(),
        _ => false,
    };
    is_here || table.as_object().into_iter().flatten().any(|(_, inner)| is_set(inner, key, values))
}

/// Returns whether the configuration of a node names the image of the sandboxes. Otherwise each release has its own default.
pub(super) async fn names_sandbox(host: &Host) -> Result<bool> {
    let shown = host.run(systemd::show(CONTAINERD, "ExecStart")).await?.stdout;
    let text = host.read(file_in(&shown)).await?.unwrap_or_default();

    let configuration: Json = toml::from_str(&text).unwrap_or_default();
    Ok(["sandbox_image", "sandbox"].iter().any(|key| is_set(&configuration, &[(*key).to_string()], &[])))
}
