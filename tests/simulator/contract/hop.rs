//! The upgrades for which the contract has recorded answers.

use super::{Answer, CHECKS, DOWNLOADS, Entry, VALIDATE};
use super::{answers, compare, entries, members, requests, upgrade};

/// An upgrade of a cluster with one control plane node and one worker.
pub(crate) struct Hop {
    pub(crate) from: &'static str,
    pub(crate) to: &'static str,
    /// The file with the recorded answers.
    pub(crate) file: &'static str,
    pub(super) entries: fn() -> Vec<Entry>,
    /// Whether the simulated nodes get cgroups v1, as the lab has them.
    old_cgroups: bool,
}

/// The hop with all entries. Their texts name its versions.
pub(crate) const FULL: Hop = Hop {
    from: "1.33.13",
    to: "1.34.4",
    file: concat!(env!("CARGO_MANIFEST_DIR"), "/tests/simulator/contract/answers.json"),
    entries,
    old_cgroups: false,
};

/// The newest hop, with the entries whose answers come from Kubernetes or etcd.
pub(crate) const NEWEST: Hop = Hop {
    from: "1.36.8",
    to: "1.37.3",
    file: concat!(env!("CARGO_MANIFEST_DIR"), "/tests/simulator/contract/newest.json"),
    entries: newest_entries,
    old_cgroups: true,
};

/// The dry runs and image lookups, which need no upgrade.
pub(crate) const REPLACEMENTS: Hop = Hop {
    from: "1.33.4",
    to: "1.34.3",
    file: concat!(env!("CARGO_MANIFEST_DIR"), "/tests/simulator/contract/replacements.json"),
    entries: super::replacements::entries,
    old_cgroups: false,
};

fn newest_entries() -> Vec<Entry> {
    const IGNORED: &str = "--ignore-preflight-errors=SystemVerification";
    let mut entries = Vec::from([CHECKS, VALIDATE, DOWNLOADS].map(Entry::Perform));
    entries.extend(requests().into_iter().map(Entry::Request));
    for (node, first) in [("cp1", true), ("w1", false)] {
        entries.extend(upgrade(node, first, IGNORED));
        entries.push(Entry::Settle);
    }
    entries.extend(members::etcd().into_iter().map(Entry::Etcd));
    entries.extend(requests().into_iter().map(Entry::Request));
    entries
}

impl Hop {
    /// Puts the versions of this hop into the text of an entry.
    pub(super) fn spell(&self, text: &str) -> String {
        let folder = |version: &str| format!("/v{}/", version.rsplit_once('.').expect("a patch").0);
        let pairs = [(FULL.from, self.from), (FULL.to, self.to)];
        pairs.iter().fold(text.to_string(), |text, (old, new)| {
            text.replace(old, new).replace(&folder(old), &folder(new))
        })
    }

    /// Runs the entries on a simulated cluster.
    pub(super) fn simulated(&self) -> Vec<Answer> {
        sim::runtime().block_on(async {
            let shape = sim::Shape::parse(&format!("1+1@v{}", self.from)).expect("a shape");
            let ports = sim::Cluster::start(shape, 1, Vec::new()).ports();
            for node in ["cp1", "w1"].into_iter().filter(|_| self.old_cgroups) {
                let shell = ports.shells.on(node);
                let path = "/var/lib/kubelet/config.yaml";
                let mut config = shell.read(path).await.expect("a node").expect("a file");
                config.extend(b"failCgroupV1: false\n");
                shell.write(path, &config, 0o644).await.expect("a node");
                shell.write("/proc/self/cgroup", b"1:name=systemd:/\n", 0o444).await.expect("a node");
            }
            answers(&ports, self).await
        })
    }
}

#[test]
fn the_simulator_answers_like_the_recorded_real_cluster() {
    for hop in [FULL, NEWEST, REPLACEMENTS] {
        let recorded = std::fs::read_to_string(hop.file).expect("a file");
        compare(&hop, &serde_json::from_str::<Vec<Answer>>(&recorded).expect("recorded answers"));
    }
}
