//! Advice: kup proposes only real values, whatever its sentences say, and each screen has the whole fix.

use engine::event::Event;
use runtime::journal::RunStore;
use serde_json::Value as Json;

use crate::cli::run_id;
use crate::support::terminal::Terminal;
use crate::support::{Kup, Ran};

const MINOR: &str = "std/kubeadm-minor --set target=v1.37.4";

/// It has each form that kup once took for a command.
const NONSENSE: &str = "e.g. `--set batch=7`, `kup retry`, `kup skip` or `kup run std/release --set x=y`";

/// The budget of the database never releases its only pod.
const STRICT: &str = r#"version = "v1.36.8"
control_plane = 1
etcd_patch = "3.6.11"
pool = [{ name = "w", count = 2 }]
workload = [{ name = "db", namespace = "home", kind = "StatefulSet" }]
budget = [{ name = "db", namespace = "home", min_available = 1 }]
"#;

const PATCH: &str = r#"kubectl patch pdb db -n home --type=merge -p '{"spec":{"minAvailable":0}}'"#;

/// Replaces each hint in a value. Returns their number.
fn reword(value: &mut Json) -> usize {
    match value {
        Json::Array(items) => items.iter_mut().map(reword).sum(),
        Json::Object(fields) => {
            let inner: usize = fields.values_mut().map(reword).sum();
            let Some(hint) = fields.get_mut("hint").filter(|hint| *hint != "") else { return inner };
            *hint = NONSENSE.into();
            inner + 1
        }
        _ => 0,
    }
}

/// Writes the journal of the only run again, with nonsense for each hint. Returns their number.
fn reword_journal(kup: &Kup) -> usize {
    let folder = RunStore::new(kup.state()).open(None).unwrap();
    let stored = folder.load().unwrap();
    let records = folder.read(&stored).unwrap();
    let mut events = serde_json::to_value(&records.events).unwrap();
    let hints = reword(&mut events);

    let events: Vec<(u64, Event)> = serde_json::from_value(events).unwrap();
    std::fs::remove_file(folder.journal()).unwrap();
    folder.begin(&records.header, &stored.plan, false).unwrap().append(&events).unwrap();
    hints
}

/// Returns the commands and the root causes of the last run.
fn decisions(kup: &Kup) -> (Json, Json) {
    let status = kup.run("status --json").exits(0).json().remove(0);
    (status["next"].clone(), status["culprits"].clone())
}

/// Returns the commands after `next: `.
fn proposed(ran: &Ran) -> Vec<&str> {
    ran.stderr.lines().filter_map(|line| line.strip_prefix("next: ")).collect()
}

#[test]
fn nonsense_in_the_hints_of_a_run_changes_no_proposal() {
    let mut hints = 0;
    for fault in ["F03@w1", "F09@w1", "F16@cp2", "F16@w2", "F21@w1", "F25@cp1", "F30@w1", "F69@w1"] {
        let kup = Kup::new();
        kup.run(&format!("run {MINOR} --sim 3+2@v1.36.8 --fault {fault} --yes"));
        if !kup.state().join("runs").exists() {
            continue;
        }
        let before = decisions(&kup);
        hints += reword_journal(&kup);
        assert_eq!(decisions(&kup), before, "{fault}");
    }
    assert!(hints >= 5, "the runs have only {hints} hints");
}

#[test]
fn an_example_in_a_hint_is_not_proposed() {
    let kubespray = "version = \"v1.36.8\"\ncontrol_plane = 3\ncomponents = \"kubespray\"\n";
    let kup = Kup::new().with("c.toml", kubespray);
    let ran = kup.run(&format!("run {MINOR} --fault F03@cp1 --sim c.toml --yes"));
    assert_ne!(ran.code, 0);
    assert!(!proposed(&ran).iter().any(|command| command.contains("mirror.example")), "{}", ran.stderr);
}

#[test]
fn a_proposed_address_keeps_its_last_colon() {
    let kup = Kup::new();
    let mirror = "--set mirror=https://pkgs.k8s.io/core:/prerelease:";
    let ran = kup.run(&format!("run {MINOR} {mirror} --sim 1+1@v1.36.8 --yes")).exits(4);
    let [command] = proposed(&ran)[..] else { panic!("{}", ran.stderr) };
    assert!(command.contains("mirror=https://pkgs.k8s.io/core:/stable: "), "{command}");
    kup.enter(&format!("{} --yes", command["kup ".len()..].replace(" --yes", ""))).exits(0);
}

#[test]
fn each_screen_has_the_whole_fix_for_a_budget() {
    let kup = Kup::new().with("c.toml", STRICT);
    let has_one_fix = |line: &str| {
        let ran = kup.run(line);
        let said = format!("{}{}", ran.stdout, ran.stderr).replace("&quot;", "\"");
        assert!(said.contains(PATCH), "{line}: {said}");
        assert!(!said.replace(PATCH, "").contains("kubectl patch"), "{line} has another fix: {said}");
        ran
    };

    // To accept the finding would only lead into a pause.
    for line in ["plan JOB", "plan JOB --markdown", "run JOB --yes"] {
        let ran = has_one_fix(&line.replace("JOB", &format!("{MINOR} --sim c.toml"))).exits(4);
        assert!(proposed(&ran).iter().all(|next| next.contains("--set bypass_pdbs=home/db")), "{line}");
    }
    let plan = kup.run(&format!("plan {MINOR} --sim c.toml --json")).json().remove(0);
    assert_eq!(plan["blockers"][0]["remedies"][0], serde_json::json!({ "type": "shell", "command": PATCH }));
    assert!(
        plan["warnings"].as_array().into_iter().flatten().all(|warning| warning["topic"] != "pause"),
        "{plan}"
    );

    has_one_fix(&format!("run {MINOR} --sim c.toml --accept disruption-budget@home/db --why later --yes"))
        .exits(3);
    for line in ["status", "why", "report", &format!("show {}", run_id(&kup))] {
        has_one_fix(line);
    }
}

#[test]
fn a_small_screen_cuts_no_sentence_and_has_no_selector() {
    let kup = Kup::new().with("c.toml", STRICT);
    let Some(terminal) = Terminal::open(&kup, (80, 24), "kup upgrade v1.37.4 --sim c.toml --dry-run") else {
        return;
    };
    terminal.shows("minAvailable");
    let screen = terminal.scrolled();
    assert!(!screen.contains('…'), "{screen}");

    let details = kup.run("upgrade v1.37.4 --sim 3+3@v1.36.8 --dry-run --verbose").exits(0).stdout;
    for word in ["k8s-app=", "tier=", "lane", "claim"] {
        assert!(!details.replace("plane", "").contains(word), "{word}: {details}");
    }
}

#[test]
fn the_advice_to_delete_emptydirs_earns_no_warning() {
    let shape = "version = \"v1.36.8\"\ncontrol_plane = 3\netcd_patch = \"3.6.11\"\npool = [{ name = \"w\", count = 3 }]\n\
                 workload = [{ name = \"cache\", replicas = 3, emptydir = true }]\n";
    let kup = Kup::new().with("c.toml", shape);
    let refused = kup.run(&format!("run {MINOR} --sim c.toml --yes")).exits(4);
    refused.says("--yes --accept data-loss@default/cache --why").says("`--set emptydir=delete`");

    let job = format!("plan {MINOR} --sim c.toml --set emptydir=delete");
    let plan = kup.run(&format!("{job} --json")).exits(0).json().remove(0);
    assert_eq!(plan["verdict"], "ready");
    assert_eq!(plan["warnings"][0]["topic"], "data_loss", "released scripts look for it");
    let request = kup.run(&format!("{job} --markdown")).exits(0).prints("default/cache").stdout;
    assert!(request.contains("medium") && !request.contains("**high"), "{request}");
}

#[test]
fn only_the_deployments_that_need_it_get_a_second_pod() {
    let shape = |others: &str| {
        format!(
            "version = \"v1.36.8\"\ncontrol_plane = 1\npool = [{{ name = \"w\", count = 2 }}]\n\
             workload = [{{ name = \"api\" }}{others}]\nbudget = [{{ name = \"api\", min_available = 1 }}]\n"
        )
    };
    let kup = Kup::new().with("alone.toml", shape("")).with("more.toml", shape(", { name = \"redis\" }"));
    kup.run(&format!("plan {MINOR} --sim alone.toml")).exits(4).says("--set surge=true");
    let more = kup.run(&format!("plan {MINOR} --sim more.toml")).exits(4);
    let more = more.says("kubectl annotate deployment api -n default");
    assert!(!more.stderr.contains("--set surge=true"), "{}", more.stderr);
}
