//! Decides what happens to a test whose tool is not installed. `tests/all.sh` installs all tools.

/// Reports that a tool is missing, so that its test is skipped. With `KUP_ALL_TOOLS`, the test fails instead.
#[track_caller]
pub(crate) fn missing(tool: &str) {
    let text = format!("there is no {tool} on this machine; tests/all.sh installs it");
    assert!(std::env::var_os("KUP_ALL_TOOLS").is_none(), "{text}");
    eprintln!("skipped: {text}");
}
