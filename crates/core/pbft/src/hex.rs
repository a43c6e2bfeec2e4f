//! Fixed-size byte strings that display as hexadecimal: keys, signatures and hashes.

/// Defines a newtype over a byte array that displays as hexadecimal.
macro_rules! fixed_bytes {
    ($(#[$doc:meta])* $name:ident($len:literal)) => {
        $(#[$doc])*
        #[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
        pub struct $name(pub [u8; $len]);

        impl $name {
            /// Parses the `Display` format.
            #[must_use]
            pub fn from_hex(text: &str) -> Option<Self> {
                crate::hex::from_hex(text).map(Self)
            }
        }

        impl core::fmt::Display for $name {
            fn fmt(&self, f: &mut core::fmt::Formatter<'_>) -> core::fmt::Result {
                self.0.iter().try_for_each(|byte| write!(f, "{byte:02x}"))
            }
        }

        impl core::fmt::Debug for $name {
            fn fmt(&self, f: &mut core::fmt::Formatter<'_>) -> core::fmt::Result {
                self.0[..4].iter().try_for_each(|byte| write!(f, "{byte:02x}"))
            }
        }

        impl synod_base::Encode for $name {
            fn encode(&self, out: &mut alloc::vec::Vec<u8>) {
                out.extend_from_slice(&self.0);
            }
        }

        impl synod_base::Decode for $name {
            fn decode(input: &mut synod_base::Reader<'_>) -> Result<Self, synod_base::DecodeError> {
                input.array().map(Self)
            }
        }
    };
}

pub(crate) use fixed_bytes;

pub(crate) fn from_hex<const N: usize>(text: &str) -> Option<[u8; N]> {
    let mut digits = text.chars().map(|digit| digit.to_digit(16));
    let mut bytes = [0; N];
    for byte in &mut bytes {
        *byte = u8::try_from(digits.next()?? << 4 | digits.next()??).ok()?;
    }
    digits.next().is_none().then_some(bytes)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn requires_two_hex_digits_per_byte() {
        assert_eq!(from_hex("00fFa1"), Some([0, 0xff, 0xa1]));
        for invalid in ["00ffa", "00ffa1b", "00ffag", "+0ffa1", "00ffä"] {
            assert_eq!(from_hex::<3>(invalid), None, "{invalid}");
        }
    }
}
