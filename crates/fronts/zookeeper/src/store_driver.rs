//! The task that makes the server's calls to the store, and feeds its mirror.
//!
//! The commands of all connections are merged into few log entries. While those are in flight, new
//! commands collect for the next one.

use std::collections::VecDeque;
use std::sync::Arc;
use std::time::{Instant, SystemTime, UNIX_EPOCH};

use futures_util::StreamExt;
use futures_util::stream::FuturesUnordered;
use synod_controller::{RangeUpdate, RangeWatcher};
use synod_keyspace::{Command, CommandOutcome, RequestOrigin};
use synod_serve::LogThrottle;
use synod_store::{
    BoxFuture, Consistency, Error, KeyRange, KeyspaceId, LeaseStatus, RangeRequest, Store,
};
use synod_znode::{TreeCommand, keys};
use synod_zookeeper::{CallToken, StoreCall, StoreReply, TICK, ZooKeeperServer};
use tokio::time::{MissedTickBehavior, interval};

use crate::shared_server::SharedServer;

/// More entries in flight would be smaller, and cost more for each write.
const ENTRIES_MAX: usize = 2;

/// An entry ends with the command that reaches this size.
const ENTRY_BYTES_MAX: usize = 512 << 10;

type Replies = Vec<(CallToken, StoreReply)>;

pub(crate) struct StoreDriver {
    pub(crate) server: Arc<SharedServer>,
    pub(crate) store: Arc<dyn Store>,
    pub(crate) keyspace: KeyspaceId,
    pub(crate) warnings: LogThrottle,
}

impl StoreDriver {
    pub(crate) async fn run(self, mut watcher: RangeWatcher) {
        let (mut entries, mut other_calls) = (FuturesUnordered::new(), FuturesUnordered::new());
        let mut commands = VecDeque::new();
        let mut ticks = interval(TICK);
        ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
        loop {
            // No branch may starve another, so the order is random.
            tokio::select! {
                Some(replies) = entries.next() => self.deliver(replies),
                Some(replies) = other_calls.next() => self.deliver(replies),
                update = watcher.next() => {
                    self.server.with(|server, now| feed(server, now, update));
                }
                _ = ticks.tick() => self.server.with(|server, now| server.on_tick(now, unix_ms())),
                // Other connections that are ready first add their commands.
                () = self.server.has_calls.notified() => tokio::task::yield_now().await,
            }
            let mut revision_readers = Vec::new();
            for (token, call) in self.server.with(|server, _| server.take_calls()) {
                match call {
                    StoreCall::Apply { command, len } => commands.push_back((token, command, len)),
                    StoreCall::GrantLease(ttl) => {
                        other_calls.push(self.lease_call(token, self.store.lease_grant(None, ttl)));
                    }
                    StoreCall::ReadRevision => revision_readers.push(token),
                    StoreCall::RenewLease(id) => {
                        other_calls.push(self.lease_call(token, self.store.lease_keep_alive(id)));
                    }
                }
            }
            if !revision_readers.is_empty() {
                other_calls.push(self.read_revision(revision_readers));
            }
            while entries.len() < ENTRIES_MAX && !commands.is_empty() {
                entries.push(self.apply(take_entry(&mut commands)));
            }
        }
    }

    fn deliver(&self, replies: Replies) {
        self.server.with(|server, now| {
            replies.into_iter().for_each(|(token, reply)| server.on_reply(now, token, reply));
        });
    }

    async fn apply(&self, (tokens, commands): (Vec<CallToken>, Vec<TreeCommand>)) -> Replies {
        let command = Command::Tree { keyspace: self.keyspace, commands };
        let results = match self.store.apply_once(RequestOrigin::default(), command).await {
            Ok(CommandOutcome::Tree(results)) => results,
            Ok(_) => Vec::new(),
            Err(error) => {
                self.warn(&error);
                Vec::new()
            }
        };
        let replies = results.into_iter().map(StoreReply::Applied);
        tokens.into_iter().zip(replies.chain(std::iter::repeat(StoreReply::Failed))).collect()
    }

    fn lease_call<'a>(
        &'a self,
        token: CallToken,
        call: BoxFuture<'a, Result<LeaseStatus, Error>>,
    ) -> BoxFuture<'a, Replies> {
        Box::pin(async move {
            let reply = call.await.map(|lease| StoreReply::Lease(lease.id));
            vec![(token, self.or_failed(reply))]
        })
    }

    fn read_revision(&self, tokens: Vec<CallToken>) -> BoxFuture<'_, Replies> {
        Box::pin(async move {
            let request = RangeRequest::new(self.keyspace, KeyRange::key(keys::SESSIONS));
            let response = self.store.range(request, Consistency::Linearizable).await;
            let reply = self.or_failed(response.map(|found| StoreReply::Revision(found.revision)));
            tokens.into_iter().map(|token| (token, reply.clone())).collect()
        })
    }

    fn or_failed(&self, reply: Result<StoreReply, Error>) -> StoreReply {
        reply.inspect_err(|error| self.warn(error)).unwrap_or(StoreReply::Failed)
    }

    fn warn(&self, error: &Error) {
        if let Some(suppressed) = self.warnings.allow(Instant::now()) {
            tracing::warn!(%error, suppressed, "a store request failed; its ZooKeeper clients reconnect");
        }
    }
}

pub(crate) fn feed(server: &mut ZooKeeperServer, now: synod_base::Time, update: RangeUpdate) {
    match update {
        RangeUpdate::Delta(batch) => server.on_events(now, &batch.events, batch.revision),
        RangeUpdate::Snapshot(listing) => server.on_snapshot(listing.kvs, listing.revision),
    }
}

fn take_entry(
    commands: &mut VecDeque<(CallToken, TreeCommand, usize)>,
) -> (Vec<CallToken>, Vec<TreeCommand>) {
    let (mut entry, mut bytes) = ((Vec::new(), Vec::new()), 0);
    while bytes < ENTRY_BYTES_MAX
        && let Some((token, command, len)) = commands.pop_front()
    {
        entry.extend([(token, command)]);
        bytes += len;
    }
    entry
}

fn unix_ms() -> u64 {
    let elapsed = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
    elapsed.as_millis().try_into().unwrap_or(u64::MAX)
}
