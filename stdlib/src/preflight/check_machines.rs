//! `check machines`: checks that each node meets the requirements of the target, usually with one command per node. The
//! requirements are free disk space, a synchronized clock, no swap unless the kubelet allows it, a supported
//! container runtime, kernel and cgroup version, the tools of an upgrade, and a certificate with which the kubelet can start again.

use std::collections::BTreeMap;

use dsl::value::Minor;
use engine::inventory::Node;
use engine::problem::Note;
use runtime::action::Context;
use serde::Deserialize;
use serde_json::Value as Json;

use crate::checks::Findings;
use crate::components::settings::{self, KubeletSettings, PathContent};
use crate::container_runtime::{cgroup_driver, configuration, upgrade_path};
use crate::dated_table::{DatedTable, table};
use crate::finding::{ALL_MACHINES, CGROUPS, CLOCK, DISK_INODES, DISK_SPACE, ETCD_COPY, ID_RANGE, UNNAMED};
use crate::host::facts::{self, FactQuery, HostFacts, NamedCommand, TIME};
use crate::host::flags::{self, MANIFESTS};
use crate::host::runtimes::Runtime;
use crate::host::{failure, try_together};
use crate::kubeadm::kubelet_certificate::{self, SOON};
use crate::preflight::of_plan::kubelet_start;
use crate::preflight::of_plan::lost_at_boot::SELINUX_NOW;
use crate::preflight::{kubeadm_nodes, tools};
use crate::release::{TableDates, is_older};
use crate::verb::Result;
use crate::{args, document};

/// The commands that read the IDs for the user namespaces of pods, and the first minor version whose kubelet refuses a range
/// with the ID 4294967295. <https://github.com/kubernetes/kubernetes/pull/141345>
const ID_RANGES: [NamedCommand; 2] = [("/etc/subuid", "cat /etc/subuid"), ("/etc/subgid", "cat /etc/subgid")];
const ID_RANGES_FROM: u32 = 38;

/// The folder to which kubeadm copies the data of etcd, in its folder `tmp`.
const KUBEADM: &str = "/etc/kubernetes";

/// The folders of a node that need space.
struct Folders {
    kubelet: String,
    images: Option<String>,
    /// The data of a stacked etcd.
    etcd: Option<String>,
}

impl Folders {
    /// Returns the folders of a node. Without the settings of its kubelet, they are the usual ones.
    fn of(node: &Node, kubelet: Option<&KubeletSettings>) -> Folders {
        let text = |name: &str| kubelet.map_or("", |kubelet| kubelet.facts.of(name));
        let usual = || settings::usual("kubelet", PathContent::Data).to_string();
        let images = |runtime: &Runtime| match kubelet {
            Some(kubelet) => runtime.images(&kubelet.facts),
            None => runtime.usual_images().to_string(),
        };
        Folders {
            kubelet: kubelet.map_or_else(usual, |kubelet| kubelet.path(PathContent::Data)),
            images: Runtime::of(node).map(images),
            etcd: node.stacked().then(|| settings::etcd_data(text("etcd")).on_node),
        }
    }

    /// Returns the commands that measure the folders. If one does not exist, they print nothing to their standard output.
    fn queries(&self) -> Vec<FactQuery> {
        let mut queries = vec![measure(SPACE, &self.kubelet), measure(INODES, &self.kubelet)];
        queries.extend(self.images.iter().map(|folder| measure(SPACE, folder)));
        queries.extend(self.etcd.iter().flat_map(|folder| [measure(SIZE, folder), measure(SPACE, KUBEADM)]));
        queries
    }
}

const SPACE: &str = "df -PB1";
const INODES: &str = "df -Pi";
const SIZE: &str = "du -sB1";

fn measure(command: &str, folder: &str) -> FactQuery {
    // With the slash, `du` follows a symbolic link.
    let path = if command == SIZE { format!("{folder}/") } else { folder.to_string() };
    facts::with_path(format!("{command} {folder}"), command, &path)
}

/// The kubelet's default eviction thresholds.
/// <https://kubernetes.io/docs/concepts/scheduling-eviction/node-pressure-eviction/#hard-eviction-thresholds>
const EVICTIONS: [(&str, &str); 3] =
    [("nodefs.available", "10%"), ("nodefs.inodesFree", "5%"), ("imagefs.available", "15%")];

/// The approximate size of the images of a minor release.
const IMAGES: f64 = 2.0 * GIB;
const GIB: f64 = 1_073_741_824.0;

/// The maximum difference between clocks in seconds. etcd logs warnings above it, and larger differences break certificates and leases.
const MOST_CLOCK_OFFSET: f64 = 1.0;

#[derive(Deserialize)]
pub(crate) struct RequirementTable {
    #[serde(flatten)]
    dated: TableDates,
    cgroup: Since,
    kernel: Kernel,
    selinux: Option<Since>,
}

/// Returns whether a node has cgroups v1, and kubeadm and the kubelet of a release refuse them by default.
pub(super) fn has_old_cgroups(node: &Node, to: Minor) -> bool {
    node.cgroup == "v1" && to >= TABLE.cgroup.from
}

#[derive(Deserialize)]
struct Since {
    from: Minor,
}

#[derive(Deserialize)]
struct Kernel {
    least: String,
    from: Minor,
}

pub(crate) static TABLE: DatedTable<RequirementTable> = table!("machines.toml");

/// Implements `check machines`.
pub(crate) async fn check(cx: &Context) -> Result<Note> {
    let to = args::minor(cx, "to")?;
    let nodes: Vec<&Node> =
        cx.inventory.nodes.values().filter(|node| !node.outside_cluster && !node.windows).collect();
    let mut all = Vec::new();
    let mut findings = Findings::default();
    let machines = try_together(nodes.iter().map(|node| read(cx, node)).collect()).await?;

    // With the setting, `check runtime` judges the release that the node gets.
    if args::optional_text(cx, "container_runtime").is_none() {
        upgrade_path::check_without_upgrade(cx, &nodes, to, &mut findings).await;
    }
    for (kubelet, folders, own) in machines {
        disks(&kubelet, &folders, &mut findings);
        unreadable_thresholds(&kubelet, &mut findings);
        kubelet_start::kubelet(&kubelet, &mut findings);
        cgroup_driver::check(&kubelet, &mut findings);
        software(&kubelet, to, &mut findings);
        id_ranges(&kubelet.facts, to, &mut findings);
        selinux(&kubelet.facts, to, &mut findings);
        tools::judge(&kubelet.facts, &mut findings);
        own.named.into_iter().for_each(|finding| findings.refuse(finding));
        own.warnings.into_iter().for_each(|finding| findings.warn(finding));
        all.push(kubelet.facts);
    }
    clocks(&all, &mut findings);
    duplicate_machine_ids(&all, &mut findings);
    findings.notes.extend(TABLE.dated.note("node requirements", to));
    let summary = match all.len() {
        1 => "1 node meets the requirements".to_string(),
        many => format!("{many} nodes meet the requirements"),
    };
    for warning in &mut findings.warnings {
        if warning.hint.is_empty() {
            warning.hint = "fix this soon; it does not block the upgrade".into();
        }
        if warning.places.len() == all.len() && all.len() > 3 {
            warning.places = vec![ALL_MACHINES.to_string()];
        }
    }
    findings.conclude(summary, "fix these nodes first; the upgrade would fail partway or leave them NotReady")
}

/// Reads the settings of a node, measures its folders, and checks its kubeadm and the certificate of its kubelet.
async fn read(cx: &Context, node: &Node) -> Result<(KubeletSettings, Folders, Findings)> {
    let mut queries = facts::queries(&[TIME]);
    queries.extend(kubelet_start::queries());
    queries
        .extend(facts::queries(&MANIFESTS).into_iter().filter(|(name, _)| name == "etcd" && node.stacked()));
    queries.extend(configuration::queries(node));
    queries.extend(Folders::of(node, None).queries());
    queries.extend(facts::queries(&ID_RANGES));
    queries.push(facts::file(SELINUX_NOW));
    queries.extend(tools::queries(node));
    queries.extend(kubeadm_nodes::path_query(node));
    queries.push(kubelet_certificate::query());
    let mut kubelet = KubeletSettings::read(cx, node, queries).await?;
    let folders = Folders::of(node, Some(&kubelet));
    kubelet.facts.add(cx, folders.queries()).await?;
    let mut findings = kubelet_certificate::check(cx, &mut kubelet, SOON, true).await?;
    findings.named.extend(kubeadm_nodes::other_kubeadm(cx, &mut kubelet.facts).await?);
    Ok((kubelet, folders, findings))
}

/// Parses the output of `df`. Returns the total and the available amount.
fn parse_df(text: &str) -> Option<(f64, f64)> {
    let row = text.lines().nth(1)?;
    let columns: Vec<&str> = row.split_whitespace().collect();
    let all: f64 = columns.get(1)?.parse().ok()?;
    // Some file systems do not count inodes.
    (all > 0.0).then(|| Some((all, columns.get(3)?.parse().ok()?)))?
}

fn disks(kubelet: &KubeletSettings, folders: &Folders, findings: &mut Findings) {
    let node = &kubelet.facts.node.name;
    let own = &folders.kubelet;
    let said = |command: &str, folder: &str| kubelet.facts.of(&measure(command, folder).0);
    let of = |command: &str, folder: &str| parse_df(said(command, folder));
    // `unreadable_thresholds` warns of a threshold that is unknown here.
    let is_short = |signal: &str, (all, left): (f64, f64)| {
        amount(&threshold(kubelet, signal), all).is_some_and(|least| left < least)
    };
    let part = |(all, left): (f64, f64)| format!("{:.0}% free", 100.0 * left / all);
    if let Some(room) = of(SPACE, own).filter(|room| is_short("nodefs.available", *room)) {
        let text = format!("the disk holding {own} is nearly full ({})", part(room));
        findings.refuse(DISK_SPACE.on(node, text));
    }
    if let Some(room) = of(INODES, own).filter(|room| is_short("nodefs.inodesFree", *room)) {
        let text = format!("the disk holding {own} is low on inodes ({})", part(room));
        findings.refuse(DISK_INODES.on(node, text));
    }
    if let Some(room) = folders.images.as_ref().and_then(|folder| of(SPACE, folder)) {
        if is_short("imagefs.available", room) {
            let text = format!("the image filesystem is nearly full ({})", part(room));
            findings.refuse(DISK_SPACE.on(node, text));
        } else if room.1 < IMAGES {
            let left = room.1 / GIB;
            let text = format!("the new images need about 2 GiB, but only {left:.1} GiB is free");
            findings.refuse(DISK_SPACE.on(node, text));
        }
    }
    // Before kubeadm upgrades a stacked etcd, it copies the whole data folder to /etc/kubernetes/tmp.
    let size = |folder: &String| said(SIZE, folder).split_whitespace().next()?.parse::<f64>().ok();
    let copy = folders.etcd.as_ref().and_then(size).zip(of(SPACE, KUBEADM));
    if let Some((size, (_, left))) = copy.filter(|(size, (_, left))| *left < 1.2 * size) {
        let size = size / GIB;
        let left = left / GIB;
        let text = format!(
            "kubeadm will copy {size:.1} GiB of etcd data to {KUBEADM}/tmp, but only {left:.1} GiB is free"
        );
        findings.refuse(ETCD_COPY.on(node, text));
    }
}

/// Warns of the eviction thresholds that kup cannot read, because it cannot tell whether their disks are too full.
fn unreadable_thresholds(kubelet: &KubeletSettings, findings: &mut Findings) {
    for (signal, _) in EVICTIONS {
        let value = threshold(kubelet, signal);
        if amount(&value, 1.0).is_none() {
            let value = value.as_str().map_or_else(|| value.to_string(), failure::printable);
            let text =
                format!("kup cannot parse the {signal} eviction threshold `{value}`, so it is not checked");
            let hint = "use a value such as `10%` or `5Gi` in `evictionHard` or `--eviction-hard`; this does not block the upgrade";
            findings.warn(DISK_SPACE.on(&kubelet.facts.node.name, text).with_hint(hint));
        }
    }
}

/// Returns the eviction threshold of a signal, as the user wrote it. If the user sets any threshold, the others default to zero.
fn threshold(kubelet: &KubeletSettings, signal: &str) -> Json {
    let flag = kubelet.flag("eviction-hard");
    let set = kubelet.configuration["evictionHard"].as_object();
    let own = match flag {
        Some(list) => {
            let rule = flags::listed(list).find_map(|rule| rule.strip_prefix(signal));
            rule.map(|rule| rule.strip_prefix('<').unwrap_or(rule).into())
        }
        None => set.and_then(|set| set.get(signal)).filter(|value| !value.is_null()).cloned(),
    };
    let has_defaults =
        flag.is_none() && (set.is_none() || kubelet.configuration["mergeDefaultEvictionSettings"] == true);
    let default = EVICTIONS.iter().find(|(known, _)| has_defaults && *known == signal);
    own.unwrap_or_else(|| default.map_or("0%", |(_, share)| share).into())
}

/// Returns how much of a disk must be free so that the kubelet does not evict pods. Returns `None` if the threshold is neither a
/// percentage nor a quantity.
fn amount(threshold: &Json, all: f64) -> Option<f64> {
    let text = threshold.as_str()?;
    match text.strip_suffix('%') {
        // The kubelet takes 100% as "never".
        Some("100") => Some(0.0),
        Some(share) => Some(share.parse::<f64>().ok().filter(|share| share.is_finite())? / 100.0 * all),
        None => Some(document::thousandths(text)? as f64 / 1e3),
    }
}

fn software(kubelet: &KubeletSettings, to: Minor, findings: &mut Findings) {
    let node = &kubelet.facts.node;
    if has_old_cgroups(node, to) && !kubelet.is_off("fail-cgroupv1", "failCgroupV1") {
        let since = TABLE.cgroup.from;
        let text = format!(
            "cgroups v1 is in use, and kubelet {since} and later will not start with it (failCgroupV1)"
        );
        let hint = "move these nodes to cgroups v2 with `kup run std/cgroups-v2`. Or set `failCgroupV1: false` for the kubelets with `kup run \
                    std/kubeadm-config --set from=FILE --set omitted=keep`, and upgrade with `--set ignore_preflight_errors=SystemVerification`";
        findings.refuse(CGROUPS.on(&node.name, text).with_hint(hint));
    }
    if to >= TABLE.kernel.from && is_older(&node.kernel, &TABLE.kernel.least) {
        let text = format!("kernel {}; cgroups v2 needs {} or later", node.kernel, TABLE.kernel.least);
        findings.warn(CGROUPS.on(&node.name, text));
    }
}

/// Warns of the release from which a volume is mounted with one SELinux label.
fn selinux(facts: &HostFacts, to: Minor, findings: &mut Findings) {
    let Some(Since { from }) = &TABLE.selinux else { return };
    let is_new = to >= *from && facts.node.kubelet.as_ref().is_none_or(|kubelet| kubelet.minor() < *from);
    if is_new && facts.of(SELINUX_NOW).trim() == "1" {
        let text = format!(
            "SELinux is enforcing, and from {from} on, pods with different SELinux labels may fail to start if they share a volume"
        );
        let hint =
            "set `seLinuxChangePolicy: Recursive` on such pods; the `selinux-warning-controller` finds them";
        findings.warn(UNNAMED.on(&facts.node.name, text).with_hint(hint));
    }
}

/// Reports a range of the user `kubelet` with which the kubelet does not start. A line is `kubelet:FIRST:COUNT`.
fn id_ranges(facts: &HostFacts, to: Minor, findings: &mut Findings) {
    let end = |line: &str| {
        let (first, count) = line.trim().strip_prefix("kubelet:")?.split_once(':')?;
        Some(first.parse::<u64>().ok()?.saturating_add(count.parse().ok()?))
    };
    for (path, _) in ID_RANGES {
        if to.minor >= ID_RANGES_FROM
            && facts.of(path).lines().filter_map(end).any(|end| end > u64::from(u32::MAX))
        {
            let text = format!(
                "the kubelet's ID range in {path} reaches {}, so kubelet {to} will not start",
                u32::MAX
            );
            let hint = "reduce the count (the last field of that line) by a multiple of 65536";
            findings.refuse(ID_RANGE.on(&facts.node.name, text).with_hint(hint));
        }
    }
}

/// Returns the clock that counts as correct, with its uncertainty: the median of these clocks and kup's own. With an even
/// number of clocks, the middle one that is closer to kup's clock counts.
fn median_clock(of_nodes: impl Iterator<Item = (f64, f64)>) -> (f64, f64) {
    let mut clocks: Vec<(f64, f64)> = of_nodes.chain([(0.0, 0.0)]).collect();
    clocks.sort_by(|one, other| one.0.total_cmp(&other.0));
    let (low, high) = (clocks[(clocks.len() - 1) / 2], clocks[clocks.len() / 2]);
    if low.0.abs() < high.0.abs() { low } else { high }
}

/// Returns how far a clock is ahead of the median, if this is too far for certain. Slow answers make both readings uncertain.
fn clock_error((ahead, doubt): (f64, f64), (median, median_doubt): (f64, f64)) -> Option<f64> {
    let off = ahead - median;
    (off.abs() > MOST_CLOCK_OFFSET + doubt + median_doubt).then_some(off)
}

/// Compares the clock of each node with their median. kup's own clock follows the API server's.
fn clocks(all: &[HostFacts], findings: &mut Findings) {
    let median = median_clock(all.iter().filter_map(|facts| facts.ahead));
    for facts in all {
        if let Some(off) = facts.ahead.and_then(|clock| clock_error(clock, median)) {
            let way = if off > 0.0 { "ahead of" } else { "behind" };
            let text = format!("its clock is {:.1} s {way} the other nodes", off.abs());
            findings.refuse(CLOCK.on(&facts.node.name, text));
        }
    }
}

/// Reports nodes with the same machine ID, which is the result of cloning. kubeadm requires unique
/// IDs, and network plugins and journals confuse such nodes.
fn duplicate_machine_ids(all: &[HostFacts], findings: &mut Findings) {
    let mut by_id: BTreeMap<&str, Vec<&str>> = BTreeMap::new();
    for facts in all.iter().filter(|facts| !facts.node.machine_id.is_empty()) {
        by_id.entry(&facts.node.machine_id).or_default().push(&facts.node.name);
    }
    for names in by_id.values().filter(|names| names.len() > 1) {
        findings.note(format!("{} have the same /etc/machine-id", names.join(", ")));
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::components::settings::tests::{SHOW, unit};
    use crate::kubeadm::kubelet_certificate::tests::{EXPIRED, kubeconfig};
    use crate::testing::NOW;
    use crate::testing::fixture::Fixture;
    use dsl::value::Value;

    const DF: &str =
        "Filesystem 1B-blocks Used Available Capacity Mounted on\n/dev/sda1 100000000000 0 LEFT 0% /\n";

    struct Machine {
        left: u64,
        etcd: u64,
        swap: &'static str,
        config: &'static str,
        runtime: &'static str,
        cgroup: &'static str,
        clock: f64,
    }

    const WELL: Machine = Machine {
        left: 80_000_000_000,
        etcd: 50_000_000,
        swap: "",
        config: "kind: KubeletConfiguration\n",
        runtime: "containerd://1.7.27",
        cgroup: "v2",
        clock: 0.0,
    };

    async fn check(machine: &Machine, to: &str) -> Result<String, String> {
        let fixture = Fixture::default();
        let judged = on(fixture.clone(), machine, to).await;
        if !judged.as_ref().unwrap_or_else(|text| text).contains("containerd 1.") {
            assert_eq!(fixture.sent().lines().count(), 1, "one command a machine");
        }
        judged
    }

    async fn on(fixture: Fixture, machine: &Machine, to: &str) -> Result<String, String> {
        let df = DF.replace("LEFT", &machine.left.to_string());
        let disks = [
            "-PB1 /var/lib/kubelet",
            "-Pi /var/lib/kubelet",
            "-PB1 /var/lib/containerd",
            "-PB1 /etc/kubernetes",
        ];
        let fixture = disks
            .iter()
            .fold(fixture, |fixture, disk| fixture.says(&format!("df {disk}"), &df))
            .says(TIME.1, &format!("{}\n", NOW as f64 + machine.clock))
            .says("du -sB1 /var/lib/etcd/", &format!("{}\t/var/lib/etcd/\n", machine.etcd))
            .file("/proc/swaps", &format!("Filename Type Size Used Priority\n{}", machine.swap))
            .file("/var/lib/kubelet/config.yaml", machine.config);
        let mut cx = fixture.step(&[("to", Value::Minor(to.parse().unwrap()))]);
        let mut inventory = (*cx.inventory).clone();
        let node = &mut inventory.nodes[0];
        node.control_plane = true;
        node.etcd = true;
        node.runtime = machine.runtime.into();
        node.cgroup = machine.cgroup.into();
        node.kernel = "6.1.0-37".into();
        cx.inventory = inventory.into();
        super::check(&cx).await.map(|note| note.to_string()).map_err(|failure| failure.message)
    }

    #[tokio::test]
    async fn checks_a_node_with_one_command() {
        assert_eq!(check(&WELL, "v1.34").await.unwrap(), "1 node meets the requirements");
    }

    #[tokio::test]
    async fn reports_full_disks() {
        let full = check(&Machine { left: 4_000_000_000, ..WELL }, "v1.34").await.unwrap_err();
        assert_eq!(
            full,
            "n1: the disk holding /var/lib/kubelet is nearly full (4% free); n1: the disk holding /var/lib/kubelet is low on inodes (4% free); n1: the image filesystem is nearly full (4% free)"
        );
        let etcd = check(&Machine { etcd: 79_000_000_000, ..WELL }, "v1.34").await.unwrap_err();
        assert_eq!(
            etcd,
            "n1: kubeadm will copy 73.6 GiB of etcd data to /etc/kubernetes/tmp, but only 74.5 GiB is free"
        );
    }

    #[tokio::test]
    async fn uses_the_eviction_thresholds_of_the_kubelet() {
        const OWN: &str = "evictionHard: { nodefs.available: \"2%\", imagefs.available: 3Gi }\n";
        let machine = Machine { left: 4_000_000_000, config: OWN, ..WELL };
        assert_eq!(check(&machine, "v1.34").await.unwrap(), "1 node meets the requirements");
        let text = check(&Machine { left: 3_000_000_000, ..machine }, "v1.34").await.unwrap_err();
        assert_eq!(text, "n1: the image filesystem is nearly full (3% free)");
        let large = Machine { config: "evictionHard: { imagefs.available: 1T }\n", ..WELL };
        assert!(check(&large, "v1.34").await.unwrap_err().contains("the image filesystem is nearly full"));
    }

    #[tokio::test]
    async fn warns_of_an_eviction_threshold_that_it_cannot_read() {
        let warning = |value: &str| {
            format!("warning: n1: kup cannot parse the nodefs.available eviction threshold `{value}`")
        };
        for (config, value) in [
            ("evictionHard: { nodefs.available: 5GB }\n", "5GB"),
            ("evictionHard: { nodefs.available: \"ten%\" }\n", "ten%"),
            ("evictionHard: { nodefs.available: 5 }\n", "5"),
        ] {
            let text = check(&Machine { config, ..WELL }, "v1.34").await.unwrap();
            assert!(text.contains(&warning(value)) && text.ends_with("does not block the upgrade"), "{text}");
        }
        let flag = Fixture::default().says(SHOW, &unit("--eviction-hard=nodefs.available<much"));
        let text = on(flag, &WELL, "v1.34").await.unwrap();
        assert!(text.contains(&warning("much")), "{text}");
        let never = Machine { config: "evictionHard: { nodefs.available: \"100%\" }\n", ..WELL };
        assert_eq!(check(&never, "v1.34").await.unwrap(), "1 node meets the requirements");
    }

    #[tokio::test]
    async fn reports_swap_unless_the_kubelet_allows_it() {
        const SWAP: &str = "/dev/sda2 partition 1000 0 -2\n";
        assert!(check(&Machine { swap: SWAP, ..WELL }, "v1.34").await.unwrap_err().contains("swap is on"));
        let allowed = Machine { swap: SWAP, config: "failSwapOn: false\n", ..WELL };
        assert!(check(&allowed, "v1.34").await.is_ok());
    }

    #[tokio::test]
    async fn checks_the_runtime_and_cgroups_for_the_target() {
        let old = Machine { runtime: "containerd://1.5.9", ..WELL };
        assert!(check(&old, "v1.25").await.is_ok());
        assert!(check(&old, "v1.26").await.unwrap_err().contains("requires CRI v1"));
        let warned = check(&WELL, "v1.36").await.unwrap();
        assert!(warned.contains("warning: n1: containerd 1.7.27: v1.35 is the last"), "{warned}");
        assert!(warned.contains("`--set container_runtime=auto`"), "{warned}");
        let crio = check(&Machine { runtime: "cri-o://1.35.2", ..WELL }, "v1.36").await.unwrap();
        assert!(
            crio.contains("warning: n1: cri-o 1.35.2: v1.36 needs the matching cri-o minor version"),
            "{crio}"
        );
        assert!(
            !check(&Machine { runtime: "cri-o://1.36.0", ..WELL }, "v1.36").await.unwrap().contains("cri-o")
        );
        assert!(check(&WELL, "v1.38").await.unwrap().contains("does not report its cgroup driver"));
        assert!(check(&Machine { runtime: "docker://28.5.1", ..WELL }, "v1.34").await.is_ok());
        let first = Machine { cgroup: "v1", ..WELL };
        assert!(check(&first, "v1.34").await.is_ok());
        assert!(check(&first, "v1.35").await.unwrap_err().contains("cgroups v1 is in use"));
        assert!(check(&Machine { config: "failCgroupV1: false\n", ..first }, "v1.35").await.is_ok());
    }

    #[tokio::test]
    async fn warns_of_shared_volumes_with_selinux() {
        for (mode, to, warns) in [("1", "v1.37", true), ("0", "v1.37", false), ("1", "v1.36", false)] {
            let text = on(Fixture::default().file(SELINUX_NOW, mode), &WELL, to).await.unwrap();
            assert_eq!(text.contains("n1: SELinux is enforcing"), warns, "{text}");
        }
    }

    #[tokio::test]
    async fn reports_a_wrong_clock() {
        let text = check(&Machine { clock: -300.0, ..WELL }, "v1.34").await.unwrap_err();
        assert_eq!(text, "n1: its clock is 300.0 s behind the other nodes");
        let text = check(&Machine { clock: 300.0, ..WELL }, "v1.34").await.unwrap_err();
        assert_eq!(text, "n1: its clock is 300.0 s ahead of the other nodes");
        assert!(check(&Machine { clock: 0.9, ..WELL }, "v1.34").await.is_ok());
    }

    #[test]
    fn slow_answers_of_most_nodes_do_not_make_the_clock_of_a_fast_one_wrong() {
        let (slow, fast, wrong) = ((2.8, 3.0), (0.3, 0.4), (-60.0, 0.4));
        let median = median_clock([slow, slow, slow, fast].into_iter());

        assert_eq!(median, slow);
        assert_eq!(clock_error(fast, median), None);
        assert!(clock_error(wrong, median).is_some());
    }

    #[test]
    fn compares_versions_by_their_numbers() {
        assert!(
            is_older("1.5.9", "1.6") && !is_older("1.7.27-k3s1", "1.6") && !is_older("2.0.0-rc.1", "2.0")
        );
        assert!(
            is_older("5.4.0-26-generic", "5.8") && !is_older("6.1.0-37-amd64", "5.8") && !is_older("", "5.8")
        );
    }

    #[tokio::test]
    async fn measures_the_folders_that_the_components_use() {
        let etcd = "spec: { containers: [{ name: etcd, command: [etcd, --data-dir=/e], volumeMounts: [{ name: d, mountPath: /e }] }], \
                    volumes: [{ name: d, hostPath: { path: /data/etcd } }] }";
        let full = DF.replace("LEFT", "1000000000");
        let fixture = Fixture::default()
            .says(SHOW, &unit("--root-dir=/data/kubelet"))
            .file(
                "/etc/containerd/config.toml",
                "version = 2\nroot = '/data/images'\n[plugins.x]\nroot = '/no'\n",
            )
            .file("/etc/kubernetes/manifests/etcd.yaml", etcd)
            .says("df -PB1 /data/kubelet", &full)
            .says("df -PB1 /data/images", &full)
            .says("du -sB1 /data/etcd/", "79000000000\t/data/etcd/\n");
        assert_eq!(
            on(fixture, &WELL, "v1.34").await.unwrap_err(),
            "n1: the disk holding /data/kubelet is nearly full (1% free); n1: the image filesystem is nearly full (1% free); \
             n1: kubeadm will copy 73.6 GiB of etcd data to /etc/kubernetes/tmp, but only 74.5 GiB is free"
        );
    }

    #[tokio::test]
    async fn flags_and_drop_ins_override_the_configuration() {
        let with = |flags: &str| {
            Fixture::default()
                .says(SHOW, &unit(flags))
                .file("/d/a.conf", "failSwapOn: false\nfailCgroupV1: false\n")
        };
        let old = Machine { swap: "/dev/sda2\n", cgroup: "v1", ..WELL };
        assert!(on(with("--config-dir=/d"), &old, "v1.35").await.is_ok());
        assert!(on(with("--fail-swap-on=false --fail-cgroupv1=false"), &old, "v1.35").await.is_ok());
        assert!(
            on(with("--config-dir=/d --fail-swap-on=true"), &old, "v1.35")
                .await
                .unwrap_err()
                .contains("swap is on")
        );
        let full = Machine { left: 4_000_000_000, ..WELL };
        assert!(on(with("--eviction-hard=nodefs.available<1%"), &full, "v1.34").await.is_ok());
    }

    #[tokio::test]
    async fn reports_a_kubelet_that_cannot_start_again() {
        let fixture = Fixture::default().file("/etc/kubernetes/kubelet.conf", &kubeconfig(EXPIRED));
        assert!(
            on(fixture, &WELL, "v1.34").await.unwrap_err().contains("/etc/kubernetes/kubelet.conf expired")
        );
    }

    #[tokio::test]
    async fn reports_a_range_of_ids_that_the_kubelet_refuses() {
        for (line, to, is_refused) in [
            ("kubelet:65536:4294901760", "v1.38", true),
            ("kubelet:65536:4294901760", "v1.37", false),
            ("kubelet:65536:4294836224", "v1.38", false),
            ("ann:65536:4294901760", "v1.38", false),
        ] {
            let said =
                on(Fixture::default().file("/etc/subgid", line), &WELL, to).await.err().unwrap_or_default();
            assert_eq!(said.contains("/etc/subgid reaches 4294967295"), is_refused, "{line} {to}");
        }
    }
}
