//! Checks etcd's watch guarantees (etcd v3 API, Watch). Most bugs found by etcd's robustness tests
//! broke one of them.
//!
//! - Ordered: revisions increase within and across batches.
//! - Unique: no event is repeated or precedes the watch's start.
//! - Atomic: all events of a revision arrive in one batch.
//! - Reliable: every change to a watched key arrives, and no others. A watcher that falls behind
//!   compaction gets an error.
//! - Resumable: a watch that resumes on another member misses and repeats nothing.
//! - Fresh: a watch from "now" starts after every revision seen before its request.

use std::collections::BTreeMap;
use std::sync::Arc;

use synod_base::Revision;
use synod_keyspace::Event;
use synod_record::{
    ClientId, KeyRead, KeySpan, Observation, StoreCall, decode_serial, key_name, parse_key,
};

use crate::oracle::{Oracle, OracleContext, OracleError};
use crate::serial::describe_read;
use crate::truth::RevisionChange;

/// A keyspace starts at revision 1, without an event.
const FIRST_EVENT_REVISION: Revision = Revision::new(2);

#[derive(Debug, Default)]
pub(crate) struct WatchOracle {
    /// The first revision that each watcher has not seen.
    next_revisions: BTreeMap<ClientId, Revision>,
    /// For each pending watch from "now", the newest revision seen before its request.
    seen_before_request: BTreeMap<ClientId, Revision>,
    /// The watched keys of each client; `None` for all.
    spans: BTreeMap<ClientId, Option<KeySpan>>,
}

impl Oracle for WatchOracle {
    const NAME: &'static str = "watch";

    fn observe(
        &mut self,
        cx: &OracleContext<'_>,
        observation: &Observation<'_>,
    ) -> Result<(), OracleError> {
        match *observation {
            Observation::Invoked { client, call: StoreCall::Watch { span, .. }, .. } => {
                self.spans.insert(client, *span);
                Ok(())
            }
            Observation::WatchFrom { client, from } => {
                self.seen_before_request.remove(&client);
                self.next_revisions.insert(client, from);
                Ok(())
            }
            Observation::WatchNow { client } => {
                self.next_revisions.remove(&client);
                self.seen_before_request.insert(client, cx.calls.newest_seen_revision());
                Ok(())
            }
            Observation::WatchOpened { client, start } => {
                self.next_revisions.insert(client, start);
                match self.seen_before_request.remove(&client) {
                    Some(newest_seen) if start <= newest_seen => {
                        let message = format!(
                            "the watch of c{client} from now on begins at revision {start}, but \
                             {newest_seen} had been seen before the call"
                        );
                        Err(OracleError::client(client, message))
                    }
                    _ => Ok(()),
                }
            }
            Observation::WatchBatch { client, events, revision } => {
                self.check_batch(cx, client, events, revision)
            }
            Observation::WatchCompacted { client, compacted } => {
                self.check_compacted(cx, client, compacted)
            }
            _ => Ok(()),
        }
    }
}

impl WatchOracle {
    fn check_batch(
        &mut self,
        cx: &OracleContext<'_>,
        client: ClientId,
        events: &[Arc<Event>],
        revision: Revision,
    ) -> Result<(), OracleError> {
        let fail = |message: String| {
            Err(OracleError::client(client, format!("the watch of c{client}: {message}")))
        };
        let Some(next) = self.next_revisions.get_mut(&client) else {
            return fail(format!("a batch up to revision {revision} before it started"));
        };
        *next = (*next).max(FIRST_EVENT_REVISION);
        let span = self.spans.get(&client).copied().flatten();
        for revision_events in events.chunk_by(|a, b| a.kv.mod_revision == b.kv.mod_revision) {
            let event_revision = revision_events[0].kv.mod_revision;
            if event_revision < *next {
                return fail(format!(
                    "revision {event_revision} comes after revision {next} was due"
                ));
            }
            *next = first_watched_revision(cx, span, *next, event_revision);
            if event_revision > *next {
                return fail(format!("revision {next} is missing, {event_revision} came"));
            }
            *next = event_revision.next();
            check_events(cx, span, event_revision, revision_events).or_else(fail)?;
        }
        *next = first_watched_revision(cx, span, *next, revision.next());
        if revision.next() != *next {
            return fail(format!(
                "a batch claims that all revisions up to {revision} were delivered, but {next} \
                 was not"
            ));
        }
        Ok(())
    }

    /// Checks that the compaction revision is ahead of the watcher, but not of the store.
    fn check_compacted(
        &mut self,
        cx: &OracleContext<'_>,
        client: ClientId,
        compacted: Revision,
    ) -> Result<(), OracleError> {
        let next = self.next_revisions.remove(&client).unwrap_or_default();
        let newest = cx.truth.newest();
        if compacted <= next {
            let message = format!(
                "the watch of c{client} got a compaction error for revisions below {compacted}, \
                 but it only wanted {next} and later"
            );
            return Err(OracleError::client(client, message));
        }
        if cx.truth.is_authoritative() && compacted > newest {
            let message =
                format!("c{client} got a compaction error at {compacted}, ahead of {newest}");
            return Err(OracleError::client(client, message));
        }
        Ok(())
    }
}

/// Returns the first revision from `next` on that is known to change a watched key, or else
/// `until`. Without a span, every revision qualifies.
fn first_watched_revision(
    cx: &OracleContext<'_>,
    span: Option<KeySpan>,
    mut next: Revision,
    until: Revision,
) -> Revision {
    let Some(span) = span else { return next };
    let changes_watched_key =
        |change: &RevisionChange| change.events.iter().any(|event| span.contains(event.key));
    while next < until && !cx.truth.change(next).is_some_and(changes_watched_key) {
        next = next.next();
    }
    next
}

/// Compares the delivered events of one revision with the ground truth.
fn check_events(
    cx: &OracleContext<'_>,
    span: Option<KeySpan>,
    revision: Revision,
    events: &[Arc<Event>],
) -> Result<(), String> {
    if let Some(duplicate) = duplicate_key(events) {
        return Err(format!("revision {revision} has two events of {duplicate}"));
    }
    if revision > cx.truth.newest() {
        return if cx.truth.is_authoritative() {
            Err(format!("revision {revision} came, but no member is past {}", cx.truth.newest()))
        } else {
            Ok(())
        };
    }
    if let Some(change) = cx.truth.change(revision) {
        let delivered = RevisionChange::from_events(revision, events);
        let mut expected = change.clone();
        expected.events.retain(|event| span.is_none_or(|span| span.contains(event.key)));
        if delivered != expected {
            return Err(format!(
                "revision {revision} came as {}, expected {}",
                describe_change(&delivered),
                describe_change(&expected)
            ));
        }
    }
    let before = Revision::new(revision.get() - 1);
    if !cx.truth.is_known(before) {
        return Ok(());
    }
    for event in events {
        // The previous version may be missing after compaction, but must never be wrong.
        let (Some(prev), Some(key)) = (&event.prev, parse_key(&event.kv.key)) else { continue };
        let reported = KeyRead {
            key,
            serial: decode_serial(&prev.value).unwrap_or(u64::MAX),
            mod_revision: prev.mod_revision,
            create_revision: prev.create_revision,
        };
        let truth = cx.truth.get(key, before);
        if truth != Some(reported) {
            return Err(format!(
                "revision {revision} came with {} as its previous version, expected {}",
                describe_read(Some(&reported)),
                describe_read(truth.as_ref())
            ));
        }
    }
    Ok(())
}

fn duplicate_key(events: &[Arc<Event>]) -> Option<String> {
    let mut keys: Vec<&[u8]> = events.iter().map(|event| &*event.kv.key).collect();
    keys.sort_unstable();
    let duplicate = keys.windows(2).find(|pair| pair[0] == pair[1])?;
    Some(String::from_utf8_lossy(duplicate[0]).into_owned())
}

fn describe_change(change: &RevisionChange) -> String {
    if change.events.is_empty() {
        return String::from("nothing");
    }
    let events = change.events.iter().map(|event| match event.serial {
        Some(serial) => {
            format!("{}=#{serial} (created at {})", key_name(event.key), event.create_revision)
        }
        None => format!("{} deleted", key_name(event.key)),
    });
    events.collect::<Vec<_>>().join(", ")
}
