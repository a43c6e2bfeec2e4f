//! Applies the configured faults to each request.

use std::time::Duration;

use synod_keyspace::{Command, CommandOutcome, RequestOrigin};
use synod_store::{
    AttachedKey, BoxFuture, Consistency, Error, KeyspaceId, KeyspaceStats, LeaseId, LeaseStatus,
    Op, RangeRequest, RangeResponse, RecordSelector, RecordsRequest, RecordsResponse, Revision,
    Store, StoreCapabilities, Txn, TxnResponse, Watch, WatchRequest,
};
use tokio::sync::{mpsc, watch};
use tokio::task::yield_now;

use super::{Availability, FaultyStore, WritePhase, unreachable_error};

/// Batches buffered between the inner watch and its reader.
const WATCH_BATCHES: usize = 4;

impl FaultyStore {
    fn read<'a, T: Send + 'a>(
        &'a self,
        request: impl Future<Output = Result<T, Error>> + Send + 'a,
    ) -> BoxFuture<'a, Result<T, Error>> {
        Box::pin(async move {
            let yields = self.faults().reads_yield;
            if yields {
                yield_now().await;
            }
            self.check_reachable()?;
            self.faults().read_errors.pop().map_or(Ok(()), Err)?;
            let response = request.await;
            if yields {
                yield_now().await;
            }
            response
        })
    }

    fn write<'a, T: Send + 'a>(
        &'a self,
        request: impl Future<Output = Result<T, Error>> + Send + 'a,
    ) -> BoxFuture<'a, Result<T, Error>> {
        Box::pin(async move {
            self.check_reachable()?;
            let gate = self.faults().gate.clone();
            if let Some((WritePhase::Before, gate)) = &gate {
                gate.pass().await;
            }
            let response = request.await;
            if let Some((WritePhase::After, gate)) = &gate {
                gate.pass().await;
            }
            match self.faults().availability {
                Availability::Available | Availability::Unreachable => response,
                Availability::ResponsesLost => Err(lost_response()),
            }
        })
    }

    fn check_reachable(&self) -> Result<(), Error> {
        match self.faults().availability {
            Availability::Available | Availability::ResponsesLost => Ok(()),
            Availability::Unreachable => Err(unreachable_error()),
        }
    }

    fn check_limits(&self, txn: &Txn) -> Result<(), Error> {
        let faults = self.faults();
        if let Some(max) = faults.max_ops {
            let ops = txn.then.len().max(txn.compares.len());
            assert!(ops <= max, "the transaction has {ops} operations, but the limit is {max}");
        }
        let len = txn.then.iter().map(appended_len).sum();
        match faults.appended_bytes_max {
            Some(max) if len > max => Err(Error::TooLarge { len, max }),
            _ => Ok(()),
        }
    }
}

impl Store for FaultyStore {
    fn capabilities(&self) -> StoreCapabilities {
        let inner = self.inner.capabilities();
        StoreCapabilities { max_ops: self.faults().max_ops.unwrap_or(inner.max_ops), ..inner }
    }

    fn txn(&self, txn: Txn) -> BoxFuture<'_, Result<TxnResponse, Error>> {
        self.write(async move {
            self.check_limits(&txn)?;
            let mut hook = self.faults().hook.take_if(|hook| (hook.matches)(&txn));
            if let Some(hook) = hook.take_if(|hook| hook.phase == WritePhase::Before)
                && !hook.action.await
            {
                return Err(unreachable_error());
            }
            let response = self.inner.txn(txn).await;
            if let Some(hook) = hook
                && !hook.action.await
            {
                return Err(lost_response());
            }
            response
        })
    }

    fn apply_once(
        &self,
        origin: RequestOrigin,
        command: Command,
    ) -> BoxFuture<'_, Result<CommandOutcome, Error>> {
        self.write(async move { self.inner.apply_once(origin, command).await })
    }

    fn lease_revoke(&self, id: LeaseId) -> BoxFuture<'_, Result<(), Error>> {
        self.write(async move { self.inner.lease_revoke(id).await })
    }

    fn range(
        &self,
        request: RangeRequest,
        consistency: Consistency,
    ) -> BoxFuture<'_, Result<RangeResponse, Error>> {
        self.read(async move { self.inner.range(request, consistency).await })
    }

    fn watch(&self, request: WatchRequest) -> BoxFuture<'_, Result<Watch, Error>> {
        self.read(async move {
            if let Some(batches) = self.faults().next_watch.take() {
                return Ok(Watch::new(batches, request.from.unwrap_or_default()));
            }
            let disconnect = self.disconnect.subscribe();
            Ok(forward(self.inner.watch(request).await?, disconnect))
        })
    }

    fn records(
        &self,
        mut request: RecordsRequest,
        consistency: Consistency,
    ) -> BoxFuture<'_, Result<RecordsResponse, Error>> {
        self.read(async move {
            if let RecordSelector::After(after) = request.selector {
                let mut blocked = self.records_blocked_before.subscribe();
                blocked.wait_for(|blocked| *blocked <= after).await.expect("self has a sender");
                request.selector =
                    RecordSelector::After(after.max(self.faults().records_hidden_through));
            }
            self.inner.records(request, consistency).await
        })
    }

    fn create_keyspace<'a>(
        &'a self,
        name: &'a str,
        quota_bytes: u64,
    ) -> BoxFuture<'a, Result<KeyspaceId, Error>> {
        self.inner.create_keyspace(name, quota_bytes)
    }

    fn stats(&self, keyspace: KeyspaceId) -> BoxFuture<'_, Result<KeyspaceStats, Error>> {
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

    fn lease_status(&self, id: LeaseId) -> BoxFuture<'_, Result<LeaseStatus, Error>> {
        self.inner.lease_status(id)
    }

    fn leases(&self) -> BoxFuture<'_, Result<Vec<LeaseId>, Error>> {
        self.inner.leases()
    }
}

/// Returns a watch that delivers the batches of `inner` until `disconnect` changes.
fn forward(mut inner: Watch, mut disconnect: watch::Receiver<()>) -> Watch {
    let start = inner.start();
    let (sender, batches) = mpsc::channel(WATCH_BATCHES);
    tokio::spawn(async move {
        while let Ok(permit) = sender.reserve().await {
            // A disconnect wins over pending batches.
            let batch = tokio::select! {
                biased;
                Ok(()) = disconnect.changed() => Err(unreachable_error()),
                () = sender.closed() => return,
                batch = inner.next() => batch,
            };
            let is_last = batch.is_err();
            permit.send(batch);
            if is_last {
                return;
            }
        }
    });
    Watch::new(batches, start)
}

fn appended_len(op: &Op) -> usize {
    let Op::Append(append) = op else { return 0 };
    append.records.iter().map(|record| record.body.len()).sum()
}

fn lost_response() -> Error {
    Error::Unknown { reason: "the response was lost".into() }
}
