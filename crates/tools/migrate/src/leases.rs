//! Leases: the target's have the source's ids and times, and live as long as those do.
//!
//! Until the cut-over, whoever holds a lease renews it at the source. So it is renewed for them here, and
//! has its full time when they come over, as it has after a change of leaders.

use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};
use std::time::{Duration, Instant};

use futures_util::{StreamExt, TryStreamExt, stream};
use synod_keyspace::Error as Refusal;
use synod_store::{Error, LeaseId, Store};

use crate::mark::Mark;
use crate::side::{Side, Stop, found, patiently};

/// How often it is looked which leases are to be renewed. The shortest live for about two seconds.
const LOOK: Duration = Duration::from_millis(250);
/// Leases asked for at once: over half a second there and back, a thousand in some seconds.
const FLIGHTS_MAX: usize = 128;

pub(crate) struct Leases {
    source: Side,
    target: Side,
    /// Whether only some of the keys move. The others may have moved before, and the owners of their leases
    /// with them.
    is_part: bool,
    /// Those that were brought, with the time when they are to be renewed.
    known: RefCell<BTreeMap<LeaseId, Instant>>,
}

impl Leases {
    pub(crate) fn new(source: &Side, target: &Side, is_part: bool) -> Self {
        let (source, target) = (source.clone(), target.clone());
        Self { source, target, is_part, known: RefCell::default() }
    }

    /// They may not be there any more.
    pub(crate) fn forget(&self) {
        self.known.borrow_mut().clear();
    }

    /// Brings those that the target lacks, and ends what has ended at the source.
    pub(crate) async fn sync(&self, mark: &Mark) -> Result<(), Stop> {
        let listed = patiently(async || self.source.store.leases().await).await?;
        let listed: BTreeSet<LeaseId> = listed.into_iter().collect();
        self.bring(&listed).await?;
        let missing: BTreeSet<LeaseId> =
            self.known.borrow().keys().filter(|id| !listed.contains(id)).copied().collect();
        if !missing.is_empty() {
            mark.confirm().await?;
        }
        Ok(each(&missing, async |id| self.end(id).await).await?)
    }

    /// Sees to it that the target has these leases, as far as the source still does.
    pub(crate) async fn bring(&self, ids: &BTreeSet<LeaseId>) -> Result<(), Error> {
        let news = ids.iter().filter(|id| !self.is_known(**id)).copied().collect();
        each(&news, async |id| {
            let Some(ttl) = self.ttl_at_source(id).await? else { return Ok(()) };
            let grant = async || self.target.store.lease_grant(Some(id), ttl).await;
            match patiently(grant).await {
                // An interrupted migration has brought it, or an answer was lost.
                Ok(_) | Err(Error::Rejected(Refusal::LeaseExists(_))) => {}
                Err(error) => return Err(error),
            }
            self.known.borrow_mut().insert(id, Instant::now() + ttl / 3);
            Ok(())
        })
        .await
    }

    /// Whether the target has this lease.
    pub(crate) fn is_known(&self, id: LeaseId) -> bool {
        self.known.borrow().contains_key(&id)
    }

    /// Ends a lease that was not among those of the source, with its keys. A member that lags lists too few,
    /// so it is asked for by name.
    async fn end(&self, id: LeaseId) -> Result<(), Error> {
        if self.ttl_at_source(id).await?.is_some() {
            return Ok(());
        }
        self.known.borrow_mut().remove(&id);
        if self.is_part {
            // If nobody renews it at the target either, it runs out.
            return Ok(());
        }
        found(patiently(async || self.target.store.lease_revoke(id).await).await).map(drop)
    }

    /// What the source granted it for, if it still has it.
    async fn ttl_at_source(&self, id: LeaseId) -> Result<Option<Duration>, Error> {
        let asked = patiently(async || self.source.store.lease_status(id).await).await;
        Ok(found(asked)?.map(|status| status.ttl))
    }

    /// Renews them in time, for ever.
    pub(crate) async fn keep(&self) -> Stop {
        loop {
            tokio::time::sleep(LOOK).await;
            let now = Instant::now();
            let due = |(id, due): (&LeaseId, &Instant)| (*due <= now).then_some(*id);
            let due: BTreeSet<LeaseId> = self.known.borrow().iter().filter_map(due).collect();
            if let Err(stop) = self.renew(&due).await {
                return stop;
            }
        }
    }

    /// Gives all of them their full time.
    pub(crate) async fn renew_all(&self) -> Result<(), Stop> {
        let all = self.known.borrow().keys().copied().collect();
        self.renew(&all).await
    }

    async fn renew(&self, ids: &BTreeSet<LeaseId>) -> Result<(), Stop> {
        let renewed = each(ids, async |id| {
            let renewed = patiently(async || self.target.store.lease_keep_alive(id).await).await;
            // Those that have ended at the source meanwhile are not known any more, and may be gone.
            let mut known = self.known.borrow_mut();
            let Some(due) = known.get_mut(&id) else { return Ok(()) };
            *due = Instant::now() + renewed?.ttl / 3;
            Ok(())
        });
        renewed.await.inspect_err(|_| self.forget()).map_err(Stop::from)
    }
}

/// Does this for many of them at once.
async fn each(
    ids: &BTreeSet<LeaseId>,
    what: impl AsyncFn(LeaseId) -> Result<(), Error>,
) -> Result<(), Error> {
    stream::iter(ids).map(|id| what(*id)).buffer_unordered(FLIGHTS_MAX).try_collect().await
}
