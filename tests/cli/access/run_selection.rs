//! A command acts on the cluster that it names, and does not guess between clusters.

use std::fs;
use std::sync::{Arc, Mutex};

use super::kubeconfig::changing_api;
use crate::simulator::drill::id;
use crate::support::web::Web;
use crate::support::{Kup, repository};

const PLAYBOOK: &str = r#"playbook "Wait"
stage s { run command "test -f ready" on=local { allow no-undo "it changes nothing" } }
"#;

pub(super) const CHANGES: [&str; 9] = [
    "pause",
    "abort --why enough --yes",
    "resume --yes",
    "takeover --yes",
    "approve",
    "skip s/run-command --why done",
    "retry s/run-command",
    "rollback --yes",
    "rollback --node w1 --yes",
];

/// An API address, and the UID of the cluster behind it. Without a UID, the API is down.
pub(super) struct Api {
    web: Web,
    uid: Arc<Mutex<Option<&'static str>>>,
}

impl Api {
    pub(super) fn start(uid: &'static str) -> Api {
        let uid = Arc::new(Mutex::new(Some(uid)));
        let shared = uid.clone();
        Api { web: changing_api(move || *shared.lock().unwrap()), uid }
    }

    fn serve(&self, uid: Option<&'static str>) {
        *self.uid.lock().unwrap() = uid;
    }
}

/// Returns a kubeconfig whose current context is the first one.
pub(super) fn kubeconfig(all: &[(&str, &Api)]) -> String {
    let mut clusters = String::new();
    let mut contexts = String::new();
    for (name, api) in all {
        clusters += &format!("- {{name: {name}, cluster: {{server: 'http://{}'}}}}\n", api.web.host());
        contexts += &format!("- {{name: {name}, context: {{cluster: {name}}}}}\n");
    }
    format!("current-context: {}\nclusters:\n{clusters}contexts:\n{contexts}", all[0].0)
}

pub(super) fn start(kup: &Kup, options: &str) -> String {
    id(&kup.run(&format!("run x.kup --yes {options}")).exits(3))
}

pub(super) fn journal(kup: &Kup, run: &str) -> String {
    fs::read_to_string(kup.state().join("runs").join(run).join("journal.jsonl")).unwrap()
}

/// Starts a run on prod, and then one on staging. Both pause.
fn two_clusters() -> (Kup, [Api; 2], [String; 2]) {
    let apis = [Api::start("one"), Api::start("two")];
    let both = kubeconfig(&[("prod", &apis[0]), ("staging", &apis[1])]);
    let kup = Kup::new().with("x.kup", PLAYBOOK).with("both", both).env("KUBECONFIG", "both");
    let runs = [start(&kup, "--context prod"), start(&kup, "--context staging")];
    (kup, apis, runs)
}

#[test]
fn each_command_selects_the_latest_run_of_the_named_cluster() {
    let (kup, _apis, [prod, staging]) = two_clusters();
    let before = journal(&kup, &staging);
    let reads = ["status", "why", "logs", "report", "watch", "show"];
    let changes =
        ["resume --yes", "pause", "skip s/run-command --why x", "abort --why x --yes", "rollback --yes"];
    for command in reads.iter().chain(&changes) {
        let ran = kup.run(&format!("{command} --context prod"));
        let screen = ran.stdout + &ran.stderr;
        assert!(screen.contains("prod (http") && !screen.contains(&staging), "{command}: {screen}");
    }
    assert!(journal(&kup, &prod).contains("run_aborted"));
    assert_eq!(journal(&kup, &staging), before);
}

#[test]
fn an_ambiguous_or_contradictory_command_changes_nothing() {
    let (kup, _apis, [prod, staging]) = two_clusters();
    let before = [journal(&kup, &prod), journal(&kup, &staging)];
    for command in CHANGES {
        kup.run(command).exits(2).says(&prod).says(&staging);
        kup.run(&format!("{command} {staging} --context prod")).exits(8).says("it started on staging");
        kup.run(&format!("{command} --context prdo")).exits(8).says("`prdo` not found");
    }
    assert_eq!([journal(&kup, &prod), journal(&kup, &staging)], before);

    kup.run("status").exits(0).prints(&staging);
    kup.run(&format!("status {staging} --context prod")).exits(0).says("a different cluster");
    kup.run(&format!("pause {staging} --kubeconfig both")).exits(0);
}

#[test]
fn a_kubeconfig_without_a_context_does_not_choose_between_its_clusters() {
    let (kup, apis, [prod, staging]) = two_clusters();
    let kup = kup.with("only-prod", kubeconfig(&[("prod", &apis[0])]));
    kup.run("status --kubeconfig both").exits(0).prints(&staging);
    kup.run("status --kubeconfig only-prod").exits(0).prints(&prod);
    for command in CHANGES {
        kup.run(&format!("{command} --kubeconfig both")).exits(2).says(&prod).says(&staging);
    }

    let kup = kup.with("any.toml", "kubeconfig = 'both'");
    kup.run("rollback --yes --values any.toml").exits(2).says(&prod).says(&staging);
    let refused = kup.run("resume --kubeconfig both").exits(2);
    let offered =
        refused.stderr.split('`').find(|part| part.starts_with(&format!("kup resume {staging}"))).unwrap();
    kup.run(&format!("{} --yes", &offered[4..])).exits(3);

    // The latest run is in the current context now, but the other one is still open.
    let kup = kup.with("ready", "");
    let finished = id(&kup.run("run x.kup --yes --context prod").exits(0));
    kup.run("rollback --yes --kubeconfig both").exits(2).says(&finished).says(&staging);

    kup.run("abort --why x --yes --kubeconfig both --context staging").exits(0);
    fs::remove_file(kup.path("ready")).unwrap();
    let latest = start(&kup, "--kubeconfig both");
    kup.run("pause --kubeconfig both").exits(0).says(&latest);
}

#[test]
fn a_failed_run_that_was_repeated_is_no_longer_a_candidate() {
    let (kup, _apis, _) = two_clusters();
    let kup = kup.with("ready", "");
    kup.run("run x.kup --yes --context prod").exits(0);
    fs::remove_file(kup.path("ready")).unwrap();

    let latest = start(&kup, "--context staging");
    kup.run("pause").exits(0).says(&latest);
}

#[test]
fn context_names_do_not_identify_a_cluster_even_if_its_api_is_down() {
    let (kup, [api, _other], [prod, staging]) = two_clusters();
    let balancer = Api::start("one");
    let kup = kup.with("renamed", kubeconfig(&[("staging", &api), ("balancer", &balancer)]));
    kup.run("status --kubeconfig renamed").exits(0).prints(&prod);
    kup.run("status --kubeconfig renamed --context balancer").exits(0).prints(&prod);

    api.serve(None);
    balancer.serve(None);
    kup.run("pause --kubeconfig renamed").exits(0).says(&prod);
    kup.run(&format!("pause {staging} --kubeconfig renamed")).exits(8);

    let abort = "abort --why x --yes --kubeconfig renamed --context balancer";
    kup.run(abort).exits(8).says("cannot tell which run");
    kup.run(&format!("{abort} {prod}")).exits(0).says("cannot verify");
}

#[test]
fn a_context_is_found_without_the_kubeconfig_of_its_run() {
    let (kup, _apis, [prod, _]) = two_clusters();
    kup.env("KUBECONFIG", "missing").run("resume --yes --context prod").exits(3).says(&prod);
}

#[test]
fn clusters_behind_one_tunnel_are_distinguished() {
    let tunnel = Api::start("one");
    let config = kubeconfig(&[("default", &tunnel)]);
    let kup = Kup::new().with("x.kup", PLAYBOOK).with("a", &config).with("b", &config).with("c", &config);
    let first = start(&kup, "--kubeconfig a");
    tunnel.serve(Some("two"));
    kup.run("pause --kubeconfig b").exits(8).says("no runs for context `default`");
    start(&kup, "--kubeconfig b");

    tunnel.serve(None);
    kup.run("pause --kubeconfig c").exits(8).says("cannot tell which run");
    kup.run("pause --kubeconfig a").exits(0).says(&first);
}

#[test]
fn another_ca_at_the_same_address_is_another_cluster() {
    let tunnel = Api::start("one");
    let config = kubeconfig(&[("default", &tunnel)]).replace("{server", "{certificate-authority: ca, server");
    let pem = |name: &str| fs::read(repository().join("stdlib/src/kubeadm/tests").join(name)).unwrap();
    let kup = Kup::new().with("x.kup", PLAYBOOK).with("a", config).with("ca", pem("n1-until-2060.pem"));
    let run = start(&kup, "--kubeconfig a");

    tunnel.serve(None);
    kup.run("status --kubeconfig a").exits(0).prints(&run);
    kup.with("ca", pem("admin-until-2060.pem")).run("pause --kubeconfig a").exits(8);
}
