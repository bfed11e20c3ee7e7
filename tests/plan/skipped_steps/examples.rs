//! Playbooks in which a step seems to have no work, run with the command on simulated clusters.

use serde_json::Value;

use crate::support::Kup;

const CLUSTER: &str = "version = \"v1.36.7\"\ncontrol_plane = 1\n[[pool]]\nname = \"w\"\ncount = 4\n";

/// The events of one command.
pub(super) struct Run {
    pub(super) kup: Kup,
    pub(super) events: Vec<Value>,
}

/// Returns the answer of the cluster to a command line. `more` has further fields.
pub(super) fn answer(line: &str, more: &str) -> String {
    format!("[[answer]]\nline = \"{line}\"\n{more}\n")
}

/// Returns the answers of a check that succeeds when the plan is made, and fails on w1 five minutes later.
pub(super) fn lost_on_w1(line: &str) -> String {
    answer(line, "") + &answer(line, "code = 1\nnode = \"w1\"\nafter = \"5m\"")
}

/// Returns a stage with one lane for each worker. Semicolons separate the steps.
pub(super) fn workers(options: &str, steps: &str) -> String {
    format!("stage workers {{\neach node in workers {options} {{\n{}\n}}\n}}\n", steps.replace(';', "\n"))
}

/// A stage that changes something, and then takes ten minutes.
pub(super) const SLOW: &str = "stage slow {\nrun command \"true\" on=local\nsoak 10m\n}\n";

fn book(stages: &str, answers: &str) -> Kup {
    Kup::new()
        .with("p.kup", format!("playbook \"p\"\n{stages}"))
        .with("c.toml", format!("{CLUSTER}{answers}"))
}

#[track_caller]
pub(super) fn enter(kup: Kup, command: &str, exit: i32) -> Run {
    let events = kup.run(&format!("{command} --json")).exits(exit).json();
    Run { kup, events }
}

#[track_caller]
pub(super) fn run(stages: &str, answers: &str, exit: i32) -> Run {
    enter(book(stages, answers), "run p.kup --sim c.toml --yes", exit)
}

impl Run {
    /// Returns the steps of the events of a type, in order.
    fn steps(&self, kind: &str) -> Vec<&str> {
        self.events
            .iter()
            .filter(|event| event["type"] == kind)
            .filter_map(|event| event["step"].as_str())
            .collect()
    }

    /// Returns the steps with work whose keys begin with a prefix, without this prefix.
    fn work(&self, prefix: &str) -> Vec<&str> {
        let written =
            self.steps("work_found").into_iter().filter(|step| !step.ends_with("/wait-applications"));
        written.filter_map(|step| step.strip_prefix(prefix)).collect()
    }

    /// Returns the minute in which a step began its work. A simulation starts at midnight.
    #[track_caller]
    fn minute(&self, step: &str) -> i64 {
        let found = self.events.iter().find(|event| event["type"] == "work_found" && event["step"] == step);
        found.unwrap_or_else(|| panic!("`{step}` had no work"))["time"]
            .as_str()
            .unwrap()
            .parse::<jiff::Timestamp>()
            .unwrap()
            .as_second()
            % 86_400
            / 60
    }

    fn reason_of_pause(&self) -> &str {
        self.events.iter().rfind(|event| event["type"] == "run_paused").unwrap()["reason"].as_str().unwrap()
    }

    fn id(&self) -> String {
        let runs = std::fs::read_dir(self.kup.state().join("runs")).unwrap();
        runs.map(|run| run.unwrap().file_name().into_string().unwrap()).max().unwrap()
    }
}

#[test]
fn a_local_command_is_a_change_for_a_drain_and_a_wait() {
    let steps = "drain; run command \"set\" unless=\"true\"; run command \"cycle ${node}\" on=local; wait healthy; uncordon";
    let run = run(&workers("", steps), "", 0);
    assert_eq!(run.work("workers/w2/"), ["drain", "run-command#2", "wait-healthy", "try-node", "uncordon"]);
}

#[test]
fn a_snapshot_runs_before_any_change_and_not_without_one() {
    let upgrade =
        "stage backup { etcd snapshot into=\"./s\" }\nstage upgrade { upgrade control planes to=v1.36.7 }\n";
    assert_eq!(run(upgrade, "", 0).work("backup/"), [""; 0]);
    let clean = format!("{upgrade}stage clean {{ run command \"delete-all\" on=local }}\n");
    assert_eq!(run(&clean, "", 0).work("backup/"), ["etcd-snapshot"]);
    let only = enter(book(&clean, ""), "run p.kup --sim c.toml --only w1 --yes", 0);
    assert_eq!(only.work("backup/"), ["etcd-snapshot"]);
}

#[test]
fn a_snapshot_and_a_drain_that_only_a_when_can_need_wait_for_its_first_change() {
    let steps = "let old = read command \"is-old\"; when old == \"yes\" { run command \"update\" }; \
                 drain; restart kubelet; uncordon";
    let stages = format!("stage backup {{ etcd snapshot into=\"./s\" }}\n{}", workers("batch=2", steps));
    let changes = |answers: &str| {
        let run = run(&stages, &(answer("is-old", "output = \"no\"") + answers), 0);
        assert_eq!(run.steps("unplanned_work"), [""; 0]);
        run.work("")
            .into_iter()
            .filter(|step| !step.ends_with("read-command"))
            .map(String::from)
            .collect::<Vec<_>>()
    };
    assert_eq!(changes(""), [""; 0]);
    let of_w3 = ["run-command", "drain", "restart-kubelet", "try-node", "uncordon"]
        .map(|step| format!("workers/w3/{step}"));
    let changed = changes(&answer("is-old", "output = \"yes\"\nnode = \"w3\""));
    assert_eq!((changed[0].as_str(), &changed[1..]), ("backup/etcd-snapshot", &of_w3[..]));
}

#[test]
fn a_preparation_that_is_the_purpose_runs() {
    assert_eq!(run("stage s { cordon first(workers) }\n", "", 0).work("s/"), ["cordon"]);
    let moved = run(&workers("", "drain; soak 1m; uncordon"), "", 0);
    assert_eq!(moved.work("workers/w1/"), ["drain", "soak", "uncordon"]);
    let downloads = run("stage s { download upgrade to=v1.36.8 }\n", "", 0);
    assert!(downloads.work("s/").contains(&"w1/download-packages"), "{:?}", downloads.work(""));
}

#[test]
fn a_wait_runs_before_any_change() {
    assert_eq!(run("stage gate { wait healthy cluster }\n", "", 0).work("gate/"), ["wait-healthy"]);
}

#[test]
fn each_restart_happens_after_a_change_of_its_node() {
    let steps = "drain; write file \"/etc/ca.pem\" text=\"new\"; install kubelet version=v1.36.7; restart kubelet; \
                 restart kubelet; uncordon";
    let written = run(&workers("", steps), "", 0);
    assert_eq!(
        written.work("workers/w1/"),
        ["drain", "write-file", "restart-kubelet", "restart-kubelet#2", "try-node", "uncordon"]
    );
    let local = run(
        &workers("", "run command \"configure ${node}\" on=local; drain; restart kubelet; uncordon"),
        "",
        0,
    );
    assert!(local.work("workers/w1/").contains(&"restart-kubelet"));
}

#[test]
fn a_kubelet_that_is_older_than_its_flags_restarts_once() {
    let write =
        "stage s { each node in nodes(\"w2\") { write file \"/etc/default/kubelet\" text=\"A=1\" } }\n";
    let first = run(write, "", 0);
    let restart = format!("playbook \"r\"\n{}", workers("", "drain; restart kubelet; uncordon"));
    let again = format!("run r.kup --sim run:{} --yes", first.id());
    let second = enter(first.kup.with("r.kup", restart), &again, 0);
    assert_eq!(second.work("workers/"), ["w2/drain", "w2/restart-kubelet", "w2/try-node", "w2/uncordon"]);
    assert_eq!(enter(second.kup, &again, 0).work(""), [""; 0]);
}

/// A lane whose command has no work when the plan is made.
const AGENT: &str =
    "drain; wait healthy; run command \"start-agent\" unless=\"pgrep agent\"; soak 1m; uncordon";

#[test]
fn unplanned_work_gets_its_preparations_and_followers() {
    let run = run(&format!("{SLOW}{}", workers("", AGENT)), &lost_on_w1("pgrep agent"), 0);
    assert_eq!(run.steps("unplanned_work"), ["workers/w1/run-command"]);
    let late = ["wait-healthy", "drain", "wait-healthy", "run-command", "soak", "try-node", "uncordon"];
    assert_eq!(run.work("workers/w1/"), late);
    assert!(!run.work("workers/w2/").contains(&"drain"));
}

#[test]
fn unplanned_work_asks_for_the_approval_of_its_stage() {
    let stage = workers("", AGENT).replacen("{\n", "{\napprove \"agents?\"\n", 1);
    let paused = run(&format!("{SLOW}{stage}"), &lost_on_w1("pgrep agent"), 3);
    assert_eq!(paused.reason_of_pause(), "needs approval: agents?");
    assert_eq!(paused.work("workers/w1/"), ["wait-healthy"]);
    let approve = format!("approve {}", paused.id());
    assert!(enter(paused.kup, &approve, 0).work("workers/w1/").contains(&"run-command"));
}

#[test]
fn a_reviewed_plan_pauses_before_unplanned_work() {
    let kup = book(&format!("{SLOW}{}", workers("", AGENT)), &lost_on_w1("pgrep agent"));
    let plan = kup.run("plan p.kup --sim c.toml --json").exits(0);
    let plan: Value = serde_json::from_str(&plan.stdout).unwrap();
    let paused =
        enter(kup, &format!("run p.kup --sim c.toml --yes --plan {}", plan["hash"].as_str().unwrap()), 3);
    assert!(
        paused
            .reason_of_pause()
            .starts_with("`workers/w1/run-command` needs a change that was not in the plan")
    );
    assert_eq!(paused.work("workers/w1/"), ["wait-healthy"]);
    let resumed = enter(paused.kup, "resume --yes", 0);
    assert_eq!(resumed.work("workers/w1/")[..3], ["drain", "wait-healthy", "run-command"]);
}

#[test]
fn unplanned_work_that_breaks_a_law_pauses_the_run() {
    let task = "task new runtime (node: node = here)\n  needs drained(node)\n{\n  \
                run command \"install-runtime\" on=node unless=\"is-new\"\n}\n";
    let run = run(&format!("{task}{SLOW}{}", workers("", "new runtime")), &lost_on_w1("is-new"), 3);
    assert!(
        run.reason_of_pause().contains("violates the safety rule drain-first"),
        "{}",
        run.reason_of_pause()
    );
    assert_eq!(run.work("workers/"), [""; 0]);
}

#[test]
fn a_node_that_is_excluded_loses_its_whole_lane() {
    let steps = "after { run command \"tell ${node}\" on=local }; let role = read command \"role\"; run command \"fail\"; \
                 let state = read command \"state\"; when state == \"\" { run command \"cycle ${node} ${role}\" on=local }";
    let hook = "task tell (; node: node?) script \"\"\"\n  \"done\"\n\"\"\"\non node done { tell }\n";
    let answers = answer("role", "") + &answer("state", "") + &answer("fail", "code = 1\nnode = \"w2\"");
    let paused = run(&(workers("", steps) + hook), &answers, 3);
    let resumed = enter(paused.kup, "resume --without w2 --yes", 0);
    assert_eq!(resumed.work("workers/w2/"), [""; 0]);
    assert_eq!(resumed.work("workers/w3/").len(), 5);
    let hooks = resumed.events.iter().filter(|event| event["type"] == "hook_started");
    assert_eq!(
        hooks.map(|event| event["scope"].as_str().unwrap()).collect::<Vec<_>>(),
        ["workers/w3", "workers/w4"]
    );
}

#[test]
fn the_local_changes_that_remain_for_a_node_that_is_excluded_are_listed() {
    let steps = "run command \"detach ${node}\" on=local; run command \"fail\"; run command \"attach ${node}\" on=local";
    let paused = run(&workers("", steps), &answer("fail", "code = 1\nnode = \"w2\""), 3);
    let resumed = paused.kup.run("resume --without w2 --yes").exits(0);
    assert_eq!(resumed.stderr.matches(" remains").count(), 1, "{}", resumed.stderr);
    resumed.says("w2 is excluded, but the change made by `run command \"detach w2\" on=local` remains");
}

#[test]
fn local_steps_do_not_run_for_a_node_that_has_left_the_cluster() {
    let stages = format!("{SLOW}{}", workers("", "run command \"cycle ${node}\" on=local"));
    let run = run(&stages, "[[leave]]\nnode = \"w2\"\nafter = \"5m\"\n", 0);
    assert_eq!(run.work("workers/"), ["w1/run-command", "w3/run-command", "w4/run-command"]);
}

#[test]
fn only_a_node_that_changes_is_a_canary_or_enlarges_the_batch() {
    let steps = "run command \"install\" unless=\"is-installed\"; soak 10m";
    let answers = answer("is-installed", "node = \"w1\"");
    for (options, gap) in [("batch=3 canary=1 soak=30m", 40), ("batch=[1, 100%]", 10)] {
        let run = run(&workers(options, steps), &answers, 0);
        let minutes = ["w2", "w3", "w4"].map(|node| run.minute(&format!("workers/{node}/run-command")));
        assert_eq!(minutes, [0, gap, gap], "{options}");
    }
}

#[test]
fn the_approval_comes_after_the_first_node_that_changes() {
    let steps = "approve \"go on?\"; run command \"install\" unless=\"is-installed\"";
    let run = run(&workers("batch=3 canary=1", steps), &answer("is-installed", "node = \"w1\""), 3);
    assert_eq!(run.work("workers/"), ["w2/run-command"]);
}

#[test]
fn a_node_that_fails_in_two_lanes_is_one_failure() {
    let lanes = workers("batch=2", "each disk in [\"a\", \"b\"] batch=2 { run command \"trim ${disk}\" }");
    let answers = answer("trim a", "code = 1\nnode = \"w1\"") + &answer("trim b", "code = 1\nnode = \"w1\"");
    let run = run(&format!("{lanes}on failure {{ continue failures=1 }}\n"), &answers, 3);
    assert_eq!(run.work("workers/w4/").len(), 2);
}

/// Returns a stage with a window that is closed from minute 20 to minute 50 of a simulation.
fn in_window(steps: &str) -> String {
    format!("stage s {{\nwindow \"daily 00:50-00:20 UTC\"\n{}\n}}\n", steps.replace(';', "\n"))
}

#[test]
fn a_window_guards_the_first_change_of_a_node_and_each_step_outside() {
    let steps =
        "each node in nodes(\"w1\", \"w2\") {; soak 15m; run command \"a\"; soak 10m; run command \"b\"; }";
    let nodes = run(&in_window(steps), "", 0);
    assert_eq!(nodes.minute("s/w2/run-command"), 50);
    assert_eq!(nodes.minute("s/w2/run-command#2"), 60);
    let outside = run(&in_window("run command \"a\" on=local; soak 30m; run command \"b\" on=local"), "", 0);
    assert_eq!(outside.minute("s/run-command#2"), 50);
}

#[test]
fn the_nearest_window_counts() {
    let steps =
        "each node in workers {; window none; run command \"download\"; }; run command \"install\" on=local";
    let run = run(&in_window(steps).replace("00:50-00:20", "00:30-02:00"), "", 0);
    assert_eq!((run.minute("s/w4/run-command"), run.minute("s/run-command")), (0, 30));
}

#[test]
fn a_step_that_uses_a_missing_result_fails_and_names_its_source() {
    let steps = "let old = run command \"switch\" unless=\"true\"; run command \"rm -rf /srv/${old}\"";
    let kup = book(&workers("", steps), "");
    kup.run("run p.kup --sim c.toml --yes").exits(4).says("has no result, because it did not run");
    let run = enter(kup, "run p.kup --sim c.toml --yes --accept unjudged-steps --why test", 3);
    assert!(
        run.reason_of_pause().contains("`workers/w1/run-command` has no result"),
        "{}",
        run.reason_of_pause()
    );
    assert_eq!(run.work(""), [""; 0]);
    run.kup.run("check p.kup").exits(0).says("K1023");
}
