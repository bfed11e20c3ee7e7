//! Hands the virtual addresses of a node over to another one. A program that runs cannot always take an address, for example
//! a kube-vip that needs this address to reach the API (<https://github.com/kube-vip/kube-vip/issues/941>). So kup watches the
//! handover, and undoes it after some seconds. It does this in one call, because its journal may need the API too.

use std::fmt;
use std::time::Duration;

use engine::problem::{Advice, Failure, Remedy, RootCause};
use futures::StreamExt;
use runtime::action::Context;
use runtime::failed_read::{OrLog, retried};
use runtime::port::Command;

use super::POLL_INTERVAL;
use super::mark::OutOfServiceMark;
use super::vip_holders::{self, ControlPlaneEndpoint, VipHolder};
use crate::api;
use crate::host::quote::in_one_shell;
use crate::host::{Host, failure, together};
use crate::scheduling::balancers;
use crate::verb::Result;

/// How long another node has to take over. keepalived and kube-vip usually need a second or two. If none takes over, the
/// restart of the holder adds about five seconds to the outage.
pub(super) const TAKEOVER: Duration = Duration::from_secs(6);

/// How long a holder has to end, and to start again. The kubelet kills a pod after 30 seconds.
const HOLDER_TIMEOUT: Duration = Duration::from_secs(35);

/// How long kup waits for one answer during a handover.
const ANSWER_TIMEOUT: Duration = Duration::from_secs(3);

/// How many workers are asked for their addresses at the same time.
const WORKERS_AT_ONCE: usize = 64;

/// The transient unit that starts the holders again after some seconds, if kup is killed before it knows the result.
const GUARD: &str = "kup-return-address.service";
const GUARD_SECONDS: &str = "45";

/// Adds the programs of a host that kup can stop to its mark. Returns a warning for each other one.
pub(super) async fn choose(
    cx: &Context,
    host: &Host,
    others: &[Host],
    mark: &mut OutOfServiceMark,
) -> Result<Vec<String>> {
    let mut warnings = Vec::new();
    for holder in VipHolder::running_on(host).await? {
        if mark.holders.contains(&holder) {
            continue;
        }
        let mut takers = Vec::new();
        for other in others {
            if retried(&cx.ports, || holder.runs(other)).await.or_log() == Some(true) {
                takers.push(other.name.clone());
            }
        }
        if takers.is_empty() {
            warnings.push(format!(
                "no other available control plane node runs {holder}, so the VIP stays on this node"
            ));
            continue;
        }

        // An address that several nodes have at once does not move.
        let elsewhere = addresses_of(cx, others).await;
        let mut addresses = vip_holders::of(host).await?;
        addresses.retain(|address| !elsewhere.contains(address));
        if holder.duties(host).await?.has_services
            && let Some(service) = stranded_service(cx, &addresses, &takers).await?
        {
            warnings.push(format!(
                "{holder} keeps its VIPs, because Service {service} has `externalTrafficPolicy: Local` \
                 and no pod on a node that could take over"
            ));
            continue;
        }

        mark.holders.push(holder);
        mark.addresses.extend(addresses);
    }
    Ok(warnings)
}

/// Returns a Service with one of the addresses, whose traffic none of the `takers` could serve.
/// kube-vip/kube-vip: pkg/endpoints/endpoints_generic.go
async fn stranded_service(cx: &Context, addresses: &[String], takers: &[String]) -> Result<Option<String>> {
    let Some(kube) = &cx.ports.kube else { return Ok(None) };
    for service in balancers::all(kube).await?.unwrap_or_default() {
        let mut is_here = false;
        for ingress in service["status"]["loadBalancer"]["ingress"].as_array().into_iter().flatten() {
            let own = ingress["ip"].as_str().and_then(vip_holders::normalized);
            is_here |= own.is_some_and(|own| addresses.contains(&own));
        }
        if !is_here || !balancers::is_local(&service) {
            continue;
        }

        let name = balancers::name(&service);
        let endpoints = balancers::endpoint_nodes(kube, &[&service]).await?.unwrap_or_default();
        if !endpoints.get(&name).is_some_and(|nodes| takers.iter().any(|taker| nodes.contains(taker))) {
            return Ok(Some(failure::printable(&name)));
        }
    }
    Ok(None)
}

/// Why a failover is not complete.
enum FailoverProblem {
    /// No node has this address.
    Lost(String),
    /// The holder has ended, and has left this address on its node.
    Kept(String),
    Running(VipHolder),
    /// The API has answered before.
    Silent,
}

impl fmt::Display for FailoverProblem {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let seconds = TAKEOVER.as_secs();
        match self {
            FailoverProblem::Lost(address) => {
                write!(f, "no other node took over the VIP {address} within {seconds}s")
            }
            FailoverProblem::Kept(address) => write!(f, "the VIP {address} was not released"),
            FailoverProblem::Running(holder) => {
                write!(f, "{holder} did not stop within {}s", HOLDER_TIMEOUT.as_secs())
            }
            FailoverProblem::Silent => {
                write!(f, "the API was unreachable for {seconds}s during the failover")
            }
        }
    }
}

/// A VIP failover, with what was known before it.
struct VipFailover<'h> {
    cx: &'h Context,
    host: &'h Host,
    others: &'h [Host],
    mark: &'h OutOfServiceMark,
    /// The addresses that the manifests of the holders name for the API.
    named: Vec<String>,
    /// All known addresses of the API.
    api: Vec<String>,
    has_api_answered: bool,
}

/// Stops the holders in a mark, and waits until other nodes have their addresses. If that does not happen, it starts them again,
/// and fails. If only an address of something else than the API was lost, it returns a warning instead.
pub(super) async fn perform(
    cx: &Context,
    host: &Host,
    others: &[Host],
    mark: &mut OutOfServiceMark,
) -> Result<Option<String>> {
    let handover = VipFailover::prepare(cx, host, others, mark).await?;
    handover.start_guard().await?;
    let shortfall = match handover.stop_holders().await {
        Ok(None) => return stop_guard(host).await.map(|()| None),
        Ok(Some(shortfall)) => Ok(shortfall),
        Err(failure) => Err(failure),
    };
    handover.give_back().await?;

    let api = handover.api;
    let holders = mark.holders.iter().map(VipHolder::to_string).collect::<Vec<String>>().join(" and ");
    mark.holders.clear();
    mark.addresses.clear();
    mark.write(host).await?;

    let shortfall = shortfall?;
    let text = format!("{holders} did not fail over, so kup restarted it on {}", host.name);
    if matches!(&shortfall, FailoverProblem::Lost(address) if !api.is_empty() && !api.contains(address)) {
        return Ok(Some(format!("{text}: {shortfall}")));
    }
    if !mark.balancer && mark.members.is_none() {
        OutOfServiceMark::delete(host).await?;
    }
    let hint = format!(
        "fix {holders} on the other control plane nodes, then run `kup resume`; or skip the failover and \
         accept API downtime while this node restarts: `kup resume --set turn_off=handover`"
    );
    let hint = Advice::with_remedies(&hint, vec![Remedy::set("turn_off", "handover")]);
    Err(Failure::last(text).because(shortfall.to_string()).with_hint(hint).blaming(RootCause::cluster()))
}

impl<'h> VipFailover<'h> {
    async fn prepare(
        cx: &'h Context,
        host: &'h Host,
        others: &'h [Host],
        mark: &'h OutOfServiceMark,
    ) -> Result<VipFailover<'h>> {
        let mut named = Vec::new();
        for holder in &mark.holders {
            named.extend(holder.duties(host).await?.api);
        }

        // After a crash, the address may be lost already. A request that hangs would delay its return.
        let has_api_answered = api_answers_before(cx).await;
        let mut api = named.clone();
        if has_api_answered
            && let Some(endpoint) =
                retried(&cx.ports, || ControlPlaneEndpoint::of(cx, host)).await.or_log().flatten()
        {
            api.extend(endpoint.addresses);
        }
        Ok(VipFailover { cx, host, others, mark, named, api, has_api_answered })
    }

    async fn start_guard(&self) -> Result<()> {
        let mut commands = vec![["sleep", GUARD_SECONDS].map(String::from).to_vec()];
        commands.extend(self.mark.holders.iter().map(VipHolder::start_command));
        let run = ["systemd-run", &format!("--unit={GUARD}"), "--collect", "-q", "--"].map(String::from);
        let command = Command::change(run.into_iter().chain(in_one_shell(&commands, ";")?.argv));

        // The guard of an earlier attempt would end too soon. Without the right for `systemd-run`, only the guard is missing.
        stop_guard(self.host).await?;
        self.host.run(command).await.map(drop)
    }

    /// Stops the holders, and returns what is still missing when the time is over.
    async fn stop_holders(&self) -> Result<Option<FailoverProblem>> {
        for holder in &self.mark.holders {
            holder.stop(self.host).await?;
        }

        let clock = &self.cx.ports.clock;
        let holder_limit = clock.now() + HOLDER_TIMEOUT;
        let mut takeover_limit: Option<Duration> = None;
        loop {
            let asked_at = clock.now();
            // Most failovers end sooner, and need no command on every worker.
            let asks_workers = takeover_limit.is_some_and(|limit| asked_at + ANSWER_TIMEOUT >= limit);
            let Some(shortfall) = self.shortfall(asks_workers).await? else { return Ok(None) };
            // Nothing is lost while a holder still runs and has its addresses.
            let limit = if matches!(shortfall, FailoverProblem::Running(_)) {
                holder_limit
            } else {
                *takeover_limit.get_or_insert(asked_at + TAKEOVER)
            };
            if clock.now() >= limit && (asks_workers || !matches!(shortfall, FailoverProblem::Lost(_))) {
                return Ok(Some(shortfall));
            }
            clock.sleep(POLL_INTERVAL).await;
        }
    }

    async fn shortfall(&self, asks_workers: bool) -> Result<Option<FailoverProblem>> {
        let here = vip_holders::of(self.host).await?;
        let elsewhere = addresses_of(self.cx, self.others).await;
        let mut lost = self.mark.addresses.clone();
        lost.retain(|address| !here.contains(address) && !elsewhere.contains(address));
        if asks_workers {
            lost = self.not_on_workers(lost).await;
        }
        if let Some(address) = lost.iter().find(|address| self.api.contains(address)).or(lost.first()) {
            return Ok(Some(FailoverProblem::Lost(address.clone())));
        }

        for holder in &self.mark.holders {
            if holder.runs(self.host).await? {
                return Ok(Some(FailoverProblem::Running(holder.clone())));
            }
        }

        // kube-vip leaves its address with `vip_preserve_on_leadership_loss`, and so does any holder that is killed.
        for address in &self.mark.addresses {
            if here.contains(address) && (self.named.contains(address) || elsewhere.contains(address)) {
                return Ok(Some(FailoverProblem::Kept(address.clone())));
            }
        }

        if self.has_api_answered && !api_answers(self.cx).await {
            return Ok(Some(FailoverProblem::Silent));
        }
        Ok(None)
    }

    /// Returns the addresses that no worker shows in time. keepalived and kube-vip can run on workers too.
    async fn not_on_workers(&self, mut addresses: Vec<String>) -> Vec<String> {
        let mut asks = Vec::new();
        for node in self.cx.inventory.nodes.values() {
            let host = Host::named(self.cx, node);
            if !node.control_plane && node.ready && host.has_systemd() {
                asks.push(async move { vip_holders::of(&host).await });
            }
        }

        let mut answers = futures::stream::iter(asks).buffer_unordered(WORKERS_AT_ONCE);
        let search = async {
            while !addresses.is_empty()
                && let Some(answer) = answers.next().await
            {
                let found = answer.or_log().unwrap_or_default();
                addresses.retain(|address| !found.contains(address));
            }
        };
        tokio::time::timeout(ANSWER_TIMEOUT, search).await.or_log();
        addresses
    }

    /// Starts the holders again, and waits some time until each address has a node.
    async fn give_back(&self) -> Result<()> {
        for holder in &self.mark.holders {
            holder.start(self.host).await?;
        }
        stop_guard(self.host).await?;

        let clock = &self.cx.ports.clock;
        let limit = clock.now() + HOLDER_TIMEOUT;
        while clock.now() < limit {
            let mut found = vip_holders::of(self.host).await?;
            found.extend(addresses_of(self.cx, self.others).await);
            let mut lost = self.mark.addresses.clone();
            lost.retain(|address| !found.contains(address));
            if self.not_on_workers(lost).await.is_empty() {
                return Ok(());
            }
            clock.sleep(POLL_INTERVAL).await;
        }

        let name = &self.host.name;
        let text = format!("the failover did not work, and {name} did not get all of its IP addresses back");
        let hint =
            format!("check `ip address` and the keepalived or kube-vip log on {name}, then run `kup resume`");
        Err(Failure::last(text).because(format!("it had {}", self.mark.addresses.join(", "))).with_hint(hint))
    }
}

async fn stop_guard(host: &Host) -> Result<()> {
    // This fails if the unit does not exist.
    host.run(Command::change(["systemctl", "stop", GUARD])).await.map(drop)
}

/// Returns the addresses of some hosts. One that does not answer in time has none.
async fn addresses_of(cx: &Context, hosts: &[Host]) -> Vec<String> {
    let mut asks = Vec::new();
    for host in hosts {
        asks.push(tokio::time::timeout(ANSWER_TIMEOUT, retried(&cx.ports, || vip_holders::of(host))));
    }

    let mut addresses = Vec::new();
    for answer in together(asks).await {
        addresses.extend(answer.or_log().and_then(|answer| answer.or_log()).unwrap_or_default());
    }
    addresses
}

/// Returns whether the API is ready before a failover. Otherwise kup does not require it afterwards, so it asks twice.
pub(super) async fn api_answers_before(cx: &Context) -> bool {
    if api_answers(cx).await {
        return true;
    }
    cx.ports.clock.sleep(POLL_INTERVAL).await;
    api_answers(cx).await
}

/// Returns whether the API is ready at the address that kup uses.
pub(super) async fn api_answers(cx: &Context) -> bool {
    let Some(kube) = &cx.ports.kube else { return false };
    matches!(tokio::time::timeout(ANSWER_TIMEOUT, api::readyz(kube)).await, Ok(Ok(readiness)) if readiness.ok)
}
