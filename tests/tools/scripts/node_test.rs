//! The scripts of `stdlib/src/node_test`. The lab runs them on nodes with real pods.

use std::net::{TcpListener, UdpSocket};
use std::os::unix::net::UnixListener;

use super::{Shell, script, shells};

const HOST: &str = "stdlib/src/node_test/host.sh";
const LINKS: &str = "stdlib/src/node_test/links.sh";
const PROCESS: &str = "stdlib/src/node_test/process.sh";
const REACH: &str = "stdlib/src/node_test/reach.sh";
const REGISTRIES: &str = "stdlib/src/node_test/registries.sh";
const TOOLS: &str = "stdlib/src/node_test/tools.sh";

#[test]
fn reach_tells_an_open_port_from_a_closed_one() {
    let Some(shell) = Shell::new("bash") else { return };
    let open = TcpListener::bind("127.0.0.1:0").unwrap();
    let closed = TcpListener::bind("127.0.0.1:0").unwrap().local_addr().unwrap();
    let targets =
        [open.local_addr().unwrap(), closed].map(|address| format!("tcp,127.0.0.1,{}", address.port()));

    let said = shell.ask(&script(REACH), &["0", "2", &targets[0], &targets[1]]);
    let mut lines: Vec<&str> = said.lines().collect();
    lines.sort_unstable();
    assert_eq!(lines, ["0 open", "0 open", "1 refused", "1 refused"]);
}

#[test]
fn reach_has_no_answer_if_it_cannot_enter_the_pod() {
    let Some(shell) = Shell::new("bash") else { return };
    // No process has this ID.
    assert_eq!(shell.ask(&script(REACH), &["99999999", "1", "tcp,127.0.0.1,9"]), "");
}

#[test]
fn host_excludes_the_ports_and_services_that_come_and_go() {
    let tools = r#"
        ss() { echo 'LISTEN 0 4096 127.0.0.1:2381 0.0.0.0:* users:(("etcd",pid=9,fd=7))
LISTEN 0 4096 *:10250 *:* users:(("kubelet",pid=8,fd=20))
LISTEN 0 4096 [::]:31000 [::]:* users:(("kube-proxy",pid=7,fd=9))'; }
        unit() { printf 'Id=%s.service\nSubState=%s\nUnitFileState=%s\nTriggeredBy=%s\nJob=\n\n' "$@"; }
        systemctl() {
          unit cron running enabled ''; unit iscsid auto-restart enabled iscsid.socket; unit polkit running static ''
          unit getty@tty1 running enabled ''; unit uuidd running enabled uuidd.socket; unit kup-a failed transient ''
          unit rpcbind dead enabled rpcbind.socket; unit multipathd dead disabled multipathd.socket; unit tgt running disabled ''
          printf 'Id=multipathd.socket\nSubState=dead\n'
        }
    "#;
    for shell in shells() {
        let said = shell.ask(&format!("{tools}\n{}", script(HOST)), &[]);
        let lines: Vec<&str> =
            said.lines().filter(|line| line.starts_with("port") || line.starts_with("service")).collect();
        assert_eq!(
            lines,
            [
                "port 10250 kubelet",
                "port",
                "service cron running",
                "service iscsid failed",
                "service polkit active",
                "service uuidd active",
                "service tgt running",
                "service rpcbind idle",
                "service"
            ]
        );
        assert!(
            said.contains("not-enabled tgt\n") && said.contains("mount / ") && !said.contains("mount /proc"),
            "{said}"
        );
    }
}

#[test]
fn host_tells_local_disks_from_the_other_lines_of_fstab() {
    let fstab = "UUID=1 / ext4 defaults\nUUID=2 /kup-a/ xfs nofail\n#/dev/b /kup-b xfs defaults\n/dev/c /kup-c xfs noauto\n\
                 /dev/d /kup-d xfs _netdev\n/dev/e /kup-e xfs x-systemd.automount\nnas:/f /kup-f nfs4 defaults\n\
                 /dev/g /run/kup-g xfs defaults\n";
    for shell in shells() {
        for swap in ["/swap.img none swap sw", "#/swap.img none swap sw"] {
            shell.put_program("fstab", &format!("{fstab}{swap}\n"));
            let code = script(HOST).replace("/etc/fstab", "fstab").replace("/systemd/", "/no-systemd/");
            let said = shell.ask(&code, &[]);
            let disks = Vec::from_iter(said.lines().filter(|line| line.ends_with(" disk")));
            assert_eq!(disks, ["at-boot /kup-a disk"]);
            assert_eq!(said.contains("at-boot swap\n"), !swap.starts_with('#'), "{said}");
        }
    }
}

#[test]
fn reach_sends_one_datagram_of_any_size_and_reads_the_code_of_the_answer() {
    let Some(shell) = Shell::new("bash") else { return };
    let server = UdpSocket::bind("127.0.0.1:0").unwrap();
    let code = script(REACH).replace("/53", &format!("/{}", server.local_addr().unwrap().port()));
    std::thread::spawn(move || {
        let mut query = [0; 10_000];
        while let Ok((size, client)) = server.recv_from(&mut query) {
            server.send_to(&[0, 0, 0x81, if size == 8972 { 0x80 } else { 0x82 }, 0, 1], client).unwrap();
        }
    });

    assert_eq!(shell.ask(&code, &["0", "1", r"dns,127.0.0.1,\x00\x0a%8970s"]), "0 open\n");
    assert_eq!(shell.ask(&code, &["0", "1", r"dns,127.0.0.1,\x00"]), "0 rcode-2\n");
}

#[test]
fn reach_tells_a_busy_node_from_a_silent_name_server() {
    let Some(shell) = Shell::new("bash") else { return };
    let server = UdpSocket::bind("127.0.0.1:0").unwrap();
    let code = script(REACH).replace("/53", &format!("/{}", server.local_addr().unwrap().port()));
    let answering = server.try_clone().unwrap();
    std::thread::spawn(move || {
        let (_, client) = answering.recv_from(&mut [0; 16]).unwrap();
        answering.send_to(&[0, 0, 0x81, 0x80], client).unwrap();
    });

    let args = ["0", "1", r"dns,127.0.0.1,\x00"];
    shell.put_program("slow/mktemp", "#!/bin/sh\nsleep 2.2; echo query");
    assert_eq!(shell.ask(&format!("PATH=$PWD/slow:$PATH\n{code}"), &args), "0 open\n");
    assert_eq!(shell.ask(&code, &args), "0 silent\n");
}

#[test]
fn host_lists_the_routes_of_the_machine_and_not_those_of_pods() {
    let ip = r#"
        ip() { [ "$2" = -6 ] || echo 'default via 10.0.0.1 dev eth0 proto dhcp metric 100
10.0.0.0/24 dev eth0 proto kernel scope link
10.244.1.0/24 via 10.244.1.0 dev flannel.1 onlink
10.244.2.7 dev cali12 scope link
blackhole 10.244.2.0/26 proto 80
10.244.3.0/26 via 10.0.0.3 dev eth0 proto bird
192.0.2.0/24 via 10.0.0.9 dev eth0'; }
    "#;
    for shell in shells() {
        let said = shell.ask(&format!("{ip}\n{}", script(HOST)), &[]);
        let lines: Vec<&str> = said.lines().filter(|line| line.starts_with("route")).collect();
        assert_eq!(lines, ["route default dynamic", "route 192.0.2.0/24 static", "route"]);
    }
}

#[test]
fn host_lists_a_csi_driver_only_while_it_listens() {
    for shell in shells() {
        let _running = UnixListener::bind(shell.path("up.example.com-reg.sock")).unwrap();
        drop(UnixListener::bind(shell.path("stale.example.com-reg.sock")).unwrap());
        let said = shell.ask(&script(HOST), &[]);
        assert!(
            said.contains("csi-socket up.example.com\n") && !said.contains("stale.example.com"),
            "{said}"
        );
    }
}

#[test]
fn process_is_silent_without_its_container() {
    for shell in shells() {
        assert_eq!(shell.ask(&script(PROCESS), &["0123456789abcdef0123"]), "");
    }
}

#[test]
fn tools_lists_the_pause_images_with_either_client() {
    let ctr = "echo registry.k8s.io/pause:3.10; echo docker.io/library/nginx:1";
    let crictl = r#"printf '      "repoTags": [\n        "registry.k8s.io/pause:3.10"\n      ],\n'"#;
    for shell in shells() {
        for ctr in [ctr, "exit 1"] {
            shell.put_program("bin/ctr", &format!("#!/bin/sh\n{ctr}"));
            shell.put_program("bin/crictl", &format!("#!/bin/sh\n{crictl}"));
            let said = shell.ask(&format!("PATH=$PWD/bin:$PATH\n{}", script(TOOLS)), &[]);
            let images: Vec<&str> = said.lines().filter(|line| !line.starts_with("lacks")).collect();
            assert_eq!(images, ["image registry.k8s.io/pause:3.10"]);
        }
    }
}

#[test]
fn registries_prints_the_last_line_for_each_repository() {
    for shell in shells() {
        shell.put_program("bin/crictl", "#!/bin/sh\necho first >&2; echo \"$2: not found\" >&2; exit 1");
        let said = shell.ask(&format!("PATH=$PWD/bin:$PATH\n{}", script(REGISTRIES)), &["a.example/b"]);
        assert_eq!(said, "a.example/b a.example/b:kup-node-test: not found\n");
    }
}

#[test]
fn links_resolves_a_symlink_whose_target_is_gone() {
    for shell in shells() {
        std::os::unix::fs::symlink("/lost/disk1", shell.path("media")).unwrap();
        let said = shell.ask(&script(LINKS), &["media/films", "/lost/my disk"]);
        assert_eq!(said, "/lost/disk1/films\n/lost/my disk\n");
    }
}

#[test]
fn host_lists_the_disks_below_run_and_no_container() {
    for shell in shells() {
        shell.put(
            "mounts",
            "/dev/sdb /run/media/bob/disk ext4 rw 0 0\n/dev/dm-3 /run/containerd/1/rootfs ext4 rw 0 0\n",
        );
        let said = shell.ask(&script(HOST).replace("/proc/1/mounts", "mounts"), &[]);
        let lines: Vec<&str> = said.lines().filter(|line| line.starts_with("mount ")).collect();
        assert_eq!(lines, ["mount /run/media/bob/disk ext4"]);
    }
}
