//! The protocol-independent part of a replica: it logs and applies ordered entries, serves reads
//! and manages snapshots.
//!
//! A [`Machine`] holds the log, the keyspaces, record files, watches and snapshots, and does no
//! I/O. A *replica* combines it with a consensus protocol. The replica decides what to append,
//! which entry to apply next, when the state is fresh enough for a [`MachineQuery`], when to start
//! a snapshot, and how much of the log to remove.
//!
//! Startup reads the [`StoreDirectory`], then the snapshot and the log through a [`MachineLoader`].
//! After that, in each step the replica:
//!
//! 1. Passes its inputs to the machine, and takes the resulting [`MachineNotice`]s.
//! 2. [Appends](Machine::append), [applies](Machine::apply) and [serves](Machine::serve) as its
//!    protocol requires.
//! 3. Calls [`flush_state`](Machine::flush_state), may start a snapshot, and calls
//!    [`flush_log`](Machine::flush_log).
//! 4. Passes the [`MachineOutput`]s to the driver, which owns the disk and the network.
//!
//! Each module has its own state, and a short-lived struct that borrows the other parts it needs.
//! `watch`, `scan` and `records` serve reads. `trim` and `retention` free old data.
//! `snapshot_writer`, `pace`, `retained`, `send` and `receive` write, keep and transfer snapshots.
//! `disk_space`, `backoff` and `repair` handle full and corrupt disks.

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
