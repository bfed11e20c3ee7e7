//! `kup test`: tests that users write for their playbooks, and the output of failing tests.

use std::collections::BTreeSet;

use dsl::playbook_test::ExpectedCondition;
use expect_test::expect;

use crate::support::simulation::Repository;
use crate::support::{Kup, repository};

const PLAYBOOK: &str = r#"playbook "Ask"

param line: string = "date"

stage ask {
  each node in workers { run command line }
}
"#;

/// Returns a test with this name and these lines.
fn test(name: &str, lines: &str) -> String {
    format!("\ntest \"{name}\" {{\n  on sim(1+2@v1.33.4)\n{lines}}}\n")
}

#[test]
fn the_shipped_modules_and_playbooks_pass_their_tests() {
    let folders = test_folders().into_iter().map(|folder| repository().join(folder).display().to_string());
    let args: Vec<String> = ["test".to_string()].into_iter().chain(folders).collect();
    let ran = Kup::new().run_args(&args.iter().map(String::as_str).collect::<Vec<_>>());
    assert_eq!(ran.code, 0, "{}{}", ran.stdout, ran.stderr);
    assert!(ran.stdout.lines().count() >= 15 && ran.stdout.lines().all(|l| l.starts_with("ok ")));
}

/// Returns the directories with the tests of the shipped modules, playbooks and examples.
fn test_folders() -> Vec<String> {
    let mut found = ["playbooks/tests", "playbooks/examples"].map(str::to_string).to_vec();
    let mut open = ["stdlib/src", "stdlib/providers"].map(str::to_string).to_vec();
    while let Some(folder) = open.pop() {
        for entry in std::fs::read_dir(repository().join(&folder)).unwrap().map(Result::unwrap) {
            let name = entry.file_name().into_string().unwrap();
            if entry.path().is_dir() {
                let list = if name == "tests" { &mut found } else { &mut open };
                list.push(format!("{folder}/{name}"));
            }
        }
    }
    found
}

#[test]
fn every_shipped_module_has_a_test() {
    let mut expected = BTreeSet::new();
    for folder in test_folders() {
        for entry in std::fs::read_dir(repository().join(&folder)).unwrap() {
            let name = entry.unwrap().file_name().into_string().unwrap();
            if !name.ends_with(".kup") {
                continue;
            }
            let checked = dsl::check_any(&format!("{folder}/{name}"), &Repository(""), stdlib::PRELUDE);
            assert!(!checked.tests.is_empty(), "{folder}/{name}");
            for one in checked.tests.into_iter().flat_map(|test| test.expected) {
                match one.condition {
                    ExpectedCondition::Planned(steps) | ExpectedCondition::StepOutcome(steps, _) => {
                        expected.extend([steps.verb])
                    }
                    ExpectedCondition::Before(first, second) => expected.extend([first.verb, second.verb]),
                    // A whole plan names no verb, and what is not there is not tried.
                    ExpectedCondition::Plan(..)
                    | ExpectedCondition::Changes(_)
                    | ExpectedCondition::Failure(_)
                    | ExpectedCondition::RunOutcome(..)
                    | ExpectedCondition::NoStep(..) => {}
                }
            }
        }
    }
    for (module, _) in operations::library::modules() {
        let tasks = dsl::check_module(module, &Repository(""), stdlib::PRELUDE).tasks;
        let is_tested = tasks.iter().any(|task| expected.contains(&task.name));
        // An `expect` cannot name an inline task, so the tests of std/kubeadm-minor name its steps.
        assert!(is_tested || tasks.iter().all(|task| task.is_inline()), "{module} has no test");
    }
}

#[test]
fn the_result_of_each_test_is_printed_with_the_actual_behaviour() {
    let good = test(
        "asked",
        "  expect done\n  expect run command \"date\" on w1 before run command on w2\n  expect no run command on w1 failed\n",
    );
    let bad = test(
        "wrong",
        "  set line=\"true\"\n  expect paused\n  expect 3 changes\n  expect drain on w1\n  expect run command on w2 skipped\n  \
         expect run command on w2 before run command on w1\n  expect no run command\n  expect failure \"lost\"\n  expect no run command on w1 ran\n",
    );
    let kup = Kup::new().with("ask.kup", format!("{PLAYBOOK}{good}{bad}"));
    let ran = kup.run("test ask.kup").exits(2).says("1 passed, 1 failed");
    expect![[r#"
        ok     ask.kup:9: asked
        FAILED ask.kup:16: wrong
          line 19: expect paused
            got: done
          line 20: expect 3 changes
            got: 2 changes; done
          line 21: expect drain on w1
            got: the plan has no step `drain`
          line 22: expect run command on w2 skipped
            got: run command true on w2 ran; done
          line 23: expect run command on w2 before run command on w1
            got: run command true on w1 started before run command true on w2 finished
          line 24: expect no run command
            got: run command true on w1, run command true on w2
          line 25: expect failure "lost"
            got: nothing failed; done
          line 26: expect no run command on w1 ran
            got: run command true on w1
    "#]]
    .assert_eq(&ran.stdout);
    let lines = kup.run("test ask.kup --json").exits(2).json();
    assert_eq!(lines.len(), 2);
    assert_eq!((&lines[0]["type"], &lines[0]["ok"]), (&"tested".into(), &true.into()));
    assert_eq!(lines[1]["failed"][0]["line"], 19);
    assert_eq!(lines[1]["failed"][0]["came"], "done");
    assert!(!kup.state().exists(), "a test must not store a run");
}

/// A playbook whose steps have defaults, names and values of parameters, and a hook.
const UPDATE: &str = r#"playbook "Update"

param time: duration = 10m

stage update {
  each node in workers {
    drain
    install kubelet, kubectl version=v1.33.5
    greet "hello" { name "hello" }
    run command "systemctl restart app" { name "restart the app" }
    soak time
    wait gpus
    uncordon
  }
}

on stage update done { tell }

## Greets.
task greet (text: string) { run command "echo ${text}" { name "the greeting" } }

## Returns a text.
task tell () script """
  "told"
"""

## Hides the verb of kup with this name.
task wait gpus () script """
  "2"
"""
"#;

#[test]
fn an_expectation_that_something_did_not_happen_can_fail() {
    let lines = "  expect no drain emptydir=refuse ran\n  expect no install kubectl, kubelet ran\n  \
                 expect no run command \"systemctl restart app\" ran\n  expect no greet ran\n  expect no greet \"hello\" ran\n  \
                 expect no run command done\n  expect no soak time ran\n  expect no soak 10 ran\n  expect no soak 600s ran\n  \
                 expect no soak on w1 ran\n  expect no run command on w9 ran\n  expect no wait gpus ran\n  expect no tell ran\n  \
                 expect done K0801\n";
    let good = "  expect done\n  expect no drain emptydir=delete\n  expect no install kubeadm\n  expect no run command \"done\"\n  \
                expect no run command date ran\n  expect no greet skipped\n  expect no soak 10s\n  expect no drain on cp1\n  \
                expect no wait gpus failed\n  expect no tell on w1\n";
    let text = format!("{UPDATE}{}{}", test("wrong", lines), test("right", good)).replace("1+2@", "1+1@");
    let ran = Kup::new().with("update.kup", text).run("test update.kup").exits(2).says("1 passed, 1 failed");
    expect![[r#"
        FAILED update.kup:32: wrong
          line 34: expect no drain emptydir=refuse ran
            got: drain on w1
          line 35: expect no install kubectl, kubelet ran
            got: install kubelet, kubectl version=v1.33.5 on w1
          line 36: expect no run command "systemctl restart app" ran
            got: restart the app on w1
          line 37: expect no greet ran
            got: the greeting on w1
          line 38: expect no greet "hello" ran
            got: `greet` is a task with steps, so its arguments do not appear in the plan
          line 39: expect no run command done
            got: `done` is an argument of `run command` here; write `ran`, `skipped`, `failed` or `undone`, or put it in quotes
          line 40: expect no soak time ran
            got: write the value of `time`, as the plan shows it
          line 41: expect no soak 10 ran
            got: `time` of `soak`: expected a duration, found a number
          line 42: expect no soak 600s ran
            got: soak 10m
          line 43: expect no soak on w1 ran
            got: `soak` does not run on a node
          line 44: expect no run command on w9 ran
            got: unknown node `w9`
          line 45: expect no wait gpus ran
            got: wait gpus on w1
          line 46: expect no tell ran
            got: `on stage update done` ran it, but tests cannot see steps in hooks
          line 47: expect done K0801
            got: only `refused` can have a code; done
        ok     update.kup:50: right
    "#]]
    .assert_eq(&ran.stdout);
}

#[test]
fn a_run_that_does_not_start_proves_nothing_about_its_steps() {
    let book = "playbook \"First\"\n\nstage s {\n  approve \"go on?\"\n  run command \"date\" on=first(workers)\n}\n";
    let test = |name: &str, shape: &str, lines: &str| {
        format!("\ntest \"{name}\" {{\n  on sim({shape}@v1.33.4)\n{lines}  expect no run command ran\n}}\n")
    };
    let tests = [
        test("no plan", "1+0", "  expect no drain\n"),
        test("no plan, as expected", "1+0", "  expect refused\n  expect no drain\n"),
        test("another question", "1+1", "  approve \"go in?\"\n"),
        test("no answer", "1+1", ""),
    ];
    let kup = Kup::new().with("first.kup", format!("{book}{}", tests.concat()));
    let ran = kup.run("test first.kup").exits(2).says("2 passed, 2 failed");
    expect![[r#"
        FAILED first.kup:8: no plan
          line 10: expect no drain
            got: refused K0316: this set of nodes is empty
          line 11: expect no run command ran
            got: refused K0316: this set of nodes is empty
        ok     first.kup:14: no plan, as expected
        FAILED first.kup:21: another question
          line 24: expect no run command ran
            got: no step asks `go in?`; the plan asks: go on?
        ok     first.kup:27: no answer
    "#]]
    .assert_eq(&ran.stdout);
}

#[test]
fn a_test_can_expect_a_paused_failed_or_undone_run() {
    let failing = "playbook \"p\"\n\nstage s {\n  run command \"systemctl restart kubelet\" on=first(workers) { allow undo-or-say-so \"it comes back\" }\n  \
                   check versions are=v1.34.2\n}\n";
    let text = |end: &str, handler: &str| {
        let test = test(end, &format!("  expect {end}\n  expect check versions failed\n"));
        format!("use std/validate\n\n{failing}\n{handler}\n{test}")
    };
    let kup = Kup::new()
        .with(
            "paused.kup",
            text("paused \"look\"", "on failure { pause \"look\" }")
                .replace("test \"paused \"look\"\"", "test \"paused\""),
        )
        .with("failed.kup", text("failed", "on failure { abort }"))
        .with(
            "undone.kup",
            text("undone", "on failure { rollback }")
                .replace(
                    "{ allow undo-or-say-so \"it comes back\" }",
                    "{ undo { run command \"true\" on=first(workers) } }",
                )
                .replace("failed\n}", "failed\n  expect run command undone\n}"),
        );
    let ran = kup.run("test").exits(0).says("3 passed");
    assert_eq!(ran.stdout.lines().count(), 3, "{}", ran.stdout);
}

#[test]
fn a_run_continues_after_a_crash_of_kup_and_a_fault_that_does_not_occur_is_reported() {
    let crash = test("crash", "  fault F42@w1\n  expect paused \"its outcome is unknown\"\n");
    let none = test("no crash", "  fault F42@cp1\n  expect done\n");
    let kup = Kup::new().with("ask.kup", format!("{PLAYBOOK}{crash}{none}"));
    let ran = kup.run("test ask.kup").exits(0).says("2 passed");
    let warning = "warning: ask.kup:15: fault F42@cp1 did not occur: kup ran no command that changes cp1\n";
    assert_eq!(ran.says(warning).stderr.matches("warning").count(), 1);
}

#[test]
fn the_option_update_writes_the_expected_plan() {
    let text = format!("{PLAYBOOK}{}", test("planned", "  expect plan \"\"\"\"\"\"\n"));
    let kup = Kup::new().with("ask.kup", text);
    kup.run("test ask.kup").exits(2).prints("the plan differs");
    kup.run("test ask.kup --update").exits(0).says("1 plan updated");
    let written = std::fs::read_to_string(kup.path("ask.kup")).unwrap();
    expect![[r#"
        test "planned" {
          on sim(1+2@v1.33.4)
          expect plan """
            Ask
              line=date

            node    role    now -> target  steps
            w1, w2  worker  v1.33.4        1 of 1

            ask
              2 lanes, one at a time
              w1
                + run command date
              w2: same as w1

            no rollback after ask/w1/run-command: kup cannot tell what your command changes; add an undo block to the step
            2 changes, 0 to check, 0 already done, 0 not needed
          """
        }
    "#]]
    .assert_eq(&written[written.find("test ").unwrap()..]);
    kup.run("test ask.kup").exits(0);
    kup.run("fmt --check ask.kup").exits(0);
    kup.run("check ask.kup").exits(0);
}

#[test]
fn a_test_file_can_test_another_playbook() {
    let tests = "test \"the main job\" {\n  playbook ./up\n  on sim(1+1@v1.33.4)\n  set target=v1.34.2\n  \
                 expect upgrade worker on w1\n}\n\ntest \"too far\" {\n  playbook ./up\n  on sim(1+1@v1.33.4)\n  \
                 set target=v1.36.0\n  expect refused\n}\n";
    let kup = Kup::new().with_main_job().with("up.test.kup", tests);
    kup.run("test up.test.kup").exits(0).says("2 passed");
    kup.run("check up.test.kup").exits(0);
}

#[test]
fn a_shape_is_found_next_to_the_test_and_a_quoted_text_selects_a_step() {
    let lines = "  set line=\"echo two words\"\n  expect run command \"echo two words\" on gpu1 ran\n  expect no run command \"two words\"\n";
    let text = format!("{PLAYBOOK}{}", test("asked", lines)).replace("1+2@v1.33.4", "./shape.toml");
    let shape = "version = \"v1.33.4\"\ncontrol_plane = 1\n[[pool]]\nname = \"gpu\"\ncount = 1\n";
    let kup = Kup::new().with("there/ask.kup", text).with("there/shape.toml", shape);
    kup.run("test there/ask.kup").exits(0);
}

#[test]
fn invalid_tests_are_reported() {
    let kup = Kup::new().with("ask.kup", PLAYBOOK).with("bad.kup", "stage s { drian }\n");
    kup.run("test ask.kup").exits(2).says("no tests found").says("expect done");
    kup.run("test bad.kup").exits(2).says("K0").says("1 file cannot be read");
    kup.run("test nowhere.kup").exits(2).says("file not found: `nowhere.kup`");
    let wrong = test("x", "  fault F26@w9\n  expect done\n");
    let kup = kup.with("ask.kup", format!("{PLAYBOOK}{wrong}"));
    kup.run("test ask.kup").exits(2).prints("line 11: a cluster to run on").prints("no node `w9`");
}

#[test]
fn a_command_can_contain_a_label() {
    let steps = r#"each node in workers { read command "rack ${label(\"kubernetes.io/os\")}" }
answer "rack linux" with "a"
expect done
"#;
    Kup::new().with("p.kup", test("label", steps)).run("test p.kup").exits(0);
}

#[test]
fn a_test_can_add_any_object_to_its_cluster() {
    let shape = r#"version = "v1.33.4"
control_plane = 1
objects = """
{ apiVersion: v1, kind: ConfigMap, metadata: { name: proxy, namespace: net }, data: { mode: ipvs } }
---
{ apiVersion: longhorn.io/v1beta2, kind: Node, metadata: { name: a, namespace: net }, spec: { disks: 2 } }
---
{ apiVersion: v1, kind: Node, metadata: { name: cp1, labels: { rack: r7 } } }
"""
"#;
    let playbook = r#"task look () script """
  let mode = kube_get("/api/v1/namespaces/net/configmaps/proxy").json.data.mode;
  let disks = kube_get("/apis/longhorn.io/v1beta2/namespaces/net/nodes/a").json.spec.disks;
  let rack = kube_get("/api/v1/nodes/cp1").json.metadata.labels.rack;
  stop(`${mode} ${disks} ${rack}`)
"""
test "objects" {
  on sim(./c.toml)
  look
  expect failure "ipvs 2 r7"
}
"#;
    let kup = Kup::new().with("c.toml", shape).with("p.kup", playbook);
    kup.run("test p.kup").exits(0);
    kup.with("c.toml", shape.replace("name: cp1", "name: w9")).run("test p.kup").prints("unknown node `w9`");
}

#[test]
fn a_test_is_refused_like_a_run_and_accepts_findings_like_one() {
    let command = "for s in a b; do if test -f /run/x; then reboot; fi; done";
    let tested = |lines: &str| {
        let lines = format!("  set line=\"{command}\"\n{lines}\n");
        Kup::new().with("ask.kup", format!("{PLAYBOOK}{}", test("a", &lines))).run("test ask.kup")
    };
    tested("expect done").exits(2).prints("`kup run` refuses this plan").prints("[unjudged-steps]");
    tested("expect refused \"unjudged-steps\"").exits(0);
    tested("expect run command on w1").exits(0);

    tested("accept \"unjudged-steps\" why=\"reviewed\"\nexpect done").exits(0);
    tested("accept \"swap@w1\" why=\"reviewed\"\nexpect done").exits(2);
    tested("accept \"unjudged-stps\" why=\"reviewed\"\nexpect refused").exits(2).prints("did you mean");
    tested("accept \"unjudged-steps\"\nexpect done").exits(2).says("why=");
}

#[test]
fn a_task_can_still_be_named_accept() {
    let task = "task accept (what: string) { read command \"echo ${what}\" on=local }\n";
    let test = test("a", "  accept \"terms\"\n  expect read command ran\n");
    Kup::new().with("lib.kup", format!("{task}{test}")).run("test lib.kup").exits(0);
}
