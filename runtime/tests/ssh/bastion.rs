//! Connections through a bastion, and host keys that ssh does not know.

use std::fs;
use std::os::unix::fs::PermissionsExt;
use std::process::Command as Process;
use std::sync::Arc;

use futures::future::join_all;
use kup_runtime::port::{Command, Output, ShellError, Shells, advice};
use kup_runtime::real::{SshOptions, SshShells};

use crate::sshd::{Sshd, at_in};

/// Runs a command on many nodes at the same time.
async fn ask(sshd: &Sshd, config: &str, nodes: usize) -> Vec<Result<Output, ShellError>> {
    let shells = sshd.shells(config);
    let ask = |n: usize| {
        let shell = shells.on(&format!("w{n}"));
        async move { shell.run(&Command::read(["echo", "here"])).await }
    };
    join_all((0..nodes).map(ask)).await
}

fn reason(result: &Result<Output, ShellError>) -> &str {
    match result {
        Err(ShellError::Unreachable { reason, .. }) => reason,
        other => panic!("{other:?}"),
    }
}

/// Writes a configuration in which ssh reaches all nodes through the local host as a bastion. The login at
/// the bastion uses the key with this name.
fn through(sshd: &Sshd, key: &str) {
    let config = fs::read_to_string(sshd.path("config")).unwrap();
    let bastion = config.replace("Host *", "Host bastion").replace(&at_in(sshd, "user"), &at_in(sshd, key));
    let nodes = config.replace("Host *", "Host w*\n ProxyJump bastion");
    fs::write(sshd.path("jump"), bastion + &nodes).unwrap();
}

#[tokio::test]
async fn nodes_are_reached_through_a_bastion_that_turns_away_whom_it_has_no_room_for() {
    let Some(sshd) = Sshd::with(&["MaxStartups=3:100:3"]) else { return };
    through(&sshd, "user");
    let answers = ask(&sshd, "jump", 12).await;
    assert!(
        answers.iter().all(|answer| answer.as_ref().is_ok_and(|output| output.stdout == "here\n")),
        "{answers:?}"
    );
    let log = fs::read_to_string(sshd.path("log")).unwrap();
    assert!(log.contains("MaxStartups"), "nobody was turned away:\n{log}");
}

/// Starts a bastion with the default limits, and returns it with a configuration for its nodes. `way` is the
/// option that leads to it.
fn behind_bastion(nodes: &Sshd, way: &str) -> Sshd {
    let bastion = Sshd::start().unwrap();
    let config =
        |sshd: &Sshd, host: &str| fs::read_to_string(sshd.path("config")).unwrap().replace("Host *", host);
    let way = way.replace("CONFIG", &at_in(nodes, "a 100% jump").replace('%', "%%"));
    let text = config(&bastion, "Host bastion")
        + "Host w99\n Port 1\n"
        + &config(nodes, &format!("Host w*\n {way}"));
    fs::write(nodes.path("a 100% jump"), text).unwrap();
    bastion
}

#[tokio::test]
async fn many_nodes_share_one_connection_to_a_bastion_and_log_in_a_few_at_a_time() {
    for (way, logins) in [("ProxyJump bastion", 1), ("ProxyCommand ssh -F 'CONFIG' -W %h:%p bastion", 43)] {
        let Some(nodes) = Sshd::start() else { return };
        let bastion = behind_bastion(&nodes, way);
        let answers = ask(&nodes, "a 100% jump", 43).await;
        assert!(answers.iter().all(|answer| answer.as_ref().is_ok_and(Output::ok)), "{answers:?}");
        let [at_bastion, at_nodes] =
            [&bastion, &nodes].map(|sshd| fs::read_to_string(sshd.path("log")).unwrap());
        // On a busy machine, the first connection sometimes ends, and kup opens it again.
        let accepted = at_bastion.matches("Accepted publickey").count();
        assert!((logins..=logins + 1).contains(&accepted), "{at_bastion}");
        assert!(!(at_bastion + &at_nodes).contains("MaxStartups"), "{way}");
    }
}

#[tokio::test]
async fn the_connection_to_a_bastion_is_opened_again_and_survives_a_node_that_is_down() {
    let Some(nodes) = Sshd::start() else { return };
    let bastion = behind_bastion(&nodes, "ProxyJump bastion");
    let shells = nodes.shells("a 100% jump");
    let ask = async |node: &str| shells.on(node).run(&Command::read(["true"])).await;
    assert!(ask("w1").await.unwrap().ok());
    let down = ask("w99").await;
    assert_eq!(reason(&down), "the bastion cannot connect to it");
    assert!(hint(&down).contains("`ssh -F "), "{down:?}");
    assert!(ask("w2").await.unwrap().ok());
    bastion.cut();
    // The first command can still be sent into the old connection.
    let _ = ask("w1").await;
    assert!(ask("w1").await.unwrap().ok());
}

#[tokio::test]
async fn a_bastion_that_refuses_a_key_is_asked_once_for_all_nodes_behind_it() {
    let Some(sshd) = Sshd::start() else { return };
    let options = ["-q", "-t", "ed25519", "-N", "", "-f", &at_in(&sshd, "expired")];
    assert!(Process::new("ssh-keygen").args(options).status().unwrap().success());
    through(&sshd, "expired");
    let answers = ask(&sshd, "jump", 30).await;
    let refused =
        answers.iter().filter(|answer| reason(answer).contains("Permission denied (publickey")).count();
    let others =
        answers.iter().filter(|answer| reason(answer).starts_with("not attempted: the same bastion")).count();
    assert_eq!((refused, others), (1, 29), "{answers:?}");

    // sshd writes this line after the client has ended.
    let mut log = String::new();
    for _ in 0..100 {
        log = fs::read_to_string(sshd.path("log")).unwrap();
        if log.contains("authenticating user") {
            break;
        }
        tokio::time::sleep(std::time::Duration::from_millis(100)).await;
    }
    assert_eq!(log.matches("authenticating user").count(), 1, "{log}");
}

#[tokio::test]
async fn what_a_proxy_command_complains_of_is_told_and_not_tried_again() {
    let Some(sshd) = Sshd::start() else { return };
    let logins = at_in(&sshd, "logins");
    for (why, times) in [
        ("ops@bastion: Permission denied (publickey).", 1),
        ("nc: connect to w port 22 failed: Connection refused", 7),
    ] {
        let _ = fs::remove_file(&logins);
        let script = format!("#!/bin/sh\necho x >> {logins}\necho '{why}' >&2\nexit 255\n");
        fs::write(sshd.path("proxy"), script).unwrap();
        fs::set_permissions(sshd.path("proxy"), fs::Permissions::from_mode(0o755)).unwrap();
        fs::write(sshd.path("by"), format!("Host *\n ProxyCommand {} %h\n", at_in(&sshd, "proxy"))).unwrap();
        // A run connects to its nodes again and again.
        let shells = sshd.shells("by");
        let mut answers = Vec::new();
        for n in [0, 1, 2, 0, 1, 2, 0] {
            answers.push(shells.on(&format!("w{n}")).run(&Command::read(["true"])).await);
        }
        assert!(reason(&answers[0]).contains(why), "{answers:?}");
        assert_eq!(fs::read_to_string(&logins).unwrap().lines().count(), times, "{why}: {answers:?}");
    }
}

#[tokio::test]
async fn retries_after_a_proxy_command_that_fails_silently_are_reported() {
    let Some(sshd) = Sshd::start() else { return };
    fs::write(sshd.path("by"), "Host *\n ProxyCommand false\n").unwrap();
    let (sender, mut warnings) = tokio::sync::mpsc::unbounded_channel();
    let warn = Arc::new(move |text: &str| sender.send(text.to_string()).unwrap());
    let shells =
        SshShells::new(SshOptions { config: Some(sshd.path("by")), warn: Some(warn), ..Default::default() });
    let shell = shells.on("w1");
    let command = Command::read(["true"]);
    let warning = tokio::select! {
        answer = shell.run(&command) => panic!("no warning before {answer:?}"),
        warning = warnings.recv() => warning.unwrap(),
    };
    assert!(warning.contains("to w1 was closed before authentication; retrying for 30 s"), "{warning}");
}

/// Returns the advice for an error.
fn hint(result: &Result<Output, ShellError>) -> String {
    let Err(ShellError::Unreachable { obstacle, by_hand, .. }) = result else { panic!("{result:?}") };
    advice(&[(obstacle, by_hand.as_str())]).concat()
}

/// Runs the command in the advice for an error, and answers its questions with yes.
fn follow_advice(result: &Result<Output, ShellError>, sshd: &Sshd) {
    let hint = hint(result);
    let line = hint.split('`').nth(1).expect(&hint);
    let yes = sshd.path("yes");
    fs::write(&yes, "#!/bin/sh\necho yes\n").unwrap();
    fs::set_permissions(&yes, fs::Permissions::from_mode(0o755)).unwrap();
    let mut shell = Process::new("sh");
    shell.args(["-c", line]).env("SSH_ASKPASS", &yes).env("SSH_ASKPASS_REQUIRE", "force");
    let ran = shell.output().unwrap();
    assert!(ran.status.success(), "`{line}`: {ran:?}");
}

#[tokio::test]
async fn the_commands_that_are_proposed_for_a_host_key_work_as_they_are_printed() {
    let Some(sshd) = Sshd::start() else { return };
    let look = Command::read(["true"]);
    let strict = fs::read_to_string(sshd.path("stranger")).unwrap() + " StrictHostKeyChecking yes\n";
    fs::write(sshd.path("a strict one"), strict).unwrap();
    let unknown = sshd.shells("a strict one").on("node").run(&look).await;
    follow_advice(&unknown, &sshd);
    assert!(sshd.shells("a strict one").on("node").run(&look).await.unwrap().ok());
    // The host was reinstalled, so it has another key.
    let known = fs::read_to_string(sshd.path("nobody")).unwrap();
    let key = fs::read_to_string(sshd.path("user.pub")).unwrap();
    let host = known.split(' ').next().unwrap();
    fs::write(sshd.path("nobody"), format!("{host} {key}")).unwrap();
    let changed = sshd.shells("a strict one").on("node").run(&look).await;
    let told = reason(&changed);
    assert!(told.starts_with("Host key for [127.0.0.1]:") && !told.contains('@'), "{told}");
    follow_advice(&changed, &sshd);
    assert!(sshd.shells("a strict one").on("node").run(&look).await.unwrap().ok());
}
