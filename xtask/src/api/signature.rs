//! Writes the types and signatures of rustdoc's JSON as text.
//!
//! Our types have their public path, wherever they are defined. Names of parameters, and lifetimes
//! other than `'static`, are left out.

use std::collections::HashMap;

use serde_json::Value;

/// Stands for a type of ours that users cannot name.
pub(super) const INTERNAL: &str = "<internal>";

/// The names of all items that signatures mention.
pub(super) struct Names<'a> {
    /// The path by which users name an item, by its id.
    pub(super) public: HashMap<&'a Value, String>,
    /// Rustdoc's table of the paths at which items are defined.
    pub(super) defined: &'a Value,
}

impl Names<'_> {
    /// Writes a type, a bound or a generic argument.
    pub(super) fn show(&self, value: &Value) -> String {
        let (kind, inner) = tagged(value);
        let part = |name: &str| self.show(&inner[name]);
        let mutable = flag(&inner["is_mutable"], "mut ");
        match kind {
            "resolved_path" => self.path(inner),
            "generic" | "primitive" => text(inner).to_owned(),
            "type" | "equality" => self.show(inner),
            "lifetime" | "outlives" if inner == "'static" => "'static".to_owned(),
            "lifetime" | "outlives" | "lifetime_predicate" | "use" | "" => String::new(),
            "borrowed_ref" if inner["lifetime"] == "'static" => {
                format!("&'static {mutable}{}", part("type"))
            }
            "borrowed_ref" => format!("&{mutable}{}", part("type")),
            "raw_pointer" => format!("*{mutable}{}", part("type")),
            "tuple" => format!("({})", self.list(inner, ", ")),
            "slice" => format!("[{}]", self.show(inner)),
            "array" => format!("[{}; {}]", part("type"), text(&inner["len"])),
            "const" => text(&inner["expr"]).to_owned(),
            "impl_trait" | "constraint" => format!("impl {}", self.list(inner, " + ")),
            "dyn_trait" => {
                let traits = each(&inner["traits"]).map(|bound| self.path(&bound["trait"]));
                format!("dyn {}", join(traits, " + "))
            }
            "trait_bound" if inner["modifier"] == "maybe" => "?Sized".to_owned(),
            "trait_bound" => self.path(&inner["trait"]),
            "bound_predicate" => {
                let bounds = self.list(&inner["bounds"], " + ");
                around(&format!("{}: ", part("type")), &bounds, "")
            }
            "qualified_path" => format!("{}::{}", part("self_type"), text(&inner["name"])),
            "function_pointer" => format!("fn{}", self.signature(&inner["sig"])),
            "parenthesized" => {
                let output = around(" -> ", &part("output"), "");
                format!("({}){output}", self.list(&inner["inputs"], ", "))
            }
            "angle_bracketed" => {
                let arguments = each(&inner["args"]).map(|argument| self.show(argument));
                let constraints = each(&inner["constraints"])
                    .map(|one| format!("{} = {}", text(&one["name"]), self.show(&one["binding"])));
                around("<", &join(arguments.chain(constraints), ", "), ">")
            }
            other => other.to_owned(),
        }
    }

    pub(super) fn list(&self, values: &Value, separator: &str) -> String {
        join(each(values).map(|value| self.show(value)), separator)
    }

    /// Writes a named type or trait with its arguments.
    pub(super) fn path(&self, path: &Value) -> String {
        let defined = &self.defined[path["id"].to_string()]["path"];
        let last = each(defined).last().map(text).unwrap_or_default();
        let name = match (self.public.get(&path["id"]), text(&defined[0])) {
            (Some(public), _) => public.clone(),
            (None, package) if package.is_empty() || package.starts_with("mvm_") => {
                INTERNAL.to_owned()
            }
            (None, "std" | "core" | "alloc") if defined[1] == "io" => format!("io::{last}"),
            (None, "std" | "core" | "alloc") => last.to_owned(),
            (None, package) => format!("{}::{last}", package.trim_end_matches("_core")),
        };
        name + &self.show(&path["args"])
    }

    /// Writes the parameters and the result of a function.
    pub(super) fn signature(&self, signature: &Value) -> String {
        let inputs = each(&signature["inputs"]).map(|input| self.show(&input[1]));
        let output = around(" -> ", &self.show(&signature["output"]), "");
        format!("({}){output}", join(inputs, ", "))
    }

    /// Writes generic parameters, followed by the predicates of the `where` clause.
    pub(super) fn generics(&self, generics: &Value) -> String {
        let parameters = each(&generics["params"]).filter_map(|parameter| {
            let (kind, inner) = tagged(&parameter["kind"]);
            let bounds = around(": ", &self.list(&inner["bounds"], " + "), "");
            let default = around(" = ", &self.show(&inner["default"]), "");
            let is_shown = kind != "lifetime" && inner["is_synthetic"] != true;
            is_shown.then(|| format!("{}{bounds}{default}", text(&parameter["name"])))
        });
        let predicates = self.list(&generics["where_predicates"], ", ");
        around("<", &join(parameters.chain([predicates]), ", "), ">")
    }
}

/// Returns the name and the content of a serialized enum's variant.
pub(super) fn tagged(value: &Value) -> (&str, &Value) {
    match value.as_object().and_then(|object| object.iter().next()) {
        Some((name, content)) => (name, content),
        None => (text(value), &Value::Null),
    }
}

pub(super) fn each(array: &Value) -> impl Iterator<Item = &Value> {
    array.as_array().into_iter().flatten()
}

pub(super) fn text(string: &Value) -> &str {
    string.as_str().unwrap_or_default()
}

pub(super) fn flag(value: &Value, word: &'static str) -> &'static str {
    if value == true { word } else { "" }
}

/// Joins the parts that are not empty.
pub(super) fn join(parts: impl IntoIterator<Item = String>, separator: &str) -> String {
    Vec::from_iter(parts.into_iter().filter(|part| !part.is_empty())).join(separator)
}

/// Surrounds `content`, unless it is empty.
pub(super) fn around(before: &str, content: &str, after: &str) -> String {
    if content.is_empty() {
        return String::new();
    }
    format!("{before}{content}{after}")
}
