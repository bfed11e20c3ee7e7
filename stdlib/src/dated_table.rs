//! One dated table, as the code that reads it sees it. `tables/mod.rs` lists all tables, and chooses their texts.

use std::ops::Deref;
use std::sync::{Mutex, MutexGuard, PoisonError};

use serde::de::DeserializeOwned;

/// Declares the table of a file, which is in the folder of the caller or in the given one. Add it to `ALL` in `tables/mod.rs`.
macro_rules! table {
    ($name:literal) => {
        $crate::dated_table::table!($name in ".")
    };
    ($name:literal in $folder:literal) => {
        $crate::dated_table::DatedTable::new($name, include_str!(concat!($folder, "/", $name)))
    };
}
pub(crate) use table;

/// A table that is parsed on its first use.
pub(crate) struct DatedTable<T: 'static> {
    name: &'static str,
    built_in: &'static str,
    /// The text that replaces the built-in one.
    newer: Mutex<Option<String>>,
    parsed: Mutex<Option<&'static T>>,
}

impl<T> DatedTable<T> {
    pub(crate) const fn new(name: &'static str, built_in: &'static str) -> DatedTable<T> {
        DatedTable { name, built_in, newer: Mutex::new(None), parsed: Mutex::new(None) }
    }

    /// Returns false if the table of a user replaces this one.
    pub(crate) fn is_built_in(&self) -> bool {
        lock(&self.newer).is_none()
    }
}

impl<T: DeserializeOwned> Deref for DatedTable<T> {
    type Target = T;

    fn deref(&self) -> &T {
        lock(&self.parsed).get_or_insert_with(|| {
            let newer = lock(&self.newer);
            let text = newer.as_deref().unwrap_or(self.built_in);
            // Callers keep references to rows, so a table is never freed.
            Box::leak(Box::new(toml::from_str(text).expect("a table is checked before it is used")))
        })
    }
}

/// A table without the type of its rows.
pub(crate) trait AnyTable: Sync {
    /// Returns the name of the file, and the text that is built in.
    fn built_in(&self) -> (&'static str, &'static str);
    fn check(&self, text: &str) -> Result<(), toml::de::Error>;
    /// Uses this checked text from now on, or else the built-in one.
    fn set_text(&self, newer: Option<String>);
}

impl<T: DeserializeOwned + Sync> AnyTable for DatedTable<T> {
    fn built_in(&self) -> (&'static str, &'static str) {
        (self.name, self.built_in)
    }

    fn check(&self, text: &str) -> Result<(), toml::de::Error> {
        toml::from_str::<T>(text).map(drop)
    }

    fn set_text(&self, newer: Option<String>) {
        *lock(&self.newer) = newer;
        *lock(&self.parsed) = None;
    }
}

pub(crate) fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}
