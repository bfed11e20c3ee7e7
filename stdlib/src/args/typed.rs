//! Reads the arguments of a step into a struct, so that a verb and the code that inspects its steps agree on names, types and defaults.

use std::cell::Cell;
use std::sync::Arc;
use std::time::Duration;

use dsl::value::Value;
use engine::plan::{Plan, Step};
use engine::problem::Failure;
use runtime::action::{Arguments, Context};
use runtime::failed_read::OrLog;
use serde::Serialize;
use serde::de::value::MapDeserializer;
use serde::de::{self, DeserializeOwned, Deserializer, Visitor};
use serde_json::{Value as Json, json};

use super::verbs::ARGS_STRUCTS;
use crate::handle;
use crate::verb::Result;

/// A struct whose fields are parameters of a verb.
pub trait VerbArgs: DeserializeOwned {
    /// The verbs whose headers have all these parameters.
    const VERBS: &'static [&'static str];

    /// The verbs that run the same code with only some of them, such as the verb's check.
    const SHARED_WITH: &'static [&'static str] = &[];

    /// Reads arguments. Fails if one has another type, or is missing and has no default.
    fn read(args: &Arguments) -> Result<Self> {
        deserialize(args.iter())
    }

    /// Returns the arguments of the current step.
    fn of(cx: &Context) -> Result<Self> {
        Self::read(&cx.args)
    }

    /// Returns whether a step calls one of [`VerbArgs::VERBS`].
    fn is_of(step: &Step) -> bool {
        Self::VERBS.contains(&step.action.as_str())
    }

    /// Returns the arguments of a step in a plan that has passed [`verify`]. Returns `None` for another verb, or if a required
    /// argument depends on the result of a step. Any other such argument has its default.
    fn of_step(step: &Step) -> Option<Self> {
        if !Self::is_of(step) {
            return None;
        }
        deserialize(step.args.iter().filter(|(name, _)| !step.later.contains_key(*name))).or_log()
    }

    /// Returns the arguments of each call of the verb in a step and in its `undo` block.
    fn with_undos(step: &Step) -> Vec<Self> {
        let mut all = Vec::from_iter(Self::of_step(step));
        for undo in step.undo.steps().iter().filter(|undo| Self::VERBS.contains(&undo.action.as_str())) {
            all.extend(Self::read(&undo.args).or_log());
        }
        all
    }

    /// Returns the context in which a step runs the code of this verb with these arguments.
    fn given_to(&self, cx: &Context) -> Context
    where
        Self: Serialize,
    {
        let mut cx = cx.clone();
        if let Value::Record(fields) = handle::write(self) {
            Arc::make_mut(&mut cx.args).extend(fields);
        }
        cx
    }
}

/// Describes a [`VerbArgs`], so that it can be compared with plans and headers.
pub struct ArgsStruct {
    /// See [`VerbArgs::VERBS`].
    pub verbs: &'static [&'static str],
    /// See [`VerbArgs::SHARED_WITH`].
    pub shared_with: &'static [&'static str],
    /// Returns the names of the fields.
    pub fields: fn() -> &'static [&'static str],
    /// Fails unless the struct accepts these arguments.
    pub accepts: fn(&Arguments) -> Result<()>,
}

impl ArgsStruct {
    pub(super) const fn of<T: VerbArgs>() -> ArgsStruct {
        ArgsStruct {
            verbs: T::VERBS,
            shared_with: T::SHARED_WITH,
            fields: fields::<T>,
            accepts: |args| T::read(args).map(drop),
        }
    }
}

/// Fails if the arguments of a step do not fit its struct. Checks and forecasts would otherwise overlook this step. A step that
/// waits for results fails when it runs.
pub fn verify(plan: &Plan) -> Result<()> {
    for step in &plan.steps {
        if !step.later.is_empty() || plan.scripts.contains_key(&step.action) {
            continue;
        }
        for known in ARGS_STRUCTS.iter().filter(|known| known.verbs.contains(&step.action.as_str())) {
            if let Err(failure) = (known.accepts)(&step.args) {
                return Err(Failure::last(format!("{}: {}", step.key, failure.message)));
            }
        }
    }
    Ok(())
}

fn deserialize<'a, T: DeserializeOwned>(
    mut args: impl Iterator<Item = (&'a String, &'a Value)>,
) -> Result<T> {
    // serde's error for a wrong type does not name the field.
    let current = Cell::new(None);
    let entries = std::iter::from_fn(|| {
        let next = args.next();
        current.set(next.map(|(name, _)| name));
        next.map(|(name, value)| (name.as_str(), to_json(value)))
    });

    T::deserialize(MapDeserializer::new(entries)).map_err(|error: serde_json::Error| match current.get() {
        Some(name) => Failure::last(format!("cannot read the argument `{name}`: {error}")),
        None => Failure::last(format!("cannot read the arguments: {error}")),
    })
}

fn to_json(value: &Value) -> Json {
    match value {
        Value::Duration(millis) => json!(Duration::from_millis(*millis)),
        other => handle::to_json(other),
    }
}

/// Returns the fields of a struct. serde tells them only to a deserializer.
fn fields<T: DeserializeOwned>() -> &'static [&'static str] {
    let mut found: &[&str] = &[];
    let _ = T::deserialize(FieldNames(&mut found));
    found
}

struct FieldNames<'a>(&'a mut &'static [&'static str]);

impl<'de> Deserializer<'de> for FieldNames<'_> {
    type Error = de::value::Error;

    fn deserialize_any<V: Visitor<'de>>(self, _: V) -> Result<V::Value, Self::Error> {
        Err(de::Error::custom("there are no values"))
    }

    fn deserialize_struct<V: Visitor<'de>>(
        self,
        _: &'static str,
        fields: &'static [&'static str],
        visitor: V,
    ) -> Result<V::Value, Self::Error> {
        *self.0 = fields;
        self.deserialize_any(visitor)
    }

    serde::forward_to_deserialize_any! {
        bool i8 i16 i32 i64 u8 u16 u32 u64 f32 f64 char str string bytes byte_buf option unit unit_struct
        newtype_struct seq tuple tuple_struct map enum identifier ignored_any
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::args::verbs::*;

    fn read<T: VerbArgs>(args: &[(&str, Value)]) -> Result<T, String> {
        let args = args.iter().map(|(name, value)| (name.to_string(), value.clone())).collect();
        T::read(&args).map_err(|failure| failure.message)
    }

    #[test]
    fn a_wrong_name_or_type_is_an_error() {
        let wrong_name = read::<RebootArgs>(&[("allways", Value::Bool(true))]).unwrap_err();
        assert_eq!(wrong_name, "cannot read the arguments: missing field `always`");

        let wrong_type = read::<DrainArgs>(&[("grace", Value::Number(30)), ("surge", Value::Bool(true))]);
        assert!(wrong_type.unwrap_err().starts_with("cannot read the argument `grace`: invalid type"));

        let wrong_word = read::<DrainArgs>(&[("emptydir", Value::Word("allow".into()))]).unwrap_err();
        assert!(wrong_word.contains("`emptydir`: unknown variant `allow`"), "{wrong_word}");
    }

    #[test]
    fn a_grace_period_is_rounded_up() {
        let drain: DrainArgs = read(&[("grace", Value::Duration(1_500))]).unwrap();
        assert_eq!(drain.grace_seconds(), Some(2));
    }
}
