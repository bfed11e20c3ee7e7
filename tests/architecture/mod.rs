//! Checks the rules of `ARCHITECTURE.md`. The borders between the crates enforce most of them. These tests check the
//! dependencies in the `Cargo.toml` files, the imports within a crate, and some rules for all files.

mod arguments;
mod circles;
mod scripts;
mod selection;
mod sentences;
mod speed;
mod verbs;

use std::collections::BTreeSet;
use std::fs;
use std::path::{Path, PathBuf};

use crate::support::repository;

/// The folders of the crates. `src` is the crate `kup`.
const CRATES: [&str; 8] =
    ["dsl", "engine", "runtime", "sim", "stdlib", "stdlib/providers", "operations", "src"];

/// The only dependencies of the scheduler and the plan. None of them needs an async runtime, a network or a clock.
const ENGINE: [&str; 9] = [
    "dsl",
    "fixedbitset",
    "indexmap",
    "minijinja",
    "minijinja-contrib",
    "petgraph",
    "ring",
    "rustc-hash",
    "serde",
];

/// A file or folder, and the names that its code must not use. A path that ends in `/` is a folder.
const FORBIDDEN: &[(&str, &[&str])] = &[
    // The language and the engine do not access files, other programs and the clock.
    ("dsl/src/", &["std::fs", "std::env", "std::process", "Instant::now", "SystemTime"]),
    ("engine/src/", &["std::fs", "std::process", "Instant::now", "SystemTime"]),
    // The syntax does not depend on the semantics.
    ("dsl/src/ast.rs", &["crate::program", "crate::check"]),
    ("dsl/src/parse/", &["crate::program", "crate::check"]),
    ("dsl/src/format/", &["crate::program", "crate::check", "crate::lint"]),
    // The driver and the journal work with any ports, and the real ports work without a run.
    ("runtime/src/driver/", &["crate::real"]),
    ("runtime/src/journal/", &["crate::real", "crate::driver"]),
    ("runtime/src/real/", &["crate::driver"]),
    // Verbs access clusters and nodes only through ports.
    ("stdlib/src/", &["engine::scheduler", "runtime::driver", "runtime::real"]),
    ("stdlib/providers/", &["engine::scheduler", "runtime::driver", "runtime::real"]),
    // The simulator does not depend on the code that uses it.
    ("sim/src/", &["runtime::driver", "runtime::real"]),
    // Operations leave the terminal to their caller.
    ("operations/src/", &["IsTerminal", "termios", "rustix::termios", "Stdio::inherit", "\\x1b["]),
];

/// The only folder that uses a library, and the library.
const SANDBOX: (&str, &str) = ("runtime/src/script/", "rhai::");

#[test]
fn the_engine_has_only_pure_dependencies() {
    let allowed = BTreeSet::from(ENGINE.map(str::to_string));
    let others: Vec<String> = dependencies("engine").difference(&allowed).cloned().collect();
    assert!(others.is_empty(), "engine/Cargo.toml must not have the dependencies {others:?}");
}

/// The drawing in `ARCHITECTURE.md` has a line for each folder. For a crate, the line ends with `->` and the crates
/// that it uses.
#[test]
fn the_drawing_has_all_folders_and_the_real_dependencies_of_the_crates() {
    let text = fs::read_to_string(repository().join("ARCHITECTURE.md")).unwrap();
    let drawing =
        text.split("```text\n").nth(1).and_then(|rest| rest.split("```").next()).expect("a drawing");
    let mut drawn = BTreeSet::new();
    for line in drawing.lines() {
        let (about, uses) = line.split_once("->").unwrap_or((line, ""));
        let folder = about.split("/ ").next().unwrap_or_default().to_string();
        let uses: BTreeSet<String> = uses.split_whitespace().map(str::to_string).collect();
        if CRATES.contains(&folder.as_str()) {
            let mut real = dependencies(&folder);
            real.retain(|name| CRATES.iter().any(|folder| last_part(folder) == *name));
            assert_eq!(uses, real, "the dependencies of {folder}");
            let above = drawn.iter().map(|folder: &String| last_part(folder)).collect();
            assert!(uses.is_subset(&above), "{folder} must be below the crates that it uses");
        }
        drawn.insert(folder);
    }
    drawn.retain(|folder| !folder.contains('/'));
    let ignored = fs::read_to_string(repository().join(".gitignore")).unwrap();
    let folders =
        fs::read_dir(repository()).unwrap().map(Result::unwrap).filter(|entry| entry.path().is_dir());
    let real: BTreeSet<String> = folders
        .map(|entry| entry.file_name().into_string().unwrap())
        .filter(|name| !name.starts_with('.') && !ignored.lines().any(|line| line == format!("{name}/")))
        .collect();
    assert_eq!(drawn, real, "the folders of the repository");
}

#[test]
fn each_invariant_names_a_test_that_exists() {
    let text = fs::read_to_string(repository().join("ARCHITECTURE.md")).unwrap();
    let section = text.split("\n## ").find_map(|part| part.strip_prefix("Invariants")).unwrap();
    for invariant in section.trim().split("\n\n") {
        let (_, test) = invariant.split_once("\nTest: `").expect(invariant);
        let (name, file) = test.trim_end_matches("`.").split_once("` in `").expect(invariant);
        let code = fs::read_to_string(repository().join(file)).unwrap();
        assert!(code.contains(&format!("fn {name}(")), "{file} has no test `{name}`");
    }
}

#[test]
fn no_module_uses_a_forbidden_name() {
    let mut broken = Vec::new();
    for (place, forbidden) in FORBIDDEN {
        for (file, number, line) in code(place) {
            for name in forbidden.iter().filter(|name| uses(&line, name)) {
                broken.push(format!("{file}:{number}: {place} must not use `{name}`"));
            }
        }
    }
    assert!(broken.is_empty(), "{}", broken.join("\n"));
}

/// The header of a verb has all that the engine must know. Only the plans of older versions need a table of names.
#[test]
fn the_engine_knows_no_verb_by_name() {
    let names: Vec<String> =
        operations::library::actions().names().map(|verb| format!("\"{verb}\"")).collect();
    let mut lines = ["engine/src/", "operations/src/plan/planning.rs"].map(code).concat();
    lines.retain(|(file, _, line)| {
        // `soak` is also the name of a setting.
        let is_setting = line.contains("params.get(\"soak\")");
        // `install` is also the name of a binary.
        let has_other_names =
            file.ends_with("migration/verb_headers.rs") || file.ends_with("plan/effects/binaries.rs");
        !has_other_names && !is_setting && names.iter().any(|name| line.contains(name))
    });
    assert!(lines.is_empty(), "give the verb a `kind` in its header instead: {lines:#?}");
}

#[test]
fn only_the_sandbox_uses_the_script_engine() {
    let (sandbox, library) = SANDBOX;
    assert!(code(sandbox).iter().any(|(.., line)| uses(line, library)), "{sandbox} does not use `{library}`");
    for folder in CRATES {
        for (file, number, line) in code(&format!("{folder}/")) {
            let is_allowed = file.starts_with(sandbox) || !uses(&line, library);
            assert!(is_allowed, "{file}:{number}: only {sandbox} can use `{library}`");
        }
    }
}

#[test]
fn the_operations_need_no_library_for_command_lines_or_terminals() {
    for library in ["annotate-snippets", "anstream", "clap"] {
        assert!(dependencies("src").contains(library), "the command no longer uses {library}");
        for folder in CRATES.iter().filter(|folder| **folder != "src") {
            assert!(!dependencies(folder).contains(library), "{folder} must not depend on {library}");
        }
    }
}

#[test]
fn every_file_has_a_description() {
    let mut files: Vec<PathBuf> =
        CRATES.iter().chain(&["tests"]).flat_map(|folder| rust_files(&repository().join(folder))).collect();
    files.retain(|file| !is_test(file) && !fs::read_to_string(file).unwrap().starts_with("//!"));
    assert!(files.is_empty(), "these files must begin with `//!`: {files:?}");
}

/// Returns the last part of the path of a folder. For a crate, this is its name.
fn last_part(folder: &str) -> String {
    folder.rsplit('/').next().unwrap_or(folder).to_string()
}

/// Returns the dependencies of a crate without those of its tests.
fn dependencies(folder: &str) -> BTreeSet<String> {
    let root = if folder == "src" { repository().to_path_buf() } else { repository().join(folder) };
    let text = fs::read_to_string(root.join("Cargo.toml")).unwrap();
    let manifest: toml::Table = toml::from_str(&text).unwrap();
    manifest["dependencies"].as_table().unwrap().keys().cloned().collect()
}

/// Returns the lines of code in a file or folder, with their file and number. Omits comments, and the unit tests at
/// the end of a file, which can import more. Fails if the path does not exist.
#[track_caller]
fn code(place: &str) -> Vec<(String, usize, String)> {
    let path = repository().join(place);
    assert!(path.exists(), "a rule names `{place}`, which does not exist");
    let mut found = Vec::new();
    for file in rust_files(&path).iter().filter(|file| !is_test(file)) {
        let text = fs::read_to_string(file).unwrap();
        let lines = text.split("#[cfg(test)]\nmod tests {").next().unwrap_or_default().lines().enumerate();
        found.extend(
            lines.map(|(i, line)| {
                (short(file), i + 1, line.split("//").next().unwrap_or_default().to_string())
            }),
        );
    }
    found
}

/// Returns whether a line contains a name, but not as the end of a longer name.
fn uses(line: &str, name: &str) -> bool {
    line.match_indices(name)
        .any(|(i, _)| !line[..i].ends_with(|c: char| c.is_alphanumeric() || c == '_' || c == ':'))
}

/// Returns whether a file contains only tests, because of its name or because its parent module declares it with
/// `#[cfg(test)]`.
fn is_test(file: &Path) -> bool {
    let path = short(file);
    if path.ends_with("/tests.rs") || path.contains("/tests/") || path.contains("/benches/") {
        return true;
    }
    let stem = file.file_stem().unwrap_or_default().to_string_lossy();
    let declared = format!("#[cfg(test)]\nmod {stem};");
    let folder = file.parent().unwrap_or(file);
    ["lib.rs", "mod.rs"]
        .iter()
        .any(|above| fs::read_to_string(folder.join(above)).is_ok_and(|text| text.contains(&declared)))
}

/// Returns the Rust files in a folder and its subfolders, or the file itself.
fn rust_files(path: &Path) -> Vec<PathBuf> {
    if path.is_file() {
        return vec![path.to_path_buf()];
    }
    let mut files: Vec<PathBuf> = fs::read_dir(path)
        .unwrap()
        .map(|entry| entry.unwrap().path())
        .filter(|path| !path.ends_with("target"))
        .flat_map(|path| match path.is_dir() {
            true => rust_files(&path),
            false if path.extension().is_some_and(|extension| extension == "rs") => vec![path],
            false => Vec::new(),
        })
        .collect();
    files.sort();
    files
}

fn short(file: &Path) -> String {
    file.strip_prefix(repository()).unwrap_or(file).display().to_string()
}
