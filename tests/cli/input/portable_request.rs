//! The same command and the same values file work in any checkout, and for any playbook.

use std::process::Command;

use crate::support::{Kup, Ran, binary};

const SIM: &str = "--sim 1+1@v1.36.8";
const MANIFEST: &str =
    "apiVersion: v1\nkind: ConfigMap\nmetadata: {name: cni, namespace: kube-system}\ndata: {mtu: '1450'}\n";

fn checkout() -> Kup {
    Kup::new()
        .with("etc/prod.toml", "addons = ['cni.yaml']\nsnapshots = 'vault'\n")
        .with("etc/cni.yaml", MANIFEST)
}

#[test]
fn an_approved_plan_runs_in_another_checkout_and_names_what_has_changed() {
    let job = format!("v1.37.4 {SIM} --values etc/prod.toml");
    let plan = checkout().run(&format!("plan {job}")).exits(0).stderr;
    let value = plan.split(" --plan ").nth(1).unwrap().split_whitespace().next().unwrap();
    let upgrade = format!("upgrade {job} --yes --plan {value}");

    let edited = checkout().with("etc/cni.yaml", MANIFEST.replace("1450", "9000"));
    edited.run(&upgrade).exits(4).says("the plan has changed in the file `cni.yaml`");
    checkout()
        .run(&format!("{upgrade} --set soak=1m"))
        .exits(4)
        .says("the plan has changed in the setting `soak`");
    checkout().run(&upgrade.replace("1+1", "1+2")).exits(4).says("the nodes that it changes");
    checkout().run(&upgrade).exits(0);
}

#[test]
fn a_backup_goes_to_the_snapshot_directory_unless_into_is_given() {
    for (options, directory) in [("", "etc/vault"), ("--set into=other", "other")] {
        let plan = checkout()
            .run(&format!("plan std/etcd-backup {SIM} --values etc/prod.toml {options} --json"))
            .exits(0);
        assert!(plan.json()[0]["params"]["into"].as_str().unwrap().ends_with(directory), "{plan:?}");
    }
}

#[test]
fn the_extensions_in_a_values_file_apply_where_they_fit() {
    let site = "param ticket: string\nat stage workers { before { read command \"echo ${ticket} ${target}\" on=local } }\n";
    let balancer = "lb_leave = 'lb-leave'\nlb_join = 'lb-join'\n";
    let kup = Kup::new()
        .with("etc/site.kup", site)
        .with(
            "etc/all.toml",
            format!("with = ['site.kup', 'std/load-balancer']\nticket = 'CHG-1'\n{balancer}"),
        )
        .with("built-in.toml", format!("with = ['std/load-balancer']\n{balancer}"))
        .with("without.toml", balancer)
        .with("typo.toml", "with = ['typo.kup']")
        .with("typo.kup", "at outage where pool == \"storge\" { before { read command \"true\" } }\n");

    let plan = kup.run(&format!("plan v1.37.4 {SIM} --values etc/all.toml --steps")).exits(0);
    let plan = plan.prints("lb-leave w1").prints("echo CHG-1");
    let next = plan.stderr.lines().find_map(|line| line.strip_prefix("next: kup ")).unwrap();
    kup.enter(&format!("{next} --yes")).exits(0);

    let backup = |file: &str| kup.run(&format!("plan std/etcd-backup {SIM} --values {file}")).exits(0);
    backup("etc/all.toml").says("so it runs without them");
    backup("built-in.toml").prints("matches nothing in this playbook");
    backup("without.toml");
    kup.run(&format!("plan v1.37.4 {SIM} --values typo.toml")).exits(4).says("matches no node");
}

#[test]
fn an_option_overrides_the_target_in_a_values_file() {
    let kup = Kup::new().with("v.toml", "target = 'v1.37.4'");
    let plan = kup.run(&format!("plan {SIM} --values v.toml --set target=v1.37.3 --json")).exits(0);
    assert_eq!(plan.json()[0]["params"]["target"], "v1.37.3");
}

#[test]
fn an_unknown_setting_suggests_related_ones() {
    for (name, related) in
        [("timeout", "drain_timeout"), ("grace_period", "grace"), ("downtime", "max_downtime")]
    {
        let said =
            Kup::new().run(&format!("plan v1.37.4 {SIM} --set {name}=1m")).exits(2).says(related).stderr;
        assert!(said.contains("related parameters") && !said.contains("snapshots"), "{said}");
    }
}

#[test]
fn a_paused_run_continues_from_another_checkout() {
    let kup = checkout().with("new/prod.toml", "addons = ['cni.yaml']\nsnapshots = 'vault'\n");
    let upgrade = |folder: &str| {
        format!("upgrade v1.37.4 {SIM} --values {folder}/prod.toml --yes --key prod --fault F35@cp1")
    };
    let paused = kup.run(&upgrade("etc")).code;

    let kup = kup.with("new/cni.yaml", MANIFEST.replace("1450", "9000"));
    kup.run(&upgrade("new"))
        .exits(2)
        .says("new/cni.yaml` differs from the file that it started with")
        .says("use an unchanged copy");
    let kup = kup.with("new/cni.yaml", MANIFEST);
    kup.run(&upgrade("new")).exits(paused).says("because the run began in another checkout");
}

/// Runs a command in a subdirectory.
fn run_in(kup: &Kup, folder: &str, line: &str) -> Ran {
    let script = format!("cd {folder} && exec \"$0\" {line}");
    kup.output(Command::new("sh").args(["-c", &script, &binary()]))
}

#[test]
fn later_commands_use_the_checkout_in_which_a_run_has_continued() {
    for (options, key) in [("--values prod.toml", " --key prod"), ("--set addons=cni.yaml", "")] {
        let kup = checkout();
        let upgrade = format!("upgrade v1.37.4 {SIM} {options} --rollback-window 1h --yes{key}");
        run_in(&kup, "etc", &upgrade).exits(3);
        let run = std::fs::read_dir(kup.state().join("runs")).unwrap().next().unwrap().unwrap().file_name();
        let approve = format!("approve {} --yes", run.display());
        std::fs::rename(kup.path("etc"), kup.path("new")).unwrap();

        // Without a known copy, the run stays before its point of no return.
        kup.run(&approve).exits(4).says("etc/cni.yaml`, which no longer exists");
        let again = upgrade.replace(SIM, &format!("--sim run:{}", run.display()));
        run_in(&kup, "new", &again).exits(3);
        kup.run(&approve).exits(0);
    }
}

#[test]
fn files_beside_the_playbook_come_from_an_unchanged_copy() {
    let book = "playbook \"Scripts\"\n\
        stage one { run script \"do.sh\" on=first(workers) { undo { run script \"undo.sh\" on=first(workers) } } }\n\
        stage two { approve \"Go on?\"\n run script \"do.sh\" on=first(control_plane) }\n";
    let run = format!("run my.kup {SIM} --yes --key job");
    for last in ["approve job --yes", "rollback job --yes"] {
        let mut kup = Kup::new();
        for folder in ["old", "new", "edited"] {
            kup = kup.with(&format!("{folder}/my.kup"), book);
            for script in ["do", "undo"] {
                let text = if folder == "edited" { "echo edited" } else { "echo same" };
                kup = kup.with(&format!("{folder}/{script}.sh"), format!("#!/bin/sh\n{text}\n"));
            }
        }
        run_in(&kup, "old", &run).exits(3);
        run_in(&kup, "edited", &run).exits(2).says("differs from the file that it started with");

        std::fs::remove_dir_all(kup.path("old")).unwrap();
        run_in(&kup, "edited", last).exits(4).says("which no longer exists");
        run_in(&kup, "new", last).exits(0);
    }
}

/// Pauses an upgrade in `etc`, copies that checkout to `new`, and edits the original manifest. Returns the command.
fn edited_after_copy() -> (Kup, String) {
    let kup = checkout();
    let upgrade =
        "upgrade v1.37.4 --sim 1+0@v1.36.8 --values prod.toml --rollback-window 1h --yes --key prod";
    run_in(&kup, "etc", upgrade).exits(3);
    let kup = kup
        .with("new/prod.toml", "addons = ['cni.yaml']\nsnapshots = 'vault'\n")
        .with("new/cni.yaml", MANIFEST);
    (kup.with("etc/cni.yaml", MANIFEST.replace("name: cni", "name: edited")), upgrade.to_string())
}

#[test]
fn an_edit_in_the_old_checkout_does_not_reach_a_run_that_continues_in_a_new_one() {
    for is_repeated in [true, false] {
        let (kup, upgrade) = edited_after_copy();
        if is_repeated {
            run_in(&kup, "new", &upgrade).exits(3);
        }
        let ran = run_in(&kup, if is_repeated { "." } else { "new" }, "approve prod --yes").exits(0);
        let ran = ran.prints("new/cni.yaml: ConfigMap kube-system/cni");
        assert!(!ran.stderr.contains("has changed") && !ran.stderr.contains("new/vault"), "{}", ran.stderr);
    }
}

#[test]
fn an_edit_in_the_checkout_of_a_run_applies_and_an_approval_reports_it() {
    let (kup, _) = edited_after_copy();
    let ran = run_in(&kup, "etc", "approve prod --yes").exits(0);
    ran.says("etc/cni.yaml` has changed since this run started").prints("ConfigMap kube-system/edited");
}

#[test]
fn a_changed_script_of_the_old_checkout_is_replaced_or_refused() {
    let book = "playbook \"Scripts\"\n\
        stage one { run script \"do.sh\" on=first(workers) { undo { run script \"undo.sh\" on=first(workers) } } }\n\
        stage two { approve \"Go on?\"\n run script \"do.sh\" on=first(control_plane) }\n";
    for (last, script) in [("approve job --yes", "do.sh"), ("rollback job --yes", "undo.sh")] {
        let mut kup =
            Kup::new().with("old/my.kup", book).with(&format!("partial/{script}"), "#!/bin/sh\ntrue\n");
        for file in ["old/do.sh", "old/undo.sh", "new/do.sh", "new/undo.sh"] {
            kup = kup.with(file, "#!/bin/sh\ntrue\n");
        }
        run_in(&kup, "old", &format!("run my.kup {SIM} --yes --key job")).exits(3);

        let kup = kup.with(&format!("old/{script}"), "#!/bin/sh\nfalse\n");
        run_in(&kup, "partial", last).exits(4).says(&format!("old/{script}`, which has changed"));
        run_in(&kup, "new", last).exits(0);
        let run = std::fs::read_dir(kup.state().join("runs")).unwrap().next().unwrap().unwrap().file_name();
        let stored = runtime::journal::RunStore::new(kup.state()).get(run.to_str().unwrap()).unwrap().load();
        assert!(stored.unwrap().playbook_dir.ends_with("new"));
    }
}
