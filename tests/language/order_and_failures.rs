//! What a failed line, an unfinished stage and a failed check keep from happening.

use crate::support::Kup;

#[test]
fn a_command_of_several_lines_fails_at_its_first_failed_line() {
    for verb in ["run command", "read command"] {
        for (line, code) in [("false", 3), ("false || true", 0), ("set +e\nfalse", 0)] {
            let text = format!(
                "playbook \"p\"\nstage s {{ each node in workers {{ {verb} \"\"\"\n{line}\necho ok\n\"\"\" }} }}\n"
            );
            Kup::new().with("p.kup", text).run("run p.kup --sim 1+1@v1.34.2 --yes --plain").exits(code);
        }
    }
}

#[test]
fn a_stage_without_after_waits_for_all_stages_above_it() {
    for (after, begins) in [("", false), ("after snapshot", true)] {
        let text = format!(
            "playbook \"p\"\nstage volumes {{ wait until \"false\" on=local {{ timeout 1h }} }}\n\
             stage snapshot after start {{ run command \"true\" on=local }}\nstage upgrade {after} {{ run command \"echo new\" on=local }}\n"
        );
        let ran = Kup::new().with("p.kup", text).run("run p.kup --sim 1+1@v1.34.2 --yes --plain").exits(3);
        assert_eq!(ran.stdout.contains("echo new"), begins, "{}", ran.stdout);
    }
}

#[test]
fn a_stage_does_not_wait_for_one_above_it_that_waits_for_it() {
    let step = "{ run command \"true\" on=local }";
    let text =
        format!("playbook \"p\"\nstage a after c {step}\nstage b after start {step}\nstage c {step}\n");
    Kup::new().with("p.kup", text).run("run p.kup --sim 1+1@v1.34.2 --yes").exits(0);
}

const QUERY: &str = "read command \"selftest ${slot}\"";

/// Returns a playbook whose self-test fails on w2.
fn firmware(policy: &str, test: &str) -> Kup {
    let text = format!(
        "playbook \"p\"\nstage flash {{ each node in workers {{\ndrain\nlet slot = read command \"slot\"\n\
         run command \"flash-nic\" {{ {policy} }}\nwait healthy\n{test}\nuncordon\n}} }}\non failure {{ rollback }}\n"
    );
    let cluster = "version = \"v1.34.2\"\ncontrol_plane = 1\npool = [{ name = \"w\", count = 3 }]\nanswer = [\n\
        { line = \"slot\", output = \"1\" }, { line = \"selftest 1\", output = \"ok\" },\n\
        { line = \"selftest 1\", output = \"link down\", code = 1, node = \"w2\" },\n]\n";
    Kup::new().with("p.kup", text).with("c.toml", cluster)
}

#[test]
fn a_node_that_keeps_a_change_and_fails_its_check_stays_cordoned() {
    let kup = firmware("allow no-undo \"firmware cannot be downgraded\"", QUERY);
    let ran = kup
        .run("run p.kup --sim c.toml --yes --plain")
        .exits(6)
        .prints("so it stays cordoned")
        .prints("link down");
    assert!(!ran.stdout.contains("w2 undone drain"), "{}", ran.stdout);
    kup.run("rollback --yes --plain").exits(6).prints("so it stays cordoned");

    kup.run("skip flash/w2/read-command#2 --why replaced").exits(0);
    kup.run("rollback --yes --plain").exits(0).prints("w2 undone drain");
}

#[test]
fn a_node_whose_change_is_undone_returns_to_service() {
    let kup = firmware("undo { run command \"flash-nic --previous\" }", QUERY);
    kup.run("run p.kup --sim c.toml --yes --plain").exits(5).prints("w2 undone drain");
}

#[test]
fn a_self_test_can_be_a_command() {
    let kup = firmware(
        "allow no-undo \"it stays\"",
        "run command \"selftest ${slot}\" { allow no-undo \"a test\" }",
    );
    kup.run("run p.kup --sim c.toml --yes --plain").exits(6).prints("so it stays cordoned");
    kup.run("skip flash/w2/run-command#2 --why replaced").exits(0);
    kup.run("rollback --yes --plain").exits(0).prints("w2 undone drain");
}
