//! Runbooks of users: their results, their verbs, their rollbacks, and what they need of the nodes.

use serde_json::Value;

use crate::support::Kup;

const SHAPE: &str = r#"
version = "v1.36.8"
control_plane = 1
pool = [{ name = "w", count = 2, installed = ["old-agent"], runtime = "docker://24.0.7", cgroup = "v1", arch = "arm64" }]
"#;

/// Returns a project with a playbook that has these steps for each worker.
fn with_lane(steps: &str) -> Kup {
    Kup::new().with("c.toml", SHAPE).with("p.kup", lane(steps))
}

fn lane(steps: &str) -> String {
    format!("playbook \"P\"\nstage s {{\n  each node in workers {{\n{steps}\n  }}\n}}\n")
}

/// Returns the verbs of the events of a type on a node.
fn verbs(events: &[Value], kind: &str, node: &str) -> Vec<String> {
    let of_kind = events.iter().filter(|event| event["type"] == kind && event["node"] == node);
    of_kind.map(|event| event["action"].as_str().unwrap().to_string()).collect()
}

/// Runs the playbook and rolls it back. Returns the verbs that were undone on w1.
fn undone(kup: &Kup) -> Vec<String> {
    kup.run("run p.kup --sim c.toml --yes").exits(0);
    verbs(&kup.run("rollback --yes --json").exits(0).json(), "undo_done", "w1")
}

/// Runs steps on the cluster as the last run has left it.
fn expect_after(kup: Kup, steps: &str) {
    let run = kup.run("status --json").json().remove(0)["run"].as_str().unwrap().to_string();
    let kup = kup.with("after.kup", lane(steps));
    let events = kup.run(&format!("run after.kup --sim run:{run} --yes --json")).exits(0).json();
    assert!(!events.iter().any(|event| event["changed"] == true), "{events:#?}");
}

#[test]
fn a_result_is_whole_and_only_its_display_is_short() {
    let kup = with_lane(
        r#"write file "/etc/a" text="1\n\n\t2\n3\n4\n5\n"
           let text = read command "cat /etc/a"
           write file "/etc/b" text=text"#,
    );
    kup.run("run p.kup --sim c.toml --yes").exits(0).prints("6 lines, 12 bytes");
    expect_after(kup, r#"write file "/etc/b" text="1\n\n\t2\n3\n4\n5\n""#);
}

#[test]
fn sensitive_output_and_a_secret_from_a_node_are_not_stored() {
    // Only the simulated files contain the whole word.
    let kup = with_lane(
        r#"write file "/etc/key" text="hun\${REST}" values="REST=ter2"
           read command "cat /etc/key" sensitive=true
           let key = read secret "cat /etc/key"
           write file "/etc/b" text="pw=\${PW}" secrets={ name: "PW", value: key }
           read command "cat /etc/b""#,
    );
    let events = kup.run("run p.kup --sim c.toml --yes --json").exits(0).json();
    assert!(!events.iter().any(|event| event.to_string().contains("hunter2")), "{events:#?}");
    expect_after(kup, r#"ensure line "/etc/b" "pw=hunter2""#);
}

#[test]
fn the_secrets_of_a_template_stay_masked_after_a_pause() {
    let playbook = lane(
        r#"write file "/etc/key" text="hun\${REST}" values="REST=ter2"
           let key = read secret "cat /etc/key"
           write file "/etc/b" text="\${A} and \${B}" secrets={ name: "A", value: key }, { name: "B", value: token }
           read command "cat /etc/b" { approve "Print it?" }"#,
    );
    let playbook = playbook + "param token: secret = env(\"TOKEN\")\n";
    let kup = Kup::new().with("p.kup", playbook).env("TOKEN", "swordfish");
    kup.run("run p.kup --sim hosts:a --yes").exits(3);

    let run = kup.run("status --json").json().remove(0)["run"].as_str().unwrap().to_string();
    kup.run(&format!("approve {run}")).exits(0).prints("*** and ***");
}

const RUNBOOK: &str = r#"
    write file "/etc/mode" text="old"
    drain
    ensure service "old-agent" running=false enabled=false
    ensure packages "old-agent" installed=false
    ensure packages "new-agent"
    run command "sed -i s/old/new/ /etc/mode && touch /etc/moved" keeps="/etc/mode", "/etc/moved"
    restart service "new-agent"
    reboot always=true
    ensure label "example.com/agent" "new"
    ensure annotation "example.com/by" "${node}" of="Namespace/default"
    ensure field "spec.revisionHistoryLimit" "3" of="deployment/coredns" namespace="kube-system"
    uncordon"#;

#[test]
fn a_runbook_needs_no_undo_and_its_rollback_restarts_after_the_undos() {
    let kup = with_lane(RUNBOOK);
    let mut undone = undone(&kup);
    undone.retain(|verb| !verb.starts_with("ensure") || verb == "ensure service");
    let wanted =
        ["uncordon", "run command", "ensure service", "write file", "restart service", "reboot", "drain"];
    assert_eq!(undone, wanted);

    expect_after(
        kup,
        r#"ensure service "old-agent" running=true enabled=true
           ensure packages "old-agent"
           ensure packages "new-agent" installed=false
           ensure label "example.com/agent" none
           ensure annotation "example.com/by" none of="Namespace/default"
           let files = read command "ls -A /etc"
           require (not contains(files, "mode") and not contains(files, "moved")) "${files}""#,
    );
}

#[test]
fn the_rollback_of_the_move_to_cgroups_v2_brings_v1_back() {
    let kup = Kup::new().with("c.toml", SHAPE);
    kup.run("run std/cgroups-v2 --sim c.toml --yes").exits(0);
    kup.run("rollback --yes").exits(0);
    expect_after(kup, r#"require (node.cgroup == v1) "${node} still has v2""#);
}

#[test]
fn a_playbook_that_reboots_in_an_undo_reboots_only_once() {
    let file = r#"write file "/etc/a" text="a""#;
    let reboots = |steps: &str| {
        let kup = with_lane(steps);
        let undone = undone(&kup);
        (undone.iter().position(|verb| verb == "reboot"), undone.iter().position(|verb| verb == "write file"))
    };

    let in_drain = format!(
        "drain {{ undo {{\n reboot always=true\n uncordon\n }} }}\n{file}\nreboot always=true\nuncordon"
    );
    assert_eq!(reboots(&in_drain).0, None);
    let own = format!("drain\n{file}\nreboot always=true {{ undo {{ reboot }} }}\nuncordon");
    assert_eq!(reboots(&own), (Some(2), Some(1)));

    let twice = format!(
        "drain\n{file}\nreboot always=true\nwrite file \"/etc/b\" text=\"b\"\nreboot always=true\nuncordon"
    );
    assert_eq!(undone(&with_lane(&twice)), ["uncordon", "write file", "write file", "reboot", "drain"]);
}

#[test]
fn a_rollback_repeats_no_reboot_if_the_steps_before_it_have_changed_nothing() {
    let kup = with_lane("drain\nensure packages \"old-agent\"\nreboot always=true\nuncordon");
    assert!(!undone(&kup).contains(&"reboot".to_string()));
}

#[test]
fn a_node_that_goes_back_alone_reboots_and_later_goes_forward_again() {
    let kup = with_lane(
        "drain\nwrite file \"/etc/a\" text=\"a\"\nreboot always=true\nread command \"probe\"\nuncordon",
    );
    kup.run("run p.kup --sim c.toml --yes").exits(3);
    let events = kup.run("rollback --node w1 --yes --json").json();
    assert_eq!(verbs(&events, "undo_done", "w1"), ["write file", "reboot", "drain"]);

    let events = kup.run("resume --yes --json").exits(3).json();
    let done = verbs(&events, "step_done", "w1");
    assert!(done.ends_with(&["write file".to_string(), "reboot".to_string()]), "{done:?}");
}

#[test]
fn a_condition_blocks_the_plan_with_its_message_also_after_a_change() {
    let steps = r#"write file "/etc/a" text="a"
        require (node.name == "w1") "${node} is the wrong node""#;
    with_lane(steps).run("plan p.kup --sim c.toml").exits(4).prints("w2 is the wrong node");
}

#[test]
fn a_pool_has_the_facts_that_its_shape_names() {
    let steps = r#"require (node.cgroup == v1 and node.runtime == "docker://24.0.7" and node.arch == "arm64") "other facts""#;
    with_lane(steps).run("run p.kup --sim c.toml --yes").exits(0);
}

#[test]
fn an_answer_matches_a_part_of_a_line() {
    let kup = with_lane(
        r#"let state = read command "ask --node ${node} --now"
        require (state == "fine") "it is ${state}""#,
    );
    kup.run("run p.kup --sim c.toml --yes --answer ask...now=fine").exits(0);
    kup.run("run p.kup --sim c.toml --yes --answer ask...later=fine").exits(3).says("matches no command");
}

#[test]
fn wrong_names_are_reported_by_the_plan() {
    for (step, message) in [
        (r#"ensure service "a*" running=true"#, "is not a valid unit name"),
        (r#"ensure service "a""#, "specifies no state for the service"),
        (r#"ensure packages "a b""#, "is not a valid package name"),
        (r#"ensure packages "kubelet" installed=false"#, "a Kubernetes component"),
        (r#"ensure field "data.a" "b" of="Secret/a""#, "the Secret's value"),
        (r#"ensure label "a" "b" of="web""#, "does not specify an object"),
        (r#"run command "true" keeps="etc/a""#, "is not an absolute file path"),
        (r#"run command "true" keeps="/etc/a,/etc/b""#, "one string per path"),
    ] {
        with_lane(step).run("plan p.kup --sim c.toml").exits(4).says(message);
    }
}

#[test]
fn a_step_that_needs_the_api_blocks_a_plan_without_a_cluster() {
    let start = r#"run command "systemctl start kubelet""#;
    let plan = |steps: String| with_lane(&steps).run("plan p.kup --sim hosts:a");
    plan(format!("{start}\nuncordon")).exits(4).says("requires a cluster");

    let optional = "let role = read command \"echo db\"\nwhen role == \"node\" { uncordon }";
    plan(format!("{start}\n{optional}")).exits(0);
}

#[test]
fn an_undo_can_use_its_own_result() {
    let step = r#"let id = run command "snapshot" { undo { run command "revert ${id}" } }"#;
    with_lane(step).run("plan p.kup --sim c.toml").exits(0).prints("revert <id, known during the run>");
}

/// Hashing this sparse file would exceed the test's timeout.
#[test]
fn a_huge_source_is_refused_without_being_read() {
    let kup = with_lane(r#"write file "/etc/a" from="./huge""#);
    std::fs::File::create(kup.path("huge")).unwrap().set_len(500 << 30).unwrap();
    kup.run("plan p.kup --sim hosts:a").exits(4).says("exceeds the 16 GiB limit");
}

#[test]
fn a_task_of_a_module_conflicts_with_a_verb_that_is_always_in_scope() {
    let module = "task restart service (name: string) { read command \"echo own ${name}\" }\n";
    let playbook = format!("use ./own\n{}", lane("restart service \"a\""));
    let kup = Kup::new().with("own.kup", module).with("p.kup", &playbook);
    kup.run("run p.kup --sim --yes").exits(2).says("K0212");
}

const TALOS: &str = "version = \"v1.36.8\"\ncontrol_plane = 3\nos = \"Talos (v1.10.7)\"\npool = [{ name = \"w\", count = 2 }]\n";

#[test]
fn kup_logs_in_only_if_a_step_or_a_law_needs_a_node() {
    let local = r#"drain
        run command "true" on=local { allow no-undo "it changes nothing" }
        wait healthy
        uncordon"#;
    let plan = |playbook: &str| {
        Kup::new().with("c.toml", TALOS).with("p.kup", playbook).run("run p.kup --sim c.toml --yes")
    };

    plan(&lane(local)).exits(0);
    for needs_node in [
        lane(&local.replace(" on=local", "")),
        lane(local).replace("in workers", "in control_plane"),
        lane(local).replace("in workers", "in workers where cgroup == v2"),
    ] {
        plan(&needs_node).says("has no SSH");
    }
}

#[test]
fn a_check_that_only_reads_the_api_needs_no_ssh() {
    let plan = |check: &str| {
        let playbook = format!("use std/preflight\nplaybook \"p\"\nstage a {{ {check} }}\n");
        Kup::new().with("c.toml", TALOS).with("p.kup", playbook).run("plan p.kup --sim c.toml")
    };
    plan("check certificate requests").exits(0);
    plan("check certificates").says("has no SSH");
}

const POOLS: &str = r#"
version = "v1.36.8"
control_plane = 1
containerd = "1.7.27"
pool = [{ name = "cache", count = 1 }, { name = "web", count = 1 }]
workload = [{ name = "scratch", namespace = "shop", kind = "Deployment", replicas = 2, emptydir = true }]
"#;
const UPGRADE: &str = "std/kubeadm-minor --set target=v1.37.3 --sim c.toml";

#[test]
fn a_set_for_some_nodes_reaches_their_downloads_or_is_refused() {
    let kup = |line: &str| {
        Kup::new()
            .with("c.toml", POOLS)
            .with("x.kup", format!("at outage where pool == \"cache\" {{ {line} }}\n"))
    };
    let plan = format!("plan {UPGRADE} --set emptydir=delete --with x.kup");
    kup("set container_runtime=\"2.1\"").run(&plan).exits(4).says("`download runtime`").says("--only");

    let plan = kup("set mirror=\"https://own.example/core:/stable:\"")
        .run(&format!("{plan} --json"))
        .json()
        .remove(0);
    let has_mirror = |step: &&Value| step.to_string().contains("own.example");
    let steps: Vec<&str> = plan["steps"]
        .as_array()
        .unwrap()
        .iter()
        .filter(has_mirror)
        .map(|step| step["step"].as_str().unwrap())
        .collect();
    assert!(steps.iter().any(|key| key.starts_with("downloads/cache1/")), "{steps:?}");
    assert!(steps.iter().all(|key| key.contains("cache1")), "{steps:?}");
}

#[test]
fn a_refusal_that_the_user_has_written_is_stronger_than_an_accepted_loss() {
    let kup =
        Kup::new().with("c.toml", POOLS).with("x.kup", "at outage where worker { set emptydir=refuse }\n");
    let accepted = format!("plan {UPGRADE} --accept data-loss --why caches");
    kup.run(&accepted).exits(0);
    kup.run(&format!("{accepted} --set emptydir=refuse")).exits(4);
    kup.run(&format!("{accepted} --with x.kup")).exits(4);

    let kup = kup.with("p.kup", lane("drain emptydir=refuse\nreboot always=true\nuncordon"));
    kup.run("plan p.kup --sim c.toml --accept data-loss --why caches").exits(4);
}

#[test]
fn the_last_extension_wins_and_the_plan_says_so() {
    let kup =
        Kup::new().with("a.kup", "at drain { timeout 20m }\n").with("b.kup", "at drain { timeout 2h }\n");
    let plan = kup.run("upgrade v1.37.3 --sim 1+2@v1.36.8 --with a.kup --with b.kup --dry-run");
    plan.exits(0).prints("timeout 20m is overridden by b.kup:1").prints("timeout 2h for");
}

#[test]
fn allowed_failures_do_not_widen_the_default_batch() {
    let events = Kup::new()
        .run("upgrade v1.37.3 --sim 1+10@v1.36.8 --failures 4 --fault F23@w2 --yes --json")
        .exits(3)
        .json();
    let (mut out, mut most) = (0, 0);
    for event in events.iter().filter(|event| event["type"] == "step_done") {
        out += i32::from(event["action"] == "drain") - i32::from(event["action"] == "uncordon");
        most = most.max(out);
    }
    assert_eq!(most, 2, "the failed worker, and one more");
    assert!(verbs(&events, "step_done", "w10").contains(&"uncordon".to_string()));
}

#[test]
fn a_failed_wait_for_workloads_leads_to_the_handler() {
    let shape = r#"version = "v1.33.4"
        control_plane = 1
        pool = [{ name = "w", count = 3 }]
        workload = [{ name = "db", namespace = "shop", kind = "StatefulSet", replicas = 3, one_per_node = true }]"#;
    let playbook = r#"use std/validate
        playbook "P"
        stage note { record workloads into="./snap" }
        stage work {
          run command "kubectl drain w1 --ignore-daemonsets" on=local { undo { run command "kubectl uncordon w1" on=local } }
        }
        stage validate { wait workloads recorded="./snap" { timeout 2m } }
        on failure { rollback }"#;
    Kup::new().with("c.toml", shape).with("p.kup", playbook).run("run p.kup --sim c.toml --yes").exits(5);
}

#[test]
fn the_file_of_kubeadm_init_is_accepted_with_a_warning() {
    let file = "apiVersion: kubeadm.k8s.io/v1beta4\nkind: InitConfiguration\n---\n\
                apiVersion: kubelet.config.k8s.io/v1beta1\nkind: KubeletConfiguration\nmaxPods: 150\n";
    let plan = Kup::new().with("k.yaml", file).run("plan std/kubeadm-config --set from=k.yaml --sim");
    plan.exits(0).prints("kup ignores the InitConfiguration");
}

#[test]
fn a_rollback_passes_the_edit_of_a_long_command_and_saves_a_copy() {
    for end in ["true", "false"] {
        let kup = with_lane(&format!(
            "write file \"/etc/a\" text=\"a\"\n\
             run command \"echo b >> /etc/a; {end}\" {{\nlong\nundo {{ run command \"true\" }}\n}}"
        ));
        kup.run("run p.kup --sim c.toml --yes");
        kup.run("rollback --yes").exits(0).prints("saved as /var/lib/kup/backups/");
    }
}
