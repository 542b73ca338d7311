//! Treats `type Job = generic::Job<Value>` as the struct that it is for users.

use std::collections::HashMap;

use serde_json::{Value, json};

use super::link::entries;
use super::signature::each;

/// Replaces each alias of a struct that has the same name and one parameter by that struct, with
/// the argument filled in.
pub(super) fn instantiate(index: &mut Value) {
    let mut structs = HashMap::new();
    let mut targets = Vec::new();
    for (_, alias) in entries(index).filter(|(_, item)| item["visibility"] == "public") {
        let target = &alias["inner"]["type_alias"]["type"]["resolved_path"];
        let item = &index[target["id"].to_string()];
        let parameters = each(&item["inner"]["struct"]["generics"]["params"]);
        if item["name"] == alias["name"] && parameters.count() == 1 {
            structs.insert(alias["id"].clone(), item["id"].clone());
            structs.insert(item["id"].clone(), item["id"].clone());
            targets.push(target.clone());
        }
    }
    for target in targets {
        let definition = &mut index[target["id"].to_string()]["inner"]["struct"];
        let parameter = json!({ "generic": definition["generics"]["params"][0]["name"] });
        definition["generics"]["params"] = json!([]);
        for field in each(&definition["kind"]["plain"]["fields"].clone()) {
            visit(&mut index[field.to_string()], &|value| {
                if *value == parameter {
                    *value = target["args"]["angle_bracketed"]["args"][0]["type"].clone();
                }
            });
        }
    }
    visit(index, &|value| {
        let is_reference = value.get("inner").is_none();
        if let Some(id) = value.get("id").and_then(|id| structs.get(id))
            && is_reference
        {
            value["id"] = id.clone();
            value["args"] = Value::Null;
        }
    });
}

fn visit(value: &mut Value, change: &impl Fn(&mut Value)) {
    change(value);
    match value {
        Value::Array(values) => values.iter_mut().for_each(|value| visit(value, change)),
        Value::Object(values) => values.values_mut().for_each(|value| visit(value, change)),
        _ => {}
    }
}
