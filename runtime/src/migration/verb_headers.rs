//! The kinds and traits of the verbs that a plan of version 1 stored without them. Do not add new verbs.

use dsl::program::{ArgumentRole, VerbKind, VerbProperty, VerbTraits};
use serde_json::{Value as Json, json};

use super::items;

/// Adds the kind and the traits to a step and to the steps of its `undo` block.
pub(super) fn add_to_step(step: &mut Json) {
    if let Some(kind) = step["action"].as_str().and_then(old_kind) {
        step["kind"] = json!(kind);
    }
    add_traits(step);

    for undo in items(step.pointer_mut("/undo/steps")) {
        if let Some(kind) = undo["action"].as_str().and_then(old_kind).filter(|_| undo["claims"].is_object())
        {
            undo["claims"]["kind"] = json!(kind);
        }
        add_traits(undo);
    }
}

fn add_traits(call: &mut Json) {
    if call.get("traits").is_none()
        && let Some(traits) = call["action"].as_str().and_then(|verb| old_traits(verb, &call["args"]))
    {
        call["traits"] = json!(traits);
    }
}

fn old_kind(verb: &str) -> Option<VerbKind> {
    Some(match verb {
        "restart kubelet" | "restart component" | "k3s restart" | "rke2 restart" => VerbKind::Restart,
        "run command" | "run script" => VerbKind::Command,
        "read command" | "wait until" => VerbKind::Query,
        "write file" => VerbKind::File,
        "apply manifest" | "helm upgrade" | "etcd move leader" => VerbKind::Object,
        "etcd restore" => VerbKind::Restore,
        "drain" => VerbKind::Drain,
        "soak" => VerbKind::Soak,
        "check disruption budgets" => VerbKind::DrainCheck,
        _ => return None,
    })
}

/// Returns the traits of a verb, without the roles of arguments that a step is too old to have.
fn old_traits(verb: &str, args: &Json) -> Option<VerbTraits> {
    use ArgumentRole::*;
    use VerbProperty::*;

    let (roles, properties): (&[(ArgumentRole, &str)], &[VerbProperty]) = match verb {
        "run command" => {
            (&[(Command, "line"), (Guard, "unless"), (KeptFiles, "keeps"), (Sensitive, "sensitive")], &[])
        }
        "run script" => (
            &[
                (Script, "file"),
                (Content, "args"),
                (Guard, "unless"),
                (KeptFiles, "keeps"),
                (Sensitive, "sensitive"),
            ],
            &[],
        ),
        "read command" => (&[(Command, "line"), (Sensitive, "sensitive")], &[]),
        "read secret" => (&[(Command, "line")], &[]),
        "wait until" => (&[(Command, "line"), (Interval, "every"), (Sensitive, "sensitive")], &[]),
        "write file" => (&[(File, "path"), (Content, "text"), (Content, "values")], &[]),
        "ensure line" => (&[(File, "path"), (Content, "text"), (Replaced, "replaces")], &[]),
        "ensure service" => (&[(Service, "name"), (Running, "running")], &[]),
        "restart service" => (&[(Service, "name"), (IfStopped, "stopped")], &[]),
        "ensure label" | "ensure annotation" | "ensure field" => {
            (&[(Key, "key"), (Content, "value"), (Object, "of"), (Namespace, "namespace")], &[])
        }
        "wait healthy" => (&[(HealthScope, "scope")], &[]),
        "reboot" => (&[(Force, "always")], &[]),
        "try node" | "try new node" | "release leftovers" => (&[(Tests, "tests")], &[]),
        "stop static pods" | "start static pods" => (&[(StaticPods, "pods")], &[]),
        "install" => (&[(Packages, "packages"), (Downgrade, "down")], &[]),
        "package repository" | "crio repository" => (&[(Downgrade, "down")], &[]),
        "upload kubelet configuration" => (&[(KubeletConfiguration, "from")], &[]),
        "kubeadm upgrade apply" | "kubeadm upgrade node" | "join node" => (&[(Patches, "patches")], &[]),
        "check manifests" | "check kubelet configuration" | "check kubeadm options" => {
            (&[(Patches, "patches")], &[])
        }
        "check runtime" | "check containerd" | "download runtime" => (&[(RuntimePackage, "package")], &[]),
        "drain"
        | "check evictions"
        | "aks upgrade node pool"
        | "eks upgrade node group"
        | "gke upgrade node pool" => (&[(Emptydir, "emptydir")], &[]),
        "restart runtime" => (&[], &[RestartsRuntime]),
        "os upgrade" => (&[], &[RestartsRuntime, ChangesPackages]),
        "install runtime" => (&[(RuntimePackage, "package")], &[ChangesPackages]),
        "write kubelet configuration" => (&[(Patches, "patches")], &[ConfiguresKubelet]),
        "restore kubelet configuration" => (&[], &[ConfiguresKubelet]),
        "write static pods" => (&[(Patches, "patches")], &[WritesStaticPods]),
        "restore static pods" => (&[], &[WritesStaticPods]),
        "apply manifest" | "helm upgrade" => (&[], &[InstallsAddon]),
        "wait workloads" => (&[], &[AwaitsWorkloads]),
        "wait pods" => (&[], &[AwaitsPods]),
        _ => return None,
    };

    let roles = roles.iter().filter(|(_, name)| args.get(name).is_some());
    let roles = roles.map(|(role, name)| (*role, name.to_string())).collect();
    Some(VerbTraits { roles, properties: properties.to_vec() })
}
