//! `kup doc`: the documentation of verbs as text, as JSON and as HTML pages.

use super::new_templates::{api, with_cluster};
use crate::support::Kup;

#[test]
fn doc_prints_the_description_and_the_header_of_a_verb() {
    let ran = Kup::new().run("doc drain").exits(0);
    assert!(ran.stdout.starts_with("drain  std/node\n\n  Cordons the node, evicts"), "{}", ran.stdout);
    ran.prints("  disrupts node\n").prints("  undo     itself\n");
    Kup::new().run("doc kubeadm").exits(0).prints("kubeadm upgrade apply").prints("kubeadm upgrade node");
    Kup::new().run("doc drian").exits(2).says("did you mean `drain`?");
    Kup::new().run("doc verbs").exits(0).prints("check version skew").prints("\nuncordon ");
}

#[test]
fn the_json_output_has_all_verbs_playbooks_and_words() {
    let kup = Kup::new();
    let all = kup.run("doc --json").exits(0).json();
    let of = |kind: &str| all.iter().filter(|l| l["type"] == kind).count();
    assert!(
        of("verb") > 25 && of("playbook") > 7 && of("word") > 90,
        "{} {} {}",
        of("verb"),
        of("playbook"),
        of("word")
    );
    let drain = kup.run("doc drain --json").exits(0).json();
    assert_eq!(drain.len(), 1);
    assert_eq!(drain[0]["effect"], "disrupts node");
    assert_eq!(drain[0]["params"][0]["default"], "here");
    let playbook = kup.run("doc std/node-reboot --json").exits(0).json();
    assert_eq!(playbook[0]["params"][0]["doc"], "the nodes to reboot");
    assert!(kup.run("doc std/node --json").exits(0).json().len() > 8);
}

#[test]
fn doc_writes_html_pages_with_a_search_into_a_folder() {
    // Existing pages are overwritten.
    let kup = Kup::new().with("out/pages/index.html", "old");
    kup.run("doc --site out/pages").exits(0).says("open `index.html`");
    let page = |name: &str| std::fs::read_to_string(kup.path(&format!("out/pages/{name}"))).unwrap();
    assert!(page("index.html").contains("href=\"std-node.html#drain\""));
    assert!(page("std-node.html").contains("id=\"drain\""));
    assert!(page("language.html").contains("<h2 id=\"stages-and-blocks\">"));
    assert!(page("codes.html").contains("id=\"k0203\""));
    assert!(page("playbook-std-kubeadm-minor.html").contains("how many workers can be unavailable at once"));
    let start = page("index.html");
    for name in ["requirements.html", "language.html", "playbooks.html", "verbs.html", "codes.html"] {
        assert!(start.contains(&format!("<a href=\"{name}\">")), "{name} is not on the start page");
        assert!(page(name).contains("<form action=\"index.html\">"), "{name} has no search");
    }
    kup.with("file", "x").run("doc --site file").exits(2).says("cannot write `file`");
}

#[test]
fn doc_prints_the_files_for_prometheus_and_grafana() {
    let kup = Kup::new();
    kup.run("doc alerts.yml").exits(0).prints("alert: KupWaitsForPerson");
    kup.run("doc grafana-dashboard.json").exits(0).prints("kup_nodes_left");
}

#[test]
fn the_list_has_the_playbooks_that_fit_the_cluster_and_experimental_ones_last() {
    let playbooks = |kup: Kup| -> Vec<String> {
        let list = kup.run("doc playbooks").exits(0).stdout;
        let lines = list.lines().take_while(|line| !line.starts_with("Extensions ("));
        lines.filter(|line| line.starts_with("std/")).map(str::to_string).collect()
    };
    let has = |rows: &[String], name: &str| rows.iter().any(|row| row.starts_with(name));
    let all = playbooks(Kup::new());
    assert!(has(&all, "std/k3s ") && has(&all, "std/kubeadm-minor "), "{all:#?}");
    assert!(all.is_sorted_by_key(|row| row.ends_with("experimental")), "{all:#?}");
    let api = api("v1.33.4-eks-3025e55");
    let fitting = playbooks(with_cluster(&api));
    assert!(has(&fitting, "std/eks ") && has(&fitting, "std/validate "), "{fitting:#?}");
    assert!(!has(&fitting, "std/kubeadm") && !has(&fitting, "std/etcd") && !has(&fitting, "std/gke"));
    assert_eq!(playbooks(Kup::new().with("kc", "broken").env("KUBECONFIG", "kc")), all);
}

#[test]
fn a_copied_playbook_gets_a_test_that_passes() {
    for name in ["kubeadm-minor", "eks", "encryption-key"] {
        let text = Kup::new().run(&format!("doc std/{name}.kup")).exits(0).stdout;
        let kup = Kup::new().with("my.kup", &text);
        let error = kup.run("test").exits(2).stderr;
        let (_, test) = error.split_once("my.kup`:\n").expect(&error);
        kup.with("my.kup", text + test).run("test").exits(0).says("1 passed");
    }
}
