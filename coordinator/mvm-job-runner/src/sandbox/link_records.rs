//! Records which artifacts are copies that stand for symbolic links.
//!
//! Hosts, downloads and older workers only ever have regular files. A record is one more artifact,
//! so a later job's replaces it. Only the guest of a dependent job creates the link.

use std::{
    fs::{self, File},
    io,
    path::Path,
};

use mvm_text::quoted;

use super::{SandboxError, host_error};

pub(super) const FOLDER: &str = ".mvm-ci-links";

/// Records that the copy `name` was a link with `text` that led to `real`. Returns the size.
pub(super) fn write(root: &Path, name: &Path, text: &Path, real: &Path) -> io::Result<u64> {
    let record = serde_json::to_vec(&(name, text, real, digest(&root.join(name))?))?;
    let key = blake3::hash(name.as_os_str().as_encoded_bytes());
    let path = root.join(FOLDER).join(key.to_string());
    fs::create_dir_all(root.join(FOLDER))?;
    fs::write(&path, &record)?;
    File::open(path)?.sync_data().map(|()| record.len() as u64)
}

/// Removes the records from `inputs`, and returns the path and the text of each link to create.
pub(super) fn take(inputs: &Path) -> Result<Vec<[String; 2]>, SandboxError> {
    let (folder, mut links) = (inputs.join(FOLDER), Vec::new());
    if !folder.is_dir() {
        return Ok(links);
    }
    let is_inside = |path: &str| path.split('/').all(|it| !matches!(it, "" | "." | ".."));
    for entry in folder.read_dir().map_err(host_error)? {
        let file = entry
            .and_then(|it| File::open(it.path()))
            .map_err(host_error)?;
        let file = io::BufReader::new(io::Read::take(file, 1 << 16));
        let [name, text, real, kept] = serde_json::from_reader::<_, [String; 4]>(file)
            .ok()
            .filter(|[name, _, real, _]| is_inside(name) && is_inside(real))
            .ok_or_else(|| SandboxError::Invalid(format!("an artifact in {FOLDER} is invalid")))?;
        let copy = inputs.join(&name);
        let now = digest(&copy).ok();
        // A later job replaces a file, but adds to a directory.
        if now == Some(kept) || copy.is_dir() && now == digest(&inputs.join(real)).ok() {
            links.push([name, text]);
        } else if copy.is_dir() {
            tracing::warn!("the link {} has files of another job", quoted(&name));
            let why = "a needed job kept a link where another kept other files; keep only one";
            return Err(SandboxError::Invalid(why.into()));
        }
    }
    fs::remove_dir_all(folder).map_err(host_error)?;
    // Inner links come first, so none is created through another.
    links.sort_by(|a, b| b.cmp(a));
    Ok(links)
}

/// Hashes a file, or the names and files in a directory.
fn digest(path: &Path) -> io::Result<String> {
    let mut hasher = blake3::Hasher::new();
    if path.is_dir() {
        let names = path.read_dir()?.map(|entry| Ok(entry?.file_name()));
        for name in names.collect::<io::Result<std::collections::BTreeSet<_>>>()? {
            hasher.update(name.as_encoded_bytes());
            hasher.update(digest(&path.join(name))?.as_bytes());
        }
    } else {
        hasher.update_reader(File::open(path)?)?;
    }
    Ok(hasher.finalize().to_string())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_copy_becomes_a_link_unless_a_later_job_has_changed_it() {
        for (changed, real, expected) in [
            (&[][..], "lib", Some("tool lib/a new lib")),
            (&["lib/a"], "lib", Some("tool lib/a new lib")),
            (&["tool"], "lib", Some("new lib")),
            (&["new/b", "lib/b"], "lib", Some("tool lib/a new lib")),
            (&["new/b"], "lib", None),
            (&[], "../lib", None),
        ] {
            let folder = tempfile::tempdir().unwrap();
            let root = folder.path();
            for name in ["lib/a", "new/a", "tool"] {
                fs::create_dir_all(root.join(name).with_file_name("")).unwrap();
                fs::write(root.join(name), "built").unwrap();
            }
            for (name, real) in [("tool", "lib/a"), ("new", real)] {
                write(root, name.as_ref(), real.as_ref(), real.as_ref()).unwrap();
            }
            for name in changed {
                fs::write(root.join(name), "signed").unwrap();
            }
            let links = take(root).ok().map(|it| it.as_flattened().join(" "));
            assert_eq!(links.as_deref(), expected);
            assert_eq!(root.join(FOLDER).exists(), expected.is_none());
        }
    }
}
