//! `std/preflight` finds what the plan of an upgrade finds, and the checks before and after that people do by hand.

use crate::support::Kup;
use crate::support::sshd::{CLOSED_PORT, Hosts, OPTIONS};
use crate::support::web::Web;

/// A cluster whose etcd causes no warning. It has four workers, and two more with GPUs.
const CLUSTER: &str = "version = \"v1.34.2\"\ncontrol_plane = 1\n[[pool]]\nname = \"w\"\ncount = 4\n\
    [[pool]]\nname = \"gpu\"\ncount = 2\ngpu = 1\n";

const SMALL: &str = "--sim 1+2@v1.34.2 --set target=v1.34.4";

/// Checks that the plan of the upgrade and the preflight both have a verdict and a text.
#[track_caller]
fn both_find(kup: &Kup, options: &str, verdict: &str, text: &str) {
    let code = if verdict == "not ready" { 4 } else { 0 };
    for (command, label) in [("plan std/kubeadm-minor", "verdict"), ("run std/preflight --yes", "preflight")]
    {
        let all = kup.run(&format!("{command} {options}")).exits(code).all();
        assert!(
            all.contains(&format!("{label}: {verdict}")) && all.contains(text),
            "{command} {options}: {all}"
        );
    }
}

#[test]
fn a_healthy_cluster_is_ready_without_warnings() {
    both_find(&Kup::new(), SMALL, "ready\n", "");
}

#[test]
fn pods_that_a_drain_refuses_block_the_preflight_until_a_parameter_allows_them() {
    let kup = Kup::new();
    let lone = format!("{SMALL} --fault F28@w1");
    both_find(&kup, &lone, "not ready", "a drain would delete the emptyDir data of default/lone-w1-0");
    both_find(&kup, &format!("{lone} --set emptydir=delete"), "not ready", "--set unmanaged=delete");
    kup.run(&format!("plan std/preflight {lone} --set emptydir=delete --set unmanaged=delete")).exits(0);
    kup.run(&format!("plan std/preflight {lone} --without w1")).exits(0);
    // A node that has the version is not drained.
    kup.run("plan std/preflight --sim 1+2@v1.34.2 --set target=v1.34.2 --fault F28@w1").exits(0);
}

#[test]
fn blocked_drains_and_cordoned_nodes_are_warnings_of_the_preflight() {
    let full = format!("{SMALL} --fault F31@w1 --accept disruption-budget@shop/db,shop/web --why test");
    both_find(&Kup::new(), &full, "ready with warnings", "drain of w1");
    both_find(
        &Kup::new(),
        &format!("{SMALL} --fault F63@cp1"),
        "ready with warnings",
        "kubectl uncordon cp1",
    );
}

#[test]
fn a_batch_that_stops_a_workload_blocks_the_preflight() {
    let db = "[[workload]]\nname = \"db\"\nkind = \"StatefulSet\"\nreplicas = 4\none_per_node = true\npools = [\"w\"]\n";
    let kup = Kup::new().with("c.toml", format!("{CLUSTER}{db}"));
    let options = "--sim c.toml --set target=v1.34.4 --set health=warn --set batch=";
    kup.run("plan std/preflight --sim c.toml --set target=v1.34.4 --set batch=3").exits(0);
    both_find(&kup, &format!("{options}3"), "not ready", "[batch-too-large@default/db]");
    // The canary is the first batch, so the last two nodes of the pool go together.
    both_find(&kup, &format!("{options}1,1,3"), "not ready", "[batch-too-large@default/db]");
    kup.run(&format!("plan std/preflight {options}1")).exits(0);
}

#[test]
fn a_batch_of_the_preflight_never_has_a_whole_pool() {
    let trainer = "[[workload]]\nname = \"trainer\"\nreplicas = 2\ngpu = 1\npools = [\"gpu\"]\n";
    let kup = Kup::new().with("c.toml", format!("{CLUSTER}{trainer}"));
    kup.run("plan std/preflight --sim c.toml --set target=v1.34.4 --set batch=100%").exits(0);
}

#[test]
fn the_preflight_checks_the_options_of_kubeadm() {
    let options = "--sim 1+1@v1.30.4 --set target=v1.31.2 --set skip_phases=addon/kube-proxy";
    both_find(&Kup::new(), options, "not ready", "blocked: check kubeadm options");
}

#[test]
fn pods_without_requests_are_reported_and_can_be_refused() {
    let plan = Kup::new().run(&format!("plan std/preflight {SMALL} --set requests=refuse")).exits(4);
    plan.says(
        "can overload the node they move to: kube-system/coredns, shop/api, shop/db, shop/web, shop/worker",
    );
}

#[test]
fn an_upgrade_asks_its_addresses_before_the_first_change_and_after_the_last() {
    let kup = Kup::new();
    let url = "--set url=http://127.0.0.1:1/a,http://127.0.0.1:1/b";
    let ran = kup.run(&format!("run std/kubeadm-minor {SMALL} {url} --yes --json")).exits(0);
    let done: Vec<_> = ran.json().into_iter().filter(|event| event["type"] == "step_done").collect();
    let asked: Vec<usize> = (0..done.len()).filter(|at| done[*at]["action"] == "check addresses").collect();
    let first_change = done.iter().position(|event| event["changed"] == true).unwrap();
    assert!(asked.len() == 2 && asked[0] < first_change && asked[1] == done.len() - 1, "{asked:?}");
    assert!(!ran.stdout.contains("cannot list the events"));
    for playbook in ["std/preflight --set target=v1.34.4", "std/validate"] {
        let ran = kup.run(&format!("run {playbook} --sim 1+1@v1.34.2 {url} --yes")).exits(0);
        ran.prints("simulated, so not sent: GET http://127.0.0.1:1/a, http://127.0.0.1:1/b")
            .says("preflight: ready\n");
    }
    kup.run(&format!("plan std/kubeadm-minor {SMALL} --set url=shop"))
        .exits(4)
        .says("`shop` is not an HTTP or HTTPS URL");
}

#[test]
fn an_address_must_answer_with_a_good_status() {
    let web = Web::answering(|came| match came.what.as_str() {
        "GET /large" => (200, "x".repeat(2 << 20)),
        "GET /moved" => (302, String::new()),
        "GET /broken" => (503, String::new()),
        _ => (200, String::new()),
    });
    let text = "use std/validate\nplaybook \"p\"\nparam url: [string]\nstage s { check addresses url=url { retry 0 } }\n";
    let kup = Kup::new().with("p.kup", text);
    let host = web.host();
    let Some(_hosts) = Hosts::start(&kup, &["a"]) else { return };
    let good = format!("p.kup {OPTIONS} --set url=http://{host}/large,http://{host}/moved");
    kup.run(&format!("plan {good}")).exits(0);
    assert_eq!(web.came(), [], "a plan sends nothing");
    kup.run(&format!("run {good} --yes"))
        .exits(0)
        .prints("/large returned HTTP 200; ")
        .prints("/moved returned HTTP 302");
    let bad = format!("run {good},http://{host}/broken,http://127.0.0.1:{CLOSED_PORT}/ --yes");
    kup.run(&bad).exits(3).prints("/broken returned HTTP 503; http://127.0.0.1:1/ is unreachable: ");
}
