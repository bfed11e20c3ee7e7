//! Paths on the local host, as users write them.

use std::path::{Path, PathBuf};

/// Resolves a path as a user means it: relative paths refer to `folder`, and `~` is the home directory.
pub fn local_path(folder: &Path, written: &str) -> Result<PathBuf, String> {
    let path = match written.strip_prefix('~') {
        Some(rest) if rest.is_empty() || rest.starts_with('/') => {
            let home = std::env::home_dir().filter(|home| home.is_absolute());
            let home =
                home.ok_or_else(|| format!("`{written}`: cannot find the home directory; set $HOME"))?;
            home.join(rest.trim_start_matches('/'))
        }
        // A shell would insert the home directory of another user here. A directory with such a name is unlikely.
        Some(_) => return Err(format!("`{written}`: use the full path to this user's home directory")),
        // A shell would replace this variable. A folder with this name is unlikely.
        None if written.starts_with('$') => {
            return Err(format!(
                "`{written}`: kup does not expand shell variables; use the full path, or `~` for the home directory"
            ));
        }
        None => folder.join(written),
    };
    // Collecting the components again removes any `/./`.
    Ok(path.components().collect())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_path_starts_from_its_folder_or_from_home() {
        let of = |written: &str| local_path(Path::new("/books"), written);
        let home = std::env::home_dir().unwrap();
        assert_eq!(of("./snapshots"), Ok(PathBuf::from("/books/snapshots")));
        assert_eq!(of("/srv/x"), Ok(PathBuf::from("/srv/x")));
        assert_eq!(of("~/snapshots"), Ok(home.join("snapshots")));
        assert_eq!(of("~"), Ok(home));
        assert_eq!(of("a~b"), Ok(PathBuf::from("/books/a~b")));
        assert!(of("$HOME/x").unwrap_err().contains("does not expand shell variables"));
        assert!(of("~bob/x").unwrap_err().contains("use the full path"));
    }
}
