//! The short scripts of verbs. The tests move the folders of a node into the working directory.

use std::io::{BufRead, BufReader};
use std::net::UdpSocket;
use std::process::{Command, Stdio};

use super::{Shell, script, shells};
use crate::support::tool;

/// Prints its arguments.
const SYSTEMCTL: &str = r#"systemctl() { printf '[%s]' "$@"; echo; }"#;

/// Returns the two hashes that the script prints for a file.
fn hashes(sh: &Shell, file: &str) -> (String, String) {
    let said = sh.ask(&script("stdlib/src/etcd/snapshot_hash.sh"), &[file]);
    let (computed, stored) = said.split_once("  -\n").unwrap();
    (computed.to_string(), stored.split_whitespace().collect())
}

#[test]
fn only_a_whole_snapshot_ends_with_its_hash() {
    // The SHA-256 hash of `abc` (FIPS 180-2, appendix B.1).
    const HASH: &str = "ba7816bf8f01cfea414140de5dae2223b00361a396177a9cb410ff61f20015ad";
    let mut snapshot = b"abc".to_vec();
    for at in (0..HASH.len()).step_by(2) {
        snapshot.push(u8::from_str_radix(&HASH[at..at + 2], 16).unwrap());
    }

    for sh in shells() {
        sh.put("a b.db", &snapshot);
        assert_eq!(hashes(&sh, "a b.db"), (HASH.to_string(), HASH.to_string()));

        sh.put("cut.db", &snapshot[..snapshot.len() - 1]);
        sh.put("empty.db", "");
        for file in ["cut.db", "empty.db", "missing.db"] {
            let (computed, stored) = hashes(&sh, file);
            assert_ne!(computed, stored);
        }

        // Without `-v`, od prints a star for a repeated line.
        sh.put("zeros.db", [0_u8; 64]);
        assert_eq!(hashes(&sh, "zeros.db").1, "0".repeat(64));
    }
}

#[test]
fn the_pull_of_images_stops_at_the_first_failure() {
    let crictl = r#"crictl() { [ "$2" != bad ] || { echo denied >&2; return 3; }; echo "$1 [$2]"; }"#;
    let pull = script("stdlib/src/kubeadm/upgrade/pull.sh");
    let code = format!("{crictl}; {pull}");
    for sh in shells() {
        assert_eq!(sh.ask(&code, &["a:1", "b *"]), "pulling a:1\npull [a:1]\npulling b *\npull [b *]\n");
        assert_eq!(sh.ask(&code, &[]), "");

        let failed = sh.run(&code, &["bad", "a:1"]);
        assert_eq!(failed.result(), (3, "pulling bad\n"));
        assert_eq!(failed.stderr, "denied\n");

        let without_crictl = sh.run(&format!("PATH=/nonexistent; {pull}"), &["a:1", "b:1"]);
        assert_eq!(without_crictl.result(), (127, "pulling a:1\n"));
    }
}

#[test]
fn the_log_of_a_pod_has_the_ends_of_its_recent_files_in_their_order() {
    let code = script("stdlib/src/host/pod_log.sh").replace("/var/log/pods", "pods");
    let numbers = |first: u32| (first..=150).map(|number| format!("{number}\n")).collect::<String>();
    for sh in shells() {
        assert_eq!(sh.ask(&code, &["kube-system_etcd-cp1"]), "");

        sh.put("pods/kube-system_etcd-cp1_b/etcd/0.log", "too old\n");
        sh.put("pods/kube-system_etcd-cp1_b/etcd/1.log", numbers(1));
        sh.put("pods/kube-system_etcd-cp1_a/etcd/0.log", "newest\n");
        sh.put("pods/kube-system_etcd-cp10_c/etcd/0.log", "another pod\n");
        sh.ask("cd pods/*_b/etcd && touch -d '-11 min' 0.log && touch -d '-5 min' 1.log", &[]);

        assert_eq!(sh.ask(&code, &["kube-system_etcd-cp1"]), numbers(51) + "newest\n");
        assert_eq!(sh.ask(&code, &["kube-system_other"]), "");
    }
}

#[test]
fn the_logs_of_etcd_show_why_it_refuses_old_data() {
    const REFUSAL: &str = "stderr F detected disallowed custom content in v2store\n";
    let code = script("stdlib/src/kubeadm/upgrade/etcd_log.sh").replace("/var/log/pods", "pods");
    for sh in shells() {
        let without_logs = sh.run(&code, &[]);
        assert_eq!(without_logs.stdout + &without_logs.stderr, "");

        sh.put("pods/kube-system_etcd-cp1_a/etcd/0.log", "ready\n");
        sh.put("pods/shop_etcd-0_c/etcd/0.log", REFUSAL);
        assert_eq!(sh.run(&code, &[]).result(), (1, ""));

        sh.put("pods/kube-system_etcd-cp1_b/etcd/0.log", format!("starting\n{REFUSAL}"));
        assert_eq!(sh.ask(&code, &[]), REFUSAL);
    }
}

#[test]
fn apt_is_asked_about_one_pin_with_temporary_files() {
    let pin = script("stdlib/src/packages/pin.sh").replace("apt-cache policy", "policy");
    let code = format!("policy() {{ echo \"$2\" > index; cat \"${{4#*=}}\" \"$2\"; return 100; }}\n{pin}");
    for sh in shells() {
        assert_eq!(
            sh.run(&code, &["Pin: $(a) *", "Package: b", "b"]).result(),
            (100, "Pin: $(a) *\nPackage: b\n")
        );
        assert!(!sh.path(sh.text("index").trim()).exists());
    }
}

#[test]
fn a_unit_is_shown_after_the_two_clocks() {
    let show = script("stdlib/src/host/show_unit.sh");
    for sh in shells() {
        let said = sh.ask(&format!("{SYSTEMCTL}; {show}"), &["a b", "MainPID,SubState"]);
        let lines: Vec<&str> = said.lines().collect();
        let [now, uptime, shown] = lines[..] else { panic!("{said}") };
        assert!(now.parse::<u64>().is_ok());
        assert!(uptime.split(' ').all(|seconds| seconds.parse::<f64>().is_ok()));
        assert_eq!(shown, "[show][a b][-p][MainPID,SubState]");

        assert_eq!(sh.run(&format!("systemctl() {{ return 4; }}; {show}"), &["a", "MainPID"]).code, 4);
    }
}

#[test]
fn the_socket_of_the_kubelet_is_found_although_some_files_are_missing() {
    const FIELD: &str = "containerRuntimeEndpoint: unix:///run/a.sock\n";
    const FLAG: &str = "ARGS=\"--container-runtime-endpoint=unix:///run/b.sock\"\n";
    const SHOWN: &str = "[show][kubelet][-p][ExecStart,FragmentPath,EnvironmentFiles]\n";
    let code = format!("{SYSTEMCTL}; {}", script("stdlib/src/inventory/kubelet.sh"));
    for sh in shells() {
        sh.put("config.yaml", format!("kind: KubeletConfiguration\n{FIELD}"));
        sh.put("flags.env", FLAG);
        let ended = sh.run(&code, &["config.yaml", "missing", "flags.env"]);
        assert_eq!(ended.stdout, [SHOWN, FIELD, FLAG].concat());
        assert!(ended.stderr.starts_with("cat: missing: "));

        assert_eq!(sh.run(&code, &["missing"]).stdout, SHOWN);
    }
}

#[test]
fn processes_and_manifests_are_listed_although_a_folder_is_missing() {
    if !tool::has(&["ps"]) {
        return;
    }
    let code = script("stdlib/src/inventory/processes.sh").replace("/etc/kubernetes", ".");
    for sh in shells() {
        for folder in ["manifests", "kup-stopped"] {
            sh.put(&format!("{folder}/kube-apiserver.yaml"), "");
            let said = sh.ask(&code, &[]);
            assert!(said.lines().any(|line| line == "ps"));
            assert!(said.lines().any(|line| line == "kube-apiserver.yaml"));
            std::fs::remove_dir_all(sh.path(folder)).unwrap();
        }
    }
}

#[test]
fn each_folder_has_its_list_even_if_it_is_missing() {
    let code = script("stdlib/src/leftovers/list.sh");
    for sh in shells() {
        sh.put("a b/.hidden", "");
        sh.put("c/file", "");
        let ended = sh.run(&code, &["a b", "missing", "c"]);
        assert_eq!(ended.result(), (0, ".hidden\n/\n/\nfile\n/\n"));
        assert!(ended.stderr.starts_with("ls: ") && ended.stderr.contains("No such file or directory"));
    }
}

/// The unit tests of `check dns` have a server that answers.
#[test]
fn a_silent_dns_server_gives_no_output_and_leaves_no_file() {
    let Some(bash) = Shell::new("bash") else { return };
    let server = UdpSocket::bind("127.0.0.1:0").unwrap();
    server.set_read_timeout(Some(std::time::Duration::from_secs(60))).unwrap();
    let port = format!("/{}", server.local_addr().unwrap().port());
    let code = script("stdlib/src/validate/dns.sh").replace("/53", &port).replace("timeout 3", "timeout 0.1");
    let args = ["127.0.0.1", r"\x6b\x0a\x00"];

    assert_eq!(bash.ask(&format!("export TMPDIR=.; {code}"), &args), "");
    assert_eq!(bash.ask("ls -A", &[]), "");
    let mut query = [0; 16];
    let length = server.recv(&mut query).unwrap();
    assert_eq!(&query[..length], b"k\n\0");

    let failed = bash.run(&format!("export TMPDIR=missing; {code}"), &args);
    assert!(failed.code == 1 && failed.stderr.starts_with("mktemp: "));
}

/// `tests/tools/downloaded.rs` asks the real kubeadm and kubelet, also in an rpm.
#[test]
fn a_program_runs_from_its_package_and_leaves_no_file() {
    if !tool::has(&["dpkg-deb"]) {
        return;
    }
    let code = format!("exec < input; {}", script("stdlib/src/packages/ask.sh"));
    let control = "Package: tool\nVersion: 1\nArchitecture: all\nMaintainer: kup\nDescription: a test\n";
    for sh in shells() {
        sh.put("input", "text\n");
        sh.put("tool/DEBIAN/control", control);
        sh.put_program("tool/usr/bin/tool", "#!/bin/sh\necho \"$1\"; cat; exit 3\n");
        sh.put("cache/broken.deb", "");
        sh.ask("chmod 755 tool/DEBIAN && dpkg-deb -Zgzip --build tool cache/tool.deb", &[]);

        assert_eq!(sh.run(&code, &["cache/tool.deb", "tool", "a b"]).result(), (3, "a b\ntext\n"));
        assert_eq!(sh.run(&code, &["cache/tool.deb", "other"]).result(), (125, ""));
        assert_eq!(sh.run(&code, &["cache/broken.deb", "tool"]).result(), (125, ""));
        assert_eq!(sh.ask("ls -A cache", &[]), "broken.deb\ntool.deb\n");
    }
}

#[test]
fn the_real_kubeadm_prints_its_static_pods_and_leaves_nothing() {
    let Some(kubeadm) = crate::tools::kubernetes("kubeadm") else { return };
    let configuration = "apiVersion: kubeadm.k8s.io/v1beta4\nkind: ClusterConfiguration\nkubernetesVersion: v1.34.3\n---\n\
        apiVersion: kubeadm.k8s.io/v1beta4\nkind: InitConfiguration\nlocalAPIEndpoint: { advertiseAddress: 'fd77::11', bindPort: 7443 }\n\
        nodeRegistration: { name: cp1, criSocket: 'unix:///run/unused.sock' }\n";
    let code = format!("export TMPDIR=$PWD/tmp\nexec < input\n{}", script("stdlib/src/kubeadm/own_flags.sh"));
    for sh in shells() {
        sh.put("input", configuration);
        sh.ask("mkdir tmp", &[]);

        let pods = sh.ask(&code, &[kubeadm.to_str().unwrap()]);
        assert_eq!(pods.matches("\nkind: Pod\n").count(), 4);
        for flag in ["--listen-metrics-urls=http://[::1]:2381", "--name=cp1", "--secure-port=7443"] {
            assert!(pods.contains(flag), "{flag}");
        }
        assert_eq!(sh.ask("ls -A tmp", &[]), "");
    }
}

/// Moves money between accounts without a pause, until its input ends. The small log begins again often.
const SQLITE_WRITER: &str = r#"
import select, sqlite3, sys
db = sqlite3.connect("state.db", isolation_level=None)
db.executescript("pragma journal_mode=wal; pragma wal_autocheckpoint=200; create table account(id, money, text)")
db.execute("begin")
db.executemany("insert into account values (?, 0, zeroblob(2000))", [(id,) for id in range(2000)])
db.execute("commit")
print("ready", flush=True)
turn = 0
while not select.select([sys.stdin], [], [], 0.001)[0]:
    turn += 7
    db.executescript(f"begin; update account set money = money + 1 where rowid = {turn % 1000 + 1};"
                     f"update account set money = money - 1 where rowid = {2000 - turn % 1000}; commit")
"#;

const SQLITE_READER: &str = r#"
import sqlite3
db = sqlite3.connect("copy.db")
print(*db.execute("pragma integrity_check").fetchone(), *db.execute("select count(*), sum(money) from account").fetchone())
"#;

#[test]
fn the_copy_of_a_sqlite_in_use_has_only_whole_transactions() {
    if !tool::has(&["python3"]) {
        return;
    }
    let copy = script("stdlib/src/etcd/copy_sqlite.sh");
    for sh in shells() {
        assert_ne!(sh.run(&copy, &["missing.db", "copy.db"]).code, 0);

        let mut python = Command::new("python3");
        python.args(["-c", SQLITE_WRITER]).current_dir(sh.path(""));
        let mut writer = python.stdin(Stdio::piped()).stdout(Stdio::piped()).spawn().unwrap();
        let ready = BufReader::new(writer.stdout.take().unwrap()).lines().next();
        assert_eq!(ready.unwrap().unwrap(), "ready");

        for _ in 0..5 {
            sh.ask(&copy, &["state.db", "copy.db"]);
            assert_eq!(sh.ask(r#"python3 -c "$1""#, &[SQLITE_READER]), "ok 2000 0\n");
        }
        drop(writer.stdin.take());
        assert!(writer.wait().unwrap().success());
    }
}

#[test]
fn the_file_states_expand_only_patterns_and_follow_no_symlink() {
    let code = script("stdlib/src/commands/file_states.sh");
    for sh in shells() {
        sh.put("a b/.c", "abc");
        std::os::unix::fs::symlink("..", sh.path("a b/up")).unwrap();

        let states = sh.ask(&code, &["0", "glob:./a *", "./*", "./missing"]);
        let kinds: Vec<&str> = states.lines().filter_map(|line| line.split(' ').next()).collect();
        assert_eq!(kinds, ["directory", "symlink", "file"]);
        assert!(states.ends_with("f20015ad ./a b/.c\n"));
        assert_eq!(sh.run(&code, &["2", "./a b"]).code, 3);
    }
}

#[test]
fn a_rewrite_fails_unless_each_object_is_written_or_deleted() {
    const DELETED: &str = "Error from server (NotFound): secrets \"a\" not found\n";
    const KUBECTL: &str = r#"kubectl() {
        if [ "$1" = get ]; then cat listed; return "$(cat get-code)"; fi
        cat > patched; cat errors >&2; return "$(cat patch-code)"
    }"#;
    let code = format!("{KUBECTL}\n{}", script("stdlib/src/kubeadm/encryption/rewrite.sh"));

    for sh in shells() {
        let succeeds = |listed: &str, get: &str, errors: &str, patch: &str| {
            for (file, text) in
                [("listed", listed), ("get-code", get), ("errors", errors), ("patch-code", patch)]
            {
                sh.put(file, text);
            }
            sh.run(&code, &["secrets"]).code == 0
        };
        assert!(succeeds("{a}\n{b}", "0", "Warning: deprecated\n", "0"));
        assert_eq!(sh.text("patched"), "{a}\n{b}\n");
        assert!(succeeds("", "0", "error: no objects passed to patch\n", "1"));
        assert!(succeeds("{a}", "0", &format!("Warning: deprecated\n{DELETED}"), "1"));

        assert!(!succeeds("", "1", "", "0") && !succeeds("{a}", "1", "", "0"));
        assert!(!succeeds("{a}", "0", "", "1") && !succeeds("{a}", "0", DELETED, "137"));
        for error in ["(Forbidden): a webhook denied the request", "(NotFound): namespaces \"b\" not found"] {
            assert!(!succeeds("{a}", "0", &format!("{DELETED}Error from server {error}\n"), "1"));
        }
    }
}
