//! The shipped playbooks with an expired signing key. `tests/tools` has the real apt and dnf.

use crate::support::{Kup, repository};

#[test]
fn each_playbook_that_uses_a_package_manager_has_the_setting_key() {
    let kup = Kup::new();
    let files = std::fs::read_dir(repository().join("playbooks")).unwrap();
    let files = files.map(|file| file.unwrap().file_name().into_string().unwrap());
    let mut names: Vec<String> =
        files.filter_map(|file| Some(file.strip_suffix(".kup")?.to_string())).collect();
    // `apt-mark` reads no repository.
    names.retain(|name| {
        kup.run(&format!("rbac std/{name}")).exits(0).stdout.replace("apt-mark", "").contains("apt-")
    });
    assert!(names.len() >= 9, "{names:?}");
    for name in names {
        kup.run(&format!("plan std/{name} --sim 1+1@v1.33.4 --set key=fetc")).says("did you mean `fetch`?");
    }
}

#[test]
fn nodes_with_dnf_get_a_new_key() {
    let shape =
        "version = \"v1.33.4\"\ncontrol_plane = 1\n[[pool]]\nname = \"w\"\ncount = 1\npackages = \"dnf\"\n";
    for playbook in ["kubeadm-and-os --set target=v1.34.2", "rollback-worker --set to=v1.32.4"] {
        let kup = Kup::new().with("s.toml", shape);
        let line = format!("run std/{playbook} --sim s.toml --fault F58@w1 --yes");
        kup.run(&line).exits(4).says("the signing key in the rpm database expired on 2024-11-02");
        kup.run(&format!("{line} --set key=fetch")).exits(0);
    }
}
