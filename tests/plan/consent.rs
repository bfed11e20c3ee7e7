//! A printed command says what it permits, and a values file accepts only findings with a subject.

use crate::support::{Kup, Ran, labels};

/// A cluster with two emptyDirs, and a database whose PDB never allows an eviction.
const CLUSTER: &str = r#"
version = "v1.36.8"
control_plane = 1
pool = [{ name = "w", count = 3 }]
workload = [
  { name = "metrics", namespace = "shop", emptydir = true },
  { name = "cache", namespace = "shop", emptydir = true },
  { name = "pg", namespace = "shop", kind = "StatefulSet" },
]
budget = [{ name = "pg", namespace = "shop", min_available = 1 }]
"#;

const JOB: &str = "v1.37.4 --sim c.toml";

const VALUES: &str = r#"
bypass_pdbs = ["shop/pg"]

[[accept]]
finding = "data-loss@shop/metrics"
why = "only /tmp"

[[accept]]
finding = "data-loss@shop/cache"
why = "it refills"
"#;

fn kup() -> Kup {
    Kup::new().with("c.toml", CLUSTER)
}

/// Returns the last printed command with its label, and with reasons in place of the placeholders.
fn proposed(ran: &Ran) -> (String, String) {
    let (label, command) = *labels::commands(&ran.stderr).last().expect(&ran.stderr);
    (label.to_string(), command.replace("\"...\"", "reviewed"))
}

#[test]
fn each_label_names_the_permissions_of_its_command() {
    let kup = kup();
    let earlier = [
        "",
        "--set emptydir=delete",
        "--set bypass_pdbs=shop/pg",
        "--accept data-loss@shop/cache --why 'it refills'",
        "--fault F14@w2 --fault F53@w1",
    ];
    for options in earlier {
        for verb in ["plan", "upgrade --yes"] {
            let typed = format!("{verb} {JOB} {options}");
            let (label, command) = proposed(&kup.enter(&typed).exits(4));
            let permissions = labels::permissions(&command);
            assert!(permissions.len() > labels::permissions(&typed).len(), "{typed}: {command}");
            for permission in permissions {
                assert!(label.contains(&permission), "{typed}: `{label}` omits {permission}");
            }
            if verb == "plan" {
                // A ready plan only repeats what the user has typed.
                let (label, next) = proposed(&kup.enter(&command).exits(0));
                assert_eq!(
                    (label.as_str(), labels::permissions(&next)),
                    ("next", labels::permissions(&command))
                );
            }
        }
    }
}

#[test]
fn a_paused_run_labels_the_command_that_bypasses_a_pdb() {
    let kup = kup();
    let run = "run std/node-reboot --set always=true --set emptydir=delete --sim c.toml --yes";
    let paused = kup.run(&format!("{run} --accept disruption-budget@shop/pg --why later"));
    let label = "note: the next command will bypass PDBs (bypass_pdbs=shop/pg)\nnext: kup resume";
    paused.exits(3).says(label);
    kup.run("status").prints(label);
    kup.run("why").prints(label);
    kup.run("report").prints("continue with new settings, and bypass PDBs (bypass_pdbs=");
}

#[test]
fn a_values_file_accepts_findings_for_the_upgrade_and_its_downgrade() {
    let kup = kup().with("prod.toml", VALUES);
    let plan = kup.run(&format!("plan {JOB} --values prod.toml")).exits(0);
    let plan = plan.prints("accepted: data-loss@shop/metrics by prod.toml: only /tmp");
    plan.prints("accepted: data-loss@shop/cache by prod.toml: it refills\n");

    let request = kup.run(&format!("plan {JOB} --values prod.toml --markdown")).exits(0).stdout;
    assert!(request.contains("As in the upgrade, kup will accept data-loss@shop/metrics"), "{request}");
    let downgrade =
        request.lines().find_map(|line| line.trim().strip_prefix("kup run std/rollback-worker")).unwrap();

    kup.run(&format!("upgrade {JOB} --values prod.toml --yes")).exits(0);
    let run = kup.run("runs --json").json().remove(0)["run"].as_str().unwrap().to_string();
    kup.enter(&format!("run std/rollback-worker {} --yes", downgrade.replace("RUN", &run))).exits(0);

    // Another playbook has no such check, which is no news.
    let backup = kup.run("run std/etcd-backup --sim c.toml --values prod.toml --yes").exits(0);
    assert!(!backup.all().contains("no check reports"), "{}", backup.stderr);
}

#[test]
fn a_values_file_accepts_nothing_without_a_subject_or_a_reason() {
    let entry = |finding: &str, why: &str| format!("[[accept]]\nfinding = \"{finding}\"\nwhy = \"{why}\"\n");
    let cases = [
        (entry("data-loss", "a"), "`data-loss` names no node, workload or object"),
        (entry("data-loss?", "a"), "names no node"),
        (entry("check-etcd", "a"), "names no node"),
        (entry("unjudged-steps", "a"), "names no node"),
        (entry("data-loss@", "a"), "needs a node or object name"),
        (entry("version-skew", "a"), "cannot be accepted"),
        (entry("swp@w1", "a"), "did you mean `swap`?"),
        (entry("swap@w9", "a"), "the cluster has no node `w9`"),
        (entry("swap@w1", " "), "needs a reason"),
        (entry("swap@w1", "a") + "batch = 2\n", "end the file with"),
        ("accept = [\"swap@w1\"]\n".to_string(), "`[[accept]]`"),
    ];
    for (text, error) in cases {
        kup().with("v.toml", text).run(&format!("plan {JOB} --values v.toml")).exits(2).says(error);
    }

    let excluded = kup().with("v.toml", format!("{VALUES}{}", entry("swap@w1", "a")));
    excluded.run(&format!("plan {JOB} --values v.toml --without w1")).exits(0);
}

#[test]
fn a_playbook_keeps_its_own_accept_parameter() {
    let playbook =
        "playbook \"A\"\nparam accept: string\nstage s { read command \"echo ${accept}\" on=local }\n";
    let kup = kup().with("p.kup", playbook).with("v.toml", "accept = \"text/html\"\n");
    kup.run("plan p.kup --sim c.toml --values v.toml --steps").exits(0).prints("echo text/html");
}

#[test]
fn a_paused_run_takes_new_findings_from_its_values_file() {
    let kup = Kup::new().with("v.toml", "canary_question = \"Is it well?\"\n");
    kup.run("upgrade v1.37.4 --sim 1+2@v1.36.8 --values v.toml --yes").exits(3);

    let text = "canary_question = \"Is it well?\"\n[[accept]]\nfinding = \"data-loss@shop/late\"\nwhy = \"a cache\"\n";
    let kup = kup.with("v.toml", text);
    kup.run("resume --yes").says("`v.toml` accepts new findings, which the run ignores unless");
    kup.run("resume --values v.toml --yes").says("accepted for the rest of the run: data-loss@shop/late");
    kup.run("status").prints("accepted: data-loss@shop/late by v.toml: a cache");
}
