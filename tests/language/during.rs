//! `during`: a temporary change, written once.

use super::logged_run::LoggedRun;
use crate::support::Kup;

const LANES: &str = r#"
stage work {
  each node in nodes {
    during {
      CHANGE(mute ${node})
      CHANGE(leave ${node})
    }
    CHANGE(work ${node})
  }
}
"#;

#[test]
fn the_changes_end_newest_first() {
    let Some(run) = LoggedRun::new(LANES) else { return };
    run.run().exits(0);
    let lane = |node| format!("mute {node}, leave {node}, work {node}, undo leave {node}, undo mute {node}");
    assert_eq!(run.log(), format!("{}, {}", lane("a"), lane("b")));
}

#[test]
fn a_rollback_makes_the_changes_again_around_its_undos() {
    let Some(run) = LoggedRun::new(LANES) else { return };
    run.write("broken", "mute b");
    run.run().exits(3);
    run.log();

    run.write("broken", "");
    run.kup.run("rollback --yes").exits(0);
    assert_eq!(run.log(), "undo mute b, mute a, leave a, undo work a, undo leave a, undo mute a");
}

#[test]
fn a_change_that_cannot_end_is_refused() {
    for (steps, cause) in [
        (r#"run command "mute" on=local"#, "has no `undo` block"),
        (r#"read command "true" on=local"#, "changes nothing"),
        (
            r#"let id = run command "mute" on=local { undo { run command "unmute ${id}" on=local } }"#,
            "the old `id`",
        ),
    ] {
        let playbook =
            format!("playbook \"p\"\nstage s {{\nduring {{ {steps} }}\nrun command \"work\" on=local\n}}");
        Kup::new().with("p.kup", playbook).run("check p.kup").exits(2).says("K0427").says(cause);
    }
}

#[test]
fn no_new_run_takes_a_temporary_change_for_the_original_state() {
    let text = r#"
stage save { let replicas: number = read command "cat HERE/replicas" on=local }
stage work {
  during {
    run command "echo 0 > HERE/replicas" on=local { undo { run command "echo ${replicas} > HERE/replicas" on=local } }
  }
  CHANGE(work)
}"#;
    let Some(run) = LoggedRun::new(text) else { return };
    let read = |file| std::fs::read_to_string(run.kup.path(file)).unwrap();
    run.write("replicas", "3");
    run.write("broken", "work");
    run.run().exits(3);

    let playbook = read("p.kup");
    run.write("p.kup", &playbook.replace("log.sh work", "log.sh other"));
    run.run().exits(4).says("temporary change");

    run.write("p.kup", &playbook);
    run.write("broken", "");
    run.run().exits(0);
    assert_eq!(read("replicas"), "3\n");
}
