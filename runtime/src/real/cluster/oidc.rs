//! Supports `auth-provider: oidc` in kubeconfigs. An expired id token is exchanged for a new one with the
//! refresh token, and both new tokens are saved in the kubeconfig. Some providers accept each refresh token
//! only once, so a token that is not saved would lock out `kubectl`.
//!
//! client-go: plugin/pkg/client/auth/oidc/oidc.go

use std::os::unix::fs::PermissionsExt;
use std::path::Path;
use std::sync::Arc;

use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use http::Request;
use http::header::{AUTHORIZATION, CONTENT_TYPE};
use jiff::{SignedDuration, Timestamp};
use serde_json::Value as Json;

use super::credential::{ExpiringToken, basic, pem};
use super::kubeconfig::text;
use super::{authorities, server_certificate};
use crate::hinted_error::HintedError;
use crate::port::Shell;
use crate::real::http_client::connector::TlsConnector;
use crate::real::http_client::{self, proxy};
use crate::real::local::LocalHost;
use crate::script::{ScriptAnswer, url_encoded};

/// How long before its expiry a token is replaced, because clocks differ.
const EXPIRY_MARGIN: SignedDuration = SignedDuration::from_secs(10);

/// Returns a valid token and the time when it expires. `file` is the kubeconfig.
pub(super) async fn token(config: &Json, file: &Path) -> Result<ExpiringToken, HintedError> {
    let known = text(config, "id-token");
    if let Some(until) = expiry(known).filter(|until| Timestamp::now() < *until) {
        return Ok((known.to_string(), Some(until)));
    }
    let expired =
        |why: &str| HintedError::new(format!("its ID token has expired, and {why}"), "log in again");
    let refresh = text(config, "refresh-token");
    if refresh.is_empty() {
        return Err(expired("there is no refresh token"));
    }
    let given = exchange(config, refresh).await;
    let given = given.map_err(|why| expired(&format!("the provider did not issue a new one: {why}")))?;
    let id = text(&given, "id_token");
    if id.is_empty() {
        return Err("the provider issued no ID token; log in with the scope `openid`".to_string().into());
    }
    save_tokens(file, &[(known, id), (refresh, text(&given, "refresh_token"))]).await;
    Ok((id.to_string(), expiry(id)))
}

/// Returns the time when a token must be replaced.
fn expiry(token: &str) -> Option<Timestamp> {
    let claims = URL_SAFE_NO_PAD.decode(token.split('.').nth(1)?.trim_end_matches('=')).ok()?;
    let claims: Json = serde_json::from_slice(&claims).ok()?;
    #[expect(clippy::cast_possible_truncation, reason = "a time in seconds that some write as a fraction")]
    let seconds = claims["exp"].as_i64().or_else(|| Some(claims["exp"].as_f64()? as i64))?;
    Timestamp::from_second(seconds).ok()?.checked_sub(EXPIRY_MARGIN).ok()
}

/// Requests new tokens from the provider.
async fn exchange(config: &Json, refresh: &str) -> Result<Json, String> {
    let issuer = text(config, "idp-issuer-url").trim_end_matches('/');
    let found = Request::get(format!("{issuer}/.well-known/openid-configuration")).body(String::new());
    let found = json(ask(config, found).await?)?;
    let endpoint = text(&found, "token_endpoint");
    let id = text(config, "client-id");
    let secret = text(config, "client-secret");
    let form = |fields: &[(&str, &str)]| {
        let fields = fields.iter().map(|(name, value)| format!("{name}={}", url_encoded(value)));
        fields.collect::<Vec<_>>().join("&")
    };
    let grant = [("grant_type", "refresh_token"), ("refresh_token", refresh)];
    // Some providers expect the credentials of the client in the header, others in the form.
    let post = || Request::post(endpoint).header(CONTENT_TYPE, "application/x-www-form-urlencoded");
    let by_header = post().header(AUTHORIZATION, basic(&url_encoded(id), &url_encoded(secret)));
    let first = ask(config, by_header.body(form(&grant))).await?;
    if first.status == 200 {
        return json(first);
    }
    let mut fields = grant.to_vec();
    fields.push(("client_id", id));
    fields.extend((!secret.is_empty()).then_some(("client_secret", secret)));
    json(ask(config, post().body(form(&fields))).await?)
}

fn json(answer: ScriptAnswer) -> Result<Json, String> {
    if answer.status != 200 {
        return Err(format!("HTTP status {}", answer.status));
    }
    serde_json::from_str(&answer.body).map_err(|_| "its response is not JSON".to_string())
}

/// Sends a request to the provider. The kubeconfig can contain its certificate authority.
async fn ask(config: &Json, request: http::Result<Request<String>>) -> Result<ScriptAnswer, String> {
    let request = request.map_err(|e| e.to_string())?;
    let mut trust = kube::Config::new(request.uri().clone());
    trust.root_cert = pem(config, "idp-certificate-authority")?.map(|pem| authorities(&pem)).transpose()?;
    let tls = server_certificate::tls(&trust).map_err(|e| e.to_string())?;
    let proxy = proxy::by_go(request.uri(), proxy::variable);
    http_client::send(TlsConnector { tls: Arc::new(tls), name: None, proxy }, request).await
}

/// Replaces old tokens in a kubeconfig by new ones. Everything else stays unchanged.
async fn save_tokens(file: &Path, tokens: &[(&str, &str)]) {
    let replaced = async {
        let file = std::fs::canonicalize(file)?;
        let mut content = std::fs::read_to_string(&file)?;
        for (old, new) in tokens.iter().filter(|(old, new)| !old.is_empty() && !new.is_empty()) {
            content = content.replace(old, new);
        }
        let mode = std::fs::metadata(&file)?.permissions().mode() & 0o777;
        let written = LocalHost.write(&file.to_string_lossy(), content.as_bytes(), mode).await;
        written.map_err(std::io::Error::other)
    };
    if let Err(e) = replaced.await {
        tracing::warn!("cannot save the new tokens in {}: {e}", file.display());
    }
}
