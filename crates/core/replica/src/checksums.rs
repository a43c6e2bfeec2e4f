//! Checksums of the applied log, recorded on demand for comparison with other members.
//!
//! The checksum at an index is the digest of the state after that entry. Unlike a hash chain over the entries, it
//! survives snapshots without a change of format, and release 0.2.0 reports it too. Uncommitted entries never count.
//!
//! A peer reports its checksum at whichever index it has reached, and this member keeps applying entries meanwhile.
//! So a recording covers the entries that follow its start, and any later index that was looked up in advance.

use alloc::collections::BTreeMap;

use synod_base::{Digest, LogIndex};
use synod_keyspace::Keyspaces;

/// The number of consecutive entries that one recording covers. It bounds the cost under load.
const WINDOW_ENTRIES: usize = 1024;

/// The result of looking up the checksum at an index.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ChecksumLookup {
    Known(Digest),
    /// The entry is not applied yet. Look it up again later.
    Pending,
    /// The entry was applied outside the recording, or skipped by a snapshot.
    Unavailable,
}

#[derive(Debug, Default)]
pub(crate) struct ChecksumRecorder {
    /// `None` marks an index that is to be recorded.
    recorded: BTreeMap<LogIndex, Option<Digest>>,
    window_left: usize,
}

impl ChecksumRecorder {
    /// Starts a recording at the current state.
    pub(crate) fn start(state: &Keyspaces) -> Self {
        let mut checksums = Self { recorded: BTreeMap::new(), window_left: WINDOW_ENTRIES };
        checksums.on_applied(state);
        checksums
    }

    pub(crate) fn on_applied(&mut self, state: &Keyspaces) {
        let index = state.applied_index();
        if self.window_left > 0 || self.recorded.contains_key(&index) {
            self.window_left = self.window_left.saturating_sub(1);
            self.recorded.insert(index, Some(state.digest()));
        }
    }

    pub(crate) fn look_up(&mut self, index: LogIndex, state: &Keyspaces) -> ChecksumLookup {
        // A member that loads a snapshot reports index zero with a placeholder state.
        if index == LogIndex::ZERO {
            return ChecksumLookup::Unavailable;
        }
        if index == state.applied_index() {
            return ChecksumLookup::Known(state.digest());
        }
        match *self.recorded.entry(index).or_default() {
            Some(digest) => ChecksumLookup::Known(digest),
            None if index > state.applied_index() => ChecksumLookup::Pending,
            None => ChecksumLookup::Unavailable,
        }
    }
}

#[cfg(test)]
mod tests {
    use synod_keyspace::{Command, CommandRequest, KeyspacesConfig};

    use super::*;
    use crate::apply::noop_request;

    #[test]
    fn records_only_window_and_requested_indexes() {
        let mut state = Keyspaces::new(KeyspacesConfig::default());
        let (mut active, mut idle) = (ChecksumRecorder::start(&state), ChecksumRecorder::default());
        assert_eq!(active.look_up(LogIndex::ZERO, &state), ChecksumLookup::Unavailable);
        assert_eq!(active.look_up(LogIndex::new(1500), &state), ChecksumLookup::Pending);
        let mut model = BTreeMap::new();
        for index in 1..=2000 {
            let request = CommandRequest { command: Command::SessionOpen, ..noop_request(&state) };
            state.apply(LogIndex::new(index), &request).unwrap();
            active.on_applied(&state);
            idle.on_applied(&state);
            model.insert(index, state.digest());
        }
        assert!(idle.recorded.is_empty());
        for (index, digest) in model {
            let is_known = index < WINDOW_ENTRIES as u64 || [1500, 2000].contains(&index);
            let expected =
                if is_known { ChecksumLookup::Known(digest) } else { ChecksumLookup::Unavailable };
            assert_eq!(active.look_up(LogIndex::new(index), &state), expected, "{index}");
        }
    }
}
