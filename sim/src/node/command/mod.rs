//! The commands of a node, with one program or family of programs per file. They print the output of the real
//! tools and take as long. An unknown command exits with 127, as in a shell.

mod apt;
mod by_hand;
pub(super) mod coreutils;
mod crictl;
mod ctr;
mod curl;
mod dnf;
mod dns;
mod downloaded;
mod dpkg;
mod etcd;
mod file_changes;
mod installation;
mod kubeadm;
mod kubectl;
pub(super) mod outline;
mod rancher;
pub(super) mod sh;
mod shell_syntax;
mod system_upgrade;
mod systemctl;
mod systemd_run;
mod windows;

use std::time::Duration;

use futures::future::{BoxFuture, FutureExt};
use runtime::port::{Command, Output};

use super::process::{CommandResult, Process};
use super::{COMPONENTS, COPIED_KUBELET, CRICTL, Node, kubelet, self_built};
use crate::cli::{ToolResult, failure, for_each, lines, success};
use crate::faults::{FaultKind, swap};
use crate::shape::{Distribution, PackageManager};
use crate::virtual_address;
use crate::world::World;

/// The programs that kup looks for. The simulation does not know whether a node has any other one.
const PROBED: [&str; 15] = [
    "chmod",
    "crictl",
    "ctr",
    "etcdutl",
    "find",
    "grep",
    "ip",
    "keepalived",
    "mkdir",
    "mv",
    "rm",
    "sha256sum",
    "systemctl",
    "systemd-run",
    "tail",
];

/// Runs a program until it exits. `command` has its environment, its input and its rights.
pub(super) async fn execute(process: &Process, argv: &[&str], command: &Command) -> CommandResult {
    let argv = match argv {
        _ if process.on(|n| n.windows) => {
            return finish(process, windows::windows(process, argv).boxed().await);
        }
        ["env", words @ ..] if !words.is_empty() => {
            &words[words.iter().take_while(|word| word.contains('=')).count()..]
        }
        argv => argv,
    };
    match run_instant(process, argv, command) {
        Some(output) => Ok(output),
        None => finish(process, run_slow(process, argv, command).await),
    }
}

/// Returns the output of a tool, unless it has ended early because the node went down.
fn finish(process: &Process, result: ToolResult) -> CommandResult {
    result.or_else(|output| process.alive().map(|()| output))
}

/// Returns whether a node lacks a program that other nodes have.
fn is_missing(node: &Node, program: &str) -> bool {
    match program {
        "apt-get" | "apt-cache" | "apt-mark" | "dpkg" | "dpkg-query" => {
            node.packages.manager != PackageManager::Apt
        }
        "dnf" | "rpm" | "needs-restarting" | "restorecon" => node.packages.manager != PackageManager::Dnf,
        "keepalived" => true,
        "kubeadm" => node.self_built,
        "crictl" => node.self_built || !node.files.exists(CRICTL),
        "etcdctl" | "etcdutl" => !node.serves_etcd(),
        _ => false,
    }
}

/// Returns whether sudo does not find the programs of Kubespray. On RHEL, it does not search /usr/local/bin.
fn is_hidden_by_sudo(process: &Process, command: &Command) -> bool {
    let has_path = command.env.iter().any(|(name, _)| name == "PATH");
    command.root && !has_path && process.on(|n| n.kubespray && n.packages.manager == PackageManager::Dnf)
}

/// Runs a program that answers at once, as most do. Returns `None` for other programs.
fn run_instant(process: &Process, argv: &[&str], command: &Command) -> Option<Output> {
    if !command.root
        && let Some(refused) = needs_root(argv)
    {
        return Some(refused);
    }
    Some(match argv {
        [program, ..] if process.on(|n| is_missing(n, program)) => not_found(argv),
        ["kubeadm", ..] if is_hidden_by_sudo(process, command) => not_found(argv),
        ["sh", "-c", _, "kup-ask", file, name, args @ ..] => {
            process.on(|n| downloaded::ask(n, file, name, args, &command.stdin))
        }
        ["command", "-v", program] if !process.is_user && PROBED.contains(program) => {
            let is_there = !process.on(|n| is_missing(n, program));
            if is_there { success(format!("/usr/bin/{program}\n")) } else { failure(1, "") }
        }
        ["uname", "-m"] => success("x86_64\n"),
        ["hostname", "-I"] => process.on(|n| success(format!("{} \n", n.address))),
        ["ip", "-o", "address", "show", "scope", "global"] => {
            process.world(|w| success(virtual_address::addresses(w, &process.node)))
        }
        ["iptables", "--version"] => success("iptables v1.8.9 (nf_tables)\n"),
        ["env"] => process.on(|n| success(environment(n))),
        ["df", args @ ..] if process.on(|n| n.fault_occurs(FaultKind::DiskFull)) => {
            coreutils::df(args, 3_000_000_000)
        }
        ["cat", "/proc/uptime"] => {
            let up = (crate::clock::UPTIME + process.now()).as_secs_f64();
            success(format!("{up:.2} {up:.2}\n"))
        }
        ["stat", "-L", "-c", "%Z %n", paths @ ..] => change_times(process, paths),
        ["date", "+%s"] => success(format!("{}\n", date(process).as_secs())),
        ["date", "+%s.%N"] => {
            let now = date(process);
            success(format!("{}.{:09}\n", now.as_secs(), now.subsec_nanos()))
        }
        ["dpkg-query", args @ ..] => process.on(|n| dpkg::query(&n.packages, args)),
        ["rpm", args @ ..] => process.on(|n| dnf::rpm(n, args)),
        ["needs-restarting", args @ ..] => process.on(|n| dnf::needs_restarting(n, args)),
        // A command line of the user can name services that `systemctl` first has to create.
        ["systemctl", "show", args @ ..] if !process.is_user => systemctl::show(process, args),
        ["systemd-run", args @ ..] => systemd_run::systemd_run(process, args),
        ["journalctl", args @ ..] => process.on(|n| systemctl::journalctl(n, args)),
        ["ps", "-e", "-o", "comm="] => process.world(|w| success(processes(w, &process.node))),
        argv => run_file_command(process, argv, command)?,
    })
}

/// Runs a command that reads or changes files. The kubelet reacts if it changes a manifest.
fn run_file_command(process: &Process, argv: &[&str], command: &Command) -> Option<Output> {
    let before = command.changes.then(|| kubelet::manifests(process));
    let output = process.on(|n| coreutils::run(&mut n.files, argv, &command.stdin))?;
    if let Some(before) = before {
        kubelet::follow_manifests(process, &before);
    }
    Some(output)
}

/// Runs any other program. The future is large, so only these programs have one.
fn run_slow<'a>(process: &'a Process, argv: &'a [&str], command: &'a Command) -> BoxFuture<'a, ToolResult> {
    async move {
        let Some((&program, args)) = argv.split_first() else { return Ok(not_found(argv)) };
        if let Some((name, version)) = process.on(|n| super::rancher::version_of(n, program)) {
            return rancher::binary(process, &name, &version, args).await;
        }
        if let Some(output) = process.world(|w| inspect_binaries(w, &process.node, argv)) {
            return Ok(output);
        }
        match (program, args) {
            ("apt-get", _) => apt::get(process, args).await,
            ("apt-cache", _) => apt::cache(process, args).await,
            ("apt-mark", _) => apt::mark(process, args).await,
            ("/usr/lib/apt/apt-helper", _) => apt::helper(process, args).await,
            ("dpkg", _) => dpkg::dpkg(process, args).await,
            ("dnf", _) => dnf::dnf(process, args).await,
            ("systemctl", _) => systemctl::systemctl(process, args).await,
            ("swapoff", _) => {
                process.on(swap::turn_off);
                kubelet::retry(process);
                Ok(success(""))
            }
            ("kubectl", _) => Ok(kubectl::kubectl(process, args)),
            // Its future is much larger than the others.
            ("kubeadm", _) => kubeadm::kubeadm(process, args).boxed().await,
            ("ctr", _) => ctr::ctr(process, args).await,
            ("crictl", _) => crictl::crictl(process, args).await,
            ("etcdctl" | "etcdutl", _) => {
                process.busy(20, 60).await?;
                etcd::tool(process, program, args).await
            }
            ("bash", ["-c", script, _, server, query]) if dns::is_query(script) => {
                dns::ask(process, server, query).await
            }
            ("sh", ["-c", script, _, images @ ..]) if script.contains("crictl pull") => {
                crictl::pull_all(process, images).await
            }
            ("sh", ["-c", script, _, path]) if script.starts_with("head -c -32 ") => {
                Ok(process.on(|n| etcd::hashes(n, path)))
            }
            ("sh", ["-c", script]) if script.contains("/var/log/pods/kube-system_etcd-") => {
                Ok(process.on(etcd_log))
            }
            _ if sh::is_shell(program) => Ok(sh::shell(sh::Machine::Node(process), args, command).await?),
            ("curl", _) => curl::curl(process, args, command).await,
            ("sleep", [seconds]) if process.is_unit => {
                process.sleep(Duration::from_secs(seconds.parse().unwrap_or(0))).await?;
                Ok(success(""))
            }
            ("restorecon", _) => Ok(success("")),
            _ if program.ends_with("/rke2/bin/kubectl") => kubectl::ready(process, args).await,
            _ if program.starts_with('/') => Ok(sh::script(process, program, args, command).await?),
            _ => Ok(not_found(argv)),
        }
    }
    .boxed()
}

/// Prints the version of a binary, or its inode on a self-built node. Returns `None` for other commands.
fn inspect_binaries(world: &World, name: &str, argv: &[&str]) -> Option<Output> {
    let node = &world.nodes[name];
    let own = argv.first().and_then(|program| self_built::version_of(node, program));
    let version = match (argv, own) {
        (["stat", "-L", "-c", "%d:%i", paths @ ..], _) if node.self_built => {
            let missing = |path: &str| format!("stat: cannot statx '{path}': No such file or directory");
            return Some(for_each(paths, |path| {
                self_built::inode(world, name, path).ok_or_else(|| missing(path))
            }));
        }
        ([_, "--version"] | [_, "version", "--client"], Some((name, version))) if name == "kubectl" => {
            return Some(success(format!("Client Version: {version}\nKustomize Version: v5.7.1\n")));
        }
        ([_, "--version"] | [_, "version", "--client"], Some((_, version))) => version,
        ([_, "version", "-o", "short"], Some((_, version))) => return Some(success(format!("{version}\n"))),
        ([_, "--help", ..], Some((name, _))) => return Some(success(format!("Usage:\n  {name} [flags]\n"))),
        (["kubelet" | "/usr/bin/kubelet", "--version"], _) => match node.packages.version("kubelet") {
            Some(release) => format!("v{release}"),
            None => return Some(not_found(&["kubelet"])),
        },
        ([COPIED_KUBELET, "--version"], _) => node.files.text(COPIED_KUBELET)?.trim_end().to_string(),
        _ => return None,
    };
    Some(success(format!("Kubernetes {version}\n")))
}

/// Returns the time since 1970 on the clock of the node.
fn date(process: &Process) -> Duration {
    let skew = if process.fault_occurs(FaultKind::ClockSkew) { 300 } else { 0 };
    process.world(|w| w.clock.wall()) - Duration::from_secs(skew)
}

/// Runs `stat -L -c "%Z %n"`, which prints when files have changed.
fn change_times(process: &Process, paths: &[&str]) -> Output {
    let now = process.now();
    let boot = date(process) - now - crate::clock::UPTIME;
    let mut output = success("");
    for path in paths {
        match process.on(|n| n.files.age(path)) {
            Some(age) => {
                let changed = boot + crate::clock::since_boot(now.saturating_sub(age));
                output.stdout.push_str(&format!("{} {path}\n", changed.as_secs()));
            }
            None => {
                output.code = 1;
                output.stderr.push_str(&format!("stat: cannot statx '{path}': No such file or directory\n"));
            }
        }
    }
    output
}

/// Returns the error in the log of an etcd that has exited because of old data (F19).
fn etcd_log(node: &mut Node) -> Output {
    let has_exited = node.fault(FaultKind::OldStore).is_some_and(|fault| fault.occurrences > 0);
    if has_exited { old_store_log() } else { failure(1, "") }
}

/// Returns the environment variables of a login shell, including those of /etc/environment.
fn environment(node: &Node) -> String {
    let own = node.files.text("/etc/environment").unwrap_or_default();
    format!("HOME=/root\nUSER=root\n{own}")
}

/// Returns the names of the running processes, one per line. The kernel truncates names to 15 characters.
fn processes(world: &World, name: &str) -> String {
    let node = &world.nodes[name];
    let kubelet = match super::rancher::unit(node) {
        Some("k3s") => "k3s-server",
        Some(unit) if unit.starts_with("rke2") => "rke2",
        Some(unit) => unit,
        None => "kubelet",
    };
    let etcd = (node.serves_etcd() && world.etcd.is_up(name)).then_some("etcd");
    let inside = node.distribution() == Distribution::K3s;
    let components = COMPONENTS.into_iter().filter(|c| !inside && world.component_up(name, c));
    let kubelet = node.kubelet_active.then_some(kubelet);
    let all = ["systemd", "sshd"].into_iter().chain(kubelet).chain(etcd).chain(components);
    lines(all.map(|name| &name[..name.len().min(15)]))
}

/// Returns the error of a shell for an unknown program.
pub(super) fn not_found(argv: &[&str]) -> Output {
    failure(127, format!("sh: 1: {}: not found\n", argv.first().unwrap_or(&"")))
}

/// Returns the error of a command that needs root. Users do not log in as root on the simulated nodes.
fn needs_root(argv: &[&str]) -> Option<Output> {
    const DNF_CHANGES: [&str; 6] = ["install", "downgrade", "upgrade", "makecache", "add", "delete"];
    Some(match argv {
        // `apt-get -s` takes no lock.
        ["apt-get", args @ ..] if args.contains(&"-s") => return None,
        ["apt-get", ..] | ["dpkg", "--configure", ..] | ["apt-mark", "hold" | "unhold", ..] => {
            apt::messages::not_root()
        }
        ["dnf", args @ ..] if args.iter().any(|arg| DNF_CHANGES.contains(arg)) => dnf::not_root(),
        ["systemctl", "restart" | "stop" | "start" | "daemon-reload" | "reset-failed" | "reboot", ..]
        | ["systemd-run", ..] => systemctl::not_root(),
        ["kubeadm", "certs" | "init" | "token" | "reset" | "join", ..] => kubeadm::messages::not_root(),
        ["kubeadm", "upgrade", ..] => kubeadm::messages::upgrade_not_root(),
        ["ctr", ..] => ctr::not_root(),
        ["crictl", ..] => crictl::not_root(),
        _ => return None,
    })
}

fn old_store_log() -> Output {
    success(
        "2026-01-01T00:00:00.000000000Z stderr F {\"level\":\"fatal\",\"msg\":\"illegal v2store \
         content\",\"error\":\"detected disallowed custom content in v2store\"}\n",
    )
}
