//! A node passes its test only on evidence. These tests edit what simulated nodes answer, for faults that the simulator lacks.
//! The lab has the real ones.

use std::path::Path;

use async_trait::async_trait;
use runtime::port::{Command, Encryption, OnceOutput, Output, Shell, ShellError, Shells};
use serde_json::json;
use sim::world::{ActiveFault, FaultKind};

use super::node_test::{WEB, with_fault};
use super::*;

/// Tests the workers without changing them.
const TEST: &str = "playbook \"Test\"\nstage test { each node in workers {\n read command \"true\"\n try node\n} }\non failure { pause \"look\" }\n";

/// One run of a script on a node.
struct Call<'c> {
    world: &'c World,
    node: &'c str,
    args: &'c [String],
}

impl Call<'_> {
    fn has_rebooted(&self, node: &str) -> bool {
        self.world.nodes[node].boots > 1
    }

    /// Lets the first `count` connections of `kup-test-reach` to matching targets have another result.
    fn answer(&self, output: &mut Output, target: &str, count: usize, result: &str) {
        for (number, _) in self.args[2..].iter().enumerate().filter(|(_, own)| own.contains(target)) {
            output.stdout =
                output.stdout.replacen(&format!("{number} open"), &format!("{number} {result}"), count);
        }
    }
}

type Edit = Arc<dyn Fn(&str, &Command, &mut Output) + Send + Sync>;

/// Edits each output of a script.
fn edit(trial: &mut Trial, script: &'static str, change: impl FnMut(Call<'_>, &mut Output) + Send + 'static) {
    let (world, change) = (trial.run.cluster.world.clone(), Arc::new(Mutex::new(change)));
    let edit: Edit = Arc::new(move |node, command, output| {
        if let Some(at) = command.argv.iter().position(|word| word == script) {
            lock(&change)(Call { world: &lock(&world), node, args: &command.argv[at + 1..] }, output);
        }
    });
    trial.run.ports.shells = Arc::new(EditedShells(trial.run.ports.shells.clone(), edit));
}

struct EditedShells(Arc<dyn Shells>, Edit);

impl Shells for EditedShells {
    fn on(&self, ssh: &str) -> Arc<dyn Shell> {
        Arc::new(EditedShell(self.0.on(ssh), self.1.clone(), ssh.to_string()))
    }

    fn here(&self) -> Arc<dyn Shell> {
        self.0.here()
    }
}

struct EditedShell(Arc<dyn Shell>, Edit, String);

#[async_trait]
impl Shell for EditedShell {
    async fn run(&self, command: &Command) -> Result<Output, ShellError> {
        let mut output = self.0.run(command).await?;
        self.1(&self.2, command, &mut output);
        Ok(output)
    }

    async fn read(&self, path: &str) -> Result<Option<Vec<u8>>, ShellError> {
        self.0.read(path).await
    }

    async fn write(&self, path: &str, content: &[u8], mode: u32) -> Result<(), ShellError> {
        self.0.write(path, content, mode).await
    }

    async fn fetch(
        &self,
        path: &str,
        into: &Path,
        encryption: Option<&dyn Encryption>,
    ) -> Result<u64, ShellError> {
        self.0.fetch(path, into, encryption).await
    }

    async fn once(&self, command: &Command, marker: &str) -> Result<OnceOutput, ShellError> {
        self.0.once(command, marker).await
    }
}

/// Lets each host print these facts before its reboot, and others after it.
fn host_facts(trial: &mut Trial, before: &'static str, after: &'static str) {
    edit(trial, "kup-test-host", move |call, output| {
        output.stdout += if call.has_rebooted(call.node) { after } else { before };
    });
}

async fn healthy() -> Trial {
    Trial::new(&shape(2, &[WEB])).await
}

async fn with_object(given: Given, object: Value) -> Trial {
    Trial::prepared(&shape(2, &[WEB]), given, |world| drop(world.store.create(object))).await
}

/// Returns a Deployment without pods that uses a hostPath below /mnt/media.
fn media() -> Value {
    let labels = json!({"app": "media"});
    let pod = json!({"volumes": [{"name": "m", "hostPath": {"path": "/mnt/media/films"}}], "containers": [{"name": "c", "image": "media:1"}]});
    let spec = json!({"replicas": 0, "selector": {"matchLabels": labels}, "template": {"metadata": {"labels": labels}, "spec": pod}});
    json!({"apiVersion": "apps/v1", "kind": "Deployment", "metadata": {"namespace": "shop", "name": "media"}, "spec": spec})
}

async fn stops_at_w1(trial: &Trial, text: &str) {
    assert_eq!(trial.begin().await, Outcome::Paused, "{text}");
    assert_eq!(trial.drained(), ["w1"]);
    trial.status_has(&["w1 failed its node test", text]);
}

#[tokio::test(start_paused = true)]
async fn lucky_rounds_do_not_pass_a_lossy_node_but_a_late_network_passes() {
    for (last_bad_round, outcome) in [(usize::MAX, Outcome::Paused), (9, Outcome::Done)] {
        let mut trial = healthy().await;
        let mut round = 0;
        edit(&mut trial, "kup-test-reach", move |call, output| {
            if call.node == "w1" && call.has_rebooted("w1") && call.args[0] != "0" {
                if round % 3 == 0 && round <= last_bad_round {
                    call.answer(output, "10.96.0.1,", 1, "silent");
                }
                round += 1;
            }
        });
        assert_eq!(trial.begin().await, outcome);
        assert!(trial.journal().contains("intermittently"));
    }
}

#[tokio::test(start_paused = true)]
async fn servfail_is_no_answer() {
    let mut trial = healthy().await;
    edit(&mut trial, "kup-test-reach", |call, output| {
        if call.has_rebooted(call.node) {
            call.answer(output, "dns,10.96.0.10,", usize::MAX, "rcode-2");
        }
    });
    stops_at_w1(&trial, "SERVFAIL").await;
}

#[tokio::test(start_paused = true)]
async fn a_blocked_node_port_stops_the_run_unless_its_service_is_down_everywhere() {
    let spec = json!({"type": "NodePort", "ports": [{"port": 80, "nodePort": 30080}, {"port": 3306, "nodePort": 30306}]});
    let service = json!({"apiVersion": "v1", "kind": "Service", "metadata": {"namespace": "shop", "name": "front"}, "spec": spec});
    let blocked = async |given: Given, is_everywhere: bool| {
        let mut trial = with_object(given, service.clone()).await;
        edit(&mut trial, "kup-test-reach", move |call, output| {
            assert!(!call.args.concat().contains("30306"), "kup connects to a database");
            let address = if is_everywhere { "" } else { &call.world.nodes["w1"].address };
            if call.has_rebooted("w1") {
                call.answer(output, &format!("{address},30080"), usize::MAX, "silent");
            }
        });
        trial
    };

    stops_at_w1(
        &blocked(&[], false).await,
        "other nodes cannot reach its NodePort 30080 (Service shop/front",
    )
    .await;
    assert_eq!(blocked(&[("turn_off", "node_ports")], false).await.begin().await, Outcome::Done);

    let trial = blocked(&[], true).await;
    assert_eq!(trial.begin().await, Outcome::Done);
    trial.status_has(&["NodePort 30080, because it fails on other nodes too"]);
}

#[tokio::test(start_paused = true)]
async fn a_mount_matters_if_a_workload_uses_it_even_without_a_pod() {
    let mut trial = with_object(&[], media()).await;
    host_facts(&mut trial, "mount /mnt/media nfs4\n", "");
    stops_at_w1(&trial, "/mnt/media is not mounted, and Deployment shop/media uses it").await;

    let mut trial = with_object(&[], media()).await;
    host_facts(&mut trial, "mount /mnt/iso iso9660\nmount /var/lib/containerd/tmpmounts/1 tmpfs\n", "");
    assert_eq!(trial.begin().await, Outcome::Done);
    trial.kup.run("report").prints("/mnt/iso is not mounted");
}

#[tokio::test(start_paused = true)]
async fn a_mount_matters_if_a_host_path_is_a_symlink_to_it() {
    let mut trial = with_object(&[], media()).await;
    host_facts(&mut trial, "mount /mnt/disk1 ext4\n", "");
    edit(&mut trial, "kup-test-links", |_, output| {
        output.stdout = output.stdout.replace("/mnt/media", "/mnt/disk1");
    });
    stops_at_w1(&trial, "/mnt/disk1 is not mounted, and Deployment shop/media uses it").await;
}

#[tokio::test(start_paused = true)]
async fn a_lost_data_mount_keeps_the_node_cordoned_even_during_an_outage() {
    let mut trial = Trial::prepared(&shape(1, &[WEB]), &[], |world| drop(world.store.create(media()))).await;
    trial.run.measures = true;
    host_facts(&mut trial, "mount /mnt/media nfs4\n", "");

    stops_at_w1(&trial, "/mnt/media is not mounted").await;
    assert_eq!(trial.world(|world| (is_cordoned(world, "w1"), ready(world, "web"))), (true, 0));
}

#[tokio::test(start_paused = true)]
async fn routes_storage_services_and_service_updates_must_return() {
    let cases = [
        ("route 192.0.2.0/24 static\n", "", "the route to 192.0.2.0/24 is missing"),
        ("service multipathd running\n", "", "multipathd is not running, but volumes depend on it"),
        ("proxy now 9\nproxy synced-all 5\n", "proxy now 99\n", "kube-proxy is not applying Service changes"),
        ("proxy now 9\nproxy synced-all 5\n", "", "node-test@w1:service-updates"),
    ];
    for (before, after, text) in cases {
        let mut trial = healthy().await;
        host_facts(&mut trial, before, after);
        stops_at_w1(&trial, text).await;
    }
}

#[tokio::test(start_paused = true)]
async fn a_host_that_kup_cannot_read_fails_if_it_could_before_and_is_a_gap_otherwise() {
    for was_readable in [true, false] {
        let mut trial = healthy().await;
        edit(&mut trial, "kup-test-host", move |call, output| {
            if call.has_rebooted(call.node) || !was_readable {
                (output.code, output.stderr) = (2, "awk: cannot allocate memory".to_string());
            }
        });
        if was_readable {
            stops_at_w1(&trial, "kup cannot test the host again").await;
        } else {
            assert_eq!(trial.begin().await, Outcome::Done);
            trial.status_has(&["On w1, w2, kup did not test the host"]);
        }
    }
}

#[tokio::test(start_paused = true)]
async fn a_full_node_gets_its_baseline_after_the_drain() {
    let trial = with_fault(FaultKind::OpenFiles, &["w1"]).await;
    trial.follow(|world| {
        let names: Vec<Value> =
            world.store.list_in("pods", "kube-system").map(|pod| pod["metadata"]["name"].clone()).collect();
        for name in names.iter().filter_map(Value::as_str).filter(|name| name.starts_with("kup-test-w1")) {
            if !is_cordoned(world, "w1") {
                world.store.update("pods", "kube-system", name, |pod| {
                    pod["status"] = json!({"phase": "Failed", "reason": "OutOfpods"})
                });
            }
        }
    });
    stops_at_w1(&trial, "node-test@open-files").await;
    assert!(trial.journal().contains("\"full\""));
}

#[tokio::test(start_paused = true)]
async fn the_damage_of_the_run_is_no_baseline_for_the_next_node() {
    let mut trial = healthy().await;
    edit(&mut trial, "kup-test-reach", |call, output| {
        if call.has_rebooted("w1") && !is_cordoned(call.world, "w1") {
            call.answer(output, "dns,10.96.0.10,", usize::MAX, "silent");
        }
    });
    assert_eq!(trial.begin().await, Outcome::Paused);
    assert_eq!(trial.drained(), ["w1"]);
    trial.status_has(&["the cluster regressed during this run"]);

    assert_eq!(trial.accept("cluster-regression@dns").await, Outcome::Done);
    assert_eq!(trial.drained(), ["w1", "w2"]);
}

#[tokio::test(start_paused = true)]
async fn the_only_node_returns_without_the_registry_that_it_runs() {
    for (error, outcome) in
        [("connection refused", Outcome::Done), ("x509: unknown certificate", Outcome::Paused)]
    {
        let mut trial =
            Trial::of(&REBOOT.replace("in workers", "in nodes"), &shape(0, &[]), &[], |_| ()).await;
        edit(&mut trial, "kup-test-registries", move |call, output| {
            if is_cordoned(call.world, "cp1") {
                output.stdout = output.stdout.replace("not found", error);
            }
        });
        assert_eq!(trial.begin().await, outcome);
        trial.status_has(&["the registry"]);
    }
}

#[tokio::test(start_paused = true)]
async fn a_dead_network_fails_without_a_baseline_unless_a_policy_explains_it() {
    for (app, outcome, text) in [
        (json!({"app": "other"}), Outcome::Paused, "other nodes fail in the same way"),
        (json!({}), Outcome::Done, "NetworkPolicy kube-system/deny"),
    ] {
        let trial = Trial::of(TEST, &shape(2, &[]), &[], |world| {
            for node in world.nodes.values_mut() {
                node.faults.push(ActiveFault { kind: FaultKind::Firewall, occurrences: 0, since: Some(Duration::ZERO) });
            }
            let spec = json!({"podSelector": {"matchLabels": app}, "policyTypes": ["Egress"]});
            let metadata = json!({"namespace": "kube-system", "name": "deny"});
            world.store.create(json!({"apiVersion": "networking.k8s.io/v1", "kind": "NetworkPolicy", "metadata": metadata, "spec": spec}));
        })
        .await;
        assert_eq!(trial.begin().await, outcome);
        trial.status_has(&[text]);
        assert!(!trial.journal().contains("on w1, check"), "the hint blames one node");
    }
}

#[tokio::test(start_paused = true)]
async fn a_registry_that_fails_in_the_baseline_is_a_gap() {
    let mut trial = healthy().await;
    edit(&mut trial, "kup-test-registries", |_, output| {
        output.stdout = output.stdout.replace("not found", "connection refused");
    });
    assert_eq!(trial.begin().await, Outcome::Done);
    trial.status_has(&["kup did not test the registry", "was unreachable before the change"]);
}

#[tokio::test(start_paused = true)]
async fn an_unchanged_node_must_serve_the_node_ports_that_its_peers_serve() {
    for (is_everywhere, outcome) in [(false, Outcome::Paused), (true, Outcome::Done)] {
        let spec = json!({"type": "NodePort", "ports": [{"port": 80, "nodePort": 30080}]});
        let metadata = json!({"namespace": "shop", "name": "front"});
        let service = json!({"apiVersion": "v1", "kind": "Service", "metadata": metadata, "spec": spec});
        let mut trial = Trial::of(TEST, &shape(2, &[]), &[], |world| drop(world.store.create(service))).await;
        edit(&mut trial, "kup-test-reach", move |call, output| {
            let address = if is_everywhere { "" } else { &call.world.nodes["w1"].address };
            call.answer(output, &format!("{address},30080"), usize::MAX, "silent");
        });

        assert_eq!(trial.begin().await, outcome);
        trial.status_has(&["NodePort 30080"]);
    }
}

/// Plans a reboot with an ingress DaemonSet. `answer` gets the seconds since the first connection after the reboot of w1.
async fn with_ingress(startup: &str, answer: fn(Option<u64>) -> &'static str) -> Trial {
    let ingress = format!(r#"name = "ingress", kind = "DaemonSet", startup = "{startup}""#);
    let mut trial = Trial::prepared(&shape(2, &[WEB, &ingress]), &[], |world| {
        world.store.update("daemonsets", "shop", "ingress", |set| {
            set["spec"]["template"]["spec"]["containers"][0]["ports"] =
                json!([{ "containerPort": 8000, "hostPort": 80 }]);
        });
    })
    .await;
    tokio::time::sleep(Duration::from_secs(1800)).await;

    // The pod is replaced during the node test, because `wait healthy` would wait for an earlier start.
    trial.when(
        |world| world.nodes["w1"].boots > 1 && !pods(world, "kup-node-test").is_empty(),
        |world| {
            for pod in pods(world, "ingress").iter().filter(|pod| pod["spec"]["nodeName"] == "w1") {
                world.store.remove("pods", "shop", pod["metadata"]["name"].as_str().unwrap());
            }
        },
    );

    let mut rebooted = None;
    edit(&mut trial, "kup-test-reach", move |call, output| {
        let target = format!("tcp,{},80", call.world.nodes["w1"].address);
        let Some(number) = call.args[2..].iter().position(|own| *own == target) else { return };
        let since = call
            .has_rebooted("w1")
            .then(|| rebooted.get_or_insert_with(tokio::time::Instant::now).elapsed().as_secs());
        output.stdout =
            output.stdout.replace(&format!("{number} refused"), &format!("{number} {}", answer(since)));
    });
    trial
}

#[tokio::test(start_paused = true)]
async fn a_blocked_host_port_stops_the_run() {
    for startup in ["0s", "200s"] {
        let trial = with_ingress(startup, |since| if since.is_some() { "silent" } else { "open" }).await;
        stops_at_w1(&trial, "other nodes cannot reach its host port 80 (DaemonSet shop/ingress").await;
        trial.status_has(&["node-test@w1:host-port-80"]);
    }
}

#[tokio::test(start_paused = true)]
async fn a_local_slow_or_removed_host_port_passes() {
    let local = with_ingress("0s", |_| "refused").await;
    local.expect(local.begin().await, Outcome::Done);
    local.status_lacks("host port");

    let without_probe =
        with_ingress("0s", |since| if matches!(since, Some(..200)) { "refused" } else { "open" }).await;
    without_probe.expect(without_probe.begin().await, Outcome::Done);

    let slow =
        with_ingress("500s", |since| if matches!(since, Some(..400)) { "silent" } else { "open" }).await;
    slow.expect(slow.begin().await, Outcome::Done);
    slow.status_has(&["host port 80, because the pod of DaemonSet shop/ingress is not Ready"]);

    let removed = with_ingress("0s", |since| if since.is_some() { "refused" } else { "open" }).await;
    removed.at_cordon("w1", |world| {
        world.store.remove("daemonsets", "shop", "ingress");
        for pod in pods(world, "ingress") {
            world.store.remove("pods", "shop", pod["metadata"]["name"].as_str().unwrap());
        }
    });
    removed.expect(removed.begin().await, Outcome::Done);
}

#[tokio::test(start_paused = true)]
async fn the_answer_of_a_mirror_leaves_its_registry_untested() {
    let mut trial = healthy().await;
    edit(&mut trial, "kup-test-registries", |_, output| {
        output.stdout = output.stdout.replacen(' ', " [mirrored] ", 1)
    });
    trial.expect(trial.begin().await, Outcome::Done);
    trial.status_has(&["kup did not test the registries behind a mirror"]);
}
