//! `kubeadm version`, `kubeadm upgrade plan | apply | node` and phases of `kubeadm init`. They have the
//! preconditions, the order and the messages of the real commands (those of 1.32 and later), and make the
//! same changes on disk and in the cluster.

mod addons;
mod certs;
mod control_plane;
mod facts;
pub(super) mod images;
mod init;
mod join;
pub(super) mod messages;
pub(super) mod only_server;
mod options;
mod patches;
mod plan;
mod policy;
mod upgrade;
pub(super) mod validate;

use std::fmt::Display;
use std::time::Duration;

use indoc::formatdoc;
use runtime::port::Output;
use serde_json::Value;

use crate::cli::{ToolArgs, ToolResult, failure, lines, success, unsupported};
use crate::clock;
use crate::node::process::Process;
use crate::node::{certificates, kubelet};
use crate::release::Release;
use crate::world::node::OTHER_KUBEADM;
use crate::world::{FaultKind, Node, World};

/// The beginning of the errors of the phase `preflight`.
const PREFLIGHT: &str = "error execution phase preflight:";

/// Runs `kubeadm`.
pub(super) async fn kubeadm(process: &Process, args: &[&str]) -> ToolResult {
    let version = process.on(|n| first_on_path(n)).ok_or_else(|| super::not_found(&["kubeadm"]))?;
    run(process, version, args, "").await
}

/// Runs the kubeadm of a release, which need not be installed.
pub(super) async fn run(process: &Process, version: Release, args: &[&str], input: &str) -> ToolResult {
    let is_upgrade = args.first() == Some(&"upgrade");
    let options = if is_upgrade { options::parse(args, version)? } else { ToolArgs::default() };
    let words = if is_upgrade { options.words.clone() } else { args.to_vec() };
    let patches = options.value(&["--patches"]).map(str::to_string);
    let mut run =
        KubeadmRun { process, version, args: options, patches, stdout: String::new(), stderr: String::new() };
    let done = match words.as_slice() {
        ["version", "-o", "short"] | ["version", "-o=short"] => return Ok(success(format!("v{version}\n"))),
        ["certs", rest @ ..] => return certs::certs(&run, rest).await,
        ["token", "create", "--ttl", _, "--print-join-command"] => join::token(&mut run).await,
        ["init", "phase", "upload-certs", "--upload-certs", rest @ ..] => {
            join::upload_certs(&mut run, rest).await
        }
        ["init", "phase", rest @ ..] => init::phase(&mut run, rest).await,
        ["reset", rest @ ..] => join::reset(&mut run, rest).await,
        ["join", rest @ ..] => join::join(&mut run, rest).await,
        ["upgrade", "plan", rest @ ..] => return plan::plan(&mut run, rest).await,
        ["upgrade", "apply", rest @ ..] => upgrade::apply(&mut run, rest).await,
        ["upgrade", "node", "phase", "preflight"] => upgrade::node_preflight(&mut run, input).await.map(drop),
        ["upgrade", "node", "phase", "kubelet-config", ..] => upgrade::kubelet_config(&mut run).await,
        ["upgrade", "node", "phase", "control-plane", ..] => upgrade::static_pods(&mut run).await,
        ["upgrade", "node", ..] => upgrade::node(&mut run).await,
        _ => Err(unsupported("kubeadm", args)),
    };
    match done {
        Ok(()) => Ok(Output { code: 0, stdout: run.stdout, stderr: run.stderr }),
        Err(error) => {
            Err(Output { code: error.code, stdout: run.stdout, stderr: run.stderr + &error.stderr })
        }
    }
}

/// Returns the version of the kubeadm that is first on the PATH.
pub(super) fn first_on_path(node: &Node) -> Option<Release> {
    let other =
        node.files.text(OTHER_KUBEADM).and_then(|text| Release::parse(text.split_whitespace().last()?));
    other.or_else(|| node.packages.version("kubeadm"))
}

/// A running kubeadm command.
struct KubeadmRun<'a> {
    process: &'a Process,
    /// The version of kubeadm.
    version: Release,
    /// The arguments of `kubeadm upgrade`. Empty for other commands.
    args: ToolArgs<'a>,
    /// The directory of patches. Other commands than `upgrade` read it from their configuration file.
    patches: Option<String>,
    stdout: String,
    /// The warnings.
    stderr: String,
}

impl KubeadmRun<'_> {
    fn say(&mut self, line: impl AsRef<str>) {
        self.process.print(&mut self.stdout, line.as_ref());
    }

    /// Renews the certificates of etcd, or those of the other components.
    fn renew_certificates(&self, component: &str) {
        let end = self.process.now() + kubelet::CERTIFICATE_LIFETIME;
        match component {
            "etcd" => self.process.world(|world| certificates::renew_etcd(world, &self.process.node, end)),
            _ => self.process.on(|node| node.certificates = end),
        }
    }

    /// Returns the text of a manifest or configuration after applying the patches from `--patches`.
    fn patched(&self, phase: &str, target: &str, text: String) -> Result<String, Output> {
        let Some(folder) = &self.patches else { return Ok(text) };
        let patched =
            self.process.on(|n| patches::apply(&n.files, folder.trim_end_matches('/'), target, text));
        patched.map_err(|why| fail_in_phase(phase, format!("failed to patch {target}: {why}")))
    }

    /// Reads the version from the ClusterConfiguration, as every command does first.
    async fn configured_version(&mut self) -> Result<Release, Output> {
        self.say(messages::READING);
        self.process.busy(200, 600).await?;
        const FAILED: &str = "unable to fetch the kubeadm-config ConfigMap: failed to get config map";
        self.wait_for_api(FAILED).await?;
        if let Some(why) = self.process.world(|w| refusal(w, &self.process.node)) {
            return Err(fail(format!("{FAILED}: {why}")));
        }
        let version = self.process.world(|w| configuration(w).and_then(version_of));
        version.ok_or_else(|| fail(format!("{FAILED}: configmaps \"kubeadm-config\" not found")))
    }

    /// Waits for an API that does not respond. Fails after one minute, as kubeadm does.
    async fn wait_for_api(&self, what: &str) -> Result<(), Output> {
        for _ in 0..12 {
            if self.process.world(|w| w.api_up()) {
                return Ok(());
            }
            self.process.sleep(Duration::from_secs(5)).await?;
        }
        let quorum = self.process.world(|w| w.etcd.quorum());
        let why = if quorum { "connection refused" } else { "etcdserver: request timed out" };
        Err(fail(format!("{what}: {why}")))
    }
}

/// Returns an error with exit code 1.
fn fail(why: impl Display) -> Output {
    let stderr = formatdoc! {"
        error: {why}
        To see the stack trace of this error execute with --v=5 or higher
    "};
    failure(1, stderr)
}

/// Returns an error in a phase, with exit code 1.
fn fail_in_phase(phase: &str, why: impl Display) -> Output {
    fail(format!("error execution phase {phase}: {why}"))
}

/// Returns the error for a check that has failed. Its exit code is 1, because it occurs inside a phase. Only an error outside
/// of a phase has code 2 (cmd/kubeadm/app/util/error.go).
fn preflight(check: &str, why: String) -> Output {
    checks_failed(PREFLIGHT, &[(check, why)])
}

/// Returns the error for several checks. `context` begins the message.
fn checks_failed(context: &str, checks: &[(&str, String)]) -> Output {
    let errors = lines(checks.iter().map(|(name, why)| format!("\t[ERROR {name}]: {why}")));
    let stderr = formatdoc! {"
        error: {context} [preflight] Some fatal errors occurred:
        {errors}[preflight] If you know what you are doing, you can make a check non-fatal with `--ignore-preflight-errors=...`
        To see the stack trace of this error execute with --v=5 or higher
    "};
    failure(1, stderr)
}

/// Parses the version in an argument.
fn parse_version(text: &str) -> Result<Release, Output> {
    Release::parse(text).ok_or_else(|| {
        fail(format!("couldn't parse Kubernetes version \"{text}\": version string could not be parsed"))
    })
}

/// Returns why the API refuses the admin.conf of a control plane (F36 and F38).
fn refusal(world: &mut World, name: &str) -> Option<String> {
    let now = world.now();
    let node = world.nodes.get_mut(name).filter(|node| node.control_plane)?;
    if node.certificates <= now {
        let now = clock::stamp(now);
        let end = clock::stamp(node.certificates);
        return Some(messages::expired_certificate(&now, &end));
    }
    node.fault_occurs(FaultKind::AdminRights).then(|| messages::ADMIN_FORBIDDEN.to_string())
}

/// Returns the text of the ClusterConfiguration.
fn configuration(world: &World) -> Option<&str> {
    world.config_text("kubeadm-config", "ClusterConfiguration")
}

fn version_of(configuration: &str) -> Option<Release> {
    let line = configuration.lines().find_map(|l| l.trim().strip_prefix("kubernetesVersion:"))?;
    Release::parse(line.trim().trim_matches('"'))
}

/// Changes the version in the ClusterConfiguration.
fn set_configured_version(world: &mut World, release: Release) {
    world.store.update("configmaps", "kube-system", "kubeadm-config", |map| {
        let Some(text) = map["data"]["ClusterConfiguration"].as_str() else { return };
        let line = |l: &str| match l.trim().starts_with("kubernetesVersion:") {
            true => format!("kubernetesVersion: v{release}\n"),
            false => format!("{l}\n"),
        };
        map["data"]["ClusterConfiguration"] = Value::String(text.lines().map(line).collect());
    });
}

/// Returns the release that a static pod of a control plane runs. Returns `None` if its image tag is not a
/// release of Kubernetes.
fn running(world: &World, node: &str, component: &str) -> Option<Release> {
    Release::of_image(&world.static_pod(node, component)?.image)
}

/// Returns the image of an add-on.
fn addon_image<'w>(world: &'w World, resource: &str, name: &str) -> Option<&'w str> {
    world.store.get(resource, "kube-system", name)?["spec"]["template"]["spec"]["containers"][0]["image"]
        .as_str()
}

#[cfg(test)]
mod tests {

    use crate::command::tests::on_cluster;
    use crate::release::Release;
    use crate::world::manifests::image;

    const NEW: Release = Release::new(34, 4);

    #[test]
    fn apply_goes_component_by_component_and_leaves_addons_to_the_last_control_plane() {
        on_cluster(&[], |s| async move {
            s.configure();
            s.new_kubeadm("cp1").await;
            let began = s.now();
            let said = s.succeeds("cp1", "kubeadm upgrade apply v1.34.4 --yes").await;
            let took = (s.now() - began).as_secs();
            assert!((140..200).contains(&took), "{took} s");
            let mut rest = said.as_str();
            for line in [
                "[upgrade] Reading configuration from the \"kubeadm-config\" ConfigMap",
                "[upgrade/preflight] You have chosen to upgrade the cluster version to \"v1.34.4\"",
                "[upgrade/staticpods] Renewing etcd-server certificate",
                "[upgrade/staticpods] Component \"etcd\" upgraded successfully!",
                "[upgrade/staticpods] Component \"kube-apiserver\" upgraded successfully!",
                "[upgrade/staticpods] Component \"kube-scheduler\" upgraded successfully!",
                "[upgrade/addon] Skipping upgrade of addons because control plane instances [cp2 cp3] have not been upgraded",
                "[upgrade] SUCCESS! A control plane node of your cluster was upgraded to \"v1.34.4\".",
            ] {
                rest = rest.split_once(line).unwrap_or_else(|| panic!("{line} after: {said}")).1;
            }
            s.world(|w| {
                assert_eq!(w.etcd.members["cp1"].version, "3.6.5");
                assert_eq!(w.etcd.members["cp2"].version, "3.5.24");
                let key = ("cp1".to_string(), "kube-apiserver".to_string());
                assert_eq!(w.static_pods[&key].image, image("kube-apiserver", NEW));
                assert_eq!(super::configuration(w).and_then(super::version_of), Some(NEW));
                assert_eq!(w.nodes["cp1"].kubelet_running, "v1.33.13");
            });
            let again = s.succeeds("cp1", "kubeadm upgrade apply v1.34.4 --yes").await;
            assert!(
                again.contains("Current and new manifests of kube-apiserver are equal, skipping upgrade"),
                "{again}"
            );
            for node in ["cp2", "cp3"] {
                s.new_kubeadm(node).await;
                let said = s.succeeds(node, "kubeadm upgrade node").await;
                assert!(
                    said.contains("[upgrade] The configuration for this node was successfully upgraded!"),
                    "{said}"
                );
                assert_eq!(
                    said.contains("[addons] Applied essential addon: kube-proxy"),
                    node == "cp3",
                    "{said}"
                );
            }
        });
    }

    #[test]
    fn a_worker_reports_its_new_version_after_a_restart_of_the_kubelet() {
        on_cluster(&[], |s| async move {
            s.configure();
            s.world(|w| super::set_configured_version(w, NEW));
            s.fails(
                "d1",
                "kubeadm upgrade node",
                1,
                "at least one minor release higher than the kubeadm minor release (34 > 33)",
            )
            .await;
            s.new_kubeadm("d1").await;
            let began = s.now();
            let said = s.succeeds("d1", "kubeadm upgrade node").await;
            assert!((s.now() - began).as_secs() < 4);
            assert!(
                said.contains("[upgrade/preflight] Skipping prepull. Not a control plane node."),
                "{said}"
            );
            s.succeeds(
                "d1",
                "dnf -y install 'kubelet-1.34.4-*' 'kubectl-1.34.4-*' --disableexcludes=kubernetes",
            )
            .await;
            assert_eq!(s.node("d1", |n| n.kubelet_running.clone()), "v1.33.13");
            s.succeeds("d1", "systemctl daemon-reload").await;
            s.succeeds("d1", "systemctl restart kubelet").await;
            tokio::time::sleep(std::time::Duration::from_secs(2)).await;
            assert_eq!(s.succeeds("d1", "systemctl is-active kubelet").await, "active\n");
            assert_eq!(s.node("d1", |n| n.kubelet_running.clone()), "v1.34.4");
        });
    }

    #[test]
    fn a_new_kubelet_minor_restarts_all_static_pods_once() {
        on_cluster(&[], |s| async move {
            s.switch("cp1", 34).await;
            let install = crate::command::tests::INSTALL;
            s.succeeds(
                "cp1",
                &format!("{install} --allow-change-held-packages kubelet=1.34.4-1.1 kubectl=1.34.4-1.1"),
            )
            .await;
            s.succeeds("cp1", "systemctl restart kubelet").await;
            tokio::time::sleep(std::time::Duration::from_secs(5)).await;
            assert!(s.world(|w| !w.component_up("cp1", "etcd") && !w.component_up("cp1", "kube-apiserver")));
            tokio::time::sleep(std::time::Duration::from_secs(20)).await;
            s.world(|w| {
                for component in crate::world::node::COMPONENTS {
                    assert!(w.component_up("cp1", component));
                    assert_eq!(w.static_pods[&("cp1".to_string(), component.to_string())].restarts, 1);
                }
            });
            s.succeeds("cp1", "systemctl restart kubelet").await;
            tokio::time::sleep(std::time::Duration::from_secs(30)).await;
            assert_eq!(s.world(|w| w.static_pods[&("cp1".to_string(), "etcd".to_string())].restarts), 1);
        });
    }

    #[test]
    fn versions_that_are_too_high_are_refused() {
        on_cluster(&[], |s| async move {
            s.configure();
            s.new_kubeadm("cp1").await;
            s.fails(
                "cp1",
                "kubeadm upgrade apply v1.35.0 --yes",
                1,
                "is too high; kubeadm can upgrade only 1 minor version at a time",
            )
            .await;
            s.fails("cp2", "kubeadm upgrade apply v1.34.4 --yes", 1, "Such an upgrade is not supported")
                .await;
            s.fails("cp1", "kubeadm upgrade apply v1.34.4", 1, "won't proceed").await;
            s.fails("cp1", "kubeadm upgrade node --dry-run", 64, "the simulator does not support").await;
        });
    }

    #[test]
    fn the_plan_is_json_with_every_component() {
        on_cluster(&[], |s| async move {
            s.configure();
            s.new_kubeadm("cp1").await;
            let said = s.succeeds("cp1", "kubeadm upgrade plan v1.34.4 -o json").await;
            let plan: serde_json::Value = serde_json::from_str(&said).unwrap();
            assert_eq!(plan["kind"], "UpgradePlan");
            assert_eq!(plan["apiVersion"], "output.kubeadm.k8s.io/v1alpha3");
            let components = plan["availableUpgrades"][0]["components"].as_array().unwrap();
            let etcd = components.iter().find(|c| c["name"] == "etcd").unwrap();
            assert_eq!(
                (&etcd["currentVersion"], &etcd["newVersion"]),
                (&"3.5.24-0".into(), &"3.6.5-0".into())
            );
            assert!(
                plan["configVersions"]
                    .as_array()
                    .unwrap()
                    .iter()
                    .all(|c| c["manualUpgradeRequired"] == false)
            );
        });
    }
}
