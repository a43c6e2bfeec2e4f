//! Keeps retention from removing events that waiting sagas have not processed, also while the app
//! is down. The *hold* is a key with the position after which retention must keep all events.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use synod_events::AppKeyspaces;
use synod_store::{DeleteRange, KeyRange, Op, Position, Put, Txn};

use super::{Orchestrator, WorkResult};

const KEY: &str = "retention-holds/waits";
/// The minimum time between two writes of the key.
const INTERVAL: Duration = Duration::from_secs(1);

#[derive(Default)]
pub(super) struct RetentionHold {
    pub(super) state: HoldState,
    /// For sagas that received an event and may not have stored it yet, the position before that event.
    unsaved: BTreeMap<Arc<str>, Position>,
}

#[derive(Clone, Copy, Default, PartialEq, Eq)]
pub(super) enum HoldState {
    /// The sagas have not been listed yet, so the key must stay as it is.
    #[default]
    Loading,
    Stored(Option<Position>),
    Unknown,
    Writing,
}

impl RetentionHold {
    pub(super) fn on_listed(&mut self) {
        if self.state == HoldState::Loading {
            self.state = HoldState::Unknown;
        }
    }

    pub(super) fn on_event(&mut self, id: &Arc<str>, position: Position) {
        self.unsaved.entry(Arc::clone(id)).or_insert(Position::new(position.get() - 1));
    }
}

impl Orchestrator {
    /// Starts a write of the hold if it is out of date.
    pub(super) fn update_hold(&mut self) {
        let RetentionHold { state, unsaved } = &mut self.retention_hold;
        if matches!(state, HoldState::Loading | HoldState::Writing) {
            return;
        }
        unsaved.retain(|id, _| {
            self.running.get(id).is_some_and(|saga| saga.is_dirty || saga.is_writing)
        });
        let needed = unsaved.values().copied().chain(self.cursors.oldest()).min();
        if *state == HoldState::Stored(needed) {
            return;
        }
        *state = HoldState::Writing;
        let op = match needed {
            Some(position) => Op::Put(Put::new(self.keyspace, KEY, position.to_string())),
            None => Op::Delete(DeleteRange::new(self.keyspace, KeyRange::key(KEY))),
        };
        let store = Arc::clone(&self.store);
        self.pending_work.push(Box::pin(async move {
            let result = AppKeyspaces::commit_raising_quota(&*store, Txn::new(vec![op])).await;
            // After a deletion, the next saga that waits gets its hold without delay.
            if needed.is_some() || result.is_err() {
                tokio::time::sleep(INTERVAL).await;
            }
            WorkResult::RetentionHoldWritten(
                result.map_or(HoldState::Unknown, |_| HoldState::Stored(needed)),
            )
        }));
    }
}
