//! Events as JSON: the structured and the batched form.

use std::fmt;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use serde::de::{Deserialize, Deserializer, MapAccess, Visitor};
use serde_json::value::RawValue;

use super::check::{ATTRIBUTES_MAX, check_count, check_name, check_value};
use super::{AttributeValue, CloudEvent, EventData, InvalidEventError};

/// The prefix of every serialized event. [`write_record_json`](super::write_record_json) inserts
/// attributes after it.
pub(super) const JSON_PREFIX: &str = r#"{"specversion":"1.0""#;
/// Follows [`JSON_PREFIX`] directly if the event has a time.
pub(super) const TIME_KEY: &str = r#","time":"#;

const EXPECTED_OBJECT: &str = "a structured event must be one JSON object";
const EXPECTED_ARRAY: &str = "a batch of events must be a JSON array";

impl CloudEvent {
    /// Parses one JSON object (`application/cloudevents+json`).
    ///
    /// # Errors
    /// Fails if the event is invalid.
    pub fn from_json(bytes: &[u8]) -> Result<Self, InvalidEventError> {
        let members = serde_json::from_slice::<RawMembers<'_>>(bytes);
        members.map_err(|error| json_error(EXPECTED_OBJECT, &error))?.into_event()
    }

    /// Parses a JSON array of events (`application/cloudevents-batch+json`).
    ///
    /// # Errors
    /// Fails if any event is invalid.
    pub fn batch_from_json(bytes: &[u8]) -> Result<Vec<Self>, InvalidEventError> {
        let events = serde_json::from_slice::<Vec<RawMembers<'_>>>(bytes);
        let events =
            events.map_err(|error| json_error(EXPECTED_ARRAY, &error))?.into_iter().enumerate();
        let in_batch = |index, reason| InvalidEventError::InBatch {
            number: index + 1,
            reason: Box::new(reason),
        };
        events
            .map(|(index, event)| event.into_event().map_err(|reason| in_batch(index, reason)))
            .collect()
    }

    #[must_use]
    pub fn to_json(&self) -> Vec<u8> {
        let mut out = Vec::with_capacity(256 + self.body().len());
        self.write_json(&mut out, |_| true);
        out
    }

    /// Writes the event with the attributes whose names `keep` accepts.
    pub(super) fn write_json(&self, out: &mut Vec<u8>, keep: impl Fn(&str) -> bool) {
        out.extend_from_slice(JSON_PREFIX.as_bytes());
        if let Some(time) = self.text("time").filter(|_| keep("time")) {
            out.extend_from_slice(TIME_KEY.as_bytes());
            write_text(out, time);
        }
        for (name, value) in
            self.attributes.iter().filter(|(name, _)| **name != *"time" && keep(name))
        {
            write_name(out, name);
            match value {
                AttributeValue::Text(text) => write_text(out, text),
                AttributeValue::Boolean(_) | AttributeValue::Integer(_) => {
                    out.extend(value.to_text().bytes());
                }
            }
        }
        match &self.data {
            EventData::Binary(bytes) => {
                write_name(out, "data_base64");
                write_text(out, &STANDARD.encode(bytes));
            }
            EventData::Json(value) => {
                write_name(out, "data");
                out.extend_from_slice(value.get().as_bytes());
            }
            EventData::None => {}
            EventData::Text(text) => {
                write_name(out, "data");
                write_text(out, text);
            }
        }
        out.push(b'}');
    }
}

fn json_error(expected: &'static str, error: &serde_json::Error) -> InvalidEventError {
    InvalidEventError::Json { expected, reason: error.to_string() }
}

fn write_name(out: &mut Vec<u8>, name: &str) {
    out.extend_from_slice(b",\"");
    out.extend_from_slice(name.as_bytes());
    out.extend_from_slice(b"\":");
}

fn write_text(out: &mut Vec<u8>, text: &str) {
    serde_json::to_writer(out, text).expect("writing to a Vec succeeds");
}

/// The members of a JSON object, in order. Values stay unparsed, so that the data, usually the
/// largest, is scanned only once.
struct RawMembers<'a>(Vec<(String, &'a RawValue)>);

impl RawMembers<'_> {
    fn into_event(self) -> Result<CloudEvent, InvalidEventError> {
        if self.0.len() > ATTRIBUTES_MAX {
            let set = self.0.iter().filter(|(_, value)| value.get() != "null");
            check_count(set.map(|(name, _)| name.as_str()))?;
        }
        let (mut attributes, mut data, mut base64) = (Vec::with_capacity(self.0.len()), None, None);
        let mut has_version = false;
        for (name, value) in self.0 {
            let slot = match &*name {
                "data" => &mut data,
                "data_base64" => &mut base64,
                _ => {
                    check_name(&name)?;
                    let Some(value) = parse_value(&name, value)? else { continue };
                    check_value(&name, &value)?;
                    if name == "specversion" && !has_version {
                        has_version = true;
                        continue;
                    }
                    if name == "specversion"
                        || attributes
                            .iter()
                            .any(|(existing, _): &(Box<str>, _)| **existing == *name)
                    {
                        return Err(duplicate_error(&name));
                    }
                    attributes.push((name.into(), value));
                    continue;
                }
            };
            if slot.replace(value).is_some() {
                return Err(duplicate_error(&name));
            }
        }
        let event = CloudEvent::from_attributes(attributes, has_version)?;
        // Some serializers write `null` for the member that is not used.
        let data = match (data, base64.filter(|value| value.get() != "null")) {
            (Some(data), Some(_)) if data.get() != "null" => {
                return Err(InvalidEventError::data(
                    "appears twice: leave out `data` or `data_base64`",
                ));
            }
            (Some(value), None) => EventData::from_member(event.text("datacontenttype"), value)?,
            (_, Some(value)) => EventData::from_base64(value)?,
            (None, None) => EventData::None,
        };
        Ok(CloudEvent { data, ..event })
    }
}

fn duplicate_error(name: &str) -> InvalidEventError {
    InvalidEventError::attribute(name, "appears twice: give it once")
}

/// Parses the value of an attribute. Returns `None` for `null`, which means that the attribute is
/// absent.
fn parse_value(name: &str, value: &RawValue) -> Result<Option<AttributeValue>, InvalidEventError> {
    let text = value.get();
    let value = match text.as_bytes()[0] {
        b'"' => serde_json::from_str::<String>(text)
            .map(AttributeValue::from)
            .map_err(|error| error.to_string()),
        b'f' => Ok(AttributeValue::Boolean(false)),
        b'n' => return Ok(None),
        b't' => Ok(AttributeValue::Boolean(true)),
        b'[' if name == "tags" => {
            Err("must be a comma-separated string, such as \"bob,vienna\"".into())
        }
        b'[' | b'{' => {
            Err("must be a string, a number or a boolean: move arrays and objects into `data`"
                .into())
        }
        _ => text.parse().map(AttributeValue::Integer).map_err(|_| {
            "must be a 32-bit integer, the only number type of CloudEvents: put other numbers in \
             quotes"
                .into()
        }),
    };
    value.map(Some).map_err(|reason| InvalidEventError::attribute(name, reason))
}

impl<'de> Deserialize<'de> for RawMembers<'de> {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        struct ObjectVisitor;
        impl<'de> Visitor<'de> for ObjectVisitor {
            type Value = RawMembers<'de>;

            fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                f.write_str("an object")
            }

            fn visit_map<A: MapAccess<'de>>(self, mut map: A) -> Result<RawMembers<'de>, A::Error> {
                let mut members = Vec::with_capacity(8);
                while let Some(member) = map.next_entry()? {
                    members.push(member);
                }
                Ok(RawMembers(members))
            }
        }
        deserializer.deserialize_map(ObjectVisitor)
    }
}
