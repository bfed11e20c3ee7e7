//! The form of a command that names a version, such as `kup upgrade v1.37`. Proposed commands keep this form, because its
//! user has never named a playbook.

use dsl::program::TARGET;
use serde::{Deserialize, Serialize};

use crate::options::run::{RunOptions, split_setting};
use crate::shell_word;

/// The version and the options that a command has instead of a playbook.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct UpgradeForm {
    /// The version as it was written, such as `v1.37`.
    pub version: String,
    /// The version that kup has chosen for it, such as `v1.37.3`.
    pub target: String,
    /// The parameters that were given by their own options, such as `rollback_window` by `--rollback-window`.
    pub options: Vec<String>,
}

impl UpgradeForm {
    /// Returns a command such as `kup plan v1.37` with these options.
    pub(super) fn words(&self, verb: &str, args: &RunOptions) -> String {
        let mut version = self.version.as_str();
        let mut options = String::new();
        let mut set = Vec::new();
        for pair in &args.set {
            match split_setting(pair) {
                Some((TARGET, target)) if target == self.target => {}
                // A hint has suggested another version.
                Some((TARGET, target)) => version = target,
                // Only `--set` expands a variable.
                Some((_, value)) if value.starts_with('$') => set.push(pair.clone()),
                Some((name, value)) if self.options.iter().any(|option| option == name) => {
                    options += &format!(" --{} {}", name.replace('_', "-"), shell_word(value));
                }
                _ => set.push(pair.clone()),
            }
        }

        let others = RunOptions { file: None, set, ..args.clone() }.arguments();
        format!("kup {verb} {}{options}{others}", shell_word(version))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn typed() -> RunOptions {
        let form = UpgradeForm {
            version: "v1.37".into(),
            target: "v1.37.3".into(),
            options: vec!["rollback_window".into()],
        };
        RunOptions {
            file: Some("std/kubeadm-minor".into()),
            set: ["target=v1.37.3", "rollback_window=7d", "failures=2"].map(String::from).to_vec(),
            upgrade: Some(form),
            ..RunOptions::default()
        }
    }

    #[test]
    fn each_command_keeps_the_version_and_the_options() {
        for (verb, command) in [("run", "upgrade"), ("plan", "plan"), ("rehearse", "rehearse")] {
            assert_eq!(
                typed().words(verb),
                format!("kup {command} v1.37 --rollback-window 7d --set failures=2")
            );
        }
    }

    #[test]
    fn a_shape_file_that_is_named_after_a_version_stays_the_shape() {
        let args = RunOptions { sim: Some("v1.36.8-prod.toml".into()), ..typed() };

        assert!(args.words("plan").ends_with("--set failures=2 --sim v1.36.8-prod.toml"));
    }

    #[test]
    fn another_target_replaces_the_version() {
        let mut args = typed();
        args.set_value("target", "v1.37.4");

        assert!(args.words("run").starts_with("kup upgrade v1.37.4 --rollback-window"));
        assert!(
            typed().with_exact_version().words("run").starts_with("kup upgrade v1.37.3 --rollback-window")
        );
    }
}
