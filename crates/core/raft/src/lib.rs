//! Raft as a value (Ongaro and Ousterhout, "In Search of an Understandable Consensus Algorithm",
//! 2014; section numbers in this crate are of the extended version, or of Ongaro's thesis where it
//! says so).
//!
//! [`Raft`] is given time, requests, messages and completions as [`Input`]s and answers with
//! [`Output`]s in order. It owns no clock, disk or network; randomness comes from a seed.
//!
//! Each sub-protocol has a file, its own state, and a handler that borrows what else it needs. All
//! share the `Journal` (what the member keeps) and the `Context` (time, timers and outputs).

#![no_std]

extern crate alloc;

mod apply;
mod change;
mod codec;
mod commitment;
mod context;
mod denial;
mod durability;
mod election;
mod entry;
mod feed;
mod following;
mod forward;
mod input;
mod journal;
mod log;
mod membership_history;
mod message;
mod options;
mod output;
mod pace;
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
mod waiting;

pub use denial::Denial;
pub use entry::{Command, Entry, Payload};
pub use input::Input;
pub use message::{AppendOutcome, Body, Message};
pub use options::{Options, Restored};
pub use output::{Output, Outputs, Persist, Refusal};
pub use raft::Raft;
pub use status::{ProgressState, ProgressView, Role, Status};
pub use synod_base::{Membership, MembershipChange, SnapshotMeta};
pub use token::Token;
