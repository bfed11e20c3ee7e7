//! Makes the plan for a cluster, with its estimate and the verdict of its checks.

pub mod accept;
pub(crate) mod applications;
pub mod commands;
pub mod default_cluster;
pub mod drain_problems;
pub mod estimate;
pub mod example_clusters;
pub mod forecast;
pub mod laws;
pub mod logins;
mod losses;
pub mod names;
mod needs;
pub mod offers;
pub(crate) mod outages;
pub(crate) mod own_commands;
pub mod params;
pub mod planning;
pub mod reasons;
pub mod request;
pub mod reviewed;
pub mod snapshots;
pub mod timetable;
pub mod untrusted;
pub mod verdict;
pub mod way_back;
pub mod windows;
