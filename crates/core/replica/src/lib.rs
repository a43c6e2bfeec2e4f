//! A store member as a deterministic state machine: Raft, the log, keyspaces, timers, watches and
//! snapshots behind one step function.
//!
//! [`Replica`] makes all of a member's decisions. It takes timeouts, requests, messages and disk
//! completions as [`ReplicaInput`]s and returns ordered [`ReplicaOutput`]s: disk operations,
//! messages, responses and watch batches. It owns no thread, file, socket or clock, so the same
//! code runs in production and in the simulator.
//!
//! A proposal becomes a log entry, which joins the next disk batch and the next message to each
//! follower. Disk completions and follower replies advance the commit index, and committed entries
//! are applied to the keyspaces. Only then does the client get a response and are watchers
//! notified. Every write that a client observes is therefore durable on a quorum.
//!
//! [`synod_raft`] alone decides which entries are committed. [`synod_machine`] logs, applies and
//! snapshots them, and sends the responses. This crate connects the two:
//!
//! - `proposal`, `persist` and `apply` form the write path.
//! - `requests` and `read` track the requests that wait for Raft.
//! - `lease` has the leader's lease timers.
//! - `recovery` and `replay` run at startup.
//! - `flight` records inputs, so that a production failure can be replayed step by step.
//! - `salvage` builds a backup from a data directory whose cluster is lost.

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
