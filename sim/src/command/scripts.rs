//! kup's own scripts, which run as `sh -c CODE NAME ARGUMENTS...`. The simulator knows each one by its name, and
//! `tests/tools/scripts/` runs their code in real shells. `run_instant` answers `kup-ask` and `kup-file-states`.

use runtime::port::{Command, Output};

use super::kubeadm::only_server;
use super::sh::{self, Machine};
use super::{
    containerd, crictl, dns, etcd, kubectl, node_test, old_packages, pod_logs, rancher, run_instant,
};
use crate::cli::{ToolResult, failure, success};
use crate::node::certificates;
use crate::node::process::Process;

/// Runs a script. The simulated shell gets the code of those that only list a few commands.
pub(super) async fn run(
    process: &Process,
    name: &str,
    code: &str,
    args: &[&str],
    command: &Command,
) -> ToolResult {
    match (name, args) {
        ("kup-archive", _) => containerd::archive(process, args).await,
        ("kup-closed-port", [unit, ..]) => only_server::closed_port(process, unit).await,
        ("kup-copy-sqlite", [database, copy]) => rancher::copy_sqlite(process, database, copy).await,
        ("kup-dns", [server, query]) => dns::ask(process, server, query).await,
        ("kup-etcd-log", []) => Ok(process.on(etcd::last_error)),

        ("kup-keep", [_, folder, caches, packages @ ..]) => {
            process.on(|n| old_packages::keep(n, folder, caches, packages))
        }
        ("kup-keep-certificates", [backup, directory, _]) => process.on(|n| {
            if n.layout.certificates != *directory {
                return Err(failure(
                    1,
                    format!("cp: cannot stat '{directory}': No such file or directory\n"),
                ));
            }
            n.files.make_folder(backup);
            Ok(success(""))
        }),

        ("kup-kubelet", files) => {
            // The simulated shell has no `$@`.
            let code = code.replace("\"$@\"", &files.join(" "));
            Ok(sh::run(Machine::Node(process), &code, &[], command).await?)
        }
        ("kup-list", folders) => Ok(list(process, folders, command)),

        // The simulated nodes have no firewall, so only the unit remains.
        ("kup-open-port", [unit, ..]) => {
            process.on(|n| n.units.shift_remove(*unit)).inspect(|unit| unit.task.abort());
            Ok(success(""))
        }
        // The simulated kubeadm has no dry run, so kup uses its table.
        ("kup-own-flags", _) => Ok(failure(1, "")),

        ("kup-pod-log", [pod]) => {
            let now = process.world(|w| w.clock.stamp());
            Ok(process.on(|n| pod_logs::tail(n, pod, &now)))
        }
        ("kup-pull", images) => crictl::pull_all(process, images).await,

        ("kup-read-certificate", [path]) => {
            Ok(success(process.on(|n| n.files.text(path)).unwrap_or_default()))
        }
        ("kup-renew-kubelet", [node, _, path, _, _]) => {
            process.after(500, 1500, |process| certificates::renew_kubelet(process, node, path)).await
        }
        ("kup-rewrite", [resource]) => kubectl::rewrite(process, resource, command).await,
        ("kup-snapshot-hash", [path]) => Ok(process.on(|n| etcd::hashes(n, path))),

        ("kup-test-host", []) => node_test::host(process).await,
        ("kup-test-process", [_]) => node_test::process(process).await,
        ("kup-test-reach", [pid, times, targets @ ..]) => {
            node_test::reach(process, pid, times, targets).await
        }
        ("kup-test-links", paths) => Ok(success(paths.join("\n"))),
        ("kup-test-registries", repositories) => node_test::registries(process, repositories).await,
        ("kup-test-tools", []) => node_test::tools(process).await,

        _ => Ok(sh::run(Machine::Node(process), code, args, command).await?),
    }
}

/// Lists the files of each folder, and ends each list with the line `/`.
fn list(process: &Process, folders: &[&str], command: &Command) -> Output {
    let mut all = success("");
    for &folder in folders {
        let listed = run_instant(process, &["ls", "-A", folder], command).unwrap_or_default();
        all.stdout.push_str(&listed.stdout);
        all.stdout.push_str("/\n");
        all.stderr.push_str(&listed.stderr);
    }
    all
}
