//! Asks one member of etcd or one API server whether it works, on its own host. This needs neither the API nor a right in it.

use std::time::Duration;

use engine::inventory::Node;
use engine::problem::{Failure, FailureClass, Reason};
use runtime::port::{Command, Output, ShellError};

use crate::components::component::{self, SERVER};
use crate::components::etcd::cluster::EtcdClient;
use crate::components::etcd::member::{self, MANIFESTS, MemberSearch};
use crate::document;
use crate::host::{Host, containers, failure, flags, is_away, rancher};
use crate::verb::Result;

/// The timeout for one component. The tools themselves wait for five seconds.
const TIMEOUT: Duration = Duration::from_secs(10);

/// Why a component is not known to work. Each has its cause.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Symptom {
    /// The component does not run, or accepts no connection.
    Silent(Reason),
    /// The component runs, but does not serve requests.
    Failing(Reason),
    /// The member serves requests, but etcd has an alarm.
    Alarm(Reason),
    /// The host does not answer.
    Unreachable(Reason),
    /// The host answers, but kup cannot ask the component there.
    Unknown(Reason),
}

impl From<ShellError> for Symptom {
    fn from(error: ShellError) -> Symptom {
        let cause = failure::shell(&error).reason();
        if is_away(&error) { Symptom::Unreachable(cause) } else { Symptom::Unknown(cause) }
    }
}

/// Asks the member of a host, and returns it if it is healthy. etcdctl reads a key through the leader. A member answers this only
/// if it votes, belongs to a quorum, and has applied all committed entries. So a healthy member is also current.
/// <https://etcd.io/docs/v3.6/learning/api_guarantees/#linearizability>
pub(crate) async fn member(host: Host) -> Result<EtcdClient, Symptom> {
    let ask = async {
        let member = match member::find(&*host.shell, host.node.as_deref()).await? {
            MemberSearch::Member(member) => member,
            MemberSearch::Nothing => {
                return Err(Symptom::Silent(format!("etcd is not running on {}", host.name).into()));
            }
            MemberSearch::NoClient => return Err(unknown(&containers::no_client(&host))),
            MemberSearch::Failed(output) => return Err(unknown(&failure::classify("crictl ps", &output))),
        };
        let etcd = EtcdClient { host: host.clone(), member };
        let health = etcd.own_health().await.map_err(|failure| unknown(&failure))?;
        match health.error() {
            None => Ok(etcd),
            Some(error) if health.has_alarm() => Err(Symptom::Alarm(error.into())),
            Some(error) => Err(Symptom::Failing(error.into())),
        }
    };
    in_time(&host, ask).await
}

/// Asks the API server of a host whether it is ready. This includes its own connection to etcd.
/// <https://kubernetes.io/docs/reference/using-api/health-checks/>
pub(crate) async fn api_server(host: &Host, node: &Node) -> Result<(), Symptom> {
    let ask = async {
        if let Some(distribution) = rancher::distribution(node) {
            let binary = distribution.binary(host).await.map_err(|failure| match failure.class {
                FailureClass::Final => unknown(&failure),
                FailureClass::Transient | FailureClass::Unknown => Symptom::Unreachable(failure.reason()),
            })?;
            return from_kubectl(&distribution.ask_readyz(host, &binary).await?);
        }
        let flags = match node.programs.contains_key(SERVER) {
            true => component::server_flags(host).await?,
            false => manifest_flags(host).await?,
        };
        at_address(host, &component::server_address(&flags)).await
    };
    in_time(host, ask).await
}

/// Returns the flags in the manifest of the API server. Without a manifest, the defaults apply.
pub(crate) async fn manifest_flags(host: &Host) -> Result<flags::Flags, ShellError> {
    let text = host.shell.read(&format!("{MANIFESTS}/{SERVER}.yaml")).await?.unwrap_or_default();
    let pod = document::shared_object(&String::from_utf8_lossy(&text)).unwrap_or_default();
    Ok(flags::of_container(&pod["spec"]["containers"][0]))
}

/// Asks an API server with curl. If curl is missing, or the server refuses anonymous requests, asks with kubectl.
async fn at_address(host: &Host, address: &str) -> Result<(), Symptom> {
    let url = format!("{address}/readyz");
    let curl = component::http_status(host, &url).await?;
    let is_refused = match curl.stdout.trim() {
        "200" => return Ok(()),
        "000" => return Err(Symptom::Silent(format!("{url} is not responding").into())),
        "401" | "403" => true,
        "" => false,
        code => {
            return Err(Symptom::Failing(format!("{url} returned HTTP {}", failure::printable(code)).into()));
        }
    };
    let server = format!("--server={address}");
    let kubeconfig = "--kubeconfig=/etc/kubernetes/admin.conf";
    let name = "--tls-server-name=kubernetes";
    let argv = ["kubectl", kubeconfig, &server, name, "--request-timeout=5s", "get", "--raw=/readyz"];
    let kubectl = host.shell.run(&Command::read(argv).as_root()).await?;
    match from_kubectl(&kubectl) {
        // The server has answered curl, so kubectl has a problem of its own. A server without kubeadm has no admin.conf.
        Err(Symptom::Silent(_) | Symptom::Unknown(_)) if is_refused => Ok(()),
        Err(Symptom::Silent(cause) | Symptom::Unknown(cause)) => {
            let advice = Reason::from(format!("cannot run curl on {}; install it", host.name));
            Err(Symptom::Unknown(advice.because(cause)))
        }
        answer => answer,
    }
}

/// Reads the result of `kubectl get --raw /readyz`.
fn from_kubectl(output: &Output) -> Result<(), Symptom> {
    if output.ok() {
        return Ok(());
    }
    let cause = Reason::from(failure::tail(&output.stderr).lines().last().unwrap_or_default());
    Err(match output.stderr.contains("Error from server (InternalError)") {
        true => Symptom::Failing(cause),
        false if failure::is_missing(output) => Symptom::Unknown(cause),
        false => Symptom::Silent(cause),
    })
}

fn unknown(failure: &Failure) -> Symptom {
    Symptom::Unknown(failure.reason())
}

async fn in_time<T>(host: &Host, ask: impl Future<Output = Result<T, Symptom>>) -> Result<T, Symptom> {
    let late = |_| {
        Symptom::Unreachable(format!("{} did not respond within {}s", host.name, TIMEOUT.as_secs()).into())
    };
    tokio::time::timeout(TIMEOUT, ask).await.map_err(late)?
}
