//! Encodes a response of the form `{"events":[...],...}` without parsing the stored events.

use std::sync::Arc;

use synod_events::write_record_json;
use synod_store::StoredRecord;

/// An estimate of the size of the attributes that the store adds to an event.
const ADDED_BYTES: usize = 96;

pub(super) struct EventListEncoder(Vec<u8>);

impl EventListEncoder {
    pub(super) fn new() -> Self {
        Self(br#"{"events":["#.into())
    }

    /// Appends events. When the buffer grows, it also reserves space for `more` similar events, up
    /// to `bytes_max`.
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

    /// Closes the array, appends the object's remaining `members` and returns the body.
    pub(super) fn finish(self, members: &str) -> Vec<u8> {
        let mut body = self.0;
        body.pop_if(|last| *last == b',');
        body.extend_from_slice(format!("],{members}}}").as_bytes());
        body
    }
}
