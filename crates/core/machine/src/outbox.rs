//! The ordered output queue that all components of the machine share.

use alloc::collections::VecDeque;
use alloc::vec;
use alloc::vec::Vec;
use core::mem;

use synod_base::Ticket;
use synod_wal::{DiskOp, FileName};

use crate::notice::MachineNotice;
use crate::output::{DiskJob, DiskLane, Error, MachineOutput, MachineResponse};
use crate::request::RequestToken;
use crate::warning::MachineWarning;

/// The outputs of the current step, and the pending notices.
#[derive(Debug)]
pub(crate) struct MachineOutbox<M> {
    outputs: Vec<MachineOutput<M>>,
    notices: VecDeque<MachineNotice>,
    /// The newest job of the snapshot lane.
    last_job: Ticket,
    last_read: Ticket,
}

impl<M> MachineOutbox<M> {
    pub(crate) fn new() -> Self {
        Self {
            outputs: Vec::new(),
            notices: VecDeque::new(),
            last_job: Ticket::ZERO,
            last_read: Ticket::ZERO,
        }
    }

    pub(crate) fn push(&mut self, output: MachineOutput<M>) {
        self.outputs.push(output);
    }

    pub(crate) fn take_outputs(&mut self) -> Vec<MachineOutput<M>> {
        mem::take(&mut self.outputs)
    }

    pub(crate) fn notify(&mut self, notice: MachineNotice) {
        self.notices.push_back(notice);
    }

    pub(crate) fn next_notice(&mut self) -> Option<MachineNotice> {
        self.notices.pop_front()
    }

    pub(crate) fn reply(&mut self, token: RequestToken, result: Result<MachineResponse, Error>) {
        self.outputs.push(MachineOutput::Reply { token, result });
    }

    pub(crate) fn warn(&mut self, warning: MachineWarning) {
        self.push(MachineOutput::Warn(warning));
    }

    /// Requests a disk read and returns its ticket.
    pub(crate) fn read_disk(&mut self, file: FileName, offset: u64, len: usize) -> Ticket {
        self.last_read = self.last_read.next();
        self.push(MachineOutput::DiskRead { ticket: self.last_read, file, offset, len });
        self.last_read
    }

    /// Allocates the ticket for the next job of the snapshot lane.
    pub(crate) fn next_ticket(&mut self) -> Ticket {
        self.last_job = self.last_job.next();
        self.last_job
    }

    /// Sends a job with a ticket from [`next_ticket`](Self::next_ticket).
    pub(crate) fn send_job_with_ticket(&mut self, ticket: Ticket, ops: Vec<DiskOp>) {
        self.push(MachineOutput::Disk(DiskJob { lane: DiskLane::Snapshot, ticket, ops }));
    }

    /// Sends a job to the snapshot lane.
    pub(crate) fn send_job(&mut self, ops: Vec<DiskOp>) -> Ticket {
        let ticket = self.next_ticket();
        self.send_job_with_ticket(ticket, ops);
        ticket
    }

    pub(crate) fn send_job_unless_empty(&mut self, ops: Vec<DiskOp>) {
        if !ops.is_empty() {
            self.send_job(ops);
        }
    }

    /// Removes an unfinished file under its draft name and, if given, its final name.
    pub(crate) fn remove_unfinished(&mut self, draft: FileName, name: Option<FileName>) {
        let mut ops = vec![DiskOp::Remove { file: draft }];
        ops.extend(name.map(|file| DiskOp::Remove { file }));
        self.send_job(ops);
    }
}
