//! Paged event reads, for watchers that cannot trust a single member's stream.

use alloc::vec::Vec;

use synod_base::{KeyspaceId, Revision};
use synod_keyspace::{Error, Event, KeyRange, Keyspaces, PollBudget};

use crate::budget::event_size;
use crate::call::CallResult;

/// A page ends with the event that reaches this size, even in the middle of a revision.
const PAGE_BYTES: usize = 1 << 20;

/// Maximum number of events that a poll scans, excluding those of its last revision.
const SCANNED_MAX: u64 = 10_000;

/// Returns one page of events starting at `from`, omitting the first `skip`, and the approximate
/// number of events scanned.
pub(crate) fn read_page(
    keyspaces: &Keyspaces,
    (keyspace, range): (KeyspaceId, KeyRange),
    from: Option<Revision>,
    skip: u32,
) -> Result<(CallResult, usize), Error> {
    let mut cursor = keyspaces.watch(keyspace, range, from)?;
    let first_revision = cursor.next;
    let poll = keyspaces.poll(&mut cursor, PollBudget::default())?;
    let scanned = poll.revision.next().get().saturating_sub(first_revision.get()).min(SCANNED_MAX);
    let rest = poll.events.get(skip as usize..).unwrap_or_default();
    let (mut events, mut bytes) = (Vec::new(), 0);
    for event in rest {
        if bytes >= PAGE_BYTES {
            break;
        }
        bytes += event_size(event);
        events.push(Event::clone(event));
    }
    let (revision, is_caught_up) = match rest.get(events.len()) {
        Some(first_omitted) => (Revision::new(first_omitted.kv.mod_revision.get() - 1), false),
        None => (poll.revision, poll.caught_up),
    };
    Ok((
        CallResult::Events { events, revision, is_caught_up },
        poll.events.len() + scanned as usize,
    ))
}
