//! Compares the running kernel with those in /boot, because no package manager reports each new kernel.

use runtime::port::Command;

use super::numbers;
use crate::host::Host;
use crate::verb::Result;

/// The file with the version of the running kernel.
pub(crate) const RELEASE: &str = "/proc/sys/kernel/osrelease";

/// Returns whether /boot has a newer kernel than the running one. `replaces` says whether a kernel replaces another one.
pub(super) async fn has_newer(host: &Host, replaces: fn(&str, &str) -> bool) -> Result<bool> {
    let running = host.read(RELEASE).await?.unwrap_or_default();
    let boot = host.run(Command::read(["ls", "-A", "/boot"])).await?.stdout;
    let mut kernels = boot.lines().filter_map(|file| file.strip_prefix("vmlinuz-"));

    // A container runs the kernel of its host, regardless of the kernels that are installed in it.
    let is_its_own = kernels.clone().any(|kernel| kernel == running.trim());
    let is_newer = |kernel| replaces(kernel, running.trim()) && numbers(kernel) > numbers(running.trim());
    Ok(is_its_own && kernels.any(is_newer))
}

/// Returns whether two kernels have the same minor version and variant. With rpm, a node does not boot another series only because
/// it is installed, so it would be rebooted in every run.
pub(super) fn is_same_series(one: &str, other: &str) -> bool {
    let series = |kernel: &str| {
        let letters: String = kernel.chars().filter(char::is_ascii_alphabetic).collect();
        (numbers(kernel).into_iter().take(2).collect::<Vec<u64>>(), letters)
    };
    series(one) == series(other)
}
