//! Lists the public items of a linked crate, one line for each.
//!
//! A compatible change only adds lines, or traits to a line of implementations. For that, the line
//! of an exhaustive type names all of its members, and that of a trait all required ones.

use std::collections::{BTreeSet, HashMap};

use serde_json::Value;

use super::link::entries;
use super::signature::{INTERNAL, Names, around, each, flag, join, tagged, text};

const IMPLEMENTS: &str = " implements ";
/// Programs cannot name these on stable Rust, or not call them.
const UNLISTED_TRAITS: [&str; 4] = ["Drop", "Freeze", "UnsafeUnpin", "TrivialClone"];

/// Returns the lines of all modules of the root. Each begins with the item's path.
///
/// An item with several paths is described under one of them: the one that `known` describes, else
/// the shortest. So a new alias changes no line.
pub(super) fn list(docs: &Value, known: &BTreeSet<String>) -> BTreeSet<String> {
    let index = &docs["index"];
    let mut exports = Vec::new();
    collect_exports(index, &index["0"], "", &mut exports);
    let known = known.iter().filter_map(|line| line.split_once(' '));
    let described = known.filter(|(_, rest)| !rest.starts_with('='));
    let described = BTreeSet::from_iter(described.map(|(path, _)| path));
    exports.sort_by_cached_key(|(path, _)| {
        (
            !described.contains(path.as_str()),
            path.matches("::").count(),
            path.clone(),
        )
    });
    let public = exports
        .iter()
        .rev()
        .map(|(path, item)| (&item["id"], path.clone()));
    let mut lister = Lister {
        index,
        names: Names {
            public: public.collect(),
            defined: &docs["paths"],
        },
        lines: BTreeSet::new(),
    };
    for (path, item) in &exports {
        let first = &lister.names.public[&item["id"]];
        if first != path && matches!(tagged(&item["inner"]).0, "struct" | "enum" | "trait") {
            lister.lines.insert(format!("{path} = {first}"));
        } else {
            lister.add(path, item);
        }
    }
    lister.add_implementations();
    lister.lines
}

/// Returns the lines of `old` that `new` lacks, with a line of its own for each trait.
pub(super) fn missing(old: &BTreeSet<String>, new: &BTreeSet<String>) -> Vec<String> {
    let split = |line: &String| match line.split_once(IMPLEMENTS) {
        Some((path, traits)) => traits
            .split(" | ")
            // Every type converts from itself.
            .filter(|name| *name != format!("From<{path}>"))
            .map(|name| format!("{path}{IMPLEMENTS}{name}"))
            .collect(),
        None => vec![line.clone()],
    };
    let new = BTreeSet::from_iter(new.iter().flat_map(split));
    old.iter()
        .flat_map(split)
        .filter(|line| !new.contains(line))
        .collect()
}

/// Returns the items with these ids, except private and hidden ones.
fn visible<'a>(index: &'a Value, ids: &'a Value) -> impl Iterator<Item = &'a Value> {
    each(ids)
        .map(|id| &index[id.to_string()])
        .filter(|item| is_visible(item))
}

fn is_visible(item: &Value) -> bool {
    let is_hidden = each(&item["attrs"]).any(|attribute| attribute["other"] == "#[doc(hidden)]");
    !is_hidden && matches!(text(&item["visibility"]), "public" | "default")
}

fn collect_exports<'a>(
    index: &'a Value,
    module: &'a Value,
    prefix: &str,
    exports: &mut Vec<(String, &'a Value)>,
) {
    for item in visible(index, &module["inner"]["module"]["items"]) {
        let (name, target) = match item["inner"].get("use") {
            Some(import) => (
                &import["name"],
                index.get(import["id"].to_string()).unwrap_or(item),
            ),
            None => (&item["name"], item),
        };
        let path = format!("{prefix}{}", text(name));
        if item["inner"]["use"]["is_glob"] == true {
            collect_exports(index, target, prefix, exports);
        } else if is_visible(target) {
            collect_exports(index, target, &format!("{path}::"), exports);
            exports.push((path, target));
        }
    }
}

struct Lister<'a> {
    index: &'a Value,
    names: Names<'a>,
    lines: BTreeSet<String>,
}

impl<'a> Lister<'a> {
    /// Adds an item and its members.
    fn add(&mut self, path: &str, item: &'a Value) {
        let (kind, inner) = tagged(&item["inner"]);
        let generics = self.names.generics(&inner["generics"]);
        let is_open = each(&item["attrs"]).any(|attribute| attribute == "non_exhaustive");
        let description = match kind {
            "struct" | "variant" => {
                let (shape, content) = tagged(&inner["kind"]);
                let is_open = is_open || content["has_stripped_fields"] == true;
                let fields =
                    self.add_members(path, content.get("fields").unwrap_or(content), is_open);
                if shape != "unit" && !content.is_null() || is_open {
                    format!("{kind}{generics} {{ {fields} }}")
                } else {
                    kind.to_owned()
                }
            }
            "enum" => {
                let variants = self.add_members(path, &inner["variants"], is_open);
                format!("enum{generics} {{ {variants} }}")
            }
            "trait" => {
                self.add_members(path, &inner["items"], true);
                let required = visible(self.index, &inner["items"])
                    .filter(|member| member["inner"]["function"]["has_body"] != true);
                let bounds = around(": ", &self.names.list(&inner["bounds"], " + "), "");
                format!("trait{generics}{bounds} {{ {} }}", sorted_names(required))
            }
            "function" => format!(
                "{}{}{}fn{generics}{}",
                flag(&inner["header"]["is_const"], "const "),
                flag(&inner["header"]["is_async"], "async "),
                flag(&inner["header"]["is_unsafe"], "unsafe "),
                self.names.signature(&inner["sig"])
            ),
            "struct_field" => format!("field {}", self.names.show(inner)),
            _ => join(
                [format!("{kind}{generics}"), self.names.show(&inner["type"])],
                " ",
            ),
        };
        self.lines.insert(format!("{path} {description}"));
    }

    /// Adds the members of a type. Returns their names, or `..` if there may be others.
    fn add_members(&mut self, path: &str, ids: &'a Value, is_open: bool) -> String {
        let members = Vec::from_iter(visible(self.index, ids));
        for member in &members {
            self.add(&format!("{path}::{}", text(&member["name"])), member);
        }
        if is_open || members.len() < each(ids).count() {
            return "..".to_owned();
        }
        sorted_names(members.into_iter())
    }

    /// Adds methods and traits. Conversions from and to internal types are not for users.
    fn add_implementations(&mut self) {
        let mut traits: HashMap<String, BTreeSet<String>> = HashMap::new();
        for (_, item) in entries(self.index).filter(|(_, item)| is_visible(item)) {
            let Some(block) = item["inner"].get("impl") else {
                continue;
            };
            if block["is_negative"] == true || !block["blanket_impl"].is_null() {
                continue;
            }
            let owner = self
                .names
                .public
                .get(&block["for"]["resolved_path"]["id"])
                .cloned();
            let name = self.names.path(&block["trait"]);
            match owner {
                Some(owner) if block["trait"].is_null() => {
                    self.add_members(&owner, &block["items"], true);
                }
                _ if name.contains(INTERNAL) || UNLISTED_TRAITS.contains(&name.as_str()) => {}
                Some(owner) => drop(traits.entry(owner).or_default().insert(name)),
                // Such as `From<Ours> for String`, which is listed with our first item in it.
                None => {
                    let line = format!("impl {name} for {}", self.names.show(&block["for"]));
                    let mut words = line.split([' ', '<', '>', '&', ',', '(', ')', '[', ']']);
                    let ours = words.find(|word| word.starts_with("mvm_"));
                    let ours = ours.filter(|_| !line.contains(INTERNAL));
                    self.lines.extend(ours.map(|path| format!("{path} {line}")));
                }
            }
        }
        for (owner, names) in traits {
            self.lines
                .insert(format!("{owner}{IMPLEMENTS}{}", join(names, " | ")));
        }
    }
}

fn sorted_names<'a>(items: impl Iterator<Item = &'a Value>) -> String {
    join(
        BTreeSet::from_iter(items.map(|item| text(&item["name"]).to_owned())),
        ", ",
    )
}
