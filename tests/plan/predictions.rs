//! A plan is blocked if its run is certain to stop, and only warns if kup is in doubt.

use crate::support::{Kup, Ran};

const WORKER: [&str; 8] = [
    "package repository minor=target",
    "install kubeadm version=target",
    "kubeadm upgrade node",
    "drain",
    "install kubelet, kubectl version=target",
    "restart kubelet",
    "wait healthy",
    "uncordon",
];

const PREFLIGHT: &str = "stage preflight { check kubeadm upgrade to=target }\n";
const VALIDATE: &str = "stage validate { check versions are=target }\n";
const JOB: &str = "p.kup v1.37.4 --sim 1+1@v1.36.8";

/// Returns an upgrade in which one line of the workers is replaced.
fn upgrade(line: &str, by: &str) -> String {
    let steps = WORKER.map(|step| if step.starts_with(line) { by } else { step }).join("\n");
    format!(
        "playbook \"Upgrade\"\nparam target: version\n{PREFLIGHT}stage backup {{ etcd snapshot into=\"./snapshots\" }}\n\
         stage servers {{ upgrade control planes to=target }}\nstage workers {{ each node in workers {{\n{steps}\n}} }}\n"
    )
}

fn command(line: &str) -> String {
    format!("run command \"{line}\" {{ allow no-undo \"a test\" }}")
}

fn plan(playbook: &str) -> Ran {
    Kup::new().with("p.kup", playbook).run(&format!("plan {JOB}"))
}

#[test]
fn a_verb_that_must_fail_blocks_the_plan_until_it_is_accepted() {
    let cases = [
        (upgrade("install kubeadm", ""), "kubeadm-upgrade-node", "kubeadm on w1 is v1.36.8, not v1.37.4"),
        (
            upgrade("install kubeadm", &command("touch /run/x")),
            "kubeadm-upgrade-node",
            "kubeadm on w1 is v1.36.8",
        ),
        (upgrade("package repository", ""), "install", "the repository on w1 does not have kubeadm v1.37.4"),
        (upgrade("restart kubelet", "") + VALIDATE, "check-versions", "v1.36.8"),
        (upgrade("install kubelet", "") + VALIDATE, "check-versions", "v1.36.8"),
        (
            upgrade("restart kubelet", "").replace("install kubelet", "restart kubelet\ninstall kubelet")
                + VALIDATE,
            "check-versions",
            "v1.36.8",
        ),
    ];
    for (playbook, verb, cause) in cases {
        let kup = Kup::new().with("p.kup", playbook);
        let finding = format!("rehearsal-failure@{verb}");
        let refused = kup.run(&format!("run {JOB} --yes")).exits(4).says(&format!("[{finding}]")).says(cause);
        assert!(!refused.says("nothing was changed").stderr.contains("to accept"));

        let ran = kup.run(&format!("run {JOB} --yes --accept {finding} --why test"));
        assert!(ran.code != 0 && ran.code != 4 && ran.stdout.contains(cause), "{}{}", ran.stdout, ran.stderr);
    }
}

#[test]
fn a_command_that_may_install_kubeadm_leaves_a_doubt() {
    for line in ["/opt/site/prepare-node", "ln -sf /opt/k8s/kubeadm /usr/local/bin/kubeadm"] {
        plan(&upgrade("install kubeadm", &command(line))).exits(0).says("but cannot tell what `run command ");
    }
}

#[test]
fn a_node_that_was_prepared_before_the_run_is_not_refused() {
    let prepare = "playbook \"Prepare\"\nparam target: version\nstage s { each node in workers {\n\
                   package repository minor=target\ninstall kubeadm version=target\n} }\n";
    for missing in ["install kubeadm", "package repository"] {
        let kup = Kup::new().with("prepare.kup", prepare).with("p.kup", upgrade(missing, ""));
        kup.run("run prepare.kup v1.37.4 --sim 1+1@v1.36.8 --yes").exits(0);
        kup.run(&format!("run p.kup v1.37.4 --sim run:{} --yes", crate::cli::run_id(&kup))).exits(0);
    }
}

#[test]
fn a_users_own_restart_counts_in_the_versions_after_the_run() {
    let kup = Kup::new().with("p.kup", upgrade("restart kubelet", "restart service \"kubelet\""));
    kup.run("run p.kup v1.37.4 --sim 1+1@v1.36.8 --yes").exits(0);
    kup.run("status").prints("versions after this run: control plane v1.37.4, 1 worker v1.37.4");
}

#[test]
fn an_upgrade_that_lacks_a_part_says_so() {
    let (restart, preflight) = ("no step restarts the new kubelet", "no preflight check");
    let complete = [
        upgrade("none", ""),
        upgrade("restart kubelet", &command("systemctl restart kubelet")),
        upgrade("restart kubelet", "restart service \"kubelet\""),
    ];
    for playbook in complete {
        let ran = plan(&playbook).exits(0);
        let said = ran.stdout + &ran.stderr;
        assert!(
            !["the new kubelet", preflight, "stop here"].iter().any(|text| said.contains(text)),
            "{said}"
        );
    }
    plan(&upgrade("restart kubelet", ""))
        .exits(0)
        .prints(&format!("{restart}, so the old one keeps running on w1"));
    plan(&upgrade("install kubelet", "")).exits(0).prints("no step installs the new kubelet");
    plan(&upgrade("none", "").replace(PREFLIGHT, "")).exits(0).prints(preflight);
}
