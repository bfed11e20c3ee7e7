//! Temporary firewall rules that reject connections to an API server.
//!
//! A transient unit owns the rules, so they also go away if kup is killed. They have their own chain, because a flush needs no
//! rule text: `iptables -D` misses a rule that another program has rewritten, and gives up at a native nftables rule.

use std::collections::BTreeSet;
use std::net::IpAddr;

use engine::problem::Failure;
use runtime::port::Command;

use crate::host::{Host, background, failure};
use crate::scripts;
use crate::verb::Result;

const UNIT: &str = "kup-closed-port";
const CHAIN: &str = "KUP-CLOSED-PORT";

/// Has an entry for each binary whose chain may hold rules, until kup has verified their removal. A reboot clears both.
const MARKS: &str = "/run/kup-closed-port";

/// A rule that rejects some TCP packets.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct FirewallRule {
    /// The result of [`binary`].
    pub(crate) binary: &'static str,
    /// `INPUT` or `OUTPUT`.
    pub(crate) parent: &'static str,
    /// The options that match the packets.
    pub(crate) packets: String,
}

/// Returns the binary for an address family.
pub(crate) fn binary(address: Option<IpAddr>) -> &'static str {
    if address.is_some_and(|address| address.is_ipv6()) { "ip6tables" } else { "iptables" }
}

/// Returns the command lines that add some rules. Only their unit may run them.
pub(crate) fn additions(rules: &BTreeSet<FirewallRule>) -> Vec<String> {
    let mut lines = Vec::new();
    for FirewallRule { binary, packets, .. } in rules {
        lines.push(format!("{binary} -w 5 -A {CHAIN} {packets} -j REJECT --reject-with tcp-reset"));
    }
    for (binary, parent) in jumps(rules) {
        lines.push(format!("{binary} -w 5 -I {parent} -j {CHAIN}"));
    }
    lines
}

fn jumps(rules: &BTreeSet<FirewallRule>) -> BTreeSet<(&str, &str)> {
    rules.iter().map(|rule| (rule.binary, rule.parent)).collect()
}

/// Starts the unit for some rules. It runs the lines of `setup`, then `main`, and removes the rules however that ends. Returns
/// whether it has started, which it does only if the removal works on this host.
pub(crate) async fn start_unit(
    host: &Host,
    rules: &BTreeSet<FirewallRule>,
    setup: &[String],
    main: &[String],
) -> Result<bool> {
    let mut properties = Vec::new();
    for (binary, parent) in jumps(rules) {
        properties.extend([
            format!("ExecStartPre=-/usr/bin/env {binary} -w 5 -N {CHAIN}"),
            format!("ExecStartPre=/usr/bin/env {binary} -w 5 -F {CHAIN}"),
            format!("ExecStartPre=/usr/bin/env mkdir -p {MARKS}/{binary}"),
            format!("ExecStopPost=-/usr/bin/env {binary} -w -F {CHAIN}"),
            format!("ExecStopPost=-/usr/bin/env {binary} -w 5 -D {parent} -j {CHAIN}"),
            format!("ExecStopPost=-/usr/bin/env {binary} -w 5 -X {CHAIN}"),
        ]);
    }
    properties.extend(setup.iter().map(|line| format!("ExecStartPre=/usr/bin/env {line}")));

    let mut argv = ["systemd-run", &format!("--unit={UNIT}"), "--collect"].map(String::from).to_vec();
    for property in properties {
        argv.extend(["-p".to_string(), property]);
    }
    argv.extend(["-q", "--"].map(String::from));
    argv.extend(main.iter().map(|word| background::verbatim(word)));
    Ok(host.run(Command::change(argv)).await?.ok())
}

/// Returns whether the unit is running.
pub(crate) async fn is_active(host: &Host) -> Result<bool> {
    Ok(host.run(Command::read(["systemctl", "is-active", &format!("{UNIT}.service")])).await?.ok())
}

/// Returns whether a host may still have rules.
pub(crate) async fn may_have_rules(host: &Host) -> Result<bool> {
    Ok(is_active(host).await? || host.run(Command::read(["test", "-e", MARKS])).await?.ok())
}

/// Stops the unit, and fails unless its rules are gone.
pub(crate) async fn remove(host: &Host) -> Result<()> {
    let output = host.run(Command::change(scripts::OPEN_PORT.argv(&[UNIT, CHAIN, MARKS]))).await?;
    if output.ok() {
        return Ok(());
    }

    let name = &host.name;
    let binary = if output.stdout.trim() == "ip6tables" { "ip6tables" } else { "iptables" };
    Err(Failure::last(format!("cannot remove kup's firewall rule on {name}, which rejects API connections"))
        .with_output(failure::tail(&output.stderr))
        .with_hint(format!("run `sudo {binary} -w -F {CHAIN}` on {name}, then resume")))
}

#[cfg(test)]
mod tests {
    use engine::problem::FailureClass;

    use super::*;
    use crate::testing::fixture::Fixture;

    #[tokio::test]
    async fn a_rule_that_stays_is_a_final_failure_with_the_command_for_its_family() {
        let script = scripts::OPEN_PORT.argv(&[UNIT, CHAIN, MARKS]).join(" ");
        let fixture =
            Fixture::default().ends(&script, 1, "ip6tables\n", "Another app is holding the xtables lock");

        let failure = remove(&Host::of(&fixture.step(&[])).unwrap()).await.unwrap_err();

        assert_eq!(failure.class, FailureClass::Final);
        assert!(failure.hint.to_string().contains("`sudo ip6tables -w -F KUP-CLOSED-PORT`"), "{failure:?}");
    }
}
