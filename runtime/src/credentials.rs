//! Finds passwords and tokens in command lines and in the queries of addresses, by their usual forms. The text can be quoted for a
//! shell, for a playbook or for JSON. A value from a variable or a command is not a password: the reviewer of a plan must see it.

use std::ops::Range;

use crate::secret::MASK;

/// The ends of the names of credentials, in small letters and with `-` for `_`.
const NAMES: [&str; 12] = [
    "token",
    "password",
    "passwd",
    "passphrase",
    "apikey",
    "api-key",
    "auth-key",
    "access-key",
    "secret-key",
    "client-secret",
    "bearer",
    "authorization",
];

/// Further names in a query. As options, they usually name a file or an object.
const IN_QUERIES: [&str; 7] = ["key", "secret", "auth", "pass", "pwd", "sig", "signature"];

/// The words of the header `Authorization` before its value.
const SCHEMES: [&str; 5] = ["bearer ", "basic ", "token ", "apikey ", "digest "];

/// The options of curl whose value is a form.
const FORM_OPTIONS: [&str; 6] = ["-d", "-F", "--data", "--data-raw", "--data-urlencode", "--form"];

/// How far before a value kup looks for its name.
const REACH: usize = 200;

/// Where a value ends.
#[derive(Clone, Copy, PartialEq)]
enum End {
    Word,
    Quote,
    Query,
}

/// Returns the positions of all credentials in a text, in their order.
pub(crate) fn positions(text: &str) -> Vec<Range<usize>> {
    let bytes = text.as_bytes();
    let mut found: Vec<Range<usize>> = Vec::new();
    for at in 1..bytes.len() {
        let may_end_name = match bytes[at] {
            b'=' | b':' => true,
            // The last letters of `NAMES`, and that of `sshpass -p`. Most spaces need no closer look.
            b' ' => matches!(bytes[at - 1], b'n' | b'd' | b'e' | b'y' | b't' | b'r' | b'p'),
            _ => false,
        };
        if may_end_name && found.last().is_none_or(|last| at >= last.end) {
            found.extend(after(text, at));
        }
    }
    found
}

/// Returns the credential that follows a `=`, a `:` or a space.
fn after(text: &str, sign: usize) -> Option<Range<usize>> {
    let head = &text[text.floor_char_boundary(sign.saturating_sub(REACH))..sign];
    let before = head.trim_end_matches(|c: char| c.is_ascii_alphanumeric() || matches!(c, '-' | '_'));
    let name = &head[before.len()..];
    let start = sign + 1;

    match text.as_bytes()[sign] {
        // In a manual, `--token FILE` has no value.
        b' ' if name.starts_with("--") && is_credential(name) => {
            word(text, start).filter(|at| !text[at.clone()].bytes().all(|byte| byte.is_ascii_uppercase()))
        }
        b' ' if head.ends_with("sshpass -p") => word(text, start),
        b'=' if is_in_query(before) && !name.is_empty() => {
            let is_secret = is_credential(name) || IN_QUERIES.iter().any(|known| ends_with_word(name, known));
            if is_secret { value(text, start, End::Query) } else { None }
        }
        b'=' if is_credential(name) || name.ends_with("_SECRET") => {
            let is_variable =
                !name.contains(|c: char| c.is_ascii_lowercase()) && last_word(before) != "--set";
            if name.starts_with("--") || is_variable {
                word(text, start)
            } else if FORM_OPTIONS.contains(&last_word(before)) {
                value(text, start, End::Query)
            } else {
                None
            }
        }
        b':' if is_credential(name) && is_header(before, name) => header(text, start),
        b':' if head.ends_with('"') => field(text, head, start),
        b':' => password(text, head, start),
        _ => None,
    }
}

fn is_credential(name: &str) -> bool {
    let same = |(own, known): (u8, u8)| own.to_ascii_lowercase() == known || (own == b'_' && known == b'-');
    let ends_with =
        |known: &&str| name.len() >= known.len() && name.bytes().rev().zip(known.bytes().rev()).all(same);
    NAMES.iter().any(ends_with)
}

fn ends_with_word(name: &str, word: &str) -> bool {
    name.rsplit(['-', '_']).next().is_some_and(|last| last.eq_ignore_ascii_case(word))
}

fn is_in_query(before: &str) -> bool {
    before.ends_with(['?', '&']) || before.ends_with("&amp;")
}

/// A message such as `bootstrap-token: not found` has no header.
fn is_header(before: &str, name: &str) -> bool {
    matches!(last_word(before), "-H" | "--header" | "--header=")
        || name.starts_with("-H")
        || name.eq_ignore_ascii_case("authorization")
        || (before.ends_with(['"', '\'']) && name.starts_with("X-"))
}

/// Returns the word before a place, and before the quotes that open there.
fn last_word(before: &str) -> &str {
    let before = before.trim_end_matches(['"', '\'', '\\', ' ']);
    before.rsplit([' ', '"', '\'', '`']).next().unwrap_or_default()
}

fn header(text: &str, start: usize) -> Option<Range<usize>> {
    let rest = text[start..].trim_start_matches(' ');
    let is_first =
        |scheme: &&str| rest.get(..scheme.len()).is_some_and(|own| own.eq_ignore_ascii_case(scheme));
    let scheme = SCHEMES.into_iter().find(is_first).unwrap_or_default();
    value(text, text.len() - rest.len() + scheme.len(), End::Word)
}

/// Returns the value of a field in `'{"password": "..."}'`. Without the apostrophe, the JSON is kup's own output.
fn field(text: &str, head: &str, start: usize) -> Option<Range<usize>> {
    let open = head.rfind("'{")?;
    if head[open..].contains("}'") || !is_credential(head.trim_end_matches(['"', '\\'])) {
        return None;
    }
    word(text, text.len() - text[start..].trim_start_matches(' ').len())
}

/// Returns the password in `-u USER:PASSWORD`. In `docker run -u 1000:1000` and `date -u +%H:%M`, there is no user.
fn password(text: &str, head: &str, start: usize) -> Option<Range<usize>> {
    let before = head.trim_end_matches(|c: char| c.is_ascii_alphanumeric() || "-_.@${}".contains(c));
    let user = &head[before.len()..];
    let option = last_word(before);
    let is_joined = user.starts_with("-u") && before.ends_with(' ');
    let is_short = option.strip_prefix('-').is_some_and(|letters| {
        letters.len() <= 5 && letters.ends_with('u') && letters.chars().all(|c| c.is_ascii_alphabetic())
    });
    let is_long = matches!(option.trim_end_matches('='), "--user" | "--proxy-user" | "--auth");
    let is_group = ["docker ", "podman ", "nerdctl ", "ctr "].iter().any(|program| before.contains(program));
    if !(is_joined || is_short || is_long) || user.starts_with(|c: char| c.is_ascii_digit()) || is_group {
        return None;
    }

    if before.ends_with(['"', '\'']) { value(text, start, End::Quote) } else { word(text, start) }
}

/// Returns a value that can have quotes.
fn word(text: &str, start: usize) -> Option<Range<usize>> {
    let rest = text[start..].trim_start_matches(['"', '\'', '\\']);
    let quotes = &text[start..text.len() - rest.len()];
    if quotes.is_empty() {
        return value(text, start, End::Word);
    }

    // The quote can also be the end of a text: for a shell, or in JSON.
    let opens = !quotes.ends_with('\\') && !rest.starts_with([' ', ',', ':', ']', '}']);
    if opens { value(text, start + quotes.len(), End::Quote) } else { None }
}

fn value(text: &str, start: usize, end: End) -> Option<Range<usize>> {
    let is_end = |c: char| match c {
        '"' | '\'' | '\\' | '`' => true,
        ' ' | ';' | '&' | '|' | '<' | '>' | ')' => end != End::Quote,
        '#' | ',' => end == End::Query,
        _ => c.is_control(),
    };
    let rest = &text[start..];
    let value = &rest[..rest.find(is_end).unwrap_or(rest.len())];

    let elsewhere =
        ["$", "{", "‹", "@", "-", "./", "//", "~/", "/etc/", "/run/", "/var/", "env(", "file(", "command("];
    let is_elsewhere = elsewhere.iter().any(|begin| value.starts_with(begin)) || value.contains("$(");
    let is_secret = value.len() >= 3 && ![MASK, "true", "false", "none"].contains(&value) && !is_elsewhere;
    is_secret.then(|| start..start + value.len())
}

#[cfg(test)]
mod tests {
    use crate::address::mask_logins;

    #[test]
    fn each_usual_form_is_masked_in_each_kind_of_quotes() {
        for line in [
            "curl -u ops:hunter2 https://lb.example",
            "curl -sSu 'ops:hunter2 hunter2' https://lb.example",
            "curl -uops:hunter2",
            "curl --user=ops@example.com:hunter2",
            "curl -H \"Authorization: Bearer hunter2\" x",
            "curl -H 'X-Api-Key: hunter2' x",
            "curl -H 'PRIVATE-TOKEN:hunter2' x",
            "https://shop.example/?a=b&access_token=hunter2&c=d",
            "https://shop.example/?sig=hunter2",
            "lbctl --password hunter2 disable",
            "lbctl --api-key=\"hunter2\" disable",
            "LB_TOKEN=hunter2 lbctl",
            "sshpass -p hunter2 ssh lb",
            "curl -d password=hunter2 x",
            "curl -d '{\"user\": \"ops\", \"password\": \"hunter2\"}' x",
        ] {
            let expected = line.replace("hunter2 hunter2", "***").replace("hunter2", "***");
            let quotes: [fn(&str) -> String; 3] = [
                |line| line.to_string(),
                |line| serde_json::json!({ "a": line, "b": 1 }).to_string(),
                |line| format!("--set 'a={}'", line.replace('\'', r"'\''")),
            ];
            for quoted in quotes {
                assert_eq!(mask_logins(&quoted(line)), quoted(&expected));
                assert_eq!(mask_logins(&quoted(&expected)), quoted(&expected));
            }
        }
    }

    #[test]
    fn other_texts_stay_as_they_are() {
        for text in [
            "curl -u ops:$PASSWORD -H \"Authorization: Bearer ${TOKEN}\" 'https://a?token=$(pass a)'",
            "docker run -u app:staff a; date -u +%H:%M; journalctl -u kubelet",
            "--set token=env(TOKEN) --set token=plain --sudo-password 'file(/a)' stdin=token",
            "--token-auth-file=/a --enable-bootstrap-token=true",
            "kube-system/bootstrap-token: not found",
            r#"{"a":"x --token=","token":"plain","b":["https://a?token=",123456]}"#,
        ] {
            assert_eq!(mask_logins(text), text);
        }
    }
}
