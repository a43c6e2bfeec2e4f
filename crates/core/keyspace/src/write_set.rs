//! The keys a transaction writes, so that no key is written twice in one revision.

use alloc::collections::{BTreeMap, BTreeSet};

use synod_base::{Bytes, KeyspaceId};

use crate::{Error, KeyRange};

type QualifiedKey = (KeyspaceId, Bytes);

/// The puts and deletions of operations that may run together. A put conflicts with any other write
/// of its key. Deletions may overlap, because the second has no effect.
#[derive(Clone, Debug, Default)]
pub(crate) struct WriteSet {
    puts: BTreeSet<QualifiedKey>,
    /// Disjoint deleted intervals, from start to exclusive end. `None` is unbounded.
    deletes: BTreeMap<QualifiedKey, Option<Bytes>>,
}

impl WriteSet {
    pub(crate) fn put(&mut self, keyspace: KeyspaceId, key: &Bytes) -> Result<(), Error> {
        if self.is_deleted(keyspace, key) || !self.puts.insert((keyspace, key.clone())) {
            return Err(Error::DuplicateKey);
        }
        Ok(())
    }

    pub(crate) fn delete(&mut self, keyspace: KeyspaceId, range: &KeyRange) -> Result<(), Error> {
        let (start, end) = match range {
            KeyRange::From(start) => (start.clone(), None),
            KeyRange::Key(key) => (key.clone(), Some(successor(key))),
            KeyRange::Span(start, end) if end <= start => return Ok(()),
            KeyRange::Span(start, end) => (start.clone(), Some(end.clone())),
        };
        let first_put = self.puts.range((keyspace, start.clone())..).next();
        if first_put.is_some_and(|(entry_keyspace, key)| {
            *entry_keyspace == keyspace && before_end(key, end.as_ref())
        }) {
            return Err(Error::DuplicateKey);
        }
        self.insert(keyspace, start, end);
        Ok(())
    }

    /// Merges the writes of operations that run together with these, checking for conflicts.
    pub(crate) fn merge(&mut self, other: Self) -> Result<(), Error> {
        for (keyspace, key) in &other.puts {
            if self.is_deleted(*keyspace, key) || self.puts.contains(&(*keyspace, key.clone())) {
                return Err(Error::DuplicateKey);
            }
        }
        for ((keyspace, start), end) in other.deletes {
            let range = match end {
                None => KeyRange::From(start),
                Some(end) => KeyRange::Span(start, end),
            };
            self.delete(keyspace, &range)?;
        }
        self.puts.extend(other.puts);
        Ok(())
    }

    /// Merges the writes of an alternative branch, which cannot conflict with these.
    pub(crate) fn merge_alternative(&mut self, other: Self) {
        self.puts.extend(other.puts);
        for ((keyspace, start), end) in other.deletes {
            self.insert(keyspace, start, end);
        }
    }

    fn is_deleted(&self, keyspace: KeyspaceId, key: &Bytes) -> bool {
        let last = self.deletes.range(..=(keyspace, key.clone())).next_back();
        last.is_some_and(|((entry_keyspace, _), end)| {
            *entry_keyspace == keyspace && before_end(key, end.as_ref())
        })
    }

    /// Adds a deleted interval, merging overlapping and adjacent ones.
    fn insert(&mut self, keyspace: KeyspaceId, mut start: Bytes, mut end: Option<Bytes>) {
        let touches = |from: &Bytes, to: Option<&Bytes>| to.is_none_or(|to| from <= to);
        while let Some(((entry_keyspace, from), to)) = self
            .deletes
            .range(..=(keyspace, end.clone().unwrap_or_else(|| start.clone())))
            .next_back()
            .map(|(entry_key, to)| (entry_key.clone(), to.clone()))
            && entry_keyspace == keyspace
            && touches(&start, to.as_ref())
        {
            self.deletes.remove(&(entry_keyspace, from.clone()));
            start = start.min(from);
            end = match (end, to) {
                (Some(end), Some(to)) => Some(end.max(to)),
                _ => None,
            };
        }
        if end.is_none() {
            let covered: alloc::vec::Vec<QualifiedKey> = self
                .deletes
                .range((keyspace, start.clone())..)
                .take_while(|((entry_keyspace, _), _)| *entry_keyspace == keyspace)
                .map(|(entry_key, _)| entry_key.clone())
                .collect();
            for entry_key in covered {
                self.deletes.remove(&entry_key);
            }
        }
        self.deletes.insert((keyspace, start), end);
    }
}

/// Returns the smallest key greater than `key`.
fn successor(key: &Bytes) -> Bytes {
    let mut next = key.to_vec();
    next.push(0);
    next.into()
}

fn before_end(key: &Bytes, end: Option<&Bytes>) -> bool {
    end.is_none_or(|end| key < end)
}
