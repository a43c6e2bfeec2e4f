//! Sans-I/O write-ahead log: layout, batching and recovery.
//!
//! The log is a member's source of truth. It is a sequence of preallocated *segments*, each a
//! stream of *frames*: entries, hard states (term and vote), and snapshot markers. This crate
//! decides the layout and the order in which bytes must become durable. [`Wal`] emits [`DiskOp`]s,
//! and the caller executes them in order and reports their completion.
//!
//! - **Group commit.** At most one batch is in flight. Records appended meanwhile form the next
//!   batch, which takes one write and one sync. There is no timer: an idle log syncs immediately.
//! - **Tickets.** [`Wal::append`] returns the [`Ticket`](synod_base::Ticket) of the record's batch.
//!   The record is durable when that ticket completes.
//! - **Truncation** ([`WalRecord::Last`]) is a record too. Written bytes never change, except for a
//!   torn tail.
//! - **Recovery** distinguishes a torn tail from damage. Each frame stores the offset at which its
//!   batch started. All earlier bytes were durable when the frame was written, so a corrupt frame
//!   *before* the batch of any later intact frame cannot be a torn write. A small *ring* file
//!   records whether the newest batch was acknowledged.
//! - **Damage** is never silently truncated. A member without peers refuses to start
//!   ([`DamagePolicy::Refuse`]). A member with peers truncates the log before the damage and
//!   records the highest position that it may have acknowledged and lost. Until it has those
//!   entries again, it must not vote or count as having a shorter log ([`DamagePolicy::Repair`];
//!   "Protocol-Aware Recovery for Consensus-Based Storage", FAST 2018).
//! - **A failed sync is fatal.** The kernel may drop the bytes and let the next sync succeed, so
//!   the caller stops at the first error and never retries. The kernel may also keep the pages and
//!   mark them clean, so recovery verifies possibly unsynced bytes against the disk, bypassing the
//!   page cache.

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
