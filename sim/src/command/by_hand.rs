//! Commands that people type and kup's verbs do not use: other spellings of known commands, the ways to stop a machine or its
//! Kubernetes, and `kubectl drain`.
//!
//! Add another spelling to `usual_form`, and a new command to `on_node`. After changing a host directly, call
//! `World::nodes_changed`, so that the observers notice. Add a safe and an unsafe use to
//! `tests/plan/rehearsal.rs`.

use std::time::Duration;

use engine::shell::unwrapped;
use runtime::port::Command;

use super::execute;
use super::sh::{self, Machine};
use crate::cli::{matches_pattern, success};
use crate::node::process::{CommandResult, Killed, KnownResult, Process};
use crate::node::{kubelet, power, rancher, static_pods};
use crate::world::files::{folder_of, name_of};
use crate::world::manifests::manifest_path;
use crate::world::node::COMPONENTS;
use crate::world::{NodeFileSystem, World};

/// The home directory of root, in which a command begins.
pub(super) const HOME: &str = "/root";

/// The folders in which a shell finds the programs of the system.
const PATH: [&str; 4] = ["/bin", "/sbin", "/usr/bin", "/usr/sbin"];

/// Returns the name of the program of a command.
pub(super) fn program(words: &[String]) -> &str {
    unwrapped(words).first().map_or("", String::as_str)
}

/// Returns a command as the simulated programs expect it. `folder` is the working directory, if it is not the usual one.
pub(super) fn usual_form(machine: Machine<'_>, words: &[String], folder: Option<&str>) -> Vec<String> {
    let [program, args @ ..] = unwrapped(words) else { return Vec::new() };
    let program =
        program.rsplit_once('/').filter(|(folder, _)| PATH.contains(folder)).map_or(&**program, |p| p.1);
    let args: Vec<&str> = args.iter().map(String::as_str).collect();
    let words: Vec<&str> = match (program, args.as_slice()) {
        ("[" | "[[", [args @ .., _]) => [&["test"], args].concat(),
        ("service", [unit, verb]) => vec!["systemctl", verb, unit],
        ("yum", args) => [&["dnf"], args].concat(),
        ("apt" | "apt-get", args) => {
            let usual = |arg| match arg {
                "full-upgrade" | "dist-upgrade" => "upgrade",
                "-yq" | "-qy" | "-yqq" | "-qqy" => "-y",
                arg => arg,
            };
            std::iter::once("apt-get").chain(args.iter().copied().map(usual)).collect()
        }
        ("cp" | "mv" | "rm" | "touch", args) if matches!(machine, Machine::Node(_)) => {
            let paths = args.iter().flat_map(|arg| paths(machine, arg, folder.unwrap_or(HOME)));
            return std::iter::once(program.to_string()).chain(paths).collect();
        }
        (_, args) => [&[program], args].concat(),
    };
    words.into_iter().map(String::from).collect()
}

/// Returns the absolute paths that an argument means. A flag stays as it is.
fn paths(machine: Machine<'_>, arg: &str, folder: &str) -> Vec<String> {
    let path = match arg {
        _ if arg.starts_with(['/', '-']) => arg.to_string(),
        "." => folder.to_string(),
        _ if arg.starts_with('~') => arg.replacen('~', HOME, 1),
        _ if arg.starts_with("..") => arg.replacen("..", folder_of(folder.trim_end_matches('/')), 1),
        _ => format!("{}/{}", folder.trim_end_matches('/'), arg.trim_start_matches("./")),
    };
    let is_match = |file: &&str| folder_of(file) == folder_of(&path) && matches_pattern(&path, file);
    let matching = |files: &mut NodeFileSystem| {
        files.under(folder_of(&path)).filter(is_match).map(String::from).collect()
    };
    let found: Vec<String> = if path.contains('*') { machine.files(matching) } else { Vec::new() };
    if found.is_empty() { vec![path] } else { found }
}

/// Runs a command that works on a node and on the computer that runs kup. Returns `None` for other commands.
pub(super) async fn run(machine: Machine<'_>, argv: &[&str], command: &Command) -> KnownResult {
    let has = |word: &str| argv.contains(&word);
    match argv {
        ["sleep", time] => {
            let time = if time.ends_with(['s', 'm', 'h']) { time.to_string() } else { format!("{time}s") };
            let Ok(time) = time.parse::<jiff::SignedDuration>() else { return Ok(None) };
            machine.sleep(time.unsigned_abs()).await?;
        }
        _ if !command.changes => return Ok(None),
        ["ssh", args @ ..] => return ssh(machine, args, command).await,
        ["kubectl", args @ ..] if !args.iter().any(|arg| arg.starts_with("--dry-run")) => {
            return kubectl(machine, args).await;
        }
        // Such a command may also run in a pod, so the simulated etcdctl cannot answer it.
        _ if has("save") && (has("snapshot") || has("etcd-snapshot")) => {
            machine.world(|w| w.has_own_snapshot = true);
            return Ok(None);
        }
        _ => return Ok(None),
    }
    Ok(Some(success("")))
}

/// Runs `ssh NODE LINE`. Returns `None` if no argument is a running node.
async fn ssh(machine: Machine<'_>, args: &[&str], command: &Command) -> KnownResult {
    let host = |(index, arg): (usize, &&str)| {
        Some((index, Process::begin(machine.shared(), arg.rsplit('@').next()?)?))
    };
    let Some((index, process)) = args.iter().enumerate().find_map(host) else { return Ok(None) };
    let line = args[index + 1..].join(" ");
    let command = command.clone().as_root();
    // If the other node goes down, only the connection ends.
    Ok(sh::run(Machine::Node(&process), &line, &[], &command).await.ok())
}

/// Runs `kubectl drain`, `cordon`, `uncordon`, `delete node` and the `out-of-service` taint. Returns `None` for other commands.
async fn kubectl(machine: Machine<'_>, args: &[&str]) -> KnownResult {
    let is_node = |arg: &&str| machine.world(|w| w.store.get("nodes", "", arg).is_some());
    let nodes: Vec<&str> = args.iter().map(|arg| arg.trim_start_matches("node/")).filter(is_node).collect();
    if nodes.is_empty() {
        return Ok(None);
    }
    let has = |word: &str| args.contains(&word);
    let is_about_nodes = has("node") || has("nodes") || args.iter().any(|arg| arg.starts_with("node/"));
    let change: fn(&mut World, &str) = if has("drain") {
        World::drain
    } else if has("cordon") {
        |world, node| world.cordon(node, true)
    } else if has("uncordon") {
        |world, node| world.cordon(node, false)
    } else if has("delete") && is_about_nodes {
        |world, node| drop(world.store.remove("nodes", "", node))
    } else if has("taint") && has("node.kubernetes.io/out-of-service=nodeshutdown:NoExecute") {
        // The pods are force-deleted, without waiting for the kubelet (kubernetes: pkg/controller/podgc).
        |world, node| {
            for (namespace, name) in world.pods_to_evict(node) {
                world.store.remove("pods", &namespace, &name);
            }
        }
    } else {
        return Ok(None);
    };
    machine.sleep(Duration::from_secs(1)).await?;
    for node in nodes {
        machine.world(|world| change(world, node));
    }
    Ok(Some(success("")))
}

/// Runs a command of the user on a node.
pub(super) async fn on_node(process: &Process, argv: &[&str], command: &Command) -> CommandResult {
    let words: Vec<&str> = argv.iter().copied().filter(|word| !word.starts_with('-')).collect();
    let has = |flag: &str| argv.contains(&flag);
    match words.as_slice() {
        _ if !command.changes => execute(process, argv, command).await,
        ["reboot"] | ["systemctl", "reboot" | "kexec"] | ["init" | "telinit", "6"] => {
            power::shut_down(process, true, 0)
        }
        ["poweroff" | "halt"] | ["systemctl", "poweroff" | "halt"] | ["init" | "telinit", "0"] => {
            power::shut_down(process, false, 0)
        }
        ["shutdown", rest @ ..] if !has("-c") && !has("-k") => {
            // The default is one minute. A time of the day counts like it.
            let time = rest.first().map(|time| if *time == "now" { "0" } else { time });
            let minutes = time.and_then(|time| time.parse::<u16>().ok()).unwrap_or(1);
            power::shut_down(process, has("-r") || has("--reboot"), minutes)
        }
        ["systemctl", verb @ ("start" | "stop" | "restart" | "enable" | "disable" | "mask"), units @ ..] => {
            let mut output = success("");
            for unit in units {
                output =
                    control(process, verb, unit.trim_end_matches(".service"), has("--now"), command).await?;
            }
            Ok(output)
        }
        ["apt-get" | "dnf" | "zypper", ..] => {
            let output = execute(process, argv, command).await?;
            process.on(|node| {
                // The usual folder of a package: /etc/postgresql for postgresql-16.
                for name in node.packages.others.keys() {
                    let name = name.trim_end_matches(|c: char| c.is_ascii_digit() || c == '-');
                    node.files.make_folder(&format!("/etc/{name}"));
                }
            });
            Ok(output)
        }
        _ => execute(process, argv, command).await,
    }
}

/// Lets a static pod restart if a command replaces or edits its manifest in a way that the simulator cannot follow.
pub(super) async fn replace_manifest(
    process: &Process,
    argv: &[&str],
    command: &Command,
) -> Result<(), Killed> {
    let [program, .., source, target] = argv else { return Ok(()) };
    let in_folder = format!("{}/{}", target.trim_end_matches('/'), name_of(source));
    let writes = ["cp", "install", "mv", "rsync"].contains(program) || argv.contains(&"-i");
    let path = COMPONENTS.map(manifest_path).into_iter().find(|path| path == target || *path == in_folder);
    if let Some(path) = path.filter(|_| writes && command.changes) {
        execute(process, &["sed", "-i", "", &path], command).await?;
    }
    Ok(())
}

/// Runs `systemctl VERB UNIT`, with or without `--now`.
async fn control(
    process: &Process,
    verb: &str,
    unit: &str,
    is_now: bool,
    command: &Command,
) -> CommandResult {
    let is_combined = process.on(|node| rancher::unit(node) == Some(unit));
    let is_component = unit != "etcd" && COMPONENTS.contains(&unit) && process.on(|node| node.self_built);
    if (is_combined || unit == "kubelet") && ["enable", "disable", "mask"].contains(&verb) {
        process.on(|node| node.kubelet_disabled = verb != "enable");
    }
    let systemctl =
        async |args: &[&str]| execute(process, &[&["systemctl"], args, &[unit]].concat(), command).await;
    let verb = match verb {
        _ if !is_combined && !is_component && !["kubelet", "etcd"].contains(&unit) => {
            return systemctl(&[verb, "--now"][..=usize::from(is_now)]).await;
        }
        "enable" | "disable" | "mask" if !is_now => return Ok(success("")),
        "enable" => "start",
        "disable" | "mask" => "stop",
        verb => verb,
    };
    if !is_combined && !is_component {
        return systemctl(&[verb]).await;
    }
    if verb != "stop" {
        // The command waits until the unit is ready.
        let output = systemctl(&["restart", "--no-block"]).await?;
        return process.sleep(Duration::from_secs(20)).await.map(|()| output);
    }
    if is_combined {
        kubelet::stop(process);
    }
    // The control plane of k3s is a part of its process. That of RKE2 has its own containers.
    for component in COMPONENTS.into_iter().filter(|component| unit == "k3s" || unit == *component) {
        process.world(|w| static_pods::stop_static_pod(w, &process.node, component));
    }
    Ok(success(""))
}
