//! Removes the literal text from services' `env` tables, which often hold passwords.
//!
//! References stay, because gateways and agents derive dependencies from them. The functions work on
//! untyped JSON, so they keep the fields of a later release.

use std::sync::Arc;

use serde_json::Value;
use synod_jobs::keys::{APPS, JOBS};
use synod_store::{KeyValue, OpResponse, TxnResponse, WatchBatch};

const PLACEHOLDER: &str = "<redacted>";

/// Returns the redacted document, or `None` if it has nothing to hide. Malformed JSON becomes empty.
pub(crate) fn json(bytes: &[u8]) -> Option<Vec<u8>> {
    let Ok(mut document) = serde_json::from_slice(bytes) else { return Some(Vec::new()) };
    (services(&mut document) > 0).then(|| document.to_string().into_bytes())
}

/// Returns the number of replaced strings.
fn services(value: &mut Value) -> usize {
    match value {
        Value::Array(items) => items.iter_mut().map(services).sum(),
        Value::Object(fields) if fields.get("run").is_some_and(Value::is_array) => {
            fields.get_mut("env").map_or(0, literals)
        }
        Value::Object(fields) => fields.values_mut().map(services).sum(),
        _ => 0,
    }
}

fn literals(value: &mut Value) -> usize {
    let field = |(name, value): (&String, &mut Value)| match (name.as_str(), value) {
        ("literal" | "default", Value::String(text)) => {
            PLACEHOLDER.clone_into(text);
            1
        }
        (_, value) => literals(value),
    };
    match value {
        Value::Array(items) => items.iter_mut().map(literals).sum(),
        Value::Object(fields) => fields.iter_mut().map(field).sum(),
        _ => 0,
    }
}

fn has_services(kv: &KeyValue) -> bool {
    [APPS, JOBS].iter().any(|prefix| kv.key.starts_with(prefix.as_bytes()))
}

pub(crate) fn entry(kv: &mut Arc<KeyValue>) {
    if has_services(kv)
        && let Some(value) = json(&kv.value)
    {
        Arc::make_mut(kv).value = value.into();
    }
}

pub(crate) fn batch(batch: &mut WatchBatch) {
    for event in batch.events.iter_mut().filter(|event| has_services(&event.kv)) {
        let event = Arc::make_mut(event);
        event.prev.iter_mut().chain([&mut event.kv]).for_each(entry);
    }
}

pub(crate) fn txn_response(response: &mut TxnResponse) {
    for response in &mut response.responses {
        match response {
            OpResponse::Range(range) => range.kvs.iter_mut().for_each(entry),
            OpResponse::Txn(nested) => txn_response(nested),
            // A worker writes no key that has services.
            OpResponse::Append { .. } | OpResponse::Delete { .. } | OpResponse::Put { .. } => {}
        }
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn hides_only_env_text_whatever_the_names() {
        let app = |text: &str| {
            let segments = json!([
                {"literal": text},
                {"env": {"name": "A", "default": text}},
                {"env": {"name": "B", "default": null}},
                {"secret": {"name": "db", "previous": false}},
            ]);
            let run = json!([{"segments": [{"literal": "serve"}]}]);
            let service = json!({"run": run, "env": {"literal": {"segments": segments}}});
            json!({"format": 99, "value": {"services": {"env": service, "run": service}}})
                .to_string()
        };
        let redacted = String::from_utf8(json(app("hunter2").as_bytes()).unwrap()).unwrap();
        assert_eq!(redacted, app(PLACEHOLDER));
        assert!(redacted.starts_with(r#"{"format":"#), "readers find the envelope by its prefix");
        assert_eq!(json(br#"{"run":[],"env":{}}"#), None);
        assert_eq!(json(br#"{"env":"hunter2"#), Some(Vec::new()));
    }
}
