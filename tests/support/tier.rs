//! The tier of the tests, which the scripts in `tests/` put into `KUP_TIER`. It chooses the depth of a test, and what
//! happens if a tool is missing. A plain `cargo test` has the full depth, but promises no tools.

/// Returns whether a test tries only a sample of its cases.
pub(crate) fn is_quick() -> bool {
    std::env::var("KUP_TIER").is_ok_and(|tier| tier == "quick")
}

/// Returns the seeds of a random test that has `full` seeds in the full check. `KUP_SEEDS` sets another number,
/// `KUP_FIRST_SEED` the first seed, and `KUP_SEED` selects a single seed.
pub(crate) fn seeds(full: u64) -> Vec<u64> {
    let number = |name: &str| std::env::var(name).ok().map(|text| text.parse::<u64>().expect("a number"));
    match number("KUP_SEED") {
        Some(seed) => vec![seed],
        None => {
            let first = number("KUP_FIRST_SEED").unwrap_or(0);
            (first..first + number("KUP_SEEDS").unwrap_or(if is_quick() { 20 } else { full })).collect()
        }
    }
}
