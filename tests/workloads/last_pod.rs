//! The last ready pod of a workload stays: in a new process, in a new run, and after the workload has been scaled.

use async_trait::async_trait;
use runtime::port::Clock;
use serde_json::json;

use super::*;

const ONE_BY_ONE: Given = &[("batch", "1")];

/// Its first pods are Ready, and no later one will be.
const DOOMED: &str =
    r#"name = "db", kind = "StatefulSet", replicas = 2, one_per_node = true, startup = "720h""#;
const FINDING: &str = "not-recovered@shop/StatefulSet/db";

/// A clock that begins at zero with its process, as the real one does.
struct ProcessClock {
    cluster: Arc<dyn Clock>,
    start: Duration,
}

#[async_trait]
impl Clock for ProcessClock {
    fn now(&self) -> Duration {
        self.cluster.now() - self.start
    }

    fn wall(&self) -> Duration {
        self.cluster.wall()
    }

    async fn sleep(&self, time: Duration) {
        tokio::time::sleep(time).await;
    }
}

impl Trial {
    fn start_new_process(&mut self) {
        let cluster = self.run.cluster.ports().clock;
        self.run.ports.clock = Arc::new(ProcessClock { start: cluster.now(), cluster });
    }
}

fn scale(world: &mut World, replicas: usize) {
    patch(world, "deployments", "shop/web", json!({ "spec": { "replicas": replicas } }));
}

fn pods_on(world: &World, app: &str, node: &str) -> usize {
    pods(world, app).iter().filter(|pod| pod["spec"]["nodeName"] == node).count()
}

#[tokio::test(start_paused = true)]
async fn it_stays_in_the_first_seconds_of_a_process() {
    let database = r#"name = "web", kind = "StatefulSet", replicas = 2, startup = "90s""#;
    let single = r#"name = "web", startup = "90s""#;
    for workload in [database, single] {
        let mut trial =
            Trial::prepared(&crowded(workload), &[("batch", "1"), ("surge", "true")], |_| ()).await;
        let lowest = trial.lowest("web");

        trial.start_new_process();
        assert!(tokio::time::timeout(Duration::from_secs(45), trial.begin()).await.is_err());
        trial.start_new_process();
        assert_eq!((trial.resume().await, lowest()), (Outcome::Done, 1), "{workload}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_new_process_knows_how_long_the_other_pod_has_been_ready() {
    let careful = |world: &mut World| {
        patch(world, "deployments", "shop/web", json!({ "spec": { "minReadySeconds": 300 } }))
    };
    let cluster = crowded(r#"name = "web", replicas = 2, startup = "20s""#);
    let mut trial = Trial::prepared(&cluster, ONE_BY_ONE, careful).await;
    assert!(tokio::time::timeout(Duration::from_secs(90), trial.begin()).await.is_err());
    assert_eq!(trial.world(|world| (ready(world, "web"), pods_on(world, "web", "w1"))), (2, 1));

    trial.start_new_process();
    assert!(tokio::time::timeout(Duration::from_secs(200), trial.resume()).await.is_err());
    assert_eq!(trial.world(|world| pods_on(world, "web", "w1")), 1);

    trial.start_new_process();
    assert!(tokio::time::timeout(Duration::from_secs(60), trial.resume()).await.is_err());
    assert_eq!(trial.world(|world| pods_on(world, "web", "w1")), 0);
}

#[tokio::test(start_paused = true)]
async fn it_stays_if_the_workload_has_grown_during_the_run() {
    let trial = Trial::prepared(&shape(2, &[r#"name = "web", startup = "20s""#]), ONE_BY_ONE, |_| ()).await;
    assert_eq!(trial.world(|world| pods_on(world, "web", "w1")), 1);
    trial.at_cordon("w1", |world| scale(world, 3));
    let seen = trial.follow(|world| is_cordoned(world, "w2").then(|| ready(world, "web")));

    assert_eq!(trial.begin().await, Outcome::Done);
    assert_eq!(lock(&seen).iter().flatten().min(), Some(&2));
}

#[tokio::test(start_paused = true)]
async fn one_of_two_pods_stays_until_a_rollout_has_begun() {
    let run_controllers = |world: &mut World, up: bool| {
        let key = ("cp1".to_string(), "kube-controller-manager".to_string());
        world.static_pods.get_mut(&key).unwrap().up = up;
        let version = json!({ "annotations": { "version": up.to_string() } });
        patch(world, "deployments", "shop/web", json!({ "spec": { "template": { "metadata": version } } }));
    };
    let trial = Trial::prepared(&shape(2, &[r#"name = "web", replicas = 2"#]), ONE_BY_ONE, |_| ()).await;
    trial.world(|world| run_controllers(world, false));
    let lowest = trial.lowest("web");

    assert!(tokio::time::timeout(Duration::from_secs(30), trial.begin()).await.is_err());
    assert_eq!(trial.world(|world| (is_cordoned(world, "w1"), ready(world, "web"))), (true, 2));

    trial.world(|world| run_controllers(world, true));
    assert_eq!((trial.resume().await, lowest()), (Outcome::Done, 1));
}

#[tokio::test(start_paused = true)]
async fn it_stays_if_the_workload_has_shrunk_to_its_ready_pods() {
    // Two of the four pods find no node.
    let cluster = shape(2, &[r#"name = "web", replicas = 4, one_per_node = true, startup = "5m""#]);
    let trial = Trial::prepared(&cluster, ONE_BY_ONE, |_| ()).await;
    trial.at_cordon("w1", |world| scale(world, 2));
    let lowest = trial.lowest("web");

    assert_eq!((trial.begin().await, lowest()), (Outcome::Done, 1));
}

#[tokio::test(start_paused = true)]
async fn it_stays_if_a_budget_would_release_it_and_no_drain_has_taken_the_other_one() {
    let web = r#"name = "web", replicas = 2, one_per_node = true"#;
    let budget = r#"budget = [{ namespace = "shop", name = "web", max_unavailable = 2 }]"#;
    let playbook =
        REBOOT.replace("stage workers", "stage first { read command \"sleep 30\" on=local }\nstage workers");
    let trial = Trial::of(&playbook, &(shape(2, &[web]) + budget), ONE_BY_ONE, |_| ()).await;

    let lose_a_pod = async {
        tokio::time::sleep(Duration::from_secs(10)).await;
        trial.world(|world| {
            patch(world, "nodes", "w2", json!({ "spec": { "unschedulable": true } }));
            let pod = pods(world, "web").into_iter().find(|pod| pod["spec"]["nodeName"] == "w2").unwrap();
            world.store.remove("pods", "shop", pod["metadata"]["name"].as_str().unwrap());
        });
    };
    let (outcome, ()) = tokio::join!(trial.begin(), lose_a_pod);
    assert_eq!((outcome, trial.world(|world| ready(world, "web"))), (Outcome::Paused, 1));
}

#[tokio::test(start_paused = true)]
async fn accepting_the_missing_pod_does_not_give_up_the_last_one() {
    let trial = Trial::prepared(&shape(2, &[DOOMED]), ONE_BY_ONE, |_| ()).await;
    assert_eq!(trial.begin().await, Outcome::Paused);

    assert_eq!(trial.accept(FINDING).await, Outcome::Paused);
    assert_eq!(trial.world(|world| (ready(world, "db"), is_cordoned(world, "w2"))), (1, false));
    trial.status_has(&["StatefulSet shop/db has 1 ready pod of 2", "kup evicts that pod too", FINDING]);

    assert_eq!(trial.accept(FINDING).await, Outcome::Paused);
    assert_eq!(trial.drained(), ["w1", "w2"]);
    assert_eq!(trial.accept(FINDING).await, Outcome::Done);
}

#[tokio::test(start_paused = true)]
async fn a_user_can_give_up_the_old_pod_of_a_surge() {
    let cluster = shape(2, &[r#"name = "web", startup = "720h""#]);
    let trial = Trial::prepared(&cluster, &[("batch", "1"), ("surge", "true")], |_| ()).await;
    assert_eq!(trial.begin().await, Outcome::Paused);
    trial.status_has(&["kup evicts that pod too"]);

    trial.accept("not-recovered@shop/Deployment/web").await;
    assert_eq!(trial.drained(), ["w1"]);
}

#[test]
fn a_new_run_keeps_it_unless_a_user_accepts_this_and_its_plan_says_so() {
    let kup = Kup::new().with("p.kup", REBOOT).with("c.toml", shape(2, &[DOOMED]));
    kup.run("run p.kup --sim c.toml --yes").exits(3);
    let first = kup.run("status --json").json().remove(0)["run"].as_str().unwrap().to_string();
    kup.run(&format!("abort {first} --why later --yes"));
    let job = format!("p.kup --sim run:{first} --only w2");

    kup.run(&format!("plan {job}"))
        .exits(4)
        .says("the run will pause at w2")
        .says(&format!("--accept {FINDING}"));
    let kept =
        kup.run(&format!("run {job} --accept predicted-pause@shop/db --why test --yes --json")).exits(3);
    assert!(!kept.stdout.contains("work_found"), "{}", kept.stdout);
    kup.run("abort --why later --yes");

    let job = format!("{job} --accept {FINDING} --why known");
    let plan = kup.run(&format!("plan {job}")).exits(0);
    assert!(
        !plan.stdout.contains("will pause") && !plan.all().contains("no check reports"),
        "{}",
        plan.stdout
    );
    kup.run(&format!("run {job} --yes")).says("dropped to 0 of ");
}

#[test]
fn a_drain_takes_no_pod_if_the_last_one_would_wait_for_a_node_that_is_excluded() {
    let database = r#"name = "db", kind = "StatefulSet", replicas = 2, startup = "90s""#;
    let web = r#"name = "web", replicas = 3, startup = "10s""#;
    let kup = Kup::new().with("c.toml", shape(2, &[database, web]).replace("v1.33.4", "v1.36.8"));
    kup.run("run std/os-patch --set first_workers=w1 --sim c.toml --seed 2 --fault F52@w1 --yes").exits(3);

    let ran = kup.run("resume --without w1 --yes").exits(3);
    assert!(!ran.stderr.contains("caused by draining w2"), "{}", ran.stderr);
    let ran = ran.says("w1 is cordoned, and the run has excluded it").says("run `kubectl uncordon w1`");

    let accept = ran.stderr.lines().find(|line| line.starts_with("to accept ")).and_then(printed_command);
    kup.run(&format!("{} --yes", accept.unwrap())).exits(0);
}

#[tokio::test(start_paused = true)]
async fn it_stays_until_the_scheduler_has_used_a_node_that_returns() {
    let playbook = REBOOT.replace("wait healthy", "read command \"sleep 50\" on=local\nwait healthy");
    let cluster = crowded(r#"name = "web", replicas = 2, startup = "20s""#);
    let trial = Trial::of(&playbook, &cluster, &[("batch", "2")], |_| ()).await;
    let lowest = trial.lowest("web");

    let run_scheduler = |up: bool| {
        let key = ("cp1".to_string(), "kube-scheduler".to_string());
        trial.world(|world| world.static_pods.get_mut(&key).unwrap().up = up);
    };
    let delay_scheduler = async {
        tokio::time::sleep(Duration::from_secs(50)).await;
        assert!(trial.world(|world| is_cordoned(world, "w2")));
        run_scheduler(false);
        while trial.world(|world| is_cordoned(world, "w2")) {
            tokio::time::sleep(MOMENT).await;
        }
        tokio::time::sleep(Duration::from_secs(5)).await;
        run_scheduler(true);
    };
    let (outcome, _) =
        tokio::join!(trial.begin(), tokio::time::timeout(Duration::from_secs(600), delay_scheduler));
    assert_eq!((outcome, lowest()), (Outcome::Done, 1));
}
