//! `check apis` and `kup check-apis`: find objects of removed API versions in local manifests. A file whose objects are not
//! known for certain, such as a Helm template, is reported too.

use std::collections::BTreeSet;
use std::io;
use std::path::{Path, PathBuf};

use dsl::value::Minor;
use engine::problem::{Failure, Note};
use runtime::action::Context;
use runtime::file;
use serde_json::Value as Json;

use crate::checks::Findings;
use crate::finding::REMOVED_API;
use crate::preflight::removed_apis::{self, TABLE};
use crate::verb::{Result, count};
use crate::{args, document};

const VERSION: &str = "apiVersion";

/// A character for private use. It separates [`VERSION`] from its position.
const MARK: char = '\u{10fffc}';

/// The advice for files that cannot be checked.
pub const RENDER: &str = "fix the file, or render templates first: `helm template CHART | kup check-apis -`";

/// The result for one file.
#[derive(Debug, Default)]
pub struct ManifestResult {
    /// The number of objects that were checked.
    pub objects: usize,
    /// The objects of removed versions: the offset of their `apiVersion` in the text, and a message.
    pub removed: Vec<(usize, String)>,
    /// Why the file may have other objects, and the offset of the cause if the message does not have it.
    pub unknown: Vec<(usize, String)>,
}

/// Implements `check apis`.
pub(crate) async fn check(cx: &Context) -> Result<Note> {
    let path = args::path(cx, "manifests")?;
    let to = args::minor(cx, "to")?;
    let unreadable = |path: &Path, error| Failure::last(format!("cannot read {}: {error}", path.display()));
    let mut findings = Findings::default();
    let mut objects = 0;
    for path in files(&path).map_err(|error| unreadable(&path, error))? {
        let text = read(&path).map_err(|error| unreadable(&path, error))?;
        let manifest = ManifestResult::of(&text, to);
        let name = path.display().to_string();
        let place = |at: usize| format!("{name}:{}", text[..at].matches('\n').count() + 1);
        objects += manifest.objects;
        for (at, text) in manifest.removed {
            findings.refuse(REMOVED_API.at(&name, format!("{}: {text}", place(at))));
        }
        for (at, why) in manifest.unknown {
            findings.refuse(REMOVED_API.at(&name, format!("{}: {why}", place(at))).with_hint(RENDER));
        }
    }
    if objects == 0 && findings.named.is_empty() {
        let hint = "specify a directory with manifests: *.yaml, *.yml or *.json";
        return Err(
            Failure::last(format!("{} contains no Kubernetes objects", path.display())).with_hint(hint)
        );
    }
    findings.notes.extend(table_note(to));
    let summary = format!("{} checked; none uses an API removed in {to}", count(objects, "object"));
    findings.conclude(summary, "update these manifests before the upgrade")
}

/// Returns the newest release whose removals kup knows.
pub fn newest() -> Minor {
    TABLE.dated.newest
}

/// Returns a note if kup does not know all removals of a release.
pub fn table_note(to: Minor) -> Option<String> {
    TABLE.dated.note("removed APIs", to)
}

/// Reads a manifest.
pub fn read(path: &Path) -> io::Result<String> {
    file::text(file::read(path)?).map_err(file::NotText::into_error)
}

/// Returns the manifests in a folder and below it, or the path itself if it is a file. Hidden folders belong to other tools.
pub fn files(path: &Path) -> io::Result<Vec<PathBuf>> {
    if !path.metadata()?.is_dir() {
        return Ok(vec![path.to_path_buf()]);
    }
    let mut files = Vec::new();
    let mut folders = vec![path.to_path_buf()];
    let mut seen = BTreeSet::new();
    while let Some(folder) = folders.pop() {
        // Links can form a cycle.
        if !seen.insert(folder.canonicalize()?) {
            continue;
        }
        for entry in folder.read_dir()? {
            let path = entry?.path();
            let name = path.file_name().unwrap_or_default().to_string_lossy().to_lowercase();
            // Templates have names such as `web.yaml.j2`.
            let is_manifest = name.split('.').skip(1).any(|part| ["yaml", "yml", "json"].contains(&part));
            // Emacs locks a file with the link `.#NAME`. Other hidden files can be manifests.
            let is_foreign = file::is_from_macos(&path) || name.starts_with(".#");
            match path.is_dir() {
                true if !name.starts_with('.') => folders.push(path),
                false if is_manifest && !is_foreign => files.push(path),
                true | false => {}
            }
        }
    }
    files.sort();
    Ok(files)
}

impl ManifestResult {
    /// Checks the text of a file for the release `to`.
    pub fn of(text: &str, to: Minor) -> ManifestResult {
        let mut manifest = ManifestResult::default();
        match document::documents(&with_positions(text)) {
            Ok(documents) => documents.iter().for_each(|document| manifest.add(document, to)),
            Err(failure) => {
                let template = ["{{", "{%"].iter().find_map(|sign| text.find(sign));
                let mistake = || document::documents(text).err().unwrap_or(failure).message;
                match template {
                    Some(at) => manifest.not_checked(at, "this is a template"),
                    None if text.contains(VERSION) => manifest.not_checked(0, &mistake()),
                    None => {}
                }
                manifest.search_lines(text, to);
            }
        }
        manifest
    }

    /// Adds an object, or the objects of a list. Other content, such as the values of a chart, has no `apiVersion` and `kind`.
    fn add(&mut self, value: &Json, to: Minor) {
        let Some(fields) = value.as_object() else {
            return value.as_array().into_iter().flatten().for_each(|item| self.add(item, to));
        };
        let versions = fields.iter().filter_map(|(key, version)| {
            Some((key.strip_prefix(VERSION)?.strip_prefix(MARK)?.parse::<usize>().ok()?, version))
        });
        // An own key overrides one that `<<` has merged.
        let Some((at, version)) = versions.max_by_key(|(at, _)| *at) else {
            return fields.values().for_each(|inner| self.add_inner(inner, to));
        };
        let is_plain = |text: &&str| text.chars().all(|c| c.is_ascii_alphanumeric() || "./-".contains(c));
        match (version.as_str().filter(is_plain), value["kind"].as_str().filter(is_plain)) {
            (Some(version), Some(kind)) => {
                // The items of a list such as `IngressList` need not repeat their kind.
                let has_bare_items =
                    value["items"].as_array().into_iter().flatten().any(|item| item["kind"].is_null());
                let kind = kind.strip_suffix("List").filter(|_| has_bare_items).unwrap_or(kind);
                self.judge(at, version, kind, to);
            }
            _ if value["kind"].is_null() => {}
            _ => self.not_checked(at, "`apiVersion` or `kind` is not a plain name"),
        }
        self.add(&value["items"], to);
        // A Template of OpenShift.
        self.add(&value["objects"], to);
    }

    /// Adds the objects inside other content, such as a task of Ansible. A reference to an object has no `metadata`.
    fn add_inner(&mut self, value: &Json, to: Minor) {
        match value {
            Json::Object(all) if all.contains_key("kind") && all.contains_key("metadata") => {
                self.add(value, to)
            }
            Json::Object(all) => all.values().for_each(|one| self.add_inner(one, to)),
            Json::Array(all) => all.iter().for_each(|one| self.add_inner(one, to)),
            _ => {}
        }
    }

    /// Finds the objects of a text that is not YAML by their first lines.
    fn search_lines(&mut self, text: &str, to: Minor) {
        fn value<'t>(line: &'t str, key: &str) -> Option<&'t str> {
            let word = line.strip_prefix(key)?.strip_prefix(':')?.split_whitespace().next()?;
            Some(word.trim_matches(['"', '\'']))
        }
        let mut at = 0;
        for document in text.split_inclusive("\n---") {
            let kind = document.lines().find_map(|line| value(line, "kind"));
            for line in document.split_inclusive('\n') {
                if let Some((version, kind)) = value(line, VERSION).zip(kind) {
                    self.judge(at, version, kind, to);
                }
                at += line.len();
            }
        }
    }

    fn judge(&mut self, at: usize, version: &str, kind: &str, to: Minor) {
        self.objects += 1;
        let gone = removed_apis::find(version, kind, to);
        self.removed.extend(gone.map(|gone| (at, format!("{version} {kind} is {}", gone.advice()))));
    }

    fn not_checked(&mut self, at: usize, why: &str) {
        self.unknown.push((at, format!("not checked: {why}")));
    }
}

/// Adds its offset to each `apiVersion` in a text, because parsed values have no positions.
fn with_positions(text: &str) -> String {
    let mut marked = String::with_capacity(text.len());
    let mut rest = 0;
    for (at, _) in text.match_indices(VERSION) {
        // The name of an anchor must stay the same.
        if !text[..at].ends_with(['&', '*']) {
            marked += &format!("{}{VERSION}{MARK}{at}", &text[rest..at]);
            rest = at + VERSION.len();
        }
    }
    marked + &text[rest..]
}
