//! `leave service` and `return to service`: send the clients of a control plane node to the other ones, and bring them back.
//!
//! The documented upgrade has none of the steps in this folder, so each one follows a rule: before kup takes something away, it
//! counts only what can really take over. If that does not take over, kup gives it back at once.

pub(crate) mod closed_port;
pub(crate) mod firewall;
pub(crate) mod graceful_stop;
mod mark;
pub(crate) mod member_list;
pub(crate) mod old_server;
pub(crate) mod peers;
mod vip_failover;
pub(crate) mod vip_holders;

use std::time::Duration;

use async_trait::async_trait;
use dsl::node_command::for_node;
use dsl::value::Value;
use engine::problem::{Failure, Note, Reason, RootCause};
use runtime::action::{Action, Check, Context, Progress};
use runtime::failed_read::OrLog;
use runtime::port::Command;

use self::mark::OutOfServiceMark;
use self::peers::has_other_server;
use crate::args::{self, LeaveServiceArgs, VerbArgs};
use crate::etcd::move_leader;
use crate::health::servers;
use crate::host::{self, Host, failure};
use crate::verb::{HealthProblem, Result, done, needs, pending};
use crate::workloads::decide_alone;

pub(crate) use self::mark::MARK;

/// How often kup looks at the address and at the API server.
const POLL_INTERVAL: Duration = Duration::from_millis(500);

/// How long an undo waits until the node can have clients again.
const UNDO_TIMEOUT: Duration = Duration::from_secs(150);

/// Names what kup has taken away from a node that is out of service. `return to service` explains a mark that it cannot read.
pub(crate) async fn taken_away(host: &Host) -> Vec<String> {
    let Some(mark) = OutOfServiceMark::read(host).await.or_log().flatten() else { return Vec::new() };
    let mut parts: Vec<String> = mark.holders.iter().map(|holder| format!("{holder} is stopped")).collect();
    if mark.balancer {
        parts.push("removed from the API load balancer".to_string());
    }
    if member_list::is_in_place(host, &mark).await.or_log() == Some(true) {
        parts.push("its API server uses all etcd members".to_string());
    }
    parts
}

/// Returns a holder of virtual addresses that runs on several of these hosts. A host that does not answer has none.
pub(super) async fn shared_holder(hosts: &[Host]) -> Option<String> {
    let answers = host::together(hosts.iter().map(vip_holders::VipHolder::running_on).collect()).await;
    let all: Vec<vip_holders::VipHolder> =
        answers.into_iter().filter_map(|answer| answer.or_log()).flatten().collect();
    all.iter().find(|holder| all.iter().filter(|other| other == holder).count() > 1).map(ToString::to_string)
}

pub(crate) struct LeaveService;

#[async_trait]
impl Action for LeaveService {
    async fn check(&self, cx: &Context) -> Result<Check> {
        let host = Host::of(cx)?;
        if command(cx, "leave").is_some() != command(cx, "join").is_some() {
            let text = "only one of the two API load balancer commands is set";
            return Err(Failure::last(text).with_hint("set both `api_leave` and `api_join`").for_certain());
        }
        for (name, setting) in [("leave", "api_leave"), ("join", "api_join")] {
            if let Some(line) = command(cx, name).filter(|_| has_other_server(cx, &host)) {
                command_for(cx, &host, setting, line)?;
            }
        }
        Ok(match has_other_server(cx, &host) {
            // The leader of etcd can change until the step has its turn, so there is always work.
            true => needs("", ""),
            false if host.is_control_plane() => done("no other API server to fail over to"),
            false => done(format!("{} has no API server", host.name)),
        })
    }

    async fn start(&self, cx: &Context, _: &Value) -> Result<Progress> {
        let host = Host::of(cx)?;
        let LeaveServiceArgs { hands_over, moves_leader } = LeaveServiceArgs::of(cx)?;
        let mut mark = OutOfServiceMark::read(&host).await?.unwrap_or_default();
        let mut results = Vec::new();
        let mut warnings = Vec::new();
        let others = {
            let _lock = decide_alone(cx).await;
            // The mark comes first. So even without the lock, two nodes never count on each other.
            mark.write(&host).await?;
            let others = peers::in_service(cx, &host).await;
            if hands_over {
                warnings.extend(vip_failover::choose(cx, &host, &others, &mut mark).await?);
            }
            others
        };

        if !mark.holders.is_empty() {
            mark.write(&host).await?;
            warnings.extend(vip_failover::perform(cx, &host, &others, &mut mark).await?);
            results.extend(mark.holders.iter().map(|holder| format!("{holder} is stopped")));
        }

        match command(cx, "leave") {
            Some(_) if others.is_empty() => warnings.push(format!(
                "no other API server is in service, so {} stays in the load balancer",
                host.name
            )),
            Some(leave) => {
                leave_balancer(cx, &host, leave, &mut mark).await?;
                results.push("removed from the load balancer".to_string());
            }
            None => {}
        }

        if moves_leader {
            match move_leader::move_leader_away(cx, &host).await {
                Ok(next) => results.extend(next.map(|next| format!("{next} is the etcd leader"))),
                // A member that stops also hands over its leadership, only later.
                Err(failure) => warnings.push(format!("could not move the etcd leader: {}", failure.message)),
            }
        }
        Ok(Progress::Noted(Note::from(results.join("; ")).with_warnings(warnings)))
    }

    async fn undo(&self, cx: &Context, _: &Value) -> Result<()> {
        let host = Host::of(cx)?;
        let since = cx.ports.clock.now();
        while let Some(reason) = come_back(cx, &host).await? {
            if cx.ports.clock.now().saturating_sub(since) > UNDO_TIMEOUT {
                let text = format!("{} cannot return to service", host.name);
                return Err(Failure::transient(text).waiting_for(&reason));
            }
            cx.ports.clock.sleep(POLL_INTERVAL).await;
        }
        Ok(())
    }
}

/// Takes a node out of the load balancer. If the API then stops answering, puts it back and fails.
async fn leave_balancer(cx: &Context, host: &Host, leave: &str, mark: &mut OutOfServiceMark) -> Result<()> {
    let has_answered = vip_failover::api_answers_before(cx).await;
    mark.balancer = true;
    mark.write(host).await?;
    tell_balancer(cx, host, "api_leave", leave).await?;

    let since = cx.ports.clock.now();
    while has_answered && !vip_failover::api_answers(cx).await {
        if cx.ports.clock.now().saturating_sub(since) < vip_failover::TAKEOVER {
            cx.ports.clock.sleep(POLL_INTERVAL).await;
            continue;
        }

        if let Some(join) = join_command(cx, host, mark)? {
            tell_balancer(cx, host, "api_join", join).await?;
        }
        mark.balancer = false;
        mark.write(host).await?;
        let name = &host.name;
        let text = format!("the load balancer did not fail over, so kup added {name} back");
        return Err(Failure::last(text)
            .because(format!("the API was unreachable without {name}"))
            .with_hint("add the other API servers to the load balancer, then run `kup resume`")
            .blaming(RootCause::cluster()));
    }
    Ok(())
}

pub(crate) struct ReturnToService;

#[async_trait]
impl Action for ReturnToService {
    async fn check(&self, cx: &Context) -> Result<Check> {
        let host = Host::of(cx)?;
        if !host.is_control_plane() {
            return Ok(done(format!("{} has no API server", host.name)));
        }
        let Some(mark) = OutOfServiceMark::read(&host).await? else { return Ok(done("in service")) };
        join_command(cx, &host, &mark)?;
        Ok(needs("out of service", "in service"))
    }

    async fn start(&self, cx: &Context, _: &Value) -> Result<Progress> {
        self.poll(cx, &Value::None).await
    }

    async fn poll(&self, cx: &Context, handle: &Value) -> Result<Progress> {
        Ok(match come_back(cx, &Host::of(cx)?).await? {
            Some(reason) => pending(handle, reason, POLL_INTERVAL),
            None => Progress::Done(Value::None),
        })
    }
}

/// Gives a node back what its mark names. Returns what it still waits for.
async fn come_back(cx: &Context, host: &Host) -> Result<HealthProblem> {
    let Some(mut mark) = OutOfServiceMark::read(host).await? else { return Ok(None) };
    let Some(node) = &host.node else { return Ok(None) };
    // `/readyz` does not prove that the member on this node works, if the API server also uses the other ones.
    if let Some(problem) = servers::check_one(cx, node).await {
        return Ok(Some(problem));
    }

    // Without the list, the API server restarts. If it is the only one that works, it gets its clients, and keeps the list.
    let keeps_list =
        member_list::is_in_place(host, &mark).await? && peers::working(cx, host).await.is_empty();
    if !keeps_list && let Some(problem) = member_list::remove(cx, host, &mut mark).await? {
        return Ok(Some(problem));
    }

    for holder in &mark.holders {
        holder.start(host).await?;
        if !holder.runs(host).await? {
            return Ok(Some(format!("waiting for {holder} on {} to start", host.name).into()));
        }
    }
    if let Some(join) = join_command(cx, host, &mark)? {
        tell_balancer(cx, host, "api_join", join).await?;
    }

    if keeps_list {
        OutOfServiceMark { members: mark.members, ..OutOfServiceMark::default() }.write(host).await?;
        let name = &host.name;
        let text = format!("the API server on {name} must restart with only its local etcd member");
        return Ok(Some(Reason::from(text).because("no other API server is healthy")));
    }
    OutOfServiceMark::delete(host).await.map(|()| None)
}

/// Returns a command of the user for the load balancer.
fn command<'c>(cx: &'c Context, name: &str) -> Option<&'c str> {
    args::optional_text(cx, name).filter(|line| !line.trim().is_empty())
}

/// Returns the command that puts a node back, if it has left its load balancer. The mark does not contain the command, because
/// a file on a node must not decide what runs on this machine.
fn join_command<'c>(cx: &'c Context, host: &Host, mark: &OutOfServiceMark) -> Result<Option<&'c str>> {
    let join = command(cx, "join");
    if mark.balancer && join.is_none() {
        let text = format!("an earlier run removed {} from its load balancer", host.name);
        let hint = "set `api_leave` and `api_join` as in that run";
        return Err(Failure::last(text).with_hint(hint).for_certain());
    }
    Ok(join.filter(|_| mark.balancer))
}

/// Returns the command of a setting for a node.
fn command_for(cx: &Context, host: &Host, setting: &str, line: &str) -> Result<String> {
    let filled = for_node(line, &host.name, &*cx.inventory);
    filled.map_err(|why| Failure::last(format!("the `{setting}` command {why}")).for_certain())
}

/// Runs a command of the user for a node, on this machine.
async fn tell_balancer(cx: &Context, host: &Host, setting: &str, line: &str) -> Result<()> {
    let command = Command::change(engine::shell::invocation(&command_for(cx, host, setting, line)?));
    let output = cx.secrets.mask_output(Host::here(cx).run(Command { root: false, ..command }).await?);
    if output.ok() {
        return Ok(());
    }
    let text = format!("the `{setting}` command exited with code {}", output.code);
    Err(Failure::transient(text).with_output(failure::tail(&failure::said(&output))))
}
