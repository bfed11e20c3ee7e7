//! Finds the kind and the object that the path of a request names.

use std::sync::Arc;

use super::error::ApiError;
use crate::object;
use crate::store::ObjectKind;
use crate::store::kind::KINDS;
use crate::world::World;

/// Returns the error for a path that an apiserver with this behavior does not serve. Only built-in API groups answer with a
/// `Status`.
pub(super) fn not_served(path: &str, minor: u16) -> ApiError {
    let mut parts = path.trim_matches('/').split('/');
    let has_group = match (parts.next(), parts.next()) {
        (Some("api"), _) => true,
        (Some("apis"), Some(group)) => KINDS.iter().any(|kind| kind.group == group && kind.since <= minor),
        _ => false,
    };
    if has_group { ApiError::no_such_path() } else { ApiError::no_such_page() }
}

/// Returns the kinds that established CustomResourceDefinitions have added, one for each served version.
pub(super) fn custom(world: &World) -> Vec<Arc<ObjectKind>> {
    let mut kinds = Vec::new();
    for crd in
        world.store.list("customresourcedefinitions").filter(|crd| object::condition(crd, "Established"))
    {
        let spec = &crd["spec"];
        for version in object::items(&spec["versions"]).filter(|version| version["served"] == true) {
            kinds.push(Arc::new(ObjectKind {
                group: object::text(spec, "group").to_string(),
                version: object::text(version, "name").to_string(),
                resource: object::name(crd).to_string(),
                name: object::text(&spec["names"], "kind").to_string(),
                namespaced: spec["scope"] == "Namespaced",
                ..ObjectKind::default()
            }));
        }
    }
    kinds
}

/// The object or collection that a path below `/api` or `/apis` names.
pub(super) struct RequestTarget {
    pub(super) kind: Arc<ObjectKind>,
    /// The namespace. Empty for cluster-wide kinds and for lists over all namespaces.
    pub(super) namespace: String,
    /// The name of the object. Empty for collections.
    pub(super) name: String,
    /// The subresource, such as `status`, `eviction` or `proxy`. Empty for the object itself.
    pub(super) sub: String,
}

impl RequestTarget {
    /// Parses a path such as `/api/v1/namespaces/shop/pods/web-1/eviction`, if it names one of these kinds.
    pub(super) fn parse(path: &str, kinds: &[Arc<ObjectKind>]) -> Option<RequestTarget> {
        let parts: Vec<&str> = path.trim_matches('/').split('/').collect();
        let (group, version, rest) = match parts.as_slice() {
            ["api", version, rest @ ..] => ("", *version, rest),
            ["apis", group, version, rest @ ..] => (*group, *version, rest),
            _ => return None,
        };
        let (namespace, rest) = match rest {
            ["namespaces", namespace, rest @ ..] if !matches!(rest, [] | ["status" | "finalize"]) => {
                (*namespace, rest)
            }
            _ => ("", rest),
        };
        let (resource, name, sub) = match rest {
            [resource] => (*resource, "", ""),
            [resource, name] => (*resource, *name, ""),
            [resource, name, sub] | [resource, name, sub @ "proxy", ..] => (*resource, *name, *sub),
            _ => return None,
        };
        // `starts_with` excludes most kinds quickly.
        let mut kinds =
            kinds.iter().filter(|kind| kind.group == group && kind.resource.starts_with(resource));
        let kind = kinds.find(|kind| kind.version == version && kind.plural() == resource)?.clone();
        Some(RequestTarget { kind, namespace: namespace.into(), name: name.into(), sub: sub.into() })
    }
}

#[cfg(test)]
mod tests {

    use super::*;

    #[test]
    fn paths_name_collections_objects_and_subresources() {
        let read = |path| {
            RequestTarget::parse(path, &KINDS)
                .map(|t| format!("{} {} {} {}", t.kind.resource, t.namespace, t.name, t.sub))
        };
        assert_eq!(read("/api/v1/nodes").unwrap(), "nodes   ");
        assert_eq!(read("/api/v1/namespaces/shop").unwrap(), "namespaces  shop ");
        assert_eq!(read("/api/v1/namespaces/shop/pods/a/eviction").unwrap(), "pods shop a eviction");
        assert_eq!(read("/api/v1/namespaces/shop/pods/a:80/proxy/x/y").unwrap(), "pods shop a:80 proxy");
        assert_eq!(read("/apis/apps/v1/deployments").unwrap(), "deployments   ");
        assert!(read("/apis/apps/v2/deployments").is_none());
    }
}
