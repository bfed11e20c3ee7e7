//! The sources of parameter values: each source, their priority, and the errors for invalid values.

use std::io::Write;
use std::process::Command;

use crate::support::{Kup, Ran, binary, tool};

const BOOK: &str = r#"playbook "Values"
param who: string = "nobody"  # whom to greet
param times: number = 1
param folder: path = "./here"
stage one {
  run command "echo ${who} ${times} ${folder}" on=local { allow undo-or-say-so "it says something" }
}
"#;

/// Returns the value of a parameter and its source, as printed in the plan.
fn given(kup: &Kup, options: &str, name: &str) -> (String, String) {
    let plan = kup.run(&format!("plan book.kup --sim 1+1@v1.33.4 --json {options}")).exits(0).json();
    let text = |of: &str| match &plan[0][of][name] {
        serde_json::Value::String(text) => text.clone(),
        other => other.to_string(),
    };
    (text("params"), text("origins"))
}

fn pair(value: &str, origin: &str) -> (String, String) {
    (value.to_string(), origin.to_string())
}

#[test]
fn the_source_with_the_highest_priority_sets_a_value() {
    let kup = Kup::new()
        .with("book.kup", BOOK)
        .with("values.toml", "who = \"file\"\ntimes = 3\n")
        .with("who.txt", "text of a file\n");
    assert_eq!(given(&kup, "", "who"), pair("nobody", "default"));
    assert_eq!(given(&kup, "--values values.toml", "who"), pair("file", "values.toml"));
    assert_eq!(given(&kup, "--values values.toml", "times"), pair("3", "values.toml"));
    let kup = kup.env("KUP_PARAM_WHO", "uppercase");
    assert_eq!(given(&kup, "", "who"), pair("uppercase", "$KUP_PARAM_WHO"));
    let kup = kup.env("KUP_PARAM_who", "variable");
    let values = "--values values.toml";
    assert_eq!(given(&kup, values, "who"), pair("variable", "$KUP_PARAM_who"));
    assert_eq!(given(&kup, values, "times"), pair("3", "values.toml"));
    let set_file = "--values values.toml --set-file who=who.txt";
    assert_eq!(given(&kup, set_file, "who"), pair("text of a file", "--set-file who.txt"));
    let set = "--values values.toml --set-file who=who.txt --set who=option";
    assert_eq!(given(&kup, set, "who"), pair("option", "--set"));
    let shown = kup.run(&format!("plan book.kup --sim 1+1@v1.33.4 {set}")).exits(0);
    let shown = shown.prints("\nSettings  who=option (--set)  times=3 (values.toml)\n");
    shown.says("--set who=option --set-file who=who.txt --values values.toml");
    let ran = kup.run(&format!("run book.kup --yes --sim 1+1@v1.33.4 {values}")).exits(0);
    ran.says("with who=variable ($KUP_PARAM_who)  times=3 (values.toml)");
}

#[test]
fn the_hash_of_a_plan_does_not_depend_on_the_source_of_its_values() {
    let kup = Kup::new().with("book.kup", BOOK).with("v.toml", "who = \"me\"");
    let hash = |options: &str| {
        let plan = kup.run(&format!("plan book.kup --sim 1+1@v1.33.4 --json {options}")).exits(0).json();
        plan[0]["hash"].clone()
    };
    assert_eq!(hash("--values v.toml"), hash("--set who=me"));
    assert_ne!(hash("--set who=you"), hash("--set who=me"));
}

#[test]
fn a_relative_path_starts_at_the_file_that_contains_it() {
    let kup = Kup::new().with("book.kup", BOOK).with("etc/values.toml", "folder = \"mine\"\n");
    let at = |path: &str| kup.path(path).display().to_string();
    assert_eq!(given(&kup, "--values etc/values.toml", "folder").0, at("etc/mine"));
    assert_eq!(given(&kup, "--set folder=./mine", "folder").0, at("mine"));
    assert_eq!(given(&kup, "", "folder").0, "./here", "relative to the folder of the playbook");
}

#[test]
fn wrong_types_and_unknown_names_in_a_values_file_are_refused() {
    let refused = |text: &str, pieces: &[&str]| {
        let kup = Kup::new().with("book.kup", BOOK).with("values.toml", text);
        let ran = kup.run("plan book.kup --sim 1+1@v1.33.4 --values values.toml").exits(2);
        pieces.iter().fold(ran, |ran, piece| ran.says(piece));
    };
    refused("wo = \"me\"", &["values.toml: unknown parameter `wo`", "did you mean `who`?"]);
    refused("times = \"3\"", &["`times` (values.toml): expected a number, found the string \"3\""]);
    refused("who = 3", &["`who` (values.toml): expected a string, found the number `3`"]);
    let (minor, _) = operations::options::sim::EXAMPLE_TARGET.rsplit_once('.').unwrap();
    refused("times = 1.34", &["`values.toml`: `times` is a float", &format!("in quotes: `\"{minor}\"`")]);
    refused("times = ", &["`values.toml`", "line 1", "a values file is TOML"]);
    refused("", &["`values.toml` is empty"]);
    let kup = Kup::new().with("book.kup", BOOK).env("KUP_PARAM_times", "many");
    kup.run("plan book.kup --sim").exits(2).says("`times` ($KUP_PARAM_times): expected a number");
    kup.run("plan book.kup --sim --set-file who=none.txt").exits(2).says("file not found: `none.txt`");
    kup.run("plan book.kup --sim --set-file who").exits(2).says("use `--set-file who=FILE`");
}

const ASKS: &str = "playbook \"Asks\"\n\
    param target: version  # the version to reach\n\
    stage one { run command \"echo ${target}\" on=local }\n";

/// Runs kup in a terminal and types the answers.
pub(super) fn typed(kup: &Kup, line: &str, answers: &str) -> Ran {
    let mut script = Command::new("script");
    script.args(["-qec", &format!("{} {line}", binary()), "/dev/null"]);
    let mut child = kup.speak(&mut script);
    child.stdin.take().unwrap().write_all(answers.as_bytes()).unwrap();
    kup.ended(child)
}

#[test]
fn a_missing_value_is_asked_for_on_a_terminal() {
    if !tool::has(&["script"]) {
        return;
    }
    let kup = Kup::new().with("asks.kup", ASKS);
    let ran = typed(&kup, "plan asks.kup --sim 1+1@v1.33.4 --verbose", "newest\n\nv1.34.2\n").exits(0);
    let ran = ran.prints("target (the version to reach): ").prints("target=v1.34.2 (asked)");
    assert_eq!(ran.stdout.matches("the version to reach): ").count(), 3, "{}", ran.stdout);
    ran.prints("expected a version, found `newest`");
}

#[test]
fn a_missing_value_is_an_error_without_a_terminal() {
    let kup = Kup::new().with("asks.kup", ASKS);
    let ran = kup.run("plan asks.kup --sim 1+1@v1.33.4").exits(2);
    assert!(!ran.stderr.contains("the version to reach: "), "{}", ran.stderr);
    ran.says("missing value for `target` (version): the version to reach");
}

const LATE: &str = r#"use std/kubeadm
playbook "Late"
param target: version = v1.33.5
stage workers { each node in workers { upgrade worker to=target } }
stage more {
  if first(workers).kubelet < target {
    run command "echo old" on=local
  }
  each node in nodes where kernel == "6.1.0-37-amd64" { run command "echo ${node}" }
}
"#;

#[test]
fn a_condition_on_a_fact_that_an_earlier_step_changes_is_refused() {
    let kup = Kup::new().with("late.kup", LATE);
    let ran = kup.run("plan late.kup --sim 1+1@v1.33.4").exits(4);
    let ran = ran
        .says("K0605")
        .says("this reads the `kubelet` of w1, but `restart kubelet` changes it earlier in the plan");
    assert_eq!(ran.stderr.matches("K0605").count(), 2, "in the heading and in the hint: {}", ran.stderr);
    // The fact can be used before the step that changes it, even if its stage comes later in the file.
    let none = "stage none { run command \"echo none\" on=local }\nstage workers after more {";
    let text = LATE.replace("stage workers {", none).replace("stage more {", "stage more after none {");
    let kup = kup.with("early.kup", text);
    kup.run("plan early.kup --sim 1+1@v1.33.4").exits(0).prints("echo old");
}

const FACTS: &str = r#"playbook "Facts"
stage one {
  each node in nodes where role == worker and cgroup == v2 and runtime_version >= v1.7.0 {
    if label("size") == "xl" { run command "echo ${node} ${count(node.taints)}" }
  }
  each node in control_plane where stacked and count(taints) == 1 { run command "echo stacked" }
}
"#;

#[test]
fn a_playbook_can_use_the_facts_of_simulated_nodes() {
    let shape = "version = \"v1.33.4\"\ncontrol_plane = 1\n[[pool]]\nname = \"big\"\ncount = 1\n\
                 labels = { size = \"xl\" }\ntaints = [\"a=b:NoSchedule\", \"c=d:NoExecute\"]\n";
    let kup = Kup::new().with("facts.kup", FACTS).with("shape.toml", shape);
    let plan = kup.run("plan --steps facts.kup --sim shape.toml").exits(0);
    plan.prints("\"echo big1 2\"").prints("\"echo stacked\"");
}

#[test]
fn a_list_can_have_quotes_and_a_path_can_start_with_a_tilde() {
    let book = "playbook \"Lists\"\nparam names: [string]\nparam into: path = \"./saved\"\nstage one {\n\
                each name in names { run command \"echo ${name} ${into}\" on=local { allow undo-or-say-so \"x\" } }\n}\n";
    let kup = Kup::new().with("book.kup", book);
    let plan = |options: &[&str]| {
        kup.run_args(&[&["plan", "book.kup", "--sim", "1+1@v1.33.4", "--json"], options].concat())
    };
    let steps = plan(&["--set", r#"names=["a, b", "c"]"#]).exits(0).json()[0]["steps"].clone();
    let texts: Vec<&str> =
        steps.as_array().unwrap().iter().filter_map(|step| step["text"].as_str()).collect();
    assert!(texts[0].contains("echo a, b ") && texts[1].contains("echo c "), "{texts:?}");
    plan(&["--set", r#"names=["a, b]"#]).exits(2).says("has an unclosed quote");
    let home = kup.path("home/saved").display().to_string();
    let plan = plan(&["--set", "names=a", "--set", "into=~/saved"]).exits(0).json();
    assert_eq!(plan[0]["params"]["into"], home.as_str());
}

#[test]
fn a_set_without_nodes_is_reported() {
    let book = |more: &str| {
        format!(
            "use std/preflight\nplaybook \"Pools\"\nstage one {{\n  each node in workers where pool == \"wbe\" {{ drain }}\n{more}}}\n"
        )
    };
    let kup = Kup::new().with("alone.kup", book("")).with("more.kup", book("  check nodes ready\n"));
    kup.run("run alone.kup --sim 1+1@v1.33.4 --yes")
        .exits(4)
        .says("no node matches, so the playbook has nothing to do");
    let ran = kup.run("run more.kup --sim 1+1@v1.33.4 --yes").exits(0);
    ran.says("no node matches `workers where pool == \"wbe\"`");
}

#[test]
fn a_text_that_would_contain_none_is_refused() {
    let book = "playbook \"Racks\"\nparam rack: string?\nparam folder: string = \"/data/${rack}\"\nstage one {\n\
                run command \"mkdir /data/${rack}\" on=local {\n\
                undo { run command \"rmdir /data/${rack} ${folder}\" on=local }\n}\n\
                if rack != none { run command \"echo ${rack}\" on=local { allow undo-or-say-so \"x\" } }\n}\n";
    let kup = Kup::new().with("book.kup", book);
    kup.run("run book.kup --sim 1+1@v1.33.4 --yes")
        .exits(4)
        .says("would get the word `none`")
        .says("book.kup:5:");
    kup.run("plan book.kup --sim 1+1@v1.33.4 --set rack=r1").exits(0);
}

#[test]
fn an_unknown_node_is_refused() {
    let book = "playbook \"Nodes\"\nparam no: node\nstage one { run command \"echo ${no}\" on=local { allow undo-or-say-so \"x\" } }\n";
    let kup = Kup::new().with("book.kup", book);
    kup.run("plan book.kup --sim 1+2@v1.33.4 --set no=w22")
        .exits(2)
        .says("unknown node `w22`; did you mean `w2`?");
    kup.run("plan book.kup --sim 1+2@v1.33.4 --set no=w2").exits(0);
}

#[test]
fn common_mistakes_in_values_are_explained() {
    let book = "playbook \"First\"\nparam note: string = \"x\"\nparam into: path = \"./saved\"\n\
                param only: nodes = workers where pool == \"wbe\"\nstage one {\n  each node in only { drain }\n}\n\
                stage two {\n  run command \"echo ${note} ${into}\" on=local { allow undo-or-say-so \"it prints\" }\n}\n";
    let alone = "playbook \"Alone\"\nparam only: nodes = workers where pool == \"wbe\"\nstage one { each node in only { drain } }\n";
    let kup = Kup::new().with("book.kup", book).with("alone.kup", alone);
    let plan =
        |options: &[&str]| kup.run_args(&[&["plan", "book.kup", "--sim", "1+2@v1.33.4"], options].concat());
    // A parameter that is an empty set is also reported.
    plan(&[]).exits(0).prints("no node matches `only`");
    kup.run("plan alone.kup --sim 1+2@v1.33.4")
        .exits(4)
        .says("no node matches, so the playbook has nothing to do");
    // kup does not replace variables, because the shell does this.
    plan(&["--set", "into=$HOME/saved"]).exits(2).says("kup does not expand shell variables");
    plan(&["--set", "note", "=", "x"]).exits(2).says("--set NAME=VALUE");
    plan(&["--set", "note:x"]).exits(2).says("use `--set note=x`");
    // Files as Windows and old editors save them.
    let utf16: Vec<u8> =
        [0xff, 0xfe].into_iter().chain("gr\u{fc}n".encode_utf16().flat_map(u16::to_le_bytes)).collect();
    std::fs::write(kup.path("utf16.txt"), utf16).unwrap();
    std::fs::write(kup.path("latin.txt"), b"gr\xfcn").unwrap();
    plan(&["--set-file", "note=utf16.txt"]).exits(0).prints("echo gr\u{fc}n");
    plan(&["--set-file", "note=latin.txt"]).exits(2).says("is not UTF-8").says("save the file as UTF-8");
}

#[test]
fn an_empty_list_leads_to_a_plan_without_steps() {
    let book = "playbook \"Lists\"\nparam names: [string] = []\nstage one {\n  each name in names { run command \"echo ${name}\" on=local }\n}\n";
    let kup = Kup::new().with("book.kup", book);
    kup.run("plan book.kup --sim 1+1@v1.33.4").exits(0).says("nothing to do: the plan has no steps");
}

#[test]
fn a_canary_that_covers_all_nodes_is_reported() {
    let book = "playbook \"Canaries\"\nstage one {\n  each node in workers canary=99 { run command \"date\" { allow undo-or-say-so \"x\" } }\n}\n";
    let kup = Kup::new().with("book.kup", book);
    kup.run("plan book.kup --sim 1+5@v1.33.4").exits(0).prints("`canary` covers all of `workers`");
}

#[test]
fn a_batch_with_control_plane_nodes_is_reported() {
    let book = "playbook \"All\"\nstage one {\n  each node in nodes batch=5 { run command \"date\" { allow undo-or-say-so \"x\" } }\n}\n";
    let kup = Kup::new().with("book.kup", book);
    kup.run("plan book.kup --sim 1+5@v1.33.4").exits(0).prints("control plane nodes are among `nodes`");
}

#[test]
fn a_plan_with_too_many_steps_is_refused() {
    let task = |n: u32| format!("task step{n} {{\n  step{}\n  step{}\n}}\n", n + 1, n + 1);
    let tasks: String = (1..25).map(task).collect();
    let book = format!(
        "playbook \"Large\"\nstage one {{ step1 }}\n{tasks}task step25 {{ run command \"date\" on=local }}\n"
    );
    let kup = Kup::new().with("book.kup", book);
    kup.run("plan book.kup --sim 1+1@v1.33.4").exits(4).says("K0609");
}

#[test]
fn an_empty_unless_is_refused() {
    let book = "playbook \"Unless\"\nparam probe: string = \"\"\nstage one {\n  run command \"date\" on=local unless=probe\n}\n";
    let kup = Kup::new().with("book.kup", book);
    kup.run("run book.kup --sim 1+1@v1.33.4 --yes").exits(4).says("`unless` is empty");
}

#[test]
fn a_parameter_can_be_a_very_long_text() {
    let book = "playbook \"Long\"\nparam note: string\nstage one {\n  run command \"${note}\" on=local { allow undo-or-say-so \"x\" }\n}\n";
    let kup = Kup::new().with("book.kup", book).with("long.txt", "x".repeat(70_000));
    kup.run("plan book.kup --sim 1+1@v1.33.4 --set-file note=long.txt").exits(0).prints("xxx");
}
