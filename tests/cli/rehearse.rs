//! `kup rehearse`: many runs on a simulated cluster, and the report about them.

use engine::event::Outcome;
use operations::options::sim::EXAMPLE_VERSION;
use runtime::journal::RunStore;

use crate::support::Kup;
use crate::support::simulation::{Job, SimulatedRun, shipped};
use crate::support::web::Web;

const JOB: &str = "rehearse std/kubeadm-minor --set target=v1.34.2 --sim 3+2@v1.33.4";

/// Reboots workers that run pods. The laws accept this because of `allow`.
const CARELESS: &str = r#"playbook "Reboot at once"

stage reboot {
  each node in workers {
    allow drain-first "to see what happens"
    allow budget "to see what happens"
    reboot always=true
  }
}
"#;

#[test]
fn the_main_job_breaks_no_law_with_faults() {
    let ran = Kup::new().run(&format!("{JOB} --seeds 20 --json")).exits(0);
    let report = &ran.json()[0];
    assert!(report["type"] == "rehearsal" && report["rehearsals"] == 21, "{report}");
    assert!(report["finished"].as_u64().unwrap() >= 2, "{report}");
    assert_eq!(report["broken"].as_array().unwrap().len(), 0);
    assert!(report["worst_moment"]["ready"].as_u64() < report["worst_moment"]["wanted"].as_u64());
}

#[test]
fn a_seed_repeats_its_run() {
    let kup = Kup::new();
    let first = kup.run(&format!("{JOB} --seed 4")).exits(0);
    let second = kup.run(&format!("{JOB} --seed 4")).exits(0);
    assert_eq!(first.stdout, second.stdout);
    assert_eq!(
        first.stdout.lines().filter(|line| line.starts_with("fault F")).count(),
        2,
        "{}",
        first.stdout
    );
    // The proposed command shows the same run.
    let next = first.stderr.lines().find_map(|line| line.strip_prefix("next: kup ")).unwrap();
    assert!(matches!(kup.run(next).code, 0 | 3 | 4), "{next}");
}

#[test]
fn with_sim_but_without_a_shape_the_default_cluster_is_rehearsed() {
    let line = "rehearse std/os-patch --faults none --seeds 1";
    let [implied, named] = ["--sim", &format!("--sim 3+5@{EXAMPLE_VERSION}")]
        .map(|sim| Kup::new().run(&format!("{line} {sim}")));
    assert_eq!(implied.exits(0).stdout, named.exits(0).stdout);
}

#[test]
fn the_observer_finds_a_node_that_was_not_drained() {
    let kup = Kup::new().with("careless.kup", CARELESS);
    let ran = kup.run("rehearse careless.kup --sim 1+2@v1.33.4 --faults none --seeds 1").exits(2);
    ran.prints("2 violated a safety rule")
        .prints("seed 0 (no faults): drain-first: w1 went down without being drained");
}

#[test]
fn a_rehearsal_on_a_copy_predicts_how_long_the_next_real_run_takes() {
    // The pods of the real cluster need two minutes to start. The copy does not know this.
    let real = "version = \"v1.33.4\"\ncontrol_plane = 1\n[[pool]]\nname = \"w\"\ncount = 2\n\
        [[budget]]\nname = \"web\"\nmin_available = 3\n[[workload]]\nname = \"web\"\nreplicas = 4\nstartup = \"2m\"\n";
    let kup = Kup::new().with("cluster.toml", real.replace("startup = \"2m\"\n", ""));
    let command =
        "rehearse std/kubeadm-minor --set target=v1.34.2 --sim cluster.toml --faults none --seeds 1";
    let predicted = || {
        let report = kup.run(&format!("{command} --json")).exits(0).json().remove(0);
        report["estimate"]["ms"].as_f64().unwrap()
    };
    kup.run(command).exits(0).prints("\nplan forecast, without faults: about ");
    let first = predicted();

    let job = Job { playbook: "kubeadm-minor", given: &[("target", "v1.34.2")], shape: real };
    let program = shipped(job.playbook, "");
    let run = sim::runtime().block_on(async {
        let store = RunStore::new(kup.state());
        let run = SimulatedRun::new(&job, &program).await;
        assert_eq!(run.begin(&store, None).await, Some(Outcome::Done));
        run.store_command(&store, &job);
        run.run
    });
    let took = kup.run(&format!("show {run} --json")).exits(0).json().pop().unwrap()["at"].as_f64().unwrap();
    assert!(first < 0.5 * took, "the table does not know these pods: {first} ms, and it took {took} ms");
    let second = predicted();
    assert!((0.8..1.2).contains(&(second / took)), "predicted {second} ms, and it took {took} ms");
    kup.run(command).exits(0).prints(&format!("are based on run {run}"));
}

#[test]
fn what_blocks_the_run_without_faults_is_shown_as_in_a_plan() {
    let ran = Kup::new().run("rehearse std/kubeadm-minor --set target=v1.36.0 --sim 1+1@v1.33.4 --seeds 1");
    assert!(matches!(ran.code, 2 | 4) && !ran.stderr.contains("rehearsing"), "{}: {}", ran.code, ran.stderr);
    let ran = Kup::new().run("rehearse std/kubeadm-minor --sim 1+1@v1.33.4").exits(2);
    ran.says("target");
}

/// A cluster with Longhorn.
const PRODUCTION: &str = "version = \"v1.34.2\"\ncontrol_plane = 1\n\
    [[pool]]\nname = \"big\"\ncount = 2\n[[workload]]\nname = \"storage\"\n\
    [[budget]]\nname = \"storage\"\nmin_available = 1\noperator = \"longhorn.io\"\n";

const REBOOT: &str = "rehearse std/node-reboot --set always=true";

/// Serves the API of a simulated cluster on a local port.
fn served(shape: &str) -> Web {
    let runtime = sim::runtime_without_io();
    let shape = sim::Shape::from_toml(shape).unwrap();
    let client = runtime.block_on(async { sim::Cluster::start(shape, 0, Vec::new()).client() });
    Web::answering(move |came| {
        let request = http::Request::get(came.what.split_once(' ').unwrap().1).body(Vec::new()).unwrap();
        match runtime.block_on(client.request_text(request)) {
            Ok(text) => (200, text),
            Err(kube::Error::Api(status)) => (status.code, serde_json::to_string(&status).unwrap()),
            Err(error) => panic!("{error}"),
        }
    })
}

fn kubeconfig(api: &Web) -> String {
    format!(
        "current-context: prod\nclusters: [{{name: c, cluster: {{server: 'http://{}'}}}}]\n\
         contexts: [{{name: prod, context: {{cluster: c, user: u}}}}]\nusers: [{{name: u, user: {{}}}}]\n",
        api.host()
    )
}

#[test]
fn the_cluster_of_the_kubeconfig_is_copied_and_rehearsed() {
    let api = served(PRODUCTION);
    let kup = Kup::new().with("home/.kube/config", kubeconfig(&api));
    let ran = kup.run(&format!("{REBOOT} --seeds 0")).exits(0);
    let cluster = format!("a copy of prod (http://{}), 3 nodes, v1.34.2", api.host());
    assert_eq!(ran.stdout.lines().next().unwrap(), format!("cluster: {cluster}"));
    let prepare = ran.stdout.split_once("\nbefore the real run:\n").expect(&ran.stdout).1;
    assert!(prepare.ends_with(": `kup plan std/node-reboot --set always=true`\n"), "{prepare}");
    assert!(!prepare.contains("kubectl patch"), "Longhorn removes its budget: {prepare}");
    let report = kup.run(&format!("{REBOOT} --seeds 0 --json")).exits(0).json().remove(0);
    assert!(report["cluster"] == cluster && report["prepare"].is_array(), "{report}");

    // The proposed commands use the copy, and the last one has `--yes`.
    let requests = api.came();
    let mut ran = ran;
    for _ in 0..2 {
        let next = ran.stderr.lines().find_map(|line| line.strip_prefix("next: kup ")).unwrap();
        assert!(next.contains(" --sim state/copies/"), "{next}");
        ran = kup.run(next).exits(0);
    }
    ran.prints("big2 done reboot");
    assert!(api.came() == requests && requests.iter().all(|came| came.what.starts_with("GET ")));
}

#[test]
fn a_cluster_that_cannot_be_copied_is_not_rehearsed() {
    let api = Web::start(|_| (503, "down"));
    let kup = Kup::new().with("config", kubeconfig(&api));
    for (options, why) in [
        ("--kubeconfig missing", "`missing` does not exist"),
        ("--context prod", "no kubeconfig"),
        ("--kubeconfig config --context nope", "nope"),
        ("--kubeconfig config", "cannot reach the API"),
    ] {
        assert_eq!(kup.run(&format!("{REBOOT} {options}")).exits(8).says(why).stdout, "");
    }
}

#[test]
fn without_any_kubeconfig_the_example_cluster_is_named() {
    let ran = Kup::new().run("rehearse std/etcd-backup --seeds 0").exits(0);
    let first = format!("cluster: the example cluster 3+5@{EXAMPLE_VERSION}, because there is no kubeconfig");
    assert!(ran.stdout.starts_with(&first), "{}", ran.stdout);
}

#[test]
fn a_blocked_drain_is_among_the_things_to_prepare() {
    let kup = Kup::new().with("c.toml", PRODUCTION.replace("operator = \"longhorn.io\"\n", ""));
    let ran = kup.run(&format!("{REBOOT} --sim c.toml --seeds 0")).exits(4);
    assert!(
        ran.stdout.starts_with("cluster: simulated, c.toml\nbefore the real run:\n  - "),
        "{}",
        ran.stdout
    );
    ran.prints("default/storage");
}

#[test]
fn an_outage_without_faults_and_the_warnings_of_checks_are_among_the_things_to_prepare() {
    let job = "std/kubeadm-minor --set target=v1.34.2 --set health=warn --sim 1+2@v1.33.4";
    let ran = Kup::new().run(&format!("rehearse {job} --seeds 1"));
    let prepare = ran.stdout.split_once("\nbefore the real run:\n").expect(&ran.stdout).1;
    for text in
        [" has no ready replicas for ", "  - check etcd ", "  - see what a pause looks like: `kup run "]
    {
        assert!(prepare.contains(text), "{prepare}");
    }
}
