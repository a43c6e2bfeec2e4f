//! The JSON Schemas of the types that requests and responses have.

use std::cell::RefCell;

use schemars::generate::SchemaSettings;
use schemars::transform::{RecursiveTransform, ReplaceBoolSchemas};
use schemars::{JsonSchema, Schema, SchemaGenerator};
use serde_json::{Map, Value, json};

/// Collects the named schemas that operations refer to.
///
/// Requests and responses have a generator each: a field that a request may leave out is often one
/// that a response always has.
pub struct SchemaRegistry {
    requests: RefCell<SchemaGenerator>,
    responses: RefCell<SchemaGenerator>,
}

impl Default for SchemaRegistry {
    fn default() -> Self {
        // Some client generators do not accept `true` as the schema of any value.
        let mut no_booleans = ReplaceBoolSchemas::default();
        no_booleans.skip_additional_properties = true;
        let settings = SchemaSettings::draft2020_12()
            .with(|settings| settings.definitions_path = "/components/schemas".into())
            .with_transform(no_booleans)
            .with_transform(RecursiveTransform(one_of_to_enum));
        Self {
            requests: settings.clone().for_deserialize().into_generator().into(),
            responses: settings.for_serialize().into_generator().into(),
        }
    }
}

impl SchemaRegistry {
    pub(super) fn request<T: JsonSchema>(&self) -> Value {
        as_object(self.requests.borrow_mut().subschema_for::<T>())
    }

    /// Returns the schema itself, whereas `request` returns a reference.
    pub(super) fn inline<T: JsonSchema>(&self) -> Value {
        as_object(T::json_schema(&mut self.requests.borrow_mut()))
    }

    pub fn response<T: JsonSchema>(&self) -> Value {
        as_object(self.responses.borrow_mut().subschema_for::<T>())
    }

    /// Returns all schemas by name. A type used in both directions gets its request schema, which
    /// requires fewer fields.
    pub fn finish(self) -> Map<String, Value> {
        let mut schemas = self.responses.into_inner().take_definitions(true);
        for (name, schema) in self.requests.into_inner().take_definitions(true) {
            let is_same = |other: &Value| other["description"] == schema["description"];
            assert!(
                schemas.get(&name).is_none_or(is_same),
                "two types are called {name}: rename one"
            );
            schemas.insert(name, schema);
        }
        // The generator appends a number to duplicate type names.
        let numbered =
            schemas.keys().find(|name| name.ends_with(|last: char| last.is_ascii_digit()));
        assert_eq!(numbered, None, "two types have one name: use `schemars(rename)`");
        let variants: Vec<_> =
            schemas.iter_mut().flat_map(|(name, item)| extract_variants(name, item)).collect();
        for (name, schema) in variants {
            assert!(
                schemas.insert(name.clone(), schema).is_none(),
                "a variant is called {name}, too"
            );
        }
        schemas
    }
}

/// Moves the variants of an enum with data into schemas of their own, such as `ProbeActionHttp`.
/// Client generators number anonymous variants, or fail on them.
fn extract_variants(name: &str, schema: &mut Value) -> Vec<(String, Value)> {
    let mut named = Vec::new();
    let mut extract = |name: String, schema: &mut Value| {
        let reference = json!({ "$ref": format!("#/components/schemas/{name}") });
        named.push((name, std::mem::replace(schema, reference)));
    };
    for variant in schema.get_mut("oneOf").and_then(Value::as_array_mut).into_iter().flatten() {
        let Some(key) = variant["required"][0].as_str().map(str::to_owned) else { continue };
        // The first member is either a tag, or the variant's name with its data.
        let first = &mut variant["properties"][&key];
        let words = first["const"].as_str().unwrap_or(&key).split(['-', '_']);
        let words: String = words.map(|word| word[..1].to_uppercase() + &word[1..]).collect();
        if first.get("properties").is_some() {
            extract(format!("{name}{words}Fields"), first);
        }
        extract(format!("{name}{words}"), variant);
    }
    named
}

/// Transforms reach only the named schemas, so this replaces a `true` inside an operation.
fn as_object(mut schema: Schema) -> Value {
    schema.ensure_object();
    schema.to_value()
}

/// Rewrites a `oneOf` of documented constants as an `enum`, so that generated clients get an enum
/// too.
fn one_of_to_enum(schema: &mut Schema) {
    let Some(Value::Array(variants)) = schema.get("oneOf") else { return };
    let constants: Option<Vec<_>> =
        variants.iter().map(|item| item.get("const").cloned()).collect();
    if let Some(constants) = constants {
        schema.remove("oneOf");
        schema.insert("type".into(), json!("string"));
        schema.insert("enum".into(), constants.into());
    }
}
