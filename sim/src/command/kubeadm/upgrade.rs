//! `kubeadm upgrade apply VERSION --yes` and `kubeadm upgrade node`, phase by phase.

use runtime::port::Output;

use super::policy::PolicyVersions;
use super::{
    KubeadmRun, PREFLIGHT, addons, checks_failed, control_plane, fail, fail_in_phase, messages,
    parse_version, preflight, running, set_configured_version,
};
use crate::node::container_runtime::SOCKET_ANNOTATION;
use crate::node::symptoms::image_pull;
use crate::node::{kubelet, power};
use crate::object;
use crate::release::Release;
use crate::world::manifests::manifest_path;
use crate::world::node::KUBELET_CONFIG;
use crate::world::{FaultKind, Node, World};

const INSTANCE: &str = "/var/lib/kubelet/instance-config.yaml";
const FLAGS_PREFIX: &str = "KUBELET_KUBEADM_ARGS=";

pub(super) async fn apply(run: &mut KubeadmRun<'_>, args: &[&str]) -> Result<(), Output> {
    let missing = || fail("missing one or more required arguments. Required arguments: [version]");
    let to = parse_version(args.first().ok_or_else(missing)?)?;
    if !run.process.on(|n| n.files.exists("/etc/kubernetes/admin.conf")) {
        return Err(fail(messages::NO_ADMIN_CONF));
    }
    run.configured_version().await?;
    if !run.skips("preflight") {
        preflight_of_apply(run, to).await?;
    }
    run.say(messages::applying(to));
    control_plane::upgrade(run, to).await?;
    run.wait_for_api("error execution phase upload-config").await?;
    run.say(messages::STORING_CONFIG);
    run.process.busy(500, 1500).await?;
    run.process.world(|w| set_configured_version(w, to));
    run.say(messages::STORING_KUBELET_CONFIG);
    write_kubelet_config(run, to).await?;
    run.say("[bootstrap-token] Configured RBAC rules to allow Node Bootstrap tokens to get nodes");
    addons::upgrade(run, to).await?;
    run.say(messages::applied(to));
    Ok(())
}

async fn preflight_of_apply(run: &mut KubeadmRun<'_>, to: Release) -> Result<(), Output> {
    run.say("[upgrade/preflight] Running preflight checks");
    verify_system(run)?;
    run.say("[upgrade] Running cluster health checks");
    cluster_health(run, PREFLIGHT)?;
    run.process.busy(2000, 4000).await?;
    let force = run.args.has(&["-f", "--force"]);
    if !force && !run.args.has(&["-y", "--yes"]) {
        run.say("[upgrade] Are you sure you want to proceed? [y/N]: ");
        return Err(fail(messages::NOT_CONFIRMED));
    }
    run.say(format!("[upgrade/preflight] You have chosen to upgrade the cluster version to \"v{to}\""));
    let kubelet = |node: &Node| Release::parse(&node.kubelet_running).filter(|_| !node.outside_cluster);
    let versions = run.process.world(|w| PolicyVersions {
        cluster: w.first_up("kube-apiserver").and_then(|n| running(w, n, "kube-apiserver")).unwrap_or(to),
        kubeadm: run.version,
        allows_candidates: run
            .args
            .has(&["--allow-experimental-upgrades", "--allow-release-candidate-upgrades"]),
        kubelets: w
            .nodes
            .values()
            .filter(|host| w.store.get("nodes", "", &host.name).is_some())
            .filter_map(kubelet)
            .collect(),
    });
    run.say(messages::versions(versions.cluster, run.version));
    versions.check(to, force)?;
    pull_images(run, to).await
}

/// Runs the preflight of `kubeadm upgrade node`, and returns the version of the cluster. `config` is the UpgradeConfiguration.
pub(super) async fn node_preflight(run: &mut KubeadmRun<'_>, config: &str) -> Result<Release, Output> {
    let to = run.configured_version().await?;
    // The undos of older simulated runs remove the annotation, which those clusters lacked, and such runs must continue.
    if run.args.words.contains(&"phase") {
        find_socket(run)?;
    }
    if to.minor + 1 < run.version.minor {
        return Err(fail(messages::old_cluster(to, run.version.minor - 1)));
    }
    run.say("[upgrade/preflight] Running pre-flight checks");
    verify_system(run)?;
    if to.minor > run.version.minor {
        return Err(fail_in_phase("preflight", messages::higher_minor(to, to.minor, run.version.minor)));
    }
    let never_pulls = run.args.value(&["--config"]).is_some() && config.contains("imagePullPolicy: Never");
    if is_control_plane(run) && !never_pulls {
        pull_images(run, to).await?;
    }
    Ok(to)
}

fn is_control_plane(run: &KubeadmRun<'_>) -> bool {
    run.process.on(|n| n.files.exists(&manifest_path("kube-apiserver")))
}

/// Up to v1.34, kubeadm needs a record of the runtime's socket. Older releases read it only on a control plane node.
fn find_socket(run: &KubeadmRun<'_>) -> Result<(), Output> {
    let name = &run.process.node;
    let is_needed = run.version.minor == 34 || (run.version.minor < 34 && is_control_plane(run));
    let is_missing = run.process.world(|w| {
        let node = w.store.get("nodes", "", name);
        node.is_some_and(|node| node["metadata"]["annotations"][SOCKET_ANNOTATION].is_null())
            && !w.nodes[name].files.exists(INSTANCE)
    });
    if is_needed && is_missing {
        return Err(fail(format!(
            "unable to fetch the kubeadm-config ConfigMap: failed to get node registration: node {name} doesn't have \
             {SOCKET_ANNOTATION} annotation, or kubelet instance config {INSTANCE}"
        )));
    }
    Ok(())
}

pub(super) async fn node(run: &mut KubeadmRun<'_>) -> Result<(), Output> {
    let to = node_preflight(run, "").await?;
    let control_plane_node = is_control_plane(run);
    if control_plane_node {
        run.say(messages::upgrading_node(to));
        control_plane::upgrade(run, to).await?;
    } else {
        run.say(messages::SKIPPING_CONTROL_PLANE);
    }
    run.wait_for_api("error execution phase kubelet-config").await?;
    if let Some(forbidden) = run.process.on(kubelet_config_forbidden) {
        run.process.busy(300, 700).await?;
        return Err(fail_in_phase("kubelet-config", messages::no_kubelet_config(&forbidden)));
    }
    write_kubelet_config(run, to).await?;
    if control_plane_node {
        addons::upgrade(run, to).await?;
    } else {
        run.say(messages::SKIPPING_ADDONS);
    }
    run.say(messages::NODE_UPGRADED);
    Ok(())
}

/// From v1.33 on, kubeadm refuses a node without a required cgroup controller, and from v1.35 on one with cgroups v1.
fn verify_system(run: &KubeadmRun<'_>) -> Result<(), Output> {
    const CHECK: &str = "SystemVerification";
    let is_old = run.process.on(|n| n.files.text("/proc/self/cgroup").is_some_and(|t| !t.starts_with("0::")));
    if is_old && run.version.minor >= 35 && !run.ignores(CHECK) {
        return Err(preflight(CHECK, messages::OLD_CGROUPS.to_string()));
    }
    let controllers = run.process.on(|n| n.files.text("/sys/fs/cgroup/cgroup.controllers"));
    let lacks_cpuset = controllers.is_some_and(|names| !names.contains("cpuset"));
    if lacks_cpuset && run.version.minor >= 33 && !run.ignores(CHECK) {
        return Err(preflight(CHECK, "missing required cgroups: cpuset".to_string()));
    }
    Ok(())
}

/// Returns the error for the ConfigMap `kubelet-config` if fault F37 occurs.
fn kubelet_config_forbidden(node: &mut Node) -> Option<String> {
    node.fault_occurs(FaultKind::KubeletConfig).then(|| messages::kubelet_config_forbidden(&node.name))
}

/// Runs the health checks of the cluster that `plan` and `apply` have in common. `context` begins the error message.
pub(super) fn cluster_health(run: &mut KubeadmRun<'_>, context: &str) -> Result<(), Output> {
    let process = run.process;
    let mut failed = process.world(|w| addons::failed_checks(w, run.version));
    for (check, why) in &failed {
        if run.ignores(check) {
            run.stderr.push_str(&format!("\t[WARNING {check}]: {why}\n"));
        }
    }
    failed.retain(|(check, _)| !run.ignores(check));
    if !failed.is_empty() {
        return Err(checks_failed(context, &failed));
    }

    let mut errors = Vec::new();
    // Up to 1.34, kubeadm runs the check as a Job. The Job cannot be scheduled if all nodes are cordoned.
    if run.version.minor < 35
        && (process.world(|w| all_cordoned(w)) || process.fault_occurs(FaultKind::HealthJob))
    {
        errors.push(("CreateJob", messages::HEALTH_JOB.to_string()));
    }
    let not_ready =
        process.world(|w| w.control_plane().filter(|n| !is_ready(w, n)).collect::<Vec<_>>().join(" "));
    if !not_ready.is_empty() {
        let why = format!("there are NotReady control-planes in the cluster: [{not_ready}]");
        errors.push(("ControlPlaneNodesReady", why));
    }
    let missing: Vec<_> =
        process.on(|n| n.components().map(manifest_path).filter(|p| !n.files.exists(p)).collect());
    if !missing.is_empty() {
        errors.push(("StaticPodManifest", format!("manifest files not found: [{}]", missing.join(" "))));
    }
    errors.retain(|(check, _)| !run.ignores(check));
    if errors.is_empty() { Ok(()) } else { Err(checks_failed(context, &errors)) }
}

fn all_cordoned(world: &World) -> bool {
    let mut nodes = world.nodes.values().filter(|node| !node.outside_cluster);
    nodes.all(|node| world.is_cordoned(&node.name))
}

/// Returns whether a node is Ready. kubeadm does not see a deleted node, so that one counts as Ready.
fn is_ready(world: &World, name: &str) -> bool {
    world.store.get("nodes", "", name).is_none_or(|node| object::condition(node, "Ready"))
}

async fn pull_images(run: &mut KubeadmRun<'_>, to: Release) -> Result<(), Output> {
    run.say(messages::PULLING);
    let missing: Vec<String> =
        run.process.on(|n| n.images_for(to).into_iter().filter(|image| !n.images.contains(image)).collect());
    if missing.is_empty() {
        return Ok(run.process.busy(100, 300).await?);
    }
    run.process.busy(6000, 12_000).await?;
    if run.ignores("ImagePull") {
        return Ok(());
    }
    for image in missing {
        if let Some(why) = run.process.on(|n| image_pull::error(n, &image)) {
            return Err(preflight("ImagePull", format!("failed to pull image {image}: {why}")));
        }
        run.process.on(|n| n.images.insert(image));
    }
    Ok(())
}

/// Runs `kubeadm upgrade node phase control-plane`.
pub(super) async fn static_pods(run: &mut KubeadmRun<'_>) -> Result<(), Output> {
    let to = run.configured_version().await?;
    run.say(messages::upgrading_node(to));
    control_plane::upgrade(run, to).await
}

/// Runs `kubeadm upgrade node phase kubelet-config`.
pub(super) async fn kubelet_config(run: &mut KubeadmRun<'_>) -> Result<(), Output> {
    let to = run.configured_version().await?;
    if let Some(forbidden) = run.process.on(kubelet_config_forbidden) {
        return Err(fail_in_phase("kubelet-config", forbidden));
    }
    write_kubelet_config(run, to).await
}

async fn write_kubelet_config(run: &mut KubeadmRun<'_>, to: Release) -> Result<(), Output> {
    if run.skips("kubelet-config") {
        return Ok(());
    }
    run.process.busy(300, 600).await?;
    power::maybe_reboot(run.process)?;
    let kept = run.process.world(|w| w.config_text("kubelet-config", "kubelet").map(str::to_string));
    let mut new =
        kept.map_or_else(|| kubelet::config(to), |text| format!("{text}# kubeadm v1.{}\n", to.minor));
    let has_resolved = run.process.on(|n| n.services.get("systemd-resolved").is_some_and(|unit| unit.active));
    if has_resolved && !new.contains("resolvConf:") {
        new.push_str("resolvConf: /run/systemd/resolve/resolv.conf\n");
    }
    let new = run.patched("kubelet-config", "kubeletconfiguration", new)?;
    let backup =
        format!("/etc/kubernetes/tmp/kubeadm-kubelet-config{}", run.process.on(|n| n.random.below(1 << 31)));
    run.process.on(|node| {
        let old = node.files.text(KUBELET_CONFIG).unwrap_or_default();
        node.files.write(&format!("{backup}/config.yaml"), old, 0o600);
        node.files.write(KUBELET_CONFIG, new, 0o644);
    });
    let reads_flags =
        |n: &mut Node| run.version.minor == 35 || (run.version.minor == 34 && !n.files.exists(INSTANCE));
    let is_misread =
        |n: &mut Node| n.files.text(kubelet::KUBEADM_FLAGS).is_some_and(|t| !t.starts_with(FLAGS_PREFIX));
    if run.process.on(|n| reads_flags(n) && is_misread(n)) {
        let why = format!(
            "error reading kubeadm flags file: it does not contain the  expected prefix \"{FLAGS_PREFIX}\""
        );
        return Err(fail_in_phase("kubelet-config", why));
    }
    if run.version.minor >= 34 {
        run.process.world(|w| move_socket(w, &run.process.node));
    }
    // Later releases do not remove the flag.
    if run.version.minor == 35 {
        run.process.on(|node| take_flag(node, kubelet::PAUSE_FLAG));
    }
    run.say(messages::kubelet_config_written(&backup));
    Ok(run.process.busy(200, 400).await?)
}

/// Removes a flag from the file that kubeadm writes for the kubelet, and returns its value.
fn take_flag(node: &mut Node, name: &str) -> Option<String> {
    let flags = node.files.text(kubelet::KUBEADM_FLAGS)?;
    let start = format!("--{name}=");
    let value = flags.split([' ', '"']).find_map(|word| word.strip_prefix(&start))?;
    // kubeadm understands only the first line.
    let first = format!("{}\n", flags.lines().next()?);
    node.files.write(kubelet::KUBEADM_FLAGS, first.replace(&format!("{start}{value}"), ""), 0o644);
    Some(value.to_string())
}

/// Moves the socket of the container runtime from the flags of a kubelet to a file, and deletes it from the Node.
fn move_socket(world: &mut World, name: &str) {
    let Some(node) = world.nodes.get_mut(name).filter(|node| !node.windows && !node.files.exists(INSTANCE))
    else {
        return;
    };
    let Some(socket) = take_flag(node, "container-runtime-endpoint") else { return };
    let instance = format!("containerRuntimeEndpoint: {socket}\n");
    node.files.write(INSTANCE, instance, 0o644);
    world.store.update("nodes", "", name, |node| {
        let annotations = node["metadata"]["annotations"].as_object_mut();
        annotations.map(|all| all.shift_remove(SOCKET_ANNOTATION));
    });
}
