//! Recognizes the blocks of ext4 that a power loss must not tear.
//!
//! The superblock and the journal's own blocks have a checksum over several sectors, and no journal
//! repairs them: Linux refuses to mount a file system with a torn superblock or commit block.
//! Drives with physical sectors of 4 KiB never tear them. They are recognized by their content,
//! which also finds them in partitions and volumes.

const SECTOR_BYTES: usize = 512;
/// The largest block that a guest mounts.
const BLOCK_BYTES_MAX: usize = 4096;

/// Returns whether a tear after these first sectors of a write may divide such a block.
pub(crate) fn ends_within_atomic_block(head: &[u8]) -> bool {
    let sectors = || head.rchunks_exact(SECTOR_BYTES);
    let mut within_block = sectors().take(BLOCK_BYTES_MAX / SECTOR_BYTES - 1);
    // A superblock has two sectors.
    sectors().next().is_some_and(begins_superblock) || within_block.any(begins_journal_block)
}

/// `s_magic` is short, so this also checks `s_log_block_size` and `s_rev_level`.
fn begins_superblock(sector: &[u8]) -> bool {
    sector[0x38..0x3a] == [0x53, 0xef]
        && matches!(sector[0x18..0x1c], [0..=6, 0, 0, 0])
        && sector[0x4c..0x50] == [1, 0, 0, 0]
}

/// Checks `h_magic` and `h_blocktype`: a descriptor, commit, superblock or revocation of jbd2.
fn begins_journal_block(sector: &[u8]) -> bool {
    matches!(sector, [0xc0, 0x3b, 0x39, 0x98, 0, 0, 0, 1..=5, ..])
}
