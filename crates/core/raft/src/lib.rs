//! Raft as a deterministic state machine (Ongaro and Ousterhout, "In Search of an Understandable
//! Consensus Algorithm", 2014). Section numbers in this crate refer to the extended paper, or to
//! Ongaro's thesis where stated.
//!
//! [`Raft`] takes timeouts, requests, messages and I/O completions as [`RaftInput`]s and returns
//! ordered [`RaftOutput`]s. It has no access to a clock, disk or network, and its randomness comes
//! from a seed.
//!
//! Each sub-protocol has a module with its own state and a short-lived handler that borrows any
//! other state it needs. All of them share the `RaftJournal` (term, vote, log and snapshot) and the
//! `RaftContext` (time, timers and outputs).

#![no_std]

extern crate alloc;

mod apply;
mod codec;
mod commit;
mod commit_conflict;
mod context;
mod deadline;
mod durability;
mod election;
mod entry;
mod follower;
mod forward;
mod input;
mod journal;
mod log;
mod membership_change;
mod membership_history;
mod message;
mod options;
mod output;
mod pacer;
mod peer_sender;
mod progress;
mod quorum;
mod raft;
mod read;
mod replication;
mod role;
mod snapshot_receive;
mod snapshot_send;
mod status;
mod timers;
mod token;
mod transfer;

pub use commit_conflict::CommitConflict;
pub use entry::{EntryPayload, LogEntry, RaftCommand};
pub use input::RaftInput;
pub use message::{AppendOutcome, MessageBody, RaftMessage};
pub use options::{RaftOptions, RestoredState};
pub use output::{PersistRequest, RaftError, RaftOutput, RaftOutputs};
pub use raft::Raft;
pub use status::{ProgressState, ProgressView, RaftRole, RaftStatus};
pub use synod_base::{Membership, MembershipChange, SnapshotMeta};
pub use token::RaftToken;
