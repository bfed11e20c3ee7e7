//! Selects the proxy for a host. The environment variables have the same names everywhere, but different
//! meanings. For the API they are interpreted like in Go, and therefore like in `kubectl`. For scripts they
//! are interpreted like in curl.
//!
//! golang.org/x/net/http/httpproxy; curl: lib/url.c, `detect_proxy`, and lib/noproxy.c

use std::net::IpAddr;

use http::Uri;
use hyper_util::client::proxy::matcher::{Intercept, Matcher};

/// Returns an environment variable, or `None` if it is empty or not set.
pub(crate) fn variable(name: &str) -> Option<String> {
    std::env::var(name).ok().filter(|value| !value.is_empty())
}

/// Returns the proxy that Go uses for a URL. The local host needs none. An entry of `NO_PROXY` can contain a port,
/// and one that starts with a dot only matches subdomains.
pub(crate) fn by_go(target: &Uri, variable: impl Fn(&str) -> Option<String>) -> Option<Intercept> {
    let any = |names: [&str; 2]| names.into_iter().find_map(&variable);
    let (proxy, usual) = match target.scheme_str() {
        Some("https") => (any(["HTTPS_PROXY", "https_proxy"])?, 443),
        _ => (any(["HTTP_PROXY", "http_proxy"])?, 80),
    };
    let host = target.host()?.trim_start_matches('[').trim_end_matches(']').to_lowercase();
    let port = target.port_u16().unwrap_or(usual).to_string();
    if host == "localhost" || host.parse().is_ok_and(|address: IpAddr| address.is_loopback()) {
        return None;
    }
    let excluded = any(["NO_PROXY", "no_proxy"]).unwrap_or_default().to_lowercase();
    let mut names = Vec::new();
    for entry in excluded.split(',').map(str::trim) {
        let (name, only) = match entry.rsplit_once(':') {
            // Several colons without brackets mean an IPv6 address.
            Some((name, only)) if !name.contains(':') || name.ends_with(']') => (name, Some(only)),
            _ => (entry, None),
        };
        let name = name.trim_start_matches('[').trim_end_matches(']');
        let name = name.strip_prefix('*').unwrap_or(name);
        if entry == "*" {
            return None;
        } else if only.is_none_or(|only| only == port) && name.strip_prefix('.') != Some(host.as_str()) {
            names.push(name);
        }
    }
    named(&proxy, &names.join(","), target)
}

/// Returns the proxy that curl uses for a URL. `HTTP_PROXY` in upper case is ignored, because a web server
/// can set it from a request header.
pub(crate) fn by_curl(target: &Uri, variable: impl Fn(&str) -> Option<String>) -> Option<Intercept> {
    let own: &[&str] = match target.scheme_str() {
        Some("https") => &["https_proxy", "HTTPS_PROXY"],
        _ => &["http_proxy"],
    };
    let proxy = own.iter().chain(&["all_proxy", "ALL_PROXY"]).find_map(|name| variable(name))?;
    let excluded = ["no_proxy", "NO_PROXY"].into_iter().find_map(&variable).unwrap_or_default();
    if excluded.trim() == "*" {
        return None;
    }
    // If the port is missing, curl uses the SOCKS port, even for an HTTP proxy.
    let (scheme, rest) = proxy.split_once("://").unwrap_or(("http", &proxy));
    let url = format!("{scheme}://{rest}");
    let parsed: Uri = url.parse().ok()?;
    let url = match (parsed.port(), scheme) {
        (None, "http" | "socks5" | "socks5h") => format!("{scheme}://{}:1080", parsed.authority()?),
        _ => url,
    };
    named(&url, &excluded.replace(' ', ","), target)
}

/// Returns the proxy with this URL, unless the target is excluded. Without a scheme it is an HTTP proxy.
pub(crate) fn named(proxy: &str, excluded: &str, target: &Uri) -> Option<Intercept> {
    Matcher::builder().all(proxy).no(excluded).build_lossy().intercept(target)
}

#[cfg(test)]
mod tests {
    use super::*;

    type Rules = fn(&Uri, &dyn Fn(&str) -> Option<String>) -> Option<Intercept>;

    const GO: Rules = |target, variable| by_go(target, variable);
    const CURL: Rules = |target, variable| by_curl(target, variable);

    fn used(rules: Rules, target: &str, environment: &[(&str, &str)]) -> String {
        let variable =
            |name: &str| environment.iter().find(|(n, _)| *n == name).map(|(_, value)| value.to_string());
        rules(&target.parse().unwrap(), &variable)
            .map_or("direct".to_string(), |proxy| proxy.uri().to_string())
    }

    #[test]
    fn the_api_is_reached_by_the_rules_of_go() {
        let with = |target: &str, no_proxy: &str| {
            used(GO, target, &[("HTTPS_PROXY", "10.1.1.1:3128"), ("NO_PROXY", no_proxy)])
        };
        let through = "http://10.1.1.1:3128/";
        for (target, no_proxy, wanted) in [
            ("https://api.example:6443", "", through),
            ("https://localhost:6443", "", "direct"),
            ("https://127.0.0.1:6443", "", "direct"),
            ("https://[::1]:6443", "", "direct"),
            // The address of the proxy does not affect the choice for the target.
            ("https://api.example:6443", "10.0.0.0/8", through),
            ("https://10.2.3.4:6443", "10.0.0.0/8, <local>,", "direct"),
            ("https://10.2.3.4:6443", "10.2.3.4:443", through),
            ("https://10.2.3.4:6443", "10.2.3.4:6443", "direct"),
            ("https://api.example:6443", "example", "direct"),
            ("https://api.example:6443", "EXAMPLE:6443", "direct"),
            ("https://example:6443", ".example", through),
            ("https://a.example:6443", "*.example", "direct"),
            ("https://myexample:6443", "example", through),
            ("https://api.example:6443", "*", "direct"),
            ("https://[fd00::1]:6443", "fd00::/8", "direct"),
            ("http://api.example", "", "direct"),
        ] {
            assert_eq!(with(target, no_proxy), wanted, "{target} {no_proxy}");
        }
    }

    #[test]
    fn scripts_use_the_proxy_that_curl_would() {
        for (target, environment, wanted) in [
            ("https://hooks.example/x", &[("HTTPS_PROXY", "http://p:3128")][..], "http://p:3128/"),
            ("https://hooks.example/x", &[("HTTPS_PROXY", "p")], "http://p:1080/"),
            ("http://hooks.example/x", &[("HTTP_PROXY", "http://p:3128")], "direct"),
            ("http://hooks.example/x", &[("http_proxy", "http://p:3128")], "http://p:3128/"),
            ("http://127.0.0.1/x", &[("http_proxy", "http://p:3128")], "http://p:3128/"),
            ("http://a.b.example/", &[("ALL_PROXY", "http://p:1"), ("no_proxy", "x .b.example")], "direct"),
            ("http://10.1.2.3/", &[("all_proxy", "http://p:1"), ("NO_PROXY", "10.0.0.0/8")], "direct"),
        ] {
            assert_eq!(used(CURL, target, environment), wanted, "{target} {environment:?}");
        }
    }
}
