//! The long messages of kubeadm, as the real program prints them.
//!
//! Long lines in `indoc!` and `formatdoc!` are not split with a backslash: rustfmt would indent them again, which changes the text.

use indoc::{formatdoc, indoc};
use runtime::port::Output;

use super::control_plane::UNAVAILABLE;
use crate::cli::{failure, success};
use crate::release::Release;
use crate::world::node::UNKNOWN_PLUGIN;

pub(super) const NO_CERTIFICATE: &str = "failed to load existing certificate apiserver: open \
    /etc/kubernetes/pki/apiserver.crt: no such file or directory";

pub(super) const INSTANCE_UPGRADED: &str =
    "[upgrade/control-plane] The control plane instance for this node was successfully upgraded!";

pub(super) const RESTORING_ETCD_MANIFEST: &str = indoc! {"
    [upgrade/etcd] Etcd data rollback successful
    [upgrade/etcd] Rolling back etcd manifest"};

pub(super) const RESET: &str = indoc! {"
    [reset] Deleting contents of directories: [/etc/kubernetes/manifests /var/lib/kubelet /etc/kubernetes/pki]
    The reset process does not perform cleanup of CNI plugin configuration,"};

pub(super) const BAD_KEY: &str = "error downloading certs: error decoding certificate key: invalid key";

pub(super) const NO_QUORUM: &str = "error creating local etcd static pod manifest file: etcdserver: \
    re-configuration failed due to not enough started members";

pub(super) const READING: &str = indoc! {r#"
    [upgrade] Reading configuration from the "kubeadm-config" ConfigMap in namespace "kube-system"...
    [upgrade] Use 'kubeadm init phase upload-config kubeadm --config your-config-file' to re-upload it."#};

pub(super) const ADMIN_FORBIDDEN: &str = "configmaps \"kubeadm-config\" is forbidden: User \
    \"kubernetes-admin\" cannot get resource \"configmaps\" in API group \"\" in the namespace \
    \"kube-system\"";

pub(super) const BAD_PATCH_TYPE: &str =
    "unknown or missing patch type after '+', must be one of [json merge strategic]";

pub(super) const NO_ADMIN_CONF: &str = "couldn't create a Kubernetes client from file \
    \"/etc/kubernetes/admin.conf\": failed to load admin kubeconfig: open /etc/kubernetes/admin.conf: \
    no such file or directory";

pub(super) const STORING_CONFIG: &str = "[upload-config] Storing the configuration used in ConfigMap \
    \"kubeadm-config\" in the \"kube-system\" Namespace";

pub(super) const STORING_KUBELET_CONFIG: &str = "[kubelet] Creating a ConfigMap \"kubelet-config\" in \
    namespace kube-system with the configuration for the kubelets in the cluster";

pub(super) const NOT_CONFIRMED: &str =
    "error execution phase preflight: won't proceed; the user didn't answer (Y|y) in order to continue";

pub(super) const SKIPPING_CONTROL_PLANE: &str = indoc! {"
    [upgrade/preflight] Skipping prepull. Not a control plane node.
    [upgrade/control-plane] Skipping phase. Not a control plane node."};

pub(super) const SKIPPING_ADDONS: &str = indoc! {"
    [upgrade/addon] Skipping the addon/coredns phase. Not a control plane node.
    [upgrade/addon] Skipping the addon/kube-proxy phase. Not a control plane node."};

pub(super) const NODE_UPGRADED: &str = indoc! {"
    [upgrade] The configuration for this node was successfully upgraded!
    [upgrade] Now you should go ahead and upgrade the kubelet package using your package manager."};

pub(super) const OLD_CGROUPS: &str =
    "cgroups v1 support is deprecated and will be removed in a future release. Please migrate to cgroups v2.";

pub(super) const HEALTH_JOB: &str = "Job \"upgrade-health-check-7k2vd\" in the namespace \"kube-system\" \
    did not complete in 15s: client rate limiter Wait returned an error: context deadline exceeded";

pub(super) const PULLING: &str = indoc! {"
    [upgrade/preflight] Pulling images required for setting up a Kubernetes cluster
    [upgrade/preflight] This might take a minute or two, depending on the speed of your internet connection
    [upgrade/preflight] You can also perform this action beforehand using 'kubeadm config images pull'"};

pub(super) fn renewed(renewed: &str) -> Output {
    success(formatdoc! {r#"
        [renew] Reading configuration from the "kubeadm-config" ConfigMap in namespace "kube-system"...
        [renew] Use 'kubeadm init phase upload-config kubeadm --config your-config-file' to re-upload it.

        {renewed}
        Done renewing certificates. You must restart the kube-apiserver, kube-controller-manager, kube-scheduler and etcd, so that they can use the new certificates.
    "#})
}

pub(super) fn no_output_flag() -> Output {
    let stderr = indoc! {"
        unknown shorthand flag: 'o' in -o
        To see the stack trace of this error execute with --v=5 or higher
    "};
    failure(1, stderr)
}

pub(super) fn expiration(certificates: &str, authorities: &str) -> Output {
    success(formatdoc! {"
        [check-expiration] Reading configuration from the cluster...

        CERTIFICATE                EXPIRES                  RESIDUAL TIME   CERTIFICATE AUTHORITY   EXTERNALLY MANAGED
        {certificates}
        CERTIFICATE AUTHORITY   EXPIRES                  RESIDUAL TIME   EXTERNALLY MANAGED
        {authorities}"})
}

pub(super) fn writing_manifests(number: u64) -> String {
    format!(
        "[upgrade/staticpods] Writing new Static Pod manifests to \
         \"/etc/kubernetes/tmp/kubeadm-upgraded-manifests{number}\""
    )
}

pub(super) fn etcd_unreachable(endpoint: &str) -> String {
    format!(
        "etcd cluster is not healthy: failed to dial endpoint {endpoint} with \
         maintenance client: context deadline exceeded"
    )
}

pub(super) fn same_manifest(component: &str) -> String {
    format!("[upgrade/staticpods] Current and new manifests of {component} are equal, skipping upgrade")
}

pub(super) fn etcd_is_newer(desired: &str, installed: &str) -> String {
    format!(
        "[upgrade/etcd] Non fatal issue encountered during upgrade: the desired etcd version \"{desired}\" is older than \
         the currently installed \"{installed}\". Skipping etcd upgrade"
    )
}

pub(super) fn moving_manifest(path: &str, backup: &str) -> String {
    formatdoc! {r#"
        [upgrade/staticpods] Moving new manifest to "{path}" and backing up old manifest to "{backup}"
        [upgrade/staticpods] Waiting for the kubelet to restart the component
        [upgrade/staticpods] This can take up to 5m0s"#}
}

pub(super) fn component_upgraded(component: &str) -> String {
    formatdoc! {r#"
        [apiclient] Found 1 Pods for label selector component={component}
        [upgrade/staticpods] Component "{component}" upgraded successfully!"#}
}

pub(super) fn hash_unchanged(component: &str, node: &str) -> String {
    format!(
        "couldn't upgrade control plane. kubeadm has tried to recover everything into the \
         earlier state. Errors faced: static Pod hash for component {component} on Node {node} \
         did not change after 5m0s"
    )
}

pub(super) fn restoring_etcd_data() -> String {
    formatdoc! {"
        [upgrade/etcd] Failed to healthcheck etcd: {UNAVAILABLE}
        [upgrade/etcd] Rolling back etcd data"}
}

pub(super) fn etcd_rolled_back() -> String {
    format!(
        "fatal error upgrading local etcd cluster, rolled the state back to pre-upgrade state: \
         {UNAVAILABLE}"
    )
}

pub(super) fn etcd_lost(stamp: &str) -> String {
    format!(
        "fatal error rolling back local etcd cluster manifest, the backup of etcd database is \
         stored here:(/etc/kubernetes/tmp/kubeadm-backup-etcd-{stamp}): {UNAVAILABLE}"
    )
}

pub(super) fn join_command(token: &str) -> String {
    format!(
        "kubeadm join api.sim:6443 --token {token} --discovery-token-ca-cert-hash \
         sha256:0f0f0f0f0f0f0f0f0f0f0f0f0f0f0f0f0f0f0f0f0f0f0f0f0f0f0f0f0f0f0f0f "
    )
}

pub(super) fn certificate_key(key: &str) -> String {
    formatdoc! {r#"
        [upload-certs] Storing the certificates in Secret "kubeadm-certs" in the "kube-system" Namespace
        [upload-certs] Using certificate key:
        {key}"#}
}

pub(super) fn other_minor(minor: u16, to: Release) -> String {
    format!(
        "this version of kubeadm only supports deploying clusters with the control plane \
         version >= 1.{minor}.0. Current version: v{to}"
    )
}

pub(super) fn expired_certificate(now: &str, end: &str) -> String {
    format!(
        "Get \"https://api.sim:6443/api/v1/namespaces/kube-system/configmaps/\
         kubeadm-config?timeout=10s\": tls: failed to verify certificate: x509: certificate has \
         expired or is not yet valid: current time {now} is after {end}"
    )
}

pub(super) fn no_patches(folder: &str) -> String {
    format!("could not list patch files for path \"{folder}\": lstat {folder}: no such file or directory")
}

pub(super) fn plan(messages: &str, rows: &str) -> Output {
    success(formatdoc! {"
        {messages}
        COMPONENT                 NODE      CURRENT    TARGET
        {rows}"})
}

pub(super) fn too_high(to: Release) -> String {
    format!(
        "Specified version to upgrade to \"v{to}\" is too high; kubeadm can upgrade only 1 \
         minor version at a time"
    )
}

pub(super) fn too_low(to: Release) -> String {
    format!(
        "Specified version to downgrade to \"v{to}\" is too low; kubeadm can downgrade only 1 \
         minor version at a time"
    )
}

pub(super) fn higher_minor(to: Release, minor: u16, own: u16) -> String {
    format!(
        "Specified version to upgrade to \"v{to}\" is at least one minor release higher than \
         the kubeadm minor release ({minor} > {own}). Such an upgrade is not supported"
    )
}

pub(super) fn old_cluster(cluster: Release, oldest: u16) -> String {
    format!(
        "unable to fetch the kubeadm-config ConfigMap: this version of kubeadm only supports deploying clusters with \
         the control plane version >= 1.{oldest}.0. Current version: v{cluster}"
    )
}

pub(super) fn higher_patch(to: Release, kubeadm: Release) -> String {
    format!(
        "Specified version to upgrade to \"v{to}\" is higher than the kubeadm version \
         \"v{kubeadm}\". Upgrade kubeadm first using the tool you used to install kubeadm"
    )
}

pub(super) fn unstable(to: Release) -> String {
    format!(
        "Specified version to upgrade to \"v{to}\" is an unstable version and such upgrades \
         weren't allowed via setting the --allow-*-upgrades flags"
    )
}

pub(super) fn lower_minor(kubeadm: Release, own: u16) -> String {
    format!("Kubeadm version v{kubeadm} can only be used to upgrade to Kubernetes version 1.{own}")
}

pub(super) fn old_kubelets(old: &str) -> String {
    format!("There are kubelets in this cluster that are too old that have these versions [{old}]")
}

pub(super) fn fatal_versions(errors: &str) -> String {
    formatdoc! {"
        the version argument is invalid due to these fatal errors:

        {errors}
        Please fix the misalignments highlighted above and try upgrading again"}
}

pub(super) fn bad_versions(errors: &str) -> String {
    formatdoc! {"
        the version argument is invalid due to these errors:

        {errors}
        Can be bypassed if you pass the --force flag"}
}

pub(super) fn applying(to: Release) -> String {
    format!(
        "[upgrade/control-plane] Upgrading your static Pod-hosted control plane to version \
         \"v{to}\" (timeout: 5m0s)..."
    )
}

pub(super) fn applied(to: Release) -> String {
    formatdoc! {r#"

        [upgrade] SUCCESS! A control plane node of your cluster was upgraded to "v{to}".

        [upgrade] Now please proceed with upgrading the rest of the nodes by following the right order."#}
}

pub(super) fn versions(cluster: Release, kubeadm: Release) -> String {
    formatdoc! {"
        [upgrade/versions] Cluster version: {cluster}
        [upgrade/versions] kubeadm version: v{kubeadm}"}
}

pub(super) fn upgrading_node(to: Release) -> String {
    format!(
        "[upgrade/control-plane] Upgrading your Static Pod-hosted control plane instance to \
         version \"v{to}\"..."
    )
}

pub(super) fn no_kubelet_config(forbidden: &str) -> String {
    format!("could not retrieve the kubelet configuration from ConfigMap \"kubelet-config\": {forbidden}")
}

pub(super) fn kubelet_config_forbidden(node: &str) -> String {
    format!(
        "configmaps \"kubelet-config\" is forbidden: User \"system:node:{node}\" cannot get \
         resource \"configmaps\" in API group \"\" in the namespace \"kube-system\": no \
         relationship found between node '{node}' and this object"
    )
}

pub(super) fn unknown_plugin(version: &str) -> String {
    formatdoc! {r#"
        CoreDNS cannot migrate the following plugins:
        [Plugin "{UNKNOWN_PLUGIN}" is unsupported by this migration tool in {version}.]"#}
}

pub(super) fn kubelet_config_written(backup: &str) -> String {
    formatdoc! {r#"
        [upgrade] Backing up kubelet config file to {backup}/config.yaml
        [kubelet-start] Writing kubelet configuration to file "/var/lib/kubelet/config.yaml"
        [upgrade/kubelet-config] The kubelet configuration for this node was successfully upgraded!"#}
}

pub(super) fn addons_later(nodes: &str) -> String {
    format!(
        "[upgrade/addon] Skipping upgrade of addons because control plane instances [{nodes}] \
         have not been upgraded"
    )
}

pub(crate) fn not_root() -> Output {
    failure(1, "error: open /etc/kubernetes/admin.conf: permission denied\n")
}

pub(crate) fn upgrade_not_root() -> Output {
    let stderr = indoc! {"
        error: [preflight] Some fatal errors occurred:
        \t[ERROR IsPrivilegedUser]: user is not running as root
        [preflight] If you know what you are doing, you can make a check non-fatal with `--ignore-preflight-errors=...`
    "};
    failure(2, stderr)
}
