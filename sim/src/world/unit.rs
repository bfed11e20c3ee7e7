//! The states of systemd units, and the units that `systemd-run` creates. The command of such a unit continues if the
//! connection is lost, and its result can be read later.

use tokio::task::AbortHandle;

/// The states of a unit, as `systemctl show` prints them.
pub(crate) const NOT_FOUND: &str = "LoadState=not-found\nActiveState=inactive\nSubState=dead";
pub(crate) const INACTIVE: &str = "LoadState=loaded\nActiveState=inactive\nSubState=dead";
pub(crate) const STARTING: &str = "LoadState=loaded\nActiveState=activating\nSubState=start";
pub(crate) const RESTARTING: &str = "LoadState=loaded\nActiveState=activating\nSubState=auto-restart";
pub(crate) const RUNNING: &str = "LoadState=loaded\nActiveState=active\nSubState=running";
const EXITED: &str = "LoadState=loaded\nActiveState=active\nSubState=exited";
const FAILED: &str = "LoadState=loaded\nActiveState=failed\nSubState=failed";

/// A transient systemd service.
#[derive(Clone, Debug)]
pub struct TransientUnit {
    /// The current state.
    pub state: UnitState,
    /// The task that runs the process.
    pub(crate) task: AbortHandle,
}

/// The state of a transient service.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum UnitState {
    /// The process is running.
    Running,
    /// The process has exited successfully, and the unit is still loaded.
    Exited,
    /// The process has exited with this code.
    Failed(i32),
}

/// Returns the properties of a transient unit, or of a unit that does not exist.
pub(crate) fn properties(unit: Option<&TransientUnit>) -> String {
    let (state, result, code, status) = match unit.map(|unit| unit.state) {
        None => (NOT_FOUND, "success", 0, 0),
        Some(UnitState::Running) => (RUNNING, "success", 0, 0),
        Some(UnitState::Exited) => (EXITED, "success", 1, 0),
        Some(UnitState::Failed(code)) => (FAILED, "exit-code", 1, code),
    };
    format!("{state}\nResult={result}\nExecMainCode={code}\nExecMainStatus={status}\n")
}
