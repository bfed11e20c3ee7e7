//! `kup doc` for a reader who does not know the name of a page: its index, its search and its pager.

use std::fs;

use crate::support::Kup;
use crate::support::terminal::Terminal;

#[test]
fn a_search_leads_to_pages_that_have_the_word() {
    let kup = Kup::new();
    for word in ["pdb", "PodDisruptionBudget", "calico", "sudo", "NotReady"] {
        let hits = kup.run(&format!("doc {word}")).exits(0).stdout;
        let best =
            hits.lines().find_map(|row| row.strip_prefix("  kup doc ")?.split(' ').next()).expect(&hits);

        let page = kup.run(&format!("doc {best} --source")).exits(0).stdout;
        assert!(page.to_lowercase().contains(&word.to_lowercase()), "{hits}");
    }
    kup.run("doc pdb").exits(0).prints(":\n  kup doc drains ");
    kup.run("doc disk-space").exits(0).prints("kup doc findings");
    kup.run("doc dry run").exits(0).prints("kup plan");
}

#[test]
fn the_terms_that_administrators_search_for_are_found() {
    let kup = Kup::new();
    let states = ["NotReady", "Pending", "Terminating", "CrashLoopBackOff", "ImagePullBackOff"];
    let subjects = ["PVC", "downtime", "directory", "prerequisites", "permissions", "proxy", "certificates"];
    for term in states.into_iter().chain(subjects) {
        let shown = kup.run(&format!("doc {term}")).exits(0).stdout;
        assert!(shown.to_lowercase().contains(&term.to_lowercase()), "{term}: {shown}");
    }
}

#[test]
fn the_name_of_a_playbook_or_an_extension_leads_to_it_and_to_the_pages() {
    let kup = Kup::new();
    for word in ["cilium", "containerd", "ceph"] {
        let ran = kup.run(&format!("doc {word}")).exits(0);
        ran.prints(&format!("`kup doc std/{word}`"))
            .prints(&format!("`{word}` appears on "))
            .prints("\n  kup doc ");
    }
}

#[test]
fn an_entry_is_followed_by_the_other_places_of_its_name() {
    let kup = Kup::new();
    let entry = kup.run("doc verb downgrade").exits(0).stdout;
    let all = kup.run("doc downgrade").exits(0).prints("\n  kup doc roll-back ").stdout;
    assert!(all.starts_with(&entry) && !entry.contains(" appears on "), "{all}");

    // The page itself is not one of the other places.
    let said = kup.run("doc rollback").exits(0).stderr;
    let others = said.lines().find_map(|line| line.strip_prefix("`rollback` also appears in: "));
    assert!(
        others.is_some_and(|pages| pages.contains("troubleshooting") && !pages.contains("roll-back")),
        "{said}"
    );
}

#[test]
fn a_program_gets_an_error_instead_of_a_search() {
    for option in ["--json", "--source"] {
        let ran = Kup::new().run(&format!("doc calico {option}")).exits(2).says("see also `kup doc ");
        assert_eq!(ran.stdout, "");
    }
}

#[test]
fn the_index_and_a_search_fit_on_one_screen() {
    for line in ["kup doc", "kup doc drained"] {
        let kup = Kup::new();
        let Some(terminal) = Terminal::open(&kup, (80, 24), &format!("PAGER= {line}")) else { return };
        let screen = terminal.shows("exit 0");
        assert_eq!(terminal.rows().len(), screen.lines().count(), "{screen}");
    }
}

#[test]
fn a_terminal_never_has_to_break_a_word_of_a_list_or_a_description() {
    let kup = Kup::new();
    let line =
        "for topic in '' pages playbooks verbs drain batch std/preflight pdb; do PAGER= kup doc $topic; done";
    let Some(terminal) = Terminal::open(&kup, (80, 24), line) else { return };
    terminal.shows("exit 0");
    assert_eq!(terminal.broken_rows(), [] as [&str; 0]);
}

#[test]
fn a_playbook_that_is_copied_from_a_narrow_terminal_still_works() {
    let kup = Kup::new();
    let Some(terminal) = Terminal::open(&kup, (60, 24), "PAGER= kup doc std/node-reboot") else { return };
    terminal.shows("exit 0");
    let broken = terminal.broken_rows();
    assert!(!broken.iter().any(|line| line.starts_with('#')), "{broken:#?}");

    Kup::new().with("copy.kup", terminal.scrolled().replace("exit 0", "")).run("check copy.kup").exits(0);
}

#[test]
fn only_a_long_text_at_a_terminal_goes_to_the_pager() {
    let kup = Kup::new().env("PAGER", "cat >> paged.txt");
    let line = "kup doc drains.md; kup doc verb uncordon; kup doc json --plain; kup doc json > piped.txt";
    let Some(terminal) = Terminal::open(&kup, (80, 24), line) else { return };
    terminal.shows("exit 0");

    let direct = "PAGER= kup doc drains.md";
    let paged = fs::read_to_string(kup.path("paged.txt")).unwrap();
    let Some(without) = Terminal::open(&kup, (80, 24), direct) else { return };
    without.shows("exit 0");
    assert_eq!(format!("{}exit 0", anstream::adapter::strip_str(&paged)), without.scrolled().trim_end());
    assert!(terminal.scrolled().starts_with("uncordon  std/node"), "{}", terminal.scrolled());
}

#[test]
fn a_pager_that_is_missing_loses_no_text() {
    let kup = Kup::new().env("PAGER", "./missing");
    let Some(terminal) = Terminal::open(&kup, (80, 24), "kup doc verbs") else { return };
    terminal.shows("exit 0");
    assert!(terminal.scrolled().contains("\nuncordon "), "{}", terminal.scrolled());
}
