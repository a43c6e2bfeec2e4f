//! Where a cluster's members are, and TCP connections to them.
//!
//! [`AddressBook`] holds the rules for addresses that a client learns from its cluster. [`SharedEndpoints`] shares a
//! book between a client and the task that asks for the members. [`connect`] gives each address of a name its own
//! time. What is spoken on a connection is not known here.

mod address_book;
mod connect;
mod endpoints;

pub use address_book::{AddressBook, ConnectionSecurity, DialTarget, LearnedUrls, is_loopback};
pub use connect::{STEP_TIMEOUT, connect, connect_any, resolve};
pub use endpoints::{ConnectedEndpoint, SharedEndpoints};
