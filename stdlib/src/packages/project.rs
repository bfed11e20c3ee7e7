//! The projects whose repositories kup edits. Each has one address for each minor release.

/// Whose packages a step handles.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Project {
    /// kubeadm, kubelet, kubectl and cri-tools.
    Kubernetes,
    /// <https://github.com/cri-o/packaging>
    CriO,
    /// Packages from any repository of the node, such as containerd.
    Other,
}

impl Project {
    /// Returns the name for messages.
    pub(crate) fn name(self) -> &'static str {
        match self {
            Project::Kubernetes => "Kubernetes",
            Project::CriO => "CRI-O",
            Project::Other => "another vendor",
        }
    }

    /// Returns the name for files, and the ID of the repository in the documentation of the project.
    pub(super) fn id(self) -> &'static str {
        match self {
            Project::Kubernetes => "kubernetes",
            Project::CriO => "cri-o",
            Project::Other => "other",
        }
    }

    /// Returns the packages that each repository of the project has.
    pub(crate) fn packages(self) -> Vec<String> {
        match self {
            Project::Kubernetes => super::KUBERNETES.map(String::from).to_vec(),
            Project::CriO => vec!["cri-o".to_string()],
            Project::Other => Vec::new(),
        }
    }

    /// Returns the server on which the project publishes its packages.
    pub(super) fn origin(self) -> &'static str {
        match self {
            Project::Kubernetes | Project::Other => "https://pkgs.k8s.io",
            Project::CriO => "https://download.opensuse.org",
        }
    }

    /// Returns an example of an address, and the page that explains the setup.
    pub(super) fn setup(self) -> (&'static str, &'static str) {
        match self {
            Project::Kubernetes | Project::Other => (
                "https://pkgs.k8s.io/core:/stable:/v1.34/deb/",
                "kubernetes.io, tasks/administer-cluster/kubeadm/change-package-repository",
            ),
            Project::CriO => (
                "https://download.opensuse.org/repositories/isv:/cri-o:/stable:/v1.34/deb/",
                "https://github.com/cri-o/packaging",
            ),
        }
    }

    /// Returns the position after the part of an address that identifies the project. The minor release follows it.
    pub(crate) fn end_in(self, line: &str) -> Option<usize> {
        let parts: &[&str] = match self {
            Project::Kubernetes => &["core:/stable:", "core:/prerelease:", "core/stable", "core/prerelease"],
            Project::CriO => &["cri-o:/stable:", "cri-o:/prerelease:", "cri-o/stable", "cri-o/prerelease"],
            Project::Other => &[],
        };
        parts.iter().find_map(|part| Some(line.find(part)? + part.len()))
    }
}
