//! Maintenance windows: steps that wait for their window, and nodes that are completed after their window has
//! closed. A simulated cluster starts on Thursday, 2026-01-01, at 00:00 UTC.

use std::collections::BTreeSet;

use crate::cli::{run_dir, run_id};
use crate::support::{Kup, Ran};

const PLAYBOOK: &str = r#"
playbook "Reboot the workers at night"

stage look { each node in workers { run command "uptime" unless="true" } }

stage reboot {
  each node in workers {
    window "daily 02:00-02:01 Europe/Berlin"
    drain
    reboot always=true
    wait healthy
    uncordon
  }
}
"#;

const LINE: &str = "app.kup --sim 1+5@v1.33.4";
const MINUTE: u64 = 60_000;

/// Returns the time of the first such event, in milliseconds since the start of the run.
fn at(events: &[serde_json::Value], kind: &str, of: &str) -> u64 {
    let is = |e: &&serde_json::Value| e["type"] == kind && (e["scope"] == of || e["gate"] == of);
    events.iter().find(is).unwrap_or_else(|| panic!("no {kind} of {of}"))["at"].as_u64().unwrap()
}

/// Returns the lane that is running when the window closes for the first time, and the next lane.
fn straddles(events: &[serde_json::Value]) -> (String, String) {
    let closes = at(events, "scope_opened", "reboot/w1") + MINUTE;
    let lane = |n: u32| format!("reboot/w{n}");
    let is = |n: &u32| {
        at(events, "scope_opened", &lane(*n)) < closes && at(events, "scope_closed", &lane(*n)) > closes
    };
    let n = (1..5).find(is).expect("a running lane");
    (lane(n), lane(n + 1))
}

#[test]
fn nodes_start_only_in_their_window_but_always_finish() {
    let kup = Kup::new().with("app.kup", PLAYBOOK);
    let told = "the window daily 02:00-02:01 Europe/Berlin opens Thu 2026-01-01 02:00 CET, in simulated time: all changes wait";
    let plan = kup.run(&format!("plan --steps {LINE}")).exits(0);
    plan.prints("each only in the window daily 02:00-02:01 Europe/Berlin").prints(told);
    let plan = kup.run(&format!("plan {LINE} --json")).exits(0).json();
    assert_eq!(plan[0]["windows"][2]["gate"], "reboot/w3");
    let ran = kup.run(&format!("run {LINE} --yes --json")).exits(0).says(told);
    let events = ran.json();
    let waited = events.iter().find(|e| e["type"] == "window_awaited").unwrap();
    assert_eq!(
        (&waited["gate"], &waited["opens"]),
        (&"reboot/w1".into(), &"Thu 2026-01-01 02:00 CET".into())
    );
    // Steps without changes do not wait for a window. 02:00 in Berlin is one hour after the start.
    assert!(at(&events, "scope_closed", "look") < MINUTE);
    let first = at(&events, "scope_opened", "reboot/w1");
    assert!((59 * MINUTE..=60 * MINUTE).contains(&first), "{first}");
    // The node that is being changed when the window closes is completed. The next node waits until the next day.
    let (_, next) = straddles(&events);
    let day = 24 * 60 * MINUTE;
    assert!((first + day..first + day + 1000).contains(&at(&events, "scope_opened", &next)));
    let of_next = |e: &&serde_json::Value| e["type"] == "window_awaited" && e["gate"] == next.as_str();
    assert_eq!(events.iter().filter(of_next).count(), 1, "it is reported once");
    let name = run_id(&kup);
    let told =
        "for the maintenance window daily 02:00-02:01 Europe/Berlin, which opens Fri 2026-01-02 02:00 CET";
    kup.run(&format!("show {name} --plain")).exits(0).prints(&format!("waits {next}: {told}"));
}

#[test]
fn a_resumed_run_finishes_its_node_after_the_window_has_closed() {
    let kup = Kup::new().with("app.kup", PLAYBOOK);
    let whole = kup.run(&format!("run {LINE} --yes --json")).exits(0).json();
    let (lane, next) = straddles(&whole);
    let folder = run_dir(&kup);
    let journal = std::fs::read_to_string(folder.join("journal.jsonl")).unwrap();
    let lines: Vec<&str> = journal.split_inclusive('\n').collect();
    // kup is killed while it is working on a node.
    let opened = format!("\"scope_opened\",\"scope\":\"{lane}\"");
    let until = lines.iter().position(|line| line.contains(&opened)).expect(&opened);
    std::fs::write(folder.join("journal.jsonl"), lines[..=until].concat()).unwrap();
    let resumed = kup.run("resume --yes --json").exits(0).json();
    // The short time without a running kup does not matter.
    let again = at(&resumed, "scope_opened", &next);
    let once = at(&whole, "scope_opened", &next);
    assert!(again.abs_diff(once) < 1000, "{again} instead of {once}");
}

#[test]
fn a_run_without_changes_does_not_wait_for_its_window() {
    // Without `always`, no node needs a reboot.
    let text = PLAYBOOK.replace(" always=true", "");
    let kup = Kup::new().with("app.kup", text);
    let ran = kup.run(&format!("run {LINE} --yes --json")).exits(0);
    assert!(ran.json().iter().all(|e| e["type"] != "window_awaited"));
    assert!(!ran.stderr.contains("the window"), "{}", ran.stderr);
}

#[test]
fn an_invalid_window_is_reported_and_can_be_fixed() {
    let kup = Kup::new().with("app.kup", PLAYBOOK.replace("Europe/Berlin", "Europe/Berln"));
    kup.run("check app.kup").exits(2).says("K0422").says("did you mean `Europe/Berlin`?");
    kup.run("check app.kup --fix").exits(0);
    assert_eq!(std::fs::read_to_string(kup.path("app.kup")).unwrap(), PLAYBOOK);
}

const UPGRADE: &str = "std/kubeadm-minor --set target=v1.34.2";
/// It opens 21 hours after the start.
const NIGHT: &str = "Thu 22:00-02:00 Europe/Berlin";
const OPENS: u64 = 21 * 60 * MINUTE - MINUTE;

/// Runs a command with the parameter `window`.
fn in_window(kup: &Kup, line: &str, window: &str) -> Ran {
    let window = format!("window={window}");
    kup.run_args(&line.split(' ').chain(["--set", &window]).collect::<Vec<&str>>())
}

/// Returns the actions that have changed something before the window, and those that have done so in it.
fn changes(ran: &Ran) -> (BTreeSet<String>, BTreeSet<String>) {
    let events = ran.json();
    let of = |is_early: bool| {
        let is_meant = |e: &&serde_json::Value| {
            e["type"] == "step_done"
                && e["changed"] == true
                && (e["at"].as_u64().unwrap() < OPENS) == is_early
        };
        events.iter().filter(is_meant).map(|e| e["action"].as_str().unwrap().to_string()).collect()
    };
    (of(true), of(false))
}

#[test]
fn downloads_run_before_the_window_and_the_checks_and_the_snapshot_in_it() {
    let ran = in_window(&Kup::new(), &format!("run {UPGRADE} --sim 1+2@v1.33.4 --yes --json"), NIGHT);
    let ran = ran.exits(0).says("the steps inside it wait until then; starts now: downloads\n");
    let (before, inside) = changes(&ran);
    assert_eq!(Vec::from_iter(before), ["download images", "download packages"]);
    assert!(inside.contains("etcd snapshot") && inside.contains("kubeadm upgrade apply"), "{inside:?}");
    let events = ran.json();
    let checks = events.iter().filter(|e| e["type"] == "step_done" && e["action"] == "check nodes ready");
    let in_window: Vec<bool> = checks.map(|e| e["at"].as_u64().unwrap() > OPENS).collect();
    assert_eq!(in_window, [false, true], "the checks run again when the window opens");
}

#[test]
fn each_upgrade_playbook_lets_only_its_downloads_start_before_the_window() {
    for (playbook, shape, downloads) in [
        ("kubeadm-patch --set target=v1.33.5", "1+2@v1.33.4", true),
        ("kubeadm-hops --set target=v1.34.2", "1+2@v1.32.4", true),
        ("kubeadm-and-os --set target=v1.34.2", "1+2@v1.33.4", true),
        ("os-patch", "1+2@v1.33.4", false),
        ("k3s --set target=v1.34.2+k3s1", "1+2@v1.33.4+k3s1", false),
        ("rke2 --set target=v1.34.2+rke2r1", "1+2@v1.33.4+rke2r1", false),
        ("eks --set cluster=sim --set target=v1.34", "0+2@v1.33.4-eks", false),
        ("aks --set group=rg --set cluster=sim --set target=v1.34.2", "0+2@v1.33.4-aks", false),
    ] {
        let end = if downloads { "; starts now: downloads\n" } else { ": all changes wait until then\n" };
        in_window(&Kup::new(), &format!("plan std/{playbook} --sim {shape}"), NIGHT).exits(0).prints(end);
    }
}

#[test]
fn the_window_of_a_new_upgrade_playbook_holds_for_all_changes() {
    let kup = Kup::new();
    kup.run("new up.kup --upgrade").exits(0);
    let text = std::fs::read_to_string(kup.path("up.kup")).unwrap();
    let kup = kup.with("up.kup", text.replace("# window \"", "window \""));
    let plan = kup.run("plan --steps up.kup --set target=v1.34.2 --sim 1+2@v1.33.4").exits(0);
    plan.prints("wait until then; starts now: downloads\n").prints("\nbackup\n  only in the window Sat");
}

#[test]
fn the_note_names_the_stages_that_do_not_wait_and_the_age_of_the_snapshot() {
    let text = format!(
        "playbook \"p\"\nstage backup {{ etcd snapshot into=\"./s\" }}\n\
         stage control_plane {{ upgrade control planes to=v1.34.2 }}\n\
         stage workers {{\n window \"{NIGHT}\"\n upgrade workers to=v1.34.2\n}}\n\
         stage tell {{ run command \"date\" on=local }}\n"
    );
    let plan = Kup::new().with("p.kup", text).run("plan p.kup --sim 1+2@v1.33.4").exits(0);
    plan.prints("; starts now: backup, control_plane; also ignores the window: tell\n")
        .prints("the etcd snapshot does not wait for the window, and will be about 21h00m old");
}

#[test]
fn work_that_does_not_fit_is_reported_with_a_batch_that_fits() {
    let kup = Kup::new();
    let line = format!("plan {UPGRADE} --sim 1+12@v1.33.4");
    let short = "Thu 22:00-22:06 UTC";
    let plan = in_window(&kup, &line, short).exits(0).prints("\nverdict: does not fit\n");
    let (_, option) = plan.stdout.split_once("the run fits with `").expect("a batch");
    let (option, _) = option.split_once('`').unwrap();
    let other = in_window(&kup, &format!("{line} {option}"), short).exits(0);
    assert!(!other.all().contains("does not fit"), "{}", other.stderr);
    let plan = in_window(&kup, &format!("{line} --json"), "Thu 22:00-22:02 UTC").exits(0);
    assert_eq!(plan.says("the run needs a longer window").json()[0]["verdict"], "does_not_fit");
    // The window is open now, but only for two more minutes.
    in_window(&kup, &line, "Wed 20:00-00:02 UTC")
        .exits(0)
        .prints("the run fits if you start it after that time");
}

#[test]
fn work_that_fits_only_at_the_usual_pace_gets_a_warning() {
    let plan =
        |window| in_window(&Kup::new(), &format!("plan {UPGRADE} --sim 1+8@v1.33.4"), window).exits(0).stdout;
    assert!(
        plan("Thu 22:00-22:10 UTC").contains("may close before the changes finish if steps or pods are slow")
    );
    assert!(!plan("Thu 22:00-23:00 UTC").contains("if steps or pods are slow"));
}

#[test]
fn a_playbook_that_needs_several_nights_keeps_its_exit_code_and_its_verdict_for_programs() {
    let plan = Kup::new().with("app.kup", PLAYBOOK).run("plan app.kup --sim 1+9@v1.33.4 --json").exits(0);
    assert_eq!(plan.says("does not fit: window daily").json()[0]["verdict"], "ready_with_warnings");
}

#[test]
fn the_end_of_a_rollback_window_waits_for_the_window_with_its_snapshot_and_still_fits() {
    let line = format!("plan {UPGRADE} --set rollback_window=3d --sim 1+2@v1.33.4 --json");
    let plan = in_window(&Kup::new(), &line, NIGHT).exits(0).json().remove(0);
    assert!(plan["windows"].to_string().contains("\"control_plane/etcd-snapshot\""), "{plan}");
    assert_ne!(plan["verdict"], "does_not_fit");
}

#[test]
fn wrong_values_of_the_window_and_its_neighbors_are_taught() {
    let kup = Kup::new();
    let line = format!("plan {UPGRADE} --sim 1+1@v1.33.4");
    in_window(&kup, &line, "Thu 22:00-02:00").exits(2).says("has no time zone").says("--set 'window=Sat");
    in_window(&kup, &line, "Thu 22:00-02:00 Europe/Berln").exits(2).says("did you mean `Europe/Berlin`?");
    let windows = format!("windows_from={NIGHT}");
    let ran = kup.run_args(&line.split(' ').chain(["--set", &windows]).collect::<Vec<&str>>());
    ran.exits(2)
        .says("is not the maintenance window (the base URL")
        .says(&format!("use `--set 'window={NIGHT}'`"));
    kup.run(&format!("{line} --set failures=-1"))
        .exits(2)
        .says("`failures`: the number must not be negative");
}
