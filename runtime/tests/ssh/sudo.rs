//! Tests root access through a real sudo that asks a separate user for a password.

use std::fs;
use std::sync::Arc;
use std::time::Duration;

use futures::future::join_all;
use kup_runtime::port::{Command, OnceOutput, Output, Shell, ShellError, Shells};
use kup_runtime::real::SudoPasswords;

use crate::sshd::Sshd;

const PASSWORD: &str = "correct horse";
/// The hash of this password, and the hash of another one.
const HASH: &str =
    "$6$kupkupkup$/n8Q7AHwOlht.txB6VKnqhhIGZ8l8kpUGZ1JA606m7hvVoGhvRpqigBBDptk7vcf4ZnZDsENeqjTfFCBAI2o61";
const OTHER: &str =
    "$6$kupkupkup$dRtOJlui2P0RW99ZmM4a6kQseyQNiOBr1mRAS7ruj5IFMyiRK7eqrjRRHGIcJt8lDPX74lImd3SRil.h.n8K.0";

const ASKS: &str = "ops ALL=(ALL) ALL";

fn with(password: &str) -> SudoPasswords {
    SudoPasswords::new(Some(password.to_string()))
}

fn root(line: &str) -> Command {
    Command::read(["sh", "-c", line]).as_root()
}

/// Returns how many times sudo has refused a password.
fn refused(sshd: &Sshd) -> usize {
    fs::read_to_string(sshd.path("sudo.log")).unwrap_or_default().matches("incorrect password").count()
}

/// Starts two sshds, and writes a configuration for both of them, as `w1` and `w2`, to the directory of the
/// first one.
fn two(first: (&str, &str), second: (&str, &str)) -> Option<[Sshd; 2]> {
    let both = [Sshd::with_sudo(first.0, first.1)?, Sshd::with_sudo(second.0, second.1)?];
    let config = |(at, sshd): (usize, &Sshd)| {
        let text = fs::read_to_string(sshd.path("config")).unwrap();
        text.replace("Host *", &format!("Host w{}", at + 1))
    };
    let text: String = both.iter().enumerate().map(config).collect();
    fs::write(both[0].path("both"), text).unwrap();
    Some(both)
}

#[tokio::test]
async fn a_password_reaches_sudo_and_nothing_else() {
    let Some(sshd) = Sshd::with_sudo(HASH, ASKS) else { return };
    let shells = sshd.shells_with("config", with(PASSWORD));
    let shell = shells.on("node");
    // A command that does not need root needs no password.
    assert_eq!(shell.run(&Command::read(["id", "-u"])).await.unwrap().stdout, "4242\n");
    assert_eq!(shell.run(&root("id -u; echo no >&2; exit 3")).await.unwrap(), {
        Output { code: 3, stdout: "0\n".into(), stderr: "no\n".into() }
    });
    // Commands with a standard input, several at the same time.
    let fed = |text: &str| Command { stdin: text.into(), ..root("id -u; cat") };
    let all = join_all((0..6).map(|n| {
        let shell = shell.clone();
        let command = fed(&format!("line {n}"));
        async move { shell.run(&command).await.unwrap().stdout }
    }));
    assert_eq!(all.await, (0..6).map(|n| format!("0\nline {n}")).collect::<Vec<_>>());
    // The password is not visible in the arguments and environments of any process.
    let look = "cat /proc/[0-9]*/cmdline /proc/[0-9]*/environ 2> /dev/null | tr '\\0' ' ' | grep -c 'correct hors[e]'";
    let seen = root(look);
    let fed_seen = Command { stdin: b"x".to_vec(), ..root(look) };
    assert_eq!(shell.run(&seen).await.unwrap().stdout, "0\n");
    assert_eq!(shell.run(&fed_seen).await.unwrap().stdout, "0\n");
    // Files are transferred completely.
    let path = sshd.path("of root");
    let copy = sshd.path("copy");
    let name = path.to_str().unwrap();
    let content = b"a\0b\n\n".repeat(50_000);
    shell.write(name, &content, 0o600).await.unwrap();
    assert_eq!(shell.read(name).await.unwrap().unwrap(), content);
    assert_eq!(shell.fetch(name, &copy, None).await.unwrap(), content.len() as u64);
    assert_eq!(fs::read(&copy).unwrap(), content);
    assert_eq!(shell.read("/none").await.unwrap(), None);
    // A command that runs at most once.
    let marker = sshd.path("marker").display().to_string();
    let once = async |stdin: &str| shell.once(&fed(stdin), &marker).await.unwrap();
    assert_eq!(once("in").await, OnceOutput::Ran(Output { stdout: "0\nin".into(), ..Output::default() }));
    assert_eq!(once("").await, OnceOutput::StartedBefore("ended\n".into()));
    assert_eq!(refused(&sshd), 0);
}

#[tokio::test]
async fn a_node_that_needs_no_password_is_sent_none() {
    let Some(sshd) = Sshd::with_sudo(HASH, "ops ALL=(ALL) NOPASSWD: ALL") else { return };
    let shell = sshd.shells_with("config", with("wrong")).on("node");
    let cat = Command { stdin: b"in".to_vec(), ..root("id -u; cat") };
    assert_eq!(shell.run(&cat).await.unwrap().stdout, "0\nin");
    assert_eq!(shell.run(&root("id -u; cat")).await.unwrap().stdout, "0\n");
    // A login as root needs no password either.
    let Some(sshd) = Sshd::start() else { return };
    let shell = sshd.shells_with("config", with("wrong")).on("node");
    assert_eq!(shell.run(&cat).await.unwrap().stdout, "0\nin");
}

#[tokio::test]
async fn a_command_searches_usr_local_bin_although_sudo_does_not() {
    let listed = "ops ALL=(root) NOPASSWD: /usr/bin/sh, /usr/bin/printenv";
    for (sudoers, passwords) in [(ASKS, with(PASSWORD)), (listed, SudoPasswords::default())] {
        let Some(sshd) = Sshd::with_sudo(HASH, sudoers) else { return };
        let shell = sshd.shells_with("config", passwords).on("node");

        for (tools, first) in [("", "/usr/sbin:"), ("/opt/bin", "/opt/bin:")] {
            let command = Command { tools: tools.into(), ..Command::read(["printenv", "PATH"]).as_root() };
            let output = shell.run(&command).await.unwrap();
            assert!(
                output.stdout.starts_with(first) && output.stdout.contains(":/usr/local/bin"),
                "{output:?}"
            );
        }
    }
}

#[tokio::test]
async fn a_wrong_password_is_tried_once_and_on_one_node() {
    let Some([first, second]) = two((HASH, ASKS), (HASH, ASKS)) else { return };
    let shells = first.shells_with("both", with("wrong"));
    let w1 = shells.on("w1");
    let w2 = shells.on("w2");
    let run = async |shell: &Arc<dyn Shell>| shell.run(&root("true")).await.unwrap();
    let said = run(&w1).await;
    assert_eq!((said.code, &*said.stderr), (1, "sudo: the password was refused on w1"));
    let all = join_all((0..8).map(|n| run(if n % 2 == 0 { &w1 } else { &w2 }))).await;
    assert!(all.iter().all(|output| output.code == 1), "{all:?}");
    assert_eq!(all[1].stderr, "sudo: the password was not tried on w2, because w1 rejected it");
    assert_eq!((refused(&first), refused(&second)), (1, 0));
    // This also holds if all commands start at the same time.
    let shells = first.shells_with("both", with("wrong"));
    let w1 = shells.on("w1");
    let w2 = shells.on("w2");
    join_all((0..8).map(|n| run(if n % 2 == 0 { &w1 } else { &w2 }))).await;
    assert_eq!(refused(&first) + refused(&second), 2);
}

#[tokio::test]
async fn nodes_may_have_passwords_of_their_own() {
    let Some([first, second]) = two((HASH, ASKS), (OTHER, ASKS)) else { return };
    let mut passwords = with(PASSWORD);
    passwords.insert("w2", "battery staple".to_string());
    let shells = first.shells_with("both", passwords);
    for node in ["w1", "w2"] {
        assert_eq!(shells.on(node).run(&root("id -u")).await.unwrap().stdout, "0\n", "{node}");
    }
    // Without its separate password, only that node refuses, because the first node has already accepted the
    // common one.
    let shells = first.shells_with("both", with(PASSWORD));
    assert!(shells.on("w1").run(&root("true")).await.unwrap().ok());
    assert_eq!(
        shells.on("w2").run(&root("true")).await.unwrap().stderr,
        "sudo: the password was refused on w2"
    );
    assert!(shells.on("w1").run(&root("true")).await.unwrap().ok());
    assert_eq!((refused(&first), refused(&second)), (0, 1));
}

#[tokio::test]
async fn a_sudo_that_does_not_let_a_command_begin_says_why() {
    for (sudoers, why) in [
        ("ops ALL=(ALL) ALL\nDefaults:ops requiretty", "you must have a tty to run sudo"),
        ("", "ops is not in the sudoers file"),
        ("ops ALL=(ALL) /usr/bin/id", "Sorry, user ops is not allowed to execute"),
    ] {
        let Some(sshd) = Sshd::with_sudo(HASH, sudoers) else { return };
        let shell = sshd.shells_with("config", with(PASSWORD)).on("node");
        for _ in 0..2 {
            let output = shell.run(&root("true")).await.unwrap();
            assert!(output.code != 0 && output.stderr.contains(why), "{output:?}");
        }
        let written = shell.write("/tmp/kup-never", b"x", 0o600).await;
        assert!(matches!(&written, Err(ShellError::Refused(text)) if text.contains(why)), "{written:?}");
        assert_eq!(refused(&sshd), 0);
    }
    let Some(sshd) = Sshd::with_sudo(HASH, ASKS) else { return };
    let none = sshd.shell().1.run(&root("true")).await.unwrap();
    assert_eq!((none.code, &*none.stderr), (1, "sudo: a password is required\n"));
}

#[tokio::test]
async fn the_output_of_the_login_and_of_sudo_is_never_data() {
    let listed = "ops ALL=(root) NOPASSWD: /usr/bin/sh";
    for (rule, passwords) in
        [(ASKS, with(PASSWORD)), (listed, SudoPasswords::default()), (listed, with(PASSWORD))]
    {
        // sudo warns about an unknown setting on every call.
        let sudoers = format!("Defaults unknown_setting\nDefaults env_check -= \"LC_*\"\n{rule}");
        let Some(sshd) = Sshd::with_sudo(HASH, &sudoers) else { return };
        let shell = sshd.shells_with("config", passwords).on("node");

        // A command with input gets its own channel.
        for (stdin, as_root) in [("", true), ("in", true), ("", false), ("in", false)] {
            let line = root("cat; echo $LC_ALL$LANGUAGE; (sleep 0.1; echo late >&2) & exit 3");
            let output = shell.run(&Command { stdin: stdin.into(), root: as_root, ..line }).await.unwrap();
            assert_eq!(output, Output { code: 3, stdout: format!("{stdin}C\n"), stderr: "late\n".into() });
        }
        assert_eq!(shell.run(&root("true")).await.unwrap(), Output::default());
        assert_eq!(shell.run(&root("printf a")).await.unwrap().stdout, "a\n");

        let path = sshd.path("file").display().to_string();
        shell.write(&path, b"a\0b", 0o600).await.unwrap();
        for read in join_all((0..4).map(|_| shell.read(&path))).await {
            assert_eq!(read.unwrap().unwrap(), b"a\0b");
        }
        shell.fetch(&path, &sshd.path("copy"), None).await.unwrap();
        assert_eq!(fs::read(sshd.path("copy")).unwrap(), b"a\0b");
    }
}

#[tokio::test]
async fn sudo_gets_its_password_even_if_the_caller_gives_up() {
    let Some(sshd) = Sshd::with_sudo(HASH, ASKS) else { return };
    let shell = sshd.shells_with("config", with(PASSWORD)).on("node");
    shell.run(&root("true")).await.unwrap();
    let file = sshd.path("answered");
    let command = Command { stdin: b"x".to_vec(), ..root(&format!("touch {}", file.display())) };
    let has_started = || {
        let mut lines =
            fs::read_dir("/proc").unwrap().filter_map(|one| fs::read(one.ok()?.path().join("cmdline")).ok());
        file.exists() || lines.any(|line| String::from_utf8_lossy(&line).contains(file.to_str().unwrap()))
    };
    let pause = || tokio::time::sleep(Duration::from_millis(50));

    let mut call = shell.run(&command);
    while !has_started() && futures::FutureExt::now_or_never(&mut call).is_none() {
        pause().await;
    }
    drop(call);

    let answered = async {
        while !file.exists() {
            pause().await;
        }
    };
    tokio::time::timeout(Duration::from_secs(60), answered).await.expect("sudo has run the command");
}
