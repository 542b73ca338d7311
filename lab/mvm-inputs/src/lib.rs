//! The kept inputs of runs, and the files that runs are packed into.
//!
//! A run directory has only an [`Index`] of its inputs. Their content is in a [`Store`] in the
//! user's cache: runs share most of it, and it may have credentials, while CI uploads run
//! directories. A [`pack`] has both. All functions here block.

pub mod credentials;
mod index;
pub mod pack;
mod private;
mod store;
#[cfg(test)]
mod tests;
mod tree;

pub use self::{
    index::{INDEX, Index, is_untrusted},
    private::{CORES, cores_of, private_cache},
    store::{Blob, INPUTS, OPENED, RUN_BYTES_MAX, Store},
    tree::{Entry, FileTree},
};
