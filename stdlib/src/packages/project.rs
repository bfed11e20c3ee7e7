//! The projects whose repositories kup edits. Each has one address for each minor release.

/// The project whose packages a step handles.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum PackageProject {
    /// kubeadm, kubelet, kubectl and cri-tools.
    Kubernetes,
    /// <https://github.com/cri-o/packaging>
    CriO,
    /// Packages from any repository of the node, such as containerd.
    Other,
}

impl PackageProject {
    /// Returns the name for messages.
    pub(crate) fn name(self) -> &'static str {
        match self {
            PackageProject::Kubernetes => "Kubernetes",
            PackageProject::CriO => "CRI-O",
            PackageProject::Other => "another vendor",
        }
    }

    /// Returns the name for files, and the ID of the repository in the documentation of the project.
    pub(super) fn id(self) -> &'static str {
        match self {
            PackageProject::Kubernetes => "kubernetes",
            PackageProject::CriO => "cri-o",
            PackageProject::Other => "other",
        }
    }

    /// Returns the packages that each repository of the project has.
    pub(crate) fn packages(self) -> Vec<String> {
        match self {
            PackageProject::Kubernetes => super::KUBERNETES.map(String::from).to_vec(),
            PackageProject::CriO => vec!["cri-o".to_string()],
            PackageProject::Other => Vec::new(),
        }
    }

    /// Returns the server on which the project publishes its packages.
    pub(super) fn origin(self) -> &'static str {
        match self {
            PackageProject::Kubernetes | PackageProject::Other => "https://pkgs.k8s.io",
            PackageProject::CriO => "https://download.opensuse.org",
        }
    }

    /// Returns an example of an address, and the page that explains the setup.
    pub(super) fn setup(self) -> (&'static str, &'static str) {
        match self {
            PackageProject::Kubernetes | PackageProject::Other => (
                "https://pkgs.k8s.io/core:/stable:/v1.34/deb/",
                "kubernetes.io, tasks/administer-cluster/kubeadm/change-package-repository",
            ),
            PackageProject::CriO => (
                "https://download.opensuse.org/repositories/isv:/cri-o:/stable:/v1.34/deb/",
                "https://github.com/cri-o/packaging",
            ),
        }
    }

    /// Returns the position after the part of an address that identifies the project. The minor release follows it.
    pub(crate) fn end_in(self, line: &str) -> Option<usize> {
        let parts: &[&str] = match self {
            PackageProject::Kubernetes => {
                &["core:/stable:", "core:/prerelease:", "core/stable", "core/prerelease"]
            }
            PackageProject::CriO => {
                &["cri-o:/stable:", "cri-o:/prerelease:", "cri-o/stable", "cri-o/prerelease"]
            }
            PackageProject::Other => &[],
        };
        parts.iter().find_map(|part| Some(line.find(part)? + part.len()))
    }
}
