//! A node in the place of a run, as in `kup rollback w2`.

use crate::support::{Kup, Ran};

/// Returns a kup whose upgrade has paused at w1, before it has changed w2.
fn paused() -> Kup {
    let kup = Kup::new();
    kup.run("upgrade v1.37.3 --yes --sim 1+3@v1.36.8 --fault F23@w1").exits(3);
    kup
}

/// Runs a command that has a node in the place of its run.
#[track_caller]
fn refused(kup: &Kup, line: &str) -> Ran {
    kup.enter(line).exits(2).says("is a node, but this command expects a run")
}

#[test]
fn a_rollback_of_a_node_leads_to_the_option() {
    let kup = paused();
    let corrected = "rollback --node w1 --why 'bad disk' --yes";
    refused(&kup, "rollback w1 --why 'bad disk' --yes").says(&format!("`kup {corrected}`"));

    let unchanged = refused(&kup, "rollback w2").says("w2 cannot be rolled back");
    assert!(!unchanged.stderr.contains("--node w2"), "{}", unchanged.stderr);
    kup.run("rollback w9").exits(2).says("run `w9` not found");

    kup.enter(corrected).exits(0).says("rolled back, will be redone: w1");
}

#[test]
fn the_other_commands_lead_to_their_form_for_a_node() {
    let kup = paused();
    for command in ["status", "show", "report", "watch", "pause", "approve", "takeover", "abort --why late"] {
        refused(&kup, &format!("{command} w1")).says("omit `w1`").says("`kup why w1`").says("`kup logs w1`");
    }

    refused(&kup, "retry restart-kubelet w1").says("`kup retry w1/restart-kubelet`");
    refused(&kup, "skip restart-kubelet w1 --why done").says("`kup skip w1/restart-kubelet --why done`");
    let ran = kup.run("retry w1").exits(2).says("is a node, but this command expects a step");
    let proposed = ran.stderr.split("its failed step: `kup ").nth(1).and_then(|rest| rest.split('`').next());
    kup.enter(proposed.expect(&ran.stderr)).exits(3).prints("restart kubelet");

    assert!(!refused(&kup, "resume cp1").stderr.contains("--without"));
    refused(&kup, "resume w1").says("`kup resume --without w1`");
    kup.run("resume --without w1 --yes").exits(0);
    assert!(!refused(&kup, "resume w2").stderr.contains("--without"));
}

#[test]
fn a_key_with_the_name_of_a_node_still_names_its_run() {
    let kup = Kup::new();
    kup.run("run std/node-reboot --yes --sim 1+1@v1.36.8 --key w1").exits(0);

    kup.run("status w1").exits(0);
    let ran = kup.run("pause w1").exits(2);
    assert!(!ran.stderr.contains("is a node"), "{}", ran.stderr);
}
