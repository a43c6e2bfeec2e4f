//! Copies keys by scanning both clusters in key order and writing the differences.

use std::mem::take;
use std::sync::Arc;
use std::vec;

use synod_store::{Bytes, KeyRange, KeyValue, RangeRequest, Revision, SYNOD};

use crate::client::{MigrationClient, MigrationError};
use crate::write::KeyChange;
use crate::{Migration, is_ahead};

/// The approximate size of a page that is read or written at once. [`PAGE_KEYS_MAX`] is the page
/// size of etcd's own mirror tool, which fits into a response whatever the values.
const PAGE_BYTES: usize = 1 << 20;
const FIRST_PAGE_KEYS: usize = 100;
const PAGE_KEYS_MAX: usize = 1000;

/// Returns whether a key is an entry in a lock or election queue. Such keys end in their lease id,
/// and the oldest one holds the lock.
pub(crate) fn is_lock_key(kv: &KeyValue) -> bool {
    kv.lease.is_some_and(|lease| kv.key.ends_with(format!("{:x}", lease.get()).as_bytes()))
}

/// Reads a range in key order, a page at a time.
pub(crate) struct KeyScanner<'a> {
    cluster: &'a MigrationClient,
    /// `None` after the last page.
    next_request: Option<RangeRequest>,
    page: vec::IntoIter<Arc<KeyValue>>,
}

impl<'a> KeyScanner<'a> {
    /// Scans `keys` at `revision`, or else in their current state.
    pub(crate) fn new(
        cluster: &'a MigrationClient,
        keys: &KeyRange,
        revision: Option<Revision>,
    ) -> Self {
        let all = RangeRequest::new(SYNOD, keys.clone());
        let next_request = Some(RangeRequest { revision, limit: Some(FIRST_PAGE_KEYS), ..all });
        Self { cluster, next_request, page: Vec::new().into_iter() }
    }

    async fn peek(&mut self) -> Result<Option<&KeyValue>, MigrationError> {
        while self.page.as_slice().is_empty()
            && let Some(mut request) = self.next_request.take()
        {
            let found = self.cluster.page(&mut request).await?;
            if found.more {
                self.next_request = found
                    .kvs
                    .last()
                    .map(|last| next_page_request(last, total_bytes(&found.kvs), request));
            }
            self.page = found.kvs.into_iter();
        }
        Ok(self.page.as_slice().first().map(|kv| &**kv))
    }

    pub(crate) async fn next(&mut self) -> Result<Option<Arc<KeyValue>>, MigrationError> {
        self.peek().await?;
        Ok(self.page.next())
    }
}

fn total_bytes(kvs: &[Arc<KeyValue>]) -> usize {
    kvs.iter().map(|kv| kv.key.len() + kv.value.len()).sum()
}

/// Returns the request that follows a page of `bytes` bytes that ended with `last`.
fn next_page_request(last: &KeyValue, bytes: usize, request: RangeRequest) -> RangeRequest {
    let next = Bytes::from([&last.key[..], b"\0"].concat());
    let range = match request.range {
        KeyRange::Span(_, end) => KeyRange::Span(next, end),
        KeyRange::From(_) | KeyRange::Key(_) => KeyRange::From(next),
    };
    // Estimate the limit from this page, but at most double it, because later values may be larger.
    let fitting = |limit: usize| (limit * PAGE_BYTES / bytes.max(1)).clamp(1, limit * 2);
    let limit = request.limit.map(|limit| fitting(limit).min(PAGE_KEYS_MAX));
    RangeRequest { range, limit, ..request }
}

impl Migration<'_> {
    /// Makes the target's keys equal to the source's at `source_revision`.
    pub(crate) async fn copy(&self, source_revision: Revision) -> Result<(), MigrationError> {
        let mut source = KeyScanner::new(&self.source, &self.keys, Some(source_revision));
        let mut target = KeyScanner::new(&self.target, &self.keys, None);
        let (mut desired_locks, mut existing_locks) = (Vec::new(), Vec::new());
        let (mut deletes, mut changes, mut bytes) = (Vec::new(), Vec::new(), 0);
        loop {
            let (desired, existing) = match (source.peek().await?, target.peek().await?) {
                (None, None) => break,
                (Some(desired), Some(existing)) if desired.key == existing.key => {
                    (source.page.next(), target.page.next())
                }
                (Some(desired), existing)
                    if existing.is_none_or(|existing| desired.key < existing.key) =>
                {
                    (source.page.next(), None)
                }
                _ => (None, target.page.next()),
            };
            if let Some(existing) = &existing {
                self.check_ownership(existing)?;
            }
            if [&desired, &existing].into_iter().flatten().any(|kv| is_lock_key(kv)) {
                desired_locks.extend(desired);
                existing_locks.extend(existing);
                continue;
            }
            if let (Some(desired), Some(existing)) = (&desired, &existing)
                && is_up_to_date(desired, existing, source_revision)
            {
                continue;
            }
            if let Some(existing) = existing.filter(|existing| {
                desired.is_none() || predates_migration(existing, source_revision)
            }) {
                bytes += existing.key.len();
                deletes.push(KeyChange::Delete(existing.key.clone()));
            }
            if let Some(desired) = desired {
                bytes += desired.key.len() + desired.value.len();
                changes.push(KeyChange::Put((*desired).clone()));
            }
            if bytes >= PAGE_BYTES {
                self.write(take(&mut deletes)).await?;
                self.write(take(&mut changes)).await?;
                bytes = 0;
            }
        }
        self.write(deletes).await?;
        self.write(changes).await?;
        self.copy_lock_keys(desired_locks, existing_locks, source_revision).await
    }

    /// Copies lock keys in their order of creation. The leading keys that already match are kept.
    /// The rest are deleted and recreated one by one.
    async fn copy_lock_keys(
        &self,
        mut desired: Vec<Arc<KeyValue>>,
        mut existing: Vec<Arc<KeyValue>>,
        source_revision: Revision,
    ) -> Result<(), MigrationError> {
        desired.sort_by_key(|kv| kv.create_revision);
        existing.sort_by_key(|kv| kv.create_revision);
        let pairs = desired.iter().zip(&existing);
        let matches = |one: &KeyValue, other: &KeyValue| {
            one.key == other.key && is_up_to_date(one, other, source_revision)
        };
        let kept_count = pairs.take_while(|(one, other)| matches(one, other)).count();
        let deletes = existing[kept_count..].iter().map(|kv| KeyChange::Delete(kv.key.clone()));
        self.write(deletes.collect()).await?;
        for entry in &desired[kept_count..] {
            self.write(vec![KeyChange::Put((**entry).clone())]).await?;
        }
        Ok(())
    }

    /// Records a target key. Without `--replace`, fails if the migration did not write it: the
    /// target started empty, so another client must be using it.
    fn check_ownership(&self, existing: &KeyValue) -> Result<(), MigrationError> {
        if !self.options.replace && !self.known_revisions.is_unchanged(existing) {
            self.on_conflicting_write(existing)?;
        }
        self.known_revisions.record_state(&existing.key, Some(existing));
        Ok(())
    }

    /// Copies the leases that `changes` need to the target.
    pub(crate) async fn copy_leases(
        &self,
        changes: &mut [KeyChange],
    ) -> Result<(), MigrationError> {
        let needed = changes.iter().filter_map(KeyChange::lease).collect();
        self.leases.copy(&needed).await?;
        for change in changes {
            if let KeyChange::Put(kv) = change {
                // Write the key without its lease if that no longer exists at the source. The key's
                // deletion is replayed later.
                kv.lease = kv.lease.filter(|lease| self.leases.is_copied(*lease));
            }
        }
        Ok(())
    }

    /// Writes `changes`, whose keys must be distinct.
    pub(crate) async fn write(&self, mut changes: Vec<KeyChange>) -> Result<(), MigrationError> {
        self.lock.confirm().await?;
        self.copy_leases(&mut changes).await?;
        let count = changes.len();
        self.commit_all(changes).await.inspect_err(|_| self.leases.reset())?;
        self.progress.add_written(count);
        Ok(())
    }
}

/// Returns whether the target's key needs no write.
fn is_up_to_date(desired: &KeyValue, existing: &KeyValue, source_revision: Revision) -> bool {
    (&desired.value, desired.lease) == (&existing.value, existing.lease)
        && !predates_migration(existing, source_revision)
}

/// Returns whether a target key predates the migration. It must then be recreated, because its
/// revisions could be mistaken for the source's.
fn predates_migration(existing: &KeyValue, source_revision: Revision) -> bool {
    !is_ahead(existing.create_revision, source_revision)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn page_limit_adapts_to_value_size() {
        let revision = Revision::new(1);
        let (key, value) = ("k".into(), "v".into());
        let (create_revision, mod_revision) = (revision, revision);
        let last = KeyValue { key, value, create_revision, mod_revision, version: 1, lease: None };
        let next = |limit: usize, bytes: usize| {
            let all = RangeRequest::new(SYNOD, KeyRange::From("\0".into()));
            let next = next_page_request(&last, bytes, RangeRequest { limit: Some(limit), ..all });
            assert!(matches!(next.range, KeyRange::From(start) if start[..] == *b"k\0"));
            next.limit.unwrap()
        };
        assert_eq!(next(100, 0), 200, "the limit at most doubles");
        assert_eq!(next(800, 1000), PAGE_KEYS_MAX);
        assert_eq!(next(100, PAGE_BYTES), 100);
        assert_eq!(next(100, 10 * PAGE_BYTES), 10);
        assert_eq!(next(2, 100 * PAGE_BYTES), 1);
    }
}
