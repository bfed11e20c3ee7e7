//! `bypass_pdbs` deletes only the pods that a listed PDB keeps, one at a time.

use http::{Request, Response, StatusCode};
use kube::client::Body;

use super::*;
use crate::support::Ran;
use crate::support::simulation::session;

const BYPASS: (&str, &str) = ("bypass_pdbs", "shop/db");
const SINGLE: &str = r#"name = "db", kind = "StatefulSet""#;
const TRIPLE: &str = r#"name = "db", kind = "StatefulSet", replicas = 3, startup = "40s""#;
const STRICT: &str = r#"name = "db", max_unavailable = 0"#;

fn cluster(workers: usize, workloads: &[&str], budgets: &[&str]) -> String {
    let budgets: Vec<String> =
        budgets.iter().map(|keys| format!("{{ namespace = \"shop\", {keys} }}")).collect();
    format!("{}budget = [{}]\n", shape(workers, workloads), budgets.join(", "))
}

fn deletions(trial: &Trial) -> usize {
    trial.journal().matches("bypassing PDB shop/db").count()
}

/// Returns the arguments of the printed command that bypasses a PDB.
#[track_caller]
fn proposal(ran: &Ran) -> String {
    let mut lines =
        ran.stderr.lines().filter(|line| line.starts_with("next") && line.contains("bypass_pdbs"));
    let (_, command) = lines.next_back().and_then(|line| line.split_once("kup ")).expect(&ran.stderr);
    command.split("  ").next().unwrap().to_string()
}

/// Leaves a cluster whose second worker is dead, and returns the options for a run on it.
fn with_dead_worker(kup: &Kup) -> String {
    kup.run("run std/node-reboot --set always=true --only w2 --set bypass_pdbs=shop/db --sim c.toml --fault F56@w2 --yes").exits(3);
    kup.run("abort --why lost --yes");
    let run = std::fs::read_dir(kup.state().join("runs")).unwrap().next().unwrap().unwrap();
    format!("--sim run:{} --without w2", run.file_name().display())
}

#[test]
fn the_printed_command_upgrades_the_only_living_worker_with_its_database() {
    let database = format!(r#"{SINGLE}, local_volumes = ["w1"]"#);
    let kup = Kup::new().with("c.toml", cluster(2, &[&database], &[STRICT]));
    let blocked = kup.run(&format!("upgrade v1.34.2 {} --yes", with_dead_worker(&kup))).exits(4);

    let ran = kup.run(&format!("{} --yes", proposal(&blocked))).exits(0);
    let said = ran.stdout + &ran.stderr;
    assert!(said.contains("shop/db will be down until w1 is back"), "{said}");
    assert!(said.contains("deleted pod shop/db-0, bypassing PDB shop/db"), "{said}");
    kup.run("show --json").prints("DELETE /api/v1/namespaces/shop/pods/db-0");
}

#[test]
fn a_pdb_with_a_pod_on_a_dead_node_is_not_proposed() {
    let database = format!(r#"{TRIPLE}, local_volumes = ["w1", "w2", "w3"]"#);
    let kup = Kup::new().with("c.toml", cluster(3, &[&database], &[STRICT]));
    let plan = kup.run(&format!("plan v1.34.2 {}", with_dead_worker(&kup))).exits(4);
    let said = plan.stdout + &plan.stderr;
    assert!(said.contains("PDB shop/db") && !said.contains("bypass_pdbs"), "{said}");
}

#[test]
fn an_accepted_pdb_blocks_until_a_resume_lists_it() {
    let kup = Kup::new().with("c.toml", cluster(2, &[SINGLE], &[STRICT]));
    let job = "std/node-reboot --set always=true --set drain_timeout=2m --sim c.toml";
    let paused = kup.run(&format!("run {job} --accept disruption-budget@shop/db --why later --yes")).exits(3);

    kup.run("resume --set bypass_pdbs=db --yes").exits(2).says("NAMESPACE/NAME");
    kup.run("resume --set bypass_pdbs=shop/bd --yes").exits(3).says("`bypass_pdbs` lists only shop/bd");
    assert!(proposal(&paused).starts_with("resume"), "{}", paused.stderr);
    kup.run(&format!("{} --yes", proposal(&paused))).exits(0);
}

#[test]
fn a_plan_reports_a_typo_and_proposes_one_list_for_all_pdbs() {
    let workloads = [SINGLE, r#"name = "web", replicas = 2"#];
    let kup =
        Kup::new().with("c.toml", cluster(2, &workloads, &[STRICT, r#"name = "web", min_available = 2"#]));
    let plan =
        kup.run("plan std/node-reboot --set always=true --sim c.toml --set bypass_pdbs=shop/dbb,shop/web");
    let plan = plan.exits(4).prints("did you mean `shop/db`?").says("bypass_pdbs=shop/db,shop/web");
    kup.run(&proposal(&plan)).exits(0).prints("shop/web drops from 2 Ready pods to 1");
}

#[tokio::test(start_paused = true)]
async fn parallel_drains_delete_one_pod_at_a_time() {
    const WAIT: Given = &[BYPASS, ("batch", "2")];
    const WARN: Given = &[BYPASS, ("batch", "2"), ("health", "warn")];
    let apart = format!("{TRIPLE}, one_per_node = true");
    for (workload, floor) in [(apart.as_str(), 2), (r#"name = "db", replicas = 8, startup = "10s""#, 7)] {
        for given in [WAIT, WARN] {
            let trial = Trial::prepared(&cluster(3, &[workload], &[STRICT]), given, |_| ()).await;
            let lowest = trial.lowest("db");
            trial.expect(trial.begin().await, Outcome::Done);
            assert_eq!(lowest(), floor, "{workload} {given:?}");
        }
    }
}

#[tokio::test(start_paused = true)]
async fn the_workloads_of_one_pdb_take_turns_even_if_kup_is_killed() {
    let workloads =
        [r#"name = "db", kind = "StatefulSet", startup = "40s""#, r#"name = "b", startup = "40s""#];
    let shape = cluster(3, &workloads, &[r#"name = "db", workloads = ["db", "b"], min_available = 2"#]);
    let both = |world: &mut World| ready(world, "db") + ready(world, "b");
    // The old pod is Terminating at the first kill, and the new one is starting at the second.
    for delay in [0, 20] {
        let trial = Trial::prepared(&shape, &[BYPASS, ("batch", "2")], |_| ()).await;
        let seen = trial.follow(both);
        let kill = async {
            while trial.world(both) == 2 {
                tokio::time::sleep(MOMENT).await;
            }
            tokio::time::sleep(Duration::from_secs(delay)).await;
        };
        tokio::select! {
            outcome = trial.begin() => panic!("{outcome:?} before a deletion"),
            () = kill => {}
        }

        trial.expect(trial.resume().await, Outcome::Done);
        assert_eq!(lock(&seen).iter().min(), Some(&1), "killed after {delay}s");
    }
}

#[tokio::test(start_paused = true)]
async fn a_pod_is_deleted_only_if_the_listed_pdb_refuses() {
    let second = r#"name = "all", workloads = ["db"], max_unavailable = 1"#;
    let unlisted = r#"name = "other", workloads = ["db"], max_unavailable = 0"#;
    for (budgets, outcome, deleted) in [
        (&[STRICT][..], Outcome::Done, 3),
        (&[r#"name = "db", max_unavailable = 3"#], Outcome::Done, 0),
        (&[STRICT, second], Outcome::Paused, 0),
        (&[unlisted], Outcome::Paused, 0),
    ] {
        // With one worker, no replacement can start.
        let trial = Trial::prepared(&cluster(1, &[TRIPLE], budgets), &[BYPASS], |_| ()).await;
        trial.expect(trial.begin().await, outcome);
        assert_eq!(deletions(&trial), deleted, "{budgets:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_broken_pod_is_deleted_but_the_last_ready_one_stays() {
    for (replicas, outcome, deleted) in [(1, Outcome::Done, 1), (2, Outcome::Paused, 0)] {
        let database = format!(r#"{SINGLE}, replicas = {replicas}, startup = "720h""#);
        let breaks = |world: &mut World| _ = world.store.remove("pods", "shop", "db-0");
        let trial = Trial::prepared(&cluster(1, &[&database], &[STRICT]), &[BYPASS], breaks).await;
        assert_eq!(trial.world(|world| ready(world, "db")), replicas - 1);

        trial.expect(trial.begin().await, outcome);
        assert_eq!((trial.world(|world| ready(world, "db")), deletions(&trial)), (replicas - 1, deleted));
    }
}

#[tokio::test(start_paused = true)]
async fn the_gate_of_a_database_still_holds_the_next_node() {
    let shape = cluster(3, &[&format!("{SINGLE}, replicas = 3, one_per_node = true")], &[STRICT]);
    let trial = Trial::prepared(&shape, &[BYPASS], |world| gates::add_database(world, gates::HEALTHY)).await;
    trial.at_cordon("w1", |world| gates::set_phase(world, "Failing over"));
    trial.expect(trial.begin().await, Outcome::Paused);
    assert_eq!(deletions(&trial), 1);
}

#[tokio::test(start_paused = true)]
async fn a_forbidden_deletion_fails_the_drain() {
    let mut trial = Trial::prepared(&cluster(2, &[SINGLE], &[STRICT]), &[BYPASS], |_| ()).await;
    permissions::refuse_if(&mut trial, StatusCode::FORBIDDEN, |address| {
        address.trim_end_matches('?').ends_with("/pods/db-0")
    });
    trial.expect(trial.begin().await, Outcome::Paused);
    trial.status_has(&["cannot delete pod shop/db-0"]);
}

#[test]
fn a_rollback_bypasses_the_same_pdbs() {
    let playbook = r#"playbook "Change the workers"
stage workers {
  each node in workers {
    drain bypass_pdbs=["shop/db"]
    run command "touch /etc/changed" on=node { undo { run command "rm /etc/changed" on=node } }
    wait healthy
    uncordon
  }
}
stage last { run command "false" on=local { allow undo-or-say-so "it only fails" } }
"#;
    let kup = Kup::new().with("p.kup", playbook).with("c.toml", cluster(2, &[SINGLE], &[STRICT]));
    kup.run("run p.kup --sim c.toml --yes").exits(3);
    let ran = kup.run("rollback --yes").prints("bypassing PDB shop/db");
    assert!(kup.run("status").stdout.contains("rolled back"), "{}{}", ran.stdout, ran.stderr);
}

#[tokio::test(start_paused = true)]
async fn a_plan_is_refused_without_the_permission_to_delete_pods() {
    let Trial { kup, mut run, .. } =
        Trial::prepared(&cluster(2, &[SINGLE], &[STRICT]), &[BYPASS], |_| ()).await;
    let client = run.ports.kube.clone().unwrap();
    let denying = tower::service_fn(move |request: Request<Body>| {
        let client = client.clone();
        async move {
            if !request.uri().path().ends_with("/selfsubjectaccessreviews") {
                return client.send(request).await;
            }
            Ok(Response::new(Body::from(br#"{"status":{"allowed":false}}"#.to_vec())))
        }
    });
    run.ports.kube = Some(kube::Client::new(denying, "default"));

    let session = session("", &kup.path(""), &run.ports, &run.stored.inventory).for_probes();
    let found = stdlib::preflight::of_plan::check(&run.stored.plan, session).await;
    assert!(found.iter().any(|found| found.refuses && found.finding.text.contains("delete pods in shop")));
}
