//! Clusters that another tool upgrades.

use std::path::Path;

use indexmap::IndexMap;
use operations::plan::planning::{self, PlanRequest};
use operations::playbook::compile;
use sim::world::lock;

use crate::support::Kup;

/// Returns what blocks some steps for each worker, if Cluster API owns w2.
fn blockers_with_cluster_api(steps: &str) -> Vec<String> {
    let text = format!("playbook \"p\"\nstage s {{ each node in workers {{ {steps} }} }}\n");
    let program = compile::check(Path::new("p.kup"), &text, &[]).program.unwrap();
    let shape = "version = \"v1.34.2\"\ncontrol_plane = 1\npool = [{ name = \"w\", count = 2, version = \"v1.34.1\" }]\n";

    sim::runtime().block_on(async {
        let cluster = sim::Cluster::start(sim::Shape::from_toml(shape).unwrap(), 1, Vec::new());
        lock(&cluster.world).store.update("nodes", "", "w2", |node| {
            node["metadata"]["annotations"]["cluster.x-k8s.io/machine"] = "prod-md-0-x7k2p".into();
        });
        let request = PlanRequest {
            program: &program,
            playbook_dir: "/".into(),
            given: &IndexMap::new(),
            hosts: None,
            without: &[],
            only: &[],
            accepted: &[],
            needs_sudo: false,
        };
        let planned = planning::plan(&cluster.ports(), request).await.unwrap();
        planned.failed.blockers.into_iter().map(|(_, failure)| failure.message.to_string()).collect()
    })
}

#[test]
fn a_node_of_cluster_api_gets_no_other_version_but_can_be_rebooted() {
    let upgrade =
        blockers_with_cluster_api("drain\n install kubelet version=v1.34.2\n restart kubelet\n uncordon");
    let reboot = blockers_with_cluster_api("drain\n reboot always=true\n uncordon");

    assert!(
        upgrade.iter().any(|text| text.contains("Cluster API manages this cluster: w2 has")),
        "{upgrade:?}"
    );
    assert_eq!(reboot, [""; 0]);
}

#[test]
fn talos_is_refused_with_its_own_tool() {
    let shape = "version = \"v1.33.4\"\ncontrol_plane = 1\nos = \"Talos (v1.11.3)\"\n";
    let kup = Kup::new().with("talos.toml", shape);

    for command in ["upgrade", "upgrade v1.34 --yes", "plan std/kubeadm-minor --set target=v1.34.2"] {
        let ran = kup.run(&format!("{command} --sim talos.toml"));
        ran.exits(8).says("cp1 runs Talos (v1.11.3)").says("talosctl upgrade-k8s");
    }
}
