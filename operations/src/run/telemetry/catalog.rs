//! The metrics that a run sends. `metrics.rs` has their values.

/// What a server knows about a metric, besides its values.
pub(super) struct Metric {
    pub(super) name: &'static str,
    pub(super) description: &'static str,
    pub(super) unit: &'static str,
}

pub(super) const STEPS_DONE: Metric =
    Metric { name: "kup.steps.done", description: "Number of steps that succeeded", unit: "{step}" };

pub(super) const STEPS_FAILED: Metric = Metric {
    name: "kup.steps.failed",
    description: "Number of steps that failed permanently",
    unit: "{step}",
};

pub(super) const STEPS_RETRIED: Metric = Metric {
    name: "kup.steps.retried",
    description: "Number of failed attempts that were retried",
    unit: "{step}",
};

pub(super) const NODES_DONE: Metric =
    Metric { name: "kup.nodes.done", description: "Number of nodes with all changes done", unit: "{node}" };

pub(super) const NODES_LEFT: Metric =
    Metric { name: "kup.nodes.left", description: "Number of nodes with changes remaining", unit: "{node}" };

pub(super) const RUN_DURATION: Metric = Metric {
    name: "kup.run.duration",
    description: "Time since the run started, excluding pauses",
    unit: "s",
};

pub(super) const RUN_WAITS_FOR_PERSON: Metric = Metric {
    name: "kup.run.waits_for_person",
    description: "1 if the run is waiting for approval, is paused or has failed",
    unit: "",
};

pub(super) const NODE_OUT_OF_SERVICE: Metric =
    Metric { name: "kup.node.out_of_service", description: "Time a node has been out of service", unit: "s" };

pub(super) const ADDRESS_FAILED: Metric = Metric {
    name: "kup.address.failed",
    description: "Time during which requests to the API server or a monitored URL failed",
    unit: "s",
};

pub(super) const ADDRESS_NOT_MEASURED: Metric = Metric {
    name: "kup.address.not_measured",
    description: "Time during which kup could not measure the API server or a monitored URL",
    unit: "s",
};

pub(super) const WORKLOAD_LOWEST_READY: Metric = Metric {
    name: "kup.workload.lowest_ready",
    description: "Lowest number of ready pods for a workload that was degraded",
    unit: "{pod}",
};

pub(super) const STEP_DURATION: Metric =
    Metric { name: "kup.step.duration", description: "Step duration, including all attempts", unit: "s" };
