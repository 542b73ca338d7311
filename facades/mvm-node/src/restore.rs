//! Starting a cluster from a backup.

use std::{io, path::Path};

pub use mvm_node_core::restore::RestoreError;

/// Returns the variable that the first release needed to restore this file. It is now ignored.
#[deprecated(note = "`serve_restored` needs no variable")]
pub fn variable(backup: &Path) -> io::Result<(&'static str, String)> {
    let path = std::path::absolute(backup)?;
    Ok(("HQL_BACKUP_RESTORE", format!("file:{}", path.display())))
}
