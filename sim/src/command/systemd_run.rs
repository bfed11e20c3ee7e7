//! `systemd-run`: a command that runs independently of the connection. systemd expands variables in its
//! arguments before it runs them (systemd-run(1)), but not specifiers such as `%n`.

use runtime::port::{Command, Output};

use super::run_recorded;
use crate::cli::{ToolArgs, failure, success};
use crate::node::process::Process;
use crate::world::{TransientUnit, UnitState};

/// The programs that a unit finds without a path. A host of etcd also has its tools.
const PROGRAMS: &str =
    "apt-get crictl ctr curl dnf dpkg echo env false kubeadm sh sleep systemctl true zypper";

/// The value of `PATH` in a unit.
const PATH: &str = "/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin";

/// The spellings of the option that sets a property.
const PROPERTY: [&str; 2] = ["-p", "--property"];

/// Runs `systemd-run --unit=NAME -p K=V --setenv=K=V -q -- ARGV`.
pub(super) fn systemd_run(process: &Process, args: &[&str]) -> Output {
    let (options, argv) = split(args);
    let Some(&program) = argv.first() else { return failure(1, "Command line to execute required.\n") };
    let name = options.value(&["--unit"]).unwrap_or_default().trim_end_matches(".service").to_string();
    if process.on(|n| n.units.contains_key(&name)) {
        return already_loaded(&name);
    }
    let is_etcd_tool = ["etcdctl", "etcdutl"].contains(&program) && process.on(|n| n.serves_etcd());
    if !program.starts_with('/') && !is_etcd_tool && !PROGRAMS.split(' ').any(|known| known == program) {
        return failure(1, format!("Failed to find executable {program}: No such file or directory\n"));
    }
    let file = |stream| Some(options.setting(&PROPERTY, stream)?.split_once(':')?.1.to_string());
    let files = ["StandardOutput", "StandardError"].map(file);
    process.on(|n| files.iter().flatten().for_each(|path| n.files.write(path, "", 0o644)));
    let variables = options.values(&["--setenv"]).filter_map(|pair| pair.split_once('='));
    let env: Vec<_> =
        [("PATH", PATH)].into_iter().chain(variables).map(|(k, v)| (k.into(), v.into())).collect();
    // Variables are expanded only in the arguments, not in the name of the program.
    let argv = [vec![program.to_string()], expanded(&argv[1..], &env)].concat();
    let command = Command { argv, env, root: true, changes: true, ..Command::default() };
    let remains = options.setting(&PROPERTY, "RemainAfterExit") == Some("yes");
    let task =
        tokio::spawn(run_unit(process.detached(files[0].clone()), command, name.clone(), files, remains));
    process
        .on(|n| n.units.insert(name, TransientUnit { state: UnitState::Running, task: task.abort_handle() }));
    success("")
}

/// Splits the arguments into the options of `systemd-run` and the command.
fn split<'a>(args: &'a [&'a str]) -> (ToolArgs<'a>, &'a [&'a str]) {
    let is_value = |at: usize| at > 0 && PROPERTY.contains(&args[at - 1]);
    let end = (0..args.len()).find(|at| !is_value(*at) && (args[*at] == "--" || !args[*at].starts_with('-')));
    let (options, command) = args.split_at(end.unwrap_or(args.len()));
    (ToolArgs::parse(options, &PROPERTY), command.strip_prefix(&["--"]).unwrap_or(command))
}

/// Runs the command of a unit, and writes its two streams to their files. After a success, the unit stays loaded only if
/// it `remains`.
async fn run_unit(
    process: Process,
    command: Command,
    name: String,
    files: [Option<String>; 2],
    remains: bool,
) {
    let Ok(Output { code, stdout, stderr }) = run_recorded(&process, &command).await else { return };
    for (path, text) in files.iter().zip([stdout, stderr]) {
        path.iter().for_each(|path| process.on(|n| n.files.append(path, text.as_bytes())));
    }
    let state = if code == 0 { UnitState::Exited } else { UnitState::Failed(code) };
    if let Some(unit) = process.on(|n| n.units.shift_remove(&name)).filter(|_| code != 0 || remains) {
        process.on(|n| n.units.insert(name, TransientUnit { state, ..unit }));
    }
}

/// Expands variables as systemd does for `ExecStart=` (systemd.service(5), "Command lines"). An argument `$X`
/// is replaced by the words of its value, or removed if there are none. `${X}` is replaced by its value
/// anywhere in an argument. `$$` becomes `$`.
fn expanded(argv: &[&str], env: &[(String, String)]) -> Vec<String> {
    let value = |name: &str| {
        env.iter().rev().find(|(known, _)| known == name).map_or("", |(_, value)| value.as_str())
    };
    let mut words = Vec::new();
    for word in argv {
        match word.strip_prefix('$') {
            Some(name) if !name.starts_with(['{', '$']) => {
                words.extend(shlex::split(value(name)).unwrap_or_default());
            }
            _ => words.push(replaced(word, value)),
        }
    }
    words
}

/// Replaces `${X}` and `$$` in an argument. Keeps any other `$`, also in `${X:-y}`, which systemd does not support.
fn replaced<'e>(word: &str, value: impl Fn(&str) -> &'e str) -> String {
    let mut out = String::new();
    let mut rest = word;
    while let Some((before, after)) = rest.split_once('$') {
        let variable = after.strip_prefix('{').and_then(|inside| inside.split_once('}'));
        let (text, next) = match variable.filter(|(name, _)| !name.contains(':')) {
            Some((name, next)) => (value(name), next),
            None => ("$", after.strip_prefix('$').unwrap_or(after)),
        };
        out.extend([before, text]);
        rest = next;
    }
    out + rest
}

fn already_loaded(name: &str) -> Output {
    let stderr = format!(
        "Failed to start transient service unit: Unit {name}.service was already loaded or has \
         a fragment file.\n"
    );
    failure(1, stderr)
}

#[cfg(test)]
mod tests {

    use super::*;

    fn runs(words: &[&str]) -> Vec<String> {
        let env = [("X", "a b%n"), ("Q", "'a b' c")].map(|(name, value)| (name.into(), value.into()));
        expanded(words, &env)
    }

    #[test]
    fn variables_are_expanded_as_systemd_does_it() {
        assert_eq!(
            runs(&["echo", "$X", "${X}", "-${X}-${NO}-", "$Q"]),
            ["echo", "a", "b%n", "a b%n", "-a b%n--", "a b", "c"]
        );
        assert_eq!(runs(&["sh", "-c", "$(command -v uptime)"]), ["sh", "-c"]);
        assert_eq!(runs(&["sh", "-c", "$", "$NO"]), ["sh", "-c"]);
        assert_eq!(
            runs(&["sh", "-c", "dir=$(mktemp -d); rm -rf ${dir}/* $dir"]),
            ["sh", "-c", "dir=$(mktemp -d); rm -rf /* $dir"]
        );
        assert_eq!(runs(&["$$X", "$${X}", "-$$$$", "-$$$", "%n %%"]), ["$X", "${X}", "-$$", "-$$", "%n %%"]);
        assert_eq!(runs(&["-${X:-y} ${X", "-${X:-${X}}"]), ["-${X:-y} ${X", "-${X:-a b%n}"]);
    }
}
