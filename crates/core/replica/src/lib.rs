//! The member as a value: protocol core, log, keyspaces, timers, watchers and snapshots behind one
//! step function.
//!
//! [`Replica`] decides everything a member of the store does. It is given time, requests, messages
//! and disk completions as [`ReplicaInput`]s and answers with [`ReplicaOutput`]s in order: disk operations,
//! messages, replies, watch batches. It owns no thread, file, socket or clock, so the same value
//! runs under the member's threads and in the simulator.
//!
//! One pass down, one pass up: a proposal becomes an entry of the log and joins the batch being
//! gathered, and the message to each follower; completions and answers move the commit index;
//! committed entries are applied to the keyspaces; only then is the proposer answered and are
//! watchers woken. So whatever anyone was told is on the disks of a quorum.
//!
//! Which entries are committed is the business of [`synod_raft`] alone. What logs, applies, snapshots and
//! answers them is [`synod_machine`]. This crate is the glue between the two: `proposal`, `persist` and
//! `apply` are the way of a write; `requests` and `read` hold what waits for Raft; `lease` has the leader's
//! timers; `recovery` and `replay` are the start. `flight` records what a replica is told, so that a failure
//! in the field can be looked at step by step. `salvage` makes a backup of a directory whose cluster is gone.

#![no_std]

extern crate alloc;

mod apply;
mod checksums;
mod commit_conflict;
mod comparisons;
mod flight;
mod input;
mod lease;
mod options;
mod output;
mod persist;
mod proposal;
mod read;
mod recovery;
mod replay;
mod replica;
mod requests;
mod salvage;

pub use checksums::ChecksumLookup;
pub use comparisons::{ChecksumComparison, DivergenceDecision, PeerComparisons};
pub use flight::{FlightRecorder, FlightRecording, RecordedImage, RecordedStep, ReplayDivergence};
pub use input::ReplicaInput;
pub use options::ReplicaOptions;
pub use output::{ReplicaOutput, ReplicaOutputs};
pub use replica::Replica;
pub use salvage::{SalvageError, SalvageReport, SalvagedBackup, salvage};
pub use synod_machine::{
    Backup, BackupError, BootstrapConfig, DirectoryImage, DiskJob, DiskJobFailure, DiskLane, Error,
    ImageReadError, LeaseStatus, MachineOpenError, MachineResponse, MachineWarning,
    ReadConsistency, ReconfigureError, RecoveryReport, RequestToken, StoreIdentity, WatchId,
    snapshot_records,
};
pub use synod_raft::{Membership, MembershipChange, RaftMessage, RaftStatus};
