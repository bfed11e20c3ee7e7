//! Which names announce a credential, and which values are not one.

/// What a name says about its value.
#[derive(Clone, Copy, PartialEq)]
pub(super) enum Kind {
    /// It is a password, which can consist of ordinary words.
    Password,
    /// It is a token or a key.
    Token,
    /// It is a credential in a config file. Elsewhere, it usually names an object or a method.
    Ambiguous,
}

/// The endings of names, in lowercase and without `-` and `_`. The first match counts.
const ENDINGS: [(Option<Kind>, &[&str]); 4] = [
    (
        None,
        &[
            "nopasswd",
            "chpasswd",
            "htpasswd",
            "existingsecret",
            "pullsecret",
            "tlssecret",
            "certsecret",
            "existingsecretkey",
        ],
    ),
    (
        Some(Kind::Password),
        &[
            "password",
            "passwd",
            "passphrase",
            "authpass",
            "requirepass",
            "masterauth",
            "sshpass",
            "dbpass",
            "becomepass",
            "bindpw",
            "mysqlpwd",
        ],
    ),
    (
        Some(Kind::Token),
        &[
            "token",
            "bearer",
            "authorization",
            "apikey",
            "authkey",
            "accesskey",
            "accountkey",
            "secretkey",
            "privatekey",
            "presharedkey",
            "encryptionkey",
            "certificatekey",
            "keydata",
            "clientsecret",
            "tokensecret",
            "credentialsecret",
            "dockerconfigjson",
        ],
    ),
    (Some(Kind::Ambiguous), &["secret", "auth", "shadow"]),
];

/// Switches, types, and the first words of messages such as `token: not found`.
const ORDINARY: &str = "true false yes no on off none null nil enabled disabled required optional string own files compat \
                        a an the is not cannot could unable failed error eof expired invalid valid missing unknown empty \
                        unauthorized forbidden denied permission authentication timeout ok done created deleted changed \
                        unchanged updated rotated redacted [redacted] data+omitted";

/// The beginnings of values that come from elsewhere. The reviewer of a plan must see these.
const REFERENCES: [&str; 13] =
    ["${", "{", "‹", "./", "../", "~/", "env(", "file(", "command(", "***", "...", "%s", "(sensitive"];

pub(super) fn kind(name: &str) -> Option<Kind> {
    for (kind, endings) in ENDINGS {
        if endings.iter().any(|ending| ends_with(name, ending)) {
            let is_variable = name.ends_with("_SECRET");
            return if is_variable { kind.and(Some(Kind::Token)) } else { kind };
        }
    }
    name.ends_with("_PASS").then_some(Kind::Password)
}

fn ends_with(name: &str, ending: &str) -> bool {
    let mut letters = name.bytes().rev().filter(|byte| !matches!(byte, b'-' | b'_'));
    ending.bytes().rev().all(|wanted| letters.next().is_some_and(|own| own.to_ascii_lowercase() == wanted))
}

/// Returns whether a file or a field with this name is a credential as a whole.
pub fn is_credential_name(name: &str) -> bool {
    let name = name.trim_end_matches(".value").trim_end_matches(['"', '\'', ']']);
    kind(name).is_some() || name.ends_with("htpasswd")
}

/// Returns whether the value of a credential's name can be the credential itself.
pub(super) fn is_literal(value: &str) -> bool {
    let is_ordinary =
        ORDINARY.split(' ').any(|word| word.eq_ignore_ascii_case(value.trim_end_matches(['.', ',', ':'])));
    let is_placeholder =
        value.starts_with('<') && (value.ends_with('>') || value[1..].chars().all(char::is_alphabetic));
    let is_reference = REFERENCES.iter().any(|start| value.starts_with(start)) || value.contains("$(");
    let is_harmless =
        is_ordinary || is_placeholder || is_reference || is_variable(value) || is_location(value);
    value.contains(char::is_alphanumeric) && !is_harmless
}

fn is_variable(value: &str) -> bool {
    let Some(name) = value.strip_prefix('$') else { return false };
    name.chars().all(|c| c.is_ascii_uppercase() || c.is_ascii_digit() || c == '_')
        || name.chars().all(|c| c.is_ascii_lowercase() || c == '_')
}

/// Returns whether a value is a path or a URL. Base64 can also start with a slash.
fn is_location(value: &str) -> bool {
    let directory = value.strip_prefix('/').and_then(|path| path.split_once('/'));
    directory.is_some_and(|(name, _)| name.len() > 2 && name.bytes().all(|byte| byte.is_ascii_lowercase()))
        || ["http://", "https://", "sha256:"].iter().any(|start| value.starts_with(start))
        || [".key", ".pem"].iter().any(|end| value.ends_with(end))
}
