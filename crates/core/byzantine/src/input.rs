//! Inputs to a PBFT replica.

use alloc::string::String;

use synod_base::{Bytes, MemberId, Ticket, Time};
use synod_machine::{
    DiskJobFailure, DiskLane, MachineQuery, ReadConsistency, RequestToken, WatchId,
};
use synod_pbft::{PbftMessage, SignedRequest};

use crate::call::PbftCall;

#[derive(Clone, Debug, PartialEq)]
pub enum PbftReplicaInput {
    /// A write or a lease call from one of this member's fronts. The member signs it with its own
    /// key.
    Call {
        token: RequestToken,
        call: PbftCall,
    },
    /// The current wall-clock time.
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
    /// The disk has no space for the next log segment, so its job is waiting.
    LogFull,
    /// A client's signed request. Completed by [`Signed`](crate::PbftReplicaOutput::Signed).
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
    /// A message from a peer that the transport has authenticated.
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
