//! Tests of the rehearsal that judges each plan.

use std::fs;

use crate::support::{Kup, Ran, repository, side_by_side};

/// Returns a playbook that runs some steps on each node of a set.
fn each(set: &str, steps: &str) -> String {
    format!("playbook \"Own commands\"\n\nstage work {{\n  each node in {set} {{\n{steps}\n  }}\n}}\n")
}

fn plan(text: &str, shape: &str) -> Ran {
    Kup::new().with("my.kup", text).run(&format!("plan my.kup --sim {shape}"))
}

#[track_caller]
fn is_refused(text: &str, shape: &str, code: &str) {
    let ran = plan(text, shape);
    assert!(
        ran.code == 4 && ran.stderr.contains(&format!("error[{code}]: in a simulated")),
        "{text}{}",
        ran.stderr
    );
}

#[track_caller]
fn is_accepted(text: &str, shape: &str) -> Ran {
    let ran = plan(text, shape);
    assert!(ran.code == 0 && !ran.all().contains("unverified: "), "{text}{}", ran.stderr);
    ran
}

/// `tests/runbooks` has playbooks as users write them. Line 1 has the verdict, and line 2 the cluster. A verdict can name a text
/// that kup must print.
#[test]
fn each_runbook_gets_its_verdict() {
    let folder = repository().join("tests/runbooks");
    let files = fs::read_dir(&folder).unwrap().map(|entry| entry.unwrap().path());
    let files: Vec<_> = files.filter(|path| path.extension().is_some_and(|end| end == "kup")).collect();
    assert!(files.len() > 80);
    let wrong = side_by_side(&files, |path| {
        let text = fs::read_to_string(path).unwrap();
        let mut lines = text.lines();
        let verdict = lines.next().unwrap();
        let shape = lines.next().unwrap().trim_start_matches("# sim: ");
        let shape =
            if shape.ends_with(".toml") { folder.join(shape).display().to_string() } else { shape.into() };
        let file = format!("{} --path {}", path.display(), folder.join("lib").display());
        let kup = Kup::new();
        let check = kup.run(&format!("check {file}"));
        let plan = kup.run(&format!("plan {file} --sim {shape}"));
        let said = format!("{}{}", check.stderr, plan.all());
        let (verdict, wanted) =
            verdict.split(':').next().unwrap().split_once(" with ").unwrap_or((verdict, ""));
        let is_right = match verdict.starts_with("# must pass") {
            true => check.code == 0 && plan.code == 0,
            false => plan.code == 4,
        };
        let is_right = is_right && said.contains(wanted.trim_matches('`'));
        if is_right { Vec::new() } else { vec![format!("{}: {verdict}\n{said}", path.display())] }
    });
    assert!(wrong.is_empty(), "{} playbooks:\n{}", wrong.len(), wrong.join("\n"));
}

#[test]
fn each_way_to_stop_a_full_node_is_refused() {
    for line in [
        "reboot",
        "sudo /sbin/shutdown -r now",
        "apt update && apt -qy dist-upgrade && systemctl reboot -i",
        "nohup sh -c 'sleep 2; poweroff' >/dev/null 2>&1 &",
        "if [ -f /var/run/reboot-required ]; then shutdown -r +30; fi",
        "kubectl cordon $(hostname) && env A=1 init 6",
    ] {
        is_refused(&each("workers", &format!("run command {line:?}")), "1+3@v1.33.4", "K0806");
    }
    let script = "#!/usr/bin/env bash\nset -euo pipefail\nown-tool --all\nreboot\n";
    let kup = Kup::new().with("my.kup", each("workers", "run script \"./up.sh\"")).with("up.sh", script);
    assert!(kup.run("run my.kup --sim 0+3@v1.33.4-eks --yes").exits(4).stderr.contains("w1 went down"));
    assert!(kup.run("runs --json").stdout.is_empty(), "nothing has started");
}

#[test]
fn each_way_to_stop_all_control_plane_nodes_is_refused() {
    for (line, shape) in [
        ("cd /etc/kubernetes/manifests && mv *.yaml /tmp/", "3+1@v1.33.4"),
        ("cp /root/new/kube-apiserver.yaml /etc/kubernetes/manifests/", "3+1@v1.33.4"),
        ("rm /etc/kubernetes/manifests/etcd.yaml", "3+1@v1.33.4"),
    ] {
        is_refused(&each("control_plane", &format!("run command {line:?}")), shape, "K0802");
    }
}

#[test]
fn commands_on_this_machine_are_judged_too() {
    let local = |line: &str| each("workers", &format!("run command {line:?} on=local"));
    is_refused(&local("ssh -o BatchMode=yes ops@${node} sudo reboot"), "1+3@v1.33.4", "K0806");
    is_refused(&local("kubectl delete node ${node}"), "1+3@v1.33.4", "K0807");
    is_accepted(&local("kubectl delete pod -l node ${node}-0"), "1+3@v1.33.4");
}

#[test]
fn a_kubelet_that_stays_stopped_is_a_warning() {
    let ran = is_accepted(&each("control_plane", "run command \"systemctl stop kubelet\""), "1+1@v1.33.4");
    assert!(ran.stdout.contains("the kubelet on cp1 is not running"), "{}", ran.stdout);
}

#[test]
fn safe_commands_of_the_user_are_accepted() {
    let drained = r#"run command "kubectl --context prod drain ${node} --ignore-daemonsets" on=local
        run command "shutdown -r +1"
        soak 3m
        run command "kubectl uncordon ${node}" on=local"#;
    is_accepted(&each("workers", drained), "1+3@v1.33.4");
    is_accepted(
        &each("workers", "drain\nrun command \"(sleep 2; reboot) &\"\nsoak 1m\nuncordon"),
        "1+3@v1.33.4",
    );
    let allowed = "run command \"shutdown -r +1\" { allow drain-first \"only batch jobs\" }\nsoak 3m";
    is_accepted(&each("workers", allowed), "1+3@v1.33.4");
    let waits = r#"run command "sed -i 's/a=1/a=2/' /etc/kubernetes/manifests/kube-apiserver.yaml"
        wait until "own-probe https://localhost:6443""#;
    is_accepted(&each("control_plane", waits), "3+1@v1.33.4");
    let ran = is_accepted(&each("workers", "run command \"echo reboot; own-tool reboot\""), "1+3@v1.33.4");
    assert!(ran.stdout.contains("cannot simulate these commands: own-tool\n"), "{}", ran.stdout);
}

#[test]
fn a_claim_is_believed_only_if_the_simulator_does_not_know_better() {
    let with = |line: &str| {
        each("workers", "empty\nreboot always=true\nuncordon")
            + &format!(
                "\ntask empty (node: node = here)\n  ensures drained(node)\n{{\n  run command {line:?} on=local\n}}\n"
            )
    };
    is_refused(&with("kubectl cordon ${node}"), "1+3@v1.33.4", "K0806");
    // `uncordon` leaves the cordon of another tool, so in the end no worker takes pods.
    is_refused(&with("own-drain ${node}"), "1+3@v1.33.4", "K0807");
    let fill = "task fill (node: node = here)\n  ends drained(node)\n{\n  run command \"kubectl uncordon ${node}\"\n}\n";
    let kup = Kup::new().with("my.kup", with("own-drain ${node}").replace("uncordon", "fill") + fill);
    kup.run("run my.kup --sim 1+3@v1.33.4 --yes").exits(0);
    kup.run("rehearse my.kup --sim 1+3@v1.33.4 --seeds 0").exits(0);
}

#[test]
fn an_unknown_command_counts_only_for_the_claims_of_its_own_task() {
    let notify = "run command \"my-notifier start\" on=local";
    let cordon = "run command \"kubectl cordon ${node}\" on=local";
    let with = |before: &str, body: &str| {
        each("workers", &format!("{before}\nreboot always=true\nrun command \"kubectl uncordon ${{node}}\""))
            + &format!("task empty (node: node = here)\n  ensures drained(node)\n{{\n{body}\n}}\n")
            + &format!("task close (node: node = here) {{ {cordon} }}\n")
            + &format!("task announced () {{\n{notify}\nempty\n}}\n")
    };
    for before in [&format!("{notify}\nempty"), &format!("parallel {{\n{notify}\nempty\n}}"), "announced"] {
        is_refused(&with(before, cordon), "1+1@v1.33.4", "K0806");
    }
    is_accepted(&with("empty", "run command \"own-drain ${node}\" on=local\nclose node"), "1+1@v1.33.4");
}

#[test]
fn a_few_workers_stand_for_a_large_cluster() {
    let stop = "run command \"systemctl stop kubelet\"\nsoak 1m\nrun command \"systemctl start kubelet\"";
    let ran = is_accepted(&each("workers batch=20", stop), "1+50@v1.33.4");
    assert!(ran.stdout.contains("the plan was rehearsed with 3 of 50 workers"), "{}", ran.stdout);
    is_refused(&each("workers batch=50", stop), "1+50@v1.33.4", "K0807");
    let one = each("workers", "run command \"date\"\nif node.name == \"w37\" { run command \"reboot\" }");
    assert!(plan(&one, "1+50@v1.33.4").exits(4).stderr.contains("w37 went down"));
}

#[test]
fn a_rehearsal_runs_no_command_on_this_machine() {
    let text =
        each("workers", "run command \"touch HERE/ran\" on=local\nrun command \"own-tool\" stdin=token")
            .replace(
                "\nstage",
                "\nparam token: secret = command(\"touch HERE/read; echo hunter2\")\n\nstage",
            );
    let kup = crate::cli::with_playbook(Kup::new(), "my.kup", &text);
    let ran = kup.run("plan my.kup --sim 1+1@v1.33.4").exits(0);
    assert!(ran.all().contains("own-tool") && !ran.all().contains("stopped"), "{}", ran.stderr);
    assert!(!kup.path("ran").exists() && !kup.path("read").exists());
}

/// Returns a playbook with some steps outside of a lane, and then some on each worker.
fn after(first: &str, steps: &str) -> String {
    each("workers", steps).replace("stage work", &format!("stage first {{\n{first}\n}}\n\nstage work"))
}

const UNDRAINED: &str = "run command \"reboot\"\nwait healthy";
const DRAINED: &str = "drain\nrun command \"reboot\"\nwait healthy\nuncordon";

#[test]
fn the_steps_after_one_that_fails_in_the_simulation_are_judged() {
    let gate = "task gate () script \"\"\" stop(\"no\") \"\"\"\n";
    for (first, rest) in [
        ("wait rollout deployment \"api\" namespace=\"other\"", ""),
        ("let state = read command \"false\" on=local\nrun command \"echo ${state}\" on=local", ""),
        ("run command \"exit 3\" on=local", ""),
        ("gate", gate),
        ("run command \"true\" on=local", &format!("{gate}on stage work started {{ gate }}\n")),
    ] {
        is_refused(&(after(first, UNDRAINED) + rest), "1+2@v1.33.4", "K0806");
        is_accepted(&(after(first, DRAINED) + rest), "1+2@v1.33.4");
    }
    let ran = is_accepted(&after("run command \"exit 3\" on=first(workers)", DRAINED), "1+2@v1.33.4");
    assert!(ran.stdout.contains("- the rehearsal assumes that `run command"), "{}", ran.stderr);
}

#[test]
fn the_lanes_are_judged_if_the_simulation_does_not_know_their_order() {
    let leads =
        "task leads (node: node) {\nlet role = read command \"role\" on=node\ngives role == \"leader\"\n}\n";
    is_refused(&(each("workers order by leads(node) last", UNDRAINED) + leads), "1+2@v1.33.4", "K0806");
    is_accepted(&(each("workers order by leads(node) last", DRAINED) + leads), "1+2@v1.33.4");
}

#[test]
fn a_node_is_healthy_after_a_wait_for_it() {
    let cycle = "drain\nrun command \"poweroff\"\nrun command \"power-on ${node}\" on=local\nsoak 2m\nwait healthy\nuncordon";
    is_accepted(&each("workers", cycle), "1+2@v1.33.4");
    is_refused(&each("workers", &format!("{cycle}\nrun command \"reboot\"")), "1+2@v1.33.4", "K0806");
    let stop = |wait: &str| {
        let away = "run command \"mv /etc/kubernetes/manifests/etcd.yaml /root/\"\nrun command \"own-restore\"\nsoak 1m";
        each("control_plane", &format!("{away}\n{wait}"))
    };
    is_accepted(&stop("wait healthy control_plane"), "3+1@v1.33.4");
    // This wait says nothing about the member.
    is_refused(&stop("wait rollout deployment \"api\" namespace=\"other\""), "3+1@v1.33.4", "K0802");
}

#[test]
fn a_pause_by_a_law_refuses_the_plan() {
    let text = each("etcd", "run command \"systemctl stop etcd\"")
        + "stage start { each node in etcd { run command \"systemctl start etcd\" } }\n";
    let shape =
        "version = \"v1.33.4\"\ncontrol_plane = 3\netcd = { hosts = 3 }\n[[pool]]\nname = \"w\"\ncount = 1\n";
    let kup = Kup::new().with("my.kup", text).with("etcd.toml", shape);
    kup.run("plan my.kup --sim etcd.toml")
        .exits(4)
        .says("error[K0802]: in a simulated run, `work/e2/run-command` cannot start");
}

#[test]
fn a_law_that_the_simulation_cannot_judge_does_not_stop_the_rehearsal() {
    let replace = |last: &str| {
        let text = after("run command \"terraform apply\" on=local", "drain\ndelete node");
        format!("use std/replace\n{text}stage last {{ run command {last:?} on=first(control_plane) }}\n")
    };
    is_accepted(&replace("date"), "1+2@v1.33.4");
    is_refused(&replace("reboot"), "1+2@v1.33.4", "K0806");
}

#[test]
fn both_sides_of_each_when_are_judged() {
    let with = |steps: &str| {
        let reads = "let a = read command \"own-tool a\"\nlet b = read command \"own-tool b\"";
        each("workers", &format!("{reads}\n{steps}"))
    };
    let guarded = |drain: &str, reboot: &str| {
        with(&format!(
            "when {drain} {{ drain }}\nwhen {reboot} {{\n{UNDRAINED}\n}}\nwhen {drain} {{ uncordon }}"
        ))
    };
    is_refused(&with(&format!("when a == \"yes\" {{\n{UNDRAINED}\n}}")), "1+2@v1.33.4", "K0806");
    is_refused(&guarded("a == \"yes\"", "b == \"yes\""), "1+2@v1.33.4", "K0806");
    is_refused(&guarded("a == \"yes\"", "a != \"no\""), "1+2@v1.33.4", "K0806");
    is_accepted(&guarded("a != \"no\"", "a == \"yes\""), "1+2@v1.33.4");
    is_accepted(&guarded("a == \"yes\" or b == \"yes\"", "b == \"yes\""), "1+2@v1.33.4");
}

#[test]
fn a_command_is_judged_if_only_the_real_node_needs_it() {
    let text = each("workers", "run command \"reboot\" unless=\"! test -f /var/run/reboot-required\"");
    let shape =
        "version = \"v1.33.4\"\ncontrol_plane = 1\n[[pool]]\nname = \"w\"\ncount = 2\nreboot_wanted = true\n";
    let kup = Kup::new().with("my.kup", text).with("pending.toml", shape);
    kup.run("plan my.kup --sim pending.toml").exits(4).says("error[K0806]: in a simulated");
}

#[test]
fn a_folder_of_patches_does_not_stop_the_rehearsal() {
    let plan = "plan std/kubeadm-minor --sim 1+1@v1.33.4 --fault F62@cp1 --set target=v1.34.2";
    let planned = Kup::new().run(&format!("{plan} --set patches=/etc/kubernetes/patches")).exits(0);
    assert!(!planned.all().contains("the rehearsal stopped"), "{}", planned.stderr);
}

#[test]
fn steps_that_the_rehearsal_cannot_judge_must_be_accepted() {
    let kup = Kup::new().with("my.kup", each("workers", "run command \"false && reboot\""));
    let refused = kup.run("plan my.kup --sim 1+2@v1.33.4").exits(4);
    refused.says("w1 run command \"false && reboot\": unverified: ").says("--accept unjudged-steps --why");
    kup.run("run my.kup --sim 1+2@v1.33.4 --yes").exits(4);
    let accepted = kup.run("plan my.kup --sim 1+2@v1.33.4 --accept unjudged-steps --why checked").exits(0);
    assert!(!accepted.prints("unverified: ").all().contains("no check reports it"));
}

#[test]
fn a_reboot_that_the_simulator_does_not_reach_needs_a_drain_or_an_acceptance() {
    for line in
        ["own-check || reboot", "main() { shutdown -r now; }; main", "while own-check; do reboot; done"]
    {
        let step = format!("run command {line:?}");
        plan(&each("workers", &step), "1+2@v1.33.4").exits(4).says("unverified: it may shut down its node");
        is_accepted(&each("workers", &format!("drain\n{step}\nuncordon")), "1+2@v1.33.4");
    }
}

#[test]
fn the_rollback_of_a_playbook_without_undo_blocks_is_rehearsed() {
    for change in [r#"write file "/etc/a" text="new""#, r#"run command "touch /etc/a" keeps="/etc/a""#] {
        let text = each("workers", &format!("{change}\nwait until \"cat /etc/a\" {{ timeout 1m }}"));
        is_accepted(&text, "1+1@v1.33.4").prints("fails in the simulated rollback: this wait fails on w1");
    }
}

#[test]
fn a_plan_is_rehearsed_past_an_object_that_the_model_lacks() {
    let field = r#"ensure field "data.a" "b" of="ConfigMap/app" namespace="default""#;
    let text = format!("playbook \"Field\"\nstage work {{\n{field}\n}}\n");
    is_accepted(&text, "1+1@v1.33.4").prints("- the rehearsal assumes that `ensure field");
}

#[test]
fn a_plan_with_only_verbs_of_kup_is_rehearsed_past_a_wait() {
    let text =
        after("wait rollout deployment \"api\" namespace=\"other\"", "drain\nreboot always=true\nuncordon");
    is_accepted(&text, "1+2@v1.33.4").prints("- the rehearsal assumes that `wait rollout");
}

#[test]
fn a_plan_that_is_too_large_for_a_rehearsal_must_be_accepted() {
    let words: Vec<String> = (0..700).map(|number| format!("\"{number}\"")).collect();
    let steps =
        format!("each word in [{}] {{ run command \"own-tool ${{word}}\" on=node }}", words.join(", "));
    plan(&each("workers", &steps), "1+3@v1.33.4")
        .exits(4)
        .says("the plan was not rehearsed [unjudged-steps]");
}

#[test]
fn a_cordon_of_several_nodes_leaves_their_pods_running() {
    let pool = "nodes(\"w1\", \"w2\")";
    let text = each(pool, "cordon") + &format!("stage reboot {{ each node in {pool} {{\n{DRAINED}\n}} }}\n");
    Kup::new().with("my.kup", text).run("run my.kup --sim 1+4@v1.33.4 --yes").exits(0);
}

#[test]
fn a_simulated_run_that_breaks_a_law_is_not_done() {
    // Only the run has the fault, so only there the first command fails and the node reboots.
    let text = each("workers", "run command \"apt-get update || shutdown -r +1\"");
    let test = "\ntest \"mirror\" {\n  on sim(1+2@v1.33.4)\n  fault F04@w1\n  expect done\n}\n";
    let kup = Kup::new().with("my.kup", text + test);
    kup.run("run my.kup --sim 1+2@v1.33.4 --yes").exits(0);
    let ran = kup.run("run my.kup --sim 1+2@v1.33.4 --fault F04@w1 --yes").exits(6);
    assert!(ran.stderr.contains("K0806 drain-first at `work/w1/run-command`"), "{}", ran.stderr);
    assert!(!ran.stderr.contains(" done: "), "{}", ran.stderr);
    let ran = kup.run("test my.kup");
    assert!(
        ran.code != 0 && format!("{}{}", ran.stdout, ran.stderr).contains("safety rule violated: K0806"),
        "{}",
        ran.stderr
    );
}

#[test]
fn a_rollback_waits_for_a_script_that_calls_stop_and_not_for_one_that_has_the_word() {
    let waits = |script: &str| {
        let text = format!(
            "playbook \"p\"\nstage s {{\n  run command \"a\" on=local {{ undo {{ run command \"b\" on=local }} }}\n  \
             read command \"false\" on=local {{ retry 0 }}\n}}\ntask tell () script \"\"\" {script} \"\"\"\n\
             on step failed {{ tell }}\non failure {{ rollback }}\n"
        );
        let events =
            Kup::new().with("my.kup", text).run("run my.kup --sim hosts:a --yes --json").exits(5).json();
        let place = |kind: &str| events.iter().position(|event| event["type"] == kind).unwrap();
        place("hook_ended") < place("rollback_started")
    };
    assert!(waits(r#"if reason == "" { stop("no reason") }"#));
    assert!(!waits(r#"say("do not stop or wait")"#));
}

#[test]
fn the_programs_of_a_command_decide_the_warning_of_an_outage() {
    let said = |step: &str| {
        let kup =
            Kup::new().with("my.kup", each("nodes batch=2", step)).with("up.sh", "#!/bin/sh\npkill app\n");
        kup.run("plan my.kup --sim hosts:a,b,c").exits(0).stdout
    };
    for step in [r#"run command "sh -c 'systemctl try-restart app'""#, r#"run script "./up.sh""#] {
        assert!(said(step).contains("on 2 of 3 nodes at the same time. If"), "{step}");
    }
    assert!(said(r#"run command "bounce app""#).contains("kup cannot tell whether it interrupts a service"));
    assert!(!said(r#"run command "echo never stop the app""#).contains("at the same time"));
}
