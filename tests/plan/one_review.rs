//! Every command and every format shows the same review of a plan.

use serde_json::{Value as Json, json};

use crate::support::Kup;

const SIM: &str = "3+1@v1.36.8";

/// An extension with a blocker that only the rehearsal finds, a warning, and a note.
const EXTENSION: &str = r#"
at drain where worker {
  before {
    run command "for s in a b; do if test -f /run/x; then reboot; fi; done" { allow no-undo "nothing to revert" }
  }
}
"#;

const TEST: &str = "test \"it finishes\" {\n  on sim(3+1@v1.36.8)\n  set target=v1.37.4\n  expect done\n}\n";

/// Removes the wrapping and the escapes of a format.
fn words(text: &str) -> String {
    text.chars().filter(|c| c.is_alphanumeric()).collect()
}

#[test]
fn all_commands_and_formats_show_the_same_issues() {
    let fleet = format!(
        "playbook = \"std/kubeadm-minor\"\nwith = [\"site.kup\"]\nset = {{ target = \"v1.37.4\" }}\n\
         [[wave]]\nname = \"all\"\nclusters = [\"one\"]\n[cluster.one]\nsim = \"{SIM}\"\n"
    );
    let own = format!("use ./site\nplaybook std/kubeadm-minor\n{TEST}");
    let kup = Kup::new().with("site.kup", EXTENSION).with("fleet.toml", fleet).with("own.kup", own);
    let options = format!("--with site.kup --sim {SIM}");

    let plan = kup.run(&format!("plan v1.37.4 {options} --json")).exits(4).json().remove(0);
    let texts = |list: &Json, field: &str| -> Vec<String> {
        let all = list.as_array().unwrap().iter();
        all.map(|one| one.get(field).unwrap_or(one).as_str().unwrap().to_string()).collect()
    };
    let blockers = texts(&plan["blockers"], "message");
    let warnings = texts(&plan["warnings"], "text");
    let notes = texts(&plan["notes"], "");
    assert!(blockers[0].starts_with("unverified") && !warnings.is_empty() && !notes.is_empty(), "{plan}");

    // A list of versions, a rehearsal and a test are about something else, and so omit the lesser issues.
    let everything = [&blockers, &warnings, &notes];
    let views = [
        (format!("plan v1.37.4 {options}"), 4, &everything[..]),
        (format!("plan v1.37.4 {options} --steps"), 4, &everything),
        (format!("upgrade v1.37.4 {options} --yes"), 4, &everything),
        (format!("run std/kubeadm-minor v1.37.4 {options} --yes"), 4, &everything),
        ("fleet plan --json".to_string(), 4, &everything),
        (format!("rehearse v1.37.4 {options} --seeds 0"), 0, &everything[..2]),
        (format!("upgrade {options} --json"), 0, &everything[..1]),
        ("test own.kup".to_string(), 2, &everything[..1]),
    ];
    let mut screens = Vec::new();
    for (line, code, issues) in views {
        let ran = kup.run(&line).exits(code);
        screens.push((line, ran.stdout + &ran.stderr, issues));
    }
    let request = kup.run(&format!("plan v1.37.4 {options} --markdown")).stdout;
    screens.push(("the change request".to_string(), request, &everything));
    let arguments = json!({ "playbook": "own.kup", "set": { "target": "v1.37.4" }, "sim": SIM });
    screens.push(("MCP".to_string(), crate::cli::mcp::call(&kup, "plan", arguments).0.concat(), &everything));

    for (view, screen, issues) in screens {
        for issue in issues.iter().flat_map(|list| list.iter()) {
            assert!(words(&screen).contains(&words(issue)), "{view} omits `{issue}`:\n{screen}");
        }
    }
}

#[test]
fn a_test_in_another_file_reviews_its_playbook() {
    let playbook = "playbook \"P\"\nstage s { each node in workers {\n  run command \"for s in a; do if test -f /x; then reboot; fi; done\"\n} }\n";
    let test = "test \"t\" {\n  playbook ./p.kup\n  expect done\n}\n";
    let kup = Kup::new().with("p.kup", playbook).with("t.kup", test);
    kup.run("test t.kup").exits(2).prints("[unjudged-steps]");
}
