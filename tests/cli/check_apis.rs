//! `kup check-apis` and `check apis`: removed APIs in local manifests.

use std::process::Command;

use expect_test::expect;

use crate::support::{Kup, binary};

const GOOD: &str = "apiVersion: v1\nkind: Secret\nstringData: { note: \"apiVersion: batch/v1beta1\" }\n";
const FLOWS: &str = "apiVersion: flowcontrol.apiserver.k8s.io/v1beta3\nkind: FlowSchema\n";

#[test]
fn objects_inside_other_content_are_checked() {
    let job = "{ apiVersion: batch/v1beta1, kind: CronJob, metadata: {} }";
    let template = format!("apiVersion: template.openshift.io/v1\nkind: Template\nobjects: [{job}]\n");
    for text in
        [template, format!("- k8s: {{ definition: {job} }}\n"), format!("kind: List\nitems: [{job}]\n")]
    {
        Kup::new()
            .with("a.yaml", format!("{GOOD}---\n{text}"))
            .run("check-apis a.yaml")
            .exits(4)
            .prints("CronJob");
    }
}

#[test]
fn removed_apis_are_named_with_their_file_and_line() {
    let several = format!(
        "\u{feff}# apiVersion: batch/v1beta1\n{GOOD}---\n---\nkind: Deployment\napiVersion: 'extensions/v1beta1'\n"
    );
    let list = "apiVersion: v1\nkind: List\nitems:\n- apiVersion: v1\n  kind: Pod\n- &job { apiVersion: batch/v1beta1, kind: CronJob }\n";
    let json = "[{\n\t\"kind\": \"IngressList\",\n\t\"apiVersion\": \"networking.k8s.io/v1beta1\",\n\t\"items\": [{ \"spec\": {} }]\n}]";
    let kup = Kup::new()
        .with("deploy/a.yaml", several.replace('\n', "\r\n"))
        .with("deploy/b/list.YML", list)
        .with("deploy/c.json", json)
        .with("deploy/flows.yaml", FLOWS)
        .with("deploy/values.yaml", "items: 3\n")
        .with("deploy/.git/old.yaml", FLOWS)
        .with("deploy/README.md", FLOWS);
    std::os::unix::fs::symlink("..", kup.path("deploy/b/loop")).unwrap();
    let ran = kup.run("check-apis deploy").exits(4).says("no longer serves in 4 of 7 objects");
    expect![[r#"
        deploy/a.yaml:8: extensions/v1beta1 Deployment is removed in v1.16; use apps/v1
        deploy/b/list.YML:6: batch/v1beta1 CronJob is removed in v1.25; use batch/v1
        deploy/c.json:3: networking.k8s.io/v1beta1 Ingress is removed in v1.22; use networking.k8s.io/v1
        deploy/flows.yaml:1: flowcontrol.apiserver.k8s.io/v1beta3 FlowSchema is removed in v1.32; use flowcontrol.apiserver.k8s.io/v1
    "#]]
    .assert_eq(&ran.stdout);
    let found = &kup.run("check-apis deploy/a.yaml --json").exits(4).json()[0]["diagnostics"][0];
    assert_eq!((&found["code"], &found["line"]), (&"removed-api".into(), &8.into()));
}

#[test]
fn only_the_removals_up_to_the_target_count() {
    let kup = Kup::new().with("flows.yaml", FLOWS);
    kup.run("check-apis flows.yaml --to v1.31").exits(0).says("1 object checked");
    kup.run("check-apis flows.yaml --to 1.32.4").exits(4);
    kup.run("check-apis flows.yaml --to v1.99").exits(4).says("does not cover v1.99");
    kup.run("check-apis flows.yaml --to next").exits(2).says("`--to v1.36`");
    let piped = format!("cat flows.yaml | '{}' check-apis -", binary());
    kup.output(Command::new("sh").args(["-c", &piped]))
        .exits(4)
        .prints("stdin:1: flowcontrol.apiserver.k8s.io/v1beta3 FlowSchema");
}

#[test]
fn what_cannot_be_checked_never_passes() {
    let kup = Kup::new().with("empty/values.yaml", "a: 1\n");
    kup.run("check-apis empty").exits(2).says("`empty` contains no Kubernetes objects");
    kup.run("check-apis missing").exits(2).says("missing");
    for (text, finding) in [
        (&b"# web\n{{- include \"web\" . }}\n"[..], "2: not checked: this is a template"),
        (b"{{ include \"web\" . }}\n", "1: not checked: this is a template"),
        (b"kind: Ingress\napiVersion: {{ .Values.api }}\n", "2: not checked: "),
        (
            b"kind: Ingress\napiVersion: ${API}\n",
            "2: not checked: `apiVersion` or `kind` is not a plain name",
        ),
        (b"apiVersion: v1\nkind: Secret\ndata: [hunter2\n", "1: not checked: invalid YAML at line "),
        (b"apiVersion: \xff\n", "1: not checked: it is not text"),
    ] {
        let kup = Kup::new().with("d/good.yaml", GOOD).with("d/x.yaml", text);
        let ran =
            kup.run("check-apis d").exits(2).prints(&format!("d/x.yaml:{finding}")).says("helm template");
        assert!(!ran.stdout.contains("hunter2"));
    }
    let template = format!("{{{{- if .Values.on }}}}\n{GOOD}---\n{FLOWS}{{{{- end }}}}\n");
    kup.with("t.yaml", template)
        .run("check-apis t.yaml")
        .exits(4)
        .prints("t.yaml:6: flowcontrol.apiserver.k8s.io/v1beta3 FlowSchema");
}

#[test]
fn the_preflight_checks_a_folder_of_manifests() {
    let kup = Kup::new().with("good/a.yaml", GOOD).with("old/a.yaml", format!("{GOOD}---\n{FLOWS}"));
    let plan = "plan --steps std/preflight --sim 1+1@v1.33.4 --set target=v1.34.2 --set manifests=";
    kup.run(&format!("{plan}./good")).exits(0).prints("1 object checked");
    kup.run(&format!("{plan}./old"))
        .exits(4)
        .says("old/a.yaml:5: flowcontrol.apiserver.k8s.io/v1beta3 FlowSchema");
    kup.run(&format!("{plan}./missing")).exits(4).says("cannot read ");
}
