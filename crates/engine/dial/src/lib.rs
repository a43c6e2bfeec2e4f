//! Where a cluster's members are, and TCP connections to them.
//!
//! [`AddressBook`] holds the rules for addresses that a client learns from its cluster. [`Endpoints`] shares a
//! book between a client and the task that asks for the members. [`connect`] gives each address of a name its own
//! time. What is spoken on a connection is not known here.

mod address_book;
mod connect;
mod endpoints;

pub use address_book::{Address, AddressBook, Learned, Protection, is_loopback};
pub use connect::{STEP_TIME_MAX, connect, connect_any, resolve};
pub use endpoints::{Endpoints, Reached};
