//! Settings, and what all shipped upgrades have in common.

use serde_json::Value;

use crate::support::Kup;

const SHAPE: &str = "version = \"v1.33.4\"\ncontrol_plane = 3\n[[pool]]\nname = \"w\"\ncount = 2\n[[pool]]\nname = \"gpu\"\ncount = 1\ngpu = 4\n";
const MINUTE: u64 = 60_000;

/// The playbooks that upgrade a whole kubeadm cluster, each with a target.
const WHOLE: [(&str, &str); 4] = [
    ("kubeadm-patch", "v1.33.5"),
    ("kubeadm-minor", "v1.34.2"),
    ("kubeadm-hops", "v1.34.2"),
    ("kubeadm-and-os", "v1.34.2"),
];

fn plan_of(kup: &Kup, options: &str) -> Value {
    kup.run(&format!("plan {options} --json")).exits(0).json().remove(0)
}

fn plan((playbook, target): (&str, &str), options: &str) -> Value {
    let kup = Kup::new().with("shape.toml", SHAPE);
    plan_of(&kup, &format!("std/{playbook} --set target={target} --sim shape.toml {options}"))
}

/// Returns the steps of a verb on a node, or on all nodes if `node` is empty.
fn steps<'p>(plan: &'p Value, action: &str, node: &str) -> Vec<&'p Value> {
    let all = plan["steps"].as_array().unwrap().iter();
    all.filter(|step| step["action"] == action && (node.is_empty() || step["node"] == node)).collect()
}

fn settings(playbook: &str) -> Vec<String> {
    let doc = Kup::new().run(&format!("doc std/{playbook} --json")).exits(0).json().remove(0);
    doc["params"]
        .as_array()
        .unwrap()
        .iter()
        .map(|param| param["name"].as_str().unwrap().to_string())
        .collect()
}

#[track_caller]
fn accepts(playbooks: &str, names: &str) {
    for playbook in playbooks.split(' ') {
        let known = settings(playbook);
        let missing: Vec<&str> =
            names.split(' ').filter(|name| !known.iter().any(|known| known == name)).collect();
        assert!(missing.is_empty(), "{playbook} lacks {missing:?}");
    }
}

#[test]
fn all_upgrades_accept_the_same_settings() {
    let kubeadm = "kubeadm-minor kubeadm-patch kubeadm-hops kubeadm-and-os workers-only";
    accepts(
        &format!("{kubeadm} k3s rke2 binaries"),
        "batch canary soak canary_question drain_timeout grace window failures",
    );
    accepts(
        kubeadm,
        "move_once first_workers patches mirror key overwrite_edits skip_phases unsaved candidates",
    );
    accepts("kubeadm-minor kubeadm-and-os", "addons charts conflicts");
    accepts("preflight", "windows_from");

    let [patch, minor, hops] = ["kubeadm-patch", "kubeadm-minor", "kubeadm-hops"]
        .map(|name| std::collections::BTreeSet::from_iter(settings(name)));
    assert_eq!(patch, minor);
    assert_eq!(hops, minor);
}

#[test]
fn the_documentation_of_a_playbook_lists_the_common_settings_first_and_is_still_a_playbook() {
    assert_eq!(settings("kubeadm-minor")[..4], ["target", "batch", "canary", "soak"]);
    let text =
        Kup::new().run("doc std/kubeadm-minor").exits(0).prints("drain_timeout: duration = 15m").stdout;
    Kup::new().with("copy.kup", text).run("check copy.kup --deny warnings").exits(0);
}

#[test]
fn all_upgrades_of_a_whole_cluster_treat_its_nodes_alike() {
    for upgrade in WHOLE {
        let plan = plan(upgrade, "--set drain_timeout=1h --set canary_question=Well?");
        let timeouts = |action, node| {
            steps(&plan, action, node).into_iter().map(|step| step["timeout_ms"].as_u64().unwrap())
        };
        for (action, node, minutes) in
            [("drain", "cp2", 60), ("drain", "w1", 60), ("drain", "gpu1", 180), ("etcd snapshot", "", 15)]
        {
            assert_eq!(timeouts(action, node).min(), Some(minutes * MINUTE), "{upgrade:?}: {action} {node}");
        }
        for (action, node) in [
            ("wait pods", "gpu1"),
            ("wait workloads", ""),
            ("check manifests", "cp2"),
            ("download packages", "w1"),
        ] {
            assert!(!steps(&plan, action, node).is_empty(), "{upgrade:?}: {action} {node}");
        }
        let all = plan["steps"].as_array().unwrap();
        let uncordon =
            all.iter().position(|step| step["action"] == "uncordon" && step["node"] == "cp2").unwrap();
        assert_eq!(all[uncordon - 2]["action"], "wait healthy", "{upgrade:?}");
        assert_eq!(all[uncordon - 1]["action"], "try node", "{upgrade:?}");
        assert_eq!(plan["questions"][0]["question"], "Well?", "{upgrade:?}");
    }
}

#[test]
fn the_lanes_of_the_control_plane_are_the_same_in_a_patch_a_minor_upgrade_and_hops() {
    let lane = |upgrade| -> Vec<Value> {
        let plan = plan(upgrade, "");
        let all = plan["steps"].as_array().unwrap().iter();
        let of_cp2 = all.filter(|step| step["step"].as_str().unwrap().contains("/cp2"));
        of_cp2
            .map(|step| step["action"].clone())
            .filter(|action| !action.as_str().unwrap().starts_with("download"))
            .collect()
    };
    assert_eq!(lane(WHOLE[0]), lane(WHOLE[1]));
    assert_eq!(lane(WHOLE[2]), lane(WHOLE[1]));
}

#[test]
fn an_upgrade_of_the_workers_waits_for_the_workloads() {
    let plan = plan_of(&Kup::new().with("shape.toml", SHAPE), "std/workers-only --sim shape.toml");
    assert_eq!(steps(&plan, "wait workloads", "").len(), 1);
}

#[test]
fn a_node_of_k3s_with_gpus_has_three_hours_for_its_drain() {
    let kup = Kup::new().with("shape.toml", SHAPE.replace("v1.33.4", "v1.33.4+k3s1"));
    let plan = plan_of(&kup, "std/k3s --set target=v1.33.7+k3s3 --sim shape.toml");
    assert_eq!(steps(&plan, "drain", "gpu1")[0]["timeout_ms"], 180 * MINUTE);
}

#[test]
fn a_drain_in_the_rollback_of_a_node_with_gpus_has_three_hours() {
    let kup = Kup::new().with("shape.toml", SHAPE);
    kup.run("run std/workers-only --sim shape.toml --yes").exits(0);
    let stored = std::fs::read_to_string(crate::cli::run_dir(&kup).join("plan.json")).unwrap();
    let stored: Value = serde_json::from_str(&stored).unwrap();
    let mut all = stored["plan"]["steps"].as_array().unwrap().iter();
    let uncordon = all.find(|step| step["key"] == "workers/gpu1/uncordon").unwrap();
    assert!(uncordon["undo"].to_string().contains(&(180 * MINUTE).to_string()), "{uncordon}");
}

#[test]
fn the_upgrade_with_the_operating_system_does_not_check_windows_workers() {
    let kup = Kup::new()
        .with("shape.toml", format!("{SHAPE}[[pool]]\nname = \"win\"\ncount = 1\nos = \"windows\"\n"));
    let plan = plan_of(&kup, "std/kubeadm-and-os --set target=v1.34.2 --sim shape.toml");
    assert!(steps(&plan, "check windows nodes", "").is_empty());
}

fn drain_of(playbook: &str, options: &str) -> String {
    let kup = Kup::new().with("my.kup", format!("playbook \"p\"\n{playbook}\n"));
    let plan = plan_of(&kup, &format!("my.kup --sim 1+1@v1.33.4 {options}"));
    steps(&plan, "drain", "w1")[0]["text"].as_str().unwrap().to_string()
}

#[test]
fn an_argument_comes_first_then_an_attachment_then_the_command_line_and_then_a_file() {
    let lane = |argument: &str| {
        format!("set grace=1m\nstage s {{ each node in workers {{ upgrade worker to=v1.33.4 {argument} }} }}")
    };
    let attached = "\nat outage { set grace=3m }";
    assert_eq!(drain_of(&lane(""), ""), "drain grace=1m");
    assert_eq!(drain_of(&lane(""), "--set grace=2m"), "drain grace=2m");
    assert_eq!(drain_of(&(lane("") + attached), "--set grace=2m"), "drain grace=3m");
    let with_argument = lane("grace=4m").replace("set grace=1m\n", "");
    assert_eq!(drain_of(&with_argument, ""), "drain grace=4m");
}

#[test]
fn a_parameter_of_a_saved_copy_hides_the_setting_with_its_name() {
    let playbook = "param grace: duration = 1m\nstage s { each node in workers {\n soak grace\n drain } }";
    assert_eq!(drain_of(playbook, "--set grace=2m"), "drain");
}

#[test]
fn the_result_of_a_step_can_be_the_value_of_a_setting() {
    let playbook = "playbook \"p\"\nstage s { each node in workers {\n let found = read command \"cat /etc/mirror\"\n \
                    upgrade worker to=v1.33.4 base=found } }\n";
    let plan = plan_of(
        &Kup::new().with("my.kup", playbook),
        "my.kup --sim 1+1@v1.33.4 --answer cat=x --accept unjudged-steps --why test",
    );
    assert!(steps(&plan, "package repository", "w1")[0]["text"].as_str().unwrap().contains("base=‹found›"));
}

#[test]
fn a_timeout_of_zero_is_refused() {
    let ran = Kup::new().run("plan std/node-reboot --sim --set drain_timeout=0s").exits(2);
    ran.says("a timeout must be greater than 0");
}

#[test]
fn a_parameter_with_a_setting_as_its_default_is_that_setting() {
    let text = "playbook \"p\"\nparam drain_timeout: duration = drain_timeout\n\
        stage s { each node in workers {\n drain\n reboot always=true\n wait healthy\n uncordon } }\n";
    let kup = Kup::new().with("p.kup", text);
    let plan =
        kup.run("plan p.kup --sim 1+3@v1.36.8 --set drain_timeout=1h --json").exits(0).json().remove(0);
    assert_eq!(plan["steps"][0]["timeout_ms"], 3_600_000);
}
