//! The description of the API in OpenAPI 3.1, and the page that shows it.
//!
//! The source is TOML in `cerializer/api`, where each operation lists the statuses of its
//! `problems`. This module adds their response schemas, the statuses common to all requests, and
//! the HEAD operations.

mod short;

use std::sync::LazyLock;

use hyper::StatusCode;
use hyper::header::{CONTENT_SECURITY_POLICY, HeaderValue};
use serde_json::{Map, Value, json};

use super::reply::{Reply, whole};
use super::route::{self, Route};
use super::{envelope, problem};

const SPEC_TOML: &str = concat!(
    include_str!("../../api/paths.toml"),
    include_str!("../../api/document.toml"),
    include_str!("../../api/components.toml")
);

const COLLECTION_TOML: &str = include_str!("../../api/collection.toml");

const DOCS_PAGE_HTML: &str = include_str!("../../api/docs.html");

/// The part of the page's content security policy that a `<meta>` tag cannot set.
const FRAME_ANCESTORS_POLICY: &str = "frame-ancestors 'none'";

/// Error statuses that any request may get, before routing.
const COMMON_PROBLEM_STATUSES: [u16; 5] = [400, 414, 431, 501, 503];

/// Error statuses of operations that need a token.
const AUTH_PROBLEM_STATUSES: [u16; 2] = [401, 403];

/// The response to `/openapi.json`: the OpenAPI description, which is built once.
pub(crate) fn document() -> Reply {
    static SPEC_JSON: LazyLock<Vec<u8>> = LazyLock::new(|| envelope::json(&build_spec()));
    whole(StatusCode::OK, "application/json", SPEC_JSON.as_slice())
}

/// The response to `/openapi-short.json`, which `/docs` and client generators read.
pub(crate) fn short_document() -> Reply {
    static JSON: LazyLock<Vec<u8>> = LazyLock::new(|| envelope::json(&short::of(build_spec())));
    whole(StatusCode::OK, "application/json", JSON.as_slice())
}

/// The response to `/docs`: the HTML page that shows the API.
pub(crate) fn page() -> Reply {
    let mut reply = whole(StatusCode::OK, "text/html; charset=utf-8", DOCS_PAGE_HTML);
    reply
        .headers_mut()
        .insert(CONTENT_SECURITY_POLICY, HeaderValue::from_static(FRAME_ANCESTORS_POLICY));
    reply
}

/// Parses the TOML source, and adds the version, the paths of collections and of databases, the
/// error responses and the HEAD operations.
fn build_spec() -> Value {
    let mut spec: Value = toml::from_str(SPEC_TOML).expect("a test parses this constant");
    spec["info"]["version"] = env!("CARGO_PKG_VERSION").into();
    for route in Route::OF_DATABASES {
        let path = route::in_database(route);
        spec["paths"][path] = with_database_parameter(spec["paths"][route.template()].clone());
    }
    for (route, kind) in Route::COLLECTIONS {
        // A generator crashes on a body whose schema is only a reference to an array.
        let is_alias = !spec["components"]["schemas"][format!("{kind:?}Input")]["$ref"].is_null();
        let source =
            COLLECTION_TOML.replace("$TypeInput", if is_alias { "$Type" } else { "$TypeInput" });
        let source = source.replace("$Type", &format!("{kind:?}")).replace("$type", kind.name());
        let mut path: Value = toml::from_str(&source).expect("a test parses this constant");
        let example = &spec["components"]["schemas"][format!("{kind:?}")]["examples"][0];
        for method in ["put", "post"] {
            path[method]["requestBody"]["content"]["application/json"]["example"] = example.clone();
        }
        spec["paths"][route::in_database(route)] = with_database_parameter(path.clone());
        spec["paths"][route.template()] = path;
    }
    let command = json!({ "post": spec["paths"][Route::Root.template()]["post"] });
    spec["paths"][Route::Command.template()] = with_database_parameter(command);
    for path in object_values(&mut spec["paths"]) {
        let is_for_documents = path.get("patch").is_some();
        for operation in object_values(path).filter_map(Value::as_object_mut) {
            add_error_responses(operation, is_for_documents);
        }
        if let Some(get) = path.get("get") {
            path["head"] = head_operation_from_get(get.clone());
        }
    }
    spec
}

/// The variant of a path's operations that has a database parameter. Their ids get the suffix
/// `InDatabase`, and they get a tag of their own.
fn with_database_parameter(mut path: Value) -> Value {
    if path["parameters"].is_null() {
        path["parameters"] = json!([]);
    }
    for member in object_values(&mut path) {
        if let Some(parameters) = member.as_array_mut() {
            parameters.insert(0, json!({ "$ref": "#/components/parameters/Database" }));
        } else if let Value::String(name) = &mut member["operationId"] {
            name.push_str("InDatabase");
            member["tags"] = json!(["In another database"]);
        }
    }
    path
}

/// Replaces the operation's `problems` list with a response for each status. Adds the common
/// statuses, and 401 and 403 unless the operation has its own `security`.
fn add_error_responses(operation: &mut Map<String, Value>, is_for_documents: bool) {
    let own = operation.remove("problems").and_then(|own| serde_json::from_value(own).ok());
    let mut statuses: Vec<u16> = own.unwrap_or_default();
    statuses.extend(COMMON_PROBLEM_STATUSES);
    if !operation.contains_key("security") {
        statuses.extend(AUTH_PROBLEM_STATUSES);
    }
    for status in statuses {
        let kinds = problem::types(is_for_documents).filter(|(its, ..)| *its == status);
        let kinds: Vec<_> = kinds.map(|(_, name, title)| format!("{title} (`{name}`).")).collect();
        let response = &mut operation["responses"][status.to_string()];
        if response["description"].is_null() {
            response["description"] = kinds.join(" ").into();
        }
        response["content"]["application/problem+json"] =
            json!({ "schema": { "$ref": "#/components/schemas/Problem" } });
    }
}

/// HEAD is GET without response bodies, and so without range responses.
fn head_operation_from_get(mut get: Value) -> Value {
    get["operationId"] = format!("{}Head", get["operationId"].as_str().unwrap_or_default()).into();
    get["summary"] = "Like GET, without the body".into();
    if let Some(responses) = get["responses"].as_object_mut() {
        responses.retain(|status, _| status != "206" && status != "416");
    }
    for response in object_values(&mut get["responses"]).filter_map(Value::as_object_mut) {
        response.remove("content");
    }
    get
}

fn object_values(object: &mut Value) -> impl Iterator<Item = &mut Value> {
    object.as_object_mut().into_iter().flat_map(Map::values_mut)
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;

    #[test]
    fn every_route_is_described_with_its_methods() {
        let paths = &build_spec()["paths"];
        let described = paths.as_object().unwrap().keys().map(|path| Route::of(path));
        let served = Route::ALL.into_iter().filter(|route| *route != Route::None);
        assert_eq!(described.collect::<BTreeSet<_>>(), served.collect());
        for (path, item) in paths.as_object().unwrap() {
            let route = Route::of(path);
            let names = item.as_object().unwrap().keys();
            let described: BTreeSet<_> =
                names.filter(|name| *name != "parameters").cloned().collect();
            assert_eq!(described, route.allow().split(", ").map(str::to_lowercase).collect());
        }
    }
}
