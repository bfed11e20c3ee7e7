//! Asks an address of a workload whether it answers.

use http::Uri;
use runtime::address::Address;
use runtime::port::HttpClient;

/// Returns why kup cannot send requests to an address.
pub fn mistake(url: &str) -> Option<String> {
    let uri = url.parse::<Uri>().unwrap_or_default();
    if Address(url).has_login() {
        return Some("a URL in `url` contains credentials; use one that needs no authentication".to_string());
    }
    // A query can name a further address.
    let path = url.split('?').next().unwrap_or_default();
    if path
        .split([',', ';', ' '])
        .skip(1)
        .any(|rest| rest.starts_with("http://") || rest.starts_with("https://"))
    {
        return Some(format!("`{url}` contains more than one URL"));
    }
    (!matches!(uri.scheme_str(), Some("http" | "https")))
        .then(|| format!("`{url}` is not an HTTP or HTTPS URL"))
}

/// Describes the answer of an address. As for a probe of Kubernetes, a status from 200 to 399 is a success.
pub(crate) async fn ask(http: &dyn HttpClient, url: &str) -> Result<String, String> {
    let mut answer = http.send("GET", url, &[], "").await;
    // The client reads no large page, and only the status is needed.
    if answer.error.contains("length limit") {
        answer = http.send("HEAD", url, &[], "").await;
    }
    match answer.status {
        0 => Err(format!("{url} is unreachable: {}", answer.error)),
        status @ 200..400 => Ok(format!("{url} returned HTTP {status}")),
        status => Err(format!("{url} returned HTTP {status}")),
    }
}
