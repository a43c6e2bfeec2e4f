//! The serialization of apps and their parts, for the store, a node's disk and REST.
//!
//! Each type has a separate representation that lists its serialized fields. A new field or variant
//! therefore does not compile until it is listed here, and old data stays readable. Format versions
//! follow the rules of [`synod_controller::VersionedRecord`], and an app with a value in a later
//! format is left untouched. A new field is omitted while it has its default.
//!
//! The tests round-trip the values of earlier releases in `testdata/released`.

mod app;
mod config;
mod container;
mod events;
mod instance;
mod mesh;
mod rollout;
mod route;
mod saga;
mod service;
mod summary;
mod template;

use std::collections::BTreeMap;
use std::net::{IpAddr, SocketAddr};
use std::path::PathBuf;
use std::time::Duration;

use serde::de::DeserializeOwned;
use serde::{Deserialize, Deserializer, Serialize, Serializer};
pub use synod_controller::FIRST_FORMAT;
use synod_controller::RecordDecodeError;

pub use app::required_format;

/// The newest format that this build reads. Format 2 added data directories, subscriptions,
/// schedules, sagas and the update order. Format 3 added `stdin`, format 4 configurations and
/// secrets, and format 5 resilience and the conditions, actions and policies of routes. Format 6
/// added containers, artifacts, limits, published ports, `restart.when` and `merge_otel_env`.
/// Format 7 added placement, format 8 external services and `consul`, and format 9 the mesh and a
/// route's `for`. Format 10 added rollouts, autoscaling, singletons and the runs of tasks.
pub const NEWEST_FORMAT: u32 = 10;

pub(crate) const ROLLOUT_FORMAT: u32 = 10;

/// A type that is serialized through a separate representation.
pub trait HasRepr: Sized {
    type Repr: Serialize + DeserializeOwned;

    fn to_repr(&self) -> Self::Repr;

    fn from_repr(repr: Self::Repr) -> Self;
}

/// The serialized representation of `T`.
pub type ReprOf<T> = <T as HasRepr>::Repr;

/// A value that is stored under its own key.
pub trait StoredValue: HasRepr {
    /// Returns the oldest format that can represent the value.
    fn format(&self) -> u32 {
        FIRST_FORMAT
    }

    /// Decodes a value in any format up to [`NEWEST_FORMAT`].
    ///
    /// A default body would be generic, so each calling crate would compile its own JSON decoder.
    ///
    /// # Errors
    /// Fails if the bytes are malformed or have a newer format.
    fn decode(bytes: &[u8]) -> Result<Self, RecordDecodeError>;
}

pub(crate) fn encode<T: StoredValue>(value: &T) -> serde_json::Result<Vec<u8>> {
    synod_controller::encode(value.format(), &value.to_repr())
}

/// Decodes a value in any format up to [`NEWEST_FORMAT`].
pub(crate) fn decode<T: StoredValue>(bytes: &[u8]) -> Result<T, RecordDecodeError> {
    synod_controller::decode(NEWEST_FORMAT, bytes).map(T::from_repr)
}

/// Serializes a field through its representation, for `#[serde(with = "synod_jobs::format")]`.
///
/// # Errors
/// Fails if the serializer fails.
pub fn serialize<T: HasRepr, S: Serializer>(value: &T, serializer: S) -> Result<S::Ok, S::Error> {
    value.to_repr().serialize(serializer)
}

/// Deserializes a field through its representation, for `#[serde(with = "synod_jobs::format")]`.
///
/// # Errors
/// Fails if the input does not match the representation.
pub fn deserialize<'de, T: HasRepr, D: Deserializer<'de>>(deserializer: D) -> Result<T, D::Error> {
    T::Repr::deserialize(deserializer).map(T::from_repr)
}

/// Implements [`HasRepr`] for types that represent themselves.
macro_rules! plain {
    ($($type:ty),*) => {$(
        impl HasRepr for $type {
            type Repr = Self;

            fn to_repr(&self) -> Self {
                self.clone()
            }

            fn from_repr(repr: Self) -> Self {
                repr
            }
        }
    )*};
}

plain!(bool, u16, u32, u64, i32, (i64, i64), String, IpAddr, SocketAddr, PathBuf, Duration);

impl<T: HasRepr> HasRepr for Box<T> {
    type Repr = Box<T::Repr>;

    fn to_repr(&self) -> Self::Repr {
        Box::new(T::to_repr(self))
    }

    fn from_repr(repr: Self::Repr) -> Self {
        Self::new(T::from_repr(*repr))
    }
}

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
        // Use `extend` here and below to save build time: `collect` would instantiate a sort for
        // each value type.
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

/// Defines the representation of a struct from its fields, in serialization order. A missing or
/// extra field is a compile error. The `optional` fields are omitted while they have their default.
macro_rules! fields {
    ($value:ident $required:tt) => {
        $crate::format::fields!($value $required optional {});
    };
    (
        $value:ident { $($(#[$attribute:meta])* $field:ident: $type:ty),* $(,)? }
        optional { $($optional:ident: $optional_type:ty),* $(,)? }
    ) => {
        const _: () = {
            #[derive(serde::Serialize, serde::Deserialize)]
            pub struct Repr {
                $($(#[$attribute])* $field: <$type as $crate::format::HasRepr>::Repr,)*
                $(
                    #[serde(skip_serializing_if = "Option::is_none")]
                    $optional: Option<$crate::format::ReprOf<$optional_type>>,
                )*
            }

            $crate::format::schema!($value, struct {
                $($(#[$attribute])* $field: <$type as $crate::format::HasRepr>::Repr,)*
                $(
                    #[serde(skip_serializing_if = "Option::is_none")]
                    $optional: Option<$crate::format::ReprOf<$optional_type>>,
                )*
            });

            impl $crate::format::HasRepr for $value {
                type Repr = Repr;

                fn to_repr(&self) -> Repr {
                    let Self { $($field,)* $($optional,)* } = self;
                    Repr {
                        $($field: $crate::format::HasRepr::to_repr($field),)*
                        $($optional: $crate::format::repr_unless_default($optional),)*
                    }
                }

                fn from_repr(repr: Repr) -> Self {
                    let Repr { $($field,)* $($optional,)* } = repr;
                    Self {
                        $($field: $crate::format::HasRepr::from_repr($field),)*
                        $($optional: $crate::format::from_repr_or_default($optional),)*
                    }
                }
            }
        };
    };
}

fn repr_unless_default<T: HasRepr + Default + PartialEq>(value: &T) -> Option<T::Repr> {
    (*value != T::default()).then(|| value.to_repr())
}

fn from_repr_or_default<T: HasRepr + Default>(repr: Option<T::Repr>) -> T {
    repr.map(T::from_repr).unwrap_or_default()
}

/// Defines the representation of an enum, with the names of its variants in kebab case. The value
/// of a tuple variant needs a name, which is not serialized.
macro_rules! variants {
    ($value:ident {$(
        $variant:ident $(($inner:ident: $inner_type:ty))? $({ $($field:ident: $type:ty),* })?
    ),* $(,)?}) => {
        const _: () = {
            use $crate::format::{HasRepr, ReprOf};

            #[derive(serde::Serialize, serde::Deserialize)]
            #[serde(rename_all = "kebab-case")]
            pub enum Repr {
                $($variant $((ReprOf<$inner_type>))? $({ $($field: ReprOf<$type>),* })?,)*
            }

            $crate::format::schema!($value, enum {
                $($variant $((ReprOf<$inner_type>))? $({ $($field: ReprOf<$type>),* })?,)*
            } #[serde(rename_all = "kebab-case")]);

            impl HasRepr for $value {
                type Repr = Repr;

                fn to_repr(&self) -> Repr {
                    match self {$(
                        Self::$variant $(($inner))? $({ $($field),* })? => Repr::$variant
                            $(($inner.to_repr()))?
                            $({ $($field: $field.to_repr()),* })?,
                    )*}
                }

                fn from_repr(repr: Repr) -> Self {
                    match repr {$(
                        Repr::$variant $(($inner))? $({ $($field),* })? => Self::$variant
                            $((HasRepr::from_repr($inner)))?
                            $({ $($field: HasRepr::from_repr($field)),* })?,
                    )*}
                }
            }
        };
    };
}

/// Defines the representation of a fieldless enum, with a string for each variant.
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

                fn from_repr(repr: Repr) -> Self {
                    match repr {
                        $(Repr::$variant => Self::$variant,)*
                    }
                }
            }
        };
    };
}

/// Implements the JSON Schema of a representation under the name of the represented type. The
/// schema is derived for a twin type, because a derived schema takes its type's name and all
/// representations are called `Repr`.
macro_rules! schema {
    ($value:ident, $keyword:tt $body:tt $(#[$attribute:meta])?) => {
        #[cfg(feature = "schema")]
        impl schemars::JsonSchema for Repr {
            fn schema_name() -> std::borrow::Cow<'static, str> {
                stringify!($value).into()
            }

            fn json_schema(generator: &mut schemars::SchemaGenerator) -> schemars::Schema {
                #[derive(schemars::JsonSchema)]
                #[allow(dead_code, reason = "only its schema is used")]
                $(#[$attribute])?
                $keyword Twin $body
                Twin::json_schema(generator)
            }
        }
    };
}

pub(crate) use {fields, schema, variants, words};
