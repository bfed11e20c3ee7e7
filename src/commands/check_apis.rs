//! `kup check-apis PATH...`: finds objects of removed API versions in manifests, without a cluster.

use std::path::{Path, PathBuf};

use dsl::diagnostic::{Diagnostic, Severity};
use dsl::source::Sources;
use dsl::span::Span;
use dsl::value::Minor;
use dsl::written::WantedVersion;
use operations::playbook::compile;
use operations::playbook::position::place;
use operations::wording::count;
use operations::{Error, Exit, Result, one_line};
use stdlib::preflight::check_apis::{self, ManifestResult, RENDER};

use crate::cli::stdin::is_stdin;
use crate::report::diagnostics_line;
use crate::style::{GREEN, OutputStyle, RESET};
use crate::terminal::Console;

/// Checks files and folders for the release `to`, or for all releases that kup knows.
pub(crate) fn check_apis(console: Console, paths: &[PathBuf], to: Option<&str>) -> Result<Exit> {
    compile::open_project(Path::new("."))?;
    let to = to.map_or(Ok(check_apis::newest()), release)?;

    let mut objects = 0;
    let mut removed = 0;
    let mut unknown = 0;
    for path in paths {
        let path = if is_stdin(path) { Path::new("/dev/stdin") } else { path };
        let files = check_apis::files(path).map_err(|e| Error::of_file(Exit::Usage, "read", path, &e))?;

        let before = objects + unknown;
        for file in files {
            let manifest = check_file(console, &file, to);
            objects += manifest.objects;
            removed += manifest.removed.len();
            unknown += usize::from(!manifest.unknown.is_empty());
        }
        if objects + unknown == before {
            return Err(Error::usage(format!("`{}` contains no Kubernetes objects", path.display()))
                .hint("pass manifests or a directory that contains them: *.yaml, *.yml or *.json"));
        }
    }

    if let Some(note) = check_apis::table_note(to) {
        console.warn(&note);
    }

    let objects = count(objects, "object");
    let not_checked = format!("{} could not be checked", count(unknown, "file"));
    let not_served = format!("found APIs that {to} no longer serves in {removed} of {objects}");
    match (removed, unknown) {
        (0, 0) => {
            console.say(&format!("{GREEN}ok{RESET}: {objects} checked, and {to} serves their APIs"));
            Ok(Exit::Done)
        }
        (0, _) => Err(Error::usage(not_checked).hint(RENDER)),
        (_, 0) => Err(Error::new(Exit::Blocked, not_served)),
        _ => Err(Error::new(Exit::Blocked, format!("{not_served}, and {not_checked}")).hint(RENDER)),
    }
}

/// Reads a minor release, or a version of it.
fn release(text: &str) -> Result<Minor> {
    WantedVersion::read(text).map(|release| release.minor()).map_err(|_| {
        Error::usage(format!("`{text}` is not a Kubernetes version")).hint("use the form `--to v1.36`")
    })
}

/// Checks a file and prints its findings. They never quote the file, because it can have a Secret.
fn check_file(console: Console, path: &Path, to: Minor) -> ManifestResult {
    let (manifest, text) = match check_apis::read(path) {
        Ok(text) => (ManifestResult::of(&text, to), text),
        Err(error) => {
            let unknown = vec![(0, format!("not checked: {error}"))];
            (ManifestResult { unknown, ..ManifestResult::default() }, String::new())
        }
    };

    let name = path.display().to_string();
    let mut sources = Sources::default();
    let file = sources.add(&name, text);

    let removed = manifest.removed.iter().map(|finding| ("removed-api", finding));
    let all = removed.chain(manifest.unknown.iter().map(|finding| ("not-checked", finding)));
    let mut diagnostics = Vec::new();
    for (code, (at, message)) in all {
        let span = Span { file, start: *at as u32, end: *at as u32 };
        let line = place(&sources, span).line;
        console.result_for_people(&one_line(&format!("{name}:{line}: {message}")));
        diagnostics.push(Diagnostic {
            code,
            severity: Severity::Error,
            message: message.clone(),
            span: Some(span),
            label: String::new(),
            hints: Vec::new(),
            patch: None,
        });
    }

    if console.style == OutputStyle::Json {
        console.result(&diagnostics_line(&name, &sources, &diagnostics, &[]));
    }
    manifest
}
