//! Problems as data. Each type has a sentence for people, and fields for all that kup decides. No code searches in a sentence.
//!
//! ```text
//! Failure   a step has failed              with its Root cause, its Findings and its Advice
//! Reason    a step waits                   with its causes, its Root cause and its Advice
//! Note      a step has succeeded           with its warnings, which are Findings
//! Finding   a check has found a problem    with its name and its Advice
//! Advice    what helps                     with its Remedies
//! ```

mod advice;
mod failure;
mod finding;
mod reason;
mod remedy;
pub mod root_cause;

pub use self::advice::{Advice, as_fix};
pub use self::failure::{Failure, FailureClass};
pub use self::finding::{AcceptedFinding, Finding, named};
pub use self::reason::{Awaited, Note, Reason};
pub use self::remedy::{ParamValues, Remedy, accepting};
pub use self::root_cause::RootCause;
