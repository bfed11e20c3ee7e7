//! The session of a run: the data that all its steps share.

use std::path::PathBuf;
use std::sync::Arc;

use engine::inventory::Inventory;

use crate::port::Ports;
use crate::readonly::read_only;
use crate::secret::Secrets;

/// The ID in the session of a plan, which is not a run yet.
const PLAN: &str = "plan";

/// The data that all steps of a run share.
#[derive(Clone)]
pub struct Session {
    /// The id of the run. It is part of the names of files and units that the run leaves on nodes.
    pub run_id: String,
    /// The directory of the playbook. Relative paths in the playbook refer to it.
    pub playbook_dir: PathBuf,
    /// The ports to the outside world.
    pub ports: Ports,
    /// The cluster as it was when the plan was made.
    pub inventory: Arc<Inventory>,
    /// The secrets of the playbook.
    pub secrets: Arc<Secrets>,
}

impl Session {
    /// Returns whether the steps are only probed for a plan.
    pub fn is_plan(&self) -> bool {
        self.run_id == PLAN
    }

    /// Returns the session in which the steps of a plan are probed. It cannot change anything, and reads no
    /// further secret.
    pub fn for_probes(&self) -> Session {
        Session {
            run_id: PLAN.to_string(),
            ports: read_only(self.ports.clone()),
            secrets: Arc::new(self.secrets.closed_copy()),
            ..self.clone()
        }
    }
}
