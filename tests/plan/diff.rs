//! `kup plan --diff`.

use crate::support::Kup;

const PLAYBOOK: &str = r#"playbook "P"
stage s {
  each node in workers {
    write file "/etc/a" text="same\nmode=new\ntoken: hunter2\n"
    ensure label "example.com/a" "b"
    let text = read command "cat /etc/a"
    write file "/etc/b" text=text
  }
  ensure field "spec.replicas" "3" of="Deployment/coredns" namespace="kube-system"
}
"#;

const BEFORE: &str = r#"playbook "Before"
stage s { each node in workers where name == "w1" { write file "/etc/a" text="same\nmode=old\n" } }
"#;

#[test]
fn equal_nodes_share_one_diff() {
    let shape = "version = \"v1.36.8\"\ncontrol_plane = 1\npool = [{ name = \"w\", count = 3 }]\n";
    let kup = Kup::new().with("c.toml", shape).with("before.kup", BEFORE).with("p.kup", PLAYBOOK);
    kup.run("run before.kup --sim c.toml --yes").exits(0);
    let status = kup.run("status --json").json().remove(0);
    let plan = format!("plan p.kup --sim run:{}", status["run"].as_str().unwrap());

    kup.run(&format!("{plan} --diff"))
        .exits(0)
        .prints("/etc/a on w1\n--- /etc/a\n+++ /etc/a\n@@ -1,2 +1,3 @@\n same\n-mode=old\n+mode=new\n+token: ***\n")
        .prints("/etc/a on w2, w3")
        .prints("Node label example.com/a on w1, w2, w3\n--- /dev/null\n")
        .prints("+++ Deployment kube-system/coredns spec.replicas\n@@ -1 +1 @@\n-2\n+3\n")
        .prints("no diff: it uses the result of an earlier step");

    let lines = kup.run(&format!("{plan} --diff --json")).exits(0).json();
    assert_eq!(lines.iter().filter(|line| line["type"] == "diff").count(), 5);
    assert_eq!(lines[0]["hash"], kup.run(&format!("{plan} --json")).json()[0]["hash"]);
}
