//! `kup new` with options and on a terminal: each playbook passes its own test, and a hosts file has the nodes of the
//! cluster.

use std::fs;

use crate::support::Kup;
use crate::support::terminal::Terminal;
use crate::support::web::Web;

/// Starts the API server of a cluster with one control plane node and one worker.
pub(super) fn api(version: &'static str) -> Web {
    Web::answering(move |came| {
        let node = |name: &str, labels: &str, address: &str| {
            format!(
                r#"{{"metadata":{{"name":"{name}","labels":{{{labels}}}}},"status":{{"addresses":[{{"type":"InternalIP","address":"{address}"}}]}}}}"#
            )
        };
        let control_plane = node("cp1", r#""node-role.kubernetes.io/control-plane":"""#, "10.0.0.1");
        let nodes = format!("{control_plane},{}", node("w1", "", "10.0.0.11"));
        match came.what.trim_start_matches("GET ").split('?').next().unwrap() {
            "/version" => (200, format!(r#"{{"major":"1","minor":"33","gitVersion":"{version}","gitCommit":"","gitTreeState":"","buildDate":"","goVersion":"","compiler":"","platform":""}}"#)),
            "/api/v1/nodes" => (200, format!(r#"{{"kind":"NodeList","apiVersion":"v1","metadata":{{}},"items":[{nodes}]}}"#)),
            "/api/v1/namespaces/kube-system/pods" => (200, r#"{"kind":"PodList","apiVersion":"v1","metadata":{},"items":[]}"#.to_string()),
            "/api/v1/namespaces/kube-system" => (200, r#"{"metadata":{"name":"kube-system","uid":"one"}}"#.to_string()),
            _ => (404, r#"{"kind":"Status","apiVersion":"v1","metadata":{},"status":"Failure","message":"none","reason":"NotFound","code":404}"#.to_string()),
        }
    })
}

/// Returns an environment whose kubeconfig leads to an API server.
pub(super) fn with_cluster(api: &Web) -> Kup {
    let kubeconfig = format!(
        "apiVersion: v1\nkind: Config\ncurrent-context: lab\nclusters: [{{name: lab, cluster: {{server: 'http://{}'}}}}]\n\
         users: [{{name: ann, user: {{}}}}]\ncontexts: [{{name: lab, context: {{cluster: lab, user: ann}}}}]\n",
        api.host()
    );
    Kup::new().with("kc", kubeconfig).env("KUBECONFIG", "kc")
}

const HOSTS: &str = "\n[[host]]\nname = \"cp1\"\nssh = \"ops@10.0.0.1\"\nroles = [\"control-plane\"]\n\n\
                     [[host]]\nname = \"w1\"\nssh = \"ops@10.0.0.11\"\nroles = [\"worker\"]\n";

#[test]
fn every_new_playbook_is_formatted_and_passes_its_test() {
    for options in ["", "--upgrade", "--patch", "--host web1"] {
        let kup = Kup::new();
        let new = kup.run(&format!("new my.kup {options}")).exits(0).prints("my.kup: written");
        kup.run("fmt --check my.kup").exits(0);
        assert_eq!(kup.run("check my.kup --deny warnings").exits(0).stderr, "", "{options}");
        kup.run("test my.kup").exits(0).says("1 passed");
        let next = new.stderr.lines().find_map(|line| line.strip_prefix("next: kup ")).unwrap();
        // The next command for own hosts would use ssh.
        if !options.contains("--host") {
            kup.run(next).exits(0);
        }
    }
}

#[test]
fn own_hosts_get_a_hosts_file_that_is_never_overwritten() {
    let kup = Kup::new();
    let ran = kup.run("new web.kup --host web1 --host ops@10.0.0.7").exits(0).prints("hosts.toml: written");
    ran.says("next: kup plan web.kup --hosts hosts.toml --no-cluster");
    let text = fs::read_to_string(kup.path("hosts.toml")).unwrap();
    assert!(
        text.ends_with("name = \"web1\"\n\n[[host]]\nname = \"10.0.0.7\"\nssh = \"ops@10.0.0.7\"\n"),
        "{text}"
    );
    kup.run("new other.kup --host web2").exits(2).says("`hosts.toml` already exists");
    assert_eq!(fs::read_to_string(kup.path("hosts.toml")).unwrap(), text);
    kup.run("new other.kup --host -x").exits(2);
    assert!(!kup.path("other.kup").exists());
}

#[test]
fn an_upgrade_that_cannot_patch_etcd_proposes_a_run_that_does() {
    let cluster = "version = \"v1.33.4\"\ncontrol_plane = 3\netcd_patch = \"3.5.16\"\n";
    let kup = Kup::new().with("c.toml", cluster);
    kup.run("plan v1.34.3 --sim c.toml").says("upgrade with `--set etcd_patch=");
    kup.run("new up.kup --upgrade").exits(0);

    let blocked =
        kup.run("plan up.kup v1.34.3 --sim c.toml").says("upgrade with `kup run std/kubeadm-patch ");
    let (_, hint) = blocked.stderr.split_once("upgrade with `kup ").unwrap();
    kup.run(&format!("{} --yes", hint.split('`').next().unwrap())).exits(0);
    kup.run(&format!("plan up.kup v1.34.3 --sim run:{}", crate::cli::run_id(&kup))).exits(0);
}

#[test]
fn the_hosts_file_of_a_cluster_has_all_nodes() {
    let api = api("v1.33.4");
    let kup = with_cluster(&api);
    let ran = kup.run("new up.kup --upgrade --ssh ops@InternalIP").exits(0);
    ran.says("next: kup plan up.kup --hosts hosts.toml --set target=v1.34.");
    assert!(fs::read_to_string(kup.path("hosts.toml")).unwrap().ends_with(HOSTS));
    let text = fs::read_to_string(kup.path("up.kup")).unwrap();
    assert!(
        text.contains("kup test up.kup ") && text.contains("kup run up.kup --hosts hosts.toml --set "),
        "{text}"
    );
    let kup = with_cluster(&api);
    kup.run("new up.kup --upgrade --ssh ops@bastion").exits(2).says("gives no SSH address for node cp1");
    assert!(!kup.path("up.kup").exists() && !kup.path("hosts.toml").exists());
}

#[test]
fn a_cluster_without_kubeadm_gets_no_playbook_for_kubeadm() {
    let api = api("v1.33.4+k3s1");
    let kup = with_cluster(&api);
    let ran = kup.run("new up.kup --upgrade --ssh ops@InternalIP").exits(2);
    ran.says("this is not a kubeadm cluster").says("`kup doc playbooks`");
    assert!(!kup.path("up.kup").exists());
}

#[test]
fn on_a_terminal_kup_asks_what_the_options_do_not_say() {
    let api = api("v1.33.4");
    let kup = with_cluster(&api);
    let Some(terminal) = Terminal::open(&kup, (120, 40), "kup new up.kup") else { return };
    terminal.shows("1  add your own steps");
    terminal.types("7");
    terminal.shows("a number from 1 to 5:");
    terminal.types("1");
    terminal.shows("SSH destination for cp1, e.g. ops@10.0.0.1 [cp1]:");
    terminal.types("ops@10.0.0.9");
    terminal.shows("gives no SSH address for node cp1");
    terminal.types("ops@10.0.0.1");
    let screen = terminal.shows("exit 0");
    assert!(screen.contains("next: kup plan up.kup --hosts hosts.toml --set target=v1.34."), "{screen}");
    assert!(fs::read_to_string(kup.path("hosts.toml")).unwrap().ends_with(HOSTS));
}
