//! Extensions: five ordinary wishes, alone and together, with each shipped upgrade of a kubeadm cluster.

mod effects;

use serde_json::Value;

use crate::cli::run_dir;
use crate::simulator::simulation::{journal, killed_after};
use crate::support::{Kup, Ran, side_by_side, tier};

const FILES: [(&str, &str); 5] = [
    ("load-balancer.kup", include_str!("load-balancer.kup")),
    ("ceph.kup", include_str!("ceph.kup")),
    ("smoke-test.kup", include_str!("smoke-test.kup")),
    ("slack.kup", include_str!("slack.kup")),
    ("gpu-drain.kup", include_str!("gpu-drain.kup")),
];

const SHAPE: &str = include_str!("shape.toml");

/// A patch, a minor upgrade and two hops, from v1.33.4.
const UPGRADES: [(&str, &str); 3] =
    [("kubeadm-patch", "v1.33.5"), ("kubeadm-minor", "v1.34.2"), ("kubeadm-hops", "v1.35.1")];

const MINOR: &str = "std/kubeadm-minor --set target=v1.34.2 --sim shape.toml";

fn kup() -> Kup {
    let kup = Kup::new().with("shape.toml", SHAPE).env("SLACK_WEBHOOK", "https://hooks.slack.com/services/x");
    FILES.into_iter().fold(kup, |kup, (name, text)| kup.with(name, text))
}

/// An upgrade with some of the files.
struct Case {
    playbook: &'static str,
    target: &'static str,
    files: Vec<&'static str>,
}

impl Case {
    fn run(&self, kup: &Kup, options: &str) -> Ran {
        let with: String = self.files.iter().map(|file| format!(" --with {file}")).collect();
        kup.run(&format!(
            "run std/{} --set target={}{with} --yes --json {options}",
            self.playbook, self.target
        ))
    }

    /// Runs until a step fails after the restart of a kubelet. A simulated node does not know the program `broken`.
    fn fail_on(&self, kup: &Kup, node: &str) -> Ran {
        let text = format!(
            "at restart kubelet where name == \"{node}\" {{ after {{ read command \"broken\" }} }}\n"
        );
        std::fs::write(kup.path("broken.kup"), text).unwrap();
        self.run(kup, "--sim shape.toml --with broken.kup").exits(3)
    }

    fn has(&self, file: &str) -> bool {
        self.files.iter().any(|name| name.starts_with(file))
    }

    /// Checks that each attached step has run once, and at its place.
    fn check_order(&self, done: &[String]) {
        let all = |start: &str| (0..done.len()).filter(|at| done[*at].starts_with(start)).collect::<Vec<_>>();
        let at = |start: &str| match all(start)[..] {
            [at] => at,
            _ => panic!("`{start}` has not run once: {done:#?}"),
        };
        let pairs = [
            ("load-balancer", "web1", "lbctl disable", "lbctl enable"),
            ("load-balancer", "web2", "lbctl disable", "lbctl enable"),
            ("ceph", "storage1", "ceph osd set-group noout", "ceph osd unset-group noout"),
        ];
        for (_, node, leave, join) in pairs.into_iter().filter(|(file, ..)| self.has(file)) {
            assert!(at(&format!(": run command \"{leave} {node}")) < at(&format!("{node}: drain")));
            assert!(at(&format!("{node}: uncordon")) < at(&format!(": run command \"{join} {node}")));
        }
        if self.has("smoke-test") {
            let test = at(": read command \"shop-smoke-test https://shop.example --node storage1");
            assert!(at("storage1: uncordon") < test && test < at("web1: drain"));
            assert_eq!(all(": read command \"shop-smoke-test").len(), 1);
        }
    }
}

/// Tries each upgrade with all files. The long tier also tries each file alone.
fn each_case(test: impl Fn(&Case, &Kup) + Sync) {
    let names = FILES.map(|(name, _)| name);
    let alone = names.iter().filter(|_| tier::is_long()).map(|name| vec![*name]);
    let sets: Vec<Vec<&str>> = alone.chain([names.to_vec()]).collect();
    let of_upgrade =
        |(playbook, target)| sets.iter().map(move |files| Case { playbook, target, files: files.clone() });
    let cases: Vec<Case> = UPGRADES.into_iter().flat_map(of_upgrade).collect();
    side_by_side(&cases, |case| {
        println!("{} with {:?}", case.playbook, case.files);
        test(case, &kup());
        Vec::new()
    });
}

/// Returns `NODE: TEXT` for the events of a type. A local step has no node.
fn steps(ran: &Ran, kind: &str) -> Vec<String> {
    let line = |event: &Value| {
        let node = event["node"].as_str().filter(|node| *node != "local").unwrap_or_default();
        format!("{node}: {}", event["text"].as_str().unwrap_or_default())
    };
    ran.json().iter().filter(|event| event["type"] == kind).map(line).collect()
}

fn events(kup: &Kup) -> Ran {
    kup.run(&format!("show {} --json", crate::cli::run_id(kup))).exits(0)
}

#[test]
fn a_first_run_has_the_attached_steps_and_a_second_run_changes_nothing() {
    each_case(|case, kup| {
        let first = case.run(kup, "--sim shape.toml").exits(0);
        case.check_order(&steps(&first, "step_done"));
        assert_eq!(first.stdout.contains("simulated, so not sent"), case.has("slack"));

        let second = case.run(kup, &format!("--sim run:{}", crate::cli::run_id(kup))).exits(0);
        assert_eq!(crate::cli::changes(&second), Vec::<String>::new());
        assert!(steps(&second, "step_done").iter().all(|step| !step.contains(" command ")));
    });
}

#[test]
fn a_killed_run_continues_its_attached_steps_without_their_files() {
    each_case(|case, kup| {
        case.run(kup, "--sim shape.toml").exits(0);
        // The run is killed between the `before` and the `after` of web1, which is the third node from the end.
        let records: Vec<String> = journal(&run_dir(kup)).lines().map(String::from).collect();
        let drains = (0..records.len())
            .filter(|at| records[*at].contains("\"step_done\"") && records[*at].contains(" evicted"));
        killed_after(&run_dir(kup), drains.rev().nth(2).unwrap());
        FILES.iter().for_each(|(name, _)| std::fs::remove_file(kup.path(name)).unwrap());
        let unfinished = kup.run("status").stdout.contains("unfinished: web1");
        assert_eq!(unfinished, case.has("load-balancer"));
        kup.run("resume --yes").exits(0);
        case.check_order(&steps(&events(kup), "step_done"));
    });
}

#[test]
fn after_a_failure_the_node_stays_out_and_each_summary_says_so() {
    each_case(|case, kup| {
        let ran = case.fail_on(kup, "web1");
        let done = steps(&ran, "step_done").join("\n");
        assert_eq!(done.contains("lbctl disable web1"), case.has("load-balancer"));
        assert!(!done.contains("lbctl enable"), "{done}");
        for command in ["status", "status --json", "why", "abort --yes --why over", "status"] {
            let ran = kup.run(command);
            let unfinished = "web1: load-balancer.kup:4 ran its `before` block but not its `after` block";
            assert_eq!(
                (ran.stdout + &ran.stderr).contains(unfinished),
                case.has("load-balancer"),
                "{command}"
            );
        }
    });
}

/// kubeadm cannot take a control plane back, so the run begins after that of an earlier run.
#[test]
fn a_rollback_undoes_the_attached_steps_in_reverse_order() {
    each_case(|case, kup| {
        let shape = SHAPE.replacen("v1.33.4", case.target, 1);
        std::fs::write(kup.path("shape.toml"), shape).unwrap();
        case.fail_on(kup, "web2");
        let undone = steps(&kup.run("rollback --yes --json"), "undo_done");
        let at = |start: &str| undone.iter().position(|step| step.starts_with(start));
        assert!(at("web1: install kubelet").is_some(), "{undone:#?}");
        if case.has("load-balancer") {
            let order = [
                ": run command \"lbctl enable web1",
                "web1: install kubelet",
                ": run command \"lbctl disable web1",
            ];
            assert!(order.map(|step| at(step).unwrap()).is_sorted(), "{undone:#?}");
        }
        assert_eq!(at(": run command \"ceph osd set-group noout storage1").is_some(), case.has("ceph"));
        assert!(!kup.run("status").stdout.contains("unfinished"));
    });
}

fn planned(kup: &Kup, options: &str) -> Value {
    kup.run(&format!("plan {options} --json")).exits(0).json().remove(0)
}

fn step<'p>(plan: &'p Value, key: &str) -> &'p Value {
    let steps = plan["steps"].as_array().unwrap();
    steps.iter().find(|step| step["step"] == key).unwrap_or_else(|| panic!("unknown step `{key}`"))
}

#[test]
fn a_policy_holds_only_for_the_nodes_of_its_condition() {
    let plan = planned(&kup(), &format!("{MINOR} --with gpu-drain.kup"));
    assert_eq!(step(&plan, "workers/gpu1/drain")["timeout_ms"], 8 * 3_600_000);
    assert_eq!(step(&plan, "workers/web1/drain")["timeout_ms"], 15 * 60_000);
}

#[test]
fn the_plan_names_attachments_and_keeps_the_keys_of_the_other_steps() {
    let kup = kup();
    let plain = planned(&kup, MINOR);
    let extended = planned(&kup, &format!("{MINOR} --with ceph.kup"));
    assert_ne!(plain["hash"], extended["hash"]);
    assert_eq!(extended["attachments"][0]["matches"], 1);
    assert_eq!(step(&extended, "workers/storage1/ceph/run-command")["attached"], "ceph.kup:5");
    let own_keys = |plan: &Value| -> Vec<Value> {
        let own = plan["steps"].as_array().unwrap().iter().filter(|step| step["attached"].is_null());
        own.map(|step| step["step"].clone()).collect()
    };
    assert_eq!(own_keys(&plain), own_keys(&extended));
}

#[test]
fn an_attachment_that_matches_no_node_stops_the_plan() {
    let kup = kup().with("typo.kup", "at drain where pool == \"stroage\" { timeout 1h }\n");
    kup.run(&format!("plan {MINOR} --with typo.kup")).exits(4).says("K0902").says("gpu, storage, web");
    kup.run(&format!("plan {MINOR} --with gpu-drain.kup --only web1,cp1")).exits(0);
}

#[test]
fn a_failed_smoke_test_holds_the_other_workers() {
    let kup = kup().with("shape.toml", SHAPE.replace("shop-smoke-test", "another-test"));
    let ran = kup.run(&format!("run {MINOR} --with smoke-test.kup --yes --json")).exits(3);
    assert_eq!(crate::cli::nodes_of(&crate::cli::changes(&ran), "drain"), ["cp1", "storage1"]);
}

#[test]
fn an_attached_command_does_not_hide_a_failed_check() {
    let early = "at stage preflight { before { run command \"date\" on=local { allow no-undo \"it only prints\" } } }\n";
    let skips_a_minor = MINOR.replace("v1.34.2", "v1.35.1");
    kup().with("early.kup", early).run(&format!("plan {skips_a_minor} --with early.kup")).exits(4);
}

#[test]
fn each_command_accepts_an_extension() {
    let test = "test \"t\" {\n  playbook std/kubeadm-minor\n  on sim(./shape.toml)\n  set target=v1.34.2\n  \
                expect run command \"lbctl disable web1\" before drain on web1\n}\n";
    let kup = kup().with("t.kup", test);
    let with = "--with load-balancer.kup";
    kup.run("check load-balancer.kup").exits(0);
    kup.run(&format!("check std/kubeadm-hops {with}")).exits(0);
    kup.run(&format!("test t.kup {with}")).exits(0);
    kup.run(&format!("rbac std/kubeadm-minor {with}")).exits(0);
    kup.run(&format!("rehearse {MINOR} {with} --seeds 2")).exits(0);
    kup.run(&format!("upgrade v1.34.2 --sim shape.toml {with} --yes")).exits(0).prints("lbctl enable web2");
    kup.run("run load-balancer.kup --sim").exits(2).says("is an extension, not a playbook");
}

#[test]
fn the_shipped_extensions_run_together() {
    let options = "--with std/load-balancer --set lb_leave=leave --set lb_join=join --with std/ceph --with std/chat \
                   --with std/smoke-test --set smoke_test=smoke";
    let kup = kup()
        .with("shape.toml", format!("{SHAPE}\n[[answer]]\nline = \"smoke storage1\"\noutput = \"ok\"\n"));
    let done =
        steps(&kup.run(&format!("run {MINOR} {options} --yes --json")).exits(0), "step_done").join("\n");
    for command in ["leave gpu1", "join gpu1", "unset-group noout storage1", "smoke storage1"] {
        assert!(done.contains(command), "{command}: {done}");
    }
    assert!(!done.contains("leave cp1"));
}

#[test]
fn a_file_can_be_based_on_a_shipped_playbook_and_use_a_library() {
    let kup = kup()
        .with("my.kup", "playbook std/kubeadm-minor\nuse ours/ceph\nset batch=3\n")
        .with("lib/ours/ceph.kup", FILES[1].1);
    let options = "--set target=v1.34.2 --sim shape.toml --path lib";
    let plan = planned(&kup, &format!("my.kup {options}"));
    assert_eq!(plan["origins"]["batch"], "my.kup:3");
    let kup = kup.with("own.kup", "playbook std/kubeadm-minor\nuse ./smoke-test\nset batch=3\n");
    kup.run("doc own.kup").exits(0).prints("batch: batch = 3").prints("the address that the test calls");
    step(&plan, "workers/storage1/ceph/run-command");
    assert_eq!(planned(&kup, &format!("my.kup {options} --set batch=2"))["origins"]["batch"], "--set");
    step(
        &planned(&kup, &format!("std/kubeadm-minor {options} --with ours/ceph")),
        "workers/storage1/ceph/run-command",
    );
}

#[test]
fn a_fleet_has_extensions_for_all_clusters_and_for_one() {
    let fleet = "playbook = \"std/kubeadm-minor\"\nwith = [\"load-balancer.kup\"]\nset.target = \"v1.34.2\"\n\
                 [[wave]]\nname = \"all\"\nclusters = [\"a\", \"b\"]\n\
                 [cluster.a]\nsim = \"shape.toml\"\n[cluster.b]\nsim = \"shape.toml\"\nwith = [\"ceph.kup\"]\n";
    let kup = kup().with("fleet.toml", fleet);
    let rows = kup.run("fleet plan --json").exits(0).json();
    // Two commands, and the two steps of their record.
    assert_eq!(rows[1]["steps"].as_u64().unwrap(), rows[0]["steps"].as_u64().unwrap() + 4);
    kup.run("fleet run --yes").exits(0);
    let runs = std::fs::read_dir(kup.state().join("runs")).unwrap().map(|run| run.unwrap().file_name());
    let shown: Vec<String> =
        runs.map(|run| kup.run(&format!("show {} --json", run.display())).stdout).collect();
    let count = |text: &str| shown.iter().filter(|events| events.contains(text)).count();
    assert_eq!([count("lbctl enable web2"), count("unset-group noout")], [2, 1]);
}

#[test]
fn the_template_of_kup_new_passes_its_test() {
    let kup = Kup::new();
    kup.run("new my.kup --extension").exits(0).says("next: kup plan my.kup --sim");
    kup.run("check my.kup --deny warnings").exits(0);
    kup.run("fmt --check my.kup").exits(0);
    kup.run("test my.kup").exits(0);
}
