//! Plans the versions of an upgrade, one minor version at a time: the versions at which the control plane
//! stops, and the stops at which the kubelets must be upgraded, too. This module contains no release data.
//! The caller provides it.

use dsl::value::{Minor, Version};

/// The releases through which a cluster can be upgraded.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ReleaseTable {
    /// A good release of each known minor version, oldest first.
    pub releases: Vec<Version>,
    /// How many minor versions older than the control plane a kubelet may be.
    pub kubelet_skew: u32,
    /// The minor versions that no kubelet may skip, because only their kubeadm removes a flag that later kubelets refuse.
    pub kubelet_stops: Vec<Minor>,
}

/// One stop of an upgrade.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct UpgradeStop {
    /// The target version of the control plane.
    pub version: Version,
    /// Whether the kubelets of the workers must be upgraded to this version, too.
    pub kubelets: bool,
}

impl ReleaseTable {
    /// Replaces the releases of some minor versions.
    pub fn with_stops(mut self, stops: &[Version]) -> ReleaseTable {
        for release in &mut self.releases {
            if let Some(stop) = stops.iter().find(|stop| stop.minor() == release.minor()) {
                release.clone_from(stop);
            }
        }
        self
    }

    /// Returns the stops from the oldest API server and the oldest kubelet to a version, with as few kubelet
    /// upgrades as possible. Kubelets keep their version as long as they may, and reach the target with the
    /// last stop. The last stop is always included, so that a second run checks everything and changes nothing.
    pub fn upgrade_path(
        &self,
        apiserver: &Version,
        kubelet: Option<&Version>,
        to: &Version,
    ) -> Result<Vec<UpgradeStop>, String> {
        let from = apiserver.minor();
        let last = to.minor();
        if to.release() < apiserver.release() {
            return Err(format!("{apiserver} to {to} is a downgrade, which Kubernetes does not support"));
        }
        if last.major != from.major {
            return Err(format!("{apiserver} to {to} is not a supported upgrade"));
        }

        let mut oldest_kubelet = kubelet.map_or(from, |kubelet| kubelet.minor().min(from));
        let mut stops: Vec<UpgradeStop> = Vec::new();
        for minor in from.minor + 1..=last.minor {
            let next = Minor { minor, ..from };
            let before = Minor { minor: minor - 1, ..from };
            let would_skip = oldest_kubelet < before && self.kubelet_stops.contains(&before);
            if would_skip || next.minor - oldest_kubelet.minor > self.kubelet_skew {
                // The kubelets cannot wait for this version, so they are upgraded one stop earlier.
                match stops.last_mut() {
                    Some(stop) => stop.kubelets = true,
                    None => stops.push(UpgradeStop { version: apiserver.release(), kubelets: true }),
                }
                oldest_kubelet = before;
            }

            let version = if next == last { to.clone() } else { self.release_of(next)? };
            stops.push(UpgradeStop { version, kubelets: false });
        }

        // The last stop brings the kubelets to the target.
        match stops.last_mut() {
            Some(stop) if stop.version == *to => stop.kubelets = true,
            _ => stops.push(UpgradeStop { version: to.clone(), kubelets: true }),
        }
        Ok(stops)
    }

    fn release_of(&self, minor: Minor) -> Result<Version, String> {
        let release = self.releases.iter().find(|release| release.minor() == minor);
        release.cloned().ok_or_else(|| {
            format!(
                "kup knows no {minor} release to use as an intermediate version; upgrade to one first, then continue from there"
            )
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn path(from: &str, kubelet: &str, to: &str) -> String {
        path_with(&[], from, kubelet, to)
    }

    fn path_with(stops: &[&str], from: &str, kubelet: &str, to: &str) -> String {
        let releases = ["v1.31.14", "v1.32.13", "v1.33.13", "v1.34.4", "v1.35.9", "v1.36.5"];
        let v = |text: &str| text.parse::<Version>().expect("a version");
        let kubelet_stops = stops.iter().map(|minor| minor.parse().expect("a minor version")).collect();
        let table = ReleaseTable { releases: releases.map(v).to_vec(), kubelet_skew: 3, kubelet_stops };
        match table.upgrade_path(&v(from), Some(&v(kubelet)), &v(to)) {
            Ok(stops) => {
                let kubelets = |stop: &UpgradeStop| if stop.kubelets { " with kubelets" } else { "" };
                let stops = stops.iter().map(|stop| format!("{}{}", stop.version, kubelets(stop)));
                stops.collect::<Vec<_>>().join(", ")
            }
            Err(why) => why,
        }
    }

    #[test]
    fn the_control_plane_stops_at_each_minor_and_the_kubelets_wait_as_long_as_they_may() {
        assert_eq!(path("v1.31.4", "v1.31.4", "v1.32.1"), "v1.32.1 with kubelets");
        assert_eq!(path("v1.31.4", "v1.31.4", "v1.33.2"), "v1.32.13, v1.33.2 with kubelets");
        assert_eq!(path("v1.31.4", "v1.31.4", "v1.34.2"), "v1.32.13, v1.33.13, v1.34.2 with kubelets");
        assert_eq!(
            path("v1.31.4", "v1.31.4", "v1.35.1"),
            "v1.32.13, v1.33.13, v1.34.4 with kubelets, v1.35.1 with kubelets"
        );
        assert_eq!(
            path("v1.30.1", "v1.30.1", "v1.36.5"),
            "v1.31.14, v1.32.13, v1.33.13 with kubelets, v1.34.4, v1.35.9, v1.36.5 with kubelets"
        );
    }

    #[test]
    fn kubelets_do_not_skip_a_version_whose_kubeadm_they_need() {
        let path = |from, kubelet, to| path_with(&["v1.35"], from, kubelet, to);
        assert_eq!(path("v1.34.4", "v1.34.4", "v1.36.5"), "v1.35.9 with kubelets, v1.36.5 with kubelets");
        assert_eq!(path("v1.35.2", "v1.34.4", "v1.36.5"), "v1.35.2 with kubelets, v1.36.5 with kubelets");
        assert_eq!(path("v1.33.4", "v1.33.4", "v1.35.1"), "v1.34.4, v1.35.1 with kubelets");
        assert_eq!(path("v1.35.2", "v1.35.2", "v1.37.1"), "v1.36.5, v1.37.1 with kubelets");
    }

    #[test]
    fn kubelets_that_lag_behind_come_along_before_the_control_plane_leaves_them() {
        assert_eq!(path("v1.33.4", "v1.31.2", "v1.34.2"), "v1.34.2 with kubelets");
        assert_eq!(path("v1.33.4", "v1.30.2", "v1.34.2"), "v1.33.4 with kubelets, v1.34.2 with kubelets");
        assert_eq!(
            path("v1.33.4", "v1.31.2", "v1.36.2"),
            "v1.34.4 with kubelets, v1.35.9, v1.36.2 with kubelets"
        );
    }

    #[test]
    fn where_the_cluster_is_there_already_the_last_hop_is_left() {
        assert_eq!(path("v1.34.2", "v1.34.2", "v1.34.2"), "v1.34.2 with kubelets");
        assert_eq!(path("v1.34.2", "v1.31.2", "v1.34.4"), "v1.34.4 with kubelets");
        // An upgrade that stopped halfway: one API server is already newer, but the oldest one counts.
        assert_eq!(path("v1.32.13", "v1.31.4", "v1.34.2"), "v1.33.13, v1.34.2 with kubelets");
    }

    #[test]
    fn there_is_no_way_down_nor_over_what_nobody_knows() {
        assert_eq!(
            path("v1.34.2", "v1.34.2", "v1.33.9"),
            "v1.34.2 to v1.33.9 is a downgrade, which Kubernetes does not support"
        );
        assert_eq!(
            path("v1.34.2", "v1.34.2", "v1.34.1"),
            "v1.34.2 to v1.34.1 is a downgrade, which Kubernetes does not support"
        );
        assert!(path("v1.36.1", "v1.36.1", "v1.38.0").starts_with("kup knows no v1.37 release"));
        assert_eq!(path("v1.36.1", "v1.36.1", "v1.37.0"), "v1.37.0 with kubelets", "the target is named");
    }
}
