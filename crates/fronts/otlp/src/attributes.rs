//! Attributes of the spans and metrics that Synod records.

use synod_otlp_proto::common::v1::any_value::Value;
use synod_otlp_proto::common::v1::{AnyValue, KeyValue};

/// Splits the data plane's `app/service` name. Requests that reached no service are attributed to
/// the gateway.
pub(crate) fn app_and_service(name: &str) -> (&str, &str) {
    let (app, service) = name.split_once('/').unwrap_or_default();
    (app, if service.is_empty() { "gateway" } else { service })
}

pub(crate) fn string_attribute(key: &str, value: &str) -> KeyValue {
    attribute(key, Value::StringValue(value.to_owned()))
}

pub(crate) fn int_attribute(key: &str, value: u64) -> KeyValue {
    attribute(key, Value::IntValue(i64::try_from(value).unwrap_or(i64::MAX)))
}

fn attribute(key: &str, value: Value) -> KeyValue {
    KeyValue {
        key: key.to_owned(),
        value: Some(AnyValue { value: Some(value) }),
        ..Default::default()
    }
}
