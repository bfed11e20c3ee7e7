//! Tests that each fault shows the symptoms of the real one.

mod admission;
mod pods;
mod swap;

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use k8s_openapi::api::core::v1::ConfigMap;
use kube::api::{ListParams, PostParams};
use runtime::port::{Command, ShellError};
use serde_json::json;

use crate::cluster::Cluster;
use crate::command::tests::{INSTALL, MAKECACHE, UPDATE, on_cluster};
use crate::node::keyring::{self, KEYRING};
use crate::object;
use crate::shape::{PackageManager, Shape};
use crate::world::{Fault, FaultKind, Repository, lock};

const APPLY: &str = "kubeadm upgrade apply v1.34.4 --yes";

#[test]
fn a_fault_is_read_in_any_case() {
    let fault = Fault { kind: FaultKind::Budget, node: "w1".to_string() };
    assert_eq!(Fault::parse("F26@w1"), Ok(fault.clone()));
    assert_eq!(Fault::parse("f26@w1"), Ok(fault.clone()));
    assert_eq!(fault.to_string(), "F26@w1");
    assert!(Fault::parse("F26").unwrap_err().contains("expected a value like `F26@w1`"));
}

#[test]
fn some_faults_need_a_cluster() {
    let check = |code: &str| Fault::parse(&format!("{code}@db1")).unwrap().check_host();
    assert_eq!(check("F56"), Ok(()));
    let why = "F26 needs a cluster; hosts without one support F02, F14, F39, F40, F41, F56";
    assert_eq!(check("F26"), Err(why.to_string()));
}

#[test]
fn an_unknown_fault_lists_all_faults() {
    let error = Fault::parse("F99@w1").unwrap_err();
    for kind in FaultKind::all() {
        assert!(error.contains(&format!("\n  {}  {}", kind.code(), kind.meaning())), "{error}");
    }
    assert!(FaultKind::all().is_sorted_by(|one, next| one.code() < next.code()));
}

#[test]
fn all_faults_can_be_set_together() {
    let faults = FaultKind::all()
        .map(FaultKind::code)
        .flat_map(|code| ["cp1", "w1"].map(|node| format!("{code}@{node}")));
    let faults: Vec<String> = faults.collect();
    on_cluster(&faults.iter().map(String::as_str).collect::<Vec<_>>(), |s| async move {
        tokio::time::sleep(Duration::from_secs(600)).await;
        assert_eq!(s.node("w1", |n| n.faults.len()), FaultKind::all().count());
    });
}

#[test]
fn f01_the_packages_are_held_again_once() {
    on_cluster(&["F01@w1"], |s| async move {
        s.switch("w1", 34).await;
        let install = format!("{INSTALL} kubeadm=1.34.4-1.1");
        s.succeeds("w1", "apt-mark unhold kubeadm").await;
        s.fails("w1", &install, 100, "E: Held packages were changed").await;
        s.succeeds("w1", "apt-mark unhold kubeadm").await;
        s.succeeds("w1", &install).await;
    });
}

#[test]
fn f02_an_installation_must_wait_for_the_lock() {
    on_cluster(&["F02@w1"], |s| async move {
        s.run("w1", UPDATE).await.unwrap();
        tokio::time::sleep(Duration::from_secs(20)).await;
        s.switch("w1", 34).await;
        let install = "apt-get install -y --allow-change-held-packages kubeadm=1.34.4-1.1";
        let said = "E: Could not get lock /var/lib/dpkg/lock-frontend. It is held by process 4242 (unattended-upgr)\n";
        s.fails("w1", install, 100, said).await;
        s.fails("w1", install, 100, "Could not get lock /var/lib/dpkg/lock-frontend").await;
        let began = s.now();
        let said =
            s.succeeds("w1", &format!("{INSTALL} --allow-change-held-packages kubeadm=1.34.4-1.1")).await;
        assert!(said.starts_with("Waiting for cache lock: Could not get lock"), "{said}");
        assert!((39..50).contains(&(s.now() - began).as_secs()));
    });
}

#[test]
fn f02_a_tool_that_cannot_wait_names_the_process_with_the_lock() {
    on_cluster(&["F02@w1"], |s| async move {
        let lists =
            "E: Could not get lock /var/lib/apt/lists/lock. It is held by process 4242 (unattended-upgr)\n";
        s.fails("w1", UPDATE, 100, lists).await;
        tokio::time::sleep(Duration::from_secs(20)).await;
        s.succeeds("w1", UPDATE).await;
        let dpkg =
            "dpkg: error: dpkg frontend lock was locked by /usr/bin/python3.13 process with pid 4242\n";
        for line in ["apt-mark unhold kubeadm", "apt-mark hold kubeadm"] {
            s.fails("w1", line, 100, dpkg).await;
        }
        s.fails("w1", "dpkg --configure -a", 2, dpkg).await;
        assert_eq!(s.succeeds("w1", "cat /proc/4242/comm").await, "unattended-upgr\n");
        assert_eq!(s.succeeds("w1", "apt-mark showhold kubeadm").await, "kubeadm\n");
        tokio::time::sleep(Duration::from_secs(40)).await;
        s.succeeds("w1", "apt-mark unhold kubeadm").await;
    });
}

#[test]
fn f02_dnf_waits_by_itself() {
    on_cluster(&["F02@d1"], |s| async move {
        s.switch("d1", 34).await;
        let said = s.succeeds("d1", "dnf -y install 'kubeadm-1.34.4-*' --disableexcludes=kubernetes").await;
        assert!(said.starts_with("Waiting for process with pid 4242 to finish.\n"), "{said}");
    });
}

#[test]
fn f03_the_mirror_has_the_old_minor_version_only() {
    on_cluster(&["F03@w1", "F03@d1"], |s| async move {
        s.succeeds("w1", UPDATE).await;
        let (path, text) = Repository::file(PackageManager::Apt, 34);
        s.on("w1").write(path, text.as_bytes(), 0o644).await.unwrap();
        let output = s.run("w1", UPDATE).await.unwrap();
        assert_eq!(output.code, 100);
        assert!(output.stdout.contains("404  Not Found"), "{output:?}");
        let (path, text) = Repository::file(PackageManager::Dnf, 34);
        s.on("d1").write(path, text.as_bytes(), 0o644).await.unwrap();
        s.fails("d1", &MAKECACHE.replace(" -q", ""), 1, "Status code: 404").await;
        s.switch("cp1", 34).await;
    });
}

#[test]
fn f04_the_mirror_refuses_all_requests() {
    on_cluster(&["F04@w1", "F04@d1"], |s| async move {
        for _ in 0..2 {
            s.fails("w1", UPDATE, 100, "403  Forbidden").await;
            s.fails("d1", &MAKECACHE.replace(" -q", ""), 1, "Status code: 403").await;
            tokio::time::sleep(Duration::from_secs(3600)).await;
        }
    });
}

#[test]
fn f05_the_kubelet_is_newer_than_the_cluster() {
    on_cluster(&["F05@w1", "F05@w1"], |s| async move {
        assert_eq!(s.succeeds("w1", "kubelet --version").await, "Kubernetes v1.34.13\n");
        assert_eq!(s.succeeds("w1", "kubeadm version -o short").await, "v1.33.13\n");
        s.world(|w| {
            let node = w.store.get("nodes", "", "w1").unwrap();
            assert_eq!(node["status"]["nodeInfo"]["kubeletVersion"], "v1.34.13");
        });
    });
}

#[test]
fn f06_the_old_kubeadm_stays_first_on_the_path() {
    on_cluster(&["F06@w1"], |s| async move {
        s.new_kubeadm("w1").await;
        assert_eq!(s.node("w1", |n| n.packages.version("kubeadm").unwrap().to_string()), "1.34.4");
        assert_eq!(s.succeeds("w1", "kubeadm version -o short").await, "v1.33.13\n");
    });
}

#[test]
fn f07_one_control_plane_has_the_previous_minor_version() {
    on_cluster(&["F07@cp2", "F07@w1"], |s| async move {
        for (node, version) in [("cp1", "v1.33.13"), ("cp2", "v1.32.13"), ("w1", "v1.32.13")] {
            assert_eq!(s.succeeds(node, "kubelet --version").await, format!("Kubernetes {version}\n"));
        }
        s.world(|w| {
            for (node, version) in [("cp1", "v1.33.13"), ("cp2", "v1.32.13")] {
                let pod = w.store.get("pods", "kube-system", &format!("kube-apiserver-{node}")).unwrap();
                let image = pod["spec"]["containers"][0]["image"].as_str().unwrap();
                assert!(image.ends_with(version) && w.component_up(node, "kube-apiserver"), "{image}");
            }
        });
        s.new_kubeadm("cp2").await;
        // kubeadm asks the first API server only, so it does not notice what it skips.
        s.succeeds("cp2", APPLY).await;
    });
    on_cluster(&["F07@cp1"], |s| async move {
        s.new_kubeadm("cp1").await;
        s.fails("cp1", APPLY, 1, "kubeadm can upgrade only 1 minor version at a time").await;
    });
}

#[test]
fn f08_the_test_job_does_not_finish_once() {
    on_cluster(&["F08@cp1"], |s| async move {
        s.new_kubeadm("cp1").await;
        s.fails("cp1", APPLY, 1, "[ERROR CreateJob]: Job \"upgrade-health-check-").await;
        s.succeeds("cp1", APPLY).await;
    });
}

#[test]
fn f09_kubeadm_cannot_migrate_a_plugin() {
    on_cluster(&["F09@cp1"], |s| async move {
        s.new_kubeadm("cp1").await;
        let said = "[Plugin \"kubernetai\" is unsupported by this migration tool in 1.12.0.]";
        s.fails("cp1", APPLY, 1, said).await;
        s.succeeds("cp1", &format!("{APPLY} --ignore-preflight-errors=CoreDNSUnsupportedPlugins")).await;
    });
}

#[test]
fn f10_two_tries_fail_in_preflight_and_the_third_works() {
    on_cluster(&["F10@cp1"], |s| async move {
        s.configure();
        s.new_kubeadm("cp1").await;
        for _ in 0..2 {
            s.fails("cp1", "kubeadm upgrade apply v1.34.4 --yes", 1, "[ERROR ImagePull]").await;
            assert!(s.world(|w| w.etcd.members["cp1"].version == "3.5.24"));
        }
        s.succeeds("cp1", "kubeadm upgrade apply v1.34.4 --yes").await;
    });
}

#[test]
fn f11_kubeadm_gives_up_after_five_minutes_and_restores_the_apiserver() {
    on_cluster(&["F11@cp1"], |s| async move {
        s.configure();
        s.new_kubeadm("cp1").await;
        let began = s.now();
        let said = "couldn't upgrade control plane. kubeadm has tried to recover everything into the earlier state. Errors faced: static Pod hash for component kube-apiserver on Node cp1 did not change after 5m0s";
        s.fails("cp1", "kubeadm upgrade apply v1.34.4 --yes", 1, said).await;
        assert!(said.contains("did not change after 5m0s") && (s.now() - began).as_secs() > 300);
        let manifest = s.node("cp1", |n| n.files.text("/etc/kubernetes/manifests/kube-apiserver.yaml"));
        assert!(manifest.unwrap().contains("kube-apiserver:v1.33.13"));
        s.succeeds("cp1", "kubeadm upgrade apply v1.34.4 --yes").await;
    });
}

#[test]
fn f12_the_manifest_directory_has_a_copy() {
    on_cluster(&["F12@cp1"], |s| async move {
        let listed = "ls -A /etc/kubernetes/manifests";
        assert!(s.succeeds("cp1", listed).await.contains("kube-apiserver.yaml.bak\n"));
        assert!(!s.succeeds("cp2", listed).await.contains("bak"));
    });
}

#[test]
fn f14_df_reports_a_full_disk_on_this_node_only() {
    on_cluster(&["F14@w1"], |s| async move {
        assert!(s.succeeds("w1", "df -PB1 /var/lib/kubelet").await.contains(" 3000000000 "));
        assert!(s.succeeds("cp1", "df -PB1 /var/lib/kubelet").await.contains(" 80000000000 "));
    });
}

#[test]
fn f15_kubeadm_waits_for_the_slow_member() {
    on_cluster(&["F15@cp1"], |s| async move {
        s.new_kubeadm("cp1").await;
        let said = s.succeeds("cp1", APPLY).await;
        assert!(said.contains("[util/etcd] Waiting 15s until next retry"), "{said}");
        assert!(s.world(|w| w.etcd.is_up("cp1")));
    });
}

#[test]
fn f16_quorum_is_lost_while_etcd_restarts_and_kubeadm_fails() {
    on_cluster(&["F16@cp1"], |s| async move {
        s.configure();
        s.new_kubeadm("cp1").await;
        let upgrade = "systemd-run --unit=kup-a -p StandardError=file:/run/kup/a.err -q -- kubeadm upgrade apply v1.34.4 --yes";
        s.succeeds("cp1", upgrade).await;
        let mut lost = 0;
        while s.node("cp1", |n| n.units["kup-a"].state == crate::world::UnitState::Running) {
            tokio::time::sleep(Duration::from_secs(1)).await;
            lost += u32::from(s.world(|w| !w.etcd.quorum()));
        }
        assert!(lost > 4, "without a quorum for {lost} s");
        let said = s.succeeds("cp1", "cat /run/kup/a.err").await;
        assert!(said.contains("fatal error rolling back local etcd cluster manifest"), "{said}");
        assert!(said.contains("timeout waiting for etcd cluster to be available"), "{said}");
        let away = s.run("cp3", "true").await.unwrap_err();
        assert!(away.to_string().contains("Connection timed out"), "{away}");
        let said = "[ERROR ControlPlaneNodesReady]: there are NotReady control-planes in the cluster: [cp3]";
        s.fails("cp1", "kubeadm upgrade apply v1.34.4 --yes", 1, said).await;
    });
}

#[test]
fn f17_etcd_refuses_writes_until_its_alarm_is_disarmed() {
    on_cluster(&["F17@cp1"], |s| async move {
        let maps: kube::Api<ConfigMap> = kube::Api::default_namespaced(s.cluster.client());
        let map: ConfigMap = serde_json::from_value(json!({"metadata": {"name": "new"}})).unwrap();
        let refused = maps.create(&PostParams::default(), &map).await.unwrap_err();
        assert!(refused.to_string().contains("etcdserver: mvcc: database space exceeded"), "{refused}");
        let id = s.succeeds("cp1", "crictl ps --name ^etcd$ -q").await;
        let etcdctl = format!("crictl exec {} etcdctl", id.trim());
        let alarm = s.succeeds("cp1", &format!("{etcdctl} alarm list -w json")).await;
        assert!(alarm.contains("\"alarm\":1"), "{alarm}");
        s.succeeds("cp1", &format!("{etcdctl} alarm disarm")).await;
        maps.create(&PostParams::default(), &map).await.unwrap();
    });
}

#[test]
fn f18_the_member_does_not_vote() {
    on_cluster(&["F18@cp1"], |s| async move {
        s.world(|w| {
            let members = w.etcd.member_list().stdout;
            assert_eq!(members.matches("\"isLearner\":true").count(), 1, "{members}");
            assert_ne!(w.etcd.leader(), Some("cp1"));
            w.etcd.set_running("cp2", false);
            assert!(!w.etcd.quorum());
        });
    });
}

#[test]
fn f18_a_node_of_k3s_shows_that_its_member_does_not_vote() {
    crate::runtime().block_on(async {
        let shape = Shape::parse("3+0@v1.33.4+k3s1").unwrap();
        let cluster = Cluster::start(shape, 7, vec![Fault::parse("F18@cp2").unwrap()]);
        let world = lock(&cluster.world);
        let votes = |name| object::condition(world.store.get("nodes", "", name).unwrap(), "EtcdIsVoter");
        assert_eq!(["cp1", "cp2", "cp3"].map(votes), [true, false, true]);
    });
}

#[test]
fn f19_the_new_etcd_exits_and_kubeadm_restores_the_old_one() {
    on_cluster(&["F19@cp1"], |s| async move {
        s.new_kubeadm("cp1").await;
        let said = "fatal error upgrading local etcd cluster, rolled the state back to pre-upgrade state";
        s.fails("cp1", APPLY, 1, said).await;
        s.world(|w| assert!(w.etcd.is_up("cp1") && w.etcd.members["cp1"].version == "3.5.24"));
        let search = "sh -c CODE kup-etcd-log";
        assert!(s.succeeds("cp1", search).await.contains("custom content in v2store"));
        s.fails("cp2", search, 1, "").await;
    });
}

#[test]
fn f20_requests_to_one_apiserver_hang() {
    on_cluster(&["F20@cp1"], |s| async move {
        s.world(|w| w.etcd.set_running("cp1", false));
        let maps: kube::Api<ConfigMap> = kube::Api::default_namespaced(s.cluster.client());
        let mut refused = Vec::new();
        // The requests go to the three apiservers in turn.
        for _ in 0..3 {
            let began = s.now();
            if let Err(kube::Error::Api(status)) = maps.list(&ListParams::default()).await {
                refused.push((status.code, (s.now() - began).as_secs()));
            }
        }
        assert_eq!(refused, [(504, 60)]);
    });
}

#[test]
fn f23_the_new_kubelet_restarts_until_the_old_one_is_installed() {
    on_cluster(&["F23@w1"], |s| async move {
        s.switch("w1", 34).await;
        s.succeeds("w1", &format!("{INSTALL} --allow-change-held-packages kubelet=1.34.4-1.1")).await;
        s.succeeds("w1", "systemctl restart kubelet").await;
        tokio::time::sleep(Duration::from_secs(25)).await;
        let output = s.run("w1", "systemctl is-active kubelet").await.unwrap();
        assert_eq!((output.code, output.stdout.as_str()), (3, "activating\n"));
        let state =
            s.succeeds("w1", "systemctl show kubelet -p ActiveState,SubState,NRestarts,ExecMainStatus").await;
        assert_eq!(state, "NRestarts=2\nExecMainStatus=1\nActiveState=activating\nSubState=auto-restart\n");
        let journal = s.succeeds("w1", "journalctl -u kubelet -n 40 --no-pager -o cat").await;
        assert!(journal.contains("unknown flag"), "{journal}");
        s.switch("w1", 33).await;
        s.succeeds("w1", &format!("{INSTALL} --allow-downgrades kubelet=1.33.13-1.1")).await;
        s.succeeds("w1", "systemctl restart kubelet").await;
        tokio::time::sleep(Duration::from_secs(2)).await;
        assert_eq!(s.succeeds("w1", "systemctl is-active kubelet").await, "active\n");
    });
}

#[test]
fn f24_the_unit_still_runs_the_old_copy() {
    on_cluster(&["F24@w1"], |s| async move {
        s.switch("w1", 34).await;
        s.succeeds("w1", &format!("{INSTALL} --allow-change-held-packages kubelet=1.34.4-1.1")).await;
        s.succeeds("w1", "systemctl restart kubelet").await;
        tokio::time::sleep(Duration::from_secs(5)).await;
        assert_eq!(s.node("w1", |n| n.kubelet_running.clone()), "v1.33.13");
        let unit = s.succeeds("w1", "systemctl show kubelet -p ExecStart").await;
        assert!(unit.starts_with("ExecStart={ path=/opt/bin/kubelet ;"), "{unit}");
        assert_eq!(s.succeeds("w1", "/opt/bin/kubelet --version").await, "Kubernetes v1.33.13\n");
        assert_eq!(s.succeeds("w1", "kubelet --version").await, "Kubernetes v1.34.4\n");
    });
}

#[test]
fn f26_a_pod_on_the_node_has_a_budget_that_allows_no_disruption() {
    on_cluster(&["F26@w1"], |s| async move {
        s.world(|w| {
            let pod = w.store.get("pods", "default", "stubborn-w1-0").unwrap();
            let budget = w.store.get("poddisruptionbudgets", "default", "stubborn-w1").unwrap();
            assert_eq!(pod["spec"]["nodeName"], "w1");
            assert_eq!(pod["metadata"]["labels"], budget["spec"]["selector"]["matchLabels"]);
            assert_eq!(budget["status"]["disruptionsAllowed"], 0);
        });
    });
}

#[test]
fn f26_its_eviction_is_always_refused() {
    on_cluster(&["F26@w1"], |s| async move {
        let pods: kube::Api<k8s_openapi::api::core::v1::Pod> =
            kube::Api::default_namespaced(s.cluster.client());
        for _ in 0..3 {
            let refused = pods.evict("stubborn-w1-0", &kube::api::EvictParams::default()).await.unwrap_err();
            let kube::Error::Api(status) = refused else { panic!("{refused}") };
            assert_eq!(
                (status.code, status.message.as_str()),
                (429, "Cannot evict pod as it would violate the pod's disruption budget.")
            );
            tokio::time::sleep(Duration::from_secs(60)).await;
        }
        assert!(s.world(|w| w.store.get("pods", "default", "stubborn-w1-0").is_some()));
    });
}

#[test]
fn f32_the_webhook_has_no_endpoints() {
    on_cluster(&["F32@w1"], |s| async move {
        s.world(|w| {
            let hook = w.store.get("validatingwebhookconfigurations", "", "policy-w1").unwrap();
            assert_eq!(hook["webhooks"][0]["failurePolicy"], "Fail");
            assert!(w.store.list("endpointslices").all(|slice| slice["metadata"]["name"] == "kubernetes"));
        });
    });
}

#[test]
fn f33_only_this_apiserver_reports_the_removed_api() {
    on_cluster(&["F33@cp2"], |s| async move {
        let ask = "kubectl --kubeconfig=/etc/kubernetes/admin.conf get --raw=/metrics";
        let said = s.succeeds("cp2", ask).await;
        assert!(
            said.contains("apiserver_requested_deprecated_apis") && said.contains("removed_release=\"1.34\""),
            "{said}"
        );
        assert!(!s.succeeds("cp1", ask).await.contains("apiserver_requested_deprecated_apis"));
    });
}

#[test]
fn f36_the_admin_conf_has_no_rights() {
    on_cluster(&["F36@cp1"], |s| async move {
        s.new_kubeadm("cp1").await;
        let said = "configmaps \"kubeadm-config\" is forbidden: User \"kubernetes-admin\"";
        s.fails("cp1", APPLY, 1, said).await;
        s.succeeds("cp2", "kubeadm upgrade node").await;
    });
}

#[test]
fn f37_two_tries_are_forbidden_and_the_third_works() {
    on_cluster(&["F37@w1"], |s| async move {
        s.configure();
        for _ in 0..2 {
            s.fails("w1", "kubeadm upgrade node", 1, "configmaps \"kubelet-config\" is forbidden").await;
        }
        s.succeeds("w1", "kubeadm upgrade node").await;
    });
}

#[test]
fn f38_clients_and_kubeadm_fail_until_the_certificates_are_renewed() {
    on_cluster(&["F38@cp1"], |s| async move {
        let maps: kube::Api<ConfigMap> = kube::Api::default_namespaced(s.cluster.client());
        let errors = async || {
            let mut errors = Vec::new();
            // The requests go to the three apiservers in turn.
            for _ in 0..3 {
                errors.extend(maps.list(&ListParams::default()).await.err().map(|error| error.to_string()));
            }
            errors
        };
        s.succeeds("cp1", "kubeadm upgrade node").await;
        assert!(errors().await.is_empty());
        tokio::time::sleep(Duration::from_secs(3600)).await;
        s.fails("cp1", "kubeadm upgrade node", 1, "x509: certificate has expired").await;
        let refused = errors().await;
        assert!(refused.len() == 1 && refused[0].contains("certificate expired"), "{refused:?}");
        s.succeeds("cp1", "kubeadm certs renew all").await;
        assert!(errors().await.is_empty());
        s.succeeds("cp1", "kubeadm upgrade node").await;
    });
}

#[test]
fn f39_the_clock_of_the_node_is_slow() {
    on_cluster(&["F39@w1"], |s| async move {
        let time = |said: String| said.trim().parse::<f64>().unwrap();
        let late = time(s.succeeds("w1", "date +%s.%N").await);
        let right = time(s.succeeds("cp1", "date +%s.%N").await);
        assert!((299.0..301.0).contains(&(right - late)), "{late} {right}");
    });
}

#[test]
fn f40_the_connection_breaks_and_the_command_continues() {
    on_cluster(&["F40@w1"], |s| async move {
        s.succeeds("w1", "mkdir -p /run/kup").await;
        let install =
            format!("{INSTALL} --allow-downgrades --allow-change-held-packages kubeadm=1.33.12-1.1");
        let lost = s.run("w1", &install).await.unwrap_err();
        assert!(matches!(&lost, ShellError::Lost { host, .. } if host == "w1"), "{lost}");
        assert_eq!(s.succeeds("w1", "kubeadm version -o short").await, "v1.33.13\n");
        // The second command waits for the lock of the first one. Then it finds that the work is already done.
        let said = s.succeeds("w1", &install).await;
        assert!(
            said.contains("held by process 5151 (apt-get)") && said.contains("already the newest version"),
            "{said}"
        );
        tokio::time::sleep(Duration::from_secs(10)).await;
        assert_eq!(s.succeeds("w1", "kubeadm version -o short").await, "v1.33.12\n");
    });
}

#[test]
fn f41_the_reboot_removes_the_unit_and_the_step_can_be_repeated() {
    on_cluster(&["F41@w1"], |s| async move {
        s.configure();
        let boot = s.succeeds("w1", "cat /proc/sys/kernel/random/boot_id").await;
        s.succeeds("w1", "systemd-run --unit=kup-a -p RemainAfterExit=yes -q -- kubeadm upgrade node").await;
        tokio::time::sleep(Duration::from_secs(2)).await;
        let away = s.run("w1", "true").await.unwrap_err();
        assert!(matches!(away, ShellError::Unreachable { .. }), "{away}");
        assert_ne!(s.succeeds("w1", "cat /proc/sys/kernel/random/boot_id").await, boot);
        let state = s.succeeds("w1", "systemctl show kup-a.service -p LoadState,ActiveState").await;
        assert_eq!(state, "LoadState=not-found\nActiveState=inactive\n");
        s.succeeds("w1", "kubeadm upgrade node").await;
    });
}

#[test]
fn f41_a_rebooted_control_plane_starts_its_static_pods() {
    on_cluster(&["F41@cp1"], |s| async move {
        s.configure();
        s.new_kubeadm("cp1").await;
        let lost = s.run("cp1", "kubeadm upgrade apply v1.34.4 --yes").await.unwrap_err();
        assert!(matches!(lost, ShellError::Lost { .. }), "{lost}");
        assert!(s.world(|w| !w.etcd.is_up("cp1") && w.etcd.quorum()));
        tokio::time::sleep(Duration::from_secs(21)).await;
        s.world(|w| {
            assert!(w.component_up("cp1", "kube-apiserver") && w.etcd.is_up("cp1"));
            // The manifest of etcd had been replaced before the reboot.
            assert_eq!(w.etcd.members["cp1"].version, "3.6.5");
        });
        s.succeeds("cp1", "kubeadm upgrade apply v1.34.4 --yes").await;
    });
}

#[test]
fn f42_the_command_continues_after_the_crash_of_kup() {
    on_cluster(&["F42@w1"], |s| async move {
        let crashes = Arc::new(AtomicUsize::new(0));
        let count = crashes.clone();
        s.cluster.on_crash(move || {
            count.fetch_add(1, Ordering::Relaxed);
        });
        let mut made = 0;
        for number in 0..100 {
            let shell = s.on("w1");
            let command = Command::change(["mkdir".to_string(), format!("/srv/{number}")]);
            // The caller of the command that crashes kup never gets an answer.
            let ended = tokio::time::timeout(Duration::from_secs(60), shell.run(&command)).await;
            made += usize::from(ended.is_ok());
        }
        assert_eq!((made, crashes.load(Ordering::Relaxed)), (99, 1));
        assert!(s.node("w1", |n| (0..100).all(|number| n.files.exists(&format!("/srv/{number}")))));
    });
}

#[test]
fn f43_the_certificate_request_is_not_approved() {
    on_cluster(&["F43@w1"], |s| async move {
        s.world(|w| {
            let request = w.store.get("certificatesigningrequests", "", "csr-w1").unwrap();
            assert!(request["status"]["conditions"].is_null());
        });
    });
}

#[test]
fn f45_etcd_keeps_its_version() {
    on_cluster(&["F45@cp1"], |s| async move {
        s.new_kubeadm("cp1").await;
        s.succeeds("cp1", APPLY).await;
        s.world(|w| assert_eq!(w.etcd.members["cp1"].version, "3.5.24"));
    });
}

#[test]
fn f46_the_api_does_not_show_the_apiserver_for_two_minutes() {
    on_cluster(&["F46@cp1"], |s| async move {
        let is_shown = || s.world(|w| w.store.get("pods", "kube-system", "kube-apiserver-cp1").is_some());
        assert!(is_shown());
        s.succeeds("cp1", "systemctl restart kubelet").await;
        for _ in 0..2 {
            tokio::time::sleep(Duration::from_secs(55)).await;
            assert!(!is_shown() && s.world(|w| w.component_up("cp1", "kube-apiserver")));
        }
        tokio::time::sleep(Duration::from_secs(20)).await;
        assert!(is_shown());
    });
}

#[test]
fn f50_the_machine_is_not_that_of_the_node() {
    on_cluster(&["F50@w1"], |s| async move {
        for (name, is_same) in [("w1", false), ("d1", true)] {
            let machine = s.succeeds(name, "cat /etc/machine-id").await;
            let node = s.world(|w| w.store.get("nodes", "", name).cloned()).unwrap();
            assert_eq!(node["status"]["nodeInfo"]["machineID"] == machine.trim(), is_same);
        }
    });
}

#[test]
fn f54_the_manifest_has_the_feature_gate() {
    on_cluster(&["F54@cp1"], |s| async move {
        let shown = "cat /etc/kubernetes/manifests/kube-apiserver.yaml";
        assert!(s.succeeds("cp1", shown).await.contains("- --feature-gates=DevicePluginCDIDevices=true\n"));
        assert!(!s.succeeds("cp2", shown).await.contains("feature-gates"));
    });
}

#[test]
fn f55_the_old_addon_exists() {
    on_cluster(&["F55@w1"], |s| async move {
        s.world(|w| assert!(w.store.get("deployments", "default", "cert-manager").is_some()));
    });
}

#[test]
fn f56_the_host_is_lost_and_its_node_object_stays() {
    on_cluster(&["F56@w1"], |s| async move {
        let lost = s.run("w1", "mkdir -p /run/kup").await.unwrap_err();
        assert!(matches!(lost, ShellError::Lost { .. }), "{lost}");
        let away = s.run("w1", "true").await.unwrap_err();
        assert!(matches!(away, ShellError::Unreachable { .. }), "{away}");
        assert!(s.world(|w| w.store.get("nodes", "", "w1").is_some()));
    });
}

#[test]
fn f57_the_host_and_its_node_object_are_gone() {
    on_cluster(&["F57@w1"], |s| async move {
        let lost = s.run("w1", "mkdir -p /run/kup").await.unwrap_err();
        assert!(matches!(lost, ShellError::Lost { .. }), "{lost}");
        let away = s.run("w1", "true").await.unwrap_err();
        assert!(matches!(away, ShellError::Unreachable { .. }), "{away}");
        assert!(s.world(|w| w.store.get("nodes", "", "w1").is_none()));
    });
}

#[test]
fn f58_apt_fails_until_it_has_the_new_key() {
    on_cluster(&["F58@w1"], |s| async move {
        s.succeeds("cp1", UPDATE).await;
        s.fails("w1", UPDATE, 100, "EXPKEYSIG").await;
        let helper = "/usr/lib/apt/apt-helper download-file http://pkgs.k8s.io/core:/stable:/v1.34/deb/Release.key /tmp/k";
        s.succeeds("w1", helper).await;
        let key = s.on("w1").read("/tmp/k").await.unwrap().unwrap();
        assert!(key.starts_with(b"-----BEGIN PGP PUBLIC KEY BLOCK-----"));
        s.on("w1").write(KEYRING, b"", 0o644).await.unwrap();
        s.fails("w1", UPDATE, 100, "NO_PUBKEY").await;
        s.on("w1").write(KEYRING, &keyring::current_key(), 0o644).await.unwrap();
        s.succeeds("w1", UPDATE).await;
    });
}

#[test]
fn f59_only_newer_images_are_missing_and_only_here() {
    on_cluster(&["F59@w1"], |s| async move {
        let pull = "crictl pull registry.k8s.io/kube-proxy:v1.34.4";
        s.fails("w1", pull, 1, "kube-proxy:v1.34.4: not found").await;
        s.succeeds("w1", "crictl pull registry.k8s.io/kube-proxy:v1.33.13").await;
        s.succeeds("cp1", pull).await;
        assert!(s.succeeds("cp1", "crictl images -o json").await.contains("kube-proxy:v1.34.4"));
        s.fails("cp1", "crictl pull registry.k8s.io/kube-proxy:v1.34.99", 1, ": not found").await;
    });
}

#[test]
fn f60_a_downloaded_package_needs_no_mirror() {
    on_cluster(&["F60@w1"], |s| async move {
        for node in ["cp1", "w1"] {
            s.switch(node, 34).await;
        }
        let began = s.now();
        let install = format!("{INSTALL} --allow-change-held-packages kubeadm=1.34.4-1.1");
        s.succeeds("cp1", &install).await;
        assert!((s.now() - began).as_secs() < 60);
        s.succeeds("w1", &format!("{install} --download-only")).await;
        assert!((s.now() - began).as_secs() > 3600);
        assert_eq!(s.succeeds("w1", "kubeadm version -o short").await, "v1.33.13\n");
        let began = s.now();
        s.succeeds("w1", &install).await;
        assert!((s.now() - began).as_secs() < 60);
    });
}

#[test]
fn f61_the_mirror_responds_again_after_two_minutes() {
    on_cluster(&["F61@w1", "F61@d1"], |s| async move {
        s.fails("w1", UPDATE, 100, "503  Service Unavailable").await;
        s.fails("d1", &MAKECACHE.replace(" -q", ""), 1, "Status code: 503").await;
        tokio::time::sleep(Duration::from_secs(120)).await;
        s.succeeds("w1", UPDATE).await;
        s.succeeds("d1", MAKECACHE).await;
    });
}

#[test]
fn f62_kubeadm_writes_the_flag_again_only_with_the_patches() {
    on_cluster(&["F62@cp1"], |s| async move {
        s.configure();
        s.new_kubeadm("cp1").await;
        let shown = "cat /etc/kubernetes/manifests/kube-apiserver.yaml";
        let flag = "- --encryption-provider-config=/etc/kubernetes/encryption.yaml\n";
        assert!(s.succeeds("cp1", shown).await.contains(flag));
        let apply = "kubeadm upgrade apply v1.34.4 --yes";
        s.fails(
            "cp1",
            &format!("{apply} --patches=/nope"),
            1,
            "could not list patch files for path \"/nope\"",
        )
        .await;
        s.succeeds("cp1", &format!("{apply} --patches /etc/kubernetes/patches")).await;
        let text = s.succeeds("cp1", shown).await;
        assert!(text.contains(flag) && text.contains("kube-apiserver:v1.34.4"), "{text}");
        s.succeeds("cp1", apply).await;
        assert!(!s.succeeds("cp1", shown).await.contains("encryption"));
    });
}

#[test]
fn f65_the_node_has_no_crictl() {
    on_cluster(&["F65@cp1"], |s| async move {
        s.fails("cp1", "crictl ps", 127, "crictl: not found").await;
        s.succeeds("cp2", "crictl ps --name ^etcd$ -q").await;
    });
}

#[test]
fn f66_the_old_name_of_the_node_is_not_ready() {
    on_cluster(&["F66@w1"], |s| async move {
        tokio::time::sleep(Duration::from_secs(60)).await;
        s.world(|w| {
            let ready = |name: &str| crate::object::pod::ready(w.store.get("nodes", "", name).unwrap());
            assert!(ready("w1") && !ready("old-w1"));
            let started = w.store.pods_on("old-w1").filter(|pod| crate::object::pod::ready(pod)).count();
            assert_eq!(started, 0, "no kubelet starts its pods");
        });
    });
}
