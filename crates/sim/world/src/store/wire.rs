//! Messages between simulated clients and members.

use std::rc::Rc;
use std::sync::Arc;

use synod_base::{ClientId, LeaseId, Revision};
use synod_keyspace::{Command, Event, RangeRequest, RecordSelector};
use synod_record::KeySpan;
use synod_replica::{Error, MachineResponse};

/// A client's request. Every attempt has a new id.
#[derive(Clone, Debug)]
pub(crate) struct SimRequest {
    pub(crate) request_id: u64,
    pub(crate) body: SimRequestBody,
}

#[derive(Clone, Debug)]
pub(crate) enum SimRequestBody {
    /// Reports the number of consumed batches of the watch with this request id. A ping also checks
    /// that the watch is alive.
    Credit {
        consumed: u64,
        is_ping: bool,
    },
    KeepAlive {
        lease: LeaseId,
    },
    Propose {
        session: ClientId,
        sequence: u64,
        command: Rc<Command>,
    },
    Read {
        request: Box<RangeRequest>,
        is_linearizable: bool,
    },
    ReadRecords {
        selector: RecordSelector,
        bytes_max: usize,
        is_linearizable: bool,
    },
    Watch {
        from: Revision,
        credit: u32,
        span: Option<KeySpan>,
    },
}

/// A member's response to the request with this id.
#[derive(Clone, Debug)]
pub(crate) struct SimResponse {
    pub(crate) request_id: u64,
    pub(crate) body: SimResponseBody,
}

#[derive(Clone, Debug)]
pub(crate) enum SimResponseBody {
    /// The response to a ping: the watch is alive.
    Alive {
        sent_batches: u64,
    },
    Result(Box<Result<MachineResponse, Error>>),
    /// A batch of a watch. `batch_index` counts from zero.
    Batch {
        batch_index: u64,
        events: Rc<[Arc<Event>]>,
        revision: Revision,
    },
    /// The watch ended after `batch_index` batches.
    Ended {
        batch_index: u64,
        error: Error,
    },
    WatchNotFound,
}
