//! The keys of the tree's keyspace.
//!
//! | key | value |
//! |---|---|
//! | `n<parent>\0<name>` | a [`NodeRecord`](crate::NodeRecord), so that siblings are one range |
//! | `c<path>` | a [`ChildrenRecord`](crate::ChildrenRecord), once the node has had a child |
//! | `s<session>` | a [`SessionRecord`](crate::SessionRecord) |
//! | `e<session><path>` | empty; lists the session's ephemeral nodes |
//! | `m` | the [changes](crate::NodeChange) of the newest multi, in order |
//!
//! In keys, the root's path is empty, and a session id is 16 hexadecimal digits.

use alloc::borrow::Cow;
use alloc::format;
use alloc::vec::Vec;

use crate::SessionId;
use crate::path::ROOT;

pub const MULTI: &[u8] = b"m";
pub const SESSIONS: &[u8] = b"s";
pub const EPHEMERALS: &[u8] = b"e";
pub const NODES: &[u8] = b"n";
pub const CHILDREN: &[u8] = b"c";

const SESSION_DIGITS: usize = 16;

/// A parsed key.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum TreeKey<'a> {
    Children(&'a str),
    Ephemeral(SessionId, &'a str),
    Multi,
    Node(Cow<'a, str>),
    Session(SessionId),
}

impl<'a> TreeKey<'a> {
    #[must_use]
    pub fn parse(key: &'a [u8]) -> Option<Self> {
        let session = |digits| u64::from_str_radix(digits, 16).ok().map(SessionId::new);
        let (kind, rest) = key.split_first()?;
        Some(match (kind, core::str::from_utf8(rest).ok()?) {
            (b'c', "") => Self::Children(ROOT),
            (b'c', path) => Self::Children(path),
            (b'e', rest) => {
                let (digits, path) = rest.split_at_checked(SESSION_DIGITS)?;
                Self::Ephemeral(session(digits)?, path)
            }
            (b'm', "") => Self::Multi,
            (b'n', "") => Self::Node(ROOT.into()),
            (b'n', rest) => Self::Node(rest.replace('\0', "/").into()),
            (b's', digits) => Self::Session(session(digits)?),
            _ => return None,
        })
    }
}

/// Returns the key of the node at `path`. An invalid path gives a key that is never written.
#[must_use]
pub fn node(path: &str) -> Vec<u8> {
    match stem(path).rsplit_once('/') {
        Some((parent, name)) => [NODES, parent.as_bytes(), b"\0", name.as_bytes()].concat(),
        None if stem(path).is_empty() => NODES.to_vec(),
        None => b"n?".to_vec(),
    }
}

/// Returns the prefix of the keys of a node's children. A child's name follows it.
#[must_use]
pub fn child_nodes(path: &str) -> Vec<u8> {
    [NODES, stem(path).as_bytes(), b"\0"].concat()
}

#[must_use]
pub fn children(path: &str) -> Vec<u8> {
    [CHILDREN, stem(path).as_bytes()].concat()
}

/// Returns the prefix of the [`children`] keys of a node's descendants.
#[must_use]
pub fn descendants_children(path: &str) -> Vec<u8> {
    [CHILDREN, stem(path).as_bytes(), b"/"].concat()
}

#[must_use]
pub fn session(id: SessionId) -> Vec<u8> {
    format!("s{:016x}", id.get()).into_bytes()
}

/// Returns the key of a session's ephemeral node, or for a part of a path, the prefix of such keys.
#[must_use]
pub fn ephemeral(id: SessionId, path: &str) -> Vec<u8> {
    format!("e{:016x}{path}", id.get()).into_bytes()
}

fn stem(path: &str) -> &str {
    if path == ROOT { "" } else { path }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn key_format_is_stable() {
        let id = SessionId::new(0xab);
        for (key, bytes, parsed) in [
            (node("/"), "n", TreeKey::Node("/".into())),
            (node("/a"), "n\0a", TreeKey::Node("/a".into())),
            (node("/a/b"), "n/a\0b", TreeKey::Node("/a/b".into())),
            (children("/"), "c", TreeKey::Children("/")),
            (children("/a/b"), "c/a/b", TreeKey::Children("/a/b")),
            (session(id), "s00000000000000ab", TreeKey::Session(id)),
            (ephemeral(id, "/a"), "e00000000000000ab/a", TreeKey::Ephemeral(id, "/a")),
        ] {
            assert_eq!(key, bytes.as_bytes());
            assert_eq!(TreeKey::parse(&key), Some(parsed));
        }
    }

    #[test]
    fn invalid_path_has_no_valid_paths_key() {
        for invalid in ["\0a", "a", "//a", "/a/", "/\0a"] {
            assert_ne!(node(invalid), node("/a"), "{invalid:?}");
        }
    }
}
