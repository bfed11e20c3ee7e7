//! Tests the language on simulated nodes: every example of its reference, and what a test can say about its nodes.

use std::fs;

use crate::support::{Kup, Ran, repository};

/// What the examples of the reference need in a test, by their title. All other examples need nothing.
const NEEDS: [(&str, &str); 5] = [
    ("Upgrade a kubeadm cluster by one minor version", "set target=v1.34.2"),
    ("Results", "answer \"cat /etc/app/version\" with \"2.3.0\""),
    ("Top-level values", "answer \"tenantctl list\" with \"shop\""),
    ("Tasks", "answer \"cat /etc/app/version\" with \"2.3.0\""),
    ("Approvals", "approve \"Are the canaries healthy?\""),
];

#[test]
fn every_example_of_the_reference_succeeds() {
    let reference = fs::read_to_string(repository().join("dsl/reference.md")).unwrap();
    let blocks = reference.split("```kup\n").skip(1).filter_map(|block| block.split("```").next());
    let examples: Vec<&str> = blocks.collect();
    assert!(examples.len() > 10);
    let mut kup = Kup::new().env("TOKEN", "x").env("SLACK_WEBHOOK", "https://hooks.slack.com/x");
    for (title, needs) in NEEDS {
        let is_titled = |example: &&&str| example.contains(&format!("playbook \"{title}\"\n"));
        assert_eq!(examples.iter().filter(is_titled).count(), 1, "{title} with {needs}");
    }
    for (number, example) in examples.iter().enumerate() {
        let needs = NEEDS.iter().find(|(title, _)| example.contains(&format!("playbook \"{title}\"\n")));
        let needs = needs.map_or("", |(_, needs)| needs);
        // Some examples have their own tests.
        let test = match example.contains("\ntest ") {
            true => String::new(),
            false => format!("\ntest \"the example\" {{\n  {needs}\n  expect done\n}}\n"),
        };
        kup = kup.with(&format!("{number:02}.kup"), format!("{example}{test}"));
    }
    let files: Vec<String> = (0..examples.len()).map(|number| format!("{number:02}.kup")).collect();
    kup.run(&format!("check {}", files.join(" "))).exits(0);
    let ran = kup.run("test");
    assert_eq!(ran.code, 0, "{}{}", ran.stdout, ran.stderr);
    assert!(ran.stdout.lines().count() >= examples.len(), "{}", ran.stdout);
}

#[test]
fn a_step_sees_what_an_earlier_command_has_changed() {
    let lane = |steps: &str, expected: &str| {
        let book = format!(
            "use std/replace\nplaybook \"Lanes\"\nstage s {{ each node in workers where name == \"w1\" {{\n{steps}\n}} }}\n\
             test \"a\" {{\n  on sim(1+2@v1.33.4)\n  expect done\n{expected}\n}}\n"
        );
        Kup::new().with("book.kup", book).run("test book.kup").exits(0);
    };
    let id = "/etc/machine-id";
    let again = format!("run command \"touch {id}\" unless=\"test -e {id}\"");
    lane(&format!("run command \"rm {id}\"\n{again}"), "expect 2 changes\nexpect run command on w1 ran");
    lane(&again, "expect 0 changes");
    // The pods of a deleted node must have left it.
    lane("drain\ndelete node", "expect drain on w1 ran");
}

/// Runs the tests of a playbook that reads a version on each worker, asks, and then changes the workers.
#[track_caller]
fn tested(tests: &str, code: i32) -> String {
    let book = "playbook \"Update\"\n\nstage update {\n  approve \"go on?\"\n  each node in workers canary=1 soak=1h {\n    \
                let now = read command \"cat /version\"\n    when now == \"1\" { run command \"update\" }\n  }\n}\n\n";
    let kup = Kup::new().with("book.kup", format!("{book}{tests}"));
    kup.run("test book.kup").exits(code).stdout
}

#[test]
fn a_test_answers_commands_and_questions() {
    let answers = "test \"a\" {\n  on sim(1+2@v1.33.4)\n  answer \"cat /version\" with \"1\"\n  answer \"cat /version\" on w2 with \"2\"\n";
    let done = "  approve \"go on?\"\n  expect done\n  expect run command on w1 ran\n  expect run command on w2 skipped\n}\n";
    tested(&format!("{answers}{done}"), 0);
    tested(&format!("{answers}  expect paused \"needs approval: go on?\"\n}}\n"), 0);
    let mistyped = tested(&format!("{answers}  approve \"go in?\"\n  expect done\n}}\n"), 2);
    assert!(mistyped.contains("no step asks `go in?`; the plan asks: go on?"), "{mistyped}");
    tested(&format!("{answers}  approve \"go in?\"\n  expect paused\n}}\n"), 2);
    let failing = "test \"a\" {\n  on sim(1+1@v1.33.4)\n  answer \"cat /version\" with \"no disk\" exit=3\n  approve \"go on?\"\n  \
                   expect failure \"exit code 3\"\n  expect failure \"no disk\"\n}\n";
    tested(failing, 0);
}

#[test]
fn a_worker_can_leave_and_another_one_can_join_during_a_test() {
    let lines = "test \"a\" {\n  on sim(1+3@v1.33.4)\n  answer \"cat /version\" with \"1\"\n  approve \"go on?\"\n  leave w2 after=10m\n  \
                 join w4 after=20m\n  expect done \"w4 joined during the run\"\n  expect run command on w2 skipped\n  expect run command on w3 ran\n  \
                 expect no run command on w4\n}\n";
    tested(lines, 0);
    let wrong = tested(&lines.replace("leave w2", "leave w9"), 2);
    assert!(wrong.contains("line 15: a cluster to run on") && wrong.contains("w9"), "{wrong}");
}

#[test]
fn a_command_that_prints_a_secret_runs_in_the_folder_of_the_playbook() {
    let book = "playbook \"Login\"\n\nparam token: secret = command(\"cat token\")\n\n\
                stage login { run command \"login\" on=local stdin=token }\n\ntest \"a\" { expect done }\n";
    let kup = Kup::new().with("book.kup", book).with("token", "x\n");
    let kup = kup.with("books/book.kup", book).with("books/token", "x\n");
    for path in ["book.kup", "./book.kup", "books/book.kup", "books"] {
        kup.run(&format!("test {path}")).exits(0);
    }
}

#[test]
fn a_test_can_have_hosts_without_a_cluster() {
    let book = "playbook \"Hosts\"\n\nstage one { each node in nodes { run command \"systemctl restart db\" } }\n\n\
                test \"both\" {\n  on hosts(\"db1\", \"db2\")\n  expect done\n  expect run command on db1 before run command on db2\n}\n";
    let kup = Kup::new().with("book.kup", book);
    kup.run("test book.kup").exits(0);
    kup.run("run book.kup --sim hosts:db1,db2 --yes").exits(0);
}

#[test]
fn the_run_finds_out_which_node_comes_last() {
    let book = "playbook \"Databases\"\n\nstage update {\n  each node in nodes order by leads(node) last { run command \"restart db\" }\n}\n\n\
                ## Whether a node leads.\ntask leads (node: node) {\n  let role = read command \"role\" on=node\n  gives role == \"leader\"\n}\n\n\
                test \"the leader is last\" {\n  on hosts(\"db1\", \"db2\", \"db3\")\n  answer \"role\" with \"replica\"\n  \
                answer \"role\" on db1 with \"leader\"\n  expect done\n  expect run command on db3 before run command on db1\n}\n\n\
                test \"the order is unknown\" {\n  on hosts(\"db1\", \"db2\")\n  answer \"role\" with \"no route\" exit=7\n  \
                expect paused \"cannot determine the order\"\n  expect no run command ran\n}\n";
    let kup = Kup::new().with("book.kup", book);
    kup.run("test book.kup").exits(0).says("2 passed");
    kup.run("plan book.kup --sim hosts:db1,db2").prints("asks `leads` before each node");
}

#[test]
fn a_worker_that_has_left_needs_no_place_in_the_order() {
    let book = "playbook \"Workers\"\n\nstage update {\n  each node in workers order by leads(node) last canary=1 soak=1h {\n    \
                run command \"restart db\"\n  }\n}\n\n\
                ## Whether a node leads.\ntask leads (node: node) {\n  let role = read command \"role\" on=node\n  gives role == \"leader\"\n}\n\n\
                test \"w2 leaves\" {\n  on sim(1+3@v1.33.4)\n  answer \"role\" with \"replica\"\n  leave w2 after=10m\n  \
                expect done\n  expect run command on w2 skipped\n  expect run command on w3 ran\n}\n";
    Kup::new().with("book.kup", book).run("test book.kup").exits(0);
}

#[test]
fn a_task_can_have_the_name_of_a_line_of_a_test() {
    let text = "## Answers.\ntask answer (text: string) { run command \"echo ${text}\" on=local }\n\n\
                ## Joins.\ntask join (kind: worker | other; on: node) { run command \"join ${kind}\" on=on }\n\n\
                test \"answers\" {\n  answer \"x\"\n  expect done\n  expect run command ran\n}\n\n\
                test \"joins\" {\n  join worker on=first(workers)\n  expect done\n  expect join on w1 ran\n}\n";
    Kup::new().with("lib.kup", text).run("test lib.kup").exits(0).says("2 passed");
}

/// Runs a command on the playbook `book.kup` with these lines.
fn with_lines(lines: &str, command: &str) -> Ran {
    Kup::new().with("book.kup", format!("playbook \"p\"\n{lines}\n")).run(command)
}

#[test]
fn a_node_in_quotes_is_checked_like_a_node_without_them() {
    for name in ["w9", "\"w9\""] {
        let lines = format!("param x: node = {name}\nstage s {{ run command \"echo ${{x}}\" on=local }}");
        let ran = with_lines(&lines, "plan book.kup --sim hosts:w1");
        ran.exits(2).says("cannot evaluate the default for `x`: unknown node `w9`");
    }
    let local = "param x: node = \"local\"\nstage s { run command \"date\" on=x }";
    with_lines(local, "plan book.kup --sim hosts:w1").exits(0);
}

#[test]
fn a_batch_includes_control_plane_nodes_only_if_the_playbook_allows_it() {
    for (steps, is_serial) in [
        (
            "allow one-control-plane-at-a-time \"only for people\"\n write file \"/etc/motd\" text=\"x\"",
            false,
        ),
        ("write file \"/etc/motd\" text=\"x\"", true),
        ("write file \"/etc/containerd/config.toml\" text=\"x\"", true),
        ("write file \"/etc/kubernetes/audit.yaml\" text=\"x\"", true),
        ("write file \"/etc/motd\" text=\"x\"\n run command \"date\"", true),
    ] {
        let lines = format!("stage s {{ each node in nodes batch=100% {{ {steps} }} }}");
        let plan = with_lines(&lines, "plan book.kup --sim 1+1@v1.33.4").exits(0);
        assert_eq!(plan.stdout.contains("go one at a time"), is_serial, "{steps}\n{}", plan.stdout);
    }
}

#[test]
fn a_log_does_not_repeat_a_long_command_line() {
    let lines =
        format!("stage s {{ each node in nodes {{ run command \"true {}end\" }} }}", "word ".repeat(30));
    let ran = with_lines(&lines, "run book.kup --sim hosts:a --yes")
        .exits(0)
        .prints("done run command \"true word");
    assert_eq!(ran.stdout.matches("word end").count(), 1, "{}", ran.stdout);
}

#[test]
fn a_step_can_say_that_it_needs_no_undo() {
    for (block, code) in
        [("", 2), ("{ allow no-undo \"a cache\" }", 0), ("{ allow undo-or-say-so \"a cache\" }", 0)]
    {
        let lines = format!("stage s {{ run command \"x\" on=local {block} }}\non failure {{ rollback }}");
        let ran = with_lines(&lines, "check book.kup --deny warnings").exits(code);
        assert_eq!(ran.stderr.contains("`allow no-undo \"reason\"`"), code == 2, "{}", ran.stderr);
    }
}

#[test]
fn what_authors_guess_works_or_is_explained() {
    with_lines("stage s { etcd snapshot into=\"./s\" }", "check book.kup").exits(0);
    with_lines("task a ()\n{\n run command \"x\" on=local\n}\nstage s { a }", "check book.kup").exits(0);
    for (lane, hint) in [
        ("workers order by is controller(node) { drain }", "must be one word"),
        ("workers { run command \"x\" register=a }", "`let NAME = STEP`"),
        ("workers { run command \"x\" ignore_errors=true }", "`|| true`"),
        ("workers { drain force=true }", "`unmanaged=delete`"),
        ("control_plane batch=3 { run command \"x\" }", "`batch` has no effect"),
    ] {
        with_lines(&format!("stage s {{ each node in {lane} }}"), "check book.kup").says(hint);
    }
}

#[test]
fn a_step_can_depend_on_whether_a_file_has_changed() {
    let lines = "stage s { each node in nodes {\n let first = write file \"/etc/motd\" text=\"x\"\n \
                 when first.changed { run command \"echo one\" }\n let again = write file \"/etc/motd\" text=\"x\"\n \
                 when again.changed { run command \"echo two\" }\n} }";
    let ran = with_lines(lines, "run book.kup --sim hosts:a --yes").exits(0);
    ran.prints("done run command \"echo one\"").prints("skipped run command \"echo two\"");
}
