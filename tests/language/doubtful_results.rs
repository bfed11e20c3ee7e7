//! An empty or masked result stops a run only where it would do damage.

use std::fs;

use crate::cli::with_playbook;
use crate::support::sshd::{Hosts, OPTIONS};
use crate::support::{Kup, Ran};

const WRITE: &str = r#"write file "HERE/file" text=x"#;
const EMPTY: &str = r#"let x = read command "echo No resources found >&2""#;
const MASKED: &str = r#"let x = run command "printf key=; cat" stdin=token"#;

/// Runs steps on a real host, and checks that its file stays intact.
fn run(source: &str, steps: &str) -> Option<Ran> {
    let text = format!(
        "playbook \"P\"\nparam token: secret = env(\"TOKEN\")\n\
         task flag (key: secret) script \"\"\"\n  `key=${{key}}`\n\"\"\"\n\
         stage s {{ each node in nodes {{\n{source}\n{steps}\n}} }}\non failure {{ pause }}\n"
    );
    let kup = with_playbook(Kup::new().env("TOKEN", "hunter2").with("file", "old"), "p.kup", &text);
    let _hosts = Hosts::start(&kup, &["a"])?;
    let ran = kup.run(&format!("run p.kup --yes {OPTIONS}"));
    assert_eq!(fs::read_to_string(kup.path("file")).unwrap(), "old", "{steps}");
    Some(ran)
}

#[test]
fn neither_reaches_a_file() {
    for (source, cause) in
        [(EMPTY, "the empty result would count as an answer"), (MASKED, "contains a secret")]
    {
        for steps in [
            WRITE,
            r#"when x != "old" { ensure line "HERE/file" "a ${x}" }"#,
            "let y = read command \"echo ${x}\"\nwrite file \"HERE/file\" text=y",
            r#"run command "true" { undo { write file "HERE/file" text=x } }"#,
        ] {
            let Some(ran) = run(source, steps) else { return };
            assert!(
                (ran.stdout.clone() + &ran.stderr).contains(cause),
                "{steps}: {}{}",
                ran.stdout,
                ran.stderr
            );
            ran.exits(3);
        }
    }
}

#[test]
fn an_empty_result_that_is_not_written_is_a_warning() {
    for steps in [&format!("when x != \"\" {{ {WRITE} }}"), r#"run command "echo ${x}""#] {
        let Some(ran) = run(EMPTY, steps) else { return };
        ran.exits(0).prints("stderr: No resources found");
    }
}

#[test]
fn the_masked_result_of_a_script_reaches_no_file() {
    let Some(ran) = run("let x = flag token", WRITE) else { return };
    ran.exits(3);
}

#[test]
fn a_masked_line_can_be_compared_but_not_passed_on() {
    for (steps, code) in
        [(r#"require (x != "") "got ${x}""#, 0), (r#"run command "echo ${x} > HERE/file""#, 3)]
    {
        let Some(ran) = run(MASKED, steps) else { return };
        ran.exits(code);
    }
}
