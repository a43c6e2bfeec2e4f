//! An address book that changes while a client uses it.

use std::net::SocketAddr;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use crate::{Address, AddressBook};

/// Where a client looks for its cluster, and where it found it. Clones are the same.
#[derive(Clone, Debug)]
pub struct Endpoints(Arc<Mutex<State>>);

#[derive(Debug)]
struct State {
    book: AddressBook,
    reached: Option<Reached>,
}

/// A client's newest connection.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Reached {
    /// As the book has it.
    pub address: String,
    /// Whether the connection stays on this machine, whatever name led there.
    pub is_loopback: bool,
    /// Tells the connection from earlier ones to the same address.
    number: u64,
}

impl Endpoints {
    #[must_use]
    pub fn new(book: AddressBook) -> Self {
        Self(Arc::new(Mutex::new(State { book, reached: None })))
    }

    /// These addresses, each `host:port`, and no others.
    pub fn named(addresses: impl IntoIterator<Item = impl Into<String>>) -> Self {
        let named = addresses.into_iter().map(Into::into).collect();
        Self::new(AddressBook { named, ..AddressBook::default() })
    }

    /// What to try now, in order.
    #[must_use]
    pub fn addresses(&self) -> Vec<Address> {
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
        let number = state.reached.as_ref().map_or(0, |reached| reached.number + 1);
        state.reached = Some(Reached { address: address.to_owned(), is_loopback, number });
    }

    /// If this is the same before and after a call, the member at that address has answered the call.
    #[must_use]
    pub fn reached(&self) -> Option<Reached> {
        self.state().reached.clone()
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
