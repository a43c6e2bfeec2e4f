//! The records of a cluster's nodes, and a cache of them.
//!
//! Only servers write a [`NodeRecord`]. A node reports on itself under `nodes/<name>`, which expires
//! with its lease.

mod directory;
mod record;

pub use directory::{NodeDirectory, NodeSnapshot};
pub use record::{API_PORT, NodeAddress, NodeRecord, NodeRole, Scheduling, TUNNEL_PORT};
