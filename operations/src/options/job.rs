//! The request of a command, which is parsed once for all commands. [`RunOptions`] is the stored form.

use std::path::Path;

use dsl::program::TARGET;
use dsl::written::WantedVersion;

use super::{RunOptions, UpgradeForm};
use crate::{Error, Result, one_line};

/// A version or a playbook, with its options.
#[derive(Clone, Debug)]
pub enum Job {
    /// kup chooses the playbook for a version.
    Upgrade(UpgradeRequest),
    /// The options name the playbook.
    Playbook(RunOptions),
}

/// An upgrade whose playbook and patch are still open.
#[derive(Clone, Debug)]
pub struct UpgradeRequest {
    /// The version.
    pub release: WantedVersion,
    /// The same as the user has written it.
    pub written: String,
    /// The options, without a playbook and a target.
    pub options: RunOptions,
    /// The parameters that were given by their own options, such as `rollback_window` by `--rollback-window`.
    pub own_options: Vec<String>,
}

impl UpgradeRequest {
    /// Reads the version. Fails if the options have another one.
    pub fn new(written: &str, options: RunOptions, own_options: Vec<String>) -> Result<UpgradeRequest> {
        let release = WantedVersion::read(written).map_err(|_| {
            let error = Error::usage(format!("`{written}` is not a version such as `v1.37` or `v1.37.4`"));
            match written.starts_with("std/") || written.ends_with(".kup") {
                true => error.hint(format!("to run a playbook: `kup run {written}`")),
                false => error.hint("`kup upgrade` lists the versions available for this cluster"),
            }
        })?;
        if let Some(other) = options.value(TARGET) {
            return Err(Error::usage(format!("the version `{}` already sets `target`", one_line(written)))
                .hint(format!("remove `--set target={}`", one_line(other))));
        }
        Ok(UpgradeRequest {
            release,
            written: written.to_string(),
            options: RunOptions { file: None, ..options },
            own_options,
        })
    }

    /// Returns the options of the run with a shipped playbook and an exact version.
    pub(crate) fn with(&self, playbook: &str, target: &str) -> RunOptions {
        let form = UpgradeForm {
            version: self.written.clone(),
            target: target.to_string(),
            options: self.own_options.clone(),
        };
        let mut options = self.options.clone();
        options.set.insert(0, format!("{TARGET}={target}"));
        RunOptions { file: Some(Path::new("std").join(playbook)), upgrade: Some(form), ..options }
    }
}
