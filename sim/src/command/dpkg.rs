//! `dpkg-query`, `dpkg -S`, `dpkg -s` and `dpkg --configure -a`.

use indoc::formatdoc;
use runtime::port::Output;

use super::installation::{PackageLock, locks};
use crate::cli::{ToolArgs, ToolResult, failure, for_each, success, unsupported};
use crate::node::process::Process;
use crate::release::Release;
use crate::world::Packages;

/// Returns the installed version of any package.
fn version(packages: &Packages, name: &str) -> Option<String> {
    packages.version(name).map(Release::deb).or_else(|| Some(packages.other(name)?.1.to_string()))
}

/// Runs `dpkg-query -W -f=FORMAT NAMES`.
pub(super) fn query(packages: &Packages, args: &[&str]) -> Output {
    let args = ToolArgs::parse(args, &[]);
    let format = args.value(&["-f", "--showformat"]).unwrap_or("${Package}\t${Version}\n");
    let format = format.replace("\\n", "\n").replace("${db:Status-Status}", "installed");
    let names = if args.words.is_empty() { packages.names() } else { args.words };
    for_each(&names, |name| match version(packages, name) {
        Some(version) => Ok(format.replace("${Package}", name).replace("${Version}", &version)),
        None => Err(format!("dpkg-query: no packages found matching {name}")),
    })
}

/// Runs `dpkg -S FILE`, `dpkg -s NAME` and `dpkg --configure -a`.
pub(super) async fn dpkg(process: &Process, args: &[&str]) -> ToolResult {
    match args {
        ["-S", path] => match process.on(|n| n.owner(path)) {
            Some(package) => Ok(success(format!("{package}: {path}\n"))),
            None => Err(failure(1, format!("dpkg-query: no path found matching pattern {path}\n"))),
        },
        ["-s", name] => match process.on(|n| version(&n.packages, name)) {
            Some(version) => Ok(success(format!("Status: install ok installed\nVersion: {version}\n"))),
            None => Err(not_installed(name)),
        },
        // Simulated packages have only binaries.
        ["--verify", ..] => Ok(success("")),
        ["--configure", "-a"] => match locks(process).next() {
            Some(lock) => Err(failure(2, locked(&lock))),
            None => process.after(300, 900, |process| process.on(|n| n.packages.broken = false)).await,
        },
        _ => Err(unsupported("dpkg", args)),
    }
}

pub(super) fn locked(PackageLock { pid, name, .. }: &PackageLock) -> String {
    let program = if *name == "apt-get" { "/usr/bin/apt-get" } else { "/usr/bin/python3.13" };
    formatdoc! {"
        dpkg: error: dpkg frontend lock was locked by {program} process with pid {pid}
        Note: removing the lock file is always wrong, can damage the locked area
        and the entire system. See <https://wiki.debian.org/Teams/Dpkg/FAQ#db-lock>.
    "}
}

fn not_installed(name: &str) -> Output {
    failure(1, format!("dpkg-query: package '{name}' is not installed and no information is available\n"))
}
