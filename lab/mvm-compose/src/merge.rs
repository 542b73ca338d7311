//! Compose's rules for merging one tree over another, which serve several files, `include` and `extends`.
//!
//! Mappings merge by key, and lists are appended. Where entries of a list have an identity, such as a mount's target, their readers keep the last.

use std::rc::Rc;

use crate::node::{Map, Node, Tag, Value};

/// Rewrites the short forms of a service's keys as long ones, so that both merge. Malformed values are left for their readers to report.
pub(crate) fn expand_short_forms(service: &mut Node) {
    let Some(service) = service.map_mut() else {
        return;
    };
    let mut rewrite = |key: &str, long: fn(&Node) -> Option<Value>| {
        if let Some(node) = service.get_mut(key)
            && let Some(value) = long(node)
        {
            node.value = value;
        }
    };
    rewrite("environment", assignments);
    rewrite("sysctls", assignments);
    rewrite("labels", assignments);
    rewrite("networks", |node| {
        keyed(node, |name, _| (name, Value::Null))
    });
    rewrite("depends_on", |node| {
        keyed(node, |name, item| (name, started(item)))
    });
    rewrite("env_file", singleton);
    rewrite("label_file", singleton);
    rewrite("tmpfs", singleton);
    rewrite("extra_hosts", hosts);
    rewrite("build", build);
}

fn build(node: &Node) -> Option<Value> {
    let mut map = Map::default();
    if node.text().is_some() {
        map.insert(
            "context",
            Node {
                tag: None,
                ..node.clone()
            },
        );
    } else {
        map.clone_from(node.map()?);
    }
    for (key, value) in node.entries() {
        let long = match key {
            "additional_contexts" | "args" | "labels" | "ssh" => assignments(value),
            "extra_hosts" => hosts(value),
            "no_cache_filter" => singleton(value),
            _ => None,
        };
        if let Some(long) = long {
            map.insert(key, value.with(long));
        }
    }
    Some(Value::Map(map.into()))
}

/// Turns a list of `NAME=VALUE` and `NAME` into a mapping.
pub(crate) fn assignments(node: &Node) -> Option<Value> {
    keyed(node, |text, _| match text.split_once('=') {
        Some((name, value)) => (name.to_owned(), Value::Text(value.into())),
        None => (text, Value::Null),
    })
}

fn keyed(node: &Node, entry: fn(String, &Node) -> (String, Value)) -> Option<Value> {
    let mut map = Map::default();
    for item in node.list()? {
        let (key, value) = entry(item.text()?, item);
        map.insert(&key, item.with(value));
    }
    Some(Value::Map(map.into()))
}

fn started(item: &Node) -> Value {
    let mut map = Map::default();
    map.insert(
        "condition",
        item.with(Value::Text("service_started".into())),
    );
    map.insert("required", item.with(Value::Bool(true)));
    Value::Map(map.into())
}

fn singleton(node: &Node) -> Option<Value> {
    node.text().map(|_| Value::List(vec![node.clone()].into()))
}

fn hosts(node: &Node) -> Option<Value> {
    let mut items = Vec::new();
    for (host, addresses) in node.map()?.entries() {
        for address in addresses.one_or_many() {
            items.push(address.with(Value::Text(
                format!("{host}={}", address.text().unwrap_or_default()).into(),
            )));
        }
    }
    Some(Value::List(items.into()))
}

/// Merges `over` into `base`, both at `path`. Tags stay in the result, where they act again in the next merge, until [`settle`] removes them.
pub(crate) fn merge<'a>(base: &mut Node, over: &'a Node, path: &mut Vec<&'a str>) {
    let is_replaced = matches!(
        path[..],
        ["services", _, "command" | "entrypoint"]
            | ["services", _, "healthcheck", "test"]
            | ["services", _, "build", "args", _]
            | ["services", _, "environment" | "ulimits", _]
    );
    if is_replaced || over.tag.is_some() {
        *base = over.clone();
        return;
    }
    match (&mut base.value, &over.value) {
        (_, Value::Null) => {}
        (Value::List(items), Value::List(more)) => Rc::make_mut(items).extend(more.iter().cloned()),
        (Value::Map(map), Value::Map(more)) => {
            let map = Rc::make_mut(map);
            for (key, value) in more.entries() {
                path.push(key);
                match map.get_mut(key) {
                    Some(earlier) => merge(earlier, value, path),
                    None => map.insert(key, value.clone()),
                }
                path.pop();
            }
        }
        _ => *base = over.clone(),
    }
}

/// Removes the values with `!reset`, and the tags of the others.
pub(crate) fn settle(node: &mut Node) {
    node.tag = None;
    node.retain(|child| {
        let is_kept = child.tag != Some(Tag::Reset);
        settle(child);
        is_kept
    });
}
