//! Events as JSON: the structured and the batched form.

use std::fmt;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use serde::de::{Deserialize, Deserializer, MapAccess, Visitor};
use serde_json::value::RawValue;

use super::check::{ATTRIBUTES_MAX, check_count, check_name, check_value};
use super::{Data, Event, Invalid, Value};

/// How each event that we write begins. [`json_of`](super::json_of) adds attributes behind it.
pub(super) const HEAD: &str = r#"{"specversion":"1.0""#;
/// What follows if the event has a time.
pub(super) const TIME: &str = r#","time":"#;

const OBJECT: &str = "an event in this form is one JSON object";
const ARRAY: &str = "a batch of events is a JSON array";

impl Event {
    /// Reads one JSON object: `application/cloudevents+json`.
    ///
    /// # Errors
    /// When it is no event.
    pub fn from_json(bytes: &[u8]) -> Result<Self, Invalid> {
        let members = serde_json::from_slice::<Members<'_>>(bytes);
        members.map_err(|error| json(OBJECT, &error))?.into_event()
    }

    /// Reads a JSON array of events: `application/cloudevents-batch+json`.
    ///
    /// # Errors
    /// When one of them is no event.
    pub fn batch_from_json(bytes: &[u8]) -> Result<Vec<Self>, Invalid> {
        let events = serde_json::from_slice::<Vec<Members<'_>>>(bytes);
        let events = events.map_err(|error| json(ARRAY, &error))?.into_iter().enumerate();
        let in_batch = |at, reason| Invalid::InBatch { number: at + 1, reason: Box::new(reason) };
        events
            .map(|(at, event)| event.into_event().map_err(|reason| in_batch(at, reason)))
            .collect()
    }

    #[must_use]
    pub fn to_json(&self) -> Vec<u8> {
        let mut out = Vec::with_capacity(256 + self.body().len());
        self.write_json(&mut out, |_| true);
        out
    }

    /// Writes the event with those attributes whose names `keep` likes.
    pub(super) fn write_json(&self, out: &mut Vec<u8>, keep: impl Fn(&str) -> bool) {
        out.extend_from_slice(HEAD.as_bytes());
        if let Some(time) = self.text("time").filter(|_| keep("time")) {
            out.extend_from_slice(TIME.as_bytes());
            write_text(out, time);
        }
        for (name, value) in
            self.attributes.iter().filter(|(name, _)| **name != *"time" && keep(name))
        {
            write_name(out, name);
            match value {
                Value::Text(text) => write_text(out, text),
                Value::Boolean(_) | Value::Integer(_) => out.extend(value.to_text().bytes()),
            }
        }
        match &self.data {
            Data::Binary(bytes) => {
                write_name(out, "data_base64");
                write_text(out, &STANDARD.encode(bytes));
            }
            Data::Json(value) => {
                write_name(out, "data");
                out.extend_from_slice(value.get().as_bytes());
            }
            Data::None => {}
            Data::Text(text) => {
                write_name(out, "data");
                write_text(out, text);
            }
        }
        out.push(b'}');
    }
}

fn json(wanted: &'static str, error: &serde_json::Error) -> Invalid {
    Invalid::Json { wanted, reason: error.to_string() }
}

fn write_name(out: &mut Vec<u8>, name: &str) {
    out.extend_from_slice(b",\"");
    out.extend_from_slice(name.as_bytes());
    out.extend_from_slice(b"\":");
}

fn write_text(out: &mut Vec<u8>, text: &str) {
    serde_json::to_writer(out, text).expect("text is written to memory");
}

/// The members of an object, in their order, and not looked into: the data, which is most of it, is scanned once.
struct Members<'a>(Vec<(String, &'a RawValue)>);

impl Members<'_> {
    fn into_event(self) -> Result<Event, Invalid> {
        if self.0.len() > ATTRIBUTES_MAX {
            let set = self.0.iter().filter(|(_, value)| value.get() != "null");
            check_count(set.map(|(name, _)| name.as_str()))?;
        }
        let (mut attributes, mut data, mut base64) = (Vec::with_capacity(self.0.len()), None, None);
        let mut has_version = false;
        for (name, value) in self.0 {
            let place = match &*name {
                "data" => &mut data,
                "data_base64" => &mut base64,
                _ => {
                    check_name(&name)?;
                    let Some(value) = read_value(&name, value)? else { continue };
                    check_value(&name, &value)?;
                    if name == "specversion" && !has_version {
                        has_version = true;
                        continue;
                    }
                    if name == "specversion"
                        || attributes.iter().any(|(known, _): &(Box<str>, _)| **known == *name)
                    {
                        return Err(twice(&name));
                    }
                    attributes.push((name.into(), value));
                    continue;
                }
            };
            if place.replace(value).is_some() {
                return Err(twice(&name));
            }
        }
        let event = Event::complete(attributes, has_version)?;
        // Some serializers write `null` for the member that is not used.
        let data = match (data, base64.filter(|value| value.get() != "null")) {
            (Some(data), Some(_)) if data.get() != "null" => {
                return Err(Invalid::data("is there twice: leave out `data` or `data_base64`"));
            }
            (Some(value), None) => Data::from_member(event.text("datacontenttype"), value)?,
            (_, Some(value)) => Data::from_base64(value)?,
            (None, None) => Data::None,
        };
        Ok(Event { data, ..event })
    }
}

fn twice(name: &str) -> Invalid {
    Invalid::attribute(name, "is there twice: give it once")
}

/// The value of an attribute; none for `null`, which means that it is not there.
fn read_value(name: &str, value: &RawValue) -> Result<Option<Value>, Invalid> {
    let text = value.get();
    let value = match text.as_bytes()[0] {
        b'"' => serde_json::from_str::<String>(text).map(Value::from).map_err(|error| error.to_string()),
        b'f' => Ok(Value::Boolean(false)),
        b'n' => return Ok(None),
        b't' => Ok(Value::Boolean(true)),
        b'[' if name == "tags" => Err("must be one text with commas, as \"bob,vienna\"".into()),
        b'[' | b'{' => Err("must be text, a number or a boolean: what has parts goes into `data`".into()),
        _ => text.parse().map(Value::Integer).map_err(|_| {
            "must be a whole number of 32 bits, because CloudEvents has no others: put it into quotes".into()
        }),
    };
    value.map(Some).map_err(|reason| Invalid::attribute(name, reason))
}

impl<'de> Deserialize<'de> for Members<'de> {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        struct Object;
        impl<'de> Visitor<'de> for Object {
            type Value = Members<'de>;

            fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                f.write_str("an object")
            }

            fn visit_map<A: MapAccess<'de>>(self, mut map: A) -> Result<Members<'de>, A::Error> {
                let mut members = Vec::with_capacity(8);
                while let Some(member) = map.next_entry()? {
                    members.push(member);
                }
                Ok(Members(members))
            }
        }
        deserializer.deserialize_map(Object)
    }
}
