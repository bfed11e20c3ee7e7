//! The long messages of apt, as the real programs print them.

use indoc::{formatdoc, indoc};
use runtime::port::Output;

use super::FAILED;
use crate::cli::{exit, failure, success};

pub(super) const READING: &str = indoc! {"
    Reading package lists...
    Building dependency tree...
    Reading state information...
"};

pub(in crate::command) const HELD: &str =
    "E: Held packages were changed and -y was used without --allow-change-held-packages.\n";

pub(super) const DOWNGRADED: &str =
    "E: Packages were downgraded and -y was used without --allow-downgrades.\n";

pub(super) const MARK_FAILED: &str = indoc! {"
    E: Sub-process dpkg --set-selections returned an error code (2)
    E: Executing dpkg failed. Are you root?
"};

pub(super) fn lists_locked(pid: u32) -> Output {
    let stderr = formatdoc! {"
        E: Could not get lock /var/lib/apt/lists/lock. It is held by process {pid} (unattended-upgr)
        N: Be aware that removing the lock file is not a solution and may break your system.
        E: Unable to lock directory /var/lib/apt/lists/
    "};
    exit(FAILED, "Reading package lists...\n", stderr)
}

pub(super) fn update_refused(url: &str, code: u16, status: &str) -> Output {
    let stdout = formatdoc! {"
        Err:1 {url}  InRelease
          {code}  {status} [IP: 10.77.0.4 80]
        Reading package lists...
    "};
    let stderr = formatdoc! {"
        E: Failed to fetch {url}/InRelease  {code}  {status} [IP: 10.77.0.4 80]
        E: Some index files failed to download. They have been ignored, or old ones used instead.
    "};
    exit(FAILED, stdout, stderr)
}

pub(super) fn no_release(url: &str) -> Output {
    let stdout = formatdoc! {"
        Ign:1 {url}  InRelease
        Err:2 {url}  Release
          404  Not Found [IP: 10.77.0.4 80]
        Reading package lists...
    "};
    exit(FAILED, stdout, format!("E: The repository '{url}  Release' does not have a Release file.\n"))
}

pub(super) fn bad_signature(url: &str, complaint: &str) -> Output {
    let stdout = formatdoc! {"
        Get:1 {url}  InRelease [1,186 B]
        Err:1 {url}  InRelease
          {complaint}
        Reading package lists...
    "};
    let stderr = format!(
        "E: An error occurred during the signature verification. The repository is not updated \
         and the previous index files will be used. GPG error: {url}  InRelease: {complaint}\n"
    );
    exit(FAILED, stdout, stderr)
}

pub(super) fn updated(url: &str) -> Output {
    success(formatdoc! {"
        Get:1 {url}  InRelease [1,186 B]
        Get:2 {url}  Packages [12.4 kB]
        Fetched 13.6 kB in 0s (68.1 kB/s)
        Reading package lists...
    "})
}

pub(super) fn locked(pid: u32, name: &str) -> String {
    formatdoc! {"
        E: Could not get lock /var/lib/dpkg/lock-frontend. It is held by process {pid} ({name})
        N: Be aware that removing the lock file is not a solution and may break your system.
        E: Unable to acquire the dpkg frontend lock (/var/lib/dpkg/lock-frontend), is another process using it?
    "}
}

pub(super) fn waiting(pid: u32, name: &str) -> String {
    format!(
        "Waiting for cache lock: Could not get lock /var/lib/dpkg/lock-frontend. It is held by \
         process {pid} ({name})...\n"
    )
}

pub(in crate::command) fn interrupted() -> Output {
    let stderr = "E: dpkg was interrupted, you must manually run 'dpkg --configure -a' to correct the \
        problem. \n";
    failure(FAILED, stderr)
}

pub(crate) fn summary(upgraded: usize, held: usize) -> String {
    format!("{upgraded} upgraded, 0 newly installed, 0 to remove and {held} not upgraded.\n")
}

pub(super) fn downgrade_summary(count: usize) -> String {
    format!("0 upgraded, 0 newly installed, {count} downgraded, 0 to remove and 0 not upgraded.\n")
}

pub(super) fn file_refused(url: &str, code: u16, status: &str) -> Output {
    let stderr = formatdoc! {"
        E: Failed to fetch {url}  {code}  {status} [IP: 10.77.0.4 80]
        E: Download Failed
    "};
    failure(FAILED, stderr)
}

pub(super) fn file_not_found(url: &str) -> Output {
    let stderr = formatdoc! {"
        E: Failed to fetch {url}  404  Not Found [IP: 10.77.0.4 80]
        E: Download Failed
    "};
    exit(FAILED, format!("Err:1 {url}\n  404  Not Found [IP: 10.77.0.4 80]\n"), stderr)
}

pub(super) fn index_entry(name: &str, version: &str) -> String {
    formatdoc! {"
        Package: {name}
        Version: {version}
        Architecture: amd64
        Section: admin
        Filename: amd64/{name}_{version}_amd64.deb

    "}
}

pub(crate) fn not_root() -> Output {
    let stderr = indoc! {"
        E: Could not open lock file /var/lib/dpkg/lock-frontend - open (13: Permission denied)
        E: Unable to acquire the dpkg frontend lock (/var/lib/dpkg/lock-frontend), are you root?
    "};
    failure(FAILED, stderr)
}
