//! Tests of the whole front end, with one test for each construct and each mistake. Diagnostics are printed
//! as `line:column code message` with the underlined text, and a valid program as `ok`.

mod explanations;
mod fixes;
mod foreign_syntax;
mod format;
mod ide;
mod mistakes;
mod no_panic;
mod program;
mod shipped;

use expect_test::Expect;

use crate::diagnostic::{Diagnostic, Severity};
use crate::source::{BadScript, LoadError, Loader, Sources};
use crate::{CheckedProgram, check as check_program};

/// The shipped modules and the files of a test.
pub(crate) struct Files<'t>(pub(crate) &'t [(&'t str, &'t str)]);

pub(crate) const STD: [(&str, &str); 14] = [
    ("std/run", include_str!("../../../stdlib/src/commands/run.kup")),
    ("std/node", include_str!("../../../stdlib/src/node/node.kup")),
    ("std/preflight", include_str!("../../../stdlib/src/preflight/preflight.kup")),
    ("std/optional", include_str!("../../../stdlib/src/optional.kup")),
    ("std/schedule", include_str!("../../../stdlib/src/schedule.kup")),
    ("std/etcd", include_str!("../../../stdlib/src/etcd/etcd.kup")),
    ("std/kubeadm", include_str!("../../../stdlib/src/kubeadm/upgrade/kubeadm.kup")),
    ("std/windows", include_str!("../../../stdlib/providers/src/windows/windows.kup")),
    ("std/addon", include_str!("../../../stdlib/src/addons/addon.kup")),
    ("std/os", include_str!("../../../stdlib/src/os/os.kup")),
    ("std/validate", include_str!("../../../stdlib/src/validate/validate.kup")),
    ("std/gate", include_str!("../../../stdlib/src/hooks/gate.kup")),
    ("std/notify", include_str!("../../../stdlib/src/hooks/notify.kup")),
    ("std/runtime", include_str!("../../../stdlib/src/container_runtime/runtime.kup")),
];

pub(crate) const PRELUDE: [&str; 2] = ["std/run", "std/node"];

impl Loader for Files<'_> {
    fn load(&self, path: &str) -> Result<String, LoadError> {
        let all = self.0.iter().chain(&STD);
        all.clone()
            .find(|(name, _)| *name == path)
            .map(|(_, text)| (*text).to_string())
            .ok_or(LoadError::NotFound)
    }

    fn shipped(&self) -> Vec<&'static str> {
        STD.iter().map(|(name, _)| *name).collect()
    }

    /// Checks only that an `if` has its `fi`.
    fn command_line(&self, line: &str) -> Result<(), String> {
        let is_open = line.starts_with("if ") && !line.ends_with("fi");
        if is_open { Err("`fi` is missing".to_string()) } else { Ok(()) }
    }

    fn unknown_functions(&self, script: &str) -> Vec<BadScript> {
        Vec::from_iter(
            script.find("length").map(|at| BadScript { at, message: "unknown function".to_string() }),
        )
    }

    /// Checks only that all parentheses are closed.
    fn script(&self, text: &str, _: &[&str]) -> Result<(), BadScript> {
        let open = text.matches('(').count().checked_sub(text.matches(')').count());
        match (open, text.find(';')) {
            (Some(1..), Some(at)) => Err(BadScript { at, message: "`)` is missing".to_string() }),
            _ => Ok(()),
        }
    }
}

pub(crate) fn run(files: &[(&str, &str)]) -> CheckedProgram {
    check_program(files[0].0, &Files(files), &PRELUDE)
}

/// Checks one file and compares the diagnostics.
pub(crate) fn check(text: &str, expect: Expect) {
    expect.assert_eq(&draw(&run(&[("test.kup", text)])));
}

/// Checks statements in a stage.
pub(crate) fn steps(text: &str, expect: Expect) {
    check(&format!("playbook \"p\"\nstage s {{\n{text}\n}}\n"), expect);
}

pub(crate) fn draw(checked: &CheckedProgram) -> String {
    let mut out: String = checked.diagnostics.iter().map(|d| line(&checked.sources, d)).collect();
    if checked.program.is_some() {
        out.push_str("ok\n");
    }
    out
}

fn line(sources: &Sources, d: &Diagnostic) -> String {
    let mut out = match d.span {
        Some(span) => {
            let (line, column) = sources.line_col(span.file, span.start);
            let file = if span.file.0 == 0 { String::new() } else { format!("{}:", sources.path(span.file)) };
            let under = sources.slice(span).lines().next().unwrap_or_default();
            format!("{file}{line}:{column} `{under}` ")
        }
        None => String::new(),
    };
    if d.severity == Severity::Warning {
        out.push_str("warning ");
    }
    out.push_str(&format!("{} {}\n", d.code, d.message));
    for hint in &d.hints {
        out.push_str(&format!("    {hint}\n"));
    }
    out
}
