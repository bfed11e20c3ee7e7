//! `certs renew`: renews the certificates of a control plane node, and restarts its static pods one
//! after another, because they only read their certificates when they start.
//!
//! A file on the node marks that the renewal has started. kup deletes it when the last pod has
//! restarted. Until then, the certificates on disk are new, but the pods may still use the old ones.

use serde::Serialize;

use crate::components::installers::is_kubeadm;
use crate::host::containers;
use crate::kubeadm::certificates::Certificates;
use crate::kubeadm::manifest::POLL_INTERVAL;
use crate::kubeadm::upgrade;
use crate::kubeadm::warnings;
use crate::verb::*;

const STARTED_MARK: &str = "/var/lib/kup/certs-renew";

/// The components to restart. etcd is first, because the apiserver needs it.
const COMPONENTS: [&str; 4] = ["etcd", "kube-apiserver", "kube-controller-manager", "kube-scheduler"];

/// The grace period for a container to stop, in seconds.
const GRACE: &str = "30";

pub(crate) struct CertsRenew;

#[derive(Default, Serialize, Deserialize)]
#[serde(default)]
struct Handle {
    /// The index of the component that restarts.
    at: usize,
    /// The ID of its old container.
    was: Option<String>,
}

#[async_trait]
impl Action for CertsRenew {
    async fn check(&self, cx: &Context) -> Result<Check> {
        let host = Host::of(cx)?;
        let left = args::duration(cx, "left")?;
        let found = Certificates::of(&host).await.map_err(|failure| with_other_tool(cx, failure))?;
        let Some(first) = found.first_renewable() else {
            return Err(Failure::last(format!("kubeadm cannot renew any certificate on {}", host.name))
                .with_hint("they are externally managed: renew them with the tool that manages them")
                .for_certain());
        };
        let half_done = host.read(STARTED_MARK).await?.is_some();
        if first.lasts(left) && !half_done {
            return Ok(done(format!("next expiry: {}", first.remaining())));
        }
        Ok(needs(first.remaining(), "renewed"))
    }

    async fn start(&self, cx: &Context, _: &Value) -> Result<Progress> {
        let host = Host::of(cx)?;
        let left = args::duration(cx, "left")?;
        let old = Certificates::of(&host).await?;
        host.write_private(STARTED_MARK, "renewed, and perhaps not in use yet\n").await?;
        let warned = warnings::run(cx, &host, &["kubeadm", "certs", "renew", "all"]).await?;
        let new = Certificates::of(&host).await?;
        if let (Some(old), Some(new)) = (old.first_renewable(), new.first_renewable())
            && !new.lasts(left)
            && !old.ends_before(new)
        {
            let text = format!("kubeadm renewed the certificates, but {}", new.remaining());
            let hint =
                "set a shorter `left=`: the kubeadm configuration determines how long certificates are valid";
            return Err(Failure::last(text).with_hint(hint));
        }
        Ok(warnings::add(restart(&host, 0).await?, warned))
    }

    async fn poll(&self, cx: &Context, handle: &Value) -> Result<Progress> {
        let host = Host::of(cx)?;
        let Handle { at, was } = handle::read(handle)?;
        let (Some(&component), Some(was)) = (COMPONENTS.get(at), was) else {
            return Err(Failure::unknown("cannot read the state of this renewal from the journal"));
        };

        // If the container runtime does not answer for a moment, this is not a failure.
        let now = containers::container(&host, component).await?;
        if now.is_none_or(|now| now.id == was) {
            let reason = format!("waiting for the kubelet to restart {component}");
            return Ok(pending(handle, reason, POLL_INTERVAL));
        }
        if let Some(kube) = &cx.ports.kube {
            // The apiserver is one of the components that restart, so it may not answer.
            let reason = match upgrade::components(kube, &host.name).await {
                Ok(all) => all.iter().find(|c| !c.ready).map(|c| format!("{} is not Ready", c.name)),
                Err(failure) => Some(failure.message),
            };
            if let Some(reason) = reason {
                return Ok(pending(handle, reason, POLL_INTERVAL));
            }
        }
        restart(&host, at + 1).await
    }
}

/// Blocks the plan if kubeadm fails because another tool has set up the cluster. Without a cluster, kup does not know this.
fn with_other_tool(cx: &Context, failure: Failure) -> Failure {
    if failure.class != Class::Final || cx.inventory.cluster.is_empty() || is_kubeadm(&cx.inventory) {
        return failure;
    }
    let hint = "kubeadm did not set up this cluster: renew its certificates with the tool that did; k3s and \
        RKE2 renew theirs on restart";
    failure.with_hint(hint).for_certain()
}

/// Restarts the next component that runs on this node, starting with the index `from`.
async fn restart(host: &Host, from: usize) -> Result<Progress> {
    for (at, component) in COMPONENTS.into_iter().enumerate().skip(from) {
        // With an external etcd, this node runs no etcd container.
        let Some(container) = containers::container(host, component).await? else { continue };
        host.ask(Command::change(container.stop(GRACE))).await?;
        let handle = handle::write(&Handle { at, was: Some(container.id) });
        return Ok(pending(&handle, format!("{component} is restarting"), POLL_INTERVAL));
    }
    host.change(&["rm", "-f", STARTED_MARK]).await?;
    let found = Certificates::of(host).await?;
    let first = found.first_renewable().map(|first| first.remaining()).unwrap_or_default();
    Ok(Progress::Done(Value::Text(format!("next expiry: {first}"))))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::fixture::{Fixture, perform};

    const ASK: &str = "kubeadm certs check-expiration -o json";

    fn said(days: i64) -> String {
        format!(
            r#"{{"certificates":[{{"name":"apiserver","residualTime":{}}}],"certificateAuthorities":[]}}"#,
            days * 86400
        )
    }

    fn fixture(days: &[i64]) -> Fixture {
        let fixture = Fixture::default().says("kubeadm certs renew all", "Done renewing certificates.\n");
        let fixture = days.iter().fold(fixture, |fixture, days| fixture.says(ASK, &said(*days)));
        fixture.cluster.control_plane("n1", "v1.34.4");
        COMPONENTS.into_iter().fold(fixture, |fixture, component| {
            let ps =
                format!("crictl ps --name ^{component}$ --label io.kubernetes.pod.namespace=kube-system -q");
            let id = format!("{}1", component.replace('-', ""));
            let next = format!("{}2", component.replace('-', ""));
            fixture
                .says(&ps, &id)
                .says(&ps, &id)
                .says(&ps, &next)
                .says(&format!("crictl stop -t 30 {id}"), &id)
        })
    }

    fn step(fixture: &Fixture) -> Context {
        fixture.step(&[("left", Value::Duration(30 * 86_400_000))])
    }

    #[tokio::test]
    async fn renews_certificates_and_restarts_each_static_pod() {
        let fixture = fixture(&[20, 20, 365]);
        let value = perform(&CertsRenew, &step(&fixture)).await.unwrap();
        assert_eq!(value.to_string(), "next expiry: apiserver expires in 365 days");
        let sent = fixture.sent();
        let stops: Vec<&str> = sent.lines().filter(|line| line.starts_with("crictl stop")).collect();
        assert_eq!(
            stops,
            [
                "crictl stop -t 30 etcd1",
                "crictl stop -t 30 kubeapiserver1",
                "crictl stop -t 30 kubecontrollermanager1",
                "crictl stop -t 30 kubescheduler1"
            ]
        );
        assert!(sent.contains("rm -f /var/lib/kup/certs-renew\n"));
    }

    #[tokio::test]
    async fn skips_valid_certificates_and_completes_an_interrupted_renewal() {
        let fixture = fixture(&[200]);
        assert!(matches!(CertsRenew.check(&step(&fixture)).await, Ok(Check::Done(_))));
        let fixture = fixture.file(STARTED_MARK, "x");
        assert!(matches!(CertsRenew.check(&step(&fixture)).await, Ok(Check::Needs { .. })));
    }

    #[tokio::test]
    async fn fails_if_the_new_certificates_do_not_last_longer() {
        let failure = perform(&CertsRenew, &step(&fixture(&[20]))).await.unwrap_err();
        assert_eq!(failure.message, "kubeadm renewed the certificates, but apiserver expires in 20 days");
    }
}
