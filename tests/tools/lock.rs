//! Tests the lock of a cluster during a run that is longer than the lifetime of a credential. An exec plugin
//! returns short-lived tokens, and a local API accepts each token only for a few requests.

use std::collections::BTreeMap;
use std::io::{BufReader, Write};
use std::net::TcpStream;
use std::process::Command;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use async_trait::async_trait;
use futures::FutureExt;
use runtime::lock::{Lock, LockOwner};
use runtime::port::{Clock, Ports, Shell, Shells};
use runtime::real::LocalHost;
use rustls::{ServerConnection, StreamOwned};
use serde_json::{Value, json};
use tokio::sync::mpsc::{UnboundedSender, unbounded_channel};

use super::kubeconfigs::{certificates, listen, read_request, tls};
use crate::cli::access::cluster_name::real_cluster;
use crate::support::Kup;

/// The number of requests for which the API accepts a token.
const USES: usize = 3;

/// Returns a new token each time. `UNTIL` is replaced by its expiration time.
const PLUGIN: &str = "#!/bin/sh\ncd \"$(dirname \"$0\")\"\necho x >> runs\n\
    echo '{\"apiVersion\":\"client.authentication.k8s.io/v1\",\"kind\":\"ExecCredential\",\"status\":{UNTIL\"token\":\"t'$(wc -l < runs)'\"}}'\n";

/// An API that has one lease.
#[derive(Default)]
struct Api {
    lease: Option<Value>,
    version: u64,
    /// The number of uses of each token.
    tokens: BTreeMap<String, usize>,
}

impl Api {
    fn answer(&mut self, method: &str, token: &str, body: &str) -> (u16, Value) {
        let no = |code: u16| {
            let reason = if code == 404 { "NotFound" } else { "" };
            (
                code,
                json!({ "kind": "Status", "status": "Failure", "code": code, "message": "no", "reason": reason }),
            )
        };
        let uses = self.tokens.entry(token.to_string()).or_default();
        *uses += 1;
        if *uses > USES {
            return no(401);
        }
        let body: Value = serde_json::from_str(body).unwrap_or_default();
        let lease = match (method, self.lease.clone()) {
            ("GET", lease) => return lease.map_or(no(404), |lease| (200, lease)),
            ("POST", None) => body,
            ("PATCH", Some(mut lease)) => {
                for change in body.as_array().unwrap() {
                    let path = change["path"].as_str().unwrap();
                    let value = &change["value"];
                    match change["op"] == "test" {
                        true if lease.pointer(path) != Some(value) => return no(422),
                        true => {}
                        false => *lease.pointer_mut(path).unwrap() = value.clone(),
                    }
                }
                lease
            }
            _ => return no(409),
        };
        self.version += 1;
        let lease = self.lease.insert(lease);
        lease["metadata"]["resourceVersion"] = json!(self.version.to_string());
        (200, lease.clone())
    }
}

/// A clock that runs fifty times faster. With a faster one, a busy machine would lose the lock.
struct Fast(tokio::time::Instant);

const SPEED: u32 = 50;

#[async_trait]
impl Clock for Fast {
    fn now(&self) -> Duration {
        self.0.elapsed() * SPEED
    }

    fn wall(&self) -> Duration {
        Duration::from_secs(1_800_000_000) + self.now()
    }

    async fn sleep(&self, time: Duration) {
        tokio::time::sleep(time / SPEED).await;
    }
}

struct Here;

impl Shells for Here {
    fn on(&self, _: &str) -> Arc<dyn Shell> {
        Arc::new(LocalHost)
    }

    fn here(&self) -> Arc<dyn Shell> {
        Arc::new(LocalHost)
    }
}

/// Starts the API. It sends the token of each renewal of the lease to a channel.
fn serve(kup: &Kup, api: Arc<Mutex<Api>>, renewed: UnboundedSender<String>) -> u16 {
    let config = tls(&kup.path("."));
    listen(Box::new(move |stream| {
        let mut stream = StreamOwned::new(ServerConnection::new(config.clone()).unwrap(), stream);
        let request = read_request(&mut BufReader::new(&mut stream));
        let method = request["line"].split(' ').next().unwrap_or_default().to_string();
        let token = request.get("authorization").cloned().unwrap_or_default();
        if method.is_empty() {
            return;
        }
        let (code, body) = api.lock().unwrap().answer(&method, &token, &request["body"]);
        let body = body.to_string();
        let head = format!("HTTP/1.1 {code} x\r\ncontent-type: application/json\r\nconnection: close");
        let _ = write!(stream, "{head}\r\ncontent-length: {}\r\n\r\n{body}", body.len());
        let _ = stream.flush();
        if method == "PATCH" && code == 200 {
            let _ = renewed.send(token);
        }
    }))
}

#[tokio::test]
async fn the_lock_is_kept_while_the_credentials_expire_and_are_renewed() {
    // A plugin can return the expiration time. Otherwise the API refuses the expired token.
    for until in ["", "\"expirationTimestamp\":\"2020-01-01T00:00:00Z\","] {
        let kup = Kup::new().with("plugin", PLUGIN.replace("UNTIL", until));
        assert!(Command::new("chmod").arg("+x").arg(kup.path("plugin")).status().unwrap().success());
        if !certificates(&kup.path(".")) {
            return;
        }
        let api = Arc::new(Mutex::new(Api::default()));
        let (tell, mut renewed) = unbounded_channel();
        let port = serve(&kup, api.clone(), tell);
        let config = format!(
            "current-context: c\ncontexts: [{{ name: c, context: {{ cluster: k, user: u }} }}]\n\
             clusters: [{{ name: k, cluster: {{ server: 'https://localhost:{port}', certificate-authority: ca.crt }} }}]\n\
             users: [{{ name: u, user: {{ exec: {{ apiVersion: client.authentication.k8s.io/v1, command: ./plugin, interactiveMode: Never }} }} }}]\n"
        );
        let kup = kup.with("config", config);
        let options = runtime::real::ConnectOptions { kubeconfig: Some(kup.path("config")), context: None };
        let client = runtime::real::connect(&options).await.unwrap().client;
        let ports = Ports {
            kube: Some(client),
            server: String::new(),
            shells: Arc::new(Here),
            clock: Arc::new(Fast(tokio::time::Instant::now())),
            http: None,
            context: String::new(),
            http_mock: None,
            recent_passes: Arc::default(),
        };
        let who = LockOwner { host: "a".into(), user: "ann".into() };
        let lock = Lock::acquire(&ports, &kup.path("state"), "u-1", "one", &who).await.unwrap();
        let number = lock.fencing();
        let mut tokens = Vec::new();
        while tokens.len() < 4 * USES {
            tokens.push(renewed.recv().await.expect("the lease is renewed"));
        }
        tokens.dedup();
        assert!(tokens.len() >= 4, "the tokens must have expired: {tokens:?}");
        assert!(lock.taken().now_or_never().is_none(), "the lock must not be lost");
        assert_eq!(lock.fencing(), number);
        lock.release().await;
        assert_eq!(api.lock().unwrap().lease.as_ref().unwrap()["spec"]["holderIdentity"], "");
    }
}

/// Returns tokens that expire at once. During the run, it waits for a browser once.
const BROWSER: &str = r#"if [ -e waiting ] && mkdir hung 2> /dev/null; then echo 'open https://login.example' >&2; exec sleep 40; fi
echo '{"apiVersion":"client.authentication.k8s.io/v1","kind":"ExecCredential",
  "status":{"token":"t","expirationTimestamp":"2020-01-01T00:00:00Z"}}'
"#;

/// Puts TLS before an API, because kup sends no credential without it.
fn with_tls(kup: &Kup, address: String) -> u16 {
    let config = tls(&kup.path("."));
    listen(Box::new(move |stream| {
        let mut stream = StreamOwned::new(ServerConnection::new(config.clone()).unwrap(), stream);
        let request = read_request(&mut BufReader::new(&mut stream));
        let header =
            |name: &str| request.get(name).map_or("application/json", |value| value.trim_end_matches(';'));
        let (line, body, kind, accept) =
            (&request["line"], &request["body"], header("content-type"), header("accept"));
        let head = format!("host: api\r\nconnection: close\r\naccept: {accept}\r\ncontent-type: {kind}");

        let Ok(mut api) = TcpStream::connect(&address) else { return };
        let _ = write!(api, "{line}\r\n{head}\r\ncontent-length: {}\r\n\r\n{body}", body.len());
        let _ = std::io::copy(&mut api, &mut stream);
    }))
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn an_expired_login_is_named_and_is_no_outage() {
    let (kup, url) = real_cluster().await;
    if !certificates(&kup.path(".")) {
        return;
    }
    let port = with_tls(&kup, url.replace("http://", ""));
    let config = format!(
        "current-context: c\ncontexts: [{{ name: c, context: {{ cluster: k, user: u }} }}]\n\
         clusters: [{{ name: k, cluster: {{ server: 'https://localhost:{port}', certificate-authority: ca.crt }} }}]\n\
         users: [{{ name: u, user: {{ exec: {{ apiVersion: client.authentication.k8s.io/v1, command: sh, args: [plugin.sh] }} }} }}]\n"
    );
    let playbook = "playbook \"Cordon\"\nstage work { each node in workers batch=1 {\n  cordon\n  \
                    wait until \"touch waiting; test -e hung\" on=local every=1s\n  uncordon\n} }\n";
    let kup = kup.with("kc", config).with("plugin.sh", BROWSER).with("app.kup", playbook);

    kup.run("run app.kup --yes")
        .exits(0)
        .prints("kup's login has expired")
        .prints("open https://login.example");
    let events = kup.run("show --json").json();
    let has = |state: &str| events.iter().any(|event| event["of"] == "API" && event["state"] == state);
    assert!(has("not_measured") && !has("failed"), "{events:?}");
}
