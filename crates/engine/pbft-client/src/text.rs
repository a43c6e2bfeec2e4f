//! Text helpers: base64 for signed values in files, and sanitizing of untrusted messages.

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use serde::{Deserialize, Deserializer, Serialize, Serializer, de};
use synod_base::{Decode, Encode, decode_all, encode_to_vec};

/// A value that is serialized as the base64 of its canonical encoding.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Base64Encoded<T>(pub(crate) T);

impl<T: Encode> Serialize for Base64Encoded<T> {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.serialize_str(&encode_base64(&self.0))
    }
}

impl<'de, T: Decode> Deserialize<'de> for Base64Encoded<T> {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let value = decode_base64(&String::deserialize(deserializer)?);
        value.map(Self).ok_or_else(|| de::Error::custom("the signed bytes are damaged"))
    }
}

pub(crate) fn base64(bytes: &[u8]) -> String {
    STANDARD.encode(bytes)
}

pub(crate) fn encode_base64(value: &impl Encode) -> String {
    base64(&encode_to_vec(value))
}

pub(crate) fn decode_base64<T: Decode>(text: &str) -> Option<T> {
    decode_all(&STANDARD.decode(text).ok()?).ok()
}

/// Returns the name of a field that differs between `claimed` and `signed`.
pub(crate) fn differing_field<T: Serialize>(claimed: &T, signed: &T) -> Option<String> {
    let [claimed, signed] =
        [claimed, signed].map(|it| serde_json::to_value(it).expect("fields are text and numbers"));
    let mut fields = signed.as_object().expect("a struct is an object").iter();
    fields.find(|(name, value)| claimed.get(name) != Some(value)).map(|(name, _)| name.clone())
}

/// Makes untrusted text safe to print by removing control characters and truncating it.
pub(crate) fn sanitize(text: &impl ToString) -> String {
    const CHARS_MAX: usize = 300;
    text.to_string().chars().filter(|character| !character.is_control()).take(CHARS_MAX).collect()
}
