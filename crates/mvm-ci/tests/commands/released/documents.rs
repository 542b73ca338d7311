//! The HTTP interface and the files of topologies, faults and jobs, by the documents that describe them: names, types, defaults, and what must be
//! given. Bounds of numbers and lengths are not compared.

use mvm_topology::file_schema;
use serde_json::{Value, json};

use super::sample;
use crate::node::Node;

#[test]
fn the_interface_takes_and_answers_what_it_did() {
    let node = Node::start();
    let url = format!("{}/api/openapi.json", node.url);
    let runtime = tokio::runtime::Runtime::new().unwrap();
    let client = mvm_http::build_client(reqwest::Client::builder).unwrap();
    let now = async { client.get(url).send().await.unwrap().text().await.unwrap() };
    let now = runtime.block_on(now);
    let now: Value = serde_json::from_str(&now).unwrap();
    assert_eq!(lost_of_interface(&interface(), &now), [""; 0]);
    let last = document("e267d37b/openapi.json.zst");
    assert_eq!(lost_of_interface(&last, &now), [""; 0]);
}

#[test]
fn topologies_are_read_as_they_were() {
    let now = serde_json::to_value(file_schema()).unwrap();
    assert_eq!(lost_of_topologies(&topology(), &now), [""; 0]);
    let last = document("e267d37b/topology.schema.json");
    assert_eq!(lost_of_topologies(&last, &now), [""; 0]);
}

/// The tests of `mvm-fault-core` and `mvm-node-core` keep the schemas in `docs` current.
#[test]
fn faults_and_job_files_are_read_as_they_were() {
    let fault = include_str!("../../../../../docs/fault.schema.json");
    let job_file = include_str!("../../../../../docs/job-file.schema.json");
    for (name, now) in [("fault", fault), ("job-file", job_file)] {
        let then = &document(&format!("e267d37b/{name}.schema.json"));
        let now = &serde_json::from_str::<Value>(now).unwrap();
        let documents = Documents { then, now };
        assert_eq!(documents.lost(name, then, now, Writer::User), [""; 0]);
    }
}

#[test]
fn what_is_not_as_it_was_is_noticed() {
    let check = |then: Value, lost: Lost, pointer: &str, changed: Value, expected: &str| {
        let mut now = then.clone();
        *now.pointer_mut(pointer).unwrap() = changed;
        let lost = lost(&then, &now);
        let is_expected = |lost: &String| lost.starts_with(expected);
        assert!(lost.iter().any(is_expected), "{expected}: {lost:#?}");
    };
    for (pointer, changed, expected) in [
        ("/paths/~1health", json!({}), "get /health is gone"),
        (
            "/paths/~1api~1v1~1jobs/get/parameters",
            json!([]),
            "get /api/v1/jobs query.state is gone",
        ),
        (
            "/paths/~1api~1v1~1jobs/get/parameters/0/required",
            json!(true),
            "get /api/v1/jobs query.consistency must be given",
        ),
        (
            "/paths/~1api~1v1~1jobs/post/responses/201",
            Value::Null,
            "post /api/v1/jobs 201 is gone",
        ),
        (
            "/components/schemas/JobSpec/properties",
            json!({}),
            "post /api/v1/jobs body.priority is gone",
        ),
        (
            "/components/schemas/JobSpec/required",
            json!(["kind", "payload", "labels"]),
            "post /api/v1/jobs body.labels must be given",
        ),
        (
            "/components/schemas/Claim/required",
            json!([]),
            "post /api/v1/claims 200.claims[].token may be missing",
        ),
        (
            "/components/schemas/Claim/properties/id/type",
            json!("integer"),
            "post /api/v1/claims 200.claims[].id: type was \"string\"",
        ),
    ] {
        check(interface(), lost_of_interface, pointer, changed, expected);
    }
    for (pointer, changed, expected) in [
        (
            "/$defs/MachineTable/properties/cpus/default",
            json!(2),
            "topology.machines[].cpus: default was 1",
        ),
        (
            "/$defs/KindWord/oneOf/1/const",
            json!("other"),
            "topology.image.kind is no more",
        ),
    ] {
        check(topology(), lost_of_topologies, pointer, changed, expected);
    }
}

fn interface() -> Value {
    document("openapi.json.zst")
}

fn topology() -> Value {
    document("topology.schema.json")
}

fn document(name: &str) -> Value {
    serde_json::from_slice(&sample(name)).unwrap()
}

/// Tells what of a document, the first one, another one does not keep.
type Lost = fn(&Value, &Value) -> Vec<String>;

fn lost_of_topologies(then: &Value, now: &Value) -> Vec<String> {
    let documents = Documents { then, now };
    documents.lost("topology", then, now, Writer::User)
}

fn lost_of_interface(then: &Value, now: &Value) -> Vec<String> {
    let documents = Documents { then, now };
    let mut lost = Vec::new();
    for (path, methods) in fields(&then["paths"]) {
        for (method, operation) in fields(methods) {
            let place = format!("{method} {path}");
            match &now["paths"][path][method] {
                Value::Null => lost.push(format!("{place} is gone")),
                now => lost.extend(documents.lost_of_operation(&place, operation, now)),
            }
        }
    }
    lost
}

/// Who writes what a schema describes, and may leave out what need not be given. The other one relies on what must.
#[derive(Clone, Copy)]
enum Writer {
    User,
    Node,
}

/// Where references lead.
struct Documents<'a> {
    then: &'a Value,
    now: &'a Value,
}

impl Documents<'_> {
    fn lost_of_operation(&self, place: &str, then: &Value, now: &Value) -> Vec<String> {
        let mut lost = Vec::new();
        for kind in ["path", "query", "header"] {
            let [then, now] = [then, now].map(|operation| parameters(operation, kind));
            lost.extend(self.lost(&format!("{place} {kind}"), &then, &now, Writer::User));
        }
        let (body, body_now) = (&then["requestBody"], &now["requestBody"]);
        lost.extend(self.lost_of_content(&format!("{place} body"), body, body_now, Writer::User));
        for (status, answer) in fields(&then["responses"]) {
            let place = format!("{place} {status}");
            match &now["responses"][status] {
                Value::Null => lost.push(format!("{place} is gone")),
                now => lost.extend(self.lost_of_content(&place, answer, now, Writer::Node)),
            }
        }
        lost
    }

    fn lost_of_content(
        &self,
        place: &str,
        then: &Value,
        now: &Value,
        writer: Writer,
    ) -> Vec<String> {
        let mut lost = Vec::new();
        for (kind, then) in fields(&then["content"]) {
            let Some(now) = now["content"].get(kind) else {
                lost.push(format!("{place} is no {kind}"));
                continue;
            };
            lost.extend(self.lost(place, &then["schema"], &now["schema"], writer));
            for (event, data) in fields(&then["x-events"]) {
                let place = format!("{place} {event}");
                lost.extend(self.lost(&place, data, &now["x-events"][event], writer));
            }
        }
        lost
    }

    /// What of a schema another one does not keep.
    fn lost(&self, place: &str, then: &Value, now: &Value, writer: Writer) -> Vec<String> {
        let changed = |word: &str, then: &Value, now: &Value| {
            let is_changed = then[word] != now[word];
            is_changed.then(|| format!("{place}: {word} was {}", then[word]))
        };
        // It stands beside a reference.
        let mut lost = Vec::from_iter(changed("default", then, now));
        let (then, now) = (resolved(self.then, then), resolved(self.now, now));
        let takes_more = matches!(writer, Writer::User) && has(&now["type"], &then["type"]);
        lost.extend(changed("type", then, now).filter(|_| !takes_more));
        lost.extend(changed("const", then, now));
        for value in list(&then["enum"]).filter(|value| !has(&now["enum"], value)) {
            lost.push(format!("{place} is no more {value}"));
        }
        for kinds in ["anyOf", "oneOf"] {
            for kind in list(&then[kinds]) {
                let is_kept = |now| self.lost(place, kind, now, writer).is_empty();
                if !list(&now[kinds]).any(is_kept) {
                    lost.push(format!("{place} is no more {kind}"));
                }
            }
        }
        for (name, field) in fields(&then["properties"]) {
            let place = format!("{place}.{name}");
            match now["properties"].get(name) {
                Some(now) => lost.extend(self.lost(&place, field, now, writer)),
                None => lost.push(format!("{place} is gone")),
            }
        }
        for each in ["items", "additionalProperties"] {
            if then[each].is_object() {
                let place = format!("{place}[]");
                lost.extend(self.lost(&place, &then[each], &now[each], writer));
            }
        }
        let (more, fewer, change) = match writer {
            Writer::User => (now, then, "must be given"),
            Writer::Node => (then, now, "may be missing"),
        };
        for name in list(&more["required"]).filter(|name| !has(&fewer["required"], name)) {
            lost.push(format!("{place}.{} {change}", name.as_str().unwrap()));
        }
        lost
    }
}

/// The parameters of a kind, as fields of an object.
fn parameters(operation: &Value, kind: &str) -> Value {
    let mut object = json!({ "properties": {}, "required": [] });
    for parameter in list(&operation["parameters"]).filter(|parameter| parameter["in"] == kind) {
        let name = parameter["name"].as_str().unwrap();
        object["properties"][name] = parameter["schema"].clone();
        if parameter["required"] == true {
            object["required"].as_array_mut().unwrap().push(name.into());
        }
    }
    object
}

fn resolved<'a>(document: &'a Value, mut schema: &'a Value) -> &'a Value {
    while let Some(reference) = schema["$ref"].as_str() {
        schema = document.pointer(&reference[1..]).unwrap();
    }
    schema
}

fn fields(object: &Value) -> impl Iterator<Item = (&String, &Value)> {
    object.as_object().into_iter().flatten()
}

fn list(array: &Value) -> impl Iterator<Item = &Value> {
    array.as_array().into_iter().flatten()
}

fn has(array: &Value, value: &Value) -> bool {
    list(array).any(|each| each == value)
}
