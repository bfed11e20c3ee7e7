//! The order in which runs have worked on one simulated cluster. It gives each of them its name on the simulated nodes.

use std::io;

use runtime::journal::{RunDir, RunStore};
use serde::{Deserialize, Serialize};

use crate::options::sim::{SIMULATION_FILE, first_run};
use crate::record::run_location::store_of;
use crate::record::run_record::{RunRecord, SIMULATED};

/// The time from the start or continuation of a run until another run works on the cluster, or a person repairs a node. Each
/// turn but the first is a line in the file of the first run.
#[derive(Serialize, Deserialize)]
pub(crate) struct SimulationTurn {
    #[serde(rename = "turn")]
    pub(crate) run: String,
    /// The number of events that the run had before.
    pub(crate) from: usize,
    /// The node that a person has repaired before the turn.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) repair: Option<String>,
}

/// Reads the turns on the cluster that the run `first` has created.
pub(crate) fn read(first: &RunDir) -> io::Result<Vec<SimulationTurn>> {
    let text = std::fs::read_to_string(first.path().join(SIMULATION_FILE))?;
    let mut turns = vec![SimulationTurn { run: first.run().to_string(), from: 0, repair: None }];
    // kup 0.1.0 wrote other lines, which are not needed.
    for line in text.lines().filter(|line| line.starts_with("{\"turn\"")) {
        turns.push(serde_json::from_str(line)?);
    }
    Ok(turns)
}

/// Returns the name of a run on the nodes. It does not contain the ID, so that the same seed gives the same journal.
pub(crate) fn name(turns: &[SimulationTurn], run: &str) -> String {
    match turns.iter().take_while(|turn| turn.run != run).filter(|turn| turn.repair.is_none()).count() {
        0 => SIMULATED.to_string(),
        index => format!("{SIMULATED}-{}", index + 1),
    }
}

impl RunRecord {
    /// Returns the name under which the nodes record this run's changes. For a real run, this is its ID.
    pub(super) fn name_on_nodes(&self) -> String {
        let first =
            first_run(&self.folder).and_then(|first| RunStore::new(store_of(&self.folder)?).get(&first));
        match first.map(|first| read(&first)) {
            Some(Ok(turns)) => name(&turns, self.id()),
            Some(Err(_)) | None => self.id().to_string(),
        }
    }
}
