//! Problems as data. Each type has a sentence for people, and fields for all that kup decides. No code searches in a sentence.
//!
//! ```text
//! Failure   a step has failed              with its Culprit, its Findings and its Advice
//! Reason    a step waits                   with its causes, its Culprit and its Advice
//! Note      a step has succeeded           with its warnings, which are Findings
//! Finding   a check has found a problem    with its name and its Advice
//! ```

pub mod culprit;
mod failure;
mod finding;
mod reason;

pub use self::culprit::Culprit;
pub use self::failure::{Class, Failure};
pub use self::finding::{Accepted, Finding, Offer, WARNING_LINE, named};
pub use self::reason::{Awaited, Note, Reason};
