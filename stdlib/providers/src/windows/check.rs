//! `check windows nodes`: checks every Windows worker before an upgrade. Its programs must be in the expected place, its kubelet
//! must run as a service without flags that the target has removed, and the node must be able to download the target release.

use dsl::value::Minor;
use engine::problem::Failure;
use runtime::action::Context;
use stdlib::args;
use stdlib::host::{Host, binary, flags, try_together};
use stdlib::release::removed_flags::of_component;
use stdlib::verb::{Result, count};

use crate::windows::{self, WindowsBinary};

/// Implements `check windows nodes`.
pub(crate) async fn check(cx: &Context) -> Result<String> {
    let version = args::version(cx, "version")?;
    let behind =
        cx.inventory.nodes.values().filter(|node| node.windows && node.kubelet.as_ref() != Some(&version));
    let hosts: Vec<Host> = behind.map(|node| Host::named(cx, node)).collect();
    let asked = hosts.iter().map(|host| async {
        let kubeadm = WindowsBinary::of(cx, host, "kubeadm").await?;
        let kubelet = WindowsBinary::of(cx, host, "kubelet").await?;
        for program in [&kubeadm, &kubelet] {
            program.installed(host).await?;
            binary::reaches_with(host, "curl.exe", &program.address, "/C:/kubernetes").await?;
        }
        windows::status(host).await?;
        removed_flags(host, &kubelet, version.minor()).await
    });
    let gone = try_together(asked.collect()).await?.concat();
    if !gone.is_empty() {
        return Err(Failure::last(gone.join("; ")).with_hint(
            "kubeadm does not manage that script: remove the flag from it, and restart the kubelet",
        ));
    }
    Ok(match hosts.len() {
        0 => format!("no Windows node is older than {version}"),
        nodes => format!("{} can download {version}", count(nodes, "Windows node")),
    })
}

/// The script that starts the kubelet's service, created by PrepareNode.ps1 of sig-windows-tools.
/// It is in the kubelet's folder. It sets some flags itself and adds those of kubeadm.
const START_SCRIPT: &str = "StartKubelet.ps1";

/// The file in which kubeadm writes flags for the kubelet.
const KUBEADM_FLAGS: &str = r"C:\var\lib\kubelet\kubeadm-flags.env";

/// Returns the flags of a node's kubelet that the target has removed. The kubelet would exit immediately with them.
async fn removed_flags(host: &Host, kubelet: &WindowsBinary, to: Minor) -> Result<Vec<String>> {
    let script = kubelet.beside(START_SCRIPT);
    let own = flags::of_script(&host.read(&script).await?.unwrap_or_default());
    let kubeadms = flags::of_environment(&host.read(KUBEADM_FLAGS).await?.unwrap_or_default());
    let own = of_component("kubelet", &own, false, to).into_iter().map(|text| (text, script.as_str()));
    let kubeadms = of_component("kubelet", &kubeadms, true, to).into_iter().map(|text| (text, KUBEADM_FLAGS));
    Ok(own.chain(kubeadms).map(|(text, path)| format!("{}: {text}: {path}", host.name)).collect())
}

#[cfg(test)]
mod tests {
    use dsl::value::Value;

    use super::*;
    use fixtures::fixture::Fixture;

    #[tokio::test]
    async fn reports_missing_programs() {
        let args = [
            ("version", Value::Version("v1.34.2".parse().unwrap())),
            ("from", Value::Text("https://x".into())),
        ];
        let fixture =
            Fixture::default().ends("where.exe $PATH:kubeadm.exe", 1, "", "INFO: Could not find files\n");
        let mut cx = fixture.step(&args);
        assert_eq!(check(&cx).await.unwrap(), "no Windows node is older than v1.34.2");
        let mut inventory = (*cx.inventory).clone();
        inventory.nodes[0].windows = true;
        cx.inventory = inventory.into();
        let failure = check(&cx).await.unwrap_err();
        assert!(failure.message.contains("n1 has no kubeadm.exe on its PATH"), "{failure:?}");
        assert!(failure.hint.contains("system PATH"));
    }

    #[tokio::test]
    async fn reports_removed_flags_with_their_file() {
        let look = "curl.exe -fsSL --retry 3 --head https://x/v1.35.0/bin/windows/amd64/";
        let fixture = Fixture::default()
            .says("where.exe $PATH:kubeadm.exe", "C:\\k\\kubeadm.exe\r\n")
            .says("where.exe $PATH:kubelet.exe", "C:\\k\\kubelet.exe\r\n")
            .says("C:\\k\\kubeadm.exe version -o short", "v1.34.2\n")
            .says("C:\\k\\kubelet.exe --version", "Kubernetes v1.34.2\n")
            .says(&format!("{look}kubeadm.exe"), "")
            .says(&format!("{look}kubelet.exe"), "")
            .says("Get-Service -Name kubelet", "\nStatus : Running\n")
            .file(
                KUBEADM_FLAGS,
                "KUBELET_KUBEADM_ARGS=\"--pod-infra-container-image=a --keep-terminated-pod-volumes\"",
            )
            .file(
                "C:\\k\\StartKubelet.ps1",
                "$cmd = \"C:\\k\\kubelet.exe --pod-infra-container-image=`\"a`\" --v=2\"",
            );
        let args = [
            ("version", Value::Version("v1.35.0".parse().unwrap())),
            ("from", Value::Text("https://x".into())),
        ];
        let mut cx = fixture.step(&args);
        let mut inventory = (*cx.inventory).clone();
        inventory.nodes[0].windows = true;
        cx.inventory = inventory.into();
        let failure = check(&cx).await.unwrap_err();
        assert_eq!(
            failure.message,
            "n1: kubelet uses --pod-infra-container-image, which was removed in v1.35: C:\\k\\StartKubelet.ps1; \
             n1: kubelet uses --keep-terminated-pod-volumes, which was removed in v1.31: C:\\var\\lib\\kubelet\\kubeadm-flags.env"
        );
    }
}
