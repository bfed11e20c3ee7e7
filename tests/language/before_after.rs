//! `before { }` and `after { }`: steps before and after a scope or a step. They appear in the plan like all
//! other steps.

use crate::support::{Kup, Ran};

/// Returns the output of the steps in the order in which they finished.
fn done(ran: &Ran) -> Vec<String> {
    let done = ran.json().into_iter().filter(|e| e["type"] == "step_done");
    let said = |e: serde_json::Value| {
        let node = e["node"].as_str().map_or(String::new(), |node| format!("{node} "));
        format!("{node}{}", e["text"].as_str().unwrap_or_default())
    };
    done.map(said).collect()
}

const SAY: &str = "## Says it.\ntask tell (what: string, node: node?) script \"\"\" what \"\"\"\n\
## Stops on one node.\ntask stop on (bad: string) script \"\"\" if node.name == bad { stop(\"no\") } \"\"\"\n";

fn run(text: &str) -> Ran {
    Kup::new().with("p.kup", format!("{text}\n{SAY}")).run("run p.kup --sim 1+2@v1.34.2 --yes --json")
}

#[test]
fn before_and_after_blocks_run_before_the_first_step_and_after_the_last() {
    let ran = run("playbook \"p\" {\n before { tell \"first\" }\n after { tell \"last\" }\n}\n\
         stage a {\n before { tell \"before a\" }\n after { tell \"after a\" }\n\
          each node in workers {\n before { tell \"before\" }\n after { tell \"after\" }\n tell \"work\" {\n  before { tell \"step\" }\n }\n }\n}\n\
         stage b { tell \"b\" }")
    .exits(0);
    let lane =
        |node: &str| ["before", "step", "work", "after"].map(|what| format!("{node} tell {what}")).to_vec();
    let expected = [
        vec!["tell first".into(), "tell \"before a\"".into()],
        lane("w1"),
        lane("w2"),
        vec!["tell \"after a\"".into(), "tell b".into(), "tell last".into()],
    ];
    assert_eq!(done(&ran), expected.concat());
}

#[test]
fn before_and_after_blocks_keep_their_order_inside_a_parallel_block() {
    let ran = run("playbook \"p\"\nstage s { parallel {\n tell \"a\" {\n before { tell \"before a\" }\n after { tell \"after a\" }\n }\n tell \"b\"\n} }")
        .exits(0);
    let done = done(&ran);
    let at = |what: &str| done.iter().position(|d| d == what).unwrap_or_else(|| panic!("{what}: {done:?}"));
    assert!(at("tell \"before a\"") < at("tell a") && at("tell a") < at("tell \"after a\""), "{done:?}");
}

#[test]
fn after_a_failure_the_after_block_runs_only_in_the_other_lanes() {
    let ran = run("playbook \"p\"\nstage a {\n after { tell \"stage\" }\n each node in workers batch=2 {\n after { tell \"after\" }\n stop on bad=\"w1\"\n}\n}\n\
         on failure { continue failures=1 }")
    .exits(3);
    let done = done(&ran);
    assert!(done.contains(&"w2 tell after".to_string()), "{done:?}");
    assert!(
        !done.contains(&"w1 tell after".to_string()) && !done.contains(&"tell stage".to_string()),
        "{done:?}"
    );
}

#[test]
fn a_step_in_a_before_block_is_undone_like_any_other_step() {
    let text = "playbook \"p\"\nstage a { each node in workers {\n before { run command \"touch /b\" unless=\"test -f /b\" { undo { run command \"rm /b\" } } }\n\
         run command \"touch /a\" unless=\"test -f /a\" { undo { run command \"rm /a\" } }\n stop on bad=\"w1\"\n} }\non failure { rollback }";
    let ran = run(text).exits(5);
    let undone: Vec<_> = ran.json().into_iter().filter(|e| e["type"] == "undo_done").collect();
    let texts: Vec<&str> = undone.iter().map(|e| e["text"].as_str().unwrap_or_default()).collect();
    assert_eq!(texts.len(), 2, "{texts:?}");
    assert!(texts[0].contains("touch /a") && texts[1].contains("touch /b"), "{texts:?}");
}

#[test]
fn the_plan_shows_before_and_after_blocks_of_the_playbook_as_stages() {
    let text = format!(
        "playbook \"p\" {{\n before {{ tell \"first\" }}\n after {{ tell \"last\" }}\n}}\nstage b {{ tell \"b\" }}\nstage c after b {{ tell \"c\" }}\n{SAY}"
    );
    let ran = Kup::new().with("p.kup", text).run("plan --steps p.kup --sim 1+1@v1.34.2").exits(0);
    let order: Vec<&str> = ran.stdout.lines().filter(|l| ["before", "b", "c", "after"].contains(l)).collect();
    assert_eq!(order, ["before", "b", "c", "after"], "{}", ran.stdout);
}

/// Runs a lane on a cluster that is already upgraded. Returns the verbs that changed something.
fn changes_of_lane(before: &str, body: &str) -> Vec<String> {
    let text = format!(
        "use std/kubeadm\nplaybook \"p\"\nstage s {{ each node in workers {{\n allow no-undo \"a test\"\n\
         before {{ {before} }}\n after {{ run command \"echo enable\" on=local }}\n {body}\n}} }}"
    );
    let ran = Kup::new().with("p.kup", text).run("run p.kup --sim 1+2@v1.34.2 --yes --json").exits(0);
    let changes = ran.json().into_iter().filter(|e| e["type"] == "step_done" && e["changed"] == true);
    changes.map(|e| e["action"].as_str().unwrap().to_string()).collect()
}

#[test]
fn before_and_after_run_on_a_finished_node_but_cause_no_drain() {
    let guarded = "drain\n run command \"touch /a\" unless=\"true\"\n reboot\n wait healthy\n uncordon";
    for before in ["run command \"echo disable\" on=local", "run command \"echo stop\""] {
        for body in ["upgrade worker to=v1.34.2", guarded] {
            assert_eq!(changes_of_lane(before, body), ["run command"; 4], "{before}: {body}");
        }
    }
}

#[test]
fn a_before_block_that_makes_the_actual_change_still_causes_the_restart() {
    for (before, body) in [
        ("run command \"echo configure\" on=local", "drain\n restart kubelet\n wait healthy\n uncordon"),
        ("ensure line \"/etc/proxy.env\" \"A=1\"", "upgrade worker to=v1.34.2"),
    ] {
        let changes = changes_of_lane(before, body);
        assert!(changes.contains(&"restart kubelet".to_string()), "{before}: {changes:?}");
    }
}
