//! The file `plan.json`, version 2: the plan of a run and the inventory that it was made from. With it, a
//! later version of kup can finish a run that an older one started.

use std::borrow::Cow;
use std::collections::BTreeMap;
use std::path::PathBuf;

use engine::inventory::Inventory;
use engine::plan::Plan;
use serde::{Deserialize, Serialize};

use super::JournalError;
use super::format::{checked, digest, unseal};
use crate::migration;

/// The version of `plan.json` that this version of kup writes.
const VERSION: u32 = 2;

/// Everything that a run needs besides its journal.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct StoredPlan {
    /// The digest of the plan. The journal contains it as well.
    pub digest: String,
    /// The digest of the user's own playbook and modules. Empty if kup ships them, and in runs of older versions.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub playbook_digest: String,
    /// The playbook, for a change of settings during the run.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub playbook: Option<StoredPlaybook>,
    /// The directory that relative paths in the playbook refer to.
    #[serde(rename = "folder")]
    pub playbook_dir: PathBuf,
    /// The plan.
    pub plan: Plan,
    /// The cluster as it was when the plan was made.
    pub inventory: Inventory,
}

/// The playbook from which a plan was made.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct StoredPlaybook {
    /// The path of the playbook.
    pub root: String,
    /// The paths of the extensions of `--with`.
    pub extensions: Vec<String>,
    /// The texts of the user's own files, by their paths.
    pub texts: BTreeMap<String, String>,
    /// Further paths of these files, each with the path in `texts`.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub other_paths: BTreeMap<String, String>,
}

/// The fields that say what a file is.
#[derive(Default, Deserialize)]
#[serde(default)]
struct FileType {
    kup: serde_json::Value,
    v: serde_json::Value,
}

impl StoredPlan {
    /// Returns the content of `plan.json`.
    pub fn to_json(&self) -> Result<String, JournalError> {
        checked("plan", VERSION, self)
    }

    /// Reads the content of `plan.json`.
    pub fn from_json(text: &str) -> Result<StoredPlan, JournalError> {
        let FileType { kup, v } = serde_json::from_str(text).map_err(JournalError::content)?;
        if kup != "plan" {
            return Err(JournalError::content("it is not a kup plan"));
        }
        let version = v.as_u64().unwrap_or_default();
        if !(1..=u64::from(VERSION)).contains(&version) {
            return Err(JournalError::Version(version));
        }
        let sealed = unseal(text.trim_end(), "check").filter(|(body, check)| digest("", body) == *check);
        if sealed.is_none() {
            let reason = "it does not match its checksum; restore it from a copy, or start a new run";
            return Err(JournalError::content(reason));
        }

        let mut text = Cow::Borrowed(text);
        if version == 1 {
            let mut any = serde_json::from_str(&text).map_err(JournalError::content)?;
            migration::convert_plan(&mut any);
            text = any.to_string().into();
        }
        let stored: StoredPlan = serde_json::from_str(&text).map_err(JournalError::content)?;
        if !stored.plan.is_consistent() {
            let reason = "it refers to a step, scope or vertex that does not exist";
            return Err(JournalError::content(reason));
        }
        Ok(stored)
    }
}
