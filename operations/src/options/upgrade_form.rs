//! The form of a run that began as `kup upgrade v1.37`. Proposed commands keep this form, because its user has never
//! named a playbook.

use serde::{Deserialize, Serialize};

use crate::options::run::RunOptions;
use crate::shell_word;

/// The parameter that gets the version.
const TARGET: &str = "target";

/// What a user has written after `kup upgrade`.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct UpgradeForm {
    /// The version as it was written, such as `v1.37`.
    pub version: String,
    /// The version that kup has chosen for it, such as `v1.37.3`.
    pub target: String,
    /// The parameters that were given by their own options, such as `way_back` by `--way-back`.
    pub options: Vec<String>,
}

impl UpgradeForm {
    /// Returns the `kup upgrade` command that starts a run with these options.
    pub(super) fn words(&self, args: &RunOptions) -> String {
        let mut version = self.version.as_str();
        let mut options = String::new();
        let mut set = Vec::new();
        for pair in &args.set {
            match pair.split_once('=') {
                Some((TARGET, target)) if target == self.target => {}
                // A hint has suggested another version.
                Some((TARGET, target)) => version = target,
                Some((name, value)) if self.options.iter().any(|option| option == name) => {
                    options += &format!(" --{} {}", name.replace('_', "-"), shell_word(value));
                }
                _ => set.push(pair.clone()),
            }
        }

        let others = RunOptions { file: None, set, ..args.clone() }.arguments();
        format!("kup upgrade {}{options}{others}", shell_word(version))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn typed() -> RunOptions {
        let form = UpgradeForm {
            version: "v1.37".into(),
            target: "v1.37.3".into(),
            options: vec!["way_back".into()],
        };
        RunOptions {
            file: Some("std/kubeadm-minor".into()),
            set: ["target=v1.37.3", "way_back=7d", "failures=2"].map(String::from).to_vec(),
            upgrade: Some(form),
            ..RunOptions::default()
        }
    }

    #[test]
    fn a_run_and_a_plan_keep_the_form_and_a_rehearsal_names_the_playbook() {
        let run = "kup upgrade v1.37 --way-back 7d --set failures=2";

        assert_eq!(typed().words("run"), run);
        assert_eq!(typed().words("plan"), format!("{run} --dry-run"));
        assert!(
            typed().words("rehearse").starts_with("kup rehearse std/kubeadm-minor --set target=v1.37.3 ")
        );
    }

    #[test]
    fn another_target_replaces_the_version() {
        let mut args = typed();
        args.set_value("target", "v1.37.4");

        assert!(args.words("run").starts_with("kup upgrade v1.37.4 --way-back"));
        assert!(typed().with_exact_version().words("run").starts_with("kup upgrade v1.37.3 --way-back"));
    }
}
