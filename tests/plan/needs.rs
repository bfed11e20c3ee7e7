//! The checks that each plan gets from its steps: a node must come back, `os upgrade` needs holds, and pods need their webhooks.

use std::path::Path;

use runtime::port::{Command, Ports};
use serde_json::{Value, json};
use sim::{Cluster, Shape};

use crate::support::Kup;
use crate::support::simulation::{Given, planned, shipped};

const REBOOT: (&str, Given) = ("node-reboot", &[("always", "true")]);
const CONTAINERD: (&str, Given) = ("containerd", &[("release", "2.2.0")]);
const UPGRADE: (&str, Given) = ("kubeadm-minor", &[("target", "v1.34.2")]);

const FSTAB: &str = "/etc/fstab";
const SWAP: (&str, &str) = (FSTAB, "UUID=0a1b / ext4 defaults 0 1\nUUID=2c3d none swap sw 0 0\n");
const RUNTIME: &str = "/etc/containerd/config.toml";

/// Prepares a simulated cluster, and plans a playbook. Returns a line for each blocker, risk and warning about a webhook.
fn findings_after((playbook, given): (&str, Given), prepare: impl AsyncFnOnce(&Ports)) -> String {
    sim::runtime().block_on(async {
        let cluster = Cluster::start(Shape::parse("1+2@v1.33.4").unwrap(), 7, Vec::new());
        let ports = cluster.ports();
        prepare(&ports).await;
        let plan = planned(&cluster, &ports, &shipped(playbook, ""), given, &[], Path::new("/job")).await;

        let mut lines = Vec::new();
        for (mark, failures) in [("blocked", &plan.failed.blockers), ("risk", &plan.failed.risks)] {
            lines.extend(failures.iter().map(|(_, failure)| format!("{mark}: {}\n", failure.message)));
        }
        let checks = plan.plan.steps.iter().filter(|step| step.action == "check webhooks");
        let warnings = checks.flat_map(|step| step.work.warnings());
        lines.extend(warnings.map(|warning| format!("warning: {warning}\n")));
        lines.concat()
    })
}

/// Does the same with files and a command line on w1.
fn findings(playbook: (&str, Given), files: &[(&str, &str)], line: &str) -> String {
    findings_after(playbook, async |ports| {
        let shell = ports.shells.on("w1");
        for (path, text) in files {
            let (folder, _) = path.rsplit_once('/').unwrap();
            shell.run(&Command::change(["mkdir", "-p", &format!("{folder}/")])).await.unwrap();
            shell.write(path, text.as_bytes(), 0o644).await.unwrap();
        }
        assert!(shell.run(&Command::change(["sh", "-c", line])).await.unwrap().ok(), "{line}");
    })
}

#[track_caller]
fn assert_one(text: &str, beginning: &str) {
    assert!(text.starts_with(beginning) && text.lines().count() == 1, "{text}");
}

#[test]
fn swap_that_returns_with_the_boot_blocks_a_reboot() {
    assert_one(&findings(REBOOT, &[SWAP], "true"), "blocked: w1: `UUID=2c3d` in /etc/fstab enables swap");
    let cron = ("/var/spool/cron/crontabs/root", "@reboot /sbin/swapoff -a\n");
    assert_one(&findings(REBOOT, &[SWAP, cron], "true"), "risk: w1: `UUID=2c3d` in /etc/fstab enables swap");
    let unit = ("/etc/systemd/system/own-swap.service", "ExecStop=/sbin/swapoff -a\n");
    assert_one(&findings(REBOOT, &[SWAP, unit], "true"), "blocked: w1: `UUID=2c3d`");
    assert!(!findings(UPGRADE, &[SWAP], "true").contains("swap"), "an upgrade does not reboot");
}

#[test]
fn swap_that_stays_off_or_is_allowed_is_no_finding() {
    let others =
        "#/dev/sda2 none swap sw 0 0\n/dev/sda3 none swap noauto 0 0\n/deleted.img none swap sw 0 0\n";
    assert_eq!(findings(REBOOT, &[(FSTAB, others)], "true"), "");
    let allowed = ("/etc/default/kubelet", "KUBELET_EXTRA_ARGS=--fail-swap-on=false\n");
    assert_eq!(findings(REBOOT, &[SWAP, allowed], "true"), "");
}

#[test]
fn a_service_that_is_not_enabled_blocks_a_reboot() {
    for service in ["kubelet", "containerd"] {
        let text = findings(REBOOT, &[], &format!("systemctl disable {service}"));
        assert_one(&text, &format!("blocked: w1: service {service} is not enabled"));
    }
}

#[test]
fn a_broken_configuration_blocks_each_plan_that_starts_its_program() {
    let kubelet = ("/var/lib/kubelet/config.yaml", "kind: KubeletConfiguration\n  maxPods: [1\n");
    for playbook in [REBOOT, CONTAINERD, UPGRADE] {
        let text = findings(playbook, &[kubelet], "true");
        assert!(text.contains("blocked: w1: the kubelet cannot restart"), "{}: {text}", playbook.0);
    }
    for (file, cause) in
        [("disabled_plugins = [\"cri\"]\n", "disables the CRI plugin"), ("[plugins\n", "not valid TOML")]
    {
        let text = findings(CONTAINERD, &[(RUNTIME, file)], "true");
        assert!(text.starts_with("blocked: w1: ") && text.contains(cause), "{text}");
    }
}

#[test]
fn a_kubelet_that_an_update_has_installed_blocks_a_reboot() {
    let update = "sed -i s/v1.33/v1.34/ /etc/apt/sources.list.d/kubernetes.list && apt-get update && \
                  apt-mark unhold kubelet && apt-get install -y kubelet=1.34.2-1.1";
    assert_one(
        &findings(REBOOT, &[], update),
        "blocked: w1: kubelet v1.33.4 is running, but v1.34.2 is installed",
    );
}

#[test]
fn a_reboot_names_what_only_the_running_system_has() {
    let files = [
        (
            FSTAB,
            "/dev/sda1 / ext4 defaults 0 1\n/dev/sdc1 /old ext4 defaults 0 2\n/dev/sdd1 /usb ext4 nofail 0 2\n",
        ),
        ("/proc/mounts", "/dev/sda1 / ext4 rw 0 0\n/dev/sdb1 /var/lib/containerd xfs rw 0 0\n"),
        ("/proc/modules", "br_netfilter 32768 0 - Live 0x0\n"),
        ("/proc/sys/net/ipv4/ip_forward", "1\n"),
        ("/etc/sysctl.d/99-sysctl.conf", "#net.ipv4.ip_forward=1\n"),
        ("/sys/fs/selinux/enforce", "0"),
        ("/etc/selinux/config", "SELINUX=enforcing\n"),
    ];
    let text = findings(REBOOT, &files, "systemctl stop firewalld");
    let expected = [
        "blocked: w1: device `/dev/sdc1` in /etc/fstab does not exist",
        "risk: w1: /var/lib/containerd is mounted, but is not in /etc/fstab",
        "risk: w1: the br_netfilter module is not loaded at boot",
        "risk: w1: net.ipv4.ip_forward is not set at boot",
        "risk: w1: firewalld is stopped",
        "risk: w1: SELinux is permissive now",
    ];
    assert_eq!(text.lines().count(), expected.len(), "{text}");
    assert!(text.lines().zip(expected).all(|(line, beginning)| line.starts_with(beginning)), "{text}");

    let lasting = [
        ("/etc/modules-load.d/k8s.conf", "br_netfilter\n"),
        ("/etc/sysctl.d/k8s.conf", "net.ipv4.ip_forward = 1\n"),
    ];
    assert_eq!(findings(REBOOT, &[&files[2..5], &lasting[..]].concat(), "true"), "");
}

#[test]
fn the_commands_of_a_user_get_the_check_unless_they_repair_the_node() {
    let plan = |line: &str, more: &str| {
        let text = format!(
            "playbook \"p\"\nstage s {{ each node in workers {{\n  drain\n  run command \"{line}\" {{ allow undo-or-say-so \"a test\" }}\n  \
             wait healthy\n  uncordon\n}} }}\n"
        );
        Kup::new().with("p.kup", text).run(&format!("plan p.kup --sim 1+2@v1.33.4 --fault F53@w2{more}"))
    };
    plan("systemctl restart kubelet.service", "").exits(4).says("[swap@w2]");
    plan("systemctl restart kubelet", " --accept swap@w2 --why later").exits(0).prints("swap@w2 accepted by");
    plan("swapoff -a && systemctl restart kubelet", "").exits(0).prints("swap is on");
    assert!(!plan("systemctl restart chrony", "").exits(0).all().contains("swap"));
}

#[test]
fn a_setting_with_which_the_new_containerd_runs_no_pods_blocks_its_upgrade() {
    let mirrors = "version = 2\n[plugins.\"io.containerd.grpc.v1.cri\".registry.mirrors.\"docker.io\"]\nendpoint = [\"https://m.example\"]\n";
    let text = findings(CONTAINERD, &[(RUNTIME, mirrors)], "true");
    assert!(
        text.starts_with("blocked: w1: containerd 2.2.0 has a bug (fixed in 2.2.2): it fails to load"),
        "{text}"
    );
    let text = findings(("containerd", &[("release", "2.2.2")]), &[(RUNTIME, mirrors)], "true");
    assert!(
        !text.contains("blocked") && text.contains("the kubelet uses the cgroup driver systemd"),
        "{text}"
    );
}

#[test]
fn missing_holds_block_an_upgrade_of_the_system_before_the_first_change() {
    let both = ("kubeadm-and-os", UPGRADE.1);
    assert!(!findings(both, &[], "true").contains("holds"));
    let text = findings(both, &[], "apt-mark unhold kubelet");
    assert!(
        text.starts_with("blocked: w1: the OS update would also change the version of kubelet"),
        "{text}"
    );
}

/// Plans a playbook with a required webhook for pods that has these selectors. Only the namespace `shop` has the label `mesh`.
fn with_webhook(playbook: (&str, Given), selectors: Value, is_ready: bool) -> String {
    let mut webhook = json!({
        "name": "inject.example", "admissionReviewVersions": ["v1"], "sideEffects": "None", "failurePolicy": "Fail",
        "clientConfig": { "service": { "namespace": "shop", "name": "inject" } },
        "rules": [{ "apiGroups": [""], "apiVersions": ["v1"], "operations": ["CREATE"], "resources": ["pods"] }],
    });
    webhook.as_object_mut().unwrap().extend(selectors.as_object().unwrap().clone());
    let configuration = json!({
        "apiVersion": "admissionregistration.k8s.io/v1", "kind": "ValidatingWebhookConfiguration",
        "metadata": { "name": "inject" }, "webhooks": [webhook],
    });
    let slice = json!({
        "apiVersion": "discovery.k8s.io/v1", "kind": "EndpointSlice", "addressType": "IPv4",
        "metadata": { "name": "inject", "labels": { "kubernetes.io/service-name": "inject" } },
        "endpoints": [{ "addresses": ["10.1.0.9"], "conditions": { "ready": is_ready } }],
    });
    let requests = [
        ("PATCH", "/api/v1/namespaces/shop", json!({ "metadata": { "labels": { "mesh": "on" } } })),
        ("POST", "/apis/discovery.k8s.io/v1/namespaces/shop/endpointslices", slice),
        ("POST", "/apis/admissionregistration.k8s.io/v1/validatingwebhookconfigurations", configuration),
    ];
    findings_after(playbook, async |ports| {
        for (method, path, body) in requests {
            let kind = if method == "PATCH" { "application/merge-patch+json" } else { "application/json" };
            let request = http::Request::builder().method(method).uri(path).header("content-type", kind);
            let request = request.body(body.to_string().into_bytes()).unwrap();
            ports.kube.as_ref().unwrap().request_text(request).await.unwrap();
        }
    })
}

#[test]
fn a_dead_webhook_blocks_each_plan_that_drains_one_of_its_pods() {
    let text =
        with_webhook(REBOOT, json!({ "namespaceSelector": { "matchLabels": { "mesh": "on" } } }), false);
    assert_one(&text, "blocked: webhook inject.example is required");
    // An upgrade also has `check webhooks`, which finds the same.
    let text = with_webhook(UPGRADE, json!({}), false);
    assert_eq!(text.matches("webhook inject.example is required").count(), 1, "{text}");

    for selector in ["namespaceSelector", "objectSelector"] {
        let unused = json!({ selector: { "matchLabels": { "mesh": "other" } } });
        assert_eq!(with_webhook(REBOOT, unused.clone(), false), "");
        assert!(!with_webhook(UPGRADE, unused, false).contains("blocked"));
    }
}

#[test]
fn a_webhook_counts_for_system_pods_only_if_it_selects_one() {
    let warns = |labels: Value| {
        let text = with_webhook(UPGRADE, json!({ "objectSelector": { "matchLabels": labels } }), true);
        text.contains("also covers pods of kube-system")
    };
    assert!(warns(json!({ "k8s-app": "kube-dns" })));
    assert!(!warns(json!({ "inject": "true" })));
}
