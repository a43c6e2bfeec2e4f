//! What runs in the world: a protocol's members, and the clients that know how to speak to them.

pub(crate) mod context;

use synod_base::{
    Bytes, LogIndex, LogPosition, MemberId, Revision, Term, Ticket, Time, Xoshiro256,
};
use synod_raft::{Membership, MembershipChange, Raft};
use synod_record::{FileEndState, MemberEndState, NodeId, OpId, Script, StoreCall, Successor};
use synod_replica::{DiskJob, DiskJobFailure, DiskLane};
use synod_wal::{FileName, ModelDisk};

use crate::drive::SimDrive;
use crate::keyed_rng::KeyedRngs;
use crate::node::context::{MemberObserver, SimContext};

/// A protocol. The value is one running member.
pub(crate) trait SimNode: Sized {
    /// What members tell each other.
    type Message: Clone;
    /// What clients ask members.
    type Request: Clone;
    /// What members tell clients.
    type Response: Clone;
    type Clients: SimClients<Self>;

    /// Opens a member from its disk. What it wants done comes with the first flush.
    fn open(
        setup: &NodeSetup<'_>,
        observer: &mut MemberObserver<'_>,
        now: Time,
        disk: &ModelDisk,
    ) -> Result<Self, NodeOpenError>;

    /// Takes an input. `now` is the member's own time for timers, `wall` that on the wall.
    fn handle(
        &mut self,
        observer: &mut MemberObserver<'_>,
        now: Time,
        wall: Time,
        input: NodeInput<Self>,
    );

    /// Puts out what all inputs since the last flush have led to.
    fn flush(
        &mut self,
        observer: &mut MemberObserver<'_>,
        now: Time,
        effects: &mut Vec<NodeEffect<Self>>,
    );

    /// When [`NodeInput::Timeout`] is due, in the member's own time.
    fn next_timeout(&self) -> Option<Time>;

    fn status(&self) -> SimNodeStatus;

    /// Who belongs to the cluster, as this member has it; `None` where that never changes.
    fn membership(&self) -> Option<&Membership>;

    /// The newest one of these that nobody can take back.
    fn committed_membership(&self) -> Option<&Membership> {
        self.membership()
    }

    /// Its Raft; `None` under another protocol.
    fn raft(&self) -> Option<&Raft> {
        None
    }

    /// The message as Raft's; `None` under another protocol.
    fn raft_message(_message: &Self::Message) -> Option<&synod_raft::RaftMessage> {
        None
    }

    /// The newest revision of the state that it has.
    fn revision(&self) -> Revision;

    /// What it and its disk have come to, for the final scan; `None` where there is none.
    fn end_state(&self, drive: &SimDrive) -> Option<MemberEndState>;

    /// The files of records of another cluster that begins with what this disk has, or why it can't.
    fn restored_record_files(
        _drive: &SimDrive,
        _script: &Script,
    ) -> Option<Result<Vec<FileEndState>, String>> {
        None
    }

    /// The cluster that is forced from this disk, or why it can't be; `None` where there is nothing to force.
    fn force(_disk: ModelDisk, _script: &Script) -> Option<Result<Successor, String>> {
        None
    }

    /// The same for the cluster that is restored from a backup of this disk.
    fn restore(_disk: &ModelDisk, _script: &Script) -> Option<Result<Successor, String>> {
        None
    }

    /// The member's notes name this entry as committed.
    fn recall_committed(&mut self, _committed: LogPosition) {}

    /// Tells the observer of a message that leaves.
    fn on_released(observer: &mut MemberObserver<'_>, to: MemberId, message: &Self::Message);

    /// Reads a message whose bytes have changed on the way. The checksum around it refuses it, but
    /// whatever comes, reading it must not panic.
    fn decode_corrupted(_message: &Self::Message, _rng: &mut Xoshiro256) {}

    /// Damages the message, if it is a chunk of a snapshot. Returns whether it did.
    fn damage_chunk(_message: &mut Self::Message, _rng: &mut Xoshiro256) -> bool {
        false
    }

    /// Makes a message say something else, as a liar would.
    fn falsify(_message: &mut Self::Message) {}

    /// Whether the network may repeat the packet. Where it may not, packets go as over TCP.
    fn may_duplicate(packet: &Packet<Self>) -> bool;

    /// A few numbers of the packet mixed into one, for the hash of the run.
    fn fingerprint(packet: &Packet<Self>) -> u64;

    /// The packet in a few words.
    fn label(packet: &Packet<Self>) -> String;

    /// What changed between two moments, in a few words each.
    fn change_labels(before: &SimNodeStatus, after: &SimNodeStatus) -> Vec<String> {
        after.changes_since(before)
    }
}

/// All clients of a run.
pub(crate) trait SimClients<G: SimNode> {
    fn new(script: &Script) -> Self;

    /// The client makes its call; it has no other under way.
    fn on_call(&mut self, ctx: &mut SimContext<'_, G>, op: OpId, call: &StoreCall, retries: bool);

    /// A packet for the client. Whether its call ended is in [`is_idle`](Self::is_idle).
    fn on_response(
        &mut self,
        ctx: &mut SimContext<'_, G>,
        client: NodeId,
        from: NodeId,
        response: G::Response,
    );

    /// A timer that the client set.
    fn on_timer(&mut self, ctx: &mut SimContext<'_, G>, client: NodeId, timer: u64);

    /// Whether the client has no call under way.
    fn is_idle(&self, client: NodeId) -> bool;

    /// Whether nothing is to come for any client, given the newest revision of the store.
    fn is_quiescent(&self, newest: Revision) -> bool;

    /// Whether a client asked for this to be decided.
    fn was_proposed(&self, value: u64) -> bool;

    /// What is still waited for, for people.
    fn describe_pending(&self) -> String;
}

/// What a member is opened with.
pub(crate) struct NodeSetup<'a> {
    pub(crate) script: &'a Script,
    pub(crate) rngs: KeyedRngs,
    pub(crate) member: MemberId,
    /// How often the member was opened before.
    pub(crate) start_count: u64,
    /// Whether it was there from the beginning.
    pub(crate) is_founder: bool,
    /// Where clients find members.
    pub(crate) members: u32,
}

/// A member did not start from what its disk holds.
#[derive(Debug)]
pub(crate) struct NodeOpenError {
    pub(crate) reason: String,
    /// It can no longer tell its term and vote.
    pub(crate) has_lost_vote: bool,
}

/// Something that happens to a member.
#[derive(Debug)]
pub(crate) enum NodeInput<G: SimNode> {
    Request { client: NodeId, request: G::Request },
    DiskDone { lane: DiskLane, ticket: Ticket },
    DiskFailed { reason: String },
    DiskRead { ticket: Ticket, bytes: Option<Bytes> },
    Operate { token: u64, action: AdminAction },
    Receive { from: MemberId, message: Box<G::Message> },
    SnapshotFailed { ticket: Ticket, failure: DiskJobFailure },
    Timeout,
}

/// Something that a member wants done.
#[derive(Debug)]
pub(crate) enum NodeEffect<G: SimNode> {
    /// The group has agreed on this, once and for all.
    Decided {
        value: u64,
    },
    Disk(DiskJob),
    DiskRead {
        ticket: Ticket,
        file: FileName,
        offset: u64,
        len: usize,
    },
    Halt {
        reason: String,
    },
    Operated {
        token: u64,
        is_done: bool,
    },
    Send {
        to: MemberId,
        message: Box<G::Message>,
        after: Option<Ticket>,
    },
    Respond {
        client: NodeId,
        response: G::Response,
    },
}

/// Something on its way through the network.
#[derive(Debug)]
pub(crate) enum Packet<G: SimNode> {
    Request(G::Request),
    /// Boxed, for it changes hands often.
    Message(Box<G::Message>),
    Response(G::Response),
}

impl<G: SimNode> Clone for Packet<G> {
    fn clone(&self) -> Self {
        match self {
            Self::Request(request) => Self::Request(request.clone()),
            Self::Message(message) => Self::Message(message.clone()),
            Self::Response(response) => Self::Response(response.clone()),
        }
    }
}

/// What an operator asks of a member.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum AdminAction {
    Change(MembershipChange),
    Snapshot,
    Transfer(Option<MemberId>),
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct SimNodeStatus {
    pub(crate) role: &'static str,
    pub(crate) is_leader: bool,
    /// A quorum has confirmed lately that it leads.
    pub(crate) has_authority: bool,
    pub(crate) term: Term,
    pub(crate) vote: Option<MemberId>,
    pub(crate) commit: LogIndex,
    pub(crate) applied: LogIndex,
    pub(crate) last: LogIndex,
    /// Its disk has the whole log.
    pub(crate) is_durable: bool,
    /// It knows of entries that it may have lost and has not got back.
    pub(crate) is_damaged: bool,
}

impl SimNodeStatus {
    fn changes_since(&self, before: &Self) -> Vec<String> {
        let mut changes = Vec::new();
        if (self.term, self.vote) != (before.term, before.vote) {
            let vote = self.vote.map_or(String::new(), |vote| format!(" vote n{}", vote.get()));
            changes.push(format!("term {}{vote}", self.term));
        }
        if self.role != before.role {
            changes.push(format!("{} t{}", self.role, self.term));
        }
        if self.commit != before.commit {
            changes.push(format!("commit {}", self.commit));
        }
        if self.is_damaged != before.is_damaged {
            changes.push((if self.is_damaged { "lost entries" } else { "lost nothing" }).into());
        }
        changes
    }
}
