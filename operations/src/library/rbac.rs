//! The access that verbs need: rights in the Kubernetes API, and programs that run as root on nodes. The
//! headers of the verbs declare it. A test compares it with the requests that the shipped playbooks send.

use std::collections::BTreeSet;
use std::fmt;
use std::sync::LazyLock;

use dsl::program::{Effect, Task, VerbKind};
use stdlib::PRELUDE;

use crate::library::{ModuleLoader, modules};

/// The rights that every run needs, for the inventory and the lock.
const RIGHTS_OF_EVERY_RUN: [&str; 6] = [
    "get namespaces",
    "list nodes",
    "list resourceslices.resource.k8s.io",
    "list pods in kube-system",
    "list endpointslices.discovery.k8s.io in default",
    "get create patch leases.coordination.k8s.io in kube-system",
];

/// The right with which the laws find a worker that only looks Ready, before a step changes a node.
const RIGHT_OF_THE_LAWS: &str = "list leases.coordination.k8s.io in kube-node-lease";

/// The rights with which cluster checkpoints read their facts. Their test pod has the rights of the node test, if a playbook has one.
const RIGHTS_OF_CHECKPOINTS: [&str; 5] = [
    "get nodes",
    "list deployments.apps",
    "list statefulsets.apps",
    "list daemonsets.apps",
    "list apiservices.apiregistration.k8s.io",
];

/// The programs with which the laws ask etcd and the API servers, before a step changes a control plane node.
const PROGRAMS_OF_THE_LAWS: [&str; 4] = ["crictl", "ctr", "etcdctl", "kubectl"];

/// The program that every run starts as root.
const SHELL: &str = "sh";

/// The verbs of all modules. Only `kup rbac` and tests parse them all.
static VERBS: LazyLock<Vec<Task>> = LazyLock::new(|| {
    modules().iter().flat_map(|(path, _)| dsl::check_module(path, &ModuleLoader, PRELUDE).tasks).collect()
});

/// The verbs that have a `root` clause. Each plan needs them, and searching the lines is much faster than parsing.
static ROOT_VERBS: LazyLock<BTreeSet<&str>> = LazyLock::new(|| {
    let headers = modules().iter().flat_map(|(_, text)| text.split("\nnative task ").skip(1));
    headers
        .filter(|header| header.contains("\n  root "))
        .filter_map(|header| header.split(" (").next())
        .collect()
});

/// The access that a user needs to run a playbook.
#[derive(Clone, Debug, Default)]
pub struct RequiredAccess {
    /// Rights in the Kubernetes API.
    pub api: BTreeSet<ApiPermission>,
    /// Programs that run as root on the nodes.
    pub root: BTreeSet<String>,
    /// Further requirements, by verb. They depend on the user's own files, so a header cannot list them.
    pub notes: BTreeSet<String>,
    /// Whether kup or a provider evicts pods, so that the optional admission test applies.
    pub evicts: bool,
}

/// A permission in the Kubernetes API, in the terms of RBAC: one verb on one resource.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct ApiPermission {
    /// The namespace. `None` means all namespaces, or a cluster-scoped resource.
    pub namespace: Option<String>,
    /// The API group; empty for the core group.
    pub group: String,
    /// The resource, with its subresource if it has one: `pods/eviction`.
    pub resource: String,
    /// The RBAC verb: `get`, `list`, `create`, ...
    pub verb: String,
}

impl ApiPermission {
    /// Returns whether this right includes the other one.
    pub fn covers(&self, other: &ApiPermission) -> bool {
        (self.namespace.is_none() || self.namespace == other.namespace)
            && (&self.group, &self.resource, &self.verb) == (&other.group, &other.resource, &other.verb)
    }

    /// Parses a right of a header: `get patch leases.coordination.k8s.io in kube-system`.
    fn read(line: &str) -> Vec<ApiPermission> {
        let (what, namespace) = match line.split_once(" in ") {
            Some((what, namespace)) => (what, Some(namespace.to_string())),
            None => (line, None),
        };
        let mut words: Vec<&str> = what.split(' ').collect();
        let last = words.pop().unwrap_or_default();
        // The group follows the first dot: `leases.coordination.k8s.io`.
        let (resource, group) = last.split_once('.').unwrap_or((last, ""));
        let right = |verb: &&str| ApiPermission {
            namespace: namespace.clone(),
            group: group.to_string(),
            resource: resource.to_string(),
            verb: verb.to_string(),
        };
        words.iter().map(right).collect()
    }
}

impl fmt::Display for ApiPermission {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} {}", self.verb, self.resource)?;
        if !self.group.is_empty() {
            write!(f, ".{}", self.group)?;
        }
        match &self.namespace {
            Some(namespace) => write!(f, " in {namespace}"),
            None => Ok(()),
        }
    }
}

/// Returns the access that the verbs of a playbook need, including what every run needs.
pub fn access<'v>(verbs: impl IntoIterator<Item = &'v str>) -> RequiredAccess {
    let mut all = RequiredAccess::default();
    all.api.extend(RIGHTS_OF_EVERY_RUN.into_iter().flat_map(ApiPermission::read));
    all.root.insert(SHELL.to_string());
    for Task { name, header, .. } in verbs.into_iter().filter_map(task) {
        all.api.extend(header.rights.iter().flatten().flat_map(|line| ApiPermission::read(line)));
        all.root.extend(header.root.iter().cloned());
        all.evicts |= header.ensures.iter().any(|claim| claim.fact == "drained" || claim.fact == "kubelet");
        let changes_node = matches!(header.effect, Effect::ChangesNode | Effect::DisruptsNode);
        if changes_node {
            all.root.extend(PROGRAMS_OF_THE_LAWS.map(String::from));
        }
        // The laws also read the cluster before a verb changes its versions.
        if changes_node || (header.effect == Effect::ChangesCluster && !header.ensures.is_empty()) {
            all.api.extend(ApiPermission::read(RIGHT_OF_THE_LAWS));
        }
        let changes_cluster = header.effect == Effect::ChangesCluster
            && (header.kind == VerbKind::Object || !header.ensures.is_empty());
        if changes_node || changes_cluster {
            all.api.extend(RIGHTS_OF_CHECKPOINTS.into_iter().flat_map(ApiPermission::read));
        }
        all.notes.extend(header.notes.iter().map(|note| format!("`{name}` needs {note}")));
    }
    // A right in all namespaces makes the same right in a single namespace redundant.
    let everywhere: Vec<ApiPermission> =
        all.api.iter().filter(|right| right.namespace.is_none()).cloned().collect();
    all.api.retain(|right| right.namespace.is_none() || !everywhere.iter().any(|wide| wide.covers(right)));
    all
}

/// Returns whether a verb runs programs as root on a node.
pub(crate) fn needs_root(verb: &str) -> bool {
    ROOT_VERBS.contains(verb)
}

fn task(verb: &str) -> Option<&'static Task> {
    VERBS.iter().find(|task| task.name == verb)
}

#[cfg(test)]
mod tests {

    use super::*;

    #[test]
    fn every_native_verb_says_its_rights_and_its_sources() {
        for Task { name, module, header, body, .. } in VERBS.iter() {
            assert_eq!(needs_root(name), !header.root.is_empty(), "{name}");
            if matches!(body, dsl::program::TaskBody::Native) {
                assert!(
                    header.rights.is_some(),
                    "`{name}` has no `rights`; write `rights none` if it needs none"
                );
                // The verbs of `std/run` run the commands of the user.
                assert!(module == "std/run" || !header.sources.is_empty(), "`{name}` has no `source`");
            }
        }
    }

    /// A playbook can call a verb without naming its module.
    #[test]
    fn no_two_modules_have_a_verb_with_the_same_name() {
        let names: BTreeSet<&str> = VERBS.iter().map(|task| task.name.as_str()).collect();
        assert_eq!(names.len(), VERBS.len());
    }

    #[test]
    fn reads_what_it_writes() {
        for line in ["get leases.coordination.k8s.io in kube-system", "create pods/eviction", "list nodes"] {
            let rights = ApiPermission::read(line);
            assert_eq!(rights.iter().map(ToString::to_string).collect::<Vec<_>>(), [line]);
        }
    }
}
