//! The versions to which kubeadm allows an upgrade (kubeadm's policy.go).

use runtime::port::Output;

use super::{fail_in_phase, messages};
use crate::cli::lines;
use crate::release::Release;

/// The versions that the policy compares.
pub(super) struct PolicyVersions {
    pub(super) cluster: Release,
    pub(super) kubeadm: Release,
    pub(super) kubelets: Vec<Release>,
    pub(super) allows_candidates: bool,
}

impl PolicyVersions {
    /// Checks the target version. `force` ignores errors that are not mandatory.
    pub(super) fn check(&self, to: Release, force: bool) -> Result<(), Output> {
        let PolicyVersions { cluster, kubeadm, kubelets, allows_candidates } = self;
        let minor = to.minor;
        let own = kubeadm.minor;
        let old: Vec<_> = kubelets.iter().filter(|k| k.minor + 3 < minor).map(|k| format!("v{k}")).collect();
        let mandatory = list([
            (minor > cluster.minor + 1).then(|| messages::too_high(to)),
            (minor + 1 < cluster.minor).then(|| messages::too_low(to)),
            (minor > own).then(|| messages::higher_minor(to, minor, own)),
        ]);
        let skippable = list([
            (to > *kubeadm).then(|| messages::higher_patch(to, *kubeadm)),
            (to.candidate.is_some() && !allows_candidates).then(|| messages::unstable(to)),
            (own > minor).then(|| messages::lower_minor(*kubeadm, own)),
            (!old.is_empty()).then(|| messages::old_kubelets(&old.join(" "))),
        ]);
        if !mandatory.is_empty() {
            return Err(fail_in_phase("preflight", messages::fatal_versions(&mandatory)));
        }
        if !skippable.is_empty() && !force {
            return Err(fail_in_phase("preflight", messages::bad_versions(&skippable)));
        }
        Ok(())
    }
}

/// Returns one line for each rule that is broken.
fn list<const N: usize>(errors: [Option<String>; N]) -> String {
    lines(errors.into_iter().flatten().map(|error| format!("\t- {error}")))
}

#[cfg(test)]
mod tests {

    use super::*;

    fn check(cluster: &str, kubeadm: &str, kubelet: &str, to: &str, wanted: &str) {
        let read = |text| Release::parse(text).unwrap();
        let versions = PolicyVersions {
            cluster: read(cluster),
            kubeadm: read(kubeadm),
            kubelets: vec![read(kubelet)],
            allows_candidates: false,
        };
        let said = match versions.check(read(to), false) {
            Ok(()) => "fine".to_string(),
            Err(output) => format!("{} {}", output.code, output.stderr),
        };
        assert!(said.contains(wanted), "{said}");
    }

    #[test]
    fn one_minor_at_a_time_and_never_above_kubeadm() {
        check("1.33.13", "1.34.4", "1.33.13", "1.34.4", "fine");
        check("1.37.3", "1.38.0-rc.0", "1.37.3", "1.38.0-rc.0", "is an unstable version");
        check("1.34.4", "1.34.4", "1.33.13", "1.34.4", "fine");
        check(
            "1.33.13",
            "1.35.0",
            "1.33.13",
            "1.35.0",
            "is too high; kubeadm can upgrade only 1 minor version at a time",
        );
        check(
            "1.33.13",
            "1.33.13",
            "1.33.13",
            "1.34.4",
            "at least one minor release higher than the kubeadm minor release (34 > 33)",
        );
        check("1.33.13", "1.34.3", "1.33.13", "1.34.4", "Upgrade kubeadm first");
        check("1.33.13", "1.34.4", "1.30.1", "1.34.4", "these versions [v1.30.1]");
        check(
            "1.33.13",
            "1.34.4",
            "1.33.13",
            "1.33.13",
            "can only be used to upgrade to Kubernetes version 1.34",
        );
    }
}
