//! `std/certs-renew` without the API, on clusters whose certificates have expired.

use crate::cli::{changes, run_id};
use crate::support::Kup;

const RENEW: &str = "run std/certs-renew --no-cluster --sim s.toml";
const ALL: &str = "control_plane = ['cp1', 'cp2', 'cp3']";

fn cluster(fields: &str, expired: &str) -> Kup {
    let shape =
        format!("version = 'v1.33.4'\n{fields}\n[expired]\n{expired}\n[[pool]]\nname = 'w'\ncount = 2\n");
    Kup::new().with("s.toml", shape)
}

#[test]
fn the_printed_command_restores_the_quorum_and_the_kubelets() {
    let kup = cluster(
        "control_plane = 3\ncertificates_dir = '/srv/pki'",
        &format!("{ALL}\nkubelets = ['cp2', 'cp3']"),
    );
    kup.run("upgrade v1.34 --sim s.toml --yes").exits(8).says(&format!("`kup {RENEW}`"));

    let ran = kup.run(&format!("{RENEW} --yes --json")).exits(0);
    ran.prints("/etc/kubernetes/kup-certs-").prints("--kubeconfig renewed.conf");
    let run = run_id(&kup);

    kup.run(&format!("run std/validate --sim run:{run} --yes")).exits(0);
}

#[test]
fn a_killed_renewal_continues() {
    for (vip, kubelets) in [("kube-vip", "[]"), ("keepalived", "['cp3']")] {
        let kup = cluster(
            &format!("control_plane = 3\nvirtual_address = '{vip}'"),
            &format!("{ALL}\nkubelets = {kubelets}"),
        );
        kup.run(&format!("{RENEW} --yes --json --fault F42@cp2")).exits(3);
        let run = run_id(&kup);

        kup.run("resume --yes").exits(0);

        kup.run(&format!("run std/validate --sim run:{run} --yes")).exits(0);
    }
}

#[test]
fn valid_certificates_stay_and_the_run_shows_how_to_get_a_kubeconfig() {
    let ran = cluster("control_plane = 1", "").run(&format!("{RENEW} --yes --json")).exits(0);

    assert_eq!(changes(&ran), [""; 0]);
    ran.prints("ssh cp1 sudo cat /etc/kubernetes/admin.conf");
}

#[test]
fn an_expired_or_external_ca_blocks_the_plan() {
    for (field, cause) in
        [("ca", "the CA certificate `ca` on cp1 has expired"), ("external_ca", "cp1 lacks the CA key")]
    {
        let kup = cluster("control_plane = 1", &format!("control_plane = ['cp1']\n{field} = true"));
        kup.run(&format!("{RENEW} --yes")).exits(4).says(cause).says("nothing was changed");
    }
}

#[test]
fn the_next_upgrade_names_a_worker_whose_kubelet_certificate_has_expired() {
    let kup = cluster("control_plane = 1", "control_plane = ['cp1']\nkubelets = ['w2']");
    kup.run(&format!("{RENEW} --yes --json")).exits(0);
    let run = run_id(&kup);

    let ran = kup.run(&format!("upgrade v1.34 --sim run:{run} --yes")).exits(4);

    ran.says("the kubelet's client certificate expired").says("--client-name system:node:w2");
}

#[test]
fn a_run_without_control_plane_nodes_is_refused() {
    let kup = Kup::new();
    kup.run("run std/certs-renew --no-cluster --yes").exits(2).says("--ssh USER@HOST,USER@HOST");
    kup.run("run std/certs-renew --no-cluster --ssh ops@InternalIP --yes").exits(2).says("cannot look up");
    kup.run("run std/certs-renew --sim hosts:a --yes").exits(4).says("no host has the role control-plane");
}
