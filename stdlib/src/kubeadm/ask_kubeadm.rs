//! Lets a downloaded kubeadm validate the ClusterConfiguration, and list its images for it.
//!
//! `kubeadm config images list` does both. `kubeadm config validate` would also refuse an unknown field, of which an upgrade
//! only warns.

use crate::components::configuration::StoredConfiguration;
use crate::components::yaml::yaml;
use crate::finding::KUBEADM_CONFIGURATION;
use crate::packages::downloaded::{Answer, Downloaded};
use crate::verb::*;

/// Returns the images of a control plane, or `None` if the node has no kubeadm of this version that can list them.
pub(crate) async fn images(
    host: &Host,
    kept: &StoredConfiguration,
    to: &Version,
) -> Result<Option<Vec<String>>> {
    let Some(kubeadm) = Downloaded::find(host, "kubeadm", to).await? else { return Ok(None) };
    let mut configuration = kept.value.clone();
    configuration["kubernetesVersion"] = json!(to.to_string());
    let args = ["config", "images", "list", "--config", "/dev/stdin"].map(String::from);
    // Each upgrade converts the configuration, so the kubeadm of a later hop will get another one.
    let is_next = kept.version().is_none_or(|now| (now.minor..=now.minor + 1).contains(&to.minor));
    match kubeadm.ask(host, &args, &yaml(&configuration)).await? {
        Answer::Accepted(said) => {
            // A login script can print other lines.
            let is_image = |line: &&str| line.contains('/') && line.contains(':') && !line.contains(' ');
            let images: Vec<String> = said.lines().filter(is_image).map(String::from).collect();
            Ok(Some(images).filter(|images| !images.is_empty()))
        }
        Answer::Refused(said) if is_next => {
            let cause =
                said.lines().rfind(|line| !line.starts_with("To see the stack trace")).unwrap_or_default();
            let text = format!("kubeadm {to} refuses the ClusterConfiguration: {cause}");
            let hint = "correct it: `kubectl -n kube-system edit configmap kubeadm-config`";
            Err(KUBEADM_CONFIGURATION.failure(text, hint).with_output(failure::tail(&said)))
        }
        // `download packages` has warned if the node cannot run a downloaded program.
        Answer::Refused(_) | Answer::Unasked(_) => Ok(None),
    }
}
