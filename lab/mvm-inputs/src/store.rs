//! Files by their content, in the user's cache.

use std::{
    fs::{self, DirBuilder, File},
    hash::{BuildHasher as _, RandomState},
    io::{self, Read},
    os::unix::fs::{DirBuilderExt as _, FileExt as _},
    path::{Path, PathBuf},
};

use mvm_machine_core::cache::{Cache, ContentKey, Shelf};
use serde::{Deserialize, Serialize};

use crate::private::{other_places, private_cache, register};

/// The shelf of kept inputs. They cannot be made again, so other entries do not displace them.
pub const INPUTS: Shelf = Shelf {
    name: "inputs",
    unused_max: None,
};
/// The shelf of the files that clients have opened, in runs that may yet pass.
pub const OPENED: Shelf = Shelf {
    name: "opened",
    ..INPUTS
};
const OPENED_BYTES_MAX: u64 = 2 << 30;
/// The limit for the inputs of one run.
pub const RUN_BYTES_MAX: u64 = 4 << 30;
/// The limit for the inputs of all runs.
const STORE_BYTES_MAX: u64 = 2 * RUN_BYTES_MAX;
/// The only file of an entry.
const CONTENT: &str = "content";
const CHUNK_BYTES: usize = 64 << 10;

/// The hash of a file's content, as [`Cache::file_key`] returns it. It is safe as a file name.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(try_from = "ContentKey")]
pub struct Blob(ContentKey);

impl TryFrom<ContentKey> for Blob {
    type Error = io::Error;

    fn try_from(key: ContentKey) -> io::Result<Blob> {
        blake3::Hash::from_hex(key.as_str()).map_err(io::Error::other)?;
        Ok(Blob(key))
    }
}

impl Blob {
    /// Returns the hash.
    pub const fn key(&self) -> &ContentKey {
        &self.0
    }
}

/// The kept files of one user. Several processes can use it at once.
#[derive(Clone, Debug)]
pub struct Store {
    cache: Cache,
    shelf: Shelf,
    bytes_max: u64,
}

impl Store {
    /// Opens the store in `cache`.
    pub const fn new(cache: Cache) -> Store {
        Store {
            cache,
            shelf: INPUTS,
            bytes_max: STORE_BYTES_MAX,
        }
    }

    /// Opens a store that also finds the kept files, but whose additions never displace them.
    pub const fn provisional(cache: Cache) -> Store {
        Store {
            cache,
            shelf: OPENED,
            bytes_max: OPENED_BYTES_MAX,
        }
    }

    /// Returns the file of `blob`, which must not be changed, and marks it as used.
    pub fn path(&self, blob: &Blob) -> io::Result<PathBuf> {
        self.search(|cache| self.path_in(cache, blob))
            .ok_or_else(|| io::Error::new(io::ErrorKind::NotFound, "it is not in the cache"))
    }

    pub(crate) fn search(&self, find: impl Fn(&Cache) -> Option<PathBuf>) -> Option<PathBuf> {
        let own = private_cache(&self.cache).ok().and_then(|it| find(&it));
        own.or_else(|| other_places(&self.cache).iter().find_map(find))
    }

    fn path_in(&self, cache: &Cache, blob: &Blob) -> Option<PathBuf> {
        let find = |shelf| Some(cache.find(shelf, &blob.0)?.join(CONTENT));
        let path = find(INPUTS).or_else(|| find(self.shelf));
        path.filter(|path| path.is_file())
    }

    /// Keeps a regular file. Files of the cache never change, so they are linked.
    pub fn add_file(&self, path: &Path) -> io::Result<Blob> {
        if !fs::metadata(path)?.is_file() {
            return Err(io::Error::other("it is not a regular file"));
        }
        let blob = Blob(self.cache.file_key(path).map_err(io::Error::other)?);
        let private = private_cache(&self.cache)?;
        if self.path_in(&private, &blob).is_some() {
            return Ok(blob);
        }
        let path = path.canonicalize()?;
        self.publish(|content| {
            let is_cached = path.starts_with(self.cache.root()) || path.starts_with(private.root());
            if is_cached && fs::hard_link(&path, content).is_ok() {
                return Ok(blob);
            }
            // It may have changed since it was hashed.
            copy(&mut File::open(&path)?, &File::create(content)?)
        })
    }

    /// Keeps what `content` yields.
    pub fn add(&self, mut content: impl Read) -> io::Result<Blob> {
        self.publish(|path| copy(&mut content, &File::create(path)?))
    }

    /// Removes the least recently used files beyond the limit, and notes in the cache where
    /// the others are.
    pub fn enforce_limit(&self) {
        if let Ok(cache) = private_cache(&self.cache) {
            cache.shrink(&[self.shelf], self.bytes_max);
            register(&self.cache, &cache);
        }
    }

    /// Unlike [`Cache::entry`], this neither locks nor scans the shelf: a run has thousands of
    /// files.
    fn publish(&self, write: impl FnOnce(&Path) -> io::Result<Blob>) -> io::Result<Blob> {
        let shelf = private_cache(&self.cache)?.root().join(self.shelf.name);
        let mut private = DirBuilder::new();
        private.recursive(true).mode(0o700).create(&shelf)?;
        // It has the name of an entry, so the limit also removes what a killed process left.
        let name = format!("{:064x}", RandomState::new().hash_one(()));
        let mut named = tempfile::Builder::new();
        let scratch = named.prefix(&name).rand_bytes(0).tempdir_in(&shelf)?;
        let blob = write(&scratch.path().join(CONTENT))?;
        match fs::rename(scratch.path(), shelf.join(blob.0.as_str())) {
            Err(error) if self.path(&blob).is_err() => Err(error),
            _ => Ok(blob),
        }
    }
}

/// Copies and hashes `from`, with holes for its zeros.
pub(crate) fn copy(from: &mut dyn Read, to: &File) -> io::Result<Blob> {
    static ZEROS: [u8; CHUNK_BYTES] = [0; CHUNK_BYTES];
    let (mut hasher, mut chunk) = (blake3::Hasher::new(), Vec::with_capacity(CHUNK_BYTES));
    while from.take(CHUNK_BYTES as u64).read_to_end(&mut chunk)? > 0 {
        if chunk != ZEROS {
            to.write_all_at(&chunk, hasher.count())?;
        }
        hasher.update(&chunk);
        chunk.clear();
    }
    to.set_len(hasher.count())?;
    Ok(serde_json::from_value(
        hasher.finalize().to_string().into(),
    )?)
}
