//! What a client knows from its answers. The world's clients decide by it, and oracles follow it,
//! so that both mean the same by "as the client's newest answer had it".

use std::collections::BTreeMap;

use synod_base::{Position, Revision};

use crate::{CallOutcome, Key, KeyRead, StoreCall};

/// What one client has learned from its own calls. Watches teach it nothing.
#[derive(Clone, Debug, Default)]
pub struct ClientKnowledge {
    newest: Revision,
    /// The newest revision that an answer about the key was of, and what the key was then.
    keys: BTreeMap<Key, (Revision, Option<KeyRead>)>,
    streams: StreamKnowledge,
}

impl ClientKnowledge {
    /// A client that knows nothing.
    #[must_use]
    pub fn new() -> Self {
        Self::default()
    }

    /// A call of the client ended.
    pub fn record(&mut self, call: &StoreCall, outcome: &CallOutcome) {
        match (call, outcome) {
            (_, CallOutcome::Appended { .. } | CallOutcome::Records { .. }) => {
                self.streams.record(call, outcome);
            }
            (_, CallOutcome::Failed(_) | CallOutcome::Lease { .. } | CallOutcome::Unknown) => (),
            (StoreCall::Get { key, .. }, CallOutcome::Seen { revision, reads }) => {
                let found = reads.iter().find(|read| read.key == *key);
                self.update_key(*key, *revision, found.copied());
            }
            // It may have read a part of the keys, or an earlier state.
            (StoreCall::GetSpan { .. }, CallOutcome::Seen { revision, .. }) => {
                self.newest = self.newest.max(*revision);
            }
            (_, CallOutcome::Seen { revision, reads }) => {
                for (seen_at, found) in &mut self.keys.values_mut() {
                    if *revision >= *seen_at {
                        (*seen_at, *found) = (*revision, None);
                    }
                }
                for read in reads {
                    self.update_key(read.key, *revision, Some(*read));
                }
                self.newest = self.newest.max(*revision);
            }
            (call, CallOutcome::Written { revision, succeeded, found }) => {
                self.newest = self.newest.max(*revision);
                self.record_write(call, *revision, *succeeded, *found);
            }
        }
    }

    /// The newest revision of any answer; zero before the first.
    #[must_use]
    pub fn newest(&self) -> Revision {
        self.newest
    }

    /// What the client's newest answer about the key said: absent, if there was none.
    #[must_use]
    pub fn last_seen(&self, key: Key) -> Option<KeyRead> {
        self.keys.get(&key).and_then(|(_, found)| *found)
    }

    /// What it knows of the streams.
    #[must_use]
    pub fn streams(&self) -> &StreamKnowledge {
        &self.streams
    }

    fn record_write(
        &mut self,
        call: &StoreCall,
        revision: Revision,
        succeeded: bool,
        found: Option<KeyRead>,
    ) {
        let written = |key, serial| {
            // The creating revision is not told to the writer, and nobody decides by it.
            Some(KeyRead { key, serial, mod_revision: revision, create_revision: Revision::ZERO })
        };
        match *call {
            StoreCall::CompareAndPut { key, .. } if !succeeded => {
                self.update_key(key, revision, found)
            }
            StoreCall::CompareAndPut { key, serial } | StoreCall::Put { key, serial } => {
                self.update_key(key, revision, written(key, serial));
            }
            StoreCall::Delete { key } => self.update_key(key, revision, None),
            StoreCall::DeleteSpan { span } => {
                span.keys().for_each(|key| self.update_key(key, revision, None))
            }
            StoreCall::PutIfSpan { key, serial, .. } if succeeded => {
                self.update_key(key, revision, written(key, serial));
            }
            StoreCall::PutBoth { first, second, serial } => {
                self.update_key(first, revision, written(first, serial));
                self.update_key(second, revision, written(second, serial));
            }
            _ => (),
        }
    }

    /// Answers of serializable reads may be older than what is known; they don't replace it.
    fn update_key(&mut self, key: Key, revision: Revision, found: Option<KeyRead>) {
        self.newest = self.newest.max(revision);
        let known = self.keys.entry(key).or_default();
        if revision >= known.0 {
            *known = (revision, found);
        }
    }
}

/// The revision that a client means by an offset from the newest that it knows. A store begins at revision 1.
#[must_use]
pub fn revision_at(newest: Revision, offset: i64) -> Revision {
    Revision::new(newest.get().saturating_add_signed(offset).max(1))
}

/// What a client has learned of the streams from its own calls.
#[derive(Clone, Debug, Default)]
pub struct StreamKnowledge {
    read_position: Position,
    streams: BTreeMap<Key, StreamCursors>,
}

/// What a client knows of one stream.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct StreamCursors {
    /// Up to where it has read the keyspace.
    pub read_position: Position,
    /// The newest revision of the stream that it has heard of.
    pub revision: Revision,
    /// Where it goes on when it reads the stream back; zero to begin at the end.
    pub backward: Position,
    /// The last record that it has read onwards.
    pub forward: Revision,
}

impl StreamKnowledge {
    /// What is known where a call needs it.
    #[must_use]
    pub fn cursors_for(&self, call: &StoreCall) -> StreamCursors {
        let stream = match call {
            StoreCall::Append { stream, .. }
            | StoreCall::ReadBack { stream, .. }
            | StoreCall::ReadStream { stream, .. } => Some(stream),
            _ => None,
        };
        let known = stream.and_then(|stream| self.streams.get(stream).copied());
        StreamCursors { read_position: self.read_position, ..known.unwrap_or_default() }
    }

    pub(crate) fn record(&mut self, call: &StoreCall, outcome: &CallOutcome) {
        match (call, outcome) {
            (StoreCall::Append { stream, .. }, CallOutcome::Appended { revision, .. }) => {
                self.update_revision(*stream, *revision);
            }
            (call, CallOutcome::Records { records, next }) => {
                for record in records {
                    self.update_revision(record.stream, record.revision);
                }
                match call {
                    StoreCall::ReadBack { stream, .. } => {
                        self.streams.entry(*stream).or_default().backward = *next;
                    }
                    StoreCall::ReadStream { stream, .. } => {
                        let forward = &mut self.streams.entry(*stream).or_default().forward;
                        *forward = records.last().map_or(*forward, |last| last.revision);
                    }
                    // A member that is behind knows of no newer ones.
                    _ => self.read_position = self.read_position.max(*next),
                }
            }
            _ => (),
        }
    }

    fn update_revision(&mut self, stream: Key, revision: Revision) {
        let known = &mut self.streams.entry(stream).or_default().revision;
        *known = revision.max(*known);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn keeps_newest_response() {
        let mut client = ClientKnowledge::new();
        assert_eq!((client.newest(), client.last_seen(1)), (Revision::ZERO, None));
        let revision = Revision::new;
        let done =
            |at| CallOutcome::Written { revision: revision(at), succeeded: true, found: None };
        client.record(&StoreCall::Put { key: 1, serial: 10 }, &done(5));
        assert_eq!(
            client.last_seen(1).map(|read| (read.serial, read.mod_revision)),
            Some((10, revision(5)))
        );

        let stale = CallOutcome::Seen { revision: revision(4), reads: vec![] };
        client.record(&StoreCall::Get { key: 1, linearizable: false }, &stale);
        assert_eq!(client.last_seen(1).map(|read| read.serial), Some(10));
        assert_eq!(client.newest(), revision(5));

        let fresh = CallOutcome::Seen { revision: revision(6), reads: vec![] };
        client.record(&StoreCall::GetAll { linearizable: true }, &fresh);
        assert_eq!((client.newest(), client.last_seen(1)), (revision(6), None));
        client.record(&StoreCall::Put { key: 1, serial: 11 }, &CallOutcome::Unknown);
        assert_eq!(client.last_seen(1), None);
    }
}
