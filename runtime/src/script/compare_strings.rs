//! Compares strings by the values that they spell. kup and most APIs pass versions, durations and quantities as strings.
//!
//! A string can have several readings: `"1.10"` is below `"1.9"` as a number, and above it as a version. So these functions
//! return all possible orders, and none if the strings are not comparable.

use std::cmp::Ordering;

use dsl::eval::parse_value;
use dsl::value::{Minor, Type, Value, Version};
use jiff::Timestamp;
use jiff::civil::DateTime;
use jiff::tz::TimeZone;

/// An `f64` tells all integers below this one apart.
const EXACT: f64 = (1_u64 << 53) as f64;

enum ParsedString {
    Number(f64),
    Amount(Dimension, f64),
    /// A version such as `v2`.
    Major(u64),
    Minor(Minor),
    Version(Version),
    Time(Timestamp),
}

#[derive(PartialEq)]
enum Dimension {
    /// This also orders millicores such as `500m`.
    Duration,
    Size,
    Percentage,
}

/// Returns the possible orders for `==` and `!=`. Only a unit makes strings incomparable: `"1000m"` may or may not be `"1"`.
pub(super) fn equality(left: &str, right: &str) -> Vec<Ordering> {
    let [a, b] = [left, right].map(readings);
    let orders = shared_orders(&a, &b);
    let has_unit = a.iter().chain(&b).any(|reading| matches!(reading, ParsedString::Amount(..)));
    if orders.is_empty() && (a.is_empty() || b.is_empty() || !has_unit) {
        return vec![left.cmp(right)];
    }
    orders
}

/// Returns the possible orders for `<` and its relatives.
pub(super) fn order(left: &str, right: &str) -> Vec<Ordering> {
    let [a, b] = [left, right].map(readings);
    let orders = shared_orders(&a, &b);
    if !orders.is_empty() {
        return orders;
    }

    // Single characters, and strings that differ only in their digits, such as `09:30`, have the order of their text.
    let pattern = |text: &str| text.replace(|c: char| c.is_ascii_digit(), "0");
    if pattern(left) == pattern(right) || [left, right].iter().all(|text| text.chars().count() == 1) {
        return vec![left.cmp(right)];
    }
    if !a.is_empty() || !b.is_empty() {
        return Vec::new();
    }

    match [left, right]
        .map(|text| text.split_at(text.find(|c: char| c.is_ascii_digit()).unwrap_or(text.len())))
    {
        // Both are numbers with an unknown unit or format.
        [("", a), ("", b)] if !a.is_empty() && !b.is_empty() => Vec::new(),
        // Both are versions of the same thing, as in `containerd://1.7.27`.
        [(name, a), (other, b)] if name == other && is_dotted(a) && is_dotted(b) => order(a, b),
        _ => vec![left.cmp(right)],
    }
}

/// Returns whether the digits at the start of a text are followed by a dot and another digit.
fn is_dotted(text: &str) -> bool {
    let rest = text.trim_start_matches(|c: char| c.is_ascii_digit());
    rest.strip_prefix('.').is_some_and(starts_with_digit)
}

fn starts_with_digit(text: &str) -> bool {
    text.starts_with(|c: char| c.is_ascii_digit())
}

fn shared_orders(left: &[ParsedString], right: &[ParsedString]) -> Vec<Ordering> {
    let mut orders = Vec::new();
    for pair in left.iter().flat_map(|a| right.iter().map(move |b| (a, b))) {
        match pair {
            (ParsedString::Number(a), ParsedString::Number(b)) => orders.extend(a.partial_cmp(b)),
            (ParsedString::Amount(of, a), ParsedString::Amount(other, b)) if of == other => {
                orders.extend(a.partial_cmp(b))
            }
            (ParsedString::Major(a), ParsedString::Major(b)) => orders.push(a.cmp(b)),
            (ParsedString::Minor(a), ParsedString::Minor(b)) => orders.push(a.cmp(b)),
            (ParsedString::Version(a), ParsedString::Version(b)) => orders.push(a.cmp(b)),
            (ParsedString::Version(a), ParsedString::Minor(b)) => orders.extend(against_minor(a, *b)),
            (ParsedString::Minor(a), ParsedString::Version(b)) => {
                orders.extend(against_minor(b, *a).map(Ordering::reverse))
            }
            (ParsedString::Time(a), ParsedString::Time(b)) => orders.push(a.cmp(b)),
            _ => {}
        }
    }
    orders
}

/// `v1.36` can mean any of its patches, or `v1.36.0`.
fn against_minor(version: &Version, minor: Minor) -> [Ordering; 2] {
    let order = version.minor().cmp(&minor);
    [order, order.then(version.patch.cmp(&0))]
}

fn readings(text: &str) -> Vec<ParsedString> {
    let text = text.trim();
    let mut readings = Vec::new();
    if !starts_with_digit(text.strip_prefix(['v', '-', '+']).unwrap_or(text)) {
        return readings;
    }

    readings.extend(number(text).map(ParsedString::Number));
    readings.extend(
        text.strip_suffix('%').and_then(number).map(|n| ParsedString::Amount(Dimension::Percentage, n)),
    );
    readings.extend(bytes(text).map(|n| ParsedString::Amount(Dimension::Size, n)));
    if let Ok(Value::Duration(ms)) = parse_value(text, &Type::Duration) {
        readings.push(ParsedString::Amount(Dimension::Duration, ms as f64));
    }
    readings.extend(text.strip_prefix('v').and_then(|major| major.parse().ok()).map(ParsedString::Major));
    readings.extend(text.parse().map(ParsedString::Minor));
    readings.extend(text.parse().map(ParsedString::Version));
    readings.extend(time(text).map(ParsedString::Time));
    readings
}

/// Parses a number. An exponent needs its sign, because `12e3` can be a commit hash.
fn number(text: &str) -> Option<f64> {
    let is_hash = text.split_once(['e', 'E']).is_some_and(|(_, exponent)| starts_with_digit(exponent));
    text.trim_end().parse().ok().filter(|number: &f64| !is_hash && number.abs() < EXACT)
}

/// Parses a size as kup or Kubernetes write it: `2GiB`, `512Mi` or `1G`.
fn bytes(text: &str) -> Option<f64> {
    let (amount, unit) = text.split_at(text.find(char::is_alphabetic)?);
    let prefix = unit.strip_suffix('B').unwrap_or(unit);
    let (letter, base) = prefix.strip_suffix('i').map_or((prefix, 1000_f64), |letter| (letter, 1024_f64));
    let power = ["", "K", "M", "G", "T", "P"].iter().position(|known| *known == letter.replace('k', "K"))?;
    Some(number(amount)? * base.powi(power as i32))
}

/// Parses an RFC 3339 timestamp, or a date with an optional time in UTC.
fn time(text: &str) -> Option<Timestamp> {
    let in_utc = || TimeZone::UTC.to_timestamp(text.parse::<DateTime>().ok()?).ok();
    text.contains('-').then(|| text.parse().ok().or_else(in_utc))?
}
