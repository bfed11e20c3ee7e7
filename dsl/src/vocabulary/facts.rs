//! The facts of a node that a playbook can read, with their types.

use std::sync::LazyLock;

use crate::value::Type;

/// A fact of a node.
pub(crate) struct NodeFact {
    pub name: &'static str,
    pub ty: Type,
    example: Option<&'static str>,
}

/// All facts, with an example if the values are not obvious.
pub(crate) static FACTS: LazyLock<Vec<NodeFact>> = LazyLock::new(|| {
    let one_of = |words: &[&str]| Type::Word(words.iter().map(ToString::to_string).collect());
    vec![
        NodeFact { name: "name", ty: Type::Text, example: None },
        NodeFact { name: "role", ty: one_of(&["control_plane", "etcd", "worker"]), example: None },
        NodeFact { name: "control_plane", ty: Type::Bool, example: None },
        NodeFact { name: "etcd", ty: Type::Bool, example: None },
        NodeFact { name: "stacked", ty: Type::Bool, example: None },
        NodeFact { name: "worker", ty: Type::Bool, example: None },
        NodeFact {
            name: "taints",
            ty: Type::List(Box::new(Type::Text)),
            example: Some("nvidia.com/gpu=present:NoSchedule"),
        },
        NodeFact { name: "gpu", ty: Type::Number, example: None },
        NodeFact { name: "zone", ty: Type::Text, example: Some("eu-central-1a") },
        NodeFact { name: "pool", ty: Type::Text, example: Some("web") },
        NodeFact { name: "os", ty: Type::Text, example: Some("Ubuntu 24.04.2 LTS") },
        NodeFact { name: "arch", ty: Type::Text, example: Some("amd64") },
        NodeFact { name: "kernel", ty: Type::Text, example: Some("6.8.0-60-generic") },
        NodeFact { name: "cgroup", ty: one_of(&["v1", "v2"]), example: None },
        NodeFact { name: "runtime", ty: Type::Text, example: Some("containerd://1.7.27") },
        NodeFact { name: "runtime_version", ty: Type::Version, example: Some("v1.7.27") },
        NodeFact { name: "ready", ty: Type::Bool, example: None },
        NodeFact { name: "schedulable", ty: Type::Bool, example: None },
        NodeFact { name: "kubelet", ty: Type::Version, example: None },
        NodeFact { name: "apiserver", ty: Type::Version, example: None },
        NodeFact { name: "package_manager", ty: Type::Text, example: Some("apt") },
        NodeFact { name: "windows", ty: Type::Bool, example: None },
        NodeFact { name: "kernel_version", ty: Type::Version, example: Some("v6.8.0") },
        NodeFact { name: "internal_ip", ty: Type::Text, example: Some("10.0.0.11") },
        NodeFact { name: "external_ip", ty: Type::Text, example: Some("203.0.113.11") },
        NodeFact { name: "kubeadm", ty: Type::Bool, example: None },
    ]
});

/// The facts that are newer than the first release. In a `where`, a variable with such a name keeps its meaning.
pub(crate) const LATER_FACTS: [&str; 4] = ["kernel_version", "internal_ip", "external_ip", "kubeadm"];

/// Returns the names of the facts.
pub fn fact_names() -> impl Iterator<Item = &'static str> + Clone {
    FACTS.iter().map(|fact| fact.name)
}

/// Returns the type of a fact.
pub(crate) fn fact(name: &str) -> Option<Type> {
    FACTS.iter().find(|fact| fact.name == name).map(|fact| fact.ty.clone())
}

/// Returns the end of the description of a fact: an example, if there is one.
pub(crate) fn fact_example(name: &str) -> String {
    let example = FACTS.iter().find(|fact| fact.name == name).and_then(|fact| fact.example);
    example.map_or_else(String::new, |example| format!(", for example `{example}`"))
}
