//! The metrics that a run sends. `metrics.rs` has their values.

/// What a server knows about a metric, besides its values.
pub(super) struct Metric {
    pub(super) name: &'static str,
    pub(super) description: &'static str,
    pub(super) unit: &'static str,
}

pub(super) const STEPS_DONE: Metric =
    Metric { name: "kup.steps.done", description: "The steps that have succeeded", unit: "{step}" };

pub(super) const STEPS_FAILED: Metric =
    Metric { name: "kup.steps.failed", description: "The steps that have failed for good", unit: "{step}" };

pub(super) const STEPS_RETRIED: Metric = Metric {
    name: "kup.steps.retried",
    description: "The failed attempts after which another one follows",
    unit: "{step}",
};

pub(super) const NODES_DONE: Metric =
    Metric { name: "kup.nodes.done", description: "The nodes on which all changes are done", unit: "{node}" };

pub(super) const NODES_LEFT: Metric =
    Metric { name: "kup.nodes.left", description: "The nodes on which changes are left", unit: "{node}" };

pub(super) const RUN_DURATION: Metric = Metric {
    name: "kup.run.duration",
    description: "The time since the start of the run, without pauses",
    unit: "s",
};

pub(super) const RUN_WAITS_FOR_PERSON: Metric = Metric {
    name: "kup.run.waits_for_person",
    description: "1 if the run asks for an approval, is paused or has failed",
    unit: "",
};

pub(super) const NODE_OUT_OF_SERVICE: Metric =
    Metric { name: "kup.node.out_of_service", description: "How long a node is out of service", unit: "s" };

pub(super) const ADDRESS_FAILED: Metric = Metric {
    name: "kup.address.failed",
    description: "How long requests to the API or to an address have failed",
    unit: "s",
};

pub(super) const ADDRESS_NOT_MEASURED: Metric = Metric {
    name: "kup.address.not_measured",
    description: "The time of the run in which kup could not judge an address",
    unit: "s",
};

pub(super) const WORKLOAD_LOWEST_READY: Metric = Metric {
    name: "kup.workload.lowest_ready",
    description: "The lowest number of ready pods of a workload that has lacked some",
    unit: "{pod}",
};

pub(super) const STEP_DURATION: Metric = Metric {
    name: "kup.step.duration",
    description: "How long steps took, with all their attempts",
    unit: "s",
};
