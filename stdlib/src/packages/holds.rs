//! The notes of released holds. Before `install` releases a hold, it writes the names of the packages to a file on the node,
//! `RUN-STEP.held`. So each such file names holds that kup must restore, whichever run has written it.

use super::NodePackages;
use crate::host::{FOLDER, Host};
use crate::verb::Result;

/// The ending of the files.
pub(crate) const ENDING: &str = "held";

/// A file with the packages whose holds kup has released.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct HoldNote {
    pub(crate) path: String,
    pub(crate) packages: Vec<String>,
}

/// Reads the notes among the files of [`FOLDER`].
pub(crate) async fn read(host: &Host, files: &[String]) -> Result<Vec<HoldNote>> {
    let mut notes = Vec::new();
    for file in files {
        if file.rsplit_once('.').is_none_or(|(_, ending)| ending != ENDING) {
            continue;
        }
        let path = format!("{FOLDER}/{file}");
        let Some(text) = host.read(&path).await? else { continue };
        // A file on a node must not choose other words for a command.
        let packages = text.lines().filter(|name| is_name(name)).map(str::to_string).collect();
        notes.push(HoldNote { path, packages });
    }
    Ok(notes)
}

/// Returns whether a text is the name of a package, and neither an option nor a pattern.
fn is_name(text: &str) -> bool {
    let is_allowed = |c: char| c.is_ascii_alphanumeric() || matches!(c, '.' | '-' | '+' | '_');
    text.starts_with(|c: char| c.is_ascii_alphanumeric()) && text.chars().all(is_allowed)
}

/// Writes a note. Deletes it if it has no packages.
pub(crate) async fn write(host: &Host, path: &str, packages: &[String]) -> Result<()> {
    if packages.is_empty() {
        return host.change(&["rm", "-f", path]).await;
    }
    host.write_private(path, &(packages.join("\n") + "\n")).await
}

impl HoldNote {
    /// Holds the packages again, and deletes the note.
    pub(crate) async fn restore(&self, host: &Host) -> Result<()> {
        NodePackages::of(host).await?.hold(&self.packages).await?;
        write(host, &self.path, &[]).await
    }
}
