//! Why something is no event.

use std::borrow::Cow;

use thiserror::Error as ThisError;

use super::check::ATTRIBUTES_MAX;

/// Why something is no event, and what to do about it.
#[derive(Clone, Debug, PartialEq, Eq, ThisError)]
pub enum InvalidEventError {
    /// An attribute is missing, or is not as it must be.
    #[error("attribute `{name}` {reason}")]
    Attribute {
        name: String,
        /// What is wrong, and the remedy.
        reason: Cow<'static, str>,
    },
    /// The data is not as it must be.
    #[error("the event's data {reason}")]
    Data {
        /// What is wrong, and the remedy.
        reason: Cow<'static, str>,
    },
    /// One event of several is wrong, so that none was taken.
    #[error("event {number} of the batch: {reason}")]
    InBatch {
        /// Which one, from 1.
        number: usize,
        /// What is wrong with it.
        reason: Box<InvalidEventError>,
    },
    /// The attributes are too many, or too long.
    #[error(
        "the event has {count} attributes of {bytes} bytes, and may have 64 of 16384: what is long goes into `data`"
    )]
    TooLarge {
        count: usize,
        /// How long they are in a request's head.
        bytes: usize,
    },
    #[error(
        "attributes {names} are missing: an event is \
         {{\"specversion\":\"1.0\",\"id\":\"1\",\"source\":\"/orders\",\"type\":\"order.placed\"}}"
    )]
    Missing { names: String },
    #[error("the event has more than {ATTRIBUTES_MAX} attributes: move some of them into `data`")]
    TooManyAttributes,
    /// The whole is not JSON, or not the kind of JSON that it must be.
    #[error("{expected}: {reason}")]
    Json {
        expected: &'static str,
        /// What is wrong, and where.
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
            "id" => "a text that is different for each event of its source",
            "source" => "where it happened, as `/orders`",
            "specversion" => "\"1.0\"",
            _ => "what happened, as `order.placed`",
        };
        Self::attribute(name, format!("is missing: give {example}"))
    }
}
