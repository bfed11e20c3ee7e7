//! F02: An unattended upgrade runs at the same time as kup. Its `apt-get update` locks the package lists for
//! 20 s, starting with kup's first `apt-get update`. Then it locks dpkg for 40 s, starting with the first
//! command that needs this lock. `apt-get install` can wait for the lock (`DPkg::Lock::Timeout`);
//! `apt-get update`, `apt-mark` and `dpkg` fail at once.

use std::time::Duration;

use crate::world::{FaultKind, Node};

const LISTS_LOCK: Duration = Duration::from_secs(20);
const DPKG_LOCK: Duration = Duration::from_secs(40);

/// The process ID of the unattended upgrade.
pub(crate) const PID: u32 = 4242;

/// Returns how long dpkg will still be locked.
pub(crate) fn time_left(node: &mut Node, now: Duration) -> Duration {
    node.fault_lasts(FaultKind::DpkgLock, now, DPKG_LOCK).unwrap_or_default()
}

/// Returns whether the package lists are locked.
pub(crate) fn holds_lists(node: &mut Node, now: Duration) -> bool {
    node.fault_occurs(FaultKind::DpkgLock)
        && now < *node.packages.lists_locked_until.get_or_insert(now + LISTS_LOCK)
}
