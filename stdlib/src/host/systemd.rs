//! Reads and restarts the systemd units of a host.

use runtime::port::{Command, ShellError};

use crate::host::binary::exec_words;
use crate::host::flags::{self, Flags};
use crate::host::unit_log::with_journal;
use crate::host::{Host, failure};
use crate::scripts;
use crate::verb::Result;

/// Returns the command that prints properties of a unit. Commas separate their names.
pub fn show(unit: &str, properties: &str) -> Command {
    Command::read(["systemctl", "show", unit, "-p", properties])
}

/// Returns the command that shows properties of a unit after the clocks of its host, which [`times`] needs.
pub(crate) fn show_with_times(unit: &str, properties: &str) -> Command {
    Command::read(scripts::SHOW_UNIT.argv(&[unit, properties]))
}

/// Returns a property in the output of `systemctl show`; empty if it is not there.
pub(crate) fn property<'a>(shown: &'a str, name: &str) -> &'a str {
    let value = |line: &'a str| line.strip_prefix(name)?.strip_prefix('=');
    shown.lines().find_map(value).unwrap_or_default()
}

/// Returns the state of a unit in this output: `active (running)`.
pub(crate) fn state(shown: &str) -> String {
    failure::printable(&format!("{} ({})", property(shown, "ActiveState"), property(shown, "SubState")))
}

/// Returns the environment files in this output.
pub(crate) fn environment_files(shown: &str) -> impl Iterator<Item = &str> {
    let lines = shown.lines().filter_map(|line| line.strip_prefix("EnvironmentFiles="));
    lines.filter_map(|line| line.split(" (").next()).filter(|path| !path.is_empty())
}

/// Returns the current time and the start time of a process, in seconds. The input has the current time, the seconds since
/// boot, and the microseconds from boot to the start of the process.
pub(crate) fn times(said: &str) -> Option<(i64, i64)> {
    let mut lines = said.lines();
    let now: f64 = lines.next()?.trim().parse().ok()?;
    let up: f64 = lines.next()?.split_whitespace().next()?.parse().ok()?;
    let start: f64 = property(said, "ActiveEnterTimestampMonotonic").parse().ok()?;
    // 0 means that the process has never started.
    (start > 0.0).then(|| (now as i64, (now - (up - start / 1e6)).floor() as i64))
}

/// Restarts a unit.
pub async fn restart(host: &Host, unit: &str, options: &[&str]) -> Result<()> {
    let argv = ["systemctl", "restart"].into_iter().chain(options.iter().copied()).chain([unit]);
    let output = host.run(Command::change(argv)).await?;
    if output.ok() {
        return Ok(());
    }
    let failure = failure::classify(&format!("systemctl restart {unit}"), &output);
    Err(with_journal(host, failure, unit).await)
}

/// Returns the flags of a unit, from the output of `systemctl show`. If its command has variables, only its process knows them.
pub(crate) async fn flags_of(host: &Host, shown: &str) -> Result<Flags, ShellError> {
    let start = property(shown, "ExecStart");
    let pid = property(shown, "MainPID");
    if start.contains('$') {
        let process = host.shell.run(&Command::read(["cat", &format!("/proc/{pid}/cmdline")])).await?;
        if process.ok() {
            return Ok(flags::of_words(process.stdout.split('\0').map(str::to_string)));
        }
    }
    Ok(flags::of_words(exec_words(start).map(str::to_string)))
}
