//! Tests the script that updates the dated tables, with local files as its sources.

use std::path::Path;
use std::process::Command;

use crate::support::Kup;
use crate::support::tool;

const VERSIONS: &str = "known_until = \"2020-01-01\"\n[[release]]\nminor = \"v1.33\"\nnewest = 4\netcd = \"3.5.21-0\"\ncoredns = \"v1.12.0\"\n\
    [[release]]\nminor = \"v1.34\"\nnewest = 4 # kept: a reason\netcd = \"3.6.4-0\"\ncoredns = \"v1.12.1\"\n";
const FLAGS: &str = "known_until = \"2020-01-01\"\n[[gates]]\nremoved = \"v1.34\"\nnames = [\"Old\"]\n\
    [[locked]]\nsince = \"v1.32\"\nvalue = true\nnames = [\"Gone\"]\n";
const CONSTANTS: &str = "\tDefaultEtcdVersion = \"3.5.16-0\"\n\tCoreDNSVersion = \"v1.12.3\"\n\tPauseVersion = \"3.10.1\"\n\tSupportedEtcdVersion = map[uint8]string{\n\
    \t\t32: \"3.5.16-0\",\n\t\t33: \"3.5.24-0\",\n\t}\n";
const SPECS: &str = "# generated\n- name: Moved\n  versionedSpecs:\n  - default: true\n    lockToDefault: false\n    preRelease: Beta\n    \
    version: \"1.30\"\n  - default: false\n    lockToDefault: true\n    preRelease: Deprecated\n    version: \"1.34\"\n\
    - name: Stays\n  versionedSpecs:\n  - default: true\n    lockToDefault: false\n    preRelease: GA\n    version: \"1.34\"\n";

#[test]
fn the_release_tables_are_updated_and_manual_entries_are_kept() {
    let gates = |names: &[&str]| {
        names.iter().map(|name| format!("\t{name} featuregate.Feature = \"{name}\"\n")).collect::<String>()
    };
    let (own, shared) =
        ("pkg/features/kube_features.go", "staging/src/k8s.io/apiserver/pkg/features/kube_features.go");
    let kup = Kup::new()
        .with("tables/versions.toml", VERSIONS)
        .with("tables/removed_flags.toml", FLAGS)
        .with("dl/stable-1.33.txt", "v1.33.7")
        .with("dl/stable-1.34.txt", "v1.34.9")
        .with("k8s/v1.33.7/cmd/kubeadm/app/constants/constants.go", CONSTANTS)
        .with("k8s/v1.34.9/cmd/kubeadm/app/constants/constants.go", CONSTANTS)
        .with(&format!("k8s/release-1.33/{own}"), gates(&["Old", "Gone", "Moved"]))
        .with(&format!("k8s/release-1.33/{shared}"), gates(&["Stays"]))
        .with(&format!("k8s/release-1.34/{own}"), "")
        .with(&format!("k8s/release-1.34/{shared}"), gates(&["Stays", "Moved"]))
        .with("k8s/release-1.34/test/compatibility_lifecycle/reference/versioned_feature_list.yaml", SPECS);
    let script = Path::new(env!("CARGO_MANIFEST_DIR")).join("stdlib/refresh.py");
    let address = |folder: &str| format!("file://{}", kup.path(folder).display());
    let ran = Command::new("python3")
        .arg(script)
        .args(["--kubernetes", &address("k8s"), "--downloads", &address("dl"), "--tables"])
        .arg(kup.path("tables"))
        .output();
    let Ok(ran) = ran else {
        tool::missing("python3");
        return;
    };
    assert!(ran.status.success(), "{}", String::from_utf8_lossy(&ran.stderr));
    let read = |name: &str| std::fs::read_to_string(kup.path(&format!("tables/{name}"))).unwrap();
    let versions = read("versions.toml");
    let new = "newest = 7\netcd = \"3.5.21-0\"\netcd_late = { from = 7, tag = \"3.5.24-0\" }\ncoredns = \"v1.12.3\"\npause = \"3.10.1\"\n";
    assert!(
        versions.contains(new) && versions.contains("newest = 4 # kept: a reason\netcd = \"3.6.4-0\"\n"),
        "{versions}"
    );
    let flags = read("removed_flags.toml");
    assert!(flags.contains("removed = \"v1.34\"\nnames = [\n  \"Gone\", \"Old\",\n]\n"), "{flags}");
    assert!(
        flags.ends_with("[[locked]]\nsince = \"v1.34\"\nvalue = false\nnames = [\n  \"Moved\",\n]\n"),
        "{flags}"
    );
    assert!(!flags.contains("Stays"), "{flags}");
    assert!(!versions.contains("2020-01-01") && !flags.contains("2020-01-01"));
}
