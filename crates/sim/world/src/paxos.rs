//! Single-decree Paxos as a guest: the smallest protocol that the world runs.
//!
//! Clients ask members to have their value chosen and are told which one was. Two members that
//! choose differently, or choose what nobody asked for, are a violation.

use std::time::Duration;

use synod_base::{Bytes, LogIndex, MemberId, Revision, Time, decode_all, encode_to_vec};
use synod_paxos::{AcceptorState, PaxosInput, PaxosMessage, PaxosOptions, PaxosOutput};
use synod_raft::Membership;
use synod_record::{
    CallOutcome, KeyRead, MemberEndState, NodeId, Observation, OpId, Script, StoreCall,
    TraceEventKind,
};
use synod_replica::{DiskJob, DiskLane};
use synod_wal::{DiskOp, FileName, ModelDisk};

use crate::drive::Drive;
use crate::guest::hub::{Happening, Hub, Scene};
use crate::guest::{Clients, Effect, Guest, OpenRefused, Packet, Setup, Standing, Take};
use crate::keyed::About;
use crate::network::CLIENTS;

/// A member that agrees on one value.
#[derive(Debug)]
pub(crate) struct Node {
    core: synod_paxos::PaxosNode,
    outputs: Vec<PaxosOutput>,
    /// Who waits for the value.
    askers: Vec<NodeId>,
    /// Who is to be told it.
    tells: Vec<NodeId>,
    failure: Option<String>,
    /// A crash has left a file being made. Its name must be gone for good before it is used again,
    /// or a crash could put what it held in the memory's place.
    has_leftover: bool,
}

/// Have this value chosen.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Propose(u64);

#[derive(Clone, Copy, Debug)]
pub(crate) struct Chosen(u64);

impl Guest for Node {
    type Message = PaxosMessage;
    type Ask = Propose;
    type Tell = Chosen;
    type Clients = Proposers;

    fn open(
        setup: &Setup<'_>,
        _: &mut Scene<'_>,
        _: Time,
        disk: &ModelDisk,
    ) -> Result<Self, OpenRefused> {
        let remembered = match disk.content(FileName::Format) {
            Some(bytes) => decode_all::<AcceptorState>(&bytes)
                .map_err(|error| OpenRefused { reason: error.to_string(), is_forgetful: false })?,
            None => AcceptorState::default(),
        };
        let options = PaxosOptions {
            id: setup.member,
            members: (1..=u64::from(setup.members)).map(MemberId::new).collect(),
            retry_timeout: Duration::from_micros(setup.script.tuning.election_timeout_us),
        };
        let seed = setup.keyed.number(About::Open, setup.member.get(), setup.openings);
        let core = synod_paxos::PaxosNode::open(options, seed, remembered);
        let has_leftover = disk.files().contains(&FileName::FormatDraft);
        Ok(Self {
            core,
            outputs: Vec::new(),
            askers: Vec::new(),
            tells: Vec::new(),
            failure: None,
            has_leftover,
        })
    }

    fn take(&mut self, _: &mut Scene<'_>, now: Time, _: Time, input: Take<Self>) {
        let input = match input {
            Take::Ask { client, .. } if self.core.chosen().is_some() => {
                return self.tells.push(client);
            }
            Take::Ask { client, ask: Propose(serial) } => {
                self.askers.push(client);
                PaxosInput::Propose { value: Bytes::from(&serial.to_le_bytes()) }
            }
            Take::DiskDone { ticket, .. } => PaxosInput::Durable { ticket },
            Take::Receive { from, message } => PaxosInput::Receive { from, message: *message },
            Take::Timeout => PaxosInput::Timeout,
            Take::DiskFailed { reason } => {
                self.failure = Some(reason);
                return;
            }
            Take::DiskRead { .. } | Take::Operate { .. } | Take::SnapshotFailed { .. } => return,
        };
        self.outputs.extend(self.core.step(now, input));
    }

    fn flush(&mut self, _: &mut Scene<'_>, _: Time, effects: &mut Vec<Effect<Self>>) {
        if let Some(reason) = self.failure.take() {
            return effects.push(Effect::Halt { reason });
        }
        for output in self.outputs.drain(..) {
            effects.push(match output {
                PaxosOutput::Chosen { value } => {
                    self.tells.append(&mut self.askers);
                    Effect::Decided { value: serial(&value) }
                }
                PaxosOutput::Persist { ticket, acceptor } => {
                    let mut ops = Vec::new();
                    if std::mem::take(&mut self.has_leftover) {
                        ops.push(DiskOp::Remove { file: FileName::FormatDraft });
                        ops.push(DiskOp::SyncDirectory);
                    }
                    ops.append(&mut keep(&acceptor));
                    Effect::Disk(DiskJob { lane: DiskLane::Log, ticket, ops })
                }
                PaxosOutput::Send { to, message, after } => {
                    Effect::Send { to, message: Box::new(message), after }
                }
            });
        }
        if let Some(chosen) = self.core.chosen() {
            let tell = Chosen(serial(chosen));
            effects.extend(self.tells.drain(..).map(|client| Effect::Tell { client, tell }));
        }
    }

    fn next_timeout(&self) -> Option<Time> {
        self.core.next_timeout()
    }

    fn standing(&self) -> Standing {
        let is_done = self.core.chosen().is_some();
        let commit = LogIndex::new(u64::from(is_done));
        let role = if is_done { "chosen" } else { "open" };
        Standing { role, commit, applied: commit, last: commit, ..Standing::default() }
    }

    fn membership(&self) -> Option<&Membership> {
        None
    }

    fn revision(&self) -> Revision {
        Revision::ZERO
    }

    fn end(&self, _: &Drive) -> Option<MemberEndState> {
        None
    }

    fn on_released(_: &mut Scene<'_>, _: MemberId, _: &PaxosMessage) {}

    fn is_repeatable(_: &Packet<Self>) -> bool {
        true
    }

    fn fingerprint(packet: &Packet<Self>) -> u64 {
        let of = |ballot: &synod_paxos::Ballot| ballot.round << 8 ^ ballot.member.get();
        match packet {
            Packet::Ask(Propose(serial)) => 1 << 56 ^ serial,
            Packet::Tell(Chosen(serial)) => 2 << 56 ^ serial,
            Packet::Message(message) => match &**message {
                PaxosMessage::Accept(ballot, value) => 3 << 56 ^ of(ballot) ^ serial(value) << 20,
                PaxosMessage::Accepted(ballot) => 4 << 56 ^ of(ballot),
                PaxosMessage::Chosen(value) => 5 << 56 ^ serial(value),
                PaxosMessage::Prepare(ballot) => 6 << 56 ^ of(ballot),
                PaxosMessage::Promise(ballot, None) => 7 << 56 ^ of(ballot),
                PaxosMessage::Promise(ballot, Some((accepted, value))) => {
                    8 << 56 ^ of(ballot) ^ of(accepted) << 20 ^ serial(value) << 40
                }
                PaxosMessage::Refuse(ballot) => 9 << 56 ^ of(ballot),
            },
        }
    }

    fn label(packet: &Packet<Self>) -> String {
        match packet {
            Packet::Ask(Propose(serial)) => format!("propose #{serial}"),
            Packet::Tell(Chosen(serial)) => format!("chosen #{serial}"),
            Packet::Message(message) => match &**message {
                PaxosMessage::Accept(ballot, value) => {
                    format!("accept b{ballot} #{}?", serial(value))
                }
                PaxosMessage::Accepted(ballot) => format!("accepted b{ballot}"),
                PaxosMessage::Chosen(value) => format!("chosen #{}", serial(value)),
                PaxosMessage::Prepare(ballot) => format!("prepare b{ballot}?"),
                PaxosMessage::Promise(ballot, None) => format!("promise b{ballot}"),
                PaxosMessage::Promise(ballot, Some((accepted, value))) => {
                    format!("promise b{ballot}, had #{} in b{accepted}", serial(value))
                }
                PaxosMessage::Refuse(ballot) => format!("refuse, promised b{ballot}"),
            },
        }
    }
}

/// The acceptor's memory goes into a file that is replaced whole.
fn keep(acceptor: &AcceptorState) -> Vec<DiskOp> {
    let (from, to) = (FileName::FormatDraft, FileName::Format);
    vec![
        DiskOp::Create { file: from, len: 0 },
        DiskOp::Write { file: from, offset: 0, bytes: encode_to_vec(acceptor) },
        DiskOp::Sync { file: from },
        DiskOp::Rename { from, to },
        DiskOp::SyncDirectory,
    ]
}

fn serial(value: &[u8]) -> u64 {
    value.try_into().map_or(u64::MAX, u64::from_le_bytes)
}

/// The clients.
#[derive(Debug)]
pub(crate) struct Proposers {
    clients: Vec<Proposer>,
    asked: Vec<u64>,
    timeout_us: u64,
    members: u64,
}

#[derive(Clone, Debug, Default)]
struct Proposer {
    call: Option<(OpId, u64, bool)>,
    /// Attempts so far, over all calls: names a timer.
    attempts: u64,
}

impl Proposers {
    fn attempt(&mut self, hub: &mut Hub<'_, Node>, client: NodeId) {
        let proposer = &mut self.clients[(client - CLIENTS) as usize];
        let Some((_, serial, _)) = proposer.call else { return };
        proposer.attempts += 1;
        let timer = proposer.attempts;
        let mut dice = hub.keyed.dice(About::Client, u64::from(client), timer);
        let to = u32::try_from(1 + dice.below(self.members)).expect("a few members");
        hub.after_us(self.timeout_us, Happening::ClientTimer { client, timer });
        hub.send(client, to, Packet::Ask(Propose(serial)), None);
    }

    fn end(&mut self, hub: &mut Hub<'_, Node>, client: NodeId, outcome: &CallOutcome) {
        let proposer = &mut self.clients[(client - CLIENTS) as usize];
        let Some((op, ..)) = proposer.call.take() else { return };
        hub.stats.calls += 1;
        hub.stats.unknown += u64::from(*outcome == CallOutcome::Unknown);
        hub.tell(client, None, || TraceEventKind::Returned { label: format!("{outcome:?}") });
        hub.observe(&Observation::Returned { client: client - CLIENTS, op, outcome });
    }
}

impl Clients<Node> for Proposers {
    fn new(script: &Script) -> Self {
        Self {
            clients: vec![Proposer::default(); script.clients as usize],
            asked: Vec::new(),
            timeout_us: script.tuning.client_timeout_us.max(1),
            members: u64::from(script.members),
        }
    }

    fn on_call(&mut self, hub: &mut Hub<'_, Node>, op: OpId, call: &StoreCall, retries: bool) {
        let client = hub.script.calls[usize::try_from(op.0).expect("a place")].item.client;
        hub.tell(CLIENTS + client, None, || TraceEventKind::Invoked { label: format!("{call:?}") });
        hub.observe(&Observation::Invoked { client, op, call });
        let StoreCall::Put { serial, .. } = *call else {
            let outcome = CallOutcome::Failed("single-decree Paxos only chooses a value");
            self.clients[client as usize].call = Some((op, 0, false));
            return self.end(hub, CLIENTS + client, &outcome);
        };
        self.asked.push(serial);
        self.clients[client as usize].call = Some((op, serial, retries));
        self.attempt(hub, CLIENTS + client);
    }

    fn on_tell(
        &mut self,
        hub: &mut Hub<'_, Node>,
        client: NodeId,
        _: NodeId,
        Chosen(chosen): Chosen,
    ) {
        let Some((_, serial, _)) = self.clients[(client - CLIENTS) as usize].call else { return };
        let revision = Revision::new(1);
        let (mod_revision, create_revision) = (revision, revision);
        let read = KeyRead { key: 0, serial: chosen, mod_revision, create_revision };
        let succeeded = chosen == serial;
        let outcome = CallOutcome::Written { revision, succeeded, found: Some(read) };
        self.end(hub, client, &outcome);
    }

    fn on_timer(&mut self, hub: &mut Hub<'_, Node>, client: NodeId, timer: u64) {
        let proposer = &self.clients[(client - CLIENTS) as usize];
        let Some((_, _, retries)) = proposer.call else { return };
        if proposer.attempts != timer {
            return;
        }
        if retries {
            self.attempt(hub, client);
        } else {
            self.end(hub, client, &CallOutcome::Unknown);
        }
    }

    fn is_idle(&self, client: NodeId) -> bool {
        self.clients[(client - CLIENTS) as usize].call.is_none()
    }

    fn is_at_rest(&self, _: Revision) -> bool {
        self.clients.iter().all(|client| client.call.is_none())
    }

    fn was_asked(&self, value: u64) -> bool {
        self.asked.contains(&value)
    }

    fn waiting(&self) -> String {
        let waiting = self.clients.iter().filter(|client| client.call.is_some()).count();
        format!("; {waiting} calls wait")
    }
}
