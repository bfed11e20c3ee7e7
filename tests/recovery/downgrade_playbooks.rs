//! The playbooks for going back, on clusters that an upgrade has broken or left half done.

use crate::cli::{changes, nodes_of, position, run_dir, run_id};
use crate::simulator::simulation::killed_after;
use crate::support::{Kup, Ran, side_by_side, tier};

const UPGRADE: &str = "run std/kubeadm-minor --set target=v1.34.2 --yes";
const WORKERS: &str = "run std/rollback-worker --set to=v1.33.4 --yes";

/// A playbook that fails unless the workers have all that a kubelet of v1.33 needs.
const HAS_OLD_FILES: &str = r#"playbook "Look"
stage look {
  each node in workers {
    read command "kubelet --version | grep v1.33.4" { retry 0 }
    read command "cat /var/lib/kubelet/config.yaml | grep v1.33" { retry 0 }
    read command "cat /etc/apt/sources.list.d/kubernetes.list | grep v1.33" { retry 0 }
  }
}
"#;

/// Upgrades a cluster until a fault pauses the run, and ends the run. Returns the option for its cluster.
fn broken(shape: &str, fault: &str) -> (Kup, String) {
    let kup = Kup::new().with("look.kup", HAS_OLD_FILES);
    kup.run(&format!("{UPGRADE} --sim {shape}@v1.33.4 --fault {fault}")).exits(3);
    kup.run("abort --why back --yes");
    let sim = format!("--sim run:{}", run_id(&kup));
    (kup, sim)
}

/// Takes the whole cluster back. Returns the command that makes the changes, or the one that refuses.
fn cluster_back(kup: &Kup, options: &str) -> Ran {
    let asked = kup.run(&format!("run std/rollback-control-plane --set to=v1.33.4 --yes {options}"));
    if asked.code != 3 {
        return asked;
    }
    assert!(!asked.stderr.contains(" manifests in "), "{}", asked.stderr);
    let run = asked.stderr.lines().find_map(|line| line.strip_prefix("journal: ")).unwrap();
    kup.run(&format!("approve {} --json", run.rsplit('/').next().unwrap()))
}

/// Checks that a cluster is healthy and has the old version, with no node out of service.
fn is_as_before(kup: &Kup, sim: &str) -> Result<(), String> {
    for line in ["run look.kup --yes", "run std/validate --set target=v1.33.4 --yes"] {
        let ran = kup.run(&format!("{line} {sim}"));
        if ran.code != 0 {
            return Err(format!("`kup {line}`: {}", ran.stderr));
        }
    }
    let copy = kup.run(&format!("run std/preflight --set target=v1.34.2 --yes {sim}"));
    if copy.code != 0 || copy.stdout.contains("cordoned") {
        return Err(format!("{}{}", copy.stdout, copy.stderr));
    }
    Ok(())
}

#[test]
fn a_worker_whose_new_kubelet_does_not_start_goes_back_first() {
    let (kup, sim) = broken("1+2", "F23@w2");
    let ran = kup.run(&format!("{WORKERS} {sim} --json")).exits(0);
    assert_eq!(nodes_of(&changes(&ran), "restart kubelet"), ["w2", "w1"]);
    kup.run(&format!("run look.kup --yes {sim}")).exits(0);
    assert_eq!(changes(&kup.run(&format!("{WORKERS} {sim} --json")).exits(0)), [""; 0]);
}

#[test]
fn a_broken_worker_that_is_not_selected_still_blocks_the_run() {
    let (kup, sim) = broken("1+2", "F23@w2");
    kup.run(&format!("{WORKERS} {sim} --set which=w1")).exits(4).says("node-not-ready@w2");
}

#[test]
fn a_worker_whose_kubelet_has_stopped_under_its_pods_goes_back() {
    let stop = "playbook \"Stop\"\nstage stop {\n  run command \"systemctl stop kubelet\" on=first(workers) {\n    \
        allow drain-first \"a failure\"\n    allow undo-or-say-so \"a failure\"\n  }\n}\n";
    let kup = Kup::new().with("stop.kup", stop).with("look.kup", HAS_OLD_FILES);
    kup.run(&format!("{UPGRADE} --sim 1+2@v1.33.4")).exits(0);
    let sim = format!("--sim run:{}", run_id(&kup));
    kup.run(&format!("run stop.kup --yes {sim}")).exits(0);

    kup.run(&format!("{WORKERS} {sim}"))
        .exits(0)
        .prints("node w1 is NotReady")
        .prints("the kubelet on w1 is down, so");
    kup.run(&format!("run look.kup --yes {sim}")).exits(0);
}

#[test]
fn an_older_worker_stays_as_it_is() {
    let shape = "version = \"v1.34.2\"\nupgraded_from = \"v1.33.4\"\ncontrol_plane = 1\n\
        pool = [{ name = \"w\", count = 1 }, { name = \"old\", count = 1, version = \"v1.32.4\" }]\n";
    let kup = Kup::new().with("shape.toml", shape);
    let all = changes(&kup.run(&format!("{WORKERS} --sim shape.toml --json")).exits(0));
    assert!(all.iter().all(|change| change.ends_with(" on w1")), "{all:?}");
    assert_eq!(nodes_of(&all, "install"), ["w1"]);
}

#[test]
fn a_broken_control_plane_node_gets_its_old_kubelet_before_the_snapshot() {
    let (kup, sim) = (Kup::new().with("look.kup", HAS_OLD_FILES), "--sim 3+1@v1.33.4 --fault F23@cp2");
    kup.run(&format!("{UPGRADE} {sim}")).exits(3);
    // kup is killed before it can restore the old kubelet itself.
    let journal = std::fs::read_to_string(run_dir(&kup).join("journal.jsonl")).unwrap();
    killed_after(&run_dir(&kup), journal.lines().position(|line| line.contains("\"step_failed\"")).unwrap());
    let sim = format!("--sim run:{}", run_id(&kup));
    kup.run("abort --why back --yes");

    let all = changes(&cluster_back(&kup, &sim).exits(0));
    assert!(position(&all, "restart kubelet on cp2") < position(&all, "etcd snapshot on cp1"), "{all:?}");
    assert_eq!(is_as_before(&kup, &sim), Ok(()));
}

#[test]
fn a_cluster_goes_back_from_any_step_of_an_upgrade() {
    let wrong = side_by_side(&tier::seeds(6), |seed| {
        let kup = Kup::new().with("look.kup", HAS_OLD_FILES);
        kup.run(&format!("{UPGRADE} --sim {}@v1.33.4", ["3+2", "1+2"][*seed as usize % 2])).exits(0);
        let sim = format!("--sim run:{}", run_id(&kup));

        // The seeds spread over the starts and the ends of all changes.
        let journal = std::fs::read_to_string(run_dir(&kup).join("journal.jsonl")).unwrap();
        let is_change =
            |(_, line): &(usize, &str)| line.contains("\"changed\":true") || line.contains("\"work_began\"");
        let ends: Vec<usize> = journal.lines().enumerate().filter(is_change).map(|(at, _)| at).collect();
        let end = ends[ends.len() - 1 - (*seed as usize / 2 * 7 + 4) % ends.len()];
        killed_after(&run_dir(&kup), end);
        kup.run("abort --why back --yes");

        let ran = cluster_back(&kup, &sim);
        let result = if ran.code == 0 { is_as_before(&kup, &sim) } else { Err(ran.stderr) };
        Vec::from_iter(result.err().map(|why| format!("seed {seed}, after record {end}: {why}")))
    });
    assert!(wrong.is_empty(), "{}", wrong.join("\n"));
}

#[test]
fn kube_proxy_goes_back_before_the_api_servers_although_a_worker_is_dead() {
    let kup = Kup::new().with("c.toml", crate::support::stateless(1, 3));
    kup.run(&format!("{UPGRADE} --sim c.toml --fault F68@w3")).exits(3);
    let sim = format!("--sim run:{}", run_id(&kup));
    kup.run("resume --without w3 --yes").exits(0);

    let refused = cluster_back(&kup, &format!("{sim} --without w3 --without w2")).exits(4);
    let refused = refused.says("w2 is excluded, but its kubelet v1.34.2 would be newer than the API servers");
    assert!(!refused.stderr.contains("--accept check-rollback"), "{}", refused.stderr);
    refused.says("`kup run std/rollback-worker --set to=v1.33.4 --set which=w2 --without w3 --sim run:");
    let all = changes(&cluster_back(&kup, &format!("{sim} --without w3")).exits(0));
    assert!(position(&all, "replace kube-proxy pods") < position(&all, "restore static pods on cp1"));
}

#[test]
fn the_commands_for_going_back_include_a_broken_worker_that_was_excluded_but_not_a_dead_one() {
    for (fault, is_excluded) in [("F23", false), ("F68", true)] {
        let kup = Kup::new().with("c.toml", crate::support::stateless(1, 3));
        kup.run(&format!("{UPGRADE} --sim c.toml --fault {fault}@w3")).exits(3);
        kup.run("resume --without w3 --yes").exits(0);

        let refused = kup.run("rollback").says("`kup run std/rollback-worker --set to=v1.33.4");
        assert_eq!(refused.stderr.contains("--without w3"), is_excluded, "{}", refused.stderr);
    }
}

#[test]
fn the_commands_for_going_back_have_the_extensions_that_fit() {
    let apply = "at kubeadm upgrade apply { timeout 1h }\n";
    let kup = Kup::new().with("apply.kup", apply);
    let options = "--set target=v1.34.2 --sim 1+2@v1.33.4 --with std/load-balancer --with apply.kup \
        --set lb_leave=leave --set lb_join=join";
    let plan = kup.run(&format!("plan std/kubeadm-minor {options}")).exits(0);
    let plan = plan.prints("without apply.kup, whose attachments");
    kup.run(&format!("run std/kubeadm-minor {options} --yes")).exits(0);

    let line =
        plan.stdout.lines().find_map(|line| Some(&line[line.find("run std/rollback-worker")?..])).unwrap();
    let line = line.split('`').next().unwrap().replace("RUN", &run_id(&kup));
    kup.run("rollback --yes").exits(4).says(&line);
    kup.enter(&format!("{line} --yes")).exits(0).prints("leave w1").prints("join w1");
}
