//! Runs the scripts that kup sends to nodes in real shells, with real tools. A function of the shell stands for each tool that
//! needs a node, such as crictl.

mod archive;
mod certificates;
mod closed_port;
mod node_test;
mod old_packages;
mod open_port;
mod ssh;
mod verbs;

use std::fs;
use std::os::unix::fs::PermissionsExt;
use std::os::unix::process::CommandExt;
use std::path::PathBuf;
use std::process::{Command, Stdio};

use crate::support::{repository, tool};

/// A shell with an empty working directory.
struct Shell {
    program: &'static str,
    folder: tempfile::TempDir,
}

/// The result of a script.
#[derive(Debug)]
struct Ended {
    code: i32,
    stdout: String,
    stderr: String,
}

/// Returns the `sh` of Debian and that of Red Hat.
fn shells() -> Vec<Shell> {
    ["dash", "bash"].into_iter().filter_map(Shell::new).collect()
}

/// Returns the code of a script as a node gets it.
fn script(path: &str) -> String {
    runtime::shell_script::code(&fs::read_to_string(repository().join(path)).unwrap())
}

impl Shell {
    fn new(program: &'static str) -> Option<Shell> {
        // `timeout` stands for the GNU tools of a node.
        if !tool::has(&[program, "timeout"]) {
            return None;
        }
        Some(Shell { program, folder: tempfile::tempdir().unwrap() })
    }

    /// Runs code with arguments. With the name `sh`, bash follows POSIX.
    fn run(&self, code: &str, args: &[&str]) -> Ended {
        let mut command = Command::new(self.program);
        command.arg0("sh").args(["-c", code, "kup-test"]).args(args);
        command.current_dir(self.folder.path()).env("LC_ALL", "C").stdin(Stdio::null());

        let output = command.output().unwrap();
        let ended = Ended {
            code: output.status.code().expect("no signal ends the shell"),
            stdout: String::from_utf8_lossy(&output.stdout).into_owned(),
            stderr: String::from_utf8_lossy(&output.stderr).into_owned(),
        };
        // A failed test then shows its shell.
        eprintln!("{} {args:?}: {ended:?}", self.program);
        ended
    }

    /// Runs code that must succeed, and returns its output.
    #[track_caller]
    fn ask(&self, code: &str, args: &[&str]) -> String {
        let ended = self.run(code, args);
        assert_eq!(ended.code, 0);
        ended.stdout
    }

    fn path(&self, name: &str) -> PathBuf {
        self.folder.path().join(name)
    }

    /// Writes a file, and creates its folder.
    fn put(&self, name: &str, content: impl AsRef<[u8]>) {
        let path = self.path(name);
        fs::create_dir_all(path.parent().unwrap()).unwrap();
        fs::write(path, content).unwrap();
    }

    fn put_program(&self, name: &str, content: &str) {
        self.put(name, content);
        fs::set_permissions(self.path(name), fs::Permissions::from_mode(0o755)).unwrap();
    }

    fn text(&self, name: &str) -> String {
        fs::read_to_string(self.path(name)).unwrap()
    }

    fn mode(&self, name: &str) -> u32 {
        fs::metadata(self.path(name)).unwrap().permissions().mode() & 0o777
    }
}

impl Ended {
    /// Returns the exit code and the output.
    fn result(&self) -> (i32, &str) {
        (self.code, &self.stdout)
    }
}
