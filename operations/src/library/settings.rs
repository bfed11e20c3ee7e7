//! The shared settings: those that the built-in modules declare.

use std::sync::LazyLock;

use dsl::program::{ParamRole, Program, WINDOW};
use dsl::source::{LoadError, Loader};

use super::{ModuleLoader, modules};

/// The settings that most users need. Lists show them first.
pub const USUAL: [&str; 10] = [
    "batch",
    "canary",
    "soak",
    "window",
    "failures",
    "url",
    "drain_timeout",
    "emptydir",
    "rollback_window",
    "snapshots",
];

/// The path of a generated module that uses all modules with settings.
const ROOT: &str = "settings.kup";

struct AllModules;

impl Loader for AllModules {
    fn load(&self, path: &str) -> Result<String, LoadError> {
        if path != ROOT {
            return ModuleLoader.load(path);
        }
        let with_settings = modules().iter().filter(|(_, text)| text.contains("\nparam "));
        Ok(with_settings.map(|(name, _)| format!("use {name}\n")).collect())
    }
}

/// Returns a program without steps whose parameters are all shared settings.
pub(crate) fn shared() -> &'static Program {
    static SHARED: LazyLock<Program> = LazyLock::new(|| {
        let mut params = dsl::check_module(ROOT, &AllModules, stdlib::PRELUDE).settings;
        // Only a playbook assigns these roles.
        for param in &mut params {
            match param.name.as_str() {
                WINDOW => param.role = Some(ParamRole::Window),
                "failures" => param.role = Some(ParamRole::Failures),
                _ => {}
            }
        }
        Program { params, ..Program::default() }
    });
    &SHARED
}
