//! Users' tables of 0.3.0 and 0.4.0 have rows about container runtimes. They count as rows of `runtimes.toml`.

use toml::{Table, Value};

/// The table that has these rows now.
pub(super) const RUNTIMES: &str = "runtimes.toml";

const MACHINES: &str = "machines.toml";
const SETTINGS: &str = "settings.toml";

/// Removes the moved rows from a table, and returns them.
pub(super) fn take(name: &str, table: &mut Table) -> Table {
    // Exports had this constant up to 0.9.0.
    table.remove("kubelets_behind");

    let keys: &[&str] = match name {
        MACHINES => &["runtime"],
        SETTINGS => &["runtime", "broken_setting"],
        _ => &[],
    };
    keys.iter().filter_map(|key| table.remove_entry(*key)).collect()
}

/// Returns the text of `runtimes.toml` with the moved rows of another table, or `None` if that has none.
pub(super) fn add(runtimes: &str, name: &str, text: &str) -> Option<String> {
    let mut moved = take(name, &mut text.parse().ok()?);
    if moved.is_empty() {
        return None;
    }
    let mut runtimes: Table = runtimes.parse().ok()?;

    for row in take_rows(&mut moved, "runtime") {
        if name == MACHINES {
            add_need(rows(&mut runtimes, "need")?, row);
        } else {
            set_images(rows(&mut runtimes, "runtime")?, row);
        }
    }
    for row in take_rows(&mut moved, "broken_setting") {
        add_broken_setting(rows(&mut runtimes, "broken_setting")?, row);
    }
    Some(runtimes.to_string())
}

fn add_need(needs: &mut Vec<Value>, mut row: Table) {
    if let Some(name) = row.remove("name") {
        row.insert("runtime".to_string(), name);
    }

    // The last row that applies counts. A refusal must win, and a note must not hide a warning.
    let is_refusal = row.get("weight").and_then(Value::as_str) == Some("refuse");
    needs.insert(if is_refusal { needs.len() } else { 0 }, Value::Table(row));
}

fn set_images(runtimes: &mut [Value], mut row: Table) {
    let name = row.remove("name");
    let runtime = runtimes.iter_mut().find(|runtime| runtime.get("name") == name.as_ref());
    if let Some(Value::Table(runtime)) = runtime {
        runtime.insert("images".to_string(), Value::Table(row));
    }
}

/// The old row lists its releases, and a new one has a range.
fn add_broken_setting(settings: &mut Vec<Value>, mut row: Table) {
    let Some(Value::Array(releases)) = row.remove("releases") else { return };
    for release in releases.iter().filter_map(Value::as_str) {
        let Some((minor, patch)) = release.rsplit_once('.') else { continue };
        let next = patch.parse().map_or(0, |patch: u32| patch.saturating_add(1));

        let mut setting = row.clone();
        setting.insert("from".to_string(), release.into());
        setting.insert("below".to_string(), format!("{minor}.{next}").into());
        settings.push(Value::Table(setting));
    }
}

fn rows<'a>(table: &'a mut Table, key: &str) -> Option<&'a mut Vec<Value>> {
    table.get_mut(key)?.as_array_mut()
}

fn take_rows(table: &mut Table, key: &str) -> Vec<Table> {
    let Some(Value::Array(rows)) = table.remove(key) else { return Vec::new() };
    rows.iter().filter_map(Value::as_table).cloned().collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::dated_table::AnyTable;
    use crate::host::runtimes::{self, AgeSeverity};

    fn with(name: &str, rows: &str) -> runtimes::RuntimeTable {
        toml::from_str(&add(runtimes::TABLE.built_in().1, name, rows).unwrap()).unwrap()
    }

    #[test]
    fn an_own_refusal_of_a_runtime_still_wins() {
        let row = "[[runtime]]\nname = 'containerd'\nfrom = 'v1.30'\nwhat = 'ours'\nweight = ";

        let last = with(MACHINES, &format!("{row}'refuse'")).need.pop().unwrap();
        assert_eq!((&*last.runtime, last.weight, &*last.what), ("containerd", AgeSeverity::Refuse, "ours"));
        assert_eq!(with(MACHINES, &format!("{row}'note'")).need[0].what, "ours");
    }

    #[test]
    fn an_own_folder_of_images_and_an_own_broken_setting_still_count() {
        let images = "[[runtime]]\nname = 'cri-o'\nfile = '/etc/a'\nkey = ['b']\ndefault = '/data'\n";
        let broken = "[[broken_setting]]\nreleases = ['2.3.9']\nkey = ['c']\nwhat = 'ours'\nhint = 'd'\n";
        let table = with(SETTINGS, &format!("{images}{broken}"));

        assert_eq!(table.runtime[1].usual_images(), "/data");
        let setting = table.broken_setting.last().unwrap();
        assert_eq!((&*setting.from, setting.below.as_deref()), ("2.3.9", Some("2.3.10")));
    }
}
