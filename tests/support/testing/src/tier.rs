//! The tier of the tests, from `KUP_TIER`. It chooses the depth of a test, and what happens if a tool is missing.

/// The full tier tries one in this many points of a sweep. It is odd, because the kinds of points often alternate.
const STRIDE: usize = 7;

/// Returns whether a test tries only a sample of its cases, and may skip itself. This is the default.
pub fn is_quick() -> bool {
    match std::env::var("KUP_TIER").unwrap_or_default().as_str() {
        "" | "quick" => true,
        "full" | "long" => false,
        other => panic!("KUP_TIER must be quick, full or long, not `{other}`"),
    }
}

/// Returns whether a test tries every case, and needs every tool.
pub fn is_long() -> bool {
    std::env::var("KUP_TIER").is_ok_and(|tier| tier == "long")
}

/// Selects the points of a sweep, which repeats a whole run for each crash or failed read. The quick tier gets `quick`
/// points, and the long tier all. The full tier starts at `KUP_OFFSET`, so that successive commits cover all points.
pub fn sweep<T>(points: impl IntoIterator<Item = T>, quick: usize) -> Vec<T> {
    let points = sample(points, quick);
    if is_quick() || is_long() {
        return points;
    }

    let offset = number("KUP_OFFSET").unwrap_or(0);
    println!("repeat this sample with KUP_TIER=full KUP_OFFSET={offset}");
    strided(points, quick, offset as usize)
}

/// Returns evenly spaced points. A short sweep has a shorter stride, so that it keeps at least `least` points.
pub fn strided<T>(points: Vec<T>, least: usize, offset: usize) -> Vec<T> {
    let stride = (points.len() / least).clamp(1, STRIDE);
    points.into_iter().skip(offset % stride).step_by(stride).collect()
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
    match number("KUP_SEED") {
        Some(seed) => vec![seed],
        None => {
            let first = number("KUP_FIRST_SEED").unwrap_or(0);
            let usual = if is_quick() { (full / 20).clamp(2, 20) } else { full };
            (first..first + number("KUP_SEEDS").unwrap_or(usual)).collect()
        }
    }
}

fn number(variable: &str) -> Option<u64> {
    std::env::var(variable).ok().map(|text| text.parse().expect("a number"))
}
