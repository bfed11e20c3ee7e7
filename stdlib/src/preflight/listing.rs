//! Lists objects for a check whose permissions an older RBAC role can lack.

use engine::problem::Finding;
use kube::Api;
use kube::api::ListParams;

use crate::api::{self, ResourceKind};
use crate::checks::nameless;
use crate::verb::Result;

/// Calls `each` for all objects of the kind `K`. A check that is not strict continues without the permission, and gets a warning.
pub(super) async fn each<K: ResourceKind, T: api::ListItem>(
    what: &str,
    kube: &kube::Client,
    is_strict: bool,
    each: impl FnMut(T),
) -> Result<Option<Finding>> {
    let tolerated: &[u16] = if is_strict { &[] } else { &[403] };
    let objects = Api::<K>::all(kube.clone());
    if api::pages_unless(tolerated, what, &objects, ListParams::default(), each).await? {
        return Ok(None);
    }

    let text = format!("kup is not allowed to {what}, so this check is incomplete");
    Ok(Some(nameless(text).with_hint("reapply the output of `kup rbac`")))
}
