//! The expected results of the shipped playbooks: their changes on three shapes of clusters, and the effect of faults.

use crate::support::simulation::{Given, encrypted};

/// A playbook with its expected results.
pub(super) struct Rehearsal {
    pub(super) playbook: &'static str,
    /// The parameters, if they are not those in the table of the playbooks.
    pub(super) own_given: Option<Given>,
    /// The shapes of clusters, and the number of changes on each. In the first shape all changes can be
    /// undone, if the playbook supports undo at all.
    pub(super) shapes: [(&'static str, usize); 3],
    /// The number of changes in a second run.
    pub(super) again: [usize; 3],
    /// The expected result of a rollback in the first two shapes.
    pub(super) rollback: [Rollback; 2],
    /// The faults: each with the index of its shape and the expected result.
    pub(super) faults: &'static [(&'static str, usize, FaultResult)],
}

/// The expected result of a rollback after a complete run.
#[derive(Clone, Copy)]
pub(super) enum Rollback {
    /// It undoes everything on the nodes with this name prefix, and nothing on others.
    Nodes(&'static str),
    /// It succeeds, and there was nothing to undo.
    Nothing,
    /// It is refused, because this step has no undo.
    Refused(&'static str),
}

/// The expected result of a run with a fault.
pub(super) enum FaultResult {
    /// The run succeeds, and the cluster is in the same state as without the fault.
    Succeeds,
    /// The run succeeds without the broken node.
    Avoids,
    /// The run pauses with a reason that contains this text, and starts nothing new.
    Pauses(&'static str),
}

pub(super) const REHEARSALS: [Rehearsal; 34] = [
    Rehearsal {
        playbook: "kubeadm-minor",
        own_given: None,
        shapes: [(BEHIND_A_MINOR, 20), (LOCKED, 44), ("5+1@v1.33.4", 66)],
        again: [0; 3],
        rollback: [Rollback::Nodes("w"), Rollback::Refused("control_plane/cp1/kubeadm-upgrade-apply")],
        faults: &[
            ("F41@w1", 0, FaultResult::Succeeds),
            ("F11@cp1", 1, FaultResult::Succeeds),
            ("F40@cp2", 1, FaultResult::Succeeds),
            ("F16@cp1", 2, FaultResult::Pauses("etcd")),
        ],
    },
    Rehearsal {
        playbook: "kubeadm-minor",
        own_given: None,
        shapes: [(BEHIND_WITH_DNF, 20), (EXTERNAL_33, 44), (EXTERNAL_BOTH, 44)],
        again: [0; 3],
        rollback: [Rollback::Nodes("w"), Rollback::Refused("control_plane/cp1/kubeadm-upgrade-apply")],
        faults: &[
            ("F23@w1", 0, FaultResult::Pauses("was started with an unknown flag")),
            ("F10@cp2", 1, FaultResult::Succeeds),
            ("F16@cp1", 1, FaultResult::Pauses("cp3 is not ready")),
            ("F37@w1", 2, FaultResult::Succeeds),
        ],
    },
    Rehearsal {
        playbook: "kubeadm-hops",
        own_given: None,
        shapes: [(BEHIND, 20), (DNF, 79), (EXTERNAL, 42)],
        again: [0; 3],
        rollback: [
            Rollback::Nodes("w"),
            Rollback::Refused("control_plane/v1.33.13/cp1#2/kubeadm-upgrade-apply"),
        ],
        faults: &[
            ("F41@w1", 0, FaultResult::Succeeds),
            ("F11@cp2", 1, FaultResult::Succeeds),
            ("F16@cp1", 1, FaultResult::Pauses("etcd")),
            ("F40@cp1", 2, FaultResult::Succeeds),
        ],
    },
    Rehearsal {
        playbook: "kubeadm-patch",
        own_given: Some(&[("target", "v1.34.2")]),
        shapes: [(BEHIND_A_PATCH, 18), (DNF_34, 40), (EXTERNAL_34, 40)],
        again: [0; 3],
        rollback: [Rollback::Nodes("w"), Rollback::Refused("control_plane/cp1/kubeadm-upgrade-apply")],
        faults: &[
            ("F41@w1", 0, FaultResult::Succeeds),
            ("F10@cp1", 1, FaultResult::Succeeds),
            ("F16@cp1", 2, FaultResult::Pauses("cp3 is not ready")),
        ],
    },
    Rehearsal {
        playbook: "windows-workers",
        own_given: None,
        shapes: [(WINDOWS_BEHIND, 10), (WINDOWS_DNF, 5), (WINDOWS_EXTERNAL, 5)],
        again: [0; 3],
        rollback: [Rollback::Nodes("win"), Rollback::Nodes("win")],
        faults: &[
            ("F41@win1", 0, FaultResult::Succeeds),
            ("F40@win1", 1, FaultResult::Succeeds),
            ("F23@win1", 2, FaultResult::Pauses("is crash-looping")),
        ],
    },
    Rehearsal {
        playbook: "rke2",
        own_given: Some(&[("target", "v1.34.2+rke2r1"), ("unsaved", "allow")]),
        shapes: [(RKE2_BEHIND, 9), (RKE2_DNF, 17), (RKE2_EXTERNAL, 16)],
        again: [0; 3],
        rollback: [Rollback::Nodes("w"), Rollback::Refused("servers/cp1/rke2-restart")],
        faults: &[
            ("F23@w1", 0, FaultResult::Pauses("was started with an unknown flag")),
            ("F40@cp1", 1, FaultResult::Succeeds),
            ("F56@cp1", 2, FaultResult::Pauses("cannot reach cp1")),
        ],
    },
    Rehearsal {
        playbook: "certs-renew",
        own_given: None,
        shapes: [("1+1@v1.33.4", 1), ("5+0@v1.34.2", 15), (EXTERNAL_33, 9)],
        again: [0; 3],
        rollback: [Rollback::Nothing, Rollback::Nothing],
        faults: &[
            ("F40@cp4", 1, FaultResult::Succeeds),
            ("F40@cp3", 1, FaultResult::Succeeds),
            ("F56@cp1", 2, FaultResult::Pauses("cannot reach cp1")),
        ],
    },
    Rehearsal {
        playbook: "etcd-backup",
        own_given: None,
        shapes: [("1+1@v1.33.4", 1), ("5+0@v1.34.2", 1), (EXTERNAL_33, 1)],
        again: [1; 3],
        rollback: [Rollback::Nothing, Rollback::Nothing],
        faults: &[
            ("F40@cp1", 0, FaultResult::Succeeds),
            ("F40@cp1", 1, FaultResult::Succeeds),
            ("F56@cp1", 0, FaultResult::Pauses("cannot reach cp1")),
            ("F56@cp1", 1, FaultResult::Avoids),
        ],
    },
    Rehearsal {
        playbook: "etcd-defrag",
        own_given: None,
        shapes: [("1+1@v1.33.4", 1), ("5+0@v1.34.2", 6), (EXTERNAL_33, 4)],
        again: [0; 3],
        rollback: [Rollback::Nothing, Rollback::Nothing],
        faults: &[
            ("F18@cp2", 1, FaultResult::Pauses("still a learner")),
            ("F56@cp1", 1, FaultResult::Pauses("cannot reach cp1")),
        ],
    },
    Rehearsal {
        playbook: "etcd-move-leader",
        own_given: None,
        shapes: [("3+1@v1.33.4", 1), ("5+0@v1.34.2", 1), ("1+1@v1.33.4", 0)],
        again: [0; 3],
        rollback: [Rollback::Nothing, Rollback::Nothing],
        faults: &[
            ("F56@cp1", 0, FaultResult::Pauses("cannot reach cp1")),
            ("F56@cp1", 1, FaultResult::Pauses("cannot reach cp1")),
        ],
    },
    Rehearsal {
        playbook: "etcd-servers",
        own_given: None,
        shapes: [("1+1@v1.33.4", 0), ("5+0@v1.34.2", 0), (EXTERNAL_33, 0)],
        again: [0; 3],
        rollback: [Rollback::Nothing, Rollback::Nothing],
        faults: &[
            ("F18@cp1", 1, FaultResult::Pauses("still a learner")),
            ("F18@cp2", 1, FaultResult::Pauses("still a learner")),
        ],
    },
    // These clusters have no leftovers. The tests in `tests/recovery/leftovers` give it work, and faults.
    Rehearsal {
        playbook: "release",
        own_given: None,
        shapes: [("1+1@v1.33.4", 0), (DNF_33, 0), (EXTERNAL_33, 0)],
        again: [0; 3],
        rollback: [Rollback::Nothing, Rollback::Nothing],
        faults: &[],
    },
    Rehearsal {
        playbook: "validate",
        own_given: None,
        shapes: [("1+1@v1.33.4", 1), (DNF_33, 1), (EXTERNAL_33, 1)],
        again: [1; 3],
        rollback: [Rollback::Nothing, Rollback::Nothing],
        faults: &[
            ("F32@cp1", 0, FaultResult::Pauses("has no ready endpoint")),
            ("F32@w1", 2, FaultResult::Pauses("has no ready endpoint")),
        ],
    },
    Rehearsal {
        playbook: "gke",
        own_given: None,
        shapes: [("0+1@v1.33.4-gke", 3), ("0+4@v1.34.1-gke", 3), (GKE_POOLS, 5)],
        again: [0; 3],
        rollback: [
            Rollback::Refused("control_plane/gke-upgrade-control-plane"),
            Rollback::Refused("control_plane/gke-upgrade-control-plane"),
        ],
        faults: &[
            ("F26@w1", 0, FaultResult::Pauses("allows 0 pods to be unavailable")),
            ("F32@w2", 1, FaultResult::Pauses("has no ready endpoint")),
        ],
    },
    Rehearsal {
        playbook: "aks",
        own_given: None,
        shapes: [("0+1@v1.33.4-aks", 3), ("0+4@v1.34.1-aks", 3), (AKS_POOLS, 5)],
        again: [0; 3],
        rollback: [
            Rollback::Refused("control_plane/aks-upgrade-control-plane"),
            Rollback::Refused("control_plane/aks-upgrade-control-plane"),
        ],
        faults: &[
            ("F26@w1", 0, FaultResult::Pauses("allows 0 pods to be unavailable")),
            ("F32@w2", 1, FaultResult::Pauses("has no ready endpoint")),
        ],
    },
    Rehearsal {
        playbook: "kubeadm-config",
        own_given: None,
        shapes: [("1+1@v1.33.4", 10), ("3+2@v1.33.4", 27), (DNF_EXTERNAL, 10)],
        again: [0; 3],
        rollback: [Rollback::Nodes(""), Rollback::Nodes("")],
        faults: &[
            ("F40@w1", 1, FaultResult::Succeeds),
            ("F41@cp2", 1, FaultResult::Succeeds),
            ("F56@cp1", 1, FaultResult::Pauses("cannot reach cp1")),
            ("F37@cp1", 2, FaultResult::Succeeds),
        ],
    },
    Rehearsal {
        playbook: "binaries",
        own_given: None,
        shapes: [(BUILT_BEHIND, 11), (BUILT, 36), (BUILT_EXTERNAL, 21)],
        again: [0; 3],
        rollback: [Rollback::Nodes(""), Rollback::Nodes("")],
        faults: &[
            ("F23@w1", 0, FaultResult::Pauses("was started with an unknown flag")),
            ("F40@cp1", 1, FaultResult::Succeeds),
            ("F13@cp1", 2, FaultResult::Pauses("is crash-looping")),
        ],
    },
    Rehearsal {
        playbook: "k3s",
        own_given: Some(&[("target", "v1.34.2+k3s1"), ("unsaved", "allow")]),
        shapes: [(K3S_BEHIND, 11), ("3+2@v1.33.13+k3s1", 26), (K3S_EXTERNAL, 20)],
        again: [0; 3],
        rollback: [Rollback::Nodes("w"), Rollback::Refused("servers/cp1/k3s-restart")],
        faults: &[
            ("F23@w1", 0, FaultResult::Pauses("was started with an unknown flag")),
            ("F40@cp1", 1, FaultResult::Succeeds),
            ("F56@cp1", 2, FaultResult::Pauses("cannot reach cp1")),
        ],
    },
    Rehearsal {
        playbook: "eks",
        own_given: None,
        shapes: [("0+1@v1.33.4-eks", 6), ("0+4@v1.33.4-eks", 6), (EKS_POOLS, 8)],
        again: [0; 3],
        rollback: [
            Rollback::Refused("control_plane/eks-upgrade-control-plane"),
            Rollback::Refused("control_plane/eks-upgrade-control-plane"),
        ],
        faults: &[
            ("F33@w1", 0, FaultResult::Pauses("Deprecated API usage")),
            ("F26@w1", 1, FaultResult::Pauses("allows 0 pods to be unavailable")),
        ],
    },
    Rehearsal {
        playbook: "workers-only",
        own_given: Some(&[]),
        shapes: [(BEHIND, 19), (BEHIND_WITH_DNF, 19), (BEHIND_EXTERNAL, 19)],
        again: [0; 3],
        rollback: [Rollback::Nodes("w"), Rollback::Nodes("w")],
        faults: &[
            ("F41@w1", 0, FaultResult::Succeeds),
            ("F40@w1", 1, FaultResult::Succeeds),
            ("F44@gpu1", 2, FaultResult::Pauses("advertises 0 of 4 GPUs")),
        ],
    },
    Rehearsal {
        playbook: "os-patch",
        own_given: None,
        shapes: [("1+2@v1.33.4", 7), (DNF_33, 3), (EXTERNAL_GPU, 6)],
        again: [0; 3],
        rollback: [Rollback::Refused("workers/w2/os-upgrade"), Rollback::Refused("workers/w1/os-upgrade")],
        faults: &[
            ("F40@w1", 0, FaultResult::Succeeds),
            ("F41@w1", 1, FaultResult::Succeeds),
            ("F56@gpu1", 2, FaultResult::Pauses("cannot reach gpu1")),
        ],
    },
    Rehearsal {
        playbook: "kubeadm-and-os",
        own_given: None,
        shapes: [("1+2@v1.33.4", 33), (DNF_33, 49), (EXTERNAL_33, 49)],
        again: [0; 3],
        rollback: [
            Rollback::Refused("control_plane/cp1/kubeadm-upgrade-apply"),
            Rollback::Refused("control_plane/cp1/kubeadm-upgrade-apply"),
        ],
        faults: &[
            ("F40@w1", 0, FaultResult::Succeeds),
            ("F26@w1", 1, FaultResult::Pauses("allows 0 pods to be unavailable")),
        ],
    },
    Rehearsal {
        playbook: "containerd",
        own_given: None,
        shapes: [("1+2@v1.33.4", 18), (DNF_33, 30), (EXTERNAL_GPU, 18)],
        again: [0; 3],
        rollback: [Rollback::Nodes(""), Rollback::Nodes("")],
        faults: &[
            ("F40@w1", 0, FaultResult::Succeeds),
            ("F26@w1", 1, FaultResult::Pauses("allows 0 pods to be unavailable")),
            // The kubelet would not start after its restart.
            ("F53@w1", 0, FaultResult::Pauses("swap is on")),
        ],
    },
    Rehearsal {
        playbook: "cilium",
        own_given: Some(NETWORK),
        shapes: [("1+2@v1.33.4", 20), (DNF_33, 25), (EXTERNAL_33, 25)],
        // The simulated kubectl sets no labels, so all nodes are migrated again.
        again: [18, 23, 23],
        rollback: [Rollback::Refused("workers/w1/run-command"), Rollback::Refused("workers/w1/run-command")],
        faults: &[
            ("F40@cp1", 0, FaultResult::Succeeds),
            ("F26@w1", 1, FaultResult::Pauses("allows 0 pods to be unavailable")),
        ],
    },
    Rehearsal {
        playbook: "encryption-key",
        own_given: None,
        shapes: [
            (encrypted!("version = \"v1.33.4\"\ncontrol_plane = 1\n"), 14),
            (encrypted!("version = \"v1.33.4\"\ncontrol_plane = 3\n"), 32),
            (encrypted!("version = \"v1.33.4\"\ncontrol_plane = 3\netcd = { hosts = 3 }\n"), 32),
        ],
        again: [0; 3],
        rollback: [Rollback::Nodes(""), Rollback::Nodes("")],
        faults: &[
            ("F40@cp1", 0, FaultResult::Succeeds),
            ("F56@cp1", 1, FaultResult::Pauses("cannot reach cp1")),
        ],
    },
    Rehearsal {
        playbook: "cgroups-v2",
        own_given: None,
        shapes: [(V1_WORKERS, 10), (V1_WITH_DNF, 29), (V1_EVERYWHERE, 15)],
        again: [0; 3],
        // The compared state has no cgroups. `cli::runbooks` tests their way back.
        rollback: [Rollback::Nothing, Rollback::Nothing],
        faults: &[
            ("F56@w1", 0, FaultResult::Pauses("cannot reach w1")),
            ("F69@w1", 0, FaultResult::Pauses("failed its node test")),
        ],
    },
    Rehearsal {
        playbook: "node-maintenance",
        own_given: Some(&[("which", "w1")]),
        shapes: [(REBOOT, 3), (REBOOT_DNF, 3), (REBOOT_EXTERNAL, 3)],
        again: [3; 3],
        rollback: [Rollback::Nothing, Rollback::Nothing],
        faults: &[
            ("F26@w1", 0, FaultResult::Pauses("allows 0 pods to be unavailable")),
            ("F64@w1", 1, FaultResult::Succeeds),
        ],
    },
    Rehearsal {
        playbook: "node-reboot",
        own_given: Some(&[]),
        shapes: [(REBOOT, 6), (REBOOT_DNF, 6), (REBOOT_EXTERNAL, 6)],
        again: [0; 3],
        rollback: [Rollback::Nothing, Rollback::Nothing],
        faults: &[
            ("F26@w1", 0, FaultResult::Pauses("allows 0 pods to be unavailable")),
            ("F56@w1", 1, FaultResult::Pauses("cannot reach w1")),
            ("F44@gpu1", 2, FaultResult::Pauses("advertises 0 of 4 GPUs")),
        ],
    },
    Rehearsal {
        playbook: "node-replace",
        own_given: Some(&[("old", "w1")]),
        shapes: [("1+2@v1.33.4", 4), (DNF_33, 4), (EXTERNAL_33, 4)],
        again: [4, 4, 4],
        rollback: [Rollback::Refused("leave/reset-node"), Rollback::Refused("leave/reset-node")],
        faults: &[
            ("F40@w1", 2, FaultResult::Succeeds),
            ("F26@w1", 0, FaultResult::Pauses("allows 0 pods to be unavailable")),
            ("F56@w1", 1, FaultResult::Pauses("cannot reach w1")),
        ],
    },
    Rehearsal {
        playbook: "node-replace",
        own_given: None,
        shapes: [("3+1@v1.33.4", 5), (DNF_33, 5), (EXTERNAL_33, 4)],
        again: [5, 5, 4],
        rollback: [
            Rollback::Refused("leave/etcd-remove-member"),
            Rollback::Refused("leave/etcd-remove-member"),
        ],
        faults: &[
            ("F40@cp2", 2, FaultResult::Succeeds),
            ("F26@cp2", 0, FaultResult::Pauses("allows 0 pods to be unavailable")),
            ("F56@cp2", 1, FaultResult::Pauses("cannot reach cp2")),
        ],
    },
    Rehearsal {
        playbook: "etcd-restore",
        own_given: None,
        shapes: [("1+1@v1.33.4", 7), (DNF_33, 19), ("5+0@v1.34.2", 30)],
        again: [7, 19, 30],
        rollback: [Rollback::Nodes("cp"), Rollback::Nodes("cp")],
        faults: &[
            ("F40@cp2", 1, FaultResult::Succeeds),
            ("F56@cp1", 2, FaultResult::Pauses("cannot reach cp1")),
        ],
    },
    Rehearsal {
        playbook: "rollback-worker",
        own_given: None,
        shapes: [(UPGRADED, 12), (UPGRADED_DNF, 6), (UPGRADED_EXTERNAL, 12)],
        again: [0; 3],
        rollback: [Rollback::Nodes("w"), Rollback::Nodes("w")],
        faults: &[
            ("F40@w1", 0, FaultResult::Succeeds),
            ("F23@w1", 1, FaultResult::Pauses("was started with an unknown flag")),
            ("F44@gpu1", 2, FaultResult::Pauses("advertises 0 of 4 GPUs")),
        ],
    },
    Rehearsal {
        playbook: "rollback-control-plane",
        own_given: None,
        shapes: [(UPGRADED, 25), (UPGRADED_DNF, 46), (UPGRADED_EXTERNAL, 53)],
        again: [0; 3],
        rollback: [Rollback::Nodes(""), Rollback::Nodes("")],
        faults: &[
            ("F40@cp1", 0, FaultResult::Succeeds),
            ("F40@cp2", 1, FaultResult::Succeeds),
            ("F52@cp1", 2, FaultResult::Pauses("cannot be pulled")),
        ],
    },
    Rehearsal {
        playbook: "preflight",
        own_given: None,
        shapes: [("1+1@v1.33.4", 0), (DNF_33, 0), (EXTERNAL_33, 0)],
        again: [0; 3],
        rollback: [Rollback::Nothing, Rollback::Nothing],
        faults: &[
            ("F33@cp1", 0, FaultResult::Pauses("is removed in v1.34")),
            ("F03@w1", 1, FaultResult::Pauses("there is no package repository at this URL")),
            ("F53@w1", 2, FaultResult::Pauses("swap is on")),
        ],
    },
];

const NETWORK: &[(&str, &str)] = &[
    ("version", "1.18.2"),
    ("migration", "config-map.yaml"),
    ("takeover", "config-map.yaml"),
    ("values", "config-map.yaml"),
];
const BUILT_BEHIND: &str = "version = \"v1.34.2\"\ncontrol_plane = 1\ncomponents = \"systemd\"\n\
    [[pool]]\nname = \"w\"\ncount = 2\nversion = \"v1.33.4\"\n";
const BUILT: &str =
    "version = \"v1.33.4\"\ncontrol_plane = 3\ncomponents = \"systemd\"\n[[pool]]\nname = \"w\"\ncount = 1\n";
const BUILT_EXTERNAL: &str = "version = \"v1.33.4\"\ncontrol_plane = 1\ncomponents = \"systemd\"\netcd = { hosts = 3 }\n\
    [[pool]]\nname = \"w\"\ncount = 2\n";
const K3S_BEHIND: &str = "version = \"v1.34.2+k3s1\"\ncontrol_plane = 1\n[[pool]]\nname = \"w\"\ncount = 2\nversion = \"v1.33.4+k3s1\"\n";
const K3S_EXTERNAL: &str = "version = \"v1.33.4+k3s1\"\ncontrol_plane = 2\netcd = { hosts = 3 }\n\
    [[pool]]\nname = \"gpu\"\ncount = 1\ngpu = 4\n[[pool]]\nname = \"w\"\ncount = 1\n";
const EKS_POOLS: &str = "version = \"v1.33.4\"\ncontrol_plane = 0\nmanaged = \"eks\"\n\
    [[pool]]\nname = \"ai\"\ncount = 1\ngpu = 4\n[[pool]]\nname = \"db\"\ncount = 1\nversion = \"v1.32.4\"\n\
    [[pool]]\nname = \"web\"\ncount = 2\n";
const BEHIND_EXTERNAL: &str = "version = \"v1.34.2\"\ncontrol_plane = 3\netcd = { hosts = 3, packages = \"dnf\" }\n\
    [[pool]]\nname = \"w\"\ncount = 1\nversion = \"v1.33.4\"\n[[pool]]\nname = \"gpu\"\ncount = 1\ngpu = 4\nversion = \"v1.33.4\"\n";
const DNF_EXTERNAL: &str = "version = \"v1.33.4\"\ncontrol_plane = 1\npackages = \"dnf\"\netcd = { hosts = 3 }\n\
    [[pool]]\nname = \"w\"\ncount = 1\n";
const EXTERNAL_GPU: &str = "version = \"v1.33.4\"\ncontrol_plane = 1\netcd = { hosts = 3 }\n\
    [[pool]]\nname = \"w\"\ncount = 1\n[[pool]]\nname = \"gpu\"\ncount = 1\ngpu = 4\n";
const REBOOT: &str =
    "version = \"v1.33.4\"\ncontrol_plane = 1\n[[pool]]\nname = \"w\"\ncount = 2\nreboot_wanted = true\n";
const REBOOT_DNF: &str = "version = \"v1.33.4\"\ncontrol_plane = 3\npackages = \"dnf\"\n\
    [[pool]]\nname = \"w\"\ncount = 1\nreboot_wanted = true\n[[pool]]\nname = \"v\"\ncount = 1\npackages = \"dnf\"\nreboot_wanted = true\n";
const REBOOT_EXTERNAL: &str = "version = \"v1.33.4\"\ncontrol_plane = 3\netcd = { hosts = 3 }\n\
    [[pool]]\nname = \"w\"\ncount = 1\nreboot_wanted = true\n[[pool]]\nname = \"gpu\"\ncount = 1\ngpu = 4\nreboot_wanted = true\n";
const UPGRADED: &str = "version = \"v1.34.2\"\nupgraded_from = \"v1.33.4\"\ncontrol_plane = 1\n[[pool]]\nname = \"w\"\ncount = 2\n";
const UPGRADED_DNF: &str = "version = \"v1.34.2\"\nupgraded_from = \"v1.33.4\"\ncontrol_plane = 3\npackages = \"dnf\"\n\
    [[pool]]\nname = \"w\"\ncount = 1\npackages = \"dnf\"\n";
const UPGRADED_EXTERNAL: &str = "version = \"v1.34.2\"\nupgraded_from = \"v1.33.4\"\ncontrol_plane = 3\netcd = { hosts = 3 }\n\
    [[pool]]\nname = \"w\"\ncount = 1\n[[pool]]\nname = \"gpu\"\ncount = 1\ngpu = 4\n";

/// An upgraded control plane with workers that have an older version.
const BEHIND: &str =
    "version = \"v1.34.2\"\ncontrol_plane = 1\n[[pool]]\nname = \"w\"\ncount = 2\nversion = \"v1.32.4\"\n";
const BEHIND_A_MINOR: &str =
    "version = \"v1.34.2\"\ncontrol_plane = 1\n[[pool]]\nname = \"w\"\ncount = 2\nversion = \"v1.33.4\"\n";
const BEHIND_WITH_DNF: &str = "version = \"v1.34.2\"\ncontrol_plane = 1\nversionlock = true\n\
    [[pool]]\nname = \"w\"\ncount = 2\nversion = \"v1.33.4\"\npackages = \"dnf\"\n";
const LOCKED: &str = "version = \"v1.33.4\"\ncontrol_plane = 3\npackages = \"dnf\"\nversionlock = true\n\
    [[pool]]\nname = \"w\"\ncount = 1\npackages = \"dnf\"\n";
const EXTERNAL_BOTH: &str = "version = \"v1.33.4\"\ncontrol_plane = 3\npackages = \"dnf\"\netcd = { hosts = 3 }\n\
    [[pool]]\nname = \"w\"\ncount = 1\n";
const BEHIND_A_PATCH: &str =
    "version = \"v1.34.2\"\ncontrol_plane = 1\n[[pool]]\nname = \"w\"\ncount = 2\nversion = \"v1.34.1\"\n";
/// Windows workers with an older version, and one Linux worker that is up to date.
const WINDOWS_BEHIND: &str = "version = \"v1.34.2\"\ncontrol_plane = 1\n[[pool]]\nname = \"w\"\ncount = 1\n\
    [[pool]]\nname = \"win\"\ncount = 2\nos = \"windows\"\nversion = \"v1.32.4\"\n";
const WINDOWS_DNF: &str = "version = \"v1.34.2\"\ncontrol_plane = 3\npackages = \"dnf\"\n\
    [[pool]]\nname = \"win\"\ncount = 1\nos = \"windows\"\nversion = \"v1.33.4\"\n";
const WINDOWS_EXTERNAL: &str = "version = \"v1.34.2\"\ncontrol_plane = 1\netcd = { hosts = 3, packages = \"dnf\" }\n\
    [[pool]]\nname = \"w\"\ncount = 1\n[[pool]]\nname = \"win\"\ncount = 1\nos = \"windows\"\nversion = \"v1.33.4\"\n";
const RKE2_BEHIND: &str = "version = \"v1.34.2+rke2r1\"\ncontrol_plane = 1\n[[pool]]\nname = \"w\"\ncount = 2\nversion = \"v1.33.4+rke2r1\"\n";
const DNF_34: &str = "version = \"v1.34.1\"\ncontrol_plane = 3\npackages = \"dnf\"\n\
    [[pool]]\nname = \"w\"\ncount = 1\npackages = \"dnf\"\n";
const EXTERNAL_34: &str = "version = \"v1.34.1\"\ncontrol_plane = 3\netcd = { hosts = 3, packages = \"dnf\" }\n\
    [[pool]]\nname = \"w\"\ncount = 1\n";
const DNF: &str = "version = \"v1.32.4\"\ncontrol_plane = 3\npackages = \"dnf\"\n\
    [[pool]]\nname = \"w\"\ncount = 1\npackages = \"dnf\"\n";
const DNF_33: &str = "version = \"v1.33.4\"\ncontrol_plane = 3\npackages = \"dnf\"\n\
    [[pool]]\nname = \"w\"\ncount = 1\npackages = \"dnf\"\n";
const EXTERNAL: &str = "version = \"v1.31.4\"\ncontrol_plane = 1\netcd = { hosts = 3, packages = \"dnf\" }\n\
    [[pool]]\nname = \"w\"\ncount = 1\n";
const EXTERNAL_33: &str = "version = \"v1.33.4\"\ncontrol_plane = 3\netcd = { hosts = 3, packages = \"dnf\" }\n\
    [[pool]]\nname = \"w\"\ncount = 1\n";
const RKE2_DNF: &str = "version = \"v1.33.13+rke2r1\"\ncontrol_plane = 3\npackages = \"dnf\"\n\
    [[pool]]\nname = \"w\"\ncount = 1\npackages = \"dnf\"\n";
const RKE2_EXTERNAL: &str = "version = \"v1.33.4+rke2r1\"\ncontrol_plane = 2\netcd = { hosts = 3 }\n\
    [[pool]]\nname = \"gpu\"\ncount = 1\ngpu = 4\n[[pool]]\nname = \"w\"\ncount = 1\n";
const GKE_POOLS: &str = "version = \"v1.33.4\"\ncontrol_plane = 0\nmanaged = \"gke\"\n\
    [[pool]]\nname = \"ai\"\ncount = 1\ngpu = 4\n[[pool]]\nname = \"db\"\ncount = 1\nversion = \"v1.32.4\"\n\
    [[pool]]\nname = \"web\"\ncount = 2\n";
const AKS_POOLS: &str = "version = \"v1.33.4\"\ncontrol_plane = 0\nmanaged = \"aks\"\n\
    [[pool]]\nname = \"ai\"\ncount = 1\ngpu = 4\n[[pool]]\nname = \"db\"\ncount = 1\nversion = \"v1.32.4\"\n\
    [[pool]]\nname = \"web\"\ncount = 2\n";

// Clusters with cgroups v1.
const V1_WORKERS: &str =
    "version = \"v1.33.4\"\ncontrol_plane = 1\n[[pool]]\nname = \"w\"\ncount = 2\ncgroup = \"v1\"\n";
const V1_WITH_DNF: &str = "version = \"v1.33.4\"\ncontrol_plane = 3\ncgroup = \"v1\"\n[[pool]]\nname = \"w\"\ncount = 2\npackages = \"dnf\"\n";
const V1_EVERYWHERE: &str =
    "version = \"v1.33.4\"\ncontrol_plane = 1\ncgroup = \"v1\"\n[[pool]]\nname = \"w\"\ncount = 2\n";
