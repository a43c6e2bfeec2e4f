//! Conversions between store types and etcd's messages, which use signed integers and prefixed
//! keys.

use std::sync::Arc;

use prost::{DecodeError, Message};
use synod_base::{LeaseId, LogIndex, Revision};
use synod_etcd_proto::etcdserverpb::range_request::{SortOrder, SortTarget as Target};
use synod_etcd_proto::etcdserverpb::{
    RangeRequest as EtcdRangeRequest, RangeResponse as EtcdRangeResponse,
};
use synod_etcd_proto::mvccpb;
use synod_keyspace::Error as KeyspaceError;
use synod_store::{
    Bytes, Event, KeyRange, KeyValue, KeyspaceId, RangeRequest, RangeResponse, RangeSort, SYNOD,
    SortDirection, SortTarget,
};

/// The prefix under which the keyspace is stored in etcd.
#[derive(Clone, Debug)]
pub(crate) struct KeyPrefix(Vec<u8>);

impl KeyPrefix {
    pub(crate) fn new(prefix: &str) -> Self {
        Self(prefix.as_bytes().to_vec())
    }

    pub(crate) fn key(&self, key: &[u8]) -> Vec<u8> {
        [&self.0, key].concat()
    }

    /// Returns etcd's `key` and `range_end` for a range. The end is empty for a single key.
    pub(crate) fn range(&self, range: &KeyRange) -> (Vec<u8>, Vec<u8>) {
        match range {
            KeyRange::From(start) => (self.key(start), self.end()),
            KeyRange::Key(key) => (self.key(key), Vec::new()),
            KeyRange::Span(start, end) => (self.key(start), self.key(end)),
        }
    }

    /// Returns the exclusive end of the keyspace.
    fn end(&self) -> Vec<u8> {
        match KeyRange::prefix(&self.0[..]) {
            KeyRange::Span(_, end) => end.to_vec(),
            // In etcd, a single zero byte means unbounded.
            _ => vec![0],
        }
    }

    /// Removes the prefix from `key`. Returns `None` for a key outside the keyspace.
    pub(crate) fn strip<'a>(&self, key: &'a [u8]) -> Option<&'a [u8]> {
        key.strip_prefix(&self.0[..]).filter(|key| !key.is_empty())
    }

    pub(crate) fn key_value(&self, kv: &mvccpb::KeyValue) -> Arc<KeyValue> {
        Arc::new(KeyValue {
            key: Bytes::from(self.strip(&kv.key).unwrap_or(&kv.key)),
            value: Bytes::from(&kv.value[..]),
            create_revision: revision(kv.create_revision),
            mod_revision: revision(kv.mod_revision),
            version: unsigned(kv.version),
            lease: lease(kv.lease),
        })
    }

    /// Decodes an event. etcd has a single revision sequence, so the revision serves as the log
    /// index.
    pub(crate) fn event(&self, bytes: &[u8]) -> Result<Arc<Event>, DecodeError> {
        let event = mvccpb::Event::decode(bytes)?;
        let kv = self.key_value(&event.kv.unwrap_or_default());
        let index = LogIndex::new(kv.mod_revision.get());
        let prev = event.prev_kv.as_ref().map(|prev| self.key_value(prev));
        Ok(Arc::new(Event { index, kv, prev }))
    }

    pub(crate) fn range_request(&self, request: &RangeRequest) -> EtcdRangeRequest {
        let (key, range_end) = self.range(&request.range);
        let (sort_order, sort_target) = request.sort.map_or_else(Default::default, sort);
        let bound = |revision: Option<Revision>| revision.map_or(0, signed);
        let filter = &request.filter;
        EtcdRangeRequest {
            key: key.into(),
            range_end: range_end.into(),
            revision: bound(request.revision),
            limit: request.limit.map_or(0, |limit| i64::try_from(limit).unwrap_or(i64::MAX)),
            sort_order: sort_order.into(),
            sort_target: sort_target.into(),
            keys_only: request.keys_only,
            // etcd treats a limit of 0 as unlimited.
            count_only: request.count_only || request.limit == Some(0),
            min_mod_revision: bound(filter.min_mod),
            max_mod_revision: bound(filter.max_mod),
            min_create_revision: bound(filter.min_create),
            max_create_revision: bound(filter.max_create),
            ..EtcdRangeRequest::default()
        }
    }

    /// Converts a range response. Its revision is the header's, but at least `min_revision`.
    pub(crate) fn range_response(
        &self,
        response: &EtcdRangeResponse,
        min_revision: Revision,
    ) -> RangeResponse {
        let header_revision =
            response.header.as_ref().map_or(Revision::ZERO, |h| revision(h.revision));
        RangeResponse {
            kvs: response.kvs.iter().map(|kv| self.key_value(kv)).collect(),
            more: response.more,
            count: usize::try_from(response.count).unwrap_or_default(),
            revision: min_revision.max(header_revision),
        }
    }
}

/// Rejects every keyspace except `SYNOD`.
pub(crate) fn check_keyspace(keyspace: KeyspaceId) -> Result<(), KeyspaceError> {
    if keyspace == SYNOD { Ok(()) } else { Err(KeyspaceError::UnknownKeyspace(keyspace)) }
}

pub(crate) fn check_range(range: &KeyRange) -> Result<(), KeyspaceError> {
    match range {
        KeyRange::Key(key) if key.is_empty() => Err(KeyspaceError::EmptyKey),
        _ => Ok(()),
    }
}

fn sort(sort: RangeSort) -> (SortOrder, Target) {
    let order = match sort.order {
        SortDirection::Ascending => SortOrder::Ascend,
        SortDirection::Descending => SortOrder::Descend,
    };
    let target = match sort.target {
        SortTarget::CreateRevision => Target::Create,
        SortTarget::Key => Target::Key,
        SortTarget::ModRevision => Target::Mod,
        SortTarget::Value => Target::Value,
        SortTarget::Version => Target::Version,
    };
    (order, target)
}

pub(crate) fn signed(revision: Revision) -> i64 {
    revision.get().cast_signed()
}

pub(crate) fn revision(number: i64) -> Revision {
    Revision::new(unsigned(number))
}

/// Converts one of etcd's counts, which are never negative.
pub(crate) fn unsigned(number: i64) -> u64 {
    u64::try_from(number).unwrap_or_default()
}

/// Converts a lease id. Ids are opaque, so the sign has no meaning.
pub(crate) fn lease_number(lease: LeaseId) -> i64 {
    lease.get().cast_signed()
}

pub(crate) fn lease(number: i64) -> Option<LeaseId> {
    (number != 0).then(|| LeaseId::new(number.cast_unsigned()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ranges_stay_within_prefix() {
        let prefix = KeyPrefix::new("synod/");
        let range = |range: KeyRange| {
            let (key, end) = prefix.range(&range);
            (String::from_utf8(key).unwrap(), String::from_utf8(end).unwrap())
        };
        let pair = |key: &str, end: &str| (key.to_owned(), end.to_owned());
        assert_eq!(range(KeyRange::key("a")), pair("synod/a", ""));
        assert_eq!(range(KeyRange::all()), pair("synod/", "synod0"));
        assert_eq!(range(KeyRange::prefix("a")), pair("synod/a", "synod/b"));
        assert_eq!(prefix.strip(b"synod/a"), Some(&b"a"[..]));
        assert_eq!(prefix.strip(b"other/a"), None);
    }
}
