//! A test case: a short text and its expected diagnostics. A case starts with the line `--- name ---`. An
//! expected diagnostic is a comment `#~` below the line that it is about. The column of the `#~` is the
//! column of the diagnostic.

use std::collections::BTreeMap;
use std::fs;
use std::path::{Path, PathBuf};
use std::sync::LazyLock;

use kup_dsl::diagnostic::{Diagnostic, Severity};
use kup_dsl::source::{BadScript, LoadError, Loader, Sources};

/// A test case.
pub(crate) struct Case {
    /// The name, which describes what the case shows.
    pub(crate) name: String,
    heading: String,
    /// The folder with the files that the case uses.
    folder: PathBuf,
    frame: Frame,
    /// The lines without the comments that contain the expected diagnostics.
    lines: Vec<String>,
    expected: Vec<Finding>,
}

/// The text that is added around the lines of a case, so that cases can be short.
#[derive(Clone, Copy)]
enum Frame {
    /// No additional text.
    File,
    /// No additional text. The file is checked as a module.
    Module,
    /// A stage.
    Steps,
    /// A stage with an `each` over the workers.
    Lane,
}

/// An actual or expected diagnostic. If it is about the whole text, it has no line and no column.
#[derive(Clone, Debug, PartialEq)]
struct Finding {
    line: Option<usize>,
    /// `None` matches any column.
    column: Option<usize>,
    /// The code, and the message or its beginning.
    text: String,
}

/// Returns the folder of all cases.
pub(crate) fn folder() -> &'static str {
    concat!(env!("CARGO_MANIFEST_DIR"), "/cases")
}

/// Reads the cases of a group, sorted by file name.
pub(crate) fn cases(group: &str) -> Vec<(PathBuf, Vec<Case>)> {
    let folder = Path::new(folder()).join(group);
    let mut files: Vec<PathBuf> = fs::read_dir(&folder)
        .unwrap_or_else(|e| panic!("{}: {e}", folder.display()))
        .map(|entry| entry.unwrap().path())
        .filter(|path| path.extension().is_some_and(|e| e == "kup"))
        .collect();
    files.sort();
    files.into_iter().map(|file| (file.clone(), read(&file))).collect()
}

/// Reads the cases of a file.
fn read(file: &Path) -> Vec<Case> {
    let text = fs::read_to_string(file).unwrap();
    let mut cases: Vec<Case> = Vec::new();
    for line in text.lines() {
        if let Some(heading) = line.strip_prefix("--- ").and_then(|l| l.strip_suffix(" ---")) {
            let (name, frame) = match heading.rsplit_once(" (") {
                Some((name, "module)")) => (name, Frame::Module),
                Some((name, "steps)")) => (name, Frame::Steps),
                Some((name, "lane)")) => (name, Frame::Lane),
                _ => (heading, Frame::File),
            };
            cases.push(Case {
                name: name.to_string(),
                heading: line.to_string(),
                // The modules that a file of cases uses are in a folder with the same name.
                folder: file.with_extension(""),
                frame,
                lines: Vec::new(),
                expected: Vec::new(),
            });
            continue;
        }
        let case =
            cases.last_mut().unwrap_or_else(|| panic!("{} does not begin with a heading", file.display()));
        case.add_line(line);
    }
    cases
}

impl Case {
    fn add_line(&mut self, line: &str) {
        let Some((before, text)) = line.split_once("#~ ") else {
            self.lines.push(line.to_string());
            return;
        };
        let (of_the_file, text) = match text.strip_prefix("file ") {
            Some(text) => (true, text),
            None => (false, text),
        };
        let own_line = before.trim().is_empty();
        if !own_line {
            self.lines.push(before.trim_end().to_string());
        }
        self.expected.push(Finding {
            line: (!of_the_file).then_some(self.lines.len()),
            column: (own_line && !of_the_file).then(|| before.chars().count() + 1),
            text: text.to_string(),
        });
    }

    /// Returns the unexpected diagnostics and the missing ones.
    pub(crate) fn differences(&self) -> Vec<String> {
        let mut found = self.findings();
        let mut wrong = Vec::new();
        for expected in &self.expected {
            let matches = |f: &Finding| {
                let column = expected.column.is_none() || f.column == expected.column;
                f.line == expected.line && column && f.text.starts_with(expected.text.trim_end())
            };
            match found.iter().position(matches) {
                Some(i) => drop(found.remove(i)),
                None => wrong.push(format!("missing: {expected:?}")),
            }
        }
        wrong.extend(found.into_iter().map(|f| format!("not expected: {f:?}")));
        wrong
    }

    /// Returns the text of the case with its actual diagnostics.
    pub(crate) fn annotated(&self) -> String {
        let found = self.findings();
        let mut out = format!("{}\n", self.heading);
        for f in found.iter().filter(|f| f.line.is_none()) {
            out.push_str(&format!("#~ file {}\n", f.text));
        }
        for (i, line) in self.lines.iter().enumerate() {
            out.push_str(&format!("{line}\n"));
            for f in found.iter().filter(|f| f.line == Some(i + 1)) {
                let column = f.column.unwrap_or(1);
                out.push_str(&format!("{:indent$}#~ {}\n", "", f.text, indent = column - 1));
            }
        }
        out
    }

    /// Returns the codes that the case expects.
    pub(crate) fn codes(&self) -> impl Iterator<Item = &str> {
        self.expected.iter().filter_map(|f| f.text.split(' ').find(|word| word.starts_with('K')))
    }

    /// Returns the code and the printed form of each diagnostic.
    pub(crate) fn drawn(&self) -> Vec<(String, String)> {
        let (sources, found) = self.check();
        let draw = |d: &Diagnostic| {
            let mut out = format!("{}: {}\n", d.code, d.message);
            if let Some(span) = d.span {
                let (line, column) = sources.line_col(span.file, span.start);
                let text = sources.text(span.file).lines().nth(line - 1).unwrap_or_default();
                let under = sources.slice(span).lines().next().unwrap_or_default().chars().count().max(1);
                let marks = format!("{:indent$}{}", "", "^".repeat(under), indent = column - 1);
                let label = if d.label.is_empty() { String::new() } else { format!(" {}", d.label) };
                let cut = |line: String| match line.char_indices().nth(WIDTH) {
                    Some((end, _)) => format!("{}...", &line[..end]),
                    None => line,
                };
                let text = cut(text.to_string());
                let marks = cut(format!("{marks}{label}"));
                out.push_str(&format!("  | {text}\n  | {marks}\n"));
            }
            for hint in &d.hints {
                out.push_str(&format!("  = {hint}\n"));
            }
            out
        };
        found.iter().map(|d| (d.code.to_string(), draw(d))).collect()
    }

    fn findings(&self) -> Vec<Finding> {
        let (sources, found) = self.check();
        let (frame, _) = self.frame.around();
        let skipped = frame.matches('\n').count();
        let at = |d: &Diagnostic| {
            let text = format!("{} {}", d.code, d.message);
            let Some(span) = d.span else { return Finding { line: None, column: None, text } };
            if sources.path(span.file) != ROOT {
                let path = sources.path(span.file).to_string();
                let (line, column) = sources.line_col(span.file, span.start);
                return Finding { line: None, column: None, text: format!("{path}:{line}:{column} {text}") };
            }
            let (line, column) = sources.line_col(span.file, span.start);
            // A diagnostic about the added text or the end of the text is assigned to the nearest line of the
            // case.
            let line = line.saturating_sub(skipped).clamp(1, self.lines.len());
            Finding { line: Some(line), column: Some(column), text }
        };
        let has_label = |d: &Diagnostic| d.span.is_none() || !d.label.is_empty();
        assert!(found.iter().all(has_label), "{}: a diagnostic has no label", self.name);
        found.iter().map(at).collect()
    }

    fn check(&self) -> (Sources, Vec<Diagnostic>) {
        let (before, after) = self.frame.around();
        let text = format!("{before}{}\n{after}", self.lines.join("\n"));
        let files = Files { root: text, folder: self.folder.clone() };
        if let Frame::Module = self.frame {
            let kup_dsl::CheckedModule { sources, diagnostics: found, .. } =
                kup_dsl::check_module(ROOT, &files, &PRELUDE);
            return (sources, found);
        }
        let checked = kup_dsl::check(ROOT, &files, &PRELUDE);
        let is_clean = checked.diagnostics.iter().all(|d| d.severity == Severity::Warning);
        assert_eq!(checked.program.is_some(), is_clean, "{}: there must be a program or an error", self.name);
        (checked.sources, checked.diagnostics)
    }
}

impl Frame {
    fn around(self) -> (&'static str, &'static str) {
        match self {
            Frame::File | Frame::Module => ("", ""),
            Frame::Steps => ("playbook \"p\"\nstage s {\n", "}\n"),
            Frame::Lane => ("playbook \"p\"\nstage s {\neach node in workers {\n", "}\n}\n"),
        }
    }
}

/// The maximum width of a printed line.
const WIDTH: usize = 110;

/// The file name of a case.
const ROOT: &str = "case.kup";

/// The header files of the shipped modules, by the path for `use`.
static SHIPPED: LazyLock<BTreeMap<String, PathBuf>> = LazyLock::new(|| {
    let mut found = BTreeMap::new();
    headers(&Path::new(env!("CARGO_MANIFEST_DIR")).join("../stdlib"), &mut found);
    found
});

fn headers(folder: &Path, found: &mut BTreeMap<String, PathBuf>) {
    for path in fs::read_dir(folder).unwrap().map(|entry| entry.unwrap().path()) {
        if path.is_dir() && !path.ends_with("tests") {
            headers(&path, found);
        } else if path.extension().is_some_and(|ending| ending == "kup") {
            found.insert(format!("std/{}", path.file_stem().unwrap().display()), path);
        }
    }
}

const PRELUDE: [&str; 2] = ["std/run", "std/node"];

/// Loads the case, the files in its folder and the shipped modules.
struct Files {
    root: String,
    folder: PathBuf,
}

impl Loader for Files {
    fn load(&self, path: &str) -> Result<String, LoadError> {
        if path == ROOT {
            return Ok(self.root.clone());
        }
        let file = SHIPPED.get(path).cloned().unwrap_or_else(|| self.folder.join(path));
        fs::read_to_string(file).map_err(|_| LoadError::NotFound)
    }

    fn shipped(&self) -> Vec<&'static str> {
        SHIPPED.keys().map(String::as_str).collect()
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
