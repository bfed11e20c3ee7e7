//! Decides whether a service that runs the installed version must restart. It need not if the run has not changed its node, and
//! its process is newer than its program and its files. kup cannot know every file that a service reads, so any change counts.

use runtime::action::{Check, Context};
use runtime::port::Command;

use crate::host::binary::exec_path;
use crate::host::systemd::{self, flags_of};
use crate::host::{Host, failure};
use crate::verb::{Result, done, needs};

/// The properties of a unit that give its start and its files.
const PROPERTIES: &str =
    "ActiveEnterTimestampMonotonic,MainPID,ExecStart,FragmentPath,DropInPaths,EnvironmentFiles";

/// The flags that name settings which a component reads only when it starts. It reloads certificates while it runs.
const SETTINGS: [&str; 2] = ["config", "config-dir"];

/// The error of the start time, in seconds. It is computed from two clocks, and file times have no fractions.
const PRECISION: i64 = 1;

/// Returns the answer of a check before the restart of a unit that runs the installed version. `files` are further files that
/// it reads, and `note` says which version runs.
pub async fn check(cx: &Context, host: &Host, unit: &str, files: &[&str], note: String) -> Result<Check> {
    if cx.has_new_settings {
        return Ok(needs("", "new settings"));
    }
    let shown = host.run(systemd::show_with_times(unit, PROPERTIES)).await?.stdout;
    // systemd keeps the time of the last start after the process has ended.
    if systemd::property(&shown, "MainPID") == "0" {
        return Ok(needs(format!("{unit} is not running"), "restarted"));
    }
    let Some((_, started)) = systemd::times(&shown) else {
        return Ok(needs(format!("systemd reports no start time for {unit}"), "restarted"));
    };
    let flags = flags_of(host, &shown).await.map_err(|error| failure::shell(&error))?;
    // systemd does not list a new drop-in before its next reload, but the folder shows the change.
    let drop_ins = format!("/etc/systemd/system/{unit}.service.d");
    let mut paths = files_of_unit(&shown);
    paths.push(&drop_ins);
    paths.extend(SETTINGS.iter().filter_map(|flag| flags.get(*flag)).map(String::as_str));
    paths.extend(files);

    let newest = change_times(host, &paths).await?.into_iter().max();
    Ok(match newest {
        None => needs(format!("cannot read the modification times of the {unit} files"), "restarted"),
        Some((changed, path)) if changed > started + PRECISION => {
            needs(format!("{} changed after the process started", failure::printable(&path)), "restarted")
        }
        Some(_) => done(note),
    })
}

/// Returns when each file has changed last, in seconds since the Unix epoch. It leaves out missing files.
pub(crate) async fn change_times(host: &Host, paths: &[&str]) -> Result<Vec<(i64, String)>> {
    // `%Z` also changes if an older file is moved into place, as a package manager does.
    let stat = Command::read(["stat", "-L", "-c", "%Z %n"].iter().chain(paths).copied()).as_root();
    let said = host.run(stat).await?.stdout;
    let times = said.lines().filter_map(|line| line.split_once(' '));
    Ok(times.filter_map(|(time, path)| Some((time.parse().ok()?, path.to_string()))).collect())
}

/// Returns the program and the files of a unit, from the output of `systemctl show`.
fn files_of_unit(shown: &str) -> Vec<&str> {
    let mut paths: Vec<&str> = exec_path(systemd::property(shown, "ExecStart")).into_iter().collect();
    paths.push(systemd::property(shown, "FragmentPath"));
    paths.extend(systemd::property(shown, "DropInPaths").split_whitespace());
    paths.extend(systemd::environment_files(shown));
    paths.retain(|path| path.starts_with('/'));
    paths
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::fixture::Fixture;

    const STAT: &str = "stat -L -c %Z %n /usr/bin/app /lib/app.service /etc/default/app \
                        /etc/systemd/system/app.service.d /etc/app.yaml";

    /// Checks a process that has started at the second 1,000, or never.
    async fn checked(has_started: bool, times: &str) -> Check {
        let start = if has_started { 100_000_000 } else { 0 };
        let shown = format!(
            "1400\n500.00 900.00\nActiveEnterTimestampMonotonic={start}\n\
             ExecStart={{ path=/usr/bin/app ; argv[]=/usr/bin/app --config=/etc/app.yaml ; }}\n\
             FragmentPath=/lib/app.service\nDropInPaths=\nEnvironmentFiles=/etc/default/app (ignore_errors=yes)\n"
        );
        let look = systemd::show_with_times("app", PROPERTIES).argv.join(" ");
        let fixture = Fixture::default().says(&look, &shown).ends(STAT, 1, times, "stat: cannot statx");
        let cx = fixture.step(&[]);
        check(&cx, &Host::of(&cx).unwrap(), "app", &[], "app runs".to_string()).await.unwrap()
    }

    #[tokio::test]
    async fn a_process_that_is_newer_than_its_files_stays() {
        assert_eq!(checked(true, "900 /usr/bin/app\n1001 /etc/app.yaml\n").await, done("app runs"));
    }

    #[tokio::test]
    async fn a_newer_file_is_named() {
        let found = checked(true, "900 /usr/bin/app\n1002 /etc/default/app\n").await;
        assert_eq!(found, needs("/etc/default/app changed after the process started", "restarted"));
    }

    #[tokio::test]
    async fn a_service_restarts_without_evidence() {
        assert!(matches!(checked(false, "900 /usr/bin/app\n").await, Check::Needs { .. }));
        assert!(matches!(checked(true, "").await, Check::Needs { .. }));
    }
}
