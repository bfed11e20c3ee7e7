//! The contract between the simulator and a real cluster. All commands and requests of stdlib are sent to
//! both, in the same order, from before an upgrade until after it. Then the answers are compared: the exit
//! codes, the structure of JSON, and the words except times, numbers and addresses.
//!
//! The lab (`tests/lab`) uses a real cluster each time. For each hop, a file contains its last recorded answers
//! (`KUP_RECORD=1`), so every test run can compare the simulator with them.

mod coverage;
pub(crate) mod hop;
mod members;
mod perform;
mod replacements;

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use dsl::value::Value as Given;
use runtime::port::{Command, Output, Ports, Shell};
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

use hop::Hop;

/// The parts of two answers that must be equal, in addition to the exit code.
#[derive(Clone, Copy)]
pub(crate) enum Comparison {
    /// Only the exit code.
    Code,
    /// The same lines in any order, after masking numbers, hashes, addresses and times.
    Lines,
    /// JSON with the same fields and types.
    Json,
    /// Both answers contain each of these words, on stdout or stderr.
    Words(&'static [&'static str]),
}

/// A command on a node.
pub(crate) struct Case {
    node: &'static str,
    argv: Vec<String>,
    root: bool,
    alike: Comparison,
}

fn case(node: &'static str, line: &str, alike: Comparison) -> Case {
    let argv = line.split_whitespace().map(|w| w.replace('~', " ").replace("\\n", "\n")).collect();
    Case { node, argv, root: true, alike }
}

const UPDATE: &str = "apt-get update -q -o APT::Update::Error-Mode=any -o APT::Color=0";
const INSTALL: &str = "env DEBIAN_FRONTEND=noninteractive NEEDRESTART_MODE=l apt-get install -y -q --no-install-recommends -o DPkg::Lock::Timeout=300 -o Dpkg::Options::=--force-confdef -o Dpkg::Options::=--force-confold -o APT::Color=0";
const WOULD: &str = "apt-get -s -q --with-new-pkgs upgrade -o APT::Color=0";
const UPGRADE: &str = "env DEBIAN_FRONTEND=noninteractive NEEDRESTART_MODE=l apt-get upgrade -y -q --with-new-pkgs -o DPkg::Lock::Timeout=300 -o Dpkg::Options::=--force-confdef -o Dpkg::Options::=--force-confold -o APT::Color=0";
/// The lab's mirror of the community repositories. The simulated nodes use the same one.
const HELPER: &str = "/usr/lib/apt/apt-helper download-file REPOSITORY";
const LIST: &str = "/etc/apt/sources.list.d/kubernetes.list";
const UNIT: &str = "LoadState,ActiveState,SubState,Result,ExecMainCode,ExecMainStatus";

/// Returns the entries for the options of kubeadm: a directory of patches, and options that it accepts or rejects.
fn patches() -> Vec<Entry> {
    use Comparison::{Code, Words};
    const FOLDER: &str = "/etc/kubernetes/patches";
    const PATCH: &str = "- op: add\n  path: /spec/containers/0/command/-\n  value: --profiling=false\n";
    let apply = |options: &str, words| {
        Entry::Command(case("cp1", &format!("kubeadm upgrade apply v1.34.4 --yes {options}"), Words(words)))
    };
    const DONE: &[&str] =
        &["[upgrade] SUCCESS! A control plane node of your cluster was upgraded to \"v1.34.4\"."];
    vec![
        Entry::Command(case("cp1", &format!("mkdir -p {FOLDER}"), Code)),
        Entry::Write("cp1", "/etc/kubernetes/patches/kube-controller-manager0+json.yaml", PATCH),
        Entry::Command(case("cp1", &format!("test -d {FOLDER}"), Code)),
        Entry::Command(case("cp1", "test -d /nope", Code)),
        Entry::Command(Case {
            node: "cp1",
            argv: ["grep", "-Ra", "", FOLDER].map(String::from).to_vec(),
            root: true,
            alike: Comparison::Lines,
        }),
        apply("--patches=/nope", &["could not list patch files for path \"/nope\""]),
        apply("--skip-phases=nope", &["invalid phase name: nope"]),
        apply(
            "--patches=/etc/kubernetes/patches --skip-phases=addon/kube-proxy --ignore-preflight-errors=Swap",
            DONE,
        ),
        Entry::Settle,
        Entry::Perform(PATCHES),
        apply("", DONE),
        Entry::Settle,
        Entry::Perform(PATCHES),
        Entry::Command(case("cp1", &format!("rm -rf {FOLDER}"), Code)),
    ]
}

/// Returns the commands that stdlib runs before any change, and commands that fail without a change.
fn before() -> Vec<Case> {
    use Comparison::{Code, Json, Lines, Words};
    let cp = |line: &str, alike| case("cp1", line, alike);
    vec![
        cp(
            "cat /etc/machine-id /proc/sys/kernel/osrelease /proc/self/cgroup /etc/os-release",
            Words(&["ID=debian", "VERSION_ID=\"12\""]),
        ),
        cp("getent ahosts localhost", Words(&["127.0.0.1 ", " STREAM "])),
        cp("ip -o address show scope global", Words(&[" inet ", " scope global "])),
        cp("cat /proc/sys/kernel/random/boot_id", Lines),
        cp("kubelet --version", Lines),
        cp("kubeadm version -o short", Lines),
        cp("dpkg-query -W -f=${Package}~${Version}~${db:Status-Status}\\n kubeadm kubelet kubectl", Lines),
        cp("dpkg-query -W -f=${Package}~${Version}~${db:Status-Status}\\n kubeadm nope", Lines),
        cp("apt-mark showhold", Lines),
        cp("apt-mark unhold kubeadm", Lines),
        cp("apt-mark unhold kubeadm", Lines),
        cp("apt-mark hold kubeadm", Lines),
        cp("apt-mark hold kubeadm", Lines),
        cp("apt-mark hold nope", Words(&["E: Unable to locate package nope"])),
        cp(UPDATE, Words(&["Reading package lists..."])),
        cp(
            "apt-cache madison kubeadm kubelet nope",
            Words(&["kubeadm | 1.33.13-1.1 | ", "kubelet | 1.33.13-1.1 | "]),
        ),
        cp(
            &format!("{INSTALL} kubeadm=1.34.4-1.1"),
            Words(&["E: Version '1.34.4-1.1' for 'kubeadm' was not found"]),
        ),
        cp(
            &format!("{INSTALL} kubeadm=1.33.13-1.1"),
            Words(&["kubeadm is already the newest version (1.33.13-1.1)."]),
        ),
        cp(&format!("{HELPER}/v1.34/deb/Packages /tmp/kup-packages"), Code),
        cp("cat /tmp/kup-packages", Words(&["Package: kubeadm", "Version: 1.34.4-1.1"])),
        cp("rm -f /tmp/kup-packages", Lines),
        cp(
            &format!("{HELPER}/v1.39/deb/Packages /tmp/kup-packages"),
            Words(&["404  Not Found", "E: Failed to fetch"]),
        ),
        cp("crictl ps --name ^etcd$ --label io.kubernetes.pod.namespace=kube-system -q", Lines),
        cp("crictl ps --name ^nope$ --label io.kubernetes.pod.namespace=kube-system -q", Lines),
        cp("systemctl is-active kubelet", Lines),
        cp("systemctl is-active nope", Lines),
        cp("systemctl show kubelet -p ActiveState,SubState,NRestarts,ExecMainStatus", Lines),
        cp("mkdir -p -m 0700 /run/kup", Code),
        cp(
            "systemd-run --unit=kup-good -p RemainAfterExit=yes -p StandardOutput=file:/run/kup/good.out -p StandardError=file:/run/kup/good.err -q -- true",
            Lines,
        ),
        cp("sleep 1", Code),
        cp(&format!("systemctl show kup-good.service -p {UNIT}"), Lines),
        cp(
            "systemd-run --unit=kup-good -q -- true",
            Words(&["Failed to start transient service unit", "kup-good.service was already loaded"]),
        ),
        cp("systemctl stop kup-good.service", Lines),
        cp(&format!("systemctl show kup-good.service -p {UNIT}"), Lines),
        cp(
            "systemd-run --unit=kup-bad -p RemainAfterExit=yes -p StandardOutput=file:/run/kup/bad.out -p StandardError=file:/run/kup/bad.err -q -- false",
            Lines,
        ),
        cp("sleep 1", Code),
        cp(&format!("systemctl show kup-bad.service -p {UNIT}"), Lines),
        cp("tail -c 100 /run/kup/bad.err", Lines),
        cp("systemctl reset-failed kup-bad.service", Lines),
        cp(&format!("systemctl show kup-bad.service -p {UNIT}"), Lines),
        cp("systemctl stop kup-none.service", Lines),
        cp("systemctl reset-failed kup-none.service", Lines),
        cp("rm -f /run/kup/good.out /run/kup/good.err /run/kup/bad.out /run/kup/bad.err", Code),
        cp(
            "systemd-run --unit=kup-words -p RemainAfterExit=yes -p StandardOutput=file:/run/kup/words.out --setenv=X=a~b%n -q -- echo $$X ${X} $X ${NO} $NO ${X:-y} %n 100%%",
            Lines,
        ),
        cp("sleep 1", Code),
        cp("cat /run/kup/words.out", Words(&["$X a b%n a b%n  ${X:-y} %n 100%%\n"])),
        cp("systemctl stop kup-words.service", Lines),
        cp("rm -f /run/kup/words.out", Code),
        cp("crictl images -o json", Json),
        cp("kubeadm upgrade plan v1.33.13 -o json", Code),
        cp("kubeadm upgrade plan v1.34.4 -o json", Json),
        cp(
            "kubeadm upgrade apply v1.34.4 --yes",
            Words(&["is at least one minor release higher than the kubeadm minor release (34 > 33)"]),
        ),
        cp(
            "kubeadm upgrade apply v1.35.0 --yes",
            Words(&["is too high; kubeadm can upgrade only 1 minor version at a time"]),
        ),
        cp(WOULD, Words(&["Calculating upgrade...", " upgraded, ", " not upgraded."])),
        cp(UPGRADE, Words(&["Calculating upgrade...", " upgraded, ", " not upgraded."])),
        cp(WOULD, Words(&["0 upgraded, 0 newly installed, 0 to remove and "])),
        cp("apt-mark showhold", Lines),
        cp("kubelet --version", Lines),
        cp("test -e /var/run/reboot-required", Code),
        cp("ls -A /boot", Code),
        cp("sha256sum /nope", Lines),
        cp("stat -c %s /nope", Code),
        cp("nope", Code),
    ]
}

/// Returns the commands with which stdlib upgrades a node. `ignored` is an option without which kubeadm refuses the node.
fn upgrade(node: &'static str, first: bool, ignored: &str) -> Vec<Entry> {
    use Comparison::{Lines, Words};
    let on = |line: &str, alike| Entry::Command(case(node, line, alike));
    let kubeadm = if first { "kubeadm upgrade apply v1.34.4 --yes" } else { "kubeadm upgrade node" };
    let accepted = &format!("{kubeadm} {ignored}");
    let mut entries = vec![
        Entry::Switch(node),
        on(UPDATE, Words(&["Reading package lists..."])),
        on(
            &format!("{INSTALL} kubeadm=1.34.4-1.1"),
            Words(&["E: Held packages were changed and -y was used without --allow-change-held-packages."]),
        ),
        on("apt-mark unhold kubeadm", Lines),
        on(&format!("{INSTALL} kubeadm=1.34.4-1.1"), Words(&["Setting up kubeadm (1.34.4-1.1) ..."])),
        on("apt-mark hold kubeadm", Lines),
        on("kubeadm version -o short", Lines),
    ];
    if !ignored.is_empty() {
        entries.push(on(kubeadm, Words(&["[ERROR SystemVerification]: cgroups v1 support is deprecated"])));
    }
    if first {
        entries.push(on(&format!("kubeadm upgrade plan v1.34.4 -o json {ignored}"), Comparison::Json));
        entries.push(on(
            accepted,
            Words(&["[upgrade] SUCCESS! A control plane node of your cluster was upgraded to \"v1.34.4\"."]),
        ));
        // kubeadm starts with a Job that must finish within 15 s, but the components that run it have just restarted.
        entries.push(Entry::Settle);
        entries.push(on(
            accepted,
            Words(&["Current and new manifests of kube-apiserver are equal, skipping upgrade"]),
        ));
    } else {
        entries.push(on(
            accepted,
            Words(&["The kubelet configuration for this node was successfully upgraded!"]),
        ));
    }
    entries.extend([
        on("apt-mark unhold kubelet kubectl", Lines),
        on(
            &format!("{INSTALL} kubelet=1.34.4-1.1 kubectl=1.34.4-1.1"),
            Words(&["Setting up kubelet (1.34.4-1.1) ...", "Setting up kubectl (1.34.4-1.1) ..."]),
        ),
        on("apt-mark hold kubelet kubectl", Lines),
        on(
            &format!("{INSTALL} kubelet=1.33.13-1.1"),
            Words(&["E: Version '1.33.13-1.1' for 'kubelet' was not found"]),
        ),
        on("systemctl daemon-reload", Lines),
        on("systemctl restart kubelet", Lines),
        on("kubelet --version", Lines),
        on("systemctl is-active kubelet", Lines),
    ]);
    entries
}

/// A playbook that reads the state of a cluster before an upgrade, with scripts on the nodes and lists from the API.
const CHECKS: &str = include_str!("checks.kup");

/// A playbook that checks the cluster after an upgrade.
const VALIDATE: &str = include_str!("validate.kup");

/// A playbook that creates workloads on the only worker: one without a budget, one whose budget prevents
/// evictions, and one with two budgets.
const WORKLOADS: &str = include_str!("workloads.kup");

/// A playbook that runs a systemd unit on a node and downloads the packages of an upgrade.
const DOWNLOADS: &str = include_str!("downloads.kup");

/// A playbook that writes a file and waits.
const COMMANDS: &str = include_str!("commands.kup");

/// A playbook that renews the certificates and changes the configuration of a control plane.
const RECONFIGURE: &str = include_str!("reconfigure.kup");

/// A playbook that needs the containers of a control plane, on a node without `crictl`.
const WITHOUT_CRICTL: &str = include_str!("without_crictl.kup");

/// A playbook that restarts a worker, removes it and joins it again.
const REJOIN: &str = include_str!("rejoin.kup");

/// A playbook that shows the effect of a directory of patches, and what is lost without it.
const PATCHES: &str = include_str!("patches.kup");

/// The files that these playbooks read.
const FILES: [(&str, &str); 3] = [
    ("kubeadm.yaml", include_str!("kubeadm.yaml")),
    ("workloads.yaml", include_str!("workloads.yaml")),
    ("patch.sh", "#!/bin/sh\ntouch /run/kup-contract\n"),
];

/// Returns a directory with these files.
fn files() -> tempfile::TempDir {
    let folder = tempfile::tempdir().expect("a folder");
    for (name, content) in FILES {
        std::fs::write(folder.path().join(name), content).expect("a file");
    }
    folder
}

/// Returns all entries of the contract, in order.
fn entries() -> Vec<Entry> {
    let mut entries = Vec::new();
    entries.extend(before().into_iter().map(Entry::Command));
    entries.push(Entry::Perform(CHECKS));
    entries.push(Entry::Perform(VALIDATE));
    entries.push(Entry::Perform(DOWNLOADS));
    entries.push(Entry::Perform(COMMANDS));
    entries.extend(members::etcd().into_iter().map(Entry::Etcd));
    entries.extend(members::restore().into_iter().map(Entry::Command));
    entries.extend(requests().into_iter().map(Entry::Request));
    entries.push(Entry::Perform(WORKLOADS));
    entries.push(Entry::Settle);
    entries.extend(evictions().into_iter().map(Entry::Request));
    entries.push(Entry::Perform(RECONFIGURE));
    entries.push(Entry::Settle);
    entries.extend(members::missing_crictl().into_iter().map(Entry::Command));
    entries.push(Entry::Perform(WITHOUT_CRICTL));
    entries.push(Entry::Command(case("cp1", "mv -T /usr/bin/crictl.away /usr/bin/crictl", Comparison::Code)));
    entries.push(Entry::Settle);
    entries.push(Entry::Perform(REJOIN));
    entries.push(Entry::Settle);
    entries.extend(upgrade("cp1", true, ""));
    entries.push(Entry::Settle);
    entries.extend(patches());
    entries.extend(upgrade("w1", false, ""));
    entries.push(Entry::Settle);
    entries.extend(requests().into_iter().map(Entry::Request));
    entries
}

/// Compares the answers of the simulator with the real ones.
pub(crate) fn compare(hop: &Hop, real: &[Answer]) {
    let entries = (hop.entries)();
    let simulated = hop.simulated();
    assert_eq!(
        real.len(),
        entries.len(),
        "the contract has changed since the answers were recorded: record them again"
    );
    let mut differences = Vec::new();
    for ((entry, real), simulated) in entries.iter().zip(real).zip(&simulated) {
        if let Err(why) = entry.compare(hop, real, simulated) {
            differences.push(format!("{}\n  {why}", hop.spell(&entry.name())));
        }
    }
    eprintln!("{} entries, {} answers differ", entries.len(), differences.len());
    assert!(differences.is_empty(), "the simulator answers differently:\n{}", differences.join("\n"));
}

/// An entry of the contract.
pub(crate) enum Entry {
    Command(Case),
    /// Runs etcdctl or etcdutl with these arguments in the etcd container of cp1.
    Etcd(Case),
    /// Writes a file: the node, the path and the content.
    Write(&'static str, &'static str, &'static str),
    /// Changes the package repository of a node to the next minor version.
    Switch(&'static str),
    /// Waits until all nodes and system pods have been Ready for 20 s without a break. A kubelet that has
    /// just restarted can restart its static pods, including the only apiserver.
    Settle,
    Request(Request),
    /// Runs the steps of a playbook one after the other. The answer contains the result of each step.
    Perform(&'static str),
}

/// A request to the API.
pub(crate) struct Request {
    method: &'static str,
    path: &'static str,
    body: Value,
    /// The parts of the answers that must be equal. For a list, the fields of its first item are compared.
    alike: Comparison,
}

/// The answer to an entry.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct Answer {
    code: i32,
    text: String,
}

impl Entry {
    fn name(&self) -> String {
        match self {
            Entry::Command(c) => format!("{}$ {}", c.node, c.argv.join(" ")),
            Entry::Etcd(c) => format!("etcd$ {}", c.argv.join(" ")),
            Entry::Switch(node) => format!("{node}: {LIST}"),
            Entry::Write(node, path, _) => format!("{node}: {path}"),
            Entry::Settle => "the cluster settles".to_string(),
            Entry::Perform(text) => {
                text.lines().find(|line| line.starts_with("playbook")).unwrap_or_default().to_string()
            }
            Entry::Request(r) => format!("{} {} {}", r.method, r.path, r.body),
        }
    }

    fn compare(&self, hop: &Hop, real: &Answer, simulated: &Answer) -> Result<(), String> {
        if real.code == UNRECORDED {
            return self.expected(simulated);
        }
        if real.code != simulated.code {
            let end = |t: &str| t.lines().rev().take(3).collect::<Vec<_>>().join(" / ");
            return Err(format!(
                "real {} ({}), simulated {} ({})",
                real.code,
                end(&real.text),
                simulated.code,
                end(&simulated.text)
            ));
        }
        let alike = match self {
            Entry::Command(c) | Entry::Etcd(c) => c.alike,
            Entry::Switch(_) => Comparison::Words(&["/core:/stable:/v1.33/deb/ /"]),
            Entry::Settle | Entry::Write(..) => Comparison::Code,
            Entry::Request(r) => r.alike,
            Entry::Perform(_) => Comparison::Lines,
        };
        match alike {
            Comparison::Code => Ok(()),
            Comparison::Lines => same("lines", lines(&real.text), lines(&simulated.text)),
            Comparison::Words(words) => {
                for word in words.iter().map(|word| hop.spell(word)) {
                    for (who, answer) in [("real", real), ("simulated", simulated)] {
                        if !answer.text.contains(&word) {
                            return Err(format!("`{word}` is not in the {who} answer:\n{}", answer.text));
                        }
                    }
                }
                Ok(())
            }
            Comparison::Json => {
                let shape = |t: &str| serde_json::from_str(t).map(|v| fields(&v)).unwrap_or_default();
                let real: BTreeSet<String> = shape(&real.text);
                let simulated: BTreeSet<String> = shape(&simulated.text);
                // The simulator can omit fields that kup does not read, but it must not invent any.
                let invented: Vec<&String> = simulated.difference(&real).collect();
                if real.is_empty() || !invented.is_empty() || simulated.is_empty() {
                    return Err(format!("fields that the real answer does not have: {invented:?}"));
                }
                Ok(())
            }
        }
    }
}

/// The exit code of an answer that is not recorded yet. In this case the simulator's answer must only contain
/// the expected words.
const UNRECORDED: i32 = -2;

impl Entry {
    fn expected(&self, simulated: &Answer) -> Result<(), String> {
        let words = match self {
            Entry::Command(Case { alike: Comparison::Words(words), .. })
            | Entry::Etcd(Case { alike: Comparison::Words(words), .. }) => *words,
            _ => &[],
        };
        if matches!(self, Entry::Perform(text) if *text == WITHOUT_CRICTL) && simulated.code != 0 {
            return Err(format!("a step failed in the simulation:\n{}", simulated.text));
        }
        match words.iter().find(|word| !simulated.text.contains(**word)) {
            Some(word) => Err(format!("`{word}` is not in the simulated answer:\n{}", simulated.text)),
            None => Ok(()),
        }
    }
}

fn same(what: &str, real: BTreeSet<String>, simulated: BTreeSet<String>) -> Result<(), String> {
    if real == simulated {
        return Ok(());
    }
    let only = |a: &BTreeSet<String>, b: &BTreeSet<String>| a.difference(b).cloned().collect::<Vec<_>>();
    Err(format!(
        "{what} only real {:?}, only simulated {:?}",
        only(&real, &simulated),
        only(&simulated, &real)
    ))
}

/// Returns the lines of a text, and masks everything that changes with time.
fn lines(text: &str) -> BTreeSet<String> {
    let mask = |word: &str| {
        let hex = word.len() >= 8 && word.bytes().all(|b| b.is_ascii_hexdigit() || b == b'-');
        if hex { "HEX".to_string() } else { word.to_string() }
    };
    text.lines()
        .map(|l| l.split_whitespace().map(mask).collect::<Vec<_>>().join(" "))
        .filter(|l| !l.is_empty())
        .collect()
}

/// Returns the paths of all fields with their types. All elements of a list have the same path.
fn fields(value: &Value) -> BTreeSet<String> {
    fn walk(value: &Value, path: String, out: &mut BTreeSet<String>) {
        match value {
            // The keys of labels and annotations depend on the workload.
            Value::Object(map)
                if path.to_lowercase().ends_with("labels") || path.ends_with("annotations") =>
            {
                map.values().for_each(|v| walk(v, format!("{path}.*"), out));
            }
            Value::Object(map) => map.iter().for_each(|(k, v)| walk(v, format!("{path}.{k}"), out)),
            Value::Array(items) => items.iter().for_each(|v| walk(v, format!("{path}[]"), out)),
            Value::Null => {}
            Value::Bool(_) => drop(out.insert(format!("{path}: bool"))),
            Value::Number(_) => drop(out.insert(format!("{path}: number"))),
            Value::String(_) => drop(out.insert(format!("{path}: string"))),
        }
    }
    let mut out = BTreeSet::new();
    walk(value, String::new(), &mut out);
    out
}

fn requests() -> Vec<Request> {
    use Comparison::{Code, Json};
    let get = |path, alike| Request { method: "GET", path, body: Value::Null, alike };
    let cordon = |on: bool| Request {
        method: "PATCH",
        path: "/api/v1/nodes/w1",
        body: json!({"spec": {"unschedulable": on}, "metadata": {"annotations": {"kup.dev/contract": if on { json!("x") } else { Value::Null }}}}),
        alike: Code,
    };
    let mark = |text: &str| Request {
        method: "PATCH",
        path: "/apis/apps/v1/namespaces/kube-system/daemonsets/kube-proxy",
        body: json!({"metadata": {"annotations": {"kup.dev/contract": if text.is_empty() { Value::Null } else { json!(text) }}}}),
        alike: Code,
    };
    vec![
        get("/version", Json),
        get("/readyz", Comparison::Lines),
        get("/api/v1/namespaces/kube-system", Json),
        get("/api/v1/nodes/cp1", Json),
        get("/api/v1/nodes?limit=1", Json),
        get("/api/v1/nodes/nope", Comparison::Json),
        get("/api/v1/pods?fieldSelector=spec.nodeName%3Dw1", Json),
        get("/api/v1/namespaces/kube-system/pods/kube-apiserver-cp1", Json),
        get(
            "/api/v1/namespaces/kube-system/pods/https:kube-apiserver-cp1:6443/proxy/readyz",
            Comparison::Lines,
        ),
        get("/api/v1/namespaces/kube-system/pods/https:kube-apiserver-nope:6443/proxy/readyz", Json),
        get("/api/v1/namespaces/kube-system/configmaps/kubeadm-config", Json),
        get("/apis/apps/v1/namespaces/kube-system/daemonsets/kube-proxy", Json),
        get("/apis/apps/v1/namespaces/kube-system/deployments/coredns", Json),
        get("/apis/apps/v1/daemonsets", Code),
        get("/apis/coordination.k8s.io/v1/leases", Code),
        get("/apis/policy/v1/poddisruptionbudgets", Code),
        get("/apis/coordination.k8s.io/v1/namespaces/kube-node-lease/leases/w1", Json),
        get("/apis/coordination.k8s.io/v1/namespaces/kube-system/leases/nope", Comparison::Json),
        get("/apis/apiregistration.k8s.io/v1/apiservices", Json),
        get("/apis/storage.k8s.io/v1/volumeattachments", Code),
        cordon(true),
        get("/api/v1/nodes?fieldSelector=spec.unschedulable%3Dtrue", Json),
        cordon(false),
        mark("x"),
        mark(""),
        Request {
            method: "POST",
            path: "/api/v1/namespaces/default/pods/nope/eviction",
            body: json!({"apiVersion": "policy/v1", "kind": "Eviction", "metadata": {"name": "nope", "namespace": "default"}}),
            alike: Json,
        },
    ]
}

/// Returns requests for all results that an eviction can have. `POD(x)` is replaced by a pod of that workload.
fn evictions() -> Vec<Request> {
    let get = |path| Request { method: "GET", path, body: Value::Null, alike: Comparison::Json };
    let delete = |path| Request { method: "DELETE", path, body: Value::Null, alike: Comparison::Code };
    let evict = |path, with: Value| {
        let mut body = json!({"apiVersion": "policy/v1", "kind": "Eviction", "metadata": {"name": "POD", "namespace": "default"}});
        body["deleteOptions"] = with;
        Request { method: "POST", path, body, alike: Comparison::Json }
    };
    const FREE: &str = "/api/v1/namespaces/default/pods/POD(free)/eviction";
    vec![
        get("/apis/policy/v1/poddisruptionbudgets"),
        get("/apis/apps/v1/daemonsets"),
        get("/api/v1/namespaces/default/pods/POD(free)"),
        evict(FREE, json!({"dryRun": ["All"]})),
        evict(FREE, json!({"preconditions": {"uid": "00000000-0000-0000-0000-000000000000"}})),
        evict("/api/v1/namespaces/default/pods/POD(kept)/eviction", json!({})),
        evict("/api/v1/namespaces/default/pods/POD(twice)/eviction", json!({})),
        evict(FREE, json!({"gracePeriodSeconds": 1})),
        // The next entries drain the only worker.
        delete("/apis/policy/v1/namespaces/default/poddisruptionbudgets/kept"),
        delete("/apis/policy/v1/namespaces/default/poddisruptionbudgets/twice"),
        delete("/apis/policy/v1/namespaces/default/poddisruptionbudgets/twice-more"),
    ]
}

pub(crate) async fn answers(ports: &Ports, hop: &Hop) -> Vec<Answer> {
    let mut out = Vec::new();
    let mut etcd = String::new();
    let mut repository = String::new();
    for entry in &(hop.entries)() {
        out.push(match entry {
            Entry::Command(case) if case.argv[0] == "sleep" => {
                ports.clock.sleep(Duration::from_secs(1)).await;
                Answer { code: 0, text: String::new() }
            }
            Entry::Command(case) => {
                let shell = ports.shells.on(case.node);
                if repository.is_empty() {
                    repository = base(&*shell).await;
                }
                let argv =
                    case.argv.iter().map(|w| hop.spell(w).replace("REPOSITORY", &repository)).collect();
                run(shell, argv, case.root).await
            }
            Entry::Etcd(case) => {
                let shell = ports.shells.on(case.node);
                if etcd.is_empty() {
                    let ps = ["crictl", "ps", "--name", "^etcd$", "-q"].map(String::from).to_vec();
                    etcd = run(shell.clone(), ps, true).await.text.trim().to_string();
                }
                let argv = ["crictl", "exec", &etcd]
                    .map(String::from)
                    .into_iter()
                    .chain(case.argv.clone())
                    .collect();
                run(shell, argv, true).await
            }
            Entry::Write(node, path, text) => {
                let written = ports.shells.on(node).write(path, text.as_bytes(), 0o600).await;
                let text = written.as_ref().err().map(ToString::to_string).unwrap_or_default();
                Answer { code: if written.is_ok() { 0 } else { -1 }, text }
            }
            Entry::Switch(node) => switch(ports.shells.on(node), hop).await,
            Entry::Settle => settle(ports).await,
            Entry::Perform(text) => performed(ports, &hop.spell(text)).await,
            Entry::Request(request) => send(ports, request).await,
        });
    }
    out
}

/// Returns the result of each step: the fields of its value, or its error.
async fn performed(ports: &Ports, text: &str) -> Answer {
    let steps = perform::perform(ports, files().path(), text, &[]).await;
    let line = |step: &perform::Performed| match &step.result {
        Ok(Some(Given::Record(fields))) => {
            format!("{} gave {}", step.key, fields.keys().cloned().collect::<Vec<_>>().join(", "))
        }
        Ok(Some(_)) => format!("{} done", step.key),
        Ok(None) => format!("{} needs nothing", step.key),
        Err(failure) => format!("{} failed: {:?}: {}", step.key, failure.class, failure.message),
    };
    let failed = steps.iter().any(|step| step.result.is_err());
    let lines: Vec<String> = steps.iter().map(line).collect();
    Answer { code: i32::from(failed), text: lines.join("\n") }
}

/// Returns code 0 when everything has been Ready for long enough, or 1 after 5 minutes.
async fn settle(ports: &Ports) -> Answer {
    let mut since = ports.clock.now();
    let began = since;
    loop {
        let mut ready = true;
        for path in ["/api/v1/nodes", "/api/v1/namespaces/kube-system/pods"] {
            let list =
                send(ports, &Request { method: "GET", path, body: Value::Null, alike: Comparison::Code })
                    .await;
            let list: Value = serde_json::from_str(&list.text).unwrap_or_default();
            let items = list["items"].as_array().map_or(&[][..], Vec::as_slice);
            let well = |item: &Value| {
                item["status"]["conditions"]
                    .as_array()
                    .is_some_and(|all| all.iter().any(|c| c["type"] == "Ready" && c["status"] == "True"))
            };
            ready &= !items.is_empty() && items.iter().all(well);
        }
        let now = ports.clock.now();
        if !ready {
            since = now;
        }
        if now - since >= Duration::from_secs(20) {
            return Answer { code: 0, text: String::new() };
        }
        if now - began >= Duration::from_secs(300) {
            return Answer { code: 1, text: "not Ready within 5 minutes".to_string() };
        }
        ports.clock.sleep(Duration::from_secs(1)).await;
    }
}

async fn run(shell: Arc<dyn Shell>, argv: Vec<String>, root: bool) -> Answer {
    let command = Command { root, changes: true, ..Command::read(argv) };
    match shell.run(&command).await {
        Ok(Output { code, stdout, stderr }) => Answer { code, text: format!("{stdout}{stderr}") },
        Err(e) => Answer { code: -1, text: e.to_string() },
    }
}

/// Returns the URL of the package repositories, read from the node's list: `http://HOST/core:/stable:`.
async fn base(shell: &dyn Shell) -> String {
    let list = shell.read(LIST).await.ok().flatten().unwrap_or_default();
    let list = String::from_utf8_lossy(&list).into_owned();
    let url = list.split_whitespace().find(|w| w.starts_with("http")).unwrap_or("");
    url.split("/v1.").next().unwrap_or("").to_string()
}

async fn switch(shell: Arc<dyn Shell>, hop: &Hop) -> Answer {
    let done = async {
        let old = shell.read(LIST).await.map_err(|e| e.to_string())?.ok_or("no such file")?;
        let old = String::from_utf8_lossy(&old).into_owned();
        let new = old.replace(&hop.spell("/v1.33/"), &hop.spell("/v1.34/"));
        shell.write(LIST, new.as_bytes(), 0o644).await.map_err(|e| e.to_string())?;
        Ok::<String, String>(old)
    };
    match done.await {
        Ok(text) => Answer { code: 0, text },
        Err(text) => Answer { code: -1, text },
    }
}

/// Sends a request. Retries it while an apiserver restarts, as kup does.
async fn send(ports: &Ports, request: &Request) -> Answer {
    let client = ports.kube.clone().expect("a cluster");
    let mut path = request.path.to_string();
    let mut body = request.body.to_string();
    if let Some(workload) = path.split_once("POD(").and_then(|(_, rest)| rest.split(')').next()) {
        let list = "/api/v1/namespaces/default/pods?labelSelector=app%3D".to_string() + workload;
        let asked = http::Request::get(list).body(Vec::new()).expect("a request");
        let pods: Value = client.request(asked).await.expect("pods");
        let pod = pods["items"][0]["metadata"]["name"].as_str().unwrap_or("nope").to_string();
        path = path.replace(&format!("POD({workload})"), &pod);
        body = body.replace("\"POD\"", &format!("\"{pod}\""));
    }
    let body = if request.body.is_null() { Vec::new() } else { body.into_bytes() };
    let kind =
        if request.method == "PATCH" { "application/strategic-merge-patch+json" } else { "application/json" };
    for _ in 0..120 {
        let http = http::Request::builder().method(request.method).uri(&path).header("content-type", kind);
        let sent = client.request_text(http.body(body.clone()).expect("a request")).await;
        match sent {
            Ok(text) => return Answer { code: 200, text },
            // A refused eviction is the expected answer. All other requests are retried, as kup does.
            Err(kube::Error::Api(status))
                if (status.code < 500 && status.code != 429) || path.ends_with("/eviction") =>
            {
                let text = serde_json::to_string(&*status).unwrap_or_default();
                return Answer { code: i32::from(status.code), text };
            }
            Err(_) => ports.clock.sleep(std::time::Duration::from_secs(1)).await,
        }
    }
    Answer { code: -1, text: "no answer".into() }
}
