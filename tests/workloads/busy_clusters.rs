//! Large, full and changing clusters finish without a person, and the plan names what will get in the way.

use serde_json::json;

use super::*;

const UPGRADE: &str = "upgrade v1.34.2 --sim c.toml --yes";
const PLAN: &str = "plan v1.34.2 --sim c.toml";

fn cluster(workers: usize, objects: &str, rest: &str) -> Kup {
    let text = format!(
        "version = 'v1.33.4'\ncontrol_plane = 1\nobjects = \'\'\'\n{objects}\n\'\'\'\npool = [{{ name = 'w', count = {workers}, cpu = '8' }}]\n{rest}"
    );
    Kup::new().with("c.toml", text)
}

fn strict(replicas: usize, startup: &str) -> String {
    format!(
        "workload = [{{ name = 'orders', namespace = 'shop', replicas = {replicas}, startup = '{startup}' }}]\n\
         budget = [{{ name = 'orders', namespace = 'shop', max_unavailable = 1 }}]\n"
    )
}

#[tokio::test(start_paused = true)]
async fn drains_queue_for_a_pdb_and_do_not_time_out_while_it_moves() {
    let cluster = shape(6, &[r#"name = "orders", replicas = 18, startup = "2m""#]);
    let budget = "budget = [{ name = 'orders', namespace = 'shop', max_unavailable = 1 }]";
    let trial =
        Trial::prepared(&(cluster + budget), &[("batch", "4"), ("drain_timeout", "3m")], |_| ()).await;
    let waiting = trial.follow(|world| {
        let nodes = pods(world, "orders")
            .into_iter()
            .filter_map(|pod| Some(pod["spec"]["nodeName"].as_str()?.to_string()));
        nodes.filter(|node| is_cordoned(world, node)).collect::<std::collections::BTreeSet<_>>().len()
    });
    let lowest = trial.lowest("orders");

    trial.expect(trial.begin().await, Outcome::Done);
    assert_eq!((lock(&waiting).iter().max(), lowest()), (Some(&1), 17));
    assert!(!trial.journal().contains("timed out"));
}

#[tokio::test(start_paused = true)]
async fn a_pdb_that_never_moves_times_out_although_its_pods_are_replaced() {
    let cluster = shape(2, &[r#"name = "orders", replicas = 6"#]);
    let budget = "budget = [{ name = 'orders', namespace = 'shop', max_unavailable = 1 }]";
    let trial = Trial::prepared(&(cluster + budget), &[("drain_timeout", "3m")], |_| ()).await;
    trial.world(|world| {
        patch(world, "poddisruptionbudgets", "shop/orders", json!({ "spec": { "maxUnavailable": 0 } }))
    });
    tokio::time::sleep(Duration::from_secs(10)).await;
    let mut due = Duration::ZERO;
    trial.follow(move |world| {
        let other = pods(world, "orders").into_iter().find(|pod| pod["spec"]["nodeName"] == "w2");
        if let Some(pod) = other.filter(|_| is_cordoned(world, "w1") && world.now() >= due) {
            due = world.now() + Duration::from_secs(60);
            world.store.remove("pods", "shop", pod["metadata"]["name"].as_str().unwrap());
        }
    });

    assert_ne!(trial.begin().await, Outcome::Done);
    trial.status_has(&["timed out after 3m"]);
}

#[test]
fn a_slow_pod_needs_no_repair() {
    let kup = cluster(2, "", &strict(4, "5m"));
    let ran = kup
        .run(&format!("{UPGRADE} --set drain_timeout=2m --accept predicted-pause@shop/orders --why test"))
        .exits(3);
    assert!(!(ran.stdout + &ran.stderr).contains("needs repair"));
}

#[test]
fn the_plan_names_the_pdb_that_sets_the_pace() {
    const NOTE: &str = "a PDB sets the pace: shop/orders; `maxUnavailable: 25%` would save";
    let said = |rest: &str, options: &str| {
        let ran = cluster(20, "", rest).enter(&format!("{PLAN} --set batch=5 {options}"));
        ran.stdout + &ran.stderr
    };
    assert!(said(&strict(60, "1m"), "").contains(NOTE));
    assert!(!said(&strict(60, "1m"), "").contains("may pause"));
    assert!(
        said(&strict(60, "1m"), "--set 'window=Mon-Sun 00:00-00:30 UTC'")
            .contains(&format!("needs a longer window, and {NOTE}"))
    );
    assert!(!said(&strict(4, "1m"), "").contains("the pace"));
}

#[test]
fn the_plan_names_the_workload_that_loses_one_pod_at_a_time() {
    const NOTE: &str = "a workload without a PDB sets the pace, one pod at a time: shop/cache; a PDB with `maxUnavailable: 25%` would save";
    let said = |kind: &str, replicas: usize, rest: &str| {
        let cache = format!(
            "workload = [{{ name = 'cache', namespace = 'shop', kind = '{kind}', replicas = {replicas}, startup = '1m' }}]\n{rest}"
        );
        cluster(20, "", &cache).enter(&format!("{PLAN} --set batch=5")).all()
    };
    assert!(said("StatefulSet", 40, "").contains(NOTE));

    let budget = "budget = [{ name = 'cache', namespace = 'shop', max_unavailable = '25%' }]";
    for other in [said("StatefulSet", 40, budget), said("StatefulSet", 3, ""), said("Deployment", 40, "")] {
        assert!(!other.contains("the pace"), "{other}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_gpu_node_does_not_wait_for_the_pods_of_later_drains() {
    let cluster = "version = 'v1.33.4'\ncontrol_plane = 1\npool = [{ name = 'g', count = 7, gpu = 1 }]\n\
        workload = [{ name = 'model', namespace = 'shop', replicas = 7, gpu = 1, startup = '7m' }]\n\
        budget = [{ name = 'model', namespace = 'shop', max_unavailable = 2 }]";
    let trial = Trial::prepared(cluster, &[("batch", "2")], |_| ()).await;
    let lowest = trial.lowest("model");
    let missing = trial.follow(|world| 7 - ready(world, "model"));
    let began = tokio::time::Instant::now();

    trial.expect(trial.begin().await, Outcome::Done);

    // The canary and three pairs need four rounds of eight minutes.
    assert!(began.elapsed() < Duration::from_mins(42), "{:?}", began.elapsed());
    assert_eq!((lowest(), lock(&missing).last()), (5, Some(&0)));
}

#[tokio::test(start_paused = true)]
async fn the_nodes_of_a_slow_database_start_early_but_after_first_workers() {
    let database = r#"name = "db", kind = "StatefulSet", replicas = 3, startup = "2m", local_volumes = ["w6", "w7", "w8"]"#;
    let cases: [(Given, &str); 2] =
        [(&[("batch", "2")], "w1 w2 w6"), (&[("batch", "2"), ("first_workers", "w1,w4,w3")], "w1 w3 w4")];
    for (given, expected) in cases {
        let playbook = REBOOT.replace("batch=batch", "batch=batch canary=1");
        let trial = Trial::of(&playbook, &shape(8, &[database]), given, |_| ()).await;
        trial.expect(trial.begin().await, Outcome::Done);

        let mut drained = trial.drained();
        drained.retain(|node| node.starts_with('w'));
        drained[..3].sort();
        assert_eq!(drained[..3].join(" "), expected, "{drained:?}");
    }
}

#[test]
fn a_plan_does_not_propose_the_first_workers_that_it_has() {
    let spec = "version = 'v1.33.4'\ncontrol_plane = 1\n\
        pool = [{ name = 'web', count = 40 }, { name = 'db', count = 6, taints = ['db=1:NoSchedule'] }, \
            { name = 'gpu', count = 10, gpu = 2, taints = ['nvidia.com/gpu=present:NoSchedule'] }]\n\
        workload = [{ name = 'front', replicas = 80, startup = '20s' }, \
            { name = 'llm', replicas = 8, pools = ['gpu'], gpu = 2, startup = '6m' }, \
            { name = 'pg', kind = 'StatefulSet', replicas = 6, pools = ['db'], startup = '2m', \
              local_volumes = ['db1', 'db2', 'db3', 'db4', 'db5', 'db6'] }]\n\
        budget = [{ name = 'pg', max_unavailable = 1 }, { name = 'llm', max_unavailable = 2 }]";
    let kup = Kup::new().with("c.toml", spec);
    let said = kup.run(&format!("{PLAN} --set batch=8 --set first_workers=gpu3,gpu4")).exits(0).all();
    assert!(!said.contains("gpu3,gpu4` gives a better node order"), "{said}");
}

fn with_priority(priority: i32, cpu: &str) -> String {
    format!(
        "version = 'v1.33.4'\ncontrol_plane = 1\nobjects = \'\'\'\n\
         {{ apiVersion: apps/v1, kind: Deployment, metadata: {{ name: api, namespace: shop }}, spec: {{ template: {{ spec: {{ priority: {priority} }} }} }} }}\n\'\'\'\n\
         pool = [{{ name = 'w', count = 3, cpu = '{cpu}' }}]\n\
         workload = [{{ name = 'db', namespace = 'shop', kind = 'StatefulSet', replicas = 3, cpu = '3', one_per_node = true }},\
         {{ name = 'api', namespace = 'shop', replicas = 3, cpu = '3' }}]\n\
         budget = [{{ name = 'db', namespace = 'shop', max_unavailable = 1 }}]\n"
    )
}

#[test]
fn the_plan_refuses_a_preemption_that_breaks_a_pdb() {
    let plan = |priority, cpu| Kup::new().with("c.toml", with_priority(priority, cpu)).run(PLAN);
    plan(1000, "8").exits(4).says("shop/api fits only by preempting");
    plan(1000, "16").exits(0);
    plan(0, "8").exits(0);
}

#[tokio::test(start_paused = true)]
async fn the_run_evicts_no_pod_that_would_preempt_a_second_member() {
    let trial = Trial::new(&with_priority(1000, "8")).await;
    let lowest = trial.lowest("db");
    trial.expect(trial.begin().await, Outcome::Paused);
    trial.status_has(&["would harm StatefulSet shop/db", "--accept not-recovered@shop/StatefulSet/db"]);
    assert_eq!((trial.drained().len(), lowest()), (0, 3));

    // The simulated scheduler preempts as the real one does.
    trial.accept("not-recovered@shop/StatefulSet/db").await;
    assert_eq!(lowest(), 1);
}

#[tokio::test(start_paused = true)]
async fn a_member_that_would_never_find_a_node_again_is_not_preempted() {
    let cluster = with_priority(1000, "8")
        .replace("= 3,", "= 5,")
        .replace("max_unavailable = 1", "max_unavailable = 2");
    Kup::new().with("c.toml", &cluster).run(PLAN).exits(4).says("shop/api fits only by preempting");

    let trial = Trial::new(&cluster).await;
    let lowest = trial.lowest("db");
    trial.expect(trial.begin().await, Outcome::Paused);
    assert_eq!(lowest(), 5);
}

#[tokio::test(start_paused = true)]
async fn no_eviction_leads_to_the_preemption_of_a_daemon_set() {
    let objects = "{ apiVersion: apps/v1, kind: Deployment, metadata: { name: api, namespace: shop }, spec: { template: { spec: { priority: 9 } } } }";
    let shape = |cpu: &str| {
        format!(
            "version = 'v1.33.4'\ncontrol_plane = 1\nobjects = '{objects}'\npool = [{{ name = 'w', count = 2, cpu = '{cpu}' }}]\n\
             workload = [{{ name = 'api', namespace = 'shop', replicas = 2, cpu = '3', pools = ['w'] }},\
             {{ name = 'logs', namespace = 'shop', kind = 'DaemonSet', cpu = '3', pools = ['w'] }}]\n"
        )
    };
    Kup::new().with("c.toml", shape("8")).run(PLAN).exits(4).says("[predicted-pause@shop/logs]");
    Kup::new().with("c.toml", shape("16")).run(PLAN).exits(0);

    let trial = Trial::new(&shape("8")).await;
    trial.expect(trial.begin().await, Outcome::Paused);
    trial.status_has(&["would harm DaemonSet shop/logs", "--accept not-recovered@shop/DaemonSet/logs"]);
    trial.accept("not-recovered@shop/DaemonSet/logs").await;
}

#[test]
fn the_plan_says_whose_room_it_has_not_checked() {
    let objects = "{ apiVersion: apps/v1, kind: Deployment, metadata: { name: api, namespace: shop }, spec: { template: { spec: { schedulerName: volcano } } } }";
    let rest = "workload = [{ name = 'api', namespace = 'shop', replicas = 4, cpu = '3' }]\n\
                budget = [{ name = 'api', namespace = 'shop', max_unavailable = 1 }]";
    cluster(2, objects, rest).run(PLAN).exits(0).prints("room for shop/api was not checked");
    cluster(2, &objects.replace("volcano", "default-scheduler"), rest).run(PLAN).exits(4);
}

#[test]
fn a_harmless_preemption_is_in_the_forecast() {
    let objects = "{ apiVersion: apps/v1, kind: Deployment, metadata: { name: api, namespace: shop }, spec: { template: { spec: { priority: 9 } } } }";
    let workloads = "workload = [{ name = 'api', namespace = 'shop', replicas = 1, cpu = '5' }, { name = 'cache', namespace = 'shop', replicas = 1, cpu = '5' }]";
    let kup = cluster(2, objects, workloads);
    kup.run(PLAN).exits(0).prints("shop/cache");
    kup.run(UPGRADE).exits(0);
}

/// Returns how often a run lists all pods of a roomy cluster, whose important ingress pods fit on no other node.
fn lists_of_all_pods(workers: usize) -> usize {
    let important = |name: &str| {
        format!(
            "{{ apiVersion: apps/v1, kind: Deployment, metadata: {{ name: {name} }}, spec: {{ template: {{ spec: {{ priority: 1000 }} }} }} }}"
        )
    };
    let shape = format!(
        "version = 'v1.33.4'\ncontrol_plane = 1\nobjects = \'\'\'\n{}\n---\n{}\n\'\'\'\n\
         pool = [{{ name = 'w', count = {workers} }}, {{ name = 'edge', count = 3, taints = ['edge=true:NoSchedule'] }}]\n\
         workload = [{{ name = 'api', replicas = {workers} }}, {{ name = 'batch', replicas = {workers} }},\
         {{ name = 'ingress', replicas = 3, one_per_node = true, pools = ['edge'] }}]\n",
        important("api"),
        important("ingress")
    );
    let kup = Kup::new().with("c.toml", shape).with("p.kup", REBOOT).env("KUP_LOG", "kup::api=debug");
    let log = kup.run("run p.kup --sim c.toml --yes").exits(0).stderr;

    let is_partial = |line: &str| ["watch=", "continue=", "Selector="].iter().any(|part| line.contains(part));
    log.lines().filter(|line| line.contains("GET /api/v1/pods?") && !is_partial(line)).count()
}

#[test]
fn more_nodes_need_no_more_lists_of_all_pods() {
    let (few, many) = (lists_of_all_pods(4), lists_of_all_pods(16));
    assert!(few > 0 && many <= few, "{few} lists for 4 workers, and {many} for 16");
}

const JOB: &str = "apiVersion: v1\nkind: Pod\nmetadata:\n  name: dump-1-x7k2p\n  namespace: data\n  \
    ownerReferences: [{ apiVersion: batch/v1, kind: Job, name: dump-1, uid: job-1, controller: true }]\n\
    spec: { restartPolicy: Never, containers: [{ name: main, image: 'dump:1' }] }";

#[test]
fn a_lost_job_is_on_the_last_screen_and_in_json() {
    let kup = cluster(3, JOB, "");
    kup.run(UPGRADE).exits(0).says("lost work: 1 pod evicted while running");
    assert_eq!(kup.run("status --json").json()[0]["harm"]["lost_jobs"], json!({ "data/Job/dump-1": 1 }));
}

#[test]
fn the_plan_includes_the_wait_for_a_job() {
    let kup = cluster(3, JOB, "");
    kup.run(PLAN).exits(0).prints("the drain waits up to 12m, then evicts it");
    kup.run(&format!("{PLAN} --set job_wait=1h")).exits(0).prints("the drain waits up to 1h");
    assert!(!kup.run(&format!("{PLAN} --set job_wait=0s")).exits(0).stdout.contains("the drain waits"));

    let [none, default, hour] = ["--set job_wait=0s", "", "--set job_wait=1h"].map(|setting| {
        let plan = kup.run(&format!("{PLAN} --json {setting}")).json().remove(0);
        assert_eq!(plan["warnings"].to_string().contains("dump-1"), setting.ends_with("0s"));
        (plan["estimate"]["ms"].as_f64().unwrap() / 60_000.0).round() as u64
    });
    assert!((default - none).abs_diff(12) <= 1 && (hour - none).abs_diff(60) <= 1, "{none} {default} {hour}");

    let ran = kup.run(UPGRADE).exits(0).prints("must finish first").says("lost work");
    assert!(!ran.stdout.contains("timed out"));
}

#[test]
fn the_plan_warns_of_an_hpa_whose_minimum_leaves_its_pdb_no_room() {
    for (least, limit, warns) in [
        (1, "min_available = 1", true),
        (2, "min_available = 1", false),
        (2, "min_available = '60%'", true),
        (1, "max_unavailable = 1", false),
    ] {
        let hpa = format!(
            "{{ apiVersion: autoscaling/v2, kind: HorizontalPodAutoscaler, metadata: {{ name: web, namespace: shop }}, \
             spec: {{ scaleTargetRef: {{ apiVersion: apps/v1, kind: Deployment, name: web }}, minReplicas: {least}, maxReplicas: 6 }} }}"
        );
        let rest = format!(
            "workload = [{{ name = 'web', namespace = 'shop', replicas = 3 }}]\nbudget = [{{ name = 'web', namespace = 'shop', {limit} }}]"
        );
        let ran = cluster(3, &hpa, &rest).run(&format!("{PLAN} --json")).exits(0);
        assert_eq!(ran.stdout.contains("if HPA shop/web scales down"), warns, "{least} {limit}");
    }
}

#[test]
fn the_plan_warns_of_emptydirs_that_have_no_pod_yet() {
    let template = "template: { metadata: { labels: { app: idle } }, spec: { volumes: [{ name: d, emptyDir: {} }], containers: [{ name: c, image: 'c:1' }] } }";
    let objects = format!(
        "{{ apiVersion: batch/v1, kind: CronJob, metadata: {{ name: report, namespace: shop }}, spec: {{ schedule: '@daily', jobTemplate: {{ spec: {{ {template} }} }} }} }}\n---\n\
         {{ apiVersion: apps/v1, kind: Deployment, metadata: {{ name: idle, namespace: shop }}, spec: {{ replicas: 0, selector: {{ matchLabels: {{ app: idle }} }}, {template} }} }}"
    );
    let kup = cluster(2, &objects, "");
    let warns_of = |options: &str, names: &str| {
        kup.run(&format!("{PLAN} --json {options}"))
            .exits(0)
            .stdout
            .contains(&format!("with an emptyDir: {names}"))
    };
    assert!(warns_of("", "shop/idle, shop/report"));
    assert!(warns_of("--accept data-loss@shop/idle --why test", "shop/report"));
    assert!(!warns_of("--set emptydir=delete", ""));
}

#[test]
fn a_pdb_that_a_gitops_tool_would_revert_gets_no_patch() {
    for (mark, tool) in [
        ("annotations: { argocd.argoproj.io/tracking-id: shop }", "Argo CD"),
        ("labels: { kustomize.toolkit.fluxcd.io/name: apps }", "Flux"),
    ] {
        let pdb = format!(
            "{{ apiVersion: policy/v1, kind: PodDisruptionBudget, metadata: {{ name: orders, namespace: shop, {mark} }} }}"
        );
        let kup = cluster(3, &pdb, &strict(3, "1s").replace("max_unavailable = 1", "max_unavailable = 0"));
        let ran = kup.run(PLAN).exits(4).says(&format!("{tool} would undo a change"));
        assert!(!(ran.stdout + &ran.stderr).contains("pdb orders"));
        kup.run(&format!("{UPGRADE} --set bypass_pdbs=shop/orders")).exits(0);
    }
}

#[test]
fn a_worker_that_joins_with_the_old_version_is_left_to_do() {
    let kup = cluster(3, "", "join = [{ node = 'w4', after = '1m' }]");
    let ran = kup.run(UPGRADE).exits(0);
    let said = ran.stdout + &ran.stderr;
    assert!(
        said.contains("left to do: w4, which joined during the run") && said.contains("--only w4"),
        "{said}"
    );
}
