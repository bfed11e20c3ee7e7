//! Notifies the owners of a namespace before the run moves its pods for the first time.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use async_trait::async_trait;
use engine::plan::{Plan, StepId};
use engine::problem::Failure;
use futures::future::join_all;
use runtime::action::Announcer;
use runtime::journal::RunDir;
use runtime::port::{HttpClient, Ports};
use serde_json::json;
use stdlib::drain_forecast::{MovedNamespace, OWNERS, drain_time, drained_node, moved_namespaces};
use tokio::time::timeout;

use crate::plan::estimate::about;
use crate::wording::count;
use crate::{Context, Notice};

/// The file in the folder of a run with the namespaces whose owners were notified.
const NOTIFIED: &str = "notified.json";

/// How long a drain waits for the list of its namespaces, for its forecast, and for the servers of the owners.
const TIMEOUT: Duration = Duration::from_secs(5);

/// The owners of namespaces.
#[derive(Clone)]
pub(crate) struct NamespaceOwners {
    /// The addresses of webhooks, by the name that the annotation of a namespace has.
    addresses: BTreeMap<String, String>,
    cx: Context,
    folder: RunDir,
    /// The copies that send the messages share this.
    namespaces: Arc<Mutex<Namespaces>>,
}

struct Namespaces {
    /// The namespaces whose owners were notified, by this process or an earlier one.
    notified: BTreeSet<String>,
    /// The namespaces that need no other message: these, those whose message is being sent, and those without an address.
    settled: BTreeSet<String>,
}

impl NamespaceOwners {
    /// Creates the owners for a run.
    pub(crate) fn new(addresses: BTreeMap<String, String>, folder: &RunDir, cx: Context) -> NamespaceOwners {
        let notified: BTreeSet<String> = folder.read_json(NOTIFIED).unwrap_or_default();
        let namespaces = Arc::new(Mutex::new(Namespaces { settled: notified.clone(), notified }));
        NamespaceOwners { addresses, cx, folder: folder.clone(), namespaces }
    }

    /// Returns the address for a namespace, if its owners want a message.
    fn address(&self, namespace: &MovedNamespace) -> Option<&String> {
        let name = namespace.owners.as_deref().filter(|name| !name.is_empty())?;
        let address = self.addresses.get(name);
        if address.is_none() {
            self.cx.report(Notice::UnknownOwner {
                namespace: &namespace.name,
                annotation: OWNERS,
                owner: name,
            });
        }
        address
    }

    fn namespaces(&self) -> MutexGuard<'_, Namespaces> {
        self.namespaces.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Sends a message, and remembers that it has arrived.
    async fn send(self, http: Arc<dyn HttpClient>, address: String, namespace: String, text: String) {
        let headers = [("content-type".to_string(), "application/json".to_string())];
        let answer = http.send("POST", &address, &headers, &json!({"text": text}).to_string()).await;
        let why = match answer.status {
            200..=299 => None,
            0 => Some(answer.error),
            status => Some(format!("HTTP status {status}")),
        };
        let mut namespaces = self.namespaces();
        if let Some(why) = why {
            // The next drain with pods of this namespace tries it again.
            namespaces.settled.remove(&namespace);
            drop(namespaces);
            self.cx.report(Notice::OwnersNotNotified { namespace: &namespace, why: &why });
            return;
        }
        namespaces.notified.insert(namespace);
        if let Err(error) = self.folder.write_json(NOTIFIED, &namespaces.notified) {
            tracing::warn!(%error, "a resumed run will notify the owners again");
        }
    }
}

#[async_trait]
impl Announcer for NamespaceOwners {
    /// Tells the owners of the namespaces with pods on a node that `step` drains it. Each namespace gets one message in a run.
    async fn announce(&self, ports: &Ports, plan: &Plan, step: StepId) {
        let Some(http) = &ports.http else { return };
        let Some(node) = drained_node(plan, step) else { return };

        // Find the namespaces whose owners get their first message now.
        let settled = self.namespaces().settled.clone();
        let answer = timeout(TIMEOUT, moved_namespaces(ports, &node, &settled)).await;
        let mut moved = match answer.unwrap_or_else(|_| Err(Failure::transient("the API server timed out"))) {
            Ok(moved) => moved,
            Err(failure) => {
                return self.cx.report(Notice::OwnersNotFound { node: &node, why: &failure.message });
            }
        };
        // Several nodes can be drained at the same time.
        moved.retain(|namespace| self.namespaces().settled.insert(namespace.name.clone()));
        let recipients: Vec<_> = moved.iter().filter_map(|one| Some((one, self.address(one)?))).collect();
        if recipients.is_empty() {
            return;
        }

        let time = timeout(TIMEOUT, drain_time(ports, plan, step)).await.ok().flatten();
        let time = time.map_or(String::new(), |ms| format!(" This takes {}.", about(ms)));
        let sent = recipients.into_iter().map(|(MovedNamespace { name, pods, .. }, address)| {
            let text = format!(
                "kup is draining node {node}, which moves {} in namespace {name} to other nodes.{time} The run may later \
                 drain other nodes with pods in this namespace. Run {}: {}",
                count(*pods, "pod"),
                self.folder.run(),
                plan.title
            );
            self.clone().send(http.clone(), address.clone(), name.clone(), text)
        });

        // The requests continue if a server is too slow.
        let _ = timeout(TIMEOUT, tokio::spawn(join_all(sent))).await;
    }
}

#[cfg(test)]
mod tests {
    use std::path::Path;

    use indexmap::IndexMap;
    use kube::api::{Api, Patch, PatchParams};
    use runtime::journal::RunStore;
    use runtime::script::ScriptAnswer;
    use sim::{Cluster, Shape};

    use super::*;
    use crate::plan::planning::{self, PlanRequest};
    use crate::playbook::compile;

    /// Records the requests. The first one fails.
    #[derive(Default)]
    struct Fake(Mutex<Vec<(String, String)>>);

    #[async_trait]
    impl HttpClient for Fake {
        async fn send(&self, method: &str, url: &str, _: &[(String, String)], body: &str) -> ScriptAnswer {
            let mut requests = self.0.lock().unwrap();
            requests.push((format!("{method} {url}"), body.to_string()));
            let status = if requests.len() == 1 { 500 } else { 200 };
            ScriptAnswer { status, ..ScriptAnswer::default() }
        }
    }

    /// Answers after an hour.
    struct Slow;

    #[async_trait]
    impl HttpClient for Slow {
        async fn send(&self, _: &str, _: &str, _: &[(String, String)], _: &str) -> ScriptAnswer {
            tokio::time::sleep(Duration::from_secs(3600)).await;
            ScriptAnswer { status: 200, ..ScriptAnswer::default() }
        }
    }

    #[test]
    fn owners_are_notified_once_and_only_at_an_address_of_the_operator() {
        let runtime = sim::runtime();
        runtime.block_on(async {
            let cluster = Cluster::start(Shape::parse("1+3@v1.33.4").unwrap(), 7, Vec::new());
            let fake = Arc::new(Fake::default());
            let ports = Ports { http: Some(fake.clone()), ..cluster.ports() };
            let namespaces: Api<k8s_openapi::api::core::v1::Namespace> =
                Api::all(ports.kube.clone().unwrap());
            let annotate = async |owners: &str| {
                let patch = json!({"metadata": {"annotations": {OWNERS: owners}}});
                namespaces.patch("shop", &PatchParams::default(), &Patch::Merge(&patch)).await.unwrap();
            };
            annotate("http://other.example/").await;
            let text = "playbook \"p\"\nstage s { each node in workers { drain\n reboot always=true\n uncordon } }\n";
            let program = compile::check(Path::new("p.kup"), text, &[]).program.unwrap();
            let request = PlanRequest {
                program: &program,
                playbook_dir: "/".into(),
                given: &IndexMap::new(),
                hosts: None,
                without: &[],
                only: &[],
                accepted: &[],
                needs_sudo: false,
            };
            let plan = planning::plan(&ports, request).await.unwrap().plan;
            let drains: Vec<StepId> =
                plan.ids().filter(|id| plan.step(*id).action == "drain").collect();
            let root = tempfile::tempdir().unwrap();
            let folder = RunStore::new(root.path()).create("r1").unwrap();
            let new = || {
                let addresses = BTreeMap::from([("shop-team".to_string(), "http://hooks/a".to_string())]);
                NamespaceOwners::new(addresses, &folder, crate::testing::context())
            };
            for drain in &drains {
                new().announce(&ports, &plan, *drain).await;
            }
            assert!(fake.0.lock().unwrap().is_empty(), "an annotation is not an address");
            annotate("shop-team").await;
            // Each time as another process. Every worker has pods of the shop.
            for drain in &drains {
                new().announce(&ports, &plan, *drain).await;
            }
            let requests = fake.0.lock().unwrap().clone();
            let addresses: Vec<&str> = requests.iter().map(|(address, _)| address.as_str()).collect();
            assert_eq!(addresses, ["POST http://hooks/a"; 2], "the first one failed");
            let body: serde_json::Value = serde_json::from_str(&requests[1].1).unwrap();
            let text = body["text"].as_str().unwrap();
            for piece in ["kup is draining node w2", " in namespace shop to", " This takes ", "Run r1: p"] {
                assert!(text.contains(piece), "no `{piece}`: {text}");
            }
            // A slow server does not delay the drain for long.
            let folder = RunStore::new(root.path()).create("r2").unwrap();
            let addresses = BTreeMap::from([("shop-team".to_string(), "http://hooks/a".to_string())]);
            let ports = Ports { http: Some(Arc::new(Slow)), ..ports };
            let start = tokio::time::Instant::now();
            NamespaceOwners::new(addresses, &folder, crate::testing::context()).announce(&ports, &plan, drains[0]).await;
            assert!(start.elapsed() < 3 * TIMEOUT, "{:?}", start.elapsed());
        });
    }
}
