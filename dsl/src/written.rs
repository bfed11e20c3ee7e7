//! Reads versions and durations as people write them: in playbooks, in options and in all other files. It accepts each
//! spelling that has only one meaning. The version that a program reports is read exactly, with `str::parse`.

use std::time::Duration;

use serde::de::Error;
use serde::{Deserialize, Deserializer};

use crate::synonyms;
use crate::value::{Minor, NotAVersion, TIME_UNITS, Version};

/// A minor release, or one of its patches.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum WantedVersion {
    /// `v1.34`, `1.34` or `1.34.x`.
    Minor(Minor),
    /// Any spelling of a [`version`].
    Patch(Version),
}

impl WantedVersion {
    /// Reads a release.
    pub fn read(text: &str) -> Result<WantedVersion, NotAVersion> {
        version(text).map(WantedVersion::Patch).or_else(|error| {
            let lower = text.trim().to_ascii_lowercase();
            let minor = lower.strip_suffix(".x").or(lower.strip_suffix(".*")).unwrap_or(&lower);
            minor.parse().map(WantedVersion::Minor).map_err(|_| error)
        })
    }

    /// Returns the minor release.
    pub fn minor(&self) -> Minor {
        match self {
            WantedVersion::Minor(minor) => *minor,
            WantedVersion::Patch(version) => version.minor(),
        }
    }
}

/// Reads a version, with or without `v`. The version of a package means its release: apt prints `1.34.2-1.1` or
/// `1.35.0~rc.1-1.1`, and dnf `0:1.34.2-150500.1.1`.
pub fn version(text: &str) -> Result<Version, NotAVersion> {
    let trimmed = text.trim();
    let after_epoch = trimmed.split_once(':').filter(|(epoch, _)| is_number(epoch)).map(|(_, rest)| rest);
    let after_v = trimmed.strip_prefix(['v', 'V']).filter(|rest| !rest.starts_with('v'));
    let whole = after_v.or(after_epoch).unwrap_or(trimmed);
    let is_revision = |end: &str| match after_v {
        // `v1.34.2-1` can be a company's own build.
        Some(_) => end == "00" || (end.contains('.') && end.split('.').all(is_number)),
        None => {
            let is_plain = end.chars().all(|c| c.is_ascii_alphanumeric() || "._*".contains(c));
            is_plain && end.starts_with(|c: char| c.is_ascii_digit() || c == '*')
        }
    };
    let upstream = match whole.split_once('-') {
        // Only for Kubernetes: `3.5.21-0` is the tag of an image of etcd.
        Some((upstream, end)) if upstream.starts_with("1.") && is_revision(end) => upstream,
        Some(_) | None => whole,
    };
    upstream.replace("~rke2", "+rke2").replace('~', "-").parse().map_err(|_| NotAVersion(text.to_string()))
}

fn is_number(text: &str) -> bool {
    !text.is_empty() && text.bytes().all(|byte| byte.is_ascii_digit())
}

const DAY: u64 = 86_400_000;

/// The longest duration. Deadlines are sums of durations, and these must not overflow.
const LONGEST: u64 = 1000 * 365 * DAY;

const UNKNOWN_UNIT: &str = "has an unknown unit; write a duration as `250ms`, `30s`, `10m`, `1h30m` or `2d`, \
                            a percentage as `10%`, and a size as `2GiB`";

/// Reads a duration such as `1h30m`, `1.5h` or `2 days`, in milliseconds. The error continues a sentence that starts with the
/// text itself.
pub(crate) fn duration(text: &str) -> Result<u64, &'static str> {
    let mut rest = text.trim();
    let mut total: u64 = 0;
    let mut last_unit = u64::MAX;
    loop {
        let (number, tail) = split_while(rest, |c| c.is_ascii_digit() || c == '.');
        let (name, tail) = split_while(tail.trim_start(), char::is_alphabetic);
        let unit = match name {
            _ if number.is_empty() => return Err("is not a duration"),
            "" if tail.starts_with(',') => return Err("has a comma; write a fraction as `1.5h`"),
            "" => return Err("has a number without a unit"),
            "M" => return Err("can mean minutes or months; write `m` for minutes"),
            name => unit(name).ok_or(UNKNOWN_UNIT)?,
        };

        if unit >= last_unit {
            return Err("must start with the largest unit");
        }
        last_unit = unit;
        total = total.checked_add(times(number, unit)?).filter(|sum| *sum <= LONGEST).ok_or("is too long")?;

        rest = tail.trim_start();
        if rest.is_empty() {
            return Ok(total);
        }
    }
}

fn split_while(text: &str, belongs: impl Fn(char) -> bool) -> (&str, &str) {
    text.split_at(text.find(|c| !belongs(c)).unwrap_or(text.len()))
}

/// Returns the milliseconds of a unit.
fn unit(name: &str) -> Option<u64> {
    let known = |name: &str| TIME_UNITS.into_iter().chain([("w", 7 * DAY)]).find(|(unit, _)| *unit == name);
    known(name).or_else(|| known(synonyms::UNITS.translate(&name.to_lowercase())?)).map(|(_, ms)| ms)
}

/// Multiplies a decimal number by a unit, without rounding.
fn times(number: &str, unit: u64) -> Result<u64, &'static str> {
    let (whole, fraction) = number.split_once('.').unwrap_or((number, ""));
    let digits = [whole, fraction].concat();
    if !is_number(&digits) {
        return Err("is not a duration");
    }
    let scaled =
        digits.parse::<u64>().ok().and_then(|digits| digits.checked_mul(unit)).ok_or("is too long")?;
    let scale = u32::try_from(fraction.len()).ok().and_then(|places| 10_u64.checked_pow(places));
    let scale =
        scale.filter(|scale| scaled.is_multiple_of(*scale)).ok_or("is more precise than a millisecond")?;
    Ok(scaled / scale)
}

/// A version or a duration in a file of a user.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct WrittenValue<T>(pub T);

impl<'de> Deserialize<'de> for WrittenValue<Duration> {
    fn deserialize<D: Deserializer<'de>>(source: D) -> Result<Self, D::Error> {
        let text = quoted(source, "a duration in quotes, for example `\"10m\"`")?;
        let wrong = |why| D::Error::custom(format!("`{text}` {why}; expected a duration, for example `10m`"));
        duration(&text).map(Duration::from_millis).map(WrittenValue).map_err(wrong)
    }
}

impl<'de> Deserialize<'de> for WrittenValue<Version> {
    fn deserialize<D: Deserializer<'de>>(source: D) -> Result<Self, D::Error> {
        let text = quoted(source, "a version in quotes, for example `\"v1.36.8\"`")?;
        version(&text).map(WrittenValue).map_err(D::Error::custom)
    }
}

impl<'de> Deserialize<'de> for WantedVersion {
    fn deserialize<D: Deserializer<'de>>(source: D) -> Result<Self, D::Error> {
        let how = "a version in quotes: a minor such as `\"v1.36\"`, or a patch such as `\"v1.36.8\"`";
        WantedVersion::read(&quoted(source, how)?).map_err(|_| D::Error::custom(format!("write {how}")))
    }
}

fn quoted<'de, D: Deserializer<'de>>(source: D, how: &str) -> Result<String, D::Error> {
    String::deserialize(source).map_err(|_| D::Error::custom(format!("write {how}")))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_version_of_a_package_means_its_release() {
        let read = |text: &str| version(text).unwrap().to_string();
        for text in
            [" V1.34.2", "1.34.2-1.1", "v1.34.2-1.1", "1.34.2-00", "1.34.2-*", "0:1.34.2-150500.1.1.x86_64"]
        {
            assert_eq!(read(text), "v1.34.2", "{text}");
        }
        assert_eq!(read("1.35.0~rc.1-1.1"), "v1.35.0-rc.1");
        assert_eq!(read("1.33.4~rke2r1-0.el9"), "v1.33.4+rke2r1");
        for text in ["1.35.0-rc.1", "1.34.2-gke.1200", "1.34.2-eks-3025e55", "1.34.2+k3s1", "3.5.21-0"] {
            assert_eq!(read(text), format!("v{text}"));
        }
        assert_eq!(read("v1.34.2-1"), "v1.34.2-1");
        assert_eq!(WantedVersion::read("V1.34.x"), Ok(WantedVersion::Minor(Minor { major: 1, minor: 34 })));
        for text in ["", "1", "vv1.34.2", "1.34.2-", "1.34.2-1;id", "1.34.2-1.1 1.34.3"] {
            assert!(WantedVersion::read(text).is_err(), "{text}");
        }
    }

    #[test]
    fn a_duration_has_many_spellings_but_only_one_meaning() {
        for text in ["1.5h", "90min", "1h 30m", "1 hour 30 Minutes", "1.5\u{a0}hrs", "1h30m0s", "0.0625d"] {
            assert_eq!(duration(text), Ok(5_400_000), "{text}");
        }
        assert_eq!(duration("2 weeks"), Ok(14 * DAY));
        for (text, why) in [
            ("1h30", "without a unit"),
            ("1,500s", "comma"),
            ("1M", "minutes or months"),
            ("1 month", "unknown unit"),
            ("0.5ms", "more precise than a millisecond"),
            ("1.2.3s", "not a duration"),
            ("-1h", "not a duration"),
            ("", "not a duration"),
        ] {
            assert!(duration(text).unwrap_err().contains(why), "{text}");
        }
    }
}
