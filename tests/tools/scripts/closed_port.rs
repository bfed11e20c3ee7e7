//! `kup-closed-port` adds its rules only while kubeadm replaces etcd, and always exits, so that its unit deletes them.

use super::{script, shells};

/// Each `sleep` takes 20 seconds, and runs the next line of the file `events`.
const NODE: &str = r#"
systemctl() { echo $$; }
ss() { cat listener 2> /dev/null; }
date() { echo $((tick * 20)); }
sleep() { tick=$((tick + 1)); [ $tick -lt 9 ] || exit 1; eval "$(sed -n ${tick}p events)"; }
close() { echo "closed at $tick" >&2; }
trap 'echo "ended at $tick" >&2' EXIT
tick=0
"#;

#[test]
fn the_port_is_closed_only_while_etcd_is_replaced() {
    const NEW_ETCD: &str = "echo new > etcd.yaml";
    const STOPS: &str = "rm listener";
    const KUBEADM_EXITS: &str = "kubeadm=0";
    let code = format!("{NODE}{}", script("stdlib/src/node/service/closed_port.sh"));

    for (events, wanted) in [
        (&[NEW_ETCD, STOPS, "echo up > listener"][..], "closed at 2\nended at 3\n"),
        (&[NEW_ETCD, STOPS], "closed at 2\nended at 5\n"),
        (&[NEW_ETCD, STOPS, KUBEADM_EXITS], "closed at 2\nended at 3\n"),
        (&[STOPS, "rm etcd.yaml", KUBEADM_EXITS], "ended at 3\n"),
        (&["echo new > kube-apiserver.yaml"], "ended at 1\n"),
    ] {
        for shell in shells() {
            for file in ["etcd.yaml", "kube-apiserver.yaml", "listener"] {
                shell.put(file, "old\n");
            }
            shell.put("events", events.join("\n"));
            let ended = shell.run(&code, &["kubeadm", ".", "2379", "45", "close now"]);
            assert_eq!((ended.code, ended.stderr.as_str()), (0, wanted), "{events:?}");
        }
    }
}
