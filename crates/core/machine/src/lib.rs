//! What logs, applies, snapshots and answers the entries that a protocol has ordered.
//!
//! A [`Machine`] is a value: the log, the keyspaces, the files of streams' records, watches and snapshots. It names no
//! protocol. A *replica* puts one around it, and decides what is appended to the log, which entry is applied next,
//! when the state is fresh enough for a [`Query`], when a snapshot begins, and how much of the log may go.
//!
//! A start reads the [`Directory`], then the snapshot and the log through an [`Opening`]. Each step after that has the
//! same shape:
//!
//! 1. The replica hands the machine what has happened, and takes its [`Notice`]s.
//! 2. It [appends](Machine::append), [applies](Machine::apply) and [serves](Machine::serve) as its protocol says.
//! 3. It calls [`flush_state`](Machine::flush_state), may begin a snapshot, and calls
//!    [`flush_log`](Machine::flush_log).
//! 4. It hands the [`Output`]s to whoever has the disk and the network.
//!
//! Each concern has a file with its own state, and a struct of what it borrows: `watch`, `scan` and `records` answer;
//! `trim` and `retire` let the past go; `cutter`, `pace`, `kept`, `stream` and `receive` make, keep, hand out and take
//! in snapshots; `room`, `setback` and `repair` deal with full and damaged disks.

#![no_std]

extern crate alloc;

mod backup;
mod base;
mod cutter;
mod directory;
mod doubts;
mod format;
mod frame;
mod image;
mod kept;
mod load;
mod machine;
mod notice;
mod opening;
mod options;
mod outbox;
mod output;
mod pace;
mod receive;
mod records;
mod repair;
mod report;
mod request;
mod retire;
mod room;
mod scan;
mod seal;
mod setback;
mod snapshot;
mod state;
mod stream;
mod trim;
mod warning;
mod watch;

pub use backup::{Backup, BackupError, Detached, snapshot_records};
pub use directory::Directory;
pub use format::{Fresh, Identity};
pub use image::{Image, ReadError};
pub use machine::Machine;
pub use notice::{Notice, RecordsPlace};
pub use opening::{Opening, Started};
pub use options::Options;
pub use output::{Answer, ChangeRefusal, DiskJob, Error, Failure, Lane, LeaseStatus, Output};
pub use report::{OpenError, RecoveryReport};
pub use request::{Consistency, Query, Token, WatchId, WatchRequest};
pub use room::SpareLog;
pub use seal::Seal;
pub use state::NewerFeatures;
pub use warning::Warning;
