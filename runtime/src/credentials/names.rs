//! Which names announce a credential, and which values are not one.

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;

/// What a name says about its value.
#[derive(Clone, Copy, PartialEq)]
pub(super) enum NameKind {
    /// It is a password, which can consist of ordinary words.
    Password,
    /// It is a token or a key.
    Token,
    /// It is a credential, or it names an object or a method. Only its form can tell.
    Ambiguous,
}

/// The endings of names, in lowercase and without `-` and `_`. The first match counts.
const ENDINGS: [(Option<NameKind>, &[&str]); 4] = [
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
            "askpass",
            "proxypass",
            "cgipass",
            "uwsgipass",
            "grpcpass",
            "oldpwd",
            "initialclustertoken",
        ],
    ),
    (
        Some(NameKind::Password),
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
            "rootpw",
            "authtok",
            "rediscliauth",
        ],
    ),
    (
        Some(NameKind::Token),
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
            "jwtsecret",
            "sharedsecret",
            "cookiesecret",
            "sessionsecret",
            "signingsecret",
            "apisecret",
            "secretkeybase",
            "masterkey",
            "licensekey",
            "unsealkey",
            "secretid",
            "dockerconfigjson",
        ],
    ),
    (Some(NameKind::Ambiguous), &["secret", "auth", "shadow", "routingkey", "servicekey"]),
];

/// Switches, types, and the first words of messages such as `token: not found`.
const ORDINARY: &str = "true false yes no on off none null nil enabled disabled required optional string own files compat \
                        a an the is not cannot could unable failed error eof expired expires inactive invalid valid missing unknown empty \
                        unauthorized forbidden denied permission authentication timeout ok done created deleted changed \
                        unchanged updated rotated redacted [redacted] data+omitted opaque";

/// The beginnings of values that come from elsewhere. The reviewer of a plan must see these.
const REFERENCES: [&str; 13] =
    ["${", "{", "‹", "./", "../", "~/", "env(", "file(", "command(", "***", "...", "%s", "(sensitive"];

pub(super) fn kind(name: &str) -> Option<NameKind> {
    for (kind, endings) in ENDINGS {
        if endings.iter().any(|ending| ends_with(name, ending)) {
            let is_variable = name.ends_with("_SECRET");
            return if is_variable { kind.and(Some(NameKind::Token)) } else { kind };
        }
    }

    // Only as a whole word, because of `bypass`. Tests print `PASS`, and `PWD` is the working directory.
    let (start, last) = name.split_at(name.rfind(['_', '-', '.']).map_or(0, |at| at + 1));
    match last {
        "PASS" | "PWD" | "PW" if start.ends_with('_') => Some(NameKind::Password),
        "pwd" | "Pwd" => Some(NameKind::Password),
        // It also counts things: `pass: 2`.
        "pass" => Some(NameKind::Token),
        "credentials" if start.is_empty() => Some(NameKind::Ambiguous),
        _ => None,
    }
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

/// Returns whether a name and its value are a credential together.
pub(super) fn is_credential(name: &str, value: &str) -> bool {
    let fits = match kind(name) {
        None => return false,
        Some(NameKind::Password) => true,
        // Vault's is a UUID, but in AWS it is a name.
        Some(NameKind::Token) if ends_with(name, "secretid") => is_uuid(value),
        Some(NameKind::Token) => !is_quantity(value) && !names_secret(name, value),
        // PagerDuty's keys are long, but AMQP also has a `routing_key`.
        Some(NameKind::Ambiguous) if ends_with(name, "key") => has_long_word(value),
        Some(NameKind::Ambiguous) if name == "credentials" && is_uuid(value) => true,
        // A service called `auth` can have a commit hash as its version.
        Some(NameKind::Ambiguous) if ends_with(name, "auth") => is_login(value) || is_scrambled(value),
        Some(NameKind::Ambiguous) => {
            is_scrambled(value) || has_long_word(value) || is_word_with_digits(value)
        }
    };
    fits && is_literal(value)
}

fn is_uuid(value: &str) -> bool {
    value.split('-').map(str::len).eq([8, 4, 4, 4, 12])
}

/// Returns whether a manifest's field names a Secret or one of its keys, as in `tokenSecret: vault-token`.
fn names_secret(name: &str, value: &str) -> bool {
    let last = value.rsplit(['-', '_', '.']).next().unwrap_or_default();
    let is_name = "user username password token key secret credentials crt"
        .split(' ')
        .any(|word| word.eq_ignore_ascii_case(last));
    is_name && ["ecretKey", "okenSecret"].iter().any(|end| name.ends_with(end)) && !is_scrambled(value)
}

/// Returns whether a value is a short number, a duration, a date or a version.
fn is_quantity(value: &str) -> bool {
    let number = value.trim_end_matches(['m', 's', 'h']);
    let is_number = number.len() <= 10 && number.bytes().all(|byte| byte.is_ascii_digit() || byte == b'-');
    let mut parts = value.trim_start_matches('v').split(['.', '-', '+']);
    let is_short_number = |part: Option<&str>| part.is_some_and(|part| part.parse::<u16>().is_ok());
    is_number || (value.contains('.') && is_short_number(parts.next()) && is_short_number(parts.next()))
}

/// Returns whether a value is `USER:PASSWORD`, plain or in base64. An image has a path or a version instead.
fn is_login(value: &str) -> bool {
    if let Some((user, password)) = value.split_once(':') {
        return !user.contains('/') && !is_quantity(password) && password != "latest";
    }
    STANDARD.decode(value).is_ok_and(|text| text.contains(&b':') && text.iter().all(u8::is_ascii_graphic))
}

/// Returns whether a value cannot be an object's name, which is lowercase, or a method such as `AlwaysAllow` or `OAuth2`.
fn is_scrambled(value: &str) -> bool {
    let has_both_cases = value.contains(char::is_uppercase) && value.contains(char::is_lowercase);
    let letters = value.trim_end_matches(|c: char| c.is_ascii_digit());
    let is_word = letters.chars().all(char::is_alphabetic) && value.len() - letters.len() <= 1;
    let is_mixed = has_both_cases && (!is_word || has_long_word(value)) && !is_quantity(value);
    is_mixed || value.contains(['!', '#', '%', '^', '&', '*', '$']) || value.ends_with('=')
}

/// An object's name would have a dash before its number.
fn is_word_with_digits(value: &str) -> bool {
    value.len() >= 8 && value.contains(char::is_numeric) && value.chars().all(char::is_alphanumeric)
}

fn has_long_word(value: &str) -> bool {
    value.split(|c: char| !c.is_ascii_alphanumeric()).any(|word| word.len() >= 20)
}

/// Returns whether a value can be a credential itself, whatever its name.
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
    name.starts_with("KUP_PARAM_")
        || name.chars().all(|c| c.is_ascii_uppercase() || c.is_ascii_digit() || c == '_')
        || name.chars().all(|c| c.is_ascii_lowercase() || c == '_')
}

/// Returns whether a value is a path, a URL or a Secret's type. Base64 can also start with a slash.
fn is_location(value: &str) -> bool {
    let directory = value.strip_prefix('/').and_then(|path| path.split('/').next());
    directory.is_some_and(|name| name.len() > 2 && name.bytes().all(|byte| byte.is_ascii_lowercase()))
        || ["http://", "https://", "sha256:", "kubernetes.io/", "helm.sh/"]
            .iter()
            .any(|start| value.starts_with(start))
        || [".key", ".pem"].iter().any(|end| value.ends_with(end))
}
