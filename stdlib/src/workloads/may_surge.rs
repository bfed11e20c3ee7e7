//! Decides whether a Deployment's strategy allows a surge pod. `stdlib/src/node/drain/surge.rs` starts that pod.

use serde_json::Value as Json;

/// Returns whether a rolling restart would start a new pod first, which `Recreate` and `maxSurge: 0` forbid.
pub(super) fn may_surge(strategy: &Json) -> bool {
    let most = &strategy["rollingUpdate"]["maxSurge"];
    strategy["type"] != "Recreate" && *most != 0 && *most != "0%"
}
