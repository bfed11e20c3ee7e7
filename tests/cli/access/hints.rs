//! The commands in hints: each must reach the same cluster as the command that printed it.

use crate::cli::run_id;
use crate::support::Kup;

#[test]
fn a_plan_proposes_commands_for_its_own_cluster() {
    let kup = Kup::new();
    let renew = "`kup run std/certs-renew --sim 3+5@v1.33.4 --context prod-eu`";
    let check = "std/preflight --set target=v1.34.2 --sim 3+5@v1.33.4 --fault F38@cp1 --context prod-eu";
    let plan = kup.run(&format!("plan {check} --json")).exits(4).says(renew);
    let plan = plan.json().remove(0);
    let blockers = plan["blockers"].as_array().unwrap();
    assert!(blockers.iter().any(|one| one["hint"].as_str().unwrap().contains(renew)), "{blockers:#?}");
}

#[test]
fn a_proposed_command_has_the_parameters_that_its_playbook_needs() {
    let changes = "apiVersion: kubeadm.k8s.io/v1beta4\nkind: ClusterConfiguration\n\
                   apiServer:\n  extraArgs:\n  - name: audit-log-maxage\n    value: \"30\"\n";
    let kup = Kup::new().with("c.yaml", changes);
    kup.run("plan std/kubeadm-patch --set target=v1.34.2 --sim 1+1@v1.33.4")
        .exits(4)
        .says("`kup run std/kubeadm-minor --set target=v1.34.2 --sim 1+1@v1.33.4`");
    let plan =
        kup.run("plan std/kubeadm-config --set from=c.yaml --sim 1+1@v1.33.4 --fault F62@cp1").exits(4);
    let plan = plan.says("`kup run std/kubeadm-config --set from=FILE --set omitted=keep --sim 1+1@v1.33.4`");
    let next = plan.stderr.lines().find(|line| line.starts_with("next: ")).unwrap();
    assert!(next.contains("from=c.yaml") && !next.contains("from=FILE"), "{next}");
}

#[test]
fn a_run_proposes_commands_for_its_own_simulated_cluster() {
    let shape = "version = \"v1.33.4\"\ncontrol_plane = 3\n\
                 control_plane_nodes = [\"master-a\", \"master-b\", \"master-c\"]\n\
                 [[pool]]\nname = \"w\"\ncount = 3\n";
    let kup = Kup::new().with("my shapes/named.toml", shape);
    let run = ["run", "std/kubeadm-minor", "--set", "target=v1.34.2", "--yes", "--fault", "F16@master-b"];
    let ran = kup.run_args(&[&run[..], &["--sim", "my shapes/named.toml"]].concat()).exits(3);
    let hint = &format!(" --set gone=true --sim run:{}`", run_id(&kup));
    ran.prints(hint);
    for line in ["status", "why", "why --json", &format!("show {}", run_id(&kup)), "watch", "report"] {
        let said = kup.run(line).exits(0).stdout;
        assert!(said.contains(hint), "{line}: {said}");
    }
}

#[test]
fn a_test_proposes_commands_for_its_simulated_cluster() {
    let text = "use std/preflight\n\nplaybook \"Look\"\n\nstage look { check certificates left=400d }\n\n\
                test \"all is well\" {\n  on sim(1+1@v1.33.4)\n  expect done\n}\n";
    let ran = Kup::new().with("look.kup", text).run("test look.kup").exits(2);
    ran.prints("`kup run std/certs-renew --sim 1+1@v1.33.4`");
}
