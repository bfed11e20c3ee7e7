//! Compares the simulated API server with the real v1.34, first as itself, and then as v1.33 with the flag
//! `--emulated-version`. Both keep their objects in between.

use std::collections::BTreeSet;
use std::process::Command;

use serde_json::{Value, json};
use sim::{Cluster, Shape};
use tempfile::TempDir;

use super::apply::Server;
use super::kubernetes;

/// The manifest of a simulated API server.
const MANIFEST: &str = "/etc/kubernetes/manifests/kube-apiserver.yaml";

/// A method, a path, a body, and the part of the answer that is compared.
type Request = (&'static str, String, Value, &'static str);

/// That part, or the status code, the reason and the message of an error.
type Answer = Result<Value, (u16, String, String)>;

/// Returns the requests to an API server. `name` is that of the new objects. The objects of the first round are called `one`.
fn requests(name: &str) -> Vec<Request> {
    const CLASSES: &str = "/apis/resource.k8s.io/v1/deviceclasses";
    const DEPLOYMENTS: &str = "/apis/apps/v1/namespaces/boats/deployments";
    const CLAIMS: &str = "/api/v1/namespaces/boats/persistentvolumeclaims";
    const RESOURCES: &str = "/spec/template/spec/resources";
    let get = |path: &str, part| ("GET", path.to_string(), Value::Null, part);
    let post = |path: &str, spec: Value, part| {
        ("POST", path.to_string(), json!({ "metadata": { "name": name }, "spec": spec }), part)
    };
    let limit = |name: &str, cpu: &str| {
        let change =
            json!({ "spec": { "template": { "spec": { "resources": { "limits": { "cpu": cpu } } } } } });
        ("PATCH", format!("{DEPLOYMENTS}/{name}"), change, RESOURCES)
    };
    let template = json!({
        "metadata": { "labels": { "app": name } },
        "spec": {
            "resources": { "limits": { "cpu": "1" }, "requests": { "cpu": "1" } },
            "containers": [{ "name": "a", "image": "a" }],
        },
    });
    let deployment =
        json!({ "replicas": 0, "selector": { "matchLabels": { "app": name } }, "template": template });
    let claim = json!({
        "accessModes": ["ReadWriteOnce"], "volumeAttributesClassName": "gold",
        "resources": { "requests": { "storage": "1Mi" } },
    });
    vec![
        get("/version", "/major"),
        get("/version", "/minor"),
        get("/version", "/emulationMinor"),
        get("/version", "/minCompatibilityMinor"),
        // An API that is new in v1.34.
        get("/apis/resource.k8s.io/v1", "/groupVersion"),
        post(CLASSES, json!({}), "/metadata/name"),
        get(CLASSES, "/kind"),
        get(&format!("{CLASSES}/one"), "/metadata/name"),
        get("/apis/storage.k8s.io/v1/volumeattributesclasses/none", "/metadata/name"),
        // Paths that no version serves.
        get("/api/v1/boats", "/kind"),
        get("/apis/apps/v1/boats", "/kind"),
        get("/apis/apps/v9/deployments", "/kind"),
        get("/apis/boats.example/v1/boats", "/kind"),
        // Fields that v1.34 is the first to store by default.
        ("POST", "/api/v1/namespaces".into(), json!({ "metadata": { "name": "boats" } }), "/metadata/name"),
        post(DEPLOYMENTS, deployment, RESOURCES),
        limit(name, "2"),
        limit("one", "3"),
        post(CLAIMS, claim, "/spec/volumeAttributesClassName"),
    ]
}

async fn ask(client: &kube::Client, (method, path, body, part): &Request) -> Answer {
    let kind = if *method == "PATCH" { "application/merge-patch+json" } else { "application/json" };
    let body = if body.is_null() { Vec::new() } else { body.to_string().into_bytes() };
    let request = http::Request::builder().method(*method).uri(path).header("content-type", kind).body(body);
    match client.request::<Value>(request.expect("a request")).await {
        Ok(answer) => Ok(answer.pointer(part).cloned().unwrap_or_default()),
        Err(kube::Error::Api(status)) => Err((status.code, status.reason, status.message)),
        Err(error) => panic!("{method} {path}: {error}"),
    }
}

/// Returns all resources that an API server lists, such as `apps/v1/deployments`.
async fn resources(client: &kube::Client) -> BTreeSet<String> {
    let list = async |path: String, part| {
        let answer = ask(client, &("GET", path, Value::Null, part)).await;
        // After a restart, the real server can list an old group for a moment.
        answer.ok().and_then(|list| list.as_array().cloned()).unwrap_or_default()
    };
    let text = |value: &Value| value.as_str().expect("a text").to_string();
    let mut versions = vec![("/api/v1".to_string(), "v1".to_string())];
    for group in list("/apis".into(), "/groups").await {
        let all = group["versions"].as_array().expect("versions");
        let names = all.iter().map(|version| text(&version["groupVersion"]));
        versions.extend(names.map(|name| (format!("/apis/{name}"), name)));
    }
    let mut resources = BTreeSet::new();
    for (path, version) in versions {
        let names = list(path, "/resources").await.into_iter().map(|resource| text(&resource["name"]));
        resources.extend(names.filter(|name| !name.contains('/')).map(|name| format!("{version}/{name}")));
    }
    resources
}

/// The answers of an API server in one round.
struct Round {
    resources: BTreeSet<String>,
    answers: Vec<(String, Answer)>,
}

async fn round(client: &kube::Client, name: &str) -> Round {
    let mut answers = Vec::new();
    for request in requests(name) {
        let (method, path, _, part) = &request;
        answers.push((format!("{name}: {method} {path}: {part}"), ask(client, &request).await));
    }
    Round { resources: resources(client).await, answers }
}

/// Starts the simulated API server again with an emulated version, by a change of its manifest.
async fn emulate(cluster: &Cluster, manifest: &str, minor: u16) {
    const NEW: &str = "/etc/kubernetes/new.yaml";
    let program = "    - kube-apiserver\n";
    assert!(manifest.contains(program), "{manifest}");
    let manifest = manifest.replace(program, &format!("{program}    - --emulated-version=kube=1.{minor}\n"));
    let node = cluster.ports().shells.on("cp1");
    node.write(NEW, manifest.as_bytes(), 0o600).await.expect("a file");
    let replace = runtime::port::Command::change(["mv", "-f", "-T", NEW, MANIFEST]);
    assert!(node.run(&replace).await.expect("a shell").ok());
    tokio::time::sleep(std::time::Duration::from_secs(20)).await;
}

/// Starts a simulated cluster. Returns it with the manifest of its API server.
async fn simulated() -> (Cluster, String) {
    let cluster = Cluster::start(Shape::parse("1+0@v1.34.4").expect("a shape"), 1, Vec::new());
    let manifest = cluster.ports().shells.on("cp1").read(MANIFEST).await.expect("a shell");
    (cluster, String::from_utf8(manifest.expect("a manifest")).expect("a text"))
}

#[test]
fn the_simulated_apiserver_emulates_an_older_version_like_the_real_one() {
    let Some(mut server) = Server::start() else { return };
    let runtime = tokio::runtime::Runtime::new().expect("threads");
    let ask = async |server: &Server, name| round(&server.connect().await.client, name).await;
    let own = runtime.block_on(ask(&server, "one"));
    server.serve(&["--emulated-version=kube=1.33"]);
    let real = [own, runtime.block_on(ask(&server, "two"))];
    let simulated = sim::runtime().block_on(async {
        let (cluster, manifest) = simulated().await;
        let own = round(&cluster.client(), "one").await;
        emulate(&cluster, &manifest, 33).await;
        [own, round(&cluster.client(), "two").await]
    });
    for (real, simulated) in real.iter().zip(&simulated) {
        for (real, simulated) in real.answers.iter().zip(&simulated.answers) {
            assert_eq!(simulated, real, "the simulated answer, and the real one");
        }
        let unknown: Vec<&String> = simulated.resources.difference(&real.resources).collect();
        assert!(unknown.is_empty(), "the real server does not have {unknown:?}");
    }
    let [real, simulated] = [real, simulated].map(|[own, emulated]| &own.resources - &emulated.resources);
    assert!(!real.is_empty(), "v1.34 serves more than v1.33");
    assert_eq!(simulated, real, "what only v1.34 serves, simulated and real");
}

#[test]
fn the_simulated_apiserver_refuses_the_same_emulated_versions_as_the_real_one() {
    const MINORS: std::ops::RangeInclusive<u16> = 29..=36;
    let Some(program) = kubernetes("kube-apiserver") else { return };
    let folder = TempDir::new().expect("a folder");
    // Necessary flags are missing, so the program always ends at once. It names all mistakes together.
    let mistakes = |flag: Option<String>| {
        let mut command = Command::new(&program);
        command.args(["--bind-address=127.0.0.1", "--advertise-address=127.0.0.1"]);
        command.arg(format!("--cert-dir={}", folder.path().display())).args(flag);
        let ended = command.output().expect("it runs");
        let said = String::from_utf8_lossy(&ended.stderr).into_owned();
        let (_, mistakes) = said.rsplit_once(" err=").unwrap_or_else(|| panic!("no mistakes in:\n{said}"));
        mistakes.to_string()
    };
    let usual = mistakes(None);
    let is_accepted = |minor: &u16| mistakes(Some(format!("--emulated-version=kube=1.{minor}"))) == usual;
    let real: Vec<u16> = MINORS.filter(is_accepted).collect();
    let simulated = sim::runtime().block_on(async {
        let (cluster, manifest) = simulated().await;
        let mut accepted = Vec::new();
        for minor in MINORS {
            emulate(&cluster, &manifest, minor).await;
            if cluster.client().apiserver_version().await.is_ok() {
                accepted.push(minor);
            }
        }
        accepted
    });
    assert_eq!(simulated, real, "the accepted versions, simulated and real");
}
