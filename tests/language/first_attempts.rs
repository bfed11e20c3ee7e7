//! What new authors write first: it works, or kup says what to write instead.

use crate::support::{Kup, Ran};

const SIM: &str = "--sim 1+1@v1.36.8";

fn project(rest: &str) -> Kup {
    Kup::new().with("p.kup", format!("playbook \"P\" {{ hosts \"a.example\" }}\n{rest}\n"))
}

fn script(name: &str, text: &str) -> String {
    format!("task {name} () script \"\"\"\n{text}\n\"\"\"")
}

fn output(ran: &Ran) -> String {
    format!("{}{}", ran.stdout, ran.stderr)
}

#[test]
fn a_single_backoff_is_a_fixed_delay() {
    let kup = project("\nstage s { run command \"false\" on=local { retry 2 backoff 15s } }");
    kup.run("fmt --check p.kup").exits(0);
    kup.run(&format!("run p.kup {SIM} --yes --plain")).exits(3).prints("00:00:30Z - failed");
}

#[test]
fn errors_show_what_to_write() {
    let in_script = format!("param limit: number = 1\nstage s {{ look }}\n{}", script("look", "limit + 1"));
    for (text, hint) in [
        (in_script.as_str(), "`params.limit`"),
        ("stage s { fail \"no\" }", "`require (CONDITION) \"message\"`"),
        ("stage s { each node in workers where node.gpu > 0 { drain } }", "without `node.`"),
        ("stage s { each n in workers { run command \"x ${node}\" } }", "is named `n`"),
        ("stage s { t }\ntask t () { run command \"x ${node}\" on=local }", "`node: node = here`"),
        ("stage s { run command \"x ${node}\" on=local }", "`each node in SET { }`"),
    ] {
        project(text).run("check p.kup").exits(2).says(hint);
    }
}

#[test]
fn set_reaches_a_parameter_that_only_a_script_reads() {
    let package = format!(
        "param base: number = 1\nparam limit: number = base\nparam lim: number = 1\n{}",
        script("look", "`is ${params.limit}`")
    );
    let with = |set: &str| {
        project(&format!("use ./package\n{set}\nstage s {{ look }}")).with("package.kup", &package)
    };
    for set in ["set limit=7", "set base=7"] {
        with(set).run(&format!("run p.kup {SIM} --yes --plain")).exits(0).prints("is 7");
    }
    for unread in ["set lim=7", "at stage s { set limit=7 }"] {
        with(unread).run("check p.kup").exits(2).says("K0905");
    }
}

#[test]
fn a_test_warns_of_an_unused_answer() {
    let kup = project(&format!(
        "stage s {{\n read command \"ask\" on=local\n look\n}}\n{}\ntest \"t\" {{\n on sim(1+1@v1.36.8)\n\
         answer \"ask\" with \"a\"\n answer \"aks\" with \"a\"\n answer \"GET https://a.example/x\" with \"a\"\n\
         answer \"POST https://a.example/x\" with \"a\"\n expect done\n}}",
        script("look", "http_get(\"https://a.example/x\").body")
    ));
    let ran = kup
        .run("test p.kup")
        .exits(0)
        .says("`aks` was never used")
        .says("`POST https://a.example/x` was never");
    assert_eq!(ran.stderr.matches("never used").count(), 2, "{}", ran.stderr);
}

#[test]
fn the_plan_finds_a_url_that_hosts_lacks() {
    let step = "stage s { look }";
    let hook = |event: &str| {
        format!("stage s {{ each node in workers {{ run command \"x\" }} }}\non {event} {{ look }}")
    };
    let gate = r#"if !http_get("https://a.example:9093/x").ok { wait("x") }"#;
    for (stage, text, exit, is_found) in [
        (step, gate, 4, true),
        (&hook("node started"), gate, 0, true),
        (&hook("run waiting"), gate, 0, true),
        (&hook("node started"), r#"http_post("https://a.example:9093/x", "")"#, 0, true),
        (step, r#"if attempt > 1 { http_get("https://a.example:9093/x"); }"#, 0, true),
        (&hook("run done"), r#"let base = "https://a.example:9093"; http_get(`${base}/x`)"#, 0, true),
        (&hook("run done"), r#"http_get(params.server + "/x")"#, 0, true),
        (step, r#"http_post("https://A.example:443/x", #{ link: "https://a.example:9093/" })"#, 0, false),
        (step, r#"http_get("https://a." + "example/x")"#, 0, false),
        (step, r#"// http_get("https://a.example:9093/x")"#, 0, false),
    ] {
        let kup = project(&format!(
            "param server: string = \"https://a.example:9093\"\n{stage}\n{}",
            script("look", text)
        ));
        let shown = output(&kup.run(&format!("plan p.kup {SIM}")).exits(exit));
        assert_eq!(shown.contains("the script calls `a.example:9093`"), is_found, "{text}: {shown}");
    }

    let notify = "stage s { run command \"x\" on=local }\non run done { notify webhook \"x\" url=\"https://a.example:9093/\" }";
    project(notify).run(&format!("plan p.kup {SIM}")).exits(0).prints("`hosts \"a.example:9093\"`");
}

#[test]
fn an_undo_block_that_replaces_a_restore_is_reported_and_listed() {
    let lane = |steps: &str| project(&format!("stage s {{ each node in workers {{\n{steps}\n}} }}"));
    let file = r#"write file "/etc/a" text="new""#;
    let undo = r#"{ undo { run command "load ${node}" } }"#;
    let plan = |kup: &Kup| output(&kup.run(&format!("plan p.kup {SIM}")).exits(0));

    let replaced = lane(&format!("{file} {undo}"));
    replaced.run("check p.kup").exits(0).says("K1028");
    let shown = plan(&replaced);
    assert!(
        shown.contains(r#"w1: run command "load <node>""#) && !shown.contains("undo write file"),
        "{shown}"
    );

    let as_hinted = lane(&format!("{file}\nrun command \"load ${{node}}\" {undo}"));
    let shown = plan(&as_hinted);
    assert!(
        shown.contains("w1: undo write file /etc/a, repeat run command") && !shown.contains("K1028"),
        "{shown}"
    );
}

#[test]
fn two_hooks_report_every_failure_and_one_gets_a_warning() {
    let page = r#"{ notify webhook "stopped" url="https://a.example/" }"#;
    let undone = r#"write file "/etc/a" text="a""#;
    for (change, handler, fires, silent) in [
        (undone, "rollback", "failed", "waiting"),
        (undone, "abort", "failed", "waiting"),
        (undone, "continue failures=2", "waiting", "failed"),
        (r#"run command "migrate""#, "rollback", "waiting", "failed"),
    ] {
        let text = format!(
            "stage s {{ each node in workers {{\n{change}\nread command \"false\" {{ retry 0 }}\n}} }}\n\
             on failure {{ {handler} }}\non run {silent} {page}"
        );
        project(&text).run("check p.kup").exits(0).says("K1018");

        let both = project(&format!("{text}\non run {fires} {page}"));
        let shown = output(&both.run(&format!("run p.kup {SIM} --yes --plain")));
        assert!(shown.contains(&format!("hook on run {fires}")), "{handler}: {shown}");
        assert!(
            !shown.contains(&format!("hook on run {silent}")) && !shown.contains("K1018"),
            "{handler}: {shown}"
        );
    }
}
