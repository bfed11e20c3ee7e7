//! `std/encryption-key`: what it rewrites, and when it keeps the old key. The lab's `key-rotation.sh` uses a real API server.

use crate::cli::changes;
use crate::support::simulation::encrypted;
use crate::support::{Kup, Ran};

const SHAPE: &str = encrypted!(
    r#"version = "v1.33.4"
control_plane = 1
objects = """
apiVersion: apiextensions.k8s.io/v1
kind: CustomResourceDefinition
metadata: { name: pandas.zoo.example }
spec:
  group: zoo.example
  scope: Namespaced
  names: { plural: pandas, kind: Panda }
  versions: [{ name: v1, served: true, storage: true }]
"""
"#
);

const RUN: &str = "run std/encryption-key --sim c.toml --yes --json --set path=/etc/kubernetes/enc.yaml \
    --set 'added=file(added)' --set 'first=file(first)' --set 'only=file(only)'";

fn file(entries: &[&str], keys: &[&str]) -> String {
    let keys =
        Vec::from_iter(keys.iter().map(|key| format!("{{name: {key}, secret: s3cr3t-{key}}}"))).join(", ");
    let entry =
        |resources| format!("- resources: [{resources}]\n  providers: [{{aescbc: {{keys: [{keys}]}}}}]\n");
    format!("kind: EncryptionConfiguration\nresources:\n{}", entries.iter().map(entry).collect::<String>())
}

fn rotation(entries: &[&str]) -> Kup {
    let kup = Kup::new().with("c.toml", SHAPE).with("added", file(entries, &["old", "new"]));
    kup.with("first", file(entries, &["new", "old"])).with("only", file(entries, &["new"]))
}

/// Returns the resources that the run has rewritten between the switch and the first removal of the old key.
fn rewritten(ran: &Ran) -> Vec<String> {
    assert!(!ran.stdout.contains("s3cr3t") && !ran.stderr.contains("s3cr3t"));
    let events = ran.stdout.lines().skip_while(|line| !line.contains("\"step\":\"switch/"));
    let events = events.take_while(|line| !line.contains("\"step\":\"drop/"));
    let sent = events.filter(|line| line.contains("command_sent"));
    let rest = sent.filter_map(|line| Some(line.split_once("kup-rewrite")?.1));
    let is_name = |c: char| c.is_ascii_lowercase() || c == '.';
    rest.filter_map(|rest| rest.split(|c| !is_name(c)).find(|word| !word.is_empty()))
        .map(String::from)
        .collect()
}

#[test]
fn rewrites_each_resource_that_the_configuration_covers() {
    let of =
        |entries: &[&str], more: &str| rewritten(&rotation(entries).enter(&format!("{RUN} {more}")).exits(0));
    assert_eq!(of(&["secrets"], ""), ["secrets"]);
    assert_eq!(of(&["secrets, configmaps"], "--set rewrite=true"), ["configmaps", "secrets"]);
    assert_eq!(of(&["secrets, absent.example", "'*.zoo.example'"], ""), ["pandas.zoo.example", "secrets"]);

    let all = of(&["'*.*'"], "");
    for resource in ["nodes", "deployments.apps", "pandas.zoo.example"] {
        assert!(all.iter().any(|one| one == resource), "{resource}: {all:?}");
    }
}

#[test]
fn keeps_the_old_key_if_a_list_or_a_write_fails() {
    for verb in ["get", "patch"] {
        // The answer applies to every round, so the run already stops in the first one.
        let shape = format!(
            "{SHAPE}[[answer]]\nline = \"kubectl {verb} configmaps\"\ncode = 1\noutput = \"denied\"\n"
        );
        let kup = rotation(&["secrets, configmaps"]).with("c.toml", shape);
        for line in [RUN, "resume --yes --json"] {
            let ran = kup.enter(line).exits(3).prints("rewriting configmaps");
            assert!(!ran.stdout.lines().any(|line| line.contains("step_done") && line.contains("\"drop/")));
        }
    }
}

#[test]
fn inconsistent_files_are_refused_before_any_change() {
    let both = || rotation(&["secrets, configmaps"]);
    both()
        .with("only", file(&["secrets"], &["new"]))
        .enter(RUN)
        .exits(4)
        .says("`only` cannot read the `configmaps`");
    let invalid =
        both().with("first", "secret: s3cr3t: [").enter(RUN).exits(4).says("`first` is not a valid");
    assert!(!invalid.stdout.contains("s3cr3t") && !invalid.stderr.contains("s3cr3t"));

    // A plan does not run the command of a secret.
    let late = both()
        .with("only", file(&["secrets"], &["new"]))
        .enter(&RUN.replace("file(only)", "command(cat only)"));
    assert_eq!(changes(&late.exits(3).prints("`only` cannot read")), [""; 0]);
}
