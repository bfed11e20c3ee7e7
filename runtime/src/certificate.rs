//! Reads the name and the end of a certificate, and explains an error of TLS about an expired one.
//!
//! The parser verifies nothing: rustls decides what to trust. If kup needs a third field, use the `x509-cert`
//! crate instead.

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use jiff::Timestamp;
use jiff::civil::DateTime;
use jiff::tz::TimeZone;

use crate::hinted_error::Hinted;

/// The command that renews expired certificates, as hints quote it. A caller that knows the nodes adds them.
const RENEW_COMMAND: &str = "`kup run std/certs-renew --no-cluster`";

/// Returns how to renew the certificates of a cluster that kup cannot reach.
fn renew_hint() -> String {
    format!(
        "renew kubeadm's certificates over SSH: {RENEW_COMMAND}; k3s and RKE2 renew theirs when they restart"
    )
}

/// Explains an error of rustls about the dates of the API's certificate. Returns `None` for other errors.
pub fn wrong_dates(error: &str) -> Option<Hinted> {
    let time_after = |words: &str| {
        let seconds = error.split_once(words)?.1.split(' ').next()?.parse().ok()?;
        Some(Timestamp::from_second(seconds).ok()?.strftime("%Y-%m-%d %H:%M UTC").to_string())
    };
    if let Some(end) = time_after("certificate is not valid after ") {
        return Some(Hinted::new(format!("its certificate expired on {end}"), &renew_hint()));
    }
    let start = time_after("certificate is not valid before ")?;
    let hint = "check for clock skew between this machine and the control plane nodes";
    Some(Hinted::new(format!("its certificate is not valid before {start}"), hint))
}

/// Explains why the API refuses a client certificate, if it has expired.
pub(crate) fn expired_client(pem: &str, now: Timestamp) -> Option<Hinted> {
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
    Some(Hinted::new(message, &hint))
}

/// Adds the likely cause to a connection error, if the client certificate has expired. kubeadm issues all certificates together,
/// and an API server that restarts with expired ones exits, because etcd rejects it.
pub(crate) fn silent_server(error: &str, pem: &str, now: Timestamp) -> Option<Hinted> {
    let expired = expired_client(pem, now)?.message;
    let cause = format!("{expired}, so the cluster's certificates may have expired too");
    Some(Hinted::new(error, &cause).hint(&renew_hint()))
}

/// Returns the common name and the end of the first certificate in a PEM text (RFC 5280, 4.1).
pub fn read(pem: &str) -> Option<(String, Timestamp)> {
    const VERSION: u8 = 0xa0;
    const UTC_TIME: u8 = 0x17;
    const COMMON_NAME: &[u8] = &[0x55, 4, 3];
    let (text, _) = pem.split_once("-----BEGIN CERTIFICATE-----")?.1.split_once('-')?;
    let der = STANDARD.decode(text.split_whitespace().collect::<String>()).ok()?;
    let (_, certificate) = elements(&der).next()?;
    let (_, signed) = elements(certificate).next()?;
    // The serial number, the algorithm and the issuer come first.
    let mut fields = elements(signed).filter(|(tag, _)| *tag != VERSION).skip(3);
    let validity = fields.next()?.1;
    let subject = fields.next()?.1;
    let (tag, end) = elements(validity).nth(1)?;
    let end = str::from_utf8(end).ok()?;
    let century = match tag {
        UTC_TIME if end < "50" => "20",
        UTC_TIME => "19",
        _ => "",
    };
    let end = DateTime::strptime("%Y%m%d%H%M%SZ", format!("{century}{end}")).ok()?;
    // The last days of the year 9999 mean "never", and are not a `Timestamp`.
    let end = TimeZone::UTC.to_timestamp(end).unwrap_or(Timestamp::MAX);
    let name = elements(subject).flat_map(|(_, set)| elements(set)).find_map(|(_, pair)| {
        let mut pair = elements(pair);
        pair.next().filter(|(_, id)| *id == COMMON_NAME).and(pair.next())
    });
    Some((name.map(|(_, name)| String::from_utf8_lossy(name).into_owned()).unwrap_or_default(), end))
}

/// Splits DER into its elements, each with its tag. Ends at the first incomplete one.
fn elements(mut der: &[u8]) -> impl Iterator<Item = (u8, &[u8])> {
    std::iter::from_fn(move || {
        let [tag, first, rest @ ..] = der else { return None };
        let (length, rest) = match first.checked_sub(0x80) {
            None => (usize::from(*first), rest),
            Some(count) => {
                let (bytes, rest) = rest.split_at_checked(count.into())?;
                (bytes.iter().fold(0, |length, byte| (length << 8) | usize::from(*byte)), rest)
            }
        };
        let (content, rest) = rest.split_at_checked(length)?;
        der = rest;
        Some((*tag, content))
    })
}
