//! What clients and members say to each other.

use std::rc::Rc;
use std::sync::Arc;

use synod_base::{ClientId, LeaseId, Revision};
use synod_keyspace::{Command, Event, RangeRequest, RecordSelector};
use synod_record::KeySpan;
use synod_replica::{Error, MachineResponse};

/// Something that a client asks. The number is the client's own, one for each time that it asks.
#[derive(Clone, Debug)]
pub(crate) struct SimRequest {
    pub(crate) request_id: u64,
    pub(crate) body: SimRequestBody,
}

#[derive(Clone, Debug)]
pub(crate) enum SimRequestBody {
    /// So many batches of the watch with this number are consumed. A ping also asks whether it is
    /// alive.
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
        pick: RecordSelector,
        bytes_max: usize,
        is_linearizable: bool,
    },
    Watch {
        from: Revision,
        credit: u32,
        span: Option<KeySpan>,
    },
}

/// Something that a member tells a client: about what it asked under this number.
#[derive(Clone, Debug)]
pub(crate) struct SimResponse {
    pub(crate) request_id: u64,
    pub(crate) body: SimResponseBody,
}

#[derive(Clone, Debug)]
pub(crate) enum SimResponseBody {
    /// The watch is alive, and so many batches were sent.
    Alive {
        sent: u64,
    },
    Result(Box<Result<MachineResponse, Error>>),
    /// A batch of a watch: the how manieth.
    Batch {
        nth: u64,
        events: Rc<[Arc<Event>]>,
        revision: Revision,
    },
    /// The watch ends after so many batches.
    Ended {
        nth: u64,
        error: Error,
    },
    /// There is no such watch here.
    WatchNotFound,
}
