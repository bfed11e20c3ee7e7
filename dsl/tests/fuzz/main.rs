//! Checks random inputs: there is no panic and no hang, every span is inside the text, formatting is stable
//! and keeps the diagnostics, and the editor features accept every position. `KUP_FUZZ` sets the
//! number of inputs, and `KUP_FUZZ_FROM` the number of the first one. An input depends only on its number.
//!
//! ```sh
//! KUP_FUZZ=10000000 cargo test --test fuzz -- --nocapture
//! ```

#![allow(clippy::unwrap_used, clippy::print_stdout, clippy::print_stderr, reason = "test code")]

mod inputs;
mod random;

use std::collections::HashMap;
use std::fs;
use std::path::Path;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};

use kup_dsl::diagnostic::{Diagnostic, Severity};
use kup_dsl::ide::Analysis;
use kup_dsl::source::{LoadError, Loader, Sources};
use random::Random;

/// The default number of inputs, which takes a few seconds without optimization.
const INPUTS: u64 = 2000;

/// The time limit for one input. An input that takes longer is reported as a hang.
const LIMIT: Duration = Duration::from_secs(30);

/// The modules that are always in scope. Reading them would take most of the time of a check. Most inputs
/// therefore have none, every 4th input has a small one, and every 512th has the real ones.
const SMALL: &[&str] = &["small"];
const REAL: &[&str] = &["std/run", "std/node"];

const SMALL_TEXT: &str = "native task drain (node: node = here; grace: duration?)\n  disrupts node\n  ensures drained(node)\n  prepares\n  undo itself\n\
    native task run command (line: string; on: node = here, unless: string?)\n  changes node\n  undo none \"why\"\n\
    native task pause (message: string = \"\")\n  decides\n\
    task go (what: [alpha | x | drain | plan | kubelet]; x: number = 3, drain: version?) { drain }\n";

struct Texts<'t> {
    text: &'t str,
    modules: &'t HashMap<String, String>,
}

impl Loader for Texts<'_> {
    fn load(&self, path: &str) -> Result<String, LoadError> {
        match path {
            "fuzz.kup" => Ok(self.text.to_string()),
            "small" => Ok(SMALL_TEXT.to_string()),
            path => self.modules.get(path).cloned().ok_or(LoadError::NotFound),
        }
    }
}

/// Returns the kup files of the repository: playbooks, modules, their tests and the cases.
fn texts(folder: &Path, found: &mut Vec<(String, String)>) {
    for entry in fs::read_dir(folder).unwrap().map(|entry| entry.unwrap().path()) {
        if entry.is_dir() {
            texts(&entry, found);
        } else if entry.extension().is_some_and(|e| e == "kup") {
            let name = entry.file_stem().unwrap().to_string_lossy().into_owned();
            found.push((name, fs::read_to_string(&entry).unwrap()));
        }
    }
}

struct Fuzz {
    texts: Vec<String>,
    modules: HashMap<String, String>,
}

impl Fuzz {
    fn new() -> Fuzz {
        let root = Path::new(env!("CARGO_MANIFEST_DIR")).join("..");
        let mut modules = Vec::new();
        texts(&root.join("stdlib"), &mut modules);
        let mut all = modules.clone();
        texts(&root.join("playbooks"), &mut all);
        texts(&root.join("dsl/cases"), &mut all);
        let modules = modules.into_iter().map(|(name, text)| (format!("std/{name}"), text)).collect();
        Fuzz { texts: all.into_iter().map(|(_, text)| text).collect(), modules }
    }

    /// Returns the input with a number.
    fn input(&self, number: u64) -> String {
        let random = &mut Random::new(number);
        match random.below(8) {
            0 => inputs::noise(random),
            1 => inputs::words(random),
            2 | 3 => inputs::program(random),
            _ => inputs::with_mistakes(random, &self.texts),
        }
    }

    /// Checks one input.
    fn attempt(&self, number: u64, text: &str) {
        let none = HashMap::new();
        let (prelude, modules): (&[&str], _) = match number {
            n if n % 512 == 0 => (REAL, &self.modules),
            n if n % 4 == 0 => (SMALL, &none),
            _ => (&[], &none),
        };
        let found = self.codes(text, prelude, modules);
        if let Ok(new) = kup_dsl::format("fuzz.kup", text) {
            let again = kup_dsl::format("fuzz.kup", &new).expect("formatted text is valid");
            assert_eq!(again, new, "formatting is not stable");
            if number % 16 < 2 {
                assert_eq!(
                    self.codes(&new, prelude, modules),
                    found,
                    "formatting changes the diagnostics:\n{new}"
                );
            }
        }
        if number % 32 == 1 {
            self.edit(number, text);
        }
    }

    /// Checks a text and returns the codes of its diagnostics.
    fn codes(&self, text: &str, prelude: &[&str], modules: &HashMap<String, String>) -> Vec<&'static str> {
        let checked = kup_dsl::check_any("fuzz.kup", &Texts { text, modules }, prelude);
        check_diagnostics(&checked.sources, &checked.diagnostics);
        if let Some((better, fixed)) =
            kup_dsl::apply_fixes(kup_dsl::span::FileId(0), text, &checked.diagnostics)
        {
            assert!(better != text && !fixed.is_empty(), "a fix changes nothing");
        }
        if checked.program.is_some() {
            assert!(checked.diagnostics.iter().all(|d| d.severity == Severity::Warning));
        }
        let mut codes: Vec<&str> = checked.diagnostics.iter().map(|d| d.code).collect();
        codes.sort_unstable();
        codes
    }

    /// Edits a text like a user who types, and calls the editor features after each edit.
    fn edit(&self, number: u64, text: &str) {
        let none = HashMap::new();
        let random = &mut Random::new(number ^ 0xed17);
        let mut text = text.to_string();
        let mut analysis = Analysis::new("fuzz.kup", SMALL);
        for _ in 0..3 {
            analysis.read(&Texts { text: &text, modules: &none });
            let checked = kup_dsl::check_any("fuzz.kup", &Texts { text: &text, modules: &none }, SMALL);
            assert_eq!(
                analysis.diagnostics(),
                checked.diagnostics,
                "the editor shows other diagnostics:\n{text}"
            );
            let byte = text.floor_char_boundary(random.below(text.len() + 1));
            analysis.complete(byte);
            analysis.hover(byte);
            analysis.highlights();
            inputs::edit(random, &mut text);
        }
    }
}

/// Checks that every diagnostic has a code, a message and a valid span.
fn check_diagnostics(sources: &Sources, found: &[Diagnostic]) {
    for d in found {
        assert!(!d.code.is_empty() && !d.message.is_empty(), "{d:?}");
        if let Some(span) = d.span {
            sources.slice(span);
        }
    }
}

fn number(variable: &str) -> Option<u64> {
    std::env::var(variable).ok().map(|n| n.parse().unwrap_or_else(|_| panic!("{variable} must be a number")))
}

#[test]
fn no_input_causes_a_panic_a_hang_or_a_contradiction() {
    let fuzz = Fuzz::new();
    let from = number("KUP_FUZZ_FROM").unwrap_or(0);
    let count = number("KUP_FUZZ").unwrap_or(if testing::tier::is_quick() { INPUTS / 4 } else { INPUTS });
    let start = Instant::now();
    let at = AtomicU64::new(from);
    let (stop, stopped) = std::sync::mpsc::channel::<()>();
    std::thread::scope(|scope| {
        let at = &at;
        scope.spawn(move || {
            let mut last = u64::MAX;
            // Check periodically whether the same input is still running.
            while stopped.recv_timeout(LIMIT) == Err(std::sync::mpsc::RecvTimeoutError::Timeout) {
                let current = at.load(Ordering::Relaxed);
                if current == last {
                    eprintln!(
                        "input {current} hangs; run only this input with KUP_FUZZ_FROM={current} KUP_FUZZ=1"
                    );
                    std::process::abort();
                }
                last = current;
            }
        });
        for number in from..from + count {
            at.store(number, Ordering::Relaxed);
            let text = fuzz.input(number);
            let attempt = std::panic::AssertUnwindSafe(|| fuzz.attempt(number, &text));
            if std::panic::catch_unwind(attempt).is_err() {
                drop(stop);
                panic!(
                    "input {number} fails; run only this input with KUP_FUZZ_FROM={number} KUP_FUZZ=1:\n{text}"
                );
            }
            if count > INPUTS && (number - from + 1).is_multiple_of(100_000) {
                println!("{} inputs in {:.0?}", number - from + 1, start.elapsed());
            }
        }
        drop(stop);
    });
    println!("{count} inputs from number {from} in {:.1?}: no panic, no hang", start.elapsed());
}
