//! Kernels, images and empty file systems that another run has recorded, possibly on another host.

use std::{
    fs::File,
    io,
    os::unix::fs::FileExt as _,
    path::{Path, PathBuf},
};

use crate::{
    arch,
    cache::{Cache, ContentKey},
    container,
    data_disk::{self, DATA_DISKS, TEMPLATE_NAME},
    debian,
    files::{self, FileError, Naming as _},
    image::Image,
    kernel::Kernel,
};

const BLOCK_BYTES: usize = 4096;

/// Returns the hash of the agent. This program cannot talk to an image that has another.
pub fn agent_key() -> ContentKey {
    ContentKey::of("agent").bytes(arch::guest_agent()).finish()
}

/// Returns a kernel without modules, which only recorded images can use.
pub fn kernel(elf: PathBuf, release: String) -> Kernel {
    Kernel::without_modules(elf, release)
}

/// Returns the image of these files. A cache believes `key`, so an image from elsewhere needs a
/// cache of its own.
pub fn image(
    kernel: &Kernel,
    initramfs: PathBuf,
    [shared, debian_root, container_root]: [Option<PathBuf>; 3],
    key: ContentKey,
) -> Image {
    let shelf = debian_root
        .as_ref()
        .map_or(container::ROOTS, |_| debian::ROOTS);
    Image {
        kernel: kernel.elf().to_owned(),
        initramfs,
        shared,
        root: debian_root.or(container_root),
        root_key: Some((shelf, key.clone())),
        key,
    }
}

/// Returns the non-zero blocks of the empty file system of deterministic runs, each after its
/// offset. Blocks.
pub fn export_file_system(cache: &Cache, bytes: u64) -> io::Result<Vec<u8>> {
    let lease = data_disk::template(cache, bytes, true).map_err(io::Error::other)?;
    let file = File::open(lease.path().join(TEMPLATE_NAME))?;
    let (mut blocks, mut block) = (Vec::new(), [0; BLOCK_BYTES]);
    for range in files::data_ranges(&file)? {
        let start = range.start - range.start % BLOCK_BYTES as u64;
        for offset in (start..range.end).step_by(BLOCK_BYTES) {
            file.read_exact_at(&mut block, offset)?;
            if block != [0; BLOCK_BYTES] {
                blocks.extend_from_slice(&offset.to_le_bytes());
                blocks.extend_from_slice(&block);
            }
        }
    }
    Ok(blocks)
}

/// Makes all disks of this size in a new cache begin with exported `blocks`. Blocks.
pub fn import_file_system(cache: &Cache, bytes: u64, blocks: &[u8]) -> Result<(), FileError> {
    let write = |path: &Path| {
        let file = File::create(path)?;
        for (offset, block) in blocks
            .chunks(8 + BLOCK_BYTES)
            .filter_map(<[u8]>::split_first_chunk)
        {
            file.write_all_at(block, u64::from_le_bytes(*offset))?;
        }
        file.set_len(bytes)
    };
    for is_fixed in [true, false] {
        cache.entry(
            DATA_DISKS,
            &data_disk::template_key(bytes, is_fixed),
            |place| write(&place.join(TEMPLATE_NAME)).naming("write", place),
        )?;
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_imported_file_system_takes_the_place_of_mke2fs() {
        let folder = tempfile::tempdir().unwrap();
        let cache = Cache::at(folder.path()).unwrap();
        let blocks = [&8192u64.to_le_bytes()[..], &[7; BLOCK_BYTES]].concat();
        import_file_system(&cache, 1 << 20, &blocks).unwrap();
        assert_eq!(export_file_system(&cache, 1 << 20).unwrap(), blocks);
    }
}
