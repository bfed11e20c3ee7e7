//! `run script`: runs a script from the folder of the playbook.

use async_trait::async_trait;
use dsl::value::Value;
use engine::problem::Failure;
use runtime::action::{Action, Check, Context, Progress};
use runtime::port::Command;

use crate::commands::run_once;
use crate::host::{Host, background};
use crate::verb::Result;
use crate::{args, document};

/// The shells that read the `\r` of a Windows line end as a part of the line. Other interpreters, such as Python, ignore it.
const SHELLS: [&str; 6] = ["sh", "ash", "bash", "dash", "ksh", "zsh"];

pub(crate) struct RunScript;

#[async_trait]
impl Action for RunScript {
    fn lines(&self) -> &'static [&'static str] {
        &["unless"]
    }

    async fn check(&self, cx: &Context) -> Result<Check> {
        let check = run_once::check(cx).await?;
        if matches!(check, Check::Needs { .. }) {
            read(cx, "file").await?;
        }
        Ok(check)
    }

    async fn start(&self, cx: &Context, _: &Value) -> Result<Progress> {
        let host = Host::of(cx)?;
        let mut argv = bring(cx, &host, "file").await?;
        let file = args::path(cx, "file")?.display().to_string();
        let path = argv.last().cloned();
        argv.extend(args::words(cx, "args")?);
        let progress = run_once::start(cx, &host, argv).await;
        // A local script has ended by now. If its copy stays, this does no harm.
        if let Some(copy) = path.filter(|path| host.is_local() && *path != file) {
            let _ = host.run(Command { root: false, ..Command::change(["rm", "-f", &copy]) }).await;
        }
        progress
    }

    async fn poll(&self, cx: &Context, handle: &Value) -> Result<Progress> {
        run_once::poll(cx, handle).await
    }

    async fn clean(&self, cx: &Context) {
        background::clean(cx).await;
    }
}

/// Reads the script in an argument. Returns its path on this machine and its text. Fails if a shell would misread it.
pub(crate) async fn read(cx: &Context, argument: &str) -> Result<(String, String)> {
    let file = args::path(cx, argument)?.display().to_string();
    let Some(script) = document::read(cx, &file).await? else {
        return Err(document::missing(&file, "paths are relative to the playbook's directory"));
    };
    let has_windows_line_ends = script.split_once('\n').is_some_and(|(first, _)| first.ends_with('\r'));
    if has_windows_line_ends && is_for_shell(&script) {
        // For example, bash does not know the option in `set -e\r`, and continues after an error.
        let text = format!("{file} has Windows (CRLF) line endings, which break shell scripts");
        let hint = format!("convert them: `perl -pi -e 's/\\r$//' '{file}'`");
        return Err(Failure::last(text).with_hint(hint).for_certain());
    }
    Ok((file, script))
}

/// Copies the script in an argument to a host, and returns the command that runs it there.
pub(crate) async fn bring(cx: &Context, host: &Host, argument: &str) -> Result<Vec<String>> {
    let (file, script) = read(cx, argument).await?;
    let path = if host.is_local() {
        document::no_pipe(&file)?;
        local(cx, host, file, &script).await?
    } else {
        host.make_folder(background::FOLDER).await?;
        let path = format!("{}/{}", background::FOLDER, background::step_file(cx, "script"));
        host.write(&path, &script, 0o700).await?;
        path
    };
    let mut argv = interpreter(&script);
    argv.push(path);
    Ok(argv)
}

/// Returns a local file with exactly this text. It is a copy if the script has a byte-order mark or another encoding, which
/// the interpreter would misread. If possible, the copy is in the same folder, because a script may use the files next to it.
async fn local(cx: &Context, host: &Host, file: String, script: &str) -> Result<String> {
    if host.shell.read(&file).await.is_ok_and(|bytes| bytes.as_deref() == Some(script.as_bytes())) {
        return Ok(file);
    }
    let name = format!("kup-{}", background::step_file(cx, "script"));
    let beside = format!("{}/.{name}", file.rsplit_once('/').map_or(".", |(folder, _)| folder));
    if host.write(&beside, script, 0o700).await.is_ok() {
        return Ok(beside);
    }
    let elsewhere = format!("/var/tmp/{name}");
    host.write(&elsewhere, script, 0o700).await.map(|()| elsewhere)
}

/// Returns the interpreter in the script's first line, or else `sh`. The script is not executed
/// directly, because /run is mounted with noexec on Debian and Ubuntu.
fn interpreter(script: &str) -> Vec<String> {
    let named = script.lines().next().and_then(|line| line.strip_prefix("#!")).map(str::trim);
    match named {
        None | Some("") => vec!["sh".to_string()],
        // Like the kernel, this passes everything after the interpreter as a single argument.
        Some(line) => line.splitn(2, char::is_whitespace).map(|word| word.trim().to_string()).collect(),
    }
}

/// Returns whether a shell runs the script: directly, or through `env`.
fn is_for_shell(script: &str) -> bool {
    let interpreter = interpreter(script);
    let mut words = interpreter.iter().flat_map(|word| word.split_whitespace());
    words.any(|word| SHELLS.contains(&word.rsplit('/').next().unwrap_or(word)))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::fixture::{Fixture, perform};

    #[tokio::test]
    async fn copies_a_script_and_runs_it_with_its_interpreter() {
        let fixture = Fixture::default()
            .file("/playbooks/fix.py", "#!/usr/bin/env python3\nprint(1)\n")
            .says("/usr/bin/env python3 /run/kup/r1-a2906e1d50.script", "1\n");
        let cx = fixture.step(&[("file", Value::Path("fix.py".into())), ("args", Value::List(Vec::new()))]);
        assert_eq!(perform(&RunScript, &cx).await, Ok(Value::Text("1".into())));
        expect_test::expect![[r#"
            mkdir -p -m 0700 /run/kup
            write /run/kup/r1-a2906e1d50.script 700
            write /var/lib/kup/r1-a2906e1d50.once 600
            /usr/bin/env python3 /run/kup/r1-a2906e1d50.script
            write /var/lib/kup/r1-a2906e1d50.once 600
        "#]]
        .assert_eq(&fixture.sent());
    }

    #[tokio::test]
    async fn each_argument_is_one_word() {
        let script = "/run/kup/r1-a2906e1d50.script";
        let fixture = Fixture::default()
            .file("/playbooks/fix.sh", "echo \"$1\"\n")
            .says(&format!("sh {script} 2.1.4 a $b; c"), "2.1.4\n");
        let args = ["2.1.4", "a $b; c"].map(|arg| Value::Text(arg.into()));
        let cx = fixture.step(&[("file", Value::Path("fix.sh".into())), ("args", Value::List(args.into()))]);
        assert_eq!(perform(&RunScript, &cx).await, Ok(Value::Text("2.1.4".into())));
    }

    #[tokio::test]
    async fn a_plan_reports_a_missing_script_unless_the_work_is_done() {
        let file = ("file", Value::Path("./fix.sh".into()));
        let failure =
            RunScript.check(&Fixture::default().step(std::slice::from_ref(&file))).await.unwrap_err();
        assert_eq!((failure.message.as_str(), failure.certain), ("/playbooks/fix.sh does not exist", true));
        let fixture = Fixture::default().says("sh -c test -e /fixed", "");
        let cx = fixture.step(&[file, ("unless", Value::Text("test -e /fixed".into()))]);
        assert!(matches!(RunScript.check(&cx).await, Ok(Check::Done(_))));
    }

    #[tokio::test]
    async fn refuses_windows_line_ends_only_if_a_shell_reads_them() {
        for (script, is_refused) in [
            ("set -e\r\nfalse\r\n", true),
            ("#!/bin/bash\r\nset -e\r\n", true),
            ("#!/usr/bin/env -S bash -e\r\nfalse\r\n", true),
            ("#!/usr/bin/env python3\r\nprint(1)\r\n", false),
            ("#!/bin/sh\nprintf 'a\r\n'\n", false),
        ] {
            let fixture = Fixture::default().file("/playbooks/fix.sh", script);
            let cx = fixture.step(&[("file", Value::Path("fix.sh".into()))]);
            let failure = RunScript.check(&cx).await.err();
            let found = failure.map(|failure| format!("{} <- {}", failure.message, failure.hint));
            let why = "/playbooks/fix.sh has Windows (CRLF) line endings, which break shell scripts \
                       <- convert them: `perl -pi -e 's/\\r$//' '/playbooks/fix.sh'`";
            assert_eq!(found.as_deref(), is_refused.then_some(why), "{script:?}");
        }
    }
}
