//! A node's identity, and its client for the other nodes.

mod caller;
mod client;
mod identity;

pub use caller::{Caller, UserRole};
pub use client::{FanOut, PeerError, Peers};
pub use identity::{NodeIdentity, NodeSettings};
