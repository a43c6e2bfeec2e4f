//! Identifies the sender of telemetry by its OpenTelemetry resource.

use synod_otlp_proto::common::v1::any_value::Value as Any;
use synod_otlp_proto::common::v1::{AnyValue, KeyValue};
use synod_otlp_proto::resource::v1::Resource;

use crate::Source;
use crate::attributes::{NAME_BYTES_MAX, cut_text, text_of};
use crate::shorten::shorten;

/// OpenTelemetry's names for who sends something.
const APP: &str = "service.namespace";
const SERVICE: &str = "service.name";
const INSTANCE: &str = "service.instance.id";

/// Who sent something: what is known of it, else what it says itself. Its resource says the same afterwards.
pub(crate) fn sender(from: Option<&Source>, resource: Option<Resource>) -> (Source, Resource) {
    let mut resource = resource.unwrap_or_default();
    resource.entity_refs.clear();
    shorten(&mut resource);
    let Some(from) = from else { return (source_of(&resource), resource) };
    resource.attributes.retain(|one| ![APP, SERVICE, INSTANCE].contains(&one.key.as_str()));
    for (name, value) in [(APP, &from.app), (SERVICE, &from.service), (INSTANCE, &from.instance)] {
        if !value.is_empty() {
            let value = Some(AnyValue { value: Some(Any::StringValue(value.clone())) });
            resource.attributes.push(KeyValue {
                key: name.to_owned(),
                value,
                ..KeyValue::default()
            });
        }
    }
    (from.clone(), resource)
}

pub(crate) fn source_of(resource: &Resource) -> Source {
    let text = |name: &str| {
        let attribute = resource.attributes.iter().find(|one| one.key == name);
        let mut text = attribute.map(|one| text_of(one.value.as_ref())).unwrap_or_default();
        cut_text(&mut text, NAME_BYTES_MAX);
        text
    };
    Source { app: text(APP), service: text(SERVICE), instance: text(INSTANCE) }
}
