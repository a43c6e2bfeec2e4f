//! Converts attributes to text and JSON.

use serde_json::{Map, Value};
use synod_otlp_proto::common::v1::any_value::Value as Any;
use synod_otlp_proto::common::v1::{AnyValue, KeyValue};

use crate::float;

/// Maximum length of a name, such as an operation name.
pub(crate) const NAME_BYTES_MAX: usize = 256;

pub(crate) fn truncate_text(text: &mut String, bytes_max: usize) {
    if text.len() > bytes_max {
        let end = (0..=bytes_max).rev().find(|end| text.is_char_boundary(*end));
        text.truncate(end.unwrap_or(0));
    }
}

/// Formats a value for display: strings without quotes, everything else as JSON.
pub(crate) fn to_text(value: Option<&AnyValue>) -> String {
    match to_json(value) {
        Value::String(text) => text,
        other => other.to_string(),
    }
}

pub(crate) fn to_map(attributes: &[KeyValue]) -> Map<String, Value> {
    attributes.iter().map(|item| (item.key.clone(), to_json(item.value.as_ref()))).collect()
}

/// Like [`to_map`], but adds the non-zero dropped counts under OpenTelemetry's attribute names.
pub(crate) fn to_map_with_dropped(
    attributes: &[KeyValue],
    dropped: &[(&str, u32)],
) -> Map<String, Value> {
    let mut map = to_map(attributes);
    for (kind, count) in dropped.iter().filter(|(_, count)| *count > 0) {
        map.insert(format!("otel.dropped_{kind}_count"), (*count).into());
    }
    map
}

fn to_json(value: Option<&AnyValue>) -> Value {
    match value.and_then(|value| value.value.as_ref()) {
        Some(Any::StringValue(text)) => text.as_str().into(),
        Some(Any::BoolValue(flag)) => (*flag).into(),
        Some(Any::IntValue(number)) => (*number).into(),
        Some(Any::DoubleValue(number)) => float::to_json(*number),
        Some(Any::ArrayValue(array)) => {
            array.values.iter().map(|value| to_json(Some(value))).collect()
        }
        Some(Any::KvlistValue(list)) => Value::Object(to_map(&list.values)),
        Some(Any::BytesValue(bytes)) => synod_base::hex(bytes).into(),
        _ => Value::Null,
    }
}
