//! One values file serves all playbooks: unused settings get a note, and restrictions are obeyed or refused.

use crate::cli::run_id;
use crate::support::playbooks::{job, jobs};
use crate::support::simulation::{CONFIG_MAP, CONFIGURATION, Job};
use crate::support::{Kup, Ran, repository, side_by_side, snapshot};

const WINDOW: &str = "window = \"Thu 22:00-02:00 UTC\"";
const BALANCER: &str = "api_leave = \"touch\"\napi_join = \"rm -f\"";
const NOTE: &str = "this playbook does not use";

const OWN: &str = "playbook \"Reboot\"
stage one {
  each node in workers batch=2 { drain\n reboot always=true\n wait healthy\n uncordon }
}
";

/// Enters a command for a built-in playbook on its usual cluster.
fn built_in(command: &str, job: &Job, values: &str) -> Ran {
    let kup = Kup::new().with("prod.toml", values).with("shape.toml", job.shape).with("s.db", snapshot());
    let kup = kup.with("c.yaml", CONFIGURATION).with("config-map.yaml", CONFIG_MAP);
    let shape = if job.shape.contains('=') { "shape.toml" } else { job.shape };
    let mut line = format!("{command} std/{} --values prod.toml --sim {shape} --json", job.playbook);
    for (name, value) in job.given {
        line += &format!(" --set '{name}={}'", value.trim_start_matches("/job/"));
    }
    kup.enter(&line)
}

fn own(command: &str, playbook: &str, values: &str) -> Ran {
    let kup = Kup::new().with("own.kup", playbook).with("prod.toml", values);
    kup.enter(&format!("{command} own.kup --values prod.toml --sim 3+4@v1.36.8 --json"))
}

fn waits(ran: &Ran) -> usize {
    ran.json().iter().filter(|event| event["type"] == "window_awaited").count()
}

#[test]
fn every_kubeadm_playbook_plans_with_the_file_from_the_manual() {
    let manual = std::fs::read_to_string(repository().join("docs/production.md")).unwrap();
    let values = manual.split("```toml\n# prod.toml\n").nth(1).unwrap().split("```").next().unwrap();
    let mut all = jobs();
    all.retain(|job| !["aks", "binaries", "eks", "gke", "k3s", "rke2"].contains(&job.playbook));

    side_by_side(&all, |job| {
        // The file's `etcd_patch` suits the versions in the manual.
        let job = match job.playbook {
            "kubeadm-patch" => Job { given: &[("target", "v1.36.8")], shape: "1+2@v1.36.0", ..*job },
            "kubeadm-and-os" | "kubeadm-hops" | "kubeadm-minor" | "preflight" => {
                Job { given: &[("target", "v1.37.4")], shape: "1+2@v1.36.8", ..*job }
            }
            _ => *job,
        };
        let ran = built_in("plan", &job, values).exits(0);
        assert!(ran.all().matches(NOTE).count() <= 1, "{}", ran.stderr);

        // `etcd-servers` and `release` have no work on a clean cluster.
        let changes =
            !["etcd-backup", "etcd-servers", "preflight", "release", "validate"].contains(&job.playbook);
        assert_eq!(ran.json()[0]["windows"][0].is_object(), changes, "{}", job.playbook);
        Vec::new()
    });
}

#[test]
fn the_unused_settings_of_a_file_get_no_note_and_keep_the_verdict_and_the_hash() {
    let ran = own("plan", OWN, "etcd_patch = [\"3.6.11\"]\nsoak = \"30m\"").exits(0);
    assert!(!ran.all().contains(NOTE), "{}", ran.stderr);
    let plan = ran.json().remove(0);
    let twin = own("plan", OWN, "surge = false").exits(0).json().remove(0);
    assert_eq!((&plan["verdict"], &plan["hash"]), (&twin["verdict"], &twin["hash"]));

    built_in("plan", &job("etcd-restore"), "key = \"fetch\"").exits(0);
    built_in("plan --window 'daily 02:00-03:00 UTC'", &job("etcd-backup"), "snapshots = \"/backup\"")
        .exits(0)
        .says(&format!("{NOTE} `window`\n"));
}

#[test]
fn an_unused_setting_is_still_validated() {
    for (values, error) in [
        ("etcd_pach = []", "did you mean `etcd_patch`?"),
        ("frobnicate = 1", "prod.toml: unknown parameter `frobnicate`"),
        ("set.batch = 3", "remove the `set.` prefix"),
        ("soak = true", "`soak` (prod.toml): expected"),
        ("failures = -1", "must not be negative"),
        ("windows = \"Thu 22:00-02:00 UTC\"", "did you mean `window`?"),
        ("windows_from = \"Thu 22:00-02:00 UTC\"", "is not the maintenance window"),
    ] {
        own("plan", OWN, values).exits(2).says(error);
    }
    own("plan", OWN, "which = ['w1']").exits(0);
    own("plan --set soak=1m", OWN, WINDOW).exits(2).says("unknown parameter `soak`");
}

#[test]
fn a_playbook_obeys_limits_that_it_never_declared() {
    let playbook =
        "playbook \"Touch\"\nstage one { each node in workers { write file \"/etc/x\" text=\"x\" } }\n";
    assert_eq!(waits(&own("run --yes", playbook, WINDOW).exits(0).says("add `--window none`")), 1);
    assert_eq!(waits(&own("run --yes --window none", playbook, WINDOW).exits(0)), 0);

    let single = Job { shape: "1+1@v1.33.4", ..job("certs-renew") };
    built_in("run --yes", &single, "max_api_downtime = \"1s\"").prints("`max_api_downtime`");
}

#[test]
fn a_started_restore_finishes_after_its_window_closes() {
    let ran = built_in("plan", &job("etcd-restore"), WINDOW).exits(0);
    for window in ran.json()[0]["windows"].as_array().unwrap() {
        assert!(window["gate"] == "stop" || window["gate"] == "stop/cp1", "{window}");
    }
}

#[test]
fn a_restriction_is_refused_only_if_the_plan_violates_it() {
    let with_window =
        |days: &str| OWN.replace("one {", &format!("one {{\n window \"{days} 22:00-02:00 UTC\""));
    let on = |nodes: &str| OWN.replace("workers batch=2", nodes);
    for (name, values, playbook, twin) in [
        ("window", WINDOW, with_window("Sun"), with_window("Thu")),
        ("batch", "batch = 1", OWN.to_string(), on("workers")),
        ("canary_question", "canary_question = \"OK?\"", OWN.to_string(), on("workers where name == \"w1\"")),
        (
            "api_leave",
            BALANCER,
            on("control_plane"),
            on("control_plane").replace("reboot always=true", "restart kubelet"),
        ),
    ] {
        let lift = format!("--set {name}=none");
        own("plan", &playbook, values)
            .exits(2)
            .says(&format!("cannot obey `{name}` (prod.toml)"))
            .says(&lift);
        own(&format!("plan {lift}"), &playbook, values).exits(0);
        own("plan", &twin, values).exits(0);
    }

    built_in("plan", &job("eks"), "job_wait = \"2h\"").exits(2).says("the provider drains the nodes");
    built_in("plan", &job("k3s"), "rollback_window = \"7d\"").exits(2).says("without a rollback window");
    built_in("plan", &job("rollback-control-plane"), "rollback_window = \"7d\"").exits(0);
    own("plan", &format!("{OWN}param window: string?\n"), WINDOW)
        .exits(0)
        .prints("shadows the maintenance window");
}

#[test]
fn maintenance_playbooks_ask_the_canary_question_and_use_the_load_balancer() {
    let values = format!("{BALANCER}\ncanary_question = \"Is the shop up?\"");
    let reboot = Job { shape: "1+2@v1.33.4", ..job("node-reboot") };
    assert!(
        built_in("plan", &reboot, &values).exits(0).json()[0]["questions"].to_string().contains("shop up")
    );
    built_in("run --yes", &job("encryption-key"), &values).exits(0).prints("drop/cp3/leave-service");
}

#[test]
fn only_a_running_machine_must_leave_the_load_balancer_before_its_replacement() {
    let kup = Kup::new().with("prod.toml", BALANCER);
    let plan = "plan std/node-replace --set old=cp2 --values prod.toml --sim 3+1@v1.36.8";
    kup.run(&format!("{plan} --set gone=true")).exits(0);
    kup.run(plan).exits(2).says("by hand, run with `--set api_leave=none`");
    kup.run(&format!("{plan} --set api_leave=none")).exits(0);
}

#[test]
fn the_rollback_window_in_a_file_applies_only_to_minor_upgrades() {
    let kup = Kup::new().with("prod.toml", "rollback_window = '7d'\ncanary_question = 'Go?'");
    let enter = |words: &str| kup.run(&format!("{words} --values prod.toml --sim 1+2@v1.33.4"));
    enter("plan std/kubeadm-and-os v1.34.2").exits(2).says("`--set rollback_window=0s`");
    enter("plan std/kubeadm-and-os v1.34.2 --set rollback_window=0s").exits(0);
    enter("plan v1.33.5 --rollback-window 7d").exits(4).says("rollback_window=0s");

    enter("upgrade v1.33.5 --yes").exits(3);
    kup.run(&format!("approve {} --values prod.toml", run_id(&kup))).exits(0);
}

#[test]
fn an_upgrade_and_an_os_patch_share_a_file() {
    let values = "target = 'v1.34'\npatch_control_plane = false";
    built_in("plan", &job("os-patch"), values).exits(0);
    built_in("plan", &job("kubeadm-minor"), values).exits(0);
}
