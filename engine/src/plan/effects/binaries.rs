//! The table of known binaries: what each one changes, and which files it writes.

use super::HostChange::{self, *};
use super::HostEffects;
use crate::shell::{SimpleCommand, name_of};

/// The binaries that change nothing, except for the uses in [`WRITERS`].
const READERS: &str = ": [ [[ apt-cache awk basename blkid cat cd cmp cut date df diff dirname dmesg dpkg-query du echo egrep exit \
    export false fgrep findmnt free getent grep head hostname id journalctl jq local logger ls lsblk lscpu lsmod lsof lspci md5sum \
    mountpoint netstat nproc pgrep pidof ping printf ps pwd read readlink readonly realpath return sed seq set sha256sum shift sleep sort ss \
    stat tail tee test tr true type uname uniq uptime vmstat wc which yq";

const SERVICES: &str = "service systemctl";
const KILLERS: &str = "kill killall pkill";
const PACKAGES: &str = "apt apt-get dnf dpkg rpm yum zypper";
const RESTARTS: &str = "restart try-restart reload-or-restart try-reload-or-restart";
const RELOADS: &str = "reload daemon-reload daemon-reexec --reload --reload-rules -HUP";

/// The binaries, the arguments that select the row, and the changes. The first match counts. An empty list matches all, `a+b`
/// needs both arguments, and `a*` is a prefix.
const TABLE: &[(&str, &str, &[HostChange])] = &[
    (READERS, "", &[]),
    ("chmod chown mkdir mktemp restorecon rm rmdir touch", "", &[Files]),
    ("cp dd install ln mv rsync scp tar truncate unzip", "", &[Content]),
    ("update-grub grub2-mkconfig update-initramfs ldconfig", "", &[Reload, Other]),
    ("update-ca-certificates update-ca-trust", "", &[Reload, Other]),
    ("netplan", "apply", &[Reload, Other]),
    ("sysctl", "--system -p", &[Reload]),
    ("sysctl", "vm.nr_hugepages=*", &[HugePages]),
    ("sysctl", "", &[Harmless]),
    ("halt poweroff reboot", "", &[Reboot, Interrupt]),
    ("shutdown", "-c -k", &[Harmless]),
    ("shutdown", "", &[Reboot, Interrupt]),
    ("fuser", "-k* -mk* -vk* -mvk* -vmk* --kill", &[Stop, Interrupt]),
    ("fuser", "", &[]),
    (KILLERS, "-0 -l", &[]),
    (KILLERS, "-HUP -SIGHUP HUP SIGHUP --signal=HUP --signal=SIGHUP", &[Reload, Interrupt]),
    (KILLERS, "", &[Stop, Interrupt]),
    (SERVICES, RESTARTS, &[Reload, Start, Interrupt]),
    (SERVICES, "condrestart force-reload", &[Reload, Start, Interrupt]),
    (SERVICES, RELOADS, &[Reload]),
    (SERVICES, "halt kexec poweroff reboot", &[Reboot, Interrupt]),
    (SERVICES, "disable+--now mask+--now", &[Disable, Stop, Interrupt]),
    (SERVICES, "stop kill", &[Stop, Interrupt]),
    (SERVICES, "disable mask", &[Disable]),
    (SERVICES, "enable unmask", &[Enable]),
    (SERVICES, "start", &[Start]),
    (SERVICES, "reset-failed", &[Harmless]),
    (SERVICES, "cat is-enabled is-failed list-* show", &[]),
    // Released playbooks rely on these verbs of any binary.
    ("", RESTARTS, &[Reload, Interrupt]),
    ("", RELOADS, &[Reload, Other]),
    ("", "status is-active configtest validate --check --test", &[]),
    ("umount", "", &[Unmount]),
    ("mount", "remount,ro* ro,remount*", &[Unmount]),
    ("mount", "", &[Mount]),
    ("mkfs mkfs.btrfs mkfs.ext4 mkfs.xfs", "", &[Disks]),
    ("swapoff", "", &[Swap]),
    ("swapon", "--show* -s --summary", &[]),
    ("swapon", "", &[Harmless]),
    ("mkswap fsck fstrim resize2fs xfs_growfs modprobe rmmod", "", &[Other]),
    ("grubby", "hugepages=* --args=hugepages=*", &[HugePages]),
    ("ip ifconfig nmcli", "mtu 802-3-ethernet.mtu ethernet.mtu", &[Mtu]),
    ("ip route", "del delete flush", &[RemoveRoute]),
    ("nmcli", "-ipv4.routes -ipv6.routes", &[RemoveRoute]),
    ("iptables ip6tables nft", "DROP REJECT drop reject -D delete", &[ClosePort]),
    ("ufw firewall-cmd", "deny reject delete --remove-port*", &[ClosePort]),
    ("ip ifconfig nmcli route iptables ip6tables nft ufw firewall-cmd", "", &[Other]),
    ("apt apt-get", "-s --simulate --dry-run", &[]),
    ("apt-mark", "hold", &[Holds]),
    ("apt-mark", "", &[Harmless]),
    (PACKAGES, "versionlock+delete versionlock+clear versionlock+list", &[Harmless]),
    (PACKAGES, "versionlock addlock al", &[Holds]),
    (PACKAGES, "--download-only --downloadonly makecache", &[Download, Repositories]),
    ("apt apt-get", "-d", &[Download]),
    ("crictl ctr docker kubeadm nerdctl podman", "pull", &[Download]),
    ("apt apt-get", "update", &[Repositories]),
    (PACKAGES, "list policy search show -l -qa --assumeno --dry-run", &[]),
    (PACKAGES, "", &[Packages]),
    ("kubeadm", "--dry-run plan diff check-expiration version", &[]),
    ("kubeadm", "certs+renew", &[Certificates]),
    ("kubeadm", "upgrade+phase+control-plane", &[ControlPlane, StaticPods, Certificates]),
    ("kubeadm", "init+phase", &[StaticPods, Certificates]),
    ("kubeadm", "phase", &[Other]),
    ("kubeadm", "upgrade+apply upgrade+node", &[ControlPlane, StaticPods, Certificates]),
    ("crictl ctr docker nerdctl podman", "images info inspect logs ls pods ps version", &[]),
    ("kubectl helm", "describe get list logs top version wait", &[]),
    ("kubeadm crictl ctr kubectl helm curl wget", "", &[Other]),
];

/// The arguments that name the files which a binary writes.
enum OutputArguments {
    All,
    Last,
    /// All but the script, if an option asks for an edit in place.
    InPlace,
    /// The value of one of these options.
    After(&'static [&'static str]),
}

const WRITERS: &[(&str, OutputArguments)] = &[
    ("mv rm tee truncate", OutputArguments::All),
    ("cp install ln rsync scp", OutputArguments::Last),
    ("awk sed yq", OutputArguments::InPlace),
    ("curl wget", OutputArguments::After(&["-o", "-O", "-Lo", "-sLo", "-fsSLo", "-qO", "--output"])),
    ("tar unzip", OutputArguments::After(&["-C", "-d"])),
];

/// Returns the changes of a command, or `None` if its binary is unknown.
pub(super) fn changes(words: &[String]) -> Option<Vec<HostChange>> {
    let binary = name_of(words.first()?);
    let args: Vec<&str> = words[1..].iter().map(String::as_str).collect();
    let has = |wanted: &str| match wanted.strip_suffix('*') {
        Some(start) => args.iter().any(|arg| arg.starts_with(start)),
        None => args.contains(&wanted),
    };

    match (binary, args.as_slice()) {
        _ if is_listed(binary, READERS) => {}
        // The line runs on another host, or as another user.
        ("ssh", [.., line]) | (_, [.., "-c", line]) if line.contains(' ') => {
            return HostEffects::of_line(line).only_reload().then(|| vec![Reload, Other]);
        }
        _ if is_restart_script(binary) => return Some(vec![Reload, Other]),
        ("haproxy", ["-c", ..])
        | ("command", ["-v", ..])
        | (_, ["-t" | "--help" | "--version"])
        | ("swaplabel", [_])
        | ("mount" | "swapon" | "zramctl", []) => return Some(Vec::new()),
        ("find", _) if !["-delete", "-exec*", "-ok*", "-fprint*"].into_iter().any(has) => {
            return Some(Vec::new());
        }
        _ => {}
    }

    let row = TABLE.iter().find(|(binaries, selectors, _)| {
        (binaries.is_empty() || is_listed(binary, binaries))
            && (selectors.is_empty() || selectors.split(' ').any(|selector| selector.split('+').all(has)))
    });
    row.map(|(.., changes)| changes.to_vec())
}

/// Returns the files that a command writes or deletes.
pub(super) fn written_paths(command: &SimpleCommand) -> Vec<String> {
    let (binary, args) = (name_of(&command.words[0]), &command.words[1..]);
    let mut operands: Vec<String> = args.iter().filter(|arg| !arg.starts_with('-')).cloned().collect();
    let mut paths = Vec::from_iter(command.file.clone());

    // The destination of a copy can be a directory.
    if let ("cp" | "install" | "ln" | "mv", [sources @ .., last]) = (binary, &operands[..]) {
        paths.extend(
            sources.iter().map(|source| format!("{}/{}", last.trim_end_matches('/'), name_of(source))),
        );
    }
    let is_in_place = |arg: &String| {
        arg.starts_with("--in") || (arg.starts_with('-') && !arg.starts_with("--") && arg.contains('i'))
    };
    match WRITERS.iter().find(|(binaries, _)| is_listed(binary, binaries)).map(|(_, written)| written) {
        Some(OutputArguments::All) => paths.extend(operands),
        Some(OutputArguments::Last) => paths.extend(operands.pop()),
        Some(OutputArguments::InPlace) if args.iter().any(is_in_place) => {
            paths.extend(operands.into_iter().skip(1))
        }
        Some(OutputArguments::After(options)) => {
            let named = args.windows(2).filter(|pair| options.contains(&pair[0].as_str()));
            paths.extend(named.map(|pair| pair[1].clone()));
        }
        Some(OutputArguments::InPlace) | None => {}
    }
    paths.retain(|path| path != "/dev/null");
    paths
}

fn is_listed(binary: &str, binaries: &str) -> bool {
    binaries.split(' ').any(|known| known == binary)
}

/// Released playbooks rely on names such as `restart-my-app.sh`. A name that negates the restart, or adds other work than a wait,
/// is unclear.
fn is_restart_script(name: &str) -> bool {
    let unclear = ["no", "not", "without", "skip", "pre", "post", "before", "after", "and", "then"];
    let name = name.replace('_', "-").replace("-and-wait", "");
    let words: Vec<&str> = name.split(['-', '.']).collect();
    (words.contains(&"restart") || words.contains(&"reload"))
        && !words.iter().any(|word| unclear.contains(word))
}
