//! Ends an API server that kubeadm has replaced, but that does not exit. Without a grace period for watches, a server closes its
//! port and then waits for its watches, until the kubelet kills it after 30 seconds. Only then the new server starts.
//! kubernetes/apiserver: pkg/server/genericapiserver.go, `RunWithContext`.
//!
//! This only saves time, so no failure here stops a step.

use std::time::Duration;

use dsl::value::Value;
use runtime::action::Context;
use runtime::failed_read::OrLog;
use runtime::port::Command;
use serde::{Deserialize, Serialize};

use crate::args::{KubeadmUpgradeArgs, VerbArgs};
use crate::components::component::{self, SERVER};
use crate::components::etcd::member::MANIFESTS;
use crate::components::shutdown;
use crate::handle;
use crate::health::probe;
use crate::host::flags::Flags;
use crate::host::{Host, containers, hash};

/// The time for the requests that were open when the port closed.
const LAST_REQUESTS: Duration = Duration::from_secs(3);

/// The exit code of curl if nothing listens on the port.
const REFUSED: i32 = 7;

/// The API server that runs before kubeadm starts.
pub(crate) struct OldServer {
    container: String,
    url: String,
    manifest: String,
}

/// The fields that the old server has in the handle of a step.
#[derive(Default, Serialize, Deserialize)]
#[serde(default)]
struct Handle {
    /// Its container, until kup has ended it.
    #[serde(rename = "old_server")]
    container: Option<String>,
    /// Where it answers.
    #[serde(rename = "old_server_url")]
    url: String,
    /// The hash of its manifest.
    #[serde(rename = "old_server_manifest")]
    manifest: String,
}

impl OldServer {
    /// Finds the server of a host, if it answers now and will not end by itself.
    pub(crate) async fn find(cx: &Context, host: &Host) -> Option<OldServer> {
        if !KubeadmUpgradeArgs::of(cx).or_log()?.ends_old_server {
            return None;
        }
        let flags = lingering_flags(host).await?;
        let manifest = manifest_hash(host).await?;
        let url = format!("{}/readyz", component::server_address(&flags));
        let container = containers::container(host, SERVER).await.or_log()??.id;
        component::http_status(host, &url).await.or_log()?.ok().then_some(OldServer {
            container,
            url,
            manifest,
        })
    }

    /// Adds the server to the handle of a step.
    pub(crate) fn add_to(self, handle: &Value) -> Value {
        handle::add(
            handle,
            &Handle { container: Some(self.container), url: self.url, manifest: self.manifest },
        )
    }
}

/// Returns the flags of a host's server, unless they make it exit by itself.
pub(crate) async fn lingering_flags(host: &Host) -> Option<Flags> {
    probe::manifest_flags(host).await.or_log().filter(|flags| !shutdown::ends_watches(flags))
}

async fn manifest_hash(host: &Host) -> Option<String> {
    let text = host.read(&format!("{MANIFESTS}/{SERVER}.yaml")).await.or_log()?;
    Some(hash::of(text.unwrap_or_default()))
}

/// Ends the server in a handle if it has closed its port. Returns the next handle.
pub(crate) async fn end_if_closed(cx: &Context, host: &Host, handle: &Value) -> Value {
    let Ok(Handle { container: Some(old), url, manifest }) = handle::read(handle) else {
        return handle.clone();
    };
    if !component::http_status(host, &url).await.is_ok_and(|output| output.code == REFUSED) {
        return handle.clone();
    }
    // While etcd restarts, `closed_port` can refuse connections to a server that must keep running.
    if manifest_hash(host).await.is_none_or(|now| now == manifest) {
        return handle.clone();
    }

    cx.ports.clock.sleep(LAST_REQUESTS).await;
    // A new server does not listen yet either, but it has another container.
    if let Ok(Some(container)) = containers::container(host, SERVER).await
        && container.id == old
        && let Err(failure) = host.ask(Command::change(container.kill())).await
    {
        tracing::debug!(host = host.name, failure.message, "the old API server was not ended");
    }
    handle::add(handle, &Handle { container: None, url, manifest })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::fixture::Fixture;

    const PS: &str = "crictl ps --name ^kube-apiserver$ --label io.kubernetes.pod.namespace=kube-system -q";
    const CURL: &str = "curl -sk -o /dev/null -w %{http_code} --max-time 5 https://127.0.0.1:6443/readyz";

    /// Returns whether kup has killed a container, and whether it still watches the old one.
    async fn after(curl_code: i32, running: &str) -> (bool, bool) {
        let fixture = Fixture::default().ends(CURL, curl_code, "000", "").says(PS, running);
        let fixture = fixture.says("crictl stop -t 0 old1", "old1\n");
        let cx = fixture.step(&[]);
        let old = OldServer {
            container: "old1".into(),
            url: "https://127.0.0.1:6443/readyz".into(),
            manifest: "old".into(),
        };
        let handle = end_if_closed(&cx, &Host::of(&cx).unwrap(), &old.add_to(&Value::None)).await;
        (fixture.sent().contains("crictl stop"), handle.get("old_server") != Some(&Value::None))
    }

    #[tokio::test]
    async fn ends_the_old_server_after_it_has_closed_its_port() {
        assert_eq!(after(REFUSED, "old1\n").await, (true, false));
    }

    #[tokio::test]
    async fn watches_no_server_if_it_is_turned_off() {
        for is_on in [true, false] {
            let fixture = Fixture::default().says(CURL, "200").says(PS, "old1\n");
            let mut cx = fixture.step(&[("ends_old_server", Value::Bool(is_on))]);
            crate::testing::fixture::node(&mut cx).control_plane = true;
            assert_eq!(OldServer::find(&cx, &Host::of(&cx).unwrap()).await.is_some(), is_on);
        }
    }

    #[tokio::test]
    async fn leaves_a_server_that_kubeadm_has_not_replaced() {
        let cx = Fixture::default().says(CURL, "200").says(PS, "old1\n").step(&[]);
        let handle = OldServer::find(&cx, &Host::of(&cx).unwrap()).await.unwrap().add_to(&Value::None);

        let cx = Fixture::default().ends(CURL, REFUSED, "000", "").says(PS, "old1\n").step(&[]);
        assert_eq!(end_if_closed(&cx, &Host::of(&cx).unwrap(), &handle).await, handle);
    }

    #[tokio::test]
    async fn leaves_a_server_that_is_only_slow() {
        assert_eq!(after(28, "old1\n").await, (false, true));
    }

    #[tokio::test]
    async fn leaves_a_new_server_that_is_starting() {
        assert_eq!(after(REFUSED, "new1\n").await, (false, false));
    }
}
