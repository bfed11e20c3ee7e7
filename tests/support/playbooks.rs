//! The table of the shipped playbooks. The tests of crashes, rights, laws and faults all read it.

use super::repository;
use super::simulation::{Given, Job, encrypted};

/// Each shipped playbook with its usual parameters and a small cluster on which it has work, sorted by name.
const PLAYBOOKS: &[Job] = &[
    Job {
        playbook: "aks",
        given: &[("group", "rg"), ("cluster", "sim"), ("target", "v1.34.2")],
        shape: "0+2@v1.33.4-aks",
    },
    Job { playbook: "binaries", given: &[("target", "v1.34.2")], shape: BUILT },
    Job { playbook: "certs-renew", given: &[("left", "320d")], shape: "3+1@v1.33.4" },
    Job { playbook: "cgroups-v2", given: &[], shape: CGROUPS_V1 },
    Job { playbook: "cilium", given: NETWORK, shape: "1+1@v1.33.4" },
    Job { playbook: "containerd", given: &[("release", "2.1.4")], shape: "1+2@v1.33.4" },
    Job { playbook: "eks", given: &[("cluster", "sim"), ("target", "v1.34")], shape: "0+2@v1.33.4-eks" },
    Job {
        playbook: "encryption-key",
        given: KEYS,
        shape: encrypted!("version = \"v1.33.4\"\ncontrol_plane = 3\n"),
    },
    Job { playbook: "etcd-backup", given: &[], shape: "3+1@v1.33.4" },
    Job { playbook: "etcd-defrag", given: &[], shape: "3+1@v1.33.4" },
    Job { playbook: "etcd-move-leader", given: &[("off", "cp1")], shape: "3+1@v1.33.4" },
    Job { playbook: "etcd-restore", given: &[("from", "s.db")], shape: "3+1@v1.33.4" },
    Job { playbook: "etcd-servers", given: &[], shape: "3+1@v1.33.4" },
    Job { playbook: "gke", given: GKE, shape: "0+2@v1.33.4-gke" },
    Job { playbook: "k3s", given: &[("target", "v1.34.2+k3s1")], shape: "1+1@v1.33.4+k3s1" },
    Job { playbook: "kubeadm-and-os", given: &[("target", "v1.34.2")], shape: "1+2@v1.33.4" },
    Job { playbook: "kubeadm-config", given: &[("from", "c.yaml")], shape: "3+2@v1.33.4" },
    Job { playbook: "kubeadm-hops", given: &[("target", "v1.34.2")], shape: "1+1@v1.32.4" },
    Job { playbook: "kubeadm-minor", given: &[("target", "v1.34.2")], shape: "3+3@v1.33.4" },
    Job { playbook: "kubeadm-patch", given: &[("target", "v1.33.5")], shape: "1+1@v1.33.4" },
    Job { playbook: "node-maintenance", given: &[("which", "cp1,w1,w2")], shape: "1+2@v1.33.4" },
    Job { playbook: "node-reboot", given: &[("always", "true")], shape: "1+1@v1.33.4" },
    Job { playbook: "node-replace", given: &[("old", "cp2")], shape: "3+2@v1.33.4" },
    Job { playbook: "os-patch", given: &[], shape: "1+2@v1.33.4" },
    Job { playbook: "preflight", given: &[("target", "v1.34.2")], shape: "3+1@v1.33.4" },
    Job { playbook: "release", given: &[], shape: "3+1@v1.33.4" },
    Job { playbook: "rke2", given: &[("target", "v1.34.2+rke2r1")], shape: "1+2@v1.33.4+rke2r1" },
    Job { playbook: "rollback-control-plane", given: &[("to", "v1.33.4")], shape: UPGRADED },
    Job { playbook: "rollback-worker", given: &[("to", "v1.33.4")], shape: UPGRADED },
    Job { playbook: "validate", given: &[], shape: "3+1@v1.33.4" },
    Job { playbook: "windows-workers", given: &[], shape: MIXED },
    Job { playbook: "workers-only", given: &[("move_once", "true")], shape: BEHIND },
];

/// The parameters of `std/cilium`.
const NETWORK: Given = &[
    ("version", "1.18.2"),
    ("migration", "/job/config-map.yaml"),
    ("takeover", "/job/config-map.yaml"),
    ("values", "/job/config-map.yaml"),
];

/// The parameters of `std/gke`.
const GKE: Given = &[("cluster", "sim"), ("location", "europe-west3"), ("target", "v1.34.2-gke.1036000")];

/// The parameters of `std/encryption-key`.
const KEYS: Given = &[
    ("path", "/etc/kubernetes/enc.yaml"),
    (
        "added",
        "command(echo {kind: EncryptionConfiguration, resources: [{resources: [secrets], providers: [{aescbc: {keys: [{name: old, secret: old-key}, {name: new, secret: new-key}]}}]}]})",
    ),
    (
        "first",
        "command(echo {kind: EncryptionConfiguration, resources: [{resources: [secrets], providers: [{aescbc: {keys: [{name: new, secret: new-key}, {name: old, secret: old-key}]}}]}]})",
    ),
    (
        "only",
        "command(echo {kind: EncryptionConfiguration, resources: [{resources: [secrets], providers: [{aescbc: {keys: [{name: new, secret: new-key}]}}]}]})",
    ),
];

const CGROUPS_V1: &str =
    "version = \"v1.33.4\"\ncontrol_plane = 1\ncgroup = \"v1\"\n[[pool]]\nname = \"w\"\ncount = 2\n";

/// A cluster that kubeadm has upgraded.
const UPGRADED: &str = "version = \"v1.34.2\"\nupgraded_from = \"v1.33.4\"\ncontrol_plane = 3\n[[pool]]\nname = \"w\"\ncount = 2\n";

/// A cluster whose workers have an older version.
const BEHIND: &str =
    "version = \"v1.34.2\"\ncontrol_plane = 1\n[[pool]]\nname = \"w\"\ncount = 2\nversion = \"v1.33.4\"\n";

/// A self-built cluster with etcd on its control planes.
const BUILT: &str =
    "version = \"v1.33.4\"\ncontrol_plane = 3\ncomponents = \"systemd\"\n[[pool]]\nname = \"w\"\ncount = 2\n";

/// A cluster with an upgraded control plane and Windows workers that are not upgraded yet.
const MIXED: &str = "version = \"v1.34.2\"\ncontrol_plane = 1\n[[pool]]\nname = \"w\"\ncount = 1\n\
    [[pool]]\nname = \"win\"\ncount = 2\nos = \"windows\"\nversion = \"v1.33.4\"\n";

/// Returns the row of a playbook.
#[track_caller]
pub(crate) fn job(playbook: &str) -> Job {
    let row = PLAYBOOKS.iter().find(|job| job.playbook == playbook);
    *row.unwrap_or_else(|| panic!("`{playbook}` has no row in tests/support/playbooks.rs"))
}

/// Returns all rows.
pub(crate) fn jobs() -> Vec<Job> {
    PLAYBOOKS.to_vec()
}

/// Returns all rows for a test that needs other parameters or other clusters for some playbooks.
pub(crate) fn jobs_with(parameters: &[(&str, Given)], shapes: &[(&str, &'static str)]) -> Vec<Job> {
    let index = |playbook: &str| PLAYBOOKS.iter().position(|job| job.playbook == playbook).expect(playbook);
    let mut jobs = jobs();
    for (playbook, given) in parameters {
        jobs[index(playbook)].given = given;
    }
    for (playbook, shape) in shapes {
        jobs[index(playbook)].shape = shape;
    }
    jobs
}

#[test]
fn every_shipped_playbook_has_one_row() {
    let mut files: Vec<String> = std::fs::read_dir(repository().join("playbooks"))
        .unwrap()
        .map(|file| file.unwrap().file_name().into_string().unwrap())
        .filter_map(|name| Some(name.strip_suffix(".kup")?.to_string()))
        .collect();
    files.sort();
    let rows: Vec<&str> = PLAYBOOKS.iter().map(|job| job.playbook).collect();
    assert_eq!(rows, files, "the table must have the files of playbooks/, in this order");
}
