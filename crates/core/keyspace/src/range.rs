//! Key ranges, and range requests and responses.

use alloc::sync::Arc;
use alloc::vec::Vec;
use core::ops::Bound;

use synod_base::{Bytes, KeyspaceId, Revision};

use crate::KeyValue;

/// A set of adjacent keys.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum KeyRange {
    /// Every key at or after this one.
    From(Bytes),
    /// Exactly this key.
    Key(Bytes),
    /// The half-open range `start..end`.
    Span(Bytes, Bytes),
}

impl KeyRange {
    #[must_use]
    pub fn all() -> Self {
        Self::From(Bytes::default())
    }

    pub fn key(key: impl Into<Bytes>) -> Self {
        Self::Key(key.into())
    }

    /// Returns the range of keys that start with `prefix`.
    pub fn prefix(prefix: impl Into<Bytes>) -> Self {
        let start = prefix.into();
        let mut end = start.to_vec();
        while let Some(last) = end.pop() {
            if let Some(next) = last.checked_add(1) {
                end.push(next);
                return Self::Span(start, end.into());
            }
        }
        Self::From(start)
    }

    /// Returns the bounds for a range query on an ordered map.
    pub(crate) fn bounds(&self) -> (Bound<&[u8]>, Bound<&[u8]>) {
        match self {
            Self::From(start) => (Bound::Included(&**start), Bound::Unbounded),
            Self::Key(only) => (Bound::Included(&**only), Bound::Included(&**only)),
            // A span that ends before it starts is empty; a map would panic.
            Self::Span(start, end) => {
                (Bound::Included(&**start), Bound::Excluded(&**end.max(start)))
            }
        }
    }

    #[must_use]
    pub fn contains(&self, key: &[u8]) -> bool {
        match self {
            Self::From(start) => key >= &**start,
            Self::Key(only) => key == &**only,
            Self::Span(start, end) => key >= &**start && key < &**end,
        }
    }
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RangeRequest {
    pub keyspace: KeyspaceId,
    pub range: KeyRange,
    /// The revision to read at; `None` for the newest.
    pub revision: Option<Revision>,
    /// Maximum number of keys to return; `None` for all.
    pub limit: Option<usize>,
    /// The order of the result; `None` for key order.
    pub sort: Option<RangeSort>,
    /// Return keys with empty values.
    pub keys_only: bool,
    pub count_only: bool,
    /// Filters applied after fetching, as in etcd: they do not change the count.
    pub filter: RevisionFilter,
}

impl RangeRequest {
    /// Creates a request for all of `range` at the newest revision, in key order.
    #[must_use]
    pub fn new(keyspace: KeyspaceId, range: KeyRange) -> Self {
        Self {
            keyspace,
            range,
            revision: None,
            limit: None,
            sort: None,
            keys_only: false,
            count_only: false,
            filter: RevisionFilter::default(),
        }
    }
}

/// An order other than by ascending key.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct RangeSort {
    pub target: SortTarget,
    pub order: SortDirection,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SortTarget {
    CreateRevision,
    Key,
    ModRevision,
    Value,
    Version,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SortDirection {
    Ascending,
    Descending,
}

/// Bounds on the revisions of returned keys; both ends inclusive.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct RevisionFilter {
    pub min_create: Option<Revision>,
    pub max_create: Option<Revision>,
    pub min_mod: Option<Revision>,
    pub max_mod: Option<Revision>,
}

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct RangeResponse {
    pub kvs: Vec<Arc<KeyValue>>,
    /// Whether the limit truncated the result.
    pub more: bool,
    /// Number of keys in the range, ignoring the limit and the filters.
    pub count: usize,
    /// The keyspace's newest revision when read.
    pub revision: Revision,
}
