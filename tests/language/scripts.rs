//! Tasks that are scripts: they can continue, wait or stop, and some functions are forbidden.

use crate::support::Kup;

/// An error after this request does not block the plan.
const REQUEST: &str = "kube_get(\"/api/v1/nodes/w1\");";

fn playbook(step: &str, task: &str) -> String {
    format!(
        "playbook \"p\"\nstage s {{ {step} }}\n## Looks.\ntask look (text: string = \"x\") script \"\"\"\n{task}\n\"\"\"\n"
    )
}

fn run(step: &str, task: &str) -> crate::support::Ran {
    Kup::new().with("p.kup", playbook(step, task)).run("run p.kup --sim 1+1@v1.34.2 --yes --plain")
}

#[test]
fn a_script_returns_a_text() {
    let ran =
        run("look text=\"calm\"", "say(text); `run ${run.title} in ${stage}, attempt ${attempt}`").exits(0);
    assert!(ran.stdout.contains("ok look calm: calm; run p in s, attempt 1 (0s)"), "{}", ran.stdout);
}

#[test]
fn a_script_can_read_its_node() {
    let task =
        "`${node.name} ${node.role} ${node.kubelet} ${node.labels[\"kubernetes.io/os\"]} ${step.verb}`";
    let ran = run("each node in workers { look }", task).exits(0);
    assert!(ran.stdout.contains("w1 ok look: w1 worker v1.34.2 linux look"), "{}", ran.stdout);
}

#[test]
fn a_script_can_wait_until_its_timeout() {
    let ran = run("look { timeout 2m }", "wait(\"a calm moment\", \"30s\")").exits(3);
    assert!(ran.stdout.contains("waits look: a calm moment"), "{}", ran.stdout);
    assert!(
        ran.stdout.contains("00:02:00Z - failed look: timed out after 2m, waiting for a calm moment"),
        "{}",
        ran.stdout
    );
}

#[test]
fn a_script_that_calls_stop_fails_without_a_retry() {
    let ran = run("look { retry 3 }", "stop(\"error rate is 3 %\")").exits(3);
    assert!(ran.stdout.contains("failed look: error rate is 3 %"), "{}", ran.stdout);
    assert!(!ran.stdout.contains("retries"), "{}", ran.stdout);
}

#[test]
fn an_error_in_a_script_fails_its_step() {
    let ran = run("look", &format!("{REQUEST} let a = [];\na[3]")).exits(3);
    assert!(
        ran.stdout.contains("failed look: its script failed: Array index 3 out of bounds"),
        "{}",
        ran.stdout
    );
    run("look", &format!("{REQUEST} loop {{ }}")).exits(3).prints("it took more than 100000 operations");
}

#[test]
fn a_script_can_read_the_cluster_but_no_secrets() {
    let ran = run("look", "let n = kube_get(\"/api/v1/nodes/w1\"); n.json.metadata.name + n.status").exits(0);
    assert!(ran.stdout.contains("ok look: w1200"), "{}", ran.stdout);
    run("look", "kube_get(\"/api/v1/nodes/w9\").error").exits(0).prints("not found");
    let secret = "kube_get(\"/api/v1/namespaces/a/secrets/b\").error";
    run("look", secret).exits(0).prints("scripts cannot read Secrets");
}

#[test]
fn a_simulated_run_reports_requests_instead_of_sending_them() {
    let task =
        "let a = http_post(\"https://hooks.slack.com/x\", #{ text: text }); if !a.ok { stop(a.error) }";
    let text = playbook("look", task);
    let kup = Kup::new()
        .with("p.kup", text.replace("playbook \"p\"", "playbook \"p\" { hosts \"hooks.slack.com\" }"));
    let ran = kup.run("run p.kup --sim 1+1@v1.34.2 --yes --plain").exits(0);
    let said = "ok look: simulated, so not sent: POST https://hooks.slack.com/x: {\"text\":\"x\"}";
    assert!(ran.stdout.contains(said), "{}", ran.stdout);
    // A simulated run also refuses hosts that are not listed. The plan cannot see this one.
    let ran = run("look", &task.replace("hooks.slack", "hooks.\" + \"slack")).exits(3);
    assert!(
        ran.stdout.contains("does not list the host `hooks.slack.com`; add `hosts \"hooks.slack.com\"`"),
        "{}",
        ran.stdout
    );
}

#[test]
fn a_mistake_in_a_script_is_reported_with_its_place() {
    let text = playbook("look", "  let limit = 3;\n  if limt > 2 { wait(\"x\") }");
    let ran = Kup::new().with("p.kup", text).run("check p.kup").exits(2);
    assert!(ran.stderr.contains("p.kup:6:6"), "{}", ran.stderr);
    assert!(ran.stderr.contains("error[K0701]: invalid script: undefined variable: limt"), "{}", ran.stderr);
    assert!(ran.stderr.contains("   ^^^^ in this script\n"), "{}", ran.stderr);
    let text = playbook("look", "eval(text)");
    Kup::new().with("p.kup", text).run("check p.kup").exits(2).says("'eval' is disabled");
}

#[test]
fn resume_runs_a_failed_script_again() {
    let kup = Kup::new()
        .with("p.kup", playbook("look { timeout 1m }", "if attempt < 2 { wait(\"the second attempt\") }"));
    kup.run("run p.kup --sim 1+1@v1.34.2 --yes --plain").exits(3).prints("waiting for the second attempt");
    kup.run("resume --yes --plain").exits(0).prints("ok look");
}

#[test]
fn a_failed_script_keeps_its_output_and_names_its_line() {
    let task = format!("say(\"one\");\n{REQUEST} print(\"two\");\nrun.nmae");
    let error = "Property not found: nmae at p.kup:7; it printed: one; two";
    let hook = playbook("soak 1s", &format!("{task}; stop(\"no\")")) + "on stage started { look }\n";
    for text in [playbook("look", &task), hook] {
        let kup = Kup::new().with("p.kup", text);
        kup.run("run p.kup --sim 1+1@v1.34.2 --yes --plain").exits(3).prints(error);
        kup.run("logs").exits(0).prints(error);
    }
}

#[test]
fn the_result_false_stops_unless_a_let_uses_it() {
    for task in ["1 > 2", "\"false\""] {
        let ran = run("look { retry 3 }", &format!("say(\"seen\"); {task}")).exits(3);
        assert!(!ran.prints("failed look: seen; its script returned false").stdout.contains("retries"));
    }
    run("look", "1 < 2").exits(0);
    run("let found = look\nwhen found == \"false\" { soak 7s }", "1 > 2").exits(0).prints("is true");

    for (task, code) in [("1 > 2", 3), ("1 < 2", 0)] {
        let text = playbook("soak 1s", task) + "on stage started { look }\n";
        Kup::new().with("p.kup", text).run("run p.kup --sim 1+1@v1.34.2 --yes").exits(code);
    }
}

#[test]
fn a_gate_compares_kernels_as_versions() {
    let gate = "if node.kernel_version < params.oldest { stop(\"the kernel is too old\"); }";
    for (kernel, oldest, code) in [("5.4.0-200-generic", "v5.15.0", 3), ("5.15.0-130-generic", "v5.8.0", 0)] {
        let text =
            playbook("each node in workers { look }", gate) + &format!("param oldest: version = {oldest}\n");
        let pool = format!("[{{ name = \"w\", count = 1, kernel = \"{kernel}\" }}]");
        let shape = format!("version = \"v1.34.2\"\ncontrol_plane = 1\npool = {pool}\n");
        Kup::new().with("p.kup", text).with("c.toml", shape).run("run p.kup --sim c.toml --yes").exits(code);
    }
}

#[test]
fn only_an_error_that_does_not_depend_on_the_run_blocks_the_plan() {
    let typo = "node.label.rack";
    let lane = "each node in workers { run command \"x\"\nlook }";
    let plain = "each node in workers { run command \"x\" }";
    let later = "let n = read command \"x\" on=local\nlook text=n";
    let maybe = "let n = read command \"x\" on=local\nwhen n == \"a\" { look }";
    let after_request = format!("{REQUEST} {typo}");
    let rows = [
        (lane, "", typo, 4),
        (lane, "", "if node.name == \"w2\" { node.labels[\"rack\"] }", 4),
        (lane, "", "node.kubelet > 1", 4),
        (later, "", "params.nmae + text", 4),
        (plain, "node started", typo, 4),
        (plain, "stage s done", "node.name", 4),
        (plain, "run started", "params.nmae", 4),
        (plain, "step done", "step.nmae", 4),
        (lane, "", "stop(\"no\")", 0),
        (lane, "", "false", 0),
        (lane, "", after_request.as_str(), 0),
        (lane, "", "node.labels[\"rack\"] ?? \"none\"", 0),
        (lane, "", "if attempt < 2 { throw \"again\" }", 0),
        (later, "", "parse_int(text)", 0),
        (maybe, "", typo, 0),
        (plain, "node started", "node.labels[\"kubernetes.io/os\"] + stage", 0),
        (plain, "step done", "node.name + parse_int(output)", 0),
        (plain, "step failed", "reason.split(\":\")[1]", 0),
    ];
    for (steps, event, task, code) in rows {
        let hook = if event.is_empty() { String::new() } else { format!("on {event} {{ look }}\n") };
        let ran = Kup::new().with("p.kup", playbook(steps, task) + &hook).run("plan p.kup --sim 1+2@v1.34.2");
        let shown = format!("{}{}", ran.stdout, ran.stderr);
        let place = if event.is_empty() { ":" } else { "in a hook," };
        let is_reported = shown.contains(&format!("{place} the script `look` fails before any request"));
        assert_eq!((ran.code, is_reported), (code, code == 4 || steps == maybe), "{event}: {task}: {shown}");
    }
}
