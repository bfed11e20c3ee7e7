//! Asks the package manager for edited files that a new package would replace without a word, such as the kubelet's
//! `10-kubeadm.conf`. It keeps configuration files, so those do not count.

use std::path::Path;

use engine::inventory::PackageManager;
use engine::problem::Finding;
use runtime::port::Command;

use super::TABLE;
use crate::finding::LOST_FLAG;
use crate::host::quote::quoted_if_needed;
use crate::host::{Host, failure};
use crate::verb::Result;

/// The directories of the packages' systemd units. A file with the same name below [`OWN_UNITS`] replaces one of them.
const PACKAGED_UNITS: [&str; 2] = ["/usr/lib/systemd/system/", "/lib/systemd/system/"];
const OWN_UNITS: &str = "/etc/systemd/system/";

/// A file that differs from the one in its package.
#[derive(Debug, PartialEq, Eq)]
struct EditedFile<'a> {
    path: &'a str,
    is_deleted: bool,
}

/// Returns a finding for each edit that new versions of these packages would overwrite on a host.
pub(crate) async fn losses(host: &Host, packages: &[&str]) -> Result<Vec<Finding>> {
    let verify: &[&str] = match host.packages() {
        None => return Ok(Vec::new()),
        Some(PackageManager::Apt) => &["dpkg", "--verify"],
        Some(PackageManager::Dnf | PackageManager::Zypper) => &["rpm", "-V", "--nodeps", "--noscripts"],
    };
    let output = host.run(Command::read([verify, packages].concat())).await?;
    // Both also fail for a difference, and for a package that is not installed.
    let is_answer =
        |line: &str| line.trim().is_empty() || line.contains("is not installed") || line.contains("warning");
    if !output.ok() && !output.stderr.lines().all(is_answer) {
        return Err(failure::classify(&verify[..2].join(" "), &output));
    }

    let mut losses = Vec::new();
    for file in output.stdout.lines().filter_map(edited_file) {
        let unit = PACKAGED_UNITS.iter().find_map(|directory| file.path.strip_prefix(directory));
        let own_copy = unit.map(|unit| format!("{OWN_UNITS}{unit}"));
        if let Some(own_copy) = &own_copy
            && host.exists(own_copy).await?
        {
            continue;
        }
        losses.push(file.loss(&host.name, own_copy.as_deref()));
    }
    Ok(losses)
}

/// Parses a line such as `??5??????   /usr/lib/a` or `missing   c /etc/b`. Only the content of a file counts.
fn edited_file(line: &str) -> Option<EditedFile<'_>> {
    let (marks, path) = line.split_at(line.find(" /")? + 1);
    let mut marks = marks.split_whitespace();
    let (changes, is_configuration) = (marks.next()?, marks.next() == Some("c"));

    // A file that the user may not read is `missing`, with the reason in parentheses.
    let is_deleted = changes == "missing" && !path.ends_with(')');
    let is_upgraded =
        TABLE.upgraded_directories.iter().any(|directory| Path::new(path).starts_with(directory));
    let is_unit = PACKAGED_UNITS.iter().any(|directory| path.starts_with(directory));
    let is_edited = changes.chars().nth(2) == Some('5') || (is_deleted && is_unit && !path.ends_with(".d"));
    (is_edited && !is_configuration && !is_upgraded).then_some(EditedFile { path, is_deleted })
}

impl EditedFile<'_> {
    fn loss(&self, node: &str, own_copy: Option<&str>) -> Finding {
        let path = self.path;
        let text = match self.is_deleted {
            true => format!("{path} was deleted, and the new package would restore it"),
            false => format!("{path} was edited, and the new package would overwrite it"),
        };

        let Some(own_copy) = own_copy else {
            return LOST_FLAG.on(node, text).with_hint("move the change to a file that no package owns");
        };
        let source = if self.is_deleted { "/dev/null" } else { path };
        let command = format!(
            "sudo install -D -m 644 {} {} && sudo systemctl daemon-reload",
            quoted_if_needed(source),
            quoted_if_needed(own_copy)
        );
        LOST_FLAG
            .on(node, text)
            .with_hint(format!("on these nodes, override it under /etc, which upgrades keep: `{command}`"))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::fixture::Fixture;

    const DROP_IN: &str = "/usr/lib/systemd/system/kubelet.service.d/10-kubeadm.conf";
    const OWN_COPY: &str = "/etc/systemd/system/kubelet.service.d/10-kubeadm.conf";

    async fn with(fixture: Fixture) -> Result<Vec<Finding>> {
        losses(&Host::of(&fixture.step(&[])).unwrap(), &["kubeadm"]).await
    }

    #[test]
    fn only_content_that_the_package_manager_replaces_counts() {
        for (line, is_edited) in [
            (format!("??5??????   {DROP_IN}"), true),
            (format!("S.5....T.    {DROP_IN}"), true),
            (format!("missing     {DROP_IN}"), true),
            (format!("missing     {DROP_IN} (Permission denied)"), false),
            (format!(".M.....T.    {DROP_IN}"), false),
            ("??5?????? c /etc/default/kubelet".to_string(), false),
            ("missing     /etc/kubernetes/manifests/.kubelet-keep".to_string(), false),
            ("missing     /usr/share/doc/kubeadm/README.md".to_string(), false),
            ("S.5....T.    /usr/bin/kubeadm".to_string(), false),
            ("package containerd is not installed".to_string(), false),
        ] {
            assert_eq!(edited_file(&line).is_some(), is_edited, "{line}");
        }
    }

    #[tokio::test]
    async fn an_edited_unit_is_lost_unless_a_file_under_etc_overrides_it() {
        let edited = || Fixture::default().says("dpkg --verify kubeadm", &format!("??5??????   {DROP_IN}\n"));
        let test = format!("test -e {OWN_COPY}");
        let found = with(edited().ends(&test, 1, "", "")).await.unwrap();
        assert_eq!(
            found[0].message(),
            format!("n1: {DROP_IN} was edited, and the new package would overwrite it")
        );
        assert!(found[0].hint.contains(&format!("sudo install -D -m 644 {DROP_IN} {OWN_COPY}")));
        assert_eq!(with(edited().says(&test, "")).await.unwrap(), []);
    }

    #[tokio::test]
    async fn a_failed_verification_is_no_answer() {
        let ends = |code, error| Fixture::default().ends("dpkg --verify kubeadm", code, "", error);
        assert!(with(ends(2, "dpkg: error: parsing file '/var/lib/dpkg/status'\n")).await.is_err());
        assert_eq!(with(ends(1, "dpkg: package 'kubeadm' is not installed\n")).await.unwrap(), []);
    }
}
