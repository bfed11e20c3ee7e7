//! The JSON format of the findings of checks and of accepted findings.

use engine::problem::{AcceptedFinding, Finding};
use serde::{Deserialize, Serialize};

/// A finding of a check.
#[derive(Debug, PartialEq, Serialize, Deserialize)]
pub(crate) struct FindingLine {
    /// The name for `--accept`.
    finding: String,
    message: String,
    /// The reason why it cannot be accepted. Empty if it can.
    never: String,
}

/// A finding that a person has accepted.
#[derive(Debug, PartialEq, Serialize, Deserialize)]
pub(crate) struct AcceptedLine {
    finding: String,
    by: String,
    why: String,
    /// Whether a check reported it while the plan was built.
    found: bool,
}

impl From<&Finding> for FindingLine {
    fn from(finding: &Finding) -> FindingLine {
        FindingLine { finding: finding.name(), message: finding.message(), never: finding.never.clone() }
    }
}

impl From<&AcceptedFinding> for AcceptedLine {
    fn from(accepted: &AcceptedFinding) -> AcceptedLine {
        let AcceptedFinding { finding, by, why, found } = accepted.clone();
        AcceptedLine { finding, by, why, found }
    }
}
