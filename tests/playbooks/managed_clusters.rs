//! The playbooks for managed clusters, on several shapes and with faults: the order of the node groups, the
//! reasons for a pause, a second run, and what the plan says about a rollback.

use serde_json::Value;

use crate::cli::run_id;
use crate::support::{Kup, Ran};

/// The providers, each with the parameters of its playbook and the verb that upgrades a node group.
const PROVIDERS: [(&str, &str, &str); 3] = [
    ("eks", "--set cluster=sim --set target=v1.34", "eks upgrade node group"),
    (
        "gke",
        "--set cluster=sim --set location=europe-west3 --set target=v1.34.2-gke.1036000",
        "gke upgrade node pool",
    ),
    ("aks", "--set group=rg --set cluster=sim --set target=v1.34.2", "aks upgrade node pool"),
];

fn shape(provider: &str, pools: &[(&str, u32, u32)]) -> String {
    let pool = |(name, count, gpu): &(&str, u32, u32)| {
        format!("[[pool]]\nname = \"{name}\"\ncount = {count}\ngpu = {gpu}\nversion = \"v1.32.4\"\n")
    };
    let head = format!("version = \"v1.33.4\"\ncontrol_plane = 0\nmanaged = \"{provider}\"\n");
    head + &pools.iter().map(pool).collect::<String>()
}

fn done(ran: &Ran, verb: &str) -> Vec<String> {
    let events = ran.json();
    let of = events.iter().filter(|e| e["type"] == "step_done" && e["action"] == verb);
    of.map(|e| e["step"].as_str().unwrap_or_default().to_string()).collect()
}

#[test]
fn node_groups_are_upgraded_after_the_control_plane_and_gpus_come_last() {
    let shapes: [&[(&str, u32, u32)]; 3] =
        [&[("web", 2, 0)], &[("ai", 1, 4), ("web", 2, 0)], &[("ai", 1, 4), ("db", 1, 0), ("web", 3, 0)]];
    for (provider, given, verb) in PROVIDERS {
        for pools in shapes {
            let kup = Kup::new().with("shape.toml", shape(provider, pools));
            let line = format!("run std/{provider} --sim shape.toml --yes --json {given}");
            let ran = kup.run(&line).exits(0);
            let groups = done(&ran, verb);
            assert_eq!(groups.len(), pools.len(), "{provider}: {groups:?}");
            if pools.len() > 1 {
                assert!(groups.last().is_some_and(|last| last.contains("ai")), "{provider}: {groups:?}");
            }
            let events = ran.json();
            let at = |wanted: &dyn Fn(&Value) -> bool| events.iter().position(wanted).expect("it happens");
            let plane = at(&|e| {
                e["type"] == "step_done" && e["action"] == format!("{provider} upgrade control plane")
            });
            let first = at(&|e| e["type"] == "attempt_started" && e["action"] == verb);
            assert!(plane < first, "{provider}: a group started before the control plane was upgraded");
        }
    }
}

/// Returns an environment with the playbook for EKS, but without its check of disruption budgets. The check
/// would report the problem before the run.
fn blind() -> Kup {
    let text = std::fs::read_to_string(crate::support::repository().join("playbooks/eks.kup")).unwrap();
    Kup::new().with("up.kup", text.replace("drained_by=provider", "drained_by=nobody"))
}

#[test]
fn a_blocked_eviction_pauses_the_upgrade_of_a_node_group_unless_force_is_allowed() {
    let line =
        "run up.kup --sim 0+2@v1.33.4-eks --fault F26@w2 --yes --json --set cluster=sim --set target=v1.34";
    blind().run(line).exits(4);
    let ran =
        blind().run(&format!("{line} --accept disruption-budget@default/stubborn-w2 --why test")).exits(3);
    let failed = ran.json().into_iter().find(|e| e["type"] == "step_failed").expect("a step fails");
    assert_eq!(failed["action"], "eks upgrade node group");
    let text = failed["failure"].to_string();
    assert!(text.contains("PodEvictionFailure") && text.contains("force=allow"), "{text}");
    assert!(text.contains("PDB default/stubborn-w2 blocks the eviction of pod"), "{text}");
    blind().run(&format!("{line} --set force=allow")).exits(0);
}

#[test]
fn a_failed_node_group_can_be_excluded_but_not_one_of_its_nodes() {
    let kup = Kup::new();
    let line = "run std/eks --sim 0+3@v1.33.4-eks --fault F48@w2 --yes --set cluster=sim --set target=v1.34";
    let ran = kup.run(line).exits(3).prints("a new run with `leave=[GROUP]` excludes the group");
    let ran = ran.says(&format!("next: kup resume {}\n", run_id(&kup)));
    assert!(!ran.stderr.contains("--without"), "{}", ran.stderr);
}

#[test]
fn a_proposed_command_has_no_placeholder_for_a_node_group() {
    let line = "plan std/eks --sim 0+2@v1.33.4-eks --fault F33@w1 --set cluster=sim --set target=v1.34";
    let ran = Kup::new().run(line).exits(4).says("`leave=[GROUP]` excludes a node group");
    let proposed: Vec<&str> = ran.stderr.lines().filter(|line| line.contains(": kup ")).collect();
    assert!(proposed.iter().any(|line| line.contains("--accept check-eks")), "{proposed:?}");
    assert!(!proposed.iter().any(|line| line.contains("GROUP")), "{proposed:?}");
}

#[test]
fn the_plan_reports_that_a_rollback_is_not_possible() {
    for (provider, given, _) in PROVIDERS {
        let line = format!("plan std/{provider} --sim 0+2@v1.33.4-{provider} {given}");
        let ran = Kup::new().run(&line).exits(0);
        ran.prints("later: rollback is not possible: ");
    }
}

#[test]
fn a_control_plane_goes_back_before_its_node_groups_are_upgraded() {
    for (provider, given, verb) in &PROVIDERS[..2] {
        let kup = Kup::new();
        let line =
            format!("run std/{provider} --sim 0+2@v1.33.4-{provider} --yes --set rollback_window=1h {given}");
        kup.run(&line).exits(3).says("kup rollback");
        let back = kup.run("rollback --yes --json").exits(0).json();
        let undone = back.iter().filter(|event| event["type"] == "undo_done").count();
        assert_eq!(undone, if *provider == "eks" { 4 } else { 1 }, "{provider}: {back:#?}");
        assert!(!back.iter().any(|event| event["action"] == *verb), "{provider}");
        kup.run(&line.replace("=1h", "=8d")).exits(4).says("limits the rollback window to 7 days");
    }
}

#[test]
fn a_playbook_without_a_test_on_a_real_cluster_is_experimental() {
    let (provider, given, _) = PROVIDERS[0];
    let plan = format!("plan std/{provider} --sim 0+1@v1.33.4-{provider} {given}");
    let plan = Kup::new().run(&plan).exits(0).stdout;
    assert!(plan.lines().nth(2).is_some_and(|line| line.starts_with("status: experimental. ")), "{plan}");
    let list = Kup::new().run("doc playbooks").exits(0).stdout;
    let of = |name: &str| list.lines().find(|line| line.starts_with(name)).unwrap_or_default().to_string();
    assert!(of("std/eks ").ends_with("experimental") && !of("std/kubeadm-minor ").contains("experimental"));
}

#[test]
fn a_missing_command_of_a_provider_is_reported_before_any_change() {
    // The simulation only has the command of the cluster's own provider.
    let line =
        "run std/aks --sim 0+2@v1.33.4-eks --yes --set group=rg --set cluster=sim --set target=v1.34.2";
    Kup::new().run(line).exits(4).says("`az` is not installed on this machine");
}

/// Returns a shape with the groups `a` and `b`, and these workloads.
fn with_workloads(provider: &str, workloads: &str) -> Kup {
    Kup::new().with("shape.toml", shape(provider, &[("a", 1, 0), ("b", 1, 0)]) + workloads)
}

const DATABASE: &str =
    "[[workload]]\nname = \"db\"\nkind = \"StatefulSet\"\nreplicas = 2\none_per_node = true\n";

#[test]
fn a_node_that_starts_no_pod_stops_the_run_before_the_next_group() {
    for (provider, given, verb) in PROVIDERS {
        let line = format!("run std/{provider} --sim shape.toml --fault F70@a1 --yes --json {given}");
        let ran = with_workloads(provider, DATABASE).run(&line).exits(3);
        assert_eq!(done(&ran, verb).len(), 1, "{provider}");
        let failed = ran.json().into_iter().find(|e| e["type"] == "step_failed").expect("a step fails");
        assert_eq!(failed["action"], "try new node", "{provider}");
    }
}

#[test]
fn a_workload_that_does_not_recover_stops_the_run_before_the_next_group_and_at_the_end() {
    for (provider, given, verb) in PROVIDERS {
        for (node, groups) in [("a1", 1), ("b1", 2)] {
            let options = format!("--fault F70@{node} --set turn_off=node_test --yes --json {given}");
            let ran = with_workloads(provider, DATABASE)
                .run(&format!("run std/{provider} --sim shape.toml {options}"));
            let ran = ran.exits(3);
            assert_eq!(done(&ran, verb).len(), groups, "{provider}");
            let failed = ran.json().into_iter().find(|e| e["type"] == "step_failed").expect("a step fails");
            assert_eq!(failed["action"], "wait workloads", "{provider}");
            assert!(failed["failure"].to_string().contains("default/db"), "{failed}");
        }
    }
}

#[test]
fn the_plan_names_what_a_provider_stops_and_the_run_measures_it() {
    let front = "[[workload]]\nname = \"front\"\nreplicas = 2\npools = [\"a\"]\n";
    for (provider, given, _) in PROVIDERS {
        let kup = with_workloads(provider, front);
        let options = format!("std/{provider} --sim shape.toml {given}");
        kup.run(&format!("plan {options}")).exits(0).prints("default/front").prints("only PDBs");
        kup.run(&format!("run {options} --yes"))
            .exits(0)
            .says("Upgraded")
            .says("default/front")
            .says("dropped to 0 of 2 ready");
    }
}

#[test]
fn a_provider_deletes_an_emptydir_only_with_permission() {
    let cache = "[[workload]]\nname = \"cache\"\nreplicas = 2\nemptydir = true\n";
    for (provider, given, _) in PROVIDERS {
        let kup = with_workloads(provider, cache);
        let line = format!("run std/{provider} --sim shape.toml --yes {given}");
        kup.run(&line).exits(4).says("default/cache").says("--set emptydir=delete");
        kup.run(&format!("{line} --set emptydir=delete")).exits(0);
    }
}

#[test]
fn the_plan_and_the_end_name_the_nodes_that_stay_old() {
    let own = "[[pool]]\nname = \"own\"\ncount = 2\ngroup = \"\"\n";
    for (provider, given, _) in PROVIDERS {
        let kup = with_workloads(provider, own);
        let options = format!("std/{provider} --sim shape.toml {given}");
        kup.run(&format!("plan {options}")).exits(0).prints("self-managed nodes");
        let ran = kup.run(&format!("run {options} --yes")).exits(0);
        ran.says("Upgraded 2 of 4 nodes").says("the old version remains on 2 nodes: own1");
    }
}

#[test]
fn the_copy_of_a_managed_cluster_has_any_name_and_any_version_of_gke() {
    for (provider, given, _) in PROVIDERS {
        let given = given.replace("cluster=sim", "cluster=prod").replace("gke.1036000", "gke.200");
        let pools = shape(provider, &[("a", 1, 0)]) + "group = \"Web_1\"\n";
        let kup = Kup::new().with("shape.toml", format!("copied = true\n{pools}"));
        let plan = kup.run(&format!("plan std/{provider} --sim shape.toml {given}")).exits(0).stdout;
        assert!(!plan.contains("rehearsal stopped"), "{plan}");
        kup.run(&format!("run std/{provider} --sim shape.toml --yes {given}")).exits(0);
    }
}

#[test]
fn the_checks_before_and_after_an_upgrade_work_on_each_kind_of_cluster() {
    for (cluster, target) in [
        ("0+2@v1.33.4-eks", "v1.34.2"),
        ("0+2@v1.33.4-gke", "v1.34.2-gke.1036000"),
        ("0+2@v1.33.4-aks", "v1.34.2"),
        ("1+2@v1.33.13+k3s1", "v1.34.2+k3s1"),
        ("1+2@v1.33.13+rke2r1", "v1.34.2+rke2r1"),
    ] {
        Kup::new().run(&format!("run std/preflight --sim {cluster} --set target={target} --yes")).exits(0);
        Kup::new().run(&format!("run std/validate --sim {cluster} --yes")).exits(0);
    }
}

#[test]
fn k3s_gets_no_minor_version_without_a_drain() {
    let line = "run std/k3s --sim 1+0@v1.33.13+k3s1 --yes --set target=v1.34.2+k3s1 --set in_place=true";
    Kup::new().run(line).exits(4).says("must be drained before its minor version changes");
}

#[test]
fn a_saved_eks_playbook_upgrades_only_the_basic_addons() {
    let text = std::fs::read_to_string(crate::support::repository().join("playbooks/eks.kup")).unwrap();
    let kup = Kup::new().with("saved.kup", text.replace(" addons=all", ""));
    for (playbook, upgrades_all) in [("std/eks", true), ("saved.kup", false)] {
        let line =
            format!("plan {playbook} --sim 0+1@v1.33.4-eks --set cluster=sim --set target=v1.34 --json");
        let plan = kup.run(&line).exits(0).stdout;
        assert_eq!(plan.contains("eks-upgrade-other-addons"), upgrades_all, "{playbook}");
    }
}

#[test]
fn a_single_k3s_node_keeps_its_drain_for_an_extension() {
    let kup = Kup::new().with("slow.kup", "at drain { timeout 1h }\n");
    let line = "plan std/k3s --sim 1+0@v1.34.1+k3s1 --set target=v1.34.2+k3s1 --with slow.kup";
    kup.run(line).exits(0).prints("in_place=false");
    kup.run(&format!("{line} --set in_place=true")).exits(4).says("K0901");
}
