//! `--only` and `--without` accept pools, and never skip a selected node silently.

use serde_json::{Value, json};

use crate::cli::run_id;
use crate::support::Kup;

const CLUSTER: &str = r#"
version = "v1.33.4"
control_plane = 1
pool = [{ name = "web", count = 2 }, { name = "db", count = 2, nodes = ["db", "replica"] }]
"#;

fn with_loop(nodes: &str) -> Kup {
    let playbook = format!(
        "playbook \"Touch\"\nstage s {{\n  check nodes ready\n  each node in {nodes} {{ run command \"true\" }}\n}}\n"
    );
    Kup::new().with("c.toml", CLUSTER).with("p.kup", playbook)
}

fn plan(kup: &Kup, options: &str) -> Value {
    kup.run(&format!("plan p.kup --sim c.toml --json {options}")).exits(0).json().remove(0)
}

#[test]
fn a_pool_selects_its_nodes_unless_a_node_has_its_name() {
    let kup = with_loop("nodes");
    assert_eq!(plan(&kup, "--only control-plane,web,web1")["only"], json!(["cp1", "web1", "web2"]));
    assert_eq!(plan(&kup, "--only db")["only"], json!(["db"]));
    assert_eq!(plan(&kup, "--only workers")["only"], json!(["db", "replica", "web1", "web2"]));
    assert_eq!(plan(&kup, "--without web")["left_out"], json!(["web1", "web2"]));

    kup.run("plan p.kup --sim c.toml --only cache").exits(8).says("control-plane, db, web, workers");
    kup.run("plan p.kup --sim c.toml --without control-plane").exits(8).says("`--only workers`");
}

#[test]
fn a_selected_node_without_steps_is_reported() {
    let kup = with_loop("workers");
    kup.run("run p.kup --sim c.toml --only cp1 --yes").exits(2).says("does not cover cp1");
    assert!(plan(&kup, "--only cp1,web").to_string().contains("does not cover cp1"));
    assert!(plan(&kup, "--only web --without web").to_string().contains("skips web because of `--without`"));
    assert_eq!(plan(&kup, "--only web --without web1")["verdict"], "ready");
}

#[test]
fn a_node_that_is_up_to_date_is_not_refused() {
    let kup = with_loop("workers + (control_plane where kubelet < v1.33.4)");
    assert!(plan(&kup, "--only cp1").to_string().contains("already up to date"));
}

#[test]
fn cluster_wide_checks_cover_every_node() {
    let plan = Kup::new().run("plan std/preflight --sim 1+1@v1.33.4 --set target=v1.34.2 --only w1").exits(0);
    assert!(!plan.stdout.contains("--only:"), "{}", plan.stdout);
}

#[test]
fn an_open_run_and_its_next_command_understand_pools() {
    let playbook = "playbook \"Ask\"\nstage s {\n  approve \"Start?\"\n  each node in nodes { run command \"true\" }\n}\n";
    let kup = with_loop("nodes").with("ask.kup", playbook);
    kup.run("run ask.kup --sim c.toml --only workers --without web --yes").exits(3);
    let run = run_id(&kup);
    kup.run(&format!("run ask.kup --sim run:{run} --only workers --without web --yes")).exits(3);
    assert_eq!(run_id(&kup), run);

    kup.run("run ask.kup --sim c.toml --yes").exits(3);
    kup.run("resume --without web --yes").says("excluded for the rest of the run: web1, web2");

    kup.run("run p.kup --sim c.toml --without web --yes")
        .exits(0)
        .says("kup run p.kup --only web1,web2 --sim");
}

#[test]
fn os_patch_covers_the_control_plane_only_on_request() {
    let kup = Kup::new();
    let line = "plan std/os-patch --sim 1+1@v1.33.4 --json";
    let patched = |options: &str| {
        let plan = kup.run(&format!("{line} {options}")).exits(0).stdout;
        ["/cp1/os-upgrade", "/w1/os-upgrade"].map(|step| plan.contains(step))
    };
    assert_eq!(patched("--set batch=1"), [false, true]);
    assert_eq!(patched("--only control-plane"), [true, false]);
    kup.run(&format!("{line} --only cp1 --set patch_control_plane=false")).exits(2);
}
