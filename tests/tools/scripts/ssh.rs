//! The scripts of the port for ssh.

use super::{script, shells};

const FRAME: &str = "runtime/src/real/ssh/frame.sh";
const FENCE: &str = "runtime/src/real/ssh/fence.sh";
const COLLECT: &str = "runtime/src/real/ssh/collect.sh";

#[test]
fn a_command_keeps_its_exit_code_and_a_signal_becomes_one() {
    for sh in shells() {
        for (line, code) in [("echo x", 0), ("echo x; exit 3", 3), ("echo x; kill -9 $$", 137)] {
            assert_eq!(sh.run(&script(FENCE), &["run/fence", "1", "sh", "-c", line]).result(), (code, "x\n"));
            let framed = format!("ID:stdout\nx\nID:end {code}\n");
            assert_eq!(sh.run(&script(FRAME), &["ID", "sh", "-c", line]).result(), (code, framed.as_str()));
        }
        assert_eq!(sh.run(&script(FRAME), &["ID", "true"]).stderr, "ID:stderr\nID:end 0\n");
    }
}

#[test]
fn the_search_path_keeps_the_directories_of_sudo_in_their_order() {
    let code = format!("PATH=/bin:/usr/bin\n{}", script("runtime/src/real/ssh/path.sh"));
    for sh in shells() {
        for (own, start) in [("", ""), ("/opt/a b", "/opt/a b:")] {
            let path = sh.ask(&code, &[own, "sh", "-c", "echo \"$PATH\""]);
            assert_eq!(path, format!("{start}/bin:/usr/bin:/usr/local/sbin:/usr/local/bin\n"));
        }
        assert_eq!(sh.run(&code, &["", "no-such-binary"]).result(), (127, ""));
    }
}

#[test]
fn the_fence_refuses_only_a_lower_number() {
    let code = script(FENCE);
    for sh in shells() {
        for number in ["9", "10", "10"] {
            assert_eq!(sh.ask(&code, &["run/fence", number, "echo", "ran"]), "ran\n");
        }
        let refused = sh.run(&code, &["run/fence", "9", "echo", "ran"]);
        assert_eq!(refused.result(), (76, ""));
        assert_eq!(refused.stderr, "kup: refused because of run/fence\n");

        // Of two owners with the same number, the first one wins.
        for (mark, exit) in [("11 ann", 0), ("11 bob", 76), ("11 ann", 0), ("12 bob", 0)] {
            assert_eq!(sh.run(&code, &["run/fence", mark, "true"]).code, exit, "{mark}");
        }

        // The number cannot be written below a file.
        assert_eq!(sh.ask(&code, &["run/fence/below", "1", "echo", "ran"]), "ran\n");
    }
}

#[test]
fn a_missing_file_differs_from_one_that_cannot_be_read() {
    let code = script("runtime/src/real/ssh/read.sh");
    for sh in shells() {
        sh.put("folder/a b", "one\0two");
        assert_eq!(sh.ask(&code, &["folder/a b"]), "one\0two");
        assert_eq!(sh.run(&code, &["missing"]).result(), (66, ""));
        assert_eq!(sh.run(&code, &["folder"]).result(), (1, ""));
    }
}

#[test]
fn a_file_is_replaced_whole_or_not_at_all() {
    let code = format!("exec < input; {}", script("runtime/src/real/ssh/replace.sh"));
    for sh in shells() {
        sh.put("input", "new");
        sh.put("etc/a b", "old");

        assert_eq!(sh.run(&code, &["etc/a b", "no mode"]).code, 1);
        assert_eq!(sh.run(&code, &["missing/a", "0640"]).code, 1);
        assert_eq!(sh.text("etc/a b"), "old");
        assert_eq!(sh.ask("ls -A etc", &[]), "a b\n");

        sh.ask(&code, &["etc/a b", "0640"]);
        assert_eq!(sh.text("etc/a b"), "new");
        assert_eq!(sh.mode("etc/a b"), 0o640);
    }
}

#[test]
fn a_command_runs_once_unless_it_has_failed() {
    let once = script("runtime/src/real/ssh/once.sh");
    for functions in ["runtime/src/real/ssh/print.sh", COLLECT] {
        let code = format!(
            "{}\n{once}\nkup_once \"$@\"; set -- $?; printf %s \"$said\"; exit $1",
            script(functions)
        );
        for sh in shells() {
            assert_eq!(sh.run(&code, &["run/marker", "false"]).result(), (1, "new\n"));
            assert_eq!(sh.ask(&code, &["run/marker", "echo", "ran"]), "new\nran\n");
            assert_eq!(sh.ask(&code, &["run/marker", "echo", "ran"]), "was\nended\n");
            assert_eq!(sh.mode("run"), 0o700);

            // Without a marker, the command must not run.
            assert_eq!(sh.run(&code, &["run/marker/below", "echo", "ran"]).result(), (1, ""));
        }
    }
}

#[test]
fn a_persistent_shell_reads_all_files_or_none() {
    let code = format!("{}\nkup_cat \"$@\"; printf '%s %s' $? \"$said\"", script(COLLECT));
    for sh in shells() {
        sh.put("a", " one\\\n\n");
        sh.put("b", "two");
        assert_eq!(sh.ask(&code, &["a", "b"]), "0  one\\\n\ntwo\n");
        assert_eq!(sh.ask(&code, &["a", "missing"]), "1 ");
    }
}

#[test]
fn a_shell_finds_the_id_of_its_user() {
    let code = format!("{}\necho \"$user\"", script("runtime/src/real/ssh/user.sh"));
    let not_root = code.replace("/proc/sys/kernel/hostname", "missing");
    let without_proc = not_root.replace("/proc/self/status", "missing");
    for sh in shells() {
        let id = sh.ask("id -u", &[]);
        assert_eq!(sh.ask(&code, &[]), id);
        assert_eq!(sh.ask(&not_root, &[]), id);
        assert_eq!(sh.ask(&without_proc, &[]), "\n");
    }
}

#[test]
fn a_unit_gets_the_umask_of_the_login_unless_it_is_weaker() {
    for sh in shells() {
        for (login, unit) in [("077", "0077"), ("002", "0022")] {
            let code = format!("umask {login}; {}", script("runtime/src/real/ssh/umask.sh"));
            assert_eq!(sh.ask(&code, &["echo", "a"]), format!("-p UMask={unit} a\n"));
        }
    }
}
