//! Nodes that join during a run, and runs that are limited to some nodes with `--only`.

use serde_json::json;

use crate::cli::run_id;
use crate::support::Kup;

const CLUSTER: &str = "version = \"v1.33.4\"\ncontrol_plane = 1\n[[pool]]\nname = \"w\"\ncount = 1\n\
    [[join]]\nnode = \"w6\"\nafter = \"30s\"\n";

#[test]
fn a_run_and_its_status_and_its_report_name_the_nodes_that_joined() {
    let kup = Kup::new().with("cluster.toml", CLUSTER);
    let ran = kup.run("run std/node-reboot --set always=true --sim cluster.toml --yes").exits(0);
    assert!(ran.stdout.contains(" joined w6\n"), "{}", ran.stdout);
    ran.says(&format!(
        "next: kup run std/node-reboot --set always=true --only w6 --sim run:{}\n",
        run_id(&kup)
    ));

    let events = kup.run(&format!("show {} --json", run_id(&kup))).exits(0).json();
    let [.., joined, end] = events.as_slice() else { panic!("{events:?}") };
    assert_eq!((&joined["type"], &joined["nodes"]), (&json!("nodes_joined"), &json!(["w6"])));
    assert_eq!(end["type"], "run_finished");

    kup.run("status").exits(0).prints("joined during the run: w6");
    let status = kup.run("status --json").exits(0).json().remove(0);
    assert_eq!(status["joined"], json!(["w6"]));
    for line in [&status, end] {
        assert_eq!(line["except"], json!({"w6": "joined"}));
    }
    kup.run("report").exits(0).prints("<td>joined</td><td>w6</td>");

    let rest =
        format!("run std/node-reboot --set always=true --only w6 --sim run:{} --yes --json", run_id(&kup));
    let events = kup.run(&rest).exits(0).json();
    assert!(events.iter().all(|event| event["except"].is_null()), "{events:?}");
}

#[test]
fn a_run_can_be_limited_to_some_nodes() {
    let playbook = "playbook \"Restart\"\n\nstage zones {\n  each zone in zones(workers) {\n    \
        run command \"announce ${zone.name}\" on=local\n    each node in zone.nodes { run command \"restart\" }\n  }\n}\n";
    let zones = "version = \"v1.33.4\"\ncontrol_plane = 1\n[[pool]]\nname = \"w\"\ncount = 4\nzones = [\"a\", \"b\"]\n";
    let kup = Kup::new().with("restart.kup", playbook).with("cluster.toml", zones);
    let plan = kup.run("plan restart.kup --sim cluster.toml --only w2,w4 --json").exits(0).json();
    assert_eq!(plan[0]["only"], json!(["w2", "w4"]));
    let steps = plan[0]["steps"].as_array().unwrap();
    let keys: Vec<&str> = steps.iter().map(|step| step["step"].as_str().unwrap()).collect();
    assert_eq!(keys, ["zones/b/run-command", "zones/b/w2/run-command", "zones/b/w4/run-command"]);
    let plan = kup.run("plan restart.kup --sim cluster.toml --only w2").exits(0).prints("only for w2");
    plan.says("next: kup run restart.kup --only w2 --sim cluster.toml --plan ");
    kup.run("run restart.kup --sim cluster.toml --yes --only w22").exits(8).says("did you mean node `w2`?");
}
