//! Asks the package manager whether an installation or a removal would succeed, without changing the node.

use engine::problem::Failure;
use runtime::port::{Command, Output};

use super::format::PackageFormat;
use super::{NodePackages, words_of};
use crate::host::failure;
use crate::scripts;
use crate::verb::Result;

/// Why a package manager refuses.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum InstallRefusal {
    /// No repository has a package with this name.
    Missing(String),
    /// Another package is in the way, or a dependency is missing.
    Conflict(String),
}

impl InstallRefusal {
    /// Returns whether it is a conflict with this package. rpm appends the version, and apt the architecture.
    pub(super) fn is_conflict_with(&self, package: &str) -> bool {
        let InstallRefusal::Conflict(text) = self else { return false };
        let mut endings = text.split([' ', ':', ',', '\'']).filter_map(|word| word.strip_prefix(package));
        endings.any(|ending| matches!(ending.as_bytes(), [] | [b'-', b'0'..=b'9', ..]))
    }

    /// Returns the failure of a step that installs or removes `names`.
    pub(super) fn failure(&self, node: &str, names: &[String], installs: bool) -> Failure {
        let names = names.join(", ");
        match self {
            InstallRefusal::Missing(name) => {
                Failure::last(format!("no repository on {node} has a package named `{name}`"))
                    .with_hint("check the spelling, or add its repository in an earlier step")
            }
            InstallRefusal::Conflict(why) if installs => Failure::last(format!(
                "cannot install {names} on {node}: {why}"
            ))
            .with_hint(
                "remove a conflicting package in an earlier step: `ensure packages \"NAME\" installed=false`",
            ),
            InstallRefusal::Conflict(why) => {
                Failure::last(format!("cannot remove {names} from {node}: {why}"))
                    .with_hint("add the dependent packages to this step, or keep the package")
            }
        }
    }
}

/// Returns why these installed packages cannot be removed.
pub(super) async fn removal(packages: &NodePackages<'_>, names: &[String]) -> Result<Vec<InstallRefusal>> {
    let (line, sign) = match packages.tool.conventions().format {
        PackageFormat::Deb => ("dpkg --dry-run --remove --", "depends on "),
        PackageFormat::Rpm => ("rpm --test --erase --", " is needed by "),
    };
    let output = packages.host.run(Command::read([&words_of(line), names].concat()).as_root()).await?;
    if output.ok() {
        return Ok(Vec::new());
    }

    let needs = output.stderr.lines().filter(|line| line.contains(sign));
    explained(needs.map(conflict).collect(), &output)
}

/// Returns a read-only command of apt or zypper. With `is_fresh`, it uses a temporary, newly downloaded index.
pub(super) fn command(line: &str, names: &[String], is_fresh: bool) -> Command {
    let script = if is_fresh { scripts::FRESH_INDEX.argv(&[]) } else { Vec::new() };
    Command::read([script, words_of(line), names.to_vec()].concat()).as_root()
}

/// Returns a missing package for each name that the output has between `before` and `after`.
pub(super) fn missing(output: &Output, names: &[String], before: &str, after: &str) -> Vec<InstallRefusal> {
    let said = format!("{}\n{}\n", output.stdout, output.stderr);
    let named = names.iter().filter(|name| said.contains(&format!("{before}{name}{after}")));
    named.cloned().map(InstallRefusal::Missing).collect()
}

/// Returns the conflicts that libsolv reports for dnf and zypper. Each begins with `Problem`, and can continue with a list.
pub(super) fn solver_problems(said: &str) -> Vec<InstallRefusal> {
    let mut found = Vec::new();
    for problem in said.split("Problem").skip(1) {
        let mut lines = problem.lines();
        let Some((number, first)) = lines.next().and_then(|line| line.split_once(": ")) else { continue };
        if number.trim().chars().all(|c| c.is_ascii_digit()) {
            let mut parts = vec![first];
            parts.extend(lines.map_while(|line| line.trim().strip_prefix("- ")));
            found.push(conflict(&parts.join(", ")));
        }
    }
    found
}

pub(super) fn conflict(said: &str) -> InstallRefusal {
    InstallRefusal::Conflict(failure::printable(words_of(said).join(" ").trim_end_matches('.')))
}

/// Returns the refusals of a failed dry run. Without any, it has failed for another reason, such as a mirror that is down.
pub(super) fn explained(refusals: Vec<InstallRefusal>, output: &Output) -> Result<Vec<InstallRefusal>> {
    if refusals.is_empty() { Err(failure::classify_repeatable("the dry run", output)) } else { Ok(refusals) }
}
