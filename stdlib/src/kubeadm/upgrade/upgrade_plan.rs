//! `kubeadm upgrade plan`: reports what kubeadm would upgrade. It also runs kubeadm's health
//! checks, which create a Job in the cluster. kup therefore never runs it while it makes a plan.

use async_trait::async_trait;
use dsl::value::Value;
use engine::problem::Failure;
use indexmap::IndexSet;
use runtime::action::{Action, Check, Context, Progress};
use runtime::port::Command;
use serde::Deserialize;

use crate::host::{Host, failure};
use crate::kubeadm::options::KubeadmOptions;
use crate::kubeadm::upgrade::addons;
use crate::kubeadm::warnings;
use crate::verb::{Result, needs};
use crate::{api, args};

pub(crate) struct KubeadmPlan;

#[async_trait]
impl Action for KubeadmPlan {
    async fn check(&self, _: &Context) -> Result<Check> {
        Ok(needs("", ""))
    }

    async fn start(&self, cx: &Context, _: &Value) -> Result<Progress> {
        let to = args::version(cx, "to")?;
        let host = Host::of(cx)?;
        let mut options = KubeadmOptions::of(cx)?;
        addons::spare(&api::client(&cx.ports)?, &to, &mut options).await?;

        let argv = ["kubeadm", "upgrade", "plan", &to.to_string(), "-o", "json"].map(str::to_string);
        let output = host.run(Command::change(argv.into_iter().chain(options.ignored()))).await?;
        let output = failure::expect("kubeadm upgrade plan", output)?;
        let summary = judge(&output.stdout)?;
        Ok(warnings::done(cx, Value::Text(summary), output))
    }
}

/// Converts the output of kubeadm to a summary. Fails if the user must upgrade a configuration manually.
fn judge(said: &str) -> Result<String> {
    // Warnings may come before the JSON object.
    let json = said.find('{').map_or("", |start| &said[start..]);
    let first = serde_json::Deserializer::from_str(json).into_iter::<UpgradePlan>().next();
    let unreadable = |error| failure::unreadable("kubeadm upgrade plan", error, said);
    // If there is nothing to upgrade, kubeadm may print nothing.
    let plan = first.transpose().map_err(unreadable)?.unwrap_or_default();
    let by_hand = plan.config_versions.iter().flatten().filter(|config| config.manual_upgrade_required);
    let by_hand: Vec<String> = by_hand
        .map(|c| format!("{} from {} to {}", c.group, c.current_version, c.preferred_version))
        .collect();
    if !by_hand.is_empty() {
        let text = format!("a component config needs a manual upgrade: {}", by_hand.join(", "));
        let hint =
            "run `kubeadm upgrade plan` on the node, then edit the component's ConfigMap in kube-system";
        return Err(Failure::last(text).with_hint(hint));
    }
    let upgrades = plan.available_upgrades.iter().flat_map(|upgrade| &upgrade.components);
    let changed = upgrades.chain(&plan.components).filter(|c| c.current_version != c.new_version);
    let lines: IndexSet<String> =
        changed.map(|c| format!("{} {} -> {}", c.name, c.current_version, c.new_version)).collect();
    let text = failure::printable(&Vec::from_iter(lines).join(", "));
    Ok(if text.is_empty() { "nothing to upgrade".to_string() } else { text })
}

/// The fields of `output.kubeadm.k8s.io/v1alpha3` that kup reads. v1alpha2, which kubeadm uses up to
/// 1.29, has the components at the top level: <https://github.com/kubernetes/kubernetes/pull/123461>
#[derive(Default, Deserialize)]
#[serde(rename_all = "camelCase", default)]
struct UpgradePlan {
    available_upgrades: Vec<AvailableUpgrade>,
    components: Vec<ComponentUpgrade>,
    /// kubeadm writes `null` if the list is empty.
    config_versions: Option<Vec<ConfigVersion>>,
}

#[derive(Default, Deserialize)]
#[serde(rename_all = "camelCase", default)]
struct AvailableUpgrade {
    components: Vec<ComponentUpgrade>,
}

#[derive(Default, Deserialize)]
#[serde(rename_all = "camelCase", default)]
struct ComponentUpgrade {
    name: String,
    current_version: String,
    new_version: String,
}

#[derive(Default, Deserialize)]
#[serde(rename_all = "camelCase", default)]
struct ConfigVersion {
    group: String,
    current_version: String,
    preferred_version: String,
    manual_upgrade_required: bool,
}

#[cfg(test)]
mod tests {
    use engine::problem::FailureClass;

    use super::*;
    use crate::testing::fixture::{Fixture, perform};

    const PLAN: &str = "kubeadm upgrade plan v1.34.4 -o json";

    fn to() -> (&'static str, Value) {
        ("to", Value::Version("v1.34.4".parse().unwrap()))
    }

    #[tokio::test]
    async fn names_each_upgrade_once() {
        let said = r#"{"kind":"UpgradePlan","apiVersion":"output.kubeadm.k8s.io/v1alpha3","availableUpgrades":[{"description":"version in the v1.34 series",
            "components":[{"name":"kube-apiserver","currentVersion":"v1.33.13","newVersion":"v1.34.4","nodeName":"n1"},
            {"name":"kube-apiserver","currentVersion":"v1.33.13","newVersion":"v1.34.4","nodeName":"n2"},
            {"name":"etcd","currentVersion":"3.5.24-0","newVersion":"3.6.5-0","nodeName":"n1"}]}],
            "configVersions":[{"group":"kubelet.config.k8s.io","currentVersion":"v1beta1","preferredVersion":"v1beta1","manualUpgradeRequired":false}]}"#;
        let value = perform(&KubeadmPlan, &Fixture::default().says(PLAN, said).step(&[to()])).await.unwrap();
        assert_eq!(value.to_string(), "kube-apiserver v1.33.13 -> v1.34.4, etcd 3.5.24-0 -> 3.6.5-0");
    }

    #[tokio::test]
    async fn reads_the_older_format() {
        let said = r#"{"kind":"UpgradePlan","apiVersion":"output.kubeadm.k8s.io/v1alpha2","components":[
            {"name":"kubelet","currentVersion":"2 x v1.28.4","newVersion":"v1.29.3"},
            {"name":"kube-apiserver","currentVersion":"v1.28.4","newVersion":"v1.29.3"}],"configVersions":null}"#;
        let value = perform(&KubeadmPlan, &Fixture::default().says(PLAN, said).step(&[to()])).await.unwrap();
        assert_eq!(value.to_string(), "kubelet 2 x v1.28.4 -> v1.29.3, kube-apiserver v1.28.4 -> v1.29.3");
    }

    #[tokio::test]
    async fn fails_if_a_configuration_needs_a_manual_upgrade() {
        let said = r#"{"configVersions":[{"group":"kubeproxy.config.k8s.io","currentVersion":"v1alpha1","preferredVersion":"v1","manualUpgradeRequired":true}]}"#;
        let failure =
            perform(&KubeadmPlan, &Fixture::default().says(PLAN, said).step(&[to()])).await.unwrap_err();
        assert_eq!(failure.class, FailureClass::Final);
        assert_eq!(
            failure.message,
            "a component config needs a manual upgrade: kubeproxy.config.k8s.io from v1alpha1 to v1"
        );
    }

    #[tokio::test]
    async fn a_skipped_minor_is_final() {
        let err = "couldn't upgrade: specified version to upgrade to \"v1.34.4\" is too high; kubeadm can upgrade only 1 minor version at a time";
        let fixture = Fixture::default().ends(PLAN, 1, "", err);
        assert_eq!(
            perform(&KubeadmPlan, &fixture.step(&[to()])).await.unwrap_err().class,
            FailureClass::Final
        );
    }
}
