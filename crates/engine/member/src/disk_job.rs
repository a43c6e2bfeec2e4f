//! The jobs that the core thread sends to the writer threads.

use synod_base::Ticket;
use synod_replica::{DiskJob, DiskLane};
use synod_wal::{DiskOp, FileName};

#[derive(Debug)]
pub(crate) enum WriterJob {
    Execute(DiskJob),
    /// Read a byte range of a file.
    Read {
        ticket: Ticket,
        file: FileName,
        offset: u64,
        len: usize,
    },
}

impl WriterJob {
    /// Returns the lane whose writer thread runs this job.
    pub(crate) fn lane(&self) -> DiskLane {
        match self {
            Self::Execute(job) => job.lane,
            Self::Read { .. } => DiskLane::Snapshot,
        }
    }

    /// Returns whether the job only reads or writes the files of stream records. Such jobs are
    /// frequent (one per log batch with records), so the writer processes their results inline.
    pub(crate) fn is_records_only(&self) -> bool {
        let is_record =
            |op: &DiskOp| matches!(op, DiskOp::Write { file: FileName::Records { .. }, .. });
        match self {
            Self::Execute(job) => job.ops.iter().all(is_record),
            Self::Read { file, .. } => matches!(file, FileName::Records { .. }),
        }
    }
}
