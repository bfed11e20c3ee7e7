//! The services and packages that a user names in `ensure service`, `restart service` and `ensure packages`. The simulation does
//! not know them, so each name exists. kup's other verbs must learn what is missing; they write no `--` before a name.

use runtime::port::Command;

use super::installation::{hold_lock, locks};
use super::{by_hand, systemctl};
use crate::cli::{ToolResult, success};
use crate::node::process::Process;
use crate::world::{SystemdService, unit};

/// dnf takes no `--`. Only `ensure packages` has this option.
const DNF_OPTION: &str = "--setopt=install_weak_deps=False";

/// Returns the names in such a command.
pub(super) fn names<'a>(argv: &'a [&'a str]) -> Option<&'a [&'a str]> {
    let is_known = ["apt-get", "dnf", "dpkg", "rpm", "systemctl", "zypper"].contains(argv.first()?);
    let start = argv.iter().position(|word| matches!(*word, "--" | DNF_OPTION)).filter(|_| is_known)?;
    Some(&argv[start + 1..])
}

/// Runs such a command.
pub(super) async fn run(process: &Process, argv: &[&str], names: &[&str], command: &Command) -> ToolResult {
    if let (["systemctl", verb, ..], [name]) = (argv, names) {
        return service(process, verb, systemctl::name(name), command).await;
    }
    if argv.iter().any(|word| ["--assumeno", "--dry-run", "--simulate", "--test"].contains(word)) {
        return Ok(success(""));
    }

    while let Some(lock) = locks(process).next() {
        process.sleep(lock.left).await?;
    }
    hold_lock(process, process.random_time(2000, 4000)).await?;
    process.on(|node| {
        if matches!(argv[0], "dpkg" | "rpm") {
            return node.packages.remove_others(names);
        }
        for name in names {
            node.packages.others.entry(name.to_string()).or_insert_with(|| "1.0-1".to_string());
        }
    });
    Ok(success(""))
}

async fn service(process: &Process, verb: &str, name: &str, command: &Command) -> ToolResult {
    let shown = systemctl::show(process, &[name]).stdout;
    let is_known = process.on(|node| node.services.contains_key(name));
    // Nothing has started a unit whose file the user has just written.
    let is_old = !process.on(|node| node.files.exists(&format!("/etc/systemd/system/{name}.service")));
    let is_invented = !is_known && (shown.contains(unit::NOT_FOUND) || !shown.contains("UnitFileState="));
    let first = SystemdService { active: is_old, enabled: is_old };

    match verb {
        "show" if is_invented => Ok(success(first.properties())),
        "show" => Ok(success(
            process.on(|node| node.services.get(name).map(|service| service.properties())).unwrap_or(shown),
        )),
        "cat" | "reset-failed" => Ok(success("")),
        _ => {
            if is_invented {
                process.on(|node| node.services.insert(name.to_string(), first));
            }
            Ok(by_hand::on_node(&process.of_user(), &["systemctl", verb, name], command).await?)
        }
    }
}
