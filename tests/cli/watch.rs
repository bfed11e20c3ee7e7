//! `kup watch`: follows a run in the terminal and as a web page. The test writes the journal as another kup would do it,
//! and holds its lock.

use std::fs::{self, File};
use std::io::{BufRead, BufReader, Read, Write};
use std::net::TcpStream;
use std::process::Child;

use super::{run_dir, run_id};
use crate::support::Kup;

const PLAYBOOK: &str = r#"
playbook "Restart the app"

stage restart {
  each node in workers canary=1 soak=5m {
    approve "has <the canary> been well?"
    run command "systemctl restart app" { allow undo-or-say-so "it is over when it is done" }
  }
}
"#;

/// A paused run, whose journal the test cuts off at its first step.
struct Run {
    kup: Kup,
    /// The journal, with the lock of the kup that executes the run.
    journal: File,
    rest: String,
}

impl Run {
    fn started() -> Run {
        let kup = Kup::new().with("app.kup", PLAYBOOK);
        kup.run("run app.kup --sim 1+2@v1.33.4 --yes").exits(3);
        let journal = run_dir(&kup).join("journal.jsonl");
        let whole = fs::read_to_string(&journal).unwrap();
        let step = whole.find("attempt_started").unwrap();
        let end = step + whole[step..].find('\n').unwrap() + 1;
        fs::write(&journal, &whole[..end]).unwrap();
        let journal = File::options().append(true).open(&journal).unwrap();
        journal.lock().unwrap();
        Run { kup, journal, rest: whole[end..].to_string() }
    }

    /// Writes the rest of the journal, and ends the process that executes the run.
    fn pause(mut self) -> Kup {
        self.journal.write_all(self.rest.as_bytes()).unwrap();
        self.journal.unlock().unwrap();
        self.kup
    }
}

/// A running `kup watch --web`.
struct Page {
    kup: Child,
    address: String,
    path: String,
}

impl Page {
    fn serve(kup: &Kup) -> Page {
        let mut child = kup.begin("watch --web");
        let mut line = String::new();
        BufReader::new(child.stdout.as_mut().unwrap()).read_line(&mut line).unwrap();
        let (address, path) = line.trim().strip_prefix("http://").unwrap().split_once('/').unwrap();
        Page { address: address.to_string(), path: format!("/{path}"), kup: child }
    }

    /// Sends a request with more headers, and returns the whole answer.
    fn ask(&self, method: &str, headers: &str) -> String {
        let mut stream = TcpStream::connect(&self.address).unwrap();
        let path = &self.path;
        write!(stream, "{method} {path} HTTP/1.1\r\nconnection: close\r\n{headers}\r\n").unwrap();
        let mut answer = String::new();
        stream.read_to_string(&mut answer).unwrap();
        answer
    }
}

impl Drop for Page {
    fn drop(&mut self) {
        let _ = self.kup.kill();
        let _ = self.kup.wait();
    }
}

/// Returns the live page of the last run.
pub(crate) fn live_page(kup: &Kup) -> String {
    let served = Page::serve(kup);
    served.ask("GET", &format!("host: {}\r\n", served.address))
}

#[track_caller]
fn has(page: &str, pieces: &[&str]) {
    for piece in pieces {
        assert!(page.contains(piece), "`{piece}` is not in the page:\n{page}");
    }
}

#[test]
fn the_web_page_says_what_happens_what_waits_and_what_to_do() {
    let run = Run::started();
    let served = Page::serve(&run.kup);
    let host = format!("host: {}\r\n", served.address);
    let page = served.ask("GET", &host);
    has(
        &page,
        &[
            "HTTP/1.1 200 OK",
            "<p class=\"state s-running\">running</p>",
            "<p class=\"cluster\">1+2@v1.33.4 (simulated), 3 nodes</p>",
            "0 of 2 steps done",
            "next: no action needed; the run is in progress",
            "<li>w1: run command &quot;systemctl restart app&quot; <span class=\"hint\">for 0s</span></li>",
            "<h2>Latest events</h2>",
            "script-src 'self'",
        ],
    );
    assert_eq!(page.matches("src=").count(), 1, "the page loads only its script:\n{page}");
    let tag = page.lines().find_map(|line| line.strip_prefix("etag: ")).unwrap();
    let newer = format!("{host}if-none-match: {tag}\r\n");
    has(&served.ask("GET", &newer), &["HTTP/1.1 304"]);

    let kup = run.pause();
    let next = format!("<dt>approve and continue</dt><dd><code>kup approve {}</code>", run_id(&kup));
    has(
        &served.ask("GET", &newer),
        &["s-paused\">paused</p>", "1 of 2 steps done", "has &lt;the canary&gt; been well?", &next],
    );
    has(&served.ask("POST", &host), &["HTTP/1.1 405"]);
    has(&served.ask("GET", "host: evil.example\r\n"), &["HTTP/1.1 403"]);
}

#[test]
fn the_terminal_shows_new_events_until_no_kup_works_on_the_run() {
    let run = Run::started();
    let mut watch = run.kup.begin("watch");
    // Wait for the first line, and leave the others to the end of the test.
    let mut first = Vec::new();
    let mut byte = [0];
    while byte != *b"\n" {
        watch.stdout.as_mut().unwrap().read_exact(&mut byte).unwrap();
        first.push(byte[0]);
    }
    let first = String::from_utf8(first).unwrap();
    assert!(
        first.starts_with("2026-01-01T00:00:0") && first.ends_with("Z - started Restart the app\n"),
        "{first}"
    );
    let kup = run.pause();
    let ran = kup.ended(watch).exits(0);
    ran.prints("asks restart/each: has <the canary> been well?").says("next: kup approve ");
}
