//! A cluster with a lost node: the printed commands lead to a finished upgrade.

use crate::cli::run_id;
use crate::support::{Kup, Ran, by_hand};

const NO_WORKLOADS: &str = "workload = []";

/// Three replicas on different nodes, of which one may be down.
const DATABASE: &str = r#"
workload = [{ name = "db", namespace = "shop", kind = "StatefulSet", replicas = 3, one_per_node = true }]
budget = [{ name = "db", namespace = "shop", max_unavailable = 1 }]
"#;

/// A simulated cluster that several commands work on.
struct Cluster {
    kup: Kup,
    sim: String,
}

impl Cluster {
    /// Creates a cluster, and breaks it with a command on a node.
    fn broken(servers: usize, workers: usize, workloads: &str, node: &str, command: &str) -> Cluster {
        let shape = format!(
            "version = \"v1.33.4\"\ncontrol_plane = {servers}\npool = [{{ name = \"w\", count = {workers} }}]\n{workloads}"
        );
        let kup = Kup::new().with("cluster.toml", shape);
        assert!(by_hand::enter(&kup, "cluster.toml", node, &[command.to_string()]));
        let sim = format!("run:{}", run_id(&kup));
        Cluster { kup, sim }
    }

    fn run(&self, line: &str) -> Ran {
        self.kup.run(&format!("{line} --sim {}", self.sim))
    }

    /// Runs a command on cp1. `options` exclude a lost worker from the playbook that does this.
    fn enter(&self, command: &str, options: &str) {
        let cluster = format!("{}{options}", self.sim);
        assert!(by_hand::enter(&self.kup, &cluster, "cp1", &[command.to_string()]), "{command}");
    }
}

/// Returns the quoted command with this beginning.
#[track_caller]
fn printed(ran: &Ran, start: &str) -> String {
    let text = format!("{}{}", ran.stderr, ran.stdout);
    text.split('`')
        .find(|part| part.starts_with(start))
        .unwrap_or_else(|| panic!("no `{start}` in {text}"))
        .to_string()
}

#[track_caller]
fn never_says(ran: &Ran, pieces: &[&str]) {
    let text = format!("{}{}", ran.stderr, ran.stdout);
    for piece in pieces {
        assert!(!text.contains(piece), "`{piece}` is in {text}");
    }
}

#[test]
fn a_dead_worker_is_removed_instead_of_relaxing_its_pdb() {
    for (fix, without) in [("kubectl delete node w1", ""), ("kubectl taint nodes w1", " --without w1")] {
        let cluster = Cluster::broken(1, 4, DATABASE, "w1", "poweroff");
        let refused =
            cluster.run("plan v1.34.2 --context eu").exits(8).says("make sure that it is powered off");
        refused.says("`kubectl --context eu delete node w1`");

        let plan = cluster.run("plan v1.34.2 --without w1").says("PDB shop/db is used up by a pod on w1");
        never_says(&plan, &["patch pdb", "relax", "bypass"]);
        cluster.enter(&printed(&plan, fix), " --without w1");
        cluster.run(&format!("upgrade v1.34.2 --yes{without}")).exits(0);
    }
}

#[test]
fn a_terminating_pod_on_a_dead_worker_is_no_spare_replica() {
    for limit in ["min_available = 1", "max_unavailable = 1"] {
        let web =
            format!("workload = [{{ name = 'web', replicas = 2 }}]\nbudget = [{{ name = 'web', {limit} }}]");
        let cluster = Cluster::broken(1, 3, &web, "w1", "poweroff");
        cluster.enter("kubectl cordon w3; sleep 10m", " --without w1");
        let refused =
            cluster.run("upgrade v1.34.2 --yes --without w1").exits(4).says("PDB default/web needs 1 pod ");

        cluster.enter(&printed(&refused, "kubectl uncordon w3"), " --without w1");
        cluster.run("upgrade v1.34.2 --yes --without w1").exits(0);
    }
}

#[test]
fn a_cordoned_worker_limits_only_a_batch_that_would_take_all_others() {
    let playbook = "playbook \"p\"\nstage s { each node in workers batch=2 {\ndrain\nuncordon\n} }\n";
    for (workers, is_limited) in [(3, true), (4, false)] {
        let cluster = Cluster::broken(1, workers, NO_WORKLOADS, "cp1", "kubectl cordon w3");
        std::fs::write(cluster.kup.path("p.kup"), playbook).unwrap();
        for command in ["plan p.kup", "plan p.kup --steps"] {
            let plan = cluster.run(command).exits(0).stdout;
            assert_eq!(plan.contains(": one at a time"), is_limited, "{plan}");
        }
    }
}

#[test]
fn a_replica_without_a_node_keeps_its_pdb() {
    let cluster = Cluster::broken(1, 3, DATABASE, "w1", "kubectl delete node w1; poweroff");
    let plan = cluster.run("plan v1.34.2").says("is already Pending, so add a node");
    never_says(&plan, &["patch pdb", "relax", "bypass"]);
}

#[test]
fn a_drain_that_waits_for_a_dead_worker_gives_the_same_advice() {
    let cluster = Cluster::broken(1, 4, DATABASE, "w1", "true");
    let playbook = "playbook \"Drain\" {\n  allow drain-first \"test\"\n  allow no-undo \"test\"\n  allow budget \"test\"\n}\n\
        stage one { each node in nodes where name == \"w2\" {\n\
        run command \"ssh w1 poweroff; sleep 4m\"\ndrain\nuncordon\n} }\n";
    std::fs::write(cluster.kup.path("drain.kup"), playbook).unwrap();
    let ran = cluster.run("run drain.kup --yes --without w1 --accept unjudged-steps --why test").exits(3);
    printed(&ran, "kubectl delete node w1");
    never_says(&ran, &["patch pdb", "bypass"]);
}

#[test]
fn a_dead_control_plane_node_is_replaced() {
    let cluster = Cluster::broken(3, 2, NO_WORKLOADS, "w2", "poweroff");
    let others = format!("{} --without w2", cluster.sim);
    assert!(by_hand::enter(&cluster.kup, &others, "cp3", &["poweroff".to_string()]));

    let refused = cluster.run("plan v1.34.2").exits(8).says("`kubectl delete node cp3`");
    let replace = printed(&refused, "kup run std/node-replace --set old=cp3 --set gone=true --without w2");
    cluster.run("plan v1.34.2 --without cp3 --context eu").says(&format!("`{replace} --context eu`"));

    let paused = cluster.kup.run(&format!("{} --yes", replace.trim_start_matches("kup "))).exits(3);
    cluster.kup.run(paused.stderr.lines().find_map(|line| line.strip_prefix("next: kup ")).unwrap()).exits(0);
    cluster.enter(&printed(&refused, "kubectl delete node w2"), " --without w2");
    cluster.run("upgrade v1.34.2 --yes").exits(0);
}

#[test]
fn the_etcd_member_of_a_deleted_node_is_removed() {
    let cluster = Cluster::broken(3, 1, NO_WORKLOADS, "cp3", "kubectl delete node cp3; poweroff");
    let plan = cluster.run("plan v1.34.2").exits(4).says("powered off, then run on cp1: ");
    never_says(&plan, &["--accept"]);
    let remove = printed(&plan, "sudo crictl exec");

    for (old, hint) in [("cp3", remove.as_str()), ("cp4", "kubectl get nodes")] {
        let replace = cluster.run(&format!("plan std/node-replace --set old={old} --set gone=true"));
        never_says(&replace.exits(2).says(hint), &["did you mean", "--set old="]);
    }

    cluster.enter(&remove, "");
    cluster.run("upgrade v1.34.2 --yes").exits(0);
}

#[test]
fn a_running_machine_is_not_lost() {
    let removals = ["delete node", "node-replace", "member remove", "to accept "];
    let cluster = Cluster::broken(3, 1, NO_WORKLOADS, "w1", "systemctl stop kubelet");
    never_says(&cluster.run("plan v1.34.2 --without cp2").exits(8), &removals);
    let plan = cluster.run("plan v1.34.2").exits(4);
    never_says(&plan, &removals);

    cluster.enter(&format!("ssh w1 {}", printed(&plan, "systemctl restart")), "");
    cluster.run("plan v1.34.2").exits(0);

    cluster.enter("ssh cp3 mv /etc/kubernetes/manifests/etcd.yaml /root/", "");
    never_says(&cluster.run("plan v1.34.2").exits(4).says("etcd member cp3"), &removals);
}

fn expired(servers: usize, certificates: &str, workloads: &str) -> Kup {
    let shape =
        format!("version = 'v1.33.4'\ncontrol_plane = {servers}\npool = [{{ name = 'w', count = 3 }}]");
    Kup::new().with("s.toml", format!("{shape}\nexpired = {{ {certificates} }}\n{workloads}"))
}

/// Runs a printed command, which must stay in the simulation. Returns the plan of the next upgrade.
#[track_caller]
fn plan_after(kup: &Kup, command: &str) -> Ran {
    assert!(command.contains(" --sim "), "{command}");
    kup.run(&format!("{} --yes", command.trim_start_matches("kup "))).exits(0);
    kup.run(&format!("plan v1.34.2 --sim run:{}", run_id(kup)))
}

#[test]
fn an_expired_kubelet_on_the_control_plane_leads_to_its_renewal() {
    for (servers, command, code) in
        [(1, "plan v1.34.2", 8), (3, "plan v1.34.2", 4), (3, "plan std/certs-renew", 4)]
    {
        let kup = expired(servers, "kubelets = ['cp1']", NO_WORKLOADS);
        let refused = kup.run(&format!("{command} --sim s.toml")).exits(code);
        never_says(&refused, &["--accept", "often fixes", "delete node", "rebooting"]);
        plan_after(&kup, &printed(&refused, "kup run std/certs-renew --no-cluster")).exits(0);
    }
}

#[test]
fn a_renewal_continues_without_a_dead_control_plane_node() {
    let kup = expired(3, "control_plane = ['cp1', 'cp2', 'cp3']", NO_WORKLOADS);
    let paused = kup.run("run std/certs-renew --no-cluster --sim s.toml --yes --fault F56@cp3").exits(3);
    never_says(&paused, &["kup rollback"]);
    let again = format!("plan std/certs-renew --no-cluster --ssh cp3,cp2,cp1 --sim run:{}", run_id(&kup));
    for line in ["resume --without cp3 --yes", &again, &format!("{again} --without cp3")] {
        never_says(&kup.run(line).says("list only the nodes that are up").says("cp1,cp2"), &["node-replace"]);
    }

    let next = paused.stderr.lines().find_map(|line| line.strip_prefix("next: kup run ")).unwrap();
    plan_after(&kup, &format!("run {next}")).exits(8).says("cannot reach cp3");
}

#[test]
fn a_rollback_names_the_certificates_that_it_keeps() {
    for (dead, has_renewed) in [("cp3", true), ("cp1", false)] {
        let kup = expired(3, "control_plane = ['cp1', 'cp2', 'cp3']", NO_WORKLOADS);
        kup.run(&format!("run std/certs-renew --no-cluster --sim s.toml --yes --fault F56@{dead}")).exits(3);
        let ran = kup.run("rollback --yes").exits(0);
        let screen = format!("{}{}", ran.stdout, ran.stderr);
        assert_eq!(
            screen.contains("not rolled back: any certificates renewed on cp1, cp2"),
            has_renewed,
            "{screen}"
        );
    }
}

#[test]
fn an_expired_kubelet_on_a_worker_has_one_diagnosis() {
    let kup = expired(1, "control_plane = ['cp1'], kubelets = ['w1']", DATABASE);
    let plan = plan_after(&kup, "run std/certs-renew --no-cluster --sim s.toml").exits(4);
    never_says(&plan.says("--client-name system:node:w1"), &["often fixes", "delete node", "rebooting"]);

    kup.run("runs repair w1").exits(0);
    kup.run(&format!("plan v1.34.2 --sim run:{}", run_id(&kup))).exits(0);
}

#[test]
fn renewing_valid_certificates_next_to_a_dead_node_is_still_unsafe() {
    let cluster = Cluster::broken(3, 1, NO_WORKLOADS, "cp3", "poweroff");
    let ran = cluster.run("run std/certs-renew --no-cluster --ssh cp1,cp2 --set left=320d --yes");
    ran.exits(6).says("violated a safety rule");
}
