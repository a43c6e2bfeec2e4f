//! Converts between events and store records.
//!
//! A record's body is the event as JSON, without the attributes that the store assigns: the
//! position, the revision in the stream, and the time if the publisher set none. These are added on
//! reading.

use std::fmt::Display;
use std::io::Write;
use std::time::{Duration, UNIX_EPOCH};

use synod_store::{Bytes, StoredRecord, StreamRecord};

use super::json::{JSON_PREFIX, TIME_KEY};
use super::{AttributeValue, CloudEvent, InvalidEventError};

/// Attributes that the store assigns. A publisher's values refer to another record, so they are
/// dropped.
const STORE_ASSIGNED: [&str; 2] = ["position", "revision"];

/// The store rejects a record with more tags.
const TAGS_MAX: usize = 16;

impl CloudEvent {
    /// Returns the record to append to [`stream`](Self::stream).
    #[must_use]
    pub fn to_record(&self) -> StreamRecord {
        let mut body = Vec::with_capacity(256 + self.body().len());
        self.write_json(&mut body, |name| !STORE_ASSIGNED.contains(&name));
        let mut tags: Vec<Bytes> = self.subject().map(Bytes::from).into_iter().collect();
        let [words, correlation] = ["tags", "correlationid"].map(|name| self.attribute(name));
        let words = words.as_deref().unwrap_or_default().split(',').map(str::trim);
        for tag in words.chain(correlation.as_deref()) {
            if tags.len() > TAGS_MAX {
                // The record will be rejected, and deduplicating the rest would take quadratic time.
                break;
            }
            if !tag.is_empty() && tags.iter().all(|existing| **existing != *tag.as_bytes()) {
                tags.push(tag.into());
            }
        }
        let dedup_key = [self.source().as_bytes(), &[0], self.id().as_bytes()].concat();
        StreamRecord {
            kind: self.kind().into(),
            tags,
            dedup_key: Some(dedup_key.into()),
            body: body.into(),
        }
    }

    /// Parses the event in a record, and adds `position`, `revision` and `time`.
    ///
    /// # Errors
    /// Fails if the record is not an event.
    pub fn from_record(stored: &StoredRecord) -> Result<Self, InvalidEventError> {
        let mut event = Self::from_json(&stored.record.body)?;
        if event.value("time").is_none() {
            event
                .attributes
                .push(("time".into(), AttributeValue::from(format_time(stored).to_string())));
        }
        for (name, number) in
            STORE_ASSIGNED.into_iter().zip([stored.position.get(), stored.revision.get()])
        {
            event.attributes.push((name.into(), AttributeValue::from(number.to_string())));
        }
        Ok(event)
    }
}

/// Writes a record's event as JSON with the store-assigned attributes, without parsing it. Writes
/// nothing and returns false if the record is not an event.
pub fn write_record_json(stored: &StoredRecord, out: &mut Vec<u8>) -> bool {
    let Some(rest) = stored.record.body.strip_prefix(JSON_PREFIX.as_bytes()) else {
        return false;
    };
    out.extend_from_slice(JSON_PREFIX.as_bytes());
    if !rest.starts_with(TIME_KEY.as_bytes()) {
        write!(out, r#"{TIME_KEY}"{}""#, format_time(stored)).expect("writing to a Vec succeeds");
    }
    let (position, revision) = (stored.position.get(), stored.revision.get());
    write!(out, r#","position":"{position}","revision":"{revision}""#)
        .expect("writing to a Vec succeeds");
    out.extend_from_slice(rest);
    true
}

/// Formats the record's time with microseconds, because some clients cannot parse more digits.
fn format_time(stored: &StoredRecord) -> impl Display {
    let time = UNIX_EPOCH + Duration::from_nanos(stored.time.as_nanos());
    humantime::format_rfc3339_micros(time)
}
