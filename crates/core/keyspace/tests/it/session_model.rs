//! A simple reference model of sessions, which keeps every response of an open session.

use std::collections::BTreeMap;

use synod_keyspace::{CommandOutcome, Error, SESSION_WINDOW};

/// The idle timeout in nanoseconds. In random runs, each entry advances the clock by one.
pub(crate) const IDLE_TIMEOUT_NANOS: u64 = 60;
pub(crate) const SESSIONS_MAX: usize = 4;

type CachedResult = Result<CommandOutcome, Error>;

#[derive(Clone, Debug, Default)]
pub(crate) struct SessionModel {
    pub(crate) clock: u64,
    /// Every session ever opened.
    pub(crate) opened: Vec<u64>,
    /// Each open session's last use, and its results by sequence number.
    pub(crate) open: BTreeMap<u64, (u64, BTreeMap<u64, CachedResult>)>,
}

#[derive(Debug)]
pub(crate) enum ModelDedupStatus {
    Done(CachedResult),
    Expired,
    Evicted,
    New,
}

impl SessionModel {
    /// Advances the clock and expires idle sessions.
    pub(crate) fn advance_clock(&mut self, now: u64) {
        self.clock = self.clock.max(now);
        self.open.retain(|_, (last_used, _)| *last_used + IDLE_TIMEOUT_NANOS >= self.clock);
    }

    pub(crate) fn open(&mut self, client: u64, now: u64) {
        self.opened.push(client);
        self.open.insert(client, (now, BTreeMap::new()));
        if self.open.len() > SESSIONS_MAX {
            let longest =
                self.open.iter().map(|(client, (last_used, _))| (*last_used, *client)).min();
            self.open.remove(&longest.expect("many").1);
        }
    }

    pub(crate) fn dedup_status(&self, client: u64, sequence: u64, now: u64) -> ModelDedupStatus {
        let Some((last_used, results)) = self.open.get(&client) else {
            return ModelDedupStatus::Expired;
        };
        let newest = results.keys().next_back().copied().unwrap_or(sequence);
        match results.get(&sequence) {
            _ if last_used + IDLE_TIMEOUT_NANOS < now => ModelDedupStatus::Expired,
            _ if newest >= sequence + SESSION_WINDOW => ModelDedupStatus::Evicted,
            Some(response) => ModelDedupStatus::Done(response.clone()),
            None => ModelDedupStatus::New,
        }
    }

    pub(crate) fn record_result(
        &mut self,
        client: u64,
        sequence: u64,
        now: u64,
        response: CachedResult,
    ) {
        if let Some((last_used, results)) = self.open.get_mut(&client) {
            *last_used = now;
            results.insert(sequence, response);
        }
    }
}
