//! The copy: both sides are read in the order of their keys, and what differs is written.

use std::mem::take;
use std::sync::Arc;
use std::vec;

use synod_store::{Bytes, KeyRange, KeyValue, RangeRequest, Revision, SYNOD};

use crate::side::{Side, Stop};
use crate::write::Change;
use crate::{Migration, is_ahead};

/// About how much is asked for at once, and written before more is. As many keys as etcd's own mirror reads
/// fit into an answer whatever their values are.
const PAGE_BYTES: usize = 1 << 20;
const PAGE_KEYS: usize = 100;
const PAGE_KEYS_MAX: usize = 1000;

/// Whether the key is somebody's turn in a lock or an election of etcd's clients: it is called after its
/// lease, and among its like the one that was created first has the lock.
pub(crate) fn is_turn(kv: &KeyValue) -> bool {
    kv.lease.is_some_and(|lease| kv.key.ends_with(format!("{:x}", lease.get()).as_bytes()))
}

/// Keys in their order, a page at a time.
pub(crate) struct Pages<'a> {
    side: &'a Side,
    /// What to ask for next, if anything is left.
    next: Option<RangeRequest>,
    page: vec::IntoIter<Arc<KeyValue>>,
}

impl<'a> Pages<'a> {
    /// The keys as they were at `revision`, or as they are.
    pub(crate) fn new(side: &'a Side, keys: &KeyRange, revision: Option<Revision>) -> Self {
        let all = RangeRequest::new(SYNOD, keys.clone());
        let next = Some(RangeRequest { revision, limit: Some(PAGE_KEYS), ..all });
        Self { side, next, page: Vec::new().into_iter() }
    }

    async fn peek(&mut self) -> Result<Option<&KeyValue>, Stop> {
        while self.page.as_slice().is_empty()
            && let Some(mut request) = self.next.take()
        {
            let found = self.side.page(&mut request).await?;
            if found.more {
                self.next = found.kvs.last().map(|last| after(last, size(&found.kvs), request));
            }
            self.page = found.kvs.into_iter();
        }
        Ok(self.page.as_slice().first().map(|kv| &**kv))
    }

    pub(crate) async fn next(&mut self) -> Result<Option<Arc<KeyValue>>, Stop> {
        self.peek().await?;
        Ok(self.page.next())
    }
}

fn size(kvs: &[Arc<KeyValue>]) -> usize {
    kvs.iter().map(|kv| kv.key.len() + kv.value.len()).sum()
}

/// What is asked for after a page that ended with `last` and had so many bytes.
fn after(last: &KeyValue, bytes: usize, request: RangeRequest) -> RangeRequest {
    let next = Bytes::from([&last.key[..], b"\0"].concat());
    let range = match request.range {
        KeyRange::Span(_, end) => KeyRange::Span(next, end),
        KeyRange::From(_) | KeyRange::Key(_) => KeyRange::From(next),
    };
    // As many as fit, if the next ones are like these; they may not be.
    let fitting = |limit: usize| (limit * PAGE_BYTES / bytes.max(1)).clamp(1, limit * 2);
    let limit = request.limit.map(|limit| fitting(limit).min(PAGE_KEYS_MAX));
    RangeRequest { range, limit, ..request }
}

impl Migration<'_> {
    /// Makes the target's keys what the source had at revision `at`.
    pub(crate) async fn copy(&self, at: Revision) -> Result<(), Stop> {
        let mut source = Pages::new(&self.source, &self.keys, Some(at));
        let mut target = Pages::new(&self.target, &self.keys, None);
        let (mut wanted_turns, mut turns) = (Vec::new(), Vec::new());
        let (mut gone, mut changes, mut bytes) = (Vec::new(), Vec::new(), 0);
        loop {
            let (wanted, there) = match (source.peek().await?, target.peek().await?) {
                (None, None) => break,
                (Some(wanted), Some(there)) if wanted.key == there.key => {
                    (source.page.next(), target.page.next())
                }
                (Some(wanted), there) if there.is_none_or(|there| wanted.key < there.key) => {
                    (source.page.next(), None)
                }
                _ => (None, target.page.next()),
            };
            if let Some(there) = &there {
                self.check_own(there)?;
            }
            if [&wanted, &there].into_iter().flatten().any(|kv| is_turn(kv)) {
                wanted_turns.extend(wanted);
                turns.extend(there);
                continue;
            }
            if let (Some(wanted), Some(there)) = (&wanted, &there)
                && is_same(wanted, there, at)
            {
                continue;
            }
            if let Some(there) = there.filter(|there| wanted.is_none() || is_old(there, at)) {
                bytes += there.key.len();
                gone.push(Change::Delete(there.key.clone()));
            }
            if let Some(wanted) = wanted {
                bytes += wanted.key.len() + wanted.value.len();
                changes.push(Change::Put((*wanted).clone()));
            }
            if bytes >= PAGE_BYTES {
                self.write(take(&mut gone)).await?;
                self.write(take(&mut changes)).await?;
                bytes = 0;
            }
        }
        self.write(gone).await?;
        self.write(changes).await?;
        self.copy_turns(wanted_turns, turns, at).await
    }

    /// Makes turns follow each other as at the source. Those that do so from the first one on stay; the
    /// others go, and come anew one by one.
    async fn copy_turns(
        &self,
        mut wanted: Vec<Arc<KeyValue>>,
        mut there: Vec<Arc<KeyValue>>,
        at: Revision,
    ) -> Result<(), Stop> {
        wanted.sort_by_key(|kv| kv.create_revision);
        there.sort_by_key(|kv| kv.create_revision);
        let pairs = wanted.iter().zip(&there);
        let is_right =
            |one: &KeyValue, other: &KeyValue| one.key == other.key && is_same(one, other, at);
        let stay = pairs.take_while(|(one, other)| is_right(one, other)).count();
        let gone = there[stay..].iter().map(|kv| Change::Delete(kv.key.clone()));
        self.write(gone.collect()).await?;
        for turn in &wanted[stay..] {
            self.write(vec![Change::Put((**turn).clone())]).await?;
        }
        Ok(())
    }

    /// Without `--replace` only what the migration has brought is changed. The target was empty, so
    /// anything else is of somebody who uses it already.
    fn check_own(&self, there: &KeyValue) -> Result<(), Stop> {
        if !self.options.replace && !self.seen.is_same(there) {
            self.replaces_other(there)?;
        }
        self.seen.found(&there.key, Some(there));
        Ok(())
    }

    /// Brings the leases that these changes need.
    pub(crate) async fn bring_leases(&self, changes: &mut [Change]) -> Result<(), Stop> {
        let needed = changes.iter().filter_map(Change::lease).collect();
        self.leases.bring(&needed).await?;
        for change in changes {
            if let Change::Put(kv) = change {
                // One that has ended since took the key with it: that change is yet to come.
                kv.lease = kv.lease.filter(|lease| self.leases.is_known(*lease));
            }
        }
        Ok(())
    }

    /// Makes these changes, each of another key.
    pub(crate) async fn write(&self, mut changes: Vec<Change>) -> Result<(), Stop> {
        self.mark.confirm().await?;
        self.bring_leases(&mut changes).await?;
        let count = changes.len();
        self.make(changes).await.inspect_err(|_| self.leases.forget())?;
        self.progress.wrote(count);
        Ok(())
    }
}

/// Whether the target's key need not be written.
fn is_same(wanted: &KeyValue, there: &KeyValue, at: Revision) -> bool {
    (&wanted.value, wanted.lease) == (&there.value, there.lease) && !is_old(there, at)
}

/// Whether the target's key is from before the migration. It has to come anew, since its revisions could be
/// taken for the source's.
fn is_old(there: &KeyValue, at: Revision) -> bool {
    !is_ahead(there.create_revision, at)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn pages_follow_bytes() {
        let at = Revision::new(1);
        let (key, value) = ("k".into(), "v".into());
        let (create_revision, mod_revision) = (at, at);
        let last = KeyValue { key, value, create_revision, mod_revision, version: 1, lease: None };
        let next = |limit: usize, bytes: usize| {
            let all = RangeRequest::new(SYNOD, KeyRange::From("\0".into()));
            let next = after(&last, bytes, RangeRequest { limit: Some(limit), ..all });
            assert!(matches!(next.range, KeyRange::From(start) if start[..] == *b"k\0"));
            next.limit.unwrap()
        };
        assert_eq!(next(100, 0), 200, "not at once, since the next ones may be longer");
        assert_eq!(next(800, 1000), PAGE_KEYS_MAX);
        assert_eq!(next(100, PAGE_BYTES), 100);
        assert_eq!(next(100, 10 * PAGE_BYTES), 10);
        assert_eq!(next(2, 100 * PAGE_BYTES), 1);
    }
}
