//! Events in HTTP messages: content mode detection and the binary mode.

use http::header::{CONTENT_TYPE, HeaderMap, HeaderName, HeaderValue};

use super::check::{check_count, check_name, check_value};
use super::{AttributeValue, CloudEvent, EventData, InvalidEventError};

/// The prefix of headers that carry attributes.
const PREFIX: &str = "ce-";

/// The events in an HTTP message.
#[derive(Clone, Debug, PartialEq)]
pub enum EventMessage {
    Batch(Vec<CloudEvent>),
    One(CloudEvent),
}

impl EventMessage {
    /// Parses a message in the mode that its content type selects.
    ///
    /// # Errors
    /// Fails if the format is unsupported or an event is invalid.
    pub fn parse(headers: &HeaderMap, body: &[u8]) -> Result<Self, InvalidEventError> {
        let content_type = headers.get(CONTENT_TYPE).map_or(&b""[..], HeaderValue::as_bytes);
        let essence =
            content_type.split(|byte| *byte == b';').next().unwrap_or_default().trim_ascii();
        let has_prefix = |prefix: &str| {
            essence
                .get(..prefix.len())
                .is_some_and(|start| start.eq_ignore_ascii_case(prefix.as_bytes()))
        };
        let has_attributes = headers.keys().any(|name| name.as_str().starts_with(PREFIX));
        if essence.eq_ignore_ascii_case(b"application/json") && !has_attributes {
            // Generic tools send plain JSON. An array is a batch.
            return match body.trim_ascii_start().first() {
                Some(b'[') => CloudEvent::batch_from_json(body).map(Self::Batch),
                _ => CloudEvent::from_json(body).map(Self::One),
            };
        }
        if !has_prefix("application/cloudevents") {
            return CloudEvent::from_headers(headers, body).map(Self::One);
        }
        if essence.eq_ignore_ascii_case(b"application/cloudevents+json") {
            CloudEvent::from_json(body).map(Self::One)
        } else if essence.eq_ignore_ascii_case(b"application/cloudevents-batch+json") {
            CloudEvent::batch_from_json(body).map(Self::Batch)
        } else {
            Err(InvalidEventError::attribute(
                "datacontenttype",
                "names an unsupported event format: send `application/cloudevents+json` or \
                 `application/cloudevents-batch+json`",
            ))
        }
    }
}

impl CloudEvent {
    /// Parses an event in binary mode, where attributes are headers and the data is the body.
    ///
    /// # Errors
    /// Fails if the event is invalid.
    pub fn from_headers(headers: &HeaderMap, body: &[u8]) -> Result<Self, InvalidEventError> {
        check_count(headers.keys().filter_map(|name| name.as_str().strip_prefix(PREFIX)))?;
        let mut attributes = Vec::with_capacity(8);
        let mut has_version = false;
        for (header, value) in headers {
            let Some(name) = header.as_str().strip_prefix(PREFIX) else { continue };
            check_name(name)?;
            if name == "datacontenttype" {
                return Err(InvalidEventError::attribute(
                    name,
                    "must be sent as the `content-type` header in binary mode",
                ));
            }
            let value = AttributeValue::from(
                decode(value.as_bytes())
                    .map_err(|reason| InvalidEventError::attribute(name, reason))?,
            );
            check_value(name, &value)?;
            if attributes.iter().any(|(existing, _): &(Box<str>, _)| **existing == *name) {
                return Err(InvalidEventError::attribute(
                    name,
                    "appears twice: send one such header",
                ));
            }
            if name == "specversion" {
                has_version = true;
            } else {
                attributes.push((name.into(), value));
            }
        }
        if !has_version {
            return Err(InvalidEventError::attribute(
                "specversion",
                "is missing: send the header `ce-specversion: 1.0` with `ce-id`, `ce-source` and `ce-type`, or the \
                 event as JSON with `content-type: application/cloudevents+json`",
            ));
        }
        if let Some(value) = headers.get(CONTENT_TYPE) {
            let value =
                AttributeValue::from(String::from_utf8_lossy(value.as_bytes()).into_owned());
            check_value("datacontenttype", &value)?;
            attributes.push(("datacontenttype".into(), value));
        }
        let event = Self::from_attributes(attributes, has_version)?;
        let data = EventData::from_bytes(event.text("datacontenttype"), body)?;
        Ok(Self { data, ..event })
    }

    /// Returns the attributes as headers. [`body`](Self::body) returns the data.
    #[must_use]
    pub fn headers(&self) -> HeaderMap {
        let mut headers = HeaderMap::with_capacity(self.attributes.len() + 1);
        headers.insert("ce-specversion", HeaderValue::from_static("1.0"));
        for (name, value) in self.attributes.iter().filter(|(name, _)| **name != *"datacontenttype")
        {
            let name = HeaderName::try_from(format!("{PREFIX}{name}"))
                .expect("attribute names are valid header names");
            headers.insert(name, encode(&value.to_text()));
        }
        if let Some(value) = self.content_type().and_then(|value| HeaderValue::from_str(value).ok())
        {
            headers.insert(CONTENT_TYPE, value);
        }
        headers
    }
}

/// Percent-encodes spaces, quotes, percent signs and all bytes outside printable ASCII (CloudEvents
/// 1.0.2, HTTP binding §3.1.3.2).
fn encode(text: &str) -> HeaderValue {
    let mut out = Vec::with_capacity(text.len());
    for byte in text.bytes() {
        if matches!(byte, b'!'..=b'~') && byte != b'"' && byte != b'%' {
            out.push(byte);
        } else {
            let digit = |nibble: u8| b"0123456789ABCDEF"[usize::from(nibble)];
            out.extend([b'%', digit(byte >> 4), digit(byte & 15)]);
        }
    }
    HeaderValue::try_from(out).expect("only printable ASCII is left")
}

/// Returns the content of a value that is exactly one quoted string (RFC 9110 §5.6.4).
fn unquote(value: &[u8]) -> Option<Vec<u8>> {
    let mut rest = value.strip_prefix(b"\"")?.strip_suffix(b"\"")?.iter().copied();
    let mut content = Vec::with_capacity(value.len());
    while let Some(byte) = rest.next() {
        match byte {
            b'"' => return None,
            b'\\' => content.push(rest.next()?),
            _ => content.push(byte),
        }
    }
    Some(content)
}

/// Undoes [`encode`], and accepts a quoted string too. Other quotation marks are part of the value, because some SDKs
/// do not encode them.
fn decode(value: &[u8]) -> Result<String, &'static str> {
    let unquoted = unquote(value);
    let mut rest = unquoted.as_deref().unwrap_or(value);
    let mut decoded = Vec::with_capacity(rest.len());
    while let Some((byte, after)) = rest.split_first() {
        rest = after;
        if *byte != b'%' {
            decoded.push(*byte);
            continue;
        }
        let digit = |digit: u8| char::from(digit).to_digit(16);
        let pair = after.split_at_checked(2).and_then(|(pair, after)| {
            let byte = u8::try_from(digit(pair[0])? * 16 + digit(pair[1])?).ok()?;
            Some((byte, after))
        });
        // Some publishers do not escape percent signs.
        let (byte, after) = pair.unwrap_or((b'%', after));
        decoded.push(byte);
        rest = after;
    }
    String::from_utf8(decoded).or_else(|error| match value.is_ascii() {
        true => {
            Err("is not valid UTF-8: percent-encode each non-ASCII byte of its UTF-8 form as `%XX`")
        }
        // Python's HTTP clients send text in Latin-1, where each character is a byte.
        false => Ok(error.as_bytes().iter().copied().map(char::from).collect()),
    })
}

#[cfg(test)]
mod tests {
    use super::{decode, encode};

    #[test]
    fn percent_encodes_header_values() {
        assert_eq!(decode(b"Zo\xeb Lee").as_deref(), Ok("Zo\u{eb} Lee"));
        assert_eq!(encode("Euro \u{20ac} \u{1f600}"), "Euro%20%E2%82%AC%20%F0%9F%98%80");
        assert_eq!(encode("100% \"sure\""), "100%25%20%22sure%22");
        for (input, expected) in [
            ("Euro%20%e2%82%ac", Ok("Euro \u{20ac}")),
            ("Euro \u{20ac}", Ok("Euro \u{20ac}")),
            (r#""a \"b\" \\ c""#, Ok(r#"a "b" \ c"#)),
            (r#"say "hi""#, Ok(r#"say "hi""#)),
            (r#""a" or "b""#, Ok(r#""a" or "b""#)),
            (r#""a\""#, Ok(r#""a\""#)),
            ("%41", Ok("A")),
            ("%2541", Ok("%41")),
            ("%C0%A0", Err("UTF-8")),
            ("100%", Ok("100%")),
            ("%4", Ok("%4")),
            ("5\" pipe", Ok("5\" pipe")),
        ] {
            match (decode(input.as_bytes()), expected) {
                (Ok(actual), Ok(expected)) => assert_eq!(actual, expected),
                (Err(actual), Err(word)) => assert!(actual.contains(word), "{actual}"),
                (actual, expected) => panic!("{input}: got {actual:?}, expected {expected:?}"),
            }
        }
    }
}
