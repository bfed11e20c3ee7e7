//! `check addresses`: sends a GET request from this machine to each address. A plan sends nothing, and only checks the form of
//! the addresses.

use async_trait::async_trait;
use dsl::value::Value;
use engine::inventory::Inventory;
use engine::problem::Failure;
use runtime::action::{Action, Arguments, Check, Context, Progress};
use runtime::credentials::mask;

use crate::args;
use crate::health::address::ask;
use crate::verb::{Result, needs};

pub use crate::health::address::mistake;

/// The hint for a text that is not an address.
pub const HOW_TO_WRITE: &str = "use a URL such as https://shop.example/healthz; for several URLs, or one \
     with a comma, use a list: [\"https://a.example\", \"https://b.example\"]";

pub(crate) struct CheckAddresses;

#[async_trait]
impl Action for CheckAddresses {
    fn needs_ssh(&self, _: &Arguments, _: &Inventory) -> bool {
        false
    }

    async fn check(&self, cx: &Context) -> Result<Check> {
        if let Some(message) = args::words(cx, "url")?.iter().find_map(|url| mistake(url)) {
            return Err(Failure::last(message).with_hint(HOW_TO_WRITE).for_certain());
        }
        Ok(needs("", ""))
    }

    async fn start(&self, cx: &Context, _: &Value) -> Result<Progress> {
        let urls = args::words(cx, "url")?;
        let Some(http) = &cx.ports.http else {
            return Ok(noted(&format!("simulated, so not sent: GET {}", urls.join(", "))));
        };
        let asks: Vec<_> = urls.iter().map(|url| ask(http.as_ref(), url)).collect();
        let answers = futures::future::join_all(asks).await;
        let failed: Vec<String> = answers.iter().filter_map(|answer| answer.clone().err()).collect();
        if failed.is_empty() {
            return Ok(noted(&answers.into_iter().flatten().collect::<Vec<_>>().join("; ")));
        }
        // The pods behind an address may just be starting.
        Err(Failure::transient(failed.join("; "))
            .with_hint("test it from this machine with `curl --include URL`"))
    }
}

/// The journal stores the result of a step as it is, and an address can have a token.
fn noted(text: &str) -> Progress {
    Progress::Noted(mask(text).into_owned().into())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::fixture::Fixture;
    use crate::verb::texts;

    #[tokio::test]
    async fn refuses_what_is_not_an_address_and_does_not_repeat_a_login() {
        let message = async |url: &str| {
            let cx = Fixture::default().step(&[("url", texts(&[url.to_string()]))]);
            CheckAddresses.check(&cx).await.err().map(|failure| failure.message)
        };
        assert_eq!(message("https://shop.example/healthz?a=b@c").await, None);
        for url in ["shop.example", "ftp://shop.example", "https://", "", "https://a b"] {
            assert_eq!(message(url).await, Some(format!("`{url}` is not an HTTP or HTTPS URL")));
        }
        assert!(!message("https://ops:hunter2@shop.example").await.unwrap().contains("hunter2"));
    }
}
