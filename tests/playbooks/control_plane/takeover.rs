//! Before kup takes something from a control plane node, it counts what can really take over. If that does not take over, kup
//! gives it back.

use async_trait::async_trait;
use dsl::program::Program;
use runtime::port::{Command, Encryption, Output, Shell, ShellError, Shells};
use sim::world::SharedWorld;

use super::*;
use crate::support::Kup;
use crate::support::simulation::Repository;

const KEEPALIVED: &str = "virtual_address = \"keepalived\"";
const KUBE_VIP: &str = "virtual_address = \"kube-vip\"";
const BROKEN: &str = "broken_failover = true";
const ADDRESS: &str = "10.77.255.10";
const VIP_MANIFEST: &str = "/etc/kubernetes/manifests/kube-vip.yaml";

/// Takes some nodes out of service at once, for a change that stops nothing.
const WORK: &str = r#"
playbook "Work on control plane nodes"

param which: nodes = control_plane where name == "cp1"
param drains: bool = false

stage work {
  each node in which batch=3 {
    allow one-control-plane-at-a-time "nothing stops"
    if drains { drain }
    leave service
    run command "sleep 20" { undo { run command "true" } }
    return to service
    if drains { uncordon }
  }
}

on failure { pause "look" }
"#;

/// A run of [`WORK`].
struct Work {
    run: SimulatedRun,
    store: RunStore,
    _kup: Kup,
}

impl Work {
    async fn on(cluster: &Cluster, given: Given) -> Work {
        let kup = Kup::new().with("p.kup", WORK);
        let checked = dsl::check(kup.path("p.kup").to_str().unwrap(), &Repository(""), stdlib::PRELUDE);
        let program: Program = checked.program.unwrap_or_else(|| panic!("{:?}", checked.diagnostics));
        let job = Job { playbook: "node-reboot", given, shape: "" };
        let run = SimulatedRun::on(cluster.clone(), &job, &program).await;
        Work { run, store: RunStore::new(kup.state()), _kup: kup }
    }

    /// Lets a node show one more address while a condition holds.
    fn show_address(&mut self, node: &'static str, address: &'static str, holds: fn(&World) -> bool) {
        let shells = self.run.ports.shells.clone();
        let world = self.run.cluster.world.clone();
        self.run.ports.shells = Arc::new(OneMoreAddress { shells, world, node, address, holds });
    }

    /// Returns how the run has ended, and all its events.
    async fn result(&self) -> (Outcome, String) {
        let outcome = self.run.begin(&self.store, None).await.unwrap();
        (outcome, json!(self.run.events(&self.store)).to_string())
    }
}

#[derive(Clone)]
struct OneMoreAddress {
    shells: Arc<dyn Shells>,
    world: SharedWorld,
    node: &'static str,
    address: &'static str,
    holds: fn(&World) -> bool,
}

impl Shells for OneMoreAddress {
    fn on(&self, ssh: &str) -> Arc<dyn Shell> {
        if ssh == self.node { Arc::new(self.clone()) } else { self.shells.on(ssh) }
    }

    fn here(&self) -> Arc<dyn Shell> {
        self.shells.here()
    }
}

#[async_trait]
impl Shell for OneMoreAddress {
    async fn run(&self, command: &Command) -> Result<Output, ShellError> {
        let mut output = self.shells.on(self.node).run(command).await?;
        if command.argv[0] == "ip" && (self.holds)(&lock(&self.world)) {
            output.stdout.push_str(&format!("2: eth0    inet {}/32 scope global eth0\n", self.address));
        }
        Ok(output)
    }

    async fn read(&self, path: &str) -> Result<Option<Vec<u8>>, ShellError> {
        self.shells.on(self.node).read(path).await
    }

    async fn write(&self, path: &str, content: &[u8], mode: u32) -> Result<(), ShellError> {
        self.shells.on(self.node).write(path, content, mode).await
    }

    async fn fetch(
        &self,
        path: &str,
        into: &Path,
        encryption: Option<&dyn Encryption>,
    ) -> Result<u64, ShellError> {
        self.shells.on(self.node).fetch(path, into, encryption).await
    }
}

/// Adds up the time in which the API does not answer.
fn outage(cluster: &Cluster) -> Arc<Mutex<Duration>> {
    const MOMENT: Duration = Duration::from_millis(250);
    let total = Arc::new(Mutex::new(Duration::ZERO));
    let own = total.clone();
    let world = cluster.world.clone();
    tokio::spawn(async move {
        loop {
            tokio::time::sleep(MOMENT).await;
            if !lock(&world).api_up() {
                *lock(&own) += MOMENT;
            }
        }
    });
    total
}

fn is_in_service(cluster: &Cluster, node: &str) -> bool {
    let world = lock(&cluster.world);
    !world.nodes[node].files.exists("/var/lib/kup/out-of-service") && !world.local_files.exists(node)
}

#[test]
fn an_address_that_no_node_takes_is_back_within_seconds() {
    for (shape, program) in [(KEEPALIVED, "keepalived"), (KUBE_VIP, "kube-vip")] {
        sim::runtime().block_on(async {
            let cluster = cluster(&format!("{shape}\n{BROKEN}"));
            let outage = outage(&cluster);
            let (outcome, events) = Work::on(&cluster, &[LEAVE, JOIN]).await.result().await;

            assert_eq!(outcome, Outcome::Paused);
            assert!(events.contains(&format!("{program} did not fail over")), "{events}");
            assert!(events.contains(&format!("no other node took over the VIP {ADDRESS}")), "{events}");
            assert!(events.contains("kup resume --set turn_off=handover"), "{events}");
            assert!(*lock(&outage) < Duration::from_secs(10), "{outage:?}");
            assert_eq!(lock(&cluster.world).address_holder(), Some("cp1"));
            assert!(is_in_service(&cluster, "cp1"));
        });
    }
}

#[test]
fn the_command_of_the_pause_continues_without_the_handover() {
    let shape = format!("version = \"v1.33.4\"\ncontrol_plane = 3\nworkload = []\n{KEEPALIVED}\n{BROKEN}\n");
    let kup = Kup::new().with("shape.toml", &shape);
    kup.run_args(&["run", "std/certs-renew", "--set", "left=320d", "--sim", "shape.toml", "--yes"])
        .says("keepalived did not fail over");
    kup.run_args(&["resume", "--set", "turn_off=handover", "--yes"]).exits(0);
}

#[test]
fn the_node_takes_its_address_back_by_itself_if_kup_is_killed_in_the_handover() {
    for shape in [KEEPALIVED, KUBE_VIP] {
        sim::runtime().block_on(async {
            let cluster = cluster(&format!("{shape}\n{BROKEN}"));
            let work = Work::on(&cluster, &[]).await;
            tokio::select! {
                (outcome, _) = work.result() => panic!("{outcome:?}"),
                () = until(&cluster, |world| world.address_holder().is_none()) => {}
            }
            tokio::time::sleep(Duration::from_secs(50)).await;
            assert_eq!(lock(&cluster.world).address_holder(), Some("cp1"), "{shape}");
        });
    }
}

#[test]
fn of_three_nodes_that_leave_at_once_one_keeps_the_address_and_its_clients() {
    const ALL: (&str, &str) = ("which", "cp1,cp2,cp3");
    // The lock for all lanes belongs to the watch of the workloads. Here, only a run with drains has it.
    let jobs: [(Given, usize); 2] = [(&[ALL, LEAVE, JOIN, ("drains", "true")], 1), (&[ALL, LEAVE, JOIN], 3)];
    for (given, most) in jobs {
        sim::runtime().block_on(async {
            let cluster = cluster(&format!("{KEEPALIVED}\nworkload = []"));
            let outage = outage(&cluster);
            let (outcome, events) = Work::on(&cluster, given).await.result().await;

            assert_eq!(outcome, Outcome::Done, "{events}");
            assert_eq!(*lock(&outage), Duration::ZERO);
            let keeps = |node: &&str| !commands(&cluster, node).contains("systemctl stop keepalived");
            assert!((1..=most).contains(&NODES.into_iter().filter(keeps).count()), "{events}");
            assert!(events.contains("stays in the load balancer"), "{events}");
        });
    }
}

#[test]
fn a_node_returns_to_a_load_balancer_that_has_no_other_server() {
    sim::runtime().block_on(async {
        let cluster = cluster("");
        let mut work = Work::on(&cluster, &[LEAVE, JOIN]).await;
        let client = work.run.ports.kube.clone().unwrap();
        let world = cluster.world.clone();
        let balancer = tower::service_fn(move |request: http::Request<kube::client::Body>| {
            let client = client.clone();
            let has_server = !lock(&world).local_files.exists("cp1");
            async move {
                if has_server {
                    return client.send(request).await;
                }
                Ok(http::Response::builder().status(503).body(kube::client::Body::empty()).unwrap())
            }
        });
        work.run.ports.kube = Some(kube::Client::new(balancer, "default"));

        let (outcome, events) = work.result().await;
        assert_eq!(outcome, Outcome::Paused);
        assert!(events.contains("the load balancer did not fail over"), "{events}");
        assert!(!lock(&cluster.world).local_files.exists("cp1"));
    });
}

#[test]
fn a_daemon_set_of_kube_vip_is_not_taken_for_the_static_pod() {
    sim::runtime().block_on(async {
        let cluster = cluster(KUBE_VIP);
        let spec = json!({ "nodeName": "cp1", "containers": [{ "name": "kube-vip", "image": "kube-vip:1" }] });
        let metadata = json!({ "namespace": "kube-system", "name": "kube-vip-x7k2p" });
        let status = json!({ "phase": "Running" });
        let pod = json!({ "apiVersion": "v1", "kind": "Pod", "metadata": metadata, "spec": spec, "status": status });
        lock(&cluster.world).store.create(pod);

        let (outcome, events) = Work::on(&cluster, &[]).await.result().await;
        assert_eq!(outcome, Outcome::Done, "{events}");
        assert!(events.contains("kube-vip is stopped"), "{events}");
    });
}

fn runs_kube_vip(world: &World) -> bool {
    world.nodes["cp1"].files.exists(VIP_MANIFEST)
}

#[test]
fn an_address_that_stays_on_its_node_is_not_handed_over() {
    sim::runtime().block_on(async {
        let cluster = cluster(KUBE_VIP);
        let mut work = Work::on(&cluster, &[]).await;
        work.show_address("cp1", ADDRESS, |_| true);

        let (outcome, events) = work.result().await;
        assert_eq!(outcome, Outcome::Paused);
        assert!(events.contains(&format!("the VIP {ADDRESS} was not released")), "{events}");
        assert!(runs_kube_vip(&lock(&cluster.world)));
    });
}

#[test]
fn another_address_that_no_node_takes_comes_back_and_the_run_continues() {
    sim::runtime().block_on(async {
        let cluster = cluster(KUBE_VIP);
        let mut work = Work::on(&cluster, &[]).await;
        work.show_address("cp1", "10.77.255.20", runs_kube_vip);

        let (outcome, events) = work.result().await;
        assert_eq!(outcome, Outcome::Done, "{events}");
        assert!(events.contains("no other node took over the VIP 10.77.255.20"), "{events}");
        assert!(!events.contains("kube-vip is stopped"), "{events}");
    });
}

#[test]
fn an_address_that_moves_to_a_worker_is_not_lost() {
    sim::runtime().block_on(async {
        let cluster = cluster(KUBE_VIP);
        let mut work = Work::on(&cluster, &[]).await;
        work.show_address("cp1", "10.77.255.20", runs_kube_vip);
        work.show_address("w1", "10.77.255.20", |world| !runs_kube_vip(world));

        let (outcome, events) = work.result().await;
        assert_eq!(outcome, Outcome::Done, "{events}");
        assert!(!events.contains("did not fail over"), "{events}");
    });
}

#[test]
fn kube_vip_keeps_running_for_a_service_that_only_its_node_can_serve() {
    for (endpoint, stays) in [("cp1", true), ("cp2", false)] {
        sim::runtime().block_on(async {
            let cluster = cluster(KUBE_VIP);
            {
                let mut world = lock(&cluster.world);
                let container =
                    json!({ "name": "kube-vip", "env": [{ "name": "svc_enable", "value": "true" }] });
                let pod =
                    json!({ "metadata": { "name": "kube-vip" }, "spec": { "containers": [container] } });
                world.nodes["cp1"].files.write(VIP_MANIFEST, pod.to_string(), 0o600);

                let labels = json!({ "kubernetes.io/service-name": "web" });
                let metadata = json!({ "namespace": "shop", "name": "web", "labels": labels });
                let spec = json!({ "type": "LoadBalancer", "externalTrafficPolicy": "Local" });
                let status = json!({ "loadBalancer": { "ingress": [{ "ip": ADDRESS }] } });
                world.store.create(
                    json!({ "kind": "Service", "metadata": metadata, "spec": spec, "status": status }),
                );
                let endpoints = json!([{ "nodeName": endpoint }]);
                world
                    .store
                    .create(json!({ "kind": "EndpointSlice", "metadata": metadata, "endpoints": endpoints }));
            }

            let (outcome, events) = Work::on(&cluster, &[]).await.result().await;
            assert_eq!(outcome, Outcome::Done, "{events}");
            assert_eq!(
                events.contains("Service shop/web has `externalTrafficPolicy: Local`"),
                stays,
                "{events}"
            );
            assert_eq!(commands(&cluster, "cp1").contains(VIP_MANIFEST), !stays);
        });
    }
}

#[test]
fn the_static_pods_keep_running_if_the_api_needs_them() {
    const STOP: &str = "systemctl stop kubelet";
    sim::runtime().block_on(async {
        let cluster = Cluster::start(Shape::parse("2+0@v1.33.4").unwrap(), 7, Vec::new());
        run(&cluster, MINOR, &[TARGET]).await;
        assert!(!commands(&cluster, "cp1").contains(STOP));
    });
    sim::runtime().block_on(async {
        let cluster = cluster("");
        edit_configuration(&cluster, "api.sim:6443", "cp1:6443");
        run(&cluster, MINOR, &[TARGET]).await;
        assert_eq!(NODES.map(|node| commands(&cluster, node).contains(STOP)), [false, true, true]);
    });
}

#[test]
fn a_setting_turns_off_the_handover_and_the_move_of_the_leader() {
    const OFF: Given = &[("target", "v1.33.5"), ("turn_off", "handover,leader_move")];
    let jobs: [(Given, bool); 2] = [(&[("target", "v1.33.5")], true), (OFF, false)];
    for (given, is_on) in jobs {
        sim::runtime().block_on(async {
            let cluster = cluster(KEEPALIVED);
            run(&cluster, "kubeadm-patch", given).await;
            let all = commands(&cluster, "cp1");
            for command in ["systemctl stop keepalived", "move-leader"] {
                assert_eq!(all.contains(command), is_on, "{command}");
            }
        });
    }
}
