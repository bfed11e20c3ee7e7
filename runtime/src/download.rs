//! What a step fetches from outside the cluster. A cluster without internet needs all of it in its mirrors.

use engine::inventory::Node;

/// One thing that a step downloads. Each `source` is the public place from which a mirror can copy it.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Download {
    /// A package for one kind of node.
    Package {
        /// Its name, such as `kubeadm`.
        name: String,
        /// Its version, without the revision of the package.
        version: String,
        /// The package manager of the node; empty if it is unknown.
        manager: String,
        /// The CPU architecture of the node, as Kubernetes names it.
        arch: String,
        /// The address of its repository; empty if it depends on the operating system.
        source: String,
    },
    /// A plain file.
    File {
        /// The address that the node asks.
        address: String,
        /// The address of the original.
        source: String,
    },
    /// A container image.
    Image {
        /// The name that the node pulls, with its tag.
        name: String,
        /// The name of the original.
        source: String,
    },
    /// A sentence about downloads that kup cannot list.
    Unknown(String),
}

impl Download {
    /// Returns a package for a node.
    pub fn package(node: &Node, name: &str, version: &str, source: &str) -> Download {
        let manager = serde_json::json!(node.packages);
        Download::Package {
            name: name.to_string(),
            version: version.to_string(),
            manager: manager.as_str().unwrap_or_default().to_string(),
            arch: node.arch.clone(),
            source: source.to_string(),
        }
    }

    /// Returns a file below the address `mirror`. Its original has the same path below `public`.
    pub fn file(address: &str, mirror: &str, public: &str) -> Download {
        let source = match address.strip_prefix(mirror.trim_end_matches('/')) {
            Some(path) => format!("{public}{path}"),
            None => address.to_string(),
        };
        Download::File { address: address.to_string(), source }
    }
}
