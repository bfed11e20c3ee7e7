//! Reaches every kind of fault with a playbook. Each fault must change the run, which must be correct in spite of it.

use std::thread;

use sim::Fault;
use sim::faults::FaultKind;

use super::judge::mistakes;
use super::{BINARIES, EKS, HOPS, Job, K3S, MINOR, REBOOT, tier};
use crate::rehearsal::{Rehearsal, RehearsedBuild};

/// Playbooks and the faults that they reach, one in each run. The second column has a fault that occurs in all runs of the row.
static REACHED: [(Job, &str, &str); 14] = [
    (
        MINOR,
        "",
        "F02@cp1 F04@cp1 F06@cp1 F07@cp2 F08@cp1 F11@cp1 F12@cp1 F15@cp1 F16@cp1 F17@cp1 F18@cp1 F19@cp1 F24@cp1 F27@cp1 \
         F33@cp1 F35@cp1 F36@cp1 F40@cp1 F41@cp1 F45@cp1 F46@cp1 F54@cp1 F62@cp1 F65@cp1",
    ),
    (
        MINOR,
        "",
        "F01@w1 F03@w1 F05@w1 F09@w1 F10@w1 F14@w1 F21@w1 F23@w1 F25@w1 F26@w1 F28@w1 F29@w1 F30@w1 F31@w1 F32@w1 F34@w1 \
         F37@w1 F39@w1 F42@w1 F43@w1 F50@w1 F51@w1 F52@w1 F53@w1 F56@w1 F57@w1 F58@w1 F59@w1 F60@w1 F61@w1 F63@w1 F64@w1 \
         F66@w1 F69@w1 F70@w1 F71@w1 F72@w1 F73@w1 F74@w1 F75@w1 F76@w1 F77@w1 F78@w1 F79@w1 F80@w1 F81@w1",
    ),
    // The workers are newer than the old API server, so the run first upgrades its node.
    (HOPS, "", "F07@cp1"),
    (BINARIES, "", "F13@cp1"),
    (REBOOT, "", "F67@cp3 F68@cp3 F68@w2"),
    (Job { set: &["target=v1.34.2", FLANNEL], ..MINOR }, "", "F82@w1"),
    (K3S, "", "F77@w1"),
    // An upgrade ignores an API that was down before.
    (Job { playbook: "validate", set: &[], ..REBOOT }, "", "F47@cp1"),
    (EKS, "", "F48@w1 F49@w1"),
    (Job { playbook: "certs-renew", set: &[], ..REBOOT }, "", "F38@cp1"),
    (Job { shape: GPUS, ..REBOOT }, "", "F44@gpu1"),
    // kup itself never starts a kubelet that is newer than an API server.
    (REBOOT, "F05@w1", "F22@w1"),
    // The shipped playbooks do not use the API while a member of etcd is down.
    (Job { playbook: STOPS_ETCD, set: &[], ..BINARIES }, "", "F20@cp1"),
    // The shipped playbooks only warn of old add-ons.
    (Job { playbook: REFUSES_ADDONS, set: &[], ..MINOR }, "", "F55@w1"),
];

const FLANNEL: &str =
    concat!("addons=", env!("CARGO_MANIFEST_DIR"), "/../tests/recovery/causes/flannel.yaml");

const GPUS: &str = "version = \"v1.33.4\"\ncontrol_plane = 1\n[[pool]]\nname = \"gpu\"\ncount = 2\ngpu = 4\n[[pool]]\nname = \"w\"\ncount = 2\n";

const STOPS_ETCD: &str = r#"playbook "Restart etcd"

stage members {
  each node in control_plane {
    run command "systemctl stop etcd"
    drain
    run command "systemctl start etcd"
    uncordon
  }
}
"#;

const REFUSES_ADDONS: &str = r#"use std/preflight

playbook "Check the add-ons"

stage checks { check addons to=v1.34.2 untested=refuse }
"#;

fn parse(faults: &str) -> Vec<Fault> {
    faults.split_whitespace().map(|fault| Fault::parse(fault).unwrap()).collect()
}

/// Returns what is wrong with the runs of a row.
fn judge((job, always, faults): &(Job, &str, &str)) -> Vec<String> {
    job.rehearse(job.text(), RehearsedBuild::default(), |rehearsals, _| {
        let outcome = |one: &Rehearsal| (one.end, one.reason.clone(), one.time);
        let without = rehearsals.rehearse(0, parse(always));
        let mut wrong = Vec::new();
        for fault in tier::sample(parse(faults), 3) {
            let name = fault.to_string();
            let one = rehearsals.rehearse(0, [parse(always), vec![fault]].concat());
            wrong.extend(mistakes(&one).iter().map(|mistake| format!("{name}: {mistake}")));
            if outcome(&one) == outcome(&without) {
                wrong.push(format!("{name} does not change the run"));
            }
        }
        wrong
    })
}

#[test]
fn every_kind_of_fault_is_reached_and_named() {
    let wrong: Vec<String> = thread::scope(|scope| {
        let judges: Vec<_> = REACHED.iter().map(|row| scope.spawn(move || judge(row))).collect();
        judges.into_iter().flat_map(|judge| judge.join().unwrap()).collect()
    });
    assert!(wrong.is_empty(), "{}", wrong.join("\n"));
    let reached: Vec<Fault> = REACHED.iter().flat_map(|(_, _, faults)| parse(faults)).collect();
    let missing: Vec<FaultKind> =
        FaultKind::all().filter(|kind| reached.iter().all(|fault| fault.kind != *kind)).collect();
    assert!(missing.is_empty(), "no playbook reaches {missing:?}");
}
