//! Rollbacks after a node has left the cluster, or after an undo has failed.

use crate::cli::run_id;
use crate::support::{Kup, Ran};

#[test]
fn a_user_decides_about_a_control_plane_node_that_was_deleted() {
    let kup = Kup::new();
    let run = "run std/node-reboot --set always=true --sim 3+1@v1.33.4 --fault F57@cp2 --yes";
    let ran = kup.run(run).exits(3);
    assert!(!ran.stderr.contains("next: kup skip"), "{}", ran.stderr);
    let name = run_id(&kup);
    let skip = format!("kup skip control_plane/cp2/leave-service {name} --why 'the node is gone'");
    for _ in 0..2 {
        let ran =
            kup.run("rollback --yes").exits(6).prints("cp2 has left the cluster: if it does not return");
        ran.says(&format!("\nnext: {skip}\nnext: kup rollback {name}\n"));
    }
    kup.run("status").exits(0).prints(&format!("\nnext: {skip}\n"));
    let give_up = |step| kup.run_args(&["skip", step, &name, "--why", "the node is gone"]).exits(0);
    give_up("control_plane/cp2/leave-service");
    kup.run("rollback --yes").exits(6).says("\nnext: kup skip control_plane/cp2/drain ");
    give_up("control_plane/cp2/drain");
    kup.run("rollback --yes").exits(0).says(" rolled back in ");
}

#[test]
fn a_rollback_names_a_node_that_is_not_ready_any_more_although_the_run_has_not_changed_it() {
    // Without workloads, the run pauses long before the kubelet connects again.
    let shape =
        "version = \"v1.36.8\"\ncontrol_plane = 3\npool = [{ name = \"w\", count = 3 }]\nworkload = []\n";
    let kup = Kup::new().with("c.toml", shape);
    kup.run("run std/node-reboot --set always=true --sim c.toml --seed 6 --fault F21@w3 --yes").exits(3);
    kup.run("rollback --yes").exits(0).says("left behind: node w3 is NotReady");
}

#[test]
fn a_worker_that_was_excluded_and_then_deleted_needs_no_undo() {
    let book = "playbook \"Install\"\nstage one {\n  each node in workers {\n    \
                run command \"install-app\" { undo { run command \"remove-app\" } }\n  }\n}\n\
                stage two { soak 2h }\non failure { pause \"look\" }\n";
    let shape = "version = \"v1.33.4\"\ncontrol_plane = 1\n[[pool]]\nname = \"w\"\ncount = 3\n\
                 [[answer]]\nline = \"install-app\"\nnode = \"w2\"\ncode = 1\n\
                 [[answer]]\nline = \"remove-app\"\nnode = \"w2\"\ncode = 1\n\
                 [[leave]]\nnode = \"w2\"\nafter = \"1h\"\n";
    let kup = Kup::new().with("app.kup", book).with("shape.toml", shape);
    kup.run("run app.kup --yes --sim shape.toml").exits(3);
    kup.run("resume --yes --without w2").exits(0);
    kup.run("rollback --yes").exits(0).says(" rolled back in ");
    kup.run("status").exits(0).prints("\nleft the cluster: w2\n");
}

#[test]
fn a_failed_undo_on_a_control_plane_node_stops_the_undos_on_the_others() {
    let remote = "run command \"install-app\" { undo { run command \"remove-app ${node}\" } }";
    let local =
        "run command \"add ${node}\" on=local { undo { run command \"remove-app ${node}\" on=local } }";
    let shape = "version = \"v1.33.4\"\ncontrol_plane = 3\n[[pool]]\nname = \"w\"\ncount = 1\n\
                 [[answer]]\nline = \"remove-app cp3\"\ncode = 1\n";
    for step in [remote, local] {
        let book =
            format!("playbook \"Install\"\nstage one {{\n  each node in nodes {{\n    {step}\n  }}\n}}\n");
        let kup = Kup::new().with("app.kup", book).with("shape.toml", shape);
        kup.run("run app.kup --yes --sim shape.toml").exits(0);
        let undos = |ran: Ran| -> Vec<String> {
            let started = ran.json().into_iter().filter(|event| event["type"] == "undo_started");
            let mut steps: Vec<String> =
                started.map(|event| event["step"].as_str().unwrap().into()).collect();
            steps.dedup();
            steps
        };
        let first = undos(kup.run("rollback --yes --json").exits(6));
        assert_eq!(first, ["one/w1/run-command", "one/cp3/run-command"]);
        assert_eq!(undos(kup.run("rollback --yes --json").exits(6)), ["one/cp3/run-command"]);
        kup.run("skip one/cp3/run-command --why manually").exits(0);
        let rest = undos(kup.run("rollback --yes --json").exits(0));
        assert_eq!(rest, ["one/cp2/run-command", "one/cp1/run-command"]);
    }
}
