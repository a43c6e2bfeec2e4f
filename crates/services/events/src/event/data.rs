//! The payload of an event.

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use serde_json::value::RawValue;
use synod_base::checksum;

use super::{InvalidEventError, json_digest, same_json};

#[derive(Clone, Debug)]
pub enum EventData {
    /// Bytes that are not known to be text.
    Binary(Box<[u8]>),
    /// A JSON value, as it was written.
    Json(Box<RawValue>),
    None,
    /// Text that is not JSON, in UTF-8.
    Text(Box<str>),
}

impl EventData {
    /// Returns the bytes that the content type describes.
    #[must_use]
    pub fn bytes(&self) -> &[u8] {
        match self {
            Self::Binary(bytes) => bytes,
            Self::Json(value) => value.get().as_bytes(),
            Self::None => &[],
            Self::Text(text) => text.as_bytes(),
        }
    }

    /// Returns whether a retry has the same data: JSON is compared by value, and anything else by its bytes.
    #[must_use]
    pub fn is_same(&self, other: &Self) -> bool {
        match (self, other) {
            (Self::Json(_), Self::Json(_)) => same_json(self.bytes(), other.bytes()),
            (Self::Json(_), _) | (_, Self::Json(_)) => false,
            _ => self.bytes() == other.bytes(),
        }
    }

    /// Returns a checksum that agrees with [`is_same`](Self::is_same). It is stored, so it must never change.
    #[must_use]
    pub fn digest(&self, seed: u64) -> u64 {
        match self {
            Self::Json(_) => json_digest(checksum(seed, b"json"), self.bytes()),
            Self::Binary(_) | Self::None | Self::Text(_) => checksum(seed, self.bytes()),
        }
    }

    /// Rejects text whose UTF-8 bytes would be misread in the charset that its content type declares.
    pub(super) fn check_charset(
        &self,
        content_type: Option<&str>,
    ) -> Result<(), InvalidEventError> {
        let Self::Text(text) = self else { return Ok(()) };
        let Some(charset) = content_type.and_then(charset) else { return Ok(()) };
        let name = charset.to_ascii_lowercase().replace('-', "");
        let is_wide = name.starts_with("utf16") || name.starts_with("utf32");
        if name == "utf8" || text.is_ascii() && !is_wide {
            return Ok(());
        }
        Err(InvalidEventError::data(format!(
            "would be delivered as UTF-8, but `datacontenttype` declares charset {charset}: declare utf-8, or send \
             the encoded bytes as `data_base64`"
        )))
    }

    /// Parses a message body according to its content type.
    pub(super) fn from_bytes(
        content_type: Option<&str>,
        bytes: &[u8],
    ) -> Result<Self, InvalidEventError> {
        if bytes.is_empty() {
            return Ok(Self::None);
        }
        let Some(content_type) = content_type else {
            // Some publishers and consumers assume JSON without declaring it.
            let value = serde_json::from_slice::<&RawValue>(bytes);
            return Ok(value
                .map_or_else(|_| Self::Binary(bytes.into()), |json| Self::Json(json.to_owned())));
        };
        match DataEncoding::for_content_type(content_type) {
            DataEncoding::Json => match serde_json::from_slice::<&RawValue>(bytes) {
                Ok(value) => Ok(Self::Json(value.to_owned())),
                Err(error) => Err(InvalidEventError::data(format!(
                    "has a JSON content type but is not valid JSON: {error}"
                ))),
            },
            DataEncoding::Base64 => Ok(Self::Binary(bytes.into())),
            DataEncoding::Text => match std::str::from_utf8(bytes) {
                Ok(text) => Ok(Self::Text(text.into())),
                Err(_) => Ok(Self::Binary(bytes.into())),
            },
        }
    }

    /// Parses the `data` member of a JSON event.
    pub(super) fn from_member(
        content_type: Option<&str>,
        value: &RawValue,
    ) -> Result<Self, InvalidEventError> {
        if DataEncoding::for_content_type(content_type.unwrap_or("application/json"))
            == DataEncoding::Json
        {
            return Ok(Self::Json(value.to_owned()));
        }
        match serde_json::from_str::<Option<String>>(value.get()) {
            Ok(text) => Ok(text.map_or(Self::None, |text| Self::Text(text.into()))),
            Err(_) => Err(InvalidEventError::data(
                "must be a string, because `datacontenttype` is not JSON: omit that attribute, \
                 or send bytes as `data_base64`",
            )),
        }
    }

    /// Decodes the `data_base64` member of a JSON event.
    pub(super) fn from_base64(value: &RawValue) -> Result<Self, InvalidEventError> {
        let text = serde_json::from_str::<String>(value.get()).ok();
        match text.and_then(|text| STANDARD.decode(text).ok()) {
            Some(bytes) => Ok(Self::Binary(bytes.into())),
            None => Err(InvalidEventError::data(
                "in `data_base64` is not valid base64 (RFC 4648 §4, with padding)",
            )),
        }
    }
}

impl PartialEq for EventData {
    fn eq(&self, other: &Self) -> bool {
        std::mem::discriminant(self) == std::mem::discriminant(other)
            && self.bytes() == other.bytes()
    }
}

/// The representation of data in a JSON event.
#[derive(Clone, Copy, PartialEq, Eq)]
enum DataEncoding {
    Json,
    Base64,
    Text,
}

impl DataEncoding {
    fn for_content_type(content_type: &str) -> Self {
        let (essence, _) = content_type.split_once(';').unwrap_or((content_type, ""));
        let essence = essence.trim();
        let (kind, subtype) = essence.split_once('/').unwrap_or((essence, ""));
        let has_format = |format: &str| {
            subtype.eq_ignore_ascii_case(format)
                || subtype
                    .rsplit_once('+')
                    .is_some_and(|(_, suffix)| suffix.eq_ignore_ascii_case(format))
        };
        if has_format("json") {
            return Self::Json;
        }
        let is_text = kind.eq_ignore_ascii_case("text")
            || has_format("xml")
            || has_format("x-www-form-urlencoded");
        // Text in another charset stays binary, because as UTF-8 it would not match its content
        // type.
        let is_utf8 =
            charset(content_type).is_none_or(|charset| charset.eq_ignore_ascii_case("utf-8"));
        if is_text && is_utf8 { Self::Text } else { Self::Base64 }
    }
}

fn charset(content_type: &str) -> Option<&str> {
    let mut parameters = content_type.split(';').filter_map(|parameter| parameter.split_once('='));
    let (_, value) = parameters.find(|(name, _)| name.trim().eq_ignore_ascii_case("charset"))?;
    Some(value.trim().trim_matches('"'))
}
