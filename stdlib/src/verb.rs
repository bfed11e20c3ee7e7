//! The names that the code of almost every verb needs: `use crate::verb::*`.

pub use crate::args::VerbArgs;
pub use crate::args::verbs::*;
pub use crate::basics::*;
pub use crate::checks::{Findings, nameless};
pub use crate::host::{Host, background, failure};
pub use crate::{api, args, document, handle};
