//! One client's stream: its requests, its watchers, and what they are told.

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures_util::stream::{pending, unfold};
use futures_util::{Stream, StreamExt};
use synod_access::{AccessChanges, KeyAccess, Permit, RequiredAccess};
use synod_etcd_proto::etcdserverpb::watch_create_request::FilterType;
use synod_etcd_proto::etcdserverpb::watch_request::RequestUnion;
use synod_etcd_proto::etcdserverpb::{WatchCreateRequest, WatchRequest, WatchResponse};
use synod_store::{KeyRange, Revision};
use tokio::time::{Instant, Interval, interval_at};
use tonic::Status;

use crate::Error;
use crate::call::{Requests, Shared};
use crate::caller::Caller;
use crate::convert::{key_range, revision_number};
use crate::watchers::{Change, Following, Outbox, Parcel, Watcher};

/// What a refused watcher is called.
const NOBODY: i64 = -1;

/// The shortest time between two reports of progress.
const PROGRESS_INTERVAL_MIN: Duration = Duration::from_millis(100);

/// Bytes that an event takes in a response beside its own: its tag and its length.
const EVENT_OVERHEAD: usize = 6;

/// Serves a client's requests to watch. Who sends no more goes on listening, and leaves by closing
/// the stream.
pub(crate) fn open(
    shared: Arc<Shared>,
    caller: Caller,
    requests: Requests<WatchRequest>,
) -> impl Stream<Item = Result<WatchResponse, Status>> + Send + use<> {
    let client = Client {
        progress: progress_interval(&shared),
        changes: shared.auth.subscribe(),
        shared,
        caller,
        requests: requests.chain(pending()).boxed(),
        outbox: Arc::default(),
        watchers: BTreeMap::new(),
        ids: BTreeMap::new(),
        next_id: 0,
        following: None,
        ready: VecDeque::new(),
    };
    unfold(Some(client), |client| async {
        let mut client = client?;
        match client.next().await? {
            Ok(response) => Some((Ok(response), Some(client))),
            Err(status) => Some((Err(status), None)),
        }
    })
}

/// Up to a tenth longer than configured, so that not everybody is told at once.
fn progress_interval(shared: &Shared) -> Interval {
    let period = shared.options.progress_interval.max(PROGRESS_INTERVAL_MIN);
    // The address of a fresh allocation is as good as dice here.
    let dice = Arc::as_ptr(&Arc::new(0_u8)) as usize / 16 % 100;
    let period = period + period * u32::try_from(dice).unwrap_or(0) / 1000;
    interval_at(Instant::now() + period, period)
}

struct Client {
    shared: Arc<Shared>,
    caller: Caller,
    /// Tells when somebody may have lost rights.
    changes: AccessChanges,
    requests: Requests<WatchRequest>,
    outbox: Arc<Outbox>,
    /// By the hub's numbers: a client may use one of its own again while words about the former
    /// watcher are on their way.
    watchers: BTreeMap<u64, Watching>,
    /// The client's numbers.
    ids: BTreeMap<i64, u64>,
    /// The number of the next watcher that does not bring its own.
    next_id: i64,
    /// The rest of a response that was cut into fragments.
    ready: VecDeque<WatchResponse>,
    progress: Interval,
    /// Set with the first watcher. The last field: it ends after the watchers.
    following: Option<Following>,
}

/// A running watcher, and how its client wants to be told.
struct Watching {
    /// The client's number.
    watch_id: i64,
    fragment: bool,
    prev_kv: bool,
    progress_notify: bool,
    /// What allowed it.
    permit: Permit,
}

impl Drop for Client {
    fn drop(&mut self) {
        self.watchers.keys().for_each(|id| self.shared.hub.remove(*id));
    }
}

impl Client {
    /// The next response; `None` once the client sends no more.
    async fn next(&mut self) -> Option<Result<WatchResponse, Status>> {
        loop {
            if let Some(response) = self.ready.pop_front() {
                return Some(Ok(response));
            }
            let Self { shared, caller, changes, requests, outbox, progress, .. } = self;
            let patience = shared.options.leaderless_max;
            tokio::select! {
                // In this order: a client that gets more than it can take must be able to cancel.
                biased;
                request = requests.next() => match request? {
                    Ok(request) => {
                        if self.following.is_none() {
                            self.following = Some(self.shared.hub.follow().await);
                        }
                        self.on_request(request).await;
                    }
                    Err(status) => return Some(Err(status)),
                },
                () = shared.standing.leaderless(patience), if caller.requires_leader() => {
                    return Some(Err(Error::NoLeader.into()));
                }
                Ok(()) = changes.changed() => self.on_auth_change(),
                (parcel, is_room_awaited) = outbox.next() => {
                    if is_room_awaited {
                        shared.hub.past_wanted.notify_one();
                    }
                    if let Err(error) = self.on_parcel(parcel) {
                        return Some(Err(error.into()));
                    }
                }
                _ = progress.tick() => {
                    let asked = self.watchers.iter().filter(|(_, watching)| watching.progress_notify);
                    self.shared.hub.report_to_each(asked.map(|(id, _)| *id));
                }
            }
        }
    }

    async fn on_request(&mut self, request: WatchRequest) {
        match request.request_union {
            Some(RequestUnion::CreateRequest(create)) => {
                if let Err(reason) = self.create(&create).await {
                    let refused = WatchResponse {
                        watch_id: NOBODY,
                        created: true,
                        canceled: true,
                        cancel_reason: reason,
                        ..WatchResponse::default()
                    };
                    self.outbox.say(refused, self.shared.standing.revision());
                }
            }
            Some(RequestUnion::CancelRequest(cancel)) => {
                if let Some(id) = self.ids.remove(&cancel.watch_id) {
                    self.watchers.remove(&id);
                    self.shared.hub.remove(id);
                    let canceled = WatchResponse {
                        watch_id: cancel.watch_id,
                        canceled: true,
                        ..WatchResponse::default()
                    };
                    self.outbox.say(canceled, self.shared.standing.revision());
                }
            }
            Some(RequestUnion::ProgressRequest(_)) => {
                self.shared.hub.report_to_all(self.watchers.keys().copied(), &self.outbox);
            }
            // A kind of request that is newer than this.
            None => {}
        }
    }

    /// Ends the watchers whose client may no more see what they tell.
    fn on_auth_change(&mut self) {
        let auth = &self.shared.auth;
        let lost = self.watchers.iter().filter(|(_, told)| auth.revalidate(&told.permit).is_err());
        let lost: Vec<_> = lost.map(|(id, told)| (*id, told.watch_id)).collect();
        for (id, watch_id) in lost {
            self.watchers.remove(&id);
            self.shared.hub.remove(id);
            self.ids.remove(&watch_id);
            let canceled = WatchResponse {
                watch_id,
                canceled: true,
                cancel_reason: Error::PermissionDenied.with_code(),
                ..WatchResponse::default()
            };
            self.outbox.say(canceled, self.shared.standing.revision());
        }
    }

    /// Starts a watcher, or tells why not, in the words that clients know.
    async fn create(&mut self, create: &WatchCreateRequest) -> Result<(), String> {
        if create.start_revision < 0 {
            return Err(Error::Compacted.text().into());
        }
        // No key is below the one of a zero byte.
        let key = if create.key.is_empty() { Bytes::from_static(&[0]) } else { create.key.clone() };
        let range = key_range(&key, &create.range_end);
        let access = || RequiredAccess::Keys(vec![KeyAccess::Read(range.clone())]);
        let permit = self.shared.auth.permit(&self.caller, &access).await;
        let permit = permit.map_err(|error| Error::from(error).with_code())?;
        if matches!(&range, KeyRange::Span(start, end) if start >= end) {
            return Err("mvcc: watcher range is empty".into());
        }
        let watch_id = match create.watch_id {
            0 => self.free_id(),
            taken if self.ids.contains_key(&taken) => {
                return Err("mvcc: duplicate watch ID provided on the WatchStream".into());
            }
            chosen => chosen,
        };
        let is_filtered = |filter| create.filters.contains(&i32::from(filter));
        let id = self.shared.hub.add(Watcher {
            watch_id,
            range,
            from: create.start_revision,
            wants_deletes: !is_filtered(FilterType::Nodelete),
            wants_puts: !is_filtered(FilterType::Noput),
            outbox: Arc::clone(&self.outbox),
            next: Revision::ZERO,
            had_events: false,
        });
        let &WatchCreateRequest { fragment, prev_kv, progress_notify, .. } = create;
        self.ids.insert(watch_id, id);
        self.watchers.insert(id, Watching { watch_id, fragment, prev_kv, progress_notify, permit });
        Ok(())
    }

    fn free_id(&mut self) -> i64 {
        while self.ids.contains_key(&self.next_id) {
            self.next_id += 1;
        }
        self.next_id += 1;
        self.next_id - 1
    }

    fn on_parcel(&mut self, parcel: Parcel) -> Result<(), Error> {
        match parcel {
            Parcel::Changes { watcher, changes, revision } => {
                // It may have been cancelled while they waited.
                if let Some(watching) = self.watchers.get(&watcher) {
                    let watch_id = watching.watch_id;
                    let header = Some(self.shared.standing.header_at(revision));
                    let head = WatchResponse { header, watch_id, ..WatchResponse::default() };
                    let longest = match watching.fragment {
                        true => self.shared.options.request_bytes_max,
                        false => usize::MAX,
                    };
                    self.ready = fragments(&head, &changes, watching.prev_kv, longest);
                }
            }
            Parcel::End(error) => return Err(error),
            Parcel::Overtaken { watcher, compacted } => {
                if let Some(Watching { watch_id, .. }) = self.watchers.remove(&watcher) {
                    self.ids.remove(&watch_id);
                    self.ready.push_back(WatchResponse {
                        header: Some(self.shared.standing.plain_header()),
                        watch_id,
                        canceled: true,
                        compact_revision: revision_number(compacted),
                        ..WatchResponse::default()
                    });
                }
            }
            Parcel::Word(mut word, revision) => {
                word.header = Some(self.shared.standing.header_at(revision));
                self.ready.push_back(word);
            }
        }
        Ok(())
    }
}

/// A response with all changes, or several that are no longer than `longest` where an event alone
/// is not.
fn fragments(
    head: &WatchResponse,
    changes: &[Arc<Change>],
    prev_kv: bool,
    longest: usize,
) -> VecDeque<WatchResponse> {
    let mut parts = VecDeque::new();
    let (mut part, mut len) = (head.clone(), prost::Message::encoded_len(head));
    let empty = len;
    for change in changes {
        let event = change.encoded(prev_kv);
        let event_len = event.len() + EVENT_OVERHEAD;
        if !part.events.is_empty() && len + event_len > longest {
            part.fragment = true;
            parts.push_back(std::mem::replace(&mut part, head.clone()));
            len = empty;
        }
        len += event_len;
        part.events.push(event);
    }
    parts.push_back(part);
    parts
}
