//! Passes the warnings of a kubeadm that has succeeded on to the user.

use async_trait::async_trait;
use dsl::value::Value;
use engine::problem::Note;
use indexmap::IndexSet;
use runtime::action::{Action, Check, Context, Progress};
use runtime::port::{Command, Output};
use serde::{Deserialize, Serialize};

use crate::handle;
use crate::host::{Host, failure, words};
use crate::verb::Result;

/// The beginnings of the warnings that need no action.
const ROUTINE: [&str; 3] = [
    // Each upgrade logs this (cmd/kubeadm/app/phases/upgrade/postupgrade.go).
    "Using temporary directory ",
    // The runtime keeps its own pause image, which works with any kubelet (cmd/kubeadm/app/preflight/checks.go).
    "detected that the sandbox image ",
    // `check machines` refuses the upgrade for which this matters.
    "SystemVerification: cgroups v1 support is ",
];

/// The length of the longest warning.
const CHARS: usize = 600;

/// The field that [`add`] adds to the handle of a step.
#[derive(Default, Serialize, Deserialize)]
#[serde(default)]
struct Handle {
    /// The warnings so far.
    warnings: Vec<String>,
}

/// Returns the end of a step whose kubeadm has succeeded with this output.
pub(super) fn done(cx: &Context, result: Value, output: Output) -> Progress {
    add(Progress::Done(result), of(cx, output))
}

/// Runs a short command of kubeadm, such as a single phase, and returns its warnings.
pub(super) async fn run(cx: &Context, host: &Host, argv: &[&str]) -> Result<Vec<String>> {
    let command = Command::change(argv.iter().copied());
    let output = host.run(command.clone()).await?;
    if !output.ok() {
        return Err(failure::classify(&words(&command), &output));
    }
    Ok(of(cx, output))
}

/// Adds warnings to the end of a step. If the step continues, its handle keeps them for [`KeepWarnings`].
pub(super) fn add(progress: Progress, warnings: Vec<String>) -> Progress {
    if warnings.is_empty() {
        return progress;
    }

    match progress {
        Progress::Pending { handle, reason, again } => {
            let all: IndexSet<String> = warnings.into_iter().chain(kept(&handle)).collect();
            let handle = handle::add(&handle, &Handle { warnings: Vec::from_iter(all) });
            Progress::Pending { handle, reason, again }
        }
        Progress::Done(Value::None) => Progress::Noted(Note::from("done").with_warnings(warnings)),
        Progress::Done(result) => Progress::Noted(Note::from(result.to_string()).with_warnings(warnings)),
        Progress::Noted(note) => Progress::Noted(note.with_warnings(warnings)),
    }
}

/// Returns the warnings in a handle.
pub(super) fn kept(handle: &Value) -> Vec<String> {
    handle::read::<Handle>(handle).unwrap_or_default().warnings
}

/// A verb that waits after its commands of kubeadm. It shows their warnings at its end. Its handles must be records.
pub(super) struct KeepWarnings<A>(pub(super) A);

#[async_trait]
impl<A: Action> Action for KeepWarnings<A> {
    async fn check(&self, cx: &Context) -> Result<Check> {
        self.0.check(cx).await
    }

    async fn start(&self, cx: &Context, before: &Value) -> Result<Progress> {
        self.0.start(cx, before).await
    }

    async fn poll(&self, cx: &Context, handle: &Value) -> Result<Progress> {
        Ok(add(self.0.poll(cx, handle).await?, kept(handle)))
    }

    async fn undo(&self, cx: &Context, before: &Value) -> Result<()> {
        self.0.undo(cx, before).await
    }
}

/// Returns the warnings in the output of kubeadm.
pub(super) fn of(cx: &Context, output: Output) -> Vec<String> {
    // The warnings are truncated, so they are masked before.
    let output = cx.secrets.mask_output(output);
    Vec::from_iter(read(&format!("{}\n{}", output.stderr, output.stdout)))
}

/// Returns each warning in the output of kubeadm once.
fn read(said: &str) -> IndexSet<String> {
    let mut warnings = IndexSet::new();
    let mut lines = said.lines().map(str::trim);
    while let Some(line) = lines.next() {
        let Some(mut text) = warning(line) else { continue };
        if ROUTINE.iter().any(|start| text.starts_with(start)) {
            continue;
        }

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
    let marks = ["WARNING: ", "Warning: ", "Non fatal issue encountered during upgrade: "];
    marks.iter().find_map(|mark| text.strip_prefix(mark)).map(str::to_string)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn finds_each_warning_once() {
        let said = "[upgrade/preflight] Running preflight checks
\t[WARNING CoreDNSUnsupportedPlugins]: CoreDNS cannot migrate the following plugins:
[Plugin \"grpc\" is unsupported]
W1220 15:43:57.150917    6624 checks.go:827] unknown field
W1220 15:43:58.150917    6625 checks.go:827] unknown field
I1220 15:43:58.150917    6624 version.go:251] remote version is much newer
W1220 15:46:28.438681    6624 postupgrade.go:116] Using temporary directory /etc/kubernetes/tmp/a for kubelet config.
\t[WARNING SystemVerification]: cgroups v1 support is in maintenance mode, please migrate to cgroups v2
W1220 15:46:29.150917    6624 checks.go:827] detected that the sandbox image \"pause:3.10\" of the container runtime is inconsistent
[addons] WARNING: no ConfigMap
";
        assert_eq!(
            Vec::from_iter(read(said)),
            [
                "kubeadm: CoreDNSUnsupportedPlugins: CoreDNS cannot migrate the following plugins: [Plugin \"grpc\" is unsupported]",
                "kubeadm: unknown field",
                "kubeadm: no ConfigMap",
            ]
        );
    }
}
