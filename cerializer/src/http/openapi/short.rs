//! The short description: each operation once, in the part of OpenAPI that generators understand.
//!
//! A generated method has one type for its body and one for its result. So where an operation
//! takes or returns several forms, this description keeps one, and drops the parameters that
//! select another.

use serde_json::{Map, Value, json};

use super::object_values;

/// Operations that no application calls through a generated client.
const OMITTED_OPERATIONS: [&str; 7] = [
    "describe",
    "describeBriefly",
    "discover",
    "docs",
    "home",
    "subscribeUpstash",
    "subscribeUpstashPattern",
];
const COLLECTIONS: [&str; 4] = ["Hash", "List", "Set", "SortedSet"];
const NOTE: &str = " This description omits `HEAD`, the paths below `/v1/db/N/` for other \
    databases, and the rarer forms of bodies. `/openapi.json` has them all.";

pub(super) fn of(mut spec: Value) -> Value {
    let description = spec["info"]["description"].as_str().unwrap_or_default();
    spec["info"]["description"] = format!("{description}{NOTE}").into();
    let paths = members(&mut spec["paths"]);
    paths.retain(|path, _| !path.starts_with("/v1/db/"));
    for path in paths.values_mut().map(members) {
        path.retain(|method, it| {
            method != "head" && !OMITTED_OPERATIONS.iter().any(|id| it["operationId"] == *id)
        });
        path.values_mut().filter(|it| it.is_object()).for_each(keep_one_form);
    }
    paths.retain(|_, path| path.as_object().is_some_and(|path| !path.is_empty()));
    spec["tags"].as_array_mut().and_then(Vec::pop);
    for name in ["IfMatch", "IfNoneMatch"] {
        spec["components"]["parameters"][name]["schema"] = json!({ "type": "string" });
    }
    simplify_schemas(&mut spec);
    remove_unused_components(&mut spec);
    spec
}

fn keep_one_form(operation: &mut Value) {
    let id = operation["operationId"].as_str().unwrap_or_default().to_owned();
    if let Some(content) = operation.pointer_mut("/requestBody/content").map(members) {
        // `/docs` shows the example. A patch keeps both forms, since they mean different things.
        let example = content
            .remove("text/plain")
            .and_then(|mut text| text.get_mut("example").map(Value::take));
        if let (Some(example), Some(only)) = (example, content.values_mut().next()) {
            only["example"] = example;
        }
    }
    let is_collection = |verb| id.strip_prefix(verb).filter(|name| COLLECTIONS.contains(name));
    let reference = |name| json!({ "$ref": format!("#/components/schemas/{name}") });
    if id == "getValue" {
        operation["description"] = "Returns the stored value and its content type.".into();
        for status in ["200", "206"] {
            let content = json!({ "application/octet-stream": { "schema": reference("Binary") } });
            operation["responses"][status]["content"] = content;
        }
    } else if let Some(name) = is_collection("get") {
        operation["responses"]["200"]["content"]["application/json"]["schema"] = reference(name);
        operation["description"] = "Returns up to 100,000 elements and 16 MiB atomically.".into();
        operation["parameters"] = json!([{ "$ref": "#/components/parameters/Encoding" }]);
    } else if let Some(name) = is_collection("put").or(is_collection("addTo")) {
        operation["requestBody"]["content"]["application/json"]["schema"] = reference(name);
    }
}

/// Rewrites the keywords at which generators crash, or from which they make no type.
fn simplify_schemas(value: &mut Value) {
    if let Some(schema) = value.as_object_mut() {
        simplify_alternatives(schema);
        if let Some(constant) = schema.remove("const") {
            schema.insert("enum".into(), json!([constant]));
        }
        if let Some(first) = schema.get("enum").and_then(|values| values.get(0)) {
            schema
                .insert("type".into(), if first.is_string() { "string" } else { "integer" }.into());
        }
        if schema.remove("prefixItems").is_some()
            || schema.get("type").is_some_and(|it| it == "array") && !schema.contains_key("items")
        {
            schema.insert("items".into(), json!({}));
        }
        if let Some(lines) = schema.remove("application/x-ndjson") {
            schema.insert("application/octet-stream".into(), lines);
        }
        // A generator would parse the whole stream as one event.
        if let Some(events) = schema.get_mut("text/event-stream") {
            events["schema"] = json!({ "type": "string" });
        }
        // A generator finds no bytes behind a reference.
        if schema.get("$ref").is_some_and(|target| target == "#/components/schemas/Binary") {
            *value = json!({ "type": "string", "format": "binary" });
        }
    }
    object_values(value).for_each(simplify_schemas);
    value.as_array_mut().into_iter().flatten().for_each(simplify_schemas);
}

/// From a choice between types, some generators make a type that silently drops its value. So the
/// choice becomes its only type other than null, or else any value.
fn simplify_alternatives(schema: &mut Map<String, Value>) {
    if let Some(Value::Array(mut choices)) = schema.remove("anyOf") {
        choices.retain(|choice| choice["type"] != "null");
        if let [Value::Object(only)] = &mut choices[..] {
            schema.append(only);
        } else if !schema.contains_key("description") {
            let names =
                choices.iter().filter_map(|choice| choice["$ref"].as_str()?.rsplit('/').next());
            let names: Vec<_> = names.map(|name| format!("`{name}`")).collect();
            schema.insert("description".into(), format!("One of {}.", names.join(", ")).into());
        }
    }
    let types = schema.get("type").and_then(Value::as_array);
    if types.is_some_and(|types| types.iter().filter(|name| *name != "null").count() > 1) {
        schema.remove("type");
    }
}

/// Each would become a class of a generated client. A schema that a description names stays.
fn remove_unused_components(spec: &mut Value) {
    let mut text = String::new();
    while spec.to_string().len() != text.len() {
        text = spec.to_string();
        for kind in ["parameters", "schemas"] {
            let is_used = |name: &str| {
                text.contains(&format!("/{kind}/{name}\"")) || text.contains(&format!("`{name}`"))
            };
            members(&mut spec["components"][kind]).retain(|name, _| is_used(name));
        }
    }
}

fn members(object: &mut Value) -> &mut Map<String, Value> {
    object.as_object_mut().expect("a test builds this document")
}
