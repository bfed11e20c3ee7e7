//! `leave service` and `return to service`: send the clients of a control plane node to the other ones, and bring them back.
//!
//! A file on the node says what kup has taken away. kup writes it before the first change, and deletes it after the last one.
//! So any later process, also that of another run, can bring the node back.

mod address;
pub(crate) mod graceful_stop;
pub(crate) mod old_server;

use dsl::node_command::for_node;
use serde::Serialize;

use self::address::Holder;
use crate::etcd::move_leader;
use crate::health::servers;
use crate::verb::*;

pub(crate) const MARK: &str = "/var/lib/kup/out-of-service";

/// How often kup looks at the address and at the API server.
const POLL_INTERVAL: Duration = Duration::from_millis(500);

/// How long an undo waits until the node can have clients again.
const UNDO_TIMEOUT: Duration = Duration::from_secs(150);

/// What kup has taken away from a node.
#[derive(Default, Serialize, Deserialize)]
#[serde(default)]
struct Mark {
    /// Whether the command in `api_leave` has run.
    balancer: bool,
    /// The programs for a virtual address that kup has stopped.
    holders: Vec<Holder>,
    /// The addresses of the node before that.
    addresses: Vec<String>,
}

impl Mark {
    async fn read(host: &Host) -> Result<Option<Mark>> {
        let Some(text) = host.read(MARK).await? else { return Ok(None) };
        let unreadable = |error| {
            Failure::last(format!("cannot read {MARK} on {}: {error}", host.name))
                .with_hint("bring the node back into its load balancer yourself, and delete this file")
        };
        serde_json::from_str(&text).map(Some).map_err(unreadable)
    }

    async fn write(&self, host: &Host) -> Result<()> {
        host.write_private(MARK, &format!("{}\n", json!(self))).await
    }
}

/// Names what kup has taken away from a node that is out of service. `return to service` explains a mark that it cannot read.
pub(crate) async fn taken_away(host: &Host) -> Vec<String> {
    let Ok(Some(mark)) = Mark::read(host).await else { return Vec::new() };
    let mut parts: Vec<String> = mark.holders.iter().map(|holder| format!("{holder} is stopped")).collect();
    if mark.balancer {
        parts.push("out of the load balancer of the API".to_string());
    }
    parts
}

/// Returns whether a host is a control plane node, and another one can take its clients.
pub(crate) fn has_other_server(cx: &Context, host: &Host) -> bool {
    host.is_control_plane() && other_servers(cx, host).next().is_some()
}

fn other_servers<'c>(cx: &'c Context, host: &'c Host) -> impl Iterator<Item = &'c Node> {
    cx.inventory.nodes.values().filter(|node| node.control_plane && node.name != host.name)
}

pub(crate) struct LeaveService;

#[async_trait]
impl Action for LeaveService {
    async fn check(&self, cx: &Context) -> Result<Check> {
        let host = Host::of(cx)?;
        if command(cx, "leave").is_some() != command(cx, "join").is_some() {
            let text = "the load balancer of the API needs two commands, and only one is set";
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
            false if host.is_control_plane() => done("no other API server can take its clients"),
            false => done(format!("{} has no API server", host.name)),
        })
    }

    async fn start(&self, cx: &Context, _: &Value) -> Result<Progress> {
        let host = Host::of(cx)?;
        let mut mark = Mark::read(&host).await?.unwrap_or_default();
        let mut warnings = Vec::new();
        mark.balancer |= command(cx, "leave").is_some();
        for holder in Holder::running_on(&host).await? {
            if !holder.runs_elsewhere(cx, &host).await {
                warnings
                    .push(format!("{holder} runs on no other control plane node, so it keeps its address"));
            } else if !mark.holders.contains(&holder) {
                mark.holders.push(holder);
                mark.addresses.extend(address::of(&host).await?);
            }
        }
        mark.write(&host).await?;

        let mut results = Vec::new();
        if let Some(leave) = command(cx, "leave") {
            tell_balancer(cx, &host, "api_leave", leave).await?;
            results.push("out of the load balancer".to_string());
        }
        for holder in &mark.holders {
            holder.stop(&host).await?;
            results.push(format!("{holder} is stopped"));
        }
        let handle = record([("results", texts(&results)), ("warnings", texts(&warnings))]);
        self.poll(cx, &handle).await
    }

    async fn poll(&self, cx: &Context, handle: &Value) -> Result<Progress> {
        let host = Host::of(cx)?;
        let mark = Mark::read(&host).await?.unwrap_or_default();
        if let Some(reason) = address::handover(cx, &host, &mark.holders, &mark.addresses).await? {
            return Ok(pending(handle, reason, POLL_INTERVAL));
        }
        let mut results = read_texts(handle.get("results"));
        results.extend(move_leader::hand_over(cx, &host).await?.map(|next| format!("{next} leads etcd")));
        Ok(Progress::Noted(Note::from(results.join("; ")).with_warnings(read_texts(handle.get("warnings")))))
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

pub(crate) struct ReturnToService;

#[async_trait]
impl Action for ReturnToService {
    async fn check(&self, cx: &Context) -> Result<Check> {
        let host = Host::of(cx)?;
        if !host.is_control_plane() {
            return Ok(done(format!("{} has no API server", host.name)));
        }
        let Some(mark) = Mark::read(&host).await? else { return Ok(done("in service")) };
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
async fn come_back(cx: &Context, host: &Host) -> Result<Problem> {
    let Some(mark) = Mark::read(host).await? else { return Ok(None) };
    let Some(node) = &host.node else { return Ok(None) };
    // `/readyz` does not prove that the member on this node works, if the API server also uses the other ones.
    if let Some(problem) = servers::check_one(cx, node).await {
        return Ok(Some(problem));
    }
    for holder in &mark.holders {
        holder.start(host).await?;
        if !holder.runs(host).await? {
            return Ok(Some(format!("waiting for {holder} of {} to start", host.name).into()));
        }
    }
    if let Some(join) = join_command(cx, host, &mark)? {
        tell_balancer(cx, host, "api_join", join).await?;
    }
    host.change(&["rm", "-f", MARK]).await.map(|()| None)
}

/// Returns a command of the user for the load balancer.
fn command<'c>(cx: &'c Context, name: &str) -> Option<&'c str> {
    args::optional_text(cx, name).filter(|line| !line.trim().is_empty())
}

/// Returns the command that puts a node back, if it has left its load balancer. The mark does not contain the command, because
/// a file on a node must not decide what runs on this machine.
fn join_command<'c>(cx: &'c Context, host: &Host, mark: &Mark) -> Result<Option<&'c str>> {
    let join = command(cx, "join");
    if mark.balancer && join.is_none() {
        let text = format!("an earlier run has taken {} out of its load balancer", host.name);
        let hint = "set `api_leave` and `api_join` as in that run";
        return Err(Failure::last(text).with_hint(hint).for_certain());
    }
    Ok(join.filter(|_| mark.balancer))
}

/// Returns the command of a setting for a node.
fn command_for(cx: &Context, host: &Host, setting: &str, line: &str) -> Result<String> {
    let filled = for_node(line, &host.name, &*cx.inventory);
    filled.map_err(|why| Failure::last(format!("the command in `{setting}` {why}")).for_certain())
}

/// Runs a command of the user for a node, on this machine.
async fn tell_balancer(cx: &Context, host: &Host, setting: &str, line: &str) -> Result<()> {
    let command = Command::change(["sh", "-c", &command_for(cx, host, setting, line)?]);
    let output = cx.secrets.mask_output(Host::here(cx).run(Command { root: false, ..command }).await?);
    if output.ok() {
        return Ok(());
    }
    let text = format!("the command in `{setting}` has ended with exit code {}", output.code);
    Err(Failure::transient(text).with_output(failure::tail(&failure::said(&output))))
}
