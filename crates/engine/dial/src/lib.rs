//! Finds a cluster's members and opens TCP connections to them, for any protocol.
//!
//! [`AddressBook`] holds the rules for addresses that a client learns from its cluster.
//! [`SharedEndpoints`] shares a book between a client and the task that discovers members.
//! [`connect`] gives each address of a host its own timeout.

mod address_book;
mod connect;
mod endpoints;

pub use address_book::{AddressBook, ConnectionSecurity, DialTarget, LearnedUrls, is_loopback};
pub use connect::{STEP_TIMEOUT, connect, connect_any, resolve};
pub use endpoints::{ConnectedEndpoint, SharedEndpoints};
