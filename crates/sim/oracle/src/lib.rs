//! Oracles: checks of the invariants that every simulated run must satisfy.
//!
//! An oracle only observes. It changes nothing, and the code under test is unaware of it.
//! [`Oracles`] runs all of them:
//!
//! - **Client responses.** Each written value contains a unique serial number that identifies its
//!   write. One pass can therefore check each response against the ground truth, which is the
//!   history that the members applied (`serial`). A search for a valid order of the calls relies
//!   only on the responses (`linearizability`). Watches, spans, leases and locks, sessions and the
//!   final state have their own oracles.
//! - **Streams.** Each record is compared with its append (`appends`), its predecessors
//!   (`stream_order`), other members' files (`record_files`) and read results (`record_reads`).
//! - **Member state.** Raft's invariants (Raft figure 3), one per file, are checked after every
//!   state change.
//! - **Messages.** No message may be sent before the state that it promises is durable. A model of
//!   each disk (`shadow`) tracks which writes are durable, so every message is checked even without
//!   a crash.
//! - **The ZooKeeper front.** Its clients' responses, events and sessions are compared with a model
//!   of the tree (`zookeeper`).
//!
//! All checks are incremental: their cost depends on the size of a change, not of the state.

mod acknowledged;
mod appends;
mod bounds;
mod calls;
mod cluster;
mod commit_quorum;
mod digest;
mod disk_order;
mod durability;
mod election_safety;
mod final_scan;
mod honest_agreement;
mod leader_completeness;
mod lease_ids;
mod leases;
mod linearizability;
mod log_matching;
mod membership;
mod membership_in_force;
mod monotone;
mod oracle;
mod oracles;
mod order;
mod record_files;
mod record_reads;
mod records;
mod roles;
mod serial;
mod sessions;
mod shadow;
mod spans;
mod state_machine_safety;
mod stream_order;
mod succession;
mod truth;
mod watches;
mod zookeeper;

pub use linearizability::{RegisterEffect, RegisterStep, check_linearizable};
pub use oracles::{OracleCategory, OracleOptions, OracleVerdict, Oracles};

/// The keyspace that clients use.
const KEYSPACE: synod_base::KeyspaceId = synod_base::KeyspaceId::new(1);
