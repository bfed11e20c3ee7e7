//! Finds runs by their keys. On this machine, each key has a file with the ID of its run. A process locks the file for as
//! long as it works on the key.

use std::collections::{BTreeMap, BTreeSet};
use std::fs::{self, File, OpenOptions, TryLockError};
use std::io::{Seek, Write};
use std::path::PathBuf;

use runtime::credentials;
use runtime::journal::{RunDir, RunStore, lock_alone};
use serde::{Deserialize, Serialize};

use crate::record::in_secrets;
use crate::record::run_location::{RunLocation, is_locked, store_of};
use crate::record::run_record::RunRecord;
use crate::{Context, Error, Exit, Result, one_line};

/// The file in the folder of a run.
pub(crate) const FILE: &str = "key.json";

/// The request for a run. The same key cannot be used for another request.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct KeyedRequest {
    pub(crate) key: String,
    /// The playbook, as it was written.
    pub(crate) playbook: String,
    /// The hash of the user's own playbook and modules. Those of kup may change with its version.
    pub(crate) text: String,
    pub(crate) params: BTreeMap<String, String>,
    pub(crate) options: BTreeMap<String, String>,
}

/// The content of the file of a key.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(crate) struct KeyFile {
    /// The ID of the run.
    pub(crate) run: String,
    /// The last process of this machine that has written the run to Secrets.
    pub(crate) writer: String,
}

impl KeyFile {
    pub(crate) fn write(&self, mut file: &File) -> std::io::Result<()> {
        let text = serde_json::to_vec(self)?;
        // The file is never empty, so that a kill or a full disk does not lose the run.
        file.rewind()?;
        file.write_all(&text)?;
        file.set_len(text.len() as u64)?;
        file.sync_all()
    }
}

impl KeyedRequest {
    /// Returns how an earlier request differs from this one, or `None` if it is the same.
    pub(crate) fn difference(&self, before: &KeyedRequest) -> Option<String> {
        let now = one_line(&self.playbook);
        let then = one_line(&before.playbook);
        match (self.text == before.text, now == then) {
            // The same file can have another path on another machine.
            (true, _) if !self.text.is_empty() => {}
            (true, true) => {}
            (false, true) => return Some(format!("its playbook `{now}` has changed since it started")),
            (_, false) => return Some(format!("its playbook is `{then}`, not `{now}`")),
        }
        let changed = |before: &BTreeMap<String, String>, now: &BTreeMap<String, String>| {
            let names: BTreeSet<&String> = before.keys().chain(now.keys()).collect();
            let name = names.into_iter().find(|name| before.get(*name) != now.get(*name))?;
            let shown = |value: Option<&String>| {
                value.map_or("unset".to_string(), |value| {
                    credentials::learn_text(name, value);
                    format!("`{}`", one_line(value).chars().take(80).collect::<String>())
                })
            };
            let then = shown(before.get(name));
            let now = shown(now.get(name));
            Some(format!("`{}` has changed from {then} to {now} since it started", one_line(name)))
        };
        changed(&before.params, &self.params).or_else(|| changed(&before.options, &self.options))
    }
}

/// Returns the error for a key that another process has locked.
pub(crate) fn busy(key: &str) -> Error {
    Error::new(Exit::Locked, format!("the key `{key}` is in use by another kup process"))
}

/// Returns the path of the file of a key.
pub(crate) fn path(store: &RunStore, key: &str) -> PathBuf {
    store.root().join("keys").join(key)
}

/// Reads the file of a key.
pub(crate) fn last(store: &RunStore, key: &str) -> KeyFile {
    let text = match fs::read(path(store, key)) {
        Err(error) if error.kind() == std::io::ErrorKind::NotFound => return KeyFile::default(),
        read => read.unwrap_or_default(),
    };
    // After a kill, the rest of a longer value can follow.
    let mut values = serde_json::Deserializer::from_slice(&text).into_iter();
    values.next().and_then(Result::ok).unwrap_or_else(|| {
        // The file is new, damaged or unreadable. Each run also knows its key, so the key never begins a second one.
        let has_key =
            |run: &String| store.get(run).and_then(|folder| key_of(&folder)).is_some_and(|own| own == key);
        let run =
            store.list().unwrap_or_default().into_iter().rfind(|run| has_key(run) && store.has_begun(run));
        KeyFile { run: run.unwrap_or_default(), ..KeyFile::default() }
    })
}

/// Reads what a run was asked to do.
pub(crate) fn asked(folder: &RunDir) -> std::io::Result<KeyedRequest> {
    folder.read_json(FILE)
}

/// Returns the key of a run, if it has one.
pub fn key_of(folder: &RunDir) -> Option<String> {
    asked(folder).ok().map(|asked| asked.key)
}

/// Returns the playbook of a run with a key, as it was written.
pub(crate) fn playbook_of(folder: &RunDir) -> Option<String> {
    asked(folder).ok().map(|asked| asked.playbook)
}

/// Returns where the run of a folder is kept.
pub(super) fn place_of(folder: &RunDir) -> RunLocation {
    let Ok(KeyedRequest { key, mut options, .. }) = asked(folder) else { return RunLocation::Here };
    options.remove("--journal").map_or(RunLocation::Here, |namespace| RunLocation::Copy { key, namespace })
}

/// Returns whether a process of this machine keeps a run with a key, even if the run is paused.
pub(crate) fn has_process(folder: &RunDir) -> bool {
    let Some(root) = store_of(folder) else { return false };
    let Ok(asked) = asked(folder) else { return false };
    let store = RunStore::new(root);
    // The key has another run if its Secrets were deleted.
    last(&store, &asked.key).run == folder.run() && is_locked(&path(&store, &asked.key))
}

/// Opens the run of a key, or returns `None` if it has not begun. With `--journal`, reads it from Secrets. Many threads can
/// do this at the same time.
pub(crate) fn open(cx: &Context, key: &str) -> Result<Option<RunRecord>> {
    if let Some(namespace) = &cx.global.journal {
        return in_secrets::open(cx, namespace, key);
    }
    let store = cx.store()?;
    run_of(&store, key).map(|run| RunRecord::load(cx, store.open(Some(&run))?)).transpose()
}

/// Returns the path of the journal of the run on this machine with a key.
pub(crate) fn journal(cx: &Context, key: &str) -> Option<PathBuf> {
    let store = cx.store().ok()?;
    Some(store.get(&run_of(&store, key)?)?.journal())
}

/// Lets the next process with a key of this machine begin another run. The earlier run stays in the list.
pub(crate) fn release(cx: &Context, key: &str) -> Result<()> {
    let path = path(&cx.store()?, key);
    let failed = |e: std::io::Error| Error::of_file(Exit::Environment, "write", &path, &e);
    let file = OpenOptions::new().write(true).open(&path).map_err(failed)?;
    match lock_alone(&file) {
        Ok(()) => KeyFile::default().write(&file).map_err(failed),
        Err(TryLockError::WouldBlock) => Err(busy(key)),
        Err(TryLockError::Error(e)) => Err(failed(e)),
    }
}

/// Returns the ID of the run on this machine with a key. Before its journal starts, there is no run.
fn run_of(store: &RunStore, key: &str) -> Option<String> {
    let run = if key.contains(['/', '.']) { String::new() } else { last(store, key).run };
    store.has_begun(&run).then_some(run)
}

#[cfg(test)]
mod tests {

    use super::*;

    #[test]
    fn a_key_keeps_its_run_if_kup_is_killed_while_it_writes_a_shorter_value() {
        let root = tempfile::tempdir().unwrap();
        let store = RunStore::new(root.path());
        fs::create_dir(root.path().join("keys")).unwrap();
        assert_eq!(last(&store, "dev-1").run, "");
        fs::write(path(&store, "dev-1"), r#"{"run":"r2","writer":""}3 (ABCDEF)"}"#).unwrap();
        assert_eq!(last(&store, "dev-1").run, "r2");
    }

    #[test]
    fn a_difference_is_named() {
        let asked = |playbook: &str, text: &str, target: &str, without: &str| KeyedRequest {
            key: String::new(),
            playbook: playbook.into(),
            text: text.into(),
            params: [("target".to_string(), target.to_string())].into(),
            options: [("--without".to_string(), without.to_string())].into(),
        };
        let now = asked("up.kup", "a1", "v1.34.2", "w1");
        let before =
            |playbook, text, target, without| now.difference(&asked(playbook, text, target, without));
        assert_eq!(before("up.kup", "a1", "v1.34.2", "w1"), None);
        assert_eq!(before("/elsewhere/up.kup", "a1", "v1.34.2", "w1"), None);
        let differs = |text: &str| Some(text.to_string());
        let changed = "its playbook `up.kup` has changed since it started";
        assert_eq!(before("up.kup", "b2", "v1.34.2", "w1"), differs(changed));
        assert_eq!(before("std/x", "", "v1.34.2", "w1"), differs("its playbook is `std/x`, not `up.kup`"));
        let target = "`target` has changed from `v1.34.1` to `v1.34.2` since it started";
        assert_eq!(before("up.kup", "a1", "v1.34.1", "w1"), differs(target));
        let none = KeyedRequest { options: BTreeMap::new(), ..now.clone() };
        let without = "`--without` has changed from unset to `w1` since it started";
        assert_eq!(now.difference(&none), differs(without));
        let one = KeyedRequest { playbook: "std/a".into(), ..KeyedRequest::default() };
        let other = KeyedRequest::default();
        assert_eq!(one.difference(&one), None);
        assert!(one.difference(&other).is_some());
    }
}
