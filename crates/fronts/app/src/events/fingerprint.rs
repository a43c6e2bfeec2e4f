//! The digest that distinguishes a retry from another request with the same `Idempotency-Key`.
//!
//! It covers the operations in their order. It omits conditions, ids, times and extension
//! attributes, which clients may compute again for each attempt.
//!
//! A request's marker holds two digests. Its body is the one of 0.2.0, which omits the values of
//! keys and hashes JSON as bytes; a 0.2.0 daemon on the same store needs exactly that body. The
//! current digest is the marker's only tag.

use synod_base::checksum;
use synod_events::{CloudEvent, json_digest};
use synod_store::{Bytes, DeleteRange, KeyRange, Op, Put, StreamRecord, ValueChange};

#[derive(Default)]
pub(super) struct RequestFingerprint {
    current: u64,
    legacy: u64,
}

impl RequestFingerprint {
    pub(super) fn add_event(&mut self, event: &CloudEvent, is_delayed: bool) {
        let operation = if is_delayed { "timer" } else { "append" };
        self.add(operation, &[event.stream().as_bytes(), event.kind().as_bytes()]);
        self.current = event.data().digest(self.current);
        self.legacy = checksum(self.legacy, event.body());
    }

    pub(super) fn add_write(&mut self, op: &Op) {
        match op {
            Op::Delete(DeleteRange { range: KeyRange::Key(key), .. }) => self.add("delete", &[key]),
            Op::Put(Put { key, value: ValueChange::Set(value), .. }) => {
                self.add("put", &[key]);
                self.current = json_digest(self.current, value);
            }
            _ => unreachable!("a request only sets or deletes single keys"),
        }
    }

    pub(super) fn add_taken(&mut self, consumer: &str, id: &str) {
        self.add("taken", &[consumer.as_bytes(), id.as_bytes()]);
    }

    fn add(&mut self, operation: &str, names: &[&[u8]]) {
        self.current = checksum(self.current, operation.as_bytes());
        for name in names {
            self.current = checksum(self.current, name);
            self.legacy = checksum(self.legacy, name);
        }
    }

    /// Returns the content of the request's marker.
    pub(super) fn to_record(&self) -> StreamRecord {
        let body = self.legacy.to_le_bytes()[..].into();
        StreamRecord { body, tags: vec![self.tag()], ..StreamRecord::default() }
    }

    /// Returns whether a stored marker belongs to the same request.
    pub(super) fn matches(&self, marker: &StreamRecord) -> bool {
        match marker.tags.first() {
            Some(tag) => *tag == self.tag(),
            None => *marker.body == self.legacy.to_le_bytes(),
        }
    }

    /// Returns the current digest as a tag. Its first byte is invalid in UTF-8, so that no query or
    /// condition can name the tag.
    fn tag(&self) -> Bytes {
        [&[0xff][..], &self.current.to_le_bytes()].concat().into()
    }
}
