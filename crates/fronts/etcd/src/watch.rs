//! etcd's Watch service. Each client stream multiplexes any number of watchers.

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
use crate::call::{CallContext, RequestStream};
use crate::caller::CallerInfo;
use crate::convert::{key_range, revision_number};
use crate::watchers::{HubSubscription, OutboxItem, RangeWatcher, SharedEvent, WatchOutbox};

/// The watch id in the response to a rejected create request.
const INVALID_WATCH_ID: i64 = -1;

const PROGRESS_INTERVAL_MIN: Duration = Duration::from_millis(100);

/// The size of an event's protobuf tag and length.
const EVENT_OVERHEAD: usize = 6;

/// Serves a watch stream. Events continue after the client stops sending, until it closes the
/// stream.
pub(crate) fn open(
    ctx: Arc<CallContext>,
    caller: CallerInfo,
    requests: RequestStream<WatchRequest>,
) -> impl Stream<Item = Result<WatchResponse, Status>> + Send + use<> {
    let session = WatchSession {
        progress_timer: progress_interval(&ctx),
        access_changes: ctx.auth.subscribe(),
        ctx,
        caller,
        requests: requests.chain(pending()).boxed(),
        outbox: Arc::default(),
        watchers: BTreeMap::new(),
        hub_ids: BTreeMap::new(),
        next_id: 0,
        subscription: None,
        ready_responses: VecDeque::new(),
    };
    unfold(Some(session), |session| async {
        let mut session = session?;
        match session.next().await? {
            Ok(response) => Some((Ok(response), Some(session))),
            Err(status) => Some((Err(status), None)),
        }
    })
}

/// Returns the progress timer, with up to 10% of jitter so that clients are not all notified at
/// once.
fn progress_interval(ctx: &CallContext) -> Interval {
    let period = ctx.options.progress_interval.max(PROGRESS_INTERVAL_MIN);
    // The address of a new allocation is random enough for jitter.
    let jitter = Arc::as_ptr(&Arc::new(0_u8)) as usize / 16 % 100;
    let period = period + period * u32::try_from(jitter).unwrap_or(0) / 1000;
    interval_at(Instant::now() + period, period)
}

struct WatchSession {
    ctx: Arc<CallContext>,
    caller: CallerInfo,
    /// Signals that permissions may have been revoked.
    access_changes: AccessChanges,
    requests: RequestStream<WatchRequest>,
    outbox: Arc<WatchOutbox>,
    /// Keyed by hub id, because a client may reuse a watch id while items for the old watcher are
    /// still queued.
    watchers: BTreeMap<u64, WatcherSettings>,
    /// Maps the client's watch ids to hub ids.
    hub_ids: BTreeMap<i64, u64>,
    /// The next watch id to assign if the client chooses none.
    next_id: i64,
    /// Responses that are ready to send, such as the remaining fragments of a split response.
    ready_responses: VecDeque<WatchResponse>,
    progress_timer: Interval,
    /// Set by the first request. Declared last, so that it is dropped after the watchers.
    subscription: Option<HubSubscription>,
}

/// The response options and permit of an active watcher.
struct WatcherSettings {
    /// The id that the client uses.
    watch_id: i64,
    fragment: bool,
    prev_kv: bool,
    progress_notify: bool,
    permit: Permit,
}

impl Drop for WatchSession {
    fn drop(&mut self) {
        self.watchers.keys().for_each(|id| self.ctx.hub.remove(*id));
    }
}

impl WatchSession {
    /// Returns the next response, or `None` if the request stream has ended.
    async fn next(&mut self) -> Option<Result<WatchResponse, Status>> {
        loop {
            if let Some(response) = self.ready_responses.pop_front() {
                return Some(Ok(response));
            }
            let Self {
                ctx,
                caller,
                access_changes,
                requests,
                outbox,
                progress_timer: progress,
                ..
            } = self;
            let timeout = ctx.options.leaderless_max;
            tokio::select! {
                // Requests come first, so that a client that is flooded with events can still
                // cancel.
                biased;
                request = requests.next() => match request? {
                    Ok(request) => {
                        if self.subscription.is_none() {
                            self.subscription = Some(self.ctx.hub.subscribe().await);
                        }
                        self.on_request(request).await;
                    }
                    Err(status) => return Some(Err(status)),
                },
                () = ctx.status_cache.wait_for_leader_loss(timeout), if caller.requires_leader() => {
                    return Some(Err(Error::NoLeader.into()));
                }
                Ok(()) = access_changes.changed() => self.on_auth_change(),
                (item, should_resume) = outbox.next() => {
                    if should_resume {
                        ctx.hub.wake_history_reader.notify_one();
                    }
                    if let Err(error) = self.on_outbox_item(item) {
                        return Some(Err(error.into()));
                    }
                }
                _ = progress.tick() => {
                    let subscribed = self.watchers.iter().filter(|(_, settings)| settings.progress_notify);
                    self.ctx.hub.report_watcher_progress(subscribed.map(|(id, _)| *id));
                }
            }
        }
    }

    async fn on_request(&mut self, request: WatchRequest) {
        match request.request_union {
            Some(RequestUnion::CreateRequest(create)) => {
                if let Err(reason) = self.create(&create).await {
                    let rejection = WatchResponse {
                        watch_id: INVALID_WATCH_ID,
                        created: true,
                        canceled: true,
                        cancel_reason: reason,
                        ..WatchResponse::default()
                    };
                    self.outbox.send_control(rejection, self.ctx.status_cache.revision());
                }
            }
            Some(RequestUnion::CancelRequest(cancel)) => {
                if let Some(id) = self.hub_ids.remove(&cancel.watch_id) {
                    self.watchers.remove(&id);
                    self.ctx.hub.remove(id);
                    let canceled = WatchResponse {
                        watch_id: cancel.watch_id,
                        canceled: true,
                        ..WatchResponse::default()
                    };
                    self.outbox.send_control(canceled, self.ctx.status_cache.revision());
                }
            }
            Some(RequestUnion::ProgressRequest(_)) => {
                self.ctx.hub.report_stream_progress(self.watchers.keys().copied(), &self.outbox);
            }
            // Ignore request types from newer etcd versions.
            None => {}
        }
    }

    /// Cancels the watchers whose read permission was revoked.
    fn on_auth_change(&mut self) {
        let auth = &self.ctx.auth;
        let revoked =
            self.watchers.iter().filter(|(_, settings)| auth.revalidate(&settings.permit).is_err());
        let revoked: Vec<_> = revoked.map(|(id, settings)| (*id, settings.watch_id)).collect();
        for (id, watch_id) in revoked {
            self.watchers.remove(&id);
            self.ctx.hub.remove(id);
            self.hub_ids.remove(&watch_id);
            let canceled = WatchResponse {
                watch_id,
                canceled: true,
                cancel_reason: Error::PermissionDenied.with_code(),
                ..WatchResponse::default()
            };
            self.outbox.send_control(canceled, self.ctx.status_cache.revision());
        }
    }

    /// Creates a watcher. The error is the cancel reason, in etcd's wording.
    async fn create(&mut self, create: &WatchCreateRequest) -> Result<(), String> {
        if create.start_revision < 0 {
            return Err(Error::Compacted.text().into());
        }
        // An empty key selects `\0`, the smallest valid key.
        let key = if create.key.is_empty() { Bytes::from_static(&[0]) } else { create.key.clone() };
        let range = key_range(&key, &create.range_end);
        let access = || RequiredAccess::Keys(vec![KeyAccess::Read(range.clone())]);
        let permit = self.ctx.auth.permit(&self.caller, &access).await;
        let permit = permit.map_err(|error| Error::from(error).with_code())?;
        if matches!(&range, KeyRange::Span(start, end) if start >= end) {
            return Err("mvcc: watcher range is empty".into());
        }
        let watch_id = match create.watch_id {
            0 => self.allocate_id(),
            taken if self.hub_ids.contains_key(&taken) => {
                return Err("mvcc: duplicate watch ID provided on the WatchStream".into());
            }
            chosen => chosen,
        };
        let is_filtered = |filter| create.filters.contains(&i32::from(filter));
        let id = self.ctx.hub.add(RangeWatcher {
            watch_id,
            range,
            start_revision: create.start_revision,
            wants_deletes: !is_filtered(FilterType::Nodelete),
            wants_puts: !is_filtered(FilterType::Noput),
            outbox: Arc::clone(&self.outbox),
            next_revision: Revision::ZERO,
            had_events: false,
        });
        let &WatchCreateRequest { fragment, prev_kv, progress_notify, .. } = create;
        self.hub_ids.insert(watch_id, id);
        self.watchers
            .insert(id, WatcherSettings { watch_id, fragment, prev_kv, progress_notify, permit });
        Ok(())
    }

    fn allocate_id(&mut self) -> i64 {
        while self.hub_ids.contains_key(&self.next_id) {
            self.next_id += 1;
        }
        self.next_id += 1;
        self.next_id - 1
    }

    fn on_outbox_item(&mut self, item: OutboxItem) -> Result<(), Error> {
        match item {
            OutboxItem::Events { watcher, events, revision } => {
                // The watcher may have been cancelled while the events were queued.
                if let Some(settings) = self.watchers.get(&watcher) {
                    let watch_id = settings.watch_id;
                    let header = Some(self.ctx.status_cache.header_at(revision));
                    let template = WatchResponse { header, watch_id, ..WatchResponse::default() };
                    let max_len = match settings.fragment {
                        true => self.ctx.options.request_bytes_max,
                        false => usize::MAX,
                    };
                    self.ready_responses = fragments(&template, &events, settings.prev_kv, max_len);
                }
            }
            OutboxItem::Closed(error) => return Err(error),
            OutboxItem::Compacted { watcher, compacted } => {
                if let Some(WatcherSettings { watch_id, .. }) = self.watchers.remove(&watcher) {
                    self.hub_ids.remove(&watch_id);
                    self.ready_responses.push_back(WatchResponse {
                        header: Some(self.ctx.status_cache.header_without_revision()),
                        watch_id,
                        canceled: true,
                        compact_revision: revision_number(compacted),
                        ..WatchResponse::default()
                    });
                }
            }
            OutboxItem::Control(mut response, revision) => {
                response.header = Some(self.ctx.status_cache.header_at(revision));
                self.ready_responses.push_back(response);
            }
        }
        Ok(())
    }
}

/// Splits `events` into responses of at most `max_len` bytes. A larger event gets its own response.
fn fragments(
    template: &WatchResponse,
    events: &[Arc<SharedEvent>],
    prev_kv: bool,
    max_len: usize,
) -> VecDeque<WatchResponse> {
    let mut parts = VecDeque::new();
    let (mut part, mut len) = (template.clone(), prost::Message::encoded_len(template));
    let empty_len = len;
    for shared_event in events {
        let event = shared_event.encoded(prev_kv);
        let event_len = event.len() + EVENT_OVERHEAD;
        if !part.events.is_empty() && len + event_len > max_len {
            part.fragment = true;
            parts.push_back(std::mem::replace(&mut part, template.clone()));
            len = empty_len;
        }
        len += event_len;
        part.events.push(event);
    }
    parts.push_back(part);
    parts
}
