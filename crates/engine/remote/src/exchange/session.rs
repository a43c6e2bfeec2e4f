//! The client's session in the log: numbers for its writes.

use std::collections::BTreeSet;

use synod_base::ClientId;
use synod_keyspace::{RequestOrigin, SESSION_WINDOW};

/// The session, if one is open, and which of its numbers are in use.
#[derive(Debug, Default)]
pub(super) struct Session {
    client: Option<ClientId>,
    last: u64,
    in_use: BTreeSet<u64>,
    /// Whether one was asked for.
    pub(super) is_opening: bool,
}

impl Session {
    pub(super) fn open(&mut self, client: ClientId) {
        *self = Self { client: Some(client), ..Self::default() };
    }

    pub(super) fn is_open(&self) -> bool {
        self.client.is_some()
    }

    /// Forgets the session of `client`; a newer one stays.
    pub(super) fn close(&mut self, client: ClientId) {
        if self.client == Some(client) {
            *self = Self::default();
        }
    }

    /// An origin for one more write, when a session is open and the group would still remember the
    /// oldest write that is on its way.
    pub(super) fn take(&mut self) -> Option<RequestOrigin> {
        let client = self.client?;
        let next = self.last + 1;
        if self.in_use.first().is_some_and(|oldest| next - oldest >= SESSION_WINDOW) {
            return None;
        }
        self.last = next;
        self.in_use.insert(next);
        Some(RequestOrigin { client, sequence: next, signature: None })
    }

    /// The write will not be asked again.
    pub(super) fn give_back(&mut self, origin: &RequestOrigin) {
        if self.client == Some(origin.client) {
            self.in_use.remove(&origin.sequence);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn numbers_stay_within_the_window_of_the_oldest_in_use() {
        let mut session = Session::default();
        assert_eq!(session.take(), None, "no session, no number");
        session.open(ClientId::new(7));
        let first = session.take().expect("a number");
        let others: Vec<_> = std::iter::from_fn(|| session.take()).collect();
        assert_eq!(others.len() as u64, SESSION_WINDOW - 1);
        others.iter().for_each(|origin| session.give_back(origin));
        assert_eq!(session.take(), None, "the first is still on its way");
        session.give_back(&first);
        assert_eq!(session.take().map(|origin| origin.sequence), Some(SESSION_WINDOW + 1));
    }
}
