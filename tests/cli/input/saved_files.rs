//! Files as people save them, files that change or are damaged, and disks that are full.

use std::fs;
use std::process::Command;

use crate::cli::{run_dir, run_id};
use crate::support::sshd::{Hosts, OPTIONS};
use crate::support::{Kup, Ran, binary};

const SIM: &str = "--sim 1+1@v1.33.4";
const PASSWORD: &str = "hunter2secret";

fn playbook(steps: &str) -> String {
    format!("use std/addon\nplaybook \"p\"\nstage a {{\n{steps}\n}}\n")
}

fn utf_16(text: &str) -> Vec<u8> {
    format!("\u{feff}{text}").encode_utf16().flat_map(u16::to_le_bytes).collect()
}

/// Runs a line of a shell in which `kup` is the binary of this test.
fn shell(kup: &Kup, line: &str) -> Ran {
    kup.output(Command::new("sh").args(["-c", &format!("kup() {{ \"$0\" \"$@\"; }}; {line}"), &binary()]))
}

#[track_caller]
fn without(ran: Ran, secret: &str) -> Ran {
    assert!(!format!("{ran:?}").contains(secret), "{ran:?}");
    ran
}

fn hash(kup: &Kup) -> String {
    let lines = kup.run(&format!("plan p.kup {SIM} --json")).json();
    lines.iter().find_map(|line| line["hash"].as_str()).unwrap_or_else(|| panic!("{lines:?}")).to_string()
}

#[test]
fn a_mistake_in_a_secret_is_reported_without_its_content() {
    let steps = "run command \"true\" on=local\napply manifest \"./s.yaml\"";
    for (fields, message) in [
        ("password: hunter2secret\n  other: [unclosed\n  user: ann", "invalid YAML at line "),
        ("password: hunter2secret\n  password: hunter2secret", "this key appears twice"),
        ("password: *hunter2secret", "invalid YAML at line 5, column 13"),
        ("password: [hunter2secret]", "Secret default/db: `stringData.password` is not a string"),
        ("password:hunter2secret", "`stringData` is not a map"),
    ] {
        let secret =
            format!("apiVersion: v1\nkind: Secret\nmetadata: {{ name: db }}\nstringData:\n  {fields}\n");
        let kup = Kup::new().with("p.kup", playbook(steps)).with("s.yaml", secret);
        without(kup.run(&format!("plan p.kup {SIM}")), PASSWORD);
        without(kup.run(&format!("run p.kup {SIM} --yes")), PASSWORD).exits(3);
        without(kup.run("status"), PASSWORD).prints(message);
        assert!(!fs::read_to_string(run_dir(&kup).join("journal.jsonl")).unwrap().contains(PASSWORD));
    }
}

#[test]
fn a_mistake_in_any_toml_file_has_its_position_and_its_cause_but_no_value() {
    let commands = [
        "plan p.kup --sim --values f.toml",
        "plan p.kup --no-cluster --hosts f.toml",
        "plan p.kup --sim f.toml",
        "run p.kup --sim --yes --notify f.toml",
        "fleet plan f.toml",
    ];
    for (text, message) in [
        ("\ntoken = hunter2secret", "line 2, column 9: string values must be quoted"),
        ("token = \"hunter2secret\nb = 1", "line 1, column 23: "),
        ("token = “hunter2secret, Zoë”", "line 1, column 9: these are typographic quotes"),
        ("token\u{a0}= \"hunter2secret\"", "line 1, column 6: this character is not a plain space"),
        ("{\"token\": \"hunter2secret\"}", "line 1, column 1: this is JSON, not TOML"),
    ] {
        let kup = Kup::new().with("p.kup", playbook("run command \"true\" on=local")).with("f.toml", text);
        for command in commands {
            without(kup.run(command), PASSWORD).exits(2).says(&format!("`f.toml`: {message}"));
        }
    }
    let kup = Kup::new().with("f.toml", "playbook = \"p.kup\"\nset = \"token=hunter2secret\"\n");
    without(kup.run("fleet plan f.toml"), PASSWORD)
        .says("line 2, column 7: invalid type: string, expected a table");
}

#[test]
fn a_password_in_a_fleet_file_is_not_part_of_a_proposed_command() {
    for (name, message) in
        [("token", "a secret cannot be passed as a literal"), ("tokn", "did you mean `token`?")]
    {
        let fleet = format!(
            "playbook = \"p.kup\"\nset.{name} = \"{PASSWORD}\"\n[[wave]]\nname = \"a\"\nclusters = [\"c\"]\n\
             [cluster.c]\nsim = \"1+1@v1.33.4\"\n"
        );
        let text =
            "playbook \"p\"\nparam token: secret\nstage a { run command \"cat\" on=local stdin=token }\n";
        let kup = Kup::new().with("p.kup", text).with("fleet.toml", fleet);
        for command in ["fleet plan", "fleet run --yes", "fleet manifests"] {
            without(kup.run(command), PASSWORD).exits(4).says(message);
        }
    }
}

#[test]
fn the_hash_of_a_plan_covers_each_file_that_a_step_reads() {
    let helm = "helm upgrade \"app\" \"./chart\" version=\"1.0.0\" values=[\"./f\"]";
    for (step, file) in [
        ("run script \"./f\" on=local", "f"),
        ("run command \"true\" on=local { undo { run script \"./f\" on=local } }", "f"),
        ("write file \"/etc/a\" from=\"./f\" on=first(workers)", "f"),
        ("apply manifest \"./f\"", "f"),
        (helm, "f"),
        (helm, "chart/templates/a.yaml"),
    ] {
        let text = |value: u8| {
            format!("apiVersion: v1\nkind: ConfigMap\nmetadata: {{ name: a }}\ndata: {{ a: v{value} }}\n")
        };
        let kup = Kup::new().with("p.kup", playbook(step)).with("chart/Chart.yaml", "version: 1.0.0\n");
        let kup = kup.with("f", text(1)).with(file, text(1));
        let reviewed = hash(&kup);
        let kup = kup.with("other", "x");
        assert_eq!(hash(&kup), reviewed, "{step}");
        let kup = kup.with(file, text(2));
        kup.run(&format!("run p.kup {SIM} --yes --plan {reviewed}")).exits(4).says("the plan has changed");
    }
}

/// A run that pauses before its script, until the file `go` exists.
const WAITS: &str = "run command \"test -e go\" on=local\nrun script \"./s.sh\" on=local";

/// Begins a run on a real host, with or without the hash of its plan.
fn begin(kup: &Kup, with_hash: bool) -> Ran {
    let lines = kup.run(&format!("plan p.kup {OPTIONS} --json")).json();
    let hash = lines.iter().find_map(|line| line["hash"].as_str()).filter(|_| with_hash);
    kup.run(&format!(
        "run p.kup {OPTIONS} --yes {}",
        hash.map_or(String::new(), |hash| format!("--plan {hash}"))
    ))
}

#[test]
fn a_run_with_a_plan_hash_does_not_resume_with_another_script() {
    for with_hash in [true, false] {
        let kup = Kup::new().with("p.kup", playbook(WAITS)).with("s.sh", "touch reviewed");
        let Some(_hosts) = Hosts::start(&kup, &["w1"]) else { return };
        begin(&kup, with_hash).exits(3);
        let kup = kup.with("go", "").with("s.sh", "touch other");
        if with_hash {
            kup.run("resume --yes").exits(4).says("the plan has changed").says("`./s.sh` has been modified");
            assert!(!kup.path("other").exists());
            let kup = kup.with("s.sh", "touch reviewed");
            kup.run("resume --yes").exits(0);
            assert!(kup.path("reviewed").exists());
        } else {
            kup.run("resume --yes").exits(0).says("note: `./s.sh` has changed since this run started");
            assert!(kup.path("other").exists());
        }
    }
}

#[test]
fn a_run_with_a_plan_hash_pauses_if_a_script_changes_and_a_person_can_continue_it() {
    let steps = WAITS.replace("test -e go", "echo touch other > s.sh");
    let kup = Kup::new().with("p.kup", playbook(&steps)).with("s.sh", "touch reviewed");
    let Some(_hosts) = Hosts::start(&kup, &["w1"]) else { return };
    begin(&kup, true).exits(3).prints("`./s.sh` has changed since the plan was made");
    assert!(!kup.path("other").exists());
    kup.run("resume --yes").exits(0).says("note: `./s.sh` has changed");
    assert!(kup.path("other").exists());
}

#[test]
fn a_local_script_runs_in_the_same_way_however_it_was_saved() {
    let script = "set -e\ntest -e \"$(dirname \"$0\")/p.kup\"\ntouch begun\nfalse\ntouch continued\n";
    for saved in [format!("\u{feff}{script}").into(), utf_16(script), script.replace('\n', "\r").into()] {
        let kup = Kup::new().with("p.kup", playbook("run script \"./s.sh\" on=local")).with("s.sh", saved);
        let Some(_hosts) = Hosts::start(&kup, &["w1"]) else { return };
        begin(&kup, false).exits(3).prints("exit code 1");
        assert!(kup.path("begun").exists() && !kup.path("continued").exists());
        assert!(!shell(&kup, "ls -A").stdout.contains(".script"), "the copy is removed");
    }
}

#[test]
fn output_that_cannot_be_written_is_an_error() {
    let kup = Kup::new().with("p.kup", playbook("run command \"true\" on=local"));
    let lost = "error: the output is incomplete: cannot write to stdout: no space left on device";
    // The exit code of a run says what has happened to the cluster.
    shell(&kup, &format!("kup run p.kup {SIM} --yes > /dev/full")).exits(0).says(lost);
    for command in
        ["capture --sim 1+1@v1.33.4", "runs", "status --json", "report", "completion bash", "--help"]
    {
        shell(&kup, &format!("kup {command} > /dev/full")).exits(8).says(lost);
    }
    assert_eq!(shell(&kup, "{ kup doc language --quiet; echo $? >&2; } | true").stderr, "0\n");
}

#[test]
fn a_damaged_key_keeps_its_run() {
    let kup = Kup::new().with("p.kup", playbook("run command \"true\" on=local"));
    let run = format!("run p.kup {SIM} --yes --key dev-1");
    kup.run(&run).exits(0);
    let id = run_id(&kup);
    let file = kup.state().join("keys/dev-1");
    for content in [&b""[..], b"{\"run\":\"2026", &[0; 40]] {
        fs::write(&file, content).unwrap();
        kup.run("status dev-1").exits(0).prints(&id);
        kup.run(&run).exits(0).says(&format!("run {id} has already finished"));
    }
    kup.run(&run.replace("dev-1", "dev-2")).exits(0).says("done");
    assert_eq!(kup.run("runs").stdout.lines().count(), 2);
}

#[test]
fn a_proposed_command_has_the_same_value_with_its_line_breaks() {
    let text = "playbook \"p\"\nparam note: string\nstage a { run command \"true\" on=local }\n";
    let kup = Kup::new().with("p.kup", text);
    let ran =
        kup.run_args(&["plan", "p.kup", "--sim", "hosts:a", "--set", "note=line one\nline two"]).exits(0);
    let next = ran.stderr.lines().find_map(|line| line.strip_prefix("next: ")).unwrap();
    // The command has the hash of the plan, so it fails with another value.
    assert!(next.contains(" --plan "), "{next}");
    shell(&kup, &format!("{next} --yes")).exits(0);
}

#[test]
fn a_commit_that_looks_like_a_huge_number_is_a_text() {
    let manifest =
        "apiVersion: v1\nkind: ConfigMap\nmetadata:\n  name: 12e4567\n  labels:\n    commit: 12e4567\n";
    let kup = Kup::new().with("p.kup", playbook("apply manifest \"./m.yaml\"")).with("m.yaml", manifest);
    kup.run(&format!("run p.kup {SIM} --yes")).exits(0).prints("ConfigMap default/12e4567");
}

#[test]
fn a_shape_that_is_too_large_is_refused_at_once() {
    let names: Vec<String> = (0..100_000).map(|i| format!("h{i}")).collect();
    let cluster = |more: &str| format!("version = \"v1.33.4\"\ncontrol_plane = {more}\n");
    let object = |kind: &str, spec: &str| {
        format!(
            "objects = '{{ apiVersion: apps/v1, kind: {kind}, metadata: {{ name: a }}, spec: {{ {spec} }} }}'"
        )
    };
    for (shape, message) in [
        (cluster("9223372036854775807\nunlabelled = [\"cp2\"]"), "nodes (9223372036854775807)"),
        (
            cluster("1\netcd = { hosts = 9223372036854775807 }\n[[leave]]\nnode = \"e2\"\nafter = \"1s\""),
            "nodes (9223372036854775808)",
        ),
        (cluster("1\netcd = { hosts = 4000 }"), "etcd hosts (4000)"),
        (cluster("4000"), "control plane nodes (4000)"),
        (cluster("1\n[[workload]]\nname = \"a\"\nreplicas = 100000"), "pods (100000)"),
        (cluster(&format!("1\n{}", object("Deployment", "replicas: 5000000"))), "pods (5000000)"),
        (
            cluster(&format!("1\n{}\n[[workload]]\nname = 'a'", object("Deployment", "replicas: 9000"))),
            "pods (9000)",
        ),
        (cluster(&format!("1\n{}", object("StatefulSet", "replicas: 9000"))), "pods (9000)"),
        (format!("hosts = {names:?}"), "nodes (100000)"),
    ] {
        let kup = Kup::new().with("s.toml", shape);
        kup.run("plan std/preflight --sim s.toml").exits(2).says(&format!("too many {message}"));
    }
}

#[test]
fn a_file_without_an_end_is_refused() {
    let kup = Kup::new();
    kup.run("runs unpack /dev/zero").exits(2).says("this is not a packed run");
    kup.run("capture --kubeconfig /dev/zero").exits(8).says("it is larger than 16 MiB");
    shell(&kup, "kup check - < /dev/zero").exits(2).says("it is larger than 16 MiB");
}

#[test]
fn after_a_full_disk_the_same_command_works() {
    let kup = Kup::new().with("p.kup", playbook("run command \"true\" on=local"));
    // With this limit, no file can grow.
    let full = |line: &str| shell(&kup, &format!("trap '' XFSZ; ulimit -f 0; kup {line}"));
    let run = format!("run p.kup {SIM} --yes");
    without(full(&run), "kup resume").exits(8);
    without(kup.run(&format!("{run} --state-dir p.kup")), "kup resume").exits(8).says("nothing has started");
    let ran = kup.run(&format!("{run} --key k")).exits(0);
    assert!(!ran.stderr.contains("damaged"), "{ran:?}");
    for line in ["runs pack k run.packed", "new n.kup --host db1"] {
        full(line).says("cannot write");
        kup.run(line).exits(0);
    }
}

#[test]
fn status_names_a_run_with_an_empty_journal() {
    let kup = Kup::new().with("p.kup", playbook("run command \"true\" on=local"));
    kup.run(&format!("run p.kup {SIM} --yes")).exits(0);
    let id = run_id(&kup);
    let folder = run_dir(&kup);
    let newer = folder.with_file_name("22000101-000000-aaaa");
    fs::create_dir(&newer).unwrap();
    fs::write(newer.join("journal.jsonl"), "").unwrap();
    kup.run("status")
        .exits(0)
        .prints(&id)
        .says("the newer run 22000101-000000-aaaa has an empty or damaged journal");
    fs::remove_dir_all(newer).unwrap();
    fs::write(folder.join("journal.jsonl"), "").unwrap();
    kup.run("status")
        .exits(8)
        .says(&format!("run {id}: the journal is corrupt at byte 0: the file is empty"));
}

#[test]
fn a_number_in_the_place_of_a_text_of_a_kubeconfig_is_named() {
    let config = "current-context: lab\nclusters: [{name: c, cluster: {server: \"https://127.0.0.1:1\"}}]\n\
                  users: [{name: ann, user: {username: ann, password: pw}}, {name: unused, user: {token: 1}}]\n\
                  contexts: [{name: lab, context: {cluster: c, user: ann}}]\n";
    for (old, new, field) in [
        ("name: lab", "name: 2024", "`contexts[0].name` in `kc`"),
        ("context: lab", "context: 2024", "`current-context` in `kc`"),
        ("user: ann", "user: 7", "`user` in context `lab`"),
        ("password: pw", "password: 123456", "`password` in the user for context `lab`"),
        (
            "password: pw",
            "exec: {command: login, args: [--account, 123456]}",
            "`args` in the user for context `lab`",
        ),
    ] {
        let kup = Kup::new().with("kc", config.replace(old, new));
        without(kup.run("capture --kubeconfig kc"), "123456").exits(8).says(&format!("{field} is a number"));
    }
}

#[test]
fn a_long_text_is_shown_by_its_beginning_and_its_size() {
    let step = "write file \"/etc/ca.crt\" text=bundle on=first(workers)";
    let text = format!("playbook \"p\"\nparam bundle: string\nstage a {{ {step} }}\n");
    let kup = Kup::new().with("p.kup", text).with("ca.crt", "-----BEGIN\n".repeat(20_000));
    let options = format!("p.kup {SIM} --set-file bundle=ca.crt");
    kup.run(&format!("plan --steps {options}")).prints("text=\"-----BEGIN\\n").prints("… (219 kB)");
    let commands =
        [format!("plan {options}"), format!("plan {options} --markdown"), format!("run {options} --yes")];
    for command in commands.iter().map(String::as_str).chain(["status", "report"]) {
        let ran = kup.run(command).exits(0);
        assert!(ran.stdout.len() + ran.stderr.len() < 50_000, "{command}");
    }
}

#[test]
fn an_updated_test_keeps_the_line_ends_of_windows() {
    let test = "test \"t\" {\n  on sim(1+1@v1.33.4)\n  expect plan \"\"\"\"\"\"\n}\n";
    let text = playbook("run command \"true\" on=local") + test;
    let kup = Kup::new().with("p.kup", text.replace('\n', "\r\n"));
    kup.run("test p.kup --update").exits(0).says("1 plan updated");
    let written = fs::read_to_string(kup.path("p.kup")).unwrap();
    assert_eq!(written.matches('\n').count(), written.matches("\r\n").count(), "{written:?}");
    kup.run("test p.kup").exits(0);
}

#[test]
fn the_hidden_files_of_macos_are_skipped_in_folders() {
    let hidden = "\0\u{5}\u{16}\u{7}\0\u{2}\0\0Mac OS X";
    let kup = Kup::new()
        .with(
            "books/p.kup",
            "playbook \"p\"\nstage a { run command \"true\" on=local }\ntest \"t\" { expect done }\n",
        )
        .with("books/a.yaml", "apiVersion: v1\nkind: Pod\n")
        .with("books/._p.kup", hidden)
        .with("books/._a.yaml", hidden);
    for command in ["test", "fmt", "check-apis"] {
        without(kup.run(&format!("{command} books")), "._").exits(0);
    }
}

#[test]
fn a_value_of_several_lines_has_no_line_ends_of_windows() {
    let playbook =
        "playbook \"p\"\nparam text: string\nstage s { write file \"/tmp/x\" text=text on=first(nodes) }\n";
    let kup = Kup::new().with("p.kup", playbook).with("v.toml", "text = \"\"\"a\r\nb\"\"\"\r\n");
    let plan = kup.run("plan p.kup --values v.toml --sim 1+0@v1.36.8 --json").exits(0).json().remove(0);
    assert_eq!(plan["params"]["text"], "a\nb");
}
