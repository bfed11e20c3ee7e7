//! The commands of a node, with one program or family of programs per file. They print the output of the real
//! tools and take as long. An unknown command exits with 127, as in a shell.

mod apt;
mod by_hand;
mod containerd;
mod coreutils;
mod crictl;
mod ctr;
mod curl;
mod dnf;
mod dns;
mod downloaded;
mod dpkg;
mod ensure;
mod etcd;
mod file_changes;
mod file_states;
pub(crate) mod helm;
mod installation;
mod journalctl;
mod kubeadm;
mod kubectl;
mod node_test;
mod old_packages;
mod pod_logs;
mod rancher;
mod scripts;
mod service;
mod sh;
pub(crate) mod shells;
mod system_info;
mod system_upgrade;
mod systemctl;
mod systemd_run;
#[cfg(test)]
pub(crate) mod tests;
mod windows;
mod zypper;

use std::time::Duration;

use futures::future::{BoxFuture, FutureExt};
use runtime::port::{Command, Output};

use self::system_info::{change_times, date, environment, inspect_binaries, processes};
use crate::cli::{ToolResult, failure, success};
use crate::clock;
use crate::node::process::{CommandResult, Process};
use crate::node::symptoms::swap;
use crate::node::{cgroups, container_runtime, kubelet, static_pods};
use crate::shape::PackageManager;
use crate::world::node::{CRICTL, OTHER_KUBEADM};
use crate::world::{CommandRecord, FaultKind, Node, virtual_address};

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
async fn execute(process: &Process, argv: &[&str], command: &Command) -> CommandResult {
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
        "dnf" | "needs-restarting" | "restorecon" => node.packages.manager != PackageManager::Dnf,
        "rpm" => node.packages.manager == PackageManager::Apt,
        "zypper" => node.packages.manager != PackageManager::Zypper,
        "keepalived" => true,
        "kubeadm" => node.self_built,
        "crictl" => node.self_built || !node.files.exists(CRICTL),
        "etcdctl" | "etcdutl" => !node.serves_etcd(),
        _ => false,
    }
}

/// Answers `command -v kubeadm`.
fn find_kubeadm(node: &Node) -> Output {
    if node.files.exists(OTHER_KUBEADM) {
        return success(format!("{OTHER_KUBEADM}\n"));
    }
    node.packages.version("kubeadm").map_or_else(|| failure(1, ""), |_| success("/usr/bin/kubeadm\n"))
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
        _ if !process.is_user && ensure::names(argv).is_some() => return None,

        ["update-grub"] | ["grubby", ..] => process.on(|n| cgroups::configure_boot(n, argv)),
        ["stat", "-fc" | "-f", .., "/sys/fs/cgroup"] => process.on(|n| success(cgroups::file_system(n))),
        ["sh", "-c", _, "kup-ask", file, "containerd", args @ ..] => {
            process.on(|n| containerd::downloaded(n, file, args))
        }
        [program, .., "--version" | "dump" | "default"]
            if program.ends_with("containerd") || program.ends_with("/crictl") =>
        {
            process.on(|n| containerd::program(n, argv)).unwrap_or_else(|| not_found(argv))
        }

        ["sh", "-c", _, "kup-ask", _, "kubeadm", "upgrade", ..] => return None,
        ["sh", "-c", _, "kup-ask", file, name, args @ ..] => {
            process.on(|n| downloaded::ask(n, file, name, args, &command.stdin))
        }
        ["command", "-v", "kubeadm"] if !process.is_user => process.on(|n| find_kubeadm(n)),
        ["readlink", "-f", OTHER_KUBEADM] => success(format!("{OTHER_KUBEADM}\n")),
        [OTHER_KUBEADM, "version", "-o", "short"] if process.on(|n| !n.has_plain_binaries()) => {
            process.on(|n| n.files.text(OTHER_KUBEADM)).map_or_else(|| not_found(argv), success)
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
        ["getent", "ahosts", name] => {
            process.world(|w| virtual_address::resolve(w, name)).map_or_else(|| failure(2, ""), success)
        }
        ["iptables" | "ip6tables", "--version"] => success("iptables v1.8.9 (nf_tables)\n"),
        ["env"] => process.on(|n| success(environment(n))),
        ["df", args @ ..] if process.on(|n| n.fault_occurs(FaultKind::DiskFull)) => {
            coreutils::df(args, 3_000_000_000)
        }

        ["cat", "/proc/uptime"] => {
            let up = (clock::UPTIME + process.now()).as_secs_f64();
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
        ["systemctl", "cat", "containerd"] => process.on(|n| success(container_runtime::unit_files(n))),
        ["systemd-run", args @ ..] => systemd_run::systemd_run(process, args),
        ["journalctl", args @ ..] => process.on(|n| journalctl::journalctl(n, args)),
        ["ps", "-e", "-o", "comm="] => process.world(|w| success(processes(w, &process.node))),

        argv => run_file_command(process, argv, command)?,
    })
}

/// Runs a command that reads or changes files. The kubelet reacts if it changes a manifest.
fn run_file_command(process: &Process, argv: &[&str], command: &Command) -> Option<Output> {
    let before = command.changes.then(|| static_pods::manifests(process));
    let output = process.on(|n| coreutils::run(&mut n.files, argv, &command.stdin))?;
    if let Some(before) = before {
        static_pods::follow_manifests(process, &before);
    }
    Some(output)
}

/// Runs any other program. The future is large, so only these programs have one.
fn run_slow<'a>(process: &'a Process, argv: &'a [&str], command: &'a Command) -> BoxFuture<'a, ToolResult> {
    async move {
        let Some((&program, args)) = argv.split_first() else { return Ok(not_found(argv)) };

        if let Some(names) = ensure::names(argv).filter(|_| !process.is_user) {
            return ensure::run(process, argv, names, command).boxed().await;
        }
        if let Some((name, version)) = process.on(|n| crate::node::rancher::version_of(n, program)) {
            return rancher::binary(process, &name, &version, args).await;
        }
        if let Some(output) = process.world(|w| inspect_binaries(w, &process.node, argv)) {
            return Ok(output);
        }

        if matches!(program, "apt-get" | "dnf" | "zypper") && !process.is_user {
            if args.iter().any(|word| old_packages::is_file(word)) {
                return old_packages::install(process, args).await;
            }
            if let Some((name, version)) = containerd::named_package(args) {
                return containerd::change_package(process, args, name, version).await;
            }
        }

        if matches!(program, "crictl" | "ctr")
            && !process.is_user
            && let Some(error) = process.on(|n| containerd::wrong_socket(n, program, command))
        {
            return Err(error);
        }

        match (program, args) {
            ("apt-get", _) => apt::get(process, args).await,
            ("apt-cache", _) => apt::cache(process, args).await,
            ("apt-mark", _) => apt::mark(process, args).await,
            ("/usr/lib/apt/apt-helper", _) => apt::helper(process, args).await,
            ("dpkg", _) => dpkg::dpkg(process, args).await,
            ("dnf", _) => dnf::dnf(process, args).await,
            ("zypper", _) => {
                zypper::zypper(process, args, command.env.iter().any(|(name, _)| name == "ZYPP_LOCK_TIMEOUT"))
                    .await
            }

            ("systemctl", _) => systemctl::systemctl(process, args).await,
            ("swapoff", _) => {
                process.on(swap::turn_off);
                kubelet::retry(process);
                Ok(success(""))
            }

            ("kubectl", _) => Ok(kubectl::kubectl(process, args, &command.stdin)),
            // Its future is much larger than the others.
            ("kubeadm", _) => kubeadm::kubeadm(process, args).boxed().await,
            ("ctr", _) => ctr::ctr(process, args).await,
            ("crictl", _) => crictl::crictl(process, args).await,
            ("etcdctl" | "etcdutl", _) => {
                process.busy(20, 60).await?;
                etcd::tool(process, program, args).await
            }

            ("sh", ["-c", _, "kup-ask", file, "kubeadm", args @ ..]) => {
                downloaded::upgrade(process, file, args, &command.stdin).boxed().await
            }
            ("sh" | "bash", ["-c", code, name, args @ ..]) if name.starts_with("kup-") => {
                scripts::run(process, name, code, args, command).await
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

/// Returns the error of a shell for an unknown program.
fn not_found(argv: &[&str]) -> Output {
    failure(127, format!("sh: 1: {}: not found\n", argv.first().unwrap_or(&"")))
}

/// Returns the error of a command that needs root. Users do not log in as root on the simulated nodes.
fn needs_root(argv: &[&str]) -> Option<Output> {
    const DNF_CHANGES: [&str; 6] = ["install", "downgrade", "upgrade", "makecache", "add", "delete"];
    const ZYPPER_CHANGES: [&str; 6] = ["install", "download", "update", "refresh", "addlock", "removelock"];
    Some(match argv {
        // `apt-get -s` takes no lock.
        ["apt-get", args @ ..] if args.contains(&"-s") => return None,
        ["apt-get", ..] | ["dpkg", "--configure", ..] | ["apt-mark", "hold" | "unhold", ..] => {
            apt::messages::not_root()
        }
        ["dnf", args @ ..] if args.iter().any(|arg| DNF_CHANGES.contains(arg)) => dnf::not_root(),
        ["zypper", args @ ..] if args.iter().any(|arg| ZYPPER_CHANGES.contains(arg)) => zypper::not_root(),
        ["systemctl", "restart" | "stop" | "start" | "daemon-reload" | "reset-failed" | "reboot", ..]
        | ["systemd-run", ..] => systemctl::not_root(),
        ["kubeadm", "certs" | "init" | "token" | "reset" | "join", ..] => kubeadm::messages::not_root(),
        ["kubeadm", "upgrade", ..] => kubeadm::messages::upgrade_not_root(),
        ["ctr", ..] => ctr::not_root(),
        ["crictl", ..] => crictl::not_root(),
        _ => return None,
    })
}

/// Runs a command on a node. Adds it to the node's transcript if it can change something.
async fn run_recorded(process: &Process, command: &Command) -> CommandResult {
    let argv: Vec<&str> = command.argv.iter().map(String::as_str).collect();
    let index = command.changes.then(|| {
        let line = shlex::try_join(argv.iter().copied()).unwrap_or_else(|_| argv.join(" "));
        let at = process.now();
        process.on(|n| {
            n.transcript.push(CommandRecord { at, line, code: None, has_upgraded_proxy: false });
            n.transcript.len() - 1
        })
    });
    let ended = execute(process, &argv, command).await;
    if let Ok(output) = &ended
        && let Some(index) = index
    {
        process.on(|n| n.transcript[index].code = Some(output.code));
    }
    ended
}
