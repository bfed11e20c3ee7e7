//! Keeps kup's files out of Git. Users choose their directories, which can hold other files too, so `*` would hide too much.

/// The name of the file.
pub const FILE: &str = ".gitignore";

/// Returns the new content of a directory's `.gitignore`, or `None` if it has all patterns. A file that kup creates also ignores
/// itself.
pub fn with_patterns(existing: Option<&str>, patterns: &[&str]) -> Option<String> {
    let text = existing.unwrap_or("# Created by kup.\n/.gitignore\n");
    let missing = patterns.iter().filter(|pattern| !text.lines().any(|line| line.trim_end() == **pattern));
    let added: String = missing.map(|pattern| format!("{pattern}\n")).collect();
    let separator = if text.is_empty() || text.ends_with('\n') { "" } else { "\n" };
    (!added.is_empty()).then(|| format!("{text}{separator}{added}"))
}
