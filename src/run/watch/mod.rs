//! The web server of `kup watch`. It serves the page of one run on this machine, and accepts nothing. The address
//! contains a random key, so that other users of the machine cannot read the page.

use std::future::ready;
use std::sync::Arc;

use axum::Router;
use axum::extract::Request;
use axum::http::{Method, StatusCode, header};
use axum::response::{IntoResponse, Response};
use tokio::net::TcpListener;

const SCRIPT: &str = include_str!("live.js");

/// A page with the tag of its content.
pub(crate) struct TaggedPage {
    /// The text in quotes that changes with the content.
    pub(crate) tag: String,
    /// The content.
    pub(crate) html: String,
}

/// Returns the newest page, or `None` if this tag is still the newest. An error is a text for the reader.
pub(crate) type NewestPage = dyn Fn(&str) -> Result<Option<TaggedPage>, String> + Send + Sync;

/// Serves the page at `/KEY/` until the process ends.
pub(crate) async fn serve(listener: TcpListener, key: String, newest: Arc<NewestPage>) {
    let router =
        Router::new().fallback(move |request: Request| ready(answer(&key, newest.as_ref(), &request)));
    drop(axum::serve(listener, router).await);
}

fn answer(key: &str, newest: &NewestPage, request: &Request) -> Response {
    // A foreign web page can let its own name lead to this address. The browser would then let it read the answers,
    // but it still sends the foreign name.
    let host = sent(request, header::HOST).split(':').next().unwrap_or_default();
    if !["127.0.0.1", "localhost"].contains(&host) {
        return (StatusCode::FORBIDDEN, "open the URL printed by `kup watch`\n").into_response();
    }
    if request.method() != Method::GET {
        let allowed = [(header::ALLOW, "GET")];
        return (StatusCode::METHOD_NOT_ALLOWED, allowed, "this page is read-only\n").into_response();
    }

    match request.uri().path().strip_prefix('/').and_then(|path| path.strip_prefix(key)) {
        Some("/") => page(newest, sent(request, header::IF_NONE_MATCH)),
        Some("/live.js") => {
            ([(header::CONTENT_TYPE, "text/javascript; charset=utf-8")], SCRIPT).into_response()
        }
        Some(_) | None => {
            (StatusCode::NOT_FOUND, "open the full URL printed by `kup watch`\n").into_response()
        }
    }
}

/// Answers with the newest page, unless the browser has it already.
fn page(newest: &NewestPage, known_tag: &str) -> Response {
    match newest(known_tag) {
        Ok(Some(TaggedPage { tag, html })) => {
            let headers = [
                (header::CONTENT_TYPE, "text/html; charset=utf-8"),
                (header::ETAG, tag.as_str()),
                (header::CACHE_CONTROL, "no-store"),
                (header::X_FRAME_OPTIONS, "DENY"),
            ];
            (headers, html).into_response()
        }
        Ok(None) => StatusCode::NOT_MODIFIED.into_response(),
        Err(why) => (StatusCode::INTERNAL_SERVER_ERROR, why).into_response(),
    }
}

/// Returns a header of a request. It is empty if it is missing.
fn sent(request: &Request, name: header::HeaderName) -> &str {
    request.headers().get(name).and_then(|value| value.to_str().ok()).unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use axum::body::Body;

    use super::*;

    /// Returns the status of the answer to a request with these headers.
    fn status(method: &str, path: &str, headers: &[(&str, &str)]) -> u16 {
        let newest = |seen: &str| match seen {
            "\"2\"" => Ok(None),
            "\"broken\"" => Err("the journal is damaged".to_string()),
            _ => Ok(Some(TaggedPage { tag: "\"2\"".to_string(), html: "<p>".to_string() })),
        };
        let mut request = Request::new(Body::empty());
        *request.method_mut() = method.parse().unwrap();
        *request.uri_mut() = path.parse().unwrap();
        for (name, value) in headers {
            let name: header::HeaderName = name.parse().unwrap();
            request.headers_mut().insert(name, value.parse().unwrap());
        }
        answer("KEY", &newest, &request).status().as_u16()
    }

    #[test]
    fn only_a_reader_on_this_machine_who_knows_the_address_gets_the_page() {
        let here = ("host", "localhost:8080");
        assert_eq!(status("GET", "/KEY/", &[here]), 200);
        assert_eq!(status("GET", "/KEY/live.js", &[here]), 200);
        assert_eq!(status("GET", "/KEY/", &[("host", "127.0.0.1:1")]), 200);
        for host in ["evil.example:8080", "localhost.evil.example", "127.0.0.1.evil.example", ""] {
            assert_eq!(status("GET", "/KEY/", &[("host", host)]), 403, "{host}");
        }
        assert_eq!(status("GET", "/KEY/", &[]), 403);
        for path in ["/", "/KEY", "/key/", "/OTHER/", "/KEY/x", "/KEY//"] {
            assert_eq!(status("GET", path, &[here]), 404, "{path}");
        }
        for method in ["POST", "PUT", "DELETE", "HEAD", "OPTIONS"] {
            assert_eq!(status(method, "/KEY/", &[here]), 405, "{method}");
        }
    }

    #[test]
    fn a_reader_gets_a_page_only_if_it_is_new() {
        let seen = |tag| status("GET", "/KEY/", &[("host", "localhost"), ("if-none-match", tag)]);
        assert_eq!((seen("\"1\""), seen("\"2\""), seen("\"broken\"")), (200, 304, 500));
    }
}
