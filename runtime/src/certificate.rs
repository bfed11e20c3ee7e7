//! Reads the name, the expiry date and the CA flag of a certificate, and explains TLS errors about expired ones.
//! This module verifies nothing: rustls decides what to trust.

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use jiff::Timestamp;
use x509_cert::certificate::{CertificateInner, Raw};
use x509_cert::der::oid::AssociatedOid;
use x509_cert::der::{Decode, Encode};
use x509_cert::ext::pkix::BasicConstraints;

use crate::hinted_error::HintedError;

/// A certificate whose serial number can be longer than RFC 5280 allows. Go and rustls accept those too.
type Certificate = CertificateInner<Raw>;

/// The command that renews expired certificates, as hints quote it. A caller that knows the nodes adds them.
const RENEW_COMMAND: &str = "`kup run std/certs-renew --no-cluster`";

/// Returns how to renew the certificates of a cluster that kup cannot reach.
fn renew_hint() -> String {
    format!(
        "renew kubeadm's certificates over SSH: {RENEW_COMMAND}; k3s and RKE2 renew theirs when they restart"
    )
}

/// Explains an error of rustls about the dates of the API's certificate. Returns `None` for other errors.
pub fn wrong_dates(error: &str) -> Option<HintedError> {
    let time_after = |words: &str| {
        let seconds = error.split_once(words)?.1.split(' ').next()?.parse().ok()?;
        Some(Timestamp::from_second(seconds).ok()?.strftime("%Y-%m-%d %H:%M UTC").to_string())
    };
    if let Some(end) = time_after("certificate is not valid after ") {
        return Some(HintedError::new(format!("its certificate expired on {end}"), &renew_hint()));
    }
    let start = time_after("certificate is not valid before ")?;
    let hint = "check for clock skew between this machine and the control plane nodes";
    Some(HintedError::new(format!("its certificate is not valid before {start}"), hint))
}

/// Explains why the API refuses a client certificate, if it has expired.
pub(crate) fn expired_client(pem: &str, now: Timestamp) -> Option<HintedError> {
    let (user, end) = read(pem).filter(|(_, end)| *end <= now)?;
    let user = user.escape_debug();
    let message = format!(
        "the client certificate for `{user}` in the kubeconfig expired on {}",
        end.strftime("%Y-%m-%d")
    );
    let hint = format!(
        "get a new kubeconfig: an upgrade renews /etc/kubernetes/admin.conf on the control plane nodes, but not its copies. If \
         that file has expired too, run {RENEW_COMMAND}"
    );
    Some(HintedError::new(message, &hint))
}

/// Adds the likely cause to a connection error, if the client certificate has expired. kubeadm issues all certificates together,
/// and an API server that restarts with expired ones exits, because etcd rejects it.
pub(crate) fn silent_server(error: &str, pem: &str, now: Timestamp) -> Option<HintedError> {
    let expired = expired_client(pem, now)?.message;
    let cause = format!("{expired}, so the cluster's certificates may have expired too");
    Some(HintedError::new(error, &cause).hint(&renew_hint()))
}

/// Returns the common name and the expiry date of the first certificate in a PEM text.
pub fn read(pem: &str) -> Option<(String, Timestamp)> {
    let (text, _) = pem.split_once("-----BEGIN CERTIFICATE-----")?.1.split_once('-')?;
    let der = STANDARD.decode(text.split_whitespace().collect::<String>()).ok()?;
    let certificate = Certificate::from_der(&der).ok()?;
    let fields = certificate.tbs_certificate();

    let name = fields.subject().common_name().ok().flatten();
    let end = fields.validity().not_after.to_unix_duration();
    // The last days of the year 9999 mean "never", and are not a `Timestamp`.
    let end = Timestamp::from_second(end.as_secs().cast_signed()).unwrap_or(Timestamp::MAX);
    Some((name.map(|name| name.value().into_owned()).unwrap_or_default(), end))
}

/// Returns the index of the byte that marks a certificate as a CA, or `None` if it is not a CA.
/// <https://www.rfc-editor.org/rfc/rfc5280#section-4.2.1.9>
pub(crate) fn ca_flag_index(der: &[u8]) -> Option<usize> {
    // The flag follows the two-byte headers of an OCTET STRING, a SEQUENCE and a BOOLEAN.
    const HEADERS: usize = 6;
    let certificate = Certificate::from_der(der).ok()?;
    let extensions = certificate.tbs_certificate().extensions()?;
    let value = &extensions.iter().find(|extension| extension.extn_id == BasicConstraints::OID)?.extn_value;
    if !BasicConstraints::from_der(value.as_bytes()).ok()?.ca {
        return None;
    }

    // The parser reports no positions.
    let encoded = value.to_der().ok()?;
    Some(der.windows(encoded.len()).position(|bytes| bytes == encoded)? + HEADERS)
}
