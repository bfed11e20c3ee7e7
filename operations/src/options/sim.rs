//! The values of `--sim`: a shape, a file with a shape, or the cluster of an earlier run.

use std::path::PathBuf;

use runtime::journal::RunDir;

use crate::options::run::RunOptions;

/// The version of the cluster in all examples, and of the default simulated cluster. After a change of this version or of
/// [`EXAMPLE_TARGET`], `tests/docs/versions.rs` moves the examples.
pub const EXAMPLE_VERSION: &str = "v1.36.8";

/// The version to which the examples upgrade. It is the newest patch, so that their plans propose no other one.
pub const EXAMPLE_TARGET: &str = "v1.37.4";

/// The patch of etcd in the cluster of the examples. It is well kept, so its plan for [`EXAMPLE_TARGET`] has no warning.
pub(crate) const EXAMPLE_ETCD: &str = "3.6.11";

/// The numbers of control plane nodes and workers in the default simulated cluster.
pub(crate) const DEFAULT_NODES: &str = "3+5";

/// The value of a `--sim` without a shape, until the command line has chosen the cluster.
pub const DEFAULT_SHAPE: &str = "default";

/// The start of a value of `--sim` that names the cluster of a run.
pub(crate) const OF_RUN: &str = "run:";

/// Returns the options of a simulated run for another run on the same cluster. That cluster has the faults and answers already.
pub(crate) fn on_same_cluster(args: RunOptions, folder: &RunDir) -> RunOptions {
    let sim = Some(format!("{OF_RUN}{}", folder.run()));
    RunOptions { sim, fault: Vec::new(), answer: Vec::new(), seed: None, ..args }
}

/// Returns whether a value of `--sim` names the cluster of a run.
pub fn is_of_run(sim: &str) -> bool {
    sim.starts_with(OF_RUN)
}

/// Changes the path of a shape file. Any other shape stays as it is.
pub(crate) fn with_path(shape: &str, change: impl FnOnce(PathBuf) -> PathBuf) -> String {
    let is_file = is_shape_file(shape);
    if is_file { change(PathBuf::from(shape)).to_string_lossy().into_owned() } else { shape.to_string() }
}

/// Returns whether a value of `--sim` names a file.
pub fn is_shape_file(shape: &str) -> bool {
    shape.to_ascii_lowercase().ends_with(".toml")
}

/// The file in the folder of a run with the parameters of its simulated cluster.
pub(crate) const SIMULATION_FILE: &str = "simulation.jsonl";

/// Returns whether the folder of a run has the parameters of a simulated cluster.
pub(crate) fn has_simulation(folder: &RunDir) -> bool {
    folder.path().join(SIMULATION_FILE).exists()
}

/// Returns the run that has created the simulated cluster of a run, or `None` for a real run. The UID cannot identify such a
/// cluster, because it follows from the seed.
pub(crate) fn first_run(folder: &RunDir) -> Option<String> {
    let text = std::fs::read_to_string(folder.path().join(SIMULATION_FILE)).ok()?;
    let parameters: serde_json::Value = serde_json::from_str(text.lines().next()?).ok()?;
    Some(parameters["first_run"].as_str().unwrap_or(folder.run()).to_string())
}
