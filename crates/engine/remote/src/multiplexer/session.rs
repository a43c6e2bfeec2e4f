//! The client session, which assigns sequence numbers to writes for deduplication.

use std::collections::BTreeSet;

use synod_base::ClientId;
use synod_keyspace::{RequestOrigin, SESSION_WINDOW};

/// The open session, if any, and its in-flight sequence numbers.
#[derive(Debug, Default)]
pub(super) struct WriteSession {
    client: Option<ClientId>,
    last_sequence: u64,
    in_flight: BTreeSet<u64>,
    /// Whether a request to open a session is in flight.
    pub(super) is_opening: bool,
}

impl WriteSession {
    pub(super) fn open(&mut self, client: ClientId) {
        *self = Self { client: Some(client), ..Self::default() };
    }

    pub(super) fn is_open(&self) -> bool {
        self.client.is_some()
    }

    /// Discards the session of `client`. Does nothing if a newer session has replaced it.
    pub(super) fn close(&mut self, client: ClientId) {
        if self.client == Some(client) {
            *self = Self::default();
        }
    }

    /// Allocates the origin for a write. Returns `None` if no session is open, or if the oldest
    /// in-flight write would fall out of the store's deduplication window.
    pub(super) fn allocate(&mut self) -> Option<RequestOrigin> {
        let client = self.client?;
        let next = self.last_sequence + 1;
        if self.in_flight.first().is_some_and(|oldest| next - oldest >= SESSION_WINDOW) {
            return None;
        }
        self.last_sequence = next;
        self.in_flight.insert(next);
        Some(RequestOrigin { client, sequence: next, signature: None })
    }

    /// Releases the sequence number of a write that will not be resent.
    pub(super) fn release(&mut self, origin: &RequestOrigin) {
        if self.client == Some(origin.client) {
            self.in_flight.remove(&origin.sequence);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn sequences_stay_within_window() {
        let mut session = WriteSession::default();
        assert_eq!(session.allocate(), None, "no session, no number");
        session.open(ClientId::new(7));
        let first = session.allocate().expect("a number");
        let others: Vec<_> = std::iter::from_fn(|| session.allocate()).collect();
        assert_eq!(others.len() as u64, SESSION_WINDOW - 1);
        others.iter().for_each(|origin| session.release(origin));
        assert_eq!(session.allocate(), None, "the first is still in flight");
        session.release(&first);
        assert_eq!(session.allocate().map(|origin| origin.sequence), Some(SESSION_WINDOW + 1));
    }
}
