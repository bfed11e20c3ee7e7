//! The projects whose repositories kup edits. Each has one address for each minor release.

/// Whose packages a step handles.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Product {
    /// kubeadm, kubelet, kubectl and cri-tools.
    Kubernetes,
    /// <https://github.com/cri-o/packaging>
    CriO,
    /// Packages from any repository of the node, such as containerd.
    Other,
}

impl Product {
    /// Returns the name for messages.
    pub(crate) fn name(self) -> &'static str {
        match self {
            Product::Kubernetes => "Kubernetes",
            Product::CriO => "CRI-O",
            Product::Other => "another vendor",
        }
    }

    /// Returns the name for files, and the ID of the repository in the documentation of the project.
    pub(super) fn id(self) -> &'static str {
        match self {
            Product::Kubernetes => "kubernetes",
            Product::CriO => "cri-o",
            Product::Other => "other",
        }
    }

    /// Returns the packages that each repository of the project has.
    pub(crate) fn packages(self) -> Vec<String> {
        match self {
            Product::Kubernetes => super::KUBERNETES.map(String::from).to_vec(),
            Product::CriO => vec!["cri-o".to_string()],
            Product::Other => Vec::new(),
        }
    }

    /// Returns the server on which the project publishes its packages.
    pub(super) fn origin(self) -> &'static str {
        match self {
            Product::Kubernetes | Product::Other => "https://pkgs.k8s.io",
            Product::CriO => "https://download.opensuse.org",
        }
    }

    /// Returns an example of an address, and the page that explains the setup.
    pub(super) fn setup(self) -> (&'static str, &'static str) {
        match self {
            Product::Kubernetes | Product::Other => (
                "https://pkgs.k8s.io/core:/stable:/v1.34/deb/",
                "kubernetes.io, tasks/administer-cluster/kubeadm/change-package-repository",
            ),
            Product::CriO => (
                "https://download.opensuse.org/repositories/isv:/cri-o:/stable:/v1.34/deb/",
                "https://github.com/cri-o/packaging",
            ),
        }
    }

    /// Returns the position after the part of an address that identifies the project. The minor release follows it.
    pub(crate) fn end_in(self, line: &str) -> Option<usize> {
        let parts: &[&str] = match self {
            Product::Kubernetes => &["core:/stable:", "core:/prerelease:", "core/stable", "core/prerelease"],
            Product::CriO => &["cri-o:/stable:", "cri-o:/prerelease:", "cri-o/stable", "cri-o/prerelease"],
            Product::Other => &[],
        };
        parts.iter().find_map(|part| Some(line.find(part)? + part.len()))
    }
}
