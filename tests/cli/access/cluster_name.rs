//! kup names the cluster wherever it asks, plans, reports or lists, and a simulation does not hide a real run.

use serde_json::json;

use crate::cli::{run_id, with_playbook};
use crate::support::Kup;
use crate::support::terminal::Terminal;

/// A playbook that changes something on this machine, and then fails until the file `ready` exists.
const WAITS: &str = r#"playbook "Wait"

stage s {
  run command "true" on=local { allow undo-or-say-so "it changes nothing" }
  run command "test -f HERE/ready" on=local { allow undo-or-say-so "it changes nothing" }
}
"#;

/// Serves the API of a managed cluster, to whose nodes kup does not log in. Returns an environment with its kubeconfig,
/// and its address.
pub(crate) async fn real_cluster() -> (Kup, String) {
    let cluster = sim::Cluster::start(sim::Shape::parse("0+2@v1.33.4-eks").unwrap(), 7, Vec::new());
    let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
    let url = format!("http://{}", listener.local_addr().unwrap());
    tokio::spawn(sim::api::serve(cluster.world.clone(), listener));
    let context = |name: &str| format!("{{ name: {name}, context: {{ cluster: c, user: u }} }}");
    let config = format!(
        "apiVersion: v1\nkind: Config\ncurrent-context: prod-eu1\ncontexts: [{}, {}]\n\
         clusters: [{{ name: c, cluster: {{ server: \"{url}\" }} }}]\nusers: [{{ name: u, user: {{}} }}]\n",
        context("prod-eu1"),
        context("blue"),
    );
    (with_playbook(Kup::new(), "p.kup", WAITS).with("kc", config).env("KUBECONFIG", "kc"), url)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn plans_reports_and_lists_name_the_context_and_the_address() {
    let (kup, url) = real_cluster().await;
    let name = format!("prod-eu1 ({url})");
    let line = format!("cluster: {name}, 2 nodes\n");
    let plan = kup.run("plan p.kup").exits(0);
    plan.prints(&format!("\n{name}: control plane "));
    kup.run("plan p.kup --context blue --markdown").prints(&format!("| cluster | blue ({url}), 2 nodes |\n"));
    kup.run("run p.kup --yes").exits(3).says(&line);
    kup.run("status").prints(&line);
    for command in ["resume --yes", "why", "show", "watch"] {
        kup.run(command).says(&line);
    }
    kup.run("runs").prints(&format!("paused       {name}  Wait\n"));
    kup.run("report").prints(&format!(">{name}, 2 nodes</p>")).prints("<title>prod-eu1: paused: Wait<");
    let cluster = json!({"name": "prod-eu1", "server": url, "simulated": false});
    for command in ["plan p.kup", "status", "why", "runs", "show"] {
        assert_eq!(kup.run(&format!("{command} --json")).json()[0]["cluster"], cluster, "{command}");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn questions_name_the_cluster() {
    let (kup, url) = real_cluster().await;
    let commands = "kup run p.kup; kup resume; kup rollback; kup abort --why enough";
    let Some(terminal) = Terminal::open(&kup, (200, 50), commands) else { return };
    terminal.shows("Run this plan on prod-eu1? [d]etails or [y/N]");
    terminal.types("y");
    terminal.shows("Continue run");
    for verb in ["Continue", "Roll back", "Abort"] {
        terminal.shows(&format!("{verb} run {} (Wait) on prod-eu1 ({url})", run_id(&kup)));
        terminal.types("n");
    }
}

#[test]
fn a_simulated_cluster_is_marked() {
    let kup = Kup::new().with(
        "p.kup",
        "playbook \"Ask\"\nstage s {\n  approve \"now?\"\n  run command \"true\" on=local\n}\n",
    );
    let name = "1+1@v1.33.4 (simulated)";
    kup.run("plan p.kup --sim 1+1@v1.33.4").prints(&format!("\n{name}: control plane "));
    kup.run("run p.kup --sim 1+1@v1.33.4 --yes").exits(3).says(name);
    for command in ["status", "runs", "report"] {
        kup.run(command).prints(name);
    }
    assert_eq!(kup.run("runs --json").json()[0]["cluster"]["simulated"], true);
    let Some(terminal) = Terminal::open(&kup, (200, 50), "kup resume --yes") else { return };
    terminal.shows(&format!("approval for {name}:\nnow? [y/N]"));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn a_simulation_does_not_hide_a_real_run_that_has_not_ended() {
    let (kup, _) = real_cluster().await;
    kup.run("run p.kup --yes").exits(3);
    let real = run_id(&kup);
    kup.run("run p.kup --yes --sim 1+1@v1.33.4").exits(3);
    kup.run("status")
        .exits(0)
        .prints(&real)
        .prints("state: paused")
        .says("is simulated, so kup shows the unfinished real run");
    kup.run("report").prints(&real);
    // The user can mean either run.
    for verb in ["resume", "rollback"] {
        let ran = kup.run(&format!("{verb} --yes")).exits(2).says("for 1+1@v1.33.4 (simulated): `kup ");
        ran.says(&format!("`kup {verb} {real}`"));
    }
    let kup = kup.with("ready", "");
    kup.run(&format!("resume {real} --yes")).exits(0);
    kup.run("status").prints("(simulated)").says(&format!("the last real run is {real} on prod-eu1"));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn the_events_of_a_real_run_have_the_time_of_its_cluster() {
    let (kup, _) = real_cluster().await;
    // The clock of the simulated API starts at this time.
    let before: jiff::Timestamp = "2025-12-31T23:59:58Z".parse().unwrap();
    let events = kup.run("run p.kup --yes --json").exits(3).json();
    for event in &events {
        let time: jiff::Timestamp = event["time"].as_str().unwrap().parse().unwrap();
        assert!(before < time && time < before + jiff::SignedDuration::from_secs(120), "{event}");
    }
    assert_eq!(kup.run("show --json").json(), events);
}
