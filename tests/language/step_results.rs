//! Values that are known only during the run: results of steps, and conditions that use them.

use serde_json::Value;

use crate::cli::{run_dir, run_id};
use crate::support::{Kup, Ran};

/// A shape in which one worker has an older version.
const SHAPE: &str = r#"version = "v1.33.5"
control_plane = 1
[[pool]]
name = "old"
count = 1
version = "v1.33.4"
[[pool]]
name = "new"
count = 1
"#;

const PATCH: &str = r#"playbook "Mend what is old"

stage mend {
  each node in workers {
    let now = read command "kubelet --version"
    when now == "Kubernetes v1.33.4" {
      drain
      run command "mend '${now}'" {
        undo { run command "restore '${now}'" }
      }
      uncordon
    } else {
      run command "logger ${node} is new" { undo { run command "true" } }
    }
  }
}
"#;

fn kup(text: &str) -> Kup {
    Kup::new().with("shape.toml", SHAPE).with("mend.kup", text)
}

fn of<'e>(events: &'e [Value], kind: &str) -> Vec<&'e Value> {
    events.iter().filter(|e| e["type"] == kind).collect()
}

fn actions(events: &[Value], kind: &str, node: &str) -> Vec<String> {
    let of = of(events, kind).into_iter().filter(|e| e["node"] == node);
    of.map(|e| e["text"].as_str().unwrap_or_default().to_string()).collect()
}

#[test]
fn the_plan_shows_both_branches_of_a_condition_as_possible_changes() {
    let kup = kup(PATCH);
    let ran = kup.run("plan --steps mend.kup --sim shape.toml").exits(0);
    ran.prints("    when now == \"Kubernetes v1.33.4\"\n      ~ drain")
        .prints("~ run command \"mend '<now, known during the run>'\"")
        .prints("    when now == \"Kubernetes v1.33.4\" is false\n      ~ run command")
        .prints("\n0 to 8 changes");
    let plan = kup.run("plan mend.kup --sim shape.toml --json").exits(0).json();
    assert_eq!((&plan[0]["maybe"], &plan[0]["wanted"]), (&Value::from(12), &Value::from(14)));
    assert_eq!(plan[0]["steps"][1]["maybe"], true);
}

#[test]
fn a_run_executes_one_branch_and_skips_the_other_one() {
    let kup = kup(PATCH);
    let ran = kup.run("run mend.kup --sim shape.toml --yes --json").exits(0);
    let events = ran.json();
    assert_eq!(
        actions(&events, "step_done", "old1"),
        [
            "read command \"kubelet --version\"",
            "drain",
            "run command \"mend '‹now›'\"",
            "try node",
            "uncordon",
            "wait applications"
        ]
    );
    assert_eq!(actions(&events, "step_skipped", "old1"), ["run command \"logger old1 is new\""]);
    assert_eq!(actions(&events, "step_skipped", "new1").len(), 4);
    let decided = of(&events, "when_decided");
    assert_eq!(decided.len(), 4);
    assert_eq!(decided[2]["reason"], "`now == \"Kubernetes v1.33.4\"` is true");
    assert_eq!((&decided[2]["kind"], &decided[2]["done"]), (&Value::from("when"), &Value::from(true)));
    assert_eq!((&decided[3]["scope"], &decided[3]["done"]), (&"mend/old1/else".into(), &Value::from(false)));
    // `show` prints the same events as the run.
    let run = run_id(&kup);
    assert_eq!(kup.run(&format!("show {run} --json")).exits(0).stdout, ran.stdout);
    kup.run(&format!("show {run} --plain"))
        .exits(0)
        .prints("old1 when `now == \"Kubernetes v1.33.4\"` is true\n")
        .prints("new1 skipped drain: `now == \"Kubernetes v1.33.4\"` is false\n");
    kup.run("status").exits(0).prints("5 not needed");
}

#[test]
fn a_run_whose_conditions_are_all_false_changes_nothing() {
    let text = r#"playbook "Let nobody go"
stage holds {
  each node in workers {
    allow budget "no node has such a hold"
    let held = read command "apt-mark showhold kubelet" { retry 0 }
    when held == "nobody" {
      drain
      run command "apt-mark unhold kubelet"
    }
  }
  wait healthy cluster
}
"#;
    let kup = Kup::new().with("mend.kup", text);
    kup.run("plan mend.kup --sim 1+3@v1.33.4").exits(0).prints("\n0 to 6 changes");
    let ran = kup.run("run mend.kup --sim 1+3@v1.33.4 --yes").exits(0);
    ran.prints("w2 skipped drain: `held == \"nobody\"` is false").says("already up to date");
}

#[test]
fn a_resumed_run_keeps_its_branch_and_a_rollback_undoes_it() {
    let text = PATCH.replace(
        "      uncordon\n",
        "      run command \"exit 3\" { undo { run command \"true\" } }\n      uncordon\n",
    );
    let kup = kup(&text);
    let first = kup.run("run mend.kup --sim shape.toml --yes --json").exits(3).json();
    assert_eq!(of(&first, "step_failed").len(), 1);
    let again = kup.run("resume --yes --json").exits(3).json();
    assert_eq!(of(&again, "when_decided").len(), 0, "the condition was evaluated before");
    assert_eq!(actions(&again, "step_failed", "old1"), ["run command \"exit 3\""]);
    // The undo can still use the results of the run.
    let back = kup.run("rollback --yes --json").exits(0).json();
    assert_eq!(actions(&back, "undo_done", "old1"), ["run command \"mend '‹now›'\"", "drain"]);
    assert_eq!(back.last().unwrap()["outcome"], "compensated");
}

#[test]
fn a_killed_run_continues_with_the_branch_that_it_had_chosen() {
    let kup = kup(PATCH);
    kup.run("run mend.kup --sim shape.toml --yes --json").exits(0);
    let folder = run_dir(&kup);
    let journal = folder.join("journal.jsonl");
    let simulation = folder.join("simulation.jsonl");
    let whole = std::fs::read_to_string(&journal).unwrap();
    let kept = std::fs::read_to_string(&simulation).unwrap();
    let of_old = |line: &str| line.contains("when_decided") && line.contains("mend/old1/when");
    let decided = whole.lines().position(of_old).unwrap();
    // kup is killed directly after the decision, or in the middle of the drain.
    for records in [decided + 1, decided + 4] {
        let cut: String = whole.split_inclusive('\n').take(records).collect();
        std::fs::write(&journal, cut).unwrap();
        std::fs::write(&simulation, &kept).unwrap();
        let events = kup.run("resume --yes --json").exits(0).json();
        let done = actions(&events, "step_done", "old1");
        assert_eq!(
            done,
            ["drain", "run command \"mend '‹now›'\"", "try node", "uncordon", "wait applications"]
        );
        assert_eq!(of(&events, "when_decided").len(), 1, "only the condition that was not evaluated before");
    }
}

#[test]
fn a_drain_is_skipped_if_the_command_after_it_has_nothing_to_do() {
    let text = |command: &str| {
        format!("playbook \"p\"\nstage s {{ each node in workers {{\n drain\n {command}\n uncordon\n}}\n}}\n")
    };
    let done = |command: &str| -> Ran {
        kup(&text(command)).run("run mend.kup --sim shape.toml --yes --json").exits(0)
    };
    assert_eq!(actions(&done("run command \"reboot-later\"").json(), "step_done", "old1").len(), 5);
    let idle = done("run command \"reboot-later\" unless=\"true\"");
    assert_eq!(actions(&idle.json(), "step_done", "old1"), [""; 0]);
    idle.says("nothing to change");
}

/// A task and a script that return results, and an `after` block that uses them.
const TASKS: &str = r#"playbook "Results of tasks"

stage look {
  each node in workers {
    after { note text="${kubelet.version} on ${kubelet.place}" }
    let kubelet = kubelet of it
    let verdict = judge version=kubelet.version
    when verdict == "old" { run command "mend '${kubelet.version}'" { allow undo-or-say-so "it mends" } }
  }
}

## Reads what a kubelet says of itself.
task kubelet of it (node: node = here) {
  let text = read command "kubelet --version" on=node
  gives { version: text, place: "${node}" }
}

## Says something.
task note (; text: string) script """ text """

## Judges a version.
task judge (; version: string) script """ if version.contains("v1.33.4") { "old" } else { "new" } """
"#;

#[test]
fn tasks_and_scripts_return_values() {
    let kup = kup(TASKS);
    let plan = kup.run("plan --steps mend.kup --sim shape.toml").exits(0);
    plan.prints("note text=\"<text, known during the run> on new1\"").prints("when verdict == \"old\"");
    let ran = kup.run("run mend.kup --sim shape.toml --yes --json").exits(0);
    let events = ran.json();
    let mended: Vec<&str> =
        of(&events, "when_decided").iter().map(|e| e["reason"].as_str().unwrap()).collect();
    assert_eq!(mended.len(), 2, "{mended:?}");
    assert_eq!(actions(&events, "step_skipped", "new1"), ["run command \"mend '‹text›'\""]);
    assert_eq!(actions(&events, "step_skipped", "old1"), Vec::<String>::new());
    let noted = |events: &[Value]| {
        let notes = of(events, "step_done").into_iter().filter(|e| e["action"] == "note");
        notes.map(|e| e["value"].as_str().unwrap().to_string()).collect::<Vec<_>>()
    };
    assert_eq!(noted(&events), ["Kubernetes v1.33.5 on new1", "Kubernetes v1.33.4 on old1"]);
    // After kup was killed, the resumed run reads the results from the journal.
    let folder = run_dir(&kup);
    let journal = std::fs::read_to_string(folder.join("journal.jsonl")).unwrap();
    let lines: Vec<&str> = journal.split_inclusive('\n').collect();
    let at = lines.iter().position(|line| line.contains("when_decided")).unwrap();
    std::fs::write(folder.join("journal.jsonl"), lines[..=at].concat()).unwrap();
    let resumed = kup.run("resume --yes --json").exits(0).json();
    assert_eq!(noted(&resumed), noted(&events));
}

#[test]
fn nodes_can_be_named_and_a_version_can_lose_its_prefix() {
    let playbook = "playbook \"Named\"\nparam target: version = v1.34.2\nparam one: node = w3\n\
        param some: nodes = nodes(\"w1\", \"w2\")\nstage say {\n\
        each node in some { run command \"echo ${node} ${bare(target)} ${one}\" }\n}\n";
    let kup = Kup::new().with("named.kup", playbook);
    let plan = kup.run("plan named.kup --sim 1+3@v1.33.4 --json").exits(0);
    plan.prints("echo w1 1.34.2 w3").prints("echo w2 1.34.2 w3");
    let kup = kup.with("named.kup", playbook.replace("\"w2\"", "\"w9\""));
    let refused = kup.run("plan named.kup --sim 1+3@v1.33.4");
    assert_ne!(refused.code, 0);
    refused.says("unknown node `w9`").says("--set some=VALUE");
}
