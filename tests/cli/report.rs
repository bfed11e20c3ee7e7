//! `kup report`: a run as one self-contained HTML page.

use std::fs;
use std::time::{Duration, SystemTime};

use super::run_dir;
use crate::support::{Kup, repository};

fn page(kup: &Kup) -> String {
    let ran = kup.run("report").exits(0);
    assert_eq!(ran.stderr, "");
    ran.stdout
}

/// Checks that the page loads and runs nothing: it has no scripts, links, images or external styles.
#[track_caller]
fn is_self_contained(page: &str) {
    assert!(page.starts_with("<!doctype html>\n") && page.ends_with("</html>\n"));
    assert!(page.contains("content=\"default-src 'none'; style-src 'unsafe-inline'\""));
    let mut tags = Vec::new();
    for piece in page.split('<').skip(1) {
        let tag = piece.split(|c: char| !c.is_ascii_alphanumeric() && c != '/' && c != '!').next().unwrap();
        tags.push(tag.trim_start_matches('/').to_string());
        let attributes = piece.split('>').next().unwrap();
        for name in ["src=", "href=", "url(", "@import", "srcset=", "action=", "on"] {
            let is = |word: &str| {
                if name == "on" { word.starts_with("on") && word.contains('=') } else { word.contains(name) }
            };
            // Text in quotes is the value of an attribute.
            let outside = attributes.split('"').step_by(2).collect::<Vec<_>>().join(" ");
            assert!(!outside.split_whitespace().any(is), "<{attributes}>");
        }
    }
    tags.sort();
    tags.dedup();
    let known = [
        "!doctype", "b", "body", "code", "dd", "details", "div", "dl", "dt", "h1", "h2", "head", "header",
        "html", "i", "li", "main", "meta", "p", "pre", "section", "span", "style", "summary", "table",
        "tbody", "td", "th", "thead", "title", "tr", "ul",
    ];
    assert!(tags.iter().all(|tag| known.contains(&tag.as_str())), "{tags:?}");
    let style = page.split("<style>").nth(1).unwrap().split("</style>").next().unwrap();
    assert!(!style.contains("url(") && !style.contains("@import"));
}

/// Checks that every opened element is closed in the correct order.
#[track_caller]
fn is_well_formed(page: &str) {
    let mut open: Vec<&str> = Vec::new();
    for piece in page.split('<').skip(1) {
        let tag = piece.split('>').next().unwrap();
        let name = tag.trim_start_matches('/').split_whitespace().next().unwrap();
        if tag.starts_with('!') || name == "meta" {
            continue;
        }
        if tag.starts_with('/') {
            assert_eq!(open.pop(), Some(name), "before: {open:?}");
        } else {
            open.push(name);
        }
    }
    assert!(open.is_empty(), "{open:?}");
}

#[test]
fn the_report_of_a_finished_run_has_its_times_changes_and_hashes() {
    let kup = Kup::new().with_main_job();
    kup.run("run up.kup --yes --sim --set target=v1.34.2 --fault F40@w1").exits(0);
    let page = page(&kup);
    is_self_contained(&page);
    is_well_formed(&page);
    let plan =
        kup.run("plan up.kup --sim --set target=v1.34.2 --fault F40@w1 --json").json()[0]["hash"].to_string();
    let last = {
        let journal = fs::read_to_string(run_dir(&kup).join("journal.jsonl")).unwrap();
        journal
            .lines()
            .last()
            .unwrap()
            .rsplit("\"chain\":\"")
            .next()
            .unwrap()
            .trim_end_matches("\"}")
            .to_string()
    };
    for piece in [
        "<p class=\"state s-done\">done</p>",
        "<dt>parameters</dt><dd>target = v1.34.2 (--set)</dd>",
        "@media print",
        "<h2>Timeline</h2>",
        "<b>cp1</b>",
        "<td>w1</td><td>install kubelet, kubectl version=v1.34.2</td><td><span class=\"how h-changed\">done</span></td><td>v1.33.13 -&gt; v1.34.2</td>",
        "<h2>Failures</h2>",
        "<td>w1</td><td>download packages version=v1.34.2</td><td>attempt 1</td><td>lost the connection to w1",
        "<h2>Log</h2>",
        " - started Upgrade a kubeadm cluster",
        &last,
        plan.trim_matches('"'),
    ] {
        assert!(page.contains(piece), "`{piece}` is not in the page");
    }
    assert!(!page.contains("<h2>State</h2>"), "a finished run has no next command");
}

#[test]
fn the_next_commands_are_labelled_as_alternatives() {
    let playbook = "playbook \"Reboot\"\n\nstage reboot {\n  each node in workers {\n    \
                    drain\n    reboot always=true\n    wait healthy\n    uncordon\n  }\n}\n";
    let kup = Kup::new().with("book.kup", playbook);
    kup.run("run book.kup --yes --sim 1+2@v1.36.8 --fault F26@w1 --accept disruption-budget@default/stubborn-w1 --why test").exits(3);
    let run = super::run_id(&kup);
    let page = page(&kup);
    for option in [
        format!("<dt>continue without w1</dt><dd><code>kup resume {run} --without w1</code></dd>"),
        format!("<dt>roll back the whole run</dt><dd><code>kup rollback {run}</code></dd>"),
    ] {
        assert!(page.contains(&option), "`{option}` is not in the page");
    }
    assert!(page.contains("Your options:") && !page.contains("next: "));
}

#[test]
fn the_report_of_a_paused_run_has_the_cause_the_next_command_and_all_decisions() {
    let text = fs::read_to_string(repository().join("playbooks/kubeadm-minor.kup")).unwrap();
    let kup =
        Kup::new().with("up.kup", text.replace("check before upgrade to=target", "check listed addons"));
    kup.run("run up.kup --yes --sim --set target=v1.34.2 --fault F26@w1 --accept disruption-budget@default/stubborn-w1 --why test").exits(3);
    kup.run_args(&["skip", "w1/drain", "--why", "it's <b>stuck</b>"]).exits(0);
    let page = page(&kup);
    is_self_contained(&page);
    is_well_formed(&page);
    for piece in [
        "<p class=\"state s-paused\">paused</p>",
        "<li>w1 failed, and was undone<ul>\n<li>drain<ul>\n<li>timed out after 15m<ul>\n<li>pod default/stubborn-w1-0<ul>\n<li>PDB",
        "</dt><dd><code>kup resume 2",
        "<td>14m5",
        "s</td><td>w1</td><td>drain</td><td>pod default/stubborn-w1-0 &lt;- PDB default/stubborn-w1 allows no disruptions",
        "<i class=\"takes-back\"",
        "<td>skip requested</td><td>workers/w1/drain</td><td>tester@",
        "<td>it's &lt;b&gt;stuck&lt;/b&gt;</td>",
    ] {
        assert!(page.contains(piece), "`{piece}` is not in the page");
    }
    kup.run("report --json").exits(2).says("kup show RUN --json");
    Kup::new().run("report").exits(2);
}

const FAILS: &str = r#"use std/validate
playbook "Fail"
stage one { each node in workers { cordon } }
stage two { check versions are=v1.99.0 }
"#;

#[test]
fn every_page_about_a_paused_run_has_its_cordoned_nodes() {
    let kup = Kup::new();
    let line = "cordoned by this run: w1";
    let run = "run std/kubeadm-minor --yes --sim 1+2@v1.33.4 --set target=v1.34.2 --fault F23@w1";
    kup.run(run).exits(3).says(line);
    for command in ["report", "status", "why"] {
        kup.run(command).exits(0).prints(line);
    }
    for command in ["show", "watch"] {
        kup.run(command).exits(0).says(line);
    }
    assert_eq!(kup.run("status --json").json()[0]["cordoned"], serde_json::json!(["w1"]));
}

#[test]
fn events_and_the_report_have_clock_times_that_include_pauses() {
    let kup = Kup::new().with("p.kup", FAILS).env("TZ", "JST-9");
    kup.run("run p.kup --yes --sim 1+2@v1.33.4 --accept rehearsal-failure@check-versions --why test")
        .exits(3)
        .prints("2026-01-01T00:00:0");
    assert!(page(&kup).contains("<td>ongoing</td>"));
    // The pause of a simulated run begins with the last write to its journal.
    let journal = fs::File::open(run_dir(&kup).join("journal.jsonl")).unwrap();
    journal.set_modified(SystemTime::now() - Duration::from_secs(2 * 3600 + 600)).unwrap();
    kup.run_args(&["skip", "check-versions", "--why", "seen"]).exits(0);
    let resumed = kup.run("resume --yes").exits(0).prints("2026-01-01T02:1");
    assert!(kup.run("show").stdout.ends_with(&resumed.stdout));
    let last = kup.run("show --json").json().pop().unwrap();
    assert!(last["time"].as_str().unwrap().starts_with("2026-01-01T02:1"), "{last}");
    assert!(last["at"].as_u64().unwrap() < 600_000, "{last}");
    let page = page(&kup);
    is_well_formed(&page);
    let pauses = page.split("<h2>Pauses</h2>").nth(1).unwrap().split("</section>").next().unwrap();
    for piece in ["<tr><td>09:0", "</td><td>11:1", "</td><td>2h1", "two/check-versions"] {
        assert!(pauses.contains(piece), "`{piece}` is not in {pauses}");
    }
    assert_eq!(pauses.matches("<tr><td>").count(), 1, "{pauses}");
    for piece in ["<dt>times</dt><dd>Thu 2026-01-01 09:00:0", " JST, in simulated time", "m paused</dd>"] {
        assert!(page.contains(piece), "`{piece}` is not in the page");
    }
}

#[test]
fn the_time_after_a_crash_is_no_part_of_a_step() {
    let kup = Kup::new();
    kup.run("run std/node-reboot --set always=true --set which=w1 --yes --sim 1+2@v1.33.4").exits(0);
    let path = run_dir(&kup).join("journal.jsonl");
    let whole = fs::read_to_string(&path).unwrap();
    let wait = whole.find("step_waiting").unwrap();
    fs::write(&path, &whole[..=wait + whole[wait..].find('\n').unwrap()]).unwrap();
    fs::File::open(path).unwrap().set_modified(SystemTime::now() - Duration::from_secs(7500)).unwrap();
    kup.run("resume --yes").exits(0);
    let page = page(&kup);
    assert!(page.contains("m paused</dd>"), "{page}");
    assert!(
        !page.split_once("<h2>Steps</h2>").unwrap().1.split("</section>").next().unwrap().contains("<td>2h"),
        "{page}"
    );
}

#[test]
fn a_run_of_an_older_version_has_no_name_and_no_clock_times() {
    let packed = fs::read(repository().join("tests/released/0.2.0/runs/lost-worker.kuprun")).unwrap();
    let kup = Kup::new().with("old", packed);
    kup.run("runs unpack old").exits(0);
    kup.run("status").exits(0).prints("cluster: an unnamed cluster (simulated), ");
    kup.run("resume --yes").exits(3).prints("00:00:12 - resumed by ");
    assert!(!kup.run("show --json").stdout.contains("\"time\""));
    assert!(page(&kup).contains("<dt>times</dt><dd>relative to the start and excluding pauses"));
}

#[test]
fn the_end_of_a_run_says_what_a_node_that_was_excluded_holds_up() {
    let kup = Kup::new().with("c.toml", crate::support::stateless(1, 4));
    kup.run("run std/kubeadm-minor --yes --sim c.toml --set target=v1.34.2 --fault F56@w2").exits(3);
    let warning = "warning: wait healthy cluster: DaemonSet kube-system/kube-proxy";
    kup.run("resume --yes --without w2").exits(0).says(warning);
    kup.run("report").prints(warning);
}

#[test]
fn a_failed_attempt_stays_red_after_the_repair() {
    let kup = Kup::new();
    kup.run("upgrade v1.34.2 --sim 1+2@v1.33.4 --fault F71@w1 --yes").exits(3);
    kup.run("runs repair w1").exits(0);
    kup.run("resume --yes").exits(0);

    let page = page(&kup);
    let colors = |node: &str| {
        let row = page.lines().find(|line| line.contains(&format!("\"row\"><b>{node}</b>"))).unwrap();
        let tests = row.split("<i class=\"").filter(|bar| bar.contains("title=\"try node ("));
        Vec::from_iter(tests.map(|bar| bar.split('"').next().unwrap()))
    };
    assert_eq!(colors("w1"), ["failed", "looked"]);
    assert_eq!(colors("w2"), ["looked"]);
}
