//! Secrets: commands receive them on simulated and on real nodes, but they must not appear anywhere else. The
//! tests search for a canary in all output and files of a run.

use std::fs;
use std::path::Path;
use std::process::Command;

use crate::cli::{run_id, with_playbook};
use crate::support::sshd::{Hosts, OPTIONS};
use crate::support::tool;
use crate::support::web::Web;
use crate::support::{Kup, Ran, binary};

const CANARY: &str = "canary-Xq7 \"9$'";

/// A playbook that prints the secret in every way that commands can: on stdout, on stderr and in an error.
const BOOK: &str = r#"playbook "Secrets"
param token: secret = env("TOKEN")
param other: secret = file("./other.txt")
param third: secret = command("cat other.txt")
task hand over (what: secret; on: node) { run command "cat" on=on stdin=what { allow undo-or-say-so "it looks" } }
stage one {
  run command "cat" on=local stdin=token
  each node in nodes {
    hand over other on=node
    run command "cat >&2; exit 3" stdin=third unless="test -e HERE/none" { retry 1 backoff 1s..1s }
  }
}
on failure { pause "look" }
"#;

fn book() -> Kup {
    let kup =
        Kup::new().env("TOKEN", CANARY).env("KUP_LOG", "trace").with("other.txt", format!("{CANARY}\n"));
    with_playbook(kup, "book.kup", BOOK)
}

/// Searches for the canary in the output of kup and in all files of the runs.
fn seen(kup: &Kup, ran: &[&Ran]) {
    let piece = "canary-Xq7";
    for ran in ran {
        assert!(!ran.stdout.contains(piece), "on stdout:\n{}", ran.stdout);
        assert!(!ran.stderr.contains(piece), "on stderr:\n{}", ran.stderr);
    }
    let mut folders = vec![kup.state()];
    let mut files = 0;
    while let Some(folder) = folders.pop() {
        for entry in fs::read_dir(&folder).unwrap().map(|entry| entry.unwrap().path()) {
            if entry.is_dir() {
                folders.push(entry);
            } else if entry.is_file() {
                files += 1;
                let text = String::from_utf8_lossy(&fs::read(&entry).unwrap()).into_owned();
                assert!(!text.contains(piece), "in {}:\n{text}", entry.display());
            }
        }
    }
    assert!(files > 1, "the plan and the journal must exist");
}

#[test]
fn a_simulated_run_neither_prints_nor_stores_a_secret() {
    let kup = book();
    let plan = kup.run("plan book.kup --sim 1+1@v1.33.4").exits(0);
    let json = kup.run("plan book.kup --sim 1+1@v1.33.4 --json").exits(0).prints("\"token\":\"***\"");
    let ran = kup.run("run book.kup --yes --json --sim 1+1@v1.33.4").exits(3);
    let done = ran.json();
    let said: Vec<&str> = done.iter().filter_map(|e| e["value"].as_str()).filter(|v| !v.is_empty()).collect();
    assert_eq!(said, ["***", "***"], "the output must be masked");
    let shown: Vec<Ran> =
        ["status", "show RUN", "show RUN --json", "report RUN", "why", "why w1", "logs", "runs"]
            .map(|line| kup.run(&line.replace("RUN", &run_id(&kup))).exits(0))
            .into();
    seen(&kup, &[&plan, &json, &ran]);
    seen(&kup, &shown.iter().collect::<Vec<_>>());
}

#[test]
fn the_live_view_does_not_show_a_secret() {
    if !tool::has(&["script"]) {
        return;
    }
    let kup = book().env("TERM", "xterm-256color");
    // This is everything that was written to the terminal, including text that was overwritten later.
    let line = format!("{} run book.kup --yes --sim 1+1@v1.33.4", binary());
    let script = format!("stty cols 100 rows 40; {line}");
    let ran = kup.output(Command::new("script").args(["-qefc", &script, "/dev/null"])).exits(3);
    let ran = ran.prints("***").prints("\u{1b}[");
    seen(&kup, &[&ran]);
}

#[test]
fn a_run_over_ssh_neither_prints_nor_stores_a_secret() {
    let kup = book();
    let Some(_hosts) = Hosts::start(&kup, &["a"]) else { return };
    let ran = kup.run(&format!("run book.kup --yes --json {OPTIONS}")).exits(3);
    let failed = ran.json().into_iter().find(|e| e["type"] == "step_failed").unwrap();
    assert_eq!(failed["failure"]["output"], "***", "{failed}");
    assert_eq!(ran.json().iter().filter(|e| e["value"] == "***").count(), 2);
    let stuck = ["status", "report", "why", "why a"].map(|line| kup.run(line).exits(0));
    seen(&kup, &stuck.iter().collect::<Vec<_>>());
    // `resume` reads the secrets again.
    let mended = kup.with("none", "");
    let again = mended.run(&format!("resume --yes --plain {}", "--ssh-config ssh/config")).exits(0);
    let shown = ["status", "report", "why", "why a"].map(|line| mended.run(line).exits(0));
    seen(&mended, &[&ran, &again]);
    seen(&mended, &shown.iter().collect::<Vec<_>>());
}

#[test]
fn the_secret_of_a_hook_is_masked_before_the_hook_runs() {
    let text = r#"playbook "Hook"
param token: secret = env("TOKEN")
stage one { run command "printenv TOKEN" on=local { allow undo-or-say-so "it only prints" } }
task hear (token: secret) script """ "heard" """
on run done { hear token }
"#;
    let kup = Kup::new().env("TOKEN", CANARY).with("hook.kup", text);
    let Some(_hosts) = Hosts::start(&kup, &["a"]) else { return };
    let ran = kup.run(&format!("run hook.kup --yes --json {OPTIONS}")).exits(0);
    assert!(ran.json().iter().any(|e| e["type"] == "step_done" && e["value"] == "***"), "{ran:?}");
    seen(&kup, &[&ran]);
}

#[test]
fn a_missing_secret_is_reported_before_any_change() {
    let kup = book();
    fs::remove_file(kup.path("other.txt")).unwrap();
    let ran = kup.run("run book.kup --yes --sim 1+1@v1.33.4").exits(8);
    ran.says("cannot read a secret: `").says("nothing was changed");
    assert!(!Path::new(&kup.state()).join("runs").exists());
}

const BACKUP: &str = r#"use std/etcd
playbook "Backup"
param token: secret = env("TOKEN")
stage one {
  run command "cat" on=local stdin=token { allow undo-or-say-so "it changes nothing" }
  etcd backup into="./copies"
}
"#;

#[test]
fn verbs_read_the_real_output_of_tools_even_if_a_secret_occurs_in_it() {
    // The first text is in the output of `etcdctl`, and the second one is in the name of the node.
    for secret in ["member", "1"] {
        let kup = Kup::new().env("TOKEN", secret).with("backup.kup", BACKUP);
        let ran = kup.run("run backup.kup --yes --json --sim 1+1@v1.33.4").exits(0);
        let done = ran.json().into_iter().filter(|e| e["type"] == "step_done");
        let values: Vec<serde_json::Value> = done.map(|e| e["value"].clone()).collect();
        assert_eq!((values.len(), &values[0]), (2, &serde_json::json!("***")), "{secret}");
        assert_eq!(values[1]["tested"], true, "{secret}");
    }
}

#[test]
fn a_real_run_refuses_a_secret_that_is_too_short_to_hide() {
    let kup = Kup::new().env("TOKEN", "abc");
    let text = "param token: secret = env(\"TOKEN\")\nstage s { run command \"cat\" on=local stdin=token }\n";
    let kup = kup.with("book.kup", format!("playbook \"Login\"\n{text}"));
    let Some(_hosts) = Hosts::start(&kup, &["a"]) else { return };
    let ran = kup.run(&format!("run book.kup --yes {OPTIONS}")).exits(8);
    ran.says("the secret in $TOKEN has fewer than 4 characters").says("nothing was changed");
    assert!(!kup.state().join("runs").exists());
}

#[test]
fn a_secret_is_given_by_its_source_and_never_as_a_value() {
    let kup = book();
    let plan = |options: &str| {
        kup.run_args(
            &[
                &["plan", "book.kup", "--sim", "1+1@v1.33.4"],
                options.split(' ').collect::<Vec<_>>().as_slice(),
            ]
            .concat(),
        )
    };
    let ran = plan("--set token=canary-Xq7").exits(2).says("cannot be passed as a literal");
    seen_not(&ran);
    plan("--set token=env(OTHER)").exits(0).prints("token=*** (--set)");
    plan("--set-file token=other.txt").exits(0).prints("token=*** (--set-file other.txt)");
    let kup = kup.env("KUP_PARAM_token", CANARY);
    let ran = kup.run("run book.kup --yes --sim 1+1@v1.33.4").exits(3).says("token=*** ($KUP_PARAM_token)");
    seen(&kup, &[&ran]);
}

/// A playbook that passes the secret to scripts, in a step and in a hook. They try to print it in every
/// possible way.
const TELL: &str = r#"playbook "Tell" { hosts "HOST" }
param token: secret = env("TOKEN")
stage one {
  let answer = tell token url="http://HOST/a"
  require (answer != "") "got ${answer}"
  wrong address token port="9" { retry 1 backoff 1s..1s }
}
task tell (token: secret; url: string) script """
  let answer = http_post(url, #{ token: token, list: [token] }, #{ authorization: "Bearer " + token });
  say("sent " + token);
  let again = http_get(`${url}?of=${url_encode(token)}`);
  `${answer.status} ${answer.body} ${token} ${params.token} ${again.body}`
"""
## The plan would refuse a literal address.
task wrong address (token: secret; port: string) script """ http_get("http://127.0.0.9:" + port + "/" + token).body """
on step done { tell token url="http://HOST/hook" }
on failure { pause "look" }
"#;

fn tell(kup: Kup, host: &str) -> Kup {
    kup.with("tell.kup", TELL.replace("HOST", host))
}

#[test]
fn a_script_can_send_a_secret_only_to_listed_hosts() {
    let kup = Kup::new().env("TOKEN", CANARY).env("KUP_LOG", "trace");
    // The server returns the secret in its response.
    let web = Web::start(|_| (200, CANARY));
    let kup = tell(kup, &web.host());
    let Some(_hosts) = Hosts::start(&kup, &["a"]) else { return };
    let ran = kup.run(&format!("run tell.kup --yes --json {OPTIONS}")).exits(3);
    let of = |kind: &str| ran.json().into_iter().filter(|e| e["type"] == kind).collect::<Vec<_>>();
    assert_eq!(of("step_done")[0]["value"], "sent ***; 200 *** *** *** ***");
    assert!(
        of("hook_ended").iter().any(|e| e["text"] == "sent ***; 200 *** *** *** ***"),
        "{:?}",
        of("hook_ended")
    );
    let why = of("step_failed")[0]["failure"]["message"].as_str().unwrap().to_string();
    assert!(
        why.ends_with(
            "the playbook does not list this URL's host; add it to `hosts` in the `playbook` block"
        ),
        "{why}"
    );
    let shown = ["status", "report", "why"].map(|line| kup.run(line).exits(0));
    seen(&kup, &[&ran]);
    seen(&kup, &shown.iter().collect::<Vec<_>>());
    // The server received the real secret, encoded correctly for JSON and for URLs.
    let came = web.came();
    let body: serde_json::Value = serde_json::from_str(&came[0].body).unwrap();
    assert_eq!(body, serde_json::json!({ "token": CANARY, "list": [CANARY] }));
    let header = |name: &str| came[0].headers.iter().find(|(n, _)| n == name).map(|(_, v)| v.clone());
    assert_eq!(header("authorization"), Some(format!("Bearer {CANARY}")));
    assert_eq!(came[1].what, "GET /a?of=canary-Xq7%20%229%24%27");
}

#[test]
fn a_simulated_script_does_not_show_a_secret() {
    let kup = tell(Kup::new().env("TOKEN", CANARY), "metrics.example");
    let ran = kup.run("run tell.kup --yes --plain --sim 1+1@v1.33.4").exits(3);
    let sent =
        "simulated, so not sent: POST http://metrics.example/a: {\"list\":[\"***\"],\"token\":\"***\"}";
    let ran = ran.prints(sent);
    seen(&kup, &[&ran]);
}

fn seen_not(ran: &Ran) {
    assert!(!ran.stdout.contains("canary") && !ran.stderr.contains("canary"), "{ran:?}");
}
