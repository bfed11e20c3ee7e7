//! Versions, durations, windows and paths have the same spellings in options, shapes and fleets.

use crate::support::Kup;

const FLEET: &str = r#"target = "1.34.x"
bad = ["1.34.13-1.1"]
age = "1 week"
set.batch = [1, 5, "20%"]

[[wave]]
name = "prod"
clusters = ["p"]
soak = "1.5h"
window = "sat, sun 2:00–5:00 UTC"
open = "1.34.4-1.1"  # ask first

[cluster]
p.sim = "~/shape.toml"

[[accept]]
finding = "disk-space@w1"
by = "ann"
why = """
a new disk
is ordered
"""
until = "2099-12-31"
"#;

const SHAPE: &str =
    "version = \"1.34.4\"\ncontrol_plane = 1\n[[pool]]\nname = \"w\"\ncount = 1\nversion = \"1.34.4-1.1\"\n";

#[test]
fn a_fleet_from_powershell_is_read_and_only_its_gate_changes() {
    let saved = |text: &str| -> Vec<u8> {
        format!("\u{feff}{}", text.replace('\n', "\r\n")).encode_utf16().flat_map(u16::to_le_bytes).collect()
    };
    let kup = Kup::new().with("fleet.toml", saved(FLEET)).with("ann/shape.toml", SHAPE);
    let home = kup.path("ann");
    let kup = kup.env("HOME", home);
    kup.run("fleet plan").exits(0).prints("v1.34.4 -> v1.34.12");
    kup.run("fleet open prod").exits(0);
    assert_eq!(
        std::fs::read(kup.path("fleet.toml")).unwrap(),
        saved(&FLEET.replace("1.34.4-1.1", "v1.34.12"))
    );
}

#[test]
fn a_list_in_a_fleet_does_not_become_a_text() {
    let kup = Kup::new().with("fleet.toml", FLEET.replace("set.batch", "set.mirror"));
    kup.run("fleet plan").exits(4).says("`set.mirror`: expected a string, found a list");
}

#[test]
fn the_version_of_a_package_is_its_release() {
    for command in ["upgrade --dry-run 1.34.2-1.1", "plan std/kubeadm-minor --set target=1.34.2-150500.1.1"] {
        let ran = Kup::new().run(&format!("{command} --steps --sim 1+1@1.33.4 --set soak=1.5h")).exits(0);
        assert!(!ran.stdout.contains("v1.34.2-"), "{}", ran.stdout);
        ran.prints("version=v1.34.2").prints("soak=1h30m");
    }
}
