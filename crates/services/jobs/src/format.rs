//! How apps and all that belongs to them are written down: in the store, on a node's disk, in REST.
//!
//! Each value has a form of its own here, which lists what is written. So a new field or variant of
//! a value does not compile until it has its place, and what was written before stays readable. The
//! rules of formats are those of [every layer](synod_controller::Record); an app that holds a value of a
//! later one stays as it is. A field that is added is not written while it has its default.
//!
//! `testdata/released` holds what the first release wrote; the tests read it, and write it again.

mod app;
mod events;
mod instance;
mod saga;
mod service;
mod summary;
mod template;

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::path::PathBuf;
use std::time::Duration;

use serde::de::DeserializeOwned;
use serde::{Deserialize, Deserializer, Serialize, Serializer};
pub use synod_controller::FIRST_FORMAT;
use synod_controller::RecordDecodeError;

/// The newest format that this build reads: the second one has services that own directories, and
/// subscriptions, schedules and sagas, and says which of two instances goes first. The third has `stdin`.
pub const NEWEST: u32 = 3;

/// A value that is written down in a form of its own.
pub trait HasRepr: Sized {
    /// What is written.
    type Repr: Serialize + DeserializeOwned;

    fn to_repr(&self) -> Self::Repr;

    /// The value that was written.
    fn from_repr(repr: Self::Repr) -> Self;
}

/// What is written of a `T`.
pub type ReprOf<T> = <T as HasRepr>::Repr;

/// A value with a key in the store.
pub trait StoredValue: HasRepr {
    /// The oldest format that can say all of it.
    fn format(&self) -> u32 {
        FIRST_FORMAT
    }

    /// Decodes a value in any format up to [`NEWEST`].
    ///
    /// A default body would be generic, so each calling crate would compile its own JSON decoder.
    ///
    /// # Errors
    /// If the bytes are malformed or have a newer format.
    fn decode(bytes: &[u8]) -> Result<Self, RecordDecodeError>;
}

pub(crate) fn encode<T: StoredValue>(value: &T) -> serde_json::Result<Vec<u8>> {
    synod_controller::encode(value.format(), &value.to_repr())
}

/// The value of bytes in any format up to ours.
pub(crate) fn decode<T: StoredValue>(bytes: &[u8]) -> Result<T, RecordDecodeError> {
    synod_controller::decode(NEWEST, bytes).map(T::from_repr)
}

/// Writes a field in its form: `#[serde(with = "synod_jobs::format")]`.
///
/// # Errors
/// When the serializer fails.
pub fn serialize<T: HasRepr, S: Serializer>(value: &T, serializer: S) -> Result<S::Ok, S::Error> {
    value.to_repr().serialize(serializer)
}

/// Reads a field in its form: `#[serde(with = "synod_jobs::format")]`.
///
/// # Errors
/// When it is something else.
pub fn deserialize<'de, T: HasRepr, D: Deserializer<'de>>(deserializer: D) -> Result<T, D::Error> {
    T::Repr::deserialize(deserializer).map(T::from_repr)
}

/// What is written as it is.
macro_rules! plain {
    ($($type:ty),*) => {$(
        impl HasRepr for $type {
            type Repr = Self;

            fn to_repr(&self) -> Self {
                self.clone()
            }

            fn from_repr(form: Self) -> Self {
                form
            }
        }
    )*};
}

plain!(bool, u16, u32, u64, i32, String, IpAddr, PathBuf, Duration);

impl<T: HasRepr> HasRepr for Vec<T> {
    type Repr = Vec<T::Repr>;

    fn to_repr(&self) -> Self::Repr {
        self.iter().map(T::to_repr).collect()
    }

    fn from_repr(repr: Self::Repr) -> Self {
        repr.into_iter().map(T::from_repr).collect()
    }
}

impl<T: HasRepr> HasRepr for Option<T> {
    type Repr = Option<T::Repr>;

    fn to_repr(&self) -> Self::Repr {
        self.as_ref().map(T::to_repr)
    }

    fn from_repr(repr: Self::Repr) -> Self {
        repr.map(T::from_repr)
    }
}

impl<T: HasRepr> HasRepr for BTreeMap<String, T> {
    type Repr = BTreeMap<String, T::Repr>;

    fn to_repr(&self) -> Self::Repr {
        // `collect` would instantiate a sort for each value type, here and below.
        let mut repr = BTreeMap::new();
        repr.extend(self.iter().map(|(name, value)| (name.clone(), value.to_repr())));
        repr
    }

    fn from_repr(repr: Self::Repr) -> Self {
        let mut map = Self::new();
        map.extend(repr.into_iter().map(|(name, repr)| (name, T::from_repr(repr))));
        map
    }
}

/// The form of a struct: its fields in the order in which they are written. One that the value has
/// and the list has not, or the other way round, does not compile.
macro_rules! fields {
    ($value:ident { $($(#[$attribute:meta])* $field:ident: $type:ty),* $(,)? }) => {
        const _: () = {
            #[derive(serde::Serialize, serde::Deserialize)]
            pub struct Repr {
                $($(#[$attribute])* $field: <$type as $crate::format::HasRepr>::Repr,)*
            }

            $crate::format::schema!($value, struct {
                $($(#[$attribute])* $field: <$type as $crate::format::HasRepr>::Repr,)*
            });

            impl $crate::format::HasRepr for $value {
                type Repr = Repr;

                fn to_repr(&self) -> Repr {
                    let Self { $($field,)* } = self;
                    Repr { $($field: $crate::format::HasRepr::to_repr($field),)* }
                }

                fn from_repr(form: Repr) -> Self {
                    let Repr { $($field,)* } = form;
                    Self { $($field: $crate::format::HasRepr::from_repr($field),)* }
                }
            }
        };
    };
}

/// The form of an enum without data: a word for each variant.
macro_rules! words {
    ($value:ident { $($variant:ident = $word:literal),* $(,)? }) => {
        const _: () = {
            #[derive(serde::Serialize, serde::Deserialize)]
            pub enum Repr {
                $(#[serde(rename = $word)] $variant,)*
            }

            $crate::format::schema!($value, enum { $(#[serde(rename = $word)] $variant,)* });

            impl $crate::format::HasRepr for $value {
                type Repr = Repr;

                fn to_repr(&self) -> Repr {
                    match self {
                        $(Self::$variant => Repr::$variant,)*
                    }
                }

                fn from_repr(form: Repr) -> Self {
                    match form {
                        $(Repr::$variant => Self::$variant,)*
                    }
                }
            }
        };
    };
}

/// The JSON Schema of a form, under the name of its value. It is derived for a twin of the form,
/// because a derived schema has the name of its type, and all forms are called `Form`.
macro_rules! schema {
    ($value:ident, $keyword:tt $body:tt) => {
        #[cfg(feature = "schema")]
        impl schemars::JsonSchema for Repr {
            fn schema_name() -> std::borrow::Cow<'static, str> {
                stringify!($value).into()
            }

            fn json_schema(generator: &mut schemars::SchemaGenerator) -> schemars::Schema {
                #[derive(schemars::JsonSchema)]
                #[allow(dead_code, reason = "only its schema is used")]
                $keyword Twin $body
                Twin::json_schema(generator)
            }
        }
    };
}

pub(crate) use {fields, schema, words};
