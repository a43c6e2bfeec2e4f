//! Converts attributes to text and JSON.

use serde_json::{Map, Value};
use synod_otlp_proto::common::v1::any_value::Value as Any;
use synod_otlp_proto::common::v1::{AnyValue, KeyValue};

use crate::float;

/// A name, such as that of an operation, has so many bytes at most.
pub(crate) const NAME_BYTES_MAX: usize = 256;

pub(crate) fn cut_text(text: &mut String, bytes_max: usize) {
    if text.len() > bytes_max {
        let end = (0..=bytes_max).rev().find(|end| text.is_char_boundary(*end));
        text.truncate(end.unwrap_or(0));
    }
}

/// A value as people write it: texts without quotes, all else as JSON has it.
pub(crate) fn text_of(value: Option<&AnyValue>) -> String {
    match json_of(value) {
        Value::String(text) => text,
        other => other.to_string(),
    }
}

pub(crate) fn map_of(attributes: &[KeyValue]) -> Map<String, Value> {
    attributes.iter().map(|one| (one.key.clone(), json_of(one.value.as_ref()))).collect()
}

/// The same with how much of each kind was dropped, under the names that OpenTelemetry gives these counts.
pub(crate) fn map_with(attributes: &[KeyValue], dropped: &[(&str, u32)]) -> Map<String, Value> {
    let mut map = map_of(attributes);
    for (what, count) in dropped.iter().filter(|(_, count)| *count > 0) {
        map.insert(format!("otel.dropped_{what}_count"), (*count).into());
    }
    map
}

fn json_of(value: Option<&AnyValue>) -> Value {
    match value.and_then(|value| value.value.as_ref()) {
        Some(Any::StringValue(text)) => text.as_str().into(),
        Some(Any::BoolValue(is)) => (*is).into(),
        Some(Any::IntValue(number)) => (*number).into(),
        Some(Any::DoubleValue(number)) => float::json_of(*number),
        Some(Any::ArrayValue(array)) => {
            array.values.iter().map(|value| json_of(Some(value))).collect()
        }
        Some(Any::KvlistValue(list)) => Value::Object(map_of(&list.values)),
        Some(Any::BytesValue(bytes)) => synod_base::hex(bytes).into(),
        _ => Value::Null,
    }
}
