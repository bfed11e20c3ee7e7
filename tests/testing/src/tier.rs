//! The tier of the tests, from `KUP_TIER`. It chooses the depth of a test, and what happens if a tool is missing.

/// Returns whether a test tries only a sample of its cases, and may skip itself. This is the default.
pub fn is_quick() -> bool {
    match std::env::var("KUP_TIER").unwrap_or_default().as_str() {
        "" | "quick" => true,
        "full" | "long" => false,
        other => panic!("KUP_TIER must be quick, full or long, not `{other}`"),
    }
}

/// Returns all cases. The quick tier gets only `most` of them, from the middles of equal parts.
pub fn sample<T>(cases: impl IntoIterator<Item = T>, most: usize) -> Vec<T> {
    let cases = Vec::from_iter(cases);
    let count = cases.len();
    if !is_quick() || count <= most {
        return cases;
    }
    let places: Vec<usize> = (0..most).map(|part| (2 * part + 1) * count / (2 * most)).collect();
    cases.into_iter().enumerate().filter(|(at, _)| places.contains(at)).map(|(_, case)| case).collect()
}

/// Returns the seeds of a random test that has `full` seeds in the full check. `KUP_SEEDS` sets another number,
/// `KUP_FIRST_SEED` the first seed, and `KUP_SEED` selects a single seed.
pub fn seeds(full: u64) -> Vec<u64> {
    let number = |name: &str| std::env::var(name).ok().map(|text| text.parse::<u64>().expect("a number"));
    match number("KUP_SEED") {
        Some(seed) => vec![seed],
        None => {
            let first = number("KUP_FIRST_SEED").unwrap_or(0);
            let usual = if is_quick() { (full / 20).clamp(2, 20) } else { full };
            (first..first + number("KUP_SEEDS").unwrap_or(usual)).collect()
        }
    }
}
