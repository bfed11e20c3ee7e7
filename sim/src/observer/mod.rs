//! The observers find the mistakes of a run in the state of the simulation, and use nothing that kup reports. [`LawObserver`]
//! checks the laws at each change, [`ObserverBaseline`] compares the end with the start, and [`AvailabilityObserver`] watches workloads.
//!
//! A rule that must always hold goes in `laws.rs`; add any host field that it reads to `LastState` and
//! `is_same`. A comparison of the end with the start goes in `baseline.rs`. Each check needs a broken build
//! that only it detects, in `operations/src/rehearsal/tests/broken_builds.rs`.

mod availability;
mod baseline;
mod laws;

pub use self::availability::{AvailabilityObserver, Shortage};
pub use self::baseline::ObserverBaseline;
pub use self::laws::{LawBreach, LawObserver, is_drained};
