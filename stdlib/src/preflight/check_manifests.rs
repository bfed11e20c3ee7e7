//! `check manifests`: checks that kubeadm would write the same static pod manifests as each control plane node has
//! now. kubeadm builds them from its ClusterConfiguration and a folder of patches, so an upgrade loses all other
//! settings. Also reports copies of manifests in the folder, because the kubelet may run a copy instead.

use engine::inventory::Node;
use engine::problem::{Advice, Failure, Finding, Note, Remedy};
use indexmap::{IndexMap, IndexSet};
use runtime::action::Context;
use runtime::port::Command;
use serde_json::Value as Json;

use crate::checks::Findings;
use crate::components::configuration::{self, CLUSTER};
use crate::components::settings;
use crate::finding::{DANGEROUS_LOSS, ETCD_FILES, LOST_FLAG, PATCHES, STRAY_MANIFEST};
use crate::host::facts::{self, HostFacts, NamedCommand};
use crate::host::flags::MANIFESTS;
use crate::host::{Host, try_together};
use crate::kubeadm::edits::advice::{self, USUAL_PATCHES};
use crate::kubeadm::edits::static_pods;
use crate::kubeadm::expected_pod::{self, DATA_FOLDER, PodSettings, TABLE};
use crate::kubeadm::overwrite_edits::ManifestChange;
use crate::kubeadm::patches::KubeadmPatches;
use crate::kubeadm::reconfigure::upload_configuration;
use crate::kubeadm::{manifest, options, own_flags};
use crate::node::service::member_list;
use crate::verb::{Result, count};
use crate::{api, args, document};

const FOLDER: NamedCommand = ("files", "ls -A /etc/kubernetes/manifests");

const APISERVER: &str = "kube-apiserver";

const HINT: &str = "move shared settings to the ClusterConfiguration (`kup run std/kubeadm-config --set \
    from=FILE --set omitted=keep`) and per-node settings to a kubeadm patches directory on each control \
    plane node, or accept losing them";

const KEEP: &str = "move this setting to the ClusterConfiguration (`kup run std/kubeadm-config --set \
    from=FILE --set omitted=keep`), or to a kubeadm patches directory (`--set patches=DIR`). If the \
    cluster does not need it, remove it from the manifest first";

/// Implements `check manifests`.
pub(crate) async fn check(cx: &Context) -> Result<Note> {
    let note = check_static_pods(cx).await?;
    Ok(note.with_warnings(upload_configuration::ignored(cx).await?))
}

async fn check_static_pods(cx: &Context) -> Result<Note> {
    let refuse = !args::is(cx, "overwrite_edits", "allow");
    let folder = options::patches(cx).map_err(Failure::for_certain)?;
    let only = args::node(cx, "node");
    let is_meant = |node: &&Node| only.is_none_or(|name| node.name == name);
    let nodes: Vec<&Node> = facts::control_planes(cx).filter(is_meant).collect();
    let reads = nodes.iter().map(|node| read_patches(cx, node, folder)).collect();
    let (kept, mut all, patches) = futures::try_join!(
        async { CLUSTER.read(&api::client(&cx.ports)?).await },
        try_together(nodes.iter().map(|node| read(cx, node)).collect()),
        try_together(reads),
    )?;
    let next = upload_configuration::next(cx, &CLUSTER, &kept).await?;
    if next.as_ref().is_some_and(|next| *next == kept.value) {
        return Ok("the ClusterConfiguration is unchanged, so no static pod is rewritten".into());
    }
    let unused = (folder.is_none() && all.iter().all(|facts| !facts.of(USUAL_PATCHES).is_empty()))
        .then_some(USUAL_PATCHES);
    let mut report =
        ManifestReport { folder, refuse, kept: kept.value, next, unused, ..ManifestReport::default() };
    for node in &nodes {
        report.of_etcd_files(cx, node).await?;
    }
    let target = report.next.clone().unwrap_or_else(|| report.kept.clone());
    for (facts, patches) in all.iter_mut().zip(&patches) {
        report.found.named.extend(static_pods::correct_address(facts, &target, patches.as_ref()));
    }
    let targets =
        try_together(all.iter().map(|facts| own_flags::asked(cx, &target, facts)).collect()).await?;
    for ((facts, target), patches) in all.iter().zip(&targets).zip(&patches) {
        let name = &facts.node.name;
        copies(facts, &mut report.found);
        match patches {
            Some(patches) => report.of_node(facts, target, patches),
            None => report.found.refuse(missing_folder(name, folder.unwrap_or_default())),
        }
    }
    report.compare_nodes();
    if report.next.is_none() {
        report.propose_configuration(facts::control_planes(cx).count());
    }
    let hint = report.with_patches(HINT);
    let mut findings = report.found;
    if let Some(minor) = cx.inventory.version.as_ref().map(|version| version.minor()) {
        findings.notes.extend(TABLE.dated.note("kubeadm's own flags", minor));
    }
    let summary = format!("the static pod manifests on {} match kubeadm's", count(all.len(), "node"));
    findings.conclude(summary, &hint)
}

/// Returns the finding for a node without the folder of patches.
fn missing_folder(node: &str, folder: &str) -> Finding {
    let text = format!("directory {folder} does not exist, so kubeadm would fail");
    let hint = "create the directory on that node, even if it stays empty";
    PATCHES.on(node, text).with_hint(hint)
}

/// Reads all files in the folder of manifests, and the files that the flags of the API server name.
async fn read(cx: &Context, node: &Node) -> Result<HostFacts> {
    let queries = [&MANIFESTS[..], &[FOLDER, (USUAL_PATCHES, "ls -A /etc/kubernetes/patches")]].concat();
    let mut facts = HostFacts::read(cx, node, facts::queries(&queries)).await?;
    let server = member_list::original(&Host::named(cx, node), facts.of(APISERVER)).await?;
    facts.set(APISERVER, server);

    let mut more: Vec<_> = other_files(&facts).iter().map(|path| facts::file(path)).collect();
    let pod = document::object(facts.of(APISERVER)).unwrap_or_default();
    more.extend(settings::queries_of_pod(APISERVER, &pod));
    facts.add(cx, more).await?;
    Ok(facts)
}

/// Reads the patches of a node. Without a folder there are no patches. Returns `None` if the folder does not exist on the node.
async fn read_patches(cx: &Context, node: &Node, folder: Option<&str>) -> Result<Option<KubeadmPatches>> {
    match folder {
        Some(folder) => KubeadmPatches::read(&Host::named(cx, node), folder).await,
        None => Ok(Some(KubeadmPatches::default())),
    }
}

/// Returns the certificate files for an external etcd that are missing on a node. A file may exist on one node only,
/// for example if its name contains the node's name. The apiservers of the other nodes would then exit:
/// <https://github.com/kubernetes-sigs/kubespray/issues/11500>.
async fn missing_files(host: &Host, cluster: &Json) -> Result<Vec<String>> {
    let mut missing = Vec::new();
    let paths = ["caFile", "certFile", "keyFile"].map(|key| cluster["etcd"]["external"][key].as_str());
    for path in paths.into_iter().flatten().filter(|path| !path.is_empty()) {
        if host.run(Command::read(["test", "-e", path]).as_root()).await?.code == 1 {
            missing.push(path.to_string());
        }
    }
    Ok(missing)
}

/// The results of the check for all nodes.
#[derive(Default)]
struct ManifestReport<'a> {
    folder: Option<&'a str>,
    /// Whether a lost setting prevents the upgrade.
    refuse: bool,
    found: Findings,
    /// The ClusterConfiguration that the cluster has now.
    kept: Json,
    /// The ClusterConfiguration that is to come, without an upgrade.
    next: Option<Json>,
    /// The folder of patches that all nodes have, if the step names none.
    unused: Option<&'a str>,
    /// The flags that the patches of each node set.
    patched: IndexMap<String, IndexSet<String>>,
    /// The part of a ClusterConfiguration that would keep a lost setting, by the text of its finding.
    entries: IndexMap<String, static_pods::ConfigurationEntry>,
}

impl ManifestReport<'_> {
    /// `target` is the configuration from which kubeadm will write the static pods of this node.
    fn of_node(&mut self, facts: &HostFacts, target: &Json, patches: &KubeadmPatches) {
        let name = facts.node.name.as_str();
        for file in &patches.ignored {
            let text = format!("kubeadm ignores {file}, because it is not named like a patch");
            let hint = "use kubeadm's naming scheme, such as kube-apiserver0+merge.yaml";
            self.found.warn(PATCHES.on(name, text).with_hint(hint));
        }
        let mut patched = IndexSet::new();
        for (component, _) in MANIFESTS {
            let is_left = self.next.as_ref().is_some_and(|next| !is_written(component, &self.kept, next));
            let is_external = component == "etcd" && self.kept["etcd"]["external"].is_object();
            // Without a manifest nothing is compared: etcd may be elsewhere.
            if !facts.of(component).trim().is_empty() && !is_left && !is_external {
                let settings = self.of_manifest(facts, component, target, patches);
                patched.extend(settings.iter().map(|setting| format!("{setting} of {component}")));
            }
        }
        self.patched.insert(name.to_string(), patched);
    }

    /// Reports the files for an external etcd that a node lacks.
    async fn of_etcd_files(&mut self, cx: &Context, node: &Node) -> Result<()> {
        for file in missing_files(&Host::named(cx, node), &self.kept).await? {
            let text = format!("{file} is missing, but the ClusterConfiguration uses it for external etcd");
            let hint = "copy the file to this node, or use a path that exists on all control plane nodes";
            self.found.refuse(ETCD_FILES.on(&node.name, text).with_hint(hint));
        }
        Ok(())
    }

    /// Compares a manifest with the one that kubeadm would write. Returns the settings that only the patches add.
    fn of_manifest(
        &mut self,
        facts: &HostFacts,
        component: &str,
        target: &Json,
        patches: &KubeadmPatches,
    ) -> Vec<String> {
        let name = facts.node.name.as_str();
        let Some(pod) = document::object(facts.of(component)) else {
            let broken = LOST_FLAG.on(name, format!("{} is not valid YAML", manifest::path(component)));
            self.found.refuse(broken.with_hint("fix the file"));
            return Vec::new();
        };
        let written = |cluster, patches| expected_pod::after_upgrade(component, &pod, cluster, patches);
        let kept = own_flags::with_node(&self.kept, facts);
        let no_patches = KubeadmPatches::default();
        let then = match written(target, patches) {
            Ok(then) => then,
            Err(why) => {
                self.found.refuse(PATCHES.on(name, why).with_hint("fix the patch"));
                return Vec::new();
            }
        };
        let unpatched = written(target, &no_patches).unwrap_or_default();
        // Settings from the old configuration may change. Only the others can be lost.
        let before = self.next.as_ref().and_then(|_| written(&kept, patches).ok()).unwrap_or_default();
        self.of_change(name, &pod, &ManifestChange::new(facts, component, &pod, &then), &before);
        for finding in static_pods::removed_flags(name, component, &pod, target, patches) {
            self.found.put(self.refuse, finding);
        }
        then.into_keys().filter(|setting| !unpatched.contains_key(setting)).collect()
    }

    /// Reports the settings that a pod loses or gets, except for the values in `may_change`.
    fn of_change(&mut self, node: &str, pod: &Json, change: &ManifestChange<'_>, may_change: &PodSettings) {
        let mut now = change.now.clone();
        now.retain(|name, value| may_change.get(name) != Some(value));
        for (setting, is_lost, text) in differences(&now, change.then, self.folder) {
            let text = format!("{} {text}", manifest::path(change.component));
            let finding = match change.danger(setting) {
                _ if !is_lost && self.next.is_some() => continue,
                Some(effect) => DANGEROUS_LOSS
                    .on(node, format!("{text}, and {effect}"))
                    .with_hint(self.advice(setting, &now)),
                None if is_lost && !change.only_grows(setting) => LOST_FLAG.on(node, text),
                None => {
                    self.found.note(format!("{node}: {text}"));
                    continue;
                }
            };
            let entry = static_pods::ConfigurationEntry::of(change.component, pod, setting);
            self.entries.extend(entry.map(|entry| (finding.text.clone(), entry)));
            self.found.put(self.refuse || !finding.never.is_empty(), finding);
        }
    }

    /// Gives the findings that all control plane nodes share one hint: the commands that add these settings to the configuration.
    fn propose_configuration(&mut self, node_count: usize) {
        // An unused patches directory may have these settings already.
        let is_shared = |finding: &&mut Finding| {
            finding.places.len() == node_count
                && self.entries.contains_key(&finding.text)
                && self.unused.is_none()
        };
        let shared = Vec::from_iter(self.found.named.iter_mut().filter(is_shared));

        let entries = shared.iter().map(|finding| &self.entries[&finding.text]);
        let hint = advice::for_all_nodes(&CLUSTER, &static_pods::configuration(entries, &self.kept));
        for finding in shared {
            finding.hint = hint.clone();
        }
    }

    /// Returns how to keep a setting whose loss is dangerous.
    fn advice(&self, setting: &str, now: &PodSettings) -> Advice {
        self.with_patches(&match now.get(setting) {
            Some(path) if setting == DATA_FOLDER => format!(
                "set `etcd.local.dataDir: {path}` with `kubectl -n kube-system edit configmap kubeadm-config`. If the nodes have \
                 different directories, set the `hostPath` of `etcd-data` in a patch on each node (`--set patches=DIR`)"
            ),
            Some(_) => KEEP.to_string(),
            None => "remove this setting from the ClusterConfiguration or the patches".to_string(),
        })
    }

    /// Adds to a hint that the nodes have a folder of patches which the step does not name.
    fn with_patches(&self, hint: &str) -> Advice {
        match self.unused {
            Some(folder) => Advice::new(
                &format!("{hint}. These nodes have a patches directory: "),
                Remedy::set("patches", folder),
                "",
            ),
            None => hint.into(),
        }
    }

    /// Reports settings that the patches of one control plane node contain, but those of another node do not.
    fn compare_nodes(&mut self) {
        let folder = self.folder.unwrap_or_default();
        let all: IndexSet<String> = self.patched.values().flatten().cloned().collect();
        for setting in all {
            let has_setting = |node: &&str| self.patched[*node].contains(&setting);
            let (with, without): (Vec<&str>, _) =
                self.patched.keys().map(String::as_str).partition(has_setting);
            for node in without {
                let text = format!("{folder} does not set {setting}, as it does on {}", with.join(", "));
                let hint = "add the patch on that node, unless the difference is intended";
                self.found.warn(PATCHES.on(node, text).with_hint(hint));
            }
        }
    }
}

/// Returns whether `write static pods` writes a component again when the ClusterConfiguration changes.
fn is_written(component: &str, now: &Json, next: &Json) -> bool {
    let is_of_etcd = |path: &String| path.starts_with("etcd.local");
    configuration::differences(now, next).iter().any(|path| is_of_etcd(path) == (component == "etcd"))
}

/// Returns the paths in the folder that kubeadm does not write. The kubelet leaves out names that begin with a dot.
/// <https://kubernetes.io/docs/tasks/configure-pod-container/static-pod/#configuration-files>
fn other_files(facts: &HostFacts) -> Vec<String> {
    let is_own = |file: &str| file.strip_suffix(".yaml").is_some_and(is_component);
    let others = facts.of(FOLDER.0).lines().filter(|file| !is_own(file) && !file.starts_with('.'));
    others.map(|file| format!("/etc/kubernetes/manifests/{file}")).collect()
}

fn is_component(name: &str) -> bool {
    MANIFESTS.iter().any(|(component, _)| *component == name)
}

/// Reports files that define the same pod as another file. The kubelet runs only one of them. Other static pods, such as
/// a KMS plugin or a load balancer, are not a problem.
fn copies(facts: &HostFacts, findings: &mut Findings) {
    let mut known: IndexMap<String, String> = IndexMap::new();
    for path in other_files(facts) {
        let documents = document::documents(facts.of(&path)).unwrap_or_default();
        let Some(pod) = documents.first().filter(|pod| pod["kind"] == "Pod") else { continue };
        let Some(name) = pod["metadata"]["name"].as_str() else { continue };
        let namespace = pod["metadata"]["namespace"].as_str();
        let full_name = format!("{}/{name}", namespace.unwrap_or("default"));
        if is_component(name) && namespace.is_none_or(|namespace| namespace == api::SYSTEM) {
            let text = format!("{path} also runs as a pod, and can replace the {name} that kubeadm writes");
            let hint = "move manifest backups out of the manifests directory";
            findings.refuse(STRAY_MANIFEST.on(&facts.node.name, text).with_hint(hint));
        } else if let Some(first) = known.insert(full_name, path.clone()) {
            let text =
                format!("{first} and {path} define the same pod, and the kubelet runs only one of them");
            let hint = "keep the correct file, and move the other one out of the manifests directory";
            findings.warn(STRAY_MANIFEST.on(&facts.node.name, text).with_hint(hint));
        }
    }
}

/// Returns the changes that an upgrade makes. Each has the name of its setting, and whether that is lost.
fn differences<'a>(
    now: &'a PodSettings,
    then: &'a PodSettings,
    folder: Option<&str>,
) -> Vec<(&'a str, bool, String)> {
    let sources = match folder {
        Some(folder) => format!("neither in the ClusterConfiguration nor in {folder}"),
        None => "not in the ClusterConfiguration".to_string(),
    };
    // Only flags are shown with their values, because an environment variable may contain a password.
    let shown = |name: &str, value: &str| match name.starts_with("--") {
        true => format!("{name}={value}"),
        false => name.to_string(),
    };
    let mut found = Vec::new();
    for (name, value) in now {
        let text = match then.get(name) {
            Some(new) if new == value => continue,
            Some(new) if name.starts_with("--") => {
                format!("has {name}={value}: kubeadm would change it to {new}")
            }
            Some(new) if name == DATA_FOLDER => {
                format!("has the data directory {value}: kubeadm would change it to {new}")
            }
            Some(_) => format!("has a custom value for {name}: kubeadm would change it"),
            None => format!("has {}, which is {sources}: kubeadm would remove it", shown(name, value)),
        };
        found.push((name.as_str(), true, text));
    }
    for (name, value) in then.iter().filter(|(name, _)| name.starts_with("--") && !now.contains_key(*name)) {
        found.push((name.as_str(), false, format!("does not set {name}={value}: kubeadm would add it")));
    }
    found
}

#[cfg(test)]
mod tests {
    use dsl::value::Value;
    use serde_json::json;

    use super::*;
    use crate::testing::fixture::Fixture;

    const CONFIG: &str = "apiServer:\n  extraArgs:\n  - name: audit-log-path\n    value: /var/log/audit.log\nkind: ClusterConfiguration\n";
    const WELL: &str = "spec:\n  containers:\n  - command:\n    - kube-apiserver\n    - --secure-port=6443\n    - --audit-log-path=/var/log/audit.log\n    name: kube-apiserver\n";
    const ENCRYPTED: &str = "    - --encryption-provider-config=/etc/kubernetes/enc.yaml\n    name:";
    const PATCHES: &str = "grep -Ra  /etc/kubernetes/patches";

    async fn judge(fixture: Fixture, apiserver: &str, args: &[(&str, Value)]) -> Result<String, String> {
        let fixture = fixture.file("/etc/kubernetes/manifests/kube-apiserver.yaml", apiserver);
        with_configuration(fixture, CONFIG, args).await.map_err(|failure| failure.message)
    }

    async fn with_configuration(fixture: Fixture, config: &str, args: &[(&str, Value)]) -> Result<String> {
        let fixture = fixture.ends("test -d /etc/kubernetes/patches", 1, "", "");
        let map =
            json!({ "metadata": { "name": "kubeadm-config" }, "data": { "ClusterConfiguration": config } });
        fixture.cluster.put("/api/v1/namespaces/kube-system/configmaps/kubeadm-config", map);
        let mut cx = fixture.step(args);
        let mut inventory = (*cx.inventory).clone();
        inventory.nodes[0].control_plane = true;
        cx.inventory = inventory.into();
        super::check(&cx).await.map(|note| note.to_string())
    }

    async fn check(apiserver: &str, lost: &str) -> Result<String, String> {
        judge(Fixture::default(), apiserver, &[("overwrite_edits", Value::Text(lost.into()))]).await
    }

    /// Checks files in the folder of manifests with `overwrite_edits=allow`.
    async fn allowed(fixture: Fixture, config: &str, files: &[(&str, &str)]) -> Result<String> {
        let put = |fixture: Fixture, (name, text): &(&str, &str)| {
            fixture.file(&format!("/etc/kubernetes/manifests/{name}"), text)
        };
        let config = format!("kind: ClusterConfiguration\n{config}");
        with_configuration(
            files.iter().fold(fixture, put),
            &config,
            &[("overwrite_edits", Value::Text("allow".into()))],
        )
        .await
    }

    /// Returns a manifest with flags, and with mounts: the name, the path in the container and the path on the node.
    fn manifest(name: &str, flags: &[&str], mounts: &[[&str; 3]]) -> String {
        let inside: Vec<Json> =
            mounts.iter().map(|[name, path, _]| json!({ "name": name, "mountPath": path })).collect();
        let volumes: Vec<Json> = mounts
            .iter()
            .map(|[name, _, path]| json!({ "name": name, "hostPath": { "path": path } }))
            .collect();
        let container =
            json!({ "name": name, "command": ([&[name], flags].concat()), "volumeMounts": inside });
        let metadata = json!({ "name": name, "namespace": "kube-system" });
        json!({ "kind": "Pod", "metadata": metadata, "spec": { "containers": [container], "volumes": volumes } }).to_string()
    }

    async fn with_patches(fixture: Fixture, apiserver: &str) -> Result<String, String> {
        judge(fixture, apiserver, &[("patches", Value::Text("/etc/kubernetes/patches".into()))]).await
    }

    #[tokio::test]
    async fn prints_the_configuration_that_keeps_flags_and_mounts() {
        let flags = ["--audit-policy-file=/audit/policy.yaml", "--encryption-provider-config=/etc/enc.yaml"];
        let edited = manifest(APISERVER, &flags, &[["audit", "/audit", "/etc/audit"]]);
        let fixture = Fixture::default().file("/etc/kubernetes/manifests/kube-apiserver.yaml", &edited);
        let failure = with_configuration(fixture, "kind: ClusterConfiguration\n", &[]).await.unwrap_err();

        let [command] = Vec::from_iter(failure.hint.commands())[..] else { panic!("{}", failure.hint) };
        let printed = command.split('\'').nth(1).unwrap();
        let fixture = Fixture::default().file("/etc/kubernetes/manifests/kube-apiserver.yaml", &edited);
        let text = with_configuration(fixture, printed, &[]).await.unwrap();
        assert_eq!(text, "the static pod manifests on 1 node match kubeadm's");
    }

    #[tokio::test]
    async fn a_new_address_is_one_finding_that_cannot_be_accepted() {
        let server = |annotated: &str| {
            let mut pod =
                document::object(&manifest(APISERVER, &["--advertise-address=10.0.0.12"], &[])).unwrap();
            pod["metadata"]["annotations"] = json!({ own_flags::ENDPOINT: format!("{annotated}:6443") });
            crate::components::yaml::yaml(&pod)
        };
        let etcd = manifest("etcd", &["--listen-peer-urls=https://10.0.0.12:2380"], &[]);
        let check = async |annotated| {
            allowed(
                Fixture::default(),
                "",
                &[("kube-apiserver.yaml", &server(annotated)), ("etcd.yaml", &etcd)],
            )
            .await
        };

        let failure = check("10.0.0.1").await.unwrap_err();
        let [finding] = &failure.findings[..] else { panic!("{}", failure.message) };
        assert_eq!(finding.name(), "dangerous-loss@n1");
        assert!(
            finding.hint.contains(r"/kubeadm.kubernetes.io/s/10\.0\.0\.1:/10.0.0.12:/"),
            "{}",
            finding.hint
        );
        assert!(!check("10.0.0.12").await.unwrap().contains("warning"));
    }

    #[tokio::test]
    async fn accepts_the_manifests_of_kubeadm() {
        let text = check(WELL, "refuse").await.unwrap();
        assert_eq!(text, "the static pod manifests on 1 node match kubeadm's");
    }

    #[tokio::test]
    async fn refuses_lost_settings_unless_allowed() {
        let edited =
            WELL.replace("/var/log/audit.log", "/tmp/x").replace("    name:", "    - --v=4\n    name:");
        assert_eq!(
            check(&edited, "refuse").await.unwrap_err(),
            "n1: /etc/kubernetes/manifests/kube-apiserver.yaml has --audit-log-path=/tmp/x: kubeadm would change it to /var/log/audit.log; \
             n1: /etc/kubernetes/manifests/kube-apiserver.yaml has --v=4, which is not in the ClusterConfiguration: kubeadm would remove it"
        );
        let text = check(&edited, "allow").await.unwrap();
        assert!(
            text.contains("warning: n1: /etc/kubernetes/manifests/kube-apiserver.yaml has --v=4"),
            "{text}"
        );
        let lacks = WELL.replace("    - --audit-log-path=/var/log/audit.log\n", "");
        let text = check(&lacks, "refuse").await.unwrap();
        assert!(
            text.ends_with("does not set --audit-log-path=/var/log/audit.log: kubeadm would add it"),
            "{text}"
        );
    }

    #[tokio::test]
    async fn finds_an_edit_of_a_flag_that_depends_on_the_node() {
        let usual = [
            "--initial-advertise-peer-urls=https://10.0.0.1:2380",
            "--initial-cluster=a=b,c=d",
            "--initial-cluster-state=existing",
        ];
        for (component, flag, is_lost) in [
            ("etcd", "--listen-metrics-urls=http://127.0.0.1:2381", false),
            ("etcd", "--listen-metrics-urls=http://0.0.0.0:2381", true),
            ("etcd", "--listen-client-urls=https://127.0.0.1:2379,https://10.0.0.1:2379", false),
            ("etcd", "--listen-client-urls=https://0.0.0.0:2379", true),
            ("etcd", "--name=n1", false),
            ("kube-controller-manager", "--node-cidr-mask-size=25", true),
            ("kube-controller-manager", "--cluster-signing-key-file=", false),
            ("kube-controller-manager", "--cluster-signing-key-file=/own/ca.key", true),
            (APISERVER, "--etcd-cafile=/pki/etcd/ca.crt", false),
            (APISERVER, "--etcd-cafile=/own/ca.crt", true),
        ] {
            let flags = if component == "etcd" { [&usual[..], &[flag]].concat() } else { vec![flag] };
            let files = [(&*format!("{component}.yaml"), &*manifest(component, &flags, &[]))];
            let text =
                allowed(Fixture::default(), "certificatesDir: /pki", &files).await.unwrap().to_string();
            assert_eq!(text.contains("warning"), is_lost, "{flag}: {text}");
        }
    }

    #[tokio::test]
    async fn keeps_settings_from_patches() {
        let encrypted = WELL.replace("    name:", ENCRYPTED);
        let patch = [
            "- op: add",
            "  path: /spec/containers/0/command/-",
            "  value: --encryption-provider-config=/etc/kubernetes/enc.yaml",
        ];
        let shown: String = patch
            .iter()
            .map(|line| format!("/etc/kubernetes/patches/kube-apiserver+json.yaml:{line}\n"))
            .collect();
        let text = with_patches(Fixture::default().says(PATCHES, &shown), &encrypted).await.unwrap();
        assert_eq!(text, "the static pod manifests on 1 node match kubeadm's");
        let other = Fixture::default().says(PATCHES, "/etc/kubernetes/patches/apiserver.yaml:a: b\n");
        let text = with_patches(other, &encrypted).await.unwrap_err();
        assert!(text.contains("which is neither in the ClusterConfiguration nor in /etc/kubernetes/patches: kubeadm would remove it"), "{text}");
    }

    #[tokio::test]
    async fn reports_only_settings_that_the_old_configuration_does_not_have() {
        let encrypted = WELL.replace("    name:", ENCRYPTED);
        let next = |apiserver: &str, file: &str| {
            let fixture = Fixture::default().file("/playbooks/c.yaml", file);
            let apiserver = apiserver.to_string();
            async move { judge(fixture, &apiserver, &[("from", Value::Path("c.yaml".into()))]).await }
        };
        let arg = |name: &str, value: &str| format!("  - name: {name}\n    value: {value}\n");
        let other = format!(
            "kind: ClusterConfiguration\napiServer:\n  extraArgs:\n{}",
            arg("audit-log-path", "/srv/audit.log")
        );
        assert!(next(WELL, &other).await.is_ok(), "the change is meant");
        let text = next(&encrypted, &other).await.unwrap_err();
        assert!(
            text.contains("--encryption-provider-config") && !text.contains("--audit-log-path"),
            "{text}"
        );
        // The setting is moved into the configuration, as the hint proposes.
        let moved = other + &arg("encryption-provider-config", "/etc/kubernetes/enc.yaml");
        assert!(next(&encrypted, &moved).await.is_ok());
        // Only kubelets follow, and the manifest stays.
        assert!(next(&encrypted, "kind: KubeletConfiguration\nmaxPods: 150\n").await.is_ok());
    }

    #[test]
    fn a_change_of_etcd_does_not_write_the_other_static_pods() {
        let with = |tag: &str, args: &str| json!({ "etcd": { "local": { "dataDir": "/var/lib/etcd", "imageTag": tag } }, "apiServer": { "extraArgs": args } });
        let written = |next: Json| {
            MANIFESTS.map(|(component, _)| is_written(component, &with("a", "a"), &next)).to_vec()
        };
        let etcd: Vec<bool> = MANIFESTS.map(|(component, _)| component == "etcd").to_vec();
        assert_eq!(written(with("b", "a")), etcd);
        assert_eq!(written(with("a", "b")), etcd.iter().map(|is_etcd| !is_etcd).collect::<Vec<_>>());
    }

    #[tokio::test]
    async fn reports_a_missing_folder_of_patches() {
        let missing = Fixture::default().ends(PATCHES, 2, "", "No such file");
        let text = with_patches(missing, WELL).await.unwrap_err();
        assert_eq!(text, "n1: directory /etc/kubernetes/patches does not exist, so kubeadm would fail");
    }

    #[tokio::test]
    async fn reports_missing_certificates_for_an_external_etcd() {
        let fixture = Fixture::default()
            .ends("test -e /etc/ssl/etcd/node1.pem", 1, "", "")
            .says("test -e /etc/ssl/etcd/ca.pem", "");
        let cx = fixture.step(&[]);
        let host = Host::of(&cx).unwrap();
        let cluster = json!({ "etcd": { "external": { "caFile": "/etc/ssl/etcd/ca.pem", "certFile": "/etc/ssl/etcd/node1.pem", "keyFile": "" } } });
        assert_eq!(missing_files(&host, &cluster).await.unwrap(), ["/etc/ssl/etcd/node1.pem"]);
    }

    #[test]
    fn reports_different_patches_on_control_plane_nodes() {
        let mut report = ManifestReport { folder: Some("/p"), ..ManifestReport::default() };
        for (node, flags) in [("cp1", vec!["--v of etcd"]), ("cp2", vec![]), ("cp3", vec!["--v of etcd"])] {
            report.patched.insert(node.to_string(), flags.into_iter().map(str::to_string).collect());
        }
        report.compare_nodes();
        assert_eq!(
            report.found.conclude("well".into(), "look").unwrap(),
            "well; warning: cp2: /p does not set --v of etcd, as it does on cp1, cp3. Fix: add the patch on that node, unless the difference is intended"
        );
    }

    #[tokio::test]
    async fn only_a_second_file_for_a_pod_is_a_copy() {
        let [server, kms] = ["kube-apiserver", "kms-plugin"].map(|name| manifest(name, &[], &[]));
        let others = [
            ("kms.yml", kms.as_str()),
            ("README", "a text"),
            (".old.yaml", &server),
            ("old/a.yaml", &server),
        ];
        assert!(!allowed(Fixture::default(), "", &others).await.unwrap().contains("warning"));
        let failure = allowed(Fixture::default(), "", &[("backup", &server)]).await.unwrap_err();
        assert!(
            failure.message.starts_with("n1: /etc/kubernetes/manifests/backup also runs as a pod"),
            "{failure:?}"
        );
        let text = allowed(Fixture::default(), "", &[("kms.yml", &kms), ("kms.old", &kms)]).await.unwrap();
        assert!(text.contains("define the same pod"), "{text}");
    }

    #[tokio::test]
    async fn etcd_must_keep_its_data_folder() {
        let judged = |flag: &str, mount: [&str; 3], config: &'static str| {
            let etcd = manifest("etcd", &[flag], &[mount]);
            async move { allowed(Fixture::default(), config, &[("etcd.yaml", &etcd)]).await }
        };
        let old = "etcd: { local: { dataDir: /var/lib/etcd } }";
        let new = "etcd: { local: { dataDir: /restored/ } }";
        for (flag, mount) in [
            ("--data-dir=/var/lib/etcd", ["etcd-data", "/var/lib/etcd", "/restored"]),
            ("--data-dir=/restored", ["etcd-data", "/restored", "/restored"]),
            ("--data-dir=/data", ["own", "/data", "/restored"]),
        ] {
            for config in [old, ""] {
                let failure = judged(flag, mount, config).await.unwrap_err();
                assert_eq!(
                    failure.message,
                    "n1: /etc/kubernetes/manifests/etcd.yaml has the data directory /restored: kubeadm would change it to \
                     /var/lib/etcd, and etcd would start with stale or empty data"
                );
                assert!(
                    failure.hint.contains("etcd.local.dataDir: /restored")
                        && !failure.findings[0].never.is_empty()
                );
            }
            assert!(!judged(flag, mount, new).await.unwrap().contains("warning"), "the hint helps: {flag}");
            assert!(judged(flag, mount, "etcd: { external: { endpoints: [a] } }").await.is_ok());
        }
    }

    #[tokio::test]
    async fn dangerous_losses_cannot_be_allowed() {
        let external = "etcd: { external: { endpoints: [\"https://a:2379\", \"https://b:2379\"] } }";
        let prefix = "apiServer: { extraArgs: { etcd-prefix: /other } }";
        for (component, flag, config, effect) in [
            (APISERVER, "--encryption-provider-config=/e.yaml", "", "encrypted Secrets"),
            (APISERVER, "--etcd-servers=https://c:2379", external, "would read different data"),
            (APISERVER, "--etcd-servers=https://c:2379", "", "would read different data"),
            (APISERVER, "--v=2", prefix, "would read different data"),
            (APISERVER, "--service-account-issuer=https://own", "networking: { dnsDomain: a }", "tokens"),
            ("etcd", "--quota-backend-bytes=8000000000", "", "reject all writes"),
            (
                "kube-controller-manager",
                "--cluster-cidr=10.0.0.0/8",
                "networking: { podSubnet: 10.1.0.0/16 }",
                "pod CIDRs",
            ),
            (APISERVER, "--etcd-servers=https://b:2379,https://c:2379", external, ""),
            (APISERVER, "--etcd-servers=https://[::1]:2379", "", ""),
            (APISERVER, "--etcd-servers=https://localhost:2379", "", ""),
            (APISERVER, "--profiling=false", "", ""),
        ] {
            let file = format!("{component}.yaml");
            let text = manifest(component, &[flag], &[]);
            match allowed(Fixture::default(), config, &[(&file, &text)]).await {
                Ok(_) => assert_eq!(effect, "", "{flag}"),
                Err(failure) => {
                    assert!(!effect.is_empty() && failure.message.contains(effect), "{flag}: {failure:?}")
                }
            }
        }
    }

    #[tokio::test]
    async fn a_mount_must_stay_if_the_component_needs_it() {
        let config = "apiServer:\n  extraArgs: { encryption-provider-config: /enc/e.yaml }\n  \
                      extraVolumes: [{ name: enc, hostPath: /etc/enc, mountPath: /enc }]\n";
        let keys = "resources:\n- providers:\n  - kms:\n      endpoint: unix:///run/kms/socket\n";
        let judged = |config: &'static str, mount: [&str; 3]| {
            let mounts = [["enc", "/enc", "/etc/enc"], mount];
            let pod = manifest(APISERVER, &["--encryption-provider-config=/enc/e.yaml"], &mounts);
            let fixture = Fixture::default().file("/etc/enc/e.yaml", keys);
            async move {
                allowed(fixture, config, &[("kube-apiserver.yaml", &pod)])
                    .await
                    .map_err(|failure| failure.message)
            }
        };
        let time = ["time", "/etc/localtime", "/etc/localtime"];
        assert!(judged(config, time).await.is_ok());
        let text = judged(config, ["kms", "/run/kms", "/run/kms"]).await.unwrap_err();
        assert!(text.ends_with("kube-apiserver would no longer find its /run/kms/socket"), "{text}");
        let text = judged(&config[..config.find("  extraVolumes").unwrap()], time).await.unwrap_err();
        assert!(text.ends_with("kube-apiserver would no longer find its /enc/e.yaml"), "{text}");
    }
}
