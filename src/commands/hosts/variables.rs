//! The values of Ansible's variables, which can refer to each other.

use runtime::hinted_error::HintedError;
use serde_json::Value as Json;

/// Variables by their names.
pub(super) type Variables = serde_json::Map<String, Json>;

/// The start of a file or a value that `ansible-vault` has encrypted.
pub(super) const VAULT: &str = "$ANSIBLE_VAULT";

/// The start of a value that SOPS has encrypted.
const SOPS: &str = "ENC[";

/// The maximum number of `{{ variables }}` that one value needs, directly or through others.
const MAX_REFERENCES: usize = 200;

/// Returns the first of some variables that a host has, with its `{{ variables }}` replaced. An error has no values, because
/// they can be secret.
pub(super) fn lookup(variables: &Variables, names: &[&str]) -> Result<Option<String>, HintedError> {
    let found =
        names.iter().find_map(|name| Some((name, variables.get(*name).filter(|value| !value.is_null())?)));
    let Some((name, value)) = found else { return Ok(None) };

    let mut references = 0;
    match resolve(variables, value, &mut references) {
        Some(text) => Ok(Some(text).filter(|text| !text.is_empty())),
        None if references > MAX_REFERENCES => Err(HintedError::new(
            format!("cannot resolve `{name}`: it references more than {MAX_REFERENCES} variables"),
            "check whether a variable refers to itself",
        )),
        None => Err(HintedError::new(
            format!(
                "cannot resolve `{name}`: it is encrypted, or uses more than simple, non-secret variables"
            ),
            &format!(
                "`--set {name}=VALUE` sets it for all hosts and the bastion, and VALUE can reference a variable, as in \
                 '{{{{ ip }}}}'; for one host, set it in host_vars/HOST.yml"
            ),
        )),
    }
}

fn resolve(variables: &Variables, value: &Json, references: &mut usize) -> Option<String> {
    let is_plain = |text: &String| ![VAULT, SOPS, "{%"].iter().any(|sign| text.contains(sign));
    let text = text(value).filter(|text| *references <= MAX_REFERENCES && is_plain(text))?;
    let mut parts = text.split("{{");
    let mut resolved = parts.next()?.to_string();
    for part in parts {
        let (name, rest) = part.split_once("}}").filter(|(name, _)| !is_secret(name))?;
        *references += 1;
        resolved += &(resolve(variables, variables.get(name.trim())?, references)? + rest);
    }
    Some(resolved.trim().to_string())
}

/// Returns whether a word suggests a password or a token.
pub(super) fn is_secret(word: &str) -> bool {
    ["pass", "token", "secret"].iter().any(|sign| word.to_lowercase().contains(sign))
}

/// Returns a text or a number as a text.
pub(super) fn text(value: &Json) -> Option<String> {
    match value {
        Json::String(text) => Some(text.clone()),
        Json::Number(number) => Some(number.to_string()),
        // `ansible-inventory` marks texts from other programs in this way.
        _ => value.get("__ansible_unsafe").and_then(text),
    }
}
