//! The permanent keys of steps and scopes. A journal names steps and scopes by their keys, so that people and
//! scripts can read it without the plan. Everything else that serde writes, such as a stored plan, has indexes.

use std::cell::RefCell;
use std::sync::Arc;

use indexmap::IndexMap;
use serde::de::Error;
use serde::{Deserialize, Deserializer, Serialize, Serializer};

use crate::default_fields::IS_JOURNAL;
use crate::plan::{Plan, ScopeId, StepId};

thread_local! {
    /// The keys of the journal that this thread is reading or writing.
    static JOURNAL: RefCell<Option<PlanKeys>> = const { RefCell::new(None) };
}

/// The permanent keys of a plan's steps and scopes, for lookups in both directions.
#[derive(Clone, Debug)]
pub struct PlanKeys(Arc<KeyTables>);

/// Both maps contain all ids in order, so the id is the index.
#[derive(Debug)]
struct KeyTables {
    steps: IndexMap<String, StepId>,
    scopes: IndexMap<String, ScopeId>,
    hooks: u32,
}

impl PlanKeys {
    /// Collects the keys of a plan. If several scopes have the same key, the second becomes `key#2`, and so on.
    pub fn new(plan: &Plan) -> PlanKeys {
        let steps = plan.ids().map(|id| (plan.step(id).key.clone(), id)).collect();
        let mut scopes = IndexMap::new();
        for (id, scope) in (0..).map(ScopeId).zip(&plan.scopes) {
            let mut name = scope.key.clone();
            let mut n = 1;
            while scopes.contains_key(&name) {
                n += 1;
                name = format!("{}#{n}", scope.key);
            }
            scopes.insert(name, id);
        }
        PlanKeys(Arc::new(KeyTables { steps, scopes, hooks: plan.hooks.len() as u32 }))
    }

    /// Runs a function that reads or writes events of a journal. In this function, serde uses these keys.
    pub fn in_journal<T>(&self, run: impl FnOnce() -> T) -> T {
        /// Restores the previous keys, even after a panic.
        struct RestoreKeysGuard(Option<PlanKeys>);
        impl Drop for RestoreKeysGuard {
            fn drop(&mut self) {
                IS_JOURNAL.set(self.0.is_some());
                JOURNAL.set(self.0.take());
            }
        }
        let _reset = RestoreKeysGuard(JOURNAL.replace(Some(self.clone())));
        IS_JOURNAL.set(true);
        run()
    }
}

/// Reads the index of a hook, and checks that the plan has this hook.
pub(crate) fn known_hook<'de, D: Deserializer<'de>>(deserializer: D) -> Result<u32, D::Error> {
    let hook = u32::deserialize(deserializer)?;
    match JOURNAL.with_borrow(|keys| keys.as_ref().is_none_or(|PlanKeys(plan)| hook < plan.hooks)) {
        true => Ok(hook),
        false => Err(D::Error::custom(format!("the plan has no hook {hook}"))),
    }
}

/// Serializes an id as its key in a journal, and as its index everywhere else.
macro_rules! serialize_by_key {
    ($id:ident, $table:ident, $what:literal) => {
        impl Serialize for $id {
            fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
                JOURNAL.with_borrow(|keys| match keys {
                    None => serializer.serialize_u32(self.0),
                    Some(PlanKeys(plan)) => match plan.$table.get_index(self.0 as usize) {
                        Some((key, _)) => serializer.serialize_str(key),
                        None => serializer.collect_str(&format_args!("#{}", self.0)),
                    },
                })
            }
        }

        impl<'de> Deserialize<'de> for $id {
            fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<$id, D::Error> {
                JOURNAL.with_borrow(|keys| match keys {
                    None => u32::deserialize(deserializer).map($id),
                    Some(PlanKeys(plan)) => {
                        let key = String::deserialize(deserializer)?;
                        let missing = || D::Error::custom(format!("the plan has no {} `{key}`", $what));
                        plan.$table.get(&key).copied().ok_or_else(missing)
                    }
                })
            }
        }
    };
}

serialize_by_key!(StepId, steps, "step");
serialize_by_key!(ScopeId, scopes, "scope");
