//! `certs renew`: renews the certificates of a control plane node, and restarts its static pods one
//! after another, because they only read their certificates when they start.
//!
//! A file on the node marks that the renewal has started. kup deletes it when the last pod has
//! restarted. Until then, the certificates on disk are new, but the pods may still use the old ones.

use std::time::Duration;

use async_trait::async_trait;
use dsl::value::Value;
use engine::problem::{Failure, FailureClass};
use runtime::action::{Action, Check, Context, Progress};
use runtime::port::Command;
use serde::{Deserialize, Serialize};

use crate::components::installers::is_kubeadm;
use crate::components::settings::{KubeletSettings, PathContent};
use crate::health::probe;
use crate::host::containers::{self, Container};
use crate::host::{Host, failure};
use crate::kubeadm::certificates::{Certificate, Certificates};
use crate::kubeadm::manifest::{self, POLL_INTERVAL};
use crate::kubeadm::{kubelet_certificate, upgrade, warnings};
use crate::node::service::vip_holders::{KUBE_VIP, kube_vip};
use crate::verb::{Result, done, needs, pending};
use crate::{args, handle, scripts};

const KUBERNETES: &str = "/etc/kubernetes";
const DEFAULT_DIRECTORY: &str = "/etc/kubernetes/pki";

const STARTED_MARK: &str = "/var/lib/kup/certs-renew";

/// The components to restart. etcd is first, because the apiserver needs it.
const COMPONENTS: [&str; 5] =
    ["etcd", "kube-apiserver", "kube-controller-manager", "kube-scheduler", KUBE_VIP];

/// The grace period for a container to stop, in seconds.
const GRACE: &str = "30";

/// How often kup looks for the static pods of a renewed kubelet. After that, the other nodes matter more.
const POLLS_FOR_KUBELET: u32 = 30;

pub(crate) struct CertsRenew;

#[derive(Default, Serialize, Deserialize)]
#[serde(default)]
struct Handle {
    /// The index of the component that restarts.
    at: usize,
    /// The ID of its old container.
    was: Option<String>,
    /// The containers that ran when the files were renewed. Empty in the handle of an older kup.
    outdated: Vec<String>,
    /// The remaining polls of the wait for a renewed kubelet.
    polls_for_kubelet: Option<u32>,
}

#[async_trait]
impl Action for CertsRenew {
    async fn check(&self, cx: &Context) -> Result<Check> {
        let host = Host::of(cx)?;
        let left = args::duration(cx, "left")?;
        if cx.ports.kube.is_none() && !host.exists(&format!("{KUBERNETES}/admin.conf")).await? {
            return Err(Failure::last(format!("{} is not a kubeadm control plane node", host.name))
                .with_hint("list the control plane nodes, not a load balancer or a worker: `--ssh USER@HOST,USER@HOST`")
                .for_certain());
        }

        let pki = Pki::of(cx, &host).await?;
        let found = pki.certificates().await.map_err(|failure| with_other_tool(cx, failure))?;
        if cx.ports.kube.is_none() {
            must_be_renewable(&host, &found)?;
        }
        let Some(first) = found.first_renewable() else {
            return Err(Failure::last(format!("kubeadm cannot renew any certificate on {}", host.name))
                .with_hint("they are externally managed: renew them with the tool that manages them")
                .for_certain());
        };

        let goal =
            if restarts(cx) { "renewed" } else { "reissued, with a backup in /etc/kubernetes/kup-certs-*" };
        if expired_kubelet(cx, &host).await?.is_some() {
            return Ok(needs("the kubelet's certificate has expired", goal));
        }
        let half_done = host.read(STARTED_MARK).await?.is_some();
        if first.lasts(left) && !(half_done && restarts(cx)) {
            return Ok(done(format!("next expiry: {}", first.remaining())));
        }
        Ok(needs(first.remaining(), goal))
    }

    async fn start(&self, cx: &Context, _: &Value) -> Result<Progress> {
        let host = Host::of(cx)?;
        let pki = Pki::of(cx, &host).await?;
        let keep = scripts::KEEP_CERTIFICATES.argv(&[&backup(cx), &pki.directory, KUBERNETES]);
        host.ask(Command::change(keep)).await?;

        let warned = pki.renew(cx).await?;
        let has_new_kubelet = pki.renew_kubelet(cx).await?;

        let progress = if restarts(cx) {
            let mut outdated = Vec::new();
            for component in COMPONENTS {
                outdated.extend(container(cx, &host, component).await?.map(|container| container.id));
            }
            restart(cx, &host, 0, outdated).await?
        } else {
            await_kubelet(cx, &host, if has_new_kubelet { POLLS_FOR_KUBELET } else { 0 }).await?
        };
        Ok(warnings::add(progress, warned))
    }

    async fn poll(&self, cx: &Context, handle: &Value) -> Result<Progress> {
        let host = Host::of(cx)?;
        let Handle { at, was, outdated, polls_for_kubelet } = handle::read(handle)?;
        if let Some(polls) = polls_for_kubelet {
            return await_kubelet(cx, &host, polls).await;
        }
        let (Some(&component), Some(was)) = (COMPONENTS.get(at), was) else {
            return Err(Failure::unknown("cannot read the state of this renewal from the journal"));
        };

        // If the container runtime does not answer for a moment, this is not a failure.
        let now = container(cx, &host, component).await?;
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
        restart(cx, &host, at + 1, outdated).await
    }
}

fn restarts(cx: &Context) -> bool {
    cx.args.get("restart") != Some(&Value::Bool(false))
}

fn backup(cx: &Context) -> String {
    format!("{KUBERNETES}/kup-certs-{}", cx.run_id)
}

/// The certificate directory of a node.
struct Pki<'h> {
    host: &'h Host,
    directory: String,
    /// Tells kubeadm the directory, if it cannot read it from the cluster.
    option: Option<String>,
    /// The API server's advertise address; may be empty.
    address: String,
}

impl<'h> Pki<'h> {
    async fn of(cx: &Context, host: &'h Host) -> Result<Pki<'h>> {
        let flags = probe::manifest_flags(host).await.map_err(|error| failure::shell(&error))?;
        // Unlike the serving certificate and the client CA, users rarely override this flag.
        let file = flags.get("kubelet-client-certificate");
        let directory = file.and_then(|file| file.strip_suffix("/apiserver-kubelet-client.crt"));
        let directory = directory.unwrap_or(DEFAULT_DIRECTORY).to_string();

        let needs_option = cx.ports.kube.is_none() && directory != DEFAULT_DIRECTORY;
        let option = needs_option.then(|| format!("--cert-dir={directory}"));
        let address = flags.get("advertise-address").cloned().unwrap_or_default();
        Ok(Pki { host, directory, option, address })
    }

    async fn certificates(&self) -> Result<Certificates> {
        Certificates::with_option(self.host, self.option.as_deref()).await
    }

    /// Renews the files, unless this run has done so. Returns kubeadm's warnings.
    async fn renew(&self, cx: &Context) -> Result<Vec<String>> {
        let host = self.host;
        let renewed = format!("renewed by run {}, and perhaps not in use yet\n", cx.run_id);
        if host.read(STARTED_MARK).await?.as_ref() == Some(&renewed) {
            return Ok(Vec::new());
        }

        let left = args::duration(cx, "left")?;
        let old = self.certificates().await?;
        host.write_private(STARTED_MARK, "renewing\n").await?;
        let mut argv = vec!["kubeadm", "certs", "renew", "all"];
        argv.extend(self.option.as_deref());
        let warned = warnings::run(cx, host, &argv).await?;

        let new = self.certificates().await?;
        if let (Some(old), Some(new)) = (old.first_renewable(), new.first_renewable())
            && !new.lasts(left)
            && !old.ends_before(new)
        {
            let text = format!("kubeadm renewed the certificates, but {}", new.remaining());
            let hint =
                "set a shorter `left=`: the kubeadm configuration determines how long certificates are valid";
            return Err(Failure::last(text).with_hint(hint));
        }
        host.write(STARTED_MARK, &renewed, 0o600).await?;
        Ok(warned)
    }

    /// Replaces an expired kubelet certificate, with which the kubelet exits before it starts any static pod. Returns whether
    /// it had expired.
    async fn renew_kubelet(&self, cx: &Context) -> Result<bool> {
        let Some((kubelet, node)) = expired_kubelet(cx, self.host).await? else { return Ok(false) };
        let kubeconfig = kubelet.path(PathContent::Kubeconfig);
        let rotated = kubelet_certificate::rotated_path(&kubelet);
        let argv =
            scripts::RENEW_KUBELET.argv(&[&node, &kubeconfig, &rotated, &self.directory, &self.address]);
        self.host.ask(Command::change(argv)).await?;
        Ok(true)
    }
}

/// Returns the kubelet and its node name, if its certificate has expired and the run has no API. With an API,
/// `check certificates` reports it.
async fn expired_kubelet(cx: &Context, host: &Host) -> Result<Option<(KubeletSettings, String)>> {
    let Some(node) = host.node.as_deref().filter(|_| cx.ports.kube.is_none()) else { return Ok(None) };
    let mut kubelet = KubeletSettings::read(cx, node, vec![kubelet_certificate::query()]).await?;
    let Some((user, _)) = kubelet_certificate::expired(cx, &mut kubelet).await? else { return Ok(None) };

    let Some(name) = user.strip_prefix("system:node:") else {
        let user = failure::printable(&user);
        let text = format!(
            "the kubelet on {} has an expired certificate for `{user}`, which is not a node",
            host.name
        );
        let hint = "move /etc/kubernetes/kubelet.conf aside, run `kubeadm init phase kubeconfig kubelet --node-name NODE` \
            there, and restart the kubelet";
        return Err(Failure::last(text).with_hint(hint).for_certain());
    };
    Ok(Some((kubelet, name.to_string())))
}

/// Fails if the cluster would stay down, because kubeadm cannot renew an expired certificate.
fn must_be_renewable(host: &Host, found: &Certificates) -> Result<()> {
    let has_expired = |one: &&Certificate| !one.missing && !one.lasts(Duration::ZERO);
    if let Some(authority) = found.certificate_authorities.iter().find(has_expired) {
        let text = format!("the CA certificate `{}` on {} has expired", authority.name, host.name);
        let hint = "kubeadm does not renew CA certificates; replace it first: \
            https://kubernetes.io/docs/tasks/tls/manual-rotation-of-ca-certificates/";
        return Err(Failure::last(text).with_hint(hint).for_certain());
    }

    let external = found.certificates.iter().filter(has_expired).filter(|one| one.externally_managed);
    let names: Vec<&str> = external.map(|one| one.name.as_str()).collect();
    if names.is_empty() {
        return Ok(());
    }
    let text =
        format!("{} lacks the CA key to renew these expired certificates: {}", host.name, names.join(", "));
    let hint = "have your external CA sign new ones: \
        https://kubernetes.io/docs/tasks/administer-cluster/kubeadm/kubeadm-certs/#renewal-with-external-ca";
    Err(Failure::last(text).with_hint(hint).for_certain())
}

/// Blocks the plan if kubeadm fails because another tool has set up the cluster. Without a cluster, kup does not know this.
fn with_other_tool(cx: &Context, failure: Failure) -> Failure {
    if failure.class != FailureClass::Final || cx.inventory.cluster.is_empty() || is_kubeadm(&cx.inventory) {
        return failure;
    }
    let hint = "kubeadm did not set up this cluster: renew its certificates with the tool that did; k3s and \
        RKE2 renew theirs on restart";
    failure.with_hint(hint).for_certain()
}

/// Ends the step once a renewed kubelet has started the API server and etcd. Otherwise the restart on the next node would cost
/// etcd the quorum that it has just regained.
async fn await_kubelet(cx: &Context, host: &Host, polls: u32) -> Result<Progress> {
    for component in ["etcd", "kube-apiserver"] {
        if polls > 0
            && host.exists(&manifest::path(component)).await?
            && container(cx, host, component).await?.is_none()
        {
            let handle = handle::write(&Handle { polls_for_kubelet: Some(polls - 1), ..Handle::default() });
            return Ok(pending(
                &handle,
                format!("waiting for the kubelet to start {component}"),
                POLL_INTERVAL,
            ));
        }
    }
    finish(cx, host).await
}

/// Returns the container of a component that needs a restart. kube-vip reads admin.conf once, and cannot hold the VIP with an
/// expired one. With an API, it restarts when its node leaves service. kube-vip/kube-vip: pkg/manager/manager.go.
async fn container(cx: &Context, host: &Host, component: &str) -> Result<Option<Container>> {
    match component {
        KUBE_VIP if cx.ports.kube.is_some() => Ok(None),
        KUBE_VIP => kube_vip(host).await,
        _ => containers::container(host, component).await,
    }
}

/// Restarts the next component that runs on this node, starting with the index `from`.
async fn restart(cx: &Context, host: &Host, from: usize, outdated: Vec<String>) -> Result<Progress> {
    for (at, component) in COMPONENTS.into_iter().enumerate().skip(from) {
        // With an external etcd, this node runs no etcd container.
        let Some(container) = container(cx, host, component).await? else { continue };
        // The scheduler and the controller manager exit when they lose their only API server. They then have the new
        // certificates, and the kubelet would delay another restart.
        if !outdated.is_empty() && !outdated.contains(&container.id) {
            continue;
        }
        host.ask(Command::change(container.stop(GRACE))).await?;
        let handle =
            handle::write(&Handle { at, was: Some(container.id), outdated, polls_for_kubelet: None });
        return Ok(pending(&handle, format!("{component} is restarting"), POLL_INTERVAL));
    }
    host.change(&["rm", "-f", STARTED_MARK]).await?;
    finish(cx, host).await
}

async fn finish(cx: &Context, host: &Host) -> Result<Progress> {
    let found = Pki::of(cx, host).await?.certificates().await?;
    let first = found.first_renewable().map(|first| first.remaining()).unwrap_or_default();
    Ok(Progress::Done(Value::Text(format!(
        "next expiry: {first}; the old certificates are in {}",
        backup(cx)
    ))))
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
        with_early_restart(days, "")
    }

    /// The container of the component `early` is replaced right after the renewal.
    fn with_early_restart(days: &[i64], early: &str) -> Fixture {
        let fixture = Fixture::default().says("kubeadm certs renew all", "Done renewing certificates.\n");
        let fixture = days.iter().fold(fixture, |fixture, days| fixture.says(ASK, &said(*days)));
        let keep =
            scripts::KEEP_CERTIFICATES.argv(&[&backup(&step(&fixture)), DEFAULT_DIRECTORY, KUBERNETES]);
        let fixture = fixture.says(&keep.join(" "), "");
        fixture.cluster.control_plane("n1", "v1.34.4");
        COMPONENTS.into_iter().fold(fixture, |fixture, component| {
            let ps =
                format!("crictl ps --name ^{component}$ --label io.kubernetes.pod.namespace=kube-system -q");
            let id = format!("{}1", component.replace('-', ""));
            let next = format!("{}2", component.replace('-', ""));
            let old_answers = if component == early { 1 } else { 3 };
            (0..old_answers)
                .fold(fixture, |fixture, _| fixture.says(&ps, &id))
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
        assert!(
            value.to_string().starts_with("next expiry: apiserver expires in 365 days; the old"),
            "{value}"
        );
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
    async fn a_pod_that_has_restarted_since_the_renewal_keeps_running() {
        let fixture = with_early_restart(&[20, 20, 365], "kube-controller-manager");
        perform(&CertsRenew, &step(&fixture)).await.unwrap();

        let sent = fixture.sent();
        let stopped = Vec::from_iter(sent.lines().filter_map(|line| line.strip_prefix("crictl stop -t 30 ")));
        assert_eq!(stopped, ["etcd1", "kubeapiserver1", "kubescheduler1"]);
    }

    #[tokio::test]
    async fn restarts_kube_vip_only_without_the_api() {
        for (manifest, has_api, restarts) in [
            ("kube-vip.yaml", false, true),
            ("kube-vip.yml", false, true),
            ("haproxy.yaml", false, false),
            ("kube-vip.yaml", true, false),
        ] {
            let fixture = fixture(&[20, 20, 365])
                .says("ls -A /etc/kubernetes/manifests", manifest)
                .says("test -e /etc/kubernetes/admin.conf", "");
            let mut cx = step(&fixture);
            std::sync::Arc::make_mut(&mut cx.session).ports.kube.take_if(|_| !has_api);

            perform(&CertsRenew, &cx).await.unwrap_or_else(|failure| panic!("{failure:?}"));

            assert_eq!(fixture.sent().contains("crictl stop -t 30 kubevip1"), restarts, "{manifest}");
        }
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
