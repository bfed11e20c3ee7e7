//! The values of `.kup` expressions: typed values with units, and Kubernetes versions with the order that
//! Kubernetes defines.

use std::cmp::Ordering;
use std::fmt;
use std::str::FromStr;

use indexmap::IndexMap;
use serde::de::Error;
use serde::{Deserialize, Deserializer, Serialize, Serializer};

/// The node name `local`, which means the machine where kup runs. No node of an inventory can have this name.
pub const LOCAL: &str = "local";

/// A value of the language.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Value {
    /// No value, for example an optional parameter that was not given.
    None,
    /// `true` or `false`.
    Bool(bool),
    /// An integer.
    Number(i64),
    /// A string.
    Text(String),
    /// The path of a file on the machine where kup runs. A relative path starts at the playbook.
    Path(String),
    /// A duration in milliseconds.
    Duration(u64),
    /// A percentage in hundredths of a percent: `10%` is 1000.
    Share(u32),
    /// A size in bytes.
    Size(u64),
    /// A release such as `v1.34.2`.
    Version(Version),
    /// A minor release such as `v1.34`.
    Minor(Minor),
    /// How many lanes run at the same time.
    Batch(Batch),
    /// A member of an enumeration.
    Word(String),
    /// A node, by name.
    Node(String),
    /// A set of node names that keeps its order.
    Nodes(Vec<String>),
    /// A list.
    List(Vec<Value>),
    /// A record.
    Record(IndexMap<String, Value>),
    /// The location of a secret. It never contains the secret itself.
    Secret(Secret),
}

/// The location of a secret. The secret is read when a verb needs it, and again when a run is resumed.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Secret {
    /// An environment variable of kup.
    Env(String),
    /// A file on the machine where kup runs.
    File(String),
    /// The output of a command that runs on the machine where kup runs.
    Command(String),
    /// The output of a command that a step has run on a host.
    OnHost {
        /// The name of the host.
        host: Box<str>,
        /// The command line.
        line: Box<str>,
        /// A few digits that show whether the output has changed.
        checksum: Box<str>,
    },
}

/// A type of the language.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Type {
    /// `bool`
    Bool,
    /// `number`
    Number,
    /// `string`
    Text,
    /// `path`
    Path,
    /// `duration`
    Duration,
    /// `share`
    Share,
    /// `size`
    Size,
    /// `version`
    Version,
    /// `minor`
    Minor,
    /// `batch`
    Batch,
    /// `a | b | c`
    Word(Vec<String>),
    /// `node`
    Node,
    /// `nodes`
    Nodes,
    /// `[T]`
    List(Box<Type>),
    /// `T?`: a value of `T`, or `none`.
    Optional(Box<Type>),
    /// `{ a: T, b: U }`, in source order.
    Record(Vec<(String, Type)>),
    /// `secret`
    Secret,
}

impl Type {
    /// The types that have a name, in the order of the reference. All other types are composed of them.
    pub(crate) const NAMED: [(&str, Type); 13] = [
        ("version", Type::Version),
        ("minor", Type::Minor),
        ("duration", Type::Duration),
        ("share", Type::Share),
        ("number", Type::Number),
        ("batch", Type::Batch),
        ("size", Type::Size),
        ("path", Type::Path),
        ("string", Type::Text),
        ("bool", Type::Bool),
        ("node", Type::Node),
        ("nodes", Type::Nodes),
        ("secret", Type::Secret),
    ];

    /// Returns the type with this name.
    pub(crate) fn named(name: &str) -> Option<Type> {
        Type::NAMED.into_iter().find(|(known, _)| *known == name).map(|(_, ty)| ty)
    }

    /// Describes the type in a message: ``a version``, ``one of `a | b` ``.
    pub(crate) fn describe(&self) -> String {
        match self {
            Type::Word(words) => format!("one of `{}`", words.join(" | ")),
            Type::List(of) => format!("a list of `{of}`"),
            Type::Optional(of) => of.describe(),
            Type::Record(_) => format!("a record `{self}`"),
            Type::Version => "a version".to_string(),
            Type::Minor => "a minor version".to_string(),
            Type::Duration => "a duration".to_string(),
            Type::Share => "a percentage".to_string(),
            Type::Number => "a number".to_string(),
            Type::Batch => "a batch".to_string(),
            Type::Size => "a size".to_string(),
            Type::Path => "a path".to_string(),
            Type::Text => "a string".to_string(),
            Type::Bool => "true or false".to_string(),
            Type::Node => "a node".to_string(),
            Type::Nodes => "a set of nodes".to_string(),
            Type::Secret => "a secret".to_string(),
        }
    }

    /// Returns an example of a literal of this type.
    pub(crate) fn example(&self) -> String {
        match self {
            Type::Word(words) => words.first().cloned().unwrap_or_default(),
            Type::List(of) => format!("[{}]", of.example()),
            Type::Optional(of) => of.example(),
            Type::Record(fields) => {
                let needed = fields.iter().filter(|(_, ty)| !matches!(ty, Type::Optional(_)));
                format!("{{ {} }}", joined(needed, |(name, ty)| format!("{name}: {}", ty.example())))
            }
            Type::Version => "v1.34.2".to_string(),
            Type::Minor => "v1.34".to_string(),
            Type::Duration => "10m".to_string(),
            Type::Share => "10%".to_string(),
            Type::Number => "3".to_string(),
            Type::Batch => "10%".to_string(),
            Type::Size => "2GiB".to_string(),
            Type::Path => "\"./file\"".to_string(),
            Type::Text => "\"text\"".to_string(),
            Type::Bool => "true".to_string(),
            Type::Node => "node".to_string(),
            Type::Nodes => "workers".to_string(),
            Type::Secret => "env(\"TOKEN\")".to_string(),
        }
    }

    /// Returns whether a value of this type is a secret or contains one.
    pub fn is_secret(&self) -> bool {
        self.contains(&Type::Secret)
    }

    /// Returns whether this is a named type, or has it in a list or a record.
    pub(crate) fn contains(&self, named: &Type) -> bool {
        match self.innermost() {
            Type::Record(fields) => fields.iter().any(|(_, ty)| ty.contains(named)),
            ty => ty == named,
        }
    }

    /// Returns the type without its `?`.
    pub fn bare(&self) -> &Type {
        if let Type::Optional(of) = self { of.bare() } else { self }
    }

    /// Returns the type of the elements if this is a list, or else the type itself.
    pub(crate) fn element(&self) -> &Type {
        if let Type::List(of) = self { of } else { self }
    }

    /// Returns whether both types are enumerations, and the other one has all members of this one.
    pub(crate) fn is_part_of(&self, other: &Type) -> bool {
        matches!((self, other), (Type::Word(own), Type::Word(all)) if own.iter().all(|word| all.contains(word)))
    }

    /// Returns the type of the single values, without `?` and `[ ]`.
    pub(crate) fn innermost(&self) -> &Type {
        if let Type::Optional(of) | Type::List(of) = self { of.innermost() } else { self }
    }

    /// Returns whether a value has this type.
    pub fn holds(&self, value: &Value) -> bool {
        match (self, value) {
            (Type::Optional(_), Value::None) => true,
            (Type::Optional(of), value) => of.holds(value),
            (Type::Bool, Value::Bool(_))
            | (Type::Number, Value::Number(_))
            | (Type::Text, Value::Text(_))
            | (Type::Path, Value::Path(_))
            | (Type::Duration, Value::Duration(_))
            | (Type::Share, Value::Share(_))
            | (Type::Size, Value::Size(_))
            | (Type::Version, Value::Version(_))
            | (Type::Minor, Value::Minor(_))
            | (Type::Batch, Value::Batch(_))
            | (Type::Secret, Value::Secret(_))
            | (Type::Node, Value::Node(_))
            | (Type::Nodes, Value::Nodes(_)) => true,
            (Type::Word(words), Value::Word(word)) => words.contains(word),
            (Type::List(of), Value::List(items)) => items.iter().all(|item| of.holds(item)),
            (Type::Record(fields), Value::Record(values)) => {
                fields.len() == values.len()
                    && fields.iter().all(|(name, ty)| values.get(name).is_some_and(|value| ty.holds(value)))
            }
            _ => false,
        }
    }

    /// Returns `{ changed: bool }`, the result of a change that has no other result.
    pub fn change_report() -> Type {
        Type::Record(vec![(CHANGED.to_string(), Type::Bool)])
    }

    /// Returns the result of a change that had no work, or was skipped. Only a result that counts what the step has done is
    /// known then. The field `changed` is true if an earlier attempt did the work, for example before kup was killed.
    pub fn implied_result(&self, changed: bool) -> Option<Value> {
        match self {
            Type::Bool => Some(Value::Bool(false)),
            Type::Number => Some(Value::Number(0)),
            Type::Record(fields) => {
                let field = |(name, ty): &(String, Type)| match (name.as_str(), ty) {
                    (CHANGED, Type::Bool) => Some((name.clone(), Value::Bool(changed))),
                    _ => Some((name.clone(), ty.implied_result(changed)?)),
                };
                Some(Value::Record(fields.iter().map(field).collect::<Option<_>>()?))
            }
            _ => None,
        }
    }
}

/// The field of a result that says whether its step has changed something.
pub(crate) const CHANGED: &str = "changed";

/// How many lanes can be out of service at the same time: one size, or several sizes that grow. The next size
/// applies after the previous lanes have succeeded.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Batch(pub Vec<BatchSize>);

/// One size of a [`Batch`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum BatchSize {
    /// A fixed number of lanes.
    Count(u32),
    /// A percentage of the lanes, in hundredths of a percent. It is rounded down, but is at least one lane.
    Share(u32),
}

impl BatchSize {
    /// Converts a count or a share. Returns `None` if it is 0 or too large.
    pub(crate) fn from_value(value: &Value) -> Option<BatchSize> {
        match value {
            Value::Number(n) => u32::try_from(*n).ok().filter(|n| *n > 0).map(BatchSize::Count),
            Value::Share(share) => Some(*share).filter(|share| *share > 0).map(BatchSize::Share),
            _ => None,
        }
    }

    /// Returns the number of lanes out of `total`; never 0.
    pub fn of(self, total: usize) -> usize {
        match self {
            BatchSize::Count(n) => (n as usize).max(1),
            BatchSize::Share(s) => (total * s as usize / 10_000).max(1),
        }
    }
}

/// A minor release of Kubernetes, for example `v1.34`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Minor {
    /// The major version, which has always been 1 so far.
    pub major: u32,
    /// The minor version.
    pub minor: u32,
}

/// A release of Kubernetes, for example `v1.34.2`, `v1.35.0-rc.1` or `v1.28.3+k3s1`.
///
/// The order compares major, minor, patch and then the pre-release. If these are equal, it compares the
/// vendor suffixes, so that `Ord` agrees with `Eq`. Compare [`Version::release`] to find out whether two
/// versions are the same Kubernetes release.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Version {
    /// The major version.
    pub major: u32,
    /// The minor version.
    pub minor: u32,
    /// The patch version.
    pub patch: u32,
    /// The pre-release, `alpha.1`, `beta.0` or `rc.1`. Empty for a final release.
    pub pre: String,
    /// The vendor suffix with its separator, `+k3s1` or `-gke.1200`. Empty if there is none.
    pub vendor: String,
}

impl Version {
    /// Returns the minor release that this version belongs to.
    pub fn minor(&self) -> Minor {
        Minor { major: self.major, minor: self.minor }
    }

    /// Returns the version without its vendor suffix: `v1.28.3-gke.1200` becomes `v1.28.3`.
    pub fn release(&self) -> Version {
        Version { vendor: String::new(), ..self.clone() }
    }

    /// Returns whether this is an alpha, a beta or a release candidate.
    pub fn is_prerelease(&self) -> bool {
        !self.pre.is_empty()
    }

    /// Returns the version without the leading `v`, as in package names.
    pub fn bare(&self) -> String {
        self.to_string()[1..].to_string()
    }
}

impl PartialOrd for Version {
    fn partial_cmp(&self, other: &Self) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}

impl Ord for Version {
    fn cmp(&self, other: &Self) -> Ordering {
        fn pre(p: &str) -> (u32, u32) {
            let (word, number) = p.split_once('.').unwrap_or((p, "0"));
            let rank = match word {
                "alpha" => 0,
                "beta" => 1,
                "rc" => 2,
                _ => 3, // no pre-release: the final release, which is the newest
            };
            (rank, number.parse().unwrap_or(0))
        }
        (self.major, self.minor, self.patch, pre(&self.pre))
            .cmp(&(other.major, other.minor, other.patch, pre(&other.pre)))
            .then_with(|| self.pre.cmp(&other.pre))
            .then_with(|| numbered(&self.vendor).cmp(&numbered(&other.vendor)))
            .then_with(|| self.vendor.cmp(&other.vendor))
    }
}

/// Splits a vendor suffix into words and numbers, so that `-gke.999` is older than `-gke.1000`.
fn numbered(vendor: &str) -> Vec<(&str, u64)> {
    let ends = |pair: &[u8]| pair[0].is_ascii_digit() && !pair[1].is_ascii_digit();
    let mut parts = Vec::new();
    let mut rest = vendor;
    while !rest.is_empty() {
        let end = rest.as_bytes().windows(2).position(ends).map_or(rest.len(), |at| at + 1);
        let (part, after) = rest.split_at(end);
        let digits = part.trim_start_matches(|c: char| !c.is_ascii_digit());
        parts.push((&part[..part.len() - digits.len()], digits.parse().unwrap_or(0)));
        rest = after;
    }
    parts
}

impl fmt::Display for Version {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "v{}.{}.{}", self.major, self.minor, self.patch)?;
        if !self.pre.is_empty() {
            write!(f, "-{}", self.pre)?;
        }
        f.write_str(&self.vendor)
    }
}

impl fmt::Display for Minor {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "v{}.{}", self.major, self.minor)
    }
}

/// Serializes a version as its text.
macro_rules! serialize_as_text {
    ($($version:ident),*) => {$(
        impl Serialize for $version {
            fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
                serializer.collect_str(self)
            }
        }

        impl<'de> Deserialize<'de> for $version {
            fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<$version, D::Error> {
                String::deserialize(deserializer)?.parse().map_err(D::Error::custom)
            }
        }
    )*};
}

serialize_as_text!(Version, Minor);

/// The error for a text that is not a version. The message shows what a version looks like.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("`{0}` is not a version; expected a version like `v1.34.2`")]
pub struct NotAVersion(pub String);

/// Parses a number of a version: digits only, without a sign or a leading zero.
fn number(text: &str) -> Option<u32> {
    let plain = !text.is_empty() && text.bytes().all(|b| b.is_ascii_digit());
    let canonical = text == "0" || !text.starts_with('0');
    if plain && canonical { text.parse().ok() } else { None }
}

impl FromStr for Version {
    type Err = NotAVersion;

    /// Parses a version with or without the leading `v`.
    fn from_str(text: &str) -> Result<Version, NotAVersion> {
        let fail = || NotAVersion(text.to_string());
        let body = text.strip_prefix('v').unwrap_or(text);
        let cut = body.find(['-', '+']).unwrap_or(body.len());
        let (core, suffix) = body.split_at(cut);

        let mut parts = core.split('.').map(number);
        let (Some(Some(major)), Some(Some(minor)), Some(Some(patch)), None) =
            (parts.next(), parts.next(), parts.next(), parts.next())
        else {
            return Err(fail());
        };
        let allowed = |c: char| c.is_ascii_alphanumeric() || matches!(c, '.' | '-' | '+');
        if !suffix.chars().all(allowed) || suffix.len() == 1 || suffix.len() > 64 {
            return Err(fail());
        }

        // The suffix belongs to a vendor, except for a leading pre-release such as `-rc.1`.
        let mut version = Version { major, minor, patch, pre: String::new(), vendor: suffix.to_string() };
        if let Some(rest) = suffix.strip_prefix('-') {
            let end = rest.find(['-', '+']).unwrap_or(rest.len());
            let word = rest[..end].split('.').next().unwrap_or_default();
            if matches!(word, "alpha" | "beta" | "rc") {
                version.pre = rest[..end].to_string();
                version.vendor = rest[end..].to_string();
            }
        }
        Ok(version)
    }
}

impl FromStr for Minor {
    type Err = NotAVersion;

    fn from_str(text: &str) -> Result<Minor, NotAVersion> {
        let body = text.strip_prefix('v').unwrap_or(text);
        let (major, minor) = body.split_once('.').ok_or_else(|| NotAVersion(text.to_string()))?;
        match (number(major), number(minor)) {
            (Some(major), Some(minor)) => Ok(Minor { major, minor }),
            _ => Err(NotAVersion(text.to_string())),
        }
    }
}

impl Value {
    /// Returns the text of a string, a path, a word or a node name.
    pub fn as_text(&self) -> Option<&str> {
        match self {
            Value::Text(s) | Value::Path(s) | Value::Word(s) | Value::Node(s) => Some(s),
            _ => None,
        }
    }

    /// Returns a field of a record.
    pub fn get(&self, field: &str) -> Option<&Value> {
        match self {
            Value::Record(fields) => fields.get(field),
            _ => None,
        }
    }

    /// Formats the value as an argument of a step. Strings that contain more than one word are quoted.
    pub fn argument(&self) -> String {
        let one_word = |c: char| c.is_alphanumeric() || matches!(c, '.' | '-' | '_' | '/' | ':' | '%');
        match self {
            Value::Text(s) if s.len() > LONG_TEXT => self.brief(),
            Value::Text(s) | Value::Path(s) if s.is_empty() || !s.chars().all(one_word) => format!("{s:?}"),
            Value::Record(fields) => {
                let field = |(name, value): (&String, &Value)| match value {
                    Value::List(_) | Value::Nodes(_) => format!("{name}: [{value}]"),
                    value => format!("{name}: {}", value.argument()),
                };
                format!("{{ {} }}", joined(fields, field))
            }
            other => other.brief(),
        }
    }

    /// Formats the value for people. Of a long text, such as the content of a file, this has the beginning and the size.
    pub fn brief(&self) -> String {
        match self {
            Value::Text(s) if s.len() > LONG_TEXT => {
                format!("{:?}… ({} kB)", s.chars().take(60).collect::<String>(), s.len() / 1000)
            }
            Value::List(items) => joined(items, Value::brief),
            other => other.to_string(),
        }
    }
}

/// The size in bytes above which a text is not shown completely. People must be able to review a long command.
const LONG_TEXT: usize = 4000;

impl fmt::Display for Value {
    /// Formats the value as in a `.kup` file, but without quotes around strings.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Value::None => f.write_str("none"),
            Value::Bool(b) => write!(f, "{b}"),
            Value::Number(n) => write!(f, "{n}"),
            Value::Text(s) | Value::Path(s) | Value::Word(s) | Value::Node(s) => f.write_str(s),
            Value::Duration(ms) => f.write_str(&duration(*ms)),
            Value::Share(s) => f.write_str(&share(*s)),
            Value::Size(bytes) => f.write_str(&size(*bytes)),
            Value::Version(v) => write!(f, "{v}"),
            Value::Minor(m) => write!(f, "{m}"),
            Value::Batch(b) => write!(f, "{b}"),
            Value::Secret(_) => f.write_str("***"),
            Value::Nodes(names) => f.write_str(&names.join(", ")),
            Value::List(items) => f.write_str(&joined(items, Value::to_string)),
            Value::Record(fields) => {
                write!(f, "{{{}}}", joined(fields, |(name, value)| format!("{name}: {value}")))
            }
        }
    }
}

impl fmt::Display for Batch {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let size = |size: &BatchSize| match size {
            BatchSize::Count(n) => n.to_string(),
            BatchSize::Share(s) => share(*s),
        };
        match self.0.as_slice() {
            [one] => f.write_str(&size(one)),
            many => write!(f, "[{}]", joined(many, size)),
        }
    }
}

impl fmt::Display for Type {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Type::Word(words) => f.write_str(&words.join(" | ")),
            Type::List(of) => write!(f, "[{of}]"),
            Type::Optional(of) => write!(f, "{of}?"),
            Type::Record(fields) => {
                write!(f, "{{ {} }}", joined(fields, |(name, ty)| format!("{name}: {ty}")))
            }
            named => f.write_str(Type::NAMED.iter().find(|(_, ty)| ty == named).map_or("", |(name, _)| name)),
        }
    }
}

/// Formats items and joins them with commas.
pub(crate) fn joined<T>(items: impl IntoIterator<Item = T>, format: impl Fn(T) -> String) -> String {
    items.into_iter().map(format).collect::<Vec<_>>().join(", ")
}

/// The units of a duration with their milliseconds, from the largest to the smallest.
pub(crate) const TIME_UNITS: [(&str, u64); 5] =
    [("d", 86_400_000), ("h", 3_600_000), ("m", 60_000), ("s", 1000), ("ms", 1)];

/// The units of a size with their bytes, from the largest to the smallest.
pub(crate) const SIZE_UNITS: [(&str, u64); 5] =
    [("TiB", 1 << 40), ("GiB", 1 << 30), ("MiB", 1 << 20), ("KiB", 1 << 10), ("B", 1)];

/// Formats milliseconds as a duration in kup syntax, for example `1h30m`, `15s` or `250ms`.
pub fn duration(ms: u64) -> String {
    if ms == 0 {
        return "0s".to_string();
    }
    let mut out = String::new();
    let mut rest = ms;
    for (unit, size) in TIME_UNITS {
        if rest >= size {
            out.push_str(&format!("{}{unit}", rest / size));
            rest %= size;
        }
    }
    out
}

fn share(hundredths: u32) -> String {
    match hundredths % 100 {
        0 => format!("{}%", hundredths / 100),
        rest => format!("{}.{}%", hundredths / 100, format!("{rest:02}").trim_end_matches('0')),
    }
}

fn size(bytes: u64) -> String {
    let largest = SIZE_UNITS.into_iter().find(|(_, size)| bytes >= *size && bytes.is_multiple_of(*size));
    let (unit, size) = largest.unwrap_or(("B", 1));
    format!("{}{unit}", bytes / size)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn v(text: &str) -> Version {
        text.parse().unwrap()
    }

    #[test]
    fn versions_have_the_order_of_kubernetes() {
        let sorted = [
            "v1.9.10",
            "v1.34.2",
            "v1.35.0-alpha.3",
            "v1.35.0-beta.0",
            "v1.35.0-rc.1",
            "v1.35.0",
            "v1.35.10",
        ];
        assert!(sorted.windows(2).all(|w| v(w[0]) < v(w[1])));
        assert!(v("v1.28.3-gke.1200") > v("v1.28.3") && v("v1.28.3-gke.1200") < v("v1.28.4-rc.1"));
        assert!(v("v1.28.3-gke.999") < v("v1.28.3-gke.1000") && v("v1.33.7+k3s3") < v("v1.33.7+k3s10"));
        assert_eq!(v("v1.28.3-gke.1200").release(), v("v1.28.3"));
        assert_eq!(v("v1.35.0-rc.1+k3s1").release(), v("v1.35.0-rc.1"));
        assert!(!v("v1.28.3+k3s1").is_prerelease());
    }

    #[test]
    fn invalid_versions_are_errors() {
        for text in [
            "",
            "v1",
            "1.34",
            "v1.34.",
            "v1.34.x",
            "v01.3.4",
            "v1.34.2-",
            "v1.34.2 ",
            "v1.34.2;id",
            "v1.+3.4",
        ] {
            assert!(text.parse::<Version>().is_err(), "{text}");
        }
    }

    #[test]
    fn a_version_is_printed_as_written() {
        for text in ["v1.34.2", "v1.35.0-rc.1", "v1.28.3+k3s1", "v1.28.3-gke.1200"] {
            assert_eq!(v(text).to_string(), text);
        }
    }

    #[test]
    fn a_share_is_rounded_down_but_is_at_least_one() {
        assert_eq!(BatchSize::Share(1000).of(5), 1);
        assert_eq!(BatchSize::Share(1000).of(29), 2);
        assert_eq!(BatchSize::Count(0).of(5), 1);
    }
}
