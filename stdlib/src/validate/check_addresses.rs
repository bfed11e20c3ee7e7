//! `check addresses`: sends a GET request from this machine to each address. A plan sends nothing, and only checks the form of
//! the addresses.

use http::Uri;
use runtime::address::Address;
use runtime::port::HttpClient;

use crate::verb::*;

/// The hint for a text that is not an address.
pub const HOW_TO_WRITE: &str =
    "write it like https://shop.example/healthz, and put commas between several addresses";

/// Returns why kup cannot send requests to an address.
pub fn mistake(url: &str) -> Option<String> {
    let uri = url.parse::<Uri>().unwrap_or_default();
    if Address(url).has_login() {
        return Some("an address in `url` has a login; name one that needs no login".to_string());
    }
    (!matches!(uri.scheme_str(), Some("http" | "https"))).then(|| format!("`{url}` is not an address"))
}

pub(crate) struct CheckAddresses;

#[async_trait]
impl Action for CheckAddresses {
    async fn check(&self, cx: &Context) -> Result<Check> {
        if let Some(message) = args::words(cx, "url")?.iter().find_map(|url| mistake(url)) {
            return Err(Failure::last(message).with_hint(HOW_TO_WRITE).for_certain());
        }
        Ok(needs("", ""))
    }

    async fn start(&self, cx: &Context, _: &Value) -> Result<Progress> {
        let urls = args::words(cx, "url")?;
        let Some(http) = &cx.ports.http else {
            return Ok(Progress::Noted(format!("simulated, so not sent: GET {}", urls.join(", ")).into()));
        };
        let asks: Vec<_> = urls.iter().map(|url| ask(http.as_ref(), url)).collect();
        let answers = futures::future::join_all(asks).await;
        let failed: Vec<String> = answers.iter().filter_map(|answer| answer.clone().err()).collect();
        if failed.is_empty() {
            return Ok(Progress::Noted(answers.into_iter().flatten().collect::<Vec<_>>().join("; ").into()));
        }
        // The pods behind an address may just be starting.
        Err(Failure::transient(failed.join("; ")).with_hint("try it on this machine: curl --include ADDRESS"))
    }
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

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::bench::Bench;

    #[tokio::test]
    async fn refuses_what_is_not_an_address_and_does_not_repeat_a_login() {
        let message = async |url: &str| {
            let cx = Bench::default().step(&[("url", texts(&[url.to_string()]))]);
            CheckAddresses.check(&cx).await.err().map(|failure| failure.message)
        };
        assert_eq!(message("https://shop.example/healthz?a=b@c").await, None);
        for url in ["shop.example", "ftp://shop.example", "https://", "", "https://a b"] {
            assert_eq!(message(url).await, Some(format!("`{url}` is not an address")));
        }
        assert!(!message("https://ops:hunter2@shop.example").await.unwrap().contains("hunter2"));
    }
}
