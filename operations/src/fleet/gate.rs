//! `kup fleet open`: opens the gate of a wave. In a fleet with a `target`, this writes the line `open` of the wave.

use std::fs;

use dsl::value::Version;
use runtime::file;
use serde::Deserialize;
use toml::Spanned;

use super::file::Fleet;
use super::jobs;
use super::record::{FleetRecord, RecordLine};
use crate::{Context, Error, Exit, Notice, Result};

/// Opens the gate of the wave at a position.
pub fn open(cx: &Context, fleet: &Fleet, position: usize) -> Result<()> {
    let wave = &fleet.waves[position];
    if let Some(jobs) = &fleet.jobs {
        return jobs::open(cx, fleet, jobs, wave);
    }
    if let Some(version) = wave.version() {
        let failed = |verb, error| Error::of_file(Exit::Environment, verb, &fleet.file, &error);
        let name = fleet.file.display();
        let bytes = file::read(&fleet.file).map_err(|e| failed("read", e))?;
        let old = file::text(bytes.clone()).ok();
        let new = old.and_then(|old| with_open(&old, position, version)).ok_or_else(|| {
            Error::usage(format!("cannot update wave `{}` in `{name}`", wave.name))
                .hint(format!("add this to the wave: `open = \"{version}\"`"))
        })?;
        fs::write(&fleet.file, file::encoded_like(&bytes, &new)).map_err(|e| failed("write", e))?;
        cx.report(Notice::GateWritten { file: &fleet.file, version });
    }
    FleetRecord::read(cx, fleet)?.add(RecordLine::opened(wave))
}

/// Where the fields of the waves are in the file.
#[derive(Deserialize)]
struct FieldPositions {
    wave: Vec<WavePositions>,
}

#[derive(Deserialize)]
struct WavePositions {
    name: Spanned<String>,
    open: Option<Spanned<toml::Value>>,
}

/// Returns the text with a new value of `open`, or with such a line after that of `name`. Returns `None` if this would change
/// anything else.
///
/// This does not use `toml_edit`, which drops each `\r` when it writes: all lines of a file from Windows would change.
fn with_open(old: &str, wave: usize, version: &Version) -> Option<String> {
    let positions: FieldPositions = toml::from_str(old).ok()?;
    let WavePositions { name, open } = positions.wave.get(wave)?;
    let mut new = old.to_string();
    if let Some(open) = open {
        new.replace_range(open.span(), &format!("\"{version}\""));
    } else {
        let line_end = if old.contains("\r\n") { "\r\n" } else { "\n" };
        let after = name.span().end;
        let at = old[after..].find(['\r', '\n']).map_or(old.len(), |length| after + length);
        let indent: String = old[..after].lines().last()?.chars().take_while(|c| c.is_whitespace()).collect();
        new.insert_str(at, &format!("{line_end}{indent}open = \"{version}\""));
    }
    let parse = |text: &str| text.parse::<toml::Table>().ok();
    let mut expected = parse(old)?;
    let table = expected.get_mut("wave")?.get_mut(wave)?.as_table_mut()?;
    table.insert("open".to_string(), version.to_string().into());
    (parse(&new)? == expected).then_some(new)
}

#[cfg(test)]
mod tests {

    use super::*;

    #[test]
    fn only_the_value_of_the_wave_changes() {
        let open = |old: &str| with_open(old, 0, &"v1.36.8".parse().unwrap());
        let start = "[[wave]]\r\n  name = \"a\" # first";
        assert_eq!(open(start).unwrap(), format!("{start}\r\n  open = \"v1.36.8\""));
        for old in [&format!("{start}\r\nopen=false  # ask\r\n"), "wave = [{ name = \"a\", open = false }]"] {
            assert_eq!(open(old).unwrap(), old.replace("false", "\"v1.36.8\""));
        }
        assert_eq!(open("wave = [{ name = \"a\" }]\n"), None);
    }
}
