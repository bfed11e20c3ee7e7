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
    assert!(ran.code == 0 && !ran.stderr.contains("rehearsal stopped"), "{text}{}", ran.stderr);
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
        let (verdict, shape) = (lines.next().unwrap(), lines.next().unwrap().trim_start_matches("# sim: "));
        let shape =
            if shape.ends_with(".toml") { folder.join(shape).display().to_string() } else { shape.into() };
        let file = format!("{} --path {}", path.display(), folder.join("lib").display());
        let kup = Kup::new();
        let (check, plan) =
            (kup.run(&format!("check {file}")), kup.run(&format!("plan {file} --sim {shape}")));
        let said = format!("{}{}", check.stderr, plan.stderr);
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
    assert!(ran.stderr.contains("the kubelet of cp1 does not run"), "{}", ran.stderr);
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
    assert!(ran.stderr.contains("does not know what these commands change: own-tool\n"), "{}", ran.stderr);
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
fn a_few_workers_stand_for_a_large_cluster() {
    let stop = "run command \"systemctl stop kubelet\"\nsoak 1m\nrun command \"systemctl start kubelet\"";
    let ran = is_accepted(&each("workers batch=20", stop), "1+50@v1.33.4");
    assert!(ran.stderr.contains("rehearsed this plan with 3 of 50 workers"), "{}", ran.stderr);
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
    let kup = super::with_playbook(Kup::new(), "my.kup", &text);
    let ran = kup.run("plan my.kup --sim 1+1@v1.33.4").exits(0);
    assert!(ran.stderr.contains("own-tool") && !ran.stderr.contains("stopped"), "{}", ran.stderr);
    assert!(!kup.path("ran").exists() && !kup.path("read").exists());
}

#[test]
fn a_rehearsal_that_stops_is_a_note() {
    let ran =
        plan(&each("workers", "run command \"exit 3\"\nrun command \"reboot\""), "1+2@v1.33.4").exits(0);
    assert!(ran.stderr.contains("note: the rehearsal stopped on w1"), "{}", ran.stderr);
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
        ran.code != 0 && format!("{}{}", ran.stdout, ran.stderr).contains("a broken law: K0806"),
        "{}",
        ran.stderr
    );
}
