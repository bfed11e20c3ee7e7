//! Keeps the limits that the unit of a runtime gives to containers, which inherit them. The unit of containerd 1 allows a million
//! open files, and that of containerd 2 only 1,024. <https://github.com/containerd/containerd/blob/main/docs/containerd-2.0.md>
//!
//! A package restarts its service, so the drop-in must exist before the installation. Afterwards, it keeps only the lines that the
//! new unit lacks.

use runtime::action::Context;

use crate::host::Host;
use crate::host::facts::HostFacts;
use crate::verb::Result;

/// The files of a unit, as `systemctl cat` prints them: the unit itself, and then its drop-ins.
struct UnitFiles(Vec<(String, Vec<String>)>);

impl UnitFiles {
    async fn read(cx: &Context, host: &Host, unit: &str) -> Result<UnitFiles> {
        let Some(node) = &host.node else { return Ok(UnitFiles(Vec::new())) };
        let facts =
            HostFacts::read(cx, node, vec![(unit.to_string(), format!("systemctl cat {unit}"))]).await?;
        Ok(UnitFiles::parse(facts.of(unit)))
    }

    /// Keeps the path and the limits of each file.
    fn parse(text: &str) -> UnitFiles {
        let mut files: Vec<(String, Vec<String>)> = Vec::new();
        for line in text.lines().map(str::trim) {
            if let Some(path) =
                line.strip_prefix("# ").filter(|path| path.starts_with('/') && path.contains("/systemd/"))
            {
                files.push((path.to_string(), Vec::new()));
            } else if let Some((_, limits)) = files.last_mut()
                && line.starts_with("Limit")
            {
                limits.push(line.replace(' ', ""));
            }
        }
        UnitFiles(files)
    }

    /// Returns the limits that come from the package. An administrator's own unit is in /etc, and stays.
    fn of_package(&self) -> Vec<String> {
        let Some(((path, limits), drop_ins)) = self.0.split_first() else { return Vec::new() };
        let name = |line: &str| line.split('=').next().map(str::to_string);
        let is_overridden =
            |line: &str| drop_ins.iter().flat_map(|(_, own)| own).any(|own| name(own) == name(line));
        limits.iter().filter(|line| !path.starts_with("/etc/") && !is_overridden(line)).cloned().collect()
    }
}

/// Returns the path of the drop-in with the limits of a release. Its name comes first, so that each other drop-in wins.
pub(super) fn drop_in(unit: &str, release: &str) -> String {
    format!("/etc/systemd/system/{unit}.service.d/00-kup-limits-of-{release}.conf")
}

/// Returns the line with the limit of open files, if a new package could take it away.
pub(super) async fn of_open_files(cx: &Context, host: &Host, unit: &str) -> Result<Option<String>> {
    Ok(UnitFiles::read(cx, host, unit)
        .await?
        .of_package()
        .into_iter()
        .find(|line| line.starts_with("LimitNOFILE=")))
}

/// Copies the limits of the installed package to a drop-in.
pub(super) async fn keep(cx: &Context, host: &Host, unit: &str, path: &str) -> Result<()> {
    // An earlier attempt has written it, and may have replaced the package since.
    if host.read(path).await?.is_some() {
        return Ok(());
    }
    let limits = UnitFiles::read(cx, host, unit).await?.of_package();
    if limits.is_empty() {
        return Ok(());
    }

    let folder = path.rsplit_once('/').map_or(path, |(folder, _)| folder);
    host.change(&["mkdir", "-p", "-m", "0755", folder]).await?;
    write(host, path, &limits).await
}

/// Removes the lines of the drop-in that the new unit has too.
pub(super) async fn shorten(cx: &Context, host: &Host, unit: &str, path: &str) -> Result<()> {
    let Some(text) = host.read(path).await? else { return Ok(()) };
    host.change(&["systemctl", "daemon-reload"]).await?;
    let UnitFiles(files) = UnitFiles::read(cx, host, unit).await?;

    let is_in_unit =
        |line: &str| files.first().is_some_and(|(_, limits)| limits.iter().any(|limit| limit == line));
    let kept = text.lines().filter(|line| line.starts_with("Limit") && !is_in_unit(line));
    write(host, path, &kept.map(str::to_string).collect::<Vec<_>>()).await
}

/// Writes the drop-in, or deletes it if it has no limits.
pub(super) async fn write(host: &Host, path: &str, limits: &[String]) -> Result<()> {
    if limits.is_empty() {
        host.change(&["rm", "-f", path]).await?;
    } else {
        let comment = "# kup has kept these limits of an older package, because containers inherit them.";
        host.write(path, &format!("{comment}\n[Service]\n{}\n", limits.join("\n")), 0o644).await?;
    }
    host.change(&["systemctl", "daemon-reload"]).await
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_limits_of_the_package_are_at_risk() {
        let unit = "[Service]\n# LimitAS=1\nLimitNOFILE=infinity\nLimitCORE = infinity\n";
        let limits =
            |path: &str, more: &str| UnitFiles::parse(&format!("# {path}\n{unit}\n{more}")).of_package();
        let own = "# /etc/systemd/system/containerd.service.d/own.conf\n[Service]\nLimitNOFILE=65535\n";

        assert_eq!(
            limits("/lib/systemd/system/containerd.service", ""),
            ["LimitNOFILE=infinity", "LimitCORE=infinity"]
        );
        assert_eq!(limits("/lib/systemd/system/containerd.service", own), ["LimitCORE=infinity"]);
        assert_eq!(limits("/etc/systemd/system/containerd.service", ""), [""; 0]);
    }
}
