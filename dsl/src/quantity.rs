//! Parses numbers with their units, such as `10m`, `10%`, `2GiB` and `42`.

use crate::value::{Minor, SIZE_UNITS, Value, Version};
use crate::written;

/// Parses a number with an optional unit. The error message continues a sentence that starts with the text
/// itself.
pub(crate) fn quantity(text: &str) -> Result<Value, String> {
    if text.bytes().all(|b| b.is_ascii_digit()) {
        return text.parse().map(Value::Number).map_err(|_| "is too large".to_string());
    }
    if let Some(share) = text.strip_suffix('%') {
        return self::share(share).map(Value::Share);
    }
    if let Some(size) = size(text) {
        return size.map(Value::Size);
    }
    if text.bytes().all(|b| b.is_ascii_digit() || b == b'.') || written::version(text).is_ok() {
        let version = format!("v{text}");
        if text.starts_with("0.") && text.matches('.').count() == 1 {
            return Err("is not an integer; write a percentage as `10%`".to_string());
        }
        if version.parse::<Version>().is_ok() || version.parse::<Minor>().is_ok() {
            return Err(format!("is not a number; if it is a version, write `{version}`"));
        }
        return Err("is not an integer".to_string());
    }
    Ok(Value::Duration(written::duration(text)?))
}

fn share(text: &str) -> Result<u32, String> {
    let (whole, part) = text.split_once('.').unwrap_or((text, ""));
    let digits = |t: &str| t.bytes().all(|b| b.is_ascii_digit());
    if whole.is_empty() || !digits(whole) || !digits(part) || part.len() > 2 || text.ends_with('.') {
        return Err("is not a percentage; try a value such as `10%` or `2.5%`".to_string());
    }
    let hundredths = format!("{part:0<2}").parse::<u32>().ok();
    match (whole.parse::<u32>().ok(), hundredths) {
        (Some(whole), Some(h)) if whole < 100 || (whole == 100 && h == 0) => Ok(whole * 100 + h),
        _ => Err("is more than `100%`".to_string()),
    }
}

/// Parses a size such as `2GiB`. Returns `None` if the text does not look like a size.
fn size(text: &str) -> Option<Result<u64, String>> {
    let digits = text.find(|c: char| !c.is_ascii_digit())?;
    let (number, unit) = text.split_at(digits);
    if ["KB", "MB", "GB", "TB", "kB", "K", "M", "G", "T", "Ki", "Mi", "Gi", "Ti"].contains(&unit) {
        let unit = unit[..1].to_uppercase();
        return Some(Err(format!("is not a size; write `{number}{unit}iB`")));
    }
    let (_, size) = SIZE_UNITS.into_iter().find(|(name, _)| *name == unit)?;
    let bytes = number.parse::<u64>().ok().and_then(|n| n.checked_mul(size));
    Some(bytes.ok_or_else(|| "is too large".to_string()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn quantities_have_units() {
        assert_eq!(quantity("1h30m"), Ok(Value::Duration(5_400_000)));
        assert_eq!(quantity("250ms"), Ok(Value::Duration(250)));
        assert_eq!(quantity("2.5%"), Ok(Value::Share(250)));
        assert_eq!(quantity("2GiB"), Ok(Value::Size(2 << 30)));
        assert_eq!(quantity("42"), Ok(Value::Number(42)));
    }

    #[test]
    fn an_invalid_quantity_has_a_message_with_the_right_syntax() {
        for (text, expected) in [
            ("1.34.2", "write `v1.34.2`"),
            ("10x", "unknown unit"),
            ("5m1h", "start with the largest unit"),
            ("101%", "more than `100%`"),
            ("2GB", "`2GiB`"),
            ("1.5", "`v1.5`"),
            ("99999999999999999999", "too large"),
            ("99999999999999d", "too long"),
            ("1.%", "not a percentage"),
        ] {
            let why = quantity(text).unwrap_err();
            assert!(why.contains(expected), "{text}: {why}");
        }
    }
}
