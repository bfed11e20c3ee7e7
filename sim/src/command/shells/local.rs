//! The shell of the computer that runs kup. It keeps written files in memory, and only reads from the real disk.

use std::path::Path;

use async_trait::async_trait;
use runtime::file;
use runtime::port::{Command, Encryption, Output, Shell, ShellError};

use super::save;
use crate::command::helm::helm;
use crate::command::sh::{self, Machine};
use crate::command::{self, coreutils};
use crate::managed;
use crate::node::symptoms::stale_reports;
use crate::shape::scenario::LOCAL;
use crate::world::{NodeFileSystem, SharedWorld, lock};

/// The simulation reads no larger file from the real disk. The snapshot of a real etcd can have gigabytes.
const LARGEST_IMPORT: u64 = 64 << 20;

/// The shell of the computer that runs kup.
pub(super) struct LocalShell {
    pub(super) shared: SharedWorld,
}

impl LocalShell {
    fn files<T>(&self, act: impl FnOnce(&mut NodeFileSystem) -> T) -> T {
        act(&mut lock(&self.shared).local_files)
    }

    fn has(&self, path: &str) -> bool {
        self.files(|f| f.get(path).is_some()) || (path.contains('/') && Path::new(path).is_file())
    }

    /// Reads files from the real disk before `sha256sum`, because a snapshot can come from outside the simulation.
    fn import_files(&self, argv: &[&str]) {
        let ["sha256sum", paths @ ..] = argv else { return };
        for path in paths {
            if self.files(|f| f.get(path).is_none())
                && std::fs::metadata(path).is_ok_and(|file| file.len() < LARGEST_IMPORT)
                && let Ok(content) = std::fs::read(path)
            {
                self.files(|f| f.write(path, content, 0o600));
            }
        }
    }

    /// Returns the text of a file in the simulation, or else on the real disk.
    fn text(&self, path: &str) -> Option<String> {
        self.files(|f| f.text(path)).or_else(|| file::read_text(Path::new(path)).ok())
    }

    /// Runs a script. Unless a shell runs it, its output consists of the answers to its lines.
    async fn script(&self, argv: &[&str], command: &Command) -> Output {
        let start = argv.iter().rposition(|arg| sh::is_shell(arg)).map_or(argv.len(), |shell| shell + 1);
        let after_shell: Vec<&str> =
            argv[start..].iter().copied().skip_while(|arg| arg.starts_with('-')).collect();
        if let [path, args @ ..] = after_shell.as_slice()
            && let Some(text) = self.text(path)
        {
            return sh::run(Machine::Local(&self.shared), &text, args, command).await.unwrap_or_default();
        }
        let mut output = sh::assumed_result(Machine::Local(&self.shared), argv, command).await;
        let text: String =
            argv.iter().filter(|path| self.has(path)).filter_map(|path| self.text(path)).collect();
        for answer in text.lines().filter_map(|line| sh::answer(&mut lock(&self.shared), LOCAL, line)) {
            output.stdout.push_str(&answer.stdout);
            output.stderr.push_str(&answer.stderr);
            output.code = answer.code;
        }
        output
    }

    /// Runs helm in its own task, so that it continues even if the caller stops waiting.
    async fn helm(&self, args: &[String]) -> Result<Output, ShellError> {
        let local = LocalShell { shared: self.shared.clone() };
        let read = move |path: &str| local.text(path);
        let running = tokio::spawn(helm(self.shared.clone(), args.to_vec(), read));
        let result = running
            .await
            .map_err(|_| ShellError::Refused("the simulated helm was interrupted".to_string()))?;
        Ok(result.unwrap_or_else(|output| output))
    }
}

#[async_trait]
impl Shell for LocalShell {
    async fn run(&self, command: &Command) -> Result<Output, ShellError> {
        let argv: Vec<&str> = command.argv.iter().map(String::as_str).collect();
        self.import_files(&argv);
        if let Some(output) = managed::run(&mut lock(&self.shared), &argv) {
            return Ok(output);
        }
        if let ["helm", ..] = argv.as_slice() {
            return self.helm(&command.argv[1..]).await;
        }
        if let Some(output) = self.files(|f| coreutils::run(f, &argv, &command.stdin)) {
            return Ok(output);
        }
        match argv.as_slice() {
            [shell, args @ ..] if sh::is_shell(shell) && args.first() == Some(&"-c") => {
                if command.changes {
                    stale_reports::occur(&mut lock(&self.shared), "");
                }
                // This computer never goes down.
                Ok(sh::shell(Machine::Local(&self.shared), args, command).await.unwrap_or_default())
            }
            // A script, or an interpreter with a script as argument.
            argv if argv.iter().any(|a| self.has(a)) => Ok(self.script(argv, command).await),
            argv => Ok(command::not_found(argv)),
        }
    }

    async fn read(&self, path: &str) -> Result<Option<Vec<u8>>, ShellError> {
        let kept = self.files(|f| f.read(path).map(<[u8]>::to_vec));
        // `/proc` describes the process of kup, for example the volumes of its pod.
        let is_real = !path.starts_with("/proc/");
        Ok(kept.or_else(|| is_real.then(|| file::read(Path::new(path)).ok()).flatten()))
    }

    async fn write(&self, path: &str, content: &[u8], mode: u32) -> Result<(), ShellError> {
        self.files(|f| f.write(path, content, mode));
        Ok(())
    }

    async fn upload(&self, from: &Path, path: &str, mode: u32) -> Result<(), ShellError> {
        self.write(path, &super::stand_in(from)?, mode).await
    }

    async fn fetch(
        &self,
        path: &str,
        into: &Path,
        encryption: Option<&dyn Encryption>,
    ) -> Result<u64, ShellError> {
        save(&self.shared, path, into, self.read(path).await?, encryption)
    }
}
