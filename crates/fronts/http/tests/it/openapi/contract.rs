//! Validates requests and responses against `docs/openapi.json`.

use std::collections::BTreeSet;
use std::fs;
use std::path::Path;

use boon::{Compiler, Schemas};
use bytes::Bytes;
use http::Request;
use serde_json::Value;

use crate::fixture::StreamingResponse;

const URL: &str = "http://synod.invalid/openapi.json";

/// The OpenAPI document, and the operations that have succeeded so far.
pub(super) struct OpenApiContract {
    document: Value,
    compiler: Compiler,
    schemas: Schemas,
    succeeded: BTreeSet<String>,
}

impl OpenApiContract {
    pub(super) fn read() -> Self {
        let path = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../../docs/openapi.json");
        let mut document = serde_json::from_slice(&fs::read(path).expect("a file")).expect("JSON");
        close_objects(&mut document);
        let mut compiler = Compiler::new();
        compiler.add_resource(URL, document.clone()).expect("a URL");
        Self { document, compiler, schemas: Schemas::new(), succeeded: BTreeSet::new() }
    }

    /// Returns the ids of the operations that have not succeeded yet.
    pub(super) fn uncovered(&self) -> BTreeSet<&str> {
        let operations = values(&self.document["paths"]).flat_map(values);
        let ids = operations.filter_map(|operation| operation["operationId"].as_str());
        ids.filter(|id| !self.succeeded.contains(*id)).collect()
    }

    /// Asserts that the document describes the response and, on success, the request. Returns the
    /// response's JSON, or the first line of a stream.
    pub(super) async fn check(
        &mut self,
        request: &Request<Bytes>,
        mut response: StreamingResponse,
    ) -> Value {
        let operation = self.operation_pointer(request);
        let response_pointer = if response.status.is_success() {
            self.check_request(&operation, request);
            let id = self.lookup(&operation)["operationId"].as_str().expect("an id").to_owned();
            self.succeeded.insert(id);
            format!("{operation}/responses/{}", response.status.as_u16())
        } else {
            let reference = self.lookup(&format!("{operation}/responses/default/$ref")).as_str();
            reference.expect("a reference")[1..].to_owned()
        };
        let described = self.lookup(&response_pointer);
        for name in described["headers"].as_object().into_iter().flat_map(|all| all.keys()) {
            assert!(response.headers.contains_key(name), "{response_pointer}: {name} is missing");
        }
        let Some(media_type) = response.headers.get("content-type") else {
            assert!(described["content"].is_null(), "{response_pointer}: the body is missing");
            return Value::Null;
        };
        let media_type = media_type.to_str().expect("text").split(';').next().unwrap_or_default();
        let schema = format!("{response_pointer}/content/{}/schema", escape(media_type));
        let body = match media_type {
            "application/x-ndjson" => response.next_json().await.expect("a line"),
            json if json.ends_with("json") => {
                serde_json::from_slice(&response.read_to_end().await.body).expect("JSON")
            }
            _ => Value::from("any text or bytes"),
        };
        self.validate(&schema, &body);
        body
    }

    fn check_request(&mut self, operation: &str, request: &Request<Bytes>) {
        let parameters =
            self.lookup(operation)["parameters"].as_array().cloned().unwrap_or_default();
        let query = request.uri().query().into_iter().flat_map(|query| query.split('&'));
        for (name, _) in query.filter_map(|pair| pair.split_once('=')) {
            let is_known = parameters
                .iter()
                .any(|parameter| parameter["in"] == "query" && parameter["name"] == name);
            assert!(is_known, "{operation} lacks the parameter {name}");
        }
        if request.body().is_empty() {
            assert!(
                self.lookup(operation)["requestBody"]["required"] != true,
                "{operation} needs no body"
            );
        } else {
            let body = serde_json::from_slice(request.body()).expect("JSON");
            self.validate(
                &format!("{operation}/requestBody/content/application~1json/schema"),
                &body,
            );
        }
    }

    /// Returns the JSON pointer of the request's operation.
    fn operation_pointer(&self, request: &Request<Bytes>) -> String {
        let parts: Vec<_> = request.uri().path().split('/').collect();
        let fits = |template: &&String| {
            let same =
                |(expected, part): (&str, &&str)| expected.starts_with('{') || expected == *part;
            template.split('/').count() == parts.len() && template.split('/').zip(&parts).all(same)
        };
        let path = self.document["paths"].as_object().expect("paths").keys().find(fits);
        let path = path.unwrap_or_else(|| panic!("{} is not described", request.uri()));
        format!("/paths/{}/{}", escape(path), request.method().as_str().to_lowercase())
    }

    fn lookup(&self, pointer: &str) -> &Value {
        self.document.pointer(pointer).unwrap_or_else(|| panic!("{pointer} is not described"))
    }

    fn validate(&mut self, pointer: &str, value: &Value) {
        let location = format!("{URL}#{}", pointer.replace('{', "%7B").replace('}', "%7D"));
        let schema = self.compiler.compile(&location, &mut self.schemas);
        let schema = schema.unwrap_or_else(|error| panic!("{pointer}: {error:#}"));
        if let Err(error) = self.schemas.validate(value, schema) {
            panic!("{error:#}\nin {value}");
        }
    }
}

/// Forbids additional properties, so that an undocumented field fails the test. Real clients must
/// accept unknown fields.
fn close_objects(value: &mut Value) {
    match value {
        Value::Array(items) => items.iter_mut().for_each(close_objects),
        Value::Object(members) => {
            members.values_mut().for_each(close_objects);
            if members.contains_key("properties") {
                members.entry("additionalProperties").or_insert(false.into());
            }
        }
        _ => {}
    }
}

fn values(object: &Value) -> impl Iterator<Item = &Value> {
    object.as_object().expect("an object").values()
}

/// Escapes a JSON pointer segment (RFC 6901 §3).
fn escape(name: &str) -> String {
    name.replace('/', "~1")
}
