//! Decides what happens to a test whose tool is not installed. `tests/get-tools.sh` installs all tools.

/// Reports that a tool is missing, so that its test is skipped. In the tiers that promise all tools, the test fails.
#[track_caller]
pub(crate) fn missing(tool: &str) {
    let text =
        format!("there is no {tool} on this machine; run tests/all.sh as root, which installs all tools");
    let is_promised = std::env::var("KUP_TIER").is_ok_and(|tier| tier == "full" || tier == "long");
    assert!(!is_promised, "{text}");
    eprintln!("skipped: {text}");
}
