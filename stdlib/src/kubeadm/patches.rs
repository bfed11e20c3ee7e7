//! Reads a folder of patches on a node. kubeadm applies these patches to the files that it writes (`--patches`).
//! <https://kubernetes.io/docs/setup/production-environment/tools/kubeadm/control-plane-flags/#patches>

use engine::problem::Failure;
use runtime::merge_patch::strategic;
use runtime::port::Command;
use serde::Deserialize;
use serde_json::Value as Json;

use crate::document::{self, documents};
use crate::host::{Host, failure};
use crate::verb::Result;

/// The targets that kubeadm can patch: static pods, since v1.25 the kubelet's configuration, and since v1.32 add-ons.
const TARGETS: [&str; 7] = [
    "etcd",
    "kube-apiserver",
    "kube-controller-manager",
    "kube-scheduler",
    "kubeletconfiguration",
    "corednsdeployment",
    "kubeproxydaemonset",
];

/// The patches of a folder, in the order in which kubeadm applies them.
#[derive(Debug, Default)]
pub(crate) struct KubeadmPatches {
    patches: Vec<KubeadmPatch>,
    /// Files that kubeadm does not recognize as patches and ignores.
    pub(crate) ignored: Vec<String>,
}

#[derive(Debug)]
struct KubeadmPatch {
    file: String,
    target: &'static str,
    kind: PatchFormat,
    document: Json,
}

/// The format of a patch.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum PatchFormat {
    /// JSON patch, RFC 6902.
    Json,
    /// JSON merge patch, RFC 7396.
    Merge,
    /// Strategic merge patch, as in `kubectl patch`: lists of named items are merged.
    Strategic,
}

/// Returns the folder of patches if a node has it. kubeadm stops without it, and most workers have nothing to patch.
pub(crate) async fn present<'a>(host: &Host, folder: Option<&'a str>) -> Result<Option<&'a str>> {
    let Some(path) = folder.filter(|_| !host.is_windows()) else { return Ok(None) };
    let output = host.run(Command::read(["test", "-d", path]).as_root()).await?;
    match output.code {
        0 => Ok(folder),
        // `test` prints nothing, so any output is an error of sudo.
        1 if output.stderr.trim().is_empty() => Ok(None),
        _ => Err(failure::classify("test", &output)),
    }
}

impl KubeadmPatches {
    /// Reads a folder on a node, or returns `None` if it does not exist.
    pub(crate) async fn read(host: &Host, folder: &str) -> Result<Option<KubeadmPatches>> {
        let folder = folder.trim_end_matches('/');
        // One command prints all files, with the path in front of each line.
        let output = host.run(Command::read(["grep", "-Ra", "", folder]).as_root()).await?;
        // An empty folder has no lines, which is code 1 without a word.
        if output.code > 1 || !(output.ok() || output.stderr.trim().is_empty()) {
            return match present(host, Some(folder)).await? {
                Some(_) => Err(failure::classify("grep", &output)),
                None => Ok(None),
            };
        }
        KubeadmPatches::parse(folder, &output.stdout).map(Some).map_err(|why| {
            Failure::last(format!("{}: {why}", host.name)).with_hint(
                "follow kubeadm's file naming, e.g. kube-apiserver0+merge.yaml; see `kubeadm upgrade apply --help`",
            )
        })
    }

    fn parse(folder: &str, shown: &str) -> Result<KubeadmPatches, String> {
        let mut files: Vec<(&str, String)> = Vec::new();
        for line in shown.lines() {
            let Some(rest) = line.strip_prefix(folder).and_then(|rest| rest.strip_prefix('/')) else {
                continue;
            };
            let Some((path, text)) = rest.split_once(':') else { continue };
            match files.last_mut().filter(|(last, _)| *last == path) {
                Some((_, content)) => content.push_str(&format!("{text}\n")),
                None => files.push((path, format!("{text}\n"))),
            }
        }
        // kubeadm reads the files in alphabetical order.
        files.sort_by_key(|(path, _)| path.split('/').map(str::to_string).collect::<Vec<_>>());
        let mut all = KubeadmPatches::default();
        for (path, text) in files {
            let Some((target, kind)) = meaning(path)? else {
                all.ignored.push(format!("{folder}/{path}"));
                continue;
            };
            let documents = documents(&text).map_err(|_| format!("{folder}/{path} is not valid YAML"))?;
            let patch = |document| KubeadmPatch { file: format!("{folder}/{path}"), target, kind, document };
            all.patches.extend(documents.into_iter().filter(|document| !document.is_null()).map(patch));
        }
        Ok(all)
    }

    /// Returns whether there is a patch for a target.
    pub(crate) fn has(&self, target: &str) -> bool {
        self.patches.iter().any(|patch| patch.target == target)
    }

    /// Returns whether a patch for a target contains a flag.
    pub(crate) fn sets_flag(&self, target: &str, name: &str) -> bool {
        let flag = format!("\"--{name}=");
        self.patches.iter().any(|patch| patch.target == target && patch.document.to_string().contains(&flag))
    }

    /// Returns a file that addresses a word of the target's command by its index. Further flags would move that word.
    pub(crate) fn file_with_index(&self, target: &str) -> Option<&str> {
        let has_index = |operation: &Json| {
            let last = operation["path"].as_str().and_then(|path| path.split_once("/command/"));
            // An `add` only inserts a word, and its place does not matter.
            operation["op"] != "add" && last.is_some_and(|(_, index)| index.parse::<usize>().is_ok())
        };
        let mut own =
            self.patches.iter().filter(|patch| patch.target == target && patch.kind == PatchFormat::Json);
        let found = own.find(|patch| patch.document.as_array().is_some_and(|all| all.iter().any(has_index)));
        found.map(|patch| patch.file.as_str())
    }

    /// Applies the patches for a target. The error names the file of a patch that cannot be applied.
    pub(crate) fn apply(&self, target: &str, to: &mut Json) -> Result<(), String> {
        for patch in self.patches.iter().filter(|patch| patch.target == target) {
            let unfit = || format!("{} does not apply to what kubeadm generates for {target}", patch.file);
            match patch.kind {
                PatchFormat::Merge => document::merge(to, &patch.document),
                PatchFormat::Strategic => strategic(to, &patch.document),
                PatchFormat::Json => {
                    let operations = json_patch::Patch::deserialize(&patch.document).map_err(|_| unfit())?;
                    json_patch::patch(to, &operations).map_err(|_| unfit())?;
                }
            }
        }
        Ok(())
    }
}

/// Returns the target and the format in the name of a patch file: `kube-apiserver0+json.yaml`. Like kubeadm,
/// ignores a file with an unknown target or ending, and fails if the format after the `+` is unknown.
fn meaning(path: &str) -> Result<Option<(&'static str, PatchFormat)>, String> {
    let name = path.rsplit('/').next().unwrap_or(path);
    let target = TARGETS.into_iter().find(|target| name.starts_with(target));
    let Some(target) = target.filter(|_| name.ends_with(".yaml") || name.ends_with(".json")) else {
        return Ok(None);
    };
    let rest = &name[target.len()..];
    let kind = match rest.find(['+', '.']).map(|at| &rest[at..]) {
        Some(kind) if kind.starts_with("+json") => PatchFormat::Json,
        Some(kind) if kind.starts_with("+merge") => PatchFormat::Merge,
        Some(kind) if kind.starts_with('+') && !kind.starts_with("+strategic") => {
            return Err(format!("the patch {name} has an unknown type: use json, merge or strategic"));
        }
        _ => PatchFormat::Strategic,
    };
    Ok(Some((target, kind)))
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn pod() -> Json {
        json!({ "spec": { "containers": [{ "name": "etcd", "command": ["etcd", "--a=1"], "env": [{ "name": "A", "value": "1" }] }] } })
    }

    fn patched(files: &[(&str, &str)]) -> Json {
        let shown: String = files
            .iter()
            .flat_map(|(name, text)| text.lines().map(move |line| format!("/p/{name}:{line}\n")))
            .collect();
        let mut pod = pod();
        KubeadmPatches::parse("/p", &shown).unwrap().apply("etcd", &mut pod).unwrap();
        pod["spec"]["containers"][0].take()
    }

    #[test]
    fn applies_each_kind_of_patch() {
        let json = "- op: add\n  path: /spec/containers/0/command/-\n  value: --b=2\n";
        assert_eq!(patched(&[("etcd+json.yaml", json)])["command"], json!(["etcd", "--a=1", "--b=2"]));
        let merge = "spec:\n  containers:\n  - name: etcd\n    command: [etcd]\n";
        assert_eq!(patched(&[("etcd+merge.yaml", merge)]), json!({ "name": "etcd", "command": ["etcd"] }));
        let strategic = "spec:\n  containers:\n  - name: etcd\n    command: [etcd, --c=3]\n    env:\n    - name: B\n      value: \"2\"\n";
        let container = patched(&[("etcd.yaml", strategic)]);
        assert_eq!(container["command"], json!(["etcd", "--c=3"]));
        assert_eq!(container["env"], json!([{ "name": "A", "value": "1" }, { "name": "B", "value": "2" }]));
    }

    #[test]
    fn applies_the_directives_of_a_strategic_patch() {
        let gone = "spec:\n  containers:\n  - name: etcd\n    env:\n    - name: A\n      $patch: delete\n";
        assert_eq!(patched(&[("etcd.yaml", gone)])["env"], json!([]));
        let other = "spec:\n  containers:\n  - name: etcd\n    env:\n    - $patch: replace\n    - name: C\n      value: x\n";
        assert_eq!(patched(&[("etcd.yaml", other)])["env"], json!([{ "name": "C", "value": "x" }]));
    }

    #[test]
    fn applies_patches_in_order_of_their_names() {
        let add =
            |value: &str| format!("- op: add\n  path: /spec/containers/0/command/1\n  value: {value}\n");
        let two = format!("{}---\n{}", add("b"), add("c"));
        let container = patched(&[("etcd1+json.yaml", &add("a")), ("etcd0+json.yaml", &two)]);
        assert_eq!(container["command"], json!(["etcd", "a", "c", "b", "--a=1"]));
    }

    #[test]
    fn ignores_and_rejects_files_like_kubeadm() {
        let all =
            KubeadmPatches::parse("/p", "/p/apiserver.yaml:a: 1\n/p/etcd.yml:a: 1\n/p/etcd.yaml:a: 1\n")
                .unwrap();
        assert_eq!(all.ignored, ["/p/apiserver.yaml", "/p/etcd.yml"]);
        assert_eq!(all.patches.len(), 1);
        let why = KubeadmPatches::parse("/p", "/p/etcd+mrge.yaml:a: 1\n").unwrap_err();
        assert_eq!(why, "the patch etcd+mrge.yaml has an unknown type: use json, merge or strategic");
        let lost = "- op: remove\n  path: /spec/nothing\n";
        let shown: String = lost.lines().map(|line| format!("/p/etcd+json.yaml:{line}\n")).collect();
        let why = KubeadmPatches::parse("/p", &shown).unwrap().apply("etcd", &mut pod()).unwrap_err();
        assert_eq!(why, "/p/etcd+json.yaml does not apply to what kubeadm generates for etcd");
    }
}
