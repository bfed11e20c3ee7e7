//! Tests each law with small playbooks that use the verbs of the standard library.

mod applies;
mod departures;
mod live;
mod out_of_service;
mod rollback;
mod schedules;

use std::collections::HashMap;

use dsl::program::Program;
use dsl::source::{LoadError, Loader};

use super::*;
use crate::check::Check;
use crate::inventory::Node;
use crate::plan::tests::playbook::Folders;
use crate::plan::{self, ProbeResult};

const OLD: &str = "v1.33.4";
const NEW: &str = "v1.34.2";

/// The beginning of each playbook.
const HEADER: &str = "use std/etcd, std/kubeadm, std/rollback, std/replace, std/eks\nplaybook \"p\"\n";

/// A playbook in memory that can use the standard library.
struct Book(String);

impl Loader for Book {
    fn load(&self, path: &str) -> Result<String, LoadError> {
        if path == "book.kup" { Ok(self.0.clone()) } else { Folders.load(path) }
    }
}

/// Creates a cluster with three control plane nodes, and two pools of two workers.
fn cluster(servers: &str, workers: &str) -> Inventory {
    let node = |name: &str, version: &str| Node {
        name: name.to_string(),
        kubelet: version.parse().ok(),
        ready: true,
        ..Node::default()
    };
    let control_plane = ["cp1", "cp2", "cp3"].map(|name| Node {
        control_plane: true,
        etcd: true,
        apiserver: servers.parse().ok(),
        ..node(name, servers)
    });
    let workers = [("w1", "a"), ("w2", "a"), ("w3", "b"), ("w4", "b")].map(|(name, pool)| Node {
        labels: [("pool".to_string(), pool.to_string())].into(),
        ..node(name, workers)
    });
    let nodes = control_plane.into_iter().chain(workers).map(|node| (node.name.clone(), node));
    Inventory { version: servers.parse().ok(), nodes: nodes.collect(), ..Inventory::default() }
}

/// Checks the stages of a playbook.
fn checked(stages: &str) -> Program {
    let checked = dsl::check("book.kup", &Book(format!("{HEADER}{stages}\n")), &["std/node", "std/run"]);
    checked.program.unwrap_or_else(|| panic!("{stages}\n{:#?}", checked.diagnostics))
}

/// Plans the stages of a playbook. The probes find that the work of some verbs is done.
fn planned(cluster: &Inventory, stages: &str, done: &[&str]) -> Plan {
    let program = checked(stages);
    let mut plan = plan::build(&program, cluster, &[]).unwrap_or_else(|found| panic!("{stages}\n{found:#?}"));
    let is_done = |id: &StepId| done.contains(&plan.step(*id).action.as_str());
    let answer = |id: StepId| (id, Ok(Check::Done("done before".into())));
    let probes: HashMap<StepId, ProbeResult> = plan.ids().filter(is_done).map(answer).collect();
    plan::expect_work(&mut plan, &probes);
    // So the tests of each law also test this condition.
    assert!(applies_to(&program) || violations(&plan, cluster).is_empty(), "{stages}");
    plan
}

/// Returns the laws that a playbook breaks, each with the proposed fix.
fn fixes(cluster: &Inventory, stages: &str) -> Vec<String> {
    let found = violations(&planned(cluster, stages, &[]), cluster).into_iter();
    found.map(|violation| format!("{}: {}", violation.law.name(), violation.fix)).collect()
}

/// Returns the laws that a playbook breaks, each with its line. The first stage is in line 1.
fn broken(cluster: &Inventory, stages: &str) -> Vec<String> {
    let plan = planned(cluster, stages, &[]);
    let line = |violation: Violation| {
        let start = plan.step(violation.step).span.start as usize;
        let line = stages[..start - HEADER.len()].matches('\n').count() + 1;
        format!("{} {line}", violation.law.name())
    };
    violations(&plan, cluster).into_iter().map(line).collect()
}

/// Writes a stage with a loop. The set is in line 2, and the first step in line 3.
fn each(set: &str, steps: &[&str]) -> String {
    format!("stage s {{\n  each node in {set} {{\n    {}\n  }}\n}}", steps.join("\n    "))
}

#[test]
fn workers_follow_the_control_plane() {
    let cluster = cluster(OLD, OLD);
    let workers = "stage workers { upgrade workers to=v1.34.2 batch=2 }";
    assert_eq!(broken(&cluster, workers), ["control-plane-first 1"]);
    let servers =
        "stage backup { etcd snapshot into=\"./s\" }\nstage servers { upgrade control planes to=v1.34.2 }";
    assert_eq!(broken(&cluster, &format!("{servers}\n{workers}")), [""; 0]);
    let beside = workers.replace("workers {", "workers after backup {");
    assert_eq!(broken(&cluster, &format!("{servers}\n{beside}")), ["control-plane-first 3"]);
}

#[test]
fn kubeadm_upgrades_the_other_nodes_only_after_the_first_one() {
    let others = each("rest(control_plane)", &["install kubeadm version=v1.34.2", "kubeadm upgrade node"]);
    let first = "stage first { kubeadm upgrade apply to=v1.34.2 node=first(control_plane) }";
    let stages = |servers: [&str; 2]| {
        let [a, b] = servers;
        let backup = "stage backup { etcd snapshot into=\"./s\" }";
        format!("{backup}\n{a}\n{b}\nstage workers {{ upgrade workers to=v1.34.2 }}")
    };
    let cluster = cluster(OLD, OLD);
    assert_eq!(broken(&cluster, &stages([first, &others])), [""; 0]);
    assert_eq!(broken(&cluster, &stages([&others, first])), ["control-plane-first 9"]);
    // Without the first node, the others keep their version, which a probe has found.
    let kubelets = "drain\n    install kubelet version=v1.34.2\n    uncordon";
    let alone = stages(["", &others.replace("upgrade node", &format!("upgrade node\n    {kubelets}"))]);
    let plan = planned(&cluster, &alone, &["kubeadm upgrade node"]);
    assert_eq!(violations(&plan, &cluster).first().map(|found| found.law), Some(Law::NoSkew));
}

#[test]
fn a_task_of_the_user_can_upgrade_an_api_server() {
    let task =
        "task upgrade server (node: node = here)\n  ensures apiserver(node)\n{ run command \"a\" on=node }";
    let stages = |set: &str| {
        let servers = format!("stage servers {{ each node in {set} {{ upgrade server }} }}");
        format!("{servers}\nstage workers {{ upgrade workers to=v1.34.2 }}\n{task}")
    };
    assert_eq!(broken(&cluster(OLD, OLD), &stages("control_plane")), [""; 0]);
    assert_eq!(broken(&cluster(OLD, OLD), &stages("rest(control_plane)")), ["control-plane-first 2"]);
}

#[test]
fn node_groups_follow_a_managed_control_plane() {
    let mut cluster = cluster(OLD, OLD);
    cluster.nodes.retain(|_, node| !node.control_plane);
    let groups = "stage groups { eks upgrade node group \"a\" cluster=\"c\" to=v1.34 }";
    assert_eq!(broken(&cluster, groups), ["control-plane-first 1"]);
    let servers = "stage servers { eks upgrade control plane cluster=\"c\" to=v1.34 }";
    assert_eq!(broken(&cluster, &format!("{servers}\n{groups}")), [""; 0]);
}

#[test]
fn no_component_is_too_new_or_too_old_for_an_api_server() {
    let backup = "stage backup { etcd snapshot into=\"./s\" }\n";
    let first = each("control_plane", &["drain", "install kubelet version=v1.34.2", "uncordon"]);
    assert_eq!(broken(&cluster(OLD, OLD), &first), ["no-skew 4"]);
    let upgrade = format!("{backup}stage servers {{ upgrade control planes to=v1.34.2 }}");
    assert_eq!(broken(&cluster(OLD, "v1.30.4"), &upgrade), ["no-skew 2"]);
    let back = format!("{backup}{}", each("control_plane", &["restore static pods to=v1.33.4"]));
    assert_eq!(broken(&cluster(NEW, NEW), &back), ["no-skew 4"]);
}

#[test]
fn an_older_kubelet_only_runs_after_a_restart() {
    let back = |restart: &str| {
        let kubelets =
            each("nodes", &["drain", "install kubelet version=v1.33.4 down=allow", restart, "uncordon"]);
        let servers = "stage servers {\n  each node in control_plane { restore static pods to=v1.33.4 }\n}";
        format!(
            "stage backup {{ etcd snapshot into=\"./s\" }}\n{kubelets}\nstage proxy {{ set kube-proxy version to=v1.33.4 }}\n{servers}"
        )
    };
    for restart in ["restart kubelet", "reboot always=true", "run command \"systemctl restart kubelet\""] {
        assert_eq!(broken(&cluster(NEW, NEW), &back(restart)), [""; 0], "{restart}");
    }
    assert_eq!(broken(&cluster(NEW, NEW), &back("wait healthy")), ["no-skew 12"]);
}

#[test]
fn an_api_server_skips_no_minor_version() {
    let stages =
        "stage backup { etcd snapshot into=\"./s\" }\nstage servers { upgrade control planes to=v1.35.2 }";
    assert_eq!(broken(&cluster(OLD, OLD), stages), ["one-minor-at-a-time 2"]);
    assert_eq!(broken(&cluster(NEW, NEW), stages), [""; 0]);
}

#[test]
fn a_snapshot_comes_before_the_control_plane() {
    let upgrade = "stage servers { upgrade control planes to=v1.34.2 }";
    let late = format!("{upgrade}\nstage backup {{ etcd snapshot into=\"./s\" }}");
    for stages in [upgrade, &late] {
        assert_eq!(broken(&cluster(OLD, OLD), stages), ["snapshot-first 1"]);
    }
    // kup cannot save an etcd that it does not know.
    let mut unknown = cluster(OLD, OLD);
    unknown.nodes.values_mut().for_each(|node| node.etcd = false);
    assert_eq!(broken(&unknown, upgrade), [""; 0]);
}

#[test]
fn a_node_stays_drained_until_its_pods_are_safe() {
    let behind = cluster(NEW, OLD);
    assert_eq!(broken(&behind, &each("workers", &["reboot always=true"])), ["drain-first 3"]);
    let install = "install kubelet version=v1.34.2";
    let restart = "restart kubelet";
    assert_eq!(broken(&behind, &each("workers", &["drain", install, restart, "uncordon"])), [""; 0]);
    let early = each("workers", &["drain", install, "uncordon", restart]);
    assert_eq!(broken(&behind, &early), ["drain-first 6"]);
    let found = violations(&planned(&behind, &early, &[]), &behind).remove(0);
    assert_eq!(found.text, "`restart kubelet` can run on w1 after the node is uncordoned");
    assert_eq!(found.schedule, ["w1: uncordon", "w1: restart kubelet"]);
}

#[test]
fn a_patch_release_of_the_kubelet_needs_no_drain() {
    let steps = each("workers", &["install kubelet version=v1.34.2", "restart kubelet"]);
    assert_eq!(broken(&cluster(NEW, "v1.34.1"), &steps), [""; 0]);
    assert_eq!(broken(&cluster(NEW, OLD), &steps), ["drain-first 3", "drain-first 4"]);
}

#[test]
fn a_drain_counts_if_it_is_certain() {
    let cluster = cluster(OLD, OLD);
    let lane = |drain: &str, reboot: &str| {
        each("workers", &["let now = read command \"uname -r\"", drain, reboot, "uncordon"])
    };
    let reboot = "reboot always=true";
    assert_eq!(broken(&cluster, &lane("when now == \"6\" { drain }", reboot)), ["drain-first 5"]);
    let both = "when now == \"6\" { drain grace=1h } else { drain }";
    assert_eq!(broken(&cluster, &lane(both, reboot)), [""; 0]);
    let same = "when now == \"6\" { reboot always=true }";
    assert_eq!(broken(&cluster, &lane("when now == \"6\" { drain }", same)), [""; 0]);
}

#[test]
fn conditions_that_depend_on_one_another_are_compared() {
    let cluster = cluster(OLD, OLD);
    let lane = |drain: &str, reboot: &str| {
        let results = ["let a = read command \"a\"", "let b = read command \"b\""];
        let steps = format!("when {drain} {{ drain }}");
        let reboot = format!("when {reboot} {{ reboot always=true }}");
        broken(&cluster, &each("workers", &[results[0], results[1], &steps, &reboot, "uncordon"]))
    };
    for (drain, reboot) in [
        ("a != \"1\"", "not (a == \"1\")"),
        ("a != \"1\" or b != \"1\"", "b != \"1\""),
        ("a != \"1\" or b != \"1\"", "not (b == \"1\" and a == \"1\")"),
        ("a == \"1\"", "b == \"1\" and a == \"1\""),
    ] {
        assert_eq!(lane(drain, reboot), [""; 0], "{drain}, {reboot}");
    }
    for (drain, reboot) in [
        ("a != \"1\"", "a == \"1\""),
        ("a != \"1\" and b != \"1\"", "b != \"1\""),
        ("a == \"1\"", "a == \"1\" or b == \"1\""),
    ] {
        assert_eq!(lane(drain, reboot), ["drain-first 6"], "{drain}, {reboot}");
    }
}

#[test]
fn a_ready_node_is_drained_before_it_is_deleted() {
    let mut cluster = cluster(OLD, OLD);
    let stage = "stage s {\n  delete node first(workers)\n}";
    assert_eq!(fixes(&cluster, stage), ["drain-first: add `drain` before this step"]);
    cluster.nodes["w1"].ready = false;
    assert_eq!(fixes(&cluster, stage), [""; 0]);
}

#[test]
fn a_second_run_needs_no_second_drain() {
    let cluster = cluster(OLD, OLD);
    let plan = planned(&cluster, &each("workers", &["drain", "reboot always=true", "uncordon"]), &["drain"]);
    assert!(plan.steps.iter().all(|step| step.action != "drain" || !step.work.is_wanted()));
    assert!(violations(&plan, &cluster).is_empty());
}

#[test]
fn a_control_plane_node_is_out_of_service_until_its_static_pods_start() {
    let cluster = cluster(OLD, OLD);
    let stages = |steps: &[&str]| {
        let start = each("control_plane", &["start static pods etcd"]).replace("stage s", "stage t");
        format!("{}\n{start}", each("control_plane", steps))
    };
    let fix = "start the static pods on cp1 before this step, in the same `each`";
    let found = fixes(&cluster, &stages(&["stop static pods etcd"]));
    assert_eq!(found, [format!("one-control-plane-at-a-time: {fix}")]);
    assert_eq!(fixes(&cluster, &stages(&["stop static pods etcd", "start static pods etcd"])), [""; 0]);
    // A restore needs all members stopped.
    let restore = each("control_plane", &["etcd restore from=\"./s\""]).replace("stage s", "stage r");
    let stop = each("control_plane", &["stop static pods etcd, kube-apiserver"]);
    assert_eq!(fixes(&cluster, &format!("{stop}\n{restore}")), [""; 0]);
    let started = stages(&["stop static pods etcd, kube-apiserver"]);
    assert_eq!(broken(&cluster, &format!("{started}\n{restore}")).len(), 1, "etcd runs again");
}

#[test]
fn writing_a_manifest_restarts_a_static_pod() {
    let stage = |path: &str| {
        let write = |node: &str| format!("    write file \"{path}\" text=\"kind: Pod\" on={node}\n");
        let (one, other) = (write("first(control_plane)"), write("first(rest(control_plane))"));
        format!("stage s {{\n  parallel {{\n{one}{other}  }}\n}}")
    };
    let both = ["one-control-plane-at-a-time 3", "one-control-plane-at-a-time 4"];
    assert_eq!(broken(&cluster(OLD, OLD), &stage("/etc/kubernetes/manifests/etcd.yaml")), both);
    assert_eq!(broken(&cluster(OLD, OLD), &stage("/etc/motd")), [""; 0]);
}

#[test]
fn a_fix_fits_the_steps_that_the_playbook_has() {
    let old = cluster(OLD, OLD);
    let reboot = "reboot always=true";
    let first = |cluster: &Inventory, stages: &str| fixes(cluster, stages).swap_remove(0);
    let sometimes =
        each("workers", &["let a = read command \"a\"", "when a == \"1\" { drain }", reboot, "uncordon"]);
    let fix = "`drain` is in a `when`, so it may not run; move this step into the same `when`";
    assert_eq!(first(&old, &sometimes), format!("drain-first: {fix}"));
    let outside = each("control_plane", &["drain", reboot]);
    let fix = "uncordon cp1 before this step, in the `each` that drains it";
    assert_eq!(first(&old, &outside), format!("one-control-plane-at-a-time: {fix}"));
    let lane = each("workers", &["reboot drained always=true"]);
    let beside = format!("{lane}\n{}", lane.replace("stage s", "stage t after nothing"));
    let beside = format!(
        "stage nothing {{ run command \"a\" on=local }}\n{}",
        beside.replace("stage s", "stage s after nothing")
    );
    let fix = "make one block wait for the other, for example with `after` between their stages";
    let at_once = beside.replace("in workers", "in workers batch=100%");
    assert_eq!(first(&old, &at_once), format!("drain-first: {fix}"));
    let task = "\ntask swap (node: node = here)\n  needs drained(node)\n{\n  run command \"a b=1\"\n  run command \"c\"\n}";
    let found = fixes(&old, &format!("{}{task}", each("workers", &["swap"])));
    assert_eq!(found, ["drain-first: add `drain` before `swap`, and `uncordon` after the node's last step"]);
    let kubelets = each("control_plane", &["downgrade kubelet to=v1.33.4"]);
    let servers = each("control_plane", &["restore static pods to=v1.33.4"]).replace("stage s", "stage t");
    let proxy = "in a downgrade, change kube-proxy before the API servers: `set kube-proxy version to=...`";
    let found = fixes(&cluster(NEW, OLD), &format!("{kubelets}\n{servers}"));
    assert!(found.contains(&format!("no-skew: {proxy}")), "{found:?}");
}

#[test]
fn control_plane_nodes_are_out_of_service_one_after_the_other() {
    let cluster = cluster(OLD, OLD);
    let beside = |first: &str, second: &str| {
        let first = first.replace("NODE", "first(control_plane)");
        let second = second.replace("NODE", "first(rest(control_plane))");
        format!("stage s {{\n  parallel {{\n    {first}\n    {second}\n  }}\n}}")
    };
    let both = ["one-control-plane-at-a-time 3", "one-control-plane-at-a-time 4"];
    let reboot = "reboot drained NODE always=true";
    let command = "run command \"a\" on=NODE";
    assert_eq!(broken(&cluster, &beside(reboot, reboot)), both);
    assert_eq!(broken(&cluster, &beside(command, command)), both);
    assert_eq!(broken(&cluster, &beside(command, "read command \"a\" on=NODE")), [""; 0]);
    // An etcd member does not answer while it is defragmented.
    assert_eq!(broken(&cluster, &beside("etcd defrag NODE", "etcd defrag NODE")), both);
    assert_eq!(broken(&cluster, &each("etcd", &["etcd defrag"])), [""; 0]);
    assert_eq!(broken(&cluster, &each("control_plane batch=3", &["reboot drained always=true"])), [""; 0]);
    let drained = each("control_plane", &["drain", "reboot always=true"]);
    assert_eq!(
        broken(&cluster, &drained),
        ["one-control-plane-at-a-time 3", "one-control-plane-at-a-time 4"]
    );
}

#[test]
fn lanes_in_an_order_of_the_run_are_not_out_of_service_together() {
    let cluster = cluster(OLD, OLD);
    let asked = |steps: &[&str]| {
        let stage = each("control_plane order by leads(node) last", steps);
        let task =
            "task leads (node: node) { let role = read command \"role\" on=node\n gives role == \"leader\" }";
        format!("{stage}\n{task}")
    };
    assert_eq!(broken(&cluster, &asked(&["run command \"a\""])), [""; 0]);
    assert_eq!(broken(&cluster, &asked(&["reboot drained always=true"])), [""; 0]);
    let drained = ["drain", "reboot always=true"];
    assert_eq!(broken(&cluster, &asked(&drained)), broken(&cluster, &each("control_plane", &drained)));
}

#[test]
fn the_batches_limit_the_workers_that_are_out_of_service() {
    let cluster = cluster(OLD, OLD);
    let reboot = "{ reboot drained always=true }";
    assert_eq!(broken(&cluster, &format!("stage s {{ each node in workers batch=2 {reboot} }}")), [""; 0]);
    let steps = "stage a { each node in workers { drain } }\nstage b { each node in workers { reboot always=true } }\n\
        stage c { each node in workers { uncordon } }";
    assert_eq!(broken(&cluster, steps), ["budget 1"]);
    let nested = |batch: usize| {
        let inner = format!("each node in pool.nodes batch={batch} {reboot}");
        format!("stage s {{\n  each pool in pools(workers) batch=2 {{\n    {inner}\n  }}\n}}")
    };
    assert_eq!(broken(&cluster, &nested(1)), [""; 0]);
    assert_eq!(broken(&cluster, &nested(2)), ["budget 3"]);
    let lanes = format!("each node in workers {reboot}");
    let beside = format!("stage s {{\n  parallel {{\n    {lanes}\n    {lanes}\n  }}\n}}");
    assert_eq!(broken(&cluster, &beside), ["budget 4"]);
}

#[test]
fn steps_without_a_batch_take_one_worker_out_of_service_at_a_time() {
    let cluster = cluster(OLD, OLD);
    let (a, b) = ("first(workers)", "first(rest(workers))");
    let steps = format!("reboot drained {a} always=true\n    reboot drained {b} always=true");
    assert_eq!(broken(&cluster, &format!("stage s {{\n    {steps}\n}}")), [""; 0]);
    let beside = format!("parallel {{\n    {steps}\n  }}");
    assert_eq!(broken(&cluster, &format!("stage s {{\n  {beside}\n}}")), ["budget 3", "budget 4"]);
    let lane = format!("each one in [\"rack\"] {{ {beside} }}");
    assert_eq!(broken(&cluster, &format!("stage s {{\n  {lane}\n}}")), ["budget 3", "budget 4"]);
    let stages = format!("stage s {{ reboot drained {a} }}\nstage t after start {{ reboot drained {b} }}");
    assert_eq!(broken(&cluster, &stages), ["budget 1", "budget 2"]);
    let left = format!(
        "stage s {{\n  drain {a}\n  drain {b}\n  reboot {a}\n  reboot {b}\n  uncordon {a}\n  uncordon {b}\n}}"
    );
    assert_eq!(broken(&cluster, &left), ["budget 3", "budget 4", "budget 5"]);
}

#[test]
fn a_playbook_can_allow_a_violation() {
    let allow = |law: &str| format!("allow {law} \"the cluster is new every night\"");
    let servers =
        format!("stage s {{\n  {}\n  upgrade control planes to=v1.34.2\n}}", allow("snapshot-first"));
    assert_eq!(broken(&cluster(OLD, OLD), &servers), [""; 0]);
    let reboot = |law: &str| each("workers", &[&allow(law), "reboot always=true"]);
    assert_eq!(broken(&cluster(OLD, OLD), &reboot("drain-first")), [""; 0]);
    assert_eq!(broken(&cluster(OLD, OLD), &reboot("budget")), ["drain-first 4"]);
}

#[test]
fn a_rollback_can_undo_all_steps() {
    let stages =
        |undo: &str| format!("stage s {{ run command \"a\" on=local {undo} }}\non failure {{ rollback }}");
    assert_eq!(broken(&cluster(OLD, OLD), &stages("")), ["undo-or-say-so 1"]);
    let undo = "{ undo { run command \"b\" on=local } }";
    assert_eq!(broken(&cluster(OLD, OLD), &stages(undo)), [""; 0]);
}

#[test]
fn a_command_is_named_once_for_its_line() {
    let stages = "stage s {\n  run command \"a\" on=local\n  each node in workers { run command \"b\" }\n}";
    let plan = planned(&cluster(OLD, OLD), stages, &[]);
    let unjudged = unjudged(&plan);
    assert_eq!(unjudged.len(), 1);
    assert_eq!(plan.step(unjudged[0]).node.as_deref(), Some("w1"));
}

#[test]
fn hosts_of_an_external_etcd_are_out_of_service_one_after_the_other() {
    let mut cluster = cluster(OLD, OLD);
    cluster.nodes.values_mut().for_each(|node| node.etcd = false);
    for name in ["e1", "e2", "e3"] {
        let node = Node { name: name.to_string(), etcd: true, outside_cluster: true, ..Node::default() };
        cluster.nodes.insert(name.to_string(), node);
    }
    let command = |host: &str| format!("run command \"systemctl restart etcd\" on={host}");
    let (first, second) = (command("first(etcd)"), command("first(rest(etcd))"));
    let beside = format!("stage s {{\n  parallel {{\n    {first}\n    {second}\n  }}\n}}");
    let both = ["one-control-plane-at-a-time 3", "one-control-plane-at-a-time 4"];
    assert_eq!(broken(&cluster, &beside), both);
    let lanes = each("etcd batch=3", &["run command \"systemctl restart etcd\""]);
    assert_eq!(broken(&cluster, &lanes), [""; 0]);
}

#[test]
fn workers_with_a_member_of_etcd_are_out_of_service_one_after_the_other() {
    let mut cluster = cluster(OLD, OLD);
    cluster.nodes.values_mut().for_each(|node| node.etcd = !node.control_plane);
    let lanes = |batch: usize, step: &str| each(&format!("workers batch={batch}"), &[step]);
    assert_eq!(broken(&cluster, &lanes(1, "reboot drained always=true")), [""; 0]);
    assert_eq!(broken(&cluster, &lanes(2, "reboot drained always=true")), ["one-control-plane-at-a-time 3"]);
    assert_eq!(broken(&cluster, &lanes(2, "run command \"date\"")), [""; 0]);
    let members = each("etcd batch=2", &["reboot drained always=true"]);
    assert_eq!(broken(&cluster, &members), [""; 0], "an `each` over `etcd` ignores `batch`");
}

/// Tasks of a user that drain a node and bring it back with another tool.
const OWN_TASKS: &str = "
task evict (node: node = here)
  ensures drained(node)
{ run command \"evict ${node}\" on=local }

task readmit (node: node = here)
  ends drained(node)
{
  let state = read command \"state ${node}\" on=local
  when state != \"ready\" { run command \"readmit ${node}\" on=local }
}
";

#[test]
fn a_task_of_the_user_can_drain_a_node_and_bring_it_back() {
    let behind = cluster(NEW, OLD);
    let install = "install kubelet version=v1.34.2";
    let restart = "restart kubelet";
    let with_tasks = |steps: &[&str]| format!("{}{OWN_TASKS}", each("workers", steps));
    assert_eq!(broken(&behind, &with_tasks(&["evict", install, restart, "readmit"])), [""; 0]);
    assert_eq!(
        broken(&behind, &with_tasks(&[install, restart, "readmit"])),
        ["drain-first 3", "drain-first 4"]
    );
    assert_eq!(broken(&behind, &with_tasks(&["evict", install, "readmit", restart])), ["drain-first 6"]);
    // Without `readmit`, the workers stay out of service. The tasks begin after the seven lines of the loop.
    assert_eq!(broken(&behind, &with_tasks(&["evict", install, restart])), ["budget 10"]);
    // `uncordon` finds no work now, but it will after the eviction.
    let plan = planned(&behind, &with_tasks(&["evict", install, restart, "uncordon"]), &["uncordon"]);
    let mut uncordons = plan.steps.iter().filter(|step| step.action == "uncordon");
    assert!(uncordons.all(|step| step.work.is_wanted()));
    assert!(violations(&plan, &behind).is_empty());
}

#[test]
fn a_server_is_out_of_service_until_it_returns() {
    let cluster = cluster(OLD, OLD);
    let lane = |steps: &[&str]| broken(&cluster, &each("control_plane", steps));
    assert_eq!(lane(&["leave service", "certs renew", "return to service"]), [""; 0]);
    // An `uncordon` brings no client back.
    let without_return = lane(&["leave service", "drain", "certs renew", "uncordon"]);
    assert!(without_return[0].starts_with("one-control-plane-at-a-time"), "{without_return:?}");
}

#[test]
fn a_pod_that_is_stopped_already_is_stopped_again_after_its_start() {
    let stop = "stop static pods etcd";
    let start = "start static pods etcd";
    let stages = each("control_plane", &[stop, start, stop, start]);
    let plan = planned(&cluster(OLD, OLD), &stages, &["stop static pods"]);
    let wanted: Vec<bool> = plan.steps.iter().take(4).map(|step| step.work.is_wanted()).collect();
    assert_eq!(wanted, [false, true, true, true]);
}

#[test]
fn a_node_that_a_task_has_drained_before_the_run_counts_as_drained() {
    let behind = cluster(NEW, OLD);
    let lane = |steps: &[&str]| format!("{}{OWN_TASKS}", each("workers", steps));
    let reboot = "reboot always=true";
    let done = planned(&behind, &lane(&["evict", reboot, "readmit"]), &["run command"]);
    assert!(violations(&done, &behind).is_empty());
    // After an `uncordon`, the task drains the node again.
    let again = planned(&behind, &lane(&["uncordon", "evict", reboot, "readmit"]), &["run command"]);
    assert!(again.steps.iter().any(|step| step.action == "run command" && step.work.is_wanted()));
    assert!(violations(&again, &behind).is_empty());
}

#[test]
fn a_task_starts_after_what_it_needs() {
    let tasks = "
task save database ()
  ensures saved(database)
{ run command \"save\" on=local }

task migrate database ()
  needs saved(database)
{ run command \"migrate\" on=local }
";
    let stages = |first: &str, second: &str| {
        format!("stage a {{ {first} database }}\nstage b {{ {second} database }}{tasks}")
    };
    let cluster = cluster(OLD, OLD);
    assert_eq!(broken(&cluster, &stages("save", "migrate")), [""; 0]);
    assert_eq!(broken(&cluster, &stages("migrate", "save")), ["needs-first 9"]);
    let plan = planned(&cluster, &stages("migrate", "save"), &[]);
    let found = violations(&plan, &cluster).remove(0);
    assert_eq!(found.text, "`run command migrate` can run before `saved(database)` is ensured");
}
