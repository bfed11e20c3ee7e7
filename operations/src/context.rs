//! The context of an operation: the global options, a listener for notices, and a source of passwords.

use std::path::Path;
use std::sync::Arc;

use runtime::journal::RunStore;

use crate::files::paths::{absolute, xdg};
use crate::options::GlobalOptions;
use crate::{Error, Notice, Result};

/// Receives what an operation reports before it returns. Several threads can call it at the same time.
pub trait NoticeListener: Send + Sync {
    /// Receives a notice.
    fn notice(&self, notice: Notice<'_>);
}

/// Provides the password for `--ask-sudo-password`. Each new connection to the nodes needs it.
pub trait PasswordSource: Send + Sync {
    /// Returns whether a person can give a password now.
    fn is_available(&self) -> bool;

    /// Returns the password for sudo on the nodes.
    fn sudo_password(&self) -> Result<String>;
}

/// The options and callbacks that the caller gives to each operation.
#[derive(Clone)]
pub struct Context {
    /// The options that lead to the cluster, the nodes and the runs.
    pub global: GlobalOptions,
    /// Receives the notices.
    pub listener: Arc<dyn NoticeListener>,
    /// Provides the password that no option names.
    pub passwords: Arc<dyn PasswordSource>,
}

impl Context {
    /// Returns the store with all runs. Its folder may not exist yet.
    pub fn store(&self) -> Result<RunStore> {
        let from_environment = std::env::var_os("KUP_STATE_DIR").filter(|dir| !dir.is_empty());
        let dir = match (&self.global.state_dir, from_environment) {
            (Some(dir), _) => absolute(dir)?,
            (None, Some(dir)) => absolute(Path::new(&dir))?,
            (None, None) => xdg("XDG_STATE_HOME", ".local/state").ok_or_else(|| {
                Error::environment("cannot determine the state directory: $HOME is not set")
                    .hint("pass `--state-dir DIR`")
            })?,
        };
        Ok(RunStore::new(dir))
    }

    /// Returns the same context with other options, for example those of another cluster.
    pub(crate) fn with_options(&self, global: GlobalOptions) -> Context {
        Context { global, listener: self.listener.clone(), passwords: self.passwords.clone() }
    }

    /// Passes a notice to the listener.
    pub(crate) fn report(&self, notice: Notice<'_>) {
        self.listener.notice(notice);
    }
}
