//! Finds the programs that tests need, and decides what happens to a test without its program. The result of the quick
//! tier must not depend on the programs that a machine happens to have.

use std::fs::OpenOptions;
use std::io::Write;
use std::path::{Path, PathBuf};
use std::process::{Command, Output};

use crate::tier;

/// The versions of a program that the tests know.
enum Known {
    /// The tests use only what its makers promise.
    All,
    /// The same, from this version on.
    Since(&'static str),
    /// The tests compare messages, screens or defaults, which can change in each release. This is the version of Debian 12.
    Only(&'static str),
}

/// The programs of the distribution: the name, the arguments that print the version, and the text before the version.
const PROGRAMS: &[(&str, &[&str], &str, Known)] = &[
    ("ansible-inventory", &["--version"], "core ", Known::Only("2.14")),
    ("apt-get", &["--version"], "apt ", Known::Only("2.6")),
    ("bash", &["-c", ":"], "", Known::All),
    ("createrepo_c", &["--version"], "", Known::All),
    ("curl", &["--version"], "", Known::All),
    ("dash", &["-c", ":"], "", Known::All),
    ("dnf", &["--version"], "", Known::Only("4.14")),
    ("docker-registry", &["--version"], "", Known::Only("2.8")),
    ("dpkg-deb", &["--version"], "", Known::All),
    ("env", &["--version"], "(GNU coreutils) ", Known::Since("8.31")),
    ("etcd", &["--version"], "etcd Version: ", Known::Only("3.4")),
    ("etcdctl", &["version"], "etcdctl version: ", Known::Only("3.4")),
    ("gpg", &["--version"], "(GnuPG) ", Known::Only("2.2")),
    ("gpg-agent", &["--version"], "", Known::All),
    ("gzip", &["--version"], "", Known::All),
    ("iptables", &["--version"], "iptables v", Known::Since("1.8")),
    ("nft", &["--version"], "", Known::All),
    ("node", &["--version"], "v", Known::Since("18.0")),
    ("npm", &["--version"], "", Known::All),
    ("nvim", &["--version"], "NVIM v", Known::Only("0.7")),
    ("openssl", &["version"], "OpenSSL ", Known::Only("3.0")),
    ("prometheus-alertmanager", &["--version"], "version ", Known::Only("0.25")),
    ("promtool", &["--version"], "version ", Known::Only("2.42")),
    ("ps", &["--version"], "", Known::All),
    ("python3", &["--version"], "Python ", Known::Since("3.11")),
    ("rpmbuild", &["--version"], "RPM version ", Known::Only("4.18")),
    ("rpmsign", &["--version"], "RPM version ", Known::Only("4.18")),
    ("script", &["--version"], "util-linux ", Known::Since("2.30")),
    ("sha256sum", &["/dev/null"], "", Known::All),
    ("skopeo", &["--version"], "version ", Known::Only("1.9")),
    ("sqv", &["--version"], "sqv ", Known::Only("1.1")),
    ("ssh", &["-V"], "OpenSSH_", Known::Only("9.2")),
    ("sudo", &["-V"], "Sudo version ", Known::Only("1.9")),
    ("timeout", &["--version"], "(GNU coreutils) ", Known::Since("8.31")),
    ("tmux", &["-V"], "tmux ", Known::Only("3.3")),
    ("xz", &["--version"], "", Known::All),
    ("zypper", &["--version"], "zypper ", Known::Only("1.14")),
];

/// Returns a file that `tests/scripts/get-tools.sh` installs in a fixed version, or skips the test. It never comes from the PATH,
/// where the same name can be another version, or a wrapper.
#[track_caller]
pub fn pinned(place: &str) -> Option<PathBuf> {
    let variable = |name: &str| std::env::var_os(name).map(PathBuf::from);
    let caches = variable("XDG_CACHE_HOME").or_else(|| Some(variable("HOME")?.join(".cache")));
    let cache = variable("KUP_CACHE").or_else(|| Some(caches?.join("kup")));

    let found = cache.map(|cache| cache.join("tools").join(place)).filter(|path| path.exists());
    if found.is_none() {
        missing(&format!("our own {}", Path::new(place).file_name().unwrap().display()));
    }
    found
}

/// Like [`pinned`], for a tool that takes minutes to compile. Only the long tier runs its tests.
#[track_caller]
pub fn compiled(place: &str) -> Option<PathBuf> {
    if !tier::is_long() {
        skip("a tool that tests/scripts/long.sh compiles");
        return None;
    }
    pinned(place)
}

/// Returns whether the PATH has these programs in known versions. Otherwise skips the test. The full check tries each version.
#[track_caller]
pub fn has(names: &[&str]) -> bool {
    let lack = names.iter().find_map(|name| lack(name));
    if let Some(lack) = &lack {
        missing(lack);
    }
    lack.is_none()
}

/// Returns what a test needs, if it cannot use the program on the PATH.
fn lack(name: &str) -> Option<String> {
    let row = PROGRAMS.iter().find(|row| row.0 == name);
    let (_, arguments, before, known) = row.unwrap_or_else(|| panic!("add `{name}` to PROGRAMS"));
    let Ok(ran) = Command::new(name).args(*arguments).output() else { return Some(name.to_string()) };
    if !tier::is_quick() {
        return None;
    }
    if !ran.status.success() {
        return Some(format!("{name}, which fails with `{}` here", arguments.join(" ")));
    }

    let found = printed_version(&ran, before);
    let wanted = match known {
        Known::Since(oldest) if found < version(oldest) => format!("{oldest} or later"),
        Known::Only(only) if found != version(only) => only.to_string(),
        Known::All | Known::Since(_) | Known::Only(_) => return None,
    };
    let found = found.map_or("another program".to_string(), |(major, minor)| format!("{major}.{minor}"));
    Some(format!("{name} {wanted}, and not {found}"))
}

/// Returns the first version that a program has printed after a text.
fn printed_version(ran: &Output, before: &str) -> Option<(u32, u32)> {
    let text = [&ran.stdout, &ran.stderr].map(|bytes| String::from_utf8_lossy(bytes)).concat();
    text.split_once(before)?.1.split_whitespace().find_map(version)
}

/// Returns the first two numbers of a word such as `9.2p1`.
fn version(word: &str) -> Option<(u32, u32)> {
    let mut numbers = word.split(|c: char| !c.is_ascii_digit()).map(str::parse);
    Some((numbers.next()?.ok()?, numbers.next()?.ok()?))
}

/// Returns whether this user can mount files in a separate namespace. Otherwise skips the test.
#[track_caller]
pub fn can_mount() -> bool {
    let can =
        Command::new("unshare").args(["--mount", "true"]).output().is_ok_and(|ran| ran.status.success());
    if !can {
        missing("root with a mount namespace");
    }
    can
}

/// Returns the `kill` of the shell. Small systems do not have it as a program.
pub fn kill() -> Command {
    let mut shell = Command::new("sh");
    shell.args(["-c", "kill \"$@\"", "kill"]);
    shell
}

/// Skips a test that needs a tool. In the tiers that promise all tools, the test fails.
#[track_caller]
pub fn missing(need: &str) {
    assert!(tier::is_quick(), "this test needs {need}; run tests/all.sh as root, which installs all tools");
    skip(need);
}

/// Skips a test in each tier, because it needs another kind of machine. `tests/run.sh` counts the lines in `KUP_SKIPPED`.
pub fn skip(need: &str) {
    let thread = std::thread::current();
    let test = thread.name().unwrap_or_default();
    let Some(path) = std::env::var_os("KUP_SKIPPED") else {
        // `cargo test` hides what `eprintln!` prints in a test that passes.
        return writeln!(std::io::stderr().lock(), "skipped: {test} needs {need}").unwrap();
    };

    // A single write, so that the lines of several tests do not mix.
    let line = format!("{test}\t{need}\n");
    let mut file = OpenOptions::new().create(true).append(true).open(path).unwrap();
    file.write_all(line.as_bytes()).unwrap();
}
