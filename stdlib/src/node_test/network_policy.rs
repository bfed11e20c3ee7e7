//! Network policies that block the test pod, so that a node with a broken network would pass. kup reads only NetworkPolicies. The
//! policies of a CNI show as tests that fail before the first change.

use std::sync::atomic::Ordering;

use engine::event::Event;
use engine::node_test::NodeTestFacts;
use engine::problem::Finding;
use kube::api::ListParams;
use runtime::action::Context;
use runtime::failed_read::OrLog;
use serde_json::{Value as Json, json};

use super::facts::{self, API, DNS, FAILED, FROM_OTHER_NODE, TEST, TO_OTHER_NODE};
use super::{NodeTester, outcome, pod};
use crate::api::{self, TEST_POD as LABEL};
use crate::checks::nameless;
use crate::host::failure;
use crate::scheduling;
use crate::verb::Result;

const PATH: &str = "/apis/networking.k8s.io/v1/namespaces/kube-system/networkpolicies";

/// Returns the policies that select the test pod for `Ingress` or `Egress`, or `None` if kup may not list them.
async fn selecting(cx: &Context, direction: &str) -> Result<Option<Vec<Json>>> {
    let kube = api::client(&cx.ports)?;
    let policies = api::objects("list the NetworkPolicies", &kube, PATH, ListParams::default()).await?;
    let Some(mut policies) = policies else { return Ok(None) };

    let labels = pod::labels(&cx.run_id);
    policies.retain(|policy| {
        let spec = &policy["spec"];
        let selector = serde_json::from_value(spec["podSelector"].clone()).unwrap_or_default();
        let applies = spec["policyTypes"].as_array().is_some_and(|types| types.contains(&json!(direction)));
        applies && scheduling::selects(&selector, Some(&labels))
    });
    Ok(Some(policies))
}

fn title(policy: &Json) -> String {
    format!("the NetworkPolicy kube-system/{}", policy["metadata"]["name"].as_str().unwrap_or_default())
}

fn how_to_allow() -> String {
    format!("allow ingress and egress for pods in kube-system with the label {LABEL} (any value)")
}

/// Says why a NetworkPolicy may keep the test pod from connecting.
pub(super) async fn egress_restriction(cx: &Context) -> Result<Option<String>> {
    let Some(policies) = selecting(cx, "Egress").await? else {
        return Ok(Some("kup is not allowed to list the NetworkPolicies that might block it".to_string()));
    };
    Ok(policies
        .first()
        .map(|policy| format!("{} selects the test pod, which has the label {LABEL}", title(policy))))
}

/// Returns the plan's warning if the policies deny all egress. The run finds out whether narrower rules are enough.
pub(super) async fn denial(cx: &Context) -> Result<Option<Finding>> {
    let policies = selecting(cx, "Egress").await?.unwrap_or_default();
    let has_rules = policies.iter().any(|policy| !policy["spec"]["egress"][0].is_null());
    let Some(policy) = policies.first().filter(|_| !has_rules) else { return Ok(None) };

    let text = format!("{} blocks the test pod, so kup cannot detect a broken pod network", title(policy));
    Ok(Some(nameless(failure::printable(&text)).with_hint(how_to_allow())))
}

/// Warns once if network tests fail before the run's first change.
pub(super) async fn warn_if_blocked(cx: &Context, tester: &NodeTester, results: &NodeTestFacts) {
    let mut failed = vec![API, DNS, TO_OTHER_NODE, FROM_OTHER_NODE];
    failed.retain(|test| facts::get(results, TEST, test) == Some(FAILED));
    let has_begun = tester.notes().cluster.has_begun;
    if failed.is_empty() || has_begun || tester.has_warned_of_policy.swap(true, Ordering::Relaxed) {
        return;
    }

    let direction = if failed == [FROM_OTHER_NODE] { "Ingress" } else { "Egress" };
    let policies = selecting(cx, direction).await.or_log().flatten().unwrap_or_default();
    let policy =
        policies.first().map_or("a network policy, such as a Calico or Cilium policy,".to_string(), title);
    let text = format!(
        "network tests already fail before the first change ({}), so kup may miss a broken pod network; if {policy} blocks the test pod, {}",
        failed.join(", "),
        how_to_allow()
    );
    (tester.send)(Event::Warned { node: None, text: outcome::shown(cx, &text) });
}
