//! The identity of an authenticated client, as headers for the service.

use std::sync::Arc;

use http::header::{HeaderName, HeaderValue, SET_COOKIE};

pub const CONSUMER_HEADER: HeaderName = HeaderName::from_static("synod-consumer");

#[derive(Clone, Debug, Default)]
pub struct Identity {
    pub(crate) consumer: Option<HeaderValue>,
    pub(crate) headers: Vec<(HeaderName, HeaderValue)>,
    /// Whether `Authorization` holds a verified token, which the service may see.
    pub(crate) keeps_authorization: bool,
}

impl Identity {
    pub(crate) fn named(consumer: &str) -> Arc<Self> {
        Arc::new(Self { consumer: escape(consumer).try_into().ok(), ..Self::default() })
    }

    /// Returns the client's name. A token or a forward-auth response may lack one.
    #[must_use]
    pub fn consumer(&self) -> Option<&HeaderValue> {
        self.consumer.as_ref()
    }

    /// Returns the cookies that forward-auth sets for the client.
    pub fn cookies(&self) -> impl Iterator<Item = &HeaderValue> {
        self.headers.iter().filter(|(name, _)| name == SET_COOKIE).map(|(_, value)| value)
    }

    /// Adds the result of a further method. The first name of the consumer takes precedence.
    pub(crate) fn merge(mut self: Arc<Self>, other: &Self) -> Arc<Self> {
        if self.consumer.is_none() || !other.headers.is_empty() {
            let merged = Arc::make_mut(&mut self);
            merged.consumer = merged.consumer.take().or_else(|| other.consumer.clone());
            merged.headers.extend(other.headers.iter().cloned());
        }
        self
    }
}

/// Percent-encodes the bytes that a header would lose or reinterpret. Distinct texts stay distinct.
pub(crate) fn escape(text: &str) -> String {
    let mut escaped = String::with_capacity(text.len());
    for (index, byte) in text.bytes().enumerate() {
        let is_inner_space = byte == b' ' && index > 0 && index + 1 < text.len();
        if is_inner_space || (byte.is_ascii_graphic() && !matches!(byte, b'%' | b',')) {
            escaped.push(char::from(byte));
        } else {
            escaped.push_str(&format!("%{byte:02X}"));
        }
    }
    escaped
}

/// Returns whether a service could confuse two names. Some servers treat all punctuation alike.
pub(crate) fn is_same_header(one: &HeaderName, other: &HeaderName) -> bool {
    let fold = |byte: u8| if byte.is_ascii_alphanumeric() { byte } else { b'-' };
    let (one, other) = (one.as_str(), other.as_str());
    one.len() == other.len() && one.bytes().map(fold).eq(other.bytes().map(fold))
}
