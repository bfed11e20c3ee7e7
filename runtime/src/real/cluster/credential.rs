//! Credentials for the API: the token, password or certificate of a kubeconfig's user, or a credential from a
//! plugin or an OpenID provider. The order of precedence is that of client-go: rest/transport.go and
//! plugin/pkg/client/auth/exec.

use std::io::IsTerminal;
use std::process::Stdio;
use std::time::Duration;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use http::HeaderValue;
use jiff::{SignedDuration, Timestamp};
use serde_json::{Value as Json, json};
use tokio::io::AsyncReadExt;
use tokio::process::Command;

use super::kubeconfig::{SelectedContext, optional, reason, text};
use super::oidc;
use crate::file;
use crate::hinted_error::HintedError;
use crate::login_state;

/// How long the content of a token file is used before the file is read again.
const TOKEN_FILE_MAX_AGE: SignedDuration = SignedDuration::from_secs(60);

/// How long a run waits for a credential plugin.
const PLUGIN_TIMEOUT: Duration = Duration::from_secs(25);

/// How long kup waits for one before a run, if it cannot prompt. A person may follow a link that it has printed.
const FIRST_LOGIN_TIMEOUT: Duration = Duration::from_secs(120);

/// A certificate with its key, both in PEM.
pub(super) type ClientIdentity = (Vec<u8>, Vec<u8>);

/// The credential of a request.
#[derive(Clone, Debug, Default, PartialEq)]
pub(super) struct Credential {
    /// The `Authorization` header.
    pub(super) header: Option<HeaderValue>,
    /// The client certificate of the user.
    pub(super) identity: Option<ClientIdentity>,
    /// The time when the credential expires.
    pub(super) until: Option<Timestamp>,
}

impl Credential {
    /// Returns whether the credential has expired.
    pub(super) fn has_ended(&self) -> bool {
        self.until.is_some_and(|until| Timestamp::now() >= until)
    }

    /// Gets the credential of a user. A plugin may ask the user to log in only if `asks` is true.
    pub(super) async fn of(selected: &SelectedContext, asks: bool) -> Result<Credential, HintedError> {
        let user = &selected.user;
        let identity = identity(user)?;
        let provider = text(&user["auth-provider"], "name");
        if let "gcp" | "azure" = provider {
            let plugin = if provider == "gcp" { "gke-gcloud-auth-plugin" } else { "kubelogin" };
            return Err(HintedError::new(
                format!("`auth-provider: {provider}` is no longer supported by kubectl or kup"),
                &format!("install `{plugin}` and regenerate the kubeconfig"),
            ));
        }
        let with = |header, until| Ok(Credential { header: Some(header), identity: identity.clone(), until });
        if let Some((token, until)) = token(user)? {
            return with(bearer(&token)?, until);
        }
        let name = text(user, "username");
        let password = text(user, "password");
        if !name.is_empty() || !password.is_empty() {
            return with(basic(name, password), None);
        }
        if provider == "oidc" {
            let (token, until) = oidc::token(&user["auth-provider"]["config"], &selected.file).await?;
            return with(bearer(&token)?, until);
        }
        if !provider.is_empty() {
            return Err(format!("unknown `auth-provider: {provider}`").into());
        }
        // Like client-go, which does not run a plugin if there is a client certificate.
        if identity.is_none() && user["exec"].is_object() {
            return plugin(&user["exec"], &selected.cluster, asks).await;
        }
        Ok(Credential { header: None, identity, until: None })
    }
}

fn bearer(token: &str) -> Result<HeaderValue, String> {
    let header = HeaderValue::from_str(&format!("Bearer {token}"));
    let mut header = header.map_err(|_| "its token contains invalid characters".to_string())?;
    header.set_sensitive(true);
    Ok(header)
}

/// Returns the value of a header for basic authentication.
pub(super) fn basic(user: &str, password: &str) -> HeaderValue {
    let text = format!("Basic {}", STANDARD.encode(format!("{user}:{password}")));
    let mut value = HeaderValue::from_str(&text).expect("base64 has no other characters than a header");
    value.set_sensitive(true);
    value
}

/// A token, and the time when it expires.
pub(super) type ExpiringToken = (String, Option<Timestamp>);

/// Returns the token of a user. The file has precedence, because its content may be renewed.
fn token(user: &Json) -> Result<Option<ExpiringToken>, String> {
    let written = text(user, "token");
    let file = text(user, "tokenFile");
    let fallback = (!written.is_empty()).then(|| (written.to_string(), None));
    if file.is_empty() {
        return Ok(fallback);
    }
    let why = match file::read_text(file.as_ref()).as_deref().map(str::trim) {
        Ok("") => format!("its token file `{file}` is empty"),
        Ok(token) => return Ok(Some((token.to_string(), Some(Timestamp::now() + TOKEN_FILE_MAX_AGE)))),
        Err(e) => format!("cannot read its token file `{file}`: {}", reason(e)),
    };
    fallback.map(Some).ok_or(why)
}

/// Returns the client certificate of a user with its key.
fn identity(user: &Json) -> Result<Option<ClientIdentity>, String> {
    match (pem(user, "client-certificate")?, pem(user, "client-key")?) {
        (Some(certificate), Some(key)) => Ok(Some((certificate, key))),
        (None, None) => Ok(None),
        (Some(_), None) => Err("it has a client certificate but no key".to_string()),
        (None, Some(_)) => Err("it has a client key but no certificate".to_string()),
    }
}

/// Reads a PEM field, which contains either base64 data (`NAME-data`) or the path of a file.
pub(super) fn pem(map: &Json, field: &str) -> Result<Option<Vec<u8>>, String> {
    let data = text(map, &format!("{field}-data"));
    let file = text(map, field);
    if !data.is_empty() {
        let bare: String = data.split_whitespace().collect();
        return STANDARD.decode(bare).map(Some).map_err(|_| format!("its `{field}-data` is not base64"));
    }
    if file.is_empty() {
        return Ok(None);
    }
    let failed = |e| format!("cannot read its {field} `{file}`: {}", reason(&e));
    Ok(Some(file::read_text(file.as_ref()).map_err(failed)?.into_bytes()))
}

/// Runs a credential plugin. <https://kubernetes.io/docs/reference/access-authn-authz/authentication/#client-go-credential-plugins>
async fn plugin(exec: &Json, cluster: &Json, asks: bool) -> Result<Credential, HintedError> {
    let name = text(exec, "command");
    let about = |why: &str| HintedError::from(format!("the credential plugin `{name}` {why}"));
    if name.is_empty() {
        return Err("its `exec` has no `command`".to_string().into());
    }
    let mode = text(exec, "interactiveMode");
    #[expect(
        clippy::disallowed_methods,
        reason = "a plugin must know whether it can ask; this reads nothing"
    )]
    let is_interactive = mode != "Never" && asks && std::io::stdin().is_terminal();
    if mode == "Always" && !is_interactive {
        return Err(
            about("needs an interactive login, but there is no terminal").hint("log in manually first")
        );
    }
    let items = |list: &str| exec[list].as_array().into_iter().flatten();
    let mut command = Command::new(name);
    command.args(items("args").filter_map(Json::as_str));
    command.envs(items("env").map(|one| (text(one, "name"), text(one, "value"))));
    command.env("KUBERNETES_EXEC_INFO", info(exec, cluster, is_interactive)?.to_string());
    command.stdin(if is_interactive { Stdio::inherit() } else { Stdio::null() });
    // Instructions such as the URL for a login help only before the run starts.
    command.stderr(if asks { Stdio::inherit() } else { Stdio::piped() });
    let mut child =
        command.stdout(Stdio::piped()).kill_on_drop(true).spawn().map_err(|e| match e.kind() {
            std::io::ErrorKind::NotFound => {
                let hint: Vec<&str> = text(exec, "installHint").split_whitespace().collect();
                about("is not installed").hint(&hint.join(" "))
            }
            _ => about(&format!("cannot be run: {}", reason(&e))),
        })?;

    // During a run, a plugin that waits for a browser is started again, so that it finds a login from another terminal.
    let mut errors = Vec::new();
    let stderr = child.stderr.take();
    let read = async {
        if let Some(mut stderr) = stderr {
            while stderr.read_buf(&mut errors).await.is_ok_and(|length| length > 0) {
                login_state::set_last_line(last_line(&errors));
            }
        }
    };
    let limit = match (asks, is_interactive) {
        (_, true) => Duration::MAX,
        (true, false) => FIRST_LOGIN_TIMEOUT,
        (false, false) => PLUGIN_TIMEOUT,
    };
    let ended = tokio::time::timeout(limit, async { tokio::join!(child.wait_with_output(), read).0 }).await;
    let said = last_line(&errors);
    let Ok(output) = ended else {
        let problem = about(&format!("is waiting{}{said}", if said.is_empty() { "" } else { ": " }));
        return Err(problem.hint("log in again in another terminal, for example with `kubectl version`"));
    };
    let output = output.map_err(|e| about(&format!("cannot be run: {}", reason(&e))))?;
    if !output.status.success() {
        let code = output.status.code().map_or("a signal".to_string(), |code| format!("exit code {code}"));
        return Err(about(&format!("failed with {code}{}{said}", if said.is_empty() { "" } else { ": " })));
    }
    Ok(parse_credential(&output.stdout, name)?)
}

/// Parses the `ExecCredential` that a plugin has printed.
fn parse_credential(printed: &[u8], plugin: &str) -> Result<Credential, String> {
    let about = |why: &str| format!("the credential plugin `{plugin}` {why}");
    let printed: Json =
        serde_saphyr::from_slice(printed).map_err(|_| about("did not print an ExecCredential"))?;
    let status = &printed["status"];
    let certificate = text(status, "clientCertificateData");
    let key = text(status, "clientKeyData");
    let header = optional(status, "token").map(|token| bearer(&token)).transpose()?;
    if certificate.is_empty() != key.is_empty() {
        return Err(about("returned a certificate without its key, or a key without its certificate"));
    }
    if header.is_none() && certificate.is_empty() {
        return Err(about("returned neither a token nor a certificate"));
    }
    let until = match text(status, "expirationTimestamp") {
        "" => None,
        at => Some(at.parse().map_err(|_| about(&format!("returned the invalid expiration time `{at}`")))?),
    };
    let identity = (!key.is_empty()).then(|| (certificate.as_bytes().to_vec(), key.as_bytes().to_vec()));
    Ok(Credential { header, identity, until })
}

/// Returns the content of `KUBERNETES_EXEC_INFO`, which a plugin reads.
fn info(exec: &Json, cluster: &Json, is_interactive: bool) -> Result<Json, String> {
    let mut spec = json!({ "interactive": is_interactive });
    if exec["provideClusterInfo"] == true {
        let mut details = json!({ "server": text(cluster, "server") });
        for field in ["tls-server-name", "insecure-skip-tls-verify", "proxy-url", "disable-compression"] {
            if let Some(value) = cluster.get(field).filter(|value| !value.is_null()) {
                details[field] = value.clone();
            }
        }
        if let Some(authority) = pem(cluster, "certificate-authority")? {
            details["certificate-authority-data"] = STANDARD.encode(authority).into();
        }
        let own = |one: &&Json| text(one, "name") == "client.authentication.k8s.io/exec";
        let config = cluster["extensions"].as_array().and_then(|all| all.iter().find(own));
        details["config"] = config.map_or(Json::Null, |config| config["extension"].clone());
        spec["cluster"] = details;
    }
    Ok(json!({ "kind": "ExecCredential", "apiVersion": text(exec, "apiVersion"), "spec": spec }))
}

fn last_line(output: &[u8]) -> String {
    String::from_utf8_lossy(output).trim_end().lines().last().unwrap_or_default().trim().to_string()
}
