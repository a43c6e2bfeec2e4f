//! The write-ahead log as a value: layout, batching and recovery over disk completions.
//!
//! The log is the truth of a member. It is a row of preallocated *segments*, each a stream of
//! *frames*: entries, term and vote, marks of durable snapshots. This crate decides which bytes go
//! where and in which order they must become durable; it touches no disk. [`Wal`] emits
//! [`DiskOp`]s as data, and whoever owns the files executes them in order and reports back.
//!
//! - **Group commit.** At most one batch is in flight. What is appended meanwhile forms the next
//!   batch: one write, one sync. There is no timer: a quiet log syncs at once, a busy one shares.
//! - **Tickets.** [`Wal::append`] answers the [`Ticket`](synod_base::Ticket) of the batch that will
//!   hold the record; the record is durable when that ticket completes.
//! - **Truncation** ([`WalRecord::Last`]) is a record too. What a member has written is never changed
//!   but for a torn tail.
//! - **Recovery** reads segments back and tells a torn tail from damage. Each frame names the place
//!   where its batch began. Everything before that place was durable when the frame was written, so
//!   a flaw that lies *before* the batch of any later intact frame cannot be a torn write. For the
//!   newest batch a small ring beside the log says whether it was acknowledged. Damage is never
//!   cut as if it had not been written: a member without peers refuses to start
//!   ([`DamagePolicy::Refuse`]); one with peers cuts the log before the damage, remembers up to which
//!   position it may have acknowledged entries that it no longer has, and must not vote or count
//!   as having a shorter log until it has them again ([`DamagePolicy::Repair`]; "Protocol-Aware
//!   Recovery for Consensus-Based Storage", FAST 2018).
//! - **A failed sync is final.** The kernel may have dropped the bytes and call the next sync good,
//!   so whoever executes operations stops at the first error and never retries; the log has no
//!   way back. Or the kernel has kept the bytes and takes them for written: so what a start reads and does
//!   not know to have been synced is compared with the disk itself, past the cache.

#![no_std]

extern crate alloc;

mod disk;
mod frame;
mod hard_state_scan;
mod model_disk;
mod record;
mod recover_error;
mod recovery;
mod replay;
mod ring;
mod segment;
mod verify;
mod wal;

pub use disk::{DiskOp, FileName};
pub use frame::{
    DiskFrame, FRAME_HEADER_LEN, FrameCodec, FrameDecodeError, FrameHeader, FrameKind,
};
pub use model_disk::{ModelDisk, SyncFailureMode, UnsyncedChange};
pub use record::WalRecord;
pub use recover_error::{DamagePolicy, RECOVERY_HINT, RecoverError};
pub use recovery::{RecoveredLog, WalRecovery};
pub use replay::WalEntry;
pub use ring::acknowledged_end;
pub use wal::{Wal, WalBatch, WalConfig};
