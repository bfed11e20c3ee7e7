//! The places that search in a sentence of kup. A better wording can change what they do, so a new one is a decision.

use std::collections::BTreeSet;

use super::code;

/// The usual names of kup's own sentences.
const SENTENCES: [&str; 5] = ["message", "hint", "reason", "why", "fix"];

const SEARCHES: [&str; 7] =
    ["contains(", "starts_with(", "ends_with(", "strip_", "split(", "split_once(", "rsplit_once("];

/// These files read what an older kup has stored without its values.
const OLD_JOURNALS: &[&str] = &["runtime/src/migration/events.rs", "runtime/src/migration/sentences.rs"];

/// These files only shorten, label or complete a sentence, or keep it from appearing twice.
const DISPLAY: &[&str] = &[
    "engine/src/scheduler/decide/lifecycle.rs",
    "operations/src/options/global.rs",
    "operations/src/plan/laws.rs",
    "operations/src/rehearsal/mod.rs",
    "runtime/src/driver/hook.rs",
    "runtime/src/driver/script_action.rs",
    "runtime/src/script/functions.rs",
    "src/report/ending.rs",
    "src/report/text.rs",
    "stdlib/src/host/log_cause.rs",
    "stdlib/src/node/drain/pass.rs",
    "stdlib/src/packages/apt.rs",
    "stdlib/src/packages/mod.rs",
];

/// This file repeats the journal of a simulated run, also that of an older kup.
const REPLAY: &[&str] = &["runtime/src/driver/rebuild.rs"];

/// This file looks for the text that the test of a playbook expects.
const EXPECTATIONS: &[&str] = &["operations/src/rehearsal/playbook_test.rs"];

/// In these files, the sentence is that of Kubernetes, of ssh or of a library.
const FOREIGN: &[&str] = &[
    "operations/src/files/loader.rs",
    "runtime/src/syntax.rs",
    "stdlib/src/addons/apply_manifest.rs",
    "stdlib/src/api/errors.rs",
    "stdlib/src/drain_forecast/mod.rs",
    "stdlib/src/health/pod.rs",
    "stdlib/src/inventory/error.rs",
    "stdlib/src/node_test/pod.rs",
];

#[test]
fn only_the_listed_files_search_in_a_sentence() {
    let forms =
        Vec::from_iter(SENTENCES.iter().flat_map(|name| SEARCHES.map(|call| format!("{name}.{call}"))));
    let mut found = BTreeSet::new();
    for folder in ["engine/src", "runtime/src", "stdlib/src", "stdlib/providers/src", "operations/src", "src"]
    {
        for (file, _, line) in code(folder) {
            let line = line.replace("status.message", "").replace("prefix", "");
            if !file.contains("scenario_tests") && forms.iter().any(|form| line.contains(form)) {
                found.insert(file);
            }
        }
    }
    let listed = [OLD_JOURNALS, DISPLAY, REPLAY, EXPECTATIONS, FOREIGN]
        .concat()
        .into_iter()
        .map(String::from)
        .collect();
    assert_eq!(found, listed, "add a value to the type instead of searching in its text");
}
