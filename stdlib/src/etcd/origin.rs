//! The origin of a snapshot: its cluster, time and versions. kup stores them in a JSON file next to the snapshot, because an
//! encrypted snapshot is unreadable until its run starts. A snapshot without this file still shows its cluster in its data.
//!
//! A restore compares the UID of `kube-system`, or the CA if the API is down. Known limit: a clone with the same UID and CA
//! counts as the same cluster.

use std::collections::BTreeMap;

use dsl::value::{self, Version};
use engine::problem::{Failure, Finding};
use jiff::Timestamp;
use regex::bytes::Regex;
use runtime::action::Context;
use runtime::address::Address;
use serde::{Deserialize, Serialize};

use crate::finding::FOREIGN_SNAPSHOT;
use crate::host::{Host, failure, hash};
use crate::verb::{Result, timestamp};

/// The suffix that the file with the origin adds to the snapshot's name.
pub(super) const SUFFIX: &str = ".json";

/// The cluster's CA, which identifies it while its API is down.
const AUTHORITY_FILE: &str = "/etc/kubernetes/pki/ca.crt";

const UID: &str = "[0-9a-f]{8}(?:-[0-9a-f]{4}){3}-[0-9a-f]{12}";
const CERTIFICATE: &str = r"-----BEGIN CERTIFICATE-----([A-Za-z0-9+/=\s]+)-----END";

/// The known facts about a snapshot.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct SnapshotOrigin {
    /// The UID of `kube-system`.
    pub(super) cluster: Option<String>,
    /// The hash of the cluster's CA certificate.
    authority: Option<String>,
    /// The kubeconfig context.
    pub context: Option<String>,
    /// The address of the API server.
    pub server: Option<String>,
    pub(super) taken: Option<Timestamp>,
    pub(super) kubernetes: Option<Version>,
    etcd: Option<String>,
    /// The SSH destination of each etcd member, by node name. It is empty if it is unknown.
    pub members: BTreeMap<String, String>,
    /// Whether `etcd backup` took the snapshot. `keep` deletes no others.
    pub(super) is_backup: bool,
}

/// The result of comparing a snapshot with a cluster.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum SnapshotOwnership {
    Own,
    Foreign,
    Unknown,
}

impl SnapshotOrigin {
    /// Describes the cluster of a run as it is now. `host` is one of its etcd hosts.
    pub(super) async fn of_cluster(cx: &Context, host: &Host, etcd: &str) -> Result<SnapshotOrigin> {
        let known = |text: &str| (!text.is_empty()).then(|| text.to_string());
        let members = cx.inventory.nodes.values().filter(|node| node.etcd);
        let authority = host.read(AUTHORITY_FILE).await?;

        // The run may have upgraded the cluster since it read the inventory.
        let manifest = super::static_pods::manifest(host, "kube-apiserver").await?;
        let running = manifest.and_then(|text| find(r"/kube-apiserver[-\w]*:(v[\w.-]+)", text.as_bytes()));
        Ok(SnapshotOrigin {
            cluster: known(&cx.inventory.cluster),
            authority: authority.and_then(|pem| find(CERTIFICATE, pem.as_bytes())).map(fingerprint),
            context: known(&cx.inventory.context),
            server: known(&Address(&cx.ports.server).without_login()),
            taken: Some(timestamp(cx.ports.clock.wall())),
            kubernetes: running.and_then(|tag| tag.parse().ok()).or_else(|| cx.inventory.version.clone()),
            etcd: known(etcd),
            members: members.map(|node| (node.name.clone(), node.ssh.clone())).collect(),
            is_backup: false,
        })
    }

    /// Reads the file next to a snapshot, if there is one.
    pub async fn beside(here: &Host, snapshot: &str) -> Result<Option<SnapshotOrigin>> {
        let path = format!("{snapshot}{SUFFIX}");
        let Some(text) = here.read(&path).await? else { return Ok(None) };
        serde_json::from_str(&text).map(Some).map_err(|error| {
            Failure::last(format!("cannot read {path}: {error}"))
                .with_hint("delete this file; the snapshot does not need it")
                .for_certain()
        })
    }

    /// Finds what a snapshot's data shows. etcd stores each value right after its key, and the API server stores strings as they
    /// are, unless it encrypts their resource. The name of a snapshot from kup 0.10.0 starts with the UID.
    pub(super) fn in_data(name: &str, data: &[u8]) -> SnapshotOrigin {
        let cluster = find(&format!("/registry/namespaces/kube-system[^-a-z0-9/].{{0,200}}?({UID})"), data);
        let authority = format!("/configmaps/kube-system/kube-root-ca\\.crt.{{0,1500}}?{CERTIFICATE}");
        let members = find_all(r#""peerURLs":\["[^}]*"name":"([^"]+)""#, data);
        SnapshotOrigin {
            cluster: cluster.or_else(|| find(&format!("^({UID})-"), name.as_bytes())),
            authority: find(&authority, data).map(fingerprint),
            members: members.map(|name| (name, String::new())).collect(),
            ..SnapshotOrigin::default()
        }
    }

    /// Compares the snapshot with a cluster. The CA counts only without a UID, because clusters can share one.
    pub(super) fn ownership(&self, cluster: &SnapshotOrigin) -> SnapshotOwnership {
        let compare = |one: &Option<String>, other: &Option<String>| Some(one.as_ref()? == other.as_ref()?);
        match compare(&self.cluster, &cluster.cluster).or(compare(&self.authority, &cluster.authority)) {
            Some(true) => SnapshotOwnership::Own,
            Some(false) => SnapshotOwnership::Foreign,
            None => SnapshotOwnership::Unknown,
        }
    }

    /// Returns the finding for a snapshot of another cluster.
    pub(super) fn foreign(&self, cx: &Context) -> Finding {
        let mut text = format!("the snapshot is from another cluster: {}", self.describe(cx));
        if !self.members.is_empty() {
            text += &format!("; its etcd ran on {}", Vec::from_iter(self.members.keys().cloned()).join(", "));
        }
        let hint = "check the file and `--context`; accept this only if you have rebuilt that cluster here";
        FOREIGN_SNAPSHOT.here(failure::printable(&text)).with_hint(hint)
    }

    /// Describes the snapshot in a few words.
    pub(super) fn describe(&self, cx: &Context) -> String {
        let mut parts = Vec::from_iter(self.context.clone());
        parts.extend(self.server.clone());
        parts.extend(self.cluster.as_ref().filter(|_| parts.is_empty()).map(|uid| format!("cluster {uid}")));
        parts.push(match self.taken {
            Some(taken) => {
                let minutes = timestamp(cx.ports.clock.wall()).duration_since(taken).as_mins().max(1);
                let age = value::duration(minutes.unsigned_abs() * 60_000);
                format!("taken {} ({age} ago)", taken.strftime("%Y-%m-%d %H:%M UTC"))
            }
            None => "taken at an unknown time".to_string(),
        });
        parts.extend(self.kubernetes.as_ref().map(|version| format!("Kubernetes {version}")));
        parts.extend(self.etcd.as_ref().map(|version| format!("etcd {version}")));
        failure::printable(&parts.join(", "))
    }
}

fn fingerprint(certificate: String) -> String {
    hash::of(certificate.split_whitespace().collect::<String>().as_bytes())
}

fn find(pattern: &str, data: &[u8]) -> Option<String> {
    find_all(pattern, data).next()
}

/// Returns the first group of each match.
fn find_all(pattern: &str, data: &[u8]) -> impl Iterator<Item = String> + use<> {
    let pattern = Regex::new(&format!("(?s-u){pattern}")).expect("the tests use every pattern");
    let groups = pattern.captures_iter(data).map(|found| String::from_utf8_lossy(&found[1]).into_owned());
    Vec::from_iter(groups).into_iter()
}

#[cfg(test)]
mod tests {
    use super::*;

    const PROD: &str = "26ea48e9-0000-4000-8000-000000000002";
    const STAGING: &str = "731c9a12-0000-4000-8000-000000000001";

    /// Imitates the keys and values of a real database.
    fn data(uid: &str, certificate: &str) -> Vec<u8> {
        format!(
            "\n\"/registry/namespaces/kube-system-2\x10\x05*k8s\0{STAGING}\
             \n /registry/namespaces/kube-system\x10\x05\x18\x05*k8s\0\n\x0bkube-system\x12\0*${uid}2\0\
             \n1/registry/configmaps/kube-system/kube-root-ca.crt\x10\x07k8s\0\n\x06ca.crt\x12\
             -----BEGIN CERTIFICATE-----\n{certificate}\n-----END CERTIFICATE-----\n\
             {{\"id\":7,\"peerURLs\":[\"https://10.0.0.2:2380\"],\"name\":\"cp2\",\"clientURLs\":[]}}"
        )
        .into_bytes()
    }

    #[test]
    fn a_snapshot_without_a_record_shows_its_cluster() {
        let origin = SnapshotOrigin::in_data("etcd.db", &data(PROD, "QUJD\nREVG"));
        assert_eq!(origin.cluster.as_deref(), Some(PROD));
        assert_eq!(origin.authority, Some(fingerprint("QUJDREVG".into())));
        assert_eq!(Vec::from_iter(origin.members.keys()), ["cp2"]);

        let old = SnapshotOrigin::in_data(&format!("{PROD}-20260101-020000-ab12-cp1-backup.db.age"), b"age");
        assert_eq!(old.cluster.as_deref(), Some(PROD));
        assert_eq!(SnapshotOrigin::in_data("etcd.db.age", b"age"), SnapshotOrigin::default());
    }

    #[test]
    fn the_uid_decides_and_then_the_ca() {
        let snapshot = SnapshotOrigin::in_data("", &data(PROD, "QUJD"));
        for (uid, certificate, expected) in [
            (Some(PROD), Some("REVG"), SnapshotOwnership::Own),
            (Some(STAGING), Some("QUJD"), SnapshotOwnership::Foreign),
            (None, Some("QUJD"), SnapshotOwnership::Own),
            (None, Some("REVG"), SnapshotOwnership::Foreign),
            (None, None, SnapshotOwnership::Unknown),
        ] {
            let authority = certificate.map(|text| fingerprint(text.into()));
            let cluster =
                SnapshotOrigin { cluster: uid.map(String::from), authority, ..SnapshotOrigin::default() };
            assert_eq!(snapshot.ownership(&cluster), expected, "{uid:?} {certificate:?}");
        }
    }
}
