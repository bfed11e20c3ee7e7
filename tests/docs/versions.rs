//! All examples upgrade from `EXAMPLE_VERSION` to `EXAMPLE_TARGET`. After a change of these constants, `UPDATE_EXPECT=1`
//! moves the examples. `versions.txt` has the two versions from which it moves them.
//!
//! In a page, a version in a code block or in backticks is an example. Write a fact about a version as plain text.

use std::fs;
use std::path::Path;

use operations::options::sim::{EXAMPLE_TARGET, EXAMPLE_VERSION};

use crate::support::repository;

/// The files and folders with examples.
const PLACES: [&str; 8] = [
    "README.md",
    "docs",
    "dsl/reference.md",
    "justfile",
    "operations/src",
    "playbooks",
    "src",
    "tests/docs/picture.py",
];

/// The files whose versions are measured, generated, or defined there.
const EXEMPT: [&str; 7] = [
    "docs/commands.md",
    "docs/json.md",
    "docs/measurements.md",
    "docs/run.svg",
    "docs/settings.md",
    "operations/src/options/sim.rs",
    "operations/src/plan/default_cluster.rs",
];

/// The version of a cluster, and its target.
type Pair<'v> = [&'v str; 2];

#[test]
fn every_example_has_the_versions_of_the_examples() {
    let record = repository().join("tests/docs/versions.txt");
    let recorded = fs::read_to_string(&record).unwrap();
    let old: Pair<'_> = recorded.trim().split_once(' ').unwrap().into();
    let updates = std::env::var_os("UPDATE_EXPECT").is_some();
    let mut wrong = Vec::new();
    for file in PLACES.into_iter().flat_map(files) {
        let path = repository().join(&file);
        let text = fs::read_to_string(&path).unwrap();
        let moved = with_versions(&file, &text, old, [EXAMPLE_VERSION, EXAMPLE_TARGET]);
        if updates && moved != text {
            fs::write(&path, moved).unwrap();
        } else {
            let changed = text.lines().zip(moved.lines()).filter(|(before, after)| before != after);
            wrong.extend(changed.map(|(line, _)| format!("{file}: {line}")));
        }
    }
    if updates {
        fs::write(record, format!("{EXAMPLE_VERSION} {EXAMPLE_TARGET}\n")).unwrap();
    }
    assert!(wrong.is_empty(), "use {EXAMPLE_VERSION} and {EXAMPLE_TARGET}:\n{}", wrong.join("\n"));
}

#[test]
fn the_next_release_moves_the_examples_and_keeps_the_facts() {
    let moved = |file, text| with_versions(file, text, ["v1.36.8", "v1.37.3"], ["v1.37.10", "v1.38.2"]);
    for (file, before, after) in [
        ("a.md", "Since v1.37: `v1.37`, `1.37.3-1.1`", "Since v1.37: `v1.38`, `1.38.2-1.1`"),
        ("a.md", "```\n1+1@v1.36.8 v1.37...\n```\nv1.36", "```\n1+1@v1.37.10 v1.38...\n```\nv1.36"),
        ("a.md", "`v1.33.4 1.17.4 10.1.36.8 1.45`", "`v1.38.2 1.17.4 10.1.36.8 1.45`"),
        ("playbooks/a.kup", "# in v1.37\n#   kup upgrade v1.37", "# in v1.37\n#   kup upgrade v1.38"),
        ("src/a.rs", "\"v1.37\"\nmod tests {\n\"v1.37\"", "\"v1.38\"\nmod tests {\n\"v1.37\""),
    ] {
        assert_eq!(moved(file, before), after);
    }
}

/// Returns the files at a place, without tests, links and hidden files.
fn files(place: &str) -> Vec<String> {
    let path = repository().join(place);
    let name = Path::new(place).file_stem().unwrap().to_str().unwrap();
    if EXEMPT.contains(&place)
        || name.ends_with("tests")
        || name == "testing"
        || name.starts_with('.')
        || path.is_symlink()
    {
        return Vec::new();
    }
    let Ok(entries) = fs::read_dir(path) else { return vec![place.to_string()] };
    entries.flat_map(|entry| files(&format!("{place}/{}", entry.unwrap().file_name().display()))).collect()
}

/// Returns the text of a file with the new versions in its examples.
fn with_versions(file: &str, text: &str, old: Pair<'_>, new: Pair<'_>) -> String {
    let (text, tests) = text.split_at(text.find("\nmod tests {").unwrap_or(text.len()));
    let mut is_in_block = false;
    let mut result = String::new();
    for line in text.split_inclusive('\n') {
        is_in_block ^= line.trim_start().starts_with("```");
        for (i, part) in line.split_inclusive('`').enumerate() {
            let is_example = if file.ends_with(".md") {
                is_in_block || i % 2 == 1
            } else {
                is_example_line(file, line.trim())
            };
            result += &if is_example { moved(part, old, new) } else { part.to_string() };
        }
    }
    result + tests
}

fn is_example_line(file: &str, line: &str) -> bool {
    if file.ends_with(".rs") {
        // The comments of the arguments are the help.
        !line.starts_with("//") || file.starts_with("src/cli/args")
    } else if Path::new(file).parent() == Some(Path::new("playbooks")) {
        line.starts_with("#   ") || line.starts_with("param ")
    } else {
        true
    }
}

/// Replaces each version of Kubernetes. A version becomes the target, unless it is that of the old or the new cluster.
fn moved(text: &str, old: Pair<'_>, new: Pair<'_>) -> String {
    let minor_of = |version: &str| version.split('.').nth(1).and_then(|minor| minor.parse::<u32>().ok());
    let is_in_word = |c: char| c.is_ascii_alphanumeric() || c == '.';
    let words = text.split_inclusive(|c| !is_in_word(c)).map(|word| {
        let version = word.trim_start_matches('v').trim_end_matches(|c: char| !c.is_ascii_alphanumeric());
        let minor = minor_of(version);
        let is_fraction = !word.starts_with('v') && version.split('.').count() < 3;
        if is_fraction || !version.starts_with("1.") || !matches!(minor, Some(27..=69)) {
            return word.to_string();
        }
        let is_cluster =
            minor == minor_of(old[0]) || (minor == minor_of(new[0]) && minor != minor_of(old[1]));
        let wanted = if is_cluster { new[0] } else { new[1] };
        let numbers = wanted.trim_start_matches('v').split('.').take(version.split('.').count());
        word.replace(version, &numbers.collect::<Vec<_>>().join("."))
    });
    words.collect()
}

#[test]
fn the_examples_are_one_minor_upgrade_between_good_releases_with_support() {
    let patches = stdlib::release::patches::PatchReleases::known();
    let [from, to] = [EXAMPLE_VERSION, EXAMPLE_TARGET].map(|text| dsl::written::version(text).unwrap());
    assert_eq!(from.minor + 1, to.minor);
    for version in [from, to] {
        assert!(patches.released.contains_key(&version), "{version}");
        assert_eq!(patches.why_bad(&version), None, "{version}");
        assert_eq!(stdlib::release::support_ended(version.minor(), patches.known_until), None, "{version}");
    }
}
