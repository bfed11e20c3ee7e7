//! The approvals of a run. With `--approval-codes`, a program can only approve with a code that it got from a person.

use std::collections::BTreeMap;
use std::io::ErrorKind;

use engine::plan::{Gate, Plan};
use engine::scheduler::Input;
use runtime::journal::RunDir;

use crate::digest::digest;
use crate::identity::{timestamp, whoami};
use crate::random_code::random_code;
use crate::{Context, Error, Exit, Notice, Result};

/// Creates an approval or a rejection by the current user at the current time.
pub fn answer(gate: Gate, yes: bool, why: String) -> Input {
    Input::Approval { gate, yes, by: whoami(), when: timestamp(), why }
}

/// The file in the folder of a run with the hashes of its codes.
const CODES: &str = "approval-codes.json";

/// The length of a code. It prevents an approval by mistake, and not an attack: a user who can write into the folder of a
/// run can change everything in it.
const CODE_LENGTH: usize = 4;

/// The codes of a run, each for one approval.
pub struct ApprovalCodes {
    run: String,
    /// The hashes of the codes, by the key of the step or scope that waits.
    hashes: BTreeMap<String, String>,
}

impl ApprovalCodes {
    /// Creates a code for each approval that a run needs, and reports it. The codes are not stored.
    pub(crate) fn create(cx: &Context, folder: &RunDir, plan: &Plan) -> Result<()> {
        let mut codes = ApprovalCodes { run: folder.run().to_string(), hashes: BTreeMap::new() };
        for (gate, question) in plan.needed_approvals() {
            let key = plan.gate_key(gate);
            let code = random_code(CODE_LENGTH)?;
            cx.report(Notice::ApprovalCode { code: &code, question: &question, key });
            codes.hashes.insert(key.to_string(), codes.hash(key, &code));
        }
        let written = folder.write_json(CODES, &codes.hashes);
        written.map_err(|e| Error::of_file(Exit::Environment, "write", &folder.path().join(CODES), &e))
    }

    /// Reads the codes of a run. Returns `None` if it was started without codes.
    pub fn read(folder: &RunDir) -> Result<Option<ApprovalCodes>> {
        match folder.read_json(CODES) {
            Ok(hashes) => Ok(Some(ApprovalCodes { run: folder.run().to_string(), hashes })),
            Err(e) if e.kind() == ErrorKind::NotFound => Ok(None),
            Err(e) => Err(Error::of_file(Exit::Environment, "read", &folder.path().join(CODES), &e)),
        }
    }

    /// Returns whether a code gives the approval for which this step or scope waits.
    pub fn fits(&self, key: &str, code: &str) -> bool {
        self.hashes.get(key).is_some_and(|hash| *hash == self.hash(key, &code.trim().to_uppercase()))
    }

    fn hash(&self, key: &str, code: &str) -> String {
        digest(&format!("{} {key} {code}", self.run))
    }
}

#[cfg(test)]
mod tests {

    use super::*;

    #[test]
    fn a_code_gives_only_its_own_approval() {
        let mut codes = ApprovalCodes { run: "r1".to_string(), hashes: BTreeMap::new() };
        for (key, code) in [("restart/each", "7F3K"), ("note", "Q2MX")] {
            let hash = codes.hash(key, code);
            codes.hashes.insert(key.to_string(), hash);
        }
        assert!(codes.fits("restart/each", " 7f3k"));
        assert!(!codes.fits("note", "7F3K") && !codes.fits("other", "7F3K") && !codes.fits("note", ""));
    }
}
