//! The member as a value: protocol core, log, keyspaces, timers, watchers and snapshots behind one
//! step function.
//!
//! [`Replica`] decides everything a member of the store does. It is given time, requests, messages
//! and disk completions as [`Input`]s and answers with [`Output`]s in order: disk operations,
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
mod comparisons;
mod denial;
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

pub use checksums::Checksum;
pub use comparisons::{Comparison, Comparisons, Decision};
pub use flight::{Divergence, FlightRecorder, RecordedImage, Recording, Step};
pub use input::Input;
pub use options::Options;
pub use output::{Output, Outputs};
pub use replica::Replica;
pub use salvage::{Salvage, SalvageError, SalvageReport, salvage};
pub use synod_machine::{
    Backup, BackupError, BootstrapConfig, DirectoryImage, DiskJob, DiskJobFailure, DiskLane, Error,
    ImageReadError, LeaseStatus, MachineOpenError, MachineResponse, MachineWarning,
    ReadConsistency, ReconfigureError, RecoveryReport, RequestToken, StoreIdentity, WatchId,
    snapshot_records,
};
pub use synod_raft::{Membership, MembershipChange, RaftMessage, RaftStatus};
