//! Runs commands on a node as transient systemd units. They continue after a lost connection or a
//! crash of kup, and are never started twice.
//!
//! ```text
//! begin: mkdir /run/kup, systemd-run --unit=kup-RUN-STEP-ATTEMPT     (if the unit exists: follow it)
//! poll:  systemctl show -> running | ended: read the output | missing: the result is unknown
//! clean: rm, stop, reset-failed                    once the result is in the journal
//! ```
//!
//! Invariant: an ended unit is only removed when its result is in the journal or no longer matters.
//! If kup crashes before that, the next process reads the same result.
//!
//! The name of the unit consists of the run, the step's key and the attempt. Another process therefore finds the same unit after a crash.
//!
//! Messages show the parameter `what` as it is: words such as "the download", or a command in backticks.

use std::time::Duration;

use async_trait::async_trait;
use dsl::value::Value;
use engine::inventory::Node;
use engine::problem::Failure;
use runtime::action::{BackgroundWork, Context, Progress};
use runtime::failed_read::OrLog;
use runtime::logs::{self, NodeLog};
use runtime::port::{Command, Output, Ports, ShellError, SshFault};
use serde::{Deserialize, Serialize};

use crate::host::systemd::{self, property};
use crate::host::{Host, failure, hash, is_away, unit_log};
use crate::verb::{Result, next_poll};
use crate::{args, handle};

/// The folder for the output of the units.
pub(crate) const FOLDER: &str = "/run/kup";

/// How often a unit is polled.
const POLL_INTERVAL: Duration = Duration::from_secs(1);

/// How long a node has to list its units.
const LIST_TIMEOUT: Duration = Duration::from_secs(10);

/// The handle of a unit. A verb can add its own fields.
#[derive(Default, Serialize, Deserialize)]
#[serde(default)]
struct Handle {
    /// The name of the unit, without the run.
    unit: Option<String>,
}

/// The state of a unit.
#[derive(Debug)]
pub(crate) enum UnitState {
    /// The unit is running. Contains the last line of its output.
    Runs(String),
    /// The unit has ended. Its output stays readable until it is cleaned up.
    Ended(Output),
    /// The node does not answer, so the state is unknown.
    Away,
}

/// Returns a short name for the step that is the same in every process.
pub fn step_hash(cx: &Context) -> String {
    hash::of(&cx.key)[..10].to_string()
}

/// Returns the name of a file that belongs to the step in this run.
pub(crate) fn step_file(cx: &Context, ending: &str) -> String {
    format!("{}-{}.{ending}", cx.run_id, step_hash(cx))
}

/// Returns the handle of an attempt's unit. It does not contain the run ID, so that two identical runs have identical journals.
pub(crate) fn handle_of(cx: &Context, attempt: u32) -> Value {
    handle::write(&Handle { unit: Some(format!("{}-{attempt}", step_hash(cx))) })
}

/// Finds the unit of this step: that of this attempt, or that of an earlier attempt which timed out
/// but is still running. Returns its handle.
pub(crate) async fn find(cx: &Context, host: &Host) -> Result<Option<Value>> {
    for attempt in (1..=cx.attempt).rev() {
        let handle = handle_of(cx, attempt);
        let unit = unit_name(cx, &handle)?;
        match state(host, &unit).await.map_err(|error| failure::shell(&error))? {
            Some(properties) if attempt == cx.attempt || !properties.ended() => return Ok(Some(handle)),
            // The earlier attempt has failed, and the step was checked again since. Its result no longer matters.
            Some(properties) => remove(host, &unit, &properties).await,
            None => {}
        }
    }
    Ok(None)
}

/// Does the same if the step is `long`. Other steps have no unit.
pub(crate) async fn find_if_long(cx: &Context, host: &Host) -> Result<Option<Value>> {
    if cx.long { find(cx, host).await } else { Ok(None) }
}

/// Finds the newest unit of this step, running or ended. This is for callers that know that the result has not been read yet.
pub(crate) async fn find_any(cx: &Context, host: &Host) -> Result<Option<Value>> {
    for attempt in (1..=cx.attempt).rev() {
        let handle = handle_of(cx, attempt);
        let unit = unit_name(cx, &handle)?;
        if state(host, &unit).await.map_err(|error| failure::shell(&error))?.is_some() {
            return Ok(Some(handle));
        }
    }
    Ok(None)
}

/// Finds the running units of steps.
pub(crate) struct RunningUnits;

#[async_trait]
impl BackgroundWork for RunningUnits {
    async fn is_running(&self, cx: &Context) -> Result<bool> {
        // This machine and Windows have no units.
        let Some(host) = Host::of(cx).ok().filter(|host| !host.is_local()) else { return Ok(false) };
        for attempt in (1..=cx.attempt).rev() {
            let unit = unit_name(cx, &handle_of(cx, attempt))?;
            let found = state(&host, &unit).await.map_err(|error| failure::shell(&error))?;
            if found.is_some_and(|properties| !properties.ended()) {
                return Ok(true);
            }
        }
        Ok(false)
    }
}

/// Returns the running units of all runs. `files` are those in [`FOLDER`].
pub(crate) async fn running_units(host: &Host, files: &[String]) -> Result<Vec<String>> {
    let mut running = Vec::new();
    for unit in
        files.iter().filter_map(|file| file.strip_suffix(".out")).filter(|unit| unit.starts_with("kup-"))
    {
        let found = state(host, unit).await.map_err(|error| failure::shell(&error))?;
        if found.is_some_and(|properties| !properties.ended()) {
            running.push(format!("{unit}.service"));
        }
    }
    Ok(running)
}

/// Returns a unit that another run has started on a node, and that still runs. A run cannot change a node that does not answer.
pub async fn unit_of_other_run(ports: &Ports, node: &Node, run: &str) -> Option<String> {
    let list =
        Command::read(["systemctl", "list-units", "--state=running", "--plain", "--no-legend", "kup-[0-9]*"]);
    let host = Host::on(ports, node);
    let listed = tokio::time::timeout(LIST_TIMEOUT, host.ask(list)).await.ok()?.or_log()?;

    let own = format!("kup-{run}-");
    let mut units = listed.lines().filter_map(|line| line.split_whitespace().next());
    units.find(|unit| unit.starts_with("kup-") && !unit.starts_with(&own)).map(failure::printable)
}

/// Removes the units of this attempt and of earlier ones, except those that are still running: the step has timed out, and its
/// next attempt follows the unit. Errors never fail the step, because the files are in /run and disappear at the next boot.
pub async fn clean(cx: &Context) {
    let Some(host) = Host::of(cx).ok().filter(|host| !host.is_local()) else { return };
    for attempt in (1..=cx.attempt).rev() {
        let Ok(unit) = unit_name(cx, &handle_of(cx, attempt)) else { return };
        match state(&host, &unit).await {
            Ok(Some(properties)) if properties.ended() => remove(&host, &unit, &properties).await,
            Ok(_) => {}
            Err(error) => {
                tracing::debug!(host = host.name, %error, "a unit was not cleaned up");
                return;
            }
        }
    }
}

/// Starts a command, or returns its handle if this attempt has already started it.
pub(crate) async fn begin(cx: &Context, host: &Host, command: &Command) -> Result<Value> {
    // A unit of an earlier attempt may still be running. The command must never run twice at the same time.
    if cx.attempt > 1
        && let Some(handle) = find(cx, host).await?
    {
        return Ok(handle);
    }
    let handle = handle_of(cx, cx.attempt);
    let unit = unit_name(cx, &handle)?;
    host.make_folder(FOLDER).await?;
    for _ in 0..2 {
        match host.shell.run(&systemd_run(&unit, command)).await {
            Ok(output) if output.ok() => return Ok(handle),
            // systemd-run failed: the unit already exists, or systemd cannot start it.
            Ok(output) => match state(host, &unit).await {
                Ok(Some(_)) => return Ok(handle),
                Ok(None) | Err(_) => return Err(failure::classify("systemd-run", &output)),
            },
            // The connection was lost, but the command may have started. Check before starting it again.
            Err(ShellError::Lost { .. }) => match state(host, &unit).await {
                Ok(None) => continue,
                // If the node does not answer, the next poll finds out whether the unit exists.
                Ok(Some(_)) | Err(_) => return Ok(handle),
            },
            Err(error) => return Err(failure::shell(&error)),
        }
    }
    let text = format!("lost the connection to {} twice while starting a command", host.name);
    Err(Failure::transient(text))
}

/// Returns the state of a unit. If the unit no longer exists, this is a failure with an unknown
/// result: the node was rebooted, or someone removed the unit.
pub(crate) async fn poll(cx: &Context, host: &Host, handle: &Value, what: &str) -> Result<UnitState> {
    let unit = unit_name(cx, handle)?;
    let properties = match state(host, &unit).await {
        Ok(Some(properties)) => properties,
        Ok(None) => {
            return Err(Failure::unknown(format!("{} no longer has a record of {what}", host.name))
                .with_hint(format!("check `uptime` on {}: it may have rebooted", host.name)));
        }
        Err(error) if is_away(&error) => return Ok(UnitState::Away),
        Err(error) => return Err(failure::shell(&error)),
    };
    let sensitive = args::is_true(cx, "sensitive");
    if !properties.ended() {
        // After a timeout, nothing else reads the output so far.
        let print = Command::read(["cat", &path(&unit, "out"), &path(&unit, "err")]).as_root();
        logs::on_failure(NodeLog {
            node: host.name.clone(),
            source: unit.clone(),
            command: Command { sensitive, ..print },
        });

        let tail = Command::read(["tail", "-c", "4096", &path(&unit, "out")]).as_root();
        return Ok(match host.shell.run(&tail).await {
            Ok(output) => UnitState::Runs(last_line(&cx.secrets.mask(output.stdout))),
            Err(_) => UnitState::Away,
        });
    }

    let mut output = Output { code: properties.code(), ..Output::default() };
    for (stream, name) in [(&mut output.stdout, "out"), (&mut output.stderr, "err")] {
        match host.shell.read(&path(&unit, name)).await {
            Ok(bytes) => *stream = String::from_utf8_lossy(&bytes.unwrap_or_default()).into_owned(),
            Err(error) if is_away(&error) => return Ok(UnitState::Away),
            Err(error) => return Err(failure::shell(&error)),
        }
    }

    unit_log::log_failed_jobs(host, &output);
    if let Some(node) = &host.node {
        let logged = if sensitive { &output.hidden() } else { &output };
        cx.ports.shells.unit_has_ended(&node.ssh, &unit, logged);
    }
    Ok(UnitState::Ended(output))
}

/// Polls the command of a step. When it has ended, `ended` makes the progress of the step from its output.
pub(crate) async fn follow(
    cx: &Context,
    handle: &Value,
    what: &str,
    ended: impl AsyncFnOnce(Host, Output) -> Result<Progress>,
) -> Result<Progress> {
    let host = Host::of(cx)?;
    match poll(cx, &host, handle, what).await? {
        UnitState::Ended(output) => ended(host, output).await,
        unit => Ok(pending(cx, handle, &host, what, &unit)),
    }
}

/// Returns the progress of a running command: its last output, or that the node does not answer.
pub(crate) fn pending(cx: &Context, handle: &Value, host: &Host, what: &str, unit: &UnitState) -> Progress {
    let reason = match unit {
        UnitState::Away => host.no_answer(),
        UnitState::Runs(line) if line.is_empty() => format!("{what} is running").into(),
        UnitState::Runs(line) => line.as_str().into(),
        UnitState::Ended(_) => format!("{what} has finished").into(),
    };
    Progress::Pending { handle: handle.clone(), reason, again: next_poll(cx, POLL_INTERVAL) }
}

/// Returns the progress of a command that has just started, or that an earlier process has started.
pub(crate) fn started(cx: &Context, handle: &Value, host: &Host, what: &str) -> Progress {
    pending(cx, handle, host, what, &UnitState::Runs(String::new()))
}

/// Starts a command and returns its progress.
pub(crate) async fn start(cx: &Context, host: &Host, command: &Command, what: &str) -> Result<Progress> {
    Ok(started(cx, &begin(cx, host, command).await?, host, what))
}

/// The output of `systemctl show` for a unit that exists.
struct UnitProperties(String);

impl UnitProperties {
    fn of(&self, name: &str) -> &str {
        property(&self.0, name)
    }

    /// Returns whether the command has ended. With RemainAfterExit, a successful unit stays `active (exited)`.
    fn ended(&self) -> bool {
        matches!(self.of("ActiveState"), "failed" | "inactive") || self.of("SubState") == "exited"
    }

    /// Returns the exit code, or 128 + n if signal n ended the command.
    fn code(&self) -> i32 {
        let status = self.of("ExecMainStatus").parse().unwrap_or(0);
        match self.of("ExecMainCode") {
            "2" | "3" | "killed" | "dumped" => 128 + status,
            _ if status == 0 && !matches!(self.of("Result"), "" | "success") => 1,
            _ => status,
        }
    }
}

/// Reads the properties of a unit, or returns `None` if it does not exist.
async fn state(host: &Host, unit: &str) -> Result<Option<UnitProperties>, ShellError> {
    let wanted = "LoadState,ActiveState,SubState,Result,ExecMainCode,ExecMainStatus";
    let output = host.shell.run(&systemd::show(&format!("{unit}.service"), wanted)).await?;
    match property(&output.stdout, "LoadState") {
        // systemd itself does not answer, for example while it re-executes. The caller tries again later.
        "" => Err(ShellError::Unreachable {
            host: host.name.clone(),
            reason: failure::tail(&failure::said(&output)),
            by_hand: String::new(),
            obstacle: SshFault::NoAnswer,
        }),
        "not-found" => Ok(None),
        _ => Ok(Some(UnitProperties(output.stdout))),
    }
}

/// Removes an ended unit and its output. The unit is removed last, so that it is found again if kup crashes in between.
async fn remove(host: &Host, unit: &str, properties: &UnitProperties) {
    let service = format!("{unit}.service");
    let mut commands = vec![
        Command::change(["rm", "-f", &path(unit, "out"), &path(unit, "err")]),
        Command::change(["systemctl", "stop", &service]),
    ];
    if properties.of("ActiveState") == "failed" {
        commands.push(Command::change(["systemctl", "reset-failed", &service]));
    }
    for command in commands {
        if let Err(error) = host.shell.run(&command).await {
            tracing::debug!(host = host.name, %error, "a unit was not cleaned up");
            return;
        }
    }
}

fn systemd_run(unit: &str, command: &Command) -> Command {
    let mut argv = vec!["systemd-run".to_string(), format!("--unit={unit}")];
    let out = format!("StandardOutput=file:{}", path(unit, "out"));
    let err = format!("StandardError=file:{}", path(unit, "err"));
    argv.extend(["-p", "RemainAfterExit=yes", "-p", &out, "-p", &err].map(String::from));
    argv.extend(command.env.iter().map(|(name, value)| format!("--setenv={name}={value}")));
    // Unlike sudo, systemd does not set HOME for a unit. kup matches English messages, so the locale is C.
    argv.extend(
        ["--setenv=HOME=/root", "--setenv=LC_ALL=C", "--setenv=LANGUAGE=", "-q", "--"].map(String::from),
    );
    if command.argv.first().is_some_and(|program| program.contains('$')) {
        // systemd does not expand variables in the name of the program, but it does in all other words.
        argv.push("env".to_string());
    }
    argv.extend(command.argv.iter().map(|word| verbatim(word)));
    Command { passes_umask: command.passes_umask, ..Command::change(argv) }
}

/// Escapes a word so that systemd passes it on unchanged. systemd expands variables in the words of a command, and
/// replaces unknown ones by nothing (systemd-run(1)): `rm -rf ${dir}/*` would become `rm -rf /*`. It only expands `%`
/// in unit files, so neither here nor in `--setenv` (systemd: src/core/dbus-execute.c). The option
/// `--expand-environment=no` only exists since v254.
pub(crate) fn verbatim(word: &str) -> String {
    word.replace('$', "$$")
}

/// Returns the name of the unit in a handle.
pub(crate) fn unit_name(cx: &Context, handle: &Value) -> Result<String> {
    match handle::read::<Handle>(handle)?.unit {
        Some(unit) => Ok(format!("kup-{}-{unit}", cx.run_id)),
        None => Err(Failure::last("this step's saved state in the journal has no unit name")),
    }
}

fn path(unit: &str, stream: &str) -> String {
    format!("{FOLDER}/{unit}.{stream}")
}

fn last_line(text: &str) -> String {
    let lines = text.lines().rev().map(failure::printable);
    let mut lines = lines.map(|line| line.trim().chars().take(160).collect::<String>());
    lines.find(|line| !line.is_empty()).unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use engine::problem::FailureClass;

    use super::*;
    use crate::testing::fixture::Fixture;

    const SHOW: &str = "systemctl show kup-r1-a2906e1d50-1.service -p LoadState,ActiveState,SubState,Result,ExecMainCode,ExecMainStatus";
    const RUN: &str = "systemd-run --unit=kup-r1-a2906e1d50-1 -p RemainAfterExit=yes -p StandardOutput=file:/run/kup/kup-r1-a2906e1d50-1.out -p StandardError=file:/run/kup/kup-r1-a2906e1d50-1.err --setenv=HOME=/root --setenv=LC_ALL=C --setenv=LANGUAGE= -q -- kubeadm upgrade node";
    const GONE: &str = "LoadState=not-found\nActiveState=inactive\nSubState=dead\n";
    const RUNS: &str = "LoadState=loaded\nActiveState=active\nSubState=running\nResult=success\n";

    fn command() -> Command {
        Command::change(["kubeadm", "upgrade", "node"])
    }

    #[tokio::test]
    async fn the_result_stays_until_the_unit_is_cleaned_up() {
        let fixture = Fixture::default()
            .says(SHOW, RUNS)
            .says(
                SHOW,
                "LoadState=loaded\nActiveState=failed\nSubState=failed\nResult=exit-code\nExecMainCode=1\nExecMainStatus=2\n",
            )
            .says("tail -c 4096 /run/kup/kup-r1-a2906e1d50-1.out", "[upgrade] one\n[upgrade] two\n\n")
            .file("/run/kup/kup-r1-a2906e1d50-1.err", "broken");
        let cx = fixture.step(&[]);
        let host = Host::of(&cx).unwrap();
        let handle = begin(&cx, &host, &command()).await.unwrap();
        assert!(
            matches!(poll(&cx, &host, &handle, "x").await, Ok(UnitState::Runs(line)) if line == "[upgrade] two")
        );
        // If kup crashes before the result is in the journal, the next process reads the same result.
        for _ in 0..2 {
            let Ok(UnitState::Ended(output)) = poll(&cx, &host, &handle, "x").await else { panic!() };
            assert_eq!((output.code, output.stderr.as_str()), (2, "broken"));
        }
        clean(&cx).await;
        expect_test::expect![[r#"
            mkdir -p -m 0700 /run/kup
            systemd-run --unit=kup-r1-a2906e1d50-1 -p RemainAfterExit=yes -p StandardOutput=file:/run/kup/kup-r1-a2906e1d50-1.out -p StandardError=file:/run/kup/kup-r1-a2906e1d50-1.err --setenv=HOME=/root --setenv=LC_ALL=C --setenv=LANGUAGE= -q -- kubeadm upgrade node
            systemctl show kup-r1-a2906e1d50-1.service -p LoadState,ActiveState,SubState,Result,ExecMainCode,ExecMainStatus
            tail -c 4096 /run/kup/kup-r1-a2906e1d50-1.out
            systemctl show kup-r1-a2906e1d50-1.service -p LoadState,ActiveState,SubState,Result,ExecMainCode,ExecMainStatus
            systemctl show kup-r1-a2906e1d50-1.service -p LoadState,ActiveState,SubState,Result,ExecMainCode,ExecMainStatus
            systemctl show kup-r1-a2906e1d50-1.service -p LoadState,ActiveState,SubState,Result,ExecMainCode,ExecMainStatus
            rm -f /run/kup/kup-r1-a2906e1d50-1.out /run/kup/kup-r1-a2906e1d50-1.err
            systemctl stop kup-r1-a2906e1d50-1.service
            systemctl reset-failed kup-r1-a2906e1d50-1.service
        "#]]
        .assert_eq(&fixture.sent());
    }

    #[tokio::test]
    async fn only_the_unit_of_another_run_is_in_the_way() {
        let list = "systemctl list-units --state=running --plain --no-legend kup-[0-9]*";
        let fixture =
            Fixture::default().says(list, "kup-1-a2906e1d50-1.service loaded active running kubeadm\n");
        let cx = fixture.step(&[]);
        let node = &cx.inventory.nodes[0];
        assert_eq!(unit_of_other_run(&cx.ports, node, "1").await, None);
        assert_eq!(unit_of_other_run(&cx.ports, node, "2").await.unwrap(), "kup-1-a2906e1d50-1.service");
    }

    #[tokio::test]
    async fn cleans_up_ended_units_of_earlier_attempts() {
        let ended = "LoadState=loaded\nActiveState=active\nSubState=exited\n";
        let show = |attempt: u32| SHOW.replace("50-1", &format!("50-{attempt}"));
        let fixture = Fixture::default().says(&show(1), ended).says(&show(2), RUNS).says(&show(3), GONE);
        let mut cx = fixture.step(&[]);
        cx.attempt = 3;
        clean(&cx).await;
        let sent = fixture.sent();
        let changes: Vec<&str> = sent.lines().filter(|line| !line.contains(" show ")).collect();
        assert_eq!(
            changes,
            [
                "rm -f /run/kup/kup-r1-a2906e1d50-1.out /run/kup/kup-r1-a2906e1d50-1.err",
                "systemctl stop kup-r1-a2906e1d50-1.service"
            ]
        );
    }

    #[test]
    fn passes_the_words_of_a_command_unchanged() {
        let sent = |argv: &[&str]| {
            let words = systemd_run("u", &Command::change(argv.iter().copied())).argv;
            let at = words.iter().position(|word| word == "--").unwrap();
            words[at + 1..].to_vec()
        };
        assert_eq!(
            sent(&["sh", "-c", "rm -rf ${dir}/* $x $$ 100%"]),
            ["sh", "-c", "rm -rf $${dir}/* $$x $$$$ 100%"]
        );
        assert_eq!(sent(&["/opt/$x/tool", "$y"]), ["env", "/opt/$$x/tool", "$$y"]);
    }

    async fn begun(fixture: &Fixture) -> usize {
        let cx = fixture.step(&[]);
        let host = Host::of(&cx).unwrap();
        begin(&cx, &host, &command()).await.unwrap();
        fixture.sent().lines().filter(|line| line.starts_with("systemd-run")).count()
    }

    #[tokio::test]
    async fn a_lost_connection_does_not_start_a_unit_twice() {
        assert_eq!(begun(&Fixture::default().loses(RUN).says(SHOW, RUNS)).await, 1);
        assert_eq!(begun(&Fixture::default().loses(RUN).misses(SHOW)).await, 1);
        assert_eq!(begun(&Fixture::default().loses(RUN).says(RUN, "").says(SHOW, GONE)).await, 2);
    }

    #[tokio::test]
    async fn follows_an_existing_unit() {
        let refuses =
            Fixture::default().ends(RUN, 1, "", "Failed to start transient service unit").says(SHOW, RUNS);
        assert_eq!(begun(&refuses).await, 1);
    }

    #[tokio::test]
    async fn does_not_start_a_second_unit_after_a_timeout() {
        let fixture = Fixture::default().says(SHOW, RUNS).says(&SHOW.replace("50-1", "50-2"), GONE);
        let mut cx = fixture.step(&[]);
        let first = handle_of(&cx, cx.attempt);
        cx.attempt = 2;
        let host = Host::of(&cx).unwrap();
        assert_eq!(begin(&cx, &host, &command()).await, Ok(first));
        assert!(!fixture.sent().contains("systemd-run"));
    }

    #[tokio::test]
    async fn waits_for_a_node_that_does_not_answer() {
        let fixture = Fixture::default().misses(SHOW).says(SHOW, GONE);
        let cx = fixture.step(&[]);
        let host = Host::of(&cx).unwrap();
        let handle = handle_of(&cx, cx.attempt);
        assert!(matches!(poll(&cx, &host, &handle, "x").await, Ok(UnitState::Away)));
        assert_eq!(poll(&cx, &host, &handle, "x").await.unwrap_err().class, FailureClass::Unknown);
    }
}
