//! Checks a document against a JSON Schema, and maps each violation to its line and key.

use boon::{
    CompileError, Compiler, ErrorKind, InstanceToken, SchemaIndex, Schemas, SchemeUrlLoader,
    ValidationError,
};
use serde_json::Value;
use synod_spec::ConfigFormat;

use crate::node::{Node, join_key};
use crate::{DocumentError, DocumentProblem, Layer, syntax};

/// The base of relative references. Nothing is ever loaded from it.
const BASE_URL: &str = "synod:///";

/// `layers` names the layers that the nodes of `root` come from.
pub(crate) fn check(
    schema: &str,
    format: ConfigFormat,
    root: &Node,
    layers: &[Layer],
) -> Result<(), DocumentError> {
    let (schemas, index) =
        compile(schema, format).map_err(|error| error.in_layer(&Layer::Schema))?;
    let mut value = root.to_json();
    if format == ConfigFormat::Properties
        && let Err(error) = schemas.validate(&value.clone(), index)
    {
        convert_properties(&error, &mut value);
    }
    schemas.validate(&value, index).map_err(|error| locate_all(&error, root, layers))
}

fn compile(text: &str, format: ConfigFormat) -> Result<(Schemas, SchemaIndex), DocumentError> {
    let root = syntax::parse(ConfigFormat::Json, text)?;
    if format == ConfigFormat::Properties {
        ensure_flat(&root)?;
    }
    let (mut compiler, mut schemas) = (Compiler::new(), Schemas::new());
    // The default loader reads files. This one has no schemes.
    compiler.use_loader(Box::new(SchemeUrlLoader::new()));
    compiler.add_resource(BASE_URL, root.to_json()).expect("the base URL is valid");
    let message = match compiler.compile(BASE_URL, &mut schemas) {
        Ok(index) => return Ok((schemas, index)),
        Err(CompileError::ValidationError { src, .. }) => {
            return Err(locate_all(&src, &root, &[Layer::Schema]));
        }
        Err(CompileError::LoadUrlError { url, .. }) => {
            format!(
                "cannot refer to `{url}`, because files and URLs are not loaded; copy it into `$defs`"
            )
        }
        Err(error) => format!("{error:#}"),
    };
    Err(DocumentError::new(message.replace(BASE_URL, "")))
}

/// Refuses nested objects, whose rules would silently match no property.
fn ensure_flat(schema: &Node) -> Result<(), DocumentError> {
    for (name, rule) in schema.find("properties").map_or(&[][..], Node::entries) {
        if let Some((child, _)) = rule.find("properties").and_then(|map| map.entries().first()) {
            let message = format!(
                "a properties file has no nested objects; use full keys, such as `{name}.{child}`"
            );
            return Err(DocumentError::at(rule.line, message));
        }
    }
    Ok(())
}

/// Turns the properties that the schema rejects as strings into numbers and booleans.
fn convert_properties(error: &ValidationError<'_, '_>, properties: &mut Value) {
    if let ErrorKind::Const { .. } | ErrorKind::Enum { .. } | ErrorKind::Type { .. } = error.kind
        && let [InstanceToken::Prop(key)] = &error.instance_location.tokens[..]
        && let Some(value) = properties.get_mut(key.as_ref())
        && let Some(typed) = value.as_str().and_then(syntax::typed_value)
    {
        *value = typed;
    }
    error.causes.iter().for_each(|cause| convert_properties(cause, properties));
}

fn locate_all(error: &ValidationError<'_, '_>, root: &Node, layers: &[Layer]) -> DocumentError {
    let locate = |(path, message): Violation| {
        let (mut node, mut key) = (root, String::new());
        for name in &path {
            let item = name.parse::<usize>().ok().and_then(|index| node.items().get(index));
            let entry = node.entries().iter().find(|(key, _)| key == name);
            // A missing key gets the line of its parent.
            node = item.or(entry.map(|(_, child)| child)).unwrap_or(node);
            key = join_key(&key, name);
        }
        DocumentProblem { layer: layers[node.layer].clone(), line: Some(node.line), key, message }
    };
    let mut problems: Vec<_> = violations(error).into_iter().map(locate).collect();
    problems.sort();
    problems.dedup();
    DocumentError { problems }
}

/// The path of a value, and a message.
type Violation = (Vec<String>, String);

fn violations(error: &ValidationError<'_, '_>) -> Vec<Violation> {
    let name = |token: &InstanceToken<'_>| match token {
        InstanceToken::Item(index) => index.to_string(),
        InstanceToken::Prop(name) => name.to_string(),
    };
    let path: Vec<_> = error.instance_location.tokens.iter().map(name).collect();
    let child =
        |name: &str, message: &str| ([&path[..], &[name.to_owned()]].concat(), message.to_owned());
    let causes = error.causes.iter().flat_map(violations);
    match &error.kind {
        ErrorKind::AdditionalProperties { got } => {
            got.iter().map(|name| child(name, "the schema does not allow this key")).collect()
        }
        ErrorKind::Required { want } => {
            want.iter().map(|name| child(name, "this required key is missing")).collect()
        }
        ErrorKind::AllOf
        | ErrorKind::Group
        | ErrorKind::Reference { .. }
        | ErrorKind::Schema { .. }
            if !error.causes.is_empty() =>
        {
            causes.collect()
        }
        ErrorKind::AnyOf | ErrorKind::OneOf(None) => {
            let reason = |(inner, message): Violation| match inner.get(path.len()..) {
                None | Some([]) => message,
                Some(key) => format!("{}: {message}", key.join(".")),
            };
            let reasons = causes.map(reason).collect::<Vec<_>>().join("; ");
            vec![(path, format!("matches none of the alternatives: {reasons}"))]
        }
        ErrorKind::FalseSchema => vec![(path, "the schema allows no value here".to_owned())],
        kind => vec![(path, kind.to_string())],
    }
}
