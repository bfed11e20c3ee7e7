//! The observers find the mistakes of a run in the state of the simulation, and use nothing that kup reports. [`Observer`]
//! checks the laws at each change, [`Baseline`] compares the end with the start, and [`Availability`] watches applications.
//!
//! A rule that must always hold goes in `laws.rs`; add any host field that it reads to `LastState` and
//! `is_same`. A comparison of the end with the start goes in `baseline.rs`. Each check needs a broken build
//! that only it detects, in `operations/src/rehearsal/tests/broken_builds.rs`.

mod availability;
mod baseline;
mod laws;

pub use self::availability::{Availability, Shortage};
pub use self::baseline::Baseline;
pub use self::laws::{Breach, Observer, is_drained};
