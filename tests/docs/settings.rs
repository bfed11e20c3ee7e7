//! Generates `docs/settings.md` from the declarations in the shipped modules.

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

<!-- tests/docs/settings.rs generates this page from the shipped modules. -->

Settings control how a playbook runs. Pass them with `--set NAME=VALUE`, or put them in a TOML file for `--values FILE`:

```sh
kup upgrade v1.37 --set batch=3 --set soak=10m
```

`--window`, `--failures` and `--rollback-window` are shortcuts for the settings with these names, and `kup run FILE v1.37` sets \
`target`. A playbook or extension can have more settings, and its own defaults: `kup doc std/NAME` lists them, \
as in `kup doc std/etcd-backup`.

## Shared settings

A values file can contain these for any playbook. If a playbook \
would ignore a protection that you set, such as `window` or `batch`, kup refuses the plan.
";

/// The shared settings by task, with the most used ones first.
const GROUPS: [(&str, &str); 9] = [
    ("Batches and canaries", "batch canary soak canary_question canary_pods first_workers move_once"),
    ("Maintenance windows and failures", "window failures"),
    ("Rollback and backup", "rollback_window snapshots encrypt_to unsaved"),
    (
        "Drains",
        "drain_timeout gpu_drain_timeout emptydir unmanaged grace bypass_pdbs job_wait job_selector in_place",
    ),
    ("Workload downtime", "url max_downtime surge health recovery_timeout gates balancer_wait"),
    ("API downtime", "max_api_downtime graceful_shutdown api_leave api_join"),
    ("Add-ons, etcd and the container runtime", "addons charts conflicts etcd_patch container_runtime"),
    ("Mirrors and versions", "mirror key runtime_mirror windows_from candidates"),
    (
        "kubeadm and extra steps",
        "patches skip_phases ignore_preflight_errors overwrite_edits omitted turn_off",
    ),
];

/// Defaults that would be unclear as they are written, and their words.
const DEFAULTS: [(&str, &str); 7] = [
    ("[]", "empty by default"),
    ("nodes", "default: all nodes"),
    ("workers", "default: all workers"),
    ("first(etcd)", "default: the first member"),
    ("first(control_plane).apiserver", "default: the control plane version"),
    ("snapshots", "default: the value of `snapshots`"),
    ("windows", "default `\"https://dl.k8s.io/release\"`"),
];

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

    let mut page = START.to_string();
    let mut listed = BTreeSet::new();
    let shared: Vec<&str> = modules().iter().flat_map(|(_, text)| rows.of(text)).collect();
    for (title, names) in GROUPS {
        let row_of = |name: &str| *shared.iter().find(|row| row.split('`').nth(1) == Some(name)).expect(name);
        page += &section(title, names.split(' ').map(row_of).collect(), &mut listed);
    }
    for row in &shared {
        assert!(listed.contains(row), "add this setting to `GROUPS`: {row}");
    }

    expect_file!["../../docs/settings.md"].assert_eq(&page);
}

#[test]
fn the_help_of_an_upgrade_leads_to_the_shared_settings() {
    let kup = Kup::new();
    let help = kup.run("upgrade -h").exits(0).stdout.split_whitespace().collect::<Vec<_>>().join(" ");
    for words in ["batch=", "canary=", "soak=", "`kup doc settings`"] {
        assert!(help.contains(words), "{words} is not in {help}");
    }

    let page = kup.run("doc settings --source").exits(0).stdout;
    let listed: BTreeSet<&str> =
        page.lines().filter_map(|row| row.strip_prefix("- `")?.split('`').next()).collect();
    for name in modules().iter().flat_map(|(_, text)| parameters(text)) {
        assert!(listed.contains(name), "`kup doc settings` lacks `{name}`");
    }
}

fn parameters(text: &str) -> impl Iterator<Item = &str> {
    text.lines().filter_map(|line| line.strip_prefix("param ")?.split(':').next())
}

impl Rows {
    /// Adds the parameters of a playbook, its modules and its extensions.
    fn add(&mut self, playbook: &str, extensions: &[PathBuf]) {
        let checked = compile::read(Path::new(playbook), &[], extensions).unwrap();
        let params = &checked.program.as_ref().expect(playbook).params;
        for param in params.iter() {
            let of_file = self.0.entry(checked.sources.text(param.span.file).to_string()).or_default();
            of_file.insert(param.span.start, row(param, &checked.sources));
        }
    }

    /// Returns the lines for the file with this text.
    fn of(&self, text: &str) -> Vec<&str> {
        self.0.get(text).into_iter().flat_map(BTreeMap::values).map(String::as_str).collect()
    }
}

/// Returns a section with the rows that are not listed yet, or nothing if there are none.
fn section<'r>(title: &str, mut rows: Vec<&'r str>, listed: &mut BTreeSet<&'r str>) -> String {
    rows.retain(|row| listed.insert(*row));
    if rows.is_empty() { String::new() } else { format!("\n### {title}\n\n{}\n", rows.join("\n")) }
}

/// Returns a list item. A table with long defaults, such as URLs, would not fit a terminal.
fn row(Param { name, ty, default, doc, .. }: &Param, sources: &Sources) -> String {
    assert!(!doc.is_empty(), "`{name}` has no comment");
    let default = match default {
        None => "required".to_string(),
        Some(value) if matches!(value.kind, ExprKind::Literal(Value::None)) => {
            "not set by default".to_string()
        }
        Some(value) => default_in_words(sources.slice(value.span), doc),
    };
    let ty = ty.to_string();
    format!("- `{name}` ({}; {default}): {}", ty.trim_end_matches('?'), doc.replace('\n', " "))
}

/// Describes a default. Only a value appears as it is written, because a reader cannot pass an expression to `--set`.
fn default_in_words(written: &str, doc: &str) -> String {
    let is_computed =
        written.contains('(') && !written.starts_with(['"', '[']) && !written.starts_with("env(");
    if is_computed && doc.contains("default") {
        return "optional".to_string();
    }
    if let Some((_, words)) = DEFAULTS.iter().find(|(expression, _)| *expression == written) {
        return (*words).to_string();
    }
    assert!(!is_computed, "describe the default `{written}` in its comment, or add it to `DEFAULTS`");
    format!("default `{written}`")
}
