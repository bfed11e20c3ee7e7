//! Commands, names and files as people write them have their effect, or kup says what is wrong.

use std::fs;

use crate::support::{Kup, Ran, repository};

const UPGRADE: &str = "upgrade v1.34.2 --sim 1+2@v1.33.4 --dry-run";
const LEAVE: &str = "playbook \"p\"\nstage a { each node in nodes(\"cp3\") { leave service { retry 0 } } }\n";
const CORDON: &str = "playbook \"p\"\nstage a { each node in nodes(\"w1\") {\n  cordon\n  uncordon\n} }\n";

fn output(ran: &Ran) -> String {
    format!("{}{}", ran.stdout, ran.stderr)
}

/// Returns the step of `std/load-balancer` for w1, or the refusal.
fn with_balancer(line: &str) -> Ran {
    let kup = Kup::new().with("p.kup", CORDON).with("line", line);
    kup.run("plan p.kup --with std/load-balancer --set-file lb_leave=line --set lb_join=true --sim 1+1@v1.33.4 --json")
}

#[test]
fn a_command_in_a_setting_gets_its_node() {
    for (line, expected) in [
        ("lbctl disable\n\n", "lbctl disable w1"),
        ("echo 'server ${node} drain' | lbctl", "echo 'server w1 drain' | lbctl"),
        ("lbctl -d node=$node --now", "lbctl -d node=w1 --now"),
        ("f() { node=$1; lbctl $node; }; f", "f() { node=$1; lbctl $node; }; f w1"),
    ] {
        with_balancer(line).exits(0).prints(&format!("run command \\\"{expected}\\\""));
    }
}

#[test]
fn a_command_that_would_lose_its_node_is_refused() {
    for (line, cause) in [
        ("lbctl disable;", "ends with `;`"),
        ("lbctl disable # at once", "ends with a comment"),
        ("lbctl {{ node }}", "write `${node}`"),
        ("lbctl ${node%%.*}", "not a"),
        ("lbctl ${node.ip}", "did you mean `${node.internal_ip}`"),
        ("lbctl ${node.external_ip}", "`external_ip` is unknown"),
    ] {
        let ran = with_balancer(line).exits(4);
        assert!(output(&ran).contains(cause), "{line}: {}", output(&ran));
    }
}

#[test]
fn api_leave_can_have_the_address_of_its_node() {
    let kup = Kup::new().with("p.kup", LEAVE);
    let run = |line: &str| {
        let leave = format!("api_leave={line}");
        kup.run_args(&[
            "run",
            "p.kup",
            "--sim",
            "3+1@v1.33.4",
            "--yes",
            "--set",
            &leave,
            "--set",
            "api_join=true",
        ])
    };
    // The error of `cat` shows what it has received.
    run("cat '/${node}/${node.internal_ip}'").exits(3).prints("cat: /cp3/10.77.0.13: No such file");
    run("lbctl {node}").exits(4).says("the `api_leave` command contains `{node}`");
    run("true \"$NO_SUCH_TOKEN").says("the shell cannot parse `api_leave`");
    run("true $NO_SUCH_TOKEN").says("`$NO_SUCH_TOKEN`, which is not set in kup's environment");
}

#[test]
fn the_shell_finds_an_open_quote_and_a_missing_fi() {
    let check = |step: &str| {
        let playbook = format!("playbook \"p\"\nstage a {{ each node in workers {{ {step} }} }}\n");
        let kup = Kup::new().with("p.kup", playbook);
        let said = output(&kup.run("check p.kup").exits(0));
        assert!(!kup.path("made").exists());
        said.contains("K1025")
    };
    assert!(check("read command \"echo 'a ${node}\""));
    assert!(check("wait until \"if true; then echo a\""));
    assert!(check("run command \"true\" unless=\"test -f a &&\""));
    assert!(!check("read command \"if true; then touch made; fi\""));
    assert!(!check("read command \"diff <(echo a) b\""));
}

#[test]
fn an_extension_has_the_same_warnings_with_its_playbook() {
    let extension = "param spare: string = \"\"\n\
                     at outage { after {\n  read command \"a {{ node }}\"\n  read command \"b '$node'\"\n  read command \"\"\n} }\n";
    let kup = Kup::new().with("e.kup", extension);
    for line in ["check e.kup".to_string(), format!("{UPGRADE} --with e.kup")] {
        kup.run(&line).says("`{{ }}`").says("`$node`").says("K1005").says("`spare`");
    }
}

#[test]
fn an_extension_keeps_working_if_kup_has_a_setting_with_its_name() {
    let extension = "param url: string = \"a\"\nparam webhook: string = \"b\"\nparam gates: path = \"c\"\n\
                     at outage { after { run command \"echo ${url} ${webhook} ${gates}\" { allow no-undo \"x\" } } }\n";
    let kup = Kup::new().with("e.kup", extension);
    kup.run(&format!("{UPGRADE} --with e.kup --with std/chat --set url=own --steps"))
        .exits(0)
        .prints("echo own b c")
        .prints("allowed: no-undo: x")
        .says("`url` shadows the setting `url` in std/node")
        .says("`webhook` shadows the setting `webhook` in std/chat");
}

#[test]
fn a_parameter_that_is_not_the_setting_of_its_name_has_a_warning() {
    let warns = |default: &str| {
        let playbook = format!(
            "playbook \"p\"\nparam drain_timeout: duration = {default}\n\
             stage a {{ each node in workers {{\n  drain\n  soak drain_timeout\n  uncordon\n}} }}\n"
        );
        Kup::new().with("p.kup", playbook).run("check p.kup").exits(0).stderr.contains("K1024")
    };
    assert!(warns("2h"));
    assert!(!warns("drain_timeout"));
}

#[test]
fn a_condition_can_read_a_part_of_a_text_and_the_version_of_the_kernel() {
    let plan = |condition: &str| {
        let playbook = format!(
            "playbook \"p\"\nstage a {{ each node in workers where {condition} {{ run command \"echo at-${{node}}\" }} }}\n"
        );
        Kup::new().with("p.kup", playbook).run("plan p.kup --sim 1+1@v1.33.4 --json")
    };
    plan("contains(os, \"Linux\") and kernel_version >= v5.13").exits(0).prints("at-w1");
    plan("contains(os, \"24.04\")").exits(4).says("no node matches");
    plan("kernel_version < v5.13").exits(4).says("no node matches");
    plan("\"24.04\" in os").exits(2).says("contains(os, \"24.04\")");
    plan("kernel >= v5.13").exits(2).says("kernel_version");
}

#[test]
fn a_merge_conflict_is_named_in_each_kind_of_file() {
    let conflict = "# a\n<<<<<<< HEAD\n=======\n>>>>>>> main\n";
    for (file, options) in [
        ("e.kup", "--with e.kup"),
        ("v.toml", "--values v.toml"),
        ("g.toml", "--set gates=g.toml"),
        ("kup.lock", ""),
    ] {
        let kup = Kup::new().with("p.kup", CORDON.replace("  cordon", "  drain")).with(file, conflict);
        let ran = kup.run(&format!("plan p.kup --sim 1+1@v1.33.4 {options}"));
        ran.exits(2).says(file).says("Git merge conflict at line 2");
    }
    Kup::new().with("c.toml", conflict).run("capture --sim c.toml").exits(2).says("merge conflict");
}

#[test]
fn a_pasted_space_and_a_word_of_ansible_are_named() {
    let check = |text: &str| Kup::new().with("e.kup", text).run("check e.kup").exits(2);
    check("at\u{a0}outage { timeout 1h }\n").says("ASCII space");
    check("at outage { after { read command \"a\" on=localhost } }\n").says("write `local`");
}

#[test]
fn a_shape_takes_a_quantity_as_a_number() {
    let shape = "version = \"v1.33.4\"\ncontrol_plane = 1\npool = [{ name = \"w\", count = 1, cpu = 8 }]\n\
                 workload = [{ name = \"a\", cpu = 0.5 }]\n";
    Kup::new()
        .with("c.toml", shape)
        .run("capture --sim c.toml")
        .exits(0)
        .prints("cpu = \"8\"")
        .prints("500m");
}

#[test]
fn the_manual_and_the_shipped_playbooks_use_one_spelling_for_each_purpose() {
    let others = ["allow undo-or-say-so", "at workers { approve", "at workers {\n  approve"];
    let mut files = 0;
    for folder in ["docs", "playbooks", "playbooks/examples", "playbooks/extensions", "src/commands/new"] {
        for entry in fs::read_dir(repository().join(folder)).unwrap() {
            let path = entry.unwrap().path();
            let Ok(text) = fs::read_to_string(&path) else { continue };
            files += 1;
            for other in others {
                assert!(!text.contains(other), "{} has `{other}`; see docs/customize.md", path.display());
            }
        }
    }
    assert!(files > 50);
}
