//! Asks an address of an application whether it answers.

use http::Uri;
use runtime::address::Address;
use runtime::port::HttpClient;

/// Returns why kup cannot send requests to an address.
pub fn mistake(url: &str) -> Option<String> {
    let uri = url.parse::<Uri>().unwrap_or_default();
    if Address(url).has_login() {
        return Some("an address in `url` has a login; name one that needs no login".to_string());
    }
    // A query can name a further address.
    let path = url.split('?').next().unwrap_or_default();
    if path
        .split([',', ';', ' '])
        .skip(1)
        .any(|rest| rest.starts_with("http://") || rest.starts_with("https://"))
    {
        return Some(format!("`{url}` is more than one address"));
    }
    (!matches!(uri.scheme_str(), Some("http" | "https"))).then(|| format!("`{url}` is not an address"))
}

/// Describes the answer of an address. As for a probe of Kubernetes, a status from 200 to 399 is a success.
pub(crate) async fn ask(http: &dyn HttpClient, url: &str) -> Result<String, String> {
    let mut answer = http.send("GET", url, &[], "").await;
    // The client reads no large page, and only the status is needed.
    if answer.error.contains("length limit") {
        answer = http.send("HEAD", url, &[], "").await;
    }
    match answer.status {
        0 => Err(format!("{url} does not answer: {}", answer.error)),
        status @ 200..400 => Ok(format!("{url} answers {status}")),
        status => Err(format!("{url} answers {status}")),
    }
}
