//! `kup fleet open`: opens the gate of a wave. In a fleet with a `target`, this writes the line `open` of the wave.

use std::fs;

use dsl::value::Version;

use super::file::Fleet;
use super::jobs;
use super::record::{Line, Record};
use crate::cli::{Cli, Error, Exit, Result};

/// Opens the gate of the wave at a position.
pub(crate) fn open(cli: &Cli, fleet: &Fleet, position: usize) -> Result<()> {
    let wave = &fleet.waves[position];
    if let Some(jobs) = &fleet.jobs {
        return jobs::open(cli, fleet, jobs, wave);
    }
    if let Some(version) = wave.version() {
        let failed = |verb, error| Error::of_file(Exit::Environment, verb, &fleet.file, &error);
        let (old, file) =
            (fs::read_to_string(&fleet.file).map_err(|e| failed("read", e))?, fleet.file.display());
        let new = with_open(&old, position, wave.line, wave.open.is_some(), version).ok_or_else(|| {
            Error::usage(format!("cannot change the wave `{}` in `{file}`", wave.name))
                .hint(format!("write into this wave: `open = \"{version}\"`"))
        })?;
        fs::write(&fleet.file, new).map_err(|e| failed("write", e))?;
        cli.console.say(&format!("wrote `open = \"{version}\"` into `{file}`; commit it"));
    }
    Record::read(cli, fleet)?.add(Line::opened(wave))
}

/// Returns the text with `open` instead of a line or after it. Returns `None` if this would change anything else.
fn with_open(old: &str, wave: usize, line: usize, replaces: bool, version: &Version) -> Option<String> {
    let mut lines: Vec<&str> = old.split_inclusive('\n').collect();
    let end = if old.contains("\r\n") { "\r\n" } else { "\n" };
    let start = if replaces || lines.get(line)?.ends_with('\n') { "" } else { end };
    let added = format!("{start}open = \"{version}\"{end}");
    match replaces {
        true => *lines.get_mut(line)? = &added,
        false => lines.insert(line + 1, &added),
    }
    let new = lines.concat();
    let parse = |text: &str| text.trim_start_matches('\u{feff}').parse::<toml::Table>().ok();
    let mut expected = parse(old)?;
    let table = expected.get_mut("wave")?.get_mut(wave)?.as_table_mut()?;
    table.insert("open".to_string(), version.to_string().into());
    (parse(&new)? == expected).then_some(new)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_line_of_the_wave_changes() {
        let open = |old, line, replaces| with_open(old, 0, line, replaces, &"v1.36.8".parse().unwrap());
        let new = "[[wave]]\r\nname = \"a\" # first\r\nopen = \"v1.36.8\"\r\n";
        assert_eq!(open("[[wave]]\r\nname = \"a\" # first", 1, false).unwrap(), new);
        assert_eq!(open("[[wave]]\r\nname = \"a\" # first\r\nopen = false\r\n", 2, true).unwrap(), new);
        assert_eq!(open("wave = [{ name = \"a\" }]\n", 0, false), None);
    }
}
