//! Decides whether a setting that kubeadm would lose is dangerous. `overwrite_edits=allow` only permits the other losses.

use std::path::{Path, PathBuf};

use runtime::address::Address;
use serde::Deserialize;
use serde_json::Value as Json;

use crate::components::settings::{self, PathContent};
use crate::dated_table::{DatedTable, table};
use crate::document;
use crate::host::facts::HostFacts;
use crate::host::flags;
use crate::kubeadm::expected_pod::{self, PodSettings};

#[derive(Deserialize)]
pub(crate) struct LossTable {
    loss: Vec<Loss>,
}

#[derive(Deserialize)]
struct Loss {
    component: String,
    names: Vec<String>,
    #[serde(default)]
    also_new: bool,
    #[serde(default)]
    defaults: Vec<String>,
    effect: String,
}

pub(crate) static TABLE: DatedTable<LossTable> = table!("losses.toml");

/// Returns the effect if it is dangerous that a setting gets another value. `None` is a setting that is not there.
pub(crate) fn effect(
    component: &str,
    name: &str,
    now: Option<&str>,
    then: Option<&str>,
) -> Option<&'static str> {
    let is_about = |loss: &&Loss| loss.component == component && loss.names.iter().any(|known| known == name);
    let loss = TABLE.loss.iter().find(is_about)?;
    let is_dangerous = match (now, then) {
        (None, _) => loss.also_new,
        (Some(now), None) => loss.defaults.iter().all(|default| default != now),
        (Some(_), Some(_)) => true,
    };
    is_dangerous.then_some(loss.effect.as_str())
}

/// A static pod before and after kubeadm writes it.
pub(crate) struct ManifestChange<'a> {
    pub(crate) component: &'a str,
    pub(crate) now: PodSettings,
    pub(crate) then: &'a PodSettings,
    /// The sockets of the KMS plugins that the pod uses.
    sockets: Vec<&'a str>,
    /// The addresses of the etcd member on the same node.
    own_etcd: String,
}

impl<'a> ManifestChange<'a> {
    /// Describes the change of a pod of a node. `facts` has the manifests of the node, and the files that they name.
    pub(crate) fn new(
        facts: &'a HostFacts,
        component: &'a str,
        pod: &Json,
        then: &'a PodSettings,
    ) -> ManifestChange<'a> {
        let keys = settings::of_pod(component, pod, PathContent::Keys);
        let sockets = keys.iter().flat_map(|file| settings::values(facts.of(&file.on_node), "endpoint"));
        let sockets = sockets.map(|socket| socket.trim_start_matches("unix://")).collect();
        let etcd = document::object(facts.of("etcd")).unwrap_or_default();
        let own_etcd = settings::flags_of("etcd", &etcd).remove("advertise-client-urls").unwrap_or_default();
        ManifestChange { component, now: expected_pod::settings(component, pod), then, sockets, own_etcd }
    }

    /// Returns the effect if it is dangerous that a setting changes.
    pub(crate) fn danger(&self, name: &str) -> Option<String> {
        let now = self.now.get(name).map(String::as_str);
        let then = self.then.get(name).map(String::as_str);
        if name == "--etcd-servers" && self.is_same_etcd(now.unwrap_or_default(), then.unwrap_or_default()) {
            return None;
        }
        if let Some(effect) = effect(self.component, name, now, then) {
            return Some(effect.to_string());
        }
        if name.starts_with("the container ") && !self.sockets.is_empty() {
            return Some("the API server may need it to read encrypted Secrets".to_string());
        }
        // A file that the component still needs must stay visible.
        let mount = name.strip_prefix(&expected_pod::mount("")).filter(|_| now.is_some())?;
        let is_below = |path: &&str| Path::new(path).starts_with(mount);
        let named =
            self.then.iter().filter(|(name, _)| name.starts_with("--")).map(|(_, value)| value.as_str());
        let mut needed = named.chain(self.sockets.iter().copied()).filter(is_below);
        let path = needed.find(|path| source(&self.now, path) != source(self.then, path))?;
        Some(format!("{} would no longer find its {path}", self.component))
    }

    /// Returns whether a setting keeps all that it has, and only gets more: the API server also uses the other members of etcd.
    pub(crate) fn only_grows(&self, name: &str) -> bool {
        let (Some(now), Some(then)) = (self.now.get(name), self.then.get(name)) else { return false };
        name == "--etcd-servers" && flags::listed(now).all(|old| self.is_same_etcd(old, then))
    }

    /// Returns whether two lists of servers have a member in common.
    fn is_same_etcd(&self, now: &str, then: &str) -> bool {
        let is_own =
            |url: &str| flags::listed(&self.own_etcd).any(|own| own == url) || Address(url).is_loopback();
        flags::listed(now)
            .any(|old| flags::listed(then).any(|new| old == new || (is_own(old) && is_own(new))))
    }
}

/// Returns the path on the node for a path in the container, or `None` if no mount leads there.
fn source(settings: &PodSettings, path: &str) -> Option<PathBuf> {
    // The settings are sorted, so the deepest mount is the last one.
    settings.iter().rev().find_map(|(name, source)| {
        let mount = name.strip_prefix(&expected_pod::mount(""))?;
        Some(Path::new(source).join(Path::new(path).strip_prefix(mount).ok()?))
    })
}
