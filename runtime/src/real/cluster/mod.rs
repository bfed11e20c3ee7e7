//! Finds the cluster in the same way as kubectl, and connects to it.

mod credential;
mod kubeconfig;
mod oidc;
mod renewal;
mod server_certificate;
mod starting_server;
mod throttle;

#[cfg(test)]
mod tests;

use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use engine::hash::Sha256;
use http::header::PROXY_AUTHORIZATION;
use http::{Request, Uri};
use hyper_util::client::proxy::matcher::Intercept;
use kube::client::{Body, ConfigExt};
use kube::config::AuthInfo;
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, PrivateKeyDer, ServerName};
use rustls::sign::{CertifiedKey, SingleCertAndKey};
use serde_json::json;
use thiserror::Error;
use tower::{BoxError, ServiceBuilder};
use tower_http::decompression::DecompressionLayer;

use self::credential::{ClientIdentity, Credential, pem};
use self::kubeconfig::{Kubeconfig, SelectedContext, optional, text};
use self::renewal::RenewingClient;
use super::http_client::connector::TlsConnector;
use super::http_client::proxy;
use super::with_causes;
use crate::hinted_error::HintedError;
use crate::port::{WITHOUT_API, api_message};
use crate::{certificate, throttling};

pub use self::throttle::for_run;

/// The command line options that select the cluster.
#[derive(Clone, Debug, Default)]
pub struct ConnectOptions {
    /// The option `--kubeconfig`. Without it, `$KUBECONFIG` is used, and then `~/.kube/config`.
    pub kubeconfig: Option<PathBuf>,
    /// The option `--context`. Without it, the current context is used.
    pub context: Option<String>,
}

/// A cluster, and a client for its API.
#[derive(Clone)]
pub struct ClusterClient {
    /// The client. It reconnects automatically, and repeats only requests that had no effect.
    pub client: kube::Client,
    /// The address of the API.
    pub server: String,
    /// Where the address comes from.
    origin: Arc<(CredentialSource, ClusterTarget)>,
}

/// How other tools reach a cluster.
#[derive(Clone, Debug)]
pub struct ToolAccess {
    /// The kubeconfig files.
    pub files: Vec<PathBuf>,
    /// The context of the cluster.
    pub context: String,
    /// Whether the files select this context and have no other one.
    pub is_only: bool,
}

/// An error while connecting to the cluster.
#[derive(Debug, Error)]
#[error("{}", self.hinted())]
pub enum ConnectError {
    /// There is no kubeconfig.
    Missing(String),
    /// The kubeconfig cannot be used.
    Invalid(HintedError),
    /// The kubeconfig does not have the context.
    NoContext {
        /// The name of the context; empty if none is chosen.
        name: String,
        /// The contexts that the kubeconfig has.
        known: Vec<String>,
    },
    /// The API does not answer.
    Unreachable {
        /// The address of the API.
        server: String,
        /// The cause, with hints if kup knows what helps.
        reason: HintedError,
    },
}

impl ConnectError {
    /// Returns the message with its hints.
    pub fn hinted(&self) -> HintedError {
        match self {
            Self::Missing(why) => HintedError::new(
                format!("no kubeconfig: {why}"),
                "pass `--kubeconfig FILE`, or `--hosts FILE` for hosts without a cluster",
            ),
            Self::Invalid(problem) => problem.clone(),
            Self::NoContext { name, known } => no_context(name, known),
            Self::Unreachable { server, reason } => {
                let problem = reason.clone().about(&format!("cannot reach the API server at {server}"));
                if !problem.hints.is_empty() {
                    return problem;
                }
                problem.hint("try `kubectl version` from this machine").hint(WITHOUT_API)
            }
        }
    }
}

fn list<'n>(names: impl IntoIterator<Item = &'n String>) -> String {
    let names: Vec<String> = names.into_iter().map(|name| format!("`{name}`")).collect();
    if names.is_empty() { "none".to_string() } else { names.join(", ") }
}

/// Explains why there is no context with a name.
fn no_context(name: &str, known: &[String]) -> HintedError {
    let hint = format!("choose one with `--context`: {}", list(known));
    match (known, name) {
        ([], _) => HintedError::new(
            "the kubeconfig has no contexts",
            "pass a different one with `--kubeconfig FILE`",
        ),
        (_, "") => HintedError::new("the kubeconfig has no current context", &hint),
        (_, name) => HintedError::new(format!("context `{name}` not found in the kubeconfig"), &hint),
    }
}

/// Returns the error for a context that refers to a missing entry, or whose values are invalid.
fn unusable(context: &str, reason: impl Into<HintedError>) -> ConnectError {
    let problem = reason.into().about(&format!("cannot use context `{context}`"));
    ConnectError::Invalid(
        problem.hint(&format!("try `kubectl --context {context} version` from this machine")),
    )
}

fn other_cluster() -> ConnectError {
    let message = "the kubeconfig context now refers to a different cluster";
    ConnectError::Invalid(message.to_string().into())
}

/// Reads the kubeconfig and creates a client. This does not send a request to the API yet.
#[crate::boxed]
pub async fn connect(options: &ConnectOptions) -> Result<ClusterClient, ConnectError> {
    connect_to(CredentialSource::of(options)).await
}

/// What a kubeconfig says about a cluster.
pub struct ClusterEndpoint {
    /// The name of the context; empty in a pod.
    pub context: String,
    /// The address of the API.
    pub server: String,
    /// The SHA-256 of each trusted CA certificate.
    pub authorities: Vec<String>,
}

/// Returns the endpoint that these options select. This starts no login plugin.
pub fn endpoint_of(options: &ConnectOptions) -> Result<ClusterEndpoint, ConnectError> {
    let target = CredentialSource::of(options).read()?;
    let mut authorities = Vec::new();
    for certificate in target.config.root_cert.iter().flatten() {
        let mut hash = Sha256::default();
        hash.update(certificate);
        authorities.push(hash.hex());
    }
    Ok(ClusterEndpoint { server: target.server(), context: target.selected.context, authorities })
}

/// Creates a client for the cluster in which kup runs as a pod. It uses the service account of the pod, whatever
/// kubeconfigs there are. Outside a pod, the error is [`ConnectError::Missing`].
#[crate::boxed]
pub async fn connect_inside() -> Result<ClusterClient, ConnectError> {
    connect_to(CredentialSource { files: Vec::new(), context: None, inside: true }).await
}

async fn connect_to(mut source: CredentialSource) -> Result<ClusterClient, ConnectError> {
    let target = source.read()?;
    let server = target.server();
    // The context stays the same for the whole run, even if the current context in the file changes.
    source.context = Some(target.selected.context.clone()).filter(|context| !context.is_empty());
    let origin = Arc::new((source.clone(), target.clone()));
    let client = RenewingClient::start(source, target).await?;
    Ok(ClusterClient { client, server, origin })
}

impl ClusterClient {
    /// Returns the name of the context. The cluster in which kup runs as a pod has none.
    pub fn context(&self) -> Option<&str> {
        self.origin.0.context.as_deref()
    }

    /// Requests the version of the API server.
    pub async fn reach(&self) -> Result<String, ConnectError> {
        let asked = throttling::timeout(Duration::from_secs(15), self.client.apiserver_version()).await;
        let is_unauthorized = matches!(&asked, Some(Err(kube::Error::Api(status))) if status.code == 401);
        let reason = match asked {
            Some(Ok(version)) => return Ok(version.git_version),
            Some(Err(kube::Error::Api(status))) => {
                format!("HTTP {}: {}", status.code, api_message(&status))
            }
            Some(Err(e)) => causes(&e),
            None => "no response within 15 s".to_string(),
        };
        let known = certificate::wrong_dates(&reason).or_else(|| self.expired_login(&reason));
        let reason = match known {
            Some(known) => known,
            None if is_unauthorized => {
                HintedError::new(reason, "your login has expired or is invalid; log in again")
            }
            None => reason.into(),
        };
        Err(ConnectError::Unreachable { server: self.server.clone(), reason })
    }

    /// Explains an error by the client certificate of the kubeconfig, if that has expired.
    fn expired_login(&self, error: &str) -> Option<HintedError> {
        let own = pem(&self.origin.1.selected.user, "client-certificate").ok()??;
        let own = String::from_utf8_lossy(&own);
        let now = jiff::Timestamp::now();

        // An API server answers 401. A proxy before it can refuse the handshake.
        if error.starts_with("HTTP 401") || error.contains("CertificateExpired") {
            return certificate::expired_client(&own, now);
        }
        certificate::silent_server(error, &own, now)
    }

    /// Returns how other tools reach this cluster. For the cluster in which kup runs as a pod, this is `None`. Fails if the
    /// context now refers to a different cluster.
    pub fn for_tools(&self) -> Result<Option<ToolAccess>, ConnectError> {
        let (source, target) = &*self.origin;
        let is_only = match source.read() {
            Ok(now) if !now.is_same(target) => return Err(other_cluster()),
            Ok(now) => now.selected.is_only,
            // Other tools do not find the context either, and reach no cluster.
            Err(_) => false,
        };
        let access =
            |context: &String| ToolAccess { files: source.files.clone(), context: context.clone(), is_only };
        Ok(source.context.as_ref().map(access))
    }
}

/// The source of the cluster's address and credentials. It is read again when a credential expires.
#[derive(Clone, Debug)]
pub(super) struct CredentialSource {
    /// The kubeconfig files. Some of them may not exist.
    files: Vec<PathBuf>,
    context: Option<String>,
    /// Whether kup may use the service account of its pod.
    inside: bool,
}

/// A cluster and the user that logs in to it.
#[derive(Clone, Debug)]
pub(super) struct ClusterTarget {
    /// The selected context with its entries.
    selected: SelectedContext,
    /// The proxy that leads to the API, if there is one.
    proxy: Option<Intercept>,
    /// The address of the API, the connection settings and the trusted certificates, without a credential.
    config: kube::Config,
}

impl CredentialSource {
    fn of(options: &ConnectOptions) -> CredentialSource {
        let named = std::env::var_os("KUBECONFIG");
        let named: Vec<PathBuf> =
            named.iter().flat_map(std::env::split_paths).filter(|p| !p.as_os_str().is_empty()).collect();
        let (files, inside) = match &options.kubeconfig {
            Some(path) => (vec![path.clone()], false),
            None if !named.is_empty() => (named, false),
            None => (vec![std::env::home_dir().unwrap_or_default().join(".kube/config")], true),
        };
        CredentialSource { files, context: options.context.clone(), inside }
    }

    /// Reads the kubeconfig files.
    pub(super) fn read(&self) -> Result<ClusterTarget, ConnectError> {
        let Some(kubeconfig) = Kubeconfig::read(&self.files)? else {
            if self.inside
                && let Ok(config) = kube::Config::incluster()
            {
                return Ok(ClusterTarget::inside(config));
            }
            let names: Vec<String> = self.files.iter().map(|p| p.display().to_string()).collect();
            return Err(ConnectError::Missing(match names.as_slice() {
                [one] => format!("`{one}` does not exist"),
                many => format!("none of the files in $KUBECONFIG exist: {}", list(many)),
            }));
        };
        ClusterTarget::of(kubeconfig.select(self.context.as_deref())?)
    }

    /// Reads the files again. Fails if they now lead to a different cluster.
    fn read_again(&self, earlier: &ClusterTarget) -> Result<ClusterTarget, ConnectError> {
        let target = self.read()?;
        if target.is_same(earlier) { Ok(target) } else { Err(other_cluster()) }
    }
}

impl ClusterTarget {
    fn of(selected: SelectedContext) -> Result<ClusterTarget, ConnectError> {
        let unusable = |reason: String| unusable(&selected.context, reason);
        let cluster = &selected.cluster;
        let user = &selected.user;
        let server = match text(cluster, "server") {
            "" => return Err(unusable("its cluster has no `server`".to_string())),
            server if server.contains("://") => server.to_string(),
            // Like client-go, which uses `http` even if there is a certificate authority.
            server => format!("http://{server}"),
        };
        let server: Uri = server.parse().map_err(|e| unusable(format!("invalid `server`: {e}")))?;
        if !matches!(server.scheme_str(), Some("http" | "https")) {
            return Err(unusable(format!("its `server` is `{server}`, which is not an HTTP URL")));
        }
        let mut config = kube::Config::new(server.clone());
        config.default_namespace.clone_from(&selected.namespace);
        config.accept_invalid_certs = cluster["insecure-skip-tls-verify"] == true;
        config.disable_compression = cluster["disable-compression"] == true;
        config.tls_server_name = optional(cluster, "tls-server-name");
        let authority = pem(cluster, "certificate-authority").map_err(unusable)?;
        config.root_cert = authority.map(|pem| authorities(&pem)).transpose().map_err(unusable)?;
        let no_proxy = || unusable("its `proxy-url` is not a valid proxy URL".into());
        let proxy = match text(cluster, "proxy-url") {
            "" => proxy::by_go(&server, proxy::variable),
            url => Some(proxy::named(url, "", &server).ok_or_else(no_proxy)?),
        };
        config.auth_info = AuthInfo {
            impersonate: optional(user, "as"),
            impersonate_uid: optional(user, "as-uid"),
            impersonate_groups: serde_json::from_value(user["as-groups"].clone()).unwrap_or_default(),
            impersonate_user_extra: serde_json::from_value(user["as-user-extra"].clone()).unwrap_or_default(),
            ..AuthInfo::default()
        };
        Ok(ClusterTarget { selected, proxy, config })
    }

    /// Returns the cluster in which kup runs, with the service account of its pod.
    fn inside(mut config: kube::Config) -> ClusterTarget {
        let file = std::mem::take(&mut config.auth_info).token_file;
        let namespace = config.default_namespace.clone();
        let user = json!({ "tokenFile": file });
        let selected = SelectedContext { namespace, user, ..SelectedContext::default() };
        ClusterTarget { selected, proxy: None, config }
    }

    /// Returns the address of the API.
    fn server(&self) -> String {
        self.config.cluster_url.to_string().trim_end_matches('/').to_string()
    }

    /// Returns whether both refer to the same cluster. The users may differ.
    pub(super) fn is_same(&self, other: &ClusterTarget) -> bool {
        self.config.cluster_url == other.config.cluster_url && self.config.root_cert == other.config.root_cert
    }

    /// Gets the credential of the user. An API without TLS gets none, because it could be read on the network.
    async fn credential(&self, asks: bool) -> Result<Credential, ConnectError> {
        if self.config.cluster_url.scheme_str() == Some("http") {
            return Ok(Credential::default());
        }
        let credential = Credential::of(&self.selected, asks).await;
        credential.map_err(|reason| unusable(&self.selected.context, reason))
    }

    /// Creates a client. It presents a client certificate if the user has one. The client reconnects
    /// automatically and never retries a request, because the scheduler is responsible for retries: it
    /// reports them and can stop them.
    pub(super) fn client(&self, identity: Option<&ClientIdentity>) -> Result<kube::Client, ConnectError> {
        let unusable = |reason: String| unusable(&self.selected.context, reason);
        let mut tls = server_certificate::tls(&self.config).map_err(|e| unusable(causes(&e)))?;
        if let Some((certificate, key)) = identity {
            tls.client_auth_cert_resolver = Arc::new(certified(certificate, key).map_err(unusable)?);
        }
        let name = self.config.tls_server_name.clone().map(ServerName::try_from).transpose();
        let name = name.map_err(|e| unusable(format!("invalid `tls-server-name`: {e}")))?;
        let connector = TlsConnector { tls: Arc::new(tls), name, proxy: self.proxy.clone() };
        let headers = self.config.extra_headers_layer().map_err(|e| unusable(causes(&e)))?;
        let login = connector.proxy_authorization(&self.config.cluster_url);
        let with_login = move |mut request: Request<Body>| {
            if let Some(login) = &login {
                request.headers_mut().insert(PROXY_AUTHORIZATION, login.clone());
            }
            request
        };
        let gzip = DecompressionLayer::new().gzip(!self.config.disable_compression);
        let service = ServiceBuilder::new()
            .layer(self.config.base_uri_layer())
            .layer(gzip)
            .layer(headers)
            .map_err(BoxError::from)
            .map_request(with_login)
            .service(connector.client::<Body>(usize::MAX));
        Ok(kube::Client::new(service, self.config.default_namespace.clone()))
    }
}

/// Parses the certificates in a PEM text.
pub(super) fn authorities(pem: &[u8]) -> Result<Vec<Vec<u8>>, String> {
    let read = CertificateDer::pem_slice_iter(pem).map(|one| one.map(|der| der.to_vec()));
    match read.collect::<Result<Vec<_>, _>>() {
        Ok(all) if !all.is_empty() => Ok(all),
        Ok(_) => Err("its certificate authority has no certificate".to_string()),
        Err(e) => Err(format!("its certificate authority is not PEM: {e}")),
    }
}

/// Combines a certificate and its key. The certificate is not validated here, because the API server does
/// that. It also accepts X.509 version 1, which `openssl x509 -req` creates if there is no extension file.
fn certified(certificate: &[u8], key: &[u8]) -> Result<SingleCertAndKey, String> {
    let chain = CertificateDer::pem_slice_iter(certificate).collect::<Result<Vec<_>, _>>();
    let chain = chain.map_err(|e| format!("its client certificate is not PEM: {e}"))?;
    if chain.is_empty() {
        return Err("its client certificate is not PEM".to_string());
    }
    let key = PrivateKeyDer::from_pem_slice(key).map_err(|e| format!("its client key is not PEM: {e}"))?;
    let key = rustls::crypto::ring::sign::any_supported_type(&key)
        .map_err(|e| format!("its client key cannot be used: {e}"))?;
    Ok(SingleCertAndKey::from(CertifiedKey::new(chain, key)))
}

/// Returns the message of an error together with its causes.
fn causes(error: &dyn std::error::Error) -> String {
    let mut text = with_causes(error);
    // Remove the parts that do not help a user: the layer of the client, and the number of the error.
    for layer in ["ServiceError: ", "client error (Connect): ", "client error (SendRequest): "] {
        text = text.replace(layer, "");
    }
    while let Some((start, end)) = text.find(" (os error ").and_then(|i| Some((i, i + text[i..].find(')')?)))
    {
        text.replace_range(start..=end, "");
    }
    text
}
