//! Converts a request that the generated types reject into valid protobuf, so that one odd value
//! does not lose a batch.
//!
//! Programs put arbitrary bytes into strings, and SDKs truncate strings within a character. JSON
//! may also have quoted numbers (required for `NaN` and the infinities), enum values by name, and
//! `null` for any field.

use std::fmt;

use prost::Message;
use prost::encoding::encode_varint;
use serde::de::{DeserializeSeed, Deserializer, Error, IgnoredAny, MapAccess, SeqAccess, Visitor};
use serde_json::json;
use synod_otlp_proto::common::v1::AnyValue;
use synod_otlp_proto::logs::v1::SeverityNumber;
use synod_otlp_proto::metrics::v1::AggregationTemporality;
use synod_otlp_proto::trace::v1::span::SpanKind;
use synod_otlp_proto::trace::v1::status::StatusCode;
use synod_telemetry::{SpanId, TraceId};

use crate::schema::{FieldType, MessageSchema};
use crate::wire::{self, FIXED_32, FIXED_64, VARINT};

/// Deeper messages are omitted. `prost` rejects nesting of depth 100.
const DEPTH_MAX: usize = 90;

/// Replaces invalid UTF-8 in the message's strings with U+FFFD. Returns `None` if the message is
/// not protobuf.
pub(crate) fn repair_protobuf(schema: MessageSchema, message: &[u8]) -> Option<Vec<u8>> {
    repair_message(schema, message, 0)
}

fn repair_message(schema: MessageSchema, mut message: &[u8], depth: usize) -> Option<Vec<u8>> {
    let mut repaired = Vec::new();
    while !message.is_empty() {
        let wire::WireField { number, raw, content } = wire::next_field(&mut message)?;
        let known = schema.fields().iter().find(|(known, ..)| *known == number);
        match known.map(|(.., kind)| *kind).zip(content) {
            Some((FieldType::Message(_), _)) if depth == DEPTH_MAX => {}
            Some((FieldType::Message(inner), content)) => {
                wire::put_delimited(
                    &mut repaired,
                    number,
                    &repair_message(inner, content, depth + 1)?,
                );
            }
            Some((FieldType::Text | FieldType::Texts, text)) => {
                put_text(&mut repaired, number, text);
            }
            _ => repaired.extend_from_slice(raw),
        }
    }
    Some(repaired)
}

fn put_text(message: &mut Vec<u8>, number: u64, text: &[u8]) {
    wire::put_delimited(message, number, String::from_utf8_lossy(text).as_bytes());
}

/// Transcodes a JSON message to protobuf. It streams, because a tree of values would be many times
/// larger.
pub(crate) fn json_to_protobuf(schema: MessageSchema, text: &[u8]) -> Option<Vec<u8>> {
    let mut field = Vec::new();
    let mut reader = serde_json::Deserializer::from_slice(text);
    let writer =
        FieldTranscoder { number: 1, kind: FieldType::Message(schema), message: &mut field };
    reader.deserialize_map(writer).and_then(|()| reader.end()).ok()?;
    Some(wire::next_field(&mut field.as_slice())?.content?.to_vec())
}

/// Appends the next JSON value to `message` as a protobuf field.
struct FieldTranscoder<'a> {
    number: u64,
    kind: FieldType,
    message: &'a mut Vec<u8>,
}

impl FieldTranscoder<'_> {
    fn write_integer<E: Error>(self, integer: i128) -> Result<(), E> {
        let Self { number, kind, message } = self;
        // Negative numbers are written in two's complement.
        let bits = u64::try_from(integer).or_else(|_| i64::try_from(integer).map(|it| it as u64));
        let bits = bits.map_err(E::custom)?;
        match kind {
            FieldType::Double => {
                return Self { number, kind, message }.write_double(integer as f64);
            }
            FieldType::Fixed32 => {
                wire::put_key(message, number, FIXED_32);
                message.extend(u32::try_from(integer).map_err(E::custom)?.to_le_bytes());
            }
            FieldType::Fixed64 => {
                wire::put_key(message, number, FIXED_64);
                message.extend(bits.to_le_bytes());
            }
            FieldType::Integer => {
                wire::put_key(message, number, VARINT);
                encode_varint(bits, message);
            }
            FieldType::Zigzag => {
                wire::put_key(message, number, VARINT);
                encode_varint(((integer << 1) ^ (integer >> 127)) as u64, message);
            }
            FieldType::Base64
            | FieldType::Id
            | FieldType::Message(_)
            | FieldType::Text
            | FieldType::Texts => {
                return Err(E::custom("unexpected number"));
            }
        }
        Ok(())
    }

    fn write_double<E: Error>(self, double: f64) -> Result<(), E> {
        if self.kind == FieldType::Double {
            wire::put_key(self.message, self.number, FIXED_64);
            self.message.extend(double.to_le_bytes());
            Ok(())
        } else if double.fract() == 0.0 {
            self.write_integer(double as i128)
        } else {
            Err(E::custom("unexpected fraction"))
        }
    }
}

impl<'de> DeserializeSeed<'de> for FieldTranscoder<'_> {
    type Value = ();

    fn deserialize<D: Deserializer<'de>>(self, reader: D) -> Result<(), D::Error> {
        reader.deserialize_option(self)
    }
}

impl<'de> Visitor<'de> for FieldTranscoder<'_> {
    type Value = ();

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:?}", self.kind)
    }

    fn visit_none<E: Error>(self) -> Result<(), E> {
        Ok(())
    }

    fn visit_some<D: Deserializer<'de>>(self, reader: D) -> Result<(), D::Error> {
        match self.kind {
            // `serde_json` accepts invalid UTF-8 when it deserializes bytes.
            FieldType::Text => reader.deserialize_bytes(self),
            _ => reader.deserialize_any(self),
        }
    }

    fn visit_bool<E: Error>(self, value: bool) -> Result<(), E> {
        self.write_integer(value.into())
    }

    fn visit_i64<E: Error>(self, integer: i64) -> Result<(), E> {
        self.write_integer(integer.into())
    }

    fn visit_u64<E: Error>(self, integer: u64) -> Result<(), E> {
        self.write_integer(integer.into())
    }

    fn visit_f64<E: Error>(self, double: f64) -> Result<(), E> {
        self.write_double(double)
    }

    fn visit_bytes<E: Error>(self, text: &[u8]) -> Result<(), E> {
        put_text(self.message, self.number, &without_surrogates(text));
        Ok(())
    }

    fn visit_str<E: Error>(self, text: &str) -> Result<(), E> {
        match self.kind {
            FieldType::Base64 => {
                // Only `AnyValue` has a base64 field.
                let value = serde_json::from_value::<AnyValue>(json!({ "bytesValue": text }));
                self.message.extend(value.map_err(E::custom)?.encode_to_vec());
                Ok(())
            }
            FieldType::Double => self.write_double(text.parse().map_err(E::custom)?),
            // Omit an invalid id, so that only its span is rejected later.
            FieldType::Id => {
                if let Ok(TraceId(id)) = text.parse() {
                    wire::put_delimited(self.message, self.number, &id);
                } else if let Ok(SpanId(id)) = text.parse() {
                    wire::put_delimited(self.message, self.number, &id);
                }
                Ok(())
            }
            _ => match enum_value(text) {
                Some(value) => self.write_integer(value.into()),
                None => self.write_integer(text.parse().map_err(E::custom)?),
            },
        }
    }

    fn visit_seq<A: SeqAccess<'de>>(self, mut items: A) -> Result<(), A::Error> {
        let Self { number, kind, message } = self;
        let kind = if kind == FieldType::Texts { FieldType::Text } else { kind };
        while items
            .next_element_seed(FieldTranscoder { number, kind, message: &mut *message })?
            .is_some()
        {}
        Ok(())
    }

    fn visit_map<A: MapAccess<'de>>(self, mut fields: A) -> Result<(), A::Error> {
        let FieldType::Message(schema) = self.kind else {
            return Err(A::Error::custom("unexpected object"));
        };
        let mut inner = Vec::new();
        while let Some(name) = fields.next_key::<String>()? {
            if let Some(&(number, _, kind)) = schema.fields().iter().find(|known| known.1 == name) {
                fields.next_value_seed(FieldTranscoder { number, kind, message: &mut inner })?;
            } else {
                fields.next_value::<IgnoredAny>()?;
            }
        }
        wire::put_delimited(self.message, self.number, &inner);
        Ok(())
    }
}

/// Looks up an enum value by name. Names are unique, because each starts with its enum's name.
fn enum_value(name: &str) -> Option<i32> {
    (SpanKind::from_str_name(name).map(i32::from))
        .or_else(|| StatusCode::from_str_name(name).map(i32::from))
        .or_else(|| SeverityNumber::from_str_name(name).map(i32::from))
        .or_else(|| AggregationTemporality::from_str_name(name).map(i32::from))
}

/// Replaces each lone surrogate, which is three bytes long, with one U+FFFD.
fn without_surrogates(text: &[u8]) -> Vec<u8> {
    let mut text = text.to_vec();
    for index in 0..text.len() {
        if matches!(text[index..], [0xed, 0xa0..=0xbf, 0x80..=0xbf, ..]) {
            text[index..index + 3].copy_from_slice("\u{fffd}".as_bytes());
        }
    }
    text
}
