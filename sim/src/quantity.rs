//! Quantities of resources, such as `250m` and `16Gi`.

/// Returns a quantity in thousandths: 250 for `250m`, and 2000 for `2`. Returns `None` if the text is not a quantity.
/// <https://kubernetes.io/docs/reference/kubernetes-api/common-definitions/quantity/>
pub fn thousandths(text: &str) -> Option<u64> {
    let unit = text.trim_start_matches(|c: char| c.is_ascii_digit() || c == '.');
    let number: f64 = text[..text.len() - unit.len()].parse().ok()?;
    let factor = match unit {
        "m" => 1.0,
        "" => 1e3,
        "k" => 1e6,
        "M" => 1e9,
        "G" => 1e12,
        "T" => 1e15,
        "Ki" => 1e3 * 1024_f64,
        "Mi" => 1e3 * 1024_f64.powi(2),
        "Gi" => 1e3 * 1024_f64.powi(3),
        "Ti" => 1e3 * 1024_f64.powi(4),
        _ => 1e3 * 10_f64.powi(unit.strip_prefix(['e', 'E'])?.parse().ok()?),
    };
    Some((number * factor).round() as u64)
}

#[cfg(test)]
mod tests {

    use super::*;

    #[test]
    fn quantities_have_decimal_and_binary_units() {
        for (text, value) in [
            ("250m", 250),
            ("2", 2_000),
            ("1.5", 1_500),
            ("2k", 2_000_000),
            ("1Ki", 1_024_000),
            ("2e3", 2_000_000),
        ] {
            assert_eq!(thousandths(text), Some(value), "{text}");
        }
        assert_eq!(thousandths("16384000Ki"), thousandths("16000Mi"));
        for wrong in ["", "m", "two", "2Xi", "-1"] {
            assert_eq!(thousandths(wrong), None, "{wrong}");
        }
    }
}
