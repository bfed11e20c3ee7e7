//! Two simultaneous runs on one real kube-apiserver. Each has its own state directory, as on two computers.

use std::fs;
use std::process::{Child, Output, Stdio};
use std::time::{Duration, Instant};

use crate::support::Lab;

/// Returns the number of pairs to run, which `KUP_PAIRS` can change.
fn pairs() -> u32 {
    std::env::var("KUP_PAIRS").map_or(20, |pairs| pairs.parse().expect("a number"))
}

/// A playbook that changes nothing, but logs when it starts and ends.
const LOOK: &str = r#"playbook "Look"

stage look {
  check nodes ready
  read command "echo begin >> HERE/log; sleep 0.2; echo end >> HERE/log" on=local
}
"#;

fn begin(lab: &Lab, machine: &str, playbook: &str) -> Child {
    let at = |name: &str| lab.folder.path().join(name);
    lab.op(&Lab::binary())
        .args(["run", "--yes", "--json"])
        .arg(at(playbook))
        .arg("--state-dir")
        .arg(at(machine))
        .arg("--ssh-config")
        .arg(lab.ssh_config())
        .stdout(Stdio::piped())
        .stderr(Stdio::piped())
        .spawn()
        .expect("kup starts")
}

fn ended(child: Child) -> Output {
    child.wait_with_output().expect("kup ends")
}

fn said(output: &Output) -> String {
    String::from_utf8_lossy(&output.stderr).into_owned()
}

#[test]
fn of_two_runs_at_the_same_time_only_one_works() {
    let pairs = pairs();
    let lab = Lab::up("cp1", "w1");
    let here = lab.folder.path().display().to_string();
    let log = lab.folder.path().join("log");
    let with = |name: &str, text: &str| fs::write(lab.folder.path().join(name), text).expect("a playbook");
    with("look.kup", &format!("use std/preflight\n\n{}", LOOK.replace("HERE", &here)));
    with("stay.kup", &LOOK.replace("HERE", &here).replace("  check nodes ready\n", "").replace("0.2", "300"));

    let mut alone = 0;
    let mut turned_away = 0;
    for pair in 0..pairs {
        let both = ["a", "b"].map(|machine| begin(&lab, machine, "look.kup"));
        let both = both.map(ended);
        let mut codes = both.each_ref().map(|output| output.status.code().unwrap_or(-1));
        codes.sort_unstable();
        let told = both.each_ref().map(said);
        match codes {
            // The first run had ended before the second one started.
            [0, 0] => alone += 1,
            [0, 7] => turned_away += 1,
            other => panic!("pair {pair} ended with {other:?}: {told:?}"),
        }
        let work = fs::read_to_string(&log).expect("a run has written the log");
        for (at, line) in work.lines().enumerate() {
            let expected = if at % 2 == 0 { "begin" } else { "end" };
            assert_eq!(line, expected, "both runs of pair {pair} worked at the same time:\n{work}");
        }
    }
    eprintln!("the second run was refused in {turned_away} pairs; in {alone} pairs the runs did not overlap");
    assert!(turned_away > 0, "no two runs overlapped");

    let mut holder = begin(&lab, "a", "stay.kup");
    let since = Instant::now();
    while fs::read_to_string(&log).unwrap_or_default().lines().last() != Some("begin") {
        assert!(since.elapsed() < Duration::from_secs(60), "the first run does not start");
        std::thread::sleep(Duration::from_millis(100));
    }
    holder.kill().expect("kill -9");
    let _ = ended(holder);
    let refused = ended(begin(&lab, "b", "look.kup"));
    assert_eq!(refused.status.code(), Some(7), "{}", said(&refused));
    assert!(said(&refused).contains("its lease expires in"), "{}", said(&refused));
    assert!(said(&refused).contains("repeat this command"), "{}", said(&refused));
    std::thread::sleep(Duration::from_secs(60));
    let waited = ended(begin(&lab, "b", "look.kup"));
    assert_eq!(
        waited.status.code(),
        Some(0),
        "kup takes over a lease that is not renewed: {}",
        said(&waited)
    );
    assert!(said(&waited).contains("looks abandoned"), "{}", said(&waited));
}
