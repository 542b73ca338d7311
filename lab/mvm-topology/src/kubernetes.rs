//! Recognises manifests, Helm charts and kustomizations, in order to refuse them by name.

use std::{collections::VecDeque, path::Path};

use crate::file::{FileError, FilePlace};

/// Bounds the search in a large folder, and in a loop of links.
const PATHS_MAX: usize = 1000;
const FILE_BYTES_MAX: u64 = 16 << 20;

/// Fails if `path` is a file for Kubernetes, or a folder that has one.
pub(crate) fn refuse(path: &Path) -> Result<(), FileError> {
    let mut waiting = VecDeque::from([path.to_owned()]);
    for _ in 0..PATHS_MAX {
        let Some(path) = waiting.pop_front() else {
            break;
        };
        if is_manifest(&path) == Some(true) {
            let problem = "Kubernetes is not supported (manifests, Helm charts, kustomizations); \
                           name a compose file, or a directory with one or with a topology.toml";
            return Err(FileError::Form {
                place: FilePlace::whole(&path),
                problem: problem.to_owned(),
                suggestion: None,
            });
        }
        let entries = path.read_dir().into_iter().flatten().flatten();
        let shown = entries.filter(|it| !it.file_name().to_string_lossy().starts_with('.'));
        waiting.extend(shown.take(PATHS_MAX).map(|it| it.path()));
    }
    Ok(())
}

/// It reads lines, because the templates of a chart are not YAML.
fn is_manifest(path: &Path) -> Option<bool> {
    let found = path.metadata().ok()?;
    let is_readable = found.is_file() && found.len() <= FILE_BYTES_MAX;
    let name = path.file_name().filter(|_| is_readable)?.to_str()?;
    let text = match name.to_lowercase().rsplit_once('.')? {
        ("kustomization", "yaml" | "yml") => return Some(true),
        ("values", "yaml") if path.with_file_name("Chart.yaml").exists() => return Some(true),
        (_, "yaml" | "yml" | "json") => mvm_text::read(path).ok()?,
        _ => return None,
    };
    let is_flow =
        text.starts_with('{') && text.contains("apiVersion") && !text.contains("services");
    Some(is_flow || text.lines().any(|line| line.starts_with("apiVersion:")))
}
