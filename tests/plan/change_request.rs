//! The change request: its parts, and that each of its commands works.

use crate::support::Kup;

const UP: &str = "upgrade v1.36.8 --sim c.toml";

/// Returns a cluster with a database of three pods. `more` has further keys of it, and then further tables.
fn database(more: &str) -> String {
    format!(
        "version = \"v1.35.12\"\ncontrol_plane = 1\npool = [{{ name = \"w\", count = 4 }}]\n\
         [[workload]]\nnamespace = \"db\"\nname = \"postgres\"\nkind = \"StatefulSet\"\nreplicas = 3\n{more}\n"
    )
}

const BUDGET: &str = "[[budget]]\nnamespace = \"db\"\nname = \"postgres\"\nmax_unavailable = 1";

/// Returns the request without its appendix.
fn request(kup: &Kup, line: &str) -> String {
    let text = kup.enter(&format!("{line} --markdown")).exits(0).stdout;
    text.split("\n# Appendix\n").next().unwrap().to_string()
}

/// Returns the first command that begins with these words, without `kup`.
#[track_caller]
fn command(request: &str, words: &str) -> String {
    let mut commands = request.lines().filter_map(|line| line.strip_prefix("    kup "));
    commands
        .find(|command| command.starts_with(words))
        .unwrap_or_else(|| panic!("{words}: {request}"))
        .to_string()
}

#[track_caller]
fn has(text: &str, pieces: &[&str]) {
    pieces.iter().for_each(|piece| assert!(text.contains(piece), "`{piece}` is not in\n{text}"));
}

pub(crate) fn last_run(kup: &Kup) -> String {
    kup.enter("status --json").json()[0]["run"].as_str().unwrap().to_string()
}

#[test]
fn a_request_has_all_that_a_board_asks_for() {
    let kup = Kup::new().with("c.toml", include_str!("prod.toml"));
    let people = "--ticket CHG-7 --owner platform --approver board --on-call '*pager*'";
    let page = request(
        &kup,
        &format!("{UP} --window 'Thu 22:00-02:00 Europe/Berlin' --failures 2 --set soak=10m {people}"),
    );
    let headings: Vec<&str> = page.lines().filter_map(|line| line.strip_prefix("## ")).collect();
    assert_eq!(
        headings,
        [
            "Open issues",
            "Impact",
            "Schedule",
            "Procedure",
            "When to stop",
            "Backup",
            "Rollback",
            "Verification"
        ]
    );
    has(
        &page,
        &[
            ": Kubernetes v1.35.12 to v1.36.8\n",
            "| ticket | CHG-7 |\n| owner | platform |\n| approver | board |\n| on call | \\*pager\\* |\n",
            "| reason | Kubernetes v1.35 stops receiving security fixes after 20",
            "| risk | **medium**. Single-replica downtime for shop/billing.",
            "| shop/billing | 0 of 1: down |",
            "| db/postgres | 2 of 3 |",
            "| db/kafka | 2 of 3 |",
            "| ml/train | 3 of 4 |",
            "| expected end | Thu ",
            "| worst-case end | ",
            "| if the window closes | ",
            "10m of soak time",
            "up to 2 failed workers",
            "kup run std/node-replace --set old=NODE --set gone=true",
            "A drain times out after 15m, on some nodes after 3h.",
            "These steps violated no safety rules",
            "`check versions`, `wait workloads`",
        ],
    );
    has(&request(&kup.with("c.toml", database("")), UP), &["| ticket | (fill in) |"]);
}

#[test]
fn a_request_is_short_on_a_cluster_of_any_size() {
    let lines = |workers: usize| {
        let line = format!("plan v1.37.4 --sim 3+{workers}@v1.36.8 --markdown");
        let page = Kup::new().run(&line).exits(0).stdout;
        assert!(page.lines().count() <= 150, "{page}");
        // Once for the other control plane nodes, and once for the workers.
        assert_eq!(page.matches("kubeadm upgrade node").count(), 2, "{page}");
        page.lines().count()
    };
    assert!(lines(200) <= lines(20));
}

#[test]
fn a_request_with_an_extension_is_short_and_has_its_steps_and_hooks() {
    let extension = r#"
at drain where worker {
  before { run command "touch /run/draining" { allow no-undo "only a marker" } }
}
on stage done { check nodes ready }
"#;
    let kup = Kup::new().with("site.kup", extension);
    let page = kup.run("plan v1.37.4 --with site.kup --sim 3+20@v1.36.8 --markdown").exits(0).stdout;
    assert!(page.lines().count() <= 150, "{page}");
    has(&page, &["touch /run/draining", "| hooks | on stage done |"]);
    has(&command(&page, "plan"), &["--with site.kup"]);
}

#[test]
fn a_request_leaves_the_commands_to_steps() {
    let kup = Kup::new().with("c.toml", database(""));
    let page = kup.enter(&format!("{UP} --markdown")).exits(0).stdout;
    assert!(!page.contains("$ ") && !page.contains("# Appendix"), "{page}");
    let plan = kup.enter(&format!("{UP} --dry-run --json")).json().remove(0);
    has(&page, &[&format!("| plan hash | {} |", plan["hash"].as_str().unwrap()), "| stages | preflight "]);

    let sent = |text: &str| -> Vec<String> {
        text.lines().filter_map(|line| line.trim().strip_prefix("$ ")).map(String::from).collect()
    };
    let steps = kup.enter(&command(&page, "plan")).exits(0).prints("$ systemctl restart kubelet").stdout;
    let full = kup.enter(&format!("{UP} --markdown --steps")).exits(0).stdout;
    assert_eq!(sent(full.strip_prefix(&page).unwrap()), sent(&steps));
}

#[test]
fn the_people_need_a_change_request() {
    Kup::new().enter("upgrade v1.36.8 --sim --ticket CHG-7 --yes").exits(2).says("--markdown");
}

#[test]
fn a_pause_is_at_the_top_and_its_fix_prevents_it() {
    let shape = database(&format!("startup = \"20m\"\none_per_node = true\n{BUDGET}"));
    let kup = Kup::new().with("c.toml", shape);
    let up = format!("{UP} --set health=warn");
    kup.enter(&format!("{up} --yes")).exits(4).says("[predicted-pause@db/postgres]");

    let accepted = format!("{up} --accept predicted-pause@db/postgres --why test");
    let page = request(&kup, &accepted);
    let (top, _) = page.split_once("## Impact").unwrap();
    has(top, &["| risk | **high**. The run ", " pause because of db/postgres.", "\n- db/postgres: the run "]);
    kup.enter(&format!("{accepted} --yes"))
        .exits(3)
        .says("warning: db/postgres: the run ")
        .prints("timed out after 15m");
    let (fix, _) = top.split_once("Fix: add `").unwrap().1.split_once('`').unwrap();
    assert!(!request(&kup, &format!("{up} {fix}")).contains("db/postgres: the run "));
    kup.enter(&format!("{up} {fix} --yes")).exits(0);
}

#[test]
fn a_loss_of_data_is_at_the_top() {
    let kup = Kup::new()
        .with("c.toml", database("emptydir = true\n[[workload]]\nname = \"debug\"\nkind = \"Pod\""));
    let page = request(&kup, &format!("{UP} --set emptydir=delete --set unmanaged=delete"));
    let (top, _) = page.split_once("## Impact").unwrap();
    has(top, &["**medium**. Accepted data loss in db/postgres, default/debug."]);
    has(&page, &["Data loss in db/postgres: volume data"]);
}

#[test]
fn the_proposed_option_for_emptydirs_has_the_same_risk_as_an_accepted_finding() {
    let kup = Kup::new().with("c.toml", database("emptydir = true"));
    let options = ["--accept data-loss@db/postgres --why", "--set emptydir=delete"];
    kup.enter(&format!("{UP} --yes")).exits(4).says(options[0]).says(options[1]);

    for line in [format!("{UP} {} caches", options[0]), format!("{UP} {}", options[1])] {
        has(&request(&kup, &line), &["**medium**. Accepted data loss in db/postgres."]);
    }
}

#[test]
fn the_command_refuses_a_worse_forecast_although_the_steps_are_the_same() {
    let with_budget =
        |startup: &str| database(&format!("startup = \"{startup}\"\none_per_node = true\n{BUDGET}"));
    let mut kup = Kup::new().with("c.toml", with_budget("2m"));
    let run = command(&request(&kup, &format!("{UP} --set health=warn")), "upgrade v1.3") + " --yes";
    assert!(run.contains(" --plan ") && !run.contains("--forecast"), "{run}");
    for (shape, why) in [
        (database("startup = \"2m\"\none_per_node = true"), "db/postgres has no ready pods"),
        (with_budget("10m"), "the run takes about "),
        (with_budget("2m") + "[[workload]]\nname = \"wiki\"\n", "default/wiki has no ready pods"),
    ] {
        kup = kup.with("c.toml", shape);
        kup.enter(&run)
            .exits(4)
            .says("the forecast is worse than when the plan was reviewed: ")
            .says(why)
            .says("nothing was changed");
    }
    kup = kup.with("c.toml", with_budget("30m"));
    kup.enter(&run).exits(4).says("db/postgres: the run will pause").says("nothing was changed");
    assert!(!kup.state().join("runs").exists());
    // Clusters change a little between the review and the run.
    kup = kup.with("c.toml", with_budget("130s"));
    kup.enter(&run.replace(".v2.", ".x2.")).exits(2).says("copy the full value");
    kup.enter(&format!("{run} --set batch=2")).exits(4).says("the plan has changed");
    kup.enter(&run).exits(0);
}

#[test]
fn each_command_after_the_run_works_with_the_settings_of_the_run() {
    let kup = Kup::new()
        .with("c.toml", database("emptydir = true"))
        .with("v.toml", "emptydir = \"delete\"\nbatch = \"25%\"\n");
    let page =
        request(&kup, &format!("{UP} --values v.toml --set url=https://a.example/,https://b.example/"));
    kup.enter(&(command(&page, "rehearse") + " --seeds 0")).exits(0);
    kup.enter(&(command(&page, "upgrade v1.3") + " --yes")).exits(0);
    let run = last_run(&kup);
    let afterwards = |playbook: &str| command(&page, &format!("run std/{playbook}")).replace("RUN", &run);
    kup.enter(&(afterwards("validate") + " --yes")).exits(0).says("https://b.example/");
    kup.enter(&afterwards("etcd-restore").replacen("run", "plan", 1)).exits(0);
    kup.enter(&(afterwards("rollback-worker") + " --yes")).exits(0);
    kup.enter(&(afterwards("rollback-control-plane") + " --yes")).exits(3);
    kup.enter(&format!("approve {}", last_run(&kup))).exits(0);
    kup.enter(&format!("run std/validate --set target=v1.35.12 --sim run:{run} --yes")).exits(0);
}

#[test]
fn the_cluster_can_go_back_from_a_paused_run() {
    let kup = Kup::new().with("c.toml", database(""));
    let page = request(&kup, &format!("{UP} --set 'canary_question=Is all well?'"));
    kup.enter(&(command(&page, "upgrade v1.3") + " --yes")).exits(3);
    let run = last_run(&kup);
    kup.enter(&(command(&page, "abort") + " --yes"));
    kup.enter(&(command(&page, "run std/rollback-control-plane").replace("RUN", &run) + " --yes")).exits(3);
    kup.enter(&format!("approve {}", last_run(&kup))).exits(0);
    kup.enter(&format!("run std/validate --set target=v1.35.12 --sim run:{run} --yes")).exits(0);
}

#[test]
fn each_hop_has_its_own_rollback_options() {
    let page = request(&Kup::new(), "upgrade v1.37.3 --sim 1+2@v1.35.12");
    has(
        &page,
        &[
            "rollback-control-plane --set to=v1.35.12",
            "rollback-control-plane --set to=v1.36.",
            "whole cluster from v1.37.3",
        ],
    );
}

#[test]
fn a_request_says_what_a_playbook_lacks() {
    let kup = Kup::new()
        .with("p.kup", "playbook \"p\"\nstage s { run command \"touch /tmp/a\" on=first(workers) }\n");
    let page = request(&kup, "plan p.kup --sim 1+1@v1.36.8");
    has(
        &page,
        &[
            "does not save an etcd snapshot",
            "Rollback is not possible.",
            "no check after its last change",
            "| duration | unknown |",
        ],
    );
}

#[test]
fn no_proposal_runs_another_plan_than_the_reviewed_one() {
    let kup = Kup::new().with("c.toml", database(BUDGET));
    let run = command(&request(&kup, UP), "upgrade v1.3") + " --yes";
    let ran = kup.with("c.toml", database("emptydir = true")).enter(&run).exits(4);
    let ran = ran.says("needs a new review").says(": kup plan v1.36.8 ");
    let mut proposals =
        ran.stderr.lines().filter(|line| line.contains(": kup ") && !line.starts_with("same as"));
    assert!(proposals.all(|line| line.contains(": kup plan ")), "{}", ran.stderr);
}

#[test]
fn an_accepted_loss_of_data_stays_at_the_top_with_its_reason() {
    let kup = Kup::new().with("c.toml", database("emptydir = true"));
    let page = request(
        &kup,
        &format!("{UP} --set emptydir=delete --accept data-loss@db/postgres --why 'only a cache'"),
    );
    has(&page, &["**medium**. Accepted data loss in db/postgres.", ": only a cache\n"]);
    kup.enter(&(command(&page, "upgrade v1.3") + " --yes")).exits(0);
}

#[test]
fn a_run_can_end_without_the_only_node_that_a_pod_can_use() {
    let kup = Kup::new().with("c.toml", database("one_per_node = true").replace("count = 4", "count = 3"));
    kup.enter(&format!("{UP} --fault F23@w3 --yes")).exits(3);
    let ran = kup.enter("resume --without w3 --yes").exits(0).says("except w3").says("--only w3");
    ran.says("2 of 3 pods are ready (was 3); the run excludes w3");
    kup.enter("status").prints("still degraded: 2 of 3 ready");
}

#[test]
fn after_a_patch_of_etcd_the_request_names_the_tag_and_its_own_snapshot() {
    let tag = "apiVersion: kubeadm.k8s.io/v1beta4\nkind: ClusterConfiguration\netcd: { local: { imageTag: 3.6.11-0 } }\n";
    let kup = Kup::new().with("tag.yaml", tag);
    kup.enter("run std/kubeadm-config --set from=tag.yaml --sim 1+2@v1.36.8 --yes").exits(0);
    let page = request(&kup, &format!("upgrade v1.37.3 --sim run:{}", last_run(&kup)));
    has(&page, &["pins etcd to 3.6.11-0, but v1.37 ships 3.7", "edit configmap kubeadm-config"]);
    let snapshot = page.lines().find(|line| line.ends_with(".db")).unwrap().trim();
    kup.enter(&(command(&page, "upgrade v1.3") + " --yes")).exits(0).prints(snapshot);
}
