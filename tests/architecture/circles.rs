//! Refuses import circles between the top-level folders of a crate. A circle can also lead through top-level files. One
//! with a single folder in it is allowed, and unit tests do not count.

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use super::{CRATES, code};

/// The code of the files of a crate, by their paths below `src/`.
type Files = BTreeMap<String, String>;

/// The names that each top-level module takes from the root of its crate.
type Imports<'f> = BTreeMap<&'f str, BTreeSet<&'f str>>;

#[test]
fn the_folders_of_a_crate_do_not_import_each_other_in_a_circle() {
    let mut broken = Vec::new();
    for folder in CRATES {
        let root = if folder == "src" { "src/".to_string() } else { format!("{folder}/src/") };
        let mut files = Files::new();
        for (file, _, line) in code(&root) {
            files.entry(file[root.len()..].to_string()).or_default().push_str(&format!("{line}\n"));
        }
        broken.extend(circle(&files).map(|circle| format!("{root}: {circle}")));
    }
    assert!(broken.is_empty(), "{}", broken.join("\n"));
}

/// Returns the circle in a crate whose folder `a` uses the folder `b`. The file `b/deep.rs` has this code.
fn circle_with(code: &str) -> Option<String> {
    let files = [
        ("lib.rs", "mod a;\npub use a::inner::{One, Two};\npub use self::a::Three;\npub use own::Four;"),
        ("a/mod.rs", "use crate::b::Thing;"),
        ("b/deep.rs", code),
        ("between.rs", "use super::a;"),
        ("own.rs", "use crate::b;"),
    ];
    circle(&files.iter().map(|(path, code)| (path.to_string(), code.to_string())).collect())
}

#[test]
fn a_circle_is_found_in_each_form_of_a_path() {
    for code in [
        "use crate::a::One;",
        "fn f() { crate::a::f() }",
        "use crate::{own::{x, y},\n    a};",
        "use super::super::a;",
        "use crate::Two;",
        "use crate::Three;",
    ] {
        assert_eq!(circle_with(code).as_deref(), Some("a -> b -> a"), "{code}");
    }
    assert_eq!(circle_with("use crate::between;").as_deref(), Some("a -> b -> between -> a"));
}

#[test]
fn a_circle_needs_two_folders() {
    for code in ["use super::a;", "use crate::Four;", "use crate::{own::{x, a}};", "use other_crate::a;"] {
        assert_eq!(circle_with(code), None, "{code}");
    }
}

/// Describes the first circle through two folders.
fn circle(files: &Files) -> Option<String> {
    let imports = imports(files);
    let folders: BTreeSet<&str> = files.keys().filter_map(|path| Some(path.split_once('/')?.0)).collect();
    for first in &folders {
        for second in folders.iter().filter(|second| *second != first) {
            if let Some(there) = way(&imports, first, second)
                && let Some(back) = way(&imports, second, first)
            {
                return Some(format!("{first}{there}{back}"));
            }
        }
    }
    None
}

/// Describes the shortest chain of imports from one module to another: ` -> between -> to`.
fn way(imports: &Imports<'_>, from: &str, to: &str) -> Option<String> {
    let mut seen = BTreeSet::new();
    let mut open = VecDeque::from([(from, String::new())]);
    while let Some((module, way)) = open.pop_front() {
        if module == to {
            return Some(way);
        }
        for next in imports.get(module).into_iter().flatten() {
            if seen.insert(*next) {
                open.push_back((*next, format!("{way} -> {next}")));
            }
        }
    }
    None
}

/// Reads the imports of all modules. A name that `lib.rs` exports counts as its module.
fn imports(files: &Files) -> Imports<'_> {
    let exports = exports(&files["lib.rs"]);
    let mut imports = Imports::new();
    for (path, code) in files {
        let modules: Vec<&str> = path.trim_end_matches(".rs").trim_end_matches("/mod").split('/').collect();
        for root in ["crate::".to_string(), "super::".repeat(modules.len())] {
            let names = after(code, &root).into_iter().flat_map(first_names);
            let used = names.map(|name| exports.get(name).copied().unwrap_or(name));
            imports.entry(modules[0]).or_default().extend(used);
        }
    }
    imports
}

/// Returns the module of each name in a `use` of `lib.rs`.
fn exports(lib: &str) -> BTreeMap<&str, &str> {
    let mut exports = BTreeMap::new();
    for rest in after(lib, "use ") {
        let path = rest.split(';').next().unwrap_or_default();
        let module = first_name(path.trim_start_matches("crate::").trim_start_matches("self::"));
        for item in path.split(',') {
            let name = item.rsplit(|c: char| !is_of_name(c)).find(|word| !word.is_empty());
            exports.extend(name.map(|name| (name, module)));
        }
    }
    exports
}

/// Returns the rest of the code after each use of a text that is not the end of a longer name.
fn after<'c>(code: &'c str, text: &str) -> Vec<&'c str> {
    let starts = code.match_indices(text).map(|(at, _)| at).filter(|at| !code[..*at].ends_with(is_of_name));
    starts.map(|at| &code[at + text.len()..]).collect()
}

/// Returns the first name of the path at the start of some code. A group such as `{a::{b, c}, d}` has one for each path.
fn first_names(code: &str) -> Vec<&str> {
    if !code.starts_with('{') {
        return vec![first_name(code)];
    }
    let mut names = Vec::new();
    let mut depth = 0;
    for (at, c) in code.char_indices() {
        depth += i32::from(c == '{') - i32::from(c == '}');
        match (depth, c) {
            (0, _) => break,
            (1, '{' | ',') => names.push(first_name(&code[at + 1..])),
            _ => {}
        }
    }
    names
}

fn first_name(code: &str) -> &str {
    code.trim_start().split(|c: char| !is_of_name(c)).next().unwrap_or_default()
}

fn is_of_name(c: char) -> bool {
    c.is_alphanumeric() || c == '_'
}

#[test]
fn the_files_of_a_drain_do_not_import_each_other_in_a_circle() {
    let mut files = Files::new();
    for (file, _, line) in code("stdlib/src/") {
        let module = file["stdlib/src/".len()..].trim_end_matches(".rs").trim_end_matches("/mod");
        if module.starts_with("workloads") || module.starts_with("node/drain") {
            files.entry(module.replace('/', "::")).or_default().push_str(&format!("{line}\n"));
        }
    }

    let imports: Imports<'_> =
        files.keys().map(|module| (module.as_str(), used_files(&files, module))).collect();
    assert!(imports["node::drain::pass"].contains("workloads::eviction"));
    for (module, used) in &imports {
        let back = used.iter().find_map(|next| Some((next, way(&imports, next, module)?)));
        assert_eq!(back, None, "{module}");
    }
}

/// Returns the other files that a module names in a `use`, and those of its own submodules that it calls.
fn used_files<'f>(files: &'f Files, module: &str) -> BTreeSet<&'f str> {
    let code = &files[module];
    let mut paths = Vec::new();
    for rest in after(code, "use ") {
        let path = rest.split(';').next().unwrap_or_default();
        let (start, group) = path.split_at(path.find('{').unwrap_or(path.len()));
        paths.extend(first_names(group).into_iter().map(|name| format!("{start}{name}")));
    }
    paths.extend(after(code, "mod ").into_iter().map(first_name).map(|child| format!("{child}::")));
    paths.retain(|path| !path.ends_with("::") || !after(code, path).is_empty());

    let mut used = BTreeSet::new();
    for path in paths {
        let mut names = Vec::from_iter(module.split("::"));
        for name in path.split("::") {
            match name {
                "crate" => names.clear(),
                "super" => _ = names.pop(),
                "self" => {}
                name => names.push(name),
            }
        }
        let file = (0..=names.len()).rev().find_map(|end| files.get_key_value(&names[..end].join("::")));
        used.extend(file.map(|(name, _)| name.as_str()).filter(|name| *name != module));
    }
    used
}
