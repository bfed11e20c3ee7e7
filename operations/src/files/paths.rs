//! Converts paths, and finds the folders of kup on this machine.

use std::path::{self, Component, Path, PathBuf};

use crate::{Error, Result};

/// Returns the cache folder, or `None` if the user has none.
pub fn cache_dir() -> Option<PathBuf> {
    xdg("XDG_CACHE_HOME", ".cache")
}

/// Returns the folder of kup in a folder of the XDG specification, which ignores relative paths.
pub(crate) fn xdg(variable: &str, in_home: &str) -> Option<PathBuf> {
    let from = |name: &str| std::env::var_os(name).map(PathBuf::from).filter(|path| path.is_absolute());
    let folder = from(variable).or_else(|| Some(from("HOME")?.join(in_home)))?;
    Some(folder.join("kup"))
}

/// Makes a path absolute, relative to the working directory.
pub fn absolute(path: &Path) -> Result<PathBuf> {
    path::absolute(path).map_err(|e| Error::cannot(&format!("use `{}`", path.display()), &e))
}

/// Returns the absolute path of the folder that contains a file.
pub(crate) fn folder_of(file: &Path) -> Result<PathBuf> {
    let mut path = absolute(file)?;
    path.pop();
    Ok(path)
}

/// Resolves a path in a file. A relative one starts at `folder`, and `~` is the home directory.
pub(crate) fn path_from(folder: &Path, path: &Path) -> PathBuf {
    let in_home = path.to_str().filter(|_| path.starts_with("~"));
    in_home.and_then(|path| engine::local_path(folder, path).ok()).unwrap_or_else(|| folder.join(path))
}

/// Returns a path relative to the working directory, if it is inside.
pub fn short(path: PathBuf) -> PathBuf {
    let here = absolute(Path::new(".")).unwrap_or_default();
    path.strip_prefix(&here).map(Path::to_path_buf).unwrap_or(path)
}

/// Makes a path absolute and removes each `..`, without a look at the disk.
pub(crate) fn normalized(path: &Path) -> PathBuf {
    let mut plain = PathBuf::new();
    for part in absolute(path).unwrap_or_default().components() {
        if part == Component::ParentDir {
            plain.pop();
        } else {
            plain.push(part);
        }
    }
    plain
}

/// Returns the way from a folder to a path, which starts with `./` or `../`. Both must be [`normalized`].
pub(crate) fn relative(folder: &Path, path: &Path) -> String {
    let mut above = folder.ancestors().enumerate();
    let (up, rest) =
        above.find_map(|(up, above)| Some((up, path.strip_prefix(above).ok()?))).unwrap_or((0, path));
    format!("{}{}", if up == 0 { "./".to_string() } else { "../".repeat(up) }, rest.display())
}
