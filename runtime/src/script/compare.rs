//! The comparisons of scripts. Rhai compares strings as text, and answers `false` for different types, so a gate would pass on a
//! bad answer. Here a comparison is right, or it is an error.

use std::cmp::Ordering;

use rhai::{Array, Dynamic, Engine, EvalAltResult, ImmutableString, OptimizationLevel};

use super::compare_strings;

type Result<T> = std::result::Result<T, Box<EvalAltResult>>;

/// A `()` that is written next to `==` or `!=`. Unlike a value that happens to be missing, it can be compared with anything.
#[derive(Clone)]
pub(super) struct MissingLiteral;

/// Replaces Rhai's comparisons. Its `in`, `index_of` and the `==` of arrays and maps call this `==` for their elements.
pub(super) fn register(engine: &mut Engine) {
    // Both would bypass the functions below.
    engine.set_fast_operators(false).set_optimization_level(OptimizationLevel::None);

    engine.register_fn("==", |left: Dynamic, right: Dynamic| equals(&left, &right));
    engine.register_fn("!=", |left: Dynamic, right: Dynamic| equals(&left, &right).map(|is| !is));
    let tests: [fn(Ordering) -> bool; 4] =
        [Ordering::is_lt, Ordering::is_le, Ordering::is_gt, Ordering::is_ge];
    for (operator, test) in ["<", "<=", ">", ">="].into_iter().zip(tests) {
        engine.register_fn(operator, move |left: Dynamic, right: Dynamic| holds(test, &left, &right));
    }

    // Rhai prefers a function for the exact types, so each of its own needs a replacement.
    register_extremes::<ImmutableString, ImmutableString>(engine);
    register_extremes::<f64, f64>(engine);
    register_extremes::<i64, f64>(engine);
    register_extremes::<f64, i64>(engine);
    for (in_place, copying, is_before) in [("sort", "order", tests[1]), ("sort_desc", "order_desc", tests[3])]
    {
        engine.register_fn(copying, move |items: Array| sorted(&items, is_before));
        engine.register_fn(in_place, move |items: &mut Array| -> Result<()> {
            *items = sorted(items, is_before)?;
            Ok(())
        });
    }
}

fn register_extremes<L, R>(engine: &mut Engine)
where
    L: Clone + Send + Sync + 'static,
    R: Clone + Send + Sync + 'static,
{
    let tests: [fn(Ordering) -> bool; 2] = [Ordering::is_le, Ordering::is_ge];
    for (name, test) in ["min", "max"].into_iter().zip(tests) {
        engine.register_fn(name, move |left: L, right: R| -> Result<Dynamic> {
            let (left, right) = (Dynamic::from(left), Dynamic::from(right));
            let chosen = if holds(test, &left, &right)? { left } else { right };
            Ok(number(&chosen).map_or(chosen, Dynamic::from))
        });
    }
}

/// Sorts by binary insertion, because the standard library's sort cannot fail.
fn sorted(items: &[Dynamic], is_before: fn(Ordering) -> bool) -> Result<Array> {
    let mut sorted = Array::with_capacity(items.len());
    for item in items {
        let mut error = None;
        let at = sorted.partition_point(|other| {
            holds(is_before, other, item).unwrap_or_else(|why| {
                error = Some(why);
                false
            })
        });
        error.map_or(Ok(()), Err)?;
        sorted.insert(at, item.clone());
    }
    Ok(sorted)
}

/// Returns the case of a `switch` that equals a value, or else the value. Rhai only matches identical values.
pub(super) fn matching_case(value: Dynamic, cases: &[Dynamic]) -> Result<Dynamic> {
    let is_identical =
        |case: &Dynamic| case.type_name() == value.type_name() && case.to_string() == value.to_string();
    if cases.iter().any(is_identical) {
        return Ok(value);
    }

    // The cases may have several types on purpose, so one comparable case is enough.
    let mut error = None;
    let mut is_comparable = false;
    for case in cases.iter().filter(|case| !case.is_unit()) {
        match equals(&value, case) {
            Ok(true) => return Ok(case.clone()),
            Ok(false) => is_comparable = true,
            Err(why) => error = error.or(Some(why)),
        }
    }
    error.filter(|_| !is_comparable).map_or(Ok(value), Err)
}

fn equals(left: &Dynamic, right: &Dynamic) -> Result<bool> {
    let is_missing = |value: &Dynamic| value.is_unit() || value.is::<MissingLiteral>();
    if is_missing(left) || is_missing(right) {
        // An unset name differs from any other. But `errors != 0` and `healthy == false` need an answer.
        let needs_answer = |value: &Dynamic| value.is_bool() || number(value).is_some();
        if (left.is_unit() && needs_answer(right)) || (right.is_unit() && needs_answer(left)) {
            return Err(incomparable(left, right));
        }
        return Ok(is_missing(left) && is_missing(right));
    }

    if let (Some(a), Some(b)) = (string(left), string(right)) {
        return agreed(Ordering::is_eq, &compare_strings::equality(&a, &b), left, right);
    }
    if number(left).is_none() && left.type_name() == right.type_name() {
        return Ok(left.to_string() == right.to_string());
    }
    holds(Ordering::is_eq, left, right)
}

/// Returns whether the order of two values passes a test.
fn holds(test: fn(Ordering) -> bool, left: &Dynamic, right: &Dynamic) -> Result<bool> {
    let orders = if let (Ok(a), Ok(b)) = (left.as_int(), right.as_int()) {
        vec![a.cmp(&b)]
    } else if let (Some(a), Some(b)) = (number(left), number(right)) {
        // As in Rhai, `0.1 + 0.2 == 0.3`.
        let is_close = (a - b).abs() / a.abs().max(b.abs()) <= f64::EPSILON;
        Vec::from_iter(if is_close { Some(Ordering::Equal) } else { a.partial_cmp(&b) })
    } else if let (Some(a), Some(b)) = (string(left), string(right)) {
        compare_strings::order(&a, &b)
    } else {
        Vec::new()
    };
    agreed(test, &orders, left, right)
}

/// Returns the result of a test if it is the same for all possible orders of two values.
fn agreed(test: fn(Ordering) -> bool, orders: &[Ordering], left: &Dynamic, right: &Dynamic) -> Result<bool> {
    let mut results = orders.iter().map(|order| test(*order));
    match results.next() {
        Some(first) if results.all(|other| other == first) => Ok(first),
        Some(_) | None => Err(incomparable(left, right)),
    }
}

fn number(value: &Dynamic) -> Option<f64> {
    value.as_float().or_else(|_| value.as_int().map(|n| n as f64)).ok()
}

fn string(value: &Dynamic) -> Option<ImmutableString> {
    if value.is_string() {
        return value.clone().into_immutable_string().ok();
    }
    value.as_char().ok().map(|c| c.to_string().into())
}

fn incomparable(left: &Dynamic, right: &Dynamic) -> Box<EvalAltResult> {
    let both = [left, right];
    let hint = if both.iter().any(|value| value.is_unit()) {
        "; test for it with `== ()`, or give it a default with `??`"
    } else if both.iter().all(|value| value.is_string()) {
        "; use the same unit on both sides, full versions such as `v1.10.0`, or `parse_float(VALUE)`"
    } else if both.iter().any(|value| value.is_string()) && both.iter().any(|value| number(value).is_some()) {
        "; convert the string with `parse_float(VALUE)`, or a percentage with `parse_float(VALUE - \"%\")`"
    } else {
        ""
    };
    format!("cannot compare {} with {}{hint}", described(left), described(right)).into()
}

fn described(value: &Dynamic) -> String {
    match (string(value), number(value)) {
        // A secret's placeholder must stay whole to be masked, so a long string is omitted instead of cut.
        (Some(text), _) if text.len() > 80 => "a long string".to_string(),
        (Some(text), _) => format!("the string {:?}", text.as_str()),
        (_, Some(number)) if number.is_nan() => "NaN".to_string(),
        (_, Some(_)) => format!("the number {value}"),
        _ if value.is_unit() => "a missing value".to_string(),
        _ if value.is_bool() => format!("`{value}`"),
        _ if value.is_array() => "an array".to_string(),
        _ if value.is_map() => "a map".to_string(),
        _ => "a value of another type".to_string(),
    }
}
