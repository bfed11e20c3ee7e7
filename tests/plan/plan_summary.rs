//! The plan at a terminal: a summary that does not grow with the number of nodes or workloads.

use crate::support::Kup;
use crate::support::terminal::Terminal;

const QUESTION: &str = "[y/N]";

/// Returns a shape with some workloads. Each third one has one replica, and each has an emptyDir.
fn shape(control_plane: usize, workers: usize, workloads: usize) -> String {
    let mut text =
        format!("version = \"v1.36.8\"\ncontrol_plane = {control_plane}\netcd_patch = \"3.6.11\"\n");
    if workers > 0 {
        text += &format!("[[pool]]\nname = \"w\"\ncount = {workers}\n");
    }
    for number in 0..workloads {
        let replicas = if number % 3 == 0 { 1 } else { 2 };
        text += &format!("[[workload]]\nname = \"service-{number}\"\nnamespace = \"production\"\n");
        text += &format!("replicas = {replicas}\nemptydir = true\n");
    }
    text
}

/// Waits for the question, and checks that all rows are whole. Returns them.
#[track_caller]
fn before_question(terminal: &Terminal<'_>) -> String {
    terminal.shows(QUESTION);
    assert_eq!(terminal.broken_rows(), Vec::<String>::new());
    terminal.scrolled()
}

#[test]
fn the_plan_for_the_example_cluster_has_no_warning_and_fits_with_its_question() {
    let kup = Kup::new().with(".git/HEAD", "");
    for sim in ["--sim", "--sim 3+5@v1.36.8"] {
        let plan = kup.run(&format!("upgrade v1.37 --dry-run {sim}")).exits(0).prints("verdict: ready\n");
        assert!(!plan.all().contains("no node matches"), "{}", plan.stderr);
    }

    let Some(terminal) = Terminal::open(&kup, (80, 24), "kup upgrade v1.37 --sim") else { return };
    let screen = before_question(&terminal);
    assert!(terminal.rows().len() <= 18, "{screen}");
    for piece in [
        "control plane v1.36.8, 5 workers v1.36.8 → v1.37.",
        "  backup         etcd snapshot into ./snapshots\n",
        "  control plane  cp1, cp2, cp3: one at a time ",
        "  workers        5 nodes: w1 first, then one at a time ",
        " passed\nImpact    no workload downtime; 5 will be temporarily degraded\nExtras    kup moves ",
        "starts test pods\nDuration  about ",
        "Rollback  `kup rollback` works until `kubeadm upgrade apply` starts on cp1\n",
    ] {
        assert!(screen.contains(piece), "`{piece}` is missing:\n{screen}");
    }
}

/// Returns the words of a screen, without the lines for scripts and the events of a run.
fn words(screen: &str) -> Vec<&str> {
    let lines =
        screen.lines().filter(|line| !line.starts_with("verdict: ") && !line.starts_with("way back: "));
    lines.flat_map(str::split_whitespace).collect()
}

#[test]
fn a_pipe_gets_the_words_of_a_terminal() {
    let kup = Kup::new().with("shape.toml", shape(1, 2, 3));
    kup.run("upgrade v1.37.4 --sim 1+2@v1.36.8 --fault F23@w1 --yes").exits(3);
    let plan = "plan v1.37.4 --sim 3+2@v1.36.8 --set batch=2 --without w2";
    kup.run(plan).exits(0).prints("\nverdict: ready").prints("\nway back: `kup rollback`");

    for command in [plan, "plan v1.37.4 --sim shape.toml", "status", "why", "runs"] {
        let line = format!("kup {command} --verbose > piped 2>&1; kup {command} --verbose");
        let Some(terminal) = Terminal::open(&kup, (200, 300), &line) else { return };
        terminal.shows("\nexit ");
        let screen = terminal.scrolled();
        let piped = std::fs::read_to_string(kup.path("piped")).unwrap();
        assert_eq!(words(screen.rsplit_once("\nexit ").unwrap().0), words(&piped), "{command}");
    }
}

#[test]
fn a_plan_lists_the_worst_workloads_and_counts_the_others() {
    let lengths = |workloads| {
        let kup = Kup::new().with("shape.toml", shape(1, 12, workloads));
        let plan = "plan v1.37.4 --sim shape.toml --set emptydir=delete";
        let json = kup.run(&format!("{plan} --json")).json().remove(0);
        assert!(json["applications"].as_array().unwrap().len() >= workloads);
        [plan.to_string(), format!("{plan} --markdown")]
            .map(|line| kup.run(&line).prints("of them down; `--json` lists all").stdout.lines().count())
    };
    assert_eq!(lengths(150), lengths(300));
}

#[test]
fn the_question_shows_the_outages_and_the_lost_data_of_any_cluster() {
    let kup = Kup::new().with("1.toml", shape(1, 0, 3)).with("43.toml", shape(3, 40, 90));
    for (file, stop, lose) in [
        ("1.toml", "workloads will be down", "3 workloads"),
        ("43.toml", "30 workloads will be down", "90 workloads"),
    ] {
        let line = format!("kup upgrade v1.37 --sim {file} --set emptydir=delete");
        let Some(terminal) = Terminal::open(&kup, (80, 24), &line) else { return };
        let screen = before_question(&terminal);
        assert!(
            screen.contains(stop) && screen.contains(&format!("{lose} will lose emptyDir data")),
            "{screen}"
        );
        assert!(!screen.contains("service-45"), "{screen}");
    }
}

#[test]
fn a_single_node_is_not_asked_to_move_its_pods() {
    let plan = Kup::new().run("plan v1.37 --sim 1+0@v1.36.8").exits(0);
    assert!(!plan.prints("downtime is expected on a single-node cluster").stdout.contains("make room"));
}

#[test]
fn a_narrow_terminal_breaks_no_word_and_still_shows_the_cluster() {
    let kup = Kup::new().with("2.toml", shape(1, 1, 3));
    let line = "kup upgrade v1.37 --sim 2.toml --set emptydir=delete";
    let Some(terminal) = Terminal::open(&kup, (60, 24), line) else { return };
    let screen = before_question(&terminal);
    assert!(screen.contains("1 worker v1.36.8") && screen.contains("[d]etails or [y/N]"), "{screen}");
    assert!(screen.contains("or notify their owners\n"), "a warning must be whole:\n{screen}");
}

#[test]
fn the_summary_works_without_utf8_and_the_answer_d_shows_the_details() {
    let kup = Kup::new();
    let line = "LC_ALL=C kup upgrade v1.37 --sim 1+2@v1.35.12";
    let Some(terminal) = Terminal::open(&kup, (80, 24), line) else { return };
    let screen = before_question(&terminal);
    assert!(screen.is_ascii() && screen.contains("v1.35.12 -> v1.37."), "{screen}");
    assert!(screen.contains("\n  v1.36.") && screen.contains("\n          ! "), "{screen}");

    terminal.types("n");
    terminal.shows("[d]etails or [y/N]");
    terminal.types("d");
    terminal.shows("now? [y/N]");
    let all = terminal.scrolled();
    for piece in ["min ready pods", "std/rollback-worker", "restart kubelet"] {
        assert!(all.contains(piece), "`{piece}` is missing:\n{all}");
    }
    assert!(terminal.broken_rows().iter().all(|row| row.contains("`kup ")), "{:#?}", terminal.broken_rows());

    terminal.types("n");
    terminal.shows("nothing was changed\nexit 2");
}

#[test]
fn the_summary_of_any_playbook_has_its_title_and_its_steps() {
    let text = "playbook \"Clean up\"\nstage disks { each node in workers batch=2 { \
                run command \"fstrim -a\" unless=\"false\" { allow no-undo \"harmless\" } } }\n";
    let kup = Kup::new().with("clean.kup", text);
    let Some(terminal) = Terminal::open(&kup, (200, 24), "kup plan clean.kup --sim") else { return };
    let screen = terminal.shows("exit 0");
    for piece in [
        "Clean up\n3+5@v1.36.8 (simulated): control plane v1.36.8, 5 workers v1.36.8\n",
        "  disks  5 workers: up to 2 at a time\n         run command \"fstrim -a\"\n",
        "the impact of your own commands is unknown",
        "next: kup run clean.kup --sim 3+5@v1.36.8\n",
    ] {
        assert!(screen.contains(piece), "`{piece}` is missing:\n{screen}");
    }
}

#[test]
fn a_rollback_shows_what_it_undoes_before_it_asks() {
    let text = "playbook \"Cordon\"\nstage a { each node in workers { cordon } }\n\
                stage b {\n  approve \"go on?\"\n  each node in workers { uncordon }\n}\n";
    let kup = Kup::new().with("cordon.kup", text);
    kup.run("run cordon.kup --sim 1+2@v1.36.8 --yes").exits(3);

    let Some(terminal) = Terminal::open(&kup, (80, 24), "kup rollback") else { return };
    let screen = before_question(&terminal);
    assert!(
        screen.contains("The rollback will run these steps:\n\n  w2, w1: undo cordon (uncordon)\n"),
        "{screen}"
    );
}

#[test]
fn many_blockers_are_counted() {
    let budget = |number| {
        format!("[[budget]]\nname = \"service-{number}\"\nnamespace = \"production\"\nmax_unavailable = 0\n")
    };
    let kup = Kup::new().with("shape.toml", shape(1, 6, 60) + &String::from_iter((0..60).map(budget)));
    let plan = "plan v1.37.4 --sim shape.toml --set emptydir=delete";

    let blocked = kup.run(plan).exits(4).says("and 50 more; `kup plan --json` lists all");
    assert_eq!(blocked.stderr.matches("[disruption-budget@").count(), 10, "{}", blocked.stderr);
    kup.run(&format!("{plan} --markdown")).prints("and 50 more");
    let json = kup.run(&format!("{plan} --json")).json().remove(0);
    assert_eq!(json["blockers"][0]["findings"].as_array().unwrap().len(), 60);
}
