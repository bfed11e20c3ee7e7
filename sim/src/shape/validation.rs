//! Checks that a shape describes a cluster or hosts that can be simulated.

use std::collections::HashSet;

use dsl::written;

use super::choices::{Distribution, EtcdLayout, EtcdPlace, OperatingSystem, Provider};
use super::scenario::{self, LOCAL};
use super::{Shape, ShapeError, minor, objects, workload};

impl Shape {
    pub(super) fn validated(mut self) -> Result<Shape, ShapeError> {
        scenario::check(&mut self)?;
        if !self.has_cluster() {
            return self.check_hosts().map(|()| self);
        }
        self.read_versions()?;
        self.check_control_plane()?;
        self.check_pools()?;
        if let Some(expired) = &self.expired {
            let exist = expired.control_plane.iter().chain(&expired.kubelets).all(|node| self.has_node(node));
            require(exist, "`expired` lists a node that does not exist")?;
        }
        workload::check(&self)?;
        objects::parse(&self)?;
        Ok(self)
    }

    /// Checks all versions, and gives them the spelling of Kubernetes.
    fn read_versions(&mut self) -> Result<(), ShapeError> {
        if self.version.is_empty() {
            return invalid("a cluster needs a version, such as `version = \"v1.33.4\"`");
        }
        let pools = self.pools.iter_mut().filter_map(|pool| pool.version.as_mut());
        let others = pools.chain(&mut self.upgraded_from).chain(&mut self.downloaded);
        for text in std::iter::once(&mut self.version).chain(others) {
            if let Ok(version) = written::version(text) {
                *text = version.to_string();
            }
            if minor(text).is_none() {
                return invalid(format!("`{text}` is not a valid version; expected a value like `v1.33.4`"));
            }
        }
        if let Some(text) = &self.containerd
            && (text.split('.').count() != 3 || text.split('.').any(|number| number.parse::<u32>().is_err()))
        {
            return invalid(format!(
                "`{text}` is not a valid containerd version; expected a value like `1.7.27`"
            ));
        }
        if let EtcdPlace::Hosts(etcd) = &mut self.etcd
            && let Some(text) = &mut etcd.version
            && let Ok(version) = written::version(text)
        {
            *text = version.release().bare();
        }
        Ok(())
    }

    /// Checks that the control plane fits the distribution and the provider.
    fn check_control_plane(&self) -> Result<(), ShapeError> {
        let is_managed = self.managed.is_some();
        let has_nodes = self.control_plane > 0;
        if !self.components.is_kubeadm() && Distribution::of(&self.version) != Distribution::Kubeadm {
            return invalid(format!("`components` cannot be used with {}", self.version));
        }
        let is_kubeadm = self.distribution() == Distribution::Kubeadm && !is_managed;
        let has_windows = self.pools.iter().any(|pool| pool.os == OperatingSystem::Windows);
        require(is_kubeadm || !has_windows, "`os = \"windows\"` is simulated for kubeadm workers only")?;
        if is_managed && has_nodes {
            return invalid(
                "a managed cluster has no control plane nodes; use a spec like `0+3@v1.33.4-eks`",
            );
        }
        let is_gke = self.managed == Some(Provider::Gke);
        require(is_gke || !self.autopilot, "`autopilot` requires `managed = \"gke\"`")?;
        let can_have_sqlite = self.distribution() == Distribution::K3s
            && self.control_plane == 1
            && self.etcd == EtcdPlace::default();
        require(can_have_sqlite || !self.sqlite, "`sqlite` requires k3s with a single server")?;
        require(has_nodes || is_managed, "a cluster needs a control plane node")?;
        let has_service = self.etcd == EtcdPlace::ControlPlane(EtcdLayout::Service);
        require(is_kubeadm || !has_service, "`etcd = \"service\"` is simulated for kubeadm only")?;
        let has_layout = self.ipv6 || self.api_port.is_some() || self.certificates_dir.is_some();
        require(
            is_kubeadm || !has_layout,
            "`ipv6`, `api_port` and `certificates_dir` are simulated for kubeadm only",
        )?;
        match self.unlabelled.iter().find(|name| !self.is_control_plane(name)) {
            Some(name) => invalid(format!("`unlabelled`: unknown control plane node `{name}`")),
            None => Ok(()),
        }
    }

    /// Checks the pools, the hosts of an external etcd, and the names of the nodes.
    fn check_pools(&self) -> Result<(), ShapeError> {
        let mut names: Vec<&str> = self.pools.iter().map(|pool| pool.name.as_str()).collect();
        if let Some(name) = names.iter().find(|name| !is_pool_name(name)) {
            let hint = "use lowercase letters, digits and `-`";
            return invalid(format!("`{}` is not a valid pool name: {hint}", name.escape_debug()));
        }
        // The nodes of a pool `cp` or `e` would have the names of control plane nodes or of etcd hosts.
        names.push("cp");
        if let Some(etcd) = self.external_etcd() {
            names.push("e");
            require(etcd.hosts > 0, "external etcd needs at least one host")?;
            if let Some(version) = etcd.version.as_ref().filter(|v| !is_etcd_version(v)) {
                return invalid(format!(
                    "`{version}` is not a valid etcd version; expected a value like `3.5.24`"
                ));
            }
        }
        if let Some(version) = self.etcd_patch.as_ref().filter(|v| !is_etcd_version(v)) {
            return invalid(format!(
                "`{version}` is not a valid etcd version; expected a value like `3.6.11`"
            ));
        }
        names.sort_unstable();
        if let Some(pair) = names.windows(2).find(|pair| pair[0] == pair[1]) {
            return invalid(format!("the pool name `{}` is already in use", pair[0]));
        }
        for taint in self.pools.iter().flat_map(|p| &p.taints) {
            if !matches!(taint.rsplit_once(':'), Some((_, "NoSchedule" | "PreferNoSchedule" | "NoExecute"))) {
                return invalid(format!(
                    "`{taint}` is not a valid taint; expected a value like `key=value:NoSchedule`"
                ));
            }
        }
        let pools = self.pools.iter().map(|pool| (pool.count, &*pool.nodes));
        check_names("node", std::iter::once((self.control_plane, &*self.control_plane_nodes)).chain(pools))
    }

    /// Checks a list of hosts without a cluster.
    fn check_hosts(&self) -> Result<(), ShapeError> {
        let only_hosts = Shape {
            hosts: self.hosts.clone(),
            packages: self.packages,
            answers: self.answers.clone(),
            ..Shape::default()
        };
        if *self != only_hosts {
            return invalid("`hosts` can only be combined with `packages` and `answer`");
        }
        check_names("host", std::iter::once((self.hosts.len(), &*self.hosts)))
    }
}

/// Checks lists of names of nodes or hosts. Each list comes with the length that it must have, unless it is empty.
fn check_names<'n>(what: &str, lists: impl Iterator<Item = (usize, &'n [String])>) -> Result<(), ShapeError> {
    let mut known = HashSet::new();
    for (count, names) in lists {
        if !names.is_empty() && names.len() != count {
            return invalid(format!("{count} {what}s cannot have {} names", names.len()));
        }
        for name in names {
            if !is_node_name(name) {
                let hint = "use lowercase letters, digits, `-` and `.`";
                return invalid(format!("`{}` is not a valid {what} name: {hint}", name.escape_debug()));
            }
            if !known.insert(name) {
                return invalid(format!("two {what}s are named `{name}`"));
            }
        }
    }
    Ok(())
}

pub(super) fn require(is_true: bool, why: &str) -> Result<(), ShapeError> {
    if is_true { Ok(()) } else { invalid(why) }
}

pub(super) fn invalid<T>(why: impl Into<String>) -> Result<T, ShapeError> {
    Err(ShapeError(why.into()))
}

/// Returns whether a text can be the name of a node or host.
pub(super) fn is_node_name(text: &str) -> bool {
    let is_plain = |c: char| c.is_ascii_lowercase() || c.is_ascii_digit();
    let ends = text.starts_with(is_plain) && text.ends_with(is_plain);
    ends && text.chars().all(|c| is_plain(c) || matches!(c, '-' | '.')) && text != LOCAL
}

/// Returns whether a text can be the name of a pool. Its nodes are named `NAME1`, `NAME2`, so these must be valid node names.
pub(super) fn is_pool_name(text: &str) -> bool {
    let inner = |c: char| c.is_ascii_lowercase() || c.is_ascii_digit() || c == '-';
    text.starts_with(|c: char| c.is_ascii_lowercase()) && text.chars().all(inner)
}

fn is_etcd_version(text: &str) -> bool {
    let numbers: Vec<&str> = text.split('.').collect();
    numbers.len() == 3 && numbers[0] == "3" && numbers.iter().all(|number| number.parse::<u16>().is_ok())
}
