//! What a run leaves on a real terminal: its results, its last screen, and `kup status`. The clusters are simulated.

use expect_test::expect;

use crate::cli::run_id;
use crate::support::Kup;
use crate::support::terminal::{Terminal, timeless};

const SMALL: &str = "kup upgrade v1.37.3 --sim 1+3@v1.36.8 --yes";

/// Returns a cluster with 43 nodes and 90 workloads, of which 15 have only one pod.
fn large_cluster() -> Kup {
    let mut shape = "version = \"v1.36.8\"\ncontrol_plane = 3\n".to_string();
    shape += "pool = [{ name = \"app\", count = 32 }, { name = \"db\", count = 8 }]\nworkload = [\n";
    for number in 0..90 {
        let replicas = if number % 6 == 0 { 1 } else { 2 };
        shape +=
            &format!("{{ name = \"service-{number}\", namespace = \"shop\", replicas = {replicas} }},\n");
    }
    Kup::new().with("large.toml", shape + "]\n")
}

/// Returns the rows from the first one that begins with a text on, without their times.
#[track_caller]
fn rows_from(terminal: &Terminal<'_>, first: &str) -> String {
    let rows = terminal.rows();
    let start = rows.iter().position(|row| row.starts_with(first));
    timeless(&rows[start.unwrap_or_else(|| panic!("no `{first}` in {rows:#?}"))..].join("\n"))
}

#[test]
fn the_upgrade_of_the_readme_leaves_at_most_40_rows() {
    let kup = Kup::new();
    let Some(terminal) = Terminal::open(&kup, (80, 24), "kup upgrade v1.37 --sim") else { return };
    terminal.shows("[y/N]");
    terminal.types("y");
    let screen = terminal.shows("exit 0");

    // The last row is the exit code.
    let rows = terminal.rows();
    assert!(rows.len() - 1 <= 40, "{rows:#?}");
    assert_eq!(terminal.broken_rows(), Vec::<String>::new());
    for node in ["cp1", "cp2", "cp3", "w1", "w2", "w3", "w4", "w5"] {
        assert!(screen.contains(&format!("✓ {node:<9}  v1.36.8 → v1.37.")), "{screen}");
    }
    assert!(
        screen.contains("\n\nUpgraded 3+5@v1.36.8 to v1.37.") && screen.contains("The API stayed up."),
        "{screen}"
    );
    let all = terminal.scrolled();
    assert_eq!(all.matches("(simulated)").count(), 1, "{all}");
    assert!(all.contains("All times are simulated."), "{all}");
    assert!(!all.contains("versions after this run"), "the result already has the version:\n{all}");
}

#[test]
fn a_pause_ends_with_the_cause_the_state_and_the_purpose_of_each_command() {
    let kup = Kup::new();
    let Some(terminal) = Terminal::open(&kup, (80, 24), &format!("{SMALL} --fault F23@w2")) else { return };
    terminal.shows("exit 3");
    expect![[r#"
        ✓ w1         v1.36.8 → v1.37.3 TIME
        ✗ w2         restart kubelet failed TIME
                     kubelet on w2 is crash-looping: activating (auto-restart): the
                     kubelet was started with an unknown flag
                     <- last error: failed to parse kubelet flag: unknown flag:
                        --pod-infra-container-image
                     hint: remove the flag from /var/lib/kubelet/kubeadm-flags.env,
                           /etc/default/kubelet or /etc/sysconfig/kubelet

        Paused after TIME. 2 of 4 nodes upgraded to v1.37.3.
        versions: control plane v1.37.3, 1 worker v1.37.3, 2 workers v1.36.8
        cordoned by this run: w2
        to simulate the repair, run `kup runs repair w2`
        All workloads are fully available. The API was down for TIME in total (longest
        outage: 16s). All times are simulated. See `kup logs w2` for the full output.

          after repairing w2   kup resume
          continue without w2  kup resume --without w2
          roll back w2         kup rollback --node w2
        exit 3
    "#]]
    .assert_eq(&rows_from(&terminal, "✓ w1"));

    let line = "kup rollback --node w2 --yes; kup resume --without w2 --yes";
    let Some(terminal) = Terminal::open(&kup, (80, 50), line) else { return };
    let screen = terminal.shows("exit 0");
    assert!(screen.contains("↩ w2         rolled back\n") && screen.contains("✓ w3 "), "{screen}");
    assert!(screen.contains("Upgraded 3 of 4 nodes of 1+3@v1.36.8 to v1.37.3 in "), "{screen}");
    assert!(screen.contains("\nversions after this run: "), "{screen}");
}

#[test]
fn a_command_names_the_run_only_if_it_is_not_the_last_one() {
    let kup = Kup::new();
    kup.run(&format!("{} --fault F23@w2", &SMALL[4..])).exits(3);
    let run = run_id(&kup);
    let Some(terminal) = Terminal::open(&kup, (80, 24), "kup status") else { return };
    let screen = terminal.shows("exit 0");
    assert!(screen.contains("\nPaused after ") && screen.contains("  kup resume --without w2\n"), "{screen}");

    kup.run("run std/validate --sim 1+1@v1.36.8 --yes").exits(0);
    let Some(terminal) = Terminal::open(&kup, (60, 24), &format!("kup status {run}")) else { return };
    let screen = terminal.shows("exit 0");
    assert!(
        screen.contains(&format!("  continue without w2:\n    kup resume {run} --without w2\n")),
        "{screen}"
    );
    assert_eq!(terminal.broken_rows(), Vec::<String>::new());
}

#[test]
fn the_last_screen_of_a_large_cluster_has_the_result_and_the_next_commands() {
    let kup = large_cluster();
    let line = "kup upgrade v1.37.3 --sim large.toml --set batch=25% --set failures=2 --fault F23@app7 --fault F23@app9 --yes";
    let Some(terminal) = Terminal::open(&kup, (80, 24), line) else { return };
    let screen = terminal.shows("exit 3");
    for piece in [
        "restart kubelet failed",
        "also on app",
        "41 of 43 nodes upgraded to v1.37.3.",
        "kup resume --without app",
    ] {
        assert!(screen.contains(piece), "no `{piece}` in:\n{screen}");
    }

    let rows = rows_from(&terminal, "✓ preflight");
    assert!(rows.contains("✓ db         8 nodes: v1.36.8 → v1.37.3"), "{rows}");
    assert!(rows.contains("! app        30 of 32 nodes: v1.36.8 → v1.37.3"), "{rows}");
    assert!(rows.lines().count() <= 36, "{rows}");
    assert_eq!(terminal.broken_rows(), Vec::<String>::new());
}

#[test]
fn a_narrow_terminal_without_colors_and_utf8_gets_whole_words_in_ascii() {
    let kup = Kup::new();
    let line = format!(
        "export LC_ALL=C NO_COLOR=1\n{SMALL} --fault F25@w2 --set turn_off=node_test; kup status; kup why"
    );
    let Some(terminal) = Terminal::open(&kup, (60, 24), &line) else { return };
    terminal.shows("exit 0");

    let rows = rows_from(&terminal, "+ preflight");
    assert!(rows.is_ascii() && rows.contains("+ w1         v1.36.8 -> v1.37.3"), "{rows}");
    assert!(rows.contains("x w3         drain failed, undone"), "{rows}");
    assert!(rows.contains("workloads are degraded") && rows.contains("after repairing w2"), "{rows}");
    assert_eq!(terminal.broken_rows(), Vec::<String>::new());
}

#[test]
fn any_playbook_gets_a_row_for_each_lane_and_each_rolled_back_node() {
    let playbook = r#"playbook "Mark"
stage look { each node in workers { read command "uname -r" } }
stage mark { each node in workers { write file "/etc/mark" text="a" } }
stage ask {
  approve "Keep it?"
  run command "true" on=local
}
"#;
    let kup = Kup::new().with("mark.kup", playbook);
    let line =
        "kup run mark.kup --sim 1+2@v1.36.8 --answer 'uname -r=6.1' --yes < /dev/null; kup rollback --yes";
    let Some(terminal) = Terminal::open(&kup, (200, 60), line) else { return };
    let screen = terminal.shows("exit 0");
    for piece in [
        "✓ w1         read command \"uname -r\": 6.1 ",
        "✓ w2         write file /etc/mark",
        "needs approval: Keep it?",
        "approve and continue     kup approve\n",
        "↩ w1         rolled back",
        "↩ w2         rolled back",
        "\nRolled back the run on 1+2@v1.36.8.\n",
    ] {
        assert!(screen.contains(piece), "no `{piece}` in:\n{screen}");
    }
}

#[test]
fn a_playbook_that_checks_gets_a_row_for_each_check() {
    let kup = Kup::new();
    let Some(terminal) = Terminal::open(&kup, (80, 40), "kup run std/validate --sim 1+1@v1.36.8 --yes")
    else {
        return;
    };
    let screen = terminal.shows("exit 0");
    assert!(screen.contains("✓ validate   check health: the cluster is healthy\n✓ validate "), "{screen}");
}

#[test]
fn verbose_shows_each_step_and_the_details_of_the_result() {
    let kup = Kup::new();
    let line = "kup upgrade v1.37.3 --sim 1+0@v1.36.8 --yes --verbose";
    let Some(terminal) = Terminal::open(&kup, (100, 24), line) else { return };
    terminal.shows("exit 0");
    let all = terminal.scrolled();
    for piece in [
        "  ✓ cp1          install kubeadm version=v1.37.3",
        "\navailability:\n",
        "\njournal: ",
        "\nUpgraded ",
    ] {
        assert!(all.contains(piece), "no `{piece}` in:\n{all}");
    }
}

#[test]
fn the_last_screen_says_once_what_a_failure_handler_has_undone() {
    let kup = Kup::new().with("p.kup", "playbook std/kubeadm-minor\non failure { rollback }\n");
    let last_screen = |sim: &str| {
        let terminal = Terminal::open(&kup, (200, 60), &format!("kup run p.kup v1.37.3 --sim {sim} --yes"))?;
        let screen = terminal.shows("exit 3");
        Some(screen.rsplit_once('✗').expect(&screen).1.to_string())
    };

    let Some(worker) = last_screen("1+2@v1.36.8 --fault F23@w1") else { return };
    assert_eq!(worker.matches("rolled back").count(), 1, "{worker}");
    assert!(worker.contains("rolled back, will be redone: w1"), "{worker}");

    let Some(single) = last_screen("1+0@v1.36.8 --fault F23@cp1") else { return };
    assert!(single.contains("kup undid `install kubelet") && !single.contains("was undone"), "{single}");
    assert!(single.contains("workloads are down: ") && !single.contains("(0 of "), "{single}");
}

#[test]
fn a_pause_counts_neither_a_failed_node_nor_one_without_work() {
    let kup = Kup::new();
    kup.run("upgrade v1.36.8 --sim 1+2@v1.36.7 --fault F70@w2 --yes").exits(3).says(" 2 of 3 nodes upgraded");

    let playbook = "playbook \"P\"\nstage a { each node in workers {\n\
        if node != first(workers) { write file \"/etc/a\" text=\"a\" }\n\
        if node.name == \"w3\" { read command \"false\" { retry 0 } } else { wait healthy }\n} }\n";
    let kup = Kup::new().with("p.kup", playbook);
    kup.run("run p.kup --sim 1+3@v1.36.8 --yes").exits(3).says(" 1 of 2 nodes is done.");
}

#[test]
fn an_excluded_worker_still_shows_its_rollback() {
    let kup = Kup::new();
    kup.run("upgrade v1.37.3 --sim 1+2@v1.36.8 --fault F23@w2 --yes").exits(3);
    let back = kup.run("rollback --node w2 --yes").exits(0);
    assert!(!back.stderr.contains("reason: "), "{back:?}");
    kup.run("resume --without w2 --yes").says("restart kubelet failed, rolled back, excluded: ");
}

#[test]
fn a_log_reports_each_outage_once() {
    let ran = Kup::new().run(&SMALL[4..]).exits(0).says("\navailability:\n  API ");
    assert_eq!(ran.stderr.matches("longest outage").count(), 1, "{}", ran.stderr);
    assert!(!ran.stderr.contains("was down for"), "{}", ran.stderr);
}

#[test]
fn the_result_counts_only_the_nodes_that_the_run_changed() {
    let shape = r#"version = "v1.34.2"
upgraded_from = "v1.33.4"
control_plane = 1
pool = [{ name = "w", count = 2 }, { name = "old", count = 2, version = "v1.33.4" }]
"#;
    let kup = Kup::new().with("c.toml", shape);
    let downgrade = "run std/rollback-worker --sim c.toml --set to=v1.33.4 --yes";

    kup.run("upgrade v1.34.2 --sim c.toml --yes").exits(0).says("Upgraded 2 of 5 nodes of ");
    kup.run(downgrade).exits(0).says("Downgraded 2 of 5 nodes of ");
    kup.run(&format!("{downgrade} --fault F23@w2")).exits(3).says(" 1 of 5 nodes downgraded to v1.33.4.");
}

#[test]
fn a_log_has_a_wait_without_a_cause_only_after_a_while() {
    let kup = Kup::new();
    let ran = kup.run(&SMALL[4..]).exits(0).says("Upgraded 1+3@v1.36.8 to v1.37.3 in ");
    let ran = ran.prints(" cp1 waits kubeadm upgrade apply to=v1.37.3: ").prints(" <- PDB shop/db ");
    let short = " w1 waits wait healthy: node w1 looks healthy; checking that it is stable";
    assert!(!ran.stdout.contains(short), "{}", ran.stdout);
    assert!(ran.stdout.lines().map(|line| line.split(' ').next()).is_sorted(), "{}", ran.stdout);

    kup.run("show").exits(0).prints(short);
    kup.run(&format!("{} --verbose", &SMALL[4..])).exits(0).prints(short);
}
