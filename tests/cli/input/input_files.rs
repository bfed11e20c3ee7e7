//! Files that are not playbooks: kup rejects each of them with the reason and exit code 2.

use std::fs::File;

use crate::support::Kup;

#[test]
fn a_missing_file_is_reported_with_a_similar_name() {
    let kup = Kup::new().with_main_job();
    kup.run("check upp.kup").exits(2).says("file not found: `upp.kup`").says("did you mean `up.kup`?");
    kup.run("check nowhere/up.kup").exits(2).says("the directory `nowhere` does not exist either");
}

#[test]
fn a_folder_is_not_a_playbook() {
    Kup::new().with("sub/a.kup", "").run("check sub").exits(2).says("`sub` is a directory");
}

#[test]
fn an_empty_file_is_reported_with_a_hint() {
    let kup = Kup::new().with("a.kup", "").with("b.kup", "\n  \n");
    kup.run("check a.kup").exits(2).says("`a.kup` is empty").says("start with `playbook");
    kup.run("check b.kup").exits(2).says("`b.kup` is empty");
}

#[test]
fn a_binary_file_is_refused() {
    let kup = Kup::new().with("a.kup", b"\x7fELF\0\0\x01").with("b.kup", b"playbook \"x\"\n\xff\xfe\n");
    kup.run("check a.kup").exits(2).says("`a.kup` is not text");
    kup.run("check b.kup").exits(2).says("`b.kup` is not text: line 2 is not UTF-8");
}

#[test]
fn lines_can_end_with_a_carriage_return() {
    let text = "playbook \"p\"\rstage s { run command \"date\" on=local }\r";
    Kup::new().with("a.kup", text).run("check a.kup").exits(0);
}

#[test]
fn a_very_large_file_is_refused_without_reading_it() {
    let kup = Kup::new();
    File::create(kup.path("big.kup")).unwrap().set_len(100 << 20).unwrap();
    kup.run("check big.kup").exits(2).says("`big.kup` is 100 MiB; the limit for a playbook is 16 MiB");
}

#[test]
fn all_files_are_checked_even_if_the_first_one_fails() {
    let kup = Kup::new().with_main_job().with("a.kup", "");
    let ran = kup.run("check a.kup missing.kup up.kup").exits(2);
    let ran = ran.says("`a.kup` is empty").says("file not found: `missing.kup`");
    ran.prints("up.kup: ok");
}

const APPLY: &str = "use std/addon\nplaybook \"p\"\nparam f: path\nstage s { apply manifest f }\n";

fn map(name: &str, text: &str) -> String {
    format!("apiVersion: v1\nkind: ConfigMap\nmetadata: {{ name: {name} }}\ndata: {{ a: \"{text}\" }}\n")
}

#[test]
fn a_manifest_can_be_utf_16_as_in_kubectl_but_not_latin_1() {
    let wide: Vec<u8> =
        format!("\u{feff}{}", map("a", "für")).encode_utf16().flat_map(u16::to_le_bytes).collect();
    let latin: Vec<u8> = map("a", "für").chars().map(|c| c as u8).collect();
    let kup = Kup::new().with("p.kup", APPLY).with("wide.yaml", wide).with("latin.yaml", latin);
    let run = |file: &str| kup.run(&format!("run p.kup --sim 1+1@v1.33.4 --yes --set f={file}"));
    run("wide.yaml").exits(0);
    run("latin.yaml").exits(4).says("latin.yaml is not text: line 4 is not UTF-8");
}

#[test]
fn a_manifest_can_be_read_from_a_pipe() {
    let kup = Kup::new().with("p.kup", APPLY).with("m.yaml", map("a", "b"));
    let line =
        format!("{} run p.kup --sim 1+1@v1.33.4 --yes --set f=<(cat m.yaml)", crate::support::binary());
    kup.output(std::process::Command::new("bash").args(["-c", &line])).exits(0).prints("ConfigMap default/a");
}
