//! Tracks every call of a run, with the clients' knowledge at its invocation.

use std::collections::BTreeMap;

use synod_base::{Position, Revision, Time};
use synod_record::{
    CallOutcome, ClientId, ClientKnowledge, FIRST_LOCK_KEY, Key, KeyRead, OpId, Serial, StoreCall,
    StreamCursors,
};

#[derive(Clone, Debug)]
pub(crate) struct TrackedCall {
    pub(crate) client: ClientId,
    pub(crate) call: StoreCall,
    pub(crate) invoked_at: Time,
    /// The newest revision that any client had seen at the invocation. The call must not read or
    /// write an older one.
    pub(crate) min_revision: Revision,
    /// The newest revision that the caller had seen.
    pub(crate) client_revision: Revision,
    /// For `CompareAndPut`, the version of the key that the caller expected.
    pub(crate) expected: Option<KeyRead>,
    /// The newest record that any client had seen at the invocation.
    pub(crate) min_position: Position,
    /// The caller's stream cursors.
    pub(crate) stream_cursors: StreamCursors,
    /// `None` while the call is in flight.
    pub(crate) end: Option<CallEnd>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum CallEnd {
    /// The call completed at this revision.
    Completed(Revision),
    /// The call definitely had no effect.
    Failed,
    Unknown,
}

/// All calls so far.
#[derive(Debug, Default)]
pub(crate) struct CallHistory {
    ops: BTreeMap<OpId, TrackedCall>,
    by_serial: BTreeMap<Serial, OpId>,
    clients: BTreeMap<ClientId, ClientKnowledge>,
    newest_seen_revision: Revision,
    newest_seen_position: Position,
    /// For each key, the number of deletes that may have taken effect.
    deletes: BTreeMap<Key, u64>,
}

impl CallHistory {
    pub(crate) fn on_invoked(
        &mut self,
        invoked_at: Time,
        client: ClientId,
        id: OpId,
        call: &StoreCall,
    ) {
        let expected = match call {
            StoreCall::CompareAndPut { key, .. } => {
                self.clients.get(&client).and_then(|known| known.last_seen(*key))
            }
            _ => None,
        };
        if let Some(serial) = written_serial(call) {
            self.by_serial.insert(serial, id);
        }
        for key in deleted_keys(call) {
            *self.deletes.entry(key).or_default() += 1;
        }
        let knowledge = self.clients.get(&client);
        let known = knowledge.map(ClientKnowledge::newest_revision).unwrap_or_default();
        let (min_revision, min_position, call) =
            (self.newest_seen_revision, self.newest_seen_position, call.clone());
        let stream_cursors =
            knowledge.map(|known| known.streams().cursors_for(&call)).unwrap_or_default();
        let op = TrackedCall {
            client,
            call,
            invoked_at,
            min_revision,
            client_revision: known,
            expected,
            min_position,
            stream_cursors,
            end: None,
        };
        self.ops.insert(id, op);
    }

    pub(crate) fn on_returned(&mut self, id: OpId, outcome: &CallOutcome) {
        let Some(op) = self.ops.get_mut(&id) else { return };
        let end = match outcome {
            CallOutcome::Failed(_) => CallEnd::Failed,
            CallOutcome::Appended { .. }
            | CallOutcome::Lease { .. }
            | CallOutcome::Records { .. } => CallEnd::Completed(Revision::ZERO),
            CallOutcome::Keys { revision, .. } | CallOutcome::Written { revision, .. } => {
                CallEnd::Completed(*revision)
            }
            CallOutcome::Unknown => CallEnd::Unknown,
        };
        op.end = Some(end);
        let newest_position = match outcome {
            CallOutcome::Appended { positions, .. } => positions.iter().copied().max(),
            CallOutcome::Records { records, .. } => {
                records.iter().map(|record| record.position).max()
            }
            _ => None,
        };
        self.newest_seen_position =
            self.newest_seen_position.max(newest_position.unwrap_or_default());
        if end == CallEnd::Failed {
            for key in deleted_keys(&op.call) {
                *self.deletes.entry(key).or_default() -= 1;
            }
        }
        self.clients.entry(op.client).or_default().record(&op.call, outcome);
        // A watch's response carries its start revision, which may not exist yet and so does not
        // count as seen.
        if let (CallEnd::Completed(revision), false) =
            (end, matches!(op.call, StoreCall::Watch { .. }))
        {
            self.on_seen(revision);
        }
    }

    /// Returns the newest revision that any client has seen.
    pub(crate) fn newest_seen_revision(&self) -> Revision {
        self.newest_seen_revision
    }

    /// Records that a client has seen this revision.
    pub(crate) fn on_seen(&mut self, revision: Revision) {
        self.newest_seen_revision = self.newest_seen_revision.max(revision);
    }

    pub(crate) fn get(&self, id: OpId) -> Option<&TrackedCall> {
        self.ops.get(&id)
    }

    /// Returns the call that writes this serial, if it has been invoked.
    pub(crate) fn writer(&self, serial: Serial) -> Option<(OpId, &TrackedCall)> {
        let id = *self.by_serial.get(&serial)?;
        self.ops.get(&id).map(|op| (id, op))
    }

    /// Returns the number of deletes of the key that may have taken effect.
    pub(crate) fn delete_count(&self, key: Key) -> u64 {
        self.deletes.get(&key).copied().unwrap_or_default()
    }
}

pub(crate) fn written_serial(call: &StoreCall) -> Option<Serial> {
    match call {
        StoreCall::Append { serial, .. }
        | StoreCall::PutWithLease { serial, .. }
        | StoreCall::CompareAndPut { serial, .. }
        | StoreCall::Lock { serial, .. }
        | StoreCall::Put { serial, .. }
        | StoreCall::PutBoth { serial, .. }
        | StoreCall::PutIfSpanUnchanged { serial, .. } => Some(*serial),
        _ => None,
    }
}

/// Returns the keys that a call deletes if they exist, excluding locks.
pub(crate) fn deleted_keys(call: &StoreCall) -> std::ops::Range<Key> {
    match *call {
        StoreCall::Delete { key } => key..key + 1,
        StoreCall::DeleteSpan { span } => span.keys(),
        _ => 0..0,
    }
}

/// Returns the distinct keys that a call writes.
pub(crate) fn written_keys(call: &StoreCall) -> Vec<Key> {
    match *call {
        StoreCall::CompareAndPut { key, .. }
        | StoreCall::Put { key, .. }
        | StoreCall::PutIfSpanUnchanged { key, .. } => {
            vec![key]
        }
        StoreCall::PutWithLease { key, .. } | StoreCall::Lock { key, .. } => {
            vec![FIRST_LOCK_KEY + key]
        }
        StoreCall::PutBoth { first, second, .. } if first == second => vec![first],
        StoreCall::PutBoth { first, second, .. } => vec![first, second],
        _ => Vec::new(),
    }
}
