//! An event as CloudEvents 1.0 describes it, whichever way it comes and goes.
//!
//! | form | read | written |
//! |---|---|---|
//! | one JSON object (*structured*) | [`CloudEvent::from_json`] | [`CloudEvent::to_json`] |
//! | a JSON array of them (*batched*) | [`CloudEvent::batch_from_json`] | |
//! | HTTP headers and a body (*binary*) | [`CloudEvent::from_headers`] | [`CloudEvent::headers`], [`CloudEvent::body`] |
//! | a record of the store | [`CloudEvent::from_record`], [`write_record_json`] | [`CloudEvent::to_record`] |
//!
//! [`EventMessage::parse`] takes any of the first three from an HTTP request.

mod attribute;
mod canonical;
mod check;
mod data;
mod error;
mod headers;
mod json;
mod record;
#[cfg(feature = "schema")]
mod schema;
#[cfg(test)]
mod tests;

use std::borrow::Cow;

pub use attribute::AttributeValue;
pub use canonical::{json_digest, same_json};
pub use data::EventData;
pub use error::InvalidEventError;
pub use headers::EventMessage;
pub use record::write_record_json;

use check::{check_name, check_size, check_value};

/// Attributes that every event has.
const REQUIRED: [&str; 3] = ["id", "source", "type"];

/// An event: attributes, which say what it is about, and data. Made only with what the specification allows.
#[derive(Clone, Debug, PartialEq)]
pub struct CloudEvent {
    /// All but `specversion`, in the order in which they came. Each name is there once.
    attributes: Vec<(Box<str>, AttributeValue)>,
    data: EventData,
}

impl CloudEvent {
    /// An event without data.
    ///
    /// # Errors
    /// When one of the three may not have that value.
    pub fn new(id: &str, source: &str, kind: &str) -> Result<Self, InvalidEventError> {
        let event = Self { attributes: Vec::with_capacity(8), data: EventData::None };
        event.with("id", id)?.with("source", source)?.with("type", kind)
    }

    /// The same with an attribute more, or with another value of one that it has.
    ///
    /// # Errors
    /// When there can't be such an attribute.
    pub fn with(
        mut self,
        name: &str,
        value: impl Into<AttributeValue>,
    ) -> Result<Self, InvalidEventError> {
        let value = value.into();
        check_name(name)?;
        check_value(name, &value)?;
        match self.attributes.iter_mut().find(|(existing, _)| **existing == *name) {
            Some((_, old)) => *old = value,
            None => self.attributes.push((name.into(), value)),
        }
        Ok(self)
    }

    /// Whether services can be given it: its attributes become headers.
    ///
    /// # Errors
    /// When they are too many or too long.
    pub fn check_size(&self) -> Result<(), InvalidEventError> {
        check_size(&self.attributes)
    }

    /// Checks that text data can be delivered under its content type. Parsing skips this check, because earlier
    /// releases stored events that fail it.
    ///
    /// # Errors
    /// When the content type declares a charset in which the text has other bytes than in UTF-8.
    pub fn check_charset(&self) -> Result<(), InvalidEventError> {
        self.data.check_charset(self.text("datacontenttype"))
    }

    /// The same with these bytes as data, of this content type.
    ///
    /// # Errors
    /// When the type is none, or the bytes are not of it.
    pub fn with_data(self, content_type: &str, bytes: &[u8]) -> Result<Self, InvalidEventError> {
        let event = self.with("datacontenttype", content_type)?;
        let data = EventData::from_bytes(event.content_type(), bytes)?;
        Ok(Self { data, ..event })
    }

    /// An attribute by its name, as text.
    #[must_use]
    pub fn attribute(&self, name: &str) -> Option<Cow<'_, str>> {
        if name == "specversion" {
            return Some(Cow::Borrowed("1.0"));
        }
        self.value(name).map(AttributeValue::to_text)
    }

    /// What tells the event from others of its source.
    #[must_use]
    pub fn id(&self) -> &str {
        self.text("id").expect("every event has an id")
    }

    /// Where it happened.
    #[must_use]
    pub fn source(&self) -> &str {
        self.text("source").expect("every event has a source")
    }

    /// What kind of thing happened: the attribute `type`.
    #[must_use]
    pub fn kind(&self) -> &str {
        self.text("type").expect("every event has a type")
    }

    /// What it happened to.
    #[must_use]
    pub fn subject(&self) -> Option<&str> {
        self.text("subject")
    }

    /// The stream that it belongs to: its subject; without one, its source.
    #[must_use]
    pub fn stream(&self) -> &str {
        self.subject().unwrap_or_else(|| self.source())
    }

    #[must_use]
    pub fn data(&self) -> &EventData {
        &self.data
    }

    /// The data as the body of a request; empty without data.
    #[must_use]
    pub fn body(&self) -> &[u8] {
        self.data.bytes()
    }

    /// What the data is. Data that came as JSON without a word about it is `application/json`.
    #[must_use]
    pub fn content_type(&self) -> Option<&str> {
        let implied = || matches!(self.data, EventData::Json(_)).then_some("application/json");
        self.text("datacontenttype").or_else(implied)
    }

    fn value(&self, name: &str) -> Option<&AttributeValue> {
        self.attributes.iter().find(|(existing, _)| **existing == *name).map(|(_, value)| value)
    }

    fn text(&self, name: &str) -> Option<&str> {
        match self.value(name) {
            Some(AttributeValue::Text(text)) => Some(text),
            _ => None,
        }
    }

    /// An event of attributes that were checked one by one.
    fn from_attributes(
        attributes: Vec<(Box<str>, AttributeValue)>,
        has_version: bool,
    ) -> Result<Self, InvalidEventError> {
        let event = Self { attributes, data: EventData::None };
        let required = REQUIRED.into_iter().filter(|name| event.value(name).is_none());
        let version = (!has_version).then_some("specversion");
        let missing: Vec<_> = version.into_iter().chain(required).collect();
        if !missing.is_empty() {
            return Err(InvalidEventError::missing(&missing));
        }
        Ok(event)
    }
}
