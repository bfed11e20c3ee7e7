//! The observers find the mistakes of a run in the state of the simulation, and use nothing that kup reports. [`Observer`]
//! checks the laws at each change, [`Baseline`] compares the end with the start, and [`Availability`] watches applications.

mod availability;
mod baseline;
mod laws;

pub use self::availability::{Availability, Shortage};
pub use self::baseline::Baseline;
pub use self::laws::{Breach, Observer, is_drained};
