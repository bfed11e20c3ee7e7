//! Lets a downloaded kubelet parse the flags of its node, long before the node is drained.
//!
//! The last argument is always `--help`. The kubelet parses all flags, prints its help and exits, before it reads a file or
//! opens a port (kubernetes/kubernetes: cmd/kubelet/app/server.go, `NewKubeletCommand`). So it does not check its
//! configuration or the names of feature gates; `check flags` does this.

use engine::problem::Failure;
use runtime::action::Context;

use crate::args;
use crate::components::settings::KubeletSettings;
use crate::finding::REMOVED_FLAG;
use crate::host::Host;
use crate::packages::downloaded::{BinaryAnswer, DownloadedBinary};
use crate::release::removed_flags;
use crate::verb::Result;

/// A flag of a kubelet, with the place that it comes from.
struct KubeletFlag<'k> {
    name: &'k str,
    value: &'k str,
    place: &'k str,
}

/// Fails if the kubelet does not know a flag. Returns warnings.
pub(super) async fn ask(cx: &Context) -> Result<Vec<String>> {
    let host = Host::of(cx)?;
    let version = args::version(cx, "version")?;
    let Some(node) = host.node.as_ref().filter(|node| node.kubelet.as_ref() != Some(&version)) else {
        return Ok(Vec::new());
    };
    let Some(program) = DownloadedBinary::find(&host, "kubelet", &version).await? else {
        return Ok(Vec::new());
    };
    let kubelet = KubeletSettings::read(cx, node, Vec::new()).await?;
    let mut flags = flags_after_upgrade(&kubelet);
    let mut findings = Vec::new();
    let mut warnings = Vec::new();
    // The kubelet names only its first problem.
    loop {
        let said = match program.ask(&host, &arguments(&flags), "").await? {
            BinaryAnswer::Accepted(_) => break,
            BinaryAnswer::Refused(said) => said,
            BinaryAnswer::Unasked(warning) => {
                warnings.push(warning);
                break;
            }
        };
        // Notices of deprecated flags come before the error.
        let error = said.lines().last().unwrap_or_default();
        let Some(index) = flags.iter().position(|flag| is_named(flag.name, error)) else {
            warnings.push(format!("kubelet {version} cannot parse its flags on {}: {error}", host.name));
            break;
        };
        let KubeletFlag { name, place, .. } = flags.remove(index);
        if error.contains("unknown flag") {
            let text = format!("kubelet {version} does not support --{name}: {place}");
            let hint = "remove the flag, then run `systemctl daemon-reload`";
            findings.push(REMOVED_FLAG.on(&host.name, text).with_hint(hint));
        } else {
            // systemd does not show the quotes of a command line, so kup can have only a part of a value with spaces.
            warnings.push(format!("{}: kubelet {version} rejects the value of --{name}: {place}", host.name));
        }
    }
    if findings.is_empty() {
        Ok(warnings)
    } else {
        Err(Failure::of(findings).with_output(warnings.join("\n")))
    }
}

/// Returns the flags without those that kubeadm will remove.
fn flags_after_upgrade(kubelet: &KubeletSettings) -> Vec<KubeletFlag<'_>> {
    let mut flags = Vec::new();
    for source in &kubelet.sources {
        for (name, value) in &source.flags {
            let is_taken_out = source.is_kubeadms && removed_flags::taken_out_by(name).is_some();
            if !is_taken_out && !name.is_empty() {
                flags.push(KubeletFlag { name, value, place: &source.place });
            }
        }
    }
    flags
}

/// Each flag is one word with its value, so none can take `--help` as its value, or end the flags before it.
fn arguments(flags: &[KubeletFlag<'_>]) -> Vec<String> {
    let words = flags.iter().map(|flag| format!("--{}={}", flag.name, flag.value));
    words.chain(["--help".to_string()]).collect()
}

/// Returns whether an error names a flag. The kubelet takes `_` in a name for `-`.
fn is_named(name: &str, error: &str) -> bool {
    let flag = format!("--{name}").replace('_', "-");
    error.replace('_', "-").split([' ', '"', '\\']).any(|word| word == flag)
}
