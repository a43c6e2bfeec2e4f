//! The builder with which route tables describe an OpenAPI operation.

use http::StatusCode;
use schemars::JsonSchema;
use serde_json::{Value, json};
use synod_events::CloudEvent;

use super::SchemaRegistry;
use super::signature::HandlerSignature;

const JSON: &str = "application/json";

/// A method at a path, with its Operation Object of OpenAPI 3.1.
#[derive(Clone)]
pub struct ApiOperation<'a> {
    schemas: &'a SchemaRegistry,
    method: &'static str,
    path: String,
    parameters: Vec<Value>,
    object: Value,
}

impl<'a> ApiOperation<'a> {
    pub fn new(schemas: &'a SchemaRegistry, method: &'static str, path: &str) -> Self {
        // OpenAPI has no syntax for a wildcard path parameter.
        let path = path.replace("{*", "{");
        let parameters = path_parameters(&path);
        Self { schemas, method, path, parameters, object: json!({}) }
    }

    /// Sets the tag, the operation id and the documentation. The first line of `doc` is the
    /// summary, and the others are the description.
    pub fn named(mut self, tag: &str, id: &str, doc: &[&str]) -> Self {
        self.set("tags", json!([tag]));
        self.set("operationId", json!(id));
        self.set("summary", json!(doc[0].trim()));
        if doc.len() > 1 {
            self.set("description", json!(doc[1..].concat().trim()));
        }
        self
    }

    pub fn handled_by<H: HandlerSignature<A>, A>(self, _: H) -> Self {
        H::describe(self)
    }

    /// Sets the schema of a path parameter to that of `T`.
    pub fn in_path<T: JsonSchema>(mut self, name: &str) -> Self {
        let parameter = self.parameters.iter_mut().find(|item| item["name"] == name);
        parameter.expect("the path has this parameter")["schema"] = self.schemas.request::<T>();
        self
    }

    /// Adds each field of `T` as a query parameter.
    pub fn query<T: JsonSchema>(mut self) -> Self {
        let fields = self.schemas.inline::<T>();
        for (name, field) in
            fields["properties"].as_object().expect("query parameters are a struct")
        {
            // A query has no null: an optional parameter is left out.
            let kind = field["type"].get(0).unwrap_or(&field["type"]);
            let mut schema = json!({ "type": kind });
            if let Some(format) = field.get("format") {
                schema["format"] = format.clone();
            }
            let required = fields["required"].as_array();
            self.parameters.push(json!({
                "name": name,
                "in": "query",
                "required": required.is_some_and(|all| all.contains(&json!(name))),
                "description": field.get("description").expect("each parameter has a doc comment"),
                "schema": schema,
            }));
        }
        self
    }

    pub fn header(mut self, name: &str, description: &str) -> Self {
        self.parameters.push(json!({
            "name": name, "in": "header", "description": description, "schema": { "type": "string" },
        }));
        self
    }

    /// Adds the `Idempotency-Key` request header.
    pub fn idempotent(self) -> Self {
        self.header("Idempotency-Key", "A retry with the same key takes effect only once.")
    }

    /// Adds the `If-Match` and `If-None-Match` request headers.
    pub fn conditional(self) -> Self {
        self.header("If-Match", "The `ETag` that the key must have.")
            .header("If-None-Match", "`*`: the key must not exist.")
    }

    /// Adds a JSON body, which is optional if `T` requires no field.
    pub fn body<T: JsonSchema>(mut self) -> Self {
        let required = self.schemas.inline::<T>().get("required").is_some();
        let content = json!({ JSON: { "schema": self.schemas.request::<T>() } });
        self.set("requestBody", json!({ "required": required, "content": content }));
        self
    }

    /// Adds a required body of any JSON value.
    pub fn value(mut self) -> Self {
        self = self.body::<Value>();
        self.object["requestBody"]["required"] = true.into();
        self
    }

    /// Adds a body of one event or a batch. Other media types appear only in the description,
    /// because a generated client would have to guess among them.
    pub fn events(mut self) -> Self {
        let (single, batch) =
            (self.schemas.request::<CloudEvent>(), self.schemas.request::<Vec<CloudEvent>>());
        let description = "One event or a batch. `application/cloudevents+json`, \
            `application/cloudevents-batch+json` and binary mode with `ce-*` headers work, too.";
        let content = json!({ JSON: { "schema": { "oneOf": [single, batch] } } });
        let body = json!({ "description": description, "required": true, "content": content });
        self.set("requestBody", body);
        self
    }

    /// Adds a JSON response with the schema of `T`.
    pub fn json<T: JsonSchema>(self, status: u16) -> Self {
        let schema = self.schemas.response::<T>();
        self.content(status, JSON, schema)
    }

    /// Adds an NDJSON response. OpenAPI 3.1 cannot describe streams, so the schema is that of one
    /// line.
    pub fn lines<T: JsonSchema>(mut self) -> Self {
        let schema = self.schemas.response::<T>();
        self = self.content(200, "application/x-ndjson", schema);
        self.response(200)["description"] = json!("A stream in which each line has this schema.");
        self
    }

    /// Adds a text response.
    pub fn text(self, media_type: &str) -> Self {
        self.content(200, media_type, json!({ "type": "string" }))
    }

    pub fn binary(self) -> Self {
        self.content(
            200,
            "application/octet-stream",
            json!({ "type": "string", "format": "binary" }),
        )
    }

    /// Adds a `204 No Content` response.
    pub fn empty(mut self) -> Self {
        self.response(204);
        self
    }

    /// Adds `If-None-Match` and a `304 Not Modified` response.
    pub fn not_modified(mut self) -> Self {
        self.response(304);
        self.header("If-None-Match", "The ETags of the responses that the client already has.")
    }

    /// Adds the responses for a finished and an unfinished saga.
    pub fn saga(mut self) -> Self {
        for (status, description) in
            [(200, "The saga has ended."), (202, "The saga has not ended.")]
        {
            self = self.json::<synod_sagas::SagaView>(status);
            self.response(status)["description"] = json!(description);
        }
        self
    }

    /// Changes the status of the handler's JSON response from 200 to `status`.
    pub fn status(mut self, status: u16) -> Self {
        let content = self.object["responses"].take()["200"]["content"].take();
        self.response(status)["content"] = content;
        self
    }

    /// Adds a header to the responses described so far.
    pub fn returns_header(mut self, name: &str, description: &str) -> Self {
        for response in self.object["responses"].as_object_mut().expect("responses").values_mut() {
            response["headers"][name] =
                json!({ "description": description, "schema": { "type": "string" } });
        }
        self
    }

    /// Prefixes the path and the operation id, for a nested router.
    pub fn nested(mut self, path: &str, id_prefix: &str) -> Self {
        let id = self.object["operationId"].as_str().expect("the operation has an id");
        self.set("operationId", json!(format!("{id_prefix}{id}")));
        self.parameters.splice(..0, path_parameters(path));
        self.path.insert_str(0, path);
        self
    }

    pub fn set(&mut self, member: &str, value: Value) {
        self.object[member] = value;
    }

    pub fn finish(self) -> (String, &'static str, Value) {
        let Self { method, path, parameters, mut object, .. } = self;
        assert!(object["responses"].is_object(), "{method} {path} has no response: describe one");
        object["responses"]["default"] = json!({ "$ref": "#/components/responses/Problem" });
        if !parameters.is_empty() {
            object["parameters"] = parameters.into();
        }
        (path, method, object)
    }

    fn content(mut self, status: u16, media_type: &str, schema: Value) -> Self {
        self.response(status)["content"][media_type]["schema"] = schema;
        self
    }

    fn response(&mut self, status: u16) -> &mut Value {
        let reason = StatusCode::from_u16(status).expect("valid status code").canonical_reason();
        let response = &mut self.object["responses"][status.to_string()];
        if response.is_null() {
            *response = json!({ "description": reason });
        }
        response
    }
}

fn path_parameters(path: &str) -> Vec<Value> {
    let names = path.split('/').filter_map(|part| part.strip_prefix('{')?.strip_suffix('}'));
    let parameter = |name| {
        let (kind, description) = match name {
            "app" => ("string", "The app's name."),
            "application" => ("string", "Names of configurations, separated by commas."),
            "config" => ("string", "The configuration's name in the app's manifest."),
            "decision" => ("string", "The action to take."),
            "host" => ("string", "The host of a route with `tls`."),
            "key" => ("string", "The key's name. It may contain slashes."),
            "label" => ("string", "`main` or `master`: the current version."),
            "member" => ("string", "The member's id, in hexadecimal."),
            "name" => ("string", "The name of the configuration, secret or access token."),
            "node" => ("string", "The node's name."),
            "position" => ("integer", "The event's position."),
            "profiles" => ("string", "Names of profiles, separated by commas."),
            "saga" => ("string", "The saga's id; to start a saga, its name in the manifest."),
            "release" => ("integer", "The release's number."),
            "run" => ("integer", "The run's number."),
            "service" => ("string", "The service's name."),
            "slot" => ("integer", "The slot's number, from 0."),
            "stream" => ("string", "The stream's name, which is the `subject` of its events."),
            "subscription" => ("string", "The subscription's name."),
            "trace" => ("string", "The trace's id: 32 hexadecimal digits."),
            other => panic!("describe the parameter {other} here"),
        };
        let schema = json!({ "type": kind });
        json!({ "name": name, "in": "path", "required": true, "description": description, "schema": schema })
    };
    names.map(parameter).collect()
}
