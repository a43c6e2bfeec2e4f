//! Raft as a value (Ongaro and Ousterhout, "In Search of an Understandable Consensus Algorithm",
//! 2014; section numbers in this crate are of the extended version, or of Ongaro's thesis where it
//! says so).
//!
//! [`Raft`] is given time, requests, messages and completions as [`RaftInput`]s and answers with
//! [`RaftOutput`]s in order. It owns no clock, disk or network; randomness comes from a seed.
//!
//! Each sub-protocol has a file, its own state, and a handler that borrows what else it needs. All
//! share the `RaftJournal` (what the member keeps) and the `RaftContext` (time, timers and outputs).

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
