//! Tests of the decision which steps have work.

use std::sync::Arc;

use dsl::source::{LoadError, Loader};
use indexmap::IndexMap;

use super::playbook::Folders;
use super::*;
use crate::plan::{ExpectedWork, Step, expect_work, show};
use crate::problem::Failure;

fn works(plan: &Plan, prefix: &str) -> Vec<(String, bool)> {
    let of = plan.steps.iter().filter(|s| s.key.starts_with(prefix));
    of.map(|s| (s.action.clone(), s.work.is_wanted())).collect()
}

#[test]
fn a_second_run_on_an_upgraded_cluster_has_no_work() {
    let mut plan = plan(&upgrade(), &inventory(3, 5));
    let probes = probes(&plan, |step| step.effect != Effect::Reads && !step.prepares);
    expect_work(&mut plan, &probes);
    assert_eq!(plan.changes(), 0, "{:#?}", plan.steps.iter().find(|s| s.changes()));
    assert!(!plan.has_work());
    let why = |key| plan.step(id(&plan, key)).work.clone();
    assert_eq!(why("preflight/check-nodes-ready"), ExpectedWork::Done("5 nodes ready".into()));
    assert_eq!(
        why("backup/etcd-snapshot"),
        ExpectedWork::Unused("no later step needs snapshot(cluster)".into())
    );
    assert_eq!(why("workers/w2/wait-healthy"), ExpectedWork::Unused("no earlier step changes w2".into()));
    assert_eq!(why("validate/wait-healthy"), ExpectedWork::Unused("no earlier step changes anything".into()));
    assert_eq!(why("workers/w2/uncordon"), ExpectedWork::Done("is v1.34.2".into()));
}

#[test]
fn one_worker_left_is_drained_upgraded_and_uncordoned_and_no_other() {
    let mut plan = plan(&upgrade(), &inventory(3, 5));
    let left = |step: &Step| step.node.as_deref() == Some("w3") && step.action == "install kubelet";
    let probes = probes(&plan, |step| step.effect != Effect::Reads && !step.prepares && !left(step));
    expect_work(&mut plan, &probes);
    let wanted = |action: &str| {
        matches!(action, "drain" | "install kubelet" | "restart kubelet" | "wait healthy" | "uncordon")
    };
    for (action, is_wanted) in works(&plan, "workers/w3/") {
        assert_eq!(is_wanted, wanted(&action), "{action}");
    }
    assert!(works(&plan, "workers/w2/").iter().all(|(_, wanted)| !wanted));
    assert!(works(&plan, "control_plane/").iter().all(|(_, wanted)| !wanted));
    assert!(plan.step(id(&plan, "validate/wait-healthy")).work.is_wanted());
    assert!(plan.step(id(&plan, "backup/etcd-snapshot")).work.is_wanted());
    // snapshot, drain, install, restart, uncordon
    assert_eq!(plan.changes(), 5);
}

#[test]
fn a_fresh_cluster_has_all_of_it_to_do() {
    let mut plan = plan(&upgrade(), &inventory(1, 2));
    let probes = probes(&plan, |step| step.action == "uncordon" || step.action == "restart kubelet");
    expect_work(&mut plan, &probes);
    let idle: Vec<&str> = plan.steps.iter().filter(|s| !s.work.is_wanted()).map(|s| s.key.as_str()).collect();
    assert_eq!(idle, ["preflight/check-nodes-ready"]);
    assert_eq!(
        plan.step(id(&plan, "workers/w1/install-kubelet")).work,
        ExpectedWork::Change { current: "v1.33.4".into(), desired: "v1.34.2".into() }
    );
    let follows = &plan.step(id(&plan, "workers/w1/uncordon")).work;
    assert_eq!(follows, &ExpectedWork::Change { current: String::new(), desired: String::new() });
}

#[test]
fn a_run_over_several_versions_does_not_go_back_to_one_of_them() {
    let upgrade = |to: &str| {
        let to = lit(version(to));
        vec![
            call(DRAIN, vec![here()]),
            call(KUBELET, vec![to, here()]),
            call(RESTART, vec![here()]),
            call(UNCORDON, vec![here()]),
        ]
    };
    let lanes = each(set(BuiltInNodeSet::Workers), [upgrade("v1.33.4"), upgrade("v1.34.2")].concat());
    let program = program(vec![stage("s", &[], vec![Stmt::Each(Box::new(lanes))])]);
    let done = || -> ProbeResult { Ok(Check::Done("".into())) };
    let refused = || -> ProbeResult { Err(Failure::last("w1 has newer packages")) };
    let at = |current: &str| -> ProbeResult {
        let current = current.to_string();
        let desired = String::new();
        Ok(Check::Needs { current, desired, undo_state: Value::None })
    };
    // The answers for both versions, and whether their steps have work.
    let cases = [
        (at("v1.32.4"), at("v1.32.4"), [true, true]),
        (done(), at("v1.33.4"), [false, true]),
        (refused(), at("v1.33.9"), [false, true]),
        (refused(), done(), [false, false]),
        // Without a later step to that version, it is a way back.
        (at("v1.35.1"), at("v1.35.1"), [true, true]),
    ];
    for (first, second, [is_first, is_second]) in cases {
        let mut plan = plan(&program, &inventory(1, 1));
        let mut probes = probes(&plan, |step| step.action == "restart kubelet" || step.action == "uncordon");
        probes.insert(id(&plan, "s/w1/install-kubelet"), first);
        probes.insert(id(&plan, "s/w1/install-kubelet#2"), second);
        expect_work(&mut plan, &probes);
        let wanted: Vec<bool> = plan.steps.iter().map(|step| step.work.is_wanted()).collect();
        assert_eq!(wanted, [[is_first; 4], [is_second; 4]].concat());
    }
}

#[test]
fn what_could_not_be_asked_runs() {
    let mut plan = plan(&upgrade(), &inventory(1, 1));
    let mut probes = probes(&plan, |step| step.effect != Effect::Reads && !step.prepares);
    probes.insert(id(&plan, "workers/w1/install-kubelet"), Err(Failure::transient("no route")));
    expect_work(&mut plan, &probes);
    assert_eq!(plan.step(id(&plan, "workers/w1/install-kubelet")).work, ExpectedWork::Runs);
    assert!(plan.step(id(&plan, "workers/w1/drain")).work.is_wanted());
}

#[test]
fn a_change_in_another_lane_is_not_earlier() {
    let mut plan = plan(&upgrade(), &inventory(2, 2));
    let first = id(&plan, "workers/w1/install-kubelet");
    let probes = probes(&plan, |step| {
        step.effect != Effect::Reads && !step.prepares && step.key != "workers/w1/install-kubelet"
    });
    expect_work(&mut plan, &probes);
    assert!(plan.step(first).work.is_wanted());
    assert!(plan.step(id(&plan, "workers/w1/wait-healthy")).work.is_wanted());
    assert!(!plan.step(id(&plan, "workers/w2/wait-healthy")).work.is_wanted());
    assert!(!plan.step(id(&plan, "control_plane/cp2/wait-healthy")).work.is_wanted());
}

#[test]
fn one_lane_at_a_time_is_one_after_the_other() {
    let lanes = |batch: i64| {
        let verbs = vec![call(HEALTHY, vec![word("node"), lit(Value::None)]), call(RESTART, vec![here()])];
        let mut lanes = each(set(BuiltInNodeSet::Workers), verbs);
        lanes.batch = Some(lit(Value::Number(batch)));
        program(vec![stage("s", &[], vec![Stmt::Each(Box::new(lanes))])])
    };
    for (batch, sees) in [(1, true), (2, false)] {
        let mut plan = plan(&lanes(batch), &inventory(1, 3));
        let probes = probes(&plan, |step| step.effect != Effect::Reads && step.node.as_deref() != Some("w1"));
        expect_work(&mut plan, &probes);
        let wanted = |key| plan.step(id(&plan, key)).work.is_wanted();
        assert!(!wanted("s/w1/wait-healthy"), "nothing is before it");
        assert!(wanted("s/w1/restart-kubelet"));
        assert_eq!(wanted("s/w2/wait-healthy"), sees);
        assert_eq!(wanted("s/w3/wait-healthy"), sees);
    }
}

#[test]
fn what_stands_behind_a_change_in_the_text_but_beside_it_in_the_graph_does_not_follow_it() {
    let lanes = |verb| Stmt::Each(Box::new(each(set(BuiltInNodeSet::Workers), vec![verb])));
    let beside = program(vec![
        stage("change", &[], vec![lanes(call(KUBELET, vec![target(), here()]))]),
        stage("look", &[], vec![lanes(call(HEALTHY, vec![word("node"), here()]))]),
        stage("later", &[0], vec![lanes(call(HEALTHY, vec![word("node"), here()]))]),
    ]);
    let mut plan = plan(&beside, &inventory(1, 2));
    let probes = probes(&plan, |step| step.effect != Effect::Reads && step.node.as_deref() == Some("w2"));
    expect_work(&mut plan, &probes);
    let wanted = |key| plan.step(id(&plan, key)).work.is_wanted();
    assert!(!wanted("look/w1/wait-healthy"));
    assert!(wanted("later/w1/wait-healthy"));
    assert!(!wanted("later/w2/wait-healthy"));
}

#[test]
fn in_a_parallel_nothing_is_earlier_than_its_neighbors() {
    let w1 = || lit(Value::Node("w1".into()));
    let free = Stmt::Parallel(Block(vec![
        call(KUBELET, vec![target(), w1()]),
        call(HEALTHY, vec![word("node"), w1()]),
    ]));
    let after = call(HEALTHY, vec![word("node"), w1()]);
    let mut plan = plan(&program(vec![stage("s", &[], vec![free, after])]), &inventory(1, 1));
    let probes = probes(&plan, |_| false);
    expect_work(&mut plan, &probes);
    let wanted: Vec<bool> = plan.steps.iter().map(|s| s.work.is_wanted()).collect();
    assert_eq!(wanted, [true, false, true]);
}

#[test]
fn a_change_without_a_node_is_a_change_of_anything() {
    let local = lit(Value::Node("local".into()));
    let steps = vec![
        call(HEALTHY, vec![word("cluster"), lit(Value::None)]),
        call(COMMAND, vec![lit(Value::Text("kubectl apply".into())), local]),
        call(HEALTHY, vec![word("cluster"), lit(Value::None)]),
    ];
    let mut plan = plan(&program(vec![stage("s", &[], steps)]), &inventory(1, 1));
    let probes = probes(&plan, |_| false);
    expect_work(&mut plan, &probes);
    let wanted: Vec<bool> = plan.steps.iter().map(|s| s.work.is_wanted()).collect();
    assert_eq!(wanted, [false, true, true]);
}

#[test]
fn stages_may_be_written_in_any_order() {
    let w1 = || lit(Value::Node("w1".into()));
    let mut plan = plan(
        &program(vec![
            stage("look", &[2], vec![call(HEALTHY, vec![word("node"), w1()])]),
            stage("change", &[], vec![call(KUBELET, vec![target(), w1()])]),
            stage("between", &[1], vec![call(READY, vec![])]),
        ]),
        &inventory(1, 1),
    );
    let probes = probes(&plan, |_| false);
    expect_work(&mut plan, &probes);
    assert!(plan.step(id(&plan, "look/wait-healthy")).work.is_wanted());
}

#[test]
fn what_a_check_has_seen_before_the_run_says_nothing_behind_a_change() {
    let change = call(KUBELET, vec![target(), lit(Value::Node("w1".into()))]);
    let stages = vec![
        stage("before", &[], vec![call(READY, vec![])]),
        stage("change", &[0], vec![change, call(READY, vec![])]),
        stage("later", &[1], vec![call(READY, vec![])]),
    ];
    for is_done in [false, true] {
        let mut plan = plan(&program(stages.clone()), &inventory(1, 1));
        let probes = probes(&plan, |_| is_done);
        expect_work(&mut plan, &probes);
        let work = |key| plan.step(id(&plan, key)).work.clone();
        let seen = ExpectedWork::Done("5 nodes ready".into());
        assert_eq!(work("before/check-nodes-ready"), seen);
        let later = if is_done { seen } else { ExpectedWork::Runs };
        assert_eq!(work("change/check-nodes-ready"), later);
        assert_eq!(work("later/check-nodes-ready"), later);
    }
}

#[test]
fn a_check_that_fails_now_is_reported_even_after_a_change_unless_it_waits_for_an_upgrade() {
    let on = |node: &str| lit(Value::Node(node.into()));
    let command = call(COMMAND, vec![text("silence on"), on("local")]);
    let upgrade = call(KUBELET, vec![target(), on("w1")]);
    let cases = [
        (&command, false, true),
        (&command, true, true),
        (&upgrade, false, true),
        // A check between two upgrades expects the version of the first one.
        (&upgrade, true, false),
    ];
    for (earlier, has_version, is_reported) in cases {
        let stages = vec![
            stage("earlier", &[], vec![earlier.clone()]),
            stage("preflight", &[0], vec![call(READY, vec![])]),
        ];
        let mut plan = plan(&program(stages), &inventory(1, 1));
        let check = id(&plan, "preflight/check-nodes-ready");
        if has_version {
            let args = IndexMap::from([("to".to_string(), version("v1.35.1"))]);
            plan.steps[check.0 as usize].args = Arc::new(args);
        }
        let mut probes = probes(&plan, |_| false);
        probes.insert(check, Err(Failure::last("w1 is not ready")));
        let ignored = expect_work(&mut plan, &probes);
        assert_eq!(plan.fails_now.contains(&check), is_reported);
        assert_eq!(ignored.contains(&check), !is_reported);
        let shown = show(&plan, &inventory(1, 1));
        let line = "? check nodes ready  currently fails; checked again at this point\n";
        assert_eq!(shown.contains(line), is_reported, "{shown}");
    }
}

#[test]
fn a_drained_node_is_drained_again_after_an_uncordon() {
    let upgrade = || {
        vec![call(DRAIN, vec![here()]), call(KUBELET, vec![target(), here()]), call(UNCORDON, vec![here()])]
    };
    let lanes = each(set(BuiltInNodeSet::Workers), [upgrade(), upgrade()].concat());
    let mut plan = plan(&program(vec![stage("s", &[], vec![Stmt::Each(Box::new(lanes))])]), &inventory(1, 1));
    let probes = probes(&plan, |step| step.action == "drain");
    expect_work(&mut plan, &probes);
    assert!(!plan.step(id(&plan, "s/w1/drain")).work.is_wanted());
    assert!(plan.step(id(&plan, "s/w1/drain#2")).work.is_wanted());
    assert_eq!(plan.holds, ["drained(w1)"]);
}

/// The steps of a worker, or whole stages, as text.
struct Lane(&'static str);

impl Loader for Lane {
    fn load(&self, path: &str) -> Result<String, LoadError> {
        match path {
            "lane.kup" if self.0.starts_with("stage") => Ok(format!("playbook \"p\"\n{}", self.0)),
            "lane.kup" => {
                Ok(format!("playbook \"p\"\nstage s {{ each node in workers {{\n{}\n}} }}", self.0))
            }
            path => Folders.load(path),
        }
    }
}

/// Plans the steps of one worker. `is_done` says which of them find their work done.
fn planned(lane: &'static str, is_done: impl Fn(&Step) -> bool) -> Plan {
    let checked = dsl::check("lane.kup", &Lane(lane), &["std/node", "std/run", "std/addon", "std/etcd"]);
    let program = checked.program.unwrap_or_else(|| panic!("{lane}\n{:#?}", checked.diagnostics));
    let mut plan = crate::plan::build(&program, &inventory(1, 1), &[]).expect("a plan");
    let probes = probes(&plan, is_done);
    expect_work(&mut plan, &probes);
    plan
}

/// Returns the steps that the playbook names, without those that kup adds.
fn written(plan: &Plan) -> impl Iterator<Item = &Step> {
    plan.steps.iter().filter(|step| step.action != "wait applications")
}

/// Returns the steps with work for one worker, if the work of some verbs is done already.
fn wanted(lane: &'static str, done: &[&str]) -> Vec<String> {
    let plan = planned(lane, |step| done.contains(&step.action.as_str()));
    written(&plan).filter(|step| step.work.is_wanted()).map(|step| step.action.clone()).collect()
}

#[test]
fn a_drain_without_a_step_that_needs_it_has_another_purpose() {
    let power =
        "drain\nrun command \"ipmitool -H ${node} chassis power cycle\" on=local\nwait healthy\nuncordon";
    assert_eq!(wanted(power, &["uncordon"]), ["drain", "run command", "wait healthy", "uncordon"]);
    let command = "drain\nrun command \"ipmitool -H ${node} chassis power off\" on=local";
    assert_eq!(wanted(command, &[]), ["drain", "run command"]);
    assert_eq!(wanted(command, &["drain"]), ["run command"]);
    let question = "drain\nuncordon { approve \"Is the new disk in ${node}?\" }";
    assert_eq!(wanted(question, &["uncordon"]), ["drain", "uncordon"]);
    // Someone works on the node after the run.
    assert_eq!(wanted("drain", &[]), ["drain"]);
    let gate = "drain\nwait until \"test -e /run/done\"\nuncordon";
    assert_eq!(wanted(gate, &["uncordon"]), ["drain", "wait until", "uncordon"]);
}

#[test]
fn a_drain_also_serves_what_happens_between_its_stage_and_that_of_the_uncordon() {
    let command = "stage out { each node in workers { drain } }\n\
        stage switch { run command \"restart-switch\" on=local }\nstage back { each node in workers { uncordon } }";
    assert_eq!(wanted(command, &["uncordon"]), ["drain", "run command", "uncordon"]);
    let question = "stage out { each node in workers { drain } }\n\
        stage back {\napprove \"Is the rack back?\"\neach node in workers { uncordon }\n}";
    assert_eq!(wanted(question, &["uncordon"]), ["drain", "uncordon"]);
    let zones = "stage zones { each zone in zones(workers) {\neach node in zone.nodes { drain }\n\
        run command \"restart-switch ${zone.name}\" on=local\neach node in zone.nodes { uncordon }\n} }";
    assert_eq!(wanted(zones, &["uncordon"]), ["drain", "run command", "uncordon"]);
    // These come before the drain, or after the uncordon.
    let around = "stage before { run command \"silence\" on=local }\n\
        stage work {\napprove \"Continue?\"\neach node in workers { drain\ninstall kubelet version=v1.34.2\nuncordon }\n}\n\
        stage after { run command \"notify\" on=local }";
    assert_eq!(wanted(around, &["install", "uncordon"]), ["run command", "run command"]);
}

#[test]
fn a_drain_is_skipped_only_if_nothing_in_its_scope_changes() {
    let kernel = "drain\ninstall kubelet version=v1.34.2\nrun command \"notify ${node}\" on=local\nuncordon";
    assert_eq!(wanted(kernel, &["install", "uncordon"]), ["drain", "run command", "uncordon"]);
    assert_eq!(wanted("drain\nwait healthy\nuncordon", &["uncordon"]), ["drain", "wait healthy", "uncordon"]);
    let power = "drain\nrun command \"power-cycle ${node}\" on=local unless=\"is-new ${node}\"\nuncordon";
    assert_eq!(wanted(power, &["run command", "uncordon"]), [""; 0]);
    // The drain was for the steps in the `if`.
    let upgrade = "drain\nif node.kubelet < v1.30.1 { install kubelet version=v1.30.1 }\n\
        wait until \"test -e /run/done\"\nuncordon";
    assert_eq!(wanted(upgrade, &["uncordon"]), ["wait until"]);
}

#[test]
fn a_snapshot_is_for_any_change_after_it() {
    let on = |node: &str| lit(Value::Node(node.into()));
    let command = |node: &str| call(COMMAND, vec![text("move-data"), on(node)]);
    let is_saved = |later: Vec<Stmt>, done: &[&str]| {
        let steps = [vec![call(SNAPSHOT, vec![on("cp1")])], later].concat();
        let mut plan = plan(&program(vec![stage("s", &[], steps)]), &inventory(1, 1));
        let probes = probes(&plan, |step| done.contains(&step.action.as_str()));
        expect_work(&mut plan, &probes);
        plan.step(id(&plan, "s/etcd-snapshot")).work.is_wanted()
    };
    assert!(is_saved(vec![command("cp1")], &[]));
    assert!(is_saved(vec![command("local")], &[]), "a command on this machine can change the cluster");
    assert!(!is_saved(vec![command("cp1")], &["run command"]), "a second run has no work");
    // Another step needs the snapshot, and has no work.
    let upgrade = call(APPLY, vec![target(), on("cp1")]);
    assert!(is_saved(vec![upgrade, command("cp1")], &["kubeadm upgrade apply"]));
}

#[test]
fn a_snapshot_after_which_the_playbook_changes_nothing_is_saved() {
    let work = |stages: &'static str| wanted(stages, &["uncordon"]);
    let snapshot = "stage backup { etcd snapshot into=\"./snapshots\" }";
    assert_eq!(work(snapshot), ["etcd snapshot"]);
    let none: &'static str = format!(
        "{snapshot}\nstage old {{ each node in workers where kubelet < v1.30.1 {{ run command \"a\" }} }}"
    )
    .leak();
    assert_eq!(work(none), ["etcd snapshot"]);
}

#[test]
fn a_run_for_one_worker_saves_nothing_for_the_nodes_that_are_excluded() {
    let mut inventory = inventory(1, 2);
    inventory.only = vec!["w2".into()];
    let mut plan = plan(&upgrade(), &inventory);
    let probes = probes(&plan, |_| false);
    expect_work(&mut plan, &probes);
    assert!(plan.step(id(&plan, "workers/w2/install-kubelet")).work.is_wanted());
    assert!(!plan.step(id(&plan, "backup/etcd-snapshot")).work.is_wanted());
}

/// Returns the steps of a worker that may have work, although the last step and everything with `unless` has found it done.
fn maybe(lane: &'static str) -> Vec<String> {
    let last = lane.lines().last().unwrap();
    let has_unless = |step: &Step| step.args.get("unless").is_some_and(|value| *value != Value::None);
    let plan = planned(lane, |step| has_unless(step) || last.starts_with(&step.action));
    let maybe = written(&plan).filter(|step| step.maybe);
    maybe.map(|step| step.action.clone()).collect()
}

#[test]
fn work_that_is_done_is_probed_again_after_a_change_of_its_host() {
    let start = "run command \"start\" unless=\"is-active\"\nuncordon";
    let text = |before: &str| -> &'static str { format!("{before}\n{start}").leak() };
    // The drain is also needed if the command has work.
    assert_eq!(maybe(text("run command \"stop\"\ndrain")), ["drain", "run command", "uncordon"]);
    assert_eq!(maybe(text("drain\nreboot always=true")), ["run command"]);
    assert_eq!(maybe(text("drain\nwrite file \"/etc/a\" text=\"a\"")), ["run command"]);
    assert_eq!(maybe(text("run command \"notify\" on=local\ndrain")), [""; 0]);
    assert_eq!(maybe(text("drain")), [""; 0]);
}

#[test]
fn a_file_or_a_manifest_is_probed_again_after_a_change_that_can_replace_it() {
    let write = |path: &str| format!("write file \"{path}\" text=\"x\"");
    let last = |before: &str, last: &str| -> &'static str { format!("{before}\n{last}").leak() };
    let is_done = |step: &Step| step.key.ends_with("#2");
    let works = |text| planned(text, is_done).steps.iter().map(|step| step.maybe).collect::<Vec<bool>>();
    assert_eq!(works(last(&write("/etc/a"), &write("/etc/a"))), [false, true]);
    assert_eq!(works(last(&write("/etc/a"), &write("/etc/b"))), [false, false]);
    assert_eq!(works("apply manifest \"./on.yaml\"\napply manifest \"./off.yaml\""), [false, true]);
}

#[test]
fn a_change_may_need_a_reboot_but_certainly_needs_the_restart_of_a_new_kubelet() {
    let steps = |lane: &'static str, done: &[&str]| -> Vec<(String, bool)> {
        let plan = planned(lane, |step| done.contains(&step.action.as_str()));
        let wanted = written(&plan).filter(|step| step.work.is_wanted());
        wanted.map(|step| (step.action.clone(), step.maybe)).collect()
    };
    let reboot = "write file \"/etc/sysctl.d/90.conf\" text=\"a\"\ndrain\nreboot\nuncordon";
    let found = [("write file", false), ("drain", false), ("reboot", true), ("uncordon", false)];
    let found = found.map(|(action, maybe)| (action.to_string(), maybe));
    assert_eq!(steps(reboot, &["reboot", "uncordon"]), found);
    assert!(steps(reboot, &["uncordon"]).iter().all(|(_, maybe)| !maybe), "its probe has found work");
    let restart = "drain\ninstall kubelet version=v1.34.2\nrestart kubelet\nuncordon";
    assert!(steps(restart, &["restart kubelet", "uncordon"]).iter().all(|(_, maybe)| !maybe));
    // The plan shows why there may be no reboot.
    let plan = planned(reboot, |step| step.action == "reboot");
    let why = ExpectedWork::Change { current: "is v1.34.2".into(), desired: String::new() };
    assert_eq!(plan.step(id(&plan, "s/w1/reboot")).work, why);
}

#[test]
fn a_kubelet_restarts_after_a_step_that_may_change_its_settings() {
    let after = |steps: &str| -> Vec<String> {
        let lane: &'static str = format!("{steps}\nrestart kubelet\nuncordon").leak();
        wanted(lane, &["install", "restart kubelet", "uncordon"])
    };
    let file = "write file \"/etc/default/kubelet\" text=\"a\"";
    let command = "run command \"mv a b\"";
    let install = "install kubelet version=v1.34.2";
    let drained = |action: &str| ["drain", action, "restart kubelet", "uncordon"].map(String::from);
    assert_eq!(after(&format!("drain\n{file}")), drained("write file"));
    assert_eq!(after(&format!("drain\n{command}")), drained("run command"));
    assert_eq!(after(&format!("{file}\ndrain")), ["write file", "drain", "restart kubelet", "uncordon"]);
    let then_drained = |action: &str| [action, "drain", "restart kubelet", "uncordon"].map(String::from);
    assert_eq!(after(&format!("{command} on=local\ndrain")), then_drained("run command"));
    // An installation without work does not hide an earlier change.
    assert_eq!(after(&format!("{command}\ndrain\n{install}")), then_drained("run command"));
    assert_eq!(after(&format!("drain\n{install}\n{command}")), drained("run command"));
    assert_eq!(after(&format!("{file}\ndrain\n{install}")), then_drained("write file"));
    let twice = format!("drain\n{file}\nrestart kubelet");
    assert_eq!(after(&twice), ["drain", "write file", "restart kubelet", "restart kubelet", "uncordon"]);
    // In a second run, the file is there already.
    let lane: &'static str = format!("drain\n{file}\nrestart kubelet\nuncordon").leak();
    assert_eq!(wanted(lane, &["write file", "restart kubelet", "uncordon"]), [""; 0]);
    let plan = planned(lane, |step| matches!(step.action.as_str(), "restart kubelet" | "uncordon"));
    assert!(plan.steps.iter().all(|step| !step.maybe));
}

/// Adds a module with a native verb that kup does not have. The text is a further line of its header.
struct NewVerb(&'static str);

impl Loader for NewVerb {
    fn load(&self, path: &str) -> Result<String, LoadError> {
        let verb = "native task restart runtime (node: node = here)\n  disrupts node\n  follows runtime_installed(node)\n  property restarts_runtime";
        match path {
            "std/runtime" => Ok(format!("{verb}\n  {}\n", self.0)),
            path => Lane("write file \"/etc/containerd/config.toml\" text=\"a\"\nrestart runtime").load(path),
        }
    }
}

#[test]
fn a_new_verb_restarts_after_a_change_of_settings_if_its_header_has_the_kind() {
    let restarts = |line| {
        let checked = dsl::check("lane.kup", &NewVerb(line), &["std/node", "std/run", "std/runtime"]);
        let program = checked.program.unwrap_or_else(|| panic!("{:#?}", checked.diagnostics));
        let mut plan = crate::plan::build(&program, &inventory(1, 1), &[]).expect("a plan");
        let probes = probes(&plan, |step| step.action == "restart runtime");
        expect_work(&mut plan, &probes);
        let stored: Plan = serde_json::from_str(&serde_json::to_string(&plan).unwrap()).unwrap();
        assert_eq!(stored.steps, plan.steps, "a stored plan keeps the kind of a new verb");
        plan.step(id(&plan, "s/w1/restart-runtime")).work.is_wanted()
    };
    assert!(restarts("kind restart"));
    assert!(!restarts("timeout 5m"), "its probe has found no work");
}

#[test]
fn a_plan_has_the_durations_of_all_verbs_of_its_modules() {
    let takes = planned("uncordon", |_| false).takes;
    assert_eq!((takes["drain"].usually, takes["drain"].on_control_plane), (23_000, 7_000));
    assert_eq!(takes["stop static pods"].on_control_plane, 31_000);
    assert!(!takes.contains_key("run command"));
}
