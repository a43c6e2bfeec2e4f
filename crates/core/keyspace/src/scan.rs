//! Range reads, either in one step or incrementally between writes.

use alloc::sync::Arc;
use alloc::vec::Vec;
use core::cmp::Ordering;

use synod_base::{Bytes, KeyspaceId, Revision};

use crate::keyspace::Keyspace;
use crate::{
    Error, KeyRange, KeyValue, Keyspaces, RangeRequest, RangeResponse, RangeSort, RevisionFilter,
    SortDirection, SortTarget,
};

impl Keyspace {
    /// Checks that the range is valid and the revision is readable.
    pub(crate) fn check_range(&self, request: &RangeRequest) -> Result<(), Error> {
        request.range.check()?;
        request.revision.map_or(Ok(()), |revision| self.check_readable(revision))
    }

    /// Executes a checked request. Within a transaction, it sees that transaction's writes.
    pub(crate) fn range(&self, request: &RangeRequest) -> RangeResponse {
        let newest = if self.pending.is_empty() { self.revision } else { self.pending_revision() };
        let read_revision = request.revision.unwrap_or(newest);
        let mut collector = RangeCollector::default();
        for (_, versions) in self.index.range(&request.range) {
            collector.push(request, versions.at(read_revision));
        }
        collector.into_response(request, newest)
    }
}

/// Accumulates the result of a range read.
#[derive(Clone, Debug, Default)]
struct RangeCollector {
    kvs: Vec<Arc<KeyValue>>,
    count: usize,
    /// The empty value that all `keys_only` results share.
    empty_value: Option<Bytes>,
}

impl RangeCollector {
    /// Adds the next key, given its version at the read revision.
    fn push(&mut self, request: &RangeRequest, visible: Option<&Arc<KeyValue>>) {
        let Some(kv) = visible.filter(|kv| !kv.is_tombstone()) else { return };
        let limit = request.limit.unwrap_or(usize::MAX);
        if !request.count_only && (self.count < limit || request.needs_all_keys()) {
            let kv = match request.keys_only && !request.is_sorted_by_value() {
                true => self.without_value(kv),
                false => Arc::clone(kv),
            };
            self.kvs.push(kv);
        }
        self.count += 1;
    }

    fn without_value(&mut self, kv: &KeyValue) -> Arc<KeyValue> {
        let value = self.empty_value.get_or_insert_default().clone();
        Arc::new(KeyValue { value, ..kv.clone() })
    }

    fn into_response(mut self, request: &RangeRequest, revision: Revision) -> RangeResponse {
        let (mut kvs, count) = (core::mem::take(&mut self.kvs), self.count);
        let limit = request.limit.unwrap_or(usize::MAX);
        let mut more = !request.count_only && count > limit;
        if request.needs_all_keys() && !request.count_only {
            kvs.retain(|kv| request.filter.matches(kv));
            if let Some(sort) = request.sort {
                kvs.sort_by(|a, b| sort.compare(a, b));
            }
            more = kvs.len() > limit;
            kvs.truncate(limit);
        }
        if request.keys_only && request.is_sorted_by_value() {
            kvs.iter_mut().for_each(|kv| *kv = self.without_value(kv));
        }
        RangeResponse { kvs, more, count, revision }
    }
}

/// An incremental range read at a fixed revision.
#[derive(Clone, Debug)]
pub struct RangeScan {
    request: RangeRequest,
    read_revision: Revision,
    /// The keyspace's revision when the scan started.
    newest: Revision,
    /// The last key visited.
    last_key: Option<Bytes>,
    collector: RangeCollector,
    /// Whether the scan restarted because versions that it needed were trimmed.
    restarted: bool,
}

impl RangeScan {
    /// Returns the keyspace and the first revision whose events must be
    /// [held](Keyspaces::hold_history) until the scan finishes. Those events keep the scan's
    /// versions alive.
    #[must_use]
    pub fn required_history(&self) -> (KeyspaceId, Revision) {
        (self.request.keyspace, self.read_revision.next())
    }
}

impl Keyspaces {
    /// Starts an incremental range read.
    ///
    /// # Errors
    /// Fails like [`range`](Self::range).
    pub fn scan(&self, request: RangeRequest) -> Result<RangeScan, Error> {
        let keyspace = self.keyspace(request.keyspace)?;
        keyspace.check_range(&request)?;
        let newest = keyspace.revision;
        let read_revision = request.revision.unwrap_or(newest);
        let (last_key, collector) = Default::default();
        Ok(RangeScan { request, read_revision, newest, last_key, collector, restarted: false })
    }

    /// Visits up to `keys_max` more keys. Returns `None` until the scan is complete.
    ///
    /// The scan's versions may be lost when a snapshot is installed or the hold limits are
    /// exceeded. The scan then restarts. If that happens again, it reads the whole range in one
    /// step.
    ///
    /// # Errors
    /// Fails if the requested revision is no longer available.
    pub fn continue_scan(
        &self,
        scan: &mut RangeScan,
        keys_max: usize,
    ) -> Result<Option<RangeResponse>, Error> {
        let keyspace = self.keyspace(scan.request.keyspace)?;
        if keyspace.history.floor() > scan.read_revision.next() {
            if scan.restarted {
                return self.range(&scan.request).map(Some);
            }
            *scan = RangeScan { restarted: true, ..self.scan(scan.request.clone())? };
        }
        let RangeScan { request, read_revision, newest, last_key, collector, .. } = scan;
        let after = last_key.take();
        let mut visited = 0;
        for (key, versions) in keyspace.index.range_after(&request.range, after.as_deref()) {
            collector.push(request, versions.at(*read_revision));
            visited += 1;
            if visited == keys_max {
                *last_key = Some(key.clone());
                return Ok(None);
            }
        }
        Ok(Some(core::mem::take(collector).into_response(request, *newest)))
    }
}

impl RangeRequest {
    fn is_sorted_by_value(&self) -> bool {
        self.sort.is_some_and(|sort| sort.target == SortTarget::Value)
    }

    /// Returns whether sorting or filtering must see every key before the limit applies.
    fn needs_all_keys(&self) -> bool {
        self.sort.is_some() || !self.filter.is_unbounded()
    }
}

impl KeyRange {
    /// Rejects an empty single key.
    pub(crate) fn check(&self) -> Result<(), Error> {
        match self {
            Self::Key(key) if key.is_empty() => Err(Error::EmptyKey),
            Self::From(_) | Self::Key(_) | Self::Span(..) => Ok(()),
        }
    }
}

impl RevisionFilter {
    fn is_unbounded(&self) -> bool {
        *self == Self::default()
    }

    fn matches(&self, kv: &KeyValue) -> bool {
        self.min_create.is_none_or(|min| kv.create_revision >= min)
            && self.max_create.is_none_or(|max| kv.create_revision <= max)
            && self.min_mod.is_none_or(|min| kv.mod_revision >= min)
            && self.max_mod.is_none_or(|max| kv.mod_revision <= max)
    }
}

impl RangeSort {
    fn compare(self, a: &KeyValue, b: &KeyValue) -> Ordering {
        let ascending = match self.target {
            SortTarget::CreateRevision => a.create_revision.cmp(&b.create_revision),
            SortTarget::Key => a.key.cmp(&b.key),
            SortTarget::ModRevision => a.mod_revision.cmp(&b.mod_revision),
            SortTarget::Value => a.value.cmp(&b.value),
            SortTarget::Version => a.version.cmp(&b.version),
        };
        match self.order {
            SortDirection::Ascending => ascending,
            SortDirection::Descending => ascending.reverse(),
        }
    }
}
