//! A node's identity, and its client for the other nodes.

mod caller;
mod client;
mod grants;
mod identity;

pub use caller::{Caller, UserRole};
pub use client::{FanOut, PeerError, Peers};
pub use grants::{InstanceOwner, NodeGrants};
pub use identity::{NodeIdentity, NodeSettings};
