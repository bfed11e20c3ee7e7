//! A run that has left out or lost a node is "done, except" this node in every view, and proposes the command for it.

use serde_json::json;

use crate::cli::run_id;
use crate::cli::watch::live_page;
use crate::support::{Kup, Ran};

const UPGRADE: &str = "upgrade v1.37.3 --sim 1+3@v1.36.8 --yes";

const REPAIR: &str = "playbook \"Repair\"\n\nstage repair {\n  \
    each node in workers where name == \"w2\" { run command \"swapoff -a\" }\n}\n";

/// Leaves out w2, whose new kubelet does not start because of swap.
fn without_broken_worker(kup: &Kup) -> Ran {
    kup.run(&format!("{UPGRADE} --fault F53@w2 --accept swap@w2 --why later")).exits(3);
    kup.run("resume --without w2 --yes").exits(0)
}

/// Runs the command that `kup status` proposes for a run.
fn run_next(kup: &Kup, run: &str) -> Ran {
    let status = kup.run(&format!("status {run} --json")).json().remove(0);
    let command = status["next"][0].as_str().unwrap().strip_prefix("kup ").unwrap();
    kup.run(&format!("{command} --yes"))
}

#[test]
fn every_view_warns_of_a_node_that_was_excluded() {
    let kup = Kup::new().env("CLICOLOR_FORCE", "1");
    let yellow = "\x1b[33mdone, except w2";
    let ran = without_broken_worker(&kup).prints(" finished done, except w2\n").says(yellow);
    let command = format!("kup upgrade v1.37.3 --only w2 --sim run:{}", run_id(&kup));
    ran.says(&command);
    kup.run("status").prints(yellow).prints(&command);
    kup.run("runs").prints(yellow);
    kup.run("why").prints("\x1b[33m\x1b[1mrun ").prints(" is done, except w2").prints(&command);
    kup.run("why w2").prints("w2 failed, and was excluded").prints("running with swap on is not supported");
    for view in ["watch", &format!("resume {} --yes", run_id(&kup))] {
        kup.run(view).exits(0).says(yellow).says(&command);
    }
    for page in [kup.run("report").stdout, live_page(&kup)] {
        assert!(
            page.contains("class=\"state s-except\">done, except w2<") && page.contains(&command),
            "{page}"
        );
    }
    for (view, field) in [("status", "state"), ("why", "state"), ("runs", "state"), ("show", "outcome")] {
        let last = kup.run(&format!("{view} --json")).json().pop().unwrap();
        assert_eq!((&last[field], &last["except"]), (&json!("done"), &json!({"w2": "left_out"})), "{view}");
    }
}

#[test]
fn after_the_repair_the_proposed_command_finishes_the_job() {
    let kup = Kup::new().with("repair.kup", REPAIR);
    without_broken_worker(&kup);
    let first = run_id(&kup);
    let validate = format!("run std/validate --sim run:{first} --yes");
    let ran =
        kup.run(&validate).exits(4).says("check health: node w2 is NotReady").says("running with swap on");
    assert!(!ran.stderr.contains("after the upgrade"), "{}", ran.stderr);

    kup.run(&format!("run repair.kup --sim run:{first} --yes")).exits(0);
    run_next(&kup, &first).exits(0).prints("w2 done uncordon").prints(" finished done\n");
    kup.run(&validate).exits(0);
    let status = kup.run(&format!("status {first}")).prints("excluded: w2; completed by a later run");
    assert!(!status.stdout.contains("next: "), "{}", status.stdout);
}

#[test]
fn a_node_that_is_excluded_from_the_start_is_an_exception_too() {
    let kup = Kup::new();
    let ran = kup.run(&format!("{UPGRADE} --without w2 --with std/chat")).exits(0).says(" done, except w2: ");
    ran.prints("kup: stage workers is done, except w2").prints("kup: the run is done, except w2");
    let first = run_id(&kup);
    kup.run("why w2").exits(0).prints("w2 was excluded from the run");
    // This run has another simulated cluster, so it does not finish the job.
    kup.run(UPGRADE).exits(0);
    run_next(&kup, &first).exits(0).prints("w2 done restart kubelet").prints("kup: the run is done\"");
}

#[test]
fn a_lost_node_is_named_also_with_quiet() {
    let kup = Kup::new();
    kup.run(&format!("{UPGRADE} --fault F57@w2 --quiet")).exits(0).says(" is done, except w2\n");
    let command = "if the lost node rejoins: kup upgrade v1.37.3 --only w2 ";
    kup.run("status").prints("nodes: 3 of 4 done, 1 lost\n").prints(command);
    let status = kup.run("status --json").json().remove(0);
    assert_eq!((&status["except"], &status["next"]), (&json!({"w2": "lost"}), &json!([])));
}

#[test]
fn a_fleet_names_the_exceptions_of_its_clusters() {
    let playbook = "playbook \"Restart\"\n\nstage restart {\n  each node in workers {\n    run command \"systemctl restart app\"\n    \
        if node != first(workers) { read command \"cat /etc/app.conf\" }\n  }\n}\n";
    let fleet = "playbook = \"app.kup\"\n[[wave]]\nname = \"dev\"\nclusters = [\"a\"]\n[cluster]\na.sim = \"1+2@v1.36.8\"\n";
    let kup = Kup::new().with("app.kup", playbook).with("fleet.toml", fleet);
    kup.run("fleet run --yes").exits(3).prints("No such file or directory");
    kup.run("resume --without w2 --yes").exits(0);
    for command in ["fleet run --yes", "fleet status"] {
        let ran = kup.run(command).exits(0).prints("1 done (1 with nodes excluded)");
        ran.prints("dev/a done, except w2\nnext: kup run ").prints(" --only w2 ");
    }
    assert_eq!(kup.run("fleet status --json").json()[1]["except"], json!({"w2": "left_out"}));
}
