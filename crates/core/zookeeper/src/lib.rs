//! ZooKeeper's client protocol, as a state machine without I/O.
//!
//! A [`ZooKeeperServer`] serves the connections of one member. It has a *mirror* of the tree's
//! keyspace, which its driver feeds from one watch. Reads and watches use only the mirror. Writes
//! become [`StoreCall`]s, and `synod-znode` applies them in the store.
//!
//! | guarantee | mechanism |
//! |---|---|
//! | A client's requests apply in order | A connection has one call in flight, which holds all its consecutive writes. A call that fails closes the connection |
//! | An event precedes any response that shows its change | The mirror advances and triggers watches in one step, and a response waits for the mirror |
//! | A client never sees an older state | Resuming a session is a write, which also makes the writes of earlier connections fail |
//! | A session outlives its client's trust in the connection | Packets are sent only while the session's lease is known to last that long |
//! | `sync` and a read are linearizable | `sync` waits for the mirror to reach a linearizable revision |

mod call;
mod client_fault;
mod expiry;
mod lease_timer;
mod mirror;
mod reads;
mod server;
mod stats;
mod watches;
pub mod wire;

pub use call::{CallToken, StoreCall, StoreReply};
pub use client_fault::ClientFault;
pub use server::{ClientInfo, ConnectionStatus, ServerOptions, TICK, ZooKeeperServer};
pub use stats::{ConnectionStats, ServerStats, TrafficStats};

/// The range of session timeouts, as in ZooKeeper with its default tick of 2 seconds.
pub const SESSION_TIMEOUTS_MS: core::ops::RangeInclusive<u32> = 4_000..=40_000;

/// Identifies a connection of one server. Ids are never reused.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct ConnectionId(u64);
