//! Each line of an attachment has its effect, and the plan shows it. Otherwise kup refuses the line.

use serde_json::Value;

use super::{planned, step, steps};
use crate::cli::run_id;
use crate::support::{Kup, Ran};

const POOLS: &str = r#"version = "v1.34.2"
control_plane = 1
workload = []
pool = [{ name = "cache", count = 4, version = "v1.33.4" }, { name = "web", count = 4, version = "v1.33.4" }]
"#;

/// A workload on the pool `cache` whose pods need longer to start than kup waits for a startup probe.
const SLOW: &str = r#"workload = [{ name = "db", namespace = "shop", kind = "Deployment", replicas = 2, startup = "3h", pools = ["cache"] }]"#;

const WORKERS: &str = "std/workers-only --sim c.toml --with x.kup";

fn kup(extension: &str) -> Kup {
    Kup::new().with("c.toml", POOLS).with("x.kup", extension)
}

fn run(kup: &Kup, options: &str) -> Ran {
    kup.run(&format!("run {WORKERS} --yes --json {options}"))
}

/// Returns the event with which the first step has ended whose key begins with a text.
fn done(ran: &Ran, key: &str) -> Value {
    let is_meant =
        |event: &Value| event["type"] == "step_done" && event["step"].as_str().unwrap().starts_with(key);
    ran.json().into_iter().find(is_meant).unwrap_or_else(|| panic!("{key} has not run"))
}

fn seconds(ran: &Ran, key: &str) -> u64 {
    done(ran, key)["at"].as_u64().unwrap() / 1000
}

/// Returns how many nodes of a pool were drained at the same time.
fn most_at_once(ran: &Ran, pool: &str) -> usize {
    let mut drained = 0;
    let mut most = 0;
    for step in steps(ran, "step_done").iter().filter(|step| step.starts_with(pool)) {
        drained += usize::from(step.contains(": drain"));
        drained -= usize::from(step.contains(": uncordon"));
        most = most.max(drained);
    }
    most
}

#[test]
fn a_pool_can_have_a_smaller_or_a_larger_batch_than_the_run() {
    for (own, of_run) in [(1, 3), (3, 1)] {
        let kup = kup(&format!("at outage where pool == \"cache\" {{ set batch={own} }}\n"));
        let ran = run(&kup, &format!("--set batch={of_run}")).exits(0);
        assert!(most_at_once(&ran, "cache") <= own && most_at_once(&ran, "web") <= of_run);
        assert_eq!(most_at_once(&ran, ""), 3);
    }
}

#[test]
fn ceph_takes_one_storage_node_at_a_time_in_any_loop() {
    let book = |head: &str, each: &str| {
        format!(
            "playbook \"p\"\n{head}\nstage s {{ each node in {each} {{\n drain\n reboot always=true\n uncordon\n}} }}\n"
        )
    };
    let kup = kup("at outage where pool == \"web\" { set batch=2 }\n")
        .with("c.toml", format!("{POOLS}answer = [{{ line = \"ceph ...\" }}]\n"))
        .with("fixed.kup", book("", "workers batch=3"))
        .with("unread.kup", book("use std/schedule", "workers batch=3 canary=canary"))
        .with("sequence.kup", book("", "workers"));
    for (job, storage, others) in [
        ("std/workers-only --set batch=3", 1, 3),
        ("std/workers-only --set batch=3 --with x.kup", 2, 3),
        ("fixed.kup", 1, 3),
        ("unread.kup", 1, 3),
        ("sequence.kup", 1, 1),
    ] {
        let line = format!("run --with std/ceph {job} --set ceph_pool=web --sim c.toml --yes --json");
        let ran = kup.run(&line).exits(0);
        assert_eq!((most_at_once(&ran, "web"), most_at_once(&ran, "")), (storage, others), "{job}");
    }
}

#[test]
fn a_pool_can_have_its_own_rules_for_workloads() {
    let slow = |line: &str| {
        kup(&format!("at outage where {line}\n")).with("c.toml", POOLS.replace("workload = []", SLOW))
    };
    run(&slow("pool == \"web\" { set recovery_timeout=4h health=warn }"), "").exits(3);

    let patient = run(&slow("pool == \"cache\" { set recovery_timeout=4h }"), "").exits(0);
    assert!(seconds(&patient, "workers/web1/drain") > 3 * 3600);

    let careless = run(&slow("pool == \"cache\" { set health=warn }"), "").exits(0);
    assert!(seconds(&careless, "validate/wait-workloads") < 3600);
}

#[test]
fn a_longer_timeout_of_a_resumed_run_also_holds_for_a_pool_with_its_own() {
    let kup = kup("at outage where pool == \"cache\" { set recovery_timeout=5m }\n")
        .with("c.toml", POOLS.replace("workload = []", SLOW));
    run(&kup, "").exits(3);
    kup.run("resume --set recovery_timeout=4h --yes").exits(0);
}

#[test]
fn the_summary_shows_each_value_of_an_attachment_with_its_nodes() {
    let kup = kup("at drain { set unmanaged=delete }\nat drain where name == \"web2\" { timeout 8h }\n");
    let ran = kup.run(&format!("plan {WORKERS} --set unmanaged=refuse")).exits(0);
    ran.prints("unmanaged=delete for cache1 .. web4 (8) (x.kup:1, at drain)")
        .prints("timeout 8h for web2 (x.kup:2, ");
}

#[test]
fn a_line_without_an_effect_is_refused_with_its_cause() {
    for (extension, cause) in [
        ("at outage { set gpu_drain_timeout=5h }", "affects no step for cache1 .. web4 (8)"),
        ("at outage { set soak=5m }", "takes effect `at stage workers`"),
        ("at stage { set grace=5m }", "takes effect `at stage workers`"),
        ("at drain { set batch=1 }", "set it in `at outage`"),
        ("at outage { set window=\"Sun 01:00-05:00 UTC\" }", "instead of `set`"),
        ("at wait applications { timeout 1h }", "set recovery_timeout="),
        ("at stage validate { window \"Sun 01:00-05:00 UTC\" }", "its attachment point makes no changes"),
    ] {
        let ran = kup(extension).run(&format!("plan {WORKERS}"));
        assert_ne!(ran.code, 0, "{extension}");
        ran.says("K0905").says("x.kup:1").says(cause);
    }

    let general_first = kup("at drain { timeout 1h }\nat drain where pool == \"web\" { timeout 8h }\n");
    general_first.run(&format!("plan {WORKERS} --only web1")).exits(0);
}

#[test]
fn a_value_that_the_playbook_has_passed_on_already_is_refused() {
    let book = "playbook \"p\"\nparam grace: duration? = 1m\n\
                stage one { each node in control_plane {\n drain grace=grace\n reboot always=true\n uncordon\n} }\n\
                stage two { upgrade workers to=v1.34.2 grace=grace }\n";
    let kup = kup("at drain where name == \"web2\" { set grace=9m }\n").with("book.kup", book);
    let ran = kup.run("plan book.kup --with x.kup --sim c.toml").exits(4);
    ran.says("`set grace=9m` affects no step for web2").says("at stage two");
}

#[test]
fn approvals_add_up() {
    let kup = kup("at workers { approve \"Has the board agreed?\" }\n");
    let plan = planned(&kup, &format!("{WORKERS} --set canary_question=Well?"));
    assert!(plan["questions"].to_string().contains("Well?; Has the board agreed?"), "{}", plan["questions"]);
}

#[test]
fn the_test_of_a_canary_runs_on_the_first_matching_node_when_its_workloads_are_back() {
    let shape =
        POOLS.replace("workload = []", &SLOW.replace("3h", "5m").replace("2,", "4,").replace("cache", "web"));
    let kup = kup("at canary where pool == \"web\" { after { read command \"smoke\" on=local } }\n")
        .with("c.toml", shape);
    let ran = run(&kup, "--set batch=3 --answer smoke=ok").exits(0);

    let tested = seconds(&ran, "workers/web1/x/read-command");
    assert!(tested >= seconds(&ran, "workers/web1/drain") + 280);
    assert!(["web2", "web3", "web4"].iter().all(|node| tested <= seconds(&ran, &format!("workers/{node}/"))));
    assert_eq!(steps(&ran, "step_done").iter().filter(|step| step.contains("smoke")).count(), 1);
}

#[test]
fn what_is_attached_to_a_drain_happens_once_if_the_playbook_drains_twice() {
    let shape = "version = \"v1.33.4\"\ncontrol_plane = 1\nworkload = []\n\
                 pool = [{ name = \"a\", count = 1, updates = [\"openssl\"] }, { name = \"b\", count = 1, updates = [] }]\n";
    let extension =
        "at drain where worker {\n approve \"Go?\"\n before { read command \"hand-over\" on=local }\n}\n";
    let kup = kup(extension).with("c.toml", shape);
    let mut ran = kup.run(
        "run std/kubeadm-and-os --set target=v1.34.2 --sim c.toml --with x.kup --answer hand-over=ok --yes",
    );
    for _ in ["a1", "b1"] {
        ran.exits(3);
        ran = kup.run(&format!("approve {} --yes", run_id(&kup)));
    }
    ran.exits(0);
    assert_eq!(
        steps(&super::events(&kup), "step_done").iter().filter(|step| step.contains("hand-over")).count(),
        2
    );
}

#[test]
fn a_pool_that_waits_for_its_window_lets_the_others_pass() {
    let kup = kup("at outage where pool == \"cache\" { window \"Thu 03:00-04:00 UTC\" }\n");
    let options: Vec<&str> = WORKERS.split(' ').chain(["--set", "window=Thu 01:00-02:00 UTC"]).collect();
    let plan = kup.run_args(&[&["plan", "--steps"][..], &options].concat()).exits(0);
    plan.prints("cache1 .. cache4 (4): only in the window Thu 03:00")
        .prints("web1 .. web4 (4): only in the window Thu 01:00");

    // The simulation begins on a Thursday at midnight.
    let ran = kup.run_args(&[&["run", "--yes", "--json"][..], &options].concat()).exits(0);
    let hour = |node: &str| seconds(&ran, &format!("workers/{node}/drain")) / 3600;
    assert_eq!(["web1", "web4", "cache1", "cache4"].map(hour), [1, 1, 3, 3]);
}

#[test]
fn a_file_counts_once_under_any_path_also_when_the_run_is_planned_again() {
    let kup = kup("at outage { before { read command \"page\" on=local } }\n")
        .with("up.kup", "playbook std/workers-only\nuse ./x\n")
        .with("sub/file", "");
    std::os::unix::fs::symlink("x.kup", kup.path("link.kup")).unwrap();
    let options = format!(
        "up.kup --sim c.toml --with {} --with sub/../x.kup --with link.kup",
        kup.path("x.kup").display()
    );
    assert_eq!(planned(&kup, &options)["attachments"].as_array().unwrap().len(), 1);

    kup.run(&format!("run {options} --yes")).exits(3);
    kup.run("resume --set grace=1m --yes").exits(3).says("page");
}

#[test]
fn an_extension_keeps_its_own_script() {
    let extension = "at stage validate { before { run script \"./pre.sh\" on=local { allow no-undo \"it only prints\" } } }\n";
    let kup = kup("")
        .with("team/t.kup", extension)
        .with("team/pre.sh", "echo team\n")
        .with("pre.sh", "echo other\n");
    let plan = planned(&kup, "std/workers-only --sim c.toml --with team/t.kup");
    assert!(step(&plan, "validate/t/run-script")["text"].as_str().unwrap().contains("team/pre.sh"));
}

#[test]
fn a_file_that_is_based_on_a_playbook_extends_only_this_one() {
    let kup = Kup::new();
    kup.run("new my.kup --extension").exits(0);
    kup.run("check std/kubeadm-minor --with my.kup").exits(0);
    kup.run("check std/kubeadm-patch --with my.kup").exits(2).says("remove this line");
}

#[test]
fn a_rollback_takes_no_storage_node_while_ceph_cannot_spare_it() {
    let mut shape = POOLS.replace("count = 4", "count = 2");
    for line in [
        "ceph osd ok-to-stop $(ceph osd ls-tree web1)",
        "ceph osd ok-to-stop $(ceph osd ls-tree web2)",
        "ceph health | grep -q HEALTH_OK",
    ] {
        shape += &format!(
            "[[answer]]\nline = \"{line}\"\n[[answer]]\nline = \"{line}\"\ncode = 1\nafter = \"30m\"\n"
        );
    }
    let kup = kup("at stage validate { after { soak 1h } }\n").with("c.toml", shape);
    run(&kup, "--with std/ceph --set ceph_pool=web").exits(0);

    let ran = kup.run("rollback --yes --json");
    assert!(ran.stdout.contains("undo_failed") && ran.stdout.contains("ok-to-stop"), "{}", ran.stdout);
    assert!(!steps(&ran, "undo_done").iter().any(|step| step.starts_with("web")));
}
