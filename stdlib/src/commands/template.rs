//! Texts in which `${NAME}` stands for a value. There are no conditions and no loops, because a playbook has both.

use std::collections::{BTreeMap, BTreeSet};

/// Replaces each `${NAME}` by the value in `NAME=value`. `$${` stands for the text `${`. It is an error if a name has no
/// value, or if a value has no place in the text.
pub(super) fn fill(text: &str, values: &[String]) -> Result<String, String> {
    let mut named = BTreeMap::new();
    for value in values {
        let (name, content) = value.split_once('=').unwrap_or_default();
        if name.is_empty() {
            return Err(format!("`{value}` is not a NAME=VALUE pair, such as `PORT=8080`"));
        }
        if named.insert(name, content).is_some() {
            return Err(format!("`{name}` is set twice"));
        }
    }
    let mut filled = String::with_capacity(text.len());
    let mut rest = text;
    let mut used = BTreeSet::new();
    while let Some((before, after)) = rest.split_once("${") {
        if let Some(before) = before.strip_suffix('$') {
            filled.extend([before, "${"]);
            rest = after;
            continue;
        }
        let line = || text[..text.len() - after.len()].matches('\n').count() + 1;
        // The message must not quote the next lines, which can contain a password.
        let Some((name, after)) = after.split_once('}').filter(|(name, _)| !name.contains('\n')) else {
            return Err(format!("line {} has a `${{` without a closing `}}`", line()));
        };
        let Some(content) = named.get(name) else {
            return Err(format!("line {} uses `${{{name}}}`, but `values` does not set `{name}`", line()));
        };
        used.insert(name);
        filled.extend([before, *content]);
        rest = after;
    }
    filled.push_str(rest);
    match named.keys().find(|name| !used.contains(*name)) {
        Some(name) => Err(format!("`values` sets `{name}`, but the content does not use `${{{name}}}`")),
        None => Ok(filled),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn filled(text: &str, values: &[&str]) -> Result<String, String> {
        fill(text, &values.iter().map(ToString::to_string).collect::<Vec<_>>())
    }

    #[test]
    fn names_become_their_values() {
        let text = "listen ${HOST}:${PORT};\nhome $HOME $${HOST} ${HOST}\n";
        assert_eq!(
            filled(text, &["PORT=80", "HOST=a=${PORT}"]),
            Ok("listen a=${PORT}:80;\nhome $HOME ${HOST} a=${PORT}\n".to_string())
        );
        assert_eq!(filled("", &[]), Ok(String::new()));
    }

    #[test]
    fn a_name_without_a_value_and_a_value_without_a_place_are_errors() {
        for (text, values, wrong) in [
            ("a\n${B}", &[][..], "line 2 uses `${B}`, but `values` does not set `B`"),
            ("a\n${B", &["B=1"], "line 2 has a `${` without a closing `}`"),
            ("${B\npassword=x\n${B}", &["B=1"], "line 1 has a `${` without a closing `}`"),
            ("${A}", &["A=1", "B=2"], "`values` sets `B`, but the content does not use `${B}`"),
            ("${A}", &["A=1", "A=2"], "`A` is set twice"),
            ("${A}", &["A"], "`A` is not a NAME=VALUE pair, such as `PORT=8080`"),
        ] {
            assert_eq!(filled(text, values), Err(wrong.to_string()));
        }
    }
}
