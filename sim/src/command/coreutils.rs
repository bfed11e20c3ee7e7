//! Commands that read files: cat, tail, stat, sha256sum, ls, find, grep, test, df, id. They work the same on nodes and on the
//! computer that runs kup, as do the commands in `file_changes`.

use std::cmp::Reverse;
use std::collections::BTreeSet;

use runtime::port::Output;

use super::file_changes::{self, MISSING};
use super::file_states;
use crate::cli::{
    ToolArgs, exit, failure, for_each, lines, matches_pattern, sha256, sha512, success, unsupported,
};
use crate::world::NodeFileSystem;
use crate::world::files::{lossy, name_of};

/// Runs a file command with a standard input. Returns `None` for other commands.
pub(super) fn run(files: &mut NodeFileSystem, argv: &[&str], stdin: &[u8]) -> Option<Output> {
    Some(match argv {
        ["true"] => success(""),
        ["echo", words @ ..] => success(format!("{}\n", words.join(" "))),
        ["du", "-sB1", path] if !files.exists(path) => {
            failure(1, format!("du: cannot access '{path}': {MISSING}\n"))
        }
        // The size of an etcd that has been in use for a while.
        ["du", "-sB1", path] => success(format!("180000000\t{path}\n")),
        ["false"] => failure(1, ""),
        ["cat"] => success(lossy(stdin)),
        ["sha256sum"] => success(format!("{}  -\n", sha256(stdin))),
        ["sha256sum", "-c" | "--check", ..] => return None,
        ["cat", paths @ ..] => each(files, "cat", paths, |_, content| lossy(content).into()),
        ["sha256sum", paths @ ..] => {
            each(files, "sha256sum", paths, |path, content| format!("{}  {path}\n", sha256(content)))
        }
        ["sha512sum", paths @ ..] => {
            each(files, "sha512sum", paths, |path, content| format!("{}  {path}\n", sha512(content)))
        }
        ["tail", "-c", count, path] => match files.read(path) {
            Some(all) => success(lossy(&all[all.len().saturating_sub(count.parse().unwrap_or(0))..])),
            None => failure(1, format!("tail: cannot open '{path}' for reading: {MISSING}\n")),
        },
        // A simulated process has ended when the command that stops it returns.
        ["tail", pid, .., "/dev/null"] if pid.starts_with("--pid=") => success(""),
        ["stat", "-c", format, paths @ ..] | ["stat", "-L", "-c", format @ "%a", paths @ ..] => {
            stat(files, format, paths)
        }
        ["test", flag, path] => failure(i32::from(!test(files, flag, path)?), ""),
        ["id", "-u"] => success("0\n"),
        ["ls", flag @ ("-A" | "-At"), folder] => list(files, folder, *flag == "-At"),
        ["grep", "-Ra", "", folder] => grep_folder(files, folder),
        ["grep", "-qRsE", "--", pattern, paths @ ..] => {
            let pattern = regex::bytes::Regex::new(&format!("(?m){pattern}")).ok()?;
            let is_found =
                paths.iter().filter_map(|path| files.read(path)).any(|content| pattern.is_match(content));
            exit(i32::from(!is_found), String::new(), "")
        }
        ["grep", pattern] => grep(stdin, pattern)?,
        ["grep", "-q", pattern] => Output { stdout: String::new(), ..grep(stdin, pattern)? },
        ["df", args @ ..] => df(args, 80_000_000_000),
        ["find", folders @ .., "-name", pattern] => find(files, folders, pattern),
        ["sh", "-c", _, "kup-file-states", _, paths @ ..] => file_states::run(files, paths),
        _ => return file_changes::run(files, argv, stdin),
    })
}

/// Lists the names in a folder, in the order of the alphabet or with the newest first.
fn list(files: &NodeFileSystem, folder: &str, newest_first: bool) -> Output {
    if !files.exists(folder) {
        return failure(2, format!("ls: cannot access '{folder}': {MISSING}\n"));
    }
    let paths = files.under(folder).chain(files.folders_under(folder));
    let names = paths.filter_map(|path| path[folder.len()..].trim_start_matches('/').split('/').next());
    let mut names = Vec::from_iter(BTreeSet::from_iter(names));
    if newest_first {
        names.sort_by_key(|name| Reverse(files.written(&format!("{folder}/{name}"))));
    }
    success(lines(names))
}

/// Prints the lines of the input that contain a pattern. Returns `None` if the pattern has more than letters, `^` and `\|`.
fn grep(stdin: &[u8], pattern: &str) -> Option<Output> {
    let has =
        |line: &str, one: &str| one.strip_prefix('^').map_or(line.contains(one), |s| line.starts_with(s));
    let stdout = lines(lossy(stdin).lines().filter(|line| pattern.split("\\|").any(|one| has(line, one))));
    (!pattern.contains(['[', '*', '$'])).then(|| exit(i32::from(stdout.is_empty()), stdout, ""))
}

/// Runs `stat -c FORMAT PATHS`.
fn stat(files: &mut NodeFileSystem, format: &str, paths: &[&str]) -> Output {
    let output = for_each(paths, |path| {
        let is_folder = files.get(path).is_none();
        let file = files.get_mut(path).ok_or_else(|| format!("stat: cannot statx '{path}': {MISSING}"))?;
        let (user, group) = file.owner.as_deref().unwrap_or("root:root").split_once(':').unwrap_or_default();
        let id = |name: &str| match name {
            "root" => "0".to_string(),
            number if number.bytes().all(|byte| byte.is_ascii_digit()) => number.to_string(),
            // The first user of a host.
            _ => "1000".to_string(),
        };
        let line = format
            .replace("%s", &if is_folder { 4096 } else { file.content.len() }.to_string())
            .replace("%a", &format!("{:o}", file.mode))
            .replace("%C", "?")
            .replace("%U", user)
            .replace("%G", group)
            .replace("%u", &id(user))
            .replace("%g", &id(group))
            .replace("%F", if is_folder { "directory" } else { "regular file" })
            .replace("%n", path);
        Ok(line + "\n")
    });
    if output.stdout.contains('%') { unsupported("stat", &[format]) } else { output }
}

/// Answers `test FLAG PATH`. Returns `None` for a flag that is not about a path.
fn test(files: &NodeFileSystem, flag: &str, path: &str) -> Option<bool> {
    let file = files.get(path);
    Some(match flag {
        "-e" | "-r" | "-w" => files.exists(path) || files.has_folder(path),
        "-f" => file.is_some(),
        "-d" => files.is_folder(path),
        "-s" => file.is_some_and(|file| !file.content.is_empty()),
        "-x" => file.map_or(files.has_folder(path), |file| file.mode & 0o111 != 0),
        _ => return None,
    })
}

/// Lists the files in directories whose names match a pattern.
fn find(files: &NodeFileSystem, folders: &[&str], pattern: &str) -> Output {
    for_each(folders, |folder| match files.exists(folder) {
        true => Ok(lines(files.under(folder).filter(|path| matches_pattern(pattern, name_of(path))))),
        false => Err(format!("find: '{folder}': {MISSING}")),
    })
}

/// Prints every line of all files in a directory with the path of its file, as grep does.
fn grep_folder(files: &NodeFileSystem, folder: &str) -> Output {
    if !files.exists(folder) {
        return failure(2, format!("grep: {folder}: {MISSING}\n"));
    }
    let text_of = |path| lines(files.text(path).unwrap_or_default().lines().map(|l| format!("{path}:{l}")));
    success(files.under(folder).map(text_of).collect::<String>())
}

/// Prints something about each of the files.
fn each(files: &NodeFileSystem, program: &str, paths: &[&str], print: fn(&str, &[u8]) -> String) -> Output {
    for_each(&ToolArgs::parse(paths, &[]).words, |path| {
        Ok(print(path, files.read(path).ok_or_else(|| format!("{program}: {path}: {MISSING}"))?))
    })
}

/// Runs `df`. Every disk has 100 GB and six million inodes.
pub(super) fn df(args: &[&str], available: u64) -> Output {
    let args = ToolArgs::parse(args, &[]);
    let used = 100_000_000_000 - available;
    let (head, row) = if args.has(&["-Pi"]) {
        (
            "Filesystem      Inodes  IUsed   IFree IUse% Mounted on",
            "/dev/sda1      6553600 412000 6141600    7% /".to_string(),
        )
    } else if args.values(&["--output"]).any(|columns| columns.starts_with("avail")) {
        ("       Avail", available.to_string())
    } else {
        (
            "Filesystem        1-blocks        Used   Available Capacity Mounted on",
            format!(
                "/dev/sda1     100000000000 {used} {available}      {percent}% /",
                percent = used / 1_000_000_000
            ),
        )
    };
    success(format!("{head}\n{}", lines(args.words.iter().map(|_| &row))))
}

#[cfg(test)]
mod tests {

    use super::*;

    fn check(argv: &[&str], code: i32, stdout: &str, stderr: &str) {
        let mut files = NodeFileSystem::default();
        files.write("/etc/machine-id", "abc\n", 0o444);
        let output = run(&mut files, argv, b"").unwrap();
        assert_eq!(
            (output.code, output.stdout.as_str(), output.stderr.as_str()),
            (code, stdout, stderr),
            "{argv:?}"
        );
    }

    #[test]
    fn the_newest_is_listed_first_by_its_time() {
        let mut files = NodeFileSystem::default();
        for path in ["/t/b/x", "/t/a", "/t/c", "/t/b/y"] {
            files.write(path, "", 0o600);
        }
        assert_eq!(run(&mut files, &["ls", "-At", "/t"], b"").unwrap().stdout, "b\nc\na\n");
    }

    #[test]
    fn files_are_shown_measured_and_missed() {
        check(&["cat", "/etc/machine-id"], 0, "abc\n", "");
        check(&["cat", "/etc/machine-id", "/no"], 1, "abc\n", "cat: /no: No such file or directory\n");
        check(&["stat", "-c", "%s", "/etc/machine-id"], 0, "4\n", "");
        check(&["tail", "-c", "2", "/etc/machine-id"], 0, "c\n", "");
        check(&["test", "-e", "/etc"], 0, "", "");
        check(&["test", "-e", "/no"], 1, "", "");
        check(&["test", "-f", "/etc"], 1, "", "");
        check(&["stat", "-c", "%a %U:%G %F", "/etc/machine-id"], 0, "444 root:root regular file\n", "");
        check(&["ls", "-A", "/etc"], 0, "machine-id\n", "");
        check(&["grep", "-Ra", "", "/etc"], 0, "/etc/machine-id:abc\n", "");
        check(&["ls", "-At", "/no"], 2, "", "ls: cannot access '/no': No such file or directory\n");
        check(&["mv", "-T", "/etc", "/old"], 0, "", "");
        check(&["mv", "-T", "/no", "/old"], 1, "", "mv: cannot stat '/no': No such file or directory\n");
        let sum = "edeaaff3f1774ad2888673770c6d64097e391bc362d7d6fb34982ddf0efd18cb  /etc/machine-id\n";
        check(&["sha256sum", "/etc/machine-id"], 0, sum, "");
    }
}
