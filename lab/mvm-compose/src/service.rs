//! Reads one service from the merged tree. Its mounts are in `mounts`, and its networks and ports in `networks`.

use std::collections::BTreeMap;

use mvm_text::quoted;

use crate::dotenv::{self, Format};
use crate::node::Node;
use crate::reader::{Reader, unique_by};
use crate::variables::Variables;
use crate::{
    Condition, Dependency, Healthcheck, Hook, Placed, Restart, Service, Ulimit, keys, merge,
    mounts, networks, words,
};

const ULIMITS: &str = "core cpu data fsize locks memlock msgqueue nice nofile nproc rss rtprio rttime sigpending stack";

pub(crate) fn read(
    reader: &mut Reader,
    tree: &Node,
    project: &str,
    name: &str,
    node: &Node,
) -> Service {
    keys::check(reader, node, "service");
    if name.is_empty()
        || !name
            .chars()
            .all(|character| character.is_ascii_alphanumeric() || "._-".contains(character))
    {
        reader.report(
            node.problem(format!("invalid service name {}", quoted(name)))
                .remedy("Use letters, digits, `.`, `_` and `-`"),
        );
    }
    let links = links(reader, node);
    Service {
        name: name.to_owned(),
        place: node.place(),
        image: image(reader, project, name, node).unwrap_or_default(),
        build: node.get("build").map(Node::place),
        builds: Vec::new(),
        architecture: node.get("platform").and_then(architecture),
        replicas: either(reader, node, ["scale", "deploy.replicas"], Reader::count).unwrap_or(1),
        entrypoint: command(reader, node, "entrypoint"),
        command: command(reader, node, "command"),
        environment: environment(reader, node),
        user: reader.text(node, "user"),
        group_add: unique_by(
            reader
                .strings(node, "group_add")
                .into_iter()
                .map(|(group, _)| group),
            String::clone,
        ),
        working_dir: reader.text(node, "working_dir"),
        hostname: reader.text(node, "hostname"),
        domainname: reader.text(node, "domainname"),
        container_name: reader.text(node, "container_name"),
        extra_hosts: networks::extra_hosts(reader, node),
        networks: networks::attachments(reader, tree, node),
        ports: networks::ports(reader, node),
        expose: networks::expose(reader, node),
        mounts: mounts::read(reader, tree, node),
        depends_on: dependencies(reader, node, &links),
        links: links.into_iter().map(|link| link.value).collect(),
        healthcheck: node
            .get("healthcheck")
            .map(|check| healthcheck(reader, check)),
        restart: restart(reader, node),
        init: reader.boolean(node, "init").unwrap_or(false),
        read_only: reader.boolean(node, "read_only").unwrap_or(false),
        tty: reader.boolean(node, "tty").unwrap_or(false),
        stdin_open: reader.boolean(node, "stdin_open").unwrap_or(false),
        stop_signal: reader.text(node, "stop_signal"),
        stop_grace_period: reader.duration(node, "stop_grace_period"),
        ulimits: reader
            .entries(node, "ulimits")
            .into_iter()
            .filter_map(|(name, limit)| ulimit(reader, name, limit))
            .collect(),
        sysctls: assignments(reader, node, "sysctls")
            .into_iter()
            .map(|(name, value, _)| (name, value.unwrap_or_default()))
            .collect(),
        labels: labels(reader, node),
        shm_size: reader.bytes(node, "shm_size"),
        memory: either(
            reader,
            node,
            ["mem_limit", "deploy.resources.limits.memory"],
            Reader::bytes,
        ),
        cpus: either(reader, node, ["cpus", "deploy.resources.limits.cpus"], cpus),
        post_start: reader
            .list(node, "post_start")
            .iter()
            .filter_map(|node| hook(reader, node))
            .collect(),
        extension: node.get("x-mvm-ci").map(|node| node.placed(node.json())),
    }
}

fn image(reader: &mut Reader, project: &str, name: &str, node: &Node) -> Option<Placed<String>> {
    match (reader.text(node, "image"), node.get("build")) {
        (Some(image), _) => Some(node.get("image")?.placed(image)),
        (None, Some(build)) => Some(build.placed(generated_name(project, '-', name))),
        (None, None) => {
            let problem = node
                .get("image")
                .unwrap_or(node)
                .problem(format!("the service {} has no image", quoted(name)));
            reader.fail(problem.remedy("Set `image` to the name of one"))
        }
    }
}

pub(crate) fn generated_name(project: &str, separator: char, service: &str) -> String {
    format!("{project}{separator}{service}").to_lowercase()
}

fn architecture(platform: &Node) -> Option<Placed<String>> {
    let text = platform.text()?.to_ascii_lowercase();
    let name = text.split('/').find_map(|part| match part {
        "amd64" | "x86_64" => Some("amd64"),
        "arm64" | "aarch64" => Some("arm64"),
        _ => None,
    });
    Some(platform.placed(name?.to_owned()))
}

/// Reads a setting that has two keys, which must agree.
fn either<T: PartialEq>(
    reader: &mut Reader,
    node: &Node,
    [old, new]: [&str; 2],
    read: fn(&mut Reader, &Node, &str) -> Option<T>,
) -> Option<T> {
    match (read(reader, node, old), read(reader, node, new)) {
        (Some(first), Some(second)) if first != second => reader.fail(
            node.get(old)?
                .problem(format!("`{old}` and `{new}` differ"))
                .remedy("Remove one of the two"),
        ),
        (first, second) => first.or(second),
    }
}

fn cpus(reader: &mut Reader, node: &Node, key: &str) -> Option<f64> {
    let parse = |text: &str| {
        text.parse()
            .ok()
            .filter(|cpus: &f64| cpus.is_finite() && *cpus >= 0.0)
    };
    reader
        .parsed(node, key, "a number of CPUs such as 0.5 or 2", parse)
        .filter(|cpus| *cpus > 0.0)
}

fn command(reader: &mut Reader, parent: &Node, key: &str) -> Option<Vec<String>> {
    let node = parent.get(key)?;
    let Some(text) = node.text() else {
        return Some(
            reader
                .strings(parent, key)
                .into_iter()
                .map(|(word, _)| word)
                .collect(),
        );
    };
    let remedy = "For a shell, write `sh -c '...'`";
    match words::split(&text) {
        Ok(split) => {
            let warning = |operator| {
                node.problem(format!("`{key}` ends at the unquoted `{operator}`, as in Compose, because no shell runs it"))
            };
            reader.warnings.extend(
                split
                    .cut_at
                    .map(|operator| warning(operator).remedy(remedy)),
            );
            Some(split.words)
        }
        Err(reason) => reader.fail(
            node.problem(format!("`{key}` cannot be split into words: {reason}"))
                .remedy("Fix the quotes, or write a list of words"),
        ),
    }
}

/// Reads a mapping of scalars, or a list of `NAME=VALUE`. Each entry comes with its node.
pub(crate) fn assignments(
    reader: &mut Reader,
    parent: &Node,
    key: &str,
) -> Vec<(String, Option<String>, Node)> {
    let Some(node) = parent.get(key) else {
        return Vec::new();
    };
    let node = merge::assignments(node).map_or_else(|| node.clone(), |value| node.with(value));
    if node.map().is_none() {
        let item = node
            .list()
            .and_then(|items| items.iter().find(|item| item.text().is_none()));
        reader.mismatch::<()>(
            item.unwrap_or(&node),
            key,
            if item.is_some() {
                "NAME=VALUE"
            } else {
                "a mapping or a list"
            },
        );
    }
    let entries = node
        .entries()
        .into_iter()
        .filter(|(name, _)| !name.is_empty());
    entries
        .map(|(name, value)| {
            (
                name.to_owned(),
                if value.is_null() {
                    None
                } else {
                    reader.scalar(value, name)
                },
                value.clone(),
            )
        })
        .collect()
}

/// Reads `environment` or `args`. A variable without a value has that of the project, if any.
pub(crate) fn variables(
    reader: &mut Reader,
    node: &Node,
    key: &str,
) -> BTreeMap<String, Option<String>> {
    let mut environment = BTreeMap::new();
    for (name, value, node) in assignments(reader, node, key) {
        let value = value.or_else(|| {
            let inherited = node.source.variables.get(&name)?;
            reader
                .spend(inherited.len(), || node.place())
                .map(|()| inherited.clone())
        });
        environment.insert(name, value);
    }
    environment
}

fn with_values(environment: BTreeMap<String, Option<String>>) -> Variables {
    environment
        .into_iter()
        .filter_map(|(name, value)| Some((name, value?)))
        .collect()
}

fn environment(reader: &mut Reader, node: &Node) -> BTreeMap<String, Option<String>> {
    let own = variables(reader, node, "environment");
    let (own_values, mut found) = (with_values(own.clone()), Variables::new());
    let entries = reader.list(node, "env_file").iter();
    let files = entries.filter_map(|entry| {
        Some((
            entry.resolve(&entry.text().or_else(|| reader.required(entry, "path"))?),
            entry,
        ))
    });
    for (path, entry) in unique_by(files, |(path, _)| path.clone()) {
        let format = reader.parsed(entry, "format", "raw", |text| {
            (text == "raw").then_some(Format::Raw)
        });
        if reader.boolean(entry, "required").unwrap_or(true) || path.exists() {
            dotenv::read(
                reader,
                &path,
                &entry.place(),
                format.unwrap_or(Format::Compose),
                &[&entry.source.variables, &own_values],
                &mut found,
            );
        }
    }
    found
        .into_iter()
        .map(|(name, value)| (name, Some(value)))
        .chain(own)
        .collect()
}

fn labels(reader: &mut Reader, node: &Node) -> BTreeMap<String, Placed<String>> {
    let mut labels = BTreeMap::new();
    for (file, entry) in reader.strings(node, "label_file") {
        let (path, place, mut found) = (entry.resolve(&file), entry.place(), Variables::new());
        // Stored inputs of earlier releases lack the file.
        if path.exists() {
            let scopes = [&*entry.source.variables];
            dotenv::read(reader, &path, &place, Format::Compose, &scopes, &mut found);
        }
        labels.extend(found.into_iter().map(|(name, it)| (name, entry.placed(it))));
    }
    for (name, value, entry) in assignments(reader, node, "labels") {
        labels.insert(name, entry.placed(value.unwrap_or_default()));
    }
    labels
}

pub(crate) fn links(reader: &mut Reader, node: &Node) -> Vec<Placed<(String, String)>> {
    let links = reader
        .strings(node, "links")
        .into_iter()
        .map(|(text, item)| {
            let (service, alias) = text.split_once(':').unwrap_or((&text, &text));
            item.placed((service.to_owned(), alias.to_owned()))
        });
    unique_by(links, |link| link.value.clone())
}

pub(crate) fn dependencies(
    reader: &mut Reader,
    node: &Node,
    links: &[Placed<(String, String)>],
) -> Vec<Placed<Dependency>> {
    let linked = links.iter().map(|link| Placed {
        value: Dependency {
            service: link.value.0.clone(),
            condition: Condition::Started,
        },
        place: link.place.clone(),
    });
    let declared = reader
        .entries(node, "depends_on")
        .into_iter()
        .map(|(service, entry)| {
            let condition = reader.parsed(
                entry,
                "condition",
                "service_started, service_healthy or service_completed_successfully",
                |text| match text {
                    "service_started" => Some(Condition::Started),
                    "service_healthy" => Some(Condition::Healthy),
                    "service_completed_successfully" => Some(Condition::Completed),
                    _ => None,
                },
            );
            reader.boolean(entry, "required");
            entry.placed(Dependency {
                service: service.to_owned(),
                condition: condition.unwrap_or(Condition::Started),
            })
        });
    unique_by(linked.chain(declared), |dependency| {
        dependency.value.service.clone()
    })
}

fn healthcheck(reader: &mut Reader, node: &Node) -> Healthcheck {
    let mut duration = |key| {
        reader
            .duration(node, key)
            .filter(|duration| !duration.is_zero())
    };
    let mut check = Healthcheck {
        interval: duration("interval"),
        timeout: duration("timeout"),
        start_period: duration("start_period"),
        start_interval: duration("start_interval"),
        retries: reader.count(node, "retries").filter(|retries| *retries > 0),
        disabled: reader.boolean(node, "disable").unwrap_or(false),
        command: None,
    };
    let Some(test) = node.get("test") else {
        return check;
    };
    let words = match test.text() {
        Some(script) => vec!["CMD-SHELL".to_owned(), script],
        None => reader
            .strings(node, "test")
            .into_iter()
            .map(|(word, _)| word)
            .collect(),
    };
    match words
        .split_first()
        .map(|(kind, rest)| (kind.as_str(), rest))
    {
        None => {}
        Some(("NONE", _)) => check.disabled = true,
        Some(("CMD", rest @ [_, ..])) => check.command = Some(rest.to_vec()),
        Some(("CMD-SHELL", rest @ [_, ..])) => {
            check.command = Some([&["/bin/sh".to_owned(), "-c".to_owned()], rest].concat())
        }
        Some(_) => reader.report(
            test.problem("the list of `test` must be NONE, or CMD or CMD-SHELL and a command"),
        ),
    }
    check.command.take_if(|_| check.disabled);
    check
}

fn restart(reader: &mut Reader, node: &Node) -> Restart {
    let parse = |text: &str| match text {
        "" | "no" | "none" | "false" => Some(Restart::No),
        "always" | "unless-stopped" | "any" => Some(Restart::Always),
        "on-failure" => Some(Restart::OnFailure(None)),
        // For Docker, a count of 0 is no limit.
        _ => text
            .strip_prefix("on-failure:")?
            .trim()
            .parse()
            .ok()
            .map(|count| Restart::OnFailure(Some(count).filter(|count| *count > 0))),
    };
    let plain = reader.parsed(
        node,
        "restart",
        "no, always, unless-stopped, on-failure or on-failure:COUNT",
        parse,
    );
    let Some(policy) = node.get("deploy.restart_policy") else {
        return plain.unwrap_or_default();
    };
    let attempts = reader
        .count(policy, "max_attempts")
        .filter(|count| *count > 0);
    match reader
        .parsed(policy, "condition", "none, on-failure or any", parse)
        .unwrap_or_default()
    {
        Restart::OnFailure(_) => Restart::OnFailure(attempts),
        other @ (Restart::No | Restart::Always) => other,
    }
}

pub(crate) fn ulimit(reader: &mut Reader, name: &str, node: &Node) -> Option<Ulimit> {
    if !keys::has_word(ULIMITS, name) {
        return reader.fail(keys::suggest(
            node.problem(format!("unknown ulimit {}", quoted(name))),
            name,
            ULIMITS.split(' '),
        ));
    }
    let limit = |key| {
        node.get(key)
            .unwrap_or(node)
            .text()?
            .parse()
            .ok()
            .filter(|limit: &i64| *limit >= -1)
    };
    let Some((soft, hard)) = limit("soft").zip(limit("hard")) else {
        return reader.mismatch(node, name, "a number, or numbers for `soft` and `hard`");
    };
    if soft.cast_unsigned() > hard.cast_unsigned() {
        return reader.fail(node.problem(format!(
            "the soft limit of `{name}` is above its hard limit"
        )));
    }
    Some(Ulimit {
        name: name.to_owned(),
        soft,
        hard,
    })
}

fn hook(reader: &mut Reader, node: &Node) -> Option<Hook> {
    let command = command(reader, node, "command").filter(|words| !words.is_empty());
    Some(Hook {
        command: command
            .or_else(|| reader.fail(node.problem("an entry of `post_start` needs a `command`")))?,
        user: reader.text(node, "user"),
        working_dir: reader.text(node, "working_dir"),
        environment: with_values(variables(reader, node, "environment")),
    })
}
