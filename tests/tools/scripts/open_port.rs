//! `kup-open-port` removes kup's firewall rules, or says that it cannot. The real iptables runs in a private network namespace.

use super::{Ended, Shell, script, shells};
use crate::support::tool;

const ADD: &str = "
    systemctl() { :; }
    mkdir -p marks/iptables
    iptables -A OUTPUT -p udp --dport 9 -j DROP
    iptables -N KUP
    iptables -A KUP -d 192.0.2.1 -p tcp --dport 6443 -j REJECT --reject-with tcp-reset
    iptables -I OUTPUT -j KUP";

/// Runs the script after another program's edit. Its output ends with the remaining rules.
fn open_after(shell: &Shell, edit: &str) -> Ended {
    let code = script("stdlib/src/node/service/open_port.sh");
    shell.put("test.sh", format!("{ADD}\n{edit}\n({code}); code=$?; nft list ruleset; exit $code"));
    shell.run(&format!("unshare --net {} test.sh unit KUP marks", shell.program), &[])
}

#[test]
fn the_rules_go_away_after_other_edits_or_the_script_fails() {
    if !tool::has(&["iptables", "nft"]) || !tool::can_mount() {
        return;
    }

    for shell in shells() {
        for edit in [
            "",
            "iptables -I OUTPUT -p udp --dport 10 -j DROP",
            "nft insert rule ip filter OUTPUT udp dport { 10, 11 } meta mark set 1",
            "nft list ruleset > saved; nft flush ruleset; nft -f saved",
            "iptables -F KUP; iptables -D OUTPUT -j KUP; iptables -X KUP",
        ] {
            let ended = open_after(&shell, edit);
            assert_eq!(ended.code, 0, "{edit}");
            assert!(
                !ended.stdout.to_lowercase().contains("reject") && ended.stdout.contains("dport 9"),
                "{edit}"
            );
            assert!(!shell.path("marks").exists());
        }

        for flush in ["return 4", "return 0"] {
            let broken =
                format!("iptables() {{ case $* in *-F*) {flush};; esac; command iptables \"$@\"; }}");
            let ended = open_after(&shell, &broken);
            assert_eq!((ended.code, ended.stdout.lines().next()), (1, Some("iptables")));
            assert!(shell.path("marks/iptables").exists());
        }
    }
}
