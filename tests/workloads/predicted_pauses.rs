//! A stop that the forecast is certain of blocks the plan, and a doubt only warns.

use super::*;

const WEB: &str = r#"name = "web", replicas = 4, cpu = "1800m""#;
const BUDGET: &str = "budget = [{ namespace = \"shop\", name = \"web\", max_unavailable = 0 }]\n";
const JOB: &str = "p.kup --sim c.toml";

/// Returns two workers that have no room for another pod of `web`.
fn full(others: &[&str]) -> String {
    shape(2, &[&[WEB], others].concat()) + &BUDGET.replace("= 0", "= 1")
}

/// Returns a playbook without checks, which has a step before its drains.
fn after(step: &str, shape: &str) -> Kup {
    let playbook = REBOOT.replace("stage workers {", &format!("stage first {{ {step} }}\nstage workers {{"));
    Kup::new().with("p.kup", playbook).with("c.toml", shape)
}

#[test]
fn full_nodes_block_the_plan_and_the_printed_command_finishes() {
    let kup = Kup::new().with("p.kup", REBOOT).with("c.toml", full(&[]));
    let ran = kup.run(&format!("run {JOB} --yes")).exits(4).says("the drain of w1 cannot finish");
    let ran = ran.says("[disruption-budget@shop/web]");
    assert!(!ran.stderr.contains("will pause"), "{}", ran.stderr);

    let next = printed_command(&ran.stderr).unwrap();
    assert!(next.contains("bypass_pdbs=shop/web"), "{next}");
    kup.run(&format!("{next} --yes")).exits(0);

    for finding in ["disruption-budget@shop/web", "no-other-node@shop/web"] {
        let plan = kup.run(&format!("plan {JOB} --accept {finding} --why test")).exits(0);
        plan.prints("cannot finish, so the run will pause");
    }
}

#[test]
fn a_pod_that_may_lose_the_race_for_room_does_not_block_the_next_drain() {
    let db = r#"name = "db", kind = "StatefulSet", replicas = 2, cpu = "1800m""#;
    let api = r#"name = "api", replicas = 3, cpu = "1200m""#;
    let budget = |name: &str| format!("{{ namespace = 'shop', name = '{name}', max_unavailable = 1 }}");
    let cluster = shape(2, &[db, api]) + &format!("budget = [{}, {}]\n", budget("db"), budget("api"));
    let kup = Kup::new().with("p.kup", REBOOT).with("c.toml", cluster);

    let job = format!("{JOB} --set bypass_pdbs=shop/api,shop/db");
    let plan = kup.run(&format!("plan {job}")).exits(0).prints("the run may pause");
    assert!(!plan.stdout.contains("only one of its pods is Ready"), "{}", plan.stdout);
}

#[test]
fn an_autoscaler_may_add_room_but_changes_no_pdb() {
    let autoscaler = r#"name = "cluster-autoscaler", cpu = "10m""#;
    let kup = Kup::new().with("p.kup", REBOOT).with("c.toml", full(&[autoscaler]));
    let plan = kup.run(&format!("plan {JOB}")).exits(0).prints("may not finish, so the run may pause");
    assert!(!plan.stderr.contains("would pause partway"), "{}", plan.stderr);

    let kup = kup.with("c.toml", shape(2, &[WEB, autoscaler]) + BUDGET);
    kup.run(&format!("plan {JOB}")).exits(4).says("[disruption-budget@shop/web]");
}

#[test]
fn only_a_step_that_could_help_turns_a_blocker_into_a_doubt() {
    for (step, code) in [
        (r#"run command "touch /tmp/started" on=local"#, 4),
        (r#"each node in workers { run command "sysctl -w vm.swappiness=1" }"#, 4),
        (r#"run command "kubectl scale -n shop deploy/web --replicas=2" on=local"#, 0),
        (r#"run command "add-workers 2" on=local"#, 0),
        (r#"each node in workers { ensure label "pool" "web" }"#, 0),
    ] {
        let plan = after(step, &full(&[])).run(&format!("plan {JOB}")).exits(code);
        assert_eq!(plan.stdout.contains("the run may pause"), code == 0, "{step}: {}", plan.stdout);
    }
}

#[test]
fn a_drain_that_depends_on_a_condition_only_warns() {
    let playbook = "playbook \"P\"\nstage s { each node in workers {\n  let todo = read command \"cat /etc/todo\"\n  \
                    when todo != \"\" { drain\n reboot always=true\n wait healthy\n uncordon }\n} }\n";
    let kup = Kup::new().with("c.toml", full(&[])).with("p.kup", playbook);
    kup.run(&format!("plan {JOB}")).exits(0).prints("may not finish, so the run may pause");
}

#[test]
fn neither_os_updates_nor_a_downgrade_make_room() {
    let kup = Kup::new().with("c.toml", full(&[]));
    for job in ["std/os-patch", "std/rollback-worker --set to=v1.33.3"] {
        kup.run(&format!("plan {job} --sim c.toml")).exits(4).says("[disruption-budget@shop/web]");
    }
}

#[test]
fn an_irrelevant_command_does_not_excuse_the_pods_that_a_drain_refuses() {
    let cache = shape(2, &[r#"name = "cache", replicas = 2, emptydir = true"#]);
    after(r#"run command "touch /tmp/started" on=local"#, &cache).run(&format!("plan {JOB}")).exits(4);
    after(r#"run command "stop-caches" on=local"#, &cache).run(&format!("plan {JOB}")).exits(0);
}

#[test]
fn a_required_spread_blocks_the_plan_unless_it_ignores_cordoned_nodes() {
    let with = |spread: &str| {
        let web = format!("name = 'web', replicas = 4, pools = ['w'], spread = '{spread}'");
        Kup::new().with("p.kup", REBOOT).with("c.toml", shape(2, &[&web]) + &BUDGET.replace("= 0", "= 1"))
    };
    with("schedulable-hosts").run(&format!("run {JOB} --yes")).exits(0);

    let kup = with("hosts");
    let ran = kup.run(&format!("run {JOB} --yes")).exits(4).says("the drain of w1 cannot finish");
    kup.run(&format!("{} --yes", printed_command(&ran.stderr).unwrap())).exits(0);
}

#[test]
fn a_wait_for_pods_that_need_the_drained_node_must_follow_its_uncordon() {
    let db = r#"name = "db", kind = "StatefulSet", replicas = 3, one_per_node = true"#;
    let cluster = shape(3, &[db, r#"name = "web", replicas = 3"#]);
    let with = |steps: &str| {
        let playbook = REBOOT.replace("stage workers", "stage first { record workloads }\nstage workers");
        Kup::new().with("p.kup", playbook.replace("uncordon", steps)).with("c.toml", &cluster)
    };

    let of_db = r#"wait rollout statefulset name="db" namespace="shop""#;
    for wait in ["wait workloads", "wait applications", of_db] {
        let kup = with(&format!("{wait}\nuncordon"));
        let ran = kup.run(&format!("run {JOB} --yes")).exits(4);
        ran.says("[predicted-pause@shop/db]\nhint: move the wait after `uncordon`");
        kup.run(&format!("run {JOB} --accept predicted-pause@shop/db --why test --yes")).exits(3);

        let kup = with(&format!("uncordon\n{wait}"));
        kup.run(&format!("plan {JOB}")).exits(0).prints("verdict: ready\n");
        kup.run(&format!("run {JOB} --yes")).exits(0);
    }

    let of_web = r#"wait rollout deployment name="web" namespace="shop""#;
    with(&format!("{of_web}\nuncordon")).run(&format!("run {JOB} --yes")).exits(0);
    let mistyped = with(&format!("uncordon\n{}", of_web.replace("web", "wbe")));
    mistyped.run(&format!("plan {JOB}")).exits(0).prints("Deployment shop/wbe not found");
    with(&format!("{of_db}\nuncordon")).run(&format!("plan {JOB} --set health=warn")).exits(4);
    with("wait workloads\nuncordon").run(&format!("run {JOB} --set health=warn --yes")).exits(0);
    let conditional =
        "let todo = read command \"cat /etc/todo\"\nwhen todo != \"\" { wait workloads }\nuncordon";
    with(conditional).run(&format!("plan {JOB}")).exits(0).prints("the run may pause");
    let helped = with("run command \"add-workers 1\" on=local\nwait workloads\nuncordon");
    helped.run(&format!("plan {JOB}")).exits(0).prints("the run may pause");
}

#[test]
fn a_wait_in_a_stage_between_the_drain_and_the_uncordon_warns() {
    let db = r#"name = "db", kind = "StatefulSet", replicas = 3, one_per_node = true"#;
    let cluster = shape(3, &[db, r#"name = "web", replicas = 3"#]);
    let with = |second: &str, third: &str| {
        let playbook = format!(
            "playbook \"P\"\nstage first {{ record workloads }}\nstage out {{ drain node=\"w1\" }}\n\
             stage second {{ {second} }}\nstage third {{ {third} }}\n"
        );
        Kup::new().with("p.kup", playbook).with("c.toml", &cluster)
    };

    let uncordon = r#"uncordon node="w1""#;
    for wait in ["wait workloads", r#"wait rollout statefulset name="db" namespace="shop""#] {
        let kup = with(wait, uncordon);
        kup.run(&format!("plan {JOB}")).exits(0).prints("the run may pause");
        kup.run(&format!("run {JOB} --yes")).exits(3);

        let kup = with(uncordon, wait);
        kup.run(&format!("plan {JOB}")).exits(0).prints("verdict: ready\n");
        kup.run(&format!("run {JOB} --yes")).exits(0);
    }

    let kup = with(r#"wait rollout deployment name="web" namespace="shop""#, uncordon);
    kup.run(&format!("plan {JOB}")).exits(0).prints("verdict: ready\n");
    kup.run(&format!("run {JOB} --yes")).exits(0);
}

#[test]
fn a_doubtful_wait_does_not_lower_the_longest_duration() {
    let cluster = shape(3, &[r#"name = "web", replicas = 3, one_per_node = true, startup = "4m""#]);
    let playbook = r#"playbook "P"
stage first { record workloads }
stage out { drain node="w1" }
stage work { reboot node="w1" always=true }
stage scale { ensure field "spec.replicas" "2" of="Deployment/web" namespace="shop" }
stage hold { wait workloads }
stage back { uncordon node="w1" }
"#;
    let kup = Kup::new().with("p.kup", playbook).with("c.toml", cluster);
    kup.run(&format!("plan {JOB}")).exits(0).prints("the run may pause").prints("about 6m (at most 8m)");
    kup.run(&format!("run {JOB} --yes")).exits(0);
}

#[test]
fn a_wait_for_a_workload_that_already_lacks_pods_says_so() {
    let cluster = shape(2, &[r#"name = "web", replicas = 3, one_per_node = true"#]);
    let kup = after(r#"wait rollout deployment name="web" namespace="shop""#, &cluster);

    let plan = kup.run(&format!("plan {JOB}")).exits(0);
    plan.prints("cannot simulate everything: Deployment shop/web: 2 of 3 updated pods are available");
    kup.run(&format!("run {JOB} --yes")).exits(3);
}

#[test]
fn two_drained_nodes_can_wait_for_each_other() {
    let playbook = REBOOT.replace("stage workers", "stage first { record workloads }\nstage workers");
    let kup = Kup::new()
        .with(
            "p.kup",
            playbook.replace("uncordon", "wait workloads\nuncordon").replace("batch=", "canary=1 batch="),
        )
        .with("c.toml", shape(3, &[r#"name = "web", replicas = 2, one_per_node = true"#]));
    kup.run(&format!("run {JOB} --yes")).exits(0);

    let job = format!("run {JOB} --set batch=2 --yes");
    kup.run(&job).exits(4).says("[predicted-pause@shop/web]");
    kup.run(&format!("{job} --accept predicted-pause@shop/web --why test")).exits(3);
}

#[test]
fn a_pdb_refuses_only_a_plan_that_drains_its_pods() {
    let cluster = "version = 'v1.33.4'\ncontrol_plane = 1\npool = [{ name = 'w', count = 2 }, { name = 'db', count = 1 }]\n\
                   workload = [{ name = 'db', kind = 'StatefulSet', replicas = 1, pools = ['db'] }]\n\
                   budget = [{ name = 'db', min_available = 1 }]\n";
    let reboot = |which: &str| {
        let job = format!("run std/node-reboot --set which={which} --set always=true --sim c.toml --yes");
        Kup::new().with("c.toml", cluster).run(&job)
    };
    reboot("w1,w2").exits(0);
    reboot("w1,db1").exits(4).says("[disruption-budget@default/db]");
}

#[test]
fn a_playbook_that_checks_the_pdb_later_may_start() {
    let steps =
        r#"run command "echo one" on=local } stage look { check disruption budgets"#.replace("} ", "}\n");
    let kup = after(&steps, &(shape(2, &[WEB]) + BUDGET));
    kup.run(&format!("plan {JOB}")).exits(0).prints("not ready yet; checked again during the run");
}
