//! A member of a store whose members may lie, as a value: PBFT around the state machine.
//!
//! [`PbftReplica`] is to [`synod_pbft`] what `synod-replica` is to Raft. Both put their protocol around the
//! same [`Machine`](synod_machine::Machine), with its log, keyspaces, watches and snapshots. What differs:
//!
//! | | Raft | here |
//! |---|---|---|
//! | the log holds | the entries that are applied | the protocol's votes and decisions (`journal`) |
//! | an entry comes from | any member | a client's signed request (`executor`) |
//! | its answer goes to | the member that proposed it | the client, signed by every member (`replies`) |
//! | leases expire by | the leader's timers | the agreed time (`leases`) |
//! | a snapshot is cut | when a member likes | at the same checkpoints on all members (`annex`) |
//!
//! A member's own fronts have no key. The member signs for them, as one more client (`own`).

#![no_std]

extern crate alloc;

mod budget;
mod call;
mod events;
mod executor;
mod input;
mod journal;
mod leases;
mod local_client;
mod metadata;
mod opening;
mod options;
mod output;
mod replica;
mod replies;
mod snapshots;

pub use call::{CallResult, LeaseTime, PbftCall, PbftCallError, PbftResponse};
pub use executor::{KEYSPACE, QUOTA_BYTES};
pub use input::PbftReplicaInput;
pub use opening::{PbftCredentials, PbftOpenError, cluster_id};
pub use options::PbftReplicaOptions;
pub use output::PbftReplicaOutput;
pub use replica::PbftReplica;
