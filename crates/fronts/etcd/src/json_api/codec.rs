//! Messages between JSON and gRPC's bytes, after their descriptors.

use bytes::Buf;
use prost_reflect::prost::Message;
use prost_reflect::{DynamicMessage, FieldDescriptor, Kind, MessageDescriptor, SerializeOptions};
use serde_json::Value;
use tonic::Status;
use tonic::codec::{BufferSettings, DecodeBuf, Decoder, EncodeBuf, Encoder};

/// Room for a message at first. Hundreds of clients may wait for one each.
const BUFFER_CAPACITY: usize = 256;

/// How much may wait for more before it is sent on.
const FLUSH_THRESHOLD: usize = 32 << 10;

/// Sends any message, and receives answers of one kind.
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

/// A message in the words of its proto. What has its default value is left out, and numbers of 64
/// bits are strings, since JavaScript knows no such numbers.
pub(super) fn to_json(message: &DynamicMessage) -> Vec<u8> {
    let options = SerializeOptions::new().use_proto_field_name(true);
    let mut serializer = serde_json::Serializer::new(Vec::new());
    message
        .serialize_with_options(&mut serializer, &options)
        .expect("a message has nothing that JSON lacks");
    serializer.into_inner()
}

/// Reads what [`to_json`] writes, and names in camel case. Fields that are not known are ignored,
/// since newer clients send them.
pub(super) fn from_json(
    descriptor: MessageDescriptor,
    json: &[u8],
) -> serde_json::Result<DynamicMessage> {
    let mut value = serde_json::from_slice(json)?;
    remove_unknown_fields(&descriptor, &mut value);
    DynamicMessage::deserialize(descriptor, value)
}

/// The deserializer has an option for this. With it, it would pass over unknown names of enums, too, and a
/// compare whose target is misspelt would be another compare.
fn remove_unknown_fields(descriptor: &MessageDescriptor, value: &mut Value) {
    match value {
        Value::Array(values) => {
            values.iter_mut().for_each(|value| remove_unknown_fields(descriptor, value))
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
