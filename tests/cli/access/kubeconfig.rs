//! Clusters that cannot be used: kup exits with code 8 and changes nothing.

use crate::support::Kup;
use crate::support::web::{LockLease, Web};

const TARGET: &str = "--set target=v1.34.2";

/// A kubeconfig with the address of a server that does not exist.
pub(crate) const NOWHERE: &str = r#"
apiVersion: v1
kind: Config
current-context: lab
clusters: [{name: lab, cluster: {server: "http://127.0.0.1:1"}}]
users: [{name: ann, user: {token: canary-b1f5}}]
contexts: [{name: lab, context: {cluster: lab, user: ann}}]
"#;

fn unusable(kup: &Kup, options: &str, pieces: &[&str]) {
    for verb in ["plan", "run --yes"] {
        let mut ran = kup.run(&format!("{verb} up.kup {TARGET} {options}")).exits(8);
        for piece in pieces {
            ran = ran.says(piece);
        }
        assert!(!format!("{ran:?}").contains("canary"), "a secret was printed: {ran:?}");
        assert!(!kup.state().join("runs").exists(), "the run must not start");
    }
}

#[test]
fn without_a_kubeconfig_kup_explains_how_to_give_one() {
    unusable(&Kup::new().with_main_job(), "", &["no kubeconfig", "--kubeconfig", "--sim"]);
    unusable(&Kup::new().with_main_job(), "--kubeconfig nope", &["`nope` does not exist"]);
}

#[test]
fn a_broken_kubeconfig_is_reported_with_its_path() {
    let kup = Kup::new().with_main_job().with("kc", "apiVersion: [v1\nusers: canary\n");
    unusable(&kup, "--kubeconfig kc", &["cannot read kubeconfig `kc`"]);
}

#[test]
fn an_invalid_kubeconfig_is_reported_with_a_hint() {
    let kup = Kup::new()
        .with_main_job()
        .with("empty", "")
        .with("types", "apiVersion: v1\nkind: Config\nclusters: canary\n")
        .with("binary", b"\xff\xfe\x00canary")
        .with("plugin", NOWHERE.replace("http://", "https://").replace("token: canary-b1f5", "exec: {command: no-such-plugin, apiVersion: client.authentication.k8s.io/v1, interactiveMode: Never}"))
        .with("dangling", NOWHERE.replace("cluster: lab,", "cluster: bob,"))
        .with("folder/file", "");
    unusable(&kup, "--kubeconfig empty", &["the kubeconfig has no contexts", "hint: pass a different one"]);
    unusable(&kup, "--kubeconfig types", &["cannot read kubeconfig `types`", "line 3", "hint: "]);
    unusable(&kup, "--kubeconfig binary", &["cannot read kubeconfig `binary`", "hint: "]);
    unusable(&kup, "--kubeconfig folder", &["cannot read kubeconfig `folder`: Is a directory\n"]);
    unusable(
        &kup,
        "--kubeconfig plugin",
        &["plugin `no-such-plugin`", "hint: try `kubectl --context lab version`"],
    );
    unusable(&kup, "--kubeconfig dangling", &["cannot use context `lab`", "bob"]);
}

#[test]
fn an_api_that_never_responds_leads_to_a_timeout() {
    // The operating system accepts the connections, but no program reads from them.
    let mute = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
    let address = mute.local_addr().unwrap().to_string();
    let kup = Kup::new().with_main_job().with("kc", NOWHERE.replace("127.0.0.1:1", &address));
    let since = std::time::Instant::now();
    let ran = kup.run(&format!("plan up.kup {TARGET} --kubeconfig kc")).exits(8);
    ran.says(&format!("cannot reach the API server at http://{address}: no response within"));
    assert!(since.elapsed().as_secs() < 30);
}

#[test]
fn an_unknown_context_is_reported_with_the_existing_ones() {
    let kup = Kup::new().with_main_job().with("kc", NOWHERE);
    unusable(&kup, "--kubeconfig kc --context prod", &["context `prod` not found", "`lab`"]);
}

/// Returns the user that kup impersonates on an API that rejects every request. The API has no TLS, so kup
/// must not send credentials to it.
fn user(kup: Kup, files: &[(&str, &str)], options: &str) -> Option<String> {
    let web = Web::start(|_| (401, "{\"kind\":\"Status\",\"code\":401,\"message\":\"who are you\"}"));
    let write = |kup: Kup, (path, text): &(&str, &str)| kup.with(path, text.replace("SERVER", &web.host()));
    let kup = files.iter().fold(kup, write);
    kup.run(&format!("plan up.kup {TARGET} {options}")).exits(8).says("HTTP 401: who are you");
    let came = web.came();
    let header = |wanted: &str| came[0].headers.iter().find(|(name, _)| name == wanted);
    assert_eq!(header("authorization"), None, "the connection is not encrypted");
    header("impersonate-user").map(|(_, value)| value.clone())
}

/// A kubeconfig with two contexts and two users, but without a current context.
const TWO: &str = "apiVersion: v1\nkind: Config\nclusters: [{name: lab, cluster: {server: 'http://SERVER'}}]\n\
                   users: [{name: ann, user: {token: canary, as: of-ann}}, {name: bob, user: {token: canary, as: of-bob}}]\n\
                   contexts: [{name: lab, context: {cluster: lab, user: ann}}, {name: other, context: {cluster: lab, user: bob}}]\n";

#[test]
fn kup_selects_the_same_context_as_kubectl() {
    let kup = || Kup::new().with_main_job();
    let current = format!("{TWO}current-context: other\n");
    let of = |who: &str| Some(format!("of-{who}"));
    assert_eq!(user(kup(), &[("kc", &current)], "--kubeconfig kc"), of("bob"));
    assert_eq!(user(kup(), &[("kc", &current)], "--kubeconfig kc --context lab"), of("ann"));
    assert_eq!(user(kup(), &[("kc", TWO)], "--kubeconfig kc --context other"), of("bob"));
    assert_eq!(user(kup(), &[("home/.kube/config", &current)], ""), of("bob"), "the default file");
}

#[test]
fn several_kubeconfig_files_are_merged_as_in_kubectl() {
    // Files that do not exist are ignored.
    let kup = Kup::new().with_main_job().env("KUBECONFIG", "nope:first:second");
    let first =
        "apiVersion: v1\nkind: Config\ncurrent-context: other\nusers: [{name: bob, user: {as: of-rob}}]\n";
    let second = format!("{TWO}current-context: lab\n");
    assert_eq!(user(kup, &[("first", first), ("second", &second)], ""), Some("of-rob".to_string()));
    // `--kubeconfig` has priority over the variable, and the variable over the default file.
    let kup = || Kup::new().with_main_job().env("KUBECONFIG", "second");
    let files =
        [("kc", TWO), ("second", &second), ("home/.kube/config", &second.replace("of-ann", "of-none"))];
    assert_eq!(user(kup(), &files, "--kubeconfig kc --context other"), Some("of-bob".to_string()));
    assert_eq!(user(kup(), &files, ""), Some("of-ann".to_string()));
}

#[test]
fn a_credential_plugin_is_not_called_for_an_api_without_tls() {
    let outside = tempfile::tempdir().unwrap();
    let asked = outside.path().join("asked");
    let exec = format!(
        "exec: {{command: touch, args: [{}], apiVersion: client.authentication.k8s.io/v1, interactiveMode: Never}}",
        asked.display()
    );
    let config = format!("{}current-context: lab\n", TWO.replace("token: canary, as: of-ann", &exec));
    assert_eq!(user(Kup::new().with_main_job(), &[("kc", &config)], "--kubeconfig kc"), None);
    assert!(!asked.exists());
}

#[test]
fn an_unreachable_api_is_reported_with_its_address() {
    let kup = Kup::new().with_main_job().with("kc", NOWHERE);
    unusable(
        &kup,
        "--kubeconfig kc",
        &[
            "cannot reach the API server at http://127.0.0.1:1",
            "refused\n",
            "kubectl version",
            "control plane nodes",
        ],
    );
}

#[test]
fn the_playbook_is_checked_before_kup_connects_to_the_cluster() {
    let kup = Kup::new().with("bad.kup", "playbook \"x\"\nstage s { drian }\n");
    kup.run("plan bad.kup").exits(2).says("drain");
}

/// Starts an API server of a managed cluster with one worker. `id` identifies the cluster.
pub(crate) fn api(id: &'static str) -> Web {
    changing_api(move || Some(id))
}

/// Does the same with an ID that can change. Without one, the API is unavailable.
pub(super) fn changing_api(id: impl Fn() -> Option<&'static str> + Send + 'static) -> Web {
    let lease = LockLease::default();
    Web::answering(move |came| {
        let Some(id) = id() else { return (503, String::new()) };
        if let Some(answer) = lease.answer(came) {
            return answer;
        }
        let (method, path) = came.what.split_once(' ').unwrap();
        match (method, path.split('?').next().unwrap()) {
            (_, "/version") => (200, r#"{"major":"1","minor":"33","gitVersion":"v1.33.4","gitCommit":"","gitTreeState":"","buildDate":"","goVersion":"","compiler":"","platform":""}"#.to_string()),
            (_, "/api/v1/nodes") => (200, r#"{"kind":"NodeList","apiVersion":"v1","metadata":{},"items":[{"metadata":{"name":"w1"}}]}"#.to_string()),
            (_, "/api/v1/namespaces/kube-system/pods") => (200, r#"{"kind":"PodList","apiVersion":"v1","metadata":{},"items":[]}"#.to_string()),
            (_, "/api/v1/namespaces/kube-system") => (200, format!(r#"{{"metadata":{{"name":"kube-system","uid":"{id}"}}}}"#)),
            ("POST" | "PUT" | "PATCH", _) => (200, came.body.clone()),
            _ => (404, r#"{"kind":"Status","apiVersion":"v1","metadata":{},"status":"Failure","message":"none","reason":"NotFound","code":404}"#.to_string()),
        }
    })
}

#[test]
fn a_run_continues_only_on_its_own_cluster() {
    let mine = api("one");
    let other = api("two");
    let kubeconfig = |api: &Web| NOWHERE.replace("127.0.0.1:1", &api.host());
    let text = "playbook \"x\"\nstage s { run command \"test -f ready\" on=local }\n";
    let kup = Kup::new()
        .with("x.kup", text)
        .with("blue.conf", kubeconfig(&mine))
        .with("red.conf", kubeconfig(&other));
    let options = "--kubeconfig blue.conf --ssh-config ssh/config --context lab";
    kup.run(&format!("run x.kup --yes {options}")).exits(3).says(&format!(" {options}\n"));
    // The commands suggested by `status` and `why` must contain the options of the run, because a user can
    // call them later without any options.
    let status = kup.run("status").exits(0);
    let next = status.stdout.lines().find_map(|line| line.strip_prefix("next: kup resume ")).unwrap();
    assert!(next.ends_with(options), "{next}");
    let why = kup.run("why --json").exits(0);
    assert_eq!(why.json()[0]["next"][0], format!("kup resume {next}"));
    let wrong = kup.run("resume --yes --kubeconfig red.conf").exits(8);
    wrong
        .says("belongs to a different cluster")
        .says("select its cluster with `--kubeconfig` or `--context`");
    assert!(other.came().iter().all(|came| came.what.starts_with("GET ")), "{:?}", other.came());
    let kup = kup.with("ready", "");
    kup.run(&format!("resume --yes {next}")).exits(0).says("done: 1 change");
}

#[test]
fn the_next_command_names_the_kubeconfig_if_the_environment_has_changed() {
    let api = api("one");
    let text = "playbook \"x\"\nstage s { run command \"false\" on=local }\n";
    let kup = Kup::new().with("x.kup", text).with("blue.conf", NOWHERE.replace("127.0.0.1:1", &api.host()));
    let kup = kup.env("KUBECONFIG", "blue.conf");
    let run = kup.run("run x.kup --yes").exits(3).says("next: kup resume ");
    let status = kup.run("status").exits(0).prints("next: kup resume ");
    assert!(!run.stderr.contains("--kubeconfig") && !status.stdout.contains("--kubeconfig"), "{run:?}");
    kup.env("KUBECONFIG", "").run("status").exits(0).prints(" --kubeconfig blue.conf\n");
}

#[test]
fn local_commands_get_the_context_of_the_run() {
    let blue = api("one");
    let red = api("two");
    let cluster =
        |name: &str, api: &Web| format!("{{name: {name}, cluster: {{server: 'http://{}'}}}}", api.host());
    let context = |name: &str| format!("{{name: {name}, context: {{cluster: {name}}}}}");
    let config = format!(
        "apiVersion: v1\nkind: Config\ncurrent-context: red\nclusters: [{}, {}]\ncontexts: [{}, {}]\n",
        cluster("blue", &blue),
        cluster("red", &red),
        context("blue"),
        context("red")
    );
    let kup = Kup::new()
        .with("x.kup", "playbook \"x\"\nstage s { run command \"sh tool && test -f ready\" on=local }\n")
        .with("tool", "echo $(cat ${KUBECONFIG%%:*}) $HELM_KUBECONTEXT >> said\n")
        .with("config", config);
    let options = "--kubeconfig config --context blue";
    kup.run(&format!("run x.kup --yes {options}")).exits(3);
    let kup = kup.with("ready", "");
    kup.run(&format!("resume --yes {options}")).exits(0);
    let said = std::fs::read_to_string(kup.path("said")).unwrap();
    assert_eq!(said.lines().count(), 2, "{said}");
    let is_blue = |line: &str| line.contains("\"current-context\":\"blue\"") && line.ends_with(" blue");
    assert!(said.lines().all(is_blue), "{said}");
    assert!(red.came().is_empty(), "{:?}", red.came());
}
