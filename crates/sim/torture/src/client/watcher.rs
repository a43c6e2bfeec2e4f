//! Watchers that resume from their last revision on another member when their stream fails.

use std::time::Duration;

use prost::Message;
use synod_base::Xoshiro256;
use synod_etcd_proto::etcdserverpb::WatchCreateRequest;
use synod_etcd_proto::mvccpb::Event;
use synod_store::{KeyRange, Revision};

use crate::client::etcd::{self, connect, revision};
use crate::client::load::RoundContext;
use crate::client::native::{self, PbftClients};
use crate::client::watch_stream::EtcdWatchStream;
use crate::history::{KeyVersion, WatchRecord};

/// Writes are continuous, so a stream that is idle for this long is abandoned.
const IDLE_TIMEOUT: Duration = Duration::from_secs(3);

#[derive(Clone, Copy, Debug)]
pub(crate) struct WatcherBehavior {
    /// Delay after each batch until the round is over.
    pub(crate) batch_delay: Duration,
    /// Whether to reconnect to another member at random intervals.
    pub(crate) switches_members: bool,
}

/// Watches over the etcd API until the round's last revision arrives.
pub(crate) async fn run_etcd(
    mut record: WatchRecord,
    members: Vec<String>,
    mut index: usize,
    behavior: WatcherBehavior,
    mut rng: Xoshiro256,
    round: RoundContext,
) -> WatchRecord {
    while !round.is_watch_done(&record) {
        index += 1;
        let Ok(Ok(mut stream)) = tokio::time::timeout(
            IDLE_TIMEOUT,
            EtcdWatchStream::open(
                create_request(&record),
                connect(&members[index % members.len()]),
            ),
        )
        .await
        else {
            tokio::time::sleep(Duration::from_millis(50)).await;
            continue;
        };
        let lifetime = match behavior.switches_members {
            true => Duration::from_millis(200 + rng.below(5_000)),
            false => Duration::MAX,
        };
        // Cancel safe: received events are already recorded, and the next member resends those in
        // flight.
        let _ = tokio::time::timeout(
            lifetime,
            record_responses(&mut stream, &mut record, behavior, &round),
        )
        .await;
        record.resumed += 1;
    }
    record
}

/// Builds a request that resumes the watch.
fn create_request(record: &WatchRecord) -> WatchCreateRequest {
    WatchCreateRequest {
        key: record.range.0.clone().into(),
        range_end: record.range.1.clone().into(),
        start_revision: next_revision(record).cast_signed(),
        ..WatchCreateRequest::default()
    }
}

/// Returns the first revision that has not been received.
fn next_revision(record: &WatchRecord) -> u64 {
    let after_events = record.arrivals.last().map_or(0, |(_, revision)| revision + 1);
    let after_bookmarks = record.bookmarks.last().map_or(0, |(revision, _)| revision + 1);
    record.from.max(after_events).max(after_bookmarks)
}

/// Records responses until the stream ends, times out or reaches the last revision.
async fn record_responses(
    stream: &mut EtcdWatchStream,
    record: &mut WatchRecord,
    behavior: WatcherBehavior,
    round: &RoundContext,
) {
    while !round.is_watch_done(record) {
        let Ok(Ok(Some(response))) = tokio::time::timeout(IDLE_TIMEOUT, stream.message()).await
        else {
            return;
        };
        if response.canceled {
            return;
        }
        if response.events.is_empty() {
            let header_revision = revision(response.header.as_ref());
            match response.created {
                true if record.from == 0 => record.from = header_revision + 1,
                true => (),
                false => record.bookmarks.push((header_revision, record.events.len())),
            }
            continue;
        }
        let events = response.events.into_iter().map(|event| decode(&event));
        record_batch(record, events, round);
        if !round.is_over() {
            tokio::time::sleep(behavior.batch_delay).await;
        }
    }
}

fn decode(event: &[u8]) -> KeyVersion {
    let event = Event::decode(event).expect("valid watch event");
    etcd::key_version(&event.kv.unwrap_or_default())
}

fn record_batch(
    record: &mut WatchRecord,
    events: impl Iterator<Item = KeyVersion>,
    round: &RoundContext,
) {
    record.events.extend(events);
    let last = record.events.last().map_or(0, |event| event.modified);
    record.arrivals.push((round.clock.now(), last));
}

/// Watches over the native protocol, whose client resumes by itself.
pub(crate) async fn run_native(
    mut record: WatchRecord,
    members: Vec<String>,
    pbft: Option<PbftClients>,
    round: RoundContext,
) -> WatchRecord {
    while !round.is_watch_done(&record) {
        let client = native::NativeLoadClient::connect(&members, pbft.as_ref()).await;
        let (from, range_end) = record.range.clone();
        let request = synod_store::WatchRequest {
            keyspace: client.keyspace,
            range: KeyRange::Span(from.as_str().into(), range_end.as_str().into()),
            from: Some(Revision::new(next_revision(&record))),
        };
        let Ok(mut watch) = client.store.watch(request).await else { continue };
        while !round.is_watch_done(&record) {
            let Ok(batch) = tokio::time::timeout(IDLE_TIMEOUT, watch.next()).await else {
                continue;
            };
            let Ok(batch) = batch else { break };
            if !batch.events.is_empty() {
                record_batch(&mut record, batch.events.iter().map(native::event_version), &round);
            }
        }
        record.resumed += 1;
    }
    record
}

/// Opens a watch on all keys from the current revision.
pub(crate) async fn watch_all(member: &str) -> Option<EtcdWatchStream> {
    let range = ("\0".to_owned(), "\0".to_owned());
    let record = WatchRecord { range, ..WatchRecord::default() };
    tokio::time::timeout(
        IDLE_TIMEOUT,
        EtcdWatchStream::open(create_request(&record), connect(member)),
    )
    .await
    .ok()?
    .ok()
}

/// Reads one member's events in revisions `from..=last`.
///
/// Starts one revision early. Otherwise a bug that drops a watch's first event would affect this
/// read too, and go undetected.
pub(crate) async fn read_history(
    member: &str,
    from: u64,
    last: u64,
) -> Result<Vec<KeyVersion>, String> {
    let range = ("\0".to_owned(), "\0".to_owned());
    let record = WatchRecord { range, from: from - 1, ..WatchRecord::default() };
    let mut stream = EtcdWatchStream::open(create_request(&record), connect(member))
        .await
        .map_err(|status| status.to_string())?;
    let mut events: Vec<KeyVersion> = Vec::new();
    while events.last().is_none_or(|event| event.modified < last) {
        let response = tokio::time::timeout(IDLE_TIMEOUT, stream.message()).await;
        match response {
            Ok(Ok(Some(response))) if !response.canceled => {
                let is_bookmark = response.events.is_empty() && !response.created;
                events.extend(response.events.iter().map(|event| decode(event)));
                if is_bookmark && revision(response.header.as_ref()) >= last {
                    break;
                }
            }
            Ok(Ok(Some(response))) => return Err(response.cancel_reason),
            Ok(Ok(None)) => return Err("the stream ended".into()),
            Ok(Err(status)) => return Err(status.to_string()),
            Err(_) => return Err("the stream timed out".into()),
        }
    }
    events.retain(|event| (from..=last).contains(&event.modified));
    Ok(events)
}
