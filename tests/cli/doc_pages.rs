//! `kup doc TOPIC`: the pages of the documentation in a terminal, and names that have several meanings.

use std::fs;

use crate::support::{Kup, repository};

#[test]
fn doc_prints_a_page_by_each_of_its_names() {
    let kup = Kup::new();
    let markdown = fs::read_to_string(repository().join("docs/requirements.md")).unwrap();
    let title = markdown.lines().next().unwrap().trim_start_matches("# ");
    let shown = kup.run("doc requirements").exits(0).stdout;
    assert!(shown.starts_with(&format!("{title}\n\nPrerequisites\n\n  ")), "{shown}");
    assert!(!shown.contains("```") && !shown.contains("| --- |"), "{shown}");
    for name in ["requirements.md", "docs/requirements.md"] {
        assert_eq!(kup.run(&format!("doc {name}")).exits(0).stdout, shown);
    }
    assert_eq!(kup.run("doc requirements --source").exits(0).stdout.trim_end(), markdown.trim_end());
    let json = kup.run("doc requirements --json").exits(0).json();
    assert_eq!(json[0]["type"], "page");
    assert_eq!(json[0]["title"], title);
    kup.run("doc language").exits(0).prints("\nStages and blocks\n");
}

#[test]
fn a_name_with_two_meanings_leads_to_both() {
    let kup = Kup::new();
    let page =
        kup.run("doc install").exits(0).says("the verb with the same name, run `kup doc verb install`");
    assert_eq!(page.stdout, kup.run("doc install.md").exits(0).stdout);
    let verb = kup.run("doc verb install").exits(0);
    assert!(verb.stdout.starts_with("install  std/node\n"), "{}", verb.stdout);
    assert_eq!(kup.run("doc install --json").exits(0).json()[0]["type"], "verb");
    kup.run("doc std/preflight").exits(0).prints("kup doc std/preflight.kup").prints("check version skew");
}

#[test]
fn an_unknown_topic_leads_to_what_the_user_may_want() {
    let kup = Kup::new();
    kup.run("doc requirments").exits(2).says("did you mean `requirements`?");
    kup.run("doc acess").exits(2).says("did you mean `access`?");
    kup.run("doc k0801").exits(0).prints("`kup explain K0801`");
    kup.run("doc os-patch --json").exits(2).says("`kup doc std/os-patch`");
    kup.run("doc canary").exits(0).prints("canary  option").says("kup doc language");
}

#[test]
fn the_index_and_the_list_name_each_page() {
    let paths = fs::read_dir(repository().join("docs")).unwrap().map(|entry| entry.unwrap().path());
    let pages = paths.filter(|path| path.extension().is_some_and(|extension| extension == "md"));
    let mut names: Vec<String> = pages.map(|path| path.file_stem().unwrap().display().to_string()).collect();
    names.retain(|name| name != "README");
    names.push("language".to_string());

    for line in ["doc", "doc pages"] {
        let list = Kup::new().run(line).exits(0).stdout;
        for name in &names {
            assert!(list.split([' ', ',', '\n']).any(|word| word == name), "{name} is not in {list}");
        }
    }
}

#[test]
fn another_name_of_a_page_leads_to_it_in_the_terminal_and_on_the_site() {
    let kup = Kup::new();
    let page = |topic: &str| kup.run(&format!("doc {topic}")).exits(0).stdout;
    assert_eq!(page("rollback"), page("roll-back"));
    assert_eq!(page("upgrade"), page("production"));
    assert_eq!(page("windows").lines().next().map(str::trim), Some("Maintenance windows"));
    assert_eq!(page("maintenance window"), page("windows"));
    kup.run("doc rollback").says("the verb with the same name, run `kup doc verb rollback`");
    assert_eq!(kup.run("doc rollback --json").exits(0).json()[0]["type"], "verb");
    // Both folders are new.
    kup.run("doc --site out/pages").exits(0);
    let read = |name: &str| fs::read_to_string(kup.path(&format!("out/pages/{name}"))).unwrap();
    assert!(read("index.html").contains(" (maintenance window)</a>"));
}

#[test]
fn another_name_of_a_section_leads_to_it_in_the_terminal_and_on_the_site() {
    let kup = Kup::new();
    let section = kup.run("doc hosts --source").exits(0).says("full page: kup doc requirements").stdout;
    assert!(section.starts_with("## The hosts file\n") && !section.contains("\n## "), "{section}");
    assert_eq!(kup.run("doc hosts --json").exits(0).json()[0]["title"], "The hosts file");

    kup.run("doc --site out").exits(0);
    let index = fs::read_to_string(kup.path("out/index.html")).unwrap();
    assert!(index.contains("requirements.html#the-hosts-file\">The hosts file (hosts)"));
}

#[test]
fn a_concept_prints_the_section_that_defines_it() {
    let kup = Kup::new();
    for word in ["journal", "finding", "point of no return"] {
        let ran = kup.run(&format!("doc {word} --source")).exits(0).says("full page: kup doc how-it-works");
        let section = ran.stdout.to_lowercase();
        assert!(section.starts_with("##") && section.contains(&format!("**{word}**")), "{section}");
    }
}

#[test]
fn a_command_prints_only_its_section() {
    let kup = Kup::new();
    for (topic, heading) in [("fleet apply", "kup fleet apply"), ("kup rollback", "kup rollback")] {
        let shown = kup.run(&format!("doc {topic}")).exits(0).says("full page: kup doc commands").stdout;
        let section: Vec<&str> = shown.lines().take_while(|line| !line.contains("` appears on ")).collect();
        assert!(section.iter().any(|line| line.trim() == heading) && section.len() < 40, "{shown}");
    }
}

#[test]
fn the_reference_of_commands_is_printed_without_its_comment() {
    let shown =
        Kup::new().run("doc commands").exits(0).prints("kup runs prune").prints("--rollback-window").stdout;
    assert!(!shown.contains("<!--"), "{shown}");
}
