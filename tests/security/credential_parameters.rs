//! A value that kup takes for a credential is in no output and no shared record, and still reaches the steps that use it.

use std::fs;

use crate::cli::{run_dir, run_id, with_playbook};
use crate::support::sshd::{Hosts, OPTIONS};
use crate::support::web::Web;
use crate::support::{Kup, Ran};

/// Every form of the planted values contains this.
const CORE: &str = "Tq7wz";
const VALUE: &str = "Tq7wz4Lk-x9";
const SIM: &str = "--sim 1+1@v1.33.4";

const LATER: [&str; 10] = [
    "status",
    "status --json",
    "show --verbose",
    "show --json",
    "why",
    "logs",
    "logs --json",
    "report",
    "runs",
    "runs --json",
];

#[track_caller]
fn clean(ran: Ran) -> Ran {
    assert!(!ran.stdout.contains(CORE) && !ran.stderr.contains(CORE), "{ran:?}");
    ran
}

/// Searches the output of later processes, and the files that a resume does not need.
#[track_caller]
fn search_run(kup: &Kup) {
    for line in LATER {
        let ran = clean(kup.run(line));
        if line.ends_with("--json") {
            ran.json();
        }
    }
    let logs = fs::read_dir(run_dir(kup).join("logs")).unwrap().map(|file| file.unwrap().path());
    for file in logs.chain([run_dir(kup).join("journal.jsonl")]) {
        let text = fs::read_to_string(&file).unwrap();
        assert!(!text.contains(CORE), "{}: {text}", file.display());
    }
}

fn playbook(param: &str, used: &str) -> String {
    format!(
        "playbook \"Migrate\"\nparam {param}\nparam schema: string = \"orders2027\"\n\
         stage s {{ each node in workers {{\nrun command \"echo ${{schema}} ${{{used}}}\"\n\
         read command \"cat /${{{used}}}\"\n}} }}\n"
    )
}

/// Returns the arguments of the command that a plan proposes.
fn proposed(plan: &Ran) -> String {
    plan.stderr.lines().find_map(|line| line.strip_prefix("next: kup ")).unwrap().to_string()
}

#[test]
fn a_credential_from_any_source_is_masked_everywhere() {
    let text = "db_password: string";
    for (param, used, options) in [
        (text, "db_password", "--set db_password=Tq7wz4Lk-x9"),
        (text, "db_password", "--set-file db_password=value"),
        (text, "db_password", "--values v.toml"),
        ("api_token: string", "api_token", ""),
        ("db_password: string = \"Tq7wz4Lk-x9\"", "db_password", ""),
        (
            "db: { host: string, password: string }",
            "db.password",
            r#"--set 'db={ host: "a", password: "Tq7wz4Lk-x9" }'"#,
        ),
        ("tokens: [string]", "tokens", r#"--set 'tokens=["Tq7wz-one", "Tq7wz-two"]'"#),
    ] {
        let web = Web::answering(|_| (200, "{}".to_string()));
        let kup = Kup::new()
            .with("p.kup", playbook(param, used))
            .with("value", VALUE)
            .with("v.toml", format!("db_password = \"{VALUE}\""))
            .env("KUP_PARAM_api_token", VALUE)
            .env("OTEL_EXPORTER_OTLP_ENDPOINT", format!("http://{}", web.host()));
        for form in ["", "--steps", "--markdown", "--json"] {
            clean(kup.enter(&format!("plan p.kup {SIM} {options} {form}"))).prints("orders2027");
        }
        clean(kup.enter(&format!("run p.kup {SIM} {options} --yes"))).exits(3).prints("echo orders2027 ***");
        search_run(&kup);
        clean(kup.run("resume --yes")).exits(3);

        let sent = format!("{:?}", web.came());
        assert!(sent.contains("orders2027") && !sent.contains(CORE), "{sent}");
    }
}

#[test]
fn a_printed_command_works_with_the_variable_and_fails_without_it() {
    let kup = Kup::new().with("p.kup", playbook("db_password: string", "db_password").replace("cat", "echo"));
    let line = proposed(&kup.run(&format!("plan p.kup {SIM} --set db_password={VALUE} --set schema=shop")));
    assert!(line.contains("--set 'db_password=$KUP_PARAM_db_password' --set schema=shop"), "{line}");

    kup.enter(&format!("{line} --yes")).exits(2).says("$KUP_PARAM_db_password is not set");
    // The plan's hash covers the value.
    clean(kup.env("KUP_PARAM_db_password", VALUE).enter(&format!("{line} --yes"))).exits(0);
}

#[test]
fn the_steps_get_the_real_value_after_a_pack_and_in_a_rollback() {
    let value = r#"Tq7wz "it's" <a&b> \é%"#;
    let text = r#"playbook "p"
        param db_password: string
        stage one { each node in nodes {
          write file "HERE/given" text=db_password
          let read = read command "cat HERE/given"
          run command "cat HERE/given HERE/forms; test -e HERE/go" { undo { write file "HERE/undone" text=db_password } }
          write file "HERE/result" text=read
        } }"#;
    let forms = format!(
        "\n{}\nTq7wz%20%22it%27s%22%20%3Ca%26b%3E%20%5C%C3%A9%25\n",
        serde_json::json!({ "a": value })
    );
    let kup = with_playbook(Kup::new(), "p.kup", text).with("forms", forms);
    let Some(_hosts) = Hosts::start(&kup, &["a"]) else { return };
    let pair = format!("db_password={value}");
    let words = ["run", "p.kup", "--yes", "--set", &pair].into_iter().chain(OPTIONS.split(' '));
    clean(kup.run_args(&Vec::from_iter(words))).exits(3);

    clean(kup.run(&format!("runs pack {} run.kuprun", run_id(&kup))))
        .exits(0)
        .says("the setting `db_password`");
    fs::remove_dir_all(run_dir(&kup)).unwrap();
    clean(kup.run("runs unpack run.kuprun")).exits(0);
    fs::write(kup.path("go"), "").unwrap();
    clean(kup.run("resume --yes --ssh-config ssh/config")).exits(0);
    assert_eq!(fs::read_to_string(kup.path("result")).unwrap().trim_end(), value);
    clean(kup.run("rollback --yes --ssh-config ssh/config")).exits(0);
    assert_eq!(fs::read_to_string(kup.path("undone")).unwrap().trim_end(), value);

    LATER.into_iter().for_each(|line| drop(clean(kup.run(line))));
    for name in ["logs/commands.jsonl", "logs/debug.log"] {
        let log = fs::read_to_string(run_dir(&kup).join(name)).unwrap();
        assert!(!log.contains(CORE), "{log}");
    }
}

#[test]
fn a_short_or_common_value_garbles_nothing() {
    let kup = Kup::new()
        .with("p.kup", playbook("db_password: string", "schema").replace("cat", "echo admin 1 true"));
    for value in ["true", "1", "admin", "postgres", "duration_ms"] {
        let options = format!("p.kup {SIM} --set db_password={value}");
        kup.run(&format!("plan {options} --json")).exits(0).json();
        let ran = kup.run(&format!("run {options} --yes --json")).exits(0).prints("echo admin 1 true");
        assert!(
            ran.json().iter().all(|event| event.as_object().unwrap().keys().all(|key| !key.contains('*')))
        );
    }
    let plan = kup.run(&format!("plan p.kup {SIM} --set db_password=admin")).prints("too short or common");
    assert!(proposed(&plan).contains("$KUP_PARAM_db_password"));
}

#[test]
fn a_fleet_passes_the_real_value_to_its_runs() {
    let fleet = format!(
        "playbook = \"p.kup\"\nset.db_password = \"{VALUE}\"\n[[wave]]\nname = \"a\"\nclusters = [\"p\"]\n\
         [cluster]\np.sim = \"1+1@v1.33.4\"\n"
    );
    let kup =
        Kup::new().with("p.kup", playbook("db_password: string", "db_password")).with("fleet.toml", &fleet);
    for line in ["fleet plan", "fleet run --yes", "fleet status", "fleet status --json"] {
        clean(kup.run(line));
    }
    assert!(fs::read_to_string(run_dir(&kup).join("plan.json")).unwrap().contains(VALUE));
    search_run(&kup);

    let kup = kup.with("fleet.toml", fleet.replace(VALUE, "another-1"));
    clean(kup.run("fleet run --yes"));
    kup.with("fleet.toml", format!("jobs.image = \"kup\"\n{fleet}"))
        .run("fleet manifests")
        .says("in plain text");
}

#[test]
fn the_old_password_of_a_field_is_restored_and_stays_out_of_the_lease() {
    for (key, is_credential) in [("db_password", true), ("db_name", false)] {
        let ensure = |value: &str| {
            format!(r#"ensure field "data.{key}" "{value}" of="ConfigMap/coredns" namespace="kube-system""#)
        };
        let book = |steps: String| format!("playbook \"p\"\nstage s {{\n{steps}\n}}\n");
        let change = format!(
            "let edit = {}\nwhen edit.changed {{ each node in workers {{ read command \"cat /missing\" }} }}",
            ensure("Zr5-new-value")
        );
        let kup = Kup::new().with("old.kup", book(ensure(VALUE))).with("new.kup", book(change));
        let last = || kup.run("status --json").json().remove(0)["run"].as_str().unwrap().to_string();
        kup.run(&format!("run old.kup {SIM} --yes")).exits(0);

        let ran = kup.run(&format!("run new.kup --sim run:{} --yes --json", last())).exits(3);
        assert_eq!(ran.stdout.contains(CORE), !is_credential, "{ran:?}");
        if is_credential {
            for line in LATER.into_iter().filter(|line| !line.starts_with("runs")) {
                assert!(!clean(kup.run(line)).stdout.contains("Zr5"), "{line}");
            }
            clean(kup.run("rollback --yes")).exits(0);
            let again = kup.run(&format!("run old.kup --sim run:{} --yes --json", last())).exits(0).json();
            assert!(!again.iter().any(|event| event["changed"] == true), "{again:#?}");
            kup.run(&format!("run new.kup --sim run:{} --yes", last())).exits(3);
        }

        // The next run copies the record from the Lease to its journal.
        kup.run("abort --why test --yes").exits(0);
        kup.run(&format!("run new.kup --sim run:{} --yes", last())).exits(3);
        let journal =
            fs::read_to_string(kup.state().join("runs").join(last()).join("journal.jsonl")).unwrap();
        assert!(journal.contains("adopted_changes"), "{journal}");
        assert_eq!(journal.contains(CORE), !is_credential, "{journal}");
    }
}
