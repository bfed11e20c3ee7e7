//! Generates `docs/settings.md` from the declarations in the shipped modules, playbooks and extensions.

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};

use dsl::program::{ExprKind, Param};
use dsl::source::Sources;
use dsl::value::Value;
use expect_test::expect_file;
use operations::library::{modules, shipped};
use operations::playbook::compile;

use crate::support::Kup;

const START: &str = "# Settings

<!-- tests/docs/settings.rs generates this page from the shipped modules, playbooks and extensions. -->

Change a setting with `--set NAME=VALUE`, as in `--set batch=3`, or put several into a TOML file for `--values FILE`. `--window`, `--failures` and \
`--way-back` are short for the settings with these names. `kup doc std/kubeadm-minor` lists the settings that one playbook accepts.

## Shared settings

These belong to modules, and apply to the playbooks that use them.
";

/// The module with `batch`, `canary` and `soak`, which most readers look for.
const FIRST_MODULE: &str = "std/schedule";

/// The line of each setting, by the text of the file that declares it and its position there.
#[derive(Default)]
struct Rows(BTreeMap<String, BTreeMap<u32, String>>);

#[test]
fn the_page_has_each_setting_with_its_default() {
    let mut rows = Rows::default();
    let extensions = shipped::extensions().map(|one| PathBuf::from(format!("std/{}", one.name)));
    rows.add("std/kubeadm-minor", &extensions.collect::<Vec<_>>());
    for playbook in shipped::all() {
        rows.add(&format!("std/{}", playbook.name), &[]);
    }

    let mut modules = modules().to_vec();
    modules.sort_by_key(|(name, _)| *name != FIRST_MODULE);
    let mut page = START.to_string();
    for (name, text) in modules {
        page += &rows.section(&format!("Module {name}"), text);
    }
    page +=
        "\n## Settings of one playbook\n\nWith a version on the command line, kup sets `target` itself.\n";
    for playbook in shipped::all() {
        page += &rows.section(&format!("std/{}", playbook.name), playbook.text);
    }
    page += "\n## Settings of extensions\n";
    for extension in shipped::extensions() {
        page += &rows.section(&format!("std/{}", extension.name), extension.text);
    }
    expect_file!["../../docs/settings.md"].assert_eq(&page);
}

#[test]
fn the_help_of_an_upgrade_leads_to_all_settings() {
    let kup = Kup::new();
    let help = kup.run("upgrade -h").exits(0).stdout.split_whitespace().collect::<Vec<_>>().join(" ");
    for words in ["batch=", "canary=", "soak=", "`kup doc settings`"] {
        assert!(help.contains(words), "{words} is not in {help}");
    }

    let page = kup.run("doc settings --source").exits(0).stdout;
    let listed: BTreeSet<&str> =
        page.lines().filter_map(|row| row.strip_prefix("- `")?.split('`').next()).collect();
    let playbooks = shipped::all().chain(shipped::extensions()).map(|one| one.text);
    for text in playbooks.chain(modules().iter().map(|(_, text)| *text)) {
        for name in text.lines().filter_map(|line| line.strip_prefix("param ")?.split(':').next()) {
            assert!(listed.contains(name), "`kup doc settings` lacks `{name}`");
        }
    }
}

impl Rows {
    /// Adds the parameters of a playbook, its modules and its extensions.
    fn add(&mut self, playbook: &str, extensions: &[PathBuf]) {
        let checked = compile::read(Path::new(playbook), &[], extensions).unwrap();
        for param in &checked.program.as_ref().expect(playbook).params {
            let of_file = self.0.entry(checked.sources.text(param.span.file).to_string()).or_default();
            of_file.insert(param.span.start, row(param, &checked.sources));
        }
    }

    /// Returns the section for the file with this text, or nothing if it declares no setting.
    fn section(&self, title: &str, text: &str) -> String {
        let Some(rows) = self.0.get(text) else { return String::new() };
        format!("\n### {title}\n\n{}", rows.values().map(String::as_str).collect::<String>())
    }
}

/// Returns a list item. A table with long defaults, such as URLs, would not fit a terminal.
fn row(Param { name, ty, default, doc, .. }: &Param, sources: &Sources) -> String {
    assert!(!doc.is_empty(), "`{name}` has no comment");
    let default = match default {
        None => "required".to_string(),
        Some(value) if matches!(value.kind, ExprKind::Literal(Value::None)) => {
            "not set by default".to_string()
        }
        Some(value) => format!("default `{}`", sources.slice(value.span)),
    };
    let ty = ty.to_string();
    format!("- `{name}` ({}; {default}): {}\n", ty.trim_end_matches('?'), doc.replace('\n', " "))
}
