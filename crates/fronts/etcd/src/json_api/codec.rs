//! Converts messages between JSON and protobuf, using their descriptors.

use bytes::Buf;
use prost_reflect::prost::Message;
use prost_reflect::{DynamicMessage, FieldDescriptor, Kind, MessageDescriptor, SerializeOptions};
use serde_json::Value;
use tonic::Status;
use tonic::codec::{BufferSettings, DecodeBuf, Decoder, EncodeBuf, Encoder};

/// The initial buffer size. It is small because hundreds of clients may be waiting for a message.
const BUFFER_CAPACITY: usize = 256;

/// The number of buffered bytes that triggers a flush.
const FLUSH_THRESHOLD: usize = 32 << 10;

/// Encodes any request, and decodes responses of one type.
pub(super) struct DynamicCodec {
    pub(super) response_type: MessageDescriptor,
}

impl tonic::codec::Codec for DynamicCodec {
    type Encode = DynamicMessage;
    type Decode = DynamicMessage;
    type Encoder = DynamicEncoder;
    type Decoder = DynamicDecoder;

    fn encoder(&mut self) -> DynamicEncoder {
        DynamicEncoder
    }

    fn decoder(&mut self) -> DynamicDecoder {
        DynamicDecoder(self.response_type.clone())
    }
}

pub(super) struct DynamicEncoder;

impl Encoder for DynamicEncoder {
    type Item = DynamicMessage;
    type Error = Status;

    fn encode(
        &mut self,
        message: DynamicMessage,
        buffer: &mut EncodeBuf<'_>,
    ) -> Result<(), Status> {
        message.encode(buffer).map_err(|error| Status::internal(error.to_string()))
    }

    fn buffer_settings(&self) -> BufferSettings {
        BufferSettings::new(BUFFER_CAPACITY, FLUSH_THRESHOLD)
    }
}

pub(super) struct DynamicDecoder(MessageDescriptor);

impl Decoder for DynamicDecoder {
    type Item = DynamicMessage;
    type Error = Status;

    fn decode(&mut self, buffer: &mut DecodeBuf<'_>) -> Result<Option<DynamicMessage>, Status> {
        let bytes = buffer.copy_to_bytes(buffer.remaining());
        let message = DynamicMessage::decode(self.0.clone(), bytes);
        message.map(Some).map_err(|error| Status::internal(error.to_string()))
    }

    fn buffer_settings(&self) -> BufferSettings {
        BufferSettings::new(BUFFER_CAPACITY, FLUSH_THRESHOLD)
    }
}

/// Serializes a message with its proto field names. Default values are omitted, and 64-bit integers
/// become strings because JavaScript cannot represent them.
pub(super) fn to_json(message: &DynamicMessage) -> Vec<u8> {
    let options = SerializeOptions::new().use_proto_field_name(true);
    let mut serializer = serde_json::Serializer::new(Vec::new());
    message
        .serialize_with_options(&mut serializer, &options)
        .expect("every message serializes to JSON");
    serializer.into_inner()
}

/// Parses the format of [`to_json`], and also accepts camel-case names. Unknown fields are ignored,
/// because newer clients send them.
pub(super) fn from_json(
    descriptor: MessageDescriptor,
    json: &[u8],
) -> serde_json::Result<DynamicMessage> {
    let mut value = serde_json::from_slice(json)?;
    remove_unknown_fields(&descriptor, &mut value);
    DynamicMessage::deserialize(descriptor, value)
}

/// Removes unknown fields. The deserializer's option for this also ignores unknown enum values, so
/// a misspelled compare target would silently become another target.
fn remove_unknown_fields(descriptor: &MessageDescriptor, value: &mut Value) {
    match value {
        Value::Array(values) => {
            values.iter_mut().for_each(|value| remove_unknown_fields(descriptor, value));
        }
        Value::Object(fields) => fields.retain(|name, value| {
            let field = descriptor
                .get_field_by_json_name(name)
                .or_else(|| descriptor.get_field_by_name(name));
            if let Some(Kind::Message(descriptor)) = field.as_ref().map(FieldDescriptor::kind) {
                remove_unknown_fields(&descriptor, value);
            }
            field.is_some()
        }),
        _ => {}
    }
}
