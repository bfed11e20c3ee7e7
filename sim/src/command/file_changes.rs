//! Commands that change files: chmod, chown, cp, install, ln, mkdir, mv, rm, rmdir, sed, tee and touch. Their messages are those
//! of GNU coreutils.

use runtime::port::Output;

use crate::cli::{failure, for_each, success};
use crate::world::files::{folder_of, lossy, name_of};
use crate::world::node::ETCD_DATA_DIR;
use crate::world::{File, NodeFileSystem};

/// The error for a path that does not exist.
pub(super) const MISSING: &str = "No such file or directory";

/// Returns whether a program changes files.
pub(super) fn is_known(program: &str) -> bool {
    ["chmod", "chown", "cp", "install", "ln", "mkdir", "mv", "rm", "rmdir", "sed", "tee", "touch"]
        .contains(&program)
}

/// Runs a command that changes files. Returns `None` for other commands.
pub(super) fn run(files: &mut NodeFileSystem, argv: &[&str], stdin: &[u8]) -> Option<Output> {
    let [program, words @ ..] = argv else { return None };
    if !is_known(program) {
        return None;
    }
    let args = FileArgs::read(words);
    let done = match *program {
        "chmod" => chmod(files, &args),
        "chown" => chown(files, &args),
        "ln" if args.has('s') => return None,
        "install" if args.has('d') => make_folders(files, "install", &args, true),
        "cp" | "install" | "ln" => copy(files, program, &args, stdin),
        "mkdir" => make_folders(files, "mkdir", &args, args.has('p')),
        "mv" => rename(files, &args),
        "rm" => remove(files, &args),
        "rmdir" => remove_folders(files, &args),
        "sed" if args.has('i') => edit(files, &args),
        "sed" => return None,
        "tee" => return Some(tee(files, &args, stdin)),
        _ => touch(files, &args),
    };
    Some(done.map_or_else(|why| failure(1, format!("{program}: {why}\n")), |()| success("")))
}

/// The parsed arguments of a command.
#[derive(Default)]
struct FileArgs<'a> {
    /// The letters of all flags.
    flags: String,
    mode: Option<&'a str>,
    owner: Option<&'a str>,
    group: Option<&'a str>,
    /// The file whose owner `chown` copies.
    reference: Option<&'a str>,
    words: Vec<&'a str>,
}

impl<'a> FileArgs<'a> {
    fn read(words: &[&'a str]) -> FileArgs<'a> {
        let mut args = FileArgs::default();
        let mut words = words.iter().copied();
        while let Some(word) = words.next() {
            match word {
                "--" => args.words.extend(words.by_ref()),
                "--mode" => args.mode = words.next(),
                "-o" | "--owner" => args.owner = words.next(),
                "-g" | "--group" => args.group = words.next(),
                long if long.starts_with("--") => match long.split_once('=') {
                    Some(("--mode", mode)) => args.mode = Some(mode),
                    Some(("--owner", owner)) => args.owner = Some(owner),
                    Some(("--group", group)) => args.group = Some(group),
                    Some(("--reference", path)) => args.reference = Some(path),
                    Some(_) | None => {}
                },
                // `-m` can follow other letters, and its value can follow in the same word: `-pm0700`.
                flags if flags.starts_with('-') && flags.len() > 1 => match flags[1..].split_once('m') {
                    Some((before, mode)) => {
                        args.flags.push_str(before);
                        args.mode = if mode.is_empty() { words.next() } else { Some(mode) };
                    }
                    None => args.flags.push_str(&flags[1..]),
                },
                word => args.words.push(word),
            }
        }
        args
    }

    fn has(&self, flag: char) -> bool {
        self.flags.contains(flag)
    }

    /// Splits the words into sources and the target.
    fn target(&self) -> Result<(&[&'a str], &'a str), String> {
        let found = self.words.split_last().filter(|(_, sources)| !sources.is_empty());
        found.map(|(target, sources)| (sources, *target)).ok_or("missing destination file operand".into())
    }
}

/// Parses an octal mode, or `+x`.
fn mode_of(text: &str, old: u32) -> Result<u32, String> {
    match text {
        "+x" | "a+x" => Ok(old | 0o111),
        octal => u32::from_str_radix(octal, 8).map_err(|_| format!("invalid mode: '{text}'")),
    }
}

/// Sets the owner, the group or both, as in `app`, `app:app` and `:app`.
fn set_owner(file: &mut File, owner: &str) {
    let (user, group) = owner.split_once(':').unwrap_or((owner, ""));
    let old = file.owner.clone().unwrap_or_else(|| "root:root".to_string());
    let (old_user, old_group) = old.split_once(':').unwrap_or((&old, "root"));
    let user = if user.is_empty() { old_user } else { user };
    let group = match group {
        // `app:` means the group of that user.
        "" if owner.ends_with(':') => user,
        "" => old_group,
        group => group,
    };
    file.owner = Some(format!("{user}:{group}")).filter(|owner| owner != "root:root");
}

fn chmod(files: &mut NodeFileSystem, args: &FileArgs<'_>) -> Result<(), String> {
    let (mode, paths) = args.words.split_first().ok_or("missing operand")?;
    for path in with_content(files, paths, args.has('R')) {
        let file = access(files, &path)?;
        file.mode = mode_of(mode, file.mode)?;
    }
    Ok(())
}

fn chown(files: &mut NodeFileSystem, args: &FileArgs<'_>) -> Result<(), String> {
    let (owner, paths) = match (args.reference, args.words.as_slice()) {
        (Some(path), paths) => (access(files, path)?.owner.clone().unwrap_or("root:root".into()), paths),
        (None, [owner, paths @ ..]) => (owner.to_string(), paths),
        (None, []) => return Err("missing operand".to_string()),
    };
    for path in with_content(files, paths, args.has('R')) {
        set_owner(access(files, &path)?, &owner);
    }
    Ok(())
}

fn access<'f>(files: &'f mut NodeFileSystem, path: &str) -> Result<&'f mut File, String> {
    files.get_mut(path).ok_or_else(|| format!("cannot access '{path}': {MISSING}"))
}

/// Returns the paths, and with `-R` everything below them.
fn with_content(files: &NodeFileSystem, paths: &[&str], recursive: bool) -> Vec<String> {
    let inside = |path| files.under(path).chain(files.folders_under(path)).filter(move |_| recursive);
    paths.iter().flat_map(|path| std::iter::once(*path).chain(inside(path))).map(str::to_string).collect()
}

/// Runs `cp`, `install` and `ln` without `-s`. A link is simulated as a copy.
fn copy(files: &mut NodeFileSystem, program: &str, args: &FileArgs<'_>, stdin: &[u8]) -> Result<(), String> {
    let (sources, target) = args.target()?;
    let keeps = program == "ln" || args.has('p') || args.has('a');
    for source in sources.iter().map(|source| source.trim_end_matches('/')) {
        let to = destination(files, source, target, args);
        if files.is_folder(source) {
            if !(args.has('r') || args.has('R') || args.has('a')) {
                return Err(format!("-r not specified; omitting directory '{source}'"));
            }
            files.make_folder(&to);
            for path in files.folders_under(source).map(str::to_string).collect::<Vec<_>>() {
                files.make_folder(&format!("{to}{}", &path[source.len()..]));
            }
            for path in files.under(source).map(str::to_string).collect::<Vec<_>>() {
                if let Some(file) = files.get(&path).cloned() {
                    put(files, &format!("{to}{}", &path[source.len()..]), file, keeps);
                }
            }
            continue;
        }
        let file = match source {
            "/dev/stdin" => Some(File::new(stdin.to_vec(), 0o600, 0)),
            path => files.get(path).cloned(),
        };
        let failed = if program == "ln" { "failed to access" } else { "cannot stat" };
        let file = file.ok_or_else(|| format!("{failed} '{source}': {MISSING}"))?;
        if program == "install" && args.has('D') {
            files.make_folder(folder_of(&to));
        }
        if !files.has_folder(folder_of(&to)) {
            return Err(format!("cannot create regular file '{to}': {MISSING}"));
        }
        put(files, &to, file, keeps);
        if program == "install" {
            set_attributes(files, &to, args)?;
        }
    }
    Ok(())
}

/// Writes a copy of a file. Like `cp`, keeps the mode and the owner of a file that it replaces, unless `keeps` says that
/// the copy has those of its source.
fn put(files: &mut NodeFileSystem, path: &str, file: File, keeps: bool) {
    let old = files.get(path).map(|old| (old.mode, old.owner.clone()));
    let (mode, owner) = match old {
        _ if keeps => (file.mode, file.owner),
        Some(old) => old,
        // The umask of root.
        None => (file.mode & !0o022, None),
    };
    files.write(path, file.content, mode);
    if let Some(new) = files.get_mut(path) {
        new.owner = owner;
    }
}

/// Sets what `-m`, `-o` and `-g` of `install` say. The default is an executable file of root.
fn set_attributes(files: &mut NodeFileSystem, path: &str, args: &FileArgs<'_>) -> Result<(), String> {
    let mode = mode_of(args.mode.unwrap_or("755"), 0)?;
    if let Some(new) = files.get_mut(path) {
        new.mode = mode;
        new.owner = None;
        let user = args.owner.unwrap_or_default();
        set_owner(new, &args.group.map_or(user.to_string(), |group| format!("{user}:{group}")));
    }
    Ok(())
}

/// Returns the path of a copied or moved file. If the target is a folder, the file gets its old name there.
fn destination(files: &NodeFileSystem, source: &str, target: &str, args: &FileArgs<'_>) -> String {
    let name = name_of(source.trim_end_matches('/'));
    match files.is_folder(target) && !args.has('T') {
        true => format!("{}/{name}", target.trim_end_matches('/')),
        false => target.to_string(),
    }
}

fn make_folders(
    files: &mut NodeFileSystem,
    program: &str,
    args: &FileArgs<'_>,
    parents: bool,
) -> Result<(), String> {
    for path in &args.words {
        let refused = |why: &str| Err(format!("cannot create directory '{path}': {why}"));
        let exists = files.has_folder(path);
        if files.get(path).is_some() || (exists && !parents) {
            return refused("File exists");
        }
        if !parents && !files.has_folder(folder_of(path)) {
            return refused(MISSING);
        }
        files.make_folder(path);
        if program == "install" {
            set_attributes(files, path, args)?;
        } else if !exists
            && let Some(mode) = args.mode
            && let Some(new) = files.get_mut(path)
        {
            new.mode = mode_of(mode, 0)?;
        }
    }
    Ok(())
}

/// Moves files and folders. Returns an error if this would replace a folder that is not empty.
fn rename(files: &mut NodeFileSystem, args: &FileArgs<'_>) -> Result<(), String> {
    let (sources, target) = args.target()?;
    for source in sources {
        if !files.exists(source) {
            return Err(format!("cannot stat '{source}': {MISSING}"));
        }
        let to = destination(files, source, target, args);
        let refused = |why: &str| Err(format!("cannot move '{source}' to '{to}': {why}"));
        if *source == ETCD_DATA_DIR {
            // The data directory of etcd is a separate disk, as recommended.
            return refused("Device or resource busy");
        }
        if files.get(source).is_none() && files.has_files(&to) {
            return refused("Directory not empty");
        }
        if !files.has_folder(folder_of(&to)) {
            return refused(MISSING);
        }
        files.rename(source, &to);
        keep_folder(files, source);
    }
    Ok(())
}

fn remove(files: &mut NodeFileSystem, args: &FileArgs<'_>) -> Result<(), String> {
    for path in &args.words {
        if files.is_folder(path) && !args.has('r') && !args.has('R') {
            return Err(format!("cannot remove '{path}': Is a directory"));
        }
        if files.remove(path) {
            keep_folder(files, path);
        } else if !args.has('f') {
            return Err(format!("cannot remove '{path}': {MISSING}"));
        }
    }
    Ok(())
}

/// Keeps the folder of a path that was removed, even if it is empty now.
fn keep_folder(files: &mut NodeFileSystem, removed: &str) {
    files.make_folder(folder_of(removed));
}

fn remove_folders(files: &mut NodeFileSystem, args: &FileArgs<'_>) -> Result<(), String> {
    for path in &args.words {
        if files.has_files(path) || files.folders_under(path).next().is_some() {
            return Err(format!("failed to remove '{path}': Directory not empty"));
        }
        if !files.remove(path) {
            return Err(format!("failed to remove '{path}': {MISSING}"));
        }
    }
    Ok(())
}

/// Runs `sed -i`. It replaces plain text. Any other expression only adds a comment, so that the file counts as changed.
fn edit(files: &mut NodeFileSystem, args: &FileArgs<'_>) -> Result<(), String> {
    let (expressions, path) = args.target()?;
    let file = files.get_mut(path).ok_or_else(|| format!("can't read {path}: {MISSING}"))?;
    let mut text = lossy(&file.content).into_owned();
    for expression in expressions {
        let plain = expression.replace("\\.", ".");
        let separator = plain.strip_prefix('s').and_then(|rest| rest.chars().next()).unwrap_or('\n');
        text = match plain.split(separator).collect::<Vec<_>>()[..] {
            ["s", old, new, "" | "g"]
                if !plain.contains(['\\', '[', '*', '^', '$', '&']) && text.contains(old) =>
            {
                text.replace(old, new)
            }
            // The checks around a reboot read this file, so a line that is deleted or commented out must go.
            _ if path == "/etc/fstab" && (plain.ends_with('d') || plain.ends_with("s/^/#/")) => {
                let address = plain.trim_end_matches("s/^/#/").trim_end_matches('d').replace('\\', "");
                let pattern = address.trim_matches(['/', '|', '#']);
                text.split_inclusive('\n').filter(|line| !line.contains(pattern)).collect()
            }
            _ => format!("{text}# sed\n"),
        };
    }
    file.content = text.into_bytes();
    Ok(())
}

/// Writes the standard input to files and to the standard output.
fn tee(files: &mut NodeFileSystem, args: &FileArgs<'_>, stdin: &[u8]) -> Output {
    let output = for_each(&args.words, |path| {
        if !files.has_folder(folder_of(path)) {
            return Err(format!("tee: {path}: {MISSING}"));
        }
        if let Some(old) = files.get_mut(path).filter(|_| !args.has('a')) {
            old.content.clear();
        }
        files.append(path, stdin);
        Ok(String::new())
    });
    Output { stdout: lossy(stdin).into(), ..output }
}

fn touch(files: &mut NodeFileSystem, args: &FileArgs<'_>) -> Result<(), String> {
    for path in &args.words {
        if !files.has_folder(folder_of(path)) {
            return Err(format!("cannot touch '{path}': {MISSING}"));
        }
        files.append(path, b"");
    }
    Ok(())
}

#[cfg(test)]
mod tests {

    use super::*;

    /// Runs commands one after the other, and returns the error of the last one.
    fn after(lines: &[&str]) -> (NodeFileSystem, String) {
        let mut files = NodeFileSystem::default();
        let mut error = String::new();
        files.write("/etc/app.conf", "a", 0o640);
        for line in lines {
            let argv: Vec<&str> = line.split(' ').collect();
            error = run(&mut files, &argv, b"new").unwrap().stderr;
        }
        (files, error)
    }

    fn shown(files: &NodeFileSystem, path: &str) -> String {
        let file = files.get(path).unwrap();
        let owner = file.owner.as_deref().unwrap_or("root:root");
        format!("{} {:o} {owner}", lossy(&file.content), file.mode)
    }

    #[test]
    fn install_sets_the_mode_and_the_owner() {
        let install = "install -m 0600 -o app -g app /dev/stdin /etc/app.conf";
        assert_eq!(shown(&after(&[install]).0, "/etc/app.conf"), "new 600 app:app");
        let (files, _) = after(&["install -Dm644 /dev/stdin /etc/a/b/c", "install -d -o app /srv/data"]);
        assert_eq!(shown(&files, "/etc/a/b/c"), "new 644 root:root");
        assert!(files.has_folder("/srv/data"));
        assert_eq!(shown(&after(&["install /etc/app.conf /tmp"]).0, "/tmp/app.conf"), "a 755 root:root");
    }

    #[test]
    fn a_copy_keeps_what_it_replaces_and_with_a_what_it_copies() {
        let begin = ["chown app /etc/app.conf", "touch /etc/old"];
        let (files, _) =
            after(&[&begin[..], &["cp /etc/app.conf /etc/old", "cp -a /etc/app.conf /etc/b"]].concat());
        assert_eq!(shown(&files, "/etc/old"), "a 644 root:root");
        assert_eq!(shown(&files, "/etc/b"), "a 640 app:root");
    }

    #[test]
    fn a_missing_folder_is_an_error() {
        for (line, error) in [
            ("install /dev/stdin /etc/x/y", "install: cannot create regular file '/etc/x/y'"),
            ("cp /etc/app.conf /etc/x/y", "cp: cannot create regular file '/etc/x/y'"),
            ("mv /etc/app.conf /etc/x/y", "mv: cannot move '/etc/app.conf' to '/etc/x/y'"),
            ("tee /etc/x/y", "tee: /etc/x/y"),
            ("mkdir /etc/x/y", "mkdir: cannot create directory '/etc/x/y'"),
            ("chmod 600 /etc/x/y", "chmod: cannot access '/etc/x/y'"),
            ("rm /etc/x/y", "rm: cannot remove '/etc/x/y'"),
        ] {
            assert_eq!(after(&[line]).1, format!("{error}: No such file or directory\n"));
        }
        assert_eq!(after(&["mkdir -p /etc/x", "touch /etc/x/y", "rm -f /etc/x/y", "rmdir /etc/x"]).1, "");
        assert_eq!(
            after(&["mkdir -p /etc/x", "mv /etc/app.conf /etc/x"]).0.text("/etc/x/app.conf").unwrap(),
            "a"
        );
    }

    #[test]
    fn a_folder_stays_when_its_last_file_is_gone() {
        let (files, _) = after(&["mkdir /srv/app", "touch /srv/app/a", "rm /srv/app/a"]);
        assert!(files.exists("/srv/app"));
        assert_eq!(
            after(&["mkdir /srv/app", "mkdir /srv/app"]).1,
            "mkdir: cannot create directory '/srv/app': File exists\n"
        );
        assert_eq!(
            after(&["mkdir /srv/app", "rmdir /srv/app", "rmdir /srv/app"]).1,
            "rmdir: failed to remove '/srv/app': No such file or directory\n"
        );
    }
}
