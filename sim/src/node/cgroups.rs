//! The version of the control groups. A node gets it at each boot, from the arguments of its kernel.

use runtime::port::Output;

use crate::cli::success;
use crate::shape::Cgroup;
use crate::world::Node;

const OF_PROCESS: &str = "/proc/self/cgroup";
/// The file of the boot loader. In the simulation, it only has the arguments.
const BOOT: &str = "/boot/grub/grub.cfg";
const ARGUMENT: &str = "systemd.unified_cgroup_hierarchy=";

/// Sets up a node whose system uses this version unless an argument says otherwise.
pub(crate) fn set_up(node: &mut Node, default: Cgroup) {
    node.cgroup = default;
    boot(node);
}

/// Mounts the control groups. The last argument counts.
pub(crate) fn boot(node: &mut Node) {
    let arguments = node.files.text(BOOT).unwrap_or_default();
    let is_unified = arguments
        .rsplit_once(ARGUMENT)
        .map_or(node.cgroup == Cgroup::V2, |(_, value)| value.starts_with('1'));
    let controllers = if is_unified { "" } else { "4:memory:/user.slice\n1:name=systemd:/user.slice\n" };
    node.files.write(
        OF_PROCESS,
        format!("{controllers}0::/user.slice/user-0.slice/session-1.scope\n"),
        0o444,
    );
}

/// Returns what `stat` prints about /sys/fs/cgroup.
pub(crate) fn file_system(node: &Node) -> &'static str {
    if node.files.text(OF_PROCESS).is_some_and(|text| !text.starts_with("0::")) {
        "tmpfs\n"
    } else {
        "cgroup2fs\n"
    }
}

/// Runs `update-grub` or `grubby`.
pub(crate) fn configure_boot(node: &mut Node, argv: &[&str]) -> Output {
    let mut arguments = String::new();
    if argv[0] == "update-grub" {
        let drop_ins: Vec<String> =
            node.files.under("/etc/default/grub.d").map(|path| path.to_string()).collect();
        for path in std::iter::once("/etc/default/grub").chain(drop_ins.iter().map(String::as_str)) {
            // The shell's pattern for these files leaves out the copies that kup keeps.
            if !path.contains("/.") {
                arguments += &node.files.text(path).unwrap_or_default();
            }
        }
    } else {
        arguments += &node.files.text(BOOT).unwrap_or_default();
        for word in argv {
            match word.split_once('=') {
                Some(("--args", added)) => arguments += &format!(" {added}"),
                Some(("--remove-args", removed)) => arguments = arguments.replace(removed, ""),
                Some(_) | None => {}
            }
        }
    }
    node.files.write(BOOT, arguments, 0o600);
    success("")
}
