//! `kup fleet apply`: clusters that stay at the `target` of their fleet. The tests use v1.34, which gets no more patches.

use std::fs;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex};

use serde_json::{Value as Json, json};

use crate::support::web::{LockLease, Web};
use crate::support::{Kup, repository};

/// It is faster than an upgrade, and fails on a cluster with GPUs.
const APP: &str = r#"
playbook "Restart the app"

param target: version
param note: string = ""

stage restart {
  each node in workers {
    run command "echo ${target} ${note}" { allow undo-or-say-so "it changes nothing" }
  }
  each node in workers where gpu > 0 {
    run command "false" { allow undo-or-say-so "it changes nothing" }
  }
}

on failure { pause "look at it" }
"#;

const GPU: &str = "version = \"v1.34.4\"\ncontrol_plane = 1\n[[pool]]\nname = \"gpu\"\ncount = 1\ngpu = 1\n";

const FLEET: &str = r#"playbook = "app.kup"
target = "v1.34"

[[wave]]
name = "canary"
clusters = ["dev"]

[[wave]]
name = "prod"
clusters = ["eu", "us"]

[cluster]
dev.sim = "1+1@v1.34.4"
eu.sim = "1+1@v1.34.4"
us.sim = "1+1@v1.34.4"
"#;

fn kup(fleet: &str) -> Kup {
    Kup::new().with("app.kup", APP).with("gpu.toml", GPU).with("fleet.toml", fleet)
}

fn commit(kup: &Kup, fleet: &str) {
    fs::write(kup.path("fleet.toml"), fleet).unwrap();
}

/// Adds a line to a wave.
fn in_wave(fleet: &str, wave: &str, line: &str) -> String {
    fleet.replace(&format!("name = \"{wave}\"\n"), &format!("name = \"{wave}\"\n{line}\n"))
}

/// Returns a window that is closed today.
fn closed() -> String {
    let day = jiff::Timestamp::now() + jiff::SignedDuration::from_hours(72);
    format!("window = \"{} 02:00-05:00 UTC\"", day.strftime("%a"))
}

/// Returns the sorted keys of all runs.
fn keys(kup: &Kup) -> Vec<String> {
    let files = fs::read_dir(kup.state().join("keys")).into_iter().flatten();
    let mut keys: Vec<String> = files.map(|file| file.unwrap().file_name().into_string().unwrap()).collect();
    keys.sort();
    keys
}

/// Returns the names and the contents of all files below a folder.
fn files(folder: &Path) -> Vec<(PathBuf, Vec<u8>)> {
    let paths = fs::read_dir(folder).unwrap().map(|entry| entry.unwrap().path());
    let read = |path: PathBuf| match path.is_dir() {
        true => files(&path),
        false => vec![(path.clone(), fs::read(path).unwrap_or_default())],
    };
    let mut all: Vec<_> = paths.flat_map(read).collect();
    all.sort();
    all
}

fn status(kup: &Kup, cluster: &str) -> Json {
    let lines = kup.run("fleet status --json").exits(0).json();
    lines.into_iter().find(|line| line["cluster"] == cluster).unwrap()
}

/// The API server of a cluster with one node, whose version and condition `Ready` can change.
struct Api {
    web: Web,
    node: Arc<Mutex<(&'static str, &'static str)>>,
    /// The next answers for the list of Deployments. The last one stays, and `None` is an error.
    deployments: Arc<Mutex<Vec<Option<Json>>>>,
}

/// Returns a list with the Deployment `shop/web`.
fn web(ready: u32, replicas: u32, generation: u32, image: &str) -> Option<Json> {
    Some(json!([{
        "metadata": {"namespace": "shop", "name": "web", "generation": generation},
        "spec": {"replicas": replicas, "template": {"spec": {"containers": [{"image": image}]}}},
        "status": {"readyReplicas": ready},
    }]))
}

/// Moves the record of the fleet into the past.
fn end_soak(kup: &Kup) {
    let record = kup.state().join("fleets/fleet/fleet.jsonl");
    fs::write(&record, fs::read_to_string(&record).unwrap().replace("\"at\":\"20", "\"at\":\"19")).unwrap();
}

impl Api {
    /// Without a version, it answers only with errors.
    fn start(version: &'static str) -> Api {
        let node = Arc::new(Mutex::new((version, "True")));
        let shared = node.clone();
        let deployments = Arc::new(Mutex::new(vec![Some(json!([]))]));
        let lists = deployments.clone();
        let lease = LockLease::default();
        let web = Web::answering(move |came| {
            if let Some(answer) = lease.answer(came) {
                return answer;
            }
            let (version, ready) = *shared.lock().unwrap();
            let status = json!({"conditions": [{"type": "Ready", "status": ready}], "nodeInfo": {"kubeletVersion": version}});
            let body = match came.what.split([' ', '?']).nth(1).unwrap() {
                _ if version.is_empty() => return (403, "{}".to_string()),
                "/version" => json!({"gitVersion": version}),
                path if path.ends_with("/leases/kup") => {
                    return (
                        404,
                        json!({"status": "Failure", "code": 404, "reason": "NotFound"}).to_string(),
                    );
                }
                "/apis/apps/v1/deployments" => {
                    let mut lists = lists.lock().unwrap();
                    let next = if lists.len() > 1 { lists.remove(0) } else { lists[0].clone() };
                    let Some(items) = next else { return (403, "{}".to_string()) };
                    json!({"metadata": {}, "items": items})
                }
                "/api/v1/nodes" => {
                    json!({"metadata": {}, "items": [{"metadata": {"name": "n1"}, "status": status}]})
                }
                _ => json!({"metadata": {"uid": "1"}, "items": []}),
            };
            (200, body.to_string())
        });
        Api { web, node, deployments }
    }

    fn list(&self, answers: &[Option<Json>]) {
        *self.deployments.lock().unwrap() = answers.to_vec();
    }

    /// Returns a fleet in which this is the cluster with a name.
    fn serve(&self, name: &str, fleet: &str) -> Kup {
        let config = json!({
            "apiVersion": "v1", "kind": "Config", "users": [{"name": "a", "user": {}}],
            "clusters": [{"name": "a", "cluster": {"server": format!("http://{}", self.web.host())}}],
            "contexts": [{"name": name, "context": {"cluster": "a", "user": "a"}}],
        });
        let fleet = fleet.replace(&format!("{name}.sim = \"1+1@v1.34.4\"\n"), "");
        kup(&fleet).with("kc", config.to_string()).env("KUBECONFIG", "kc")
    }
}

#[test]
fn a_commit_moves_the_fleet_and_an_equal_or_older_file_changes_nothing() {
    let old = format!("bad = [\"v1.34.13\"]\n{FLEET}");
    let kup = kup(&old);
    let reason =
        "v1.34.12 is the latest usable v1.34 patch, released on 2026-09-23; v1.34.13 is marked as bad";
    kup.run("fleet plan").exits(0).prints("v1.34.4 -> v1.34.12").prints(reason).says("next: kup fleet apply");
    assert_eq!(kup.run("fleet plan --json").json()[2]["target_reason"], reason);
    kup.run("fleet apply").exits(0).says(reason).prints("us       v1.34.12  v1.34.12  -");
    assert_eq!(keys(&kup), ["fleet-dev-v1-34-12", "fleet-eu-v1-34-12", "fleet-us-v1-34-12"]);
    commit(&kup, FLEET);
    kup.run("fleet apply").exits(0).prints("us       v1.34.13  v1.34.13  -");
    let before = files(&kup.state());
    for fleet in
        [FLEET, &format!("set.note = \"new\"\n{FLEET}"), &old, &FLEET.replace("\"v1.34\"", "\"v1.33\"")]
    {
        commit(&kup, fleet);
        kup.run("fleet apply").exits(0).prints("prod    done   2 done");
        assert!(before == files(&kup.state()), "{fleet}");
    }
    kup.run("fleet plan").exits(0).says("it is newer than the target");
}

#[test]
fn a_wave_keeps_its_version_until_it_is_done() {
    let first = FLEET.replace("\"v1.34\"", "\"v1.34.12\"");
    let kup = kup(&format!("{first}us.{}\n", closed()));
    kup.run("fleet apply").exits(0).prints("prod    open   1 done, 1 waiting").prints("its window opens");
    let us = status(&kup, "us");
    assert_eq!(json!([us["behind"], us["since"], us["reason"]]), json!([true, "2026-02-26", "window"]));
    commit(&kup, FLEET);
    kup.run("fleet plan").exits(0).prints("target: v1.34.12 was chosen when wave `prod` started");
    kup.run("fleet apply").exits(0).prints("us       v1.34.12  v1.34.13  2026-10-27");
    kup.run("fleet apply").exits(0).prints("us       v1.34.13  v1.34.13  -");
    assert_eq!(keys(&kup).len(), 6);
}

#[test]
fn a_line_of_the_file_opens_a_wave_and_an_older_file_does_not_close_it() {
    let old = in_wave(&FLEET.replace("\"v1.34\"", "\"v1.34.12\""), "prod", "open = \"v1.34.4\"");
    let kup = kup(&old);
    kup.run("fleet apply").exits(0).prints("prod    closed  2 waiting").prints("next: kup fleet open prod");
    assert_eq!(status(&kup, "eu")["reason"], "gate");
    commit(&kup, &format!("{}us.{}\n", old.replace("open = \"v1.34.4", "open = \"v1.34.12"), closed()));
    kup.run("fleet apply").exits(0).prints("1 done, 1 waiting");
    commit(&kup, &old);
    kup.run("fleet apply").exits(0).prints("prod    done   2 done");
    // The next version needs another approval.
    let new = old.replace("target = \"v1.34.12", "target = \"v1.34");
    commit(&kup, &new);
    kup.run("fleet apply").exits(0).prints("prod    closed  2 waiting");
    kup.run("fleet open prod").exits(0).says("next: kup fleet apply");
    let written = fs::read_to_string(kup.path("fleet.toml")).unwrap();
    assert_eq!(written, new.replace("open = \"v1.34.4", "open = \"v1.34.13"));
}

#[test]
fn a_failed_canary_stops_later_waves_until_a_person_has_looked() {
    let fleet = FLEET.replace("dev.sim = \"1+1@v1.34.4", "dev.sim = \"gpu.toml");
    let kup = kup(&fleet.replace("\"v1.34\"", "\"v1.34.12\""));
    kup.run("fleet apply").exits(3).prints("canary/dev paused").prints("wave `canary` is paused");
    // Neither another call nor a newer patch tries it again.
    let before = files(&kup.state());
    commit(&kup, &fleet);
    kup.run("fleet apply").exits(3).prints("canary/dev paused");
    assert!(before == files(&kup.state()));
    kup.run("abort fleet-dev-v1-34-12 --yes --why test").exits(0);
    kup.run("fleet apply").exits(6).prints("or: kup fleet apply --again dev");
    assert_eq!(keys(&kup), ["fleet-dev-v1-34-12"]);
    fs::write(kup.path("gpu.toml"), GPU.replace("gpu = 1", "")).unwrap();
    kup.run("fleet apply --again dev").exits(0).prints("us       v1.34.13");
}

#[test]
fn a_release_that_was_rolled_back_and_marked_as_bad_is_excluded() {
    let fleet = in_wave(FLEET, "prod", &closed());
    let kup = kup(&fleet);
    kup.run("fleet apply").exits(0);
    kup.run("rollback fleet-dev-v1-34-13 --yes").exits(0);
    // The record has whole seconds.
    let record = kup.state().join("fleets/fleet/fleet.jsonl");
    fs::write(&record, fs::read_to_string(&record).unwrap().replace("\"at\":\"20", "\"at\":\"19")).unwrap();
    commit(&kup, FLEET);
    kup.run("fleet apply").exits(6).prints("canary/dev failed: rolled back");
    commit(&kup, &format!("bad = [\"v1.34.13\"]\n{FLEET}"));
    kup.run("fleet apply").exits(0).prints("us       v1.34.12  v1.34.12");
}

#[test]
fn an_unreachable_cluster_is_named_and_is_no_failure() {
    let api = Api::start("");
    let fleet = FLEET.replace("[\"dev\"]", "[\"dev\", \"eu\"]").replace("[\"eu\", \"us\"]", "[\"us\"]");
    let ran = api.serve("dev", &fleet).run("fleet apply").exits(8).prints("prod/us done");
    ran.prints("1 done, 1 unreachable").prints("canary/dev unreachable: cannot reach the API");
    // Without any canary, nothing shows that the version works.
    let kup = api.serve("dev", FLEET);
    kup.run("fleet apply").exits(8).prints("wave `canary` is unreachable");
    assert_eq!((keys(&kup).len(), &status(&kup, "dev")["behind"]), (0, &Json::Null));
}

#[test]
fn a_canary_that_has_the_version_must_stay_healthy_during_its_soak() {
    let api = Api::start("v1.34.13");
    let kup = api.serve("dev", &in_wave(FLEET, "canary", "soak = \"2h\""));
    kup.run("fleet apply").exits(0).prints("canary  waiting until");
    assert_eq!(status(&kup, "eu")["reason"], "soak");
    end_soak(&kup);
    *api.node.lock().unwrap() = ("v1.34.13", "False");
    kup.run("fleet apply").exits(6).prints("canary/dev failed: NotReady nodes: n1");
    *api.node.lock().unwrap() = ("v1.34.12", "True");
    kup.run("fleet apply").exits(6).prints("it was on v1.34.13, but a node now runs v1.34.12");
    assert!(keys(&kup).is_empty());
    *api.node.lock().unwrap() = ("v1.34.13", "True");
    kup.run("fleet apply").exits(0).prints("prod    done   2 done");
    assert!(api.web.came().iter().all(|came| came.what.starts_with("GET ")));
}

/// Returns a fleet whose canary has begun its soak with two of three ready pods.
fn soaking(fleet: &str) -> (Api, Kup) {
    let api = Api::start("v1.34.13");
    api.list(&[web(2, 3, 1, "web:1")]);
    let kup = api.serve("dev", &in_wave(fleet, "canary", "soak = \"2h\""));
    kup.run("fleet apply").exits(0).prints("canary  waiting until");
    (api, kup)
}

fn edit(kup: &Kup, change: impl Fn(&str) -> String) {
    commit(kup, &change(&fs::read_to_string(kup.path("fleet.toml")).unwrap()));
}

#[test]
fn a_canary_that_stops_answering_has_failed() {
    let (api, kup) =
        soaking(&FLEET.replace("[\"dev\"]", "[\"dev\", \"eu\"]").replace("[\"eu\", \"us\"]", "[\"us\"]"));
    end_soak(&kup);
    *api.node.lock().unwrap() = ("", "True");
    kup.run("fleet apply").exits(6).prints("canary/dev failed: kup cannot check it after its upgrade");
    assert_eq!(keys(&kup), ["fleet-eu-v1-34-13"]);

    // A newer target does not make it a cluster that was offline before its upgrade.
    edit(&kup, |fleet| fleet.replace("\"v1.34\"", "\"v1.35.12\""));
    assert_eq!(status(&kup, "dev")["state"], "failed");

    edit(&kup, |fleet| in_wave(&fleet.replace("v1.35.12", "v1.34"), "canary", "may_fail = 1"));
    kup.run("fleet apply").exits(6).prints("prod/us done");
}

#[test]
fn a_wave_needs_one_good_cluster_whatever_it_tolerates() {
    let (api, kup) = soaking(&in_wave(FLEET, "canary", "may_fail = 1"));
    end_soak(&kup);
    *api.node.lock().unwrap() = ("", "True");
    kup.run("fleet apply").exits(6).prints("wave `canary` has failed");
    assert!(keys(&kup).is_empty());
}

#[test]
fn the_end_of_a_soak_compares_the_workloads_with_their_baseline() {
    for (change, now, passes) in [
        ("as degraded as before", web(2, 3, 1, "web:1"), true),
        ("scaled down", web(1, 1, 2, "web:1"), true),
        ("scaled up", web(2, 9, 2, "web:1"), true),
        ("rolling out", web(1, 3, 2, "web:2"), true),
        ("deleted", Some(json!([])), true),
        ("lost a pod", web(1, 3, 1, "web:1"), false),
        ("scaled up and lost a pod", web(1, 9, 2, "web:1"), false),
        ("unreadable", None, false),
    ] {
        let (api, kup) = soaking(&in_wave(FLEET, "prod", "open = false"));
        api.list(&[now]);
        end_soak(&kup);
        assert_eq!(kup.run("fleet apply").code, if passes { 0 } else { 6 }, "{change}");
        assert_eq!(status(&kup, "dev")["state"], if passes { "done" } else { "failed" }, "{change}");
    }
}

#[test]
fn a_regressed_workload_holds_the_next_wave_until_it_is_repaired_or_accepted() {
    let finding = "not-recovered@shop/Deployment/web";
    for is_repaired in [true, false] {
        let (api, kup) = soaking(FLEET);
        api.list(&[web(0, 3, 1, "web:1")]);
        // Neither call takes the damage for a new baseline.
        kup.run("fleet apply").exits(0);
        end_soak(&kup);
        for _ in 0..2 {
            kup.run("fleet apply").exits(6).prints("0 of 3 pods are ready (expected 2)").prints(finding);
        }
        assert!(keys(&kup).is_empty());

        if is_repaired {
            api.list(&[web(2, 3, 1, "web:1")]);
        } else {
            let accept = format!("finding = '{finding}'\nby = 'ann'\nwhy = 'known'\nuntil = 2999-01-01");
            edit(&kup, |fleet| format!("{fleet}[[accept]]\n{accept}\n"));
        }
        kup.run("fleet apply").exits(0).prints("prod    done   2 done");
    }
}

#[test]
fn a_workload_that_breaks_after_a_good_soak_holds_nothing() {
    let (api, kup) = soaking(&in_wave(FLEET, "prod", "open = false"));
    end_soak(&kup);
    kup.run("fleet apply").exits(0).prints("prod    closed");
    api.list(&[web(0, 3, 1, "web:1")]);
    kup.run("fleet open prod").exits(0);
    kup.run("fleet apply").exits(0).prints("prod    done   2 done");
}

#[test]
fn the_damage_of_one_patch_is_not_the_baseline_of_the_next() {
    let (api, kup) = soaking(&FLEET.replace("\"v1.34\"", "\"v1.34.12\""));
    api.list(&[web(0, 3, 1, "web:1")]);
    edit(&kup, |fleet| fleet.replace("v1.34.12", "v1.34.13"));
    kup.run("fleet apply").exits(0).prints("canary  waiting until");
    end_soak(&kup);
    kup.run("fleet apply").exits(6).prints("(expected 2)");
}

#[test]
fn without_a_baseline_all_pods_must_be_ready() {
    let (api, kup) = soaking(FLEET);
    // kup 0.10.0 recorded none.
    let record = kup.state().join("fleets/fleet/fleet.jsonl");
    let text = fs::read_to_string(&record).unwrap();
    fs::write(&record, Vec::from_iter(text.lines().filter(|line| !line.contains("baseline"))).join("\n"))
        .unwrap();
    end_soak(&kup);
    kup.run("fleet apply").exits(6).prints("(expected 3)");
    api.list(&[web(3, 3, 1, "web:1")]);
    kup.run("fleet apply").exits(0).prints("prod    done   2 done");
}

#[test]
fn a_fleet_without_a_target_checks_its_canary_after_the_soak_that_it_waits_for() {
    let (good, bad) = (web(3, 3, 1, "web:1"), web(2, 3, 1, "web:1"));
    let fleet = in_wave(&FLEET.replace("target = \"v1.34\"\n", ""), "canary", "soak = \"1s\"");
    for (answers, exit) in [([&good, &bad, &bad], 6), ([&good, &bad, &good], 0)] {
        let api = Api::start("v1.34.13");
        api.list(&answers.map(Clone::clone));
        let kup = api.serve("dev", &fleet).with("app.kup", "playbook \"p\"\nstage s { soak 1s }\n");
        kup.run("fleet run --yes").exits(exit).prints("canary/dev done");
        assert_eq!(keys(&kup).len(), if exit == 0 { 3 } else { 1 });
    }
}

#[test]
fn new_patches_and_bad_releases_come_from_newer_tables() {
    let table = |path: &str| {
        let text = fs::read_to_string(repository().join("stdlib/src").join(path)).unwrap();
        text.replace("known_until = \"20", "known_until = \"21")
    };
    let new = "patch = [{ version = \"v1.34.14\", released = \"2026-11-01\" },";
    let kup = kup(FLEET).with("t/patches.toml", table("release/patches.toml").replace("patch = [", new));
    let kup = kup.env("KUP_TABLES", "t");
    assert_eq!(status(&kup, "dev")["target"], "v1.34.14");
    let bad = "[[release]]\nfrom = \"v1.34.13\"\nfixed = \"v1.35.0\"\nweight = \"refuse\"\nwhat = \"it hangs\"\nsource = \"a\"";
    let kup = kup.with("t/bad_releases.toml", table("preflight/bad_releases.toml") + bad);
    kup.run("fleet plan").exits(0).prints("-> v1.34.12").prints("v1.34.14 has a known issue (it hangs)");
    commit(&kup, &FLEET.replace("\"v1.34\"", "\"v1.34.13\""));
    kup.run("fleet apply").exits(4).says("`target`: v1.34.13 has a known issue");
}

#[test]
fn a_patch_from_the_release_page_gets_older_from_its_first_sight() {
    let page = Web::start(|before| (200, if before == 0 { "v1.34.14\n" } else { "<html>" }));
    let kup = kup(&format!("releases = \"http://{}/release/\"\n{}\n{FLEET}", page.host(), closed()));
    kup.run("fleet apply").exits(0).prints("v1.34.4  v1.34.13");
    assert_eq!(page.came()[0].what, "GET /release/stable-1.34.txt");
    let ran = kup.run("fleet plan").exits(0).prints("is less than 7d old");
    ran.says("cannot read `stable-1.34.txt` from `releases`: the response is not a v1.34 patch version");
    let record = kup.state().join("fleets/fleet/fleet.jsonl");
    fs::write(&record, fs::read_to_string(&record).unwrap().replace("\"on\":\"20", "\"on\":\"19")).unwrap();
    assert_eq!(status(&kup, "dev")["target"], "v1.34.14");
}

#[test]
fn a_fleet_without_a_target_is_applied_once_and_can_get_a_target_later() {
    let once =
        in_wave(&FLEET.replace("target = \"v1.34\"", "set.target = \"v1.34.5\""), "prod", "gate = true");
    let kup = kup(&once);
    kup.run("fleet apply").exits(0).prints("prod    closed  2 waiting");
    commit(&kup, &in_wave(&once, "prod", "open = true"));
    kup.run("fleet apply").exits(0).prints("prod    done   2 done");
    commit(&kup, &once);
    kup.run("fleet run --yes").exits(0);
    assert_eq!(keys(&kup), ["fleet-dev", "fleet-eu", "fleet-us"]);
    commit(&kup, FLEET);
    kup.run("fleet status").exits(0).prints("the next `kup fleet apply` starts");
}

#[test]
fn a_mistake_in_the_target_has_its_line() {
    for (old, new, expected) in [
        ("\"v1.34\"", "1.34", "a version in quotes"),
        ("\"v1.34\"", "\"latest\"", "line 2"),
        ("\"v1.34\"", "\"v1.99\"", "lists no v1.99 release"),
        ("target = \"v1.34\"", "age = \"1d\"", "line 2: `age` needs a `target`"),
        ("playbook", "set.target = \"v1.34.5\"\nplaybook", "cannot have `set.target`"),
        ("playbook", "jobs.image = \"kup\"\nplaybook", "cannot have `jobs`"),
        ("playbook", "window = \"Sat 02:00-05:00\"\nplaybook", "this window has no time zone"),
        ("clusters = [\"dev\"]", "clusters = [\"dev\"]\nopen = \"yes\"", "the newest allowed version"),
    ] {
        let kup = kup(&FLEET.replacen(old, new, 1));
        assert_ne!(kup.run("fleet apply").says(expected).code, 0);
        assert!(keys(&kup).is_empty());
    }
}
