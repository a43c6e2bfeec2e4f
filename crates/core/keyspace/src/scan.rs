//! How a range is read: at once, or part by part while writes go on.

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
    /// Whether `request` can be answered.
    pub(crate) fn check_range(&self, request: &RangeRequest) -> Result<(), Error> {
        request.range.check()?;
        request.revision.map_or(Ok(()), |revision| self.check_readable(revision))
    }

    /// Answers a request that was checked. Within a transaction, its own writes are seen.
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

/// What was found of a range so far.
#[derive(Clone, Debug, Default)]
struct RangeCollector {
    kvs: Vec<Arc<KeyValue>>,
    count: usize,
    /// The value of all keys where values are not wanted.
    empty_value: Option<Bytes>,
}

impl RangeCollector {
    /// The next key as the reader sees it.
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

/// A range that is read part by part, as it was when that began.
#[derive(Clone, Debug)]
pub struct RangeScan {
    request: RangeRequest,
    /// The state that is read.
    read_revision: Revision,
    /// The newest when it began.
    newest: Revision,
    /// The last key that was looked at.
    last: Option<Bytes>,
    collector: RangeCollector,
    /// It had to begin again, for versions that it needed were gone.
    restarted: bool,
}

impl RangeScan {
    /// The keyspace, and the first revision whose events must be [spared](Keyspaces::spare) until it is
    /// done: they hold the versions that it sees.
    #[must_use]
    pub fn required_history(&self) -> (KeyspaceId, Revision) {
        (self.request.keyspace, self.read_revision.next())
    }
}

impl Keyspaces {
    /// Begins to read a range.
    ///
    /// # Errors
    /// As for [`range`](Self::range).
    pub fn scan(&self, request: RangeRequest) -> Result<RangeScan, Error> {
        let keyspace = self.keyspace(request.keyspace)?;
        keyspace.check_range(&request)?;
        let newest = keyspace.revision;
        let read_revision = request.revision.unwrap_or(newest);
        let (last, collector) = Default::default();
        Ok(RangeScan { request, read_revision, newest, last, collector, restarted: false })
    }

    /// Looks at the next keys, `keys_max` at most. Returns `None` while there are more.
    ///
    /// Versions that it needs may be gone: in a state that came as a snapshot, or when this member held
    /// too much. Then it begins again, and the second time it is done at once.
    ///
    /// # Errors
    /// When it was to be read at a revision that is gone.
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
        let RangeScan { request, read_revision, newest, last, collector, .. } = scan;
        let after = last.take();
        let mut visited = 0;
        for (key, versions) in keyspace.index.range_after(&request.range, after.as_deref()) {
            collector.push(request, versions.at(*read_revision));
            visited += 1;
            if visited == keys_max {
                *last = Some(key.clone());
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

    /// Whether order and filters look at every key before the limit cuts.
    fn needs_all_keys(&self) -> bool {
        self.sort.is_some() || !self.filter.is_unbounded()
    }
}

impl KeyRange {
    /// Whether the range names something: a single key must not be empty.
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
