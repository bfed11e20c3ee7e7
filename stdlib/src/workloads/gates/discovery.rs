//! Finds the resource that a gate means, and its version. kubectl also accepts its singular, its kind and its short names.

use serde_json::Value as Json;

use super::table::text;
use crate::api;
use crate::verb::Result;

/// Returns `PLURAL.GROUP` and the version for the name of a CRD, or `None` if the cluster does not have its group. `groups` is the
/// answer for `/apis`. Each CRD has its own versions, so it can lack the preferred one of its group.
pub(super) async fn resource(
    kube: &kube::Client,
    groups: &Json,
    crd: &str,
) -> Result<Option<(String, String)>> {
    let (name, written_group) = crd.split_once('.').unwrap_or_default();
    for group in items(&groups["groups"]) {
        let group_name = text(group, "name");
        // The preferred version is first.
        for version in items(&group["versions"]) {
            let version = text(version, "version");
            // kubectl also accepts `NAME.VERSION.GROUP`.
            if written_group != group_name && written_group != format!("{version}.{group_name}") {
                continue;
            }

            let path = format!("/apis/{group_name}/{version}");
            let listed = api::unless(&[403, 404], &format!("list {path}"), api::get(kube, &path)).await?;
            let listed = listed.unwrap_or_default();
            if let Some(resource) = items(&listed["resources"]).find(|resource| has_name(resource, name)) {
                return Ok(Some((format!("{}.{group_name}", text(resource, "name")), version)));
            }
        }
    }

    // The CRD may be installed later, or kup may lack the right to see it.
    let group = items(&groups["groups"]).find(|group| group["name"] == written_group);
    Ok(group.map(|group| (crd.to_string(), text(group, "preferredVersion.version"))))
}

fn has_name(resource: &Json, name: &str) -> bool {
    let names = ["name", "singularName", "kind"].map(|field| text(resource, field).to_lowercase());
    let is_subresource = names[0].contains('/');
    !is_subresource
        && (names.iter().any(|own| own == name) || items(&resource["shortNames"]).any(|own| own == name))
}

fn items(list: &Json) -> std::slice::Iter<'_, Json> {
    list.as_array().map_or(&[][..], Vec::as_slice).iter()
}
