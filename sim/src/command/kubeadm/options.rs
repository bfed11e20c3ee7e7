//! The options of `kubeadm upgrade` that each release supports.

use runtime::port::Output;

use super::facts::FACTS;
use super::{KubeadmRun, fail};
use crate::cli::{ToolArgs, unsupported};
use crate::release::Release;

/// The options with a value, and the flags.
const WITH_VALUE: [&str; 6] =
    ["-o", "--config", "--patches", "--etcd-upgrade", "--skip-phases", "--ignore-preflight-errors"];
const FLAGS: [&str; 6] =
    ["-y", "--yes", "-f", "--force", "--allow-experimental-upgrades", "--allow-release-candidate-upgrades"];

/// Parses the arguments of `kubeadm upgrade`. Returns the error of kubeadm if this release does not support them.
pub(super) fn parse<'a>(all: &[&'a str], own: Release) -> Result<ToolArgs<'a>, Output> {
    let args = ToolArgs::parse(all, &WITH_VALUE);
    // Unknown flags are an error, because ignoring them would be wrong. For example, `--dry-run` must not
    // upgrade anything.
    let is_known =
        |name, value: Option<_>| WITH_VALUE.contains(name) || (FLAGS.contains(name) && value.is_none());
    if !args.options.iter().all(|(name, value)| is_known(name, *value)) {
        return Err(unsupported("kubeadm", all));
    }
    if let Some(file) = args.value(&["--config"]) {
        if args.words != ["upgrade", "node", "phase", "preflight"] || file != "/dev/stdin" {
            return Err(unsupported("kubeadm", all));
        }
        if own.minor < 32 {
            return Err(fail("unknown flag: --config"));
        }
    }
    let known = FACTS.phases.get(args.words.get(1).copied().unwrap_or_default()).into_iter().flatten();
    let phases: Vec<_> = known.filter(|(_, since)| own.minor >= **since).map(|(name, _)| &**name).collect();
    match args.list(&["--skip-phases"]).iter().find(|name| !phases.contains(name)) {
        Some(_) if phases.is_empty() => Err(fail("unknown flag: --skip-phases")),
        Some(name) => Err(fail(format!("invalid phase name: {name}"))),
        None => Ok(args),
    }
}

impl KubeadmRun<'_> {
    /// Returns whether a phase is skipped, either directly or with its parent phase.
    pub(super) fn skips(&self, phase: &str) -> bool {
        let whole = phase.split('/').next().unwrap_or(phase);
        self.args.list(&["--skip-phases"]).iter().any(|skipped| [phase, whole].contains(skipped))
    }

    /// Returns whether the errors of a preflight check are ignored.
    pub(super) fn ignores(&self, check: &str) -> bool {
        let ignored = self.args.list(&["--ignore-preflight-errors"]);
        ignored.iter().any(|name| name.eq_ignore_ascii_case(check) || name.eq_ignore_ascii_case("all"))
    }
}
