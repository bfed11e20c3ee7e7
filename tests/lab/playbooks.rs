//! Runs the other playbooks on a real cluster, one after the other in the same lab.

use std::fs;
use std::path::PathBuf;

use crate::support::Lab;

/// Upgrades only the control planes. The workers are upgraded later by another playbook.
const PLANES: &str = r#"use std/preflight, std/etcd, std/kubeadm
playbook "The control planes alone"
param target: version
stage preflight { check upgrade to=target }
stage backup { etcd snapshot into=snapshots }
stage control_plane { upgrade control planes to=target }
"#;

/// A changed setting of the kubelets, and a new flag of the scheduler.
const SETTINGS: &str = "apiVersion: kubelet.config.k8s.io/v1beta1
kind: KubeletConfiguration
maxPods: 100
---
apiVersion: kubeadm.k8s.io/v1beta4
kind: ClusterConfiguration
scheduler:
  extraArgs:
    - name: v
      value: \"3\"
";

/// An object of an API that v1.34 serves by default, and v1.33 does not.
const CLASS: &str =
    "{ apiVersion: resource.k8s.io/v1, kind: DeviceClass, metadata: { name: gpu }, spec: {} }";

/// Runs playbooks in the lab.
struct Runner {
    lab: Lab,
}

impl Runner {
    /// Runs a command of kup, prints its output and checks its exit code.
    fn run(&self, line: &str, code: i32) {
        let here = self.lab.folder.path().display().to_string();
        let words: Vec<String> = line.split_whitespace().map(|word| word.replace("HERE", &here)).collect();
        let words: Vec<&str> = words.iter().map(String::as_str).collect();
        eprintln!("$ kup {line}");
        let ran = self.lab.kup(&words).output().expect("kup starts");
        eprintln!("{}{}", String::from_utf8_lossy(&ran.stdout), String::from_utf8_lossy(&ran.stderr));
        assert_eq!(ran.status.code(), Some(code), "kup {line}");
    }

    /// Returns the only file with this extension in a directory.
    fn file(&self, folder: &str, ending: &str) -> PathBuf {
        let all = fs::read_dir(self.lab.folder.path().join(folder)).expect("a folder");
        let mut found = all.map(|entry| entry.expect("an entry").path());
        found.find(|path| path.extension().is_some_and(|e| e == ending)).expect("a file")
    }
}

#[test]
#[ignore = "takes an hour"]
fn the_other_playbooks_succeed_on_a_real_cluster() {
    let runner = Runner { lab: Lab::up("cp1 cp2 cp3", "w1 w2") };
    fs::write(runner.lab.folder.path().join("planes.kup"), PLANES).expect("a playbook");

    runner.run("run std/preflight --yes --set target=v1.34.4", 0);
    runner.run("run std/etcd-backup --yes --set into=HERE/snapshots", 0);

    runner.lab.kubectl(&["create", "configmap", "after-the-snapshot"]);
    let db = runner.file("snapshots", "db").display().to_string();
    let db = db.replace(&runner.lab.folder.path().display().to_string(), "HERE");
    runner.run(&format!("run std/etcd-restore --yes --set from={db}"), 3);
    runner.run(&format!("approve {}", runner.lab.last_run()), 0);
    let found =
        runner.lab.kubectl(&["get", "configmap", "after-the-snapshot", "--ignore-not-found", "-o", "name"]);
    assert_eq!(found, "", "the ConfigMap is newer than the snapshot");

    runner.run("run std/etcd-move-leader --yes --set off=cp1", 0);
    runner.run("run std/etcd-defrag --yes --set waste=1%", 0);

    fs::write(runner.lab.folder.path().join("kubeadm.yaml"), SETTINGS).expect("a configuration");
    runner.run("run std/kubeadm-config --yes --set from=HERE/kubeadm.yaml", 0);
    let pods = runner.lab.kubectl(&["get", "nodes", "-o", "jsonpath={.items[*].status.capacity.pods}"]);
    assert_eq!(pods, ["100"; 5].join(" "));
    for node in ["cp1", "cp2", "cp3"] {
        runner.lab.on(node, "grep -e --v=3 /etc/kubernetes/manifests/kube-scheduler.yaml");
    }

    let until = "openssl x509 -noout -enddate -in /etc/kubernetes/pki/apiserver.crt";
    let before = runner.lab.on("cp2", until);
    runner.run("run std/certs-renew --yes --set left=400d", 0);
    assert_ne!(runner.lab.on("cp2", until), before, "the certificate is new");

    let boot = "cat /proc/sys/kernel/random/boot_id; stat -c %Y /proc/1";
    runner.lab.on("w1", "touch /var/run/reboot-required");
    let before = [runner.lab.on("w1", boot), runner.lab.on("w2", boot)];
    runner.run("run std/os-patch --yes", 0);
    assert_ne!(runner.lab.on("w1", boot), before[0], "w1 needed a reboot");
    assert_eq!(runner.lab.on("w2", boot), before[1], "w2 needed no reboot");

    runner.run("run HERE/planes.kup --yes --set target=v1.34.4 --set snapshots=HERE/snapshots", 0);
    runner.run("run std/workers-only --yes", 0);
    let versions = ["get", "nodes", "-o", "jsonpath={.items[*].status.nodeInfo.kubeletVersion}"];
    assert_eq!(runner.lab.kubectl(&versions), ["v1.34.4"; 5].join(" "));
    runner.run("rollback --yes", 0);
    assert_eq!(runner.lab.kubectl(&versions), "v1.34.4 v1.34.4 v1.34.4 v1.33.13 v1.33.13");

    runner.run("run std/validate --yes", 3);
    runner.run("run std/workers-only --yes", 0);
    runner.run("run std/validate --yes", 0);

    runner.run("run std/rollback-worker --yes --set to=v1.33.13", 0);
    assert_eq!(runner.lab.kubectl(&versions), "v1.34.4 v1.34.4 v1.34.4 v1.33.13 v1.33.13");

    // v1.33 cannot read an object of an API that v1.34 has added, as `docs/roll-back.md` says.
    let class = runner.lab.folder.path().join("class.yaml");
    fs::write(&class, CLASS).expect("an object");
    runner.lab.kubectl(&["apply", "-f", &class.display().to_string()]);
    runner.run("run std/rollback-control-plane --yes --set to=v1.33.13", 3);
    runner.run(&format!("approve {}", runner.lab.last_run()), 0);
    assert_eq!(runner.lab.kubectl(&versions), ["v1.33.13"; 5].join(" "));
    let read = ["get", "--raw", "/apis/resource.k8s.io/v1/deviceclasses/gpu"];
    let lost = runner.lab.op("kubectl").args(read).output().expect("kubectl starts");
    let said = String::from_utf8_lossy(&lost.stderr);
    assert!(said.contains("the server could not find the requested resource"), "{said}");
}
