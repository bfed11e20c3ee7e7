//! A run measures its own harm.

use super::*;
use crate::support::web::Web;

const DATABASE: &str = r#"name = "db", kind = "StatefulSet", replicas = 2, startup = "90s""#;
const REBOOT_ALL: &str = "run std/node-reboot --set always=true --sim c.toml --yes";

fn downtime(kup: &Kup) -> Value {
    kup.run("status --json").json().remove(0)["harm"].take()
}

#[test]
fn the_last_screen_the_status_and_the_report_have_the_figures() {
    let kup = Kup::new().with("c.toml", shape(2, &[DATABASE]));
    kup.run(REBOOT_ALL).exits(0).says("dropped to 1 of 2 ready for ");
    kup.run("status")
        .prints("availability:\n  API ")
        .prints(", during control_plane/cp1/reboot")
        .prints("shop/StatefulSet/db ");
    let downtime = downtime(&kup);
    let database = downtime["workloads"]
        .as_array()
        .unwrap()
        .iter()
        .find(|line| line["workload"] == "shop/StatefulSet/db")
        .unwrap();
    assert_eq!((&database["lowest"], &database["before"]), (&1.into(), &2.into()));
    assert!(database["lasted"].as_u64().unwrap() >= 180_000, "{downtime}");
    // The only API server reboots.
    assert!(downtime["addresses"][0]["failed"].as_u64().unwrap() > 10_000, "{downtime}");
    let page = kup.run("report").exits(0).stdout;
    assert!(
        page.contains("title=\"API: failed (") && page.contains("shop/StatefulSet/db: 1 of 2 pods ready (")
    );
}

#[test]
fn the_pods_that_are_missing_now_come_first() {
    // The drains of a batch take more pods for a moment than stay away on the broken node.
    let kup = Kup::new().with("c.toml", shape(8, &[r#"name = "web", replicas = 24, startup = "30s""#]));
    kup.run("upgrade v1.34.2 --sim c.toml --fault F25@w7 --set turn_off=node_test --set batch=3 --yes")
        .exits(3);

    let web = downtime(&kup)["workloads"][0].take();
    let [lowest, now] = [&web["lowest"], &web["now"]["ready"]].map(|pods| pods.as_u64().unwrap());
    assert!(lowest < now && now < 24, "{web}");
    kup.run("status")
        .prints("availability:\n  shop/Deployment/web")
        .prints(&format!("still degraded: {now} of 24 ready for "));
}

#[test]
fn a_pod_whose_loss_a_user_has_accepted_is_still_missing() {
    let kup = Kup::new().with("c.toml", shape(2, &[&DATABASE.replace("90s", "720h")]));
    kup.run(&format!("{REBOOT_ALL} --only w1")).exits(3);
    kup.run("resume --yes --accept not-recovered@shop/StatefulSet/db --why known").exits(0);
    let now = downtime(&kup)["workloads"][0]["now"].take();
    assert_eq!((&now["ready"], &now["before"]), (&1.into(), &2.into()));
}

#[test]
fn a_spent_budget_pauses_the_run_after_its_node_and_the_totals_stay() {
    let kup = Kup::new().with("c.toml", shape(2, &[DATABASE]));
    kup.run(&format!("{REBOOT_ALL} --set max_api_downtime=5s"))
        .exits(3)
        .prints("the API has been down for 5s, the limit set by `max_api_downtime`");
    let status = kup.run("status --json").json().remove(0);
    assert_eq!(status["cordoned"].as_array().map_or(0, Vec::len), 0, "{status}");
    let before = downtime(&kup)["addresses"][0]["failed"].clone();
    kup.run("resume --yes").exits(0);
    assert_eq!((&downtime(&kup)["addresses"][0]["failed"], &downtime(&kup)["gaps"]), (&before, &1.into()));
}

#[test]
fn the_status_shows_the_budget_that_a_resume_has_raised() {
    let kup = Kup::new().with("c.toml", shape(2, &[DATABASE]));
    kup.run(&format!("{REBOOT_ALL} --set max_api_downtime=5s")).exits(3).says("downtime budget 5s");
    kup.run("resume --set max_api_downtime=1h --yes").exits(0).says("downtime budget 1h");
    kup.run("status").prints("downtime budget 1h");
    assert_eq!(downtime(&kup)["addresses"][0]["budget"], 3_600_000);
}

#[test]
fn an_address_that_kup_cannot_see_is_not_measured() {
    let kup = Kup::new().with("c.toml", shape(2, &[DATABASE]));
    kup.run(&format!("{REBOOT_ALL} --set url=https://shop.example/")).exits(0);
    let downtime = downtime(&kup);
    let address =
        downtime["addresses"].as_array().unwrap().iter().find(|line| line["address"] != "API").unwrap();
    assert_eq!((&address["failed"], &address["measured"]), (&Value::Null, &0.into()));
    assert!(
        kup.run("status")
            .stdout
            .lines()
            .any(|line| line.contains("https://shop.example/") && line.ends_with("  not measured"))
    );
}

#[test]
fn a_budget_needs_an_address() {
    Kup::new()
        .run("plan std/node-reboot --sim 1+1@v1.33.4 --set max_downtime=30s")
        .exits(2)
        .says("`url` is empty");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn an_address_that_fails_spends_its_budget_and_is_in_the_metrics() {
    let cluster = Cluster::start(Shape::parse("0+3@v1.33.4-eks").unwrap(), 7, Vec::new());
    let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
    let server = listener.local_addr().unwrap();
    tokio::spawn(sim::api::serve(cluster.world.clone(), listener));
    let config = format!(
        "apiVersion: v1\nkind: Config\ncurrent-context: c\ncontexts: [{{ name: c, context: {{ cluster: c, user: u }} }}]\n\
         clusters: [{{ name: c, cluster: {{ server: \"http://{server}\" }} }}]\nusers: [{{ name: u, user: {{}} }}]\n"
    );
    let shop = Web::start(|_| (503, ""));
    let collector = Web::start(|_| (200, "{}"));
    let playbook = "playbook \"Look\"\nstage s { each node in workers { drain\nsoak 4s\nuncordon } }\n";
    let kup = Kup::new().with("p.kup", playbook).with("kc", config).env("KUBECONFIG", "kc");
    let kup = kup.env("OTEL_EXPORTER_OTLP_ENDPOINT", format!("http://{}", collector.host()));
    let url = format!("http://{}/", shop.host());
    kup.run(&format!("run p.kup --yes --set url={url} --set max_downtime=2s"))
        .exits(3)
        .prints(&format!("{url} has been down for 2s"));
    assert!(lock(&cluster.world).store.list("nodes").all(|node| node["spec"]["unschedulable"] != true));
    let downtime = downtime(&kup);
    let failed = |name: &str| {
        downtime["addresses"].as_array().unwrap().iter().find(|line| line["address"] == name).unwrap()["failed"]
            .as_u64()
    };
    assert!(failed(&url) >= Some(2000), "{downtime}");
    let metrics = collector.came().into_iter().rfind(|came| came.what == "POST /v1/metrics").unwrap().body;
    assert!(metrics.contains("kup.address.failed") && metrics.contains(&url), "{metrics}");
}
