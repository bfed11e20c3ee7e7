//! Windows workers. These tests complement `tests/playbooks/rehearsals` and the tests of std/windows: other playbooks
//! with Windows workers, the rollback, and the commands that a shell without POSIX receives.

use runtime::port::{Command, Shells};
use runtime::real::{SshOptions, SshShells};

use crate::cli::{changes, nodes_of, position, undone};
use crate::support::sshd::Hosts;
use crate::support::{Kup, repository, tool};

/// Returns the shape of a cluster with a control plane, Linux workers and two Windows workers.
fn shape(version: &str, linux: &str, windows: &str) -> String {
    format!(
        "version = \"{version}\"\ncontrol_plane = 1\n\
         [[pool]]\nname = \"w\"\ncount = 2\nversion = \"{linux}\"\n\
         [[pool]]\nname = \"win\"\ncount = 2\nos = \"windows\"\nversion = \"{windows}\"\n\
         taints = [\"os=windows:PreferNoSchedule\"]\n"
    )
}

/// Returns a cluster whose control plane is upgraded, but whose Windows workers are not.
fn behind() -> Kup {
    Kup::new().with("shape.toml", shape("v1.34.2", "v1.34.2", "v1.33.4"))
}

#[test]
fn an_upgrade_includes_windows_workers_after_the_linux_workers() {
    let kup = Kup::new().with("shape.toml", shape("v1.33.4", "v1.33.4", "v1.33.4"));
    let ran = kup.run("run std/kubeadm-minor --sim shape.toml --yes --json --set target=v1.34.2").exits(0);
    let all = changes(&ran);
    let at = |what: &str| position(&all, what);
    assert!(at("restart kubelet on w2") < at("windows install kubeadm on win1"));
    assert!(at("windows upgrade kubelet on win1") < at("windows upgrade kubelet on win2"));
    let of_linux = [nodes_of(&all, "install"), nodes_of(&all, "restart kubelet")].concat();
    assert!(!of_linux.iter().any(|node| node.starts_with("win")), "{all:?}");
}

#[test]
fn other_upgrades_include_windows_workers_and_linux_playbooks_ignore_them() {
    let kup = Kup::new().with("shape.toml", shape("v1.33.4", "v1.33.4", "v1.33.4"));
    for (playbook, target) in [("kubeadm-hops", "v1.34.2"), ("kubeadm-patch", "v1.33.5")] {
        let line = format!("plan --steps std/{playbook} --sim shape.toml --set target={target}");
        kup.run(&line).prints("check windows nodes").prints("windows upgrade kubelet");
        kup.run(&format!("{line} --set windows_from=https://x")).exits(0).prints("https://x");
    }
    kup.run("run std/preflight --sim shape.toml --yes --set target=v1.34.2").exits(0);
    let ran = kup.run("plan std/os-patch --sim shape.toml");
    assert!(ran.stdout.contains("w1") && !ran.stdout.contains("win1"), "{}", ran.stdout);
    let kup = kup.with("kubeadm.yaml", "kind: KubeletConfiguration\nmaxPods: 150\n");
    let ran = kup.run("plan std/kubeadm-config --sim shape.toml --set from=kubeadm.yaml");
    assert!(ran.stdout.contains("w1") && !ran.stdout.contains("win1"), "{}", ran.stdout);
}

#[test]
fn maintenance_excludes_windows_workers() {
    let upgraded = format!("upgraded_from = \"v1.33.4\"\n{}", shape("v1.34.2", "v1.34.2", "v1.34.2"));
    let kup = Kup::new().with("shape.toml", upgraded);
    for job in ["node-reboot --set always=true", "rollback-worker --set to=v1.33.4"] {
        let all = changes(&kup.run(&format!("run std/{job} --sim shape.toml --yes --json")).exits(0));
        assert!(all.iter().any(|one| one == "drain on w1"), "{job}: {all:?}");
        assert!(!all.iter().any(|one| one.contains(" on win")), "{job}: {all:?}");
    }
}

#[test]
fn kubernetes_and_the_operating_system_are_upgraded_without_windows_workers() {
    let kup = Kup::new().with("shape.toml", shape("v1.33.4", "v1.33.4", "v1.33.4"));
    let ran = kup.run("run std/kubeadm-and-os --sim shape.toml --yes --json --set target=v1.34.2").exits(0);
    assert!(!changes(&ran).iter().any(|one| one.contains(" on win")), "{:?}", changes(&ran));
    assert!(ran.stdout.contains("run v1.34.2; excluded: win1, win2"), "{}", ran.stdout);
}

#[test]
fn a_plan_is_blocked_if_a_step_does_not_work_on_windows() {
    let upgraded = format!("upgraded_from = \"v1.33.4\"\n{}", shape("v1.34.2", "v1.34.2", "v1.34.2"));
    let kup = Kup::new().with("shape.toml", upgraded);
    for job in [
        "node-replace --set old=win1",
        "node-replace --set old=win1 --set gone=true",
        "rollback-control-plane --set to=v1.33.4",
    ] {
        let ran = kup.run(&format!("run std/{job} --sim shape.toml --yes")).exits(4);
        ran.says("win1 runs Windows, but this verb supports only Linux").says("nothing was changed");
    }
}

#[test]
fn a_windows_worker_cannot_be_newer_than_its_control_plane() {
    behind().run("run std/windows-workers --sim shape.toml --yes --set target=v1.35.0").exits(4);
}

#[test]
fn a_rollback_restores_the_previous_programs() {
    let text = std::fs::read_to_string(repository().join("playbooks/windows-workers.kup")).unwrap();
    let kup = behind().with("back.kup", text.replace("{ continue ", "{ rollback } # "));
    let ran = kup.run("run back.kup --sim shape.toml --yes --json --fault F23@win2").exits(5);
    let actions = ["windows upgrade kubelet", "windows install kubeadm"];
    assert_eq!(actions.map(|action| undone(&ran, action)), [2, 2]);
    assert!(ran.stdout.contains("is crash-looping: Paused"), "{}", ran.stdout);
}

/// A login shell like cmd.exe that only runs `powershell.exe`. It prints the arguments that a program
/// receives, stores one file and reads no standard input. It turns every nonzero exit code into 1, as
/// PowerShell does when it runs another PowerShell.
const SHELL: &str = r#"#!/usr/bin/env python3
import base64, os, re, sys
line = os.environ.get("SSH_ORIGINAL_COMMAND", "")
words = line.split(" ")
if words[0] != "powershell.exe" or words[-2] != "-EncodedCommand":
    sys.stderr.write("'%s' is not recognized as an internal or external command,\r\n" % words[0])
    sys.exit(1)
script = base64.b64decode(words[-1]).decode("utf-16-le")
said = [base64.b64decode(word).decode() for word in re.findall(r"\(d '([^']*)'\)", script)]
for stream, marker in re.findall(r"\[Console\]::(Out|Error)\.Write\('([^']*)'\)", script):
    os.write(1 if stream == "Out" else 2, marker.encode())
kept, code = os.path.join(os.path.dirname(sys.argv[0]), "kept"), 0
part = re.search(r"Open\(\$n,'(\w+)'\);\$b=\[Convert\]::FromBase64String\('([^']*)'\)", script)
if part:
    with open(kept + ".new", "wb" if part[1] == "Create" else "ab") as file:
        file.write(base64.b64decode(part[2]))
    whole = re.search(r"Length -ne (\d+)", script)
    if whole and os.path.getsize(kept + ".new") == int(whole[1]):
        os.rename(kept + ".new", kept)
elif "ReadAllBytes" in script:
    if os.path.exists(kept):
        print(base64.b64encode(open(kept, "rb").read()).decode(), end="\r\n")
    else:
        code = 66
elif "Format-List" in script:
    print("\r\nStatus : Running\r\n", end="")
else:
    sys.stdout.buffer.write("".join("<%s>\r\n" % word for word in said).encode())
    code = 3
sys.stdout.write("\nkup ended with %d\n" % code)
sys.exit(1 if code else 0)
"#;

#[test]
fn ssh_works_with_a_shell_other_than_posix() {
    if !tool::has(&["python3"]) {
        return;
    }
    let kup = Kup::new().with("shell.py", SHELL);
    let program = kup.path("shell.py");
    let chmod = std::process::Command::new("chmod").arg("755").arg(&program).status();
    assert!(chmod.unwrap().success());
    let Some(_hosts) = Hosts::start_with(&kup, &["win1"], Some(&program.display().to_string())) else {
        return;
    };
    let options = SshOptions { config: Some(kup.path("ssh/config")), ..Default::default() };
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
    runtime.block_on(async {
        let shells = SshShells::new(options);
        let shell = shells.on("win1");
        // kup returns the exit code of the program, although the shell only reports that it was not 0.
        let words = ["C:\\k\\kubelet.exe", "$(touch CANARY)", "'%PATH%'", "a b;&|`c`", "\u{2019}x\u{2018}"];
        let output = shell.run(&Command::change(words)).await.unwrap();
        let lines: Vec<String> = words.iter().map(|word| format!("<{word}>")).collect();
        assert_eq!((output.code, output.stdout.trim_end()), (3, lines.join("\n").as_str()));
        let service = shell.run(&Command::read(["Get-Service", "-Name", "kubelet"])).await.unwrap();
        assert_eq!((service.code, service.stdout.trim()), (0, "Status : Running"));
        let path = "C:\\var\\lib\\kubelet\\config.yaml";
        assert_eq!(shell.read(path).await.unwrap(), None);
        let content: Vec<u8> = (0..=255).cycle().take(2000).collect();
        shell.write(path, &content, 0o644).await.unwrap();
        assert_eq!(shell.read(path).await.unwrap(), Some(content));
        // A POSIX command fails, and the error contains the reason.
        let error = shell.run(&Command::read(["id"])).await.unwrap_err().to_string();
        assert!(error.contains("`id -u` exited with 1") && error.contains("not recognized"), "{error}");
    });
}
