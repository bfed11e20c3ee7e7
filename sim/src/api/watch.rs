//! Watches. A watch sends the changes after a version that match the caller's selectors, until its apiserver stops.

use std::collections::VecDeque;
use std::fmt::Display;
use std::io;
use std::time::Duration;

use axum::body::Body;
use axum::http::StatusCode;
use futures::stream;
use serde_json::{Value, json};
use tokio::sync::watch::Receiver;
use tokio::time::Instant;

use super::error::ApiError;
use super::params::QueryParams;
use super::selector::Selector;
use super::target::RequestTarget;
use super::{ApiAnswer, ApiServer, body, respond};
use crate::object;
use crate::store::{ChangeKind, ObjectChange, ObjectKind, ObjectVersion};
use crate::world::{World, lock};

/// How long the server keeps a watch open if the caller sets no timeout.
const DEFAULT_TIMEOUT: Duration = Duration::from_secs(30 * 60);

/// How the events about objects begin.
const ADDED: &str = r#"{"type":"ADDED","object":"#;
const MODIFIED: &str = r#"{"type":"MODIFIED","object":"#;
const DELETED: &str = r#"{"type":"DELETED","object":"#;

struct Watch {
    server: ApiServer,
    target: RequestTarget,
    select: Selector,
    /// Whether the watch has no selector and no namespace.
    wants_all: bool,
    revision: u64,
    /// The lines that are not sent yet.
    ready: VecDeque<io::Result<String>>,
    changes: Receiver<u64>,
    node_changes: Receiver<u64>,
    deadline: Instant,
    ended: bool,
}

/// Starts a watch.
pub(super) fn watch(
    server: &ApiServer,
    world: &World,
    target: RequestTarget,
    params: &QueryParams,
) -> ApiAnswer {
    let mut watch = Watch {
        server: server.clone(),
        wants_all: [&target.namespace, &params.label_selector, &params.field_selector]
            .iter()
            .all(|part| part.is_empty()),
        target,
        select: Selector::parse(&params.label_selector, &params.field_selector)?,
        revision: params.resource_version.parse().unwrap_or(0),
        ready: VecDeque::new(),
        changes: world.store.watch(),
        node_changes: world.watch_nodes(),
        deadline: Instant::now() + params.timeout_seconds.map_or(DEFAULT_TIMEOUT, Duration::from_secs),
        ended: false,
    };
    if watch.revision == 0 || params.send_initial_events {
        watch.revision = world.store.revision();
        let kind = &watch.target.kind;
        let versions = world.store.versions_after(&kind.resource, "", "").map(|(.., version)| version);
        let versions = versions.filter(|version| watch.wants(&version.read()));
        watch.ready = versions.map(|version| object_event(ADDED, world, kind, version)).collect();
    }
    if params.send_initial_events {
        let kind = &watch.target.kind;
        let revision = watch.revision.to_string();
        let bookmark = bookmark(&kind.name, &kind.api_version(), &revision);
        watch.ready.push_back(event("BOOKMARK", bookmark));
    }
    respond(StatusCode::OK, Body::from_stream(stream::unfold(watch, Watch::next)))
}

impl Watch {
    fn wants(&self, object: &Value) -> bool {
        let namespace = &self.target.namespace;
        (namespace.is_empty() || object::namespace(object) == namespace) && self.select.wants(object)
    }

    /// Returns the next line, or `None` at the end of the watch.
    async fn next(mut self) -> Option<(io::Result<String>, Watch)> {
        while self.ready.is_empty() && !self.ended {
            self.collect();
            if self.ready.is_empty() {
                tokio::select! {
                    biased;
                    _ = self.changes.changed() => (),
                    _ = self.node_changes.changed() => (),
                    () = tokio::time::sleep_until(self.deadline) => self.ended = true,
                }
            }
        }
        Some((self.ready.pop_front()?, self))
    }

    /// Moves new changes into `ready`. Adds an error if the apiserver has stopped, because that closes its watches.
    fn collect(&mut self) {
        let world = lock(&self.server.world);
        self.changes.mark_unchanged();
        self.node_changes.mark_unchanged();
        let last = if !world.component_up(&self.server.node, "kube-apiserver") {
            Err(io::Error::new(io::ErrorKind::ConnectionReset, "connection reset by peer"))
        } else if let Some(changes) = world.store.changes_after(self.revision) {
            self.ready = changes.filter_map(|change| self.event_of(&world, change)).collect();
            self.revision = world.store.revision();
            return;
        } else {
            let message = format!("too old resource version: {} ({})", self.revision, world.store.oldest());
            event("ERROR", ApiError::new(410, "Expired", message).body())
        };
        self.ready.push_back(last);
        self.ended = true;
    }

    /// Converts a change to the event of this watch. If an object no longer matches the selectors, the event
    /// is a deletion.
    fn event_of(&self, world: &World, change: &ObjectChange) -> Option<io::Result<String>> {
        let change = (change.resource == self.target.kind.resource).then(|| change.read())?;
        let exists = change.kind != ChangeKind::Deleted;
        // kup watches all pods, and the old object of a change is expensive.
        let (before, now) = match self.wants_all {
            true => (change.kind != ChangeKind::Added, exists),
            false => (
                change.old().is_some_and(|object| self.wants(&object)),
                exists && self.wants(change.object()),
            ),
        };
        let start = match (before, now) {
            (false, true) => ADDED,
            (true, true) => MODIFIED,
            (true, false) => DELETED,
            (false, false) => return None,
        };
        Some(object_event(start, world, &self.target.kind, &change.new))
    }
}

fn object_event(
    start: &str,
    world: &World,
    kind: &ObjectKind,
    version: &ObjectVersion,
) -> io::Result<String> {
    Ok(body::object_between(start, world, kind, version, "}\n"))
}

fn event(name: &str, object: impl Display) -> io::Result<String> {
    Ok(format!("{{\"type\":\"{name}\",\"object\":{object}}}\n"))
}

fn bookmark(kind: &str, version: &str, revision: &str) -> Value {
    json!({
        "kind": kind,
        "apiVersion": version,
        "metadata": {
            "resourceVersion": revision,
            "creationTimestamp": null,
            "annotations": {"k8s.io/initial-events-end": "true"},
        },
    })
}
