//! Event validation errors.

use std::borrow::Cow;

use thiserror::Error as ThisError;

use super::check::ATTRIBUTES_MAX;

/// The reason why an event is invalid, with a hint on how to fix it.
#[derive(Clone, Debug, PartialEq, Eq, ThisError)]
pub enum InvalidEventError {
    /// An attribute is missing or invalid.
    #[error("attribute `{name}` {reason}")]
    Attribute {
        name: String,
        /// The problem and its fix.
        reason: Cow<'static, str>,
    },
    #[error("the event's data {reason}")]
    Data {
        /// The problem and its fix.
        reason: Cow<'static, str>,
    },
    /// One event is invalid, so the whole batch is rejected.
    #[error("event {number} of the batch: {reason}")]
    InBatch {
        /// The event's index, from 1.
        number: usize,
        reason: Box<InvalidEventError>,
    },
    /// The attributes are too many, or too long.
    #[error(
        "the event has {count} attributes of {bytes} bytes, but the limit is 64 attributes and \
         16384 bytes: move long values into `data`"
    )]
    TooLarge {
        count: usize,
        /// The size of the attributes as headers.
        bytes: usize,
    },
    #[error(
        "attributes {names} are missing: an event is \
         {{\"specversion\":\"1.0\",\"id\":\"1\",\"source\":\"/orders\",\"type\":\"order.placed\"}}"
    )]
    Missing { names: String },
    #[error("the event has more than {ATTRIBUTES_MAX} attributes: move some of them into `data`")]
    TooManyAttributes,
    /// The input is not JSON, or has the wrong JSON type.
    #[error("{expected}: {reason}")]
    Json {
        expected: &'static str,
        /// The parser's error, with its location.
        reason: String,
    },
}

impl InvalidEventError {
    pub(super) fn attribute(name: &str, reason: impl Into<Cow<'static, str>>) -> Self {
        Self::Attribute { name: name.into(), reason: reason.into() }
    }

    pub(super) fn data(reason: impl Into<Cow<'static, str>>) -> Self {
        Self::Data { reason: reason.into() }
    }

    pub(super) fn missing(names: &[&str]) -> Self {
        let [name] = names else {
            let names: Vec<_> = names.iter().map(|name| format!("`{name}`")).collect();
            return Self::Missing { names: names.join(", ") };
        };
        let example = match *name {
            "id" => "a string that is unique within the event's source",
            "source" => "the event's origin, such as `/orders`",
            "specversion" => "\"1.0\"",
            _ => "the kind of event, such as `order.placed`",
        };
        Self::attribute(name, format!("is missing: give {example}"))
    }
}
