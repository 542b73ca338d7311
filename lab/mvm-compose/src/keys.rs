//! The table of all keys of the Compose Specification, and the check of a tree against it.
//!
//! A few refusals depend on a part of a value (`host-gateway`, an IPv6 subnet, the Docker socket, `driver_opts`); their readers have them.

use std::collections::BTreeMap;
use std::sync::LazyLock;

use mvm_text::quoted;

use self::Class::{Honoured, Ignored, Refused, RefusedUnless, Unenforced};
use crate::node::Node;
use crate::reader::Reader;
use crate::{Problem, scalar};

#[derive(Clone, Copy)]
enum Class {
    Honoured,
    /// It has no effect where each service has a machine of its own.
    Ignored,
    /// It is ignored with a warning: a service works without it, but might behave differently.
    Unenforced,
    /// It is refused with this remedy, unless its value is empty or false.
    Refused(&'static str),
    /// It is refused with this remedy, unless it has one of these values.
    RefusedUnless(&'static str, &'static str),
}

const OWN_KERNEL: &str = "Remove it: each service has a machine and a kernel of its own";
const NO_DEVICES: &str = "Remove it: machines have no devices of the host";
const FROM_FILE: &str = "Give the value with `file` or `environment`";

/// A section, a class, and the keys that have it. A key's own keys are in the section `SECTION.KEY`; `*` stands for a name.
#[rustfmt::skip]
const KEYS: &[(&str, Class, &str)] = &[
    ("project", Honoured, "name include services networks volumes secrets configs x-mvm-ci"),
    // A service that uses a model is refused.
    ("project", Ignored, "version models"),
    ("include", Honoured, "path env_file project_directory"),
    ("extends", Honoured, "service file"),

    ("service", Honoured, "build command configs container_name cpus depends_on deploy domainname entrypoint env_file environment expose extends \
        extra_hosts group_add healthcheck hostname image init label_file labels links mem_limit networks ports post_start profiles read_only restart scale secrets \
        shm_size stdin_open stop_grace_period stop_signal sysctls tmpfs tty ulimits user volumes working_dir x-mvm-ci"),
    ("service", Ignored, "annotations attach cap_add cgroup cgroup_parent cpu_count cpu_percent cpu_period cpu_rt_period cpu_rt_runtime \
        cpu_shares develop device_cgroup_rules dns_opt isolation logging mem_reservation mem_swappiness memswap_limit \
        oom_kill_disable oom_score_adj privileged pull_policy pull_refresh_after security_opt userns_mode"),
    ("service", Unenforced, "blkio_config cap_drop cpu_quota cpuset dns_search pids_limit storage_opt"),
    ("service", RefusedUnless("none bridge default",
        "Remove it, and let services reach each other by name: each has a machine of its own"), "network_mode"),
    ("service", RefusedUnless("private shareable none", OWN_KERNEL), "ipc"),
    ("service", RefusedUnless("private", OWN_KERNEL), "pid uts"),
    ("service", RefusedUnless("linux amd64 x86_64 linux/amd64 linux/x86_64 linux/amd64/v1 linux/amd64/v2 linux/amd64/v3 \
        arm64 aarch64 linux/arm64 linux/aarch64 linux/arm64/v8",
        "Use an image for linux/amd64 or linux/arm64"), "platform"),
    ("service", RefusedUnless("runc crun", OWN_KERNEL), "runtime"),
    ("service", Refused(NO_DEVICES), "devices gpus"),
    ("service", Refused("List the named volumes or directories under `volumes` of both services"), "volumes_from"),
    ("service", Refused("Remove it: names resolve through /etc/hosts, to which `extra_hosts` adds"), "dns"),
    ("service", Refused("Define the other container as a service of this project"), "external_links provider models"),
    ("service", Refused("Remove it: the lab assigns hardware addresses"), "mac_address"),
    ("service", Refused("Run the command as a service, and depend on it with `service_completed_successfully`"), "pre_start"),
    ("service", Refused("Remove it, or handle the stop signal in the entrypoint"), "pre_stop"),
    ("service", Refused("Remove it: machines run no Docker daemon"), "use_api_socket"),
    ("service", Refused("Remove it: it is for Windows containers"), "credential_spec"),
    ("service.build", Honoured, "additional_contexts args context dockerfile dockerfile_inline entitlements extra_hosts labels network no_cache \
        no_cache_filter privileged pull secrets shm_size ssh tags target ulimits"),
    // An image is built for the machines' platform, and nothing is published.
    ("service.build", Ignored, "cache_from cache_to isolation platforms provenance sbom"),
    ("service.build.secrets", Honoured, "source target"),
    ("service.build.secrets", Unenforced, "gid mode uid"),
    ("service.configs", Honoured, "source target uid gid mode"),
    ("service.secrets", Honoured, "source target uid gid mode"),
    ("service.depends_on.*", Honoured, "condition required"),
    ("service.depends_on.*", Ignored, "restart"),
    ("service.deploy", Honoured, "replicas resources restart_policy"),
    ("service.deploy", Ignored, "endpoint_mode labels mode placement rollback_config update_config"),
    ("service.deploy.resources", Honoured, "limits reservations"),
    ("service.deploy.resources.limits", Honoured, "cpus memory"),
    ("service.deploy.resources.limits", Unenforced, "pids"),
    ("service.deploy.resources.reservations", Ignored, "cpus memory generic_resources"),
    ("service.deploy.resources.reservations", Refused(NO_DEVICES), "devices"),
    ("service.deploy.restart_policy", Honoured, "condition max_attempts"),
    ("service.deploy.restart_policy", Ignored, "delay window"),
    ("service.env_file", Honoured, "path format required"),
    ("service.healthcheck", Honoured, "disable interval retries start_interval start_period test timeout"),
    ("service.networks.*", Honoured, "aliases ipv4_address"),
    ("service.networks.*", Ignored, "driver_opts gw_priority priority"),
    ("service.networks.*", Refused("Use `ipv4_address`, or the service's name"), "ipv6_address link_local_ips"),
    ("service.networks.*", Refused("Remove it: the lab names interfaces and assigns hardware addresses"), "interface_name mac_address"),
    ("service.ports", Honoured, "protocol published target"),
    ("service.ports", Ignored, "app_protocol host_ip mode name"),
    ("service.post_start", Honoured, "command environment user working_dir"),
    ("service.post_start", Ignored, "privileged"),
    ("service.ulimits.*", Honoured, "hard soft"),
    ("service.volumes", Honoured, "bind read_only source target tmpfs volume"),
    ("service.volumes", Ignored, "consistency"),
    ("service.volumes", RefusedUnless("bind volume tmpfs", "Use the type bind, volume or tmpfs"), "type"),
    ("service.volumes", Refused("Copy the files into the service's image, or bind them"), "image"),
    ("service.volumes.bind", Honoured, "create_host_path"),
    ("service.volumes.bind", Ignored, "propagation recursive selinux"),
    ("service.volumes.tmpfs", Honoured, "mode size"),
    ("service.volumes.volume", Honoured, "nocopy"),
    ("service.volumes.volume", Ignored, "labels"),
    ("service.volumes.volume", Refused("Use a volume of its own for this directory"), "subpath"),

    ("network", Honoured, "external ipam name"),
    ("network", Ignored, "attachable driver_opts internal labels"),
    ("network", Unenforced, "enable_ipv6"),
    ("network", RefusedUnless("bridge overlay default", "Remove it: each network is a segment between the machines"), "driver"),
    ("network", RefusedUnless("true", "Remove it: services get IPv4 addresses"), "enable_ipv4"),
    ("network.ipam", Honoured, "config"),
    ("network.ipam", Ignored, "driver options"),
    ("network.ipam.config", Honoured, "gateway subnet"),
    ("network.ipam.config", Ignored, "aux_addresses ip_range"),

    ("volume", Honoured, "driver_opts"),
    ("volume", Ignored, "labels name"),
    ("volume", RefusedUnless("local", "Remove it: a volume is a directory on the machine's disk"), "driver"),
    ("volume", Refused("Remove it to start with an empty volume, or bind a directory with the data"), "external"),

    ("secret", Honoured, "environment file"),
    ("secret", Ignored, "labels name"),
    ("secret", Refused(FROM_FILE), "driver driver_opts external template_driver"),
    ("config", Honoured, "content environment file"),
    ("config", Ignored, "labels name"),
    ("config", Refused(FROM_FILE), "external template_driver"),
];

/// The honoured keys that have a short form, or whose readers check their kind. The others that have a section must be mappings.
const NOT_ONLY_MAPPINGS: &str = "include extends service.build.secrets service.configs service.secrets service.env_file service.ports service.ulimits.* service.volumes";

static SECTIONS: LazyLock<BTreeMap<&str, BTreeMap<&str, Class>>> = LazyLock::new(|| {
    let mut sections = BTreeMap::<_, BTreeMap<_, _>>::new();
    for (section, class, keys) in KEYS {
        sections
            .entry(*section)
            .or_default()
            .extend(keys.split_whitespace().map(|key| (key, *class)));
    }
    sections
});

/// Reports the unknown and the refused keys of a node in `section`, at any depth.
pub(crate) fn check(reader: &mut Reader, node: &Node, section: &str) {
    if let Some(classes) = SECTIONS.get(section) {
        let is_list = matches!(section, "service.post_start" | "network.ipam.config");
        let has_short_form = has_word(NOT_ONLY_MAPPINGS, section);
        let items = if is_list || has_short_form {
            node.one_or_many()
        } else {
            std::slice::from_ref(node)
        };
        for item in items {
            if item.map().is_none() && !item.is_null() && !has_short_form {
                reader.mismatch::<()>(
                    item,
                    section
                        .trim_start_matches("service.")
                        .trim_end_matches(".*"),
                    "a mapping",
                );
            }
            item.entries()
                .into_iter()
                .for_each(|(key, value)| check_entry(reader, classes, section, key, value));
        }
    } else if let named = format!("{section}.*")
        && SECTIONS.contains_key(named.as_str())
    {
        node.entries()
            .into_iter()
            .for_each(|(_, value)| check(reader, value, &named));
    }
}

fn check_entry(
    reader: &mut Reader,
    classes: &BTreeMap<&str, Class>,
    section: &str,
    key: &str,
    value: &Node,
) {
    let text = value.text();
    let is_empty = value.is_null()
        || value.size() == crate::node::NODE_BYTES && text.as_ref().is_none_or(String::is_empty);
    let is_off = is_empty || text.as_deref().and_then(scalar::boolean) == Some(false);
    match classes.get(key) {
        Some(Honoured) => check(reader, value, &format!("{section}.{key}")),
        Some(Unenforced) if !is_off => reader
            .warnings
            .push(value.problem(format!("`{key}` is not applied"))),
        Some(Refused(remedy)) if !is_off => reader.report(
            value
                .problem(format!("`{key}` is not supported"))
                .remedy(remedy),
        ),
        Some(RefusedUnless(allowed, remedy)) if !is_empty => match reader.scalar(value, key) {
            Some(text) if !has_word(allowed, &text.to_ascii_lowercase()) => {
                reader.report(
                    value
                        .problem(format!("`{key}: {}` is not supported", text.escape_debug()))
                        .remedy(remedy),
                );
            }
            _ => {}
        },
        Some(Ignored | Unenforced | Refused(_) | RefusedUnless(..)) => {}
        // Other extensions belong to other tools, but a misspelling of ours would silently drop a test's settings.
        None if key.starts_with("x-")
            && !(classes.contains_key("x-mvm-ci")
                && strsim::damerau_levenshtein(key, "x-mvm-ci") == 1) => {}
        None => {
            let problem = value.problem(format!("unknown key {}", quoted(key)));
            let is_old_format =
                section == "project" && value.get("image").or(value.get("build")).is_some();
            reader.report(match is_old_format {
                true => problem.remedy("Put services under `services`"),
                false => suggest(problem, key, classes.keys().copied()),
            });
        }
    }
}

pub(crate) fn has_word(words: &str, word: &str) -> bool {
    words.split_whitespace().any(|each| each == word)
}

/// Sets the remedy to the closest of the `known` names, if one is close.
pub(crate) fn suggest<'a>(
    problem: Problem,
    name: &str,
    known: impl IntoIterator<Item = &'a str>,
) -> Problem {
    // The distance takes quadratic time.
    let known = known
        .into_iter()
        .filter(|known| known.len().max(name.len()) <= 64);
    let closest = known
        .map(|known| (strsim::osa_distance(name, known), known))
        .min();
    match closest.filter(|(distance, _)| *distance <= name.len().div_ceil(3)) {
        Some((_, known)) => problem.remedy(format!("Did you mean `{known}`?")),
        None => problem,
    }
}
