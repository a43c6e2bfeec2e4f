//! An address book that changes while a client uses it.

use std::net::SocketAddr;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use crate::{AddressBook, DialTarget};

/// A client's address book and its latest connection. Clones share them.
#[derive(Clone, Debug)]
pub struct SharedEndpoints(Arc<Mutex<EndpointsState>>);

#[derive(Debug)]
struct EndpointsState {
    book: AddressBook,
    last_connection: Option<ConnectedEndpoint>,
}

/// A client's newest connection.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ConnectedEndpoint {
    /// The address as it appears in the book.
    pub address: String,
    /// Whether the connection is local, judged by its socket address.
    pub is_loopback: bool,
    /// Distinguishes the connection from earlier ones to the same address.
    sequence: u64,
}

impl SharedEndpoints {
    #[must_use]
    pub fn new(book: AddressBook) -> Self {
        Self(Arc::new(Mutex::new(EndpointsState { book, last_connection: None })))
    }

    /// Creates endpoints with only these configured addresses (`host:port`).
    pub fn from_addresses(addresses: impl IntoIterator<Item = impl Into<String>>) -> Self {
        let configured = addresses.into_iter().map(Into::into).collect();
        Self::new(AddressBook { configured, ..AddressBook::default() })
    }

    /// Returns the addresses in the order to try them.
    #[must_use]
    pub fn addresses(&self) -> Vec<DialTarget> {
        self.state().book.addresses()
    }

    /// Changes the book for future connections. The current connection is unaffected.
    pub fn edit(&self, edit: impl FnOnce(&mut AddressBook)) {
        edit(&mut self.state().book);
    }

    /// Records a new connection. `peer` is `None` for a unix socket.
    pub fn on_connected(&self, address: &str, peer: Option<SocketAddr>) {
        let is_loopback = peer.is_none_or(|peer| peer.ip().to_canonical().is_loopback());
        let mut state = self.state();
        let sequence = state.last_connection.as_ref().map_or(0, |last| last.sequence + 1);
        state.last_connection =
            Some(ConnectedEndpoint { address: address.to_owned(), is_loopback, sequence });
    }

    /// Returns the latest connection. If it is equal before and after a request, that connection
    /// served the request.
    #[must_use]
    pub fn last_connection(&self) -> Option<ConnectedEndpoint> {
        self.state().last_connection.clone()
    }

    fn state(&self) -> MutexGuard<'_, EndpointsState> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
