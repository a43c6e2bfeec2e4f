//! What a client knows from its answers. The world's clients decide by it, and oracles follow it,
//! so that both mean the same by "as the client's newest answer had it".

use std::collections::BTreeMap;

use synod_base::{Position, Revision};

use crate::{Call, Key, Outcome, Read};

/// What one client has learned from its own calls. Watches teach it nothing.
#[derive(Clone, Debug, Default)]
pub struct Knowledge {
    newest: Revision,
    /// The newest revision that an answer about the key was of, and what the key was then.
    keys: BTreeMap<Key, (Revision, Option<Read>)>,
    streams: StreamsKnown,
}

impl Knowledge {
    /// A client that knows nothing.
    #[must_use]
    pub fn new() -> Self {
        Self::default()
    }

    /// A call of the client ended.
    pub fn learn(&mut self, call: &Call, outcome: &Outcome) {
        match (call, outcome) {
            (_, Outcome::Appended { .. } | Outcome::Records { .. }) => {
                self.streams.learn(call, outcome);
            }
            (_, Outcome::Failed(_) | Outcome::Lease { .. } | Outcome::Unknown) => (),
            (Call::Get { key, .. }, Outcome::Seen { revision, reads }) => {
                let found = reads.iter().find(|read| read.key == *key);
                self.hear(*key, *revision, found.copied());
            }
            // It may have read a part of the keys, or an earlier state.
            (Call::GetSpan { .. }, Outcome::Seen { revision, .. }) => {
                self.newest = self.newest.max(*revision);
            }
            (_, Outcome::Seen { revision, reads }) => {
                for (at, found) in &mut self.keys.values_mut() {
                    if *revision >= *at {
                        (*at, *found) = (*revision, None);
                    }
                }
                for read in reads {
                    self.hear(read.key, *revision, Some(*read));
                }
                self.newest = self.newest.max(*revision);
            }
            (call, Outcome::Written { revision, succeeded, found }) => {
                self.newest = self.newest.max(*revision);
                self.learn_write(call, *revision, *succeeded, *found);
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
    pub fn found(&self, key: Key) -> Option<Read> {
        self.keys.get(&key).and_then(|(_, found)| *found)
    }

    /// What it knows of the streams.
    #[must_use]
    pub fn streams(&self) -> &StreamsKnown {
        &self.streams
    }

    fn learn_write(&mut self, call: &Call, revision: Revision, done: bool, found: Option<Read>) {
        let written = |key, serial| {
            // The creating revision is not told to the writer, and nobody decides by it.
            Some(Read { key, serial, mod_revision: revision, create_revision: Revision::ZERO })
        };
        match *call {
            Call::CompareAndPut { key, .. } if !done => self.hear(key, revision, found),
            Call::CompareAndPut { key, serial } | Call::Put { key, serial } => {
                self.hear(key, revision, written(key, serial));
            }
            Call::Delete { key } => self.hear(key, revision, None),
            Call::DeleteSpan { span } => span.keys().for_each(|key| self.hear(key, revision, None)),
            Call::PutIfSpan { key, serial, .. } if done => {
                self.hear(key, revision, written(key, serial));
            }
            Call::PutBoth { first, second, serial } => {
                self.hear(first, revision, written(first, serial));
                self.hear(second, revision, written(second, serial));
            }
            _ => (),
        }
    }

    /// Answers of serializable reads may be older than what is known; they don't replace it.
    fn hear(&mut self, key: Key, revision: Revision, found: Option<Read>) {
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
pub struct StreamsKnown {
    read: Position,
    streams: BTreeMap<Key, StreamKnown>,
}

/// What a client knows of one stream.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct StreamKnown {
    /// Up to where it has read the keyspace.
    pub read: Position,
    /// The newest revision of the stream that it has heard of.
    pub revision: Revision,
    /// Where it goes on when it reads the stream back; zero to begin at the end.
    pub back: Position,
    /// The last record that it has read onwards.
    pub on: Revision,
}

impl StreamsKnown {
    /// What is known where a call needs it.
    #[must_use]
    pub fn about(&self, call: &Call) -> StreamKnown {
        let stream = match call {
            Call::Append { stream, .. }
            | Call::ReadBack { stream, .. }
            | Call::ReadStream { stream, .. } => Some(stream),
            _ => None,
        };
        let known = stream.and_then(|stream| self.streams.get(stream).copied());
        StreamKnown { read: self.read, ..known.unwrap_or_default() }
    }

    pub(crate) fn learn(&mut self, call: &Call, outcome: &Outcome) {
        match (call, outcome) {
            (Call::Append { stream, .. }, Outcome::Appended { revision, .. }) => {
                self.hear(*stream, *revision);
            }
            (call, Outcome::Records { records, next }) => {
                for record in records {
                    self.hear(record.stream, record.revision);
                }
                match call {
                    Call::ReadBack { stream, .. } => {
                        self.streams.entry(*stream).or_default().back = *next;
                    }
                    Call::ReadStream { stream, .. } => {
                        let on = &mut self.streams.entry(*stream).or_default().on;
                        *on = records.last().map_or(*on, |last| last.revision);
                    }
                    // A member that is behind knows of no newer ones.
                    _ => self.read = self.read.max(*next),
                }
            }
            _ => (),
        }
    }

    fn hear(&mut self, stream: Key, revision: Revision) {
        let known = &mut self.streams.entry(stream).or_default().revision;
        *known = revision.max(*known);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn newer_answers_replace_older_ones_and_older_ones_nothing() {
        let mut client = Knowledge::new();
        assert_eq!((client.newest(), client.found(1)), (Revision::ZERO, None));
        let revision = Revision::new;
        let done = |at| Outcome::Written { revision: revision(at), succeeded: true, found: None };
        client.learn(&Call::Put { key: 1, serial: 10 }, &done(5));
        assert_eq!(
            client.found(1).map(|read| (read.serial, read.mod_revision)),
            Some((10, revision(5)))
        );

        let stale = Outcome::Seen { revision: revision(4), reads: vec![] };
        client.learn(&Call::Get { key: 1, linearizable: false }, &stale);
        assert_eq!(client.found(1).map(|read| read.serial), Some(10));
        assert_eq!(client.newest(), revision(5));

        let fresh = Outcome::Seen { revision: revision(6), reads: vec![] };
        client.learn(&Call::GetAll { linearizable: true }, &fresh);
        assert_eq!((client.newest(), client.found(1)), (revision(6), None));
        client.learn(&Call::Put { key: 1, serial: 11 }, &Outcome::Unknown);
        assert_eq!(client.found(1), None);
    }
}
