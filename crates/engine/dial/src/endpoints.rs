//! An address book that changes while a client uses it.

use std::net::SocketAddr;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use crate::{AddressBook, DialTarget};

/// Where a client looks for its cluster, and where it found it. Clones are the same.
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
    /// As the book has it.
    pub address: String,
    /// Whether the connection stays on this machine, whatever name led there.
    pub is_loopback: bool,
    /// Tells the connection from earlier ones to the same address.
    sequence: u64,
}

impl SharedEndpoints {
    #[must_use]
    pub fn new(book: AddressBook) -> Self {
        Self(Arc::new(Mutex::new(EndpointsState { book, last_connection: None })))
    }

    /// These addresses, each `host:port`, and no others.
    pub fn from_addresses(addresses: impl IntoIterator<Item = impl Into<String>>) -> Self {
        let configured = addresses.into_iter().map(Into::into).collect();
        Self::new(AddressBook { configured, ..AddressBook::default() })
    }

    /// What to try now, in order.
    #[must_use]
    pub fn addresses(&self) -> Vec<DialTarget> {
        self.state().book.addresses()
    }

    /// Changes what later connections are made to. The present connection stays.
    pub fn edit(&self, edit: impl FnOnce(&mut AddressBook)) {
        edit(&mut self.state().book);
    }

    /// The client has a new connection, to `peer` or over a unix socket.
    pub fn on_connected(&self, address: &str, peer: Option<SocketAddr>) {
        let is_loopback = peer.is_none_or(|peer| peer.ip().to_canonical().is_loopback());
        let mut state = self.state();
        let sequence = state.last_connection.as_ref().map_or(0, |last| last.sequence + 1);
        state.last_connection =
            Some(ConnectedEndpoint { address: address.to_owned(), is_loopback, sequence });
    }

    /// If this is the same before and after a call, the member at that address has answered the call.
    #[must_use]
    pub fn last_connection(&self) -> Option<ConnectedEndpoint> {
        self.state().last_connection.clone()
    }

    fn state(&self) -> MutexGuard<'_, EndpointsState> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
