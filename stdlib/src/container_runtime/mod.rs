//! Upgrades of the container runtime and of crictl, from packages or from plain files. The verbs are declared in `runtime.kup`.
//!
//! ```text
//! check runtime      the step between the releases, the package, the settings, and what the running containerd deprecates
//! download runtime   keeps the old package; the new containerd reads the configuration, and nothing has changed yet
//! install runtime    on the drained node, with the old limits; its undo starts the old release again
//! restart runtime    waits until the kubelet reports the new release, or quotes the error of the runtime
//! ```

use runtime::action::{Verb, verb};

use self::installed::RuntimeProgram;
use crate::checks::check;

pub(crate) mod cgroup_driver;
mod changed_defaults;
pub(crate) mod configuration;
mod download;
mod install;
mod installed;
mod new_program;
mod open_files;
mod preflight;
mod releases;
mod restart;
mod tarball;
pub(crate) mod upgrade_path;

/// Returns the actions of the native verbs.
pub(crate) fn verbs() -> Vec<Verb> {
    vec![
        check("check containerd", |cx| Box::pin(preflight::check_containerd(cx))),
        check("check runtime", |cx| Box::pin(preflight::check_runtime(cx))),
        verb("download crictl", download::DownloadProgram(RuntimeProgram::Crictl)),
        verb("download runtime", download::DownloadProgram(RuntimeProgram::Runtime)),
        verb("install crictl", install::InstallProgram(RuntimeProgram::Crictl)),
        verb("install runtime", install::InstallProgram(RuntimeProgram::Runtime)),
        verb("restart runtime", restart::RestartRuntime),
    ]
}
