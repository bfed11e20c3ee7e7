//! The shells through which kup sends commands to the simulation: one per node, and one for the computer that runs kup.

mod local;
mod ssh;

use std::path::Path;
use std::sync::Arc;

use runtime::local_files;
use runtime::port::{self, Encryption, Shell, ShellError, Shells};

use self::local::LocalShell;
use self::ssh::SshShell;
use crate::cli::STAND_IN;
use crate::world::{SharedWorld, lock};

/// The shells of all nodes, and of the computer that runs kup.
pub(crate) struct NodeShells(pub(crate) SharedWorld);

impl Shells for NodeShells {
    fn on(&self, ssh: &str) -> Arc<dyn Shell> {
        Arc::new(SshShell { shared: self.0.clone(), node: ssh.to_string() })
    }

    fn here(&self) -> Arc<dyn Shell> {
        Arc::new(LocalShell { shared: self.0.clone() })
    }
}

/// Returns the content that represents an uploaded file. A copy for each node would fill the memory.
fn stand_in(file: &Path) -> Result<Vec<u8>, ShellError> {
    let checksum = local_files::checksum(file).map_err(|error| ShellError::unreadable(file, &error))?;
    Ok([STAND_IN, checksum.as_bytes()].concat())
}

/// Saves a fetched file on the computer that runs kup. Returns its size.
fn save(
    shared: &SharedWorld,
    from: &str,
    into: &Path,
    content: Option<Vec<u8>>,
    encryption: Option<&dyn Encryption>,
) -> Result<u64, ShellError> {
    let Some(mut content) = content else {
        return Err(ShellError::Refused(format!("cat: {from}: No such file or directory")));
    };
    if let Some(encryption) = encryption {
        content = port::encrypt(encryption, &content)
            .map_err(|error| ShellError::Refused(format!("cannot encrypt the file: {error}")))?;
    }
    let size = content.len() as u64;
    lock(shared).local_files.write(&into.to_string_lossy(), content, 0o600);
    Ok(size)
}
