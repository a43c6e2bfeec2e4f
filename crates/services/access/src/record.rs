//! The stored form of users and roles. Field numbers and types must not change.

use bytes::Bytes;
use prost::{Enumeration, Message};
use synod_store::KeyRange;

/// The right to read or write a range of keys.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct Permission {
    /// An unknown value is stored, and grants nothing.
    #[prost(enumeration = "PermissionKind", tag = "1")]
    pub kind: i32,
    #[prost(bytes = "bytes", tag = "2")]
    pub key: Bytes,
    /// The exclusive end. Empty means `key` alone, and a single zero byte means no upper bound.
    #[prost(bytes = "bytes", tag = "3")]
    pub range_end: Bytes,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Enumeration)]
#[repr(i32)]
pub enum PermissionKind {
    Read = 0,
    Write = 1,
    ReadWrite = 2,
}

impl Permission {
    pub(crate) fn range(&self) -> KeyRange {
        match (&*self.key, &*self.range_end) {
            (key, []) => KeyRange::Key(key.into()),
            ([0], [0]) => KeyRange::all(),
            (key, [0]) => KeyRange::From(key.into()),
            (key, end) => KeyRange::Span(key.into(), end.into()),
        }
    }
}

#[derive(Clone, Message)]
pub(crate) struct RoleRecord {
    #[prost(bytes = "bytes", tag = "1")]
    pub(crate) name: Bytes,
    /// Sorted by key, then by range end.
    #[prost(message, repeated, tag = "2")]
    pub(crate) permissions: Vec<Permission>,
}

#[derive(Clone, Message)]
pub(crate) struct UserRecord {
    #[prost(bytes = "bytes", tag = "1")]
    pub(crate) name: Bytes,
    /// The password's hash, or empty if the user has no password.
    #[prost(bytes = "bytes", tag = "2")]
    pub(crate) password: Bytes,
    /// Sorted.
    #[prost(string, repeated, tag = "3")]
    pub(crate) roles: Vec<String>,
    #[prost(message, optional, tag = "4")]
    pub(crate) options: Option<UserOptions>,
}

#[derive(Clone, Message)]
pub(crate) struct UserOptions {
    #[prost(bool, tag = "1")]
    pub(crate) no_password: bool,
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn encoding_is_stable() {
        let user = UserRecord {
            name: "u".into(),
            password: "p".into(),
            roles: vec!["r".into()],
            options: Some(UserOptions { no_password: true }),
        };
        assert_eq!(user.encode_to_vec(), b"\x0a\x01u\x12\x01p\x1a\x01r\x22\x02\x08\x01");

        let kind = PermissionKind::ReadWrite.into();
        let permissions = vec![Permission { kind, key: "k".into(), range_end: "l".into() }];
        let role = RoleRecord { name: "r".into(), permissions };
        assert_eq!(role.encode_to_vec(), b"\x0a\x01r\x12\x08\x08\x02\x12\x01k\x1a\x01l");
    }
}
