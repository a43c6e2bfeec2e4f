//! What can happen to a replica.

use alloc::string::String;

use synod_base::{Bytes, MemberId, Ticket, Time};
use synod_machine::{
    DiskJobFailure, DiskLane, MachineQuery, ReadConsistency, RequestToken, WatchId,
};
use synod_pbft::{PbftMessage, SignedRequest};

use crate::call::PbftCall;

#[derive(Clone, Debug, PartialEq)]
pub enum PbftReplicaInput {
    /// A write or a lease's call from one of this member's fronts. The member signs it with its own key.
    Call {
        token: RequestToken,
        call: PbftCall,
    },
    /// What the wall clock says now.
    Clock {
        wall: Time,
    },
    DiskDone {
        lane: DiskLane,
        ticket: Ticket,
    },
    /// A job of [`DiskLane::Log`] failed. The replica halts.
    DiskFailed {
        reason: String,
    },
    /// `bytes` is `None` when the file can't be read.
    DiskRead {
        ticket: Ticket,
        bytes: Option<Bytes>,
    },
    /// There is no room for the log's next segment, and its job waits.
    LogFull,
    /// A client's signed request. Answered with [`Signed`](crate::PbftReplicaOutput::Signed).
    Order {
        token: RequestToken,
        request: SignedRequest,
    },
    /// A read from one of this member's fronts.
    Query {
        token: RequestToken,
        query: MachineQuery,
        consistency: ReadConsistency,
    },
    /// A message from a member that the transport has made sure of.
    Receive {
        from: MemberId,
        message: PbftMessage,
    },
    /// A job of [`DiskLane::Snapshot`] failed.
    SnapshotFailed {
        ticket: Ticket,
        failure: DiskJobFailure,
    },
    /// Time has reached [`next_timeout`](crate::PbftReplica::next_timeout).
    Timeout,
    WatchClose {
        watch: WatchId,
    },
    WatchCredit {
        watch: WatchId,
        batches: u32,
    },
}
