//! Compares `apply manifest` with the real `kubectl apply` on a real API server. `kubectl` installs one
//! release of an add-on in two namespaces. Then `kubectl` upgrades the first one and kup the second one. The
//! results must be equal.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::time::{Duration, Instant};

use dsl::value::Value;
use engine::problem::Failure;
use runtime::action::{Check, Context, Progress};
use runtime::real::{ClusterClient, ConnectOptions, SshOptions};
use serde_json::{Value as Json, json};
use tempfile::TempDir;

use super::{context, kubernetes};
use crate::support::sshd::free_port;
use crate::support::tool;

/// The manifests of two releases. Lines with `-` are only in the old release, lines with `+` only in the new one.
const RELEASES: &str = r#"
 apiVersion: apps/v1
 kind: DaemonSet
 metadata:
   name: cni
-  labels: { tier: node, old: "yes" }
+  labels: { tier: node }
 spec:
   selector: { matchLabels: { app: cni } }
-  updateStrategy: { type: RollingUpdate, rollingUpdate: { maxUnavailable: 3 } }
   template:
     metadata:
       labels: { app: cni }
-      annotations: { config: "1" }
     spec:
-      hostNetwork: true
-      priorityClassName: system-node-critical
-      tolerations: [{ operator: Exists }]
+      tolerations: [{ key: a, operator: Exists }]
-      nodeSelector: { kubernetes.io/os: linux, old: "yes" }
+      nodeSelector: { kubernetes.io/os: linux }
       initContainers:
-      - { name: copy, image: "cni:1" }
       - { name: setup, image: "cni:1", command: [setup] }
       containers:
-      - name: flannel
-        image: "cni:1"
-        env: [{ name: OLD, value: "1" }, { name: BOTH, value: "1" }]
-        securityContext: { privileged: true }
+      - name: daemon
+        image: "cni:2"
+        env: [{ name: BOTH, value: "2" }]
       - name: side
-        image: "side:1"
+        image: "side:2"
-        args: ["--old"]
-        ports: [{ containerPort: 80, name: web }, { containerPort: 81, name: old }]
+        ports: [{ containerPort: 80, name: web }]
-        resources: { limits: { cpu: 100m, memory: 50Mi }, requests: { cpu: 10m, memory: 10Mi } }
+        resources: { limits: { memory: 50Mi }, requests: { memory: 10Mi } }
         volumeMounts:
-        - { name: old, mountPath: /old }
         - { name: run, mountPath: /run }
       volumes:
-      - { name: old, emptyDir: {} }
-      - { name: run, hostPath: { path: /run, type: Directory } }
+      - { name: run, hostPath: { path: /run } }
---
 apiVersion: apps/v1
 kind: Deployment
 metadata: { name: web }
 spec:
-  replicas: 3
   selector: { matchLabels: { app: web } }
   template:
     metadata: { labels: { app: web } }
     spec:
       containers:
-      - { name: web, image: "web:1", readinessProbe: { httpGet: { path: /, port: 80 }, periodSeconds: 3 } }
+      - { name: web, image: "web:1" }
---
 apiVersion: v1
 kind: Service
 metadata: { name: web }
 spec:
-  publishNotReadyAddresses: true
-  selector: { app: web, old: "yes" }
+  selector: { app: web }
   ports:
-  - { name: old, port: 81 }
   - { name: web, port: 80 }
---
 apiVersion: v1
 kind: ConfigMap
 metadata: { name: cni }
-data: { mtu: "1400", old: "<&>" }
+data: { mtu: "1450" }
-binaryData: { gone: AAAA }
---
 apiVersion: v1
 kind: Secret
 metadata: { name: cni }
-data: { old: MQ==, both: MQ== }
+data: { both: Mg== }
---
 apiVersion: rbac.authorization.k8s.io/v1
 kind: Role
 metadata: { name: cni }
 rules:
-- { apiGroups: [""], resources: [pods, nodes], verbs: [get] }
+- { apiGroups: [""], resources: [pods], verbs: [get] }
---
 apiVersion: example.com/v1
 kind: Net
 metadata: { name: blue }
 spec:
-  old: { deep: 1 }
-  mtu: 1400
+  mtu: 1450
   ranges:
-  - { name: a }
   - { name: b }
"#;

/// The custom kind that the releases use.
const NETS: &str = r#"
apiVersion: apiextensions.k8s.io/v1
kind: CustomResourceDefinition
metadata: { name: nets.example.com }
spec:
  group: example.com
  scope: Namespaced
  names: { kind: Net, plural: nets, singular: net, listKind: NetList }
  versions:
  - name: v1
    served: true
    storage: true
    schema: { openAPIV3Schema: { type: object, x-kubernetes-preserve-unknown-fields: true } }
"#;

const KINDS: [&str; 7] =
    ["daemonset/cni", "deployment/web", "service/web", "configmap/cni", "secret/cni", "role/cni", "net/blue"];

/// Returns one of the releases: the lines with its sign, and the common lines.
fn release(sign: char) -> String {
    let line = |line: &str| match line.chars().next() {
        _ if line == "---" => Some("---\n".to_string()),
        Some(c) if c == sign || c == ' ' => Some(format!("{}\n", &line[1..])),
        _ => None,
    };
    RELEASES.lines().filter_map(line).collect()
}

/// An API server with its etcd.
pub(super) struct Server {
    folder: TempDir,
    kubectl: PathBuf,
    apiserver: Command,
    /// etcd, and then the API server.
    processes: Vec<Child>,
}

impl Drop for Server {
    fn drop(&mut self) {
        for process in &mut self.processes {
            let _ = process.kill();
            let _ = process.wait();
        }
    }
}

impl Server {
    /// Starts the API server. Returns `None` if a program is missing.
    pub(super) fn start() -> Option<Server> {
        let apiserver = kubernetes("kube-apiserver")?;
        let kubectl = kubernetes("kubectl")?;
        // The package of ssh has `ssh-keygen`, which prints no version.
        if !tool::has(&["etcd", "ssh"]) {
            return None;
        }
        let folder = TempDir::new().expect("a folder");
        let at = |name: &str| folder.path().join(name).display().to_string();
        let [client, peer, api] = [(); 3].map(|()| free_port());
        let logged = |program: &Path, args: &[String]| {
            let log = fs::File::create(at(&format!("{}.log", program.file_name()?.display()))).ok()?;
            let errors = log.try_clone().ok()?;
            let mut command = Command::new(program);
            command.args(args).stdout(log).stderr(errors).stdin(Stdio::null());
            Some(command)
        };
        let url = |port: u16| format!("http://127.0.0.1:{port}");
        let store = logged(
            Path::new("etcd"),
            &[
                format!("--data-dir={}", at("etcd")),
                "--unsafe-no-fsync".into(),
                format!("--listen-client-urls={}", url(client)),
                format!("--advertise-client-urls={}", url(client)),
                format!("--listen-peer-urls={}", url(peer)),
            ],
        );
        let key = ["-q", "-t", "ecdsa", "-m", "PEM", "-N", "", "-f", &at("key")];
        assert!(Command::new("ssh-keygen").args(key).status().is_ok_and(|made| made.success()));
        fs::write(at("tokens"), "secret,admin,1,system:masters\n").expect("a file");
        let served = logged(
            &apiserver,
            &[
                format!("--etcd-servers={}", url(client)),
                "--bind-address=127.0.0.1".into(),
                "--advertise-address=127.0.0.1".into(),
                format!("--secure-port={api}"),
                format!("--cert-dir={}", at("certs")),
                format!("--token-auth-file={}", at("tokens")),
                "--authorization-mode=RBAC".into(),
                "--service-account-issuer=https://kubernetes.default.svc".into(),
                format!("--service-account-key-file={}", at("key")),
                format!("--service-account-signing-key-file={}", at("key")),
                "--service-cluster-ip-range=10.0.0.0/24".into(),
                "--endpoint-reconciler-type=none".into(),
                "--allow-privileged=true".into(),
            ],
        );
        let kubeconfig = json!({
            "apiVersion": "v1", "kind": "Config", "current-context": "a",
            "clusters": [{ "name": "a", "cluster": { "server": format!("https://127.0.0.1:{api}"), "insecure-skip-tls-verify": true } }],
            "users": [{ "name": "a", "user": { "token": "secret" } }],
            "contexts": [{ "name": "a", "context": { "cluster": "a", "user": "a" } }],
        });
        fs::write(at("kubeconfig"), kubeconfig.to_string()).expect("a file");
        let [mut store, apiserver] = [store, served].map(|command| command.expect("a log"));
        let processes = vec![store.spawn().expect("it starts")];
        let mut server = Server { folder, kubectl, apiserver, processes };
        server.serve(&[]);
        Some(server)
    }

    /// Starts the API server, and waits until it is ready. If it is already running, starts it again with these additional flags.
    pub(super) fn serve(&mut self, more: &[&str]) {
        for mut old in self.processes.drain(1..) {
            old.kill().and_then(|()| old.wait()).expect("it stops");
        }
        self.processes.push(self.apiserver.args(more).spawn().expect("it starts"));
        let since = Instant::now();
        while !self.try_kubectl(&["get", "--raw", "/readyz"]).0 {
            let log = || fs::read_to_string(self.path("kube-apiserver.log")).unwrap_or_default();
            assert!(since.elapsed() < Duration::from_secs(180), "no API server within 3 minutes:\n{}", log());
            std::thread::sleep(Duration::from_millis(200));
        }
    }

    /// Connects to the API server as kup does.
    pub(super) async fn connect(&self) -> ClusterClient {
        let options = ConnectOptions { kubeconfig: Some(self.path("kubeconfig")), context: None };
        runtime::real::connect(&options).await.expect("a client")
    }

    pub(super) fn path(&self, name: &str) -> PathBuf {
        self.folder.path().join(name)
    }

    fn try_kubectl(&self, args: &[&str]) -> (bool, String) {
        let mut command = Command::new(&self.kubectl);
        command.env("HOME", self.folder.path()).env("KUBECONFIG", self.path("kubeconfig")).args(args);
        let output = command.output().expect("kubectl runs");
        let text = |bytes: &[u8]| String::from_utf8_lossy(bytes).into_owned();
        (output.status.success(), text(&output.stdout) + &text(&output.stderr))
    }

    #[track_caller]
    pub(super) fn kubectl(&self, args: &[&str]) -> String {
        let (ok, said) = self.try_kubectl(args);
        assert!(ok, "kubectl {args:?}:\n{said}");
        said
    }

    /// Writes a manifest and applies it with kubectl.
    #[track_caller]
    pub(super) fn kubectl_apply(&self, namespace: &str, manifest: &str, more: &[&str]) {
        let file = self.path("kubectl.yaml");
        fs::write(&file, manifest).expect("a file");
        let file = file.display().to_string();
        self.kubectl(&[&["apply", "-n", namespace, "-f", &file][..], more].concat());
    }

    /// Returns the objects of a release, without the fields that always differ between two copies.
    fn objects(&self, namespace: &str) -> Vec<Json> {
        let read = |kind: &str| {
            let said = self.kubectl(&["get", "-n", namespace, "-o", "json", kind]);
            let mut object: Json = serde_json::from_str(&said).expect("JSON");
            let meta = object["metadata"].as_object_mut().expect("metadata");
            for field in ["uid", "resourceVersion", "creationTimestamp", "generation", "namespace"] {
                meta.remove(field);
            }
            if let Some(Json::Object(annotations)) = meta.get_mut("annotations") {
                annotations.remove("deprecated.daemonset.template.generation");
            }
            if let Some(applied) = meta.get_mut("annotations").and_then(|all| all.get_mut(APPLIED)) {
                let mut file: Json = serde_json::from_str(applied.as_str().expect("a text")).expect("JSON");
                file["metadata"]["namespace"] = Json::Null;
                *applied = file;
            }
            for field in ["clusterIP", "clusterIPs"] {
                object["spec"].as_object_mut().map(|spec| spec.remove(field));
            }
            object
        };
        KINDS.map(read).into()
    }

    /// Returns the context of a step.
    async fn step(&self, namespace: &str, manifest: &str) -> Context {
        fs::write(self.path("kup.yaml"), manifest).expect("a file");
        let args = [
            ("file", Value::Path("kup.yaml".into())),
            ("namespace", Value::Text(namespace.into())),
            ("conflicts", Value::Word("refuse".into())),
        ];
        let ports = runtime::real::ports(Some(self.connect().await), SshOptions::default());
        context(ports, self.folder.path(), "apply", &args)
    }

    /// Applies a manifest with kup. Returns the announced changes, and the state that an undo needs.
    async fn kup_apply(&self, namespace: &str, manifest: &str) -> Result<(String, Value), Failure> {
        let cx = self.step(namespace, manifest).await;
        let actions = operations::library::actions();
        let apply = actions.get("apply manifest").expect("a verb");
        let (then, before) = match apply.check(&cx).await? {
            Check::Done(why) => return Ok((why.to_string(), Value::None)),
            Check::Needs { desired: then, undo_state: before, .. } => (then, before),
        };
        let mut progress = apply.start(&cx, &before).await?;
        while let Progress::Pending { handle, again, .. } = progress {
            tokio::time::sleep(again).await;
            progress = apply.poll(&cx, &handle).await?;
        }
        Ok((then, before))
    }

    /// Undoes the changes of kup.
    async fn kup_undo(&self, namespace: &str, manifest: &str, before: &Value) {
        let cx = self.step(namespace, manifest).await;
        operations::library::actions()
            .get("apply manifest")
            .expect("a verb")
            .undo(&cx, before)
            .await
            .expect("it is undone");
    }
}

const APPLIED: &str = "kubectl.kubernetes.io/last-applied-configuration";

/// Checks that the objects in both namespaces are equal.
#[track_caller]
fn same(how: &str, kubectl: &[Json], kup: &[Json]) {
    for (one, other) in kubectl.iter().zip(kup) {
        let text = |object: &Json| serde_json::to_string_pretty(object).expect("JSON");
        assert_eq!(text(one), text(other), "{how}: the result of kubectl, and that of kup");
    }
}

#[test]
fn kup_upgrades_an_add_on_with_the_same_result_as_kubectl_apply() {
    let Some(server) = Server::start() else { return };
    server.kubectl_apply("default", NETS, &[]);
    server.kubectl(&["wait", "--for=condition=Established", "crd/nets.example.com"]);
    let (old, new) = (release('-'), release('+'));
    let runtime = tokio::runtime::Runtime::new().expect("threads");
    for (how, more) in
        [("applied", &[][..]), ("applied by the server", &["--server-side"]), ("of unknown managers", &[])]
    {
        let names = ["kubectl", "kup"].map(|who| format!("{who}-{}", how.replace(' ', "-")));
        for namespace in &names {
            server.kubectl(&["create", "namespace", namespace]);
            server.kubectl_apply(namespace, &old, more);
            if how == "of unknown managers" {
                for kind in KINDS {
                    let none = r#"{"metadata":{"managedFields":[{}]}}"#;
                    server.kubectl(&["patch", "-n", namespace, kind, "--type=merge", "-p", none]);
                }
            }
        }
        let [kubectl, kup] = &names;
        let was = server.objects(kup);
        server.kubectl_apply(kubectl, &new, more);
        let (then, before) = runtime.block_on(server.kup_apply(kup, &new)).expect("there is no conflict");
        assert!(then.contains(&format!("DaemonSet {kup}/cni (removes ")), "{then}");
        same(how, &server.objects(kubectl), &server.objects(kup));

        let again = runtime.block_on(server.kup_apply(kup, &new)).expect("there is nothing to do");
        assert_eq!(again, ("7 objects match the manifest".to_string(), Value::None), "{how}");

        // The journal does not contain the Secret, so the undo cannot restore it.
        let mut back = before.clone();
        if let Value::Record(fields) = &mut back {
            fields.insert("secrets".into(), Value::List(Vec::new()));
        }
        runtime.block_on(server.kup_undo(kup, &new, &back));
        let was = without_secrets(was);
        let is = without_secrets(server.objects(kup));
        same(&format!("{how}, and undone"), &was, &is);

        // A user can continue with kubectl: no field is lost, and no field remains that the manifest no longer has.
        runtime.block_on(server.kup_apply(kup, &new)).expect("it is applied once more");
        if more.is_empty() {
            server.kubectl_apply(kubectl, &old, more);
            server.kubectl_apply(kup, &old, more);
            same(
                &format!("{how}, then the old release with kubectl"),
                &server.objects(kubectl),
                &server.objects(kup),
            );
        }
    }
    what_others_own_stays_theirs(&server, &runtime);
}

/// Checks that a field set by a user or a controller causes a conflict, even if kup takes over all fields of
/// `kubectl apply`.
fn what_others_own_stays_theirs(server: &Server, runtime: &tokio::runtime::Runtime) {
    let web = |image: &str| {
        json!({ "apiVersion": "apps/v1", "kind": "Deployment", "metadata": { "name": "web" },
            "spec": { "selector": { "matchLabels": { "app": "web" } }, "template": { "metadata": { "labels": { "app": "web" } },
                "spec": { "containers": [{ "name": "web", "image": image }] } } } })
        .to_string()
    };
    server.kubectl(&["create", "namespace", "others"]);
    server.kubectl_apply("others", &web("web:1"), &[]);
    server.kubectl(&["scale", "-n", "others", "deployment/web", "--replicas=5"]);
    runtime.block_on(server.kup_apply("others", &web("web:2"))).expect("it names no replicas");
    let replicas = ["get", "-n", "others", "deployment/web", "-o", "jsonpath={.spec.replicas}"];
    assert_eq!(server.kubectl(&replicas), "5");
    server.kubectl(&["set", "image", "-n", "others", "deployment/web", "web=web:mine"]);
    let failure = runtime
        .block_on(server.kup_apply("others", &web("web:3")))
        .expect_err("another manager has set the image");
    let wanted = ".spec.template.spec.containers[name=\"web\"].image (\"kubectl-set\" using apps/v1)";
    assert!(failure.message.contains(wanted), "{}", failure.message);
}

fn without_secrets(objects: Vec<Json>) -> Vec<Json> {
    objects.into_iter().filter(|object| object["kind"] != "Secret").collect()
}
