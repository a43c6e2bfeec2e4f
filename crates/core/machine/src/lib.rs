//! What logs, applies, snapshots and answers the entries that a protocol has ordered.
//!
//! A [`Machine`] is a value: the log, the keyspaces, the files of streams' records, watches and snapshots. It names no
//! protocol. A *replica* puts one around it, and decides what is appended to the log, which entry is applied next,
//! when the state is fresh enough for a [`MachineQuery`], when a snapshot begins, and how much of the log may go.
//!
//! A start reads the [`StoreDirectory`], then the snapshot and the log through an [`MachineLoader`]. Each step after that has the
//! same shape:
//!
//! 1. The replica hands the machine what has happened, and takes its [`MachineNotice`]s.
//! 2. It [appends](Machine::append), [applies](Machine::apply) and [serves](Machine::serve) as its protocol says.
//! 3. It calls [`flush_state`](Machine::flush_state), may begin a snapshot, and calls
//!    [`flush_log`](Machine::flush_log).
//! 4. It hands the [`MachineOutput`]s to whoever has the disk and the network.
//!
//! Each concern has a file with its own state, and a struct of what it borrows: `watch`, `scan` and `records` answer;
//! `trim` and `retire` let the past go; `cutter`, `pace`, `kept`, `stream` and `receive` make, keep, hand out and take
//! in snapshots; `room`, `setback` and `repair` deal with full and damaged disks.

#![no_std]

extern crate alloc;

mod backoff;
mod backup;
mod base;
mod directory;
mod disk_space;
mod format;
mod frame;
mod image;
mod load;
mod machine;
mod notice;
mod options;
mod outbox;
mod output;
mod pace;
mod receive;
mod records;
mod repair;
mod report;
mod request;
mod retained;
mod retention;
mod scan;
mod seal;
mod send;
mod snapshot;
mod snapshot_writer;
mod startup;
mod state;
mod suspect_files;
mod trim;
mod warning;
mod watch;

pub use backup::{Backup, BackupError, DetachedState, snapshot_records};
pub use directory::StoreDirectory;
pub use disk_space::RemovableLogFn;
pub use format::{BootstrapConfig, StoreIdentity};
pub use image::{DirectoryImage, ImageReadError};
pub use machine::Machine;
pub use notice::{MachineNotice, RecordFileLocation};
pub use options::MachineOptions;
pub use output::{
    DiskJob, DiskJobFailure, DiskLane, Error, LeaseStatus, MachineOutput, MachineResponse,
    ReconfigureError,
};
pub use report::{MachineOpenError, RecoveryReport};
pub use request::{MachineQuery, OpenWatchRequest, ReadConsistency, RequestToken, WatchId};
pub use seal::SnapshotSeal;
pub use startup::{MachineLoader, RecoveredMachine};
pub use state::FeatureLevelError;
pub use warning::MachineWarning;
