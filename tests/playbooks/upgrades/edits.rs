//! After an upgrade, every manual edit is still in effect, even one that is newer than the plan.

use engine::event::{Event, Outcome};
use engine::scheduler::Input;
use runtime::journal::RunStore;
use serde_json::{Value, json};
use sim::world::lock;
use sim::{Cluster, Shape};

use crate::support::simulation::{Job, Point, SimulatedRun, ann, shipped};

const FLAGS: &str = "/var/lib/kubelet/kubeadm-flags.env";
const JOB: Job = Job { playbook: "kubeadm-minor", given: &[("target", "v1.34.2")], shape: "" };

async fn planned(cluster: &Cluster) -> SimulatedRun {
    SimulatedRun::on(cluster.clone(), &JOB, &shipped(JOB.playbook, "")).await
}

fn cluster(shape: &str) -> Cluster {
    Cluster::start(Shape::parse(shape).unwrap(), 7, Vec::new())
}

fn object(cluster: &Cluster, resource: &str, name: &str) -> Value {
    Value::clone(lock(&cluster.world).store.get(resource, "kube-system", name).unwrap())
}

fn edit_addons(cluster: &Cluster) {
    let store = &mut lock(&cluster.world).store;
    store
        .update("services", "kube-system", "kube-dns", |service| service["spec"]["type"] = json!("NodePort"));
    for (resource, name) in [("deployments", "coredns"), ("daemonsets", "kube-proxy")] {
        store.update(resource, "kube-system", name, |workload| {
            workload["spec"]["template"]["spec"]["hostAliases"] = json!([{ "ip": "192.0.2.7" }]);
        });
    }
}

fn assert_addons_are_kept_and_upgraded(cluster: &Cluster) {
    assert_eq!(object(cluster, "services", "kube-dns")["spec"]["type"], "NodePort");
    for (resource, name, tag) in
        [("deployments", "coredns", ":v1.12.1"), ("daemonsets", "kube-proxy", ":v1.34.2")]
    {
        let pod = &object(cluster, resource, name)["spec"]["template"]["spec"];
        assert_eq!(pod["hostAliases"][0]["ip"], "192.0.2.7", "{name}");
        assert!(pod["containers"][0]["image"].as_str().unwrap().ends_with(tag), "{pod}");
    }
}

fn edit_flags(cluster: &Cluster, node: &str, edit: impl Fn(String) -> String) {
    let files = &mut lock(&cluster.world).nodes[node].files;
    let edited = edit(files.text(FLAGS).unwrap());
    files.write(FLAGS, edited, 0o644);
}

fn flags(cluster: &Cluster, node: &str) -> String {
    lock(&cluster.world).nodes[node].files.text(FLAGS).unwrap()
}

fn failures(run: &SimulatedRun, store: &RunStore) -> String {
    let failed = run.events(store).into_iter().filter(|event| matches!(event, Event::StepFailed { .. }));
    format!("{:?}", Vec::from_iter(failed))
}

#[tokio::test(start_paused = true)]
async fn edited_addons_get_only_a_new_image() {
    for shape in ["1+0@v1.33.4", "3+2@v1.33.4"] {
        let (cluster, root) = (cluster(shape), tempfile::tempdir().unwrap());
        let run = planned(&cluster).await;
        edit_addons(&cluster);

        let store = RunStore::new(root.path());
        assert_eq!(run.begin(&store, None).await, Some(Outcome::Done), "{}", failures(&run, &store));
        assert_addons_are_kept_and_upgraded(&cluster);
    }
}

#[tokio::test(start_paused = true)]
async fn a_kill_loses_no_edit_and_no_image() {
    for changes in (1..).step_by(3) {
        let (cluster, root) = (cluster("1+0@v1.33.4"), tempfile::tempdir().unwrap());
        edit_addons(&cluster);
        edit_flags(&cluster, "cp1", |text| format!("# ours\n{text}KUBELET_EXTRA_ARGS=--max-pods=66\n"));
        let (run, store) = (planned(&cluster).await, RunStore::new(root.path()));
        if run.begin(&store, Some(Point::Change(changes))).await.is_some() {
            return assert!(changes > 10);
        }

        let resume = Input::StartRun { by: "ann".into(), why: String::new() };
        assert_eq!(run.resume(&store, &ann(), resume).await, Outcome::Done, "{changes}");
        assert_addons_are_kept_and_upgraded(&cluster);
        assert!(flags(&cluster, "cp1").contains("--max-pods=66"), "{changes}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_variable_in_the_flags_file_blocks_the_plan_or_stops_the_step() {
    let with_proxy = |text| format!("{text}HTTP_PROXY=http://proxy.example\n");
    let (cluster, root) = (cluster("1+2@v1.33.4"), tempfile::tempdir().unwrap());
    let run = planned(&cluster).await;
    edit_flags(&cluster, "w1", with_proxy);

    let program = shipped(JOB.playbook, "");
    let ports = cluster.ports();
    for (given, is_blocked) in
        [(JOB.given, true), (&[("target", "v1.34.2"), ("overwrite_edits", "allow")], false)]
    {
        let plan =
            crate::support::simulation::planned(&cluster, &ports, &program, given, &[], "/job".as_ref())
                .await;
        assert_eq!(!plan.failed.blockers.is_empty(), is_blocked);
    }

    let store = RunStore::new(root.path());
    assert_eq!(run.begin(&store, None).await, Some(Outcome::Paused));
    assert!(failures(&run, &store).contains("would lose the variable HTTP_PROXY"));
    assert!(flags(&cluster, "w1").contains("HTTP_PROXY"));
}

#[tokio::test(start_paused = true)]
async fn a_kubelet_setting_that_is_newer_than_the_preflight_stops_kubeadm() {
    const CONFIG: &str = "/var/lib/kubelet/config.yaml";
    let edit = r#"at workers { before { each node in workers { ensure line "/var/lib/kubelet/config.yaml" "maxPods: 250" } } }"#;
    let (cluster, root) = (cluster("1+2@v1.33.4"), tempfile::tempdir().unwrap());
    let run = SimulatedRun::on(cluster.clone(), &JOB, &shipped(JOB.playbook, edit)).await;

    let store = RunStore::new(root.path());
    assert_eq!(run.begin(&store, None).await, Some(Outcome::Paused));
    assert!(failures(&run, &store).contains("has maxPods: 250"), "{}", failures(&run, &store));
    assert!(lock(&cluster.world).nodes["w1"].files.text(CONFIG).unwrap().contains("maxPods: 250"));
}
