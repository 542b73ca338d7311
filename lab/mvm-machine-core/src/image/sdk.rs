//! The library that Antithesis SDKs load, which the build script compiles from `mvm-voidstar`.

use mvm_agent::sdk::LIBRARY;

use crate::{arch, initramfs::Tree};

const BYTES: &[u8] = include_bytes!(env!("MVM_VOIDSTAR_LIBRARY"));

/// Adds the library, in place of one that a host program has brought. Guests of another
/// architecture get none, since Go's SDK panics if it cannot load the file.
pub(super) fn add_library(tree: &mut Tree) {
    if !arch::is_foreign() {
        tree.file(LIBRARY, 0o755, BYTES);
    }
}

#[cfg(test)]
mod tests {
    use mvm_agent::{container::OURS, sdk};

    use super::*;

    #[test]
    fn the_library_needs_no_other_and_uses_the_paths_of_the_agent() {
        let text = String::from_utf8_lossy(BYTES);
        assert!(!text.contains(".so."));
        for file in [sdk::MESSAGES, sdk::RANDOM, sdk::PAUSES] {
            assert!(text.contains(&format!("{OURS}{}/{file}\0", sdk::DIRECTORY)));
        }
    }
}
