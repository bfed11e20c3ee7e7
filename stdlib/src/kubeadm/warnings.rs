//! Passes the warnings of a kubeadm that has succeeded on to the user.

use indexmap::IndexSet;

use crate::verb::*;

/// kubeadm logs this as a warning in each upgrade (cmd/kubeadm/app/phases/upgrade/postupgrade.go).
const ROUTINE: &str = "Using temporary directory ";

/// The length of the longest warning.
const CHARS: usize = 600;

/// Returns the end of a step whose kubeadm has succeeded with this output.
pub(super) fn done(cx: &Context, result: Value, output: Output) -> Progress {
    // The warnings are truncated, so they are masked before.
    let output = cx.secrets.mask_output(output);
    let warnings = read(&format!("{}\n{}", output.stderr, output.stdout));
    if warnings.is_empty() {
        return Progress::Done(result);
    }

    let text = if result == Value::None { "done".to_string() } else { result.to_string() };
    Progress::Noted(Note::from(text).with_warnings(warnings))
}

/// Returns each warning in the output of kubeadm once.
fn read(said: &str) -> IndexSet<String> {
    let mut warnings = IndexSet::new();
    let mut lines = said.lines().map(str::trim);
    while let Some(line) = lines.next() {
        let Some(mut text) = warning(line).filter(|text| !text.starts_with(ROUTINE)) else { continue };
        // A list follows in the next line.
        if text.ends_with(':') {
            text = format!("{text} {}", lines.next().unwrap_or_default());
        }
        let text: String = failure::printable(&text).chars().take(CHARS).collect();
        warnings.insert(format!("kubeadm: {text}"));
    }
    warnings
}

/// Returns the text of a warning. It comes from a preflight check, from a phase, or from klog.
fn warning(line: &str) -> Option<String> {
    if let Some((check, text)) = line.strip_prefix("[WARNING ").and_then(|rest| rest.split_once("]: ")) {
        return Some(format!("{check}: {text}"));
    }

    // Example: `W1220 15:43:57.150917    6624 checks.go:827] TEXT`
    let (head, text) = line.split_once("] ")?;
    let date = head.strip_prefix('W').and_then(|rest| rest.split(' ').next());
    if date.is_some_and(|date| date.len() == 4 && date.bytes().all(|byte| byte.is_ascii_digit())) {
        return Some(text.to_string());
    }

    // Example: `[upgrade/etcd] WARNING: TEXT`
    text.strip_prefix("WARNING: ").or(text.strip_prefix("Warning: ")).map(str::to_string)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn finds_each_warning_once() {
        let said = "[upgrade/preflight] Running preflight checks
\t[WARNING CoreDNSUnsupportedPlugins]: CoreDNS cannot migrate the following plugins:
[Plugin \"grpc\" is unsupported]
W1220 15:43:57.150917    6624 checks.go:827] the sandbox image is inconsistent
W1220 15:43:58.150917    6625 checks.go:827] the sandbox image is inconsistent
I1220 15:43:58.150917    6624 version.go:251] remote version is much newer
W1220 15:46:28.438681    6624 postupgrade.go:116] Using temporary directory /etc/kubernetes/tmp/a for kubelet config.
[addons] WARNING: no ConfigMap
";
        assert_eq!(
            Vec::from_iter(read(said)),
            [
                "kubeadm: CoreDNSUnsupportedPlugins: CoreDNS cannot migrate the following plugins: [Plugin \"grpc\" is unsupported]",
                "kubeadm: the sandbox image is inconsistent",
                "kubeadm: no ConfigMap",
            ]
        );
    }
}
