//! The hooks in `on EVENT { }`: they receive events of the run, and can pause or stop it.

use crate::cli::run_id;
use crate::support::{Kup, Ran};

const TELL: &str = "## Says it.\ntask tell (text: string) script \"\"\" say(text) \"\"\"\n";

fn playbook(hooks: &str) -> String {
    format!(
        "playbook \"p\"\nstage a {{ each node in workers {{ run command \"true\" {{ allow undo-or-say-so \"it is nothing\" }} }} }}\n\
         stage b {{ run command \"true\" on=local {{ allow undo-or-say-so \"it is nothing\" }} }}\n{hooks}\n{TELL}"
    )
}

fn run(hooks: &str) -> Ran {
    Kup::new().with("p.kup", playbook(hooks)).run("run p.kup --sim 1+2@v1.34.2 --yes --plain")
}

/// Returns the output lines about hooks, without their times.
fn told(ran: &Ran) -> Vec<&str> {
    let lines = ran.stdout.lines().filter(|line| line.contains(" hook"));
    lines.map(|line| line.split_once(' ').map_or(line, |(_, rest)| rest)).collect()
}

#[test]
fn hooks_receive_the_events_of_a_run_in_order() {
    let ran = run("on run started { tell text=\"begins\" }\n\
         on stage started { tell text=\"${stage} begins\" }\n\
         on node done { tell text=\"${node} of zone '${node.zone}' is done\" }\n\
         on step done { tell text=\"${step} on ${node}\" }\n\
         on run done { tell text=\"ends\" }")
    .exits(0);
    assert_eq!(
        told(&ran),
        [
            "- hook on run started: begins",
            "- hook on stage started: a begins",
            "w1 hook on step done: run command true on w1",
            "w1 hook on node done: w1 of zone '' is done",
            "w2 hook on step done: run command true on w2",
            "w2 hook on node done: w2 of zone '' is done",
            "- hook on stage started: b begins",
            "- hook on step done: run command true on=local on -",
            "- hook on run done: ends",
        ]
    );
    assert!(ran.stdout.ends_with("- finished done\n"), "{}", ran.stdout);
}

#[test]
fn the_plan_shows_the_hooks() {
    let kup = Kup::new().with(
        "p.kup",
        playbook("on node done { tell text=\"x ${node}\" }\non step failed { tell text=\"${reason}\" }"),
    );
    let ran = kup.run("plan --steps p.kup --sim 1+2@v1.34.2").exits(0);
    assert!(ran.stdout.contains("on node done    tell \"x w1\"  (2 nodes)"), "{}", ran.stdout);
    assert!(ran.stdout.contains("on step failed  tell \"<reason>\""), "{}", ran.stdout);
}

#[test]
fn a_node_starts_only_after_its_hook_allows_it() {
    let gate = "## Waits for w2.\ntask gate () script \"\"\"\n  if node.name == \"w2\" { wait(\"a calm moment\", \"20s\") }\n\"\"\"";
    let ran = run(&format!("on node started {{ gate {{ timeout 1m }} }}\n{gate}")).exits(3);
    assert!(
        ran.stdout.contains("w1 done run command") || ran.stdout.contains("w1 ok run command"),
        "{}",
        ran.stdout
    );
    assert!(!ran.stdout.contains("w2 begins"), "{}", ran.stdout);
    assert!(ran.stdout.contains("w2 hook-waits on node started: a calm moment"), "{}", ran.stdout);
    assert!(ran.stdout.contains("00:01:0"), "{}", ran.stdout);
    let story = "`on node started` stopped the run: timed out after 1m, waiting for a calm moment";
    assert!(ran.stdout.contains(&format!("paused {story}")), "{}", ran.stdout);
}

#[test]
fn resume_calls_the_hook_that_stopped_the_run_again() {
    let gate = "## Stops.\ntask gate () script \"\"\" stop(\"it is Friday\") \"\"\"";
    let kup = Kup::new().with("p.kup", playbook(&format!("on stage b started {{ gate }}\n{gate}")));
    let ran = kup.run("run p.kup --sim 1+1@v1.34.2 --yes --plain").exits(3);
    assert!(ran.stdout.contains("- hook-stops on stage b started: it is Friday"), "{}", ran.stdout);
    kup.run("status").exits(0).prints("paused: `on stage b started` stopped the run: it is Friday");
    let ran = kup.run("resume --yes --plain").exits(3);
    assert!(ran.stdout.contains("- hook-stops on stage b started: it is Friday"), "{}", ran.stdout);
}

#[test]
fn an_error_in_a_hook_pauses_the_run() {
    let broken = "## Breaks off.\ntask broken () script \"\"\" kube_get(\"/version\"); if stage == \"b\" { throw \"no\" } \"\"\"";
    run(&format!("on stage started {{ broken }}\n{broken}"))
        .exits(3)
        .prints("- hook-stops on stage started: its script failed");
    let gate = "## Breaks off.\ntask gate () script \"\"\" kube_get(\"/version\"); let a = []; if a[1] { wait(\"x\") } \"\"\"";
    let ran = run(&format!("on stage started {{ gate }}\n{gate}")).exits(3);
    assert!(ran.stdout.contains("- hook-stops on stage started: its script failed"), "{}", ran.stdout);
}

#[test]
fn hooks_for_attempt_step_stage_and_run_receive_the_reason_of_a_failure() {
    let hooks = "on attempt failed { tell text=\"attempt: ${reason}\" }\n\
         on step failed { tell text=\"step ${step}: ${reason}\" }\n\
         on stage a failed { tell text=\"stage ${stage}: ${step}\" }\n\
         on run waiting { tell text=\"holds: ${reason}\" }";
    let text = playbook(hooks).replace("run command \"true\" {", "look {");
    let text = format!("{text}\n## Stops.\ntask look () script \"\"\" stop(\"no\") \"\"\"\n");
    let ran = Kup::new().with("p.kup", text).run("run p.kup --sim 1+1@v1.34.2 --yes --plain").exits(3);
    assert_eq!(
        told(&ran),
        [
            "w1 hook on attempt failed: attempt: no",
            "w1 hook on step failed: step look: no",
            "w1 hook on stage a failed: stage a: look",
            "- hook on run waiting: holds: `a/w1/look` failed: no",
        ]
    );
}

#[test]
fn a_hook_of_a_failure_can_prevent_the_rollback_but_not_that_of_the_failed_run() {
    let run = |event: &str| {
        let halt = "## Stops.\ntask halt () script \"\"\" stop(\"look first\") \"\"\"";
        let hooks = format!("on failure {{ rollback }}\non {event} failed {{ halt }}\n{halt}");
        let text = playbook(&hooks).replace("run command \"true\" {", "look {");
        let text = format!("{text}\n## Fails.\ntask look () script \"\"\" stop(\"no\") \"\"\"\n");
        Kup::new().with("p.kup", text).run("run p.kup --sim 1+1@v1.34.2 --yes --plain")
    };
    for event in ["attempt", "step", "node", "stage"] {
        run(event).exits(3).prints(&format!("paused `on {event} failed` stopped the run: look first"));
    }
    // It comes after the rollback.
    run("run").exits(5);
}

#[test]
fn show_prints_the_same_hook_events_as_the_run() {
    let kup = Kup::new().with("p.kup", playbook("on node done { tell text=\"${node}\" }"));
    let ran = kup.run("run p.kup --sim 1+1@v1.34.2 --yes --json").exits(0);
    let shown = kup.run(&format!("show {} --json", run_id(&kup))).exits(0);
    assert_eq!(ran.stdout, shown.stdout);
    let ended: Vec<_> = ran.json().into_iter().filter(|e| e["type"] == "hook_ended").collect();
    assert_eq!(ended.len(), 1);
    assert_eq!((&ended[0]["node"], &ended[0]["on"]), (&"w1".into(), &"node done".into()));
    assert_eq!((&ended[0]["end"], &ended[0]["text"]), (&"went".into(), &"w1".into()));
}

#[test]
fn the_plan_warns_about_a_message_that_cannot_be_sent() {
    let book = |hosts: &str| {
        format!(
            "use std/notify\nplaybook \"Slack\" {hosts}\nstage one {{ run command \"date\" on=local {{ allow undo-or-say-so \"x\" }} }}\n\
             on stage done {{ notify slack \"done\" webhook=env(\"KUP_TEST_WEBHOOK\") }}\n"
        )
    };
    let kup = Kup::new().with("book.kup", book("{ hosts \"hooks.slack.com\" }"));
    kup.run("plan book.kup --sim 1+1@v1.33.4")
        .exits(0)
        .prints("will not be sent")
        .prints("$KUP_TEST_WEBHOOK is not set");
}

#[test]
fn a_verb_that_changes_something_is_refused_in_a_hook() {
    let kup = Kup::new().with("p.kup", playbook("on node done { drain }"));
    kup.run("check p.kup")
        .exits(2)
        .says("error[K0704]")
        .says("move the step into a stage, `before { }` or `after { }`");
}

#[test]
fn a_smoke_test_that_fails_for_the_canary_holds_the_other_nodes_until_the_canary_is_excluded() {
    let text = "playbook \"p\"\nstage a { each node in workers canary=1 { run command \"true\" } }\non node done { smoke }\n\
        task smoke () script \"\"\" if node.name == \"w1\" { stop(\"broken\") } \"\"\"\n";
    let kup = Kup::new().with("p.kup", text);
    for command in ["run p.kup --sim 1+3@v1.34.2 --yes --plain", "resume --yes --plain"] {
        let ran = kup.run(command).exits(3).prints("w1 hook-stops on node done: broken");
        assert!(!ran.stdout.contains("w2 begins"), "{}", ran.stdout);
    }
    kup.run("resume --without w1 --yes --plain").exits(0).prints("w3 begins");
}

#[test]
fn a_page_goes_out_after_a_failed_query_and_a_lost_one_is_named() {
    let text = "playbook \"p\"\nstage a { run command \"false\" on=local }\n\
        on step failed { read command \"false\" on=local\npage }\non run waiting { page }\n\
        task page () script \"\"\" throw \"status 503\" \"\"\"\n";
    let kup = Kup::new().with("p.kup", text);
    let lost = "the hook `on run waiting` failed: page: its script failed: status 503";
    let ran = kup.run("run p.kup --sim 1+1@v1.34.2 --yes --plain").exits(3).says(lost);
    assert!(
        told(&ran).iter().any(|line| line.contains("on step failed") && line.contains("status 503")),
        "{}",
        ran.stdout
    );
    kup.run("status").exits(0).prints(lost);
    kup.run("status --json").exits(0).prints(lost);
}

#[test]
fn a_user_can_skip_a_gate_that_has_stopped_the_run() {
    for event in ["run started", "stage b started", "stage a done", "run done"] {
        let kup = Kup::new().with(
            "p.kup",
            playbook(&format!("on {event} {{ read command \"echo link down; false\" on=local }}")),
        );
        let skip = format!("skip 'on {event}' --why mistyped");
        kup.run("run p.kup --sim 1+1@v1.34.2 --yes --plain")
            .exits(3)
            .prints("link down")
            .says(&format!("kup skip 'on {event}'"));
        kup.run("resume --yes --plain").exits(3);
        kup.enter(&skip).exits(0);
        kup.run("resume --yes --plain").exits(0);
    }
}
