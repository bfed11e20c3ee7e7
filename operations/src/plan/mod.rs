//! Makes the plan for a cluster, with its estimate and the verdict of its checks.

pub mod accept;
pub(crate) mod applications;
pub mod checks;
pub mod default_cluster;
pub mod diffs;
pub mod estimate;
pub mod example_clusters;
pub mod forecast;
pub mod hash;
pub mod laws;
pub(crate) mod logins;
pub mod names;
pub mod offers;
pub mod other_upgrades;
pub mod params;
pub mod planning;
pub mod reasons;
pub mod request;
pub mod reviewed;
mod shared_extensions;
pub mod timetable;
pub mod untrusted;
pub mod unused_settings;
pub mod values_connection;
pub mod verdict;
pub mod way_back;
pub mod windows;
