//! Finds swap that is off now, and that the next boot turns on again: systemd.swap(5), systemd-fstab-generator(8).

use runtime::action::Context;

use super::kubelet_start;
use super::lost_at_boot::{self, FSTAB};
use crate::checks::Findings;
use crate::components::settings::KubeletSettings;
use crate::finding::SWAP;
use crate::host::facts::{self, FactQuery, HostFacts, NamedCommand};
use crate::host::{failure, systemd};
use crate::verb::Result;

/// The target through which systemd turns on all swap.
const TARGET: NamedCommand = ("swap.target", "systemctl show swap.target -p LoadState,Wants,Requires");

/// The services that turn swap on by themselves: those of Raspberry Pi OS, of Debian and of Ubuntu.
const SERVICES: [&str; 3] = ["dphys-swapfile", "zramswap", "zram-config"];

/// The places in which people run `swapoff` at each boot.
const AT_BOOT: [&str; 5] =
    ["/etc/systemd/system", "/etc/rc.local", "/etc/crontab", "/etc/cron.d", "/var/spool/cron"];

/// Returns the first commands that [`at_boot`] needs.
pub(super) fn queries() -> Vec<FactQuery> {
    let mut queries = facts::queries(&[TARGET]);
    queries.extend(SERVICES.map(lost_at_boot::unit));
    queries
}

/// Returns whether a kubelet starts although swap is on.
pub(super) fn is_harmless(kubelet: &KubeletSettings) -> bool {
    kubelet.is_off("fail-swap-on", "failSwapOn") || kubelet_start::turns_swap_off(&kubelet.facts)
}

/// Reports swap that returns with the next boot.
pub(super) async fn at_boot(
    cx: &Context,
    kubelet: &mut KubeletSettings,
    findings: &mut Findings,
) -> Result<()> {
    if is_harmless(kubelet) {
        return Ok(());
    }
    let facts = &mut kubelet.facts;
    let mut sources = Vec::new();
    if systemd::property(facts.of(TARGET.0), "LoadState") != "masked" {
        sources.extend(of_fstab(cx, facts).await?);
        sources.extend(of_units(cx, facts).await?);
    }
    for service in SERVICES {
        if systemd::property(facts.of(service), "UnitFileState") == "enabled" {
            sources.push((
                format!("the service {service}"),
                format!("run `systemctl disable {service}` on the node"),
            ));
        }
    }
    if sources.is_empty() {
        return Ok(());
    }

    let script = script_with_swapoff(cx, facts).await?;
    for (source, hint) in sources {
        let text = format!("{source} enables swap at the next boot, and the kubelet will not start with it");
        match &script {
            Some(file) => {
                let text = format!("{text}, unless the `swapoff` in {file} runs");
                findings.warn(SWAP.on(&facts.node.name, text).with_hint(hint));
            }
            None => findings.refuse(SWAP.on(&facts.node.name, text).with_hint(hint)),
        }
    }
    Ok(())
}

/// Returns the lines of /etc/fstab that turn swap on, each with its hint.
async fn of_fstab(cx: &Context, facts: &mut HostFacts) -> Result<Vec<(String, String)>> {
    let mut entries = lost_at_boot::entries(facts.of(FSTAB));
    entries.retain(|entry| entry.kind == "swap" && !entry.has_option("noauto"));
    let unit = |entry: &lost_at_boot::MountEntry| lost_at_boot::unit_name(&entry.device(), "swap");
    let queries = entries
        .iter()
        .flat_map(|entry| [lost_at_boot::unit(&unit(entry)), lost_at_boot::exists(&entry.device())]);
    let queries: Vec<FactQuery> = queries.collect();
    facts.add(cx, queries).await?;

    let mut sources = Vec::new();
    for entry in &entries {
        let device = entry.device();
        // A device can appear during the boot, for example an encrypted one. A deleted file cannot.
        let is_deleted = !device.starts_with("/dev/") && !lost_at_boot::is_there(facts, &device);
        if !is_deleted && systemd::property(facts.of(&unit(entry)), "LoadState") != "masked" {
            let source = format!("`{}` in {FSTAB}", failure::printable(&entry.source));
            // After the reload, the next plan sees a partition that systemd finds by its type.
            sources.push((source, "comment out this line, and run `systemctl daemon-reload`".to_string()));
        }
    }
    Ok(sources)
}

/// Returns the other swap units, such as those for zram or for a partition that systemd finds by its type.
async fn of_units(cx: &Context, facts: &mut HostFacts) -> Result<Vec<(String, String)>> {
    let target = facts.of(TARGET.0);
    let listed = format!("{} {}", systemd::property(target, "Wants"), systemd::property(target, "Requires"));
    // systemctl quotes a name with a backslash, and doubles the backslash.
    let names = listed.split_whitespace().map(|name| name.trim_matches('"').replace("\\\\", "\\"));
    let units: Vec<String> = names.filter(|name| name.ends_with(".swap")).collect();
    facts.add(cx, units.iter().map(|unit| lost_at_boot::unit(unit)).collect()).await?;

    let mut sources = Vec::new();
    for unit in &units {
        let shown = facts.of(unit);
        // Until its next reload, systemd still has the unit of a removed line, or of a file that the run has edited.
        if systemd::property(shown, "LoadState") == "loaded"
            && systemd::property(shown, "SourcePath") != FSTAB
            && !(cx.node_tests.is_some() && systemd::property(shown, "NeedDaemonReload") == "yes")
        {
            let unit = failure::printable(unit);
            sources.push((format!("the unit {unit}"), format!("run `systemctl mask '{unit}'` on the node")));
        }
    }
    Ok(sources)
}

/// Returns a file that can turn swap off during a boot.
async fn script_with_swapoff(cx: &Context, facts: &mut HostFacts) -> Result<Option<String>> {
    let search = |path: &str| {
        let (name, line) = facts::folder(path);
        (name, format!("{line} | grep swapoff"))
    };
    facts.add(cx, AT_BOOT.map(search).into()).await?;

    for path in AT_BOOT {
        for line in facts.of(path).lines() {
            let (file, text) = lost_at_boot::without_file(line, path);
            // A service that turns swap on has `swapoff` for its stop.
            if !text.trim_start().starts_with('#') && !text.contains("ExecStop") {
                return Ok(Some(failure::printable(file)));
            }
        }
    }
    Ok(None)
}
