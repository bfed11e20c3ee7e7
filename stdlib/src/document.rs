//! Reads the files that a user passes to a verb, and parses YAML in the same way as `kubectl`.

use std::cell::RefCell;
use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;

use engine::problem::Failure;
use runtime::action::Context;
use runtime::file;
use runtime::yaml::{self, YamlDialect};
use serde_json::Value as Json;

use crate::host::{Host, failure};
use crate::verb::Result;

/// The maximum size of a file in bytes. The largest manifest that a project publishes is a fifth of this.
const SIZE: usize = 64 << 20;

/// How many configurations each thread keeps, and the maximum size of each in bytes.
const KEPT: usize = 16;
const KEPT_SIZE: usize = 64 << 10;

/// The hint for a file that exceeds a limit.
const SPLIT: &str = "split the file, and use one step per part";

/// The documents of a configuration. All its readers share them.
type Documents = Vec<Arc<Json>>;

thread_local! {
    static RESULTS: RefCell<VecDeque<(String, Documents)>> = const { RefCell::new(VecDeque::new()) };
}

/// Reads a text file on the local machine, or returns `None` if it does not exist.
pub(crate) async fn read(cx: &Context, path: &str) -> Result<Option<String>> {
    let refuse_large = |size: usize| match size > SIZE {
        true => {
            let text = format!("{path} is {} MiB, but the limit is {} MiB", size >> 20, SIZE >> 20);
            Err(Failure::last(text).with_hint(SPLIT))
        }
        false => Ok(()),
    };
    // A huge file must not fill the memory first.
    refuse_large(std::fs::metadata(path).map_or(0, |about| about.len() as usize))?;
    let bytes = Host::here(cx).shell.read(path).await.map_err(|error| failure::shell(&error))?;
    let Some(bytes) = bytes else { return Ok(None) };
    refuse_large(bytes.len())?;
    let text = file::text(bytes)
        .map_err(|why| Failure::last(format!("{path} {why}")).with_hint(why.hint()).for_certain())?;
    Ok(Some(text))
}

/// Parses a YAML file on the local machine, or returns `None` if it does not exist.
pub(crate) async fn of_file(cx: &Context, path: &str) -> Result<Option<Vec<Json>>> {
    let Some(text) = read(cx, path).await? else { return Ok(None) };
    documents(&text).map(Some).map_err(|failure| in_file(path, failure))
}

/// Returns the failure for a mistake in a file.
pub(crate) fn in_file(path: &str, failure: Failure) -> Failure {
    Failure { message: format!("{path}: {}", failure.message), ..failure }.for_certain()
}

/// Rejects a pipe such as `<(command)` if another program also reads the file. The pipe would already be empty.
pub(crate) fn no_pipe(path: &str) -> Result<()> {
    if !file::is_pipe(path) {
        return Ok(());
    }
    Err(Failure::last(format!("{path} is a pipe, but this file must be read more than once"))
        .with_hint("save the output to a file, and pass that file"))
}

/// Returns the failure for a missing file; `hint` says which file to use.
pub(crate) fn missing(path: &str, hint: &str) -> Failure {
    let hint = if file::is_pipe(path) {
        "a pipe closes when the command that started the run exits: save its output to a file, and start a new run"
    } else {
        hint
    };
    Failure::last(format!("{path} does not exist")).with_hint(hint).for_certain()
}

/// Parses all YAML documents in a text.
pub fn documents(text: &str) -> Result<Vec<Json>> {
    yaml::documents(text, YamlDialect::Manifest)
        .map_err(|why| Failure::last(why.message).with_hint(why.hints.join("; ")))
}

/// Parses the configuration of a component of Kubernetes. The last results are kept, because most nodes have the same
/// configuration. The files of users can have secrets, so [`documents`] keeps nothing.
pub(crate) fn configuration(text: &str) -> Result<Documents> {
    let known =
        RESULTS.with_borrow(|all| all.iter().find(|(of, _)| of == text).map(|(_, parsed)| parsed.clone()));
    if let Some(known) = known {
        return Ok(known);
    }
    let parsed: Documents = documents(text)?.into_iter().map(Arc::new).collect();
    if text.len() <= KEPT_SIZE {
        RESULTS.with_borrow_mut(|all| {
            all.truncate(KEPT - 1);
            all.push_front((text.to_string(), parsed.clone()));
        });
    }
    Ok(parsed)
}

/// Returns the first object in a configuration, or `None` if there is none or the text is not valid.
pub(crate) fn object(text: &str) -> Option<Json> {
    shared_object(text).map(Arc::unwrap_or_clone)
}

/// Returns the same object without a copy, for code that reads it again and again.
pub(crate) fn shared_object(text: &str) -> Option<Arc<Json>> {
    configuration(text).ok()?.into_iter().find(|document| document.is_object())
}

/// Converts a quantity to thousandths: `500m` is 500, and `2Ki` is 2,048,000.
pub(crate) fn thousandths(text: &str) -> Option<i64> {
    let end = text.find(|c: char| !c.is_ascii_digit() && !".+-".contains(c)).unwrap_or(text.len());
    let (number, unit) = text.split_at(end);
    let factor = match unit {
        "n" => 1e-9,
        "u" => 1e-6,
        "m" => 1e-3,
        "" => 1.0,
        "k" => 1e3,
        "M" => 1e6,
        "G" => 1e9,
        "T" => 1e12,
        "P" => 1e15,
        "E" => 1e18,
        "Ki" => 1024f64,
        "Mi" => 1024f64.powi(2),
        "Gi" => 1024f64.powi(3),
        "Ti" => 1024f64.powi(4),
        "Pi" => 1024f64.powi(5),
        "Ei" => 1024f64.powi(6),
        exponent => 10f64.powi(exponent.strip_prefix(['e', 'E'])?.parse().ok()?),
    };
    let number: f64 = number.parse().ok()?;
    Some((number * factor * 1e3).round() as i64)
}

/// Applies a merge patch to a document (RFC 7396): `null` removes a key, and a list is replaced as a whole.
pub(crate) use json_patch::merge;

/// Returns the values of a document by their paths. It leaves out the empty ones, because they stand for the default.
pub(crate) fn leaves(document: &Json) -> BTreeMap<String, String> {
    let mut all = BTreeMap::new();
    for (key, value) in document.as_object().into_iter().flatten() {
        let text = match value {
            Json::Object(_) => {
                all.extend(leaves(value).into_iter().map(|(path, text)| (format!("{key}.{path}"), text)));
                continue;
            }
            Json::String(text) => text.clone(),
            other => other.to_string(),
        };
        if !matches!(text.as_str(), "" | "0" | "0s" | "[]" | "null")
            && !matches!(key.as_str(), "apiVersion" | "kind")
        {
            all.insert(key.clone(), text);
        }
    }
    all
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn keeps_the_last_configurations_but_no_files_of_users() {
        let is_kept = |text: &str| RESULTS.with_borrow(|all| all.iter().any(|(of, _)| of == text));
        let kubelet = "kind: KubeletConfiguration\n";
        for _ in 0..2 {
            let kept: Vec<Json> =
                configuration(kubelet).unwrap().into_iter().map(Arc::unwrap_or_clone).collect();
            assert_eq!(kept, documents(kubelet).unwrap());
            assert!(is_kept(kubelet));
        }
        documents("kind: Secret\n").unwrap();
        assert!(!is_kept("kind: Secret\n"));
        for number in 0..KEPT {
            configuration(&format!("maxPods: {number}\n")).unwrap();
        }
        assert!(!is_kept(kubelet) && RESULTS.with_borrow(|all| all.len() == KEPT));
    }

    #[test]
    fn reports_the_position_of_invalid_yaml() {
        assert_eq!(documents("a: 1\nb: [\n").unwrap_err().message, "invalid YAML at line 2, column 4");
        assert_eq!(documents("a:\n\tb: 1\n").unwrap_err().hint, "indent with spaces, not with tabs");
        assert!(documents("a:\u{a0}1\nb: 2\n").unwrap_err().hint.contains("no-break space"));
    }

    #[test]
    fn quantities_have_units() {
        let known = [
            ("4", 4000),
            ("500m", 500),
            ("0.1", 100),
            ("2Ki", 2_048_000),
            ("3M", 3_000_000_000),
            ("1e3", 1_000_000),
        ];
        for (text, amount) in known {
            assert_eq!(thousandths(text), Some(amount), "{text}");
        }
        assert_eq!(thousandths("many"), None);
    }
}
