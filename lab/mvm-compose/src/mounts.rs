//! Reads `volumes`, `tmpfs`, `configs` and `secrets` of a service as mounts.

use std::collections::BTreeMap;
use std::path::Path;

use mvm_text::quoted;

use crate::node::{Node, Value, absolute, clean};
use crate::reader::{Reader, unique_by};
use crate::{Mount, MountKind, Placed, Service, keys, scalar};

/// The file names of the sockets of container engines.
const SOCKETS: &str = "docker.sock docker.sock.raw podman.sock containerd.sock";

pub(crate) fn read(reader: &mut Reader, tree: &Node, service: &Node) -> Vec<Placed<Mount>> {
    let mut mounts = Vec::new();
    for key in ["volumes", "tmpfs", "configs", "secrets"] {
        for node in reader.list(service, key) {
            let mount = match (key, node.text()) {
                ("volumes", Some(text)) => short_volume(reader, node, &text),
                ("volumes", None) => long_volume(reader, node),
                ("tmpfs", _) => tmpfs(reader, node),
                _ => file(reader, tree, node, key),
            };
            mounts.extend(mount.map(|mount| {
                node.placed(Mount {
                    target: rooted(&mount.target),
                    ..mount
                })
            }));
        }
    }
    // An override file may replace a mount that we would refuse.
    let mounts = unique_by(mounts, |mount| mount.value.target.clone());
    mounts.iter().for_each(|mount| check(reader, tree, mount));
    mounts
}

fn rooted(target: &str) -> String {
    clean(&Path::new("/").join(target))
        .to_string_lossy()
        .into_owned()
}

fn check(
    reader: &mut Reader,
    tree: &Node,
    Placed {
        value: mount,
        place,
    }: &Placed<Mount>,
) {
    let problem = match &mount.kind {
        _ if mount.target == "/" => place.problem("the target of a mount cannot be /"),
        MountKind::Volume {
            name: Some(name), ..
        } if tree.definition("volumes", name).is_none() => place
            .problem(format!("the volume {} is not defined", quoted(name)))
            .remedy("Add it to the top-level `volumes`, or start a path with ./"),
        MountKind::Bind { source, .. }
            if source
                .file_name()
                .is_some_and(|name| keys::has_word(SOCKETS, &name.to_string_lossy())) =>
        {
            place
                .problem(format!(
                    "a bind of the Docker socket {} is not supported",
                    source.display()
                ))
                .remedy("Remove it: machines run no Docker daemon")
        }
        MountKind::Volume { .. }
        | MountKind::Bind { .. }
        | MountKind::Tmpfs { .. }
        | MountKind::Content { .. } => return,
    };
    reader.report(problem);
}

fn bind(node: &Node, source: &str, create: bool) -> MountKind {
    MountKind::Bind {
        source: absolute(&node.resolve(source)),
        create,
    }
}

fn short_volume(reader: &mut Reader, node: &Node, text: &str) -> Option<Mount> {
    let parts = Vec::from_iter(text.split(':'));
    let (source, target, options) = match parts[..] {
        _ if parts.contains(&"") => None,
        [target] => Some((None, target, "")),
        [source, target] => Some((Some(source), target, "")),
        [source, target, options] => Some((Some(source), target, options)),
        _ => None,
    }
    .filter(|(source, target, _)| {
        source.is_none() || target.starts_with('/') || !matches!(*target, "ro" | "rw")
    })
    .or_else(|| reader.mismatch(node, "volumes", "[SOURCE:]TARGET or SOURCE:TARGET:OPTIONS"))?;
    let kind = match source {
        Some(path) if path.starts_with(['.', '/', '~']) => bind(node, path, true),
        name => MountKind::Volume {
            name: name.map(str::to_owned),
            nocopy: options.split(',').any(|option| option == "nocopy"),
        },
    };
    Some(Mount {
        target: target.to_owned(),
        read_only: is_read_only(options),
        kind,
    })
}

fn is_read_only(options: &str) -> bool {
    options
        .split(',')
        .rfind(|option| matches!(*option, "ro" | "rw"))
        == Some("ro")
}

fn long_volume(reader: &mut Reader, node: &Node) -> Option<Mount> {
    let kind = match reader.required(node, "type")?.to_ascii_lowercase().as_str() {
        "bind" => {
            // Compose creates the source by default only if the entry has the key `bind`.
            let create = reader
                .boolean(node, "bind.create_host_path")
                .unwrap_or(node.get("bind").is_some());
            bind(node, &reader.required(node, "source")?, create)
        }
        "volume" => MountKind::Volume {
            name: reader.text(node, "source"),
            nocopy: reader.boolean(node, "volume.nocopy").unwrap_or(false),
        },
        "tmpfs" => MountKind::Tmpfs {
            size: reader.bytes(node, "tmpfs.size"),
            mode: mode(reader, node, "tmpfs.mode"),
        },
        // The table of keys refuses the other types.
        _ => return None,
    };
    Some(Mount {
        target: reader.required(node, "target")?,
        read_only: reader.boolean(node, "read_only").unwrap_or(false),
        kind,
    })
}

/// Reads permissions. A string is octal, and a number is as YAML has it: `0440` is octal, but `440` is not.
fn mode(reader: &mut Reader, parent: &Node, key: &str) -> Option<u32> {
    let radix = if matches!(parent.get(key)?.value, Value::Text(_)) {
        8
    } else {
        10
    };
    reader.parsed(parent, key, "permissions such as 0440", |text| {
        permissions(text, radix)
    })
}

fn permissions(text: &str, radix: u32) -> Option<u32> {
    u32::from_str_radix(text.trim_start_matches("0o"), radix)
        .ok()
        .map(|mode| mode & 0o7777)
}

fn tmpfs(reader: &mut Reader, node: &Node) -> Option<Mount> {
    let text = reader.scalar(node, "tmpfs")?;
    let (target, options) = text.split_once(':').unwrap_or((&text, ""));
    Some(Mount {
        target: target.to_owned(),
        read_only: is_read_only(options),
        kind: tmpfs_options(reader, node, options)?,
    })
}

/// Reads the options of mount(8).
fn tmpfs_options(reader: &mut Reader, node: &Node, options: &str) -> Option<MountKind> {
    let (mut size, mut mode, mut has_owner) = (None, None, false);
    for option in options.split(',') {
        match option.split_once('=') {
            Some(("size", value)) if !value.ends_with('%') => {
                size = Some(
                    scalar::bytes(value)
                        .or_else(|| reader.mismatch(node, "size", "a size such as 64m"))?,
                )
            }
            Some(("mode", value)) => {
                mode = Some(
                    permissions(value, 8)
                        .or_else(|| reader.mismatch(node, "mode", "permissions such as 1777"))?,
                )
            }
            Some(("uid" | "gid", value)) => has_owner |= value != "0",
            _ => {}
        }
    }
    // A mount has no owner here, and with a mode such as 0700 the service could not use its folder.
    if has_owner && mode.take().is_some() {
        reader.warnings.push(node.problem(
            "`uid`, `gid` and `mode` of a tmpfs are not applied: all users can write to it",
        ));
    }
    Some(MountKind::Tmpfs {
        size: size.filter(|size| *size > 0),
        mode,
    })
}

/// Reads an entry of `configs` or `secrets`, which is the `section`.
fn file(reader: &mut Reader, tree: &Node, node: &Node, section: &str) -> Option<Mount> {
    let (noun, folder) = if section == "secrets" {
        ("secret", "/run/secrets")
    } else {
        ("config", "/")
    };
    let name = node.text().or_else(|| reader.required(node, "source"))?;
    let Some(definition) = tree.definition(section, &name) else {
        return reader.fail(
            node.problem(format!("the {noun} {} is not defined", quoted(name)))
                .remedy(format!("Add it to the top-level `{section}`")),
        );
    };
    reader.spend_on_copy(definition, node)?;
    let problems_before = reader.problems.len();
    keys::check(reader, definition, noun);
    if reader.problems.len() > problems_before {
        return None;
    }
    let kind = match ["file", "environment", "content"].map(|key| definition.get(key)) {
        [Some(path), None, None] => bind(path, &reader.scalar(path, "file")?, false),
        [None, Some(variable), None] => {
            let name = reader.scalar(variable, "environment")?;
            let Some(text) = variable.source.variables.get(&name) else {
                return reader.fail(
                    variable
                        .problem(format!("the variable {name} of this {noun} is not set"))
                        .remedy("Set it in the environment or in .env"),
                );
            };
            reader.spend(text.len(), || node.place())?;
            content(reader, node, text.clone())
        }
        [None, None, Some(text)] => reader
            .scalar(text, "content")
            .map(|text| content(reader, node, text))?,
        _ => {
            return reader.fail(definition.problem(format!(
                "the {noun} {} needs exactly one source, such as `file` or `environment`",
                quoted(name)
            )));
        }
    };
    let target = Path::new(folder).join(reader.text(node, "target").unwrap_or(name));
    Some(Mount {
        target: target.to_string_lossy().into_owned(),
        read_only: true,
        kind,
    })
}

fn content(reader: &mut Reader, node: &Node, text: String) -> MountKind {
    MountKind::Content {
        text,
        mode: mode(reader, node, "mode").unwrap_or(0o444),
        uid: reader.count(node, "uid").unwrap_or(0),
        gid: reader.count(node, "gid").unwrap_or(0),
    }
}

/// Checks the definitions of the volumes in use, and turns those that are a tmpfs into such
/// mounts, unless they are shared.
pub(crate) fn apply_volume_options(reader: &mut Reader, tree: &Node, services: &mut [Service]) {
    let mut mount_counts = BTreeMap::<String, u64>::new();
    for service in &*services {
        for mount in &service.mounts {
            if let MountKind::Volume {
                name: Some(name), ..
            } = &mount.value.kind
            {
                *mount_counts.entry(name.clone()).or_default() += u64::from(service.replicas);
            }
        }
    }
    let mut replacements = BTreeMap::new();
    for mount in services.iter_mut().flat_map(|service| &mut service.mounts) {
        if let MountKind::Volume {
            name: Some(name), ..
        } = &mount.value.kind
            && let Some(definition) = tree.definition("volumes", name)
            && let Some(kind) = replacements
                .entry(name.clone())
                .or_insert_with(|| replacement(reader, definition))
            && mount_counts[name] <= 1
        {
            mount.value.kind = kind.clone();
        }
    }
}

fn replacement(reader: &mut Reader, definition: &Node) -> Option<MountKind> {
    keys::check(reader, definition, "volume");
    reader.entries(definition, "driver_opts").first()?;
    let node = definition.get("driver_opts")?;
    if reader.text(node, "type").as_deref() != Some("tmpfs") {
        return reader.fail(
            node.problem("`driver_opts` other than those of a tmpfs are not supported")
                .remedy("Remove them, or bind the directory in the service"),
        );
    }
    let options = reader.text(node, "o").unwrap_or_default();
    tmpfs_options(reader, node, &options)
}
