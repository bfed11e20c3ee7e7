//! `kup fleet`: many simulated clusters in waves, and their Jobs on a management cluster.

use std::fs;
use std::io::{BufRead, BufReader};
use std::process::Child;
use std::sync::{Arc, Mutex};

use expect_test::expect;

use crate::support::web::Web;
use crate::support::{Kup, repository, tool};

/// On a cluster with GPUs, a run waits for a person.
const APP: &str = r#"
playbook "Restart the app"

stage restart {
  each node in workers {
    run command "systemctl restart app" { allow undo-or-say-so "a restart is over when it is done" }
  }
}

stage gpu {
  each node in workers where gpu > 0 {
    approve "is the job on ${node} over?"
    run command "systemctl restart app" { allow undo-or-say-so "a restart is over when it is done" }
  }
}
"#;

const GPU: &str = "version = \"v1.33.4\"\ncontrol_plane = 1\n[[pool]]\nname = \"gpu\"\ncount = 1\ngpu = 1\n";

/// Returns a fleet of small simulated clusters. Each wave has a name, a number of clusters, and its other fields.
fn fleet(waves: &[(&str, usize, &str)]) -> String {
    let mut text = "playbook = \"app.kup\"\n".to_string();
    let mut clusters = "\n[cluster]\n".to_string();
    for (wave, count, fields) in waves {
        let names: Vec<String> = (1..=*count).map(|i| format!("{wave}-{i}")).collect();
        text.push_str(&format!("\n[[wave]]\nname = \"{wave}\"\nclusters = {names:?}\n{fields}\n"));
        names.iter().for_each(|name| clusters.push_str(&format!("{name}.sim = \"1+1@v1.33.4\"\n")));
    }
    text + &clusters
}

fn kup(fleet: &str) -> Kup {
    Kup::new().with("app.kup", APP).with("gpu.toml", GPU).with("fleet.toml", fleet)
}

/// Returns the states of all stored runs.
fn runs(kup: &Kup) -> Vec<String> {
    let runs = kup.run("runs --json").exits(0).json();
    runs.iter().map(|run| run["state"].as_str().unwrap().to_string()).collect()
}

/// Changes the times in the record of the fleet, as if all of it had happened some years ago.
fn make_older(kup: &Kup) {
    let record = kup.state().join("fleets/fleet/fleet.jsonl");
    let text = fs::read_to_string(&record).unwrap();
    let parts: Vec<&str> = text.split("\"at\":\"").collect();
    let older = parts[1..].iter().map(|part| format!("\"at\":\"2020{}", &part[4..]));
    fs::write(&record, format!("{}{}", parts[0], older.collect::<String>())).unwrap();
}

/// Starts the run of a cluster outside of the fleet. Returns when it waits for an approval.
fn begin_by_hand(kup: &Kup, cluster: &str) -> Child {
    let run = kup.begin(&format!("run app.kup --yes --sim gpu.toml --key fleet-{cluster} --stay"));
    let waits = || {
        let ran = kup.run(&format!("status fleet-{cluster} --json"));
        ran.code == 0 && ran.json().iter().any(|line| line["state"] == "paused" && line["alive"] == true)
    };
    while !waits() {
        std::thread::sleep(std::time::Duration::from_millis(50));
    }
    run
}

#[test]
fn a_paused_cluster_stops_the_next_wave_until_a_person_answers() {
    let text = fleet(&[("canary", 1, ""), ("stage", 10, "at_once = 4"), ("prod", 10, "at_once = 4")]);
    let kup = kup(&text.replace("stage-3.sim = \"1+1@v1.33.4\"", "stage-3.sim = \"gpu.toml\""));
    let ran = kup.run("fleet run --yes").exits(3).prints("canary/canary-1 done");
    let ran = ran.prints("stage   paused   9 done, 1 paused").prints("prod    waiting  10 waiting");
    let ran = ran.prints("stage/stage-3 paused: needs approval: is the job on gpu1 over?");
    assert!(!ran.stdout.contains("prod/"), "the third wave must not start:\n{}", ran.stdout);
    let approve = ran.stdout.lines().find_map(|line| line.strip_prefix("next: kup approve ")).unwrap();
    kup.run(&format!("approve {approve}")).exits(0);
    kup.run("fleet status").exits(0).prints("stage   done   10 done").prints("next: kup fleet run");
    kup.run("fleet run --yes").exits(0).prints("prod/prod-10 done").prints("prod    done   10 done");
    assert_eq!(runs(&kup), ["done"; 21]);
    // The same command again starts nothing.
    let again = kup.run("fleet run --yes").exits(0);
    assert!(!again.stdout.contains("running"), "{}", again.stdout);
    assert_eq!(runs(&kup).len(), 21);
}

#[test]
fn a_fleet_that_was_killed_continues_with_the_same_command() {
    let kup = kup(&fleet(&[("canary", 1, ""), ("stage", 4, "at_once = 2")]));
    let mut child = kup.begin("fleet run --yes");
    let mut lines = BufReader::new(child.stdout.take().unwrap()).lines();
    assert!(lines.any(|line| line.unwrap() == "stage/stage-2 running"));
    child.kill().unwrap();
    child.wait().unwrap();
    kup.run("fleet run --yes").exits(0).prints("stage   done   4 done");
    assert_eq!(runs(&kup), ["done"; 5], "each cluster has one run");
}

#[test]
fn a_person_answers_while_the_fleet_runs() {
    let kup = kup(&fleet(&[("canary", 2, "at_once = 2")]).replace("1+1@v1.33.4", "gpu.toml"));
    let second = begin_by_hand(&kup, "canary-2");
    let mut run = kup.begin("fleet run --yes");
    let mut lines = BufReader::new(run.stdout.take().unwrap()).lines();
    assert!(lines.any(|line| line.unwrap().starts_with("canary/canary-1 paused: needs approval")));
    kup.run("approve fleet-canary-1").exits(0);
    kup.run("approve fleet-canary-2").exits(0);
    kup.ended(second).exits(0);
    assert!(lines.any(|line| line.unwrap() == "canary  done   2 done"));
    kup.ended(run).exits(0).says("canary-2 is waiting: another kup process is working on it");
}

#[test]
fn a_fleet_that_waits_for_another_kup_ends_after_ctrl_c() {
    let kup = kup(&fleet(&[("canary", 1, "")]).replace("1+1@v1.33.4", "gpu.toml"));
    let other = begin_by_hand(&kup, "canary-1");
    let mut run = kup.begin("fleet run --yes");
    let mut lines = BufReader::new(run.stderr.take().unwrap()).lines();
    assert!(lines.any(|line| line.unwrap() == "canary-1 is waiting: another kup process is working on it"));
    for (child, signal) in [(&run, "-INT"), (&other, "-TERM")] {
        assert!(tool::kill().args([signal, &child.id().to_string()]).status().unwrap().success());
    }
    kup.ended(run).exits(3);
    kup.ended(other).exits(3);
}

#[test]
fn a_cluster_waits_if_a_signal_came_before_its_run() {
    let kup = kup(&fleet(&[("canary", 1, "")]));
    let line = r#"{"type":"process","cluster":"canary-1","at":"2026-01-01T00:00:00Z","request":"kup run app.kup --sim 1+1@v1.33.4","access":{"sim":"1+1@v1.33.4"},"exit":3,"why":""}"#;
    let kup = kup.with("state/fleets/fleet/fleet.jsonl", line);
    kup.run("fleet status").exits(0).prints("canary  open   1 waiting");
}

#[test]
fn a_run_without_a_journal_has_not_started() {
    let kup = kup(&fleet(&[("canary", 1, "")]));
    let line = r#"{"type":"process","cluster":"canary-1","at":"2026-01-01T00:00:00Z","request":"kup run app.kup --sim 1+1@v1.33.4","access":{"sim":"1+1@v1.33.4"},"exit":3,"why":""}"#;
    let run = "20260101-000000-0001";
    let kup = kup
        .with("state/fleets/fleet/fleet.jsonl", line)
        .with("state/keys/fleet-canary-1", format!(r#"{{"run":"{run}","writer":""}}"#))
        .with(&format!("state/runs/{run}/plan.json"), "{}");
    kup.run("fleet status").exits(0).prints("canary  open   1 waiting");
    assert_eq!(runs(&kup), Vec::<String>::new());
    kup.run("fleet run --yes").exits(0).prints("canary  done   1 done");
    kup.run("runs").exits(0).prints(" (simulated)  Restart the app (key fleet-canary-1)");
}

#[test]
fn clusters_that_failed_before_they_began_keep_the_limit_of_the_wave() {
    let text = fleet(&[("canary", 3, "may_fail = 2")]).replace("1+1@v1.33.4", "late.toml");
    let kup = kup(&text);
    kup.run("fleet run --yes").exits(6).prints("3 failed");
    // Each upgrade now waits for a person, and only one can be in the middle.
    fs::write(kup.path("late.toml"), GPU).unwrap();
    kup.run("fleet run --yes").exits(3).prints("canary  paused  1 paused, 2 failed");
    assert_eq!(runs(&kup), ["paused"]);
    kup.run("approve fleet-canary-1").exits(0);
    kup.run("fleet run --yes").exits(3).prints("canary  paused  1 done, 1 paused, 1 failed");
}

#[test]
fn a_cluster_that_was_rolled_back_begins_again_only_if_a_person_says_so() {
    let kup = kup(&fleet(&[("canary", 1, ""), ("prod", 1, "gate = true")]));
    kup.run("fleet run --yes").exits(3).prints("canary  done    1 done");
    kup.run("rollback fleet-canary-1 --yes").exits(0);
    make_older(&kup);
    for command in ["fleet status", "fleet run --yes"] {
        let ran = kup.run(command).prints("canary/canary-1 failed: rolled back");
        let ran = ran.prints("next: kup fleet run --again canary-1\n");
        assert!(!ran.stdout.contains("next: kup fleet run\n"), "{}", ran.stdout);
    }
    assert_eq!(runs(&kup), ["compensated"]);
    let ran = kup.run("fleet run --yes --again canary-1").exits(3).prints("canary  done    1 done");
    ran.prints("next: kup fleet open prod");
    assert_eq!(runs(&kup).len(), 2);
    kup.run("fleet run --yes --again canary-1")
        .exits(2)
        .says("does not need a new run: canary/canary-1 done");
}

#[test]
fn a_command_that_continues_two_waves_is_printed_once() {
    let text = fleet(&[("canary", 1, ""), ("prod", 1, "")]).replace("1+1@v1.33.4", "gpu.toml");
    let kup = kup(&text);
    kup.run("fleet run --yes").exits(3).prints("canary  paused");
    kup.run("approve fleet-canary-1").exits(0);
    kup.run("fleet run --yes").exits(3).prints("prod    paused");
    kup.run("rollback fleet-canary-1 --yes").exits(0);
    make_older(&kup);
    kup.run("fleet run --yes --again canary-1").exits(3);
    let ran = kup.run("fleet status").exits(0).prints("canary  paused").prints("prod    paused");
    assert_eq!(ran.stdout.matches("next: kup fleet run\n").count(), 1, "{}", ran.stdout);
}

#[test]
fn a_finding_that_all_clusters_accept_has_no_effect_on_those_without_its_node() {
    let accept =
        "[[accept]]\nfinding = \"disk-space@w3\"\nby = \"ann\"\nwhy = \"a test\"\nuntil = 9999-12-31\n";
    let kup = kup(&format!("{}{accept}", fleet(&[("canary", 1, "")])));
    kup.run("fleet plan").exits(0).prints("ready");
    kup.run("fleet run --yes").exits(0).prints("canary  done   1 done");
    let text = format!("{}{accept}clusters = [\"canary-1\"]\n", fleet(&[("canary", 1, "")]));
    fs::write(kup.path("fleet.toml"), text).unwrap();
    kup.run("fleet plan").exits(4).says("`disk-space@w3`: the cluster has no node `w3`");
}

#[test]
fn a_wave_stops_after_more_failures_than_it_may_have() {
    let text = fleet(&[("canary", 2, "may_fail = 0"), ("prod", 1, "")]);
    let text = text.replace("canary-1.sim = \"1+1@v1.33.4\"", "canary-1.sim = \"missing.toml\"");
    let kup = kup(&text);
    let ran = kup.run("fleet run --yes").exits(6).prints("canary  failed   1 failed, 1 waiting");
    ran.prints("canary/canary-1 failed: file not found: `missing.toml`")
        .prints("next: kup plan app.kup --sim missing.toml");
    fs::write(kup.path("fleet.toml"), text.replace("may_fail = 0", "may_fail = 1")).unwrap();
    // The fleet is not done, even if the next wave can start.
    kup.run("fleet run --yes")
        .exits(6)
        .prints("canary  done   1 done, 1 failed")
        .prints("prod    done   1 done");
    fs::write(kup.path("missing.toml"), GPU.replace("gpu = 1", "")).unwrap();
    kup.run("fleet run --yes").exits(0).prints("canary  done   2 done");
}

#[test]
fn a_failure_counts_until_its_cluster_is_done() {
    let text = fleet(&[("canary", 3, "at_once = 1")]);
    let text = text.replace("canary-1.sim = \"1+1@v1.33.4\"", "canary-1.sim = \"missing.toml\"");
    let kup = kup(&text);
    kup.run("fleet run --yes").exits(6).prints("canary  failed  1 failed, 2 waiting");
    // Each start of the fleet must not upgrade another cluster.
    fs::write(kup.path("fleet.toml"), text.replace("at_once = 1", "at_once = 2")).unwrap();
    kup.run("fleet run --yes").exits(6).prints("canary  failed  1 failed, 2 waiting");
}

#[test]
fn a_fleet_that_has_begun_cannot_become_another_one() {
    let text = fleet(&[("canary", 1, "")]);
    let kup = kup(&text).with("eu/fleet.toml", &text);
    kup.run("fleet run --yes").exits(0);
    let other =
        kup.run("fleet status eu/fleet.toml").exits(2).says("the name `fleet` belongs to the fleet in `");
    other.says("set a new name in the first line of `eu/fleet.toml`: `name = ");
    // For example, the user has tried the fleet with simulated clusters, and has now added the real ones.
    let text = text.replace("1+1", "1+2");
    fs::write(kup.path("fleet.toml"), &text).unwrap();
    for command in ["fleet plan", "fleet status", "fleet run --yes"] {
        let ran = kup.run(command).exits(2).says("set a new name in the first line of `fleet.toml`");
        ran.says("the command for `canary-1` has changed from `kup run app.kup --sim 1+1@v1.33.4` to `");
    }
    fs::write(kup.path("fleet.toml"), format!("name = \"second\"\n{text}")).unwrap();
    kup.run("fleet run --yes").exits(0);
    assert_eq!(runs(&kup), ["done"; 2]);
}

#[test]
fn the_next_wave_waits_for_the_soak_and_for_a_person() {
    // One cluster is not simulated, so the soak counts. Its wave stays closed.
    let text =
        fleet(&[("canary", 1, "soak = \"2d\""), ("prod", 1, "gate = true"), ("real", 1, "gate = true")]);
    let kup = kup(&text.replace("real-1.sim = \"1+1@v1.33.4\"", ""));
    kup.run("fleet open prod").exits(4).says("wave `prod` cannot start yet: wave `canary` is open");
    kup.run("fleet run --yes").exits(3).prints("canary  waiting until 2").prints("next: kup fleet run");
    kup.run("fleet open prod").exits(4).says("cannot start yet: wave `canary` is waiting until");
    let record = kup.state().join("fleets/fleet/fleet.jsonl");
    let text = fs::read_to_string(&record).unwrap();
    // A killed fleet has not recorded that its cluster is done.
    fs::write(&record, text.rsplit_once('\n').unwrap().0).unwrap();
    kup.run("fleet status").exits(0).prints("canary  waiting until 2");
    fs::write(&record, &text).unwrap();
    make_older(&kup);
    let ran = kup.run("fleet run --yes").exits(3).prints("prod    closed   1 waiting");
    ran.prints("next: kup fleet open prod");
    kup.run("fleet open prod").exits(0).says("next: kup fleet run");
    kup.run("fleet open prod").exits(0).says("is already open");
    kup.run("fleet run --yes").exits(3).prints("prod    done    1 done");
    kup.run("fleet open pord").exits(2).says("has no wave `pord`").says("did you mean `prod`?");
}

#[test]
fn a_simulated_fleet_skips_the_soak() {
    let kup = kup(&fleet(&[("canary", 1, "soak = \"2d\""), ("prod", 1, "")]));
    kup.run("fleet run --yes").exits(0).says("skips the soak").prints("canary  done   1 done");
}

#[test]
fn the_fleet_of_the_examples_waits_for_a_person_before_production() {
    let text = fs::read_to_string(repository().join("playbooks/examples/fleet.toml")).unwrap();
    let version = operations::options::sim::EXAMPLE_VERSION;
    let clusters = ["staging", "prod-eu", "prod-us"].map(|name| format!("{name}.sim = \"1+1@{version}\"\n"));
    let kup = Kup::new().with("fleet.toml", format!("{text}\n[cluster]\n{}", clusters.concat()));
    let ran = kup.run("fleet run --yes").exits(3).prints("staging  done    1 done");
    ran.prints("prod     closed  2 waiting").prints("next: kup fleet open prod");
}

#[test]
fn a_plan_shows_each_cluster_and_why_one_is_not_ready() {
    let text = r#"
playbook = "std/kubeadm-minor"
set.target = "v1.34.2"

[[wave]]
name = "canary"
clusters = ["dev-1"]

[[wave]]
name = "stage"
clusters = ["stage-1", "stage-2"]

[cluster]
dev-1.sim = "1+1@v1.33.4"
stage-1.sim = "budget.toml"
stage-2.sim = "budget.toml"

[[accept]]
finding = "disruption-budget@shop/db"
by = "ann"
why = "the pods are deleted by hand"
until = 9999-12-31
clusters = ["stage-1"]
"#;
    let budget = "version = \"v1.33.4\"\ncontrol_plane = 1\n[[pool]]\nname = \"w\"\ncount = 2\n\
                  [[workload]]\nname = \"db\"\nnamespace = \"shop\"\nreplicas = 2\n\
                  [[budget]]\nname = \"db\"\nnamespace = \"shop\"\nmax_unavailable = 0\n";
    let kup = kup(text).with("budget.toml", budget);
    let ran =
        kup.run("fleet plan").exits(4).says("not ready: stage-2: check disruption budgets: PDB shop/db");
    let ran = ran.says("next: kup plan std/kubeadm-minor --set target=v1.34.2 --sim budget.toml\n");
    let ran = ran.says("warning: dev-1, stage-1, stage-2: check etcd ").prints("  v1.33.4 -> v1.34.2  ");
    let lines: Vec<Vec<&str>> = ran.stdout.lines().map(|line| line.split("  ").collect()).collect();
    let verdicts: Vec<&str> = lines.iter().map(|columns| columns.last().unwrap().trim()).collect();
    assert_eq!(
        verdicts,
        ["verdict", "ready with warnings", "ready with warnings", "not ready"],
        "{}",
        ran.stdout
    );
    fs::write(kup.path("fleet.toml"), text.replace("9999", "2020")).unwrap();
    let ran = kup
        .run("fleet plan --json")
        .exits(4)
        .says("note: the acceptance of `disruption-budget@shop/db` expired on 2020-12-31");
    let ran = ran.says("not ready: stage-1, stage-2: check disruption budgets");
    let rows = ran.json();
    assert_eq!(rows[0]["cluster"], "dev-1");
    assert_eq!(rows[0]["versions"], serde_json::json!(["v1.33.4"]));
    assert_eq!(rows[1]["verdict"], "not_ready");
    assert!(rows[0]["steps"].as_u64().unwrap() > 10 && rows[0]["ms"].as_u64().unwrap() > 60_000);
    Kup::new()
        .run("fleet plan")
        .exits(2)
        .says("file not found: `fleet.toml`")
        .says("`kup doc fleets` has an example");
}

#[test]
fn a_cluster_that_is_no_context_gets_the_line_for_the_file() {
    let kubeconfig = "apiVersion: v1\nkind: Config\ncontexts: [{name: staging-1, context: {cluster: a}}]\n";
    let text = "playbook = \"app.kup\"\n[[wave]]\nname = \"stage\"\nclusters = [\"staging-9\"]\n";
    let kup = kup(text).with("kc", kubeconfig).with("my-fleet.toml", text).env("KUBECONFIG", "kc");
    let ran = kup.run("fleet plan").exits(4).says("context `staging-9` not found in the kubeconfig");
    ran.says("add `context = \"staging-1\"` under `[cluster.staging-9]`");
    let ran = kup.run("fleet plan my-fleet.toml").exits(2).says("its file name, `my-fleet`");
    ran.says("`name = \"myfleet\"`");
}

#[test]
fn five_hundred_clusters_are_planned_in_one_process() {
    let kup = kup(&fleet(&[("all", 500, "at_once = 50")]));
    let rows = kup.run("fleet plan --json").exits(0).json();
    assert_eq!(rows.len(), 500);
    assert!(rows.iter().all(|row| row["verdict"] == "ready" && row["steps"] == 1), "{:?}", rows[0]);
    let lines = kup.run("fleet status --json").exits(0).json();
    assert_eq!(lines.iter().filter(|line| line["state"] == "waiting").count(), 500);
}

#[test]
#[expect(clippy::too_many_lines, reason = "it has whole manifests")]
fn a_fleet_has_a_job_for_each_wave() {
    let text = r#"
playbook = "std/kubeadm-minor"
set.target = "v1.34.2"

[jobs]
image = "registry.example/kup:0.2.0"
snapshots = { persistentVolumeClaim = { claimName = "kup" } }

[[wave]]
name = "canary"
clusters = ["dev-1"]

[[wave]]
name = "stage"
clusters = ["stage-1", "stage-2"]
at_once = 2
may_fail = 1

[cluster]
dev-1.sim = "1+1@v1.33.4"
stage-2.hosts = "hosts.toml"

[[accept]]
finding = "disk-space@w3"
by = "ann"
why = "the disk is replaced on Friday"
until = 2027-12-31
clusters = ["stage-2"]
"#;
    let ran = kup(text).run("fleet manifests").exits(0).says("note: no kubeconfig found");
    expect![[r#"
        apiVersion: v1
        kind: Namespace
        metadata:
          name: "kup"
        ---
        apiVersion: v1
        kind: Namespace
        metadata:
          name: kup-journal
        ---
        apiVersion: v1
        kind: ServiceAccount
        metadata:
          name: kup
          namespace: "kup"
        ---
        # The pods store their run journals in Secrets. They cannot read the Secrets that hold cluster credentials.
        apiVersion: rbac.authorization.k8s.io/v1
        kind: Role
        metadata:
          name: kup
          namespace: kup-journal
        rules:
        - apiGroups: [""]
          resources: [secrets]
          verbs: [get, create, update, delete]
        ---
        apiVersion: rbac.authorization.k8s.io/v1
        kind: RoleBinding
        metadata:
          name: kup
          namespace: kup-journal
        roleRef:
          apiGroup: rbac.authorization.k8s.io
          kind: Role
          name: kup
        subjects:
        - kind: ServiceAccount
          name: kup
          namespace: "kup"
        ---
        # The command for each cluster.
        apiVersion: v1
        kind: ConfigMap
        metadata:
          name: "fleet"
          namespace: "kup"
          labels:
            kup.dev/fleet: "fleet"
        data:
          "dev-1": |
            export OTEL_RESOURCE_ATTRIBUTES="k8s.cluster.name=dev-1,$OTEL_RESOURCE_ATTRIBUTES"
            exec kup run std/kubeadm-minor --set target=v1.34.2 --sim 1+1@v1.33.4 --key fleet-dev-1 --yes --stay --journal kup-journal "$@"
          "stage-1": |
            export OTEL_RESOURCE_ATTRIBUTES="k8s.cluster.name=stage-1,$OTEL_RESOURCE_ATTRIBUTES"
            exec kup run std/kubeadm-minor --set target=v1.34.2 --key fleet-stage-1 --yes --stay --journal kup-journal --kubeconfig /cluster/kubeconfig --ssh-config /cluster/ssh_config "$@"
          "stage-2": |
            export OTEL_RESOURCE_ATTRIBUTES="k8s.cluster.name=stage-2,$OTEL_RESOURCE_ATTRIBUTES"
            [ "$(date +%Y%m%d)" -gt 20271231 ] || set -- "$@" --accept disk-space@w3 --why 'ann accepts it until 2027-12-31: the disk is replaced on Friday'
            exec kup run std/kubeadm-minor --set target=v1.34.2 --hosts /cluster/hosts.toml --key fleet-stage-2 --yes --stay --journal kup-journal --kubeconfig /cluster/kubeconfig --ssh-config /cluster/ssh_config "$@"
        ---
        apiVersion: batch/v1
        kind: Job
        metadata:
          name: fleet-canary
          namespace: "kup"
          labels:
            kup.dev/fleet: "fleet"
          annotations:
            kup.dev/request: "kup run std/kubeadm-minor --set target=v1.34.2"
            kup.dev/clusters: "dev-1"
        spec:
          suspend: false
          completionMode: Indexed
          completions: 1
          parallelism: 1
          maxFailedIndexes: 0
          backoffLimitPerIndex: 20
          template:
            spec:
              serviceAccountName: kup
              restartPolicy: Never
              # If the node of a pod is lost, another one continues after half a minute, and not after five.
              tolerations:
              - { key: node.kubernetes.io/not-ready, operator: Exists, effect: NoExecute, tolerationSeconds: 30 }
              - { key: node.kubernetes.io/unreachable, operator: Exists, effect: NoExecute, tolerationSeconds: 30 }
              containers:
              - name: kup
                image: "registry.example/kup:0.2.0"
                imagePullPolicy: IfNotPresent
                workingDir: /fleet
                command: [sh, /cluster/run]
                terminationMessagePolicy: FallbackToLogsOnError
                env:
                - { name: KUP_STATE_DIR, value: /state }
                - { name: USER, value: kup }
                - name: KUP_POD_UID
                  valueFrom: { fieldRef: { fieldPath: metadata.uid } }
                volumeMounts:
                - { name: state, mountPath: /state }
                - { name: clusters, mountPath: /cluster, subPathExpr: $(JOB_COMPLETION_INDEX), readOnly: true }
                - { name: snapshots, mountPath: /fleet/snapshots }
              volumes:
              - { name: state, emptyDir: {} }
              - name: snapshots
                persistentVolumeClaim: {"claimName":"kup"}
              # Each pod sees only the folder with its number.
              - name: clusters
                projected:
                  defaultMode: 0400
                  sources:
                  - configMap:
                      name: "fleet"
                      items:
                      - { key: "dev-1", path: 0/run }
        ---
        apiVersion: batch/v1
        kind: Job
        metadata:
          name: fleet-stage
          namespace: "kup"
          labels:
            kup.dev/fleet: "fleet"
          annotations:
            kup.dev/request: "kup run std/kubeadm-minor --set target=v1.34.2"
            kup.dev/clusters: "stage-1,stage-2"
        spec:
          suspend: true
          completionMode: Indexed
          completions: 2
          parallelism: 2
          maxFailedIndexes: 1
          backoffLimitPerIndex: 20
          template:
            spec:
              serviceAccountName: kup
              restartPolicy: Never
              # If the node of a pod is lost, another one continues after half a minute, and not after five.
              tolerations:
              - { key: node.kubernetes.io/not-ready, operator: Exists, effect: NoExecute, tolerationSeconds: 30 }
              - { key: node.kubernetes.io/unreachable, operator: Exists, effect: NoExecute, tolerationSeconds: 30 }
              containers:
              - name: kup
                image: "registry.example/kup:0.2.0"
                imagePullPolicy: IfNotPresent
                workingDir: /fleet
                command: [sh, /cluster/run]
                terminationMessagePolicy: FallbackToLogsOnError
                env:
                - { name: KUP_STATE_DIR, value: /state }
                - { name: USER, value: kup }
                - name: KUP_POD_UID
                  valueFrom: { fieldRef: { fieldPath: metadata.uid } }
                volumeMounts:
                - { name: state, mountPath: /state }
                - { name: clusters, mountPath: /cluster, subPathExpr: $(JOB_COMPLETION_INDEX), readOnly: true }
                - { name: snapshots, mountPath: /fleet/snapshots }
              volumes:
              - { name: state, emptyDir: {} }
              - name: snapshots
                persistentVolumeClaim: {"claimName":"kup"}
              # Each pod sees only the folder with its number.
              - name: clusters
                projected:
                  defaultMode: 0400
                  sources:
                  - configMap:
                      name: "fleet"
                      items:
                      - { key: "stage-1", path: 0/run }
                      - { key: "stage-2", path: 1/run }
                  - secret: { name: "stage-1", optional: true, items: [{ key: kubeconfig, path: 0/kubeconfig }, { key: ssh_config, path: 0/ssh_config }, { key: id, path: 0/id }, { key: known_hosts, path: 0/known_hosts }, { key: hosts.toml, path: 0/hosts.toml }] }
                  - secret: { name: "stage-2", optional: true, items: [{ key: kubeconfig, path: 1/kubeconfig }, { key: ssh_config, path: 1/ssh_config }, { key: id, path: 1/id }, { key: known_hosts, path: 1/known_hosts }, { key: hosts.toml, path: 1/hosts.toml }] }
    "#]]
    .assert_eq(&ran.stdout);
    let bare = text.replace(
        "snapshots = { persistentVolumeClaim = { claimName = \"kup\" } }",
        "env.A = \"b\"\nenv.B.fieldRef.fieldPath = \"c\"",
    );
    let ran = kup(&bare).run("fleet manifests").exits(0).says("`jobs.snapshots` sets no volume");
    ran.prints("- { name: \"A\", value: \"b\" }\n")
        .prints("- { name: \"B\", valueFrom: {\"fieldRef\":{\"fieldPath\":\"c\"}} }\n");
    kup(text)
        .run("fleet manifests --notify n.toml")
        .exits(2)
        .says("`--notify` has no effect on a fleet's Jobs");
    let many = text.replace("may_fail = 1", "may_fail = 9");
    kup(&many).run("fleet manifests").exits(0).prints("completions: 2\n").prints("maxFailedIndexes: 2\n");
    kup(&text.replace("[jobs]", "[job]")).run("fleet manifests").exits(2).says("unknown field `job`");
    kup(&fleet(&[("canary", 1, "")])).run("fleet manifests").exits(2).says("`jobs.image = ");
}

/// Starts the API server of a management cluster on which the first wave is done. The second one is closed until `open` is true.
/// Then a check blocks its first cluster.
fn management_cluster(open: Arc<Mutex<bool>>) -> Web {
    let job = |wave: &str, clusters: &str, suspend: bool, status: &str| {
        format!(
            r#"{{"metadata":{{"name":"fleet-{wave}","annotations":{{"kup.dev/request":"kup run app.kup","kup.dev/clusters":"{clusters}"}}}},"spec":{{"suspend":{suspend}}},"status":{status}}}"#
        )
    };
    let done = r#"{"completedIndexes":"0","conditions":[{"type":"Complete","status":"True","lastTransitionTime":"2026-01-01T00:00:00Z"}]}"#;
    Web::answering(move |came| {
        let mut open = open.lock().unwrap();
        let (method, path) = came.what.split_once(' ').unwrap();
        *open |= method == "PATCH" && came.body.contains(r#""spec":{"suspend":false}"#);
        let status = if *open { r#"{"failed":1}"# } else { "{}" };
        let jobs = [job("canary", "canary-1", false, done), job("stage", "stage-1,stage-2", !*open, status)];
        match path.split('?').next().unwrap() {
            "/version" => (200, r#"{"major":"1","minor":"33","gitVersion":"v1.33.4","gitCommit":"","gitTreeState":"","buildDate":"","goVersion":"","compiler":"","platform":""}"#.to_string()),
            "/apis/batch/v1/namespaces/kup/jobs" => (200, format!(r#"{{"kind":"JobList","apiVersion":"batch/v1","metadata":{{}},"items":[{}]}}"#, jobs.join(","))),
            "/apis/batch/v1/namespaces/kup/jobs/fleet-stage" => (200, jobs[1].clone()),
            "/api/v1/namespaces/kup/pods" => (200, r#"{"kind":"PodList","apiVersion":"v1","metadata":{},"items":[{"metadata":{"name":"fleet-stage-0-x","annotations":{"batch.kubernetes.io/job-completion-index":"0"}},"status":{"containerStatuses":[{"name":"kup","image":"kup","imageID":"","ready":false,"restartCount":0,"state":{"terminated":{"exitCode":4,"message":"blocked: cp1 check disk\nnothing was changed\n"}}}]}}]}"#.to_string()),
            _ => (404, r#"{"kind":"Status","apiVersion":"v1","metadata":{},"status":"Failure","message":"none","reason":"NotFound","code":404}"#.to_string()),
        }
    })
}

#[test]
fn a_person_opens_the_next_job() {
    let open = Arc::new(Mutex::new(false));
    let api = management_cluster(open.clone());
    let kubeconfig = format!(
        "apiVersion: v1\nkind: Config\ncurrent-context: lab\nclusters: [{{name: lab, cluster: {{server: 'http://{}'}}}}]\n\
         users: [{{name: ann, user: {{}}}}]\ncontexts: [{{name: lab, context: {{cluster: lab, user: ann}}}}]\n",
        api.host()
    );
    let text = format!("jobs.image = \"kup:1\"\n{}", fleet(&[("canary", 1, ""), ("stage", 2, "")]));
    let kup = kup(&text).with("kc", kubeconfig).env("KUBECONFIG", "kc");
    let ran =
        kup.run("fleet status").exits(0).prints("canary  done    1 done").prints("stage   closed  2 waiting");
    ran.prints("next: kup fleet open stage");
    kup.run("fleet manifests").exits(0).prints("  suspend: true\n");
    kup.run("fleet open stage").exits(0).says("opened wave `stage`");
    assert!(*open.lock().unwrap());
    kup.run("fleet open stage").exits(0).says("is already open");
    // The manifests must not close the wave again.
    let ran = kup.run("fleet manifests").exits(0);
    assert_eq!(ran.stdout.matches("suspend: false").count(), 2, "{}", ran.stdout);
    let ran = kup.run("fleet status").exits(0).prints("stage   paused  1 paused, 1 waiting");
    ran.prints(
        "stage/stage-1 paused: blocked: cp1 check disk\nnext: kubectl logs --namespace kup --selector ",
    );
    kup.run("fleet run --yes").exits(2).says("this fleet runs as Jobs");
    fs::write(
        kup.path("fleet.toml"),
        text.replace("[[wave]]\nname = \"canary\"", "[set]\nx = 1\n[[wave]]\nname = \"canary\""),
    )
    .unwrap();
    let ran = kup
        .run("fleet manifests")
        .exits(2)
        .says("the Job `fleet-canary` has a different playbook or different parameters");
    ran.says("set a new name in the first line of `fleet.toml`");
}
