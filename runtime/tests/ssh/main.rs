//! Tests the ssh port with a real sshd on the local host. If there is none, they are skipped, or fail in the full check.

#![allow(clippy::unwrap_used, clippy::print_stdout, clippy::print_stderr, reason = "test code")]

mod bastion;
mod sshd;
mod sudo;

use std::collections::BTreeSet;
use std::fs;
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};
use std::sync::mpsc::{self, RecvTimeoutError};
use std::time::Duration;

use kup_runtime::port::{Command, OnceOutput, Output, ShellError, Shells};
use kup_runtime::real::{SshOptions, SshShells};
use testing::tool;

use crate::sshd::Sshd;

#[tokio::test]
async fn hostile_words_arrive_as_they_are() {
    let Some(sshd) = Sshd::start() else { return };
    let (_shells, shell) = sshd.shell();
    let hostile = [
        "a b",
        "it's",
        "\"",
        "$(touch /tmp/kup-pwned)",
        "`id`",
        "",
        "\n",
        "a\nb\r",
        "ü€",
        "*",
        "~",
        "--",
        "-n",
        "\\",
        "\\'",
        "!",
        "#",
        ";id",
        "&",
        "|",
        ">x",
        "kubeadm=1.34.3-*",
        "\x1b[31m",
        "${HOME}",
        "{a,b}",
    ];
    let mut argv = vec!["printf", "<%s>"];
    argv.extend(hostile);
    let output = shell.run(&Command::read(argv.clone()).with_env("X", "$(id) 'q'")).await.unwrap();
    // The output is text, so it ends with a newline.
    let printed = hostile.map(|w| format!("<{w}>")).concat() + "\n";
    assert_eq!(output.stdout, printed);
    assert_eq!(shell.run(&Command::change(argv)).await.unwrap().stdout, printed);
    let echo = Command::read(["sh", "-c", "printf '%s|%s' \"$X\" \"$LC_ALL\""]).with_env("X", "$(id) 'q'");
    assert_eq!(shell.run(&echo).await.unwrap().stdout, "$(id) 'q'|C\n");
    assert!(matches!(shell.run(&Command::read(["a\0b"])).await, Err(ShellError::Refused(_))));
}

#[tokio::test]
async fn every_exit_code_is_the_programs_own() {
    let Some(sshd) = Sshd::start() else { return };
    let (_shells, shell) = sshd.shell();
    for code in [0, 1, 66, 126, 127, 128, 254, 255] {
        let command =
            Command::read(["sh".to_string(), "-c".into(), format!("echo out; echo err >&2; exit {code}")]);
        let output = shell.run(&command).await.unwrap();
        assert_eq!((output.code, &*output.stdout, &*output.stderr), (code, "out\n", "err\n"));
    }
    let killed = shell.run(&Command::read(["sh", "-c", "kill -9 $$"])).await.unwrap();
    assert_eq!(killed.code, 137);
    assert_eq!(shell.run(&Command::read(["no-such-program"])).await.unwrap().code, 127);
}

#[tokio::test]
async fn a_command_leaves_nothing_to_the_next_one() {
    let Some(sshd) = Sshd::start() else { return };
    let (_shells, shell) = sshd.shell();
    let sh = async |line: &str| shell.run(&Command::read(["sh", "-c", line])).await.unwrap();
    let look = "pwd; umask; echo ${X-none} $-; ls /proc/$$/fd";
    let before = sh(look).await;
    for line in [
        "cd /proc; umask 077; export X=1; set -f; alias ls=false; exit 3",
        "trap 'echo end' EXIT; exec 1>&2",
        "kill -9 $$",
        "exec 5</dev/null; readonly X=1; set -e; false",
        "if true; then ((",
        "printf 'no end of line'; printf 'nor here' >&2",
    ] {
        sh(line).await;
        let after = sh(look).await;
        assert_eq!((after.code, &after.stdout, &*after.stderr), (0, &before.stdout, ""), "behind `{line}`");
    }
    let log = fs::read_to_string(sshd.path("log")).unwrap();
    assert_eq!(log.matches("Accepted publickey").count(), 1, "{log}");
}

#[tokio::test]
async fn what_a_command_left_behind_never_speaks_into_the_next_answer() {
    let Some(sshd) = Sshd::start() else { return };
    let (_shells, shell) = sshd.shell();
    let sh = async |line: &str| shell.run(&Command::read(["sh", "-c", line])).await.unwrap();
    // The child runs in a separate session and only holds these streams open. The command waits for it, as with ssh.
    let child = "exec 3>&- 4>&- 5>&- 6>&- 7>&- 8>&- 9>&-; sleep 0.4; echo late; echo too >&2";
    let first = sh(&format!("setsid sh -c '{child}' & echo now")).await;
    assert_eq!((first.code, &*first.stdout, &*first.stderr), (0, "now\nlate\n", "too\n"));
    // A child that has closed the streams may run for as long as it likes.
    let begun = std::time::Instant::now();
    let told = sh("setsid sh -c 'sleep 5; echo late' >/dev/null 2>&1 </dev/null & echo gone").await;
    assert!(told.stdout == "gone\n" && begun.elapsed() < Duration::from_secs(4));
    // Output that looks like the end of an answer does not end it.
    let marks = sh("for i in 1 2 3; do printf '\\n%032d end\\n' $i; done").await;
    assert_eq!(marks.stdout.matches(" end\n").count(), 3);
    assert_eq!(sh("echo next").await.stdout, "next\n");
}

#[tokio::test]
async fn a_command_that_a_file_remembers_runs_once_whoever_asks_for_it() {
    let Some(sshd) = Sshd::start() else { return };
    let (_shells, shell) = sshd.shell();
    let at = |name: &str| sshd.path(name).display().to_string();
    let marker = at("new folder/a b.once");
    let log = at("log of it");
    let command =
        |line: String| Command::change(["sh".to_string(), "-c".into(), line]).with_env("X", "a 'b'");
    let once = async |line: String| shell.once(&command(line), &marker).await.unwrap();
    let ended = |code: i32, stdout: &str, stderr: &str| {
        OnceOutput::Ran(Output { code, stdout: stdout.into(), stderr: stderr.into() })
    };
    assert_eq!(once("echo $X; echo no >&2; exit 3".into()).await, ended(3, "a 'b'\n", "no\n"));
    assert!(!PathBuf::from(&marker).exists(), "what failed may be run again");
    let write = format!("sleep 2; echo x >> '{log}'; cat");
    let mut fed = command(write.clone());
    fed.stdin = b"in".to_vec();
    // Two calls at the same time: only one of them may run the command.
    let both = tokio::join!(shell.once(&fed, &marker), shell.once(&fed, &marker));
    let mut both = [both.0.unwrap(), both.1.unwrap()];
    both.sort_by_key(|one| matches!(one, OnceOutput::StartedBefore(_)));
    assert_eq!(both, [ended(0, "in", ""), OnceOutput::StartedBefore("begun\n".into())]);
    assert_eq!(once(write).await, OnceOutput::StartedBefore("ended\n".into()));
    assert_eq!(fs::read_to_string(&log).unwrap(), "x\n");
    // A marker file with this content means that the command may run.
    fs::write(&marker, "none\n").unwrap();
    let OnceOutput::Ran(killed) = once("kill -9 $$".into()).await else { panic!("it was not run") };
    assert_eq!(killed.code, 137);
    let cannot = shell.once(&command("true".into()), "/proc/no/x").await;
    let Err(ShellError::Refused(why)) = cannot else { panic!("{cannot:?}") };
    assert!(why.starts_with("cannot keep `/proc/no/x` on node: mkdir: "), "{why}");
}

#[tokio::test]
async fn a_shell_that_is_killed_under_a_command_loses_it_and_the_next_one_has_another() {
    let Some(sshd) = Sshd::start() else { return };
    let (_shells, shell) = sshd.shell();
    // The first command kills the shell that waits for it. The second one kills all processes of the
    // connection on the node, except for sshd.
    for kill in ["kill -9 $PPID", "kill -9 0"] {
        let lost = shell.run(&Command::read(["sh", "-c", kill])).await;
        assert!(matches!(lost, Err(ShellError::Lost { .. })), "{kill}: {lost:?}");
        assert_eq!(shell.run(&Command::read(["echo", "here"])).await.unwrap().stdout, "here\n");
    }
}

#[tokio::test]
async fn files_travel_whole() {
    let Some(sshd) = Sshd::start() else { return };
    let (_shells, shell) = sshd.shell();
    let path = sshd.path("a 'b' $c");
    let name = path.to_str().unwrap();
    assert_eq!(shell.read(name).await.unwrap(), None);
    let content: Vec<u8> = (0..3_000_000u32).map(|i| (i.wrapping_mul(i) >> 7) as u8).collect();
    shell.write(name, &content, 0o640).await.unwrap();
    assert_eq!(fs::metadata(&path).unwrap().permissions().mode() & 0o777, 0o640);
    assert_eq!(shell.read(name).await.unwrap().unwrap(), content);
    let copy = sshd.path("copy");
    assert_eq!(shell.fetch(name, &copy, None).await.unwrap(), content.len() as u64);
    assert_eq!(fs::read(&copy).unwrap(), content);
    assert_eq!(fs::metadata(&copy).unwrap().permissions().mode() & 0o777, 0o600);
    assert!(matches!(shell.fetch("/nowhere", &sshd.path("none"), None).await, Err(ShellError::Refused(_))));
    assert!(!sshd.path("none").exists() && !sshd.path("none.part").exists());
    assert!(matches!(shell.read(sshd.folder.path().to_str().unwrap()).await, Err(ShellError::Refused(_))));
    shell.write(name, b"", 0o600).await.unwrap();
    assert_eq!(shell.read(name).await.unwrap().unwrap(), b"");
}

#[tokio::test]
async fn a_file_that_is_deleted_during_a_read_is_whole_or_missing() {
    let Some(sshd) = Sshd::start() else { return };
    let (_shells, shell) = sshd.shell();
    let (source, path) = (sshd.path("source"), sshd.path("record"));
    fs::write(&source, "whole").unwrap();
    let name = path.display().to_string();

    // The writer stops when the sender is dropped, also after a failure.
    let (_reading, receiver) = mpsc::channel::<()>();
    std::thread::spawn(move || {
        let waits = || receiver.recv_timeout(Duration::from_millis(1)) == Err(RecvTimeoutError::Timeout);
        while fs::hard_link(&source, &path).is_ok() && waits() && fs::remove_file(&path).is_ok() && waits() {}
    });

    let mut answers = BTreeSet::new();
    for reads in 1..10_000 {
        answers.insert(shell.read(&name).await.unwrap());
        if reads >= 200 && answers.len() > 1 {
            break;
        }
    }
    assert_eq!(answers, BTreeSet::from([None, Some(b"whole".to_vec())]));
}

#[tokio::test]
async fn files_that_are_printed_come_line_by_line_and_a_missing_one_is_told() {
    let Some(sshd) = Sshd::start() else { return };
    let (_shells, shell) = sshd.shell();
    let at = |name: &str| sshd.path(name).display().to_string();
    for (name, content) in [("first of them", "a\n\n  b\\c \n"), ("second", "no end"), ("empty", "")] {
        fs::write(at(name), content).unwrap();
    }
    let cat = async |names: [&str; 3]| {
        let files = names.map(at);
        let cat = Command::read(["cat"].into_iter().chain(files.iter().map(String::as_str)));
        // The first command of a connection is sent along with the greeting.
        let first = sshd.shell().1.run(&cat).await.unwrap();
        assert_eq!(shell.run(&cat).await.unwrap(), first);
        first
    };
    let whole = cat(["first of them", "empty", "second"]).await;
    assert_eq!((whole.code, &*whole.stdout, &*whole.stderr), (0, "a\n\n  b\\c \nno end\n", ""));
    let missing = cat(["empty", "missing", "second"]).await;
    assert_eq!((missing.code, &*missing.stdout), (1, "no end\n"));
    assert!(missing.stderr.ends_with("missing: No such file or directory\n"), "{}", missing.stderr);
}

#[tokio::test]
async fn a_host_that_is_not_there_is_unreachable_and_a_stranger_is_refused() {
    let Some(sshd) = Sshd::start() else { return };
    let look = Command::read(["true"]);
    let closed = sshd.shells("closed").on("node").run(&look).await;
    let Err(ShellError::Unreachable { host, reason, .. }) = closed else { panic!("{closed:?}") };
    assert!(host == "node" && reason.contains("Connection refused"), "{reason}");
    let stranger = sshd.shells("stranger").on("node").run(&look).await;
    let Err(ShellError::Unreachable { reason, .. }) = stranger else { panic!("{stranger:?}") };
    assert!(reason.contains("Host key verification failed"), "{reason}");
    let option = sshd.shells("config").on("-oProxyCommand=touch /tmp/kup-pwned").run(&look).await;
    assert!(matches!(option, Err(ShellError::Refused(_))));
    assert!(!PathBuf::from("/tmp/kup-pwned").exists());
}

#[tokio::test]
async fn a_connection_that_dies_under_a_command_loses_it_and_the_next_command_reconnects() {
    let Some(sshd) = Sshd::start() else { return };
    let (_shells, shell) = sshd.shell();
    assert!(shell.run(&Command::read(["true"])).await.unwrap().ok());
    let sleep = Command::read(["sleep", "30"]);
    let cut = async {
        tokio::time::sleep(Duration::from_millis(700)).await;
        sshd.cut();
    };
    let (lost, ()) =
        tokio::time::timeout(Duration::from_secs(20), async { tokio::join!(shell.run(&sleep), cut) })
            .await
            .unwrap();
    assert!(matches!(lost, Err(ShellError::Lost { .. })), "{lost:?}");
    assert!(shell.run(&Command::read(["true"])).await.unwrap().ok());
}

#[tokio::test]
async fn thirty_commands_at_once_share_one_connection() {
    let Some(sshd) = Sshd::start() else { return };
    let (_shells, shell) = sshd.shell();
    let commands = (0..30).map(|i| {
        let shell = shell.clone();
        async move { shell.run(&Command::read(["echo".to_string(), i.to_string()])).await.unwrap().stdout }
    });
    let outputs = futures::future::join_all(commands).await;
    assert!(outputs.iter().enumerate().all(|(i, o)| *o == format!("{i}\n")));
    let log = fs::read_to_string(sshd.path("log")).unwrap();
    assert_eq!(log.matches("Accepted publickey").count(), 1, "{log}");
}

#[tokio::test]
async fn an_sshd_that_allows_one_session_a_connection_is_served_one_command_after_the_other() {
    let Some(sshd) = Sshd::with(&["MaxSessions=1"]) else { return };
    let (_shells, shell) = sshd.shell();
    let commands = (0..12).map(|i| {
        let shell = shell.clone();
        async move { shell.run(&Command::read(["echo".to_string(), i.to_string()])).await.unwrap().stdout }
    });
    let outputs = futures::future::join_all(commands).await;
    assert!(outputs.iter().enumerate().all(|(i, o)| *o == format!("{i}\n")));
}

#[tokio::test]
async fn a_connection_that_a_busy_sshd_refuses_is_tried_again() {
    let Some(sshd) = Sshd::with(&["MaxStartups=4:100:4"]) else { return };
    let shells = sshd.shells("config");
    let commands = (0..24).map(|i| {
        let shell = shells.on(&format!("node-{i}"));
        async move { shell.run(&Command::read(["echo", "here"])).await.unwrap().stdout }
    });
    assert!(futures::future::join_all(commands).await.iter().all(|said| said == "here\n"));
    let log = fs::read_to_string(sshd.path("log")).unwrap();
    assert!(log.contains("MaxStartups"), "sshd has refused no connection:\n{log}");
}

#[tokio::test]
async fn a_login_without_a_shell_of_posix_is_reached_all_the_same() {
    let force = "ForceCommand=case \"$SSH_ORIGINAL_COMMAND\" in *exec\\ sh*) exit 1;; *) eval \"$SSH_ORIGINAL_COMMAND\";; esac";
    let Some(sshd) = Sshd::with(&[force]) else { return };
    let (_shells, shell) = sshd.shell();
    for _ in 0..2 {
        assert_eq!(shell.run(&Command::read(["echo", "here"])).await.unwrap().stdout, "here\n");
    }
}

#[tokio::test]
async fn who_gives_up_waiting_leaves_a_session_that_works() {
    let Some(sshd) = Sshd::start() else { return };
    let (shells, shell) = sshd.shell();
    for _ in 0..5 {
        let sleep = Command::read(["sleep", "1"]);
        assert!(tokio::time::timeout(Duration::from_millis(100), shell.run(&sleep)).await.is_err());
    }
    assert!(shell.run(&Command::read(["true"])).await.unwrap().ok());
    let sockets = || fs::read_dir(sshd.path("s")).unwrap().count();
    assert_eq!(sockets(), 1, "it is where it was wanted");
    drop((shell, shells));
    assert_eq!(sockets(), 0, "the last one to leave takes it away");
}

#[tokio::test]
async fn a_connection_waits_for_commands_as_long_as_somebody_may_have_one_and_not_much_longer() {
    let Some(sshd) = Sshd::start() else { return };
    let gone = async || {
        let since = std::time::Instant::now();
        while !sshd.connections().is_empty() {
            assert!(since.elapsed() < Duration::from_secs(30), "it is still there");
            tokio::time::sleep(Duration::from_millis(100)).await;
        }
    };
    // Wait for the end of the connection that was used to see whether sshd had started.
    gone().await;
    let (shells, shell) = sshd.shell();
    assert!(shell.run(&Command::read(["true"])).await.unwrap().ok());
    let first = sshd.connections();
    assert_eq!(first.len(), 1);
    // A cancelled command must not leave a persistent shell, because this would keep the connection open.
    let sleep = Command::read(["sleep", "1"]);
    assert!(tokio::time::timeout(Duration::from_millis(100), shell.run(&sleep)).await.is_err());
    // This is longer than an unused connection stays open.
    tokio::time::sleep(Duration::from_secs(3)).await;
    assert!(shell.run(&Command::read(["true"])).await.unwrap().ok());
    assert_eq!(sshd.connections(), first);
    drop((shell, shells));
    // The remaining ssh process has the lowest priority, so it does not delay other work.
    assert!(!Path::new("/proc/self/stat").exists() || sshd.priorities() == ["19"], "{:?}", sshd.priorities());
    gone().await;
}

#[tokio::test]
async fn a_long_path_is_no_place_for_a_socket_and_nothing_is_left_in_tmp() {
    let Some(sshd) = Sshd::start() else { return };
    let long = sshd.path("a-folder-of-a-run-with-a-name-that-no-socket-can-have-behind-it");
    let options = SshOptions {
        config: Some(sshd.path("config")),
        sockets: Some(long.clone()),
        ..SshOptions::default()
    };
    let shells = SshShells::new(options);
    let ours = format!("kup-{}-", std::process::id());
    let there = || {
        let names = fs::read_dir("/tmp").unwrap().map(|e| e.unwrap().file_name().into_string().unwrap());
        names.filter(|n| n.starts_with(&ours)).count()
    };
    // An earlier process with the same id may have been killed and left its directory.
    let before = there();
    let shell = shells.on("node");
    assert!(shell.run(&Command::read(["true"])).await.unwrap().ok());
    assert!(there() == before + 1 && !long.exists());
    drop((shells, shell));
    assert_eq!(there(), before);
}

#[tokio::test]
async fn a_login_that_ignores_the_command_is_no_success() {
    let Some(sshd) = Sshd::with(&["ForceCommand=echo 0"]) else { return };
    let error = sshd.shell().1.read("/etc/passwd").await.unwrap_err().to_string();
    assert!(error.contains("without running the command"), "{error}");
}
