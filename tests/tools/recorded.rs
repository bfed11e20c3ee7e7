//! Compares the dated tables and the simulator with the recorded answers of real programs, in `stdlib/recorded`. Also tests
//! `stdlib/refresh.py`, which records them.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::path::Path;

use dsl::value::{Minor, Version};
use runtime::port::{Command, Output};
use serde::Deserialize;
use sim::{Cluster, Shape};
use stdlib::release::removed_flags::of_component;

use super::kubernetes;
use crate::support::{Kup, repository, tool};

const VERSIONS: &str = "src/release/versions.toml";
const FLAGS: &str = "src/preflight/removed_flags.toml";

type Names = BTreeSet<String>;

#[derive(Deserialize)]
struct Recording {
    version: Version,
    images: Names,
    kubeadm_gates: Names,
    gates: Names,
    locked_on: Names,
    locked_off: Names,
    phases: BTreeMap<String, Names>,
    flags: BTreeMap<String, Names>,
}

fn read(path: impl AsRef<Path>) -> String {
    fs::read_to_string(repository().join("stdlib").join(path)).unwrap()
}

/// Returns all recordings, the oldest first.
fn recordings() -> Vec<Recording> {
    let files = fs::read_dir(repository().join("stdlib/recorded")).unwrap();
    let mut all: Vec<Recording> =
        files.map(|file| toml::from_str(&read(file.unwrap().path())).unwrap()).collect();
    all.sort_by(|a, b| a.version.cmp(&b.version));
    assert!(all.len() > 5);
    all
}

/// Returns the names that a release or an earlier one has accepted.
fn ever<'r>(all: &'r [Recording], last: &Recording, names: impl Fn(&'r Recording) -> &'r Names) -> Names {
    all.iter().filter(|one| one.version <= last.version).flat_map(names).cloned().collect()
}

#[test]
fn kup_refuses_the_same_flags_and_gates_as_the_programs() {
    let all = recordings();
    let mut wrong = Vec::new();
    for one in &all {
        let mut compare = |component: &str, name: &str, value: &str, is_accepted: bool| {
            let flags = BTreeMap::from([(name.to_string(), value.to_string())]);
            if of_component(component, &flags, false, one.version.minor()).is_empty() != is_accepted {
                wrong.push(format!("{component} {} accepts --{name}={value}: {is_accepted}", one.version));
            }
        };
        for (component, accepted) in &one.flags {
            for name in ever(&all, one, |other| &other.flags[component]) {
                compare(component, &name, "", accepted.contains(&name));
            }
        }
        for name in ever(&all, one, |other| &other.gates) {
            for (value, refused) in [(true, &one.locked_off), (false, &one.locked_on)] {
                let is_accepted = one.gates.contains(&name) && !refused.contains(&name);
                compare("kube-scheduler", "feature-gates", &format!("{name}={value}"), is_accepted);
            }
        }
    }
    assert!(wrong.is_empty(), "removed_flags.toml says the opposite: {wrong:#?}");
}

#[test]
fn kup_knows_the_phases_that_kubeadm_lists() {
    let table: toml::Table = read("src/kubeadm/phases.toml").parse().unwrap();
    for one in recordings() {
        for (command, listed) in &one.phases {
            let name = |row: &toml::Value| {
                let since: Minor = row.get(command)?.as_str()?.parse().ok()?;
                row["name"].as_str().filter(|_| since <= one.version.minor()).map(String::from)
            };
            let known: Names = table["phase"].as_array().unwrap().iter().filter_map(name).collect();
            // The help does not show this phase.
            let differing: Vec<_> =
                known.symmetric_difference(listed).filter(|name| *name != "kubeconfig").collect();
            assert!(differing.is_empty(), "kubeadm {} upgrade {command}: {differing:?}", one.version);
        }
    }
}

/// Asks a program of a simulated cluster, as kup does after a download.
async fn ask(cluster: &Cluster, name: &str, args: &str, input: &str) -> Output {
    let file = format!("/usr/bin/{name}");
    let command = Command::read(["sh", "-c", "", "kup-ask", &file, name].into_iter().chain(args.split(' ')));
    cluster.ports().shells.on("cp1").run(&Command { stdin: input.into(), ..command }).await.unwrap()
}

#[test]
fn the_simulated_programs_answer_like_the_real_ones() {
    const LIST: &str = "config images list --config /dev/stdin";
    let all = recordings();
    for one in &all {
        let version = &one.version;
        sim::runtime().block_on(async {
            let cluster = Cluster::start(Shape::parse(&format!("1@{version}")).unwrap(), 1, Vec::new());
            let configuration = format!("kind: ClusterConfiguration\nkubernetesVersion: {version}\n");
            let images = ask(&cluster, "kubeadm", LIST, &configuration).await.stdout;
            assert_eq!(images.lines().map(String::from).collect::<Names>(), one.images);
            for name in ever(&all, one, |other| &other.kubeadm_gates) {
                let said = ask(
                    &cluster,
                    "kubeadm",
                    LIST,
                    &format!("{configuration}featureGates: {{ {name}: true }}"),
                )
                .await;
                assert_eq!(said.ok(), one.kubeadm_gates.contains(&name), "{version} {name}");
            }
            for name in ever(&all, one, |other| &other.flags["kubelet"]) {
                let said = ask(&cluster, "kubelet", &format!("--{name}=0 --help"), "").await;
                assert_eq!(said.ok(), one.flags["kubelet"].contains(&name), "{version} {name}");
            }
        });
    }
}

#[test]
fn the_script_makes_the_same_recording_and_tables_from_the_real_programs() {
    let Some(kubeadm) = kubernetes("kubeadm") else { return };
    if !tool::has(&["python3"]) {
        return;
    }
    // The version that `tests/scripts/get-tools.sh` installs.
    let own = "recorded/v1.34.3.toml";
    let mut copy = Kup::new()
        .with(VERSIONS, read(VERSIONS).replace("version = \"v1.34.3\"", "version = \"v1.34.2\""))
        .with(FLAGS, read(FLAGS).replace(" \"LegacySidecarContainers\",", ""));
    for path in
        recordings().iter().map(|one| format!("recorded/{}.toml", one.version)).filter(|path| path != own)
    {
        copy = copy.with(&path, read(&path));
    }
    let mut script = std::process::Command::new("python3");
    script
        .arg(repository().join("stdlib/refresh.py"))
        .args(kubeadm.parent())
        .arg("--stdlib")
        .arg(copy.path(""));
    let ran = script.output().unwrap();
    assert!(ran.status.success(), "{}", String::from_utf8_lossy(&ran.stderr));
    let undated = |text: String| {
        text.lines().filter(|line| !line.starts_with("known_until")).collect::<Vec<_>>().join("\n")
    };
    for path in [own, VERSIONS, FLAGS] {
        assert_eq!(undated(read(copy.path(path))), undated(read(path)), "{path}");
    }
}
