//! The summary of a plan for people: its duration, what users may notice, the way back, and the verdict of its checks.

use crate::support::Kup;

/// The main job. The shape of another cluster can follow.
const MINOR: &str = "std/kubeadm-minor --set target=v1.34.2 --sim";

#[test]
fn an_order_cannot_depend_on_the_result_of_an_earlier_step() {
    let text = "playbook \"p\"\n\nstage one {\n  let out = read command \"echo a\" on=local\n  \
        each node in workers order by wanted(out) last { run command \"true\" }\n}\n\n\
        task wanted (key: string) { gives key == \"a\" }\n";
    let plan = Kup::new().with("p.kup", text).run("plan p.kup --sim 1+2@v1.33.4").exits(4);
    plan.says("K0606").says("`wanted` needs the result of another step");
}

#[test]
fn a_plan_says_how_long_it_takes_what_users_notice_and_how_to_go_back() {
    let plan = Kup::new().run(&format!("plan {MINOR}")).exits(0);
    plan.prints("\nDuration  about ")
        .prints("one at a time  about 3m")
        .prints(" pods on 5 nodes are evicted and rescheduled on other nodes\n")
        .prints("the API server on 3 nodes may restart\n")
        .prints("until `kubeadm upgrade apply` starts on cp1 (less than 1m into the run): `kup rollback`")
        .prints("\nverdict: ready with warnings\n");
    let alone = Kup::new().run(&format!("plan {MINOR} 1+1@v1.33.4")).exits(0);
    alone.prints("it is the only one, so the API will be down during the restart");
}

#[test]
fn a_plan_for_k3s_and_rke2_says_that_the_api_server_restarts() {
    for (name, vendor) in [("k3s", "+k3s1"), ("rke2", "+rke2r1")] {
        let plan = format!("plan std/{name} --set target=v1.34.2{vendor} --sim");
        let alone = Kup::new().run(&format!("{plan} 1+2@v1.33.13{vendor}")).exits(0);
        alone.prints("the API server on cp1 may restart; it is the only one, so the API will be down");
        let three = Kup::new().run(&format!("{plan} 3+2@v1.33.13{vendor}")).exits(0);
        three.prints("the API server on 3 nodes may restart\n");
    }
}

#[test]
fn pods_of_the_only_node_start_again_on_the_same_node() {
    let impact = |cluster: &str, again: &str| {
        let plan = Kup::new().run(&format!("plan {MINOR} {cluster}"));
        plan.prints(&format!("  pods on cp1 are evicted and rescheduled {again}\n"));
    };
    impact("1+0@v1.33.4", "once it is uncordoned, because there is no other node");
    impact("1+1@v1.33.4 --without w1", "on other nodes");
}

#[test]
fn an_estimate_is_close_to_the_duration_of_the_run() {
    let kup = Kup::new();
    let plan = kup.run(&format!("plan {MINOR} --json")).exits(0).json().remove(0);
    assert_eq!(plan["verdict"], "ready_with_warnings");
    let estimated = plan["estimate"]["ms"].as_f64().unwrap();
    let events = kup.run(&format!("run {MINOR} --yes --json")).exits(0).json();
    let took = events.last().unwrap()["at"].as_f64().unwrap();
    assert!((0.7..1.5).contains(&(estimated / took)), "estimated {estimated} ms, and took {took} ms");
    // Nothing is left to do.
    let plan = kup.run("plan std/preflight --sim --set target=v1.34.2 --json").exits(0).json().remove(0);
    assert_eq!(plan["estimate"], serde_json::Value::Null);
}

#[test]
fn an_estimate_contains_the_time_between_maintenance_windows() {
    let text = r#"use std/kubeadm

playbook "Renew" { window "daily 02:00-02:03 Europe/Berlin" }

stage renew {
  each node in control_plane { certs renew left=400d }
}
"#;
    // Each node takes more than two minutes, so the third one does not fit into the first window.
    let plan = Kup::new().with("p.kup", text).run("plan p.kup --sim 3+1@v1.33.4").exits(0);
    plan.prints("\nDuration  about 7m (").prints("for its window and finishes Fri 2026-01-02 02:02 CET, ");
    let request = Kup::new().with("p.kup", text).run("plan p.kup --sim 3+1@v1.33.4 --markdown");
    request
        .prints("| window | daily 02:00-02:03 Europe/Berlin for renew, opens Thu 2026-01-01 02:00 CET |\n");
}

#[test]
fn a_plan_as_markdown_fits_into_a_change_request() {
    let kup = Kup::new();
    let plan = kup.run(&format!("plan {MINOR} 3+5@v1.33.4 --markdown --steps")).exits(0);
    assert!(plan.stdout.starts_with("# 3+5@v1.33.4 (simulated): Kubernetes v1.33.4 to"), "{}", plan.stdout);
    let json = kup.run(&format!("plan {MINOR} 3+5@v1.33.4 --json")).json().remove(0);
    let hash = json["hash"].as_str().unwrap();
    let forecast = json["forecast"].as_str().unwrap();
    plan.prints("| preflight | ready with warnings |\n")
        .prints(&format!(" --plan {}.{forecast}\n", &hash[..32]))
        .prints(&format!("| plan hash | {hash} |\n"))
        .prints("| cluster | 3+5@v1.33.4 (simulated), 8 nodes |\n")
        .prints("| parameters | target=v1.34.2 (--set) |\n")
        .prints("| window | none; changes start immediately |\n")
        .prints("| stages | preflight ")
        .prints("\n- check etcd to=v1.34.2: etcd 3.5.21 ")
        .prints("\n    preflight\n      check kubeadm upgrade\n");
    kup.run(&format!("plan {MINOR} 3+5@v1.33.4 --markdown --json")).exits(2);
    let blocked = kup.run(&format!("plan {MINOR} 3+5@v1.33.4 --markdown --fault F14@w3")).exits(4);
    blocked
        .prints("| preflight | not ready |\n")
        .prints("\n- **blocks the run** check machines to=v1.34.2: ");
}

#[test]
fn the_preflight_ends_with_a_verdict() {
    let kup = Kup::new();
    let line = "run std/preflight --sim --set target=v1.34.2 --yes";
    let ran = kup.run(line).exits(0).says("preflight: ready with warnings: check etcd to=v1.34.2\n");
    assert_eq!(ran.stderr.matches("preflight: ").count(), 1, "{}", ran.stderr);
    let ran = kup.run(&format!("{line} --fault F14@w3")).exits(4);
    ran.says("preflight: not ready: check machines to=v1.34.2\nnothing was changed\n");
    // A playbook without checks has no verdict.
    let kup = kup.with("p.kup", "playbook \"p\"\nstage s { run command \"date\" on=first(workers) }\n");
    let ran = kup.run("run p.kup --sim 1+1@v1.33.4 --yes").exits(0);
    assert!(!ran.stderr.contains("preflight: "), "{}", ran.stderr);
}

#[test]
fn a_plan_is_not_ready_if_a_check_fails_now_and_a_command_runs_before_it() {
    let book = |before: &str| {
        format!(
            "use std/preflight\n\nplaybook \"Restart\"{before}\n\nstage preflight {{ check disruption budgets }}\n\n\
             stage workers {{\n  each node in workers {{\n    drain\n    run command \"restart\"\n    uncordon\n  }}\n}}\n"
        )
    };
    let silence = " { before { run command \"silence on\" on=local } }";
    let kup = Kup::new().with("first.kup", book("")).with("later.kup", book(silence));
    let fault = "--sim 1+2@v1.33.4 --fault F26@w1";
    let first = kup.run(&format!("plan first.kup {fault}")).exits(4);
    first.prints("blocked by check disruption budgets;").prints("\nverdict: not ready\n");
    // The command could fix the problem, so the run may start.
    let later = kup.run(&format!("plan later.kup {fault} --steps")).exits(0);
    later
        .prints("? check disruption budgets  currently fails; checked again at this point\n")
        .prints("! check disruption budgets: PDB default/stubborn-w1 allows 0 pods")
        .prints("\nverdict: not ready yet; checked again during the run\n");
    let plan = kup.run(&format!("plan later.kup {fault} --json")).exits(0).json().remove(0);
    assert_eq!(plan["verdict"], "ready_with_warnings");
    assert_eq!(plan["fails_now"][0]["step"], "preflight/check-disruption-budgets");
}

#[test]
fn the_status_of_a_run_is_also_there_for_programs() {
    let kup = Kup::new();
    kup.run(&format!("run {MINOR} --yes --fault F56@w3")).exits(3);
    kup.run("status").exits(0).prints("time left: about ");
    let status = kup.run("status --json").exits(0).json().remove(0);
    let why = kup.run("why --json").exits(0).json().remove(0);
    assert_eq!((&status["type"], &status["state"]), (&"status".into(), &"paused".into()));
    assert_eq!((&status["causes"], &status["next"]), (&why["causes"], &why["next"]));
    assert!(status["paused"].as_str().unwrap().contains("w3"), "{status}");
    assert!(status["left"].as_u64().unwrap() > 60_000, "{status}");
    let steps = &status["steps"];
    let counts = ["waiting", "running", "done", "skipped", "failed", "undone"];
    let sum: u64 = counts.iter().map(|count| steps[count].as_u64().unwrap()).sum();
    assert_eq!(steps["all"].as_u64(), Some(sum), "{steps}");
    assert_eq!(status["stages"][0]["stage"], "preflight");
}

#[test]
fn a_plan_and_a_run_say_when_and_where_the_point_of_no_return_is() {
    let kup = Kup::new();
    let upgrade = "std/kubeadm-minor --sim 1+1@v1.33.4 --set target=v1.34.2";
    let planned = kup.run(&format!("plan {upgrade} --set rollback_window=7d")).exits(0);
    planned.prints("until `kubeadm upgrade apply` starts again on cp1 (about 7d01h into the run");
    // Each simulated day of a run takes about one second.
    kup.run(&format!("run {upgrade} --set rollback_window=1h --yes")).exits(3);
    for command in ["status", "why", "report"] {
        let ran = kup.run(command).exits(0);
        ran.prints("After that, `kup rollback` cannot restore the old version").prints("kup rollback 2");
    }
}

#[test]
fn the_point_of_no_return_is_the_first_of_the_steps_whose_order_only_the_run_decides() {
    let lanes = |order: &str, body: &str| {
        format!(
            "use std/etcd\n\nplaybook \"Repair etcd\"\n\nstage repair {{\n  each node in etcd{order} {{\n    \
             let member = read etcd member\n    {body}\n  }}\n}}\n\ntask leads (node: node) {{\n  \
             let member = read etcd member node\n  gives member.leads\n}}\n"
        )
    };
    let command = "`run command` starts on";
    let script = "`run script` starts on";
    let each = "the first of cp1, cp2, cp3";
    for (order, body, until) in [
        ("", "run command \"a\"", format!("{command} cp1")),
        (" order by leads(node) last", "run script \"./a.sh\"", format!("{script} {each}")),
        ("", "when member.leads { run command \"a\" }", format!("{command} {each}")),
        (
            "",
            "when member.leads { run command \"a\" } else { run script \"./a.sh\" }",
            format!("{command} {each} or {script} {each}"),
        ),
    ] {
        let kup = Kup::new().with("repair.kup", lanes(order, body)).with("a.sh", "true\n");
        let plan = kup.run("plan repair.kup --sim 3+1@v1.33.4").exits(0);
        plan.prints(&format!("until {until} (less than 1m into the run): `kup rollback`"));
    }
}
