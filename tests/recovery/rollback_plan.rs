//! The structure of a playbook decides its rollback, and the plan and the prompt list it.

use super::careful_rollback::{FILE, each, roll_back, run};
use crate::support::Kup;

const SIM: &str = "1+1@v1.36.8 --answer ask...=ready";
const WAIT: &str = r#"wait until "ask | grep -q ready""#;

/// Runs a lane that writes a file, runs a command without an undo, and waits.
fn configure(content: &str, command: &str, wait: &str) -> Kup {
    let file = format!(r#"write file "/etc/a" text="{content}""#);
    let command = format!(r#"run command "{command}" {{ allow no-undo "it is harmless" }}"#);
    run(SIM, &[&each("workers", &[&file, &command, wait])], 0)
}

fn plan(kup: &Kup) -> String {
    let ran = kup.run(&format!("plan p.kup --sim {SIM}")).exits(0);
    format!("{}{}", ran.stdout, ran.stderr)
}

#[test]
fn the_plan_and_the_prompt_list_what_runs() {
    let kup = configure("a", "systemctl restart app", WAIT);
    let list =
        format!(r#"w1: undo write file /etc/a, repeat run command "systemctl restart app", repeat {WAIT}"#);
    let shown = plan(&kup);
    assert!(shown.contains(&list) && !shown.contains("does not undo"), "{shown}");
    kup.run("rollback --yes").exits(0).says(&list);
}

#[test]
fn a_similar_word_in_a_file_and_a_restart_in_two_commands_change_nothing() {
    let kup = configure("ready_timeout = 5", "systemctl stop app && systemctl start app", WAIT);
    assert_eq!(roll_back(&kup, 0), "s0/w1/write-file s0/w1/run-command s0/w1/wait-until");
}

#[test]
fn an_unknown_command_is_omitted_and_reported() {
    let kup = configure("a", "purge-cache-no-restart.sh", WAIT);
    assert!(plan(&kup).contains("replace `allow no-undo` with `undo { run command"));
    kup.run("rollback --yes").exits(0).says("omit run command").prints("run it again after the rollback");

    let harmless = configure("a", "touch /etc/done", WAIT);
    assert!(!plan(&harmless).contains("cannot tell"));
}

#[test]
fn a_notification_after_the_nodes_is_listed_without_a_warning() {
    let announce = r#"run command "announce" on=local { allow no-undo "it only informs" }"#;
    let shown = plan(&run(SIM, &[&each("workers", &[FILE]), announce], 0));
    assert!(shown.contains("omit run command") && !shown.contains("will not repeat"), "{shown}");
}

#[test]
fn an_author_decides_whether_a_wait_is_repeated() {
    let own_undo = format!("{{ undo {{ {WAIT} }} }}");
    let allow = r#"{ allow no-undo "it checks the change" }"#;
    for (content, policy, repeats) in [("ready", "", false), ("ready", &own_undo, true), ("a", allow, false)]
    {
        let kup = configure(content, "systemctl restart app", &format!("{WAIT} {policy}"));
        let shown = plan(&kup);
        assert_eq!(shown.contains("cannot tell whether it checks"), policy.is_empty(), "{shown}");
        assert!(!shown.contains("K1012"), "{shown}");
        assert_eq!(roll_back(&kup, 0).contains("wait-until"), repeats, "{policy}");
    }
}

#[test]
fn a_handler_is_undone_after_its_file_unless_its_undo_needs_the_file() {
    for (command, undo, exit, order) in [
        ("trust", "trust --fresh", 0, "s0/w1/write-file s0/w1/run-command"),
        ("false", "trust --fresh", 3, "s0/w1/write-file s0/w1/run-command"),
        ("app enable", "app disable", 0, "s0/w1/run-command s0/w1/write-file"),
    ] {
        let handler =
            format!(r#"when a.changed {{ run command "{command}" {{ undo {{ run command "{undo}" }} }} }}"#);
        let kup = run(SIM, &[&each("workers", &[&format!("let a = {FILE}"), &handler])], exit);
        assert_eq!(roll_back(&kup, 0), order, "{command}");
    }
}

#[test]
fn each_namespace_is_back_before_an_earlier_stage_is_uninstalled() {
    let install = r#"run command "mesh install" on=HOST { undo { run command "mesh uninstall" on=HOST } }"#;
    let pods = r#"each space in ["default", "kube-system"] {
        ensure label "rev" "new" of="Namespace/${space}"
        run command "mesh restart ${space}" on=HOST { allow no-undo "it only restarts" }
        wait until "ask ${space}" on=HOST
    }"#;
    let lanes = ["kube-system", "default"]
        .map(|at| format!("s1/{at}/ensure-label s1/{at}/run-command s1/{at}/wait-until"));

    for host in ["local", "first(control_plane)"] {
        let kup = run(SIM, &[&install.replace("HOST", host), &pods.replace("HOST", host)], 0);
        let order = roll_back(&kup, 0);
        assert!(order.starts_with(&format!("{} s0/run-command", lanes.join(" "))), "{host}: {order}");
    }
}

#[test]
fn a_repeated_restart_waits_for_its_rollout() {
    let text = r#"playbook "P"
        use std/addon
        stage s {
          ensure label "a" "b" of="Namespace/default"
          run command "dns restart" on=local { allow no-undo "it only restarts" }
          wait rollout deployment "coredns" namespace="kube-system"
        }"#;
    let kup = Kup::new().with("p.kup", text);
    kup.run("run p.kup --sim 1+1@v1.36.8 --yes").exits(0);
    assert_eq!(roll_back(&kup, 0), "s/ensure-label s/run-command s/wait-rollout");
}

#[test]
fn past_the_point_of_no_return_the_handler_rolls_back_the_failed_workers() {
    let one_way = r#"run command "migrate" on=local"#;
    for (set, change, nodes) in
        [("workers batch=2", FILE, 2), ("workers", one_way, 0), ("control_plane", FILE, 0)]
    {
        let lanes = each(set, &[change, FILE, r#"read command "sleep 5; false" { retry 0 }"#]);
        let text = format!(
            "playbook \"P\"\nstage a {{ {one_way} }}\nstage b {{ {lanes} }}\non failure {{ rollback }}\n"
        );
        let kup = Kup::new().with("p.kup", text);
        assert_eq!(plan(&kup).contains("rolls back only the failed workers"), nodes > 0, "{set}");

        let events = kup.run("run p.kup --sim 1+3@v1.36.8 --yes --json").exits(3).json();
        let ends =
            events.iter().filter(|event| event["type"] == "node_rollback_ended" && event["complete"] == true);
        assert_eq!(ends.count(), nodes, "{set}");
    }
}

#[test]
fn the_rest_of_the_batch_finishes_before_the_handler_rolls_back_a_worker() {
    let text = r#"playbook "P"
        stage a { run command "migrate" on=local }
        stage b {
          each node in workers batch=2 {
            drain
            write file "/etc/a" text="a"
            if node == first(workers) { read command "false" { retry 0 } }
            read command "sleep 200" { timeout 10m }
            uncordon
          }
        }
        on failure { rollback }"#;
    let kup = Kup::new().with("p.kup", text);
    let paused = kup.run("run p.kup --sim 1+4@v1.36.8 --yes").exits(3);
    let shown = format!("{}{}", paused.stdout, paused.stderr);
    assert!(
        shown.contains("rolled back, will be redone: w1\n") && shown.contains("w2 done uncordon"),
        "{shown}"
    );
    assert!(!shown.contains("cordoned by this run"), "{shown}");
}

#[test]
fn a_restart_with_a_substitution_is_repeated() {
    let kup = configure("a", "docker restart $(own-name --short)", WAIT);
    assert_eq!(roll_back(&kup, 0), "s0/w1/write-file s0/w1/run-command s0/w1/wait-until");
}

#[test]
fn a_script_is_repeated_if_it_waits_or_stops_and_sends_nothing() {
    let post = r#"http_post("https://a.example/", "")"#;
    for (script, policy, repeats, warns) in [
        (r#"if node == () { wait("the storage", "1s"); }"#.to_string(), "", true, false),
        (r#"if node == () { stop("degraded"); }"#.to_string(), "", true, false),
        (format!("{post}; \"sent\""), "", false, false),
        (format!("if !{post}.ok {{ stop(\"no ticket\"); }}"), "", false, true),
        (format!("if !{post}.ok {{ wait(\"the query\", \"1s\"); }}"), "{ undo { ask } }", true, false),
    ] {
        let lanes = each("workers", &[FILE, &format!("ask {policy}")]);
        let text = format!(
            "playbook \"P\" {{ hosts \"a.example\" }}\ntask ask () script \"\"\"\n{script}\n\"\"\"\nstage s {{ {lanes} }}\n"
        );
        let kup = Kup::new().with("p.kup", text);
        let shown = plan(&kup);
        assert!(shown.contains("may be a notification") == warns && !shown.contains("K1012"), "{shown}");
        kup.run(&format!("run p.kup --sim {SIM} --yes")).exits(0);
        assert_eq!(roll_back(&kup, 0).contains("s/w1/ask"), repeats, "{script}");
    }
}

#[test]
fn a_wait_without_a_node_is_listed_or_repeated_on_request() {
    let change = r#"run command "app upgrade" on=local { undo { run command "app rollback" on=local } }"#;
    let wait = format!("{WAIT} on=local");
    for (policy, repeats) in [(String::new(), false), (format!("{{ undo {{ {wait} }} }}"), true)] {
        let kup = run(SIM, &[&format!("{change}\n{wait} {policy}")], 0);
        assert_eq!(plan(&kup).contains("omit wait until"), !repeats);
        assert_eq!(roll_back(&kup, 0).contains("wait-until"), repeats);
    }
}
