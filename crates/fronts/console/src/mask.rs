//! Keeps the values of environments off all pages.

use serde_json::Value;
use synod_manifest::{Segment, Template};

use crate::figure::brief;

pub(crate) const MASK: &str = "••••••";

/// Characters of a value.
const SHOWN_MAX: usize = 20_000;

/// The value of a variable with its references, and without any of its text.
pub(crate) fn template(value: &Template) -> String {
    let shown = |segment: &Segment| match segment {
        Segment::Literal(_) => MASK.to_owned(),
        Segment::Env { name, default: Some(_) } => format!("${{env.{name}:-{MASK}}}"),
        reference => reference.to_string(),
    };
    value.segments.iter().map(shown).collect()
}

/// A stored value as people read it: JSON on several lines, other text as it is.
pub(crate) fn shown(bytes: &[u8]) -> String {
    let text = masked(bytes).map_or_else(|| text(bytes), |value| format!("{value:#}"));
    brief(&text, SHOWN_MAX)
}

/// The same in one line.
pub(crate) fn in_a_line(bytes: &[u8]) -> String {
    masked(bytes).map_or_else(|| text(bytes), |value| value.to_string())
}

fn masked(bytes: &[u8]) -> Option<Value> {
    let mut value = serde_json::from_slice(bytes).ok()?;
    json(&mut value);
    Some(value)
}

/// What is no JSON can't be masked, so it is not shown when it seems to have an environment.
fn text(bytes: &[u8]) -> String {
    match str::from_utf8(bytes) {
        Ok(text) if !text.contains("\"env") => text.to_owned(),
        _ => format!("{} bytes that are not shown", bytes.len()),
    }
}

/// Masks the variables of every environment in a stored value.
fn json(value: &mut Value) {
    match value {
        Value::Array(values) => values.iter_mut().for_each(json),
        Value::Object(fields) => {
            for (name, value) in fields {
                match (&**name, value) {
                    // A service or a route may be called so too; it has a name, which is a text.
                    ("env" | "environment", Value::Object(variables)) if !is_ours(variables) => {
                        variables.values_mut().for_each(|value| *value = MASK.into());
                    }
                    (_, value) => json(value),
                }
            }
        }
        _ => {}
    }
}

fn is_ours(fields: &serde_json::Map<String, Value>) -> bool {
    fields.get("name").is_some_and(Value::is_string)
        && ["run", "to", "steps"]
            .iter()
            .any(|field| fields.get(*field).is_some_and(Value::is_array))
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn no_text_of_a_variable_is_left() {
        let segments = vec![
            Segment::Literal("secret".into()),
            Segment::Env { name: "A".into(), default: Some("secret".into()) },
            Segment::AppName,
        ];
        assert_eq!(template(&Template { segments }), "••••••${env.A:-••••••}${app.name}");
        let env = json!({ "KEY": { "segments": [{ "literal": "secret" }] } });
        let service = json!({ "name": "env", "run": [], "env": env });
        let mut stored = json!({ "value": { "services": { "env": service } } });
        json(&mut stored);
        let expect = json!({ "name": "env", "run": [], "env": { "KEY": MASK } });
        assert_eq!(stored["value"]["services"]["env"], expect);
    }
}
