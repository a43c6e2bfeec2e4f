//! Macros that implement the canonical codec for plain structs and enums. Fields are encoded in
//! order, after the variant's tag.
//!
//! A crate that uses these macros needs `extern crate alloc`.

/// `fields!(Vote { phase, epoch })` encodes and decodes these fields in this order.
#[macro_export]
macro_rules! fields {
    ($name:ident { $($field:ident),* $(,)? }) => {
        impl $crate::Encode for $name {
            fn encode(&self, out: &mut alloc::vec::Vec<u8>) {
                $($crate::Encode::encode(&self.$field, out);)*
            }
        }

        impl $crate::Decode for $name {
            fn decode(input: &mut $crate::Reader<'_>) -> Result<Self, $crate::DecodeError> {
                Ok(Self { $($field: $crate::Decode::decode(input)?),* })
            }
        }
    };
}

/// Implements the codec for an enum: `variants!(Message, "a message" { 0 => Body { sequence }, 1 =>
/// Commit(vote), 2 => Ping })`. Tags are part of the format and never change.
#[macro_export]
macro_rules! variants {
    ($name:ident, $expected:literal {
        $($tag:literal => $variant:ident $(($inner:ident))? $({ $($field:ident),* })?),* $(,)?
    }) => {
        impl $crate::Encode for $name {
            fn encode(&self, out: &mut alloc::vec::Vec<u8>) {
                match self {
                    $(Self::$variant $(($inner))? $({ $($field),* })? => {
                        out.push($tag);
                        $($crate::Encode::encode($inner, out);)?
                        $($($crate::Encode::encode($field, out);)*)?
                    })*
                }
            }
        }

        impl $crate::Decode for $name {
            fn decode(input: &mut $crate::Reader<'_>) -> Result<Self, $crate::DecodeError> {
                let at = input.clone();
                match <u8 as $crate::Decode>::decode(input)? {
                    $($tag => {
                        $(let $inner = $crate::Decode::decode(input)?;)?
                        $($(let $field = $crate::Decode::decode(input)?;)*)?
                        Ok(Self::$variant $(($inner))? $({ $($field),* })?)
                    })*
                    _ => Err(at.error($expected)),
                }
            }
        }
    };
}
