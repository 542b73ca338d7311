//! The TOML of a topology file, with one of its variants merged over it.
//!
//! Merged keys keep their positions in the file, so errors have the right line.

use std::{collections::BTreeMap, path::Path};

use mvm_text::{listed, quoted};
use serde::de::DeserializeOwned;
use toml::{
    Spanned,
    de::{DeTable, DeValue},
};

use super::{FileError, FilePlace, TopologyFile, form_error};
use crate::{
    definition::DEFAULT_VARIANT,
    suggestion::{is_near_miss, nearest},
};

#[derive(Clone)]
pub(super) struct Document<'a> {
    text: &'a str,
    pub(super) path: &'a Path,
    root: Spanned<DeTable<'a>>,
    variant: Option<String>,
    /// Warnings about the variant.
    pub(super) warnings: Vec<String>,
}

impl<'a> Document<'a> {
    /// Parses the file, checks the keys of all its variants, and applies the `wanted` one.
    pub(super) fn parse(
        text: &'a str,
        path: &'a Path,
        wanted: Option<&str>,
    ) -> Result<Document<'a>, FileError> {
        let root =
            DeTable::parse(text).map_err(|error| form_error(text, path, String::new(), &error))?;
        let base = Document {
            text,
            path,
            root,
            variant: None,
            warnings: Vec::new(),
        };
        let file = base.read::<TopologyFile>()?;
        let variants = file.variants;
        // `a`, `./a` and `a/` are then equal paths.
        let output = |key: &str| Path::new(".").join(key);
        let mut builds = BTreeMap::new();
        for (key, entry) in file.build {
            builds.insert(output(&key), (DEFAULT_VARIANT, entry.commands()));
        }
        for (name, keys) in &variants {
            if let Some(rule) = violated_rule(name, keys) {
                return Err(base.refused(&["variants", name], rule.to_owned()));
            }
            for (key, entry) in base.with_variant(name).read::<TopologyFile>()?.build {
                let commands = entry.commands();
                let (owner, first) = builds
                    .entry(output(&key))
                    .or_insert_with(|| (name.as_str(), commands.clone()));
                if first.trim() != commands.trim() {
                    let problem = format!(
                        "the variant {owner} builds this path with other commands, and a path \
                         that exists is not rebuilt; choose another path"
                    );
                    return Err(base.refused(&["variants", name, "build", &key], problem));
                }
            }
        }
        let names = || {
            [DEFAULT_VARIANT]
                .into_iter()
                .chain(variants.keys().map(String::as_str))
        };
        match wanted {
            None => Ok(base),
            Some(name) if variants.contains_key(name) => {
                let mut merged = base.with_variant(name);
                let machines = merged.read::<TopologyFile>()?.machines;
                for new in machines
                    .keys()
                    .filter(|it| !file.machines.contains_key(*it))
                {
                    let mut known = file.machines.keys();
                    if let Some(old) = known.find(|old| is_near_miss(stem(new), stem(old))) {
                        let place = merged.place(&[vec!["machines".to_owned(), new.clone()]]);
                        let old = quoted(old);
                        let warning = format!("{place}: this adds a machine; did you mean {old}?");
                        merged.warnings.push(warning);
                    }
                }
                Ok(merged)
            }
            Some(name) => Err(FileError::Form {
                place: FilePlace::whole(path),
                problem: format!(
                    "there is no variant {}, only {}",
                    quoted(name),
                    listed(names())
                ),
                suggestion: nearest(name, names()),
            }),
        }
    }

    pub(super) fn read<T: DeserializeOwned>(&self) -> Result<T, FileError> {
        let deserializer = toml::Deserializer::from(self.root.clone());
        serde_path_to_error::deserialize(deserializer).map_err(|error| {
            let key = match error.path().to_string() {
                root if root == "." => String::new(),
                key => key,
            };
            form_error(self.text, self.path, self.label(key), error.inner())
        })
    }

    /// Locates the key path in `places` that the document matches best.
    pub(super) fn place(&self, places: &[Vec<String>]) -> FilePlace {
        let root = DeValue::Table(self.root.get_ref().clone());
        let mut place = FilePlace::of(self.text, self.path, &root, places);
        place.key = self.label(place.key);
        place
    }

    /// Returns an error at a key path.
    pub(super) fn refused(&self, keys: &[&str], problem: String) -> FileError {
        FileError::Form {
            place: self.place(&[keys.iter().map(ToString::to_string).collect()]),
            problem,
            suggestion: None,
        }
    }

    /// Adds the variant's name to any key, since a variant can also invalidate those that it keeps.
    fn label(&self, key: String) -> String {
        match &self.variant {
            Some(name) if key.is_empty() => format!("variant {name}"),
            Some(name) => format!("{key} (variant {name})"),
            None => key,
        }
    }

    fn with_variant(&self, name: &str) -> Document<'a> {
        let mut merged = self.clone();
        merged.variant = Some(name.to_owned());
        let variants = self.root.get_ref().get("variants");
        let variant = variants.and_then(|all| all.get_ref().get(name));
        if let Some(changes) = variant.and_then(|table| table.get_ref().as_table()) {
            merge(merged.root.get_mut(), changes);
        }
        merged
    }
}

/// Returns a machine's name without its number, since `db3` beside `db2` is no typo.
fn stem(name: &str) -> &str {
    name.trim_end_matches(char::is_numeric)
}

fn violated_rule(name: &str, keys: &toml::Table) -> Option<&'static str> {
    let is_plain = |letter: char| letter.is_ascii_alphanumeric() || "._-".contains(letter);
    if name == DEFAULT_VARIANT {
        Some("this name means the topology without a variant; choose another")
    } else if !name.starts_with(char::is_alphanumeric) || !name.chars().all(is_plain) {
        Some("a name must have only letters, digits, ., _ and -, with a letter or digit first")
    } else if keys.contains_key("variants") {
        Some("a variant cannot have variants")
    } else {
        None
    }
}

fn merge<'a>(table: &mut DeTable<'a>, changes: &DeTable<'a>) {
    for (key, value) in changes {
        match (table.get_mut(key).map(Spanned::get_mut), value.get_ref()) {
            (Some(DeValue::Table(old)), DeValue::Table(new)) => merge(old, new),
            _ => {
                // An insertion alone would keep the position of the old key.
                table.remove(key);
                table.insert(key.clone(), value.clone());
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use crate::{Definition, Selection, Topology};

    const BASE: &str = "[machines.n]
        count = 1
        memory_mib = 200
        users = ['a']
        environment = { A = '{{ variant }}', B = 'b' }\n";

    fn select(variant: &str) -> Selection {
        Selection {
            variant: Some(variant.to_owned()),
            ..Selection::default()
        }
    }

    fn parse(variants: &str, selection: &Selection) -> Result<Topology, String> {
        Topology::parse_toml(&format!("{BASE}{variants}"), "t.toml".as_ref(), selection)
            .map_err(|error| error.to_string())
    }

    #[test]
    fn tables_merge_and_other_values_replace() {
        let variants = "[variants]
            empty = {}
            safe.machines.n = { memory_mib = 300, users = ['b'], environment.B = '{{ name }}' }";
        let with_flag = Selection {
            memory_mib: Some(400),
            ..select("safe")
        };
        for (selection, expected) in [
            (Selection::default(), "200 a default b"),
            (select("default"), "200 a default b"),
            (select("empty"), "200 a empty b"),
            (select("safe"), "300 b safe n1"),
            (with_flag, "400 b safe n1"),
        ] {
            // A replay reads the selection from the run's record.
            let record = serde_json::to_string(&selection).unwrap();
            let topology = parse(variants, &serde_json::from_str(&record).unwrap()).unwrap();
            assert_eq!(topology.warnings, [""; 0]);
            let machine = &topology.machines[0];
            let (mib, users) = (machine.memory_mib, machine.provision.users.concat());
            let variables = &machine.provision.environment;
            assert_eq!(
                format!("{mib} {users} {} {}", variables["A"], variables["B"]),
                expected
            );
        }
    }

    #[test]
    fn mistakes_name_the_variant_and_the_key() {
        for (line, name, expected) in [
            (
                "safe.machines.n.cpu = 2",
                "default",
                ":7: machines.n.cpu (variant safe): unknown field",
            ),
            (
                "safe.machines.n.memory_mib = 1",
                "safe",
                ":7: machines.n.memory_mib (variant safe): machine n1",
            ),
            (
                "safe = {}",
                "save",
                "no variant \"save\", only default, safe",
            ),
            ("", "safe", "no variant \"safe\", only default"),
            ("safe = 1", "safe", ":7: variants.safe: invalid type"),
            ("safe.variants.a = {}", "safe", "cannot have variants"),
            ("default = {}", "default", ":7: variants.default: this name"),
            ("-a = {}", "default", ":7: variants.-a: a name must"),
        ] {
            let error = parse(&format!("[variants]\n{line}"), &select(name)).unwrap_err();
            assert!(error.contains(expected), "{error}");
        }
    }

    #[test]
    fn a_compose_file_has_no_variants() {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("a.yaml");
        std::fs::write(&path, "name: a\nservices: { a: { image: a } }").unwrap();
        Definition::read(&path, &select("default")).unwrap();
        let error = Definition::read(&path, &select("safe")).unwrap_err();
        assert!(error.to_string().contains("no variants"), "{error}");
    }

    #[test]
    fn a_path_is_built_in_one_way() {
        for (table, owner) in [("build", "default"), ("variants.a.build", "a")] {
            let of = |entry: &str| {
                let text = format!("[{table}]\nkv = 'x'\n[variants.b.build]\n{entry}");
                parse(&text, &Selection::default())
            };
            of("kv = 'x'\nother = 'y'").unwrap();
            let error = of("'./kv' = 'y'").unwrap_err();
            let expected = format!(":9: variants.b.build../kv: the variant {owner} builds");
            assert!(error.contains(&expected), "{error}");
        }
    }

    #[test]
    fn templates_compare_only_with_variants() {
        let of = |template: &str| {
            let text = format!("first_start = \"{template}\"\n[variants.safe]");
            parse(&text, &Selection::default())
        };
        for template in [
            "{% if variant == 'safe' or variant=='save' %}{% endif %}",
            "{{ 'save' != variant }}",
            "{{ variant not in ['default', 'save'] }}",
        ] {
            let error = of(template).unwrap_err();
            assert!(error.contains("\"save\", only default, safe"), "{error}");
        }
        of("variant == 'a' {% raw %}{{ variant == 'a' }}{% endraw %}").unwrap();
        of("{%# variant == 'a' #%}{{ variant == 'v' ~ number }}").unwrap();
        of("{% for variant in ['a'] %}{{ variant == 'a' }}{% endfor %}").unwrap();
    }

    #[test]
    fn a_new_machine_with_a_similar_name_gets_a_warning() {
        for (name, expected) in [("bd", 1), ("db", 0), ("db2", 0), ("m", 0), ("proxy", 0)] {
            let text = format!("[machines.db]\n[variants.safe.machines.{name}]");
            let warnings = parse(&text, &select("safe")).unwrap().warnings;
            assert_eq!(warnings.len(), expected, "{name}: {warnings:?}");
        }
    }
}
