//! The commands of the contract for the etcd member of a control plane and its containers, with and without crictl.

use super::{Case, Comparison, case};

const CTL: &str = "etcdctl --endpoints=https://127.0.0.1:2379 --cacert=/etc/kubernetes/pki/etcd/ca.crt --cert=/etc/kubernetes/pki/etcd/server.crt --key=/etc/kubernetes/pki/etcd/server.key";

pub(super) fn ctl(args: &str, alike: Comparison) -> Case {
    case("cp1", &format!("{CTL} {args}"), alike)
}

/// Returns the commands of the etcd tools, which `crictl exec` runs in the etcd container.
pub(super) fn etcd() -> Vec<Case> {
    use Comparison::{Json, Words};
    vec![
        ctl("endpoint health --cluster -w json", Json),
        ctl("endpoint health -w json", Json),
        ctl("endpoint status --cluster -w json", Json),
        ctl("member list -w json", Json),
        ctl("alarm list -w json", Json),
        ctl(
            "snapshot save /var/lib/etcd/kup-contract.db",
            Words(&["Snapshot saved at /var/lib/etcd/kup-contract.db"]),
        ),
        case("cp1", "etcdutl snapshot status /var/lib/etcd/kup-contract.db -w json", Json),
        case("cp1", "etcdutl snapshot status /nope -w json", Words(&["no such file or directory"])),
        ctl("endpoint status -w json", Json),
        ctl(
            "--command-timeout=14m defrag",
            Words(&["Finished defragmenting etcd member[https://127.0.0.1:2379]"]),
        ),
        ctl("move-leader 1", Words(&["Error: etcdserver: bad leader transferee"])),
        ctl("member remove 1", Words(&["etcdserver: member not found"])),
        case(
            "cp1",
            "etcdutl snapshot restore /var/lib/etcd/kup-contract.db --data-dir /var/lib/etcd/kup-contract-tested",
            Words(&["restored snapshot"]),
        ),
        case("cp1", "etcdutl snapshot status /var/lib/etcd/kup-contract-tested/member/snap/db -w json", Json),
    ]
}

/// Returns the commands on a node without `crictl`, where `ctr` and the process table are used instead.
pub(super) fn missing_crictl() -> Vec<Case> {
    use Comparison::{Code, Words};
    let cp = |line: &str, alike| case("cp1", line, alike);
    vec![
        cp("mv -T /usr/bin/crictl /usr/bin/crictl.away", Code),
        cp("crictl ps -q", Words(&["not found"])),
        cp(
            "ctr -n k8s.io containers ls -q labels.\"io.kubernetes.container.name\"==nope,labels.\"io.kubernetes.pod.namespace\"==kube-system",
            Code,
        ),
        cp("ctr -n k8s.io tasks ls", Words(&["TASK", "PID", "STATUS", "RUNNING"])),
        cp("ctr -n k8s.io tasks exec --exec-id kup-contract nope etcdctl version", Words(&["not found"])),
        cp("ctr -n k8s.io tasks kill -s SIGTERM nope", Words(&["not found"])),
        cp("ps -e -o comm=", Words(&["systemd", "kubelet", "etcd", "kube-apiserver", "kube-scheduler"])),
        cp("/usr/bin/kubelet --version", Words(&["Kubernetes v1.33.13"])),
        cp(
            "systemctl show kubelet -p ActiveEnterTimestampMonotonic",
            Words(&["ActiveEnterTimestampMonotonic="]),
        ),
        cp("cat /proc/uptime", Code),
        cp("date +%s", Code),
    ]
}

/// Returns the commands of a restore. It writes to a separate directory next to the data.
pub(super) fn restore() -> Vec<Case> {
    use Comparison::{Code, Lines, Words};
    const IMAGE: &str = "registry.k8s.io/etcd:3.5.24-0";
    const FOLDER: &str = "/var/lib/etcd/kup-contract";
    let cp = |line: &str, alike| case("cp1", line, alike);
    let run = format!(
        "ctr -n k8s.io run --rm --mount type=bind,src=/var/lib/etcd,dst=/var/lib/etcd,options=rbind:rw {IMAGE} kup-contract \
         etcdutl snapshot restore /var/lib/etcd/kup-contract.db --data-dir {FOLDER} --name cp1 \
         --initial-advertise-peer-urls https://10.0.0.1:2380 --initial-cluster cp1=https://10.0.0.1:2380 \
         --initial-cluster-token kup --bump-revision 1000000000 --mark-compacted"
    );
    vec![
        cp("df --output=avail -B1 /var/lib/etcd", Words(&["Avail"])),
        cp("rm -rf /var/lib/etcd/kup-contract-tested", Code),
        cp("ls -A /etc/kubernetes/manifests", Words(&["etcd.yaml", "kube-apiserver.yaml"])),
        cp("ls -A /etc/kubernetes/kup-stopped", Code),
        cp("systemctl show etcd.service -p MainPID", Lines),
        cp(&format!("ctr -n k8s.io images ls -q name=={IMAGE}"), Lines),
        cp(&run, Words(&["restored snapshot"])),
        cp(&format!("test -e {FOLDER}/member/snap/db"), Code),
        cp(&run, Words(&["not empty or could not be read"])),
        cp(&format!("mv -T {FOLDER}/member {FOLDER}-aside"), Lines),
        cp(&format!("mv -T {FOLDER}/member {FOLDER}-aside"), Code),
        cp(&format!("rm -rf {FOLDER} {FOLDER}-aside /var/lib/etcd/kup-contract.db"), Code),
    ]
}
