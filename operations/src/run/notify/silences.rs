//! Silences in Alertmanager for the nodes that a run has taken out of service. A silence is short and is renewed, so it ends
//! soon after kup does. kup finds its silences by their comment, so another process renews the same ones.
//!
//! Source: <https://github.com/prometheus/alertmanager/blob/main/api/v2/openapi.yaml>

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use engine::event::Event;
use engine::law::OutOfService;
use engine::plan::Plan;
use futures::future::join_all;
use runtime::driver::millis;
use runtime::port::{Clock, HttpClient, Ports};
use runtime::secret::without_secrets;
use serde_json::{Value as Json, json};
use tokio::sync::watch;
use tokio::task::JoinHandle;

use super::Alertmanager;
use crate::record::run_record::RunRecord;
use crate::wording::utc_time;
use crate::{Context, Notice};

/// How long a silence lasts if kup does not renew it.
const LIFETIME: Duration = Duration::from_secs(5 * 60);
/// The time between two renewals.
const RENEW_INTERVAL: Duration = Duration::from_secs(60);
/// The maximum length of an error of the server, in characters.
const MAX_ERROR: usize = 200;
/// How long the process waits at its end until the last silences are removed.
const EXIT_TIMEOUT: Duration = Duration::from_secs(5);

/// Silences the alerts of the nodes that are out of service.
pub(crate) struct Silences {
    out: OutOfService,
    /// The nodes whose alerts must be silent.
    nodes: watch::Sender<BTreeSet<String>>,
    task: JoinHandle<()>,
}

impl Silences {
    /// Starts to keep the silences of a run. This must be called inside a tokio runtime. Returns `None` in a simulation.
    pub(crate) fn start(
        alertmanager: Alertmanager,
        run: &RunRecord,
        ports: &Ports,
        cx: Context,
    ) -> Option<Silences> {
        let http = ports.http.clone()?;
        let clock = ports.clock.clone();
        let out = OutOfService::of(run.plan(), &run.recorded.events);
        let (nodes, wanted) = watch::channel(names(&out));
        let server = AlertmanagerClient { alertmanager, run: run.folder.run().to_string(), http, clock };
        let problem = move |node: &str, why: &str| cx.report(Notice::NotSilenced { node, why });
        Some(Silences { out, nodes, task: tokio::spawn(keep(server, wanted, problem)) })
    }

    /// Adds an event of the run.
    pub(crate) fn event(&mut self, plan: &Plan, at: u64, event: &Event) {
        self.out.add(plan, at, event);
        let nodes = names(&self.out);
        self.nodes.send_if_modified(|known| std::mem::replace(known, nodes) != *known);
    }

    /// Removes the silences of the nodes that have returned. The others end by themselves.
    pub(crate) async fn finish(self) {
        drop(self.nodes);
        // If this takes too long, these silences end by themselves too.
        let _ = tokio::time::timeout(EXIT_TIMEOUT, self.task).await;
    }
}

fn names(out: &OutOfService) -> BTreeSet<String> {
    out.nodes().map(str::to_string).collect()
}

/// Keeps the silences of the wanted nodes until the channel is closed. `problem` receives the first failure of each node.
async fn keep(
    server: AlertmanagerClient,
    mut wanted: watch::Receiver<BTreeSet<String>>,
    mut problem: impl FnMut(&str, &str) + Send,
) {
    let mut silenced: BTreeSet<String> = BTreeSet::new();
    let mut failed: BTreeSet<String> = BTreeSet::new();
    loop {
        let nodes = wanted.borrow_and_update().clone();

        // Remove the silences of the nodes that have returned. If this fails, they end by themselves.
        let returned: Vec<&String> = silenced.difference(&nodes).collect();
        join_all(returned.iter().map(|node| server.remove(node))).await;

        // Create or renew the other silences. A node that keeps failing is reported only once.
        failed.retain(|node| nodes.contains(node));
        let renewed = join_all(nodes.iter().map(|node| server.renew(node))).await;
        for (node, renewed) in nodes.iter().zip(renewed) {
            match renewed {
                Ok(()) => drop(failed.remove(node)),
                Err(why) if failed.insert(node.clone()) => problem(node, &why),
                Err(_) => {}
            }
        }
        silenced = nodes;

        tokio::select! {
            changed = wanted.changed() => if changed.is_err() { return },
            () = server.clock.sleep(RENEW_INTERVAL), if !silenced.is_empty() => {}
        }
    }
}

/// The Alertmanager, for the silences of one run.
struct AlertmanagerClient {
    alertmanager: Alertmanager,
    run: String,
    http: Arc<dyn HttpClient>,
    clock: Arc<dyn Clock>,
}

impl AlertmanagerClient {
    /// Creates the silence of a node, or renews it.
    async fn renew(&self, node: &str) -> Result<(), String> {
        let now = self.clock.wall();
        let matcher =
            json!({"name": self.alertmanager.label, "value": node, "isRegex": false, "isEqual": true});
        let mut silence = json!({
            "matchers": [matcher],
            "startsAt": utc_time(millis(now), 0),
            "endsAt": utc_time(millis(now + LIFETIME), 0),
            "createdBy": "kup",
            "comment": self.comment(node),
        });
        if let Some(known) = self.find(node).await? {
            // With another start, Alertmanager would create a second silence.
            silence["id"] = known["id"].clone();
            silence["startsAt"] = known["startsAt"].clone();
        }
        self.send("POST", "silences", &silence.to_string()).await.map(drop)
    }

    /// Ends the silence of a node, if there is one.
    async fn remove(&self, node: &str) -> Result<(), String> {
        let Some(known) = self.find(node).await? else { return Ok(()) };
        let id = known["id"].as_str().unwrap_or_default();
        self.send("DELETE", &format!("silence/{id}"), "").await.map(drop)
    }

    /// Finds the silence that this run has created for a node, possibly in another process.
    async fn find(&self, node: &str) -> Result<Option<Json>, String> {
        // The names of nodes and labels contain no characters that have a meaning in a URL.
        let filter = format!("silences?filter={}%3D%22{node}%22", self.alertmanager.label);
        let comment = self.comment(node);
        let is_own = |silence: &Json| {
            silence["createdBy"] == "kup"
                && silence["comment"] == comment.as_str()
                && silence["status"]["state"] != "expired"
        };
        match self.send("GET", &filter, "").await? {
            Json::Array(silences) => Ok(silences.into_iter().find(is_own)),
            _ => Err("the response is not a list of silences; is this the Alertmanager URL?".to_string()),
        }
    }

    fn comment(&self, node: &str) -> String {
        format!("kup has taken {node} out of service in run {}", self.run)
    }

    /// Sends a request, and returns the answer.
    async fn send(&self, method: &str, path: &str, body: &str) -> Result<Json, String> {
        let url = format!("{}/api/v2/{path}", self.alertmanager.url);
        let login = self.alertmanager.authorization.iter().map(|value| ("authorization", value.as_str()));
        let headers = login.chain([("content-type", "application/json")]);
        let headers: Vec<_> = headers.map(|(name, value)| (name.to_string(), value.to_string())).collect();
        let answer = self.http.send(method, &url, &headers, body).await;
        match answer.status {
            200..=299 => Ok(serde_json::from_str(&answer.body).unwrap_or_default()),
            0 => Err(answer.error),
            status => {
                // The server may repeat the authorization.
                let text: String = without_secrets(answer.body.trim()).chars().take(MAX_ERROR).collect();
                Err(format!("HTTP status {status}: {text}"))
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Mutex;

    use async_trait::async_trait;
    use dsl::value::Secret;
    use runtime::real::LocalSecrets;
    use runtime::script::ScriptAnswer;
    use runtime::secret::Secrets;

    use super::*;

    /// The clock of a paused tokio runtime.
    struct Leaping(tokio::time::Instant);

    #[async_trait]
    impl Clock for Leaping {
        fn now(&self) -> Duration {
            self.0.elapsed()
        }
        fn wall(&self) -> Duration {
            self.0.elapsed()
        }
        async fn sleep(&self, time: Duration) {
            tokio::time::sleep(time).await;
        }
    }

    /// An Alertmanager that stores silences, and records the requests that change them.
    #[derive(Default)]
    struct Fake {
        silences: Mutex<Vec<Json>>,
        log: Mutex<Vec<String>>,
        is_down: Mutex<bool>,
    }

    #[async_trait]
    impl HttpClient for Fake {
        async fn send(&self, method: &str, url: &str, _: &[(String, String)], body: &str) -> ScriptAnswer {
            if *self.is_down.lock().unwrap() {
                return ScriptAnswer { error: "Connection refused".to_string(), ..ScriptAnswer::default() };
            }
            let mut silences = self.silences.lock().unwrap();
            let (_, path) = url.split_once("http://a:9093/api/v2/").unwrap();
            let node = |silence: &Json| silence["matchers"][0]["value"].as_str().unwrap().to_string();
            let body = match method {
                "GET" => {
                    let found =
                        |silence: &&Json| path == format!("silences?filter=node%3D%22{}%22", node(silence));
                    json!(silences.iter().filter(found).collect::<Vec<_>>())
                }
                "POST" => {
                    let mut silence: Json = serde_json::from_str(body).unwrap();
                    silence["status"] = json!({"state": "active"});
                    let known = silences.iter().position(|known| known["id"] == silence["id"]);
                    let what = if known.is_some() { "renew" } else { "create" };
                    let (start, end) = (&silence["startsAt"], &silence["endsAt"]);
                    self.log.lock().unwrap().push(format!("{what} {} {start} {end}", node(&silence)));
                    match known {
                        Some(known) => silences[known] = silence,
                        None => {
                            silence["id"] = json!(format!("id-{}", silences.len()));
                            silences.push(silence);
                        }
                    }
                    json!({"silenceID": "id"})
                }
                "DELETE" => {
                    let id = path.strip_prefix("silence/").unwrap();
                    let silence = silences.iter_mut().find(|silence| silence["id"] == id).unwrap();
                    self.log.lock().unwrap().push(format!("end {}", node(silence)));
                    silence["status"]["state"] = json!("expired");
                    Json::Null
                }
                other => panic!("{other}"),
            };
            ScriptAnswer { status: 200, body: body.to_string(), ..ScriptAnswer::default() }
        }
    }

    impl Fake {
        fn server(self: &Arc<Fake>, start: tokio::time::Instant) -> AlertmanagerClient {
            let alertmanager = Alertmanager {
                url: "http://a:9093".to_string(),
                label: "node".to_string(),
                authorization: None,
            };
            let http: Arc<dyn HttpClient> = self.clone();
            let clock: Arc<dyn Clock> = Arc::new(Leaping(start));
            AlertmanagerClient { alertmanager, run: "r1".to_string(), http, clock }
        }

        fn log(&self) -> Vec<String> {
            std::mem::take(&mut *self.log.lock().unwrap())
        }
    }

    /// Refuses each request, and repeats its login.
    struct Refusing;

    #[async_trait]
    impl HttpClient for Refusing {
        async fn send(&self, _: &str, _: &str, headers: &[(String, String)], _: &str) -> ScriptAnswer {
            ScriptAnswer {
                status: 401,
                body: format!("unknown: {}", headers[0].1),
                ..ScriptAnswer::default()
            }
        }
    }

    #[tokio::test]
    async fn an_error_does_not_contain_the_authorization() {
        let secrets = Secrets::new(Arc::new(LocalSecrets { playbook_dir: "/".into() }));
        let login = secrets.reveal(&Secret::Command("echo Bearer silences-7".into())).await.unwrap();
        let mut server = Arc::new(Fake::default()).server(tokio::time::Instant::now());
        server.alertmanager.authorization = Some(login);
        server.http = Arc::new(Refusing);
        assert_eq!(server.find("w1").await, Err("HTTP status 401: unknown: ***".to_string()));
    }

    fn nodes(names: &[&str]) -> BTreeSet<String> {
        names.iter().map(|name| name.to_string()).collect()
    }

    fn no_problem(node: &str, why: &str) {
        panic!("{node}: {why}");
    }

    #[tokio::test(start_paused = true)]
    async fn a_silence_is_renewed_as_long_as_its_node_is_out_of_service() {
        let fake = Arc::new(Fake::default());
        let start = tokio::time::Instant::now();
        let (wanted, receiver) = watch::channel(nodes(&[]));
        let first = tokio::spawn(keep(fake.server(start), receiver, no_problem));
        tokio::time::sleep(Duration::from_secs(600)).await;
        assert_eq!(fake.log(), Vec::<String>::new(), "nothing is out of service");
        wanted.send(nodes(&["w1"])).unwrap();
        tokio::time::sleep(Duration::from_secs(61)).await;
        let begin = "\"1970-01-01T00:10:00Z\"";
        let created = format!("create w1 {begin} \"1970-01-01T00:15:00Z\"");
        assert_eq!(fake.log(), [created, format!("renew w1 {begin} \"1970-01-01T00:16:00Z\"")]);
        // kup is killed, and another process continues the run.
        first.abort();
        tokio::time::sleep(Duration::from_secs(60)).await;
        let (wanted, receiver) = watch::channel(nodes(&["w1"]));
        let second = tokio::spawn(keep(fake.server(start), receiver, no_problem));
        tokio::time::sleep(Duration::from_secs(1)).await;
        assert_eq!(fake.log(), [format!("renew w1 {begin} \"1970-01-01T00:17:01Z\"")]);
        wanted.send(nodes(&["w2"])).unwrap();
        tokio::time::sleep(Duration::from_secs(1)).await;
        let created = "create w2 \"1970-01-01T00:12:02Z\" \"1970-01-01T00:17:02Z\"";
        assert_eq!(fake.log(), ["end w1", created]);
        // At the end of the process, only the silences of nodes that have returned are removed.
        wanted.send(nodes(&[])).unwrap();
        drop(wanted);
        second.await.unwrap();
        assert_eq!(fake.log(), ["end w2"]);
        assert_eq!(fake.silences.lock().unwrap().len(), 2, "none was created twice");
    }

    #[tokio::test(start_paused = true)]
    async fn an_unreachable_alertmanager_is_reported_once() {
        let fake = Arc::new(Fake::default());
        let start = tokio::time::Instant::now();
        *fake.is_down.lock().unwrap() = true;
        let problems = Arc::new(Mutex::new(Vec::new()));
        let told = problems.clone();
        let problem = move |node: &str, why: &str| told.lock().unwrap().push(format!("{node}: {why}"));
        let (wanted, receiver) = watch::channel(nodes(&["w1"]));
        let task = tokio::spawn(keep(fake.server(start), receiver, problem));
        tokio::time::sleep(Duration::from_secs(130)).await;
        *fake.is_down.lock().unwrap() = false;
        tokio::time::sleep(Duration::from_secs(60)).await;
        drop(wanted);
        task.await.unwrap();
        assert_eq!(*problems.lock().unwrap(), ["w1: Connection refused"]);
        assert_eq!(fake.log().len(), 1);
    }
}
