//! Addresses such as `https://ann:PASSWORD@mirror.example/path`, which can have a login. This is the only place that finds one.
//! A parser of URLs is not enough: it rejects a password with `/` or `#`, and the error would quote it.

use std::fmt;
use std::net::IpAddr;
use std::ops::Range;

use crate::credentials::MASK;

/// The text after the scheme.
const SEPARATOR: &str = "://";

/// An address. It prints `***` instead of its login.
#[derive(Clone, Copy)]
pub struct Address<'t>(pub &'t str);

impl<'t> Address<'t> {
    /// Returns whether it has a password or a token. The user in `ssh://ops@host` is neither.
    pub fn has_login(self) -> bool {
        self.login().is_some()
    }

    /// Returns the same address without a login.
    pub fn without_login(self) -> String {
        match self.login() {
            Some(login) => [&self.0[..login.start], &self.0[login.end + 1..]].concat(),
            None => self.0.to_string(),
        }
    }

    /// Returns the host and the port.
    pub fn server(self) -> &'t str {
        authority(&self.0[self.user().map_or(self.start(), |user| user.end + 1)..])
    }

    /// Returns the host, without the brackets of an IPv6 address.
    pub fn host(self) -> &'t str {
        let server = self.server();
        match server.strip_prefix('[') {
            Some(ipv6) => ipv6.split(']').next().unwrap_or_default(),
            // ssh takes an IPv6 address without brackets, and then without a port.
            None if server.parse::<IpAddr>().is_ok() => server,
            None => server.split(':').next().unwrap_or_default(),
        }
    }

    /// Returns whether it leads to the machine that uses it.
    pub fn is_loopback(self) -> bool {
        self.host() == "localhost" || self.host().parse().is_ok_and(|address: IpAddr| address.is_loopback())
    }

    /// Returns the position after the scheme, which can be missing.
    fn start(self) -> usize {
        self.0.find(SEPARATOR).map_or(0, |at| at + SEPARATOR.len())
    }

    /// Returns the part between the scheme and the `@` before the host.
    fn user(self) -> Option<Range<usize>> {
        let start = self.start();
        let rest = &self.0[start..];
        // If a colon is not followed by a port, it begins a password, which can have any character.
        let server = authority(rest).rsplit('@').next().unwrap_or_default();
        let is_port = |text: &str| text.bytes().all(|byte| byte.is_ascii_digit());
        let is_cut = !server.starts_with('[') && server.split_once(':').is_some_and(|(_, end)| !is_port(end));
        let at = if is_cut { rest.rfind('@')? } else { authority(rest).rfind('@')? };
        let is_digest_of_image = rest[at..].starts_with("@sha256:");
        (!is_digest_of_image).then_some(start..start + at)
    }

    fn login(self) -> Option<Range<usize>> {
        let user = self.user()?;
        // With HTTP, a user without a password is usually a token.
        let scheme = self.0[..user.start].to_ascii_lowercase();
        let is_http = scheme.ends_with("http://") || scheme.ends_with("https://");
        (is_http || self.0[user.clone()].contains(':')).then_some(user)
    }
}

impl fmt::Display for Address<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.login() {
            Some(login) => write!(f, "{}{MASK}{}", &self.0[..login.start], &self.0[login.end..]),
            None => f.write_str(self.0),
        }
    }
}

/// Returns the text before a path, a query or a fragment.
fn authority(text: &str) -> &str {
    text.split(['/', '?', '#']).next().unwrap_or_default()
}

/// Returns whether any address in a text has a login.
pub fn contains_login(text: &str) -> bool {
    logins(text).next().is_some()
}

/// Returns the positions of all logins in a text.
pub(crate) fn logins(text: &str) -> impl Iterator<Item = Range<usize>> {
    text.match_indices(SEPARATOR).filter_map(move |(at, _)| {
        let start = text[..at].trim_end_matches(|c: char| c.is_ascii_alphabetic()).len();
        let after = at + SEPARATOR.len();
        let address = &text[start..after + length(&text[after..])];
        let login = Address(address).login().filter(|login| !is_placeholder(&address[login.clone()]))?;
        Some(start + login.start..start + login.end)
    })
}

/// Returns how much of a text belongs to the address whose scheme is before it.
fn length(text: &str) -> usize {
    let is_end = |(at, c): &(usize, char)| match c {
        '"' | '`' | '<' | '>' => true,
        // A shell writes an apostrophe as `'\''`.
        '\\' => !text[*at..].starts_with(r"\'"),
        ':' => text[*at..].starts_with(SEPARATOR),
        _ => c.is_whitespace() || c.is_control(),
    };
    text.char_indices().find(is_end).map_or(text.len(), |(at, _)| at)
}

/// Returns whether a login gets its password from a variable or a command. The reviewer of a plan must see these.
fn is_placeholder(login: &str) -> bool {
    let password = login.split_once(':').map_or(login, |(_, password)| password);
    let is_name = |name: &str| name.chars().all(|c| c.is_ascii_uppercase() || c == '_');
    password == MASK
        || password.contains("${")
        || password.contains("$(")
        || password.strip_prefix('$').is_some_and(is_name)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::credentials::mask;

    #[test]
    fn finds_the_host_in_both_families() {
        for (text, host, is_loopback) in [
            ("https://10.0.0.1:2379/x", "10.0.0.1", false),
            ("https://[::1]:2379", "::1", true),
            ("https://localhost", "localhost", true),
            ("ssh://ops@[fd00::1]:22", "fd00::1", false),
            ("ops@fd00::1", "fd00::1", false),
        ] {
            assert_eq!((Address(text).host(), Address(text).is_loopback()), (host, is_loopback), "{text}");
        }
    }

    #[test]
    fn a_login_is_found_with_any_password() {
        for login in
            ["ann:pw", "token", ":pw", "ann:p@ss", "ann:a/b", "ann:a#b?c", "a@b.example:x/y", "ann:ü'$1"]
        {
            let text = format!("https://{login}@api:6443/core:/stable:");
            let address = Address(&text);
            assert_eq!(address.to_string(), "https://***@api:6443/core:/stable:");
            assert_eq!(address.without_login(), "https://api:6443/core:/stable:");
            assert_eq!(address.server(), "api:6443");
            assert_eq!(mask(&format!("[\"{text},{text}\"]")), format!("[\"{address},{address}\"]"));
        }
        assert_eq!(Address("ops:pw@w1").to_string(), "***@w1");
        assert_eq!(Address("https://ann:p@ss@api:6443/k8s/a@b").without_login(), "https://api:6443/k8s/a@b");
    }

    #[test]
    fn other_texts_stay_as_they_are() {
        for text in [
            "ssh://ops@[fd00::1]:22",
            "https://git.example:8443/books@v1",
            "https://[fd00::1]/a@b",
            "https://shop.example?to=a@b",
            "docker://nginx:stable@sha256:0a",
            "https://shop.example belongs to ann@shop.example",
            r#"{"a":"https://shop.example\nann@b"}"#,
            "curl https://ann:$TOKEN@a https://ann:${token}@a https://ann:$(pass)@a",
        ] {
            assert_eq!(mask(text), text);
        }
    }
}
