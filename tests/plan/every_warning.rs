//! Each form of a plan has each of its warnings once, also if the plan is refused.

use crate::support::Kup;
use crate::support::terminal::Terminal;

/// A cluster with an old Calico, an old containerd, and an emptyDir that blocks the plan.
const CLUSTER: &str = r#"
version = "v1.35.12"
control_plane = 1
containerd = "1.7.27"
pool = [{ name = "w", count = 2 }]
workload = [
  { name = "grafana", namespace = "monitoring", emptydir = true },
  { name = "calico-node", namespace = "kube-system", kind = "DaemonSet", image = "docker.io/calico/node:v3.28.2" },
]
"#;

const JOB: &str = "v1.36.8 --sim c.toml";

const CONTAINERD: &str = "containerd 1.7.27: v1.35 is the last Kubernetes version";

fn kup() -> Kup {
    Kup::new().with("c.toml", CLUSTER)
}

#[track_caller]
fn has_both_once(text: &str) {
    let words = Vec::from_iter(text.split_whitespace()).join(" ");
    for warning in ["Calico 3.28", CONTAINERD] {
        assert_eq!(words.matches(warning).count(), 1, "{warning}:\n{text}");
    }
}

#[test]
fn a_small_terminal_hides_no_warning() {
    let kup = kup();
    for (line, end) in [
        (format!("kup plan {JOB} --set emptydir=delete"), "exit 0"),
        (format!("kup plan {JOB}"), "exit 4"),
        (format!("kup upgrade {JOB} --yes --verbose"), "exit 4"),
    ] {
        let Some(terminal) = Terminal::open(&kup, (80, 12), &line) else { return };
        terminal.shows(end);
        has_both_once(&terminal.scrolled());
    }
}

#[test]
fn each_form_of_a_refused_plan_has_its_warnings() {
    let kup = kup();
    // Swap fails the check that also warns of containerd.
    let job = format!("{JOB} --fault F53@w2");

    for line in [format!("plan {job}"), format!("upgrade {job} --yes")] {
        let ran = kup.run(&line).exits(4);
        has_both_once(&format!("{}{}", ran.stdout, ran.stderr));
        // The restart of the kubelet gets its own check, which finds the same.
        assert_eq!(ran.stderr.matches("[swap@w2]").count(), 1, "{}", ran.stderr);
    }
    let request = kup.run(&format!("plan {job} --markdown")).exits(4).stdout;
    has_both_once(request.split("# Appendix").next().unwrap());
    has_both_once(&kup.run(&format!("plan {job} --json")).exits(4).json()[0]["warnings"].to_string());
}

#[test]
fn an_accepted_finding_of_two_checks_is_one_warning() {
    let line = format!("plan {JOB} --set emptydir=delete --fault F53@w2 --accept swap@w2 --why later --json");
    let warnings = kup().run(&line).exits(0).json()[0]["warnings"].to_string();
    assert_eq!(warnings.matches("swap is on").count(), 1, "{warnings}");
}

#[test]
fn the_reason_for_an_offer_is_directly_above_its_question() {
    let kup = kup();
    let line = format!("kup upgrade {JOB} --set emptydir=delete");
    let Some(terminal) = Terminal::open(&kup, (200, 4), &line) else { return };
    let screen = terminal.shows("during the same drain? [y/N]");
    assert!(screen.contains(CONTAINERD), "{screen}");
}
