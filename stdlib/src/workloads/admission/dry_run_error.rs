//! Reads the error of a dry run. It is a refusal only if the controller would get it too, after the eviction.

pub(super) const NO_PERMISSION: &str = "kup is not allowed to create pods; see `kup doc permissions`";

/// The result of a dry run.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum AdmissionResult {
    Admitted,
    /// The API server's message.
    Refused(String),
    /// Why no dry run can tell, such as a missing permission.
    Untested(String),
    /// Why the request failed. A retry can help.
    Unknown(String),
}

/// Policy engines can print whole reports.
const LONGEST: usize = 600;

/// Returns what an error means, or `None` if it is not from admission. With `is_copy`, kup has sent a copy of a running pod.
pub(super) fn read(code: u16, words: &str, is_copy: bool) -> Option<AdmissionResult> {
    let has = |phrase: &str| words.contains(phrase);
    let shown: String = without_pod_name(words).chars().take(LONGEST).collect();

    if has("cannot create resource") || has("cannot impersonate") {
        return Some(AdmissionResult::Untested(NO_PERMISSION.to_string()));
    }
    if has("does not support dry run") || has("is being terminated") {
        return Some(AdmissionResult::Untested(shown));
    }
    if has("status unknown for quota") {
        return Some(AdmissionResult::Unknown(shown));
    }
    // The name is checked after admission.
    if code == 409 && !is_of_policy(words) {
        return Some(AdmissionResult::Admitted);
    }
    if failed_webhook(words).is_some() || has("violates PodSecurity") {
        return Some(AdmissionResult::Refused(shown));
    }

    if !(is_of_policy(words) || has("is forbidden") || has("quota") || code == 422) {
        return None;
    }
    // Webhooks have already mutated a running pod, and its operator may have exemptions.
    if is_copy {
        return Some(AdmissionResult::Untested(match policy(words) {
            Some(policy) => format!("{policy} rejects a copy of a running pod"),
            None => format!("a copy of a running pod was rejected: {shown}"),
        }));
    }
    Some(AdmissionResult::Refused(shown))
}

/// Removes `pods "web-x7k2p" is forbidden: `. The refusal is about the new pod, and not the running one.
fn without_pod_name(words: &str) -> &str {
    let rest = words.strip_prefix("pods \"").or(words.strip_prefix("Pod \""));
    rest.and_then(|rest| rest.split_once(": ")).map_or(words, |(_, cause)| cause)
}

/// Returns the webhook that the API server could not call.
pub(crate) fn failed_webhook(words: &str) -> Option<&str> {
    words.split_once("failed calling webhook \"")?.1.split('"').next()
}

/// Returns the webhook or admission policy that has denied the pod. The rest of its message differs between workloads.
pub(super) fn policy(words: &str) -> Option<&str> {
    let (start, _) = words.split_once("denied the request").or(words.split_once("denied request"))?;
    without_pod_name(start).trim_end().split(" with binding ").next()
}

fn is_of_policy(words: &str) -> bool {
    policy(words).is_some()
}

/// Returns whether a refusal needs a repair. An unreachable webhook may be restarting, and terminating pods free their quota.
pub(crate) fn is_lasting(words: &str) -> bool {
    if failed_webhook(words).is_some() {
        return words.contains("x509");
    }
    is_of_policy(words) || words.contains("PodSecurity") || words.contains("not found")
}

#[cfg(test)]
mod tests {
    use super::*;

    const EXPIRED: &str =
        "Internal error occurred: failed calling webhook \"policy.example\": x509: certificate has expired";
    const DENIED: &str =
        "admission webhook \"policy.example\" denied the request: must not run as the root user";

    #[test]
    fn a_refusal_has_the_words_of_the_api_server() {
        assert_eq!(read(500, EXPIRED, true), Some(AdmissionResult::Refused(EXPIRED.into())));
        assert_eq!(failed_webhook(EXPIRED), Some("policy.example"));
        let insecure =
            read(403, "pods \"web-x7k2p\" is forbidden: violates PodSecurity \"baseline:latest\"", false);
        assert_eq!(
            insecure,
            Some(AdmissionResult::Refused("violates PodSecurity \"baseline:latest\"".into()))
        );
    }

    #[test]
    fn a_name_that_is_taken_is_no_refusal() {
        assert_eq!(read(409, "pods \"db-0\" already exists", false), Some(AdmissionResult::Admitted));
    }

    #[test]
    fn an_error_that_the_controller_would_not_get_is_no_refusal() {
        for (code, words, is_copy) in [
            (403, "pods is forbidden: User \"ann\" cannot create resource \"pods\"", false),
            (400, "admission webhook \"old.example\" does not support dry run", false),
            (400, DENIED, true),
        ] {
            assert!(matches!(read(code, words, is_copy), Some(AdmissionResult::Untested(_))), "{words}");
        }
        assert_eq!(read(503, "apiserver is shutting down", false), None);
    }

    #[test]
    fn finds_the_policy_in_a_denial() {
        assert_eq!(policy(DENIED), Some("admission webhook \"policy.example\""));
        let words =
            "pods \"a\" is forbidden: ValidatingAdmissionPolicy 'gitops' with binding 'b' denied request: no";
        assert_eq!((policy(words), policy(EXPIRED)), (Some("ValidatingAdmissionPolicy 'gitops'"), None));
    }
}
