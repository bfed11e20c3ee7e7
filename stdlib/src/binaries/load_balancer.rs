//! Takes an API server out of its load balancer for a restart. A load balancer notices a stopped server only at its next
//! check. Until then, the server drops the connections that it has just accepted, and after its start it answers before it
//! is ready. So the host refuses new connections during this time, and the load balancer tries another server.

use std::collections::BTreeSet;
use std::net::IpAddr;
use std::time::Duration;

use runtime::action::Context;
use runtime::failed_read::OrLog;
use runtime::port::Command;

use crate::args::{RestartComponentArgs, VerbArgs};
use crate::components::component::{ComponentState, SERVER, server_port};
use crate::host::Host;
use crate::node::service::firewall::{self, FirewallRule};
use crate::node::service::peers;
use crate::verb::Result;

/// With this flag, a server that ends fails its health check, and still answers for this time. It needs no help.
/// <https://kubernetes.io/docs/reference/command-line-tools-reference/kube-apiserver/>
const DELAY: &str = "shutdown-delay-duration";

/// For how many seconds the port stays closed at most. An API server can take a minute to end.
const LONGEST: &str = "180";

/// The time in which new connections send their first request.
const LAST_REQUESTS: Duration = Duration::from_secs(2);

/// The time in which a load balancer notices that a server is back.
const RETURN: Duration = Duration::from_secs(5);

/// Returns whether there is another API server that can take the requests of a component.
fn has_other_server(cx: &Context, component: &str) -> bool {
    component == SERVER && cx.inventory.nodes.values().filter(|node| node.control_plane).count() > 1
}

fn needs_closing(cx: &Context, component: &str, state: &ComponentState) -> bool {
    let has_delay = state.flags.get(DELAY).is_some_and(|delay| !["0", "0s"].contains(&delay.as_str()));
    has_other_server(cx, component)
        && !has_delay
        && RestartComponentArgs::of(cx).or_log().is_some_and(|restart| restart.closes_port)
}

/// Returns a warning if kup cannot take a component out of its load balancer.
pub(super) async fn warning(
    cx: &Context,
    host: &Host,
    component: &str,
    state: &ComponentState,
) -> Option<String> {
    let ask = || host.ask(Command::read(["iptables", "--version"]).as_root());
    (needs_closing(cx, component, state) && ask().await.is_err()).then(|| {
        format!(
            "requests may fail while {SERVER} restarts on {}. Fix: install iptables there, or add \
             `--{DELAY}=20s` to its unit",
            host.name
        )
    })
}

/// Closes the port of an API server for new connections from other hosts. It stays open without iptables, or if no other
/// server works.
pub(super) async fn leave(cx: &Context, host: &Host, component: &str, state: &ComponentState) -> Result<()> {
    if !needs_closing(cx, component, state) {
        return Ok(());
    }
    let port = server_port(&state.flags);
    let address = |flag: &str| state.flags.get(flag).and_then(|address| address.parse::<IpAddr>().ok());
    // A server that listens on one address can share its port with a load balancer on this host, which must keep its clients.
    let bound = address("bind-address").filter(|address| !address.is_unspecified());
    let only_to = bound.map(|address| format!("-d {address} ")).unwrap_or_default();
    // Each family has its own program. Without an address, a server advertises one in the family of its `--bind-address`.
    let reached_at = bound.or(address("advertise-address")).or(address("bind-address"));

    if peers::in_service(cx, host).await.is_empty() {
        return Ok(());
    }

    let packets = format!("! -i lo {only_to}-p tcp --syn --dport {port}");
    let rules =
        BTreeSet::from([FirewallRule { binary: firewall::binary(reached_at), parent: "INPUT", packets }]);
    let main = ["sleep", LONGEST].map(String::from);
    if firewall::start_unit(host, &rules, &firewall::additions(&rules), &main).await? {
        cx.ports.clock.sleep(LAST_REQUESTS).await;
    }
    Ok(())
}

/// Returns whether the port of an API server is closed.
pub(super) async fn is_away(cx: &Context, host: &Host, component: &str) -> Result<bool> {
    Ok(has_other_server(cx, component) && firewall::may_have_rules(host).await?)
}

/// Opens the port again, and gives the load balancer time to notice it.
pub(super) async fn come_back(cx: &Context, host: &Host, component: &str) -> Result<()> {
    if has_other_server(cx, component) {
        firewall::remove(host).await?;
        cx.ports.clock.sleep(RETURN).await;
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use dsl::value::Value;
    use engine::inventory::Node;

    use super::*;
    use crate::host::flags;
    use crate::testing::fixture::Fixture;

    /// Returns the first command before a restart, and the warning, on a host without iptables.
    async fn restart(servers: usize, line: &str) -> (String, Option<String>) {
        let fixture = Fixture::default();
        let mut cx = fixture.step(&[]);
        let server = |number: usize| (format!("cp{number}"), Node { control_plane: true, ..Node::default() });
        Arc::make_mut(&mut Arc::make_mut(&mut cx.session).inventory).nodes.extend((0..servers).map(server));
        let host = Host::of(&cx).unwrap();
        let state = ComponentState { flags: flags::of_line(line), ..ComponentState::default() };
        leave(&cx, &host, SERVER, &state).await.unwrap();
        (fixture.sent(), warning(&cx, &host, SERVER, &state).await)
    }

    #[tokio::test]
    async fn closes_the_port_unless_the_server_is_alone_or_ends_gracefully() {
        let (sent, warning) = restart(3, "--secure-port 6444").await;
        assert!(
            sent.contains("iptables -w 5 -A KUP-CLOSED-PORT ! -i lo -p tcp --syn --dport 6444 -j REJECT"),
            "{sent}"
        );
        assert!(sent.contains("iptables -w 5 -I INPUT -j KUP-CLOSED-PORT"), "{sent}");
        assert!(warning.unwrap().contains("install iptables"));
        assert_eq!(restart(1, "").await, (String::new(), None));
        assert_eq!(restart(3, "--shutdown-delay-duration=20s").await, (String::new(), None));
    }

    #[tokio::test]
    async fn leaves_the_port_open_if_it_is_turned_off_or_no_other_server_is_in_service() {
        let out_of_service = Fixture::default().file(crate::node::service::MARK, "{}");
        for (fixture, closes_port) in [(Fixture::default(), false), (out_of_service, true)] {
            let mut cx = fixture.step(&[("closes_port", Value::Bool(closes_port))]);
            let server = |name: &str| (name.to_string(), Node { control_plane: true, ..Node::default() });
            Arc::make_mut(&mut Arc::make_mut(&mut cx.session).inventory)
                .nodes
                .extend(["cp1", "cp2"].map(server));
            leave(&cx, &Host::of(&cx).unwrap(), SERVER, &ComponentState::default()).await.unwrap();
            assert!(!fixture.sent().contains("iptables"));
        }
    }

    #[tokio::test]
    async fn leaves_the_same_port_open_on_other_addresses() {
        let (sent, _) = restart(3, "--bind-address=192.0.2.11").await;
        assert!(sent.contains("! -i lo -d 192.0.2.11 -p tcp"), "{sent}");
        assert!(!restart(3, "--bind-address=0.0.0.0").await.0.contains(" -d "));
        let (sent, _) = restart(3, "--bind-address=2001:db8::11").await;
        assert!(sent.contains("ip6tables -w 5 -A KUP-CLOSED-PORT ! -i lo -d 2001:db8::11 -p tcp"), "{sent}");
        let (sent, _) = restart(3, "--advertise-address=2001:db8::11").await;
        assert!(sent.contains("ip6tables -w 5 -A KUP-CLOSED-PORT ! -i lo -p tcp"), "{sent}");
    }
}
