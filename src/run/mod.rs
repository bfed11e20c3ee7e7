//! A run as its user sees it: the findings before it, its output, approvals and signals, and its web page.

pub(crate) mod approval;
pub(crate) mod downgrades;
pub(crate) mod findings;
mod interactive;
pub(crate) mod next_steps;
pub(crate) mod offers;
pub(crate) mod output;
pub(crate) mod signal;
pub(crate) mod watch;
