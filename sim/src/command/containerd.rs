//! The commands around containerd: the program itself, its packages and archives, its unit and its journal.

use indoc::formatdoc;
use runtime::port::{Command, Output};
use serde_json::json;

use super::installation::{hold_lock, locks};
use crate::cli::{ToolArgs, ToolResult, failure, lines, pretty_json, success, unsupported};
use crate::node::binaries;
use crate::node::container_runtime::{self, CONFIGURATION, PROGRAMS, SOCKET, numbers};
use crate::node::process::Process;
use crate::release::Release;
use crate::shape::PackageManager;
use crate::world::files::name_of;
use crate::world::node::RuntimeFailure;
use crate::world::packages::{CONTAINERD, CRI_TOOLS};
use crate::world::{Node, unit};

/// Returns the releases of containerd. Its minor versions are real, and the number of patches is invented.
fn releases() -> impl Iterator<Item = String> {
    let patches = |minor: &str| if minor.starts_with('1') { 0..40 } else { 0..10 };
    let minors = ["1.6", "1.7", "2.0", "2.1", "2.2", "2.3"];
    minors.into_iter().flat_map(move |minor| patches(minor).map(move |patch| format!("{minor}.{patch}")))
}

/// Returns the versions of containerd or crictl in the repositories. `kubernetes` are the releases in that of Kubernetes.
pub(super) fn offered(name: &str, kubernetes: &[Release]) -> Vec<String> {
    match name {
        CONTAINERD => releases().map(|release| format!("{release}-1")).collect(),
        CRI_TOOLS => Vec::from_iter(kubernetes.first().map(|release| format!("1.{}.0-1.1", release.minor))),
        _ => Vec::new(),
    }
}

/// Runs containerd or `crictl --version`. Returns `None` for other commands.
pub(super) fn program(node: &Node, argv: &[&str]) -> Option<Output> {
    let (path, args) = argv.split_first()?;
    // The simulation does not know where the program of a self-built node is.
    let unknown = || (*path == "containerd").then(|| (path.to_string(), node.runtime_running.clone()));
    let (name, release) = container_runtime::release_at(node, path).or_else(unknown)?;
    match (name.as_str(), args) {
        ("crictl", ["--version"]) => Some(success(format!("crictl version v{release}\n"))),
        ("containerd", ["--version" | "-v"] | [.., "config", "dump" | "default"]) => {
            Some(run(node, &release, args))
        }
        _ => None,
    }
}

/// Runs the containerd in a downloaded package or file.
pub(super) fn downloaded(node: &Node, file: &str, args: &[&str]) -> Output {
    let in_package = || name_of(file).get(CONTAINERD.len() + 1..)?.split('-').next().map(str::to_string);
    let of_program = container_runtime::release_at(node, file).map(|(_, release)| release);
    match of_program.or_else(|| in_package().filter(|_| node.files.exists(file))) {
        Some(release) => run(node, &release, args),
        None => failure(125, ""),
    }
}

fn run(node: &Node, release: &str, args: &[&str]) -> Output {
    let path = match args {
        ["--version" | "-v"] => {
            let module = if release.starts_with('1') { "containerd" } else { "containerd/v2" };
            return success(format!("containerd github.com/containerd/{module} v{release} 05044ec0a9a7\n"));
        }
        ["config", "dump"] => CONFIGURATION,
        ["config", "default"] => "/dev/null",
        ["--config", path, "config", "dump"] => *path,
        _ => return unsupported("containerd", args),
    };
    // The real containerd 2 also moves the settings to other plugins.
    match container_runtime::load(node, path, release) {
        Ok(mut configuration) => {
            let warnings = container_runtime::drop_unknown(&mut configuration, release);
            Output { stderr: warnings, ..success(toml::to_string(&configuration).unwrap_or_default()) }
        }
        Err(error) => failure(1, format!("containerd: {error}\n")),
    }
}

/// Runs `ctr deprecations list --format json`. Without deprecated settings, it prints nothing.
pub(super) fn deprecations(node: &Node) -> Output {
    let release =
        container_runtime::release_at(node, "containerd").map_or("1.7.27".to_string(), |found| found.1);
    if numbers(&release) < vec![1, 6, 25] {
        return failure(3, "No help topic for 'deprecations'\n");
    }

    let configuration = container_runtime::load(node, CONFIGURATION, &release).unwrap_or_default();
    let cri = container_runtime::cri(&configuration);
    let mut all = Vec::new();
    for (id, property, value) in [
        ("cri-registry-mirrors", "mirrors", &cri["registry"]["mirrors"]),
        ("cri-runtime-root", "runtime_root", &cri["containerd"]["runtimes"]["runc"]["runtime_root"]),
    ] {
        if !value.is_null() {
            let message = format!("The `{property}` property is deprecated.");
            let id = format!("io.containerd.deprecation/{id}");
            all.push(json!({ "id": id, "message": message, "lastOccurrence": "2026-01-01T00:00:00Z" }));
        }
    }
    if all.is_empty() { success("") } else { pretty_json(json!(all)) }
}

/// Returns the error of crictl or ctr if containerd listens on another socket.
pub(super) fn wrong_socket(node: &Node, program: &str, command: &Command) -> Option<Output> {
    let socket = container_runtime::socket(node);
    let variable = if program == "ctr" { "CONTAINERD_ADDRESS" } else { "CONTAINER_RUNTIME_ENDPOINT" };
    let given = command.env.iter().find(|(name, _)| name == variable);
    let asked = given.map_or(SOCKET, |(_, value)| value.trim_start_matches("unix://"));

    let error = format!("{program}: dial unix {asked}: connect: no such file or directory\n");
    (socket != SOCKET && asked != socket).then(|| failure(1, error))
}

/// Returns the package that a command of apt, dnf or zypper installs or downloads, if it is containerd or crictl.
pub(super) fn named_package<'a>(args: &[&'a str]) -> Option<(&'static str, &'a str)> {
    if !args.iter().any(|arg| matches!(*arg, "install" | "reinstall" | "downgrade" | "download")) {
        return None;
    }
    for name in [CONTAINERD, CRI_TOOLS] {
        if let Some(version) =
            args.iter().copied().find_map(|arg| arg.strip_prefix(name)?.strip_prefix(['=', '-']))
        {
            return Some((name, version));
        }
    }
    None
}

/// Runs such a command. The package of containerd restarts its service.
pub(super) async fn change_package(process: &Process, all: &[&str], name: &str, version: &str) -> ToolResult {
    let args = ToolArgs::parse(all, &["-o"]);
    while let Some(lock) = locks(process).next() {
        process.sleep(lock.left).await?;
    }
    if name == CONTAINERD && !offered(name, &[]).iter().any(|known| known == version) {
        return Err(failure(100, format!("E: Version '{version}' for '{name}' was not found\n")));
    }

    hold_lock(process, process.random_time(2000, 4000)).await?;
    if args.has(&["--download-only", "--downloadonly"]) || all.contains(&"download") {
        process.on(|node| node.files.write(&cached(node.packages.manager, name, version), "", 0o644));
        return Ok(success("Download complete and in download only mode\n"));
    }

    let installed = process.on(|node| node.packages.others.get(name).cloned()).unwrap_or_default();
    let may_go_down = args.has(&["--allow-downgrades", "--oldpackage"]) || all.contains(&"downgrade");
    if process.on(|node| node.packages.held.contains(name)) {
        return Err(failure(
            100,
            "E: Held packages were changed and -y was used without --allow-change-held-packages.\n",
        ));
    }
    if numbers(version) < numbers(&installed) && !may_go_down {
        return Err(failure(
            100,
            "E: Packages were downgraded and -y was used without --allow-downgrades.\n",
        ));
    }

    process.on(|node| node.packages.others.insert(name.to_string(), version.to_string()));
    if name == CONTAINERD {
        container_runtime::restart(process);
    }
    Ok(success(format!("Setting up {name} ({version}) ...\n")))
}

fn cached(manager: PackageManager, name: &str, version: &str) -> String {
    match manager {
        PackageManager::Apt => format!("/var/cache/apt/archives/{name}_{version}_amd64.deb"),
        PackageManager::Dnf => {
            format!("/var/cache/dnf/main-8c1f0e6b5d2a4f37/packages/{name}-{version}.x86_64.rpm")
        }
        PackageManager::Zypper => format!("/var/cache/zypp/packages/main/x86_64/{name}-{version}.x86_64.rpm"),
    }
}

/// Runs the script with which kup downloads and installs plain files. Each mirror has all releases.
pub(super) async fn archive(process: &Process, args: &[&str]) -> ToolResult {
    match args {
        ["fetch", store, address, _] => {
            process.busy(2000, 6000).await?;
            let release = address.rsplit('/').nth(1).unwrap_or_default();
            let programs: &[&str] = match name_of(address) {
                file if file.starts_with("crictl-") => &["crictl"],
                _ if releases().any(|known| format!("v{known}") == release) => &PROGRAMS,
                _ => return Err(failure(22, "curl: (22) The requested URL returned error: 404\n")),
            };
            for name in programs {
                let content = binaries::content(name, release);
                process.on(|node| node.files.write(&format!("{store}/{name}"), content, 0o755));
            }
        }
        ["offered", _, hashes @ ..] => {
            process.busy(500, 2000).await?;
            let exists =
                |address: &&&str| releases().any(|release| address.contains(&format!("/v{release}/")));
            return Ok(success(lines(hashes.iter().filter(exists))));
        }
        ["put", store, folder, _, keep] => {
            process.busy(200, 600).await?;
            process.on(|node| put(node, store, folder, keep));
        }
        _ => return Err(unsupported("kup-archive", args)),
    }
    Ok(success(""))
}

fn put(node: &mut Node, store: &str, folder: &str, keep: &str) {
    let names: Vec<String> = node.files.under(store).map(|path| name_of(path).to_string()).collect();
    let keeps = !keep.is_empty() && !node.files.has_files(keep);

    let mut copy = |from: &str, to: &str, name: &str| {
        if let Some(content) = node.files.text(&format!("{from}/{name}")) {
            node.files.write(&format!("{to}/{name}"), content, 0o755);
        }
    };
    for name in &names {
        if keeps {
            copy(folder, keep, name);
        }
        copy(store, folder, name);
    }
}

/// Runs `systemctl restart containerd`.
pub(super) async fn restart(process: &Process) -> ToolResult {
    process.busy(300, 900).await?;
    if container_runtime::restart(process) {
        return Ok(success(""));
    }
    Err(failure(1, "Job for containerd.service failed because the control process exited with error code.\n"))
}

/// Returns the properties of the unit, if the simulation knows the program of the node.
pub(super) fn properties(node: &Node) -> Option<String> {
    let path = container_runtime::program(node)?;
    let state = match (&node.runtime_failure, node.services.get("containerd")) {
        (Some(RuntimeFailure::Exit(_)), _) => format!("{}\nUnitFileState=enabled\n", unit::RESTARTING),
        (_, Some(service)) => service.properties(),
        (_, None) => format!("{}\nUnitFileState=enabled\n", unit::RUNNING),
    };
    Some(format!("{state}ExecStart={{ path={path} ; argv[]={path} ; ignore_errors=no }}\n"))
}

/// Returns the journal of a containerd that does not work.
pub(super) fn journal(failure: &RuntimeFailure) -> String {
    let start = "Starting containerd.service - containerd container runtime...";
    match failure {
        RuntimeFailure::Exit(error) => formatdoc! {"
            {start}
            containerd: {error}
            containerd.service: Main process exited, code=exited, status=1/FAILURE
        "},
        RuntimeFailure::Plugin(error) => formatdoc! {r#"
            {start}
            time="2026-01-01T00:00:00Z" level=info msg="starting containerd"
            time="2026-01-01T00:00:00Z" level=warning msg="failed to load plugin" error="{error}" id=io.containerd.grpc.v1.cri
            time="2026-01-01T00:00:00Z" level=info msg="containerd successfully booted in 0.04s"
        "#},
    }
}
