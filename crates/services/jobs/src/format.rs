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
pub trait Record: Sized {
    /// What is written.
    type Form: Serialize + DeserializeOwned;

    fn to_form(&self) -> Self::Form;

    /// The value that was written.
    fn from_form(form: Self::Form) -> Self;
}

/// What is written of a `T`.
pub type FormOf<T> = <T as Record>::Form;

/// A value with a key in the store.
pub trait Stored: Record {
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

pub(crate) fn encode<T: Stored>(value: &T) -> serde_json::Result<Vec<u8>> {
    synod_controller::encode(value.format(), &value.to_form())
}

/// The value of bytes in any format up to ours.
pub(crate) fn decode<T: Stored>(bytes: &[u8]) -> Result<T, RecordDecodeError> {
    synod_controller::decode(NEWEST, bytes).map(T::from_form)
}

/// Writes a field in its form: `#[serde(with = "synod_jobs::format")]`.
///
/// # Errors
/// When the serializer fails.
pub fn serialize<T: Record, S: Serializer>(value: &T, serializer: S) -> Result<S::Ok, S::Error> {
    value.to_form().serialize(serializer)
}

/// Reads a field in its form: `#[serde(with = "synod_jobs::format")]`.
///
/// # Errors
/// When it is something else.
pub fn deserialize<'de, T: Record, D: Deserializer<'de>>(deserializer: D) -> Result<T, D::Error> {
    T::Form::deserialize(deserializer).map(T::from_form)
}

/// What is written as it is.
macro_rules! plain {
    ($($type:ty),*) => {$(
        impl Record for $type {
            type Form = Self;

            fn to_form(&self) -> Self {
                self.clone()
            }

            fn from_form(form: Self) -> Self {
                form
            }
        }
    )*};
}

plain!(bool, u16, u32, u64, i32, String, IpAddr, PathBuf, Duration);

impl<T: Record> Record for Vec<T> {
    type Form = Vec<T::Form>;

    fn to_form(&self) -> Self::Form {
        self.iter().map(T::to_form).collect()
    }

    fn from_form(form: Self::Form) -> Self {
        form.into_iter().map(T::from_form).collect()
    }
}

impl<T: Record> Record for Option<T> {
    type Form = Option<T::Form>;

    fn to_form(&self) -> Self::Form {
        self.as_ref().map(T::to_form)
    }

    fn from_form(form: Self::Form) -> Self {
        form.map(T::from_form)
    }
}

impl<T: Record> Record for BTreeMap<String, T> {
    type Form = BTreeMap<String, T::Form>;

    fn to_form(&self) -> Self::Form {
        // `collect` would instantiate a sort for each value type, here and below.
        let mut form = BTreeMap::new();
        form.extend(self.iter().map(|(name, value)| (name.clone(), value.to_form())));
        form
    }

    fn from_form(form: Self::Form) -> Self {
        let mut map = Self::new();
        map.extend(form.into_iter().map(|(name, form)| (name, T::from_form(form))));
        map
    }
}

/// The form of a struct: its fields in the order in which they are written. One that the value has
/// and the list has not, or the other way round, does not compile.
macro_rules! fields {
    ($value:ident { $($(#[$attribute:meta])* $field:ident: $type:ty),* $(,)? }) => {
        const _: () = {
            #[derive(serde::Serialize, serde::Deserialize)]
            pub struct Form {
                $($(#[$attribute])* $field: <$type as $crate::format::Record>::Form,)*
            }

            $crate::format::schema!($value, struct {
                $($(#[$attribute])* $field: <$type as $crate::format::Record>::Form,)*
            });

            impl $crate::format::Record for $value {
                type Form = Form;

                fn to_form(&self) -> Form {
                    let Self { $($field,)* } = self;
                    Form { $($field: $crate::format::Record::to_form($field),)* }
                }

                fn from_form(form: Form) -> Self {
                    let Form { $($field,)* } = form;
                    Self { $($field: $crate::format::Record::from_form($field),)* }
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
            pub enum Form {
                $(#[serde(rename = $word)] $variant,)*
            }

            $crate::format::schema!($value, enum { $(#[serde(rename = $word)] $variant,)* });

            impl $crate::format::Record for $value {
                type Form = Form;

                fn to_form(&self) -> Form {
                    match self {
                        $(Self::$variant => Form::$variant,)*
                    }
                }

                fn from_form(form: Form) -> Self {
                    match form {
                        $(Form::$variant => Self::$variant,)*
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
        impl schemars::JsonSchema for Form {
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
