//! Canonical encoding of log entries, snapshots and client responses.
//!
//! Tags never change; a new variant gets a new tag. Each type has a golden test.

mod append;
mod command;
mod config;
mod kv;
mod range;
mod response;
mod txn;

pub(crate) use response::{decode_result, encode_result};

/// Implements `Encode` and `Decode` for an enum of unit variants with the given tags.
macro_rules! unit_enum {
    ($name:ty, $expected:literal, { $($variant:ident = $tag:literal),* $(,)? }) => {
        impl synod_base::Encode for $name {
            fn encode(&self, out: &mut alloc::vec::Vec<u8>) {
                out.push(match self { $(Self::$variant => $tag),* });
            }
        }

        impl synod_base::Decode for $name {
            fn decode(
                input: &mut synod_base::Reader<'_>,
            ) -> Result<Self, synod_base::DecodeError> {
                let at = input.clone();
                match u8::decode(input)? {
                    $($tag => Ok(Self::$variant),)*
                    _ => Err(at.error($expected)),
                }
            }
        }
    };
}
pub(crate) use unit_enum;

/// Asserts that `value` has exactly these bytes and that no prefix of them decodes.
#[cfg(test)]
pub(crate) fn assert_golden<T>(value: &T, hex: &str)
where
    T: synod_base::Encode + synod_base::Decode + PartialEq + core::fmt::Debug,
{
    use alloc::string::String;
    let bytes = synod_base::encode_to_vec(value);
    let actual: String = bytes.iter().map(|byte| alloc::format!("{byte:02x}")).collect();
    let expected: String = hex.split_whitespace().collect();
    assert_eq!(actual, expected, "encoding of {value:?}");
    assert_eq!(&synod_base::decode_all::<T>(&bytes).expect("canonical bytes decode"), value);
    for len in 0..bytes.len() {
        assert!(
            synod_base::decode_all::<T>(&bytes[..len]).is_err(),
            "prefix of {len} bytes must not decode"
        );
    }
}
