//! A verb's properties and the roles of its arguments, as its header declares them. Other code asks for these, so it
//! depends on neither the verb's name nor its parameter names.

use serde::{Deserialize, Serialize};

use crate::value::Type;

/// The `argument` and `property` clauses of a header.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct VerbTraits {
    /// The parameters that have a role.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub roles: Vec<(ArgumentRole, String)>,
    /// The properties of the verb.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub properties: Vec<VerbProperty>,
}

impl VerbTraits {
    /// Returns whether the header declares nothing.
    pub fn is_empty(&self) -> bool {
        self.roles.is_empty() && self.properties.is_empty()
    }

    /// Returns the names of the parameters with a role.
    pub fn params(&self, role: ArgumentRole) -> impl Iterator<Item = &str> {
        self.roles.iter().filter(move |(own, _)| *own == role).map(|(_, name)| name.as_str())
    }

    /// Returns the name of the first parameter with a role.
    pub fn param(&self, role: ArgumentRole) -> Option<&str> {
        self.params(role).next()
    }

    /// Returns whether a shell runs the value of a parameter.
    pub fn is_command_line(&self, name: &str) -> bool {
        self.params(ArgumentRole::Command).chain(self.params(ArgumentRole::Guard)).any(|param| param == name)
    }
}

/// The meaning of an argument, as in `argument command(line)`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum ArgumentRole {
    /// The user's command line.
    Command,
    /// The user's script file.
    Script,
    /// Data that the step writes, or passes to its script.
    Content,
    /// A local Jinja file. The plan renders it into the first `content` argument.
    Template,
    /// The pattern of the lines that the step replaces in its file.
    Replaced,
    /// A command line that succeeds if the work is already done.
    Guard,
    /// The files that are backed up for the undo.
    KeptFiles,
    /// Whether the output is hidden.
    Sensitive,
    /// The time between two attempts of a command that is polled.
    Interval,
    /// The path of the file that the step writes.
    File,
    /// The service that the step sets up or restarts.
    Service,
    /// Whether the service runs after the step.
    Running,
    /// With `skip`, a restart leaves a stopped service alone.
    IfStopped,
    /// The API object that the step edits. `none` means its Node.
    Object,
    /// The namespace of that object.
    Namespace,
    /// The label, annotation or field that the step sets.
    Key,
    /// The target of the wait: `node`, `control_plane`, `cluster` or another part.
    HealthScope,
    /// Whether the step runs although nothing on the node asks for it.
    Force,
    /// Whether the step runs its tests.
    Tests,
    /// The static pods that the step stops or starts.
    StaticPods,
    /// The Kubernetes packages that the step installs.
    Packages,
    /// The package of the container runtime.
    RuntimePackage,
    /// The directory with kubeadm's patches on the node.
    Patches,
    /// The local file with new settings for all kubelets.
    KubeletConfiguration,
    /// With `allow` or `only`, the step may install an older version.
    Downgrade,
    /// With `refuse`, a drain keeps pods that have data in an emptyDir. The parameter is named after its setting.
    Emptydir,
}

impl ArgumentRole {
    /// Returns whether a parameter of this type can have the role.
    pub(crate) fn accepts(self, ty: &Type) -> bool {
        let ty = ty.bare();
        let has_words = |wanted: &[&str]| match ty {
            Type::Word(words) => wanted.iter().all(|wanted| words.iter().any(|word| word == wanted)),
            _ => false,
        };
        match self {
            ArgumentRole::Command
            | ArgumentRole::Replaced
            | ArgumentRole::Guard
            | ArgumentRole::File
            | ArgumentRole::Service
            | ArgumentRole::Object
            | ArgumentRole::Namespace
            | ArgumentRole::Key
            | ArgumentRole::RuntimePackage
            | ArgumentRole::Patches => *ty == Type::Text,
            ArgumentRole::Script | ArgumentRole::Template | ArgumentRole::KubeletConfiguration => {
                *ty == Type::Path
            }
            ArgumentRole::Content => *ty.element() == Type::Text,
            ArgumentRole::KeptFiles => matches!(ty, Type::List(of) if **of == Type::Text),
            ArgumentRole::Sensitive | ArgumentRole::Running | ArgumentRole::Force | ArgumentRole::Tests => {
                *ty == Type::Bool
            }
            ArgumentRole::Interval => *ty == Type::Duration,
            ArgumentRole::StaticPods | ArgumentRole::Packages => {
                matches!(ty, Type::List(of) if matches!(**of, Type::Word(_)))
            }
            ArgumentRole::IfStopped => has_words(&["skip"]),
            ArgumentRole::HealthScope => has_words(&["node", "control_plane", "cluster"]),
            ArgumentRole::Downgrade => has_words(&["only"]),
            ArgumentRole::Emptydir => has_words(&["refuse"]),
        }
    }
}

/// A fact about a verb that checks and forecasts need, as in `property restarts_runtime`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum VerbProperty {
    /// It restarts the container runtime, or may do so.
    RestartsRuntime,
    /// It installs packages that the plan cannot list.
    ChangesPackages,
    /// It replaces the kubelet's configuration.
    ConfiguresKubelet,
    /// It replaces the static pod manifests.
    WritesStaticPods,
    /// It applies a manifest or a chart.
    InstallsAddon,
    /// It waits for all workloads.
    AwaitsWorkloads,
    /// It waits for the pods that were evicted from its node.
    AwaitsPods,
    /// It waits for the rollout of one workload.
    AwaitsRollout,
    /// It stands for an `approve` between steps.
    AwaitsApproval,
    /// Its check already accounts for the plan's earlier upgrades, so they create no work for it.
    LooksAhead,
}
