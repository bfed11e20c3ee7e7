//! Makes the shipped modules available as files, so that an editor can open them. A module is written to the
//! cache folder as a read-only file when the user jumps to a definition in it.

use std::fs;
use std::path::{Path, PathBuf};

use ls_types::Uri;
use operations::files::atomic_write;
use operations::library;

use super::uri;

/// The folder with the files of the shipped modules.
pub(crate) struct ModuleCache {
    folder: Option<PathBuf>,
}

impl ModuleCache {
    /// Sets the folder without writing anything. The name of the folder contains the version of kup, because
    /// each version has different modules.
    pub(crate) fn new(cache: Option<PathBuf>) -> ModuleCache {
        ModuleCache { folder: cache.map(|cache| cache.join(concat!("modules-", env!("CARGO_PKG_VERSION")))) }
    }

    /// Returns the module for a file in this folder, such as `std/etcd`.
    pub(crate) fn module(&self, path: &str) -> Option<&'static str> {
        let inside = Path::new(path).strip_prefix(self.folder.as_ref()?).ok()?;
        let named = |module: &str| inside == Path::new(module).with_extension("kup");
        library::modules().iter().map(|(module, _)| *module).find(|module| named(module))
    }

    /// Writes the file of a module if necessary, and returns its URI.
    pub(crate) fn uri(&self, module: &str) -> Option<Uri> {
        let text = library::module(module)?;
        let file = self.folder.as_ref()?.join(module).with_extension("kup");
        if fs::read_to_string(&file).ok().as_deref() != Some(text) {
            write(&file, text).ok()?;
        }
        uri::from_path(file.to_str()?)
    }
}

/// Writes a read-only file atomically, because two editors may write it at the same time.
fn write(file: &Path, text: &str) -> std::io::Result<()> {
    fs::create_dir_all(file.parent().unwrap_or(file))?;
    let name = format!(".{}-{}", file.file_name().unwrap_or_default().display(), std::process::id());
    let draft = file.with_file_name(name);
    atomic_write::create(&draft, text.as_bytes(), 0o444)?;
    fs::rename(&draft, file)
}
