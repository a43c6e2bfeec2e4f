//! Events as the body of an answer: `{"events":[...],MORE}`. What the store has is written as it is.

use std::sync::Arc;

use synod_events::write_record_json;
use synod_store::StoredRecord;

/// What the store adds to an event at most, about.
const ADDED_BYTES: usize = 96;

/// A body being written.
pub(super) struct EventListEncoder(Vec<u8>);

impl EventListEncoder {
    pub(super) fn new() -> Self {
        Self(br#"{"events":["#.into())
    }

    /// Adds events. Room is made at once for `more` like them, up to `bytes_max`.
    pub(super) fn add(&mut self, events: &[Arc<StoredRecord>], more: usize, bytes_max: usize) {
        let body = &mut self.0;
        let bytes: usize = events.iter().map(|event| event.record.body.len() + ADDED_BYTES).sum();
        if body.capacity() < body.len() + bytes {
            body.reserve(bytes + (bytes / events.len() * more).min(bytes_max) + ADDED_BYTES);
        }
        for event in events {
            if write_record_json(event, body) {
                body.push(b',');
            }
        }
    }

    /// Ends it with further members of the object.
    pub(super) fn finish(self, members: &str) -> Vec<u8> {
        let mut body = self.0;
        body.pop_if(|last| *last == b',');
        body.extend_from_slice(format!("],{members}}}").as_bytes());
        body
    }
}
