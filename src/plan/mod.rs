//! Makes the plan for a cluster, and shows it with its estimate.

pub(crate) mod accept;
mod applications;
pub(crate) mod estimate;
pub(crate) mod example_clusters;
pub(crate) mod laws;
pub(crate) mod logins;
pub(crate) mod outages;
pub(crate) mod output;
pub(crate) mod own_commands;
pub(crate) mod params;
pub mod planning;
pub(crate) mod snapshots;
