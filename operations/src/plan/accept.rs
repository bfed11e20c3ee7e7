//! Reads the findings that a person accepts, with `--accept FINDING --why TEXT` or in a values file.

use std::path::Path;

use engine::inventory::Inventory;
use engine::problem::{AcceptedFinding, named};
use jiff::civil::Date;
use serde::de::Error as _;
use serde::{Deserialize, Deserializer};
use stdlib::finding::{FindingSubject, Kind};
use toml::Spanned;

use crate::files::loader;
use crate::identity::whoami;
use crate::{Error, Result, library};

/// The end of an accepted finding whose node need not exist, for commands that many clusters share.
pub(crate) const IF_IT_EXISTS: &str = "?";

/// Reads the options. There is either one reason for all findings or one for each.
pub fn read(accept: &[String], why: &[String]) -> Result<Vec<AcceptedFinding>> {
    let reasons: Vec<&str> = why.iter().map(|why| why.trim()).collect();
    for why in &reasons {
        check_reason(why)?;
    }

    let one_each = reasons.len() == accept.len();
    if !accept.is_empty() && !one_each && reasons.len() != 1 {
        let message = match reasons.len() {
            0 => "`--accept` needs a reason".to_string(),
            some => format!("got {} `--accept` but {some} `--why` options", accept.len()),
        };
        let hint = "add one `--why \"...\"` for all findings, or one for each `--accept`";
        return Err(Error::usage(message).hint(hint));
    }

    let kinds = library::finding_kinds();
    let by = whoami();
    let mut all: Vec<AcceptedFinding> = Vec::new();
    for (i, wanted) in accept.iter().enumerate() {
        let why = reasons[if one_each { i } else { 0 }];
        for finding in names(&kinds, wanted)? {
            add_new(
                &mut all,
                [AcceptedFinding { finding, by: by.clone(), why: why.to_string(), found: false }],
            );
        }
    }
    Ok(all)
}

/// An `[[accept]]` table of a values file or a fleet file.
#[derive(Clone, Debug, Deserialize)]
#[serde(deny_unknown_fields, expecting = "a table")]
pub(crate) struct Acceptance {
    /// The name of the finding, such as `disk-space@w3`.
    pub(crate) finding: String,
    #[serde(deserialize_with = "joined_lines")]
    why: String,
    by: Option<String>,
    /// The last day on which it is accepted.
    #[serde(default, deserialize_with = "date")]
    pub(crate) until: Option<Date>,
    /// In a fleet file, the clusters for which it is accepted; all if there is none.
    #[serde(default)]
    pub(crate) clusters: Vec<Spanned<String>>,
}

impl Acceptance {
    /// Returns the reason for the journal. kup adds the user or the file.
    pub(crate) fn reason(&self) -> String {
        let by = self.by.as_ref().map_or("accepted".to_string(), |by| format!("{by} accepts it"));
        match (self.until, &self.by) {
            (Some(until), _) => format!("{by} until {until}: {}", self.why),
            (None, Some(_)) => format!("{by}: {}", self.why),
            (None, None) => self.why.clone(),
        }
    }

    /// Returns the warning for an acceptance whose last day has passed.
    pub(crate) fn expiry(&self) -> Option<String> {
        let until = self.until.filter(|until| *until < jiff::ZonedDateTime::now().date())?;
        Some(format!("the acceptance of `{}` expired on {until}", self.finding))
    }

    /// Returns its findings. A file outlives the situation that its author has seen, so each needs a subject or an expiry.
    pub(crate) fn findings(&self) -> Result<Vec<String>> {
        let finding = self.finding.trim();
        if check_reason(&self.why).is_err() {
            return Err(Error::usage(format!("`{finding}` needs a reason in `why`")));
        }

        let kinds = library::finding_kinds();
        let bare = finding.trim_end_matches(IF_IT_EXISTS);
        if self.until.is_none() && kinds.iter().any(|kind| kind.name == bare && kind.never.is_empty()) {
            return Err(Error::usage(format!("`{finding}` names no node, workload or object"))
                .hint("write it as `KIND@NAME`, or add its last day: `until = 2027-12-31`"));
        }
        names(&kinds, finding)
    }
}

/// Reads a text that can have several lines, as one line.
fn joined_lines<'d, D: Deserializer<'d>>(source: D) -> Result<String, D::Error> {
    let text = String::deserialize(source)?;
    Ok(text.lines().map(str::trim).filter(|line| !line.is_empty()).collect::<Vec<_>>().join(" "))
}

/// Reads a date, with or without quotes.
fn date<'d, D: Deserializer<'d>>(source: D) -> Result<Option<Date>, D::Error> {
    let date = match toml::Value::deserialize(source)? {
        toml::Value::String(text) => text,
        toml::Value::Datetime(date) => date.to_string(),
        other => other.to_string(),
    };
    let wrong = |_| D::Error::custom(format!("`{date}` is not a date such as 2026-12-31"));
    date.trim().parse().map(Some).map_err(wrong)
}

/// Returns the `[[accept]]` tables of a values file.
pub(crate) fn tables(path: &Path) -> Result<Vec<Acceptance>> {
    #[derive(Deserialize)]
    struct AcceptFile {
        #[serde(default)]
        accept: Vec<Acceptance>,
    }

    let file: AcceptFile = loader::toml(path, &loader::read(path, "values file")?).map_err(|error| {
        error.hint(
            "end the file with one `[[accept]]` table for each finding, with the keys `finding` and `why`",
        )
    })?;
    if file.accept.iter().any(|table| !table.clusters.is_empty()) {
        return Err(Error::usage(format!("`{}`: only a fleet file has `clusters`", path.display()))
            .hint("a values file describes one cluster, so remove the key"));
    }
    Ok(file.accept)
}

/// Returns the findings that a values file accepts today.
pub(crate) fn read_file(path: &Path) -> Result<Vec<AcceptedFinding>> {
    let name = path.display();
    let in_file = |error: Error| Error { message: format!("`{name}`: {}", error.message), ..error };

    let mut all: Vec<AcceptedFinding> = Vec::new();
    for table in tables(path)? {
        let findings = table.findings().map_err(in_file)?.into_iter().filter(|_| table.expiry().is_none());
        let accepted =
            |finding| AcceptedFinding { finding, by: name.to_string(), why: table.reason(), found: false };
        add_new(&mut all, findings.map(accepted));
    }
    Ok(all)
}

/// Adds the findings that are not accepted yet.
pub fn add_new(all: &mut Vec<AcceptedFinding>, others: impl IntoIterator<Item = AcceptedFinding>) {
    for other in others {
        if !all.iter().any(|known| known.finding == other.finding) {
            all.push(other);
        }
    }
}

/// Fails if the text of `--why` is not a reason: it is empty, or it is still the `...` of a proposed command.
pub(crate) fn check_reason(why: &str) -> Result<()> {
    let message = match why.trim() {
        "" => "`--why` is empty",
        "..." => "`--why` still contains the placeholder `...`",
        _ => return Ok(()),
    };
    Err(Error::usage(message).hint("state your reason; it appears in the report"))
}

/// Splits `disk-space@w1,w3` into its findings. With `?` at the end, each finding ends with it.
fn names(kinds: &[Kind], wanted: &str) -> Result<Vec<String>> {
    if let Some(wanted) = wanted.strip_suffix(IF_IT_EXISTS) {
        let names = names(kinds, wanted)?;
        return Ok(names.into_iter().map(|name| name + IF_IT_EXISTS).collect());
    }

    let (kind, places): (&str, Vec<&str>) = match wanted.split_once('@') {
        Some((kind, places)) => (kind, places.split(',').collect()),
        None => (wanted, Vec::new()),
    };
    let Some(known) = kinds.iter().find(|known| known.name == kind) else {
        let error = Error::usage(format!("unknown finding `{kind}`"));
        let near = near(kind, kinds.iter().map(|kind| kind.name.as_str()));
        return Err(match near.as_slice() {
            [] => error.hint("`kup plan` lists the findings that block a run"),
            near => error.hint(format!("did you mean `{}`?", near.join("`, or `"))),
        });
    };
    if !known.never.is_empty() {
        return Err(Error::usage(format!("`{kind}` cannot be accepted: {}", known.never)));
    }

    // The kind of the finding decides whether it needs a place.
    match (known.place, places.as_slice()) {
        (FindingSubject::Cluster | FindingSubject::Workloads, []) => Ok(vec![kind.to_string()]),
        (FindingSubject::Cluster, _) => Err(Error::usage(format!("`{kind}` applies to the whole cluster"))
            .hint(format!("use `--accept {kind}`"))),
        (place, places) if places.is_empty() || places.contains(&"") => {
            let place = if place == FindingSubject::Node { "NODE" } else { "NAME" };
            Err(Error::usage(format!("`{wanted}` needs a node or object name"))
                .hint(format!("use `--accept {kind}@{place}`, as shown in the plan")))
        }
        (_, places) => Ok(places.iter().map(|place| named(kind, place)).collect()),
    }
}

/// Returns similar names: either a name with a typo, or names that share a word.
fn near<'c>(name: &str, candidates: impl Iterator<Item = &'c str> + Clone) -> Vec<&'c str> {
    if let Some(one) = dsl::nearest(name, candidates.clone()) {
        return vec![one];
    }
    let shares =
        |other: &&str| name.split('-').any(|word| word.len() > 2 && other.split('-').any(|w| w == word));
    candidates.filter(shares).take(3).collect()
}

/// Returns the accepted findings that can be in a cluster. Fails if one is about a node that is not there, unless it ends
/// with `?`.
pub fn in_cluster(accepted: &[AcceptedFinding], inventory: &Inventory) -> Result<Vec<AcceptedFinding>> {
    let kinds = library::finding_kinds();
    let mut all = Vec::new();
    for one in accepted {
        let finding = one.finding.strip_suffix(IF_IT_EXISTS).unwrap_or(&one.finding);
        let (kind, node) = finding.split_once('@').unwrap_or((finding, ""));
        let is_of_node = kinds.iter().any(|known| known.name == kind && known.place == FindingSubject::Node);
        if !is_of_node || inventory.nodes.contains_key(node) {
            add_new(&mut all, [AcceptedFinding { finding: finding.to_string(), ..one.clone() }]);
        } else if !one.finding.ends_with(IF_IT_EXISTS)
            && !inventory.excluded.iter().any(|other| other == node)
        {
            let error = Error::usage(format!("`{finding}`: the cluster has no node `{node}`"));
            let near = dsl::nearest(node, inventory.nodes.keys().map(String::as_str));
            let hint = near.map(|near| format!("did you mean `{kind}@{near}`?"));
            return Err(error.hint(hint.unwrap_or_default()));
        }
    }
    Ok(all)
}

#[cfg(test)]
mod tests {

    fn read(accept: &[&str], why: &[&str]) -> Result<Vec<String>, String> {
        let own = |words: &[&str]| words.iter().map(ToString::to_string).collect::<Vec<_>>();
        let accepted = super::read(&own(accept), &own(why));
        accepted
            .map(|all| all.into_iter().map(|one| format!("{}: {}", one.finding, one.why)).collect())
            .map_err(|error| format!("{}; {}", error.message, error.hints.join("; ")))
    }

    #[test]
    fn each_finding_has_a_reason_or_all_share_one() {
        assert_eq!(read(&[], &[]).unwrap(), Vec::<String>::new());
        assert_eq!(
            read(&["swap@w1", "etcd-unknown"], &["a", "b"]).unwrap(),
            ["swap@w1: a", "etcd-unknown: b"]
        );
        assert_eq!(read(&["swap@w1,w2", "swap@w1"], &["a"]).unwrap(), ["swap@w1: a", "swap@w2: a"]);
        assert!(read(&["swap@w1"], &[]).unwrap_err().starts_with("`--accept` needs a reason"));
        assert!(read(&["swap@w1"], &[" "]).unwrap_err().starts_with("`--why` is empty"));
        assert!(read(&["swap@w1"], &["..."]).unwrap_err().starts_with("`--why` still contains the"));
        assert_eq!(read(&["swap@w1"], &["再起動"]).unwrap(), ["swap@w1: 再起動"]);
        assert!(read(&["swap@w1"], &["a", "b"]).unwrap_err().contains("but 2 `--why` options"));
    }

    #[test]
    fn a_name_that_does_not_exist_is_an_error_with_the_nearest_ones() {
        assert_eq!(
            read(&["disk-spce@w1"], &["a"]).unwrap_err(),
            "unknown finding `disk-spce`; did you mean `disk-space`?"
        );
        assert!(read(&["disk@w1"], &["a"]).unwrap_err().contains("`disk-space`, or `disk-inodes`"));
        assert!(read(&["swap"], &["a"]).unwrap_err().contains("--accept swap@NODE"));
        assert!(read(&["etcd-unknown@w1"], &["a"]).unwrap_err().contains("applies to the whole cluster"));
        assert!(read(&["version-skew"], &["a"]).unwrap_err().contains("cannot be accepted"));
    }
}
