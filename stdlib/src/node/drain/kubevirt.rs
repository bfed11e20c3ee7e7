//! Finds out what KubeVirt does when the pod of a virtual machine is to be evicted.
//! <https://github.com/kubevirt/kubevirt/blob/main/docs/handling-eviction-requests.md>

use std::collections::{BTreeSet, HashMap};

use engine::problem::Failure;
use kube::api::ListParams;
use serde_json::Value as Json;

use super::pods::{DrainedPod, VmMigration};
use crate::api;
use crate::verb::Result;

/// What helps if KubeVirt denies the eviction of a machine.
pub(crate) const FIX: &str =
    "stop the VM before the drain and start it afterward, or make it live-migratable";

/// The right without which kup treats the pod of a machine like any other pod.
pub(crate) const RIGHT: &str = "list virtualmachineinstances.kubevirt.io";

/// Returns the name of the machine that a pod runs.
pub(crate) fn machine_of(pod: &DrainedPod) -> Option<&str> {
    let owner = pod.owner.as_ref()?;
    let is_machine = owner.kind == "VirtualMachineInstance" && owner.api_version.starts_with("kubevirt.io/");
    (is_machine && !pod.is_finished).then_some(owner.name.as_str())
}

/// Adds its migration to each pod of a machine. Returns false if kup lacks the [`RIGHT`].
pub(crate) async fn describe(kube: &kube::Client, pods: &mut [DrainedPod]) -> Result<bool> {
    let mut namespaces = BTreeSet::new();
    for pod in pods.iter().filter(|pod| machine_of(pod).is_some()) {
        namespaces.insert(pod.target.namespace.clone());
    }

    let mut is_allowed = true;
    let mut migrations: HashMap<String, VmMigration> = HashMap::new();
    let mut standalone = BTreeSet::new();
    for namespace in namespaces {
        let what = format!("list the virtual machines of {namespace}");
        let path = format!("/apis/kubevirt.io/v1/namespaces/{namespace}/virtualmachineinstances");
        let machines = api::objects(&what, kube, &path, ListParams::default()).await?;
        is_allowed &= machines.is_some();
        for machine in machines.unwrap_or_default() {
            let name = format!("{namespace}/{}", machine["metadata"]["name"].as_str().unwrap_or_default());
            if let Some(migration) = migration_of(&name, &machine) {
                migrations.insert(name, migration);
            } else if machine["metadata"]["ownerReferences"][0].is_null() {
                standalone.insert(name);
            }
        }
    }

    for pod in pods {
        let Some(machine) = machine_of(pod) else { continue };
        let name = format!("{}/{machine}", pod.target.namespace);
        pod.migration = migrations.get(&name).cloned();
        pod.lost_for_good = standalone
            .contains(&name)
            .then(|| "it does not migrate, and no VirtualMachine restarts it".into());
        // The emptyDirs of a machine can hold its disks. They are lost only if it is shut down.
        pod.has_only_scratch = pod.migration.is_some();
        pod.is_shut_down = pod.migration.is_none();
    }
    Ok(is_allowed)
}

/// Fails if KubeVirt denies the eviction of one of these pods, so that a drain evicts none of them.
pub(super) fn refuse_denied(pods: &[DrainedPod]) -> Result<()> {
    for pod in pods {
        if let Some(VmMigration::Denied(why)) = &pod.migration {
            return Err(Failure::last(why.clone()).with_hint(FIX));
        }
    }
    Ok(())
}

/// Reads a VirtualMachineInstance. KubeVirt writes the default strategy of the cluster into it when the machine starts.
fn migration_of(name: &str, machine: &Json) -> Option<VmMigration> {
    let mut conditions = machine["status"]["conditions"].as_array().into_iter().flatten();
    let condition = conditions.find(|condition| condition["type"] == "LiveMigratable")?;
    let can_migrate = condition["status"] == "True";

    match machine["spec"]["evictionStrategy"].as_str()? {
        "LiveMigrate" | "LiveMigrateIfPossible" if can_migrate => Some(VmMigration::Live),
        "LiveMigrate" => {
            let why = condition["reason"].as_str().unwrap_or("LiveMigratable is false");
            let text =
                format!("virtual machine {name} cannot migrate ({why}), so KubeVirt denies its eviction");
            Some(VmMigration::Denied(text))
        }
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn a_machine_migrates_only_if_it_should_and_can() {
        let of = |strategy: &str, status: &str| {
            let condition =
                json!({ "type": "LiveMigratable", "status": status, "reason": "DisksNotLiveMigratable" });
            let machine =
                json!({ "spec": { "evictionStrategy": strategy }, "status": { "conditions": [condition] } });
            migration_of("vms/ledger", &machine)
        };
        let denied = "virtual machine vms/ledger cannot migrate (DisksNotLiveMigratable), so KubeVirt denies its eviction";

        assert_eq!(of("LiveMigrate", "True"), Some(VmMigration::Live));
        assert_eq!(of("LiveMigrateIfPossible", "True"), Some(VmMigration::Live));
        assert_eq!(of("LiveMigrate", "False"), Some(VmMigration::Denied(denied.to_string())));
        for (strategy, status) in [("LiveMigrateIfPossible", "False"), ("None", "True"), ("External", "True")]
        {
            assert_eq!(of(strategy, status), None);
        }
    }
}
