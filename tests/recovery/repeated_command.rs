//! A repeated command continues its open run, starts a new one, or stops. It never loses a decision, an approval or an extension.

use std::fs;

use operations::library::shipped;
use runtime::journal::StoredPlan;
use stdlib::playbook_id::PlaybookId;

use crate::cli::access::cluster_name::real_cluster;
use crate::cli::{changes, nodes_of, run_id, with_playbook};
use crate::simulator::drill::id;
use crate::support::sshd::{Hosts, OPTIONS};
use crate::support::terminal::Terminal;
use crate::support::{Kup, Ran, by_hand};

const SHAPE: &str =
    "version = \"v1.36.8\"\ncontrol_plane = 1\npool = [{ name = \"w\", count = 3 }]\nworkload = []\n";

/// Fails on w2 until this node is repaired. A new run repeats the command on w1.
const APP: &str = r#"playbook "Greet"
param word: string = "hello"
stage workers {
  each node in workers batch=1 {
    drain
    run command "echo ${word} ${node}" { undo { run command "echo undo" } }
    if node.name == "w2" { read command "test -e /tmp/ready" { retry 0 } }
    uncordon
  }
}
"#;

const BALANCER: &str =
    r#"at drain { before { run command "echo leave ${node}" { undo { run command "echo join" } } } }"#;

const APPROVAL: &str = r#"at uncordon where name == "w1" { approve "is it well?" }"#;

/// Fails on w3, so that the run stays open after w2 is excluded.
const PROBE: &str =
    r#"at uncordon where name == "w3" { before { read command "test -e /tmp/ready" { retry 0 } } }"#;

const RUN: &str = "run app.kup";
const KEYED: &str = "run app.kup --sim shape.toml --key dev-1 --yes";
const UPGRADE: &str = "upgrade v1.37.3";

/// A simulated cluster with a paused run.
struct OpenRun {
    kup: Kup,
    run: String,
}

impl OpenRun {
    #[track_caller]
    fn start(command: &str, options: &str) -> OpenRun {
        let kup = Kup::new().with("shape.toml", SHAPE).with("app.kup", APP);
        let kup = kup.with("lb.kup", BALANCER).with("ask.kup", APPROVAL).with("probe.kup", PROBE);
        let sim = if options.contains("--sim") { "" } else { "--sim shape.toml" };
        kup.run(&format!("{command} {options} {sim} --yes")).exits(3);
        OpenRun { run: run_id(&kup), kup }
    }

    /// Runs a command in which `RUN` stands for the ID.
    fn enter(&self, line: &str) -> Ran {
        self.kup.run(&line.replace("RUN", &self.run))
    }

    fn repeat(&self, command: &str, options: &str) -> Ran {
        self.enter(&format!("{command} {options} --sim run:RUN --yes"))
    }

    fn repair(&self, node: &str) {
        assert!(by_hand::enter(&self.kup, &format!("run:{}", self.run), node, &["touch /tmp/ready".into()]));
    }

    fn add_comment(&self, file: &str) {
        let path = self.kup.path(file);
        let text = fs::read_to_string(&path).unwrap();
        fs::write(path, format!("# Reviewed.\n{text}")).unwrap();
    }

    fn journal(&self) -> String {
        fs::read_to_string(self.kup.state().join("runs").join(&self.run).join("journal.jsonl")).unwrap()
    }

    /// Checks that a command changes nothing, and proposes both a resume and an abort.
    #[track_caller]
    fn refuses(&self, command: &str, options: &str) -> Ran {
        let before = (runs(&self.kup), self.journal());
        let ran = self.repeat(command, options).exits(4);
        assert_eq!((runs(&self.kup), self.journal()), before);
        ran.says(&format!("`kup resume {}", self.run)).says(&format!("`kup abort {}", self.run))
    }
}

fn runs(kup: &Kup) -> usize {
    fs::read_dir(kup.state().join("runs")).unwrap().count()
}

/// Returns the command in backticks that starts with a verb, without `kup`.
#[track_caller]
fn hinted<'r>(ran: &'r Ran, verb: &str) -> &'r str {
    let mut commands = ran.stderr.split('`').filter_map(|part| part.strip_prefix("kup "));
    commands.find(|command| command.starts_with(verb)).expect(&ran.stderr)
}

#[test]
fn a_custom_playbook_continues_while_its_run_is_open_and_starts_anew_afterwards() {
    let open = OpenRun::start(RUN, "");
    open.repair("w2");

    let continued = open.repeat(RUN, "--json").exits(0);
    assert_eq!(nodes_of(&changes(&continued), "run command"), ["w3"]);

    let anew = open.repeat(RUN, "--json").exits(0);
    assert_eq!(nodes_of(&changes(&anew), "run command"), ["w1", "w2", "w3"]);
}

#[test]
fn finished_nodes_are_not_rebooted_again() {
    let reboot = "run std/node-reboot --set always=true --with probe.kup";
    let open = OpenRun::start(reboot, "--only w2,w3");
    open.repair("w3");

    let continued = open.repeat(reboot, "--only w2,w3 --json").exits(0);
    assert_eq!(nodes_of(&changes(&continued), "reboot"), [""; 0]);
}

#[test]
fn an_eks_upgrade_continues() {
    let upgrade = "run std/eks --set cluster=sim --set target=v1.34";
    let open = OpenRun::start(upgrade, "--sim 0+3@v1.33.4-eks --fault F48@w2");
    open.repeat(upgrade, "").says("so kup will continue it");
    assert_eq!(runs(&open.kup), 1);
}

#[test]
fn omitted_options_keep_their_values_with_or_without_a_key() {
    let options = "--with lb.kup --set word=bye --set job_wait=2h --without w1";
    for (key, again) in [("", "run app.kup --sim run:RUN --yes"), ("--key dev-1", KEYED)] {
        let open = OpenRun::start(RUN, &format!("{options} {key}"));
        open.repair("w2");

        let ran = open.enter(again).exits(0).prints("finished done, except w1");
        ran.prints("echo leave w3").prints("echo bye w3").prints("w3 done drain job_wait=2h");
        open.enter("status RUN").prints("state: done");
    }
}

#[test]
fn added_settings_and_exclusions_apply_with_or_without_a_key() {
    for (key, again) in [("", "run app.kup --sim run:RUN --yes"), ("--key dev-1", KEYED)] {
        let open = OpenRun::start(RUN, key);
        let ran = open.enter(&format!("{again} --set job_wait=2h --without w2")).exits(0);
        ran.prints("w3 done drain job_wait=2h").prints("finished done, except w2");
        assert_eq!(runs(&open.kup), 1);
    }
}

#[test]
fn the_original_command_does_not_undo_the_setting_of_a_resume() {
    let open = OpenRun::start(RUN, "--set job_wait=2h");
    open.enter("resume --set job_wait=3h --yes").exits(3);
    open.repair("w2");
    open.repeat(RUN, "--set job_wait=2h").exits(0).prints("w3 done drain job_wait=3h");
}

#[test]
fn a_change_is_shown_before_the_question() {
    let open = OpenRun::start(RUN, "");
    let before = open.journal();
    let command = format!("kup {RUN} --sim run:{} --set job_wait=2h --without w2", open.run);
    let Some(terminal) = Terminal::open(&open.kup, (200, 50), &command) else { return };

    let screen = terminal.shows("Continue run");
    assert!(screen.contains("of the run: job_wait=2h") && screen.contains("of the run: w2"), "{screen}");

    terminal.types("n");
    terminal.shows("exit 2");
    assert_eq!((runs(&open.kup), open.journal()), (1, before));
}

#[test]
fn a_typo_neither_continues_nor_starts_a_run() {
    let open = OpenRun::start(RUN, "");
    let before = open.journal();
    for typo in ["--set job_wiat=2h", "--set job_wait=soon"] {
        open.repeat(RUN, typo).exits(2);
    }
    assert_eq!((runs(&open.kup), open.journal()), (1, before));
}

#[test]
fn a_dry_run_shows_the_remaining_steps_and_proposes_a_command_that_continues() {
    let open = OpenRun::start(RUN, "--with lb.kup");
    let before = open.journal();

    let plan = open.enter("plan app.kup --sim run:RUN --set job_wait=2h").exits(0);
    let screen = plan.stdout + &plan.stderr;
    for text in ["would continue it", "job_wait=2h", "echo leave w3"] {
        assert!(screen.contains(text), "no `{text}` in:\n{screen}");
    }
    assert!(!screen.contains("echo hello w1"), "{screen}");
    assert_eq!(open.journal(), before);

    let next = screen.lines().find_map(|line| line.strip_prefix("next: kup ")).expect(&screen);
    open.kup.enter(&format!("{next} --yes")).exits(3).says("job_wait=2h");
    assert_eq!(runs(&open.kup), 1);
}

#[test]
fn an_added_extension_runs_in_a_new_run_that_keeps_the_omitted_options() {
    let open = OpenRun::start(RUN, "--set word=bye");
    open.repair("w2");

    let ran = open.repeat(RUN, "--with lb.kup").exits(0).says("this command does not continue it");
    ran.prints("echo leave w3").prints("echo bye w3");
}

#[test]
fn a_run_with_another_key_keeps_the_omitted_options() {
    let open = OpenRun::start(RUN, "--with lb.kup --set word=bye --key dev-1");
    open.repair("w2");

    open.repeat(RUN, "--key dev-2").exits(0).prints("echo leave w3").prints("echo bye w3");
    open.repeat(RUN, "--key dev-2").exits(0).says("has already finished");
}

#[test]
fn the_proposed_new_run_works_after_the_abort_of_a_rollback_window() {
    let open = OpenRun::start(UPGRADE, "--sim 1+1@v1.36.8 --rollback-window 10m --with lb.kup");
    let refused = open.refuses(UPGRADE, "--rollback-window 1h").says("gives up the rollback window");

    open.kup.enter(&format!("{} --yes", hinted(&refused, "abort"))).exits(0);
    let again = refused.stderr.rsplit('`').find_map(|part| part.strip_prefix("kup ")).unwrap();
    open.kup.enter(&format!("{again} --yes")).exits(0).prints("echo leave w1");
}

#[test]
fn an_added_shipped_extension_runs_too() {
    let open = OpenRun::start(UPGRADE, "--sim 1+2@v1.36.8 --fault F23@w1");
    open.enter("runs repair w1 RUN").exits(0);

    let ran = open.repeat(UPGRADE, "--with std/load-balancer --set lb_leave=leave --set lb_join=join");
    ran.exits(0).prints("done run command \"leave w2\"");
}

#[test]
fn no_repeated_command_closes_a_rollback_window() {
    let open = OpenRun::start(UPGRADE, "--sim 1+1@v1.36.8 --rollback-window 10m");
    open.enter(&format!("{UPGRADE} --sim run:RUN --dry-run")).exits(0).says("would continue it");
    open.repeat(UPGRADE, "").exits(3);
    assert_eq!(runs(&open.kup), 1);

    for options in ["--set rollback_window=0s", "--with lb.kup", "--key dev-1"] {
        open.refuses(UPGRADE, options);
    }
    open.refuses("upgrade v1.37.4", "");
    open.enter("upgrade v1.37.4 --sim run:RUN --dry-run").exits(4).says("would override");

    // A backup overrides nothing.
    open.repeat("run std/etcd-backup", "").exits(0);
    open.enter("rollback RUN --yes").exits(0);
}

#[test]
fn a_pending_approval_stops_a_new_run_until_the_proposed_abort() {
    let open = OpenRun::start(RUN, "--with ask.kup");
    open.repeat(RUN, "").exits(3).says(&format!("next: kup approve {}", open.run));

    let refused = open.refuses(RUN, "--with lb.kup").says("its pending approval");
    open.kup.enter(&format!("{} --yes", hinted(&refused, "abort"))).exits(0);
    let again = hinted(&refused, "run").replace(" --yes", "");
    open.kup.enter(&format!("{again} --yes")).exits(3).prints("echo leave w1");
    assert_eq!(runs(&open.kup), 2);
}

#[test]
fn an_excluded_node_stops_a_new_run_unless_it_stays_excluded() {
    let open = OpenRun::start(RUN, "--with probe.kup");
    open.enter("rollback --node w2 --yes").exits(0);
    open.enter("resume --without w2 --yes").exits(3);
    open.repair("w3");
    open.add_comment("probe.kup");

    open.refuses(RUN, "--with probe.kup").says("its exclusion of w2");

    let anew = open.repeat(RUN, "--with probe.kup --without w2 --json").exits(0);
    assert_eq!(nodes_of(&changes(&anew), "run command"), ["w1", "w3"]);
}

#[test]
fn a_skipped_change_stops_a_new_run_and_stays_skipped() {
    let open = OpenRun::start(RUN, "");
    open.enter("skip workers/w3/run-command --why done").exits(0);
    open.repair("w2");

    open.refuses(RUN, "--with lb.kup").says("its skip of `workers/w3/run-command`");

    let continued = open.repeat(RUN, "--json").exits(0);
    assert_eq!(nodes_of(&changes(&continued), "run command"), [""; 0]);
}

#[test]
fn a_renamed_playbook_does_not_bypass_a_pending_approval() {
    let open = OpenRun::start(RUN, "--with ask.kup");
    fs::rename(open.kup.path("app.kup"), open.kup.path("copy.kup")).unwrap();
    open.refuses("run copy.kup", "").says("its pending approval");

    open.add_comment("copy.kup");
    open.refuses("run copy.kup", "").says("its pending approval");
}

#[test]
fn a_copy_of_the_playbook_keeps_the_extensions_and_values() {
    let open = OpenRun::start(RUN, "--with lb.kup --set word=bye");
    fs::copy(open.kup.path("app.kup"), open.kup.path("copy.kup")).unwrap();
    open.repair("w2");

    open.repeat("run copy.kup", "").exits(0).prints("echo leave w3").prints("echo bye w3");
}

fn copy_of(name: &str) -> &'static str {
    shipped::text(&format!("std/{name}.kup")).unwrap()
}

#[test]
fn each_built_in_playbook_has_an_id() {
    for playbook in shipped::all() {
        let line = playbook.text.lines().find(|line| line.starts_with("playbook ")).unwrap();
        let id = PlaybookId::of(line.split('"').nth(1).unwrap());
        assert_eq!(id, PlaybookId::BuiltIn(playbook.name), "add the title to stdlib/src/playbook_id.rs");
    }
}

#[test]
fn a_built_in_playbook_and_its_unedited_file_continue_each_other() {
    let file = "run minor.kup --set target=v1.37.3";
    let named = "run std/kubeadm-minor --set target=v1.37.3";
    for (first, others) in [(file, [named, UPGRADE]), (UPGRADE, [file, named])] {
        let kup = Kup::new().with("shape.toml", SHAPE).with("ask.kup", APPROVAL);
        let kup = kup.with("minor.kup", copy_of("kubeadm-minor"));
        kup.run(&format!("{first} --with ask.kup --sim shape.toml --yes")).exits(3);
        let open = OpenRun { run: run_id(&kup), kup };
        for command in others {
            open.repeat(command, "").exits(3).says("so kup will continue it");
        }

        open.add_comment("minor.kup");
        open.refuses(file, "").says("its pending approval");
    }
}

#[test]
fn a_built_in_playbook_recognizes_its_run_under_a_released_title() {
    let target = "--set target=v1.33.5+rke2r1";
    let open = OpenRun::start("run std/rke2", &format!("{target} --with ask.kup --sim 1+2@v1.33.4+rke2r1"));
    let path = open.kup.state().join("runs").join(&open.run).join("plan.json");
    let mut stored = StoredPlan::from_json(&fs::read_to_string(&path).unwrap()).unwrap();
    stored.plan.title = "Upgrade a RKE2 cluster, servers first".into();
    stored.playbook = None;
    fs::write(path, stored.to_json().unwrap()).unwrap();

    open.repeat("run std/rke2 --with ask.kup", target).exits(3).says("so kup will continue it");

    fs::write(open.kup.path("copy.kup"), copy_of("rke2")).unwrap();
    open.add_comment("copy.kup");
    open.refuses("run copy.kup", target).says("reusing omitted options");
}

#[test]
fn a_failed_rollback_stops_a_new_run_until_it_is_finished() {
    let playbook = APP.replace("echo undo", "test -e /tmp/ready");
    let kup = Kup::new().with("shape.toml", SHAPE).with("app.kup", playbook);
    kup.run("run app.kup --sim shape.toml --yes").exits(3);
    let open = OpenRun { run: run_id(&kup), kup };
    open.enter("rollback RUN --yes").exits(6);

    let refused = open.repeat(RUN, "").exits(4).says("its pending rollback");
    assert!(!refused.stderr.contains("kup abort"), "{}", refused.stderr);

    open.repair("w1");
    open.repair("w2");
    open.kup.enter(&format!("{} --yes", hinted(&refused, "rollback"))).exits(0);
    open.repeat(RUN, "").exits(0);
}

#[test]
fn a_pause_after_a_failure_or_a_node_rollback_stops_the_retries() {
    for rolls_back in [false, true] {
        let open = OpenRun::start(RUN, "");
        if rolls_back {
            open.enter("rollback --node w2 --yes").exits(0);
        }
        open.enter("pause --why incident").exits(0);
        open.enter("pause").exits(2);
        open.repair("w2");

        open.repeat(RUN, "").exits(3).says("incident");
        open.enter("resume RUN --yes").exits(0);
    }
}

#[test]
fn each_plan_format_mentions_the_run_that_would_continue() {
    let open = OpenRun::start(RUN, "");
    let plan = |format: &str| open.enter(&format!("plan app.kup --sim run:RUN {format}"));

    let lines = plan("--json").json();
    assert!(lines.iter().any(|line| line["continues"] == open.run.as_str()), "{lines:?}");
    plan("--markdown").prints(&format!("Run {} is open", open.run));
    plan("--diff").says("would continue it");
}

#[test]
fn each_plan_format_has_the_same_exit_code_for_an_open_run() {
    let blocked = OpenRun::start("upgrade v1.37.3 --fault F23@w1", "");
    let ready = OpenRun::start(RUN, "");
    let in_window = OpenRun::start(UPGRADE, "--sim 1+1@v1.36.8 --rollback-window 10m");
    for format in ["", "--json", "--markdown"] {
        let plan = blocked.enter(&format!("plan v1.37.3 --sim run:RUN {format}"));
        plan.exits(4).says("would continue it");
        ready.enter(&format!("plan app.kup --sim run:RUN {format}")).exits(0);
        in_window.enter(&format!("plan v1.37.3 --sim run:RUN {format}")).exits(0);
    }
}

#[test]
fn a_changed_command_that_stays_asks_once() {
    let open = OpenRun::start(RUN, "--key dev-1");
    // kup was killed just before the pause, so the command continues the run.
    let journal = open.journal();
    let killed: String =
        journal.split_inclusive('\n').take_while(|line| !line.contains("run_paused")).collect();
    fs::write(open.kup.state().join("runs").join(&open.run).join("journal.jsonl"), killed).unwrap();
    let command = format!("kup {}", KEYED.replace("--yes", "--stay --set job_wait=2h"));
    let Some(terminal) = Terminal::open(&open.kup, (200, 50), &command) else { return };

    terminal.shows("Continue run");
    terminal.types("y");
    terminal.shows("waiting for a command");
    terminal.presses("C-c");
}

#[test]
fn an_accepted_finding_holds_when_the_command_omits_it() {
    let open = OpenRun::start(UPGRADE, "--with probe.kup --fault F14@w2 --accept disk-space@w2 --why later");
    open.repair("w3");

    open.repeat(UPGRADE, "").exits(0).says("so kup will continue it");
    open.enter("status RUN").prints("accepted: disk-space@w2 by ");
}

#[test]
fn checks_and_backups_always_start_anew() {
    for (playbook, options) in
        [("std/etcd-backup", "--fault F56@cp1"), ("std/validate", "--set target=v1.37.3")]
    {
        let command = format!("run {playbook}");
        let open = OpenRun::start(&command, options);
        if options.contains("--fault") {
            open.enter("runs repair cp1 RUN").exits(0);
        }

        open.repeat(&command, "").exits(0);
        open.enter("status RUN").prints("state: paused");
    }
}

/// Starts a custom backup whose upload fails, and repairs the cause. `first` is a step before the dump.
fn failed_backup(first: &str, options: &str) -> OpenRun {
    let playbook = format!(
        r#"playbook "Backup"
stage dump {{ each node in workers {{
  {first}
  run command "echo dump" {{ undo {{ run command "echo remove" }} }}
}} }}
stage upload {{ each node in control_plane {{ read command "test -e /tmp/ready" {{ retry 0 }} }} }}
"#
    );
    let kup = Kup::new().with("shape.toml", SHAPE).with("app.kup", playbook);
    kup.run(&format!("{RUN} --sim shape.toml --yes {options}")).exits(3);
    let open = OpenRun { run: run_id(&kup), kup };
    open.repair("cp1");
    open
}

#[test]
fn a_nightly_job_does_all_its_work_again() {
    for (first, options) in [("", ""), (r#"write file "/etc/dump.conf" text="1""#, "--without w3")] {
        let open = failed_backup(first, options);
        open.repeat(RUN, &format!("{options} --quiet")).exits(0).says("its results may be outdated");
        open.enter("show").prints("w1 done run command \"echo dump\"");
        open.enter("status RUN").prints("state: paused");

        let third = open.repeat(RUN, &format!("{options} --quiet")).exits(0);
        assert!(!third.stderr.contains("still open"), "{}", third.stderr);
    }
}

#[test]
fn a_quiet_job_says_why_it_resumes() {
    for disruption in ["drain\n reboot always=true\n uncordon", "restart service \"kubelet\""] {
        let open = failed_backup(disruption, "");
        open.repeat(RUN, "--quiet").exits(0).says("would repeat a disruption");
    }

    let open = failed_backup("", "");
    open.enter("skip upload/cp1/read-command RUN --why done").exits(0);
    open.repeat(RUN, "--quiet").exits(0).says("another decision");

    let open = failed_backup("", "");
    open.enter("pause RUN --why incident").exits(0);
    open.repeat(RUN, "--quiet").exits(3).says("incident");

    let open = failed_backup("", "--key dev-1");
    open.enter(&format!("{KEYED} --quiet")).exits(0).says("use a new `--key`");
    open.enter(&format!("{KEYED} --quiet")).exits(0).says("has already finished");
}

#[test]
fn a_run_on_plain_hosts_continues_unless_the_hosts_file_has_changed() {
    let playbook = "playbook \"Wait\"\nstage s {\n approve \"now?\"\n each node in nodes { run command \"test -f HERE/ready\" } }\n";
    let kup = with_playbook(Kup::new(), "app.kup", playbook);
    let Some(_hosts) = Hosts::start(&kup, &["a", "b"]) else { return };
    let both = fs::read_to_string(kup.path("hosts.toml")).unwrap();
    let kup = kup.with("hosts.toml", "[[host]]\nname = \"a\"\n");
    let command = format!("{RUN} --yes {OPTIONS}");
    kup.run(&command).exits(3);
    kup.run(&format!("approve {}", run_id(&kup))).exits(3);
    kup.run(&command).exits(3).says("so kup will continue it");

    let kup = kup.with("hosts.toml", both).with("ready", "");
    let anew = id(&kup.run(&command).exits(3));
    kup.run(&format!("approve {anew}")).exits(0).prints("b done run command");
    assert_eq!(runs(&kup), 2);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn a_plan_mentions_the_run_of_a_colleague_while_it_is_open() {
    let playbook = "playbook \"Cordon\"\nstage s { each node in workers batch=1 {\n  cordon\n  \
        if node == first(workers) { uncordon { approve \"well?\" } } else { uncordon }\n} }\n";
    let kup = real_cluster().await.0.with("app.kup", playbook);
    let plan = "plan app.kup --state-dir elsewhere";
    let mention = "is still open on another machine";

    for end in ["approve", "abort --why enough --yes"] {
        let run = id(&kup.run("run app.kup --yes").exits(3));
        kup.run(plan).exits(0).says("(Cordon) by tester").says(mention);

        kup.run(&format!("{end} {run}")).exits(0);
        let later = kup.run(plan).exits(0);
        assert!(!later.stderr.contains(mention), "after {end}: {}", later.stderr);
    }
}

#[test]
fn a_repeated_command_does_not_get_past_a_pause_for_room() {
    let playbook = r#"playbook "Drain"
stage spare { each node in workers where name == "w2" { run command "true" { undo { run command "true" } } } }
stage workers {
  each node in workers where name == "w1" {
    drain
    run command "true" { undo { run command "true" } }
    uncordon
  }
}
"#;
    let shape = "version = \"v1.36.8\"\ncontrol_plane = 1\npool = [{ name = \"w\", count = 2 }]\n\
                 workload = [{ name = \"web\", replicas = 2 }]\n";
    let kup = Kup::new().with("app.kup", playbook).with("shape.toml", shape);
    kup.run("run app.kup --sim shape.toml --fault F57@w2 --yes").exits(3).prints("waiting for room");

    let repeated = kup.run(&format!("run app.kup --sim run:{} --yes", run_id(&kup)));
    repeated.exits(3).says("Starting over would abandon a drain").prints("waiting for room");
}
