//! A store that fails for a while, or at one write.

use std::sync::Mutex;
use std::time::Duration;

use synod_store::{
    AttachedKey, BoxFuture, Capabilities, Consistency, Error, KeyspaceId, LeaseId, LeaseStatus, Op,
    Pick, Position, RangeRequest, RangeResponse, RecordsRequest, RecordsResponse, Revision, Stats,
    Store, Txn, TxnResponse, Watch, WatchRequest,
};
use synod_testkit::MemoryStore;
use tokio::sync::{mpsc, oneshot, watch};

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) enum Mood {
    /// Nobody reaches it.
    Away,
    /// It does what it is asked, and its answers to writes are lost.
    Mute,
    #[default]
    Well,
}

#[derive(Default)]
pub(crate) struct Flaky {
    inner: MemoryStore,
    mood: watch::Sender<Mood>,
    trap: Mutex<Option<Trap>>,
    /// Reads skip the events up to this position, as after retention.
    pub(crate) removed: Mutex<Position>,
    /// Reads that start before this position wait until it is lowered.
    pub(crate) blocked: watch::Sender<Position>,
}

/// What a member takes in one write.
const WRITE_BYTES: usize = 8 << 20;

/// When a write is held.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Moment {
    After,
    Before,
}

/// A write that is held. It goes on when this is sent, and fails when this is dropped.
pub(crate) type Held = oneshot::Sender<()>;

struct Trap {
    /// How many writes pass first.
    left: usize,
    moment: Moment,
    sprung: oneshot::Sender<Held>,
}

impl Trap {
    /// Whether the write goes on.
    async fn hold(self) -> bool {
        let (held, released) = oneshot::channel();
        self.sprung.send(held).is_ok() && released.await.is_ok()
    }
}

impl Flaky {
    /// Holds a write of a saga, after so many others.
    pub(crate) fn trap(&self, left: usize, moment: Moment) -> oneshot::Receiver<Held> {
        let (sprung, held) = oneshot::channel();
        *self.trap.lock().unwrap() = Some(Trap { left, moment, sprung });
        held
    }

    fn trap_of(&self, txn: &Txn) -> Option<Trap> {
        txn.compares.iter().find(|compare| format!("{:?}", compare.range).contains("sagas/"))?;
        let mut trap = self.trap.lock().unwrap();
        let sprung = trap.take_if(|trap| trap.left == 0);
        trap.iter_mut().for_each(|trap| trap.left -= 1);
        sprung
    }

    pub(crate) fn be(&self, mood: Mood) {
        self.mood.send_replace(mood);
    }

    fn reach(&self) -> Result<(), Error> {
        match *self.mood.borrow() {
            Mood::Away => Err(away()),
            Mood::Mute | Mood::Well => Ok(()),
        }
    }
}

fn appended_len(op: &Op) -> usize {
    let Op::Append(append) = op else { return 0 };
    append.records.iter().map(|record| record.body.len()).sum()
}

fn away() -> Error {
    Error::Unreachable { reason: "it is away".into() }
}

impl Store for Flaky {
    fn capabilities(&self) -> Capabilities {
        self.inner.capabilities()
    }

    fn create_keyspace<'a>(
        &'a self,
        name: &'a str,
        quota_bytes: u64,
    ) -> BoxFuture<'a, Result<KeyspaceId, Error>> {
        self.inner.create_keyspace(name, quota_bytes)
    }

    fn txn(&self, txn: Txn) -> BoxFuture<'_, Result<TxnResponse, Error>> {
        Box::pin(async move {
            self.reach()?;
            let len = txn.then.iter().map(appended_len).sum();
            if len > WRITE_BYTES {
                return Err(Error::TooLarge { len, max: WRITE_BYTES });
            }
            let mut trap = self.trap_of(&txn);
            if let Some(trap) = trap.take_if(|trap| trap.moment == Moment::Before)
                && !trap.hold().await
            {
                return Err(away());
            }
            let done = self.inner.txn(txn).await;
            if let Some(trap) = trap
                && !trap.hold().await
            {
                return Err(Error::Unknown { reason: "its answer was lost".into() });
            }
            match *self.mood.borrow() {
                Mood::Mute => Err(Error::Unknown { reason: "it says nothing".into() }),
                Mood::Away | Mood::Well => done,
            }
        })
    }

    fn range(
        &self,
        request: RangeRequest,
        consistency: Consistency,
    ) -> BoxFuture<'_, Result<RangeResponse, Error>> {
        Box::pin(async move {
            self.reach()?;
            self.inner.range(request, consistency).await
        })
    }

    fn watch(&self, request: WatchRequest) -> BoxFuture<'_, Result<Watch, Error>> {
        Box::pin(async move {
            self.reach()?;
            let mut mood = self.mood.subscribe();
            let mut inner = self.inner.watch(request).await?;
            let (start, (batches, received)) = (inner.start(), mpsc::channel(4));
            tokio::spawn(async move {
                while let Ok(place) = batches.reserve().await {
                    let batch = tokio::select! {
                        biased;
                        _ = mood.wait_for(|mood| *mood == Mood::Away) => Err(away()),
                        () = batches.closed() => return,
                        batch = inner.next() => batch,
                    };
                    let is_over = batch.is_err();
                    place.send(batch);
                    if is_over {
                        return;
                    }
                }
            });
            Ok(Watch::new(received, start))
        })
    }

    fn stats(&self, keyspace: KeyspaceId) -> BoxFuture<'_, Result<Stats, Error>> {
        self.inner.stats(keyspace)
    }

    fn compact(
        &self,
        keyspace: KeyspaceId,
        revision: Revision,
    ) -> BoxFuture<'_, Result<(), Error>> {
        self.inner.compact(keyspace, revision)
    }

    fn lease_grant(
        &self,
        id: Option<LeaseId>,
        ttl: Duration,
    ) -> BoxFuture<'_, Result<LeaseStatus, Error>> {
        self.inner.lease_grant(id, ttl)
    }

    fn lease_keep_alive(&self, id: LeaseId) -> BoxFuture<'_, Result<LeaseStatus, Error>> {
        self.inner.lease_keep_alive(id)
    }

    fn lease_keys(&self, id: LeaseId) -> BoxFuture<'_, Result<Vec<AttachedKey>, Error>> {
        self.inner.lease_keys(id)
    }

    fn lease_revoke(&self, id: LeaseId) -> BoxFuture<'_, Result<(), Error>> {
        self.inner.lease_revoke(id)
    }

    fn lease_status(&self, id: LeaseId) -> BoxFuture<'_, Result<LeaseStatus, Error>> {
        self.inner.lease_status(id)
    }

    fn leases(&self) -> BoxFuture<'_, Result<Vec<LeaseId>, Error>> {
        self.inner.leases()
    }

    fn records(
        &self,
        mut request: RecordsRequest,
        consistency: Consistency,
    ) -> BoxFuture<'_, Result<RecordsResponse, Error>> {
        Box::pin(async move {
            self.reach()?;
            if let Pick::After(after) = request.pick {
                self.blocked.subscribe().wait_for(|blocked| *blocked <= after).await.unwrap();
                request.pick = Pick::After(after.max(*self.removed.lock().unwrap()));
            }
            self.inner.records(request, consistency).await
        })
    }
}
