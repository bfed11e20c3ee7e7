//! No output has the login of an address.

use std::fs;
use std::os::unix::fs::PermissionsExt;

use crate::support::{Kup, Ran};

const ADDRESS: &str = "https://ann:hunter2@mirror.example/core:/stable:";
const WAVE: &str = "[[wave]]\nname = \"a\"\nclusters = [\"p\"]\n[cluster]\np.sim = \"1+1@v1.33.4\"\n";

#[track_caller]
fn run(kup: &Kup, line: &str) -> Ran {
    let ran = kup.run(line);
    let output = format!("{}{}", ran.stdout, ran.stderr);
    assert!(!output.contains("hunter2"), "{line}: {output}");
    ran
}

#[test]
fn a_parameter_of_kup_cannot_have_a_login() {
    let fleet = format!("target = \"v1.34\"\nset.mirror = \"{ADDRESS}\"\n{WAVE}");
    let kup = Kup::new().with("v.toml", format!("url = [\"{ADDRESS}\"]")).with("fleet.toml", fleet);
    let upgrade = "upgrade v1.34.2 --sim 1+1@v1.33.4";
    run(&kup, &format!("{upgrade} --markdown --set mirror={ADDRESS}")).exits(4).says("/etc/apt/auth.conf.d");
    run(&kup, &format!("{upgrade} --yes --values v.toml")).exits(4).says("`url` contains credentials");
    run(&kup, "fleet apply").exits(4).says("`fleet.toml`: a URL in `mirror` contains credentials");
    for mistake in ["", "--set ", "--set batch=", "--set miror=", "--hosts "] {
        assert_ne!(run(&kup, &format!("{upgrade} --dry-run {mistake}{ADDRESS}")).code, 0);
    }
    run(&kup.env("KUP_PARAM_mirror", ADDRESS), &format!("{upgrade} --yes")).exits(4);
}

#[test]
fn a_parameter_of_the_user_works_with_a_warning() {
    let playbook = "playbook \"p\"\nparam from: string\nstage a { each node in nodes { run command \"test -n ${from}\" } }\n";
    let kup = Kup::new().with("p.kup", playbook);
    let options = format!("p.kup --sim hosts:a --set from={ADDRESS}");
    run(&kup, &format!("plan {options}"))
        .exits(0)
        .prints("declare it as a `secret`")
        .prints("https://***@mirror");
    run(&kup, &format!("plan {options} --markdown")).exits(0);
    run(&kup, &format!("plan {options} --json")).exits(0).json();
    for line in [&format!("run {options} --yes"), "show", "status --json", "report"] {
        run(&kup, line).exits(0);
    }
}

#[test]
fn a_password_in_a_destination_of_ssh_is_not_repeated() {
    for (ssh, cause) in [
        ("ssh://ann:hunter2@w1.example:22", "contains a password"),
        ("ann:hunter2@w1.example", "cannot reach"),
    ] {
        let kup = Kup::new()
            .with("h.toml", format!("[[host]]\nname = \"w1\"\nssh = \"{ssh}\"\n"))
            .with("p.kup", "playbook \"p\"\nstage a { each node in nodes { run command \"true\" } }\n")
            .with(
                "bin/ssh",
                "#!/bin/sh\necho 'ann:hunter2@w1.example: Permission denied (publickey).' >&2\nexit 255\n",
            );
        fs::set_permissions(kup.path("bin/ssh"), fs::Permissions::from_mode(0o755)).unwrap();
        let path = format!("{}:/usr/bin:/bin", kup.path("bin").display());
        run(&kup.env("PATH", path), "plan p.kup --no-cluster --hosts h.toml").says(cause);
    }
}

#[test]
fn the_manifests_of_a_fleet_keep_the_login_of_its_proxy() {
    let fleet = format!(
        "playbook = \"std/os-patch\"\njobs.image = \"kup\"\njobs.env.https_proxy = \"{ADDRESS}\"\n{WAVE}"
    );
    Kup::new().with("fleet.toml", fleet).run("fleet manifests").exits(0).prints(ADDRESS);
}

#[test]
fn a_password_in_a_command_or_a_query_is_masked_and_has_a_warning() {
    let values = "api_leave = \"cat /nothing -- -u ops:hunter2 -H 'Authorization: Bearer hunter2'\"\napi_join = \"true\"\n\
                  url = [\"https://shop.example/?token=hunter2\"]\n";
    let kup = Kup::new().with("v.toml", values);
    let upgrade = "upgrade v1.34.2 --sim 3+1@v1.33.4 --values v.toml";
    run(&kup, &format!("{upgrade} --dry-run --steps"))
        .exits(0)
        .prints("`api_leave` contains a password or token")
        .prints("`$TOKEN`");
    run(&kup, &format!("{upgrade} --markdown")).exits(0).prints("`url` contains a password or token");
    run(&kup, &format!("{upgrade} --dry-run --json")).exits(0).json();
    run(&kup, &format!("{upgrade} --yes")).exits(3).prints("ops:***");
    for line in ["show", "show --json", "status", "status --json", "why", "report"] {
        run(&kup, line);
    }

    let run = fs::read_dir(kup.state().join("runs")).unwrap().next().unwrap().unwrap().path();
    assert!(!fs::read_to_string(run.join("journal.jsonl")).unwrap().contains("hunter2"));
}

#[test]
fn a_masked_password_is_not_taken_for_the_real_one() {
    let line =
        "upgrade v1.34.2 --sim 3+1@v1.33.4 --set 'api_leave=lbctl -u ops:***' --set api_join=true --yes";
    Kup::new().enter(line).exits(4).says("`api_leave` contains `***`");
}
