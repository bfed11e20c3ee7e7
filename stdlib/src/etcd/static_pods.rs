//! `stop static pods` and `start static pods`: the kubelet runs the manifests in its folder. kup therefore stops a
//! static pod by moving its manifest out of this folder, and starts it by moving the manifest back. These verbs do
//! not use the Kubernetes API, because it may not be available. If etcd is a systemd service, kup stops and starts
//! the service.

use std::time::Duration;

use async_trait::async_trait;
use dsl::value::Value;
use engine::problem::Failure;
use runtime::action::{Action, Check, Context, Progress};
use runtime::failed_read::OrLog;
use runtime::port::Command;
use runtime::step_warnings::warn_in_step;

use crate::components::component::SERVER;
use crate::components::etcd::member::{self, MANIFESTS, STOPPED};
use crate::etcd::restore;
use crate::host::containers::container;
use crate::host::{Host, failure, flags};
use crate::verb::{Result, done, needs_with, pending, read_texts, texts};
use crate::{args, document};

/// The component that may be a systemd service instead of a static pod.
const ETCD: &str = "etcd";

/// The file in [`STOPPED`] which records that kup has stopped the service of etcd.
const ETCD_SERVICE: &str = "etcd.service";

/// The pods that the verbs can stop.
const PODS: [&str; 4] = [ETCD, "kube-apiserver", "kube-controller-manager", "kube-scheduler"];

/// How often the containers are polled.
const POLL_INTERVAL: Duration = Duration::from_secs(2);
/// How long an undo waits for the containers.
const UNDO_TIMEOUT: Duration = Duration::from_secs(120);

/// Implements `stop static pods` and `start static pods`.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum ToggleStaticPods {
    Stop,
    Start,
}

#[async_trait]
impl Action for ToggleStaticPods {
    async fn check(&self, cx: &Context) -> Result<Check> {
        let host = Host::of(cx)?;
        let pods = args::words(cx, "pods")?;
        let (from, to) = self.folders();
        let (from, to) = (host.files("-A", from).await?, host.files("-A", to).await?);
        let unit = service(&host, &pods).await?;
        let waits = |pod: &&String| match unit {
            Some(runs) if pod.as_str() == ETCD => runs == (*self == ToggleStaticPods::Stop),
            _ => has(&from, pod),
        };
        let is_lost =
            |pod: &&String| !(has(&from, pod) || has(&to, pod) || pod.as_str() == ETCD && unit.is_some());
        if let Some(lost) = pods.iter().find(is_lost) {
            return Err(Failure::last(format!("{} has no {lost} manifest", host.name))
                .with_hint(format!("check {MANIFESTS} and {STOPPED} on that node")));
        }
        let waiting: Vec<String> = pods.iter().filter(waits).cloned().collect();
        if waiting.is_empty() && self.late(&host, &pods).await?.is_none() {
            return Ok(done(self.done(&pods)));
        }
        Ok(needs_with(self.choose("runs", "stopped"), self.choose("stopped", "runs"), texts(&waiting)))
    }

    async fn start(&self, cx: &Context, _: &Value) -> Result<Progress> {
        let host = Host::of(cx)?;
        let pods = args::words(cx, "pods")?;
        if *self == ToggleStaticPods::Start
            && pods.iter().any(|pod| pod == "kube-apiserver")
            && let Err(failure) = restore::free_restored_lock(cx, &host).await
        {
            warn_in_step(format!("the restored lock was not freed, but will expire: {}", failure.message));
        }
        self.shift(&host, &pods).await?;
        Ok(pending(&Value::None, format!("waiting for the kubelet on {}", host.name), POLL_INTERVAL))
    }

    async fn poll(&self, cx: &Context, _: &Value) -> Result<Progress> {
        let host = Host::of(cx)?;
        let pods = args::words(cx, "pods")?;
        let Some(pod) = self.late(&host, &pods).await? else {
            return Ok(Progress::Done(Value::Text(self.done(&pods))));
        };
        if *self == ToggleStaticPods::Stop && pod == SERVER {
            end_server_without_etcd(&host, &pods).await.or_log();
        }
        let reason = format!("waiting for {pod} on {} to {}", host.name, self.choose("stop", "start"));
        Ok(pending(&Value::None, reason, POLL_INTERVAL))
    }

    /// Moves the manifests back, and waits for their containers.
    async fn undo(&self, cx: &Context, before: &Value) -> Result<()> {
        let back = self.choose(ToggleStaticPods::Start, ToggleStaticPods::Stop);
        let pods = read_texts(Some(before));
        let host = Host::of(cx)?;
        back.shift(&host, &pods).await?;
        let since = cx.ports.clock.now();
        while let Some(pod) = back.late(&host, &pods).await? {
            if cx.ports.clock.now().saturating_sub(since) > UNDO_TIMEOUT {
                let word = back.choose("is still running", "did not start");
                return Err(Failure::transient(format!("{pod} {word} on {}", host.name))
                    .with_hint(format!("see `journalctl -u kubelet` on {}", host.name)));
            }
            cx.ports.clock.sleep(POLL_INTERVAL).await;
        }
        Ok(())
    }
}

impl ToggleStaticPods {
    fn choose<T>(self, stop: T, start: T) -> T {
        if self == ToggleStaticPods::Stop { stop } else { start }
    }

    /// Returns the folders from which and to which manifests are moved.
    fn folders(self) -> (&'static str, &'static str) {
        self.choose((MANIFESTS, STOPPED), (STOPPED, MANIFESTS))
    }

    /// Moves the remaining manifests.
    async fn shift(self, host: &Host, pods: &[String]) -> Result<()> {
        let (from, to) = self.folders();
        let there = host.files("-A", from).await?;
        if self == ToggleStaticPods::Stop {
            host.make_folder(STOPPED).await?;
        }
        for pod in pods.iter().filter(|pod| has(&there, pod)) {
            host.change(&["mv", "-f", "-T", &file(from, pod), &file(to, pod)]).await?;
        }
        let Some(runs) = service(host, pods).await? else { return Ok(()) };
        let mark = format!("{STOPPED}/{ETCD_SERVICE}");
        if self == ToggleStaticPods::Stop && runs {
            host.write(&mark, "kup has stopped this service\n", 0o600).await?;
        }
        if runs == (self == ToggleStaticPods::Stop) {
            // The first etcd member only becomes ready after other members have joined it.
            let verb = self.choose("stop", "start");
            host.change(&["systemctl", verb, "--no-block", ETCD]).await?;
        }
        if self == ToggleStaticPods::Start {
            host.change(&["rm", "-f", &mark]).await?;
        }
        Ok(())
    }

    /// Returns a pod whose container has not stopped or started yet.
    async fn late(self, host: &Host, pods: &[String]) -> Result<Option<String>> {
        for pod in pods {
            if runs(host, pod).await? == (self == ToggleStaticPods::Stop) {
                return Ok(Some(pod.clone()));
            }
        }
        Ok(None)
    }

    fn done(self, pods: &[String]) -> String {
        format!("{} {}", pods.join(", "), self.choose("stopped", "running"))
    }
}

/// Kills an API server whose only etcd member has stopped in the same step. It can serve nothing, but would take its whole
/// grace period of 30 seconds.
async fn end_server_without_etcd(host: &Host, pods: &[String]) -> Result<()> {
    if !pods.iter().any(|pod| pod == ETCD) || runs(host, ETCD).await? {
        return Ok(());
    }
    let pod = document::shared_object(&manifest(host, SERVER).await?.unwrap_or_default()).unwrap_or_default();
    let flags = flags::of_container(&pod["spec"]["containers"][0]);
    if flags.get("etcd-servers").is_some_and(|servers| !servers.contains(','))
        && let Some(server) = container(host, SERVER).await?
    {
        host.ask(Command::change(server.kill())).await?;
    }
    Ok(())
}

/// Returns whether `stop static pods` has put a file into [`STOPPED`].
pub(crate) fn is_own(file: &str) -> bool {
    file == ETCD_SERVICE || file.strip_suffix(".yaml").is_some_and(|pod| PODS.contains(&pod))
}

/// Starts the pod or the service of such a file, which an earlier run has left.
pub(crate) async fn release(cx: &Context, host: &Host, file: &str) -> Result<()> {
    let pod = file.split('.').next().unwrap_or(file);
    if has(&host.files("-A", MANIFESTS).await?, pod) {
        let text =
            format!("{} has a new {pod} manifest in addition to the one that kup moved aside", host.name);
        return Err(Failure::last(text)
            .with_hint(format!("to keep the new one, delete {STOPPED}/{file} on that node")));
    }
    if pod == ETCD {
        restore::must_not_be_half_done(cx).await?;
    }
    ToggleStaticPods::Start.shift(host, &[pod.to_string()]).await
}

/// Checks that none of these pods is running on a host or about to start.
pub(crate) async fn hold_stopped(host: &Host, pods: &[&str]) -> Result<()> {
    let there = host.files("-A", MANIFESTS).await?;
    for pod in pods {
        if has(&there, pod) || runs(host, pod).await? {
            return Err(Failure::last(format!("{pod} is still running on {}", host.name))
                .with_hint("first stop it on every control plane node with `stop static pods`"));
        }
    }
    Ok(())
}

/// Reads the manifest of a pod, whether it is stopped or not.
pub(crate) async fn manifest(host: &Host, pod: &str) -> Result<Option<String>> {
    for folder in [STOPPED, MANIFESTS] {
        if let Some(text) = host.read(&file(folder, pod)).await? {
            return Ok(Some(text));
        }
    }
    Ok(None)
}

async fn runs(host: &Host, pod: &str) -> Result<bool> {
    match service(host, &[pod.to_string()]).await? {
        Some(runs) => Ok(runs),
        None => Ok(container(host, pod).await?.is_some()),
    }
}

/// Returns whether the etcd service is running. Returns `None` if `pods` does not contain etcd, or if etcd is not a service on this host.
async fn service(host: &Host, pods: &[String]) -> Result<Option<bool>> {
    if !pods.iter().any(|pod| pod == ETCD) {
        return Ok(None);
    }
    let unit = member::unit(&*host.shell).await.map_err(|error| failure::shell(&error))?;
    Ok(unit.map(|(runs, _)| runs))
}

fn has(files: &[String], pod: &str) -> bool {
    files.iter().any(|file| file.strip_suffix(".yaml") == Some(pod))
}

fn file(folder: &str, pod: &str) -> String {
    format!("{folder}/{pod}.yaml")
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::fixture::{Fixture, perform};

    fn pods() -> (&'static str, Value) {
        ("pods", Value::List(["etcd"].map(|pod| Value::Word(pod.into())).into()))
    }

    const PS: &str = "crictl ps --name ^etcd$ --label io.kubernetes.pod.namespace=kube-system -q";
    const LS: &str = "ls -A /etc/kubernetes/manifests";
    const LS_STOPPED: &str = "ls -A /etc/kubernetes/kup-stopped";

    #[tokio::test]
    async fn waits_until_the_container_has_ended() {
        let gone = |fixture: Fixture| {
            fixture.ends(LS_STOPPED, 2, "", "ls: cannot access '/x': No such file or directory\n")
        };
        let fixture = gone(Fixture::default())
            .says(LS, "etcd.yaml\nkube-apiserver.yaml\n")
            .says("mv -f -T /etc/kubernetes/manifests/etcd.yaml /etc/kubernetes/kup-stopped/etcd.yaml", "")
            .says(PS, "abc\n")
            .says(PS, "abc\n")
            .says(PS, "");
        let said = perform(&ToggleStaticPods::Stop, &fixture.step(&[pods()])).await.unwrap();
        assert_eq!(said.as_text(), Some("etcd stopped"));
        assert!(fixture.sent().contains("mv -f -T "));
    }

    #[tokio::test]
    async fn skips_stopped_pods_and_reports_missing_manifests() {
        let stopped = Fixture::default().says(LS, "").says(LS_STOPPED, "etcd.yaml\n").says(PS, "");
        let said = perform(&ToggleStaticPods::Stop, &stopped.step(&[pods()])).await.unwrap();
        assert_eq!(said.as_text(), Some("etcd stopped"));
        assert!(!stopped.sent().contains("mv"));
        let nowhere = Fixture::default().says(LS, "").says(LS_STOPPED, "").says(PS, "");
        let failure = perform(&ToggleStaticPods::Stop, &nowhere.step(&[pods()])).await.unwrap_err();
        assert_eq!(failure.message, "n1 has no etcd manifest");
    }

    #[tokio::test]
    async fn kills_only_an_api_server_that_has_lost_all_of_etcd() {
        for (etcd, servers, is_killed) in
            [("", "https://a", true), ("abc\n", "https://a", false), ("", "https://a,https://b", false)]
        {
            let manifest =
                format!("spec:\n  containers:\n  - command: [kube-apiserver, '--etcd-servers={servers}']\n");
            let fixture = Fixture::default()
                .file("/etc/kubernetes/kup-stopped/kube-apiserver.yaml", &manifest)
                .says(PS, etcd)
                .says(&PS.replace("etcd", SERVER), "server1\n")
                .says("crictl stop -t 0 server1", "");
            let both = ("pods", Value::List([SERVER, ETCD].map(|pod| Value::Word(pod.into())).into()));

            ToggleStaticPods::Stop.poll(&fixture.step(&[both]), &Value::None).await.unwrap();

            assert_eq!(fixture.sent().contains("crictl stop"), is_killed, "{etcd} {servers}");
        }
    }
}
