//! An in-memory `Store` that calls the state machine directly.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard, Weak};
use std::time::Duration;

use synod_base::{LogIndex, Time};
use synod_keyspace::{
    ApplyEffects, Command, CommandOutcome, CommandRequest, Error as KeyspaceError, FEATURE_LEVEL,
    Keyspaces, KeyspacesConfig, LeaseExpiry, PollBudget, RequestLimits, RequestOrigin, WatchCursor,
};
use synod_store::{
    AttachedKey, BoxFuture, Consistency, Error, KeyspaceId, KeyspaceStats, LeaseId, LeaseStatus,
    Position, RangeRequest, RangeResponse, RecordSelector, RecordsRequest, RecordsResponse,
    Revision, Store, StoreCapabilities, StoredRecord, Txn, TxnResponse, Watch, WatchBatch,
    WatchRequest,
};
use synod_sys::clock::unix_time;
use tokio::sync::{mpsc, watch};
use tokio::time::Instant;

/// Batches buffered per watch. The rest stay in the history.
const WATCH_BATCHES: usize = 4;

/// A store without a log, disk or peers: the state machine behind a mutex. Leases use tokio's
/// clock, so a test with a paused runtime controls their expiry.
///
/// Clones share their state. The store must be used within a tokio runtime.
#[derive(Clone, Debug, Default)]
pub struct MemoryStore {
    inner: Arc<MemoryStoreInner>,
}

#[derive(Debug)]
struct MemoryStoreInner {
    state: Mutex<MemoryStoreState>,
    /// Marked changed after each entry that changed or compacted something.
    changed: watch::Sender<()>,
}

#[derive(Debug)]
struct MemoryStoreState {
    keyspaces: Keyspaces,
    /// Each keyspace's records, starting at position 1.
    records: BTreeMap<KeyspaceId, Vec<Arc<StoredRecord>>>,
    leases: BTreeMap<LeaseId, LeaseTimer>,
}

#[derive(Clone, Copy, Debug)]
struct LeaseTimer {
    generation: u64,
    ttl: Duration,
    deadline: Instant,
}

impl Default for MemoryStoreInner {
    fn default() -> Self {
        // There are no older members, so enable all features. The limits stay small, so that tests
        // can reach them.
        let config = KeyspacesConfig { feature_level: FEATURE_LEVEL, ..KeyspacesConfig::default() };
        let keyspaces = Keyspaces::new(config);
        let state =
            MemoryStoreState { keyspaces, records: BTreeMap::new(), leases: BTreeMap::new() };
        Self { state: Mutex::new(state), changed: watch::Sender::new(()) }
    }
}

impl MemoryStore {
    /// Creates an empty store with keyspace `synod` at revision 1.
    #[must_use]
    pub fn new() -> Self {
        Self::default()
    }

    /// Expires a lease immediately. Returns whether it existed.
    pub fn expire(&self, lease: LeaseId) -> bool {
        let generation = self.inner.state().leases.get(&lease).map(|timer| timer.generation);
        generation.is_some_and(|generation| self.inner.expire(LeaseExpiry { lease, generation }))
    }
}

impl MemoryStoreInner {
    fn state(&self) -> MutexGuard<'_, MemoryStoreState> {
        self.state.lock().expect("the state machine does not panic")
    }

    fn apply(&self, command: Command) -> Result<ApplyEffects, KeyspaceError> {
        self.apply_from(RequestOrigin::default(), command)
    }

    fn apply_from(
        &self,
        origin: RequestOrigin,
        command: Command,
    ) -> Result<ApplyEffects, KeyspaceError> {
        let mut state = self.state();
        let applied = state.apply(origin, command)?;
        drop(state);
        let is_empty =
            [applied.changed.is_empty(), applied.compacted.is_empty(), applied.appended.is_empty()];
        if is_empty.contains(&false) {
            self.changed.send_replace(());
        }
        Ok(applied)
    }

    /// Starts the expiry task if `applied` granted a new lease.
    fn schedule_expiry(self: &Arc<Self>, applied: &ApplyEffects) {
        if let (false, CommandOutcome::LeaseGranted(lease)) = (applied.duplicate, &applied.outcome)
        {
            let expiry = LeaseExpiry { lease: lease.id, generation: lease.generation };
            tokio::spawn(expire_at_deadline(Arc::downgrade(self), expiry));
        }
    }

    fn expire(&self, expiry: LeaseExpiry) -> bool {
        let applied = self.apply(Command::LeaseExpire { expired: vec![expiry] });
        matches!(applied, Ok(ApplyEffects { outcome: CommandOutcome::LeaseExpired(ended), .. }) if !ended.is_empty())
    }
}

impl MemoryStoreState {
    fn apply(
        &mut self,
        origin: RequestOrigin,
        command: Command,
    ) -> Result<ApplyEffects, KeyspaceError> {
        let request = CommandRequest { origin, time: wall_clock(), command };
        let index: LogIndex = self.keyspaces.applied_index().next();
        let applied = self.keyspaces.apply(index, &request)?;
        for record in &applied.appended {
            self.records.entry(record.keyspace).or_default().push(Arc::new(record.clone()));
        }
        match &applied.outcome {
            // A retry returns its original outcome. The lease may have changed since, so leave the
            // timers alone.
            _ if applied.duplicate => {}
            CommandOutcome::LeaseExpired(ended) => self.leases.retain(|id, _| !ended.contains(id)),
            CommandOutcome::LeaseGranted(lease) => {
                let (generation, ttl) = (lease.generation, lease.ttl);
                let timer = LeaseTimer { generation, ttl, deadline: Instant::now() + ttl };
                self.leases.insert(lease.id, timer);
            }
            CommandOutcome::LeaseRevoked(id) => {
                self.leases.remove(id);
            }
            _ => {}
        }
        Ok(applied)
    }

    fn read_records(&self, request: &RecordsRequest) -> Result<RecordsResponse, KeyspaceError> {
        let newest = self.keyspaces.position(request.keyspace)?;
        let oldest = self.keyspaces.oldest_record(request.keyspace)?;
        let all = self.records.get(&request.keyspace).map_or(&[][..], Vec::as_slice);
        let to_index = |position: Position| usize::try_from(position.get()).unwrap_or(usize::MAX);
        let mut revision = Revision::ZERO;
        let mut from = match &request.selector {
            RecordSelector::After(after) => after.next(),
            RecordSelector::BackwardFrom(from) if *from > newest => {
                return Err(KeyspaceError::FuturePosition { requested: *from, newest });
            }
            RecordSelector::BackwardFrom(from) => *from,
            RecordSelector::Last(stream) => {
                let last;
                (revision, last) = self.keyspaces.stream(request.keyspace, stream)?;
                last
            }
            RecordSelector::Stream { stream, after } => {
                let is_wanted = |record: &&Arc<StoredRecord>| {
                    record.stream == *stream
                        && record.revision > *after
                        && record.position >= oldest
                };
                let mut wanted = all.iter().filter(is_wanted);
                let records = page(|| wanted.next().cloned(), request.bytes_max);
                let last = records.last().map_or(newest, |record| record.position);
                let next = if wanted.next().is_some() { last } else { newest };
                let (revision, _) = self.keyspaces.stream(request.keyspace, stream)?;
                return Ok(RecordsResponse { records, next, revision });
            }
        };
        let is_backward = !matches!(request.selector, RecordSelector::After(_));
        if from > Position::ZERO && from < oldest {
            return Err(KeyspaceError::RecordsDropped { oldest });
        }
        let next = || {
            let record = all.get(to_index(from).checked_sub(1)?)?;
            from = if is_backward { record.prev_position } else { from.next() };
            Some(Arc::clone(record))
        };
        let records = page(next, request.bytes_max);
        let next = if is_backward { from } else { Position::new(from.get() - 1) };
        Ok(RecordsResponse { records, next, revision })
    }

    fn lease_status(&self, id: LeaseId) -> Result<LeaseStatus, KeyspaceError> {
        let timer = self.leases.get(&id).ok_or(KeyspaceError::LeaseNotFound(id))?;
        let remaining = timer.deadline.saturating_duration_since(Instant::now());
        Ok(LeaseStatus { id, ttl: timer.ttl, remaining })
    }
}

/// Collects records until they reach `bytes_max`.
fn page(
    mut next: impl FnMut() -> Option<Arc<StoredRecord>>,
    bytes_max: usize,
) -> Vec<Arc<StoredRecord>> {
    let (mut records, mut bytes) = (Vec::new(), 0);
    while bytes < bytes_max.max(1)
        && let Some(record) = next()
    {
        bytes += record.record.body.len().max(1);
        records.push(record);
    }
    records
}

impl Store for MemoryStore {
    fn capabilities(&self) -> StoreCapabilities {
        StoreCapabilities {
            dense_revisions: true,
            apply_suffix: true,
            streams: true,
            own_compaction: true,
            bounded_reads: true,
            sessions: true,
            keyspaces: true,
            detaching_leases: true,
            max_ops: RequestLimits::default().ops_max,
        }
    }

    fn create_keyspace<'a>(
        &'a self,
        name: &'a str,
        quota_bytes: u64,
    ) -> BoxFuture<'a, Result<KeyspaceId, Error>> {
        Box::pin(async move {
            let create = Command::CreateKeyspace { name: name.into(), quota_bytes };
            match self.inner.apply(create)?.outcome {
                CommandOutcome::Keyspace { id, .. } => Ok(id),
                other => unreachable!("expected a keyspace outcome, got {other:?}"),
            }
        })
    }

    fn txn(&self, txn: Txn) -> BoxFuture<'_, Result<TxnResponse, Error>> {
        Box::pin(async move {
            match self.inner.apply(Command::Txn(txn))?.outcome {
                CommandOutcome::Txn(response) => Ok(response),
                other => unreachable!("expected a transaction outcome, got {other:?}"),
            }
        })
    }

    fn range(
        &self,
        request: RangeRequest,
        _: Consistency,
    ) -> BoxFuture<'_, Result<RangeResponse, Error>> {
        Box::pin(async move { Ok(self.inner.state().keyspaces.range(&request)?) })
    }

    fn watch(&self, request: WatchRequest) -> BoxFuture<'_, Result<Watch, Error>> {
        Box::pin(async move {
            let WatchRequest { keyspace, range, from } = request;
            // Subscribe before creating the cursor, so that no change is missed.
            let changed = self.inner.changed.subscribe();
            let cursor = self.inner.state().keyspaces.watch(keyspace, range, from)?;
            let start = cursor.next;
            let (batches, receiver) = mpsc::channel(WATCH_BATCHES);
            tokio::spawn(forward_events(Arc::downgrade(&self.inner), cursor, changed, batches));
            Ok(Watch::new(receiver, start))
        })
    }

    fn stats(&self, keyspace: KeyspaceId) -> BoxFuture<'_, Result<KeyspaceStats, Error>> {
        Box::pin(async move { Ok(self.inner.state().keyspaces.stats(keyspace)?) })
    }

    fn compact(
        &self,
        keyspace: KeyspaceId,
        revision: Revision,
    ) -> BoxFuture<'_, Result<(), Error>> {
        Box::pin(async move {
            self.inner.apply(Command::Compact { keyspace, revision })?;
            Ok(())
        })
    }

    fn lease_grant(
        &self,
        id: Option<LeaseId>,
        ttl: Duration,
    ) -> BoxFuture<'_, Result<LeaseStatus, Error>> {
        Box::pin(async move {
            let id = id.unwrap_or_default();
            let applied = self.inner.apply(Command::LeaseGrant { id, ttl })?;
            self.inner.schedule_expiry(&applied);
            match applied.outcome {
                CommandOutcome::LeaseGranted(lease) => {
                    Ok(LeaseStatus { id: lease.id, ttl, remaining: ttl })
                }
                other => unreachable!("expected a granted lease, got {other:?}"),
            }
        })
    }

    fn lease_keep_alive(&self, id: LeaseId) -> BoxFuture<'_, Result<LeaseStatus, Error>> {
        Box::pin(async move {
            let mut state = self.inner.state();
            let timer = state.leases.get_mut(&id).ok_or(KeyspaceError::LeaseNotFound(id))?;
            timer.deadline = Instant::now() + timer.ttl;
            Ok(state.lease_status(id)?)
        })
    }

    fn lease_keys(&self, id: LeaseId) -> BoxFuture<'_, Result<Vec<AttachedKey>, Error>> {
        Box::pin(async move { Ok(self.inner.state().keyspaces.lease_keys(id)?) })
    }

    fn lease_revoke(&self, id: LeaseId) -> BoxFuture<'_, Result<(), Error>> {
        Box::pin(async move {
            self.inner.apply(Command::LeaseRevoke { id })?;
            Ok(())
        })
    }

    fn lease_status(&self, id: LeaseId) -> BoxFuture<'_, Result<LeaseStatus, Error>> {
        Box::pin(async move { Ok(self.inner.state().lease_status(id)?) })
    }

    fn leases(&self) -> BoxFuture<'_, Result<Vec<LeaseId>, Error>> {
        Box::pin(async move {
            let state = self.inner.state();
            Ok(state.keyspaces.leases().map(|lease| lease.id).collect())
        })
    }

    fn records(
        &self,
        request: RecordsRequest,
        _: Consistency,
    ) -> BoxFuture<'_, Result<RecordsResponse, Error>> {
        Box::pin(async move {
            let mut changed = self.inner.changed.subscribe();
            let deadline = Instant::now() + request.wait;
            loop {
                let found = self.inner.state().read_records(&request)?;
                let timed_out = Instant::now() >= deadline;
                if timed_out || !found.records.is_empty() {
                    return Ok(found);
                }
                let _ = tokio::time::timeout_at(deadline, changed.changed()).await;
            }
        })
    }

    fn apply_once(
        &self,
        origin: RequestOrigin,
        command: Command,
    ) -> BoxFuture<'_, Result<CommandOutcome, Error>> {
        Box::pin(async move {
            let applied = self.inner.apply_from(origin, command)?;
            self.inner.schedule_expiry(&applied);
            Ok(applied.outcome)
        })
    }
}

/// Forwards events from the history until the store or the watch is dropped.
async fn forward_events(
    store: Weak<MemoryStoreInner>,
    mut cursor: WatchCursor,
    mut changed: watch::Receiver<()>,
    batches: mpsc::Sender<Result<WatchBatch, Error>>,
) {
    loop {
        let Ok(permit) = batches.reserve().await else { return };
        changed.mark_unchanged();
        let Some(inner) = store.upgrade() else { return };
        let poll = inner.state().keyspaces.poll(&mut cursor, PollBudget::default());
        drop(inner);
        match poll {
            Err(error) => return permit.send(Err(error.into())),
            Ok(poll) => {
                let idle = poll.caught_up;
                if !poll.events.is_empty() {
                    permit.send(Ok(WatchBatch { events: poll.events, revision: poll.revision }));
                }
                if idle {
                    tokio::select! {
                        () = batches.closed() => return,
                        change = changed.changed() => if change.is_err() { return },
                    }
                }
            }
        }
    }
}

/// Expires one generation of a lease at its deadline, which renewals extend.
async fn expire_at_deadline(store: Weak<MemoryStoreInner>, expiry: LeaseExpiry) {
    loop {
        let Some(inner) = store.upgrade() else { return };
        let timer = inner.state().leases.get(&expiry.lease).copied();
        let Some(timer) = timer.filter(|timer| timer.generation == expiry.generation) else {
            return;
        };
        if timer.deadline <= Instant::now() {
            inner.expire(expiry);
            return;
        }
        drop(inner);
        tokio::time::sleep_until(timer.deadline).await;
    }
}

fn wall_clock() -> Time {
    Time::ZERO + unix_time()
}
