//! The order of timers that are due in the same millisecond.
//!
//! The revision of a timer's key orders requests. Within a request, each timer after the first stores its index as a
//! leading member of the event: `{"index7":null,"specversion":...}`. A 0.2.0 daemon on the same store can still publish
//! and cancel such a timer, because the key is unchanged and CloudEvents treats a null attribute as absent.

use std::sync::Arc;

use synod_store::{Bytes, KeyValue, Put, ValueChange};

use super::due_ms;

const BEFORE_INDEX: &str = r#"{"index"#;
const AFTER_INDEX: &str = r#"":null,"#;

/// Tags a [timer](super::timer_put) with its index among the timers of its transaction.
#[must_use]
pub fn with_batch_index(mut timer: Put, index: usize) -> Put {
    if index > 0
        && let ValueChange::Set(json) = &mut timer.value
    {
        *json =
            [format!("{BEFORE_INDEX}{index}{AFTER_INDEX}").as_bytes(), &json[1..]].concat().into();
    }
    timer
}

/// Returns the event of a timer without its index.
pub(crate) fn event_json(value: &Bytes) -> Bytes {
    split_index(value).map_or_else(|| value.clone(), |(_, members)| [b"{", members].concat().into())
}

/// Sorts timers by due time, then in the order in which they were accepted.
pub(super) fn sort(timers: &mut [Arc<KeyValue>]) {
    timers.sort_by_cached_key(|kv| {
        (due_ms(kv), kv.mod_revision, split_index(&kv.value).map_or(0, |(index, _)| index))
    });
}

/// Returns a timer's index and the members that follow it.
fn split_index(value: &[u8]) -> Option<(usize, &[u8])> {
    let rest = value.strip_prefix(BEFORE_INDEX.as_bytes())?;
    let (digits, rest) = rest.split_at(rest.iter().position(|byte| !byte.is_ascii_digit())?);
    let index = std::str::from_utf8(digits).ok()?.parse().ok()?;
    Some((index, rest.strip_prefix(AFTER_INDEX.as_bytes())?))
}
