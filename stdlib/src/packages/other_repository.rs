//! Recognizes a failure of a package manager that comes from the repository of another vendor. The advice for the repository of Kubernetes,
//! such as `key=fetch`, cannot help there.

use engine::problem::Failure;

use super::PackageProject;
use crate::host::failure;

/// The beginnings of the lines in which apt, dnf and zypper name the address of a repository that has failed.
const ERRORS: [&str; 7] =
    ["E: ", "W: ", "Err:", "- Status code", "- Curl error", "GPG Keys are configured as", "["];

/// The known failures whose hints are about the repository of Kubernetes, each with the advice for another one.
const ADVICE: [(&str, &str); 3] = [
    ("key-expired", "get the new key from its vendor"),
    ("key-missing", "get the key from its vendor"),
    ("repository-gone", "fix its URL"),
];

/// Names the repository in a failure, unless it can be that of the project. `said` is the output of the command.
pub(super) fn explain(project: PackageProject, failure: Failure, said: &str) -> Failure {
    // Without a project, the advice for Kubernetes is still only right for its repository.
    let project = if project == PackageProject::Other { PackageProject::Kubernetes } else { project };
    let Some((known, place)) = failure::known(said).zip(root_cause(project, said)) else { return failure };
    let Some((_, advice)) = ADVICE.iter().find(|(name, _)| *name == known.name) else { return failure };

    let place = failure::printable(place);
    let message = format!("{}: {place}, which is not the {} repository", failure.message, project.name());
    let hint = format!(
        "{advice}, or disable this repository in /etc/apt/sources.list.d, /etc/yum.repos.d or /etc/zypp/repos.d"
    );
    Failure { message, ..failure }.with_hint(hint)
}

/// Returns whether `apt-get update` has failed only for the repositories of others. It has then read that of the project.
pub(super) fn explains_all(project: PackageProject, said: &str) -> bool {
    let is_explained = |line: &str| address(line).is_some() || line.starts_with("E: Some index files failed");
    root_cause(project, said).is_some()
        && said.lines().filter(|line| line.starts_with("E: ")).all(is_explained)
}

/// Returns the address of the first repository that has failed, unless one of them can be that of the project.
fn root_cause(project: PackageProject, said: &str) -> Option<&str> {
    let errors =
        said.lines().map(str::trim).filter(|line| ERRORS.iter().any(|start| line.starts_with(start)));
    // apt warns of many things that are no errors, such as the old place of a key.
    let errors =
        errors.filter(|line| !line.starts_with("W: ") || line.contains("error") || line.contains("failed"));
    let addresses: Vec<&str> = errors.filter_map(address).collect();

    // pkgs.k8s.io also has the packages of CRI-O.
    let is_own = |address: &&str| {
        let is_on_its_server = address.contains("pkgs.k8s.io") && !address.contains("cri-o");
        project.end_in(address).is_some() || (project == PackageProject::Kubernetes && is_on_its_server)
    };
    if addresses.iter().any(is_own) { None } else { addresses.first().copied() }
}

/// Returns the address of a server in a line. The path of a key on the node does not show whose key it is.
fn address(line: &str) -> Option<&str> {
    let mut words = line.split([' ', '\'', ',', '|']);
    // zypper writes `[ID|ADDRESS]`.
    words
        .find(|word| word.starts_with("http://") || word.starts_with("https://"))
        .map(|word| word.trim_end_matches(']'))
}
