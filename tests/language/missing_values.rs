//! A missing value never becomes the text of a step, a list is several words, and a file keeps no placeholder by mistake.

use crate::support::sshd::{Hosts, OPTIONS};
use crate::support::{Kup, Ran};

/// Plans a step for each worker of a cluster without labels and zones.
fn plan(items: &str, step: &str) -> Ran {
    let text = format!("playbook \"p\"\n{items}\nstage s {{ each node in workers {{\n{step}\n}} }}\n");
    Kup::new().with("p.kup", text).run("plan --steps p.kup --sim 1+1@v1.34.2")
}

#[test]
fn the_plan_refuses_a_missing_value_on_each_way_into_a_step() {
    let clean = "task clean (dir: string; node: node = here) { run command \"rm -rf /srv/${dir}\" on=node }";
    let place = "task place (node: node) { read command \"true\" on=node\ngives \"/srv/${node.zone}\" }";
    for (items, step, message) in [
        ("", r#"run command "rm -rf /srv/${label(\"tenant\")}/*""#, "w1 has no label `tenant`"),
        (
            "",
            r#"run command "true" { undo { run command "rm /${label(\"tenant\")}" } }"#,
            "w1 has no label `tenant`",
        ),
        ("", r#"write file "/etc/${node.zone}/a" text="x""#, "w1 has no `zone`"),
        ("", r#"write file "/a" text="\${A}" values="A=${node.zone}""#, "w1 has no `zone`"),
        ("", r#"each dir in [label("tenant")] { run command "rm /${dir}" }"#, "w1 has no label `tenant`"),
        (
            "",
            r#"each zone in zones(workers) { run command "rm /${zone.name}" on=local }"#,
            "w1 has no value to group by",
        ),
        (clean, r#"clean label("tenant")"#, "w1 has no label `tenant`"),
        (place, "let dir = place node\nrun command \"rm -rf ${dir}\"", "w1 has no `zone`"),
        (
            "param rack: string?",
            r#"write file "/a" text="rack = ${rack}""#,
            "a step for w1 would get the word `none`",
        ),
        (
            "param rack: string?\nparam dir: string = \"/srv/${rack}\"",
            r#"run command "rm -rf ${dir}""#,
            "the word `none`",
        ),
        ("param tenants: [string] = []", r#"run command "rm -rf /srv/${tenants}/*""#, "is empty"),
    ] {
        plan(items, step).exits(4).says("error[K0610]").says(message);
    }
}

#[test]
fn a_playbook_can_test_for_a_missing_value_or_replace_it() {
    let clean = "task clean (dir: string; node: node = here) {\nif dir != \"\" { run command \"rm /${dir}\" on=node }\n\
                 run command \"sync\" on=node }";
    for (items, step, planned) in [
        ("", r#"run command "ip link set ${label(\"nic\", default=\"eth0\")} up""#, "ip link set eth0 up"),
        ("", r#"run command "echo '${label(\"nic\", default=\"\")}'""#, "echo ''"),
        (clean, r#"clean label("tenant")"#, "sync"),
        (
            "param rack: string?",
            "if rack != none { run command \"echo ${rack}\" }\nrun command \"sync\"",
            "sync",
        ),
        ("param rack: string?", r#"run command "sync" unless=rack"#, "sync"),
    ] {
        plan(items, step).exits(0).prints(planned);
    }
}

#[test]
fn a_default_replaces_only_a_missing_label() {
    let step = r#"run command "echo ${label(\"kubernetes.io/hostname\", default=\"nobody\")}""#;
    plan("", step).exits(0).prints("echo w1");
}

#[test]
fn a_missing_value_in_one_field_leaves_the_others_usable() {
    let task = "task about (node: node) { read command \"true\" on=node\ngives { name: \"${node}\", zone: node.zone } }";
    plan(task, "let it_is = about node\nrun command \"echo ${it_is.name}\"").exits(0);
    plan(task, "let it_is = about node\nrun command \"echo ${it_is.zone}\"")
        .exits(4)
        .says("w1 has no `zone`");
}

#[test]
fn an_empty_result_is_no_part_of_a_path() {
    for (query, line, code, printed) in [
        ("true", "echo /srv/${tenant}/*", 3, "is empty, and part of a path"),
        ("true", "echo tenant=${tenant}", 0, "finished done"),
        // The rehearsal does not know this command, and gets no output from it.
        ("expr 1 + 1", "echo /srv/${tenant}/*", 0, "finished done"),
    ] {
        let steps = format!("let tenant = run command \"{query}\" on=local\nrun command \"{line}\" on=local");
        let kup = Kup::new().with("p.kup", format!("playbook \"p\"\nstage s {{\n{steps}\n}}\n"));
        let Some(_hosts) = Hosts::start(&kup, &["a"]) else { return };
        kup.run(&format!("run p.kup --yes --plain {OPTIONS}")).exits(code).prints(printed);
    }
}

#[test]
fn a_list_in_a_command_is_one_word_for_each_item() {
    let items = "param spaces: [string] = [\"shop\", \"a b\"]";
    plan(items, r#"run command "migrate ${spaces} ${workers}""#).exits(0).prints("migrate shop 'a b' w1");
    plan(items, r#"run command "migrate --only=${join(spaces, \",\")}""#)
        .exits(0)
        .prints("migrate --only=shop,a b");

    let text = format!(
        "playbook \"p\"\n{items}\nstage s {{\nlet id = read command \"ticket\" on=local\nread command \"show ${{id}} ${{spaces}}\" on=local\n}}\n\
         test \"t\" {{\n  on sim(1+1@v1.34.2)\n  answer \"ticket\" with \"7\"\n  answer \"show 7 shop 'a b'\" with \"\"\n  expect done\n}}\n"
    );
    Kup::new().with("p.kup", text).run("test p.kup").exits(0);
}

#[test]
fn check_refuses_a_name_of_the_playbook_that_a_file_or_a_command_would_not_get() {
    let check = |step: &str| {
        let text = format!(
            "playbook \"p\"\nparam vip: string = \"192.0.2.1\"\nstage s {{ each node in workers {{\n{step}\nread command \"ping ${{vip}}\"\n}} }}\n"
        );
        Kup::new().with("p.kup", text).with("a.conf", "address ${vip}\n").run("check p.kup")
    };
    for step in [
        r#"write file "/a" text="""address ${vip}""""#,
        r#"write file "/a" text="""address ${node.internal_ip}""""#,
        r#"write file "/a" from="./a.conf""#,
        r#"run command "rm -rf /srv/$vip""#,
    ] {
        check(step).exits(2).says("error[K0112]");
    }
    for step in [
        r#"write file "/a" from="./a.conf" values="vip=${vip}""#,
        r#"write file "/a" from="./a.conf" values=[]"#,
        r#"write file "/a" text="""run ${KUBELET_EXTRA_ARGS}""""#,
        r#"write file "/a" text="""vip=1; echo ${vip}""""#,
        r#"run command "awk '{ print $vip }' /a""#,
    ] {
        check(step).exits(0);
    }
}
