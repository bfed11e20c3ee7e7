//! Decides whether an eviction makes enough room in a full ResourceQuota.

use serde_json::Value as Json;

use crate::document;

/// Returns whether the new pod fits once the `old` one is gone. `words` end like
/// `requested: pods=1, used: pods=2, limited: pods=2`.
pub(super) fn fits_after_eviction(words: &str, old: &Json) -> bool {
    let list = |title: &str| -> Vec<(&str, i64)> {
        let entries =
            words.split_once(title).and_then(|(_, rest)| rest.split(' ').next()).unwrap_or_default();
        let entries = entries.split(',').filter_map(|entry| entry.split_once('='));
        entries.filter_map(|(resource, amount)| Some((resource, document::thousandths(amount)?))).collect()
    };

    let amounts = list("requested: ").into_iter().zip(list("used: ")).zip(list("limited: "));
    for (((resource, requested), (_, used)), (_, limit)) in amounts {
        let freed = usage(old, resource).unwrap_or(requested).min(used);
        if (used - freed).saturating_add(requested) > limit {
            return false;
        }
    }
    true
}

/// Returns how much of a resource a pod uses at most, if its containers say so. A LimitRange can give its replacement more.
fn usage(pod: &Json, resource: &str) -> Option<i64> {
    let (kind, name) = match resource.split_once('.') {
        Some((kind @ ("requests" | "limits"), name)) => (kind, name),
        None if matches!(resource, "cpu" | "memory") => ("requests", resource),
        Some(_) | None => return None,
    };
    let amount = |list: &Json| list[name].as_str().and_then(document::thousandths).unwrap_or(0);

    let spec = &pod["spec"];
    let mut sum = amount(&spec["overhead"]) + amount(&spec["resources"][kind]);
    for container in
        spec["containers"].as_array()?.iter().chain(spec["initContainers"].as_array().into_iter().flatten())
    {
        sum = sum.saturating_add(amount(&container.get("resources")?[kind]));
    }
    Some(sum)
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn an_eviction_frees_only_what_the_old_pod_uses() {
        let pods = |used: u32| {
            format!("exceeded quota: team, requested: pods=1, used: pods={used}, limited: pods=2")
        };
        assert!(fits_after_eviction(&pods(2), &Json::Null) && !fits_after_eviction(&pods(3), &Json::Null));

        let memory = "requested: limits.memory=512Mi, used: limits.memory=1Gi, limited: limits.memory=1Gi";
        let old = |resources: Json| json!({ "spec": { "containers": [{ "resources": resources }] } });
        assert!(fits_after_eviction(memory, &old(json!({ "limits": { "memory": "512Mi" } }))));
        assert!(!fits_after_eviction(memory, &old(json!({}))));
    }

    #[test]
    fn a_pod_that_is_larger_than_the_quota_never_fits() {
        let words = "requested: limits.memory=2Gi, used: limits.memory=0, limited: limits.memory=1Gi";
        let without_limits = json!({ "spec": { "containers": [{ "resources": {} }] } });
        assert!(!fits_after_eviction(words, &without_limits));
        assert!(!fits_after_eviction(words, &Json::Null));
    }
}
