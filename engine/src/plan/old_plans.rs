//! Reads and writes the steps of a stored plan. Those of kup 0.1.0 and 0.2.0 have no kind, and those up to 0.6.0 have no traits, so
//! this file has both for the verbs of these versions. It is the only place where the engine knows verbs and arguments by name.
//! Do not add new verbs.

use std::sync::Arc;

use dsl::program::{Kind, Property, Role, Traits};
use dsl::value::Value;
use indexmap::IndexMap;
use serde::{Deserialize, Deserializer, Serializer};

use super::{Step, Undo};

/// Reads the steps, and adds what an older version has not stored.
pub(super) fn read_steps<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Vec<Step>, D::Error> {
    let mut steps = Vec::<Step>::deserialize(deserializer)?;
    for step in &mut steps {
        replace_old_kinds(step, |kind| kind);
        replace_old_traits(step, |own, old| if own.is_empty() { Some(old) } else { None });
    }
    Ok(steps)
}

/// Writes the steps without what [`read_steps`] adds, so that an old plan is written as it was read.
pub(super) fn write_steps<S: Serializer>(steps: &[Step], to: S) -> Result<S::Ok, S::Error> {
    to.collect_seq(steps.iter().cloned().map(|mut step| {
        replace_old_kinds(&mut step, |_| Kind::Ordinary);
        replace_old_traits(&mut step, |own, old| if *own == old { Some(Traits::default()) } else { None });
        step
    }))
}

/// Sets the kind of a step and of its undo steps, if the table has their verb. `new` gets the kind from the table.
fn replace_old_kinds(step: &mut Step, new: fn(Kind) -> Kind) {
    step.kind = old_kind(&step.action).map_or(step.kind, new);
    let Undo::Steps(block) = &mut step.undo else { return };
    for undo in block {
        let Some(claims) = &mut undo.claims else { continue };
        claims.kind = old_kind(&undo.action).map_or(claims.kind, new);
    }
}

fn old_kind(verb: &str) -> Option<Kind> {
    Some(match verb {
        "restart kubelet" | "restart component" | "k3s restart" | "rke2 restart" => Kind::Restart,
        "run command" | "run script" => Kind::Command,
        "read command" | "wait until" => Kind::Query,
        "write file" => Kind::File,
        "apply manifest" | "helm upgrade" | "etcd move leader" => Kind::Object,
        "etcd restore" => Kind::Restore,
        "drain" => Kind::Drain,
        "soak" => Kind::Soak,
        "check disruption budgets" => Kind::DrainCheck,
        _ => return None,
    })
}

/// Sets the traits of a step and of its undo steps, if the table has their verb. `new` gets their own and those from the table.
fn replace_old_traits(step: &mut Step, new: fn(&Traits, Traits) -> Option<Traits>) {
    let mut calls = vec![(&step.action, &step.args, &mut step.traits)];
    if let Undo::Steps(block) = &mut step.undo {
        calls.extend(block.iter_mut().map(|undo| (&undo.action, &undo.args, &mut undo.traits)));
    }

    for (verb, args, traits) in calls {
        if let Some(replaced) = old_traits(verb, args).and_then(|old| new(traits, old)) {
            *traits = Arc::new(replaced);
        }
    }
}

/// Returns the traits of a verb, without the roles of arguments that a step is too old to have.
fn old_traits(verb: &str, args: &IndexMap<String, Value>) -> Option<Traits> {
    use Property::*;
    use Role::*;

    let (roles, properties): (&[(Role, &str)], &[Property]) = match verb {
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

    let roles = roles.iter().filter(|(_, name)| args.contains_key(*name));
    let roles = roles.map(|(role, name)| (*role, name.to_string())).collect();
    Some(Traits { roles, properties: properties.to_vec() })
}

#[cfg(test)]
mod tests {
    use dsl::program::TaskBody;

    use super::*;
    use crate::plan::Plan;
    use crate::plan::tests::playbook::{Folders, shipped_plan};

    #[test]
    fn an_old_step_gets_the_traits_of_its_header() {
        let modules = "addon aks eks etcd gke kubeadm node os preflight reconfigure replace rollback run runtime validate";
        let mut compared = 0;
        for module in modules.split(' ') {
            let tasks = dsl::check_module(&format!("std/{module}"), &Folders, &["std/run", "std/node"]).tasks;
            for task in tasks.iter().filter(|task| matches!(task.body, TaskBody::Native)) {
                let args = task.params.iter().map(|param| (param.name.clone(), Value::None)).collect();
                let Some(old) = old_traits(&task.name, &args) else { continue };
                assert_eq!(old, *task.header.traits, "{}", task.name);
                compared += 1;
            }
        }
        assert!(compared > 40, "{compared}");
    }

    #[test]
    fn a_plan_stores_only_the_traits_that_differ_from_the_old_ones() {
        let mut plan = shipped_plan();
        assert!(plan.steps.iter().any(|step| step.arg(Role::Emptydir).is_some()));
        assert!(!serde_json::to_string(&plan).unwrap().contains("\"traits\""));

        let drain = plan.steps.iter_mut().find(|step| step.kind == Kind::Drain).unwrap();
        Arc::make_mut(&mut drain.traits).properties.push(Property::AwaitsPods);
        let read: Plan = serde_json::from_str(&serde_json::to_string(&plan).unwrap()).unwrap();
        assert_eq!(read.steps, plan.steps);
    }
}
