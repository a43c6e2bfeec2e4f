//! The plaintext of a secret.

use std::fmt;

use base64::prelude::{BASE64_STANDARD, Engine};
use serde::{Deserialize, Deserializer, Serialize, Serializer};

/// The value of a secret: any bytes, encoded as base64 in JSON.
#[derive(Clone, Default, PartialEq, Eq)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct SecretValue(#[cfg_attr(feature = "schema", schemars(with = "String"))] Vec<u8>);

impl SecretValue {
    /// The size limit. It is half of Linux's limit for one environment variable.
    pub const BYTES_MAX: usize = 64 << 10;

    pub fn new(bytes: impl Into<Vec<u8>>) -> Self {
        Self(bytes.into())
    }

    /// Takes the content of a file or of stdin. A single line of text loses its line ending and
    /// byte order mark, which editors add. Other content, such as PEM or binary data, is unchanged.
    #[must_use]
    pub fn from_file_content(bytes: Vec<u8>) -> Self {
        let line = std::str::from_utf8(&bytes).ok().map(|text| {
            let text = text.strip_prefix('\u{feff}').unwrap_or(text);
            text.strip_suffix("\r\n").or_else(|| text.strip_suffix('\n')).unwrap_or(text)
        });
        match line.filter(|line| !line.contains(['\n', '\0'])) {
            Some(line) => Self::new(line),
            None => Self(bytes),
        }
    }

    /// Returns `bytes` random bytes, as hexadecimal text.
    pub(crate) fn generate(bytes: u32) -> Result<Self, synod_crypto::Error> {
        // A larger value is rejected later, so do not build all of it.
        let len = (bytes as usize).min(Self::BYTES_MAX);
        let mut random = Vec::new();
        while random.len() < len {
            random.extend(synod_crypto::random::<32>()?);
        }
        Ok(Self::new(synod_base::hex(&random[..len])))
    }

    #[must_use]
    pub fn as_bytes(&self) -> &[u8] {
        &self.0
    }
}

impl fmt::Debug for SecretValue {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("***")
    }
}

impl Serialize for SecretValue {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.serialize_str(&BASE64_STANDARD.encode(&self.0))
    }
}

impl<'de> Deserialize<'de> for SecretValue {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        // Accept any type first, because serde's type errors quote the input.
        let json = serde_json::Value::deserialize(deserializer)?;
        let bytes = json.as_str().and_then(|text| BASE64_STANDARD.decode(text).ok());
        bytes.map(Self).ok_or_else(|| serde::de::Error::custom("expected a base64 string"))
    }
}
