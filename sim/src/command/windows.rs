//! The PowerShell of a Windows worker: its cmdlets, one .NET method, and the programs of Windows and
//! Kubernetes. Results of cmdlets are printed as `Format-List` prints them.

use indoc::formatdoc;
use runtime::port::Output;

use super::{curl, kubeadm};
use crate::cli::{ToolResult, failure, sha256, success, unsupported};
use crate::node::process::Process;
use crate::node::{kubelet, windows};
use crate::world::Node;

/// Runs a command on a Windows node.
pub(super) async fn windows(process: &Process, argv: &[&str]) -> ToolResult {
    match argv {
        ["hostname.exe"] => Ok(success(format!("{}\n", process.node))),
        ["where.exe", file] => {
            let file = file.strip_prefix("$PATH:").ok_or_else(|| unsupported("where.exe", &argv[1..]))?;
            let path = format!("{}\\{file}", windows::FOLDER);
            let found = process.on(|n| windows::version_of(n, &path)).map(|_| success(format!("{path}\n")));
            found.ok_or_else(|| failure(1, "INFO: Could not find files for the given pattern(s).\n"))
        }
        ["Get-FileHash", "-Algorithm", "SHA256", "-LiteralPath", path] => {
            process.busy(300, 900).await?;
            let hash = process.on(|n| n.files.read(&windows::unix_path(n, path)).map(sha256));
            let missing = || failure(1, format!("Cannot find path '{path}' because it does not exist.\n"));
            Ok(file_hash(path, &hash.ok_or_else(missing)?.to_uppercase()))
        }
        ["[IO.File]::Replace", from, to, backup] => process.on(|n| replace(n, [from, to, backup])),
        ["Get-Service", "-Name", "kubelet"] => {
            // nssm pauses the service if its program exits at once (service.cpp, throttle_restart).
            let (status, can) = process.on(|n| match (n.kubelet_active, &n.kubelet_failure) {
                (true, _) => ("Running", "True"),
                (false, Some(_)) => ("Paused", "True"),
                (false, None) => ("Stopped", "False"),
            });
            Ok(kubelet_service(status, can))
        }
        ["Stop-Service", "-Name", "kubelet"] => process.after(400, 1200, kubelet::stop).await,
        ["Restart-Service", "-Name", "kubelet"] => process.after(800, 2000, kubelet::restart).await,
        ["curl.exe", args @ ..] => {
            let url =
                args.iter().find(|arg| arg.contains("://")).ok_or_else(|| unsupported("curl.exe", args))?;
            curl::download(process, args, &[url], (2000, 6000)).await
        }
        [path, args @ ..] if path.starts_with("C:") => program(process, path, args).await,
        other => Err(not_recognized(other.first().unwrap_or(&""))),
    }
}

/// Replaces a program, and keeps the old one as a backup.
fn replace(node: &mut Node, paths: [&str; 3]) -> ToolResult {
    let [from, to, backup] = paths.map(|path| windows::unix_path(node, path));
    // Windows locks the file of a running program.
    if node.kubelet_active && to.ends_with("/kubelet.exe") {
        return Err(file_in_use());
    }
    let new = node.files.text(&from).ok_or_else(no_file)?;
    let old = node.files.text(&to).ok_or_else(no_file)?;
    node.files.write(&backup, old, 0o755);
    node.files.write(&to, new, 0o755);
    node.files.remove(&from);
    windows::update_installed(node);
    Ok(success(""))
}

/// Runs a Kubernetes program by its path.
async fn program(process: &Process, path: &str, args: &[&str]) -> ToolResult {
    let found = process.on(|n| windows::version_of(n, path));
    let (file, version) = found.ok_or_else(|| not_recognized(path))?;
    match (file.trim_end_matches(".exe"), args) {
        ("kubelet", ["--version"]) => Ok(success(format!("Kubernetes {version}\n"))),
        ("kubeadm", ["version", "-o", "short"]) => Ok(success(format!("{version}\n"))),
        ("kubeadm", ["upgrade", "node"]) => kubeadm::kubeadm(process, args).await,
        (name, _) => Err(unsupported(name, args)),
    }
}

fn file_hash(path: &str, hash: &str) -> Output {
    success(format!("\nAlgorithm : SHA256\nHash      : {hash}\nPath      : {path}\n\n"))
}

fn kubelet_service(status: &str, can: &str) -> Output {
    success(formatdoc! {"


        Name                : kubelet
        DisplayName         : kubelet
        Status              : {status}
        DependentServices   : {{}}
        ServicesDependedOn  : {{containerd}}
        CanPauseAndContinue : {can}
        CanShutdown         : {can}
        CanStop             : {can}
        ServiceType         : Win32OwnProcess


    "})
}

fn not_recognized(program: &str) -> Output {
    let stderr = format!(
        "The term '{program}' is not recognized as the name of a cmdlet, function, script file, \
         or operable program. Check the spelling of the name, or if a path was included, verify \
         that the path is correct and try again.\n"
    );
    failure(1, stderr)
}

fn file_in_use() -> Output {
    let stderr = "Exception calling \"Replace\" with \"3\" argument(s): \"The process cannot access the \
        file because it is being used by another process.\"\n";
    failure(1, stderr)
}

fn no_file() -> Output {
    let stderr = "Exception calling \"Replace\" with \"3\" argument(s): \"Unable to find the specified \
        file.\"\n";
    failure(1, stderr)
}

#[cfg(test)]
mod tests {
    use runtime::port::{Command, Shells};

    use crate::cluster::Cluster;
    use crate::command::shells::NodeShells;
    use crate::shape::Shape;

    #[test]
    fn a_kubelet_that_runs_is_locked_and_its_successor_reports_itself() {
        crate::runtime().block_on(async {
            let shape = "version = \"v1.33.4\"\ncontrol_plane = 1\n[[pool]]\nname = \"win\"\ncount = 1\nos = \"windows\"\n";
            let cluster = Cluster::start(Shape::from_toml(shape).unwrap(), 7, Vec::new());
            let shell = NodeShells(cluster.world.clone()).on("win1");
            let run = async |line: &str| shell.run(&Command::change(line.split(' '))).await.unwrap();
            assert_eq!(run("where.exe $PATH:kubelet.exe").await.stdout, "C:\\k\\kubelet.exe\n");
            assert_eq!(run("sh -c id").await.code, 1);
            let url = "https://dl.k8s.io/release/v1.33.5/bin/windows/amd64/kubelet.exe";
            assert_eq!(run("where.exe $PATH:kubectl.exe").await.code, 1);
            assert!(run(&format!("curl.exe -fsSL --output C:\\k\\kubelet.kup.exe {url}")).await.ok());
            let hash = run("Get-FileHash -Algorithm SHA256 -LiteralPath C:\\k\\kubelet.kup.exe").await.stdout;
            let told = run(&format!("curl.exe -fsSL {url}.sha256")).await.stdout;
            assert!(hash.to_lowercase().contains(&told), "{hash} {told}");
            let replace = "[IO.File]::Replace C:\\k\\kubelet.kup.exe C:\\k\\kubelet.exe C:\\k\\kubelet.previous.exe";
            assert!(run(replace).await.stderr.contains("used by another process"));
            assert!(run("Stop-Service -Name kubelet").await.ok());
            assert!(run("Get-Service -Name kubelet").await.stdout.contains("Stopped"));
            assert!(run(replace).await.ok());
            assert!(run("Restart-Service -Name kubelet").await.ok());
            tokio::time::sleep(std::time::Duration::from_secs(5)).await;
            assert!(run("Get-Service -Name kubelet").await.stdout.contains("Running"));
            let nodes: kube::Api<k8s_openapi::api::core::v1::Node> = kube::Api::all(cluster.client());
            let info = nodes.get("win1").await.unwrap().status.unwrap().node_info.unwrap();
            assert_eq!((info.kubelet_version.as_str(), info.operating_system.as_str()), ("v1.33.5", "windows"));
            assert_eq!(run("C:\\k\\kubelet.previous.exe --version").await.stdout, "Kubernetes v1.33.4\n");
            assert!(shell.read("C:\\var\\lib\\kubelet\\config.yaml").await.unwrap().is_some());
        });
    }
}
