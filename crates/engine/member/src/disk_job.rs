//! The jobs that the core thread sends to the writer threads.

use synod_base::Ticket;
use synod_replica::{DiskJob, DiskLane};
use synod_wal::{DiskOp, FileName};

/// Something for a writer thread to do.
#[derive(Debug)]
pub(crate) enum WriterJob {
    Execute(DiskJob),
    /// A part of a file to be read.
    Read {
        ticket: Ticket,
        file: FileName,
        offset: u64,
        len: usize,
    },
}

impl WriterJob {
    /// Whose turn it is.
    pub(crate) fn lane(&self) -> DiskLane {
        match self {
            Self::Execute(job) => job.lane,
            Self::Read { .. } => DiskLane::Snapshot,
        }
    }

    /// Whether it only reads records, or only writes them, as one does after each batch of the log that has any.
    pub(crate) fn is_records_only(&self) -> bool {
        let is_record =
            |op: &DiskOp| matches!(op, DiskOp::Write { file: FileName::Records { .. }, .. });
        match self {
            Self::Execute(job) => job.ops.iter().all(is_record),
            Self::Read { file, .. } => matches!(file, FileName::Records { .. }),
        }
    }
}
