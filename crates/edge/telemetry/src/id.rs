//! The ids of W3C Trace Context, written in hexadecimal.

use std::fmt;
use std::str::FromStr;

use serde::de::Error as _;
use serde::{Deserialize, Deserializer, Serialize, Serializer};

/// The text is not a valid trace or span id.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{text:?} is not a valid id: expected {digits} hexadecimal digits, not all of them 0")]
pub struct ParseIdError {
    text: String,
    digits: usize,
}

macro_rules! id {
    ($(#[$doc:meta])* $name:ident, $bytes:literal) => {
        $(#[$doc])*
        #[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
        #[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
        #[cfg_attr(feature = "schema", schemars(inline, with = "String"))]
        pub struct $name(pub [u8; $bytes]);

        impl $name {
            /// Returns `None` if `bytes` has the wrong length or is all zeros.
            #[must_use]
            pub fn from_bytes(bytes: &[u8]) -> Option<Self> {
                let id = bytes.try_into().ok()?;
                (id != [0; $bytes]).then_some(Self(id))
            }
        }

        impl fmt::Display for $name {
            fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                self.0.iter().try_for_each(|byte| write!(f, "{byte:02x}"))
            }
        }

        impl FromStr for $name {
            type Err = ParseIdError;

            fn from_str(text: &str) -> Result<Self, ParseIdError> {
                let invalid = || ParseIdError { text: text.chars().take(80).collect(), digits: 2 * $bytes };
                if text.len() != 2 * $bytes || !text.bytes().all(|digit| digit.is_ascii_hexdigit()) {
                    return Err(invalid());
                }
                let mut bytes = [0; $bytes];
                for (number, byte) in bytes.iter_mut().enumerate() {
                    let digits = &text[2 * number..2 * number + 2];
                    *byte = u8::from_str_radix(digits, 16).map_err(|_| invalid())?;
                }
                Self::from_bytes(&bytes).ok_or_else(invalid)
            }
        }

        impl Serialize for $name {
            fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
                serializer.collect_str(self)
            }
        }

        impl<'de> Deserialize<'de> for $name {
            fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
                String::deserialize(deserializer)?.parse().map_err(D::Error::custom)
            }
        }
    };
}

id!(TraceId, 16);
id!(
    /// The id of a span in its trace.
    SpanId,
    8
);

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn id_round_trips() {
        let text = "4bf92f3577b34da6a3ce929d0e0e4736";
        assert_eq!(text.parse::<TraceId>().unwrap().to_string(), text);
        for invalid in
            ["", "4bf9", "00000000000000000000000000000000", "4bf92f3577b34da6a3ce929d0e0e473é"]
        {
            assert!(invalid.parse::<TraceId>().is_err(), "{invalid}");
        }
    }
}
