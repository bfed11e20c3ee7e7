//! Reads the annotations with which the owner of a workload tells kup how to treat it. Tools write their values in several ways,
//! such as `False` or `no`. The owner does not see the plan, so a plan names each annotation that has no effect.

use serde_json::Value as Json;

/// The annotation of a workload or a pod for which kup never waits.
pub const HEALTH: &str = "kup.dev/health";

/// The annotation of a Deployment that says whether its only pod is replaced before it is evicted.
const SURGE: &str = "kup.dev/surge";

/// The places of a workload in which kup looks for [`SURGE`]. The first one counts.
const PLACES: [&str; 4] = [
    "/metadata/annotations",
    "/spec/template/metadata/annotations",
    "/metadata/labels",
    "/spec/template/metadata/labels",
];

/// Returns whether a value of [`HEALTH`] tells kup not to wait.
pub(crate) fn ignores(value: Option<&str>) -> bool {
    value
        .is_some_and(|value| ["ignore", "ignored"].iter().any(|word| word.eq_ignore_ascii_case(value.trim())))
}

/// Returns whether the owner of a workload allows a second pod, or `None` if they leave it to the setting. A value that kup cannot
/// read allows none, because two pods can damage data.
pub(super) fn surge(workload: &Json) -> Option<bool> {
    let value = PLACES.iter().find_map(|place| workload.pointer(place)?[SURGE].as_str())?;
    Some(yes_or_no(value).unwrap_or(false))
}

fn yes_or_no(value: &str) -> Option<bool> {
    match value.trim().to_ascii_lowercase().as_str() {
        "true" | "yes" | "on" | "1" => Some(true),
        "false" | "no" | "off" | "0" => Some(false),
        _ => None,
    }
}

/// Returns what is wrong with the annotations of a workload.
pub(super) fn mistakes(workload: &Json) -> Vec<String> {
    let is_stateful = !workload["spec"]["podManagementPolicy"].is_null() || workload["kind"] == "StatefulSet";
    let mut found = Vec::new();
    for place in PLACES {
        let Some(entries) = workload.pointer(place).and_then(Json::as_object) else { continue };
        for (key, value) in entries {
            let is_for_kup = key.get(..3).is_some_and(|start| start.eq_ignore_ascii_case("kup"));
            if !is_for_kup {
                continue;
            }

            let value = value.as_str().unwrap_or_default();
            let mistake = match key.as_str() {
                SURGE if is_stateful => "only applies to Deployments".to_string(),
                SURGE if yes_or_no(value).is_none() => {
                    "is neither `true` nor `false`, so kup does not start a surge pod".to_string()
                }
                HEALTH if place.ends_with("labels") => {
                    "has no effect as a label; set it as an annotation".to_string()
                }
                HEALTH if !ignores(Some(value)) => "has no effect; the only value is `ignore`".to_string(),
                SURGE | HEALTH => continue,
                other => match dsl::nearest(&other.to_lowercase(), [SURGE, HEALTH]) {
                    Some(meant) => format!("has no effect; did you mean `{meant}`?"),
                    None => continue,
                },
            };
            found.push(format!("`{key}: {value}` {mistake}"));
        }
    }
    found
}
