//! Credentials that commands print stay out of all output, and still reach the steps that use them.

use std::fs;

use crate::cli::{run_dir, run_id, with_playbook};
use crate::support::sshd::{Hosts, OPTIONS};
use crate::support::{Kup, Ran};

fn on_hosts(steps: &str) -> Kup {
    let text = format!("playbook \"p\"\nstage one {{ each node in nodes {{\n{steps}\n}} }}\n");
    with_playbook(Kup::new(), "p.kup", &text)
}

/// Packs the run, and replaces it with the packed copy.
fn repack(kup: &Kup) -> Ran {
    let ran = kup.run(&format!("runs pack {} run.kuprun", run_id(kup))).exits(0);
    fs::remove_dir_all(run_dir(kup)).unwrap();
    kup.run("runs unpack run.kuprun").exits(0);
    ran
}

#[test]
fn a_join_token_is_never_shown_and_survives_a_pack() {
    let kup = on_hosts(
        r#"let join = read command "cat HERE/issued"
           run command "test -e HERE/go && echo ${join} > HERE/joined" unless="test -e HERE/joined" { allow no-undo "a test" }
           run command "echo http://ann:planted@proxy > HERE/proxy" { allow no-undo "a test" }"#,
    )
    .with("issued", "abcdef.planted123456789\n");
    let Some(_hosts) = Hosts::start(&kup, &["a"]) else { return };
    let mut screens = vec![kup.run(&format!("run p.kup --yes {OPTIONS}")).exits(3)];
    screens.push(
        repack(&kup)
            .says("in the result of `read command")
            .says("in the step `run command \"echo http://***@proxy")
            .says("in line 5 of"),
    );

    fs::write(kup.path("go"), "").unwrap();
    screens.push(kup.run("resume --yes --ssh-config ssh/config").exits(0));
    assert_eq!(fs::read(kup.path("joined")).unwrap(), b"abcdef.planted123456789\n");
    assert_eq!(fs::read(kup.path("proxy")).unwrap(), b"http://ann:planted@proxy\n");

    screens.extend(["show --verbose", "show --json", "logs", "report"].map(|line| kup.run(line)));
    for ran in screens {
        assert!(!ran.stdout.contains("planted") && !ran.stderr.contains("planted"), "{ran:?}");
    }
}

#[test]
fn a_pack_masks_what_an_older_version_has_stored() {
    let kup = on_hosts(
        r#"run command "cat HERE/config" { allow no-undo "it only prints" }
           run command "cat HERE/config; false" { allow no-undo "it only prints" }"#,
    )
    .with("config", "user: ann\ntoken: planted\n");
    let Some(_hosts) = Hosts::start(&kup, &["a"]) else { return };
    kup.run(&format!("run p.kup --yes {OPTIONS}")).exits(3);

    let journal = run_dir(&kup).join("journal.jsonl");
    let masked = fs::read_to_string(&journal).unwrap();
    for name in ["journal.jsonl", "logs/commands.jsonl", "logs/debug.log"] {
        let file = run_dir(&kup).join(name);
        let text = fs::read_to_string(&file).unwrap();
        assert!(!text.contains("planted"), "{text}");
        let old = text.replace("token: ***", "token: planted");
        fs::write(&file, if file == journal { rechained(&old) } else { old }).unwrap();
    }
    assert_ne!(fs::read_to_string(&journal).unwrap(), masked);

    assert!(!repack(&kup).stderr.contains("warning"));
    let packed = fs::read_to_string(kup.path("run.kuprun")).unwrap();
    assert!(!packed.contains("planted"), "{packed}");
    assert_eq!(fs::read_to_string(&journal).unwrap(), masked);
    kup.run("logs").exits(0).prints("  | user: ann\n  | token: ***\n");
}

/// Returns an edited journal with valid hashes.
fn rechained(journal: &str) -> String {
    let (header, records) = journal.split_once('\n').unwrap();
    let fields: serde_json::Value = serde_json::from_str(header).unwrap();
    let mut chain = format!("kup journal 1 {}", fields["plan"].as_str().unwrap());
    let mut valid = format!("{header}\n");
    for line in records.lines() {
        let (body, _) = line.rsplit_once(",\"chain\":").unwrap();
        chain = engine::hash::of(format!("{chain}{body}}}"));
        valid += &format!("{body},\"chain\":\"{chain}\"}}\n");
    }
    valid
}
