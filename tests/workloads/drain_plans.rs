//! The forecast of drains in a plan.

use crate::support::Kup;

const PLAN: &str = "plan std/kubeadm-minor --set target=v1.34.2 --sim 3+5@v1.33.4";

#[test]
fn a_plan_says_which_drain_a_budget_blocks_and_what_helps() {
    let kup = Kup::new();
    let fix = r#"kubectl patch pdb stubborn-w3 -n default --type=merge -p '{"spec":{"maxUnavailable":1}}'"#;
    let why = "PDB default/stubborn-w3 allows 0 pods to be unavailable";
    kup.run(&format!("{PLAN} --fault F26@w3"))
        .exits(4)
        .says(&format!("{why} [disruption-budget@default/stubborn-w3]\nhint: `{fix}`"));
    // The drain stays blocked if a person accepts the budget.
    let accept = "--accept disruption-budget@default/stubborn-w3 --why test";
    kup.run(&format!("{PLAN} --fault F26@w3 {accept}")).exits(0).prints("! drain of w3: ");
    let plan = kup.run(&format!("{PLAN} --fault F26@w3 --json")).json().remove(0);
    let drains = plan["drains"].as_array().unwrap();
    let nodes: Vec<&str> = drains.iter().map(|drain| drain["node"].as_str().unwrap()).collect();
    assert_eq!(nodes, ["cp1", "cp2", "cp3", "w1", "w2", "w3", "w4", "w5"]);
    let blocked: Vec<_> = drains.iter().filter(|drain| drain["verdict"] == "blocked").collect();
    assert_eq!((blocked.len(), &blocked[0]["causes"][0]["fix"]), (1, &fix.into()));
}

#[test]
fn a_plan_says_that_other_nodes_lack_room() {
    let job = "std/kubeadm-minor --set target=v1.34.2 --sim 1+2@v1.33.4 --fault F31@w1";
    let plan = Kup::new().run(&format!("plan {job}")).exits(4);
    plan.says("the drain of w1 cannot finish").says("every other node is at its pod limit");

    let job = format!("{job} --accept disruption-budget@shop/db,shop/web --why test");
    let plan = Kup::new().run(&format!("plan {job}")).exits(0);
    plan.prints("drain of w1: cannot finish").prints("every other node is at its pod limit");
    Kup::new().run(&format!("run {job} --yes")).exits(3);

    // Here the pods of the budget get the little room, because they leave first.
    let job = "std/kubeadm-minor --set target=v1.34.2 --sim 3+5@v1.33.4 --fault F31@w3";
    let ran = Kup::new().run(&format!("run {job} --yes")).exits(0);
    assert!(!ran.all().contains("cannot finish"), "{}", ran.stderr);
}

#[test]
fn a_plan_says_which_outage_a_proposed_change_causes() {
    let shape = "version = \"v1.33.4\"\ncontrol_plane = 1\n[[pool]]\nname = \"w\"\ncount = 1\n\
        [[workload]]\nname = \"web\"\nreplicas = 4\n[[workload]]\nname = \"pay\"\nreplicas = 2\n\
        [[budget]]\nname = \"web\"\nmax_unavailable = 1\n[[budget]]\nname = \"pay\"\nmin_available = 2\n";
    let kup = Kup::new().with("p.toml", shape);
    let plan = kup.run("plan std/kubeadm-minor --set target=v1.34.2 --sim p.toml");
    plan.says("After that change, default/web runs 0 of 4 replicas until the node is back\n")
        .says("After that change, default/pay runs 0 of 2 replicas until the node is back\n");
}

#[test]
fn pods_do_not_start_again_on_a_node_that_a_person_has_cordoned() {
    let shape = "version = \"v1.34.2\"\ncontrol_plane = 1\n[[pool]]\nname = \"w\"\ncount = 1\nversion = \"v1.33.4\"\n";
    let kup = Kup::new().with("c.toml", shape);
    let job = "std/workers-only --sim c.toml --fault F63@w1";
    kup.run(&format!("plan {job}")).exits(4).says("[predicted-pause@shop/api]\nhint: `kubectl uncordon w1`");

    let job = format!("{job} --accept predicted-pause@shop/api,shop/db,shop/web,shop/worker --why test");
    kup.run(&format!("plan {job}"))
        .exits(0)
        .prints("w1 was cordoned before the run and stays cordoned, so some pods will stay Pending: ")
        .prints(" fix: `kubectl uncordon w1`\n");
    // The workloads have no other node, so the last step waits for them in vain.
    let ran = kup.run(&format!("run {job} --yes")).exits(3);
    ran.prints("w1 stays unschedulable until you run `kubectl uncordon w1`");
}

#[test]
fn a_long_job_on_a_gpu_has_time_to_end() {
    let shape = "version = \"v1.34.2\"\nupgraded_from = \"v1.33.4\"\ncontrol_plane = 1\n\
        [[pool]]\nname = \"gpu\"\ncount = 2\ngpu = 1\n\
        [[workload]]\nname = \"training\"\ngpu = 1\ngrace_period = \"2h\"\n";
    let kup = Kup::new().with("c.toml", shape);
    for job in ["rollback-worker --set to=v1.33.4", "node-reboot --set always=true"] {
        let plan = kup.run(&format!("plan std/{job} --steps --sim c.toml")).exits(0);
        let plan = plan.prints(": pods may take 2h to terminate\n");
        assert!(!plan.stdout.contains("pause"), "{}", plan.stdout);
    }
}

#[test]
fn a_plan_says_when_the_run_pauses_because_a_drain_takes_too_long() {
    let shape = "version = \"v1.34.2\"\ncontrol_plane = 1\n[[pool]]\nname = \"w\"\ncount = 3\nversion = \"v1.33.4\"\n\
        [[workload]]\nname = \"db\"\ngrace_period = \"20m\"\n";
    let kup = Kup::new().with("c.toml", shape);
    let plan = kup.run("plan std/workers-only --set target=v1.34.2 --sim c.toml").exits(0);
    plan.prints("default/db: the run may pause, because its pods may take 20m to terminate, and the drain times out after 15m").prints("fix: add `--set drain_timeout=40m`");
}

#[test]
fn a_change_request_has_the_drains_and_all_possible_changes() {
    let plan = Kup::new().run("plan std/os-patch --sim 3+5@v1.33.4 --markdown").exits(0);
    plan.prints("\n0 to ").prints("\n| shop/db | 2 of 3 | ");
}

#[test]
fn a_plan_without_drains_has_no_forecast() {
    let plan = Kup::new().run("plan std/etcd-backup --sim 1+1@v1.33.4").exits(0);
    assert!(!plan.stdout.contains("min ready pods"), "{}", plan.stdout);
}

#[test]
fn a_plan_proposes_the_workers_to_begin_with_if_a_large_pod_then_finds_room() {
    let shape = "version = \"v1.33.4\"\ncontrol_plane = 1\n[[pool]]\nname = \"w\"\ncount = 3\n\
        [[workload]]\nname = \"large\"\ncpu = \"3500m\"\n\
        [[workload]]\nname = \"small\"\ncpu = \"1\"\nreplicas = 4\n";
    let kup = Kup::new().with("c.toml", shape);
    let line = "plan std/kubeadm-minor --steps --set target=v1.34.2 --sim c.toml";
    let lacks = "some pods stay Pending until the node is back";
    let planned = kup.run(line).exits(0).prints(lacks);
    let (before, better) =
        planned.stdout.split_once("` gives a better node order: ").expect("a better order");
    let (_, option) = before.rsplit_once('`').expect("an option");
    assert!(better.starts_with("0 periods with degraded workloads instead of 1"), "{better}");
    let other = kup.run(&format!("{line} {option}")).exits(0);
    assert!(!other.stdout.contains("until the node is back"), "{}", other.stdout);
    assert!(!other.stdout.contains("better node order"), "{}", other.stdout);
}

#[test]
fn a_run_waits_at_its_end_for_pods_that_start_slowly() {
    let shape = "version = \"v1.33.4\"\ncontrol_plane = 1\n[[pool]]\nname = \"w\"\ncount = 2\n\
        [[workload]]\nname = \"es\"\nkind = \"StatefulSet\"\nstartup = \"20m\"\n";
    let kup = Kup::new().with("s.toml", shape);
    kup.run("run std/kubeadm-minor --set target=v1.34.2 --sim s.toml --yes").exits(0);
}

#[test]
fn a_plan_considers_how_long_pods_need_until_they_are_ready() {
    let with = |workload: &str| {
        let nodes = "version = \"v1.33.4\"\ncontrol_plane = 1\n[[pool]]\nname = \"w\"\ncount = 3\n";
        let kup = Kup::new().with("c.toml", format!("{nodes}[[workload]]\nreplicas = 3\n{workload}"));
        kup.run("plan std/node-reboot --steps --set always=true --sim c.toml")
    };
    with("name = \"kafka\"\nstartup = \"20m\"\n[[budget]]\nname = \"kafka\"\nmax_unavailable = 1\n")
        .exits(4)
        .prints("PDB default/kafka needs 2 of its 3 pods")
        .says("default/kafka: the run will pause at w3")
        .says("[predicted-pause@default/kafka]")
        .says("next: kup plan std/node-reboot ");
    with("name = \"api\"\nstartup = \"5m\"\n").exits(0).prints("it waits for new pods of default/api");
}

#[test]
fn a_batch_counts_inside_each_pool_and_never_takes_a_whole_one() {
    let pool = |name: &str, count: u32, gpu: u32| {
        format!("[[pool]]\nname = \"{name}\"\ncount = {count}\ngpu = {gpu}\nversion = \"v1.33.4\"\n")
    };
    let shape = [
        "version = \"v1.34.2\"\ncontrol_plane = 1\n".into(),
        pool("a", 4, 0),
        pool("b", 2, 0),
        pool("gpu", 2, 1),
    ];
    let kup = Kup::new().with("c.toml", shape.concat());
    let job = "std/workers-only --sim c.toml --set canary=0 --set";
    kup.run(&format!("plan {job} batch=3")).exits(0).prints("order: after the others, one at a time\n");
    let events = kup.run(&format!("run {job} batch=50% --yes --json")).exits(0).json();
    let mut open = Vec::new();
    let mut states = Vec::new();
    for event in &events {
        let node =
            event["scope"].as_str().and_then(|scope| scope.strip_prefix("workers/")).unwrap_or_default();
        if node.ends_with(|c: char| c.is_ascii_digit()) && !node.contains('/') {
            open.retain(|other| *other != node);
            open.extend((event["type"] == "scope_opened").then_some(node));
            states.push(open.join(" "));
        }
        if event["type"] == "step_done" && event["action"] == "uncordon" {
            open.retain(|other| event["node"] != *other);
        }
    }
    // a4 has no workload in common with a1.
    assert_eq!(states[2], "a1 a4 b1", "b1 passes the full pool, but the nodes with GPUs come last");
    let most = |pool: &str| states.iter().map(|state| state.matches(pool).count()).max().unwrap();
    assert_eq!(["a", "b", "gpu"].map(most), [2, 1, 1]);
}

#[test]
fn the_proposed_budget_keeps_the_majority_of_a_queue_whose_nodes_go_together() {
    let shape = |most: u32| {
        format!(
            "version = \"v1.36.8\"\ncontrol_plane = 1\npool = [{{ name = \"w\", count = 3 }}]\n\
             workload = [{{ name = \"queue\", kind = \"StatefulSet\", replicas = 3, one_per_node = true, startup = \"90s\" }}]\n\
             budget = [{{ name = \"queue\", max_unavailable = {most} }}]\n"
        )
    };
    let job = "std/kubeadm-minor --set target=v1.37.3 --set batch=2 --sim c.toml";
    let plan = Kup::new().with("c.toml", shape(0)).run(&format!("plan {job}")).exits(4);
    let plan = plan.says(r#"{"maxUnavailable":1}"#).says("default/queue runs 2 of 3 replicas");
    assert!(!plan.stdout.contains("drain_timeout"), "{}", plan.stdout);
    Kup::new().with("c.toml", shape(1)).run(&format!("run {job} --yes")).exits(0);
}
