//! A plan is blocked if its run is certain to stop, and only warns if kup is in doubt.

use crate::support::{Kup, Ran, side_by_side};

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
        plan(&upgrade("install kubeadm", &command(line)))
            .exits(0)
            .prints("but cannot tell what `run command ");
    }
}

/// Scripts that the playbooks below can call.
const SCRIPTS: &str = r#"
task post () script """ http_post("https://site.example/jobs", #{}); """
task look () script """ http_get("https://site.example/jobs"); """
task poll () script """ if !http_get("https://site.example/jobs").ok { wait("not yet", 10); } """
"#;

/// Checks the exit code of each playbook's plan, and that only the refused ones have a text.
fn check_verdicts(rows: Vec<(String, i32)>, job: &str, shape: &str, refusal: &str) {
    let wrong = side_by_side(&rows, |(playbook, code)| {
        let text = playbook.replacen('\n', " { hosts \"site.example\" }\n", 1) + SCRIPTS;
        let ran = Kup::new().with("p.kup", text).with("c.toml", shape).run(&format!("plan {job}"));
        let said = ran.stdout + &ran.stderr;
        let is_right = ran.code == *code && said.contains(refusal) == (*code == 4);
        Vec::from_iter((!is_right).then(|| format!("{playbook}\nexits with {}:\n{said}", ran.code)))
    });
    assert!(wrong.is_empty(), "{}", wrong.join("\n\n"));
}

#[test]
fn a_drain_is_certain_to_block_only_after_steps_that_kup_understands() {
    let full = "version = 'v1.36.8'\ncontrol_plane = 1\npool = [{ name = 'w', count = 2 }]\n\
                workload = [{ name = 'web', replicas = 4, cpu = '1500m' }]\nbudget = [{ name = 'web', max_unavailable = 1 }]\n";
    let playbook = |first: &str, rest: &str| {
        format!(
            "playbook \"P\"\nstage first {{ {first} }}\n\
             stage reboot {{ each node in workers {{\ndrain\nreboot always=true\nwait healthy\nuncordon\n}} }}\n{rest}\n"
        )
    };
    let check = "check nodes ready";
    let on_workers = |step: &str| playbook(&format!("each node in workers {{ {step} }}"), "");

    let doubts = [
        playbook(r#"wait until "kubectl get node w3" on=local"#, ""),
        playbook(r#"wait until "kubectl get pdb web -o yaml | grep 'maxUnavailable: 2'" on=local"#, ""),
        playbook(r#"read command "kubectl get node w3" on=local { retry 60 backoff 1m }"#, ""),
        playbook(r#"run command "kubectl wait --for=condition=Ready node/w3" on=local"#, ""),
        playbook(r#"run command "until test -e /tmp/go; do sleep 5; done" on=local"#, ""),
        playbook("poll", ""),
        playbook("post", ""),
        playbook(check, "").replace("stage reboot {", "stage reboot { approve \"Is w3 there?\"\n"),
        playbook(check, "on run started { post }"),
        playbook(check, "on stage first done { post }"),
        playbook(check, "on node started { post }"),
        on_workers(&command("systemctl start switchover")),
        on_workers(r#"restart service "switchover""#),
    ];
    let certain = [
        playbook(check, ""),
        playbook("look", ""),
        playbook(r#"read command "kubectl get nodes" on=local"#, ""),
        on_workers(&command("logger reboot")),
        on_workers(&command("apt-get update")),
        playbook(check, "stage last { approve \"Done?\"\npost }"),
        playbook(check, "on run done { post }\non run failed { post }"),
        playbook(check, "").replace("in workers {\n", "in workers canary=1 {\napprove \"Go on?\"\n"),
    ];
    let rows = doubts.into_iter().map(|text| (text, 0)).chain(certain.map(|text| (text, 4)));
    check_verdicts(rows.collect(), "p.kup --sim c.toml", full, "cannot finish");

    for job in ["v1.37.4", "v1.37.4 --with std/chat", "std/node-reboot --set always=true"] {
        for shape in [full.to_string(), full.replace("max_unavailable = 1", "max_unavailable = 0")] {
            let plan = Kup::new().with("c.toml", shape).run(&format!("plan {job} --sim c.toml"));
            plan.exits(4).says("[disruption-budget@default/web]");
        }
    }
}

#[test]
fn a_verb_is_certain_to_fail_only_after_steps_that_kup_understands() {
    let instead = |step: &str| upgrade("install kubeadm", step);
    let stopped = |line: &str| {
        let steps = format!("restart kubelet\n{}\n{}", command("systemctl stop kubelet"), command(line));
        upgrade("restart kubelet", &steps)
    };

    let doubts = [
        instead(&command("install -m 755 /srv/kubeadm /usr/bin/")),
        instead(&command("tar -xf /srv/kubeadm.tar -C /opt/bin")),
        instead(&command("ln -sfn /opt/kubernetes/new /opt/kubernetes/current")),
        instead(&command("systemctl start puppet-run")),
        instead(r#"wait until "kubeadm version | grep 1.37""#),
        instead("").replace("stage workers {", "stage workers { approve \"Is kubeadm installed?\"\n"),
        instead("post"),
        stopped(r"for unit in containerd kubelet; do systemctl start $unit; done"),
        stopped("systemctl reload-or-restart kubelet"),
        stopped("systemctl start kubernetes.target"),
        stopped("systemctl restart node-agent"),
    ];
    let certain =
        [instead(""), instead(&command("logger upgrade")), instead("look"), stopped("logger stopped")];
    let rows = doubts.into_iter().map(|text| (text, 0)).chain(certain.map(|text| (text, 4)));
    check_verdicts(rows.collect(), JOB, "", "the run will stop here");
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
