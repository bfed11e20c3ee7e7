//! The dated tables: facts that age faster than the program, such as bad releases and removed flags. Each table is built
//! in, and a file with the same name and a newer date can replace it for this process.
//!
//! A new table needs `known_until`, a `table!`, and an entry in `ALL`.

mod migration;

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};
use std::sync::Mutex;

use jiff::civil::Date;
use runtime::file;
use runtime::hinted_error::HintedError;
use runtime::syntax::toml_mistake;
use serde::Deserialize;

use crate::dated_table::{AnyTable, lock};
use crate::{api, components, etcd, host, kubeadm, preflight, release, scheduling, workloads};

/// All tables. A test fails if one is missing.
static ALL: &[&dyn AnyTable] = &[
    &api::errors::TABLE,
    &workloads::gates::TABLE,
    &etcd::releases::TABLE,
    &host::failure::TABLE,
    &host::runtimes::TABLE,
    &kubeadm::edits::TABLE,
    &kubeadm::emulation::TABLE,
    &kubeadm::expected_pod::TABLE,
    &components::installers::TABLE,
    &kubeadm::overwrite_edits::TABLE,
    &kubeadm::options::TABLE,
    &components::settings::TABLE,
    &scheduling::pdb_operators::TABLE,
    &preflight::check_addons::TABLE,
    &release::bad_releases::TABLE,
    &release::removed_flags::TABLE,
    &preflight::changed_behavior::TABLE,
    &preflight::check_images::TABLE,
    &preflight::check_machines::TABLE,
    &preflight::removed_apis::TABLE,
    &release::RELEASES,
    &release::patches::TABLE,
];

const EXAMPLES: &str = "`kup tables --write DIR` exports the built-in data tables as examples";

static IN_USE: Mutex<Tables> = Mutex::new(Tables { newer: BTreeMap::new(), unused: Vec::new() });

/// The checked text of a table.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TableFile {
    /// The name of the file, such as `bad_releases.toml`.
    pub name: String,
    /// Where the text comes from, for messages.
    pub origin: String,
    /// The day on which the table was last compared with its sources.
    pub known_until: Date,
    /// The text, with Unix line ends.
    pub text: String,
    rows: usize,
}

impl TableFile {
    /// Checks a text for the table with this name.
    pub fn new(name: &str, origin: &str, text: &str) -> Result<TableFile, HintedError> {
        #[derive(Deserialize)]
        struct TableHead {
            known_until: Date,
        }
        let broken = |why: String| {
            HintedError::new(format!("cannot use the table `{name}` from {origin}: {why}"), EXAMPLES)
        };
        let table = find(name).ok_or_else(|| broken("kup has no table with this name".to_string()))?;
        let text = text.replace("\r\n", "\n");
        let mistake = |e: toml::de::Error| broken(toml_mistake(&text, e.span(), e.message()));
        let TableHead { known_until } = toml::from_str(&text).map_err(mistake)?;
        table.check(&text).map_err(mistake)?;
        let mut all: toml::Table = toml::from_str(&text).map_err(mistake)?;
        migration::take(name, &mut all);
        if let Some(runtimes) = migration::add(host::runtimes::TABLE.built_in().1, name, &text) {
            host::runtimes::TABLE.check(&runtimes).map_err(|error| broken(error.message().to_string()))?;
        }
        let given = keys(&all);
        let known = keys(&table.built_in().1.parse().unwrap_or_default());
        // The parser would skip a key with a typo, or one that only a newer kup understands.
        if let Some(key) = given.difference(&known).next() {
            return Err(broken(format!("this kup version does not support the key `{key}`")));
        }
        if let Some(key) = known.difference(&given).find(|key| !key.contains("[]")) {
            return Err(broken(format!("the key `{key}` is missing")));
        }
        let rows = all.values().filter_map(toml::Value::as_array).map(Vec::len).sum();
        Ok(TableFile { name: name.to_string(), origin: origin.to_string(), known_until, text, rows })
    }

    /// Returns the table that this one replaces.
    fn built_in(&self) -> TableFile {
        built_in(find(&self.name).expect("`new` has found the name"))
    }
}

/// Names the table with its date and its origin.
impl std::fmt::Display for TableFile {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "the table `{}` ({}) from {}", self.name, self.known_until, self.origin)
    }
}

fn find(name: &str) -> Option<&'static dyn AnyTable> {
    ALL.iter().copied().find(|table| table.built_in().0 == name)
}

fn built_in(table: &dyn AnyTable) -> TableFile {
    let (name, text) = table.built_in();
    TableFile::new(name, "kup itself", text).expect("a test reads all tables")
}

/// Returns the keys of a table at all depths, such as `newest` and `release[].from`.
fn keys(table: &toml::Table) -> BTreeSet<String> {
    let mut found = BTreeSet::new();
    for (key, value) in table {
        let inner = value.as_table().into_iter().flat_map(keys).map(|inner| format!("{key}.{inner}"));
        let rows = value.as_array().into_iter().flatten().filter_map(toml::Value::as_table);
        found.extend(inner.chain(rows.flat_map(keys).map(|inner| format!("{key}[].{inner}"))));
        found.insert(key.clone());
    }
    found
}

/// A choice of tables. By default, all are built in.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Tables {
    /// The tables that replace built-in ones, by their names.
    pub newer: BTreeMap<String, TableFile>,
    /// A sentence for each file that is older than the table in use.
    pub unused: Vec<String>,
}

impl Tables {
    /// Reads the `.toml` files of folders, and chooses the newest text of each table. Each folder comes with its path for
    /// messages, which differs while a package is in a temporary folder.
    pub fn read(folders: &[(PathBuf, PathBuf)]) -> Result<Tables, HintedError> {
        let mut files = Vec::new();
        for (folder, shown) in folders {
            files.extend(read_folder(folder, shown)?);
        }
        files.sort_by_key(|file| Reverse(file.known_until));
        let mut tables = Tables::default();
        for file in files {
            let other = tables.newer.get(&file.name).cloned();
            let best = other.clone().unwrap_or_else(|| file.built_in());
            if file.known_until < best.known_until {
                tables.unused.push(format!("{file} is not used, because {best} is newer"));
            } else if file.text != best.text && other.is_some() {
                let hint = "remove one of them, or give the right one a later `known_until`";
                return Err(HintedError::new(format!("{file} differs from {best}"), hint));
            } else if file.text != best.text {
                tables.newer.insert(file.name.clone(), file);
            }
        }
        Ok(tables)
    }

    /// Returns the choice of this process.
    pub fn in_use() -> Tables {
        lock(&IN_USE).clone()
    }

    /// Lets all verbs of this process read these tables from now on.
    pub fn activate(self) {
        let mut in_use = lock(&IN_USE);
        if in_use.newer != self.newer {
            for table in ALL {
                table.set_text(self.text_of(*table));
            }
        }
        *in_use = self;
    }

    /// Returns the text that replaces a built-in table.
    fn text_of(&self, table: &dyn AnyTable) -> Option<String> {
        let (name, built_in) = table.built_in();
        let mut text = self.newer.get(name).map(|file| file.text.clone());

        if name == migration::RUNTIMES {
            for file in self.newer.values() {
                text = migration::add(text.as_deref().unwrap_or(built_in), &file.name, &file.text).or(text);
            }
        }
        text
    }

    /// Returns each table, whether it is built in or not.
    pub fn all(&self) -> Vec<TableFile> {
        let chosen = |table: &&dyn AnyTable| self.newer.get(table.built_in().0).cloned();
        ALL.iter().map(|table| chosen(table).unwrap_or_else(|| built_in(*table))).collect()
    }

    /// Returns the texts of the tables that are not built in, by their names. A plan keeps them.
    pub fn texts(&self) -> BTreeMap<String, String> {
        self.newer.iter().map(|(name, file)| (name.clone(), file.text.clone())).collect()
    }

    /// Returns a sentence for each table that is not built in.
    pub fn notes(&self) -> Vec<String> {
        let note = |file: &TableFile| match file.built_in().rows {
            rows if file.rows < rows => format!(
                "kup uses {file}; it replaces the whole built-in table, but has only {} of {rows} rows",
                file.rows
            ),
            _ => format!("kup uses {file}"),
        };
        self.newer.values().map(note).collect()
    }
}

fn read_folder(folder: &Path, shown: &Path) -> Result<Vec<TableFile>, HintedError> {
    let failed = |path: &Path, e: std::io::Error| {
        let hint = "check `$KUP_TABLES` and the files in that directory";
        HintedError::new(format!("cannot read tables from `{}`: {e}", path.display()), hint)
    };
    let origin = format!("`{}`", shown.display());
    let mut files = Vec::new();
    for entry in std::fs::read_dir(folder).map_err(|e| failed(folder, e))? {
        let entry = entry.map_err(|e| failed(folder, e))?;
        let name = entry.file_name().to_string_lossy().into_owned();
        if name.ends_with(".toml") && !name.starts_with('.') {
            let text = file::read_text(&entry.path()).map_err(|e| failed(&entry.path(), e))?;
            files.push(TableFile::new(&name, &origin, &text)?);
        }
    }
    if files.is_empty() {
        return Err(HintedError::new(format!("{origin} contains no data tables"), EXAMPLES));
    }
    files.sort_by(|a, b| a.name.cmp(&b.name));
    Ok(files)
}

#[cfg(test)]
mod tests {
    use super::*;

    const NAME: &str = "bad_releases.toml";

    fn dated(day: &str) -> String {
        let own = built_in(find(NAME).unwrap());
        own.text.replace(&own.known_until.to_string(), day)
    }

    /// Reads one folder for each text.
    fn read(texts: &[&str]) -> Result<Tables, HintedError> {
        let folders: Vec<_> = texts.iter().map(|_| tempfile::tempdir().unwrap()).collect();
        for (folder, text) in folders.iter().zip(texts) {
            std::fs::write(folder.path().join(NAME), text).unwrap();
        }
        Tables::read(&folders.iter().map(|folder| (folder.path().into(), "here".into())).collect::<Vec<_>>())
    }

    #[test]
    fn the_moved_rows_of_an_older_table_are_checked_and_used() {
        let name = "machines.toml";
        let text = built_in(find(name).unwrap()).text + "\n[[runtime]]\nname = 'docker'\nfrom = 'v1.30'\n";
        assert!(TableFile::new(name, "here", &text).is_err());

        let file = TableFile::new(name, "here", &(text + "weight = 'refuse'\nwhat = 'our rule'\n")).unwrap();
        let tables = Tables { newer: [(name.to_string(), file)].into(), unused: Vec::new() };
        assert!(tables.text_of(&host::runtimes::TABLE).unwrap().contains("our rule"));
    }

    #[test]
    fn the_newest_table_is_chosen_and_older_ones_are_named() {
        let tables = read(&[&dated("2090-01-01"), &dated("2091-01-01"), &dated("2001-01-01")]).unwrap();
        assert_eq!(tables.newer[NAME].known_until.to_string(), "2091-01-01");
        assert_eq!(tables.unused.len(), 2);
        let old = read(&[&dated("2001-01-01")]).unwrap();
        assert!(old.newer.is_empty() && old.unused[0].contains("from kup itself is newer"), "{old:?}");
    }

    #[test]
    fn a_copy_of_a_built_in_table_changes_nothing() {
        let copy = format!("\u{feff}{}", find(NAME).unwrap().built_in().1.replace('\n', "\r\n"));
        assert_eq!(read(&[&copy]), Ok(Tables::default()));
    }

    #[test]
    fn a_broken_table_is_refused_with_the_cause() {
        let new = dated("2090-01-01");
        for (text, cause) in [
            (new.replace("\"refuse\"", "\"never\""), "unknown variant `never`"),
            (new.replace("known_until", "until"), "missing field `known_until`"),
            (format!("{new}\n[[relase]]\n"), "does not support the key `relase`"),
            (format!("{new}\n[[release"), "line "),
        ] {
            let error = read(&[&text]).unwrap_err().message;
            assert!(error.contains(cause) && error.contains(NAME), "{error}");
        }
        assert!(read(&[&new, &format!("{new}# other\n")]).unwrap_err().message.contains("differs from"));
    }

    #[test]
    fn a_table_of_versions_may_still_have_the_kubelet_skew() {
        let text = format!("kubelets_behind = 3\n{}", find("versions.toml").unwrap().built_in().1);
        assert!(TableFile::new("versions.toml", "t", &text).is_ok());
    }

    #[test]
    fn a_table_with_fewer_rows_is_named() {
        let short = read(&["known_until = \"2090-01-01\"\nnewest = \"v1.40\"\nrelease = []\n"]).unwrap();
        assert!(short.notes()[0].contains("has only 0 of"), "{:?}", short.notes());
    }
}
