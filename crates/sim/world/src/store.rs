//! The store as a guest: [`Replica`] behind a front that speaks with clients.

use std::borrow::Borrow;
use std::collections::BTreeMap;
use std::time::Duration;

use synod_base::{
    LogIndex, LogPosition, MemberId, Time, Xoshiro256, checksum, decode_all, encode_to_vec,
};
use synod_keyspace::{
    Command, CommandRequest, HistoryBudget, KeyRange, PollBudget, RangeRequest, RequestOrigin,
    SessionBudget,
};
use synod_raft::{RaftMessage, RaftRole};
use synod_record::{FileEndState, MemberEndState, NodeId, Observation, Script, Successor};
use synod_replica::{
    BootstrapConfig, DirectoryImage, DiskLane, ImageReadError, MachineOpenError, MachineResponse,
    ReadConsistency, Replica, ReplicaInput, ReplicaOptions, ReplicaOutput, ReplicaOutputs,
    RequestToken, StoreIdentity, WatchId,
};
use synod_wal::{FileName, ModelDisk, RecoverError};

use crate::atlas::{CLUSTER, below};
use crate::drive::Drive;
use crate::guest::hub::Scene;
use crate::guest::{Action, Effect, Guest, OpenRefused, Packet, Setup, Standing, Take};
use crate::keyed::About;

mod calls;
mod client;
mod clients;
mod damage;
mod labels;
mod restored;
mod watching;
mod wire;

use calls::{KEYSPACE, range_of, read_of};
pub use labels::message_label;
use wire::{Ask, Asking, Tell, Telling};

/// A member with its front.
#[derive(Debug)]
pub(crate) struct Store {
    replica: Replica,
    /// What opening wants done.
    opening: ReplicaOutputs,
    /// Who asked what was named so.
    asked: BTreeMap<u64, Asker>,
    streams: BTreeMap<WatchId, Stream>,
    /// The last name given.
    names: u64,
    tells: Vec<(NodeId, Tell)>,
    upgrade: Upgrade,
}

#[derive(Clone, Copy, Debug)]
enum Asker {
    Client {
        client: NodeId,
        number: u64,
    },
    Operator {
        token: u64,
    },
    /// Nobody but this member: it raises the feature level.
    Upgrade,
}

/// A watch of a client: batches are numbered, as bytes of a connection would be.
#[derive(Clone, Copy, Debug)]
struct Stream {
    client: NodeId,
    number: u64,
    sent: u64,
    granted: u64,
    credit: u64,
}

struct Directory<D>(D);

impl<D: Borrow<ModelDisk>> DirectoryImage for Directory<D> {
    fn files(&self) -> Vec<FileName> {
        self.0.borrow().files()
    }

    fn read(&self, file: FileName, offset: u64, len: usize) -> Result<Vec<u8>, ImageReadError> {
        let is_damage = self.0.borrow().files().contains(&file);
        let reason = if is_damage { "input/output error" } else { "there is no such file" };
        let error = || ImageReadError { file, reason: reason.into(), is_corruption: is_damage };
        self.0.borrow().read(file, offset, len).ok_or_else(error)
    }

    fn is_on_disk(&self, file: FileName, offset: u64, bytes: &[u8]) -> bool {
        self.0.borrow().is_on_disk(file, offset, bytes.len())
    }
}

impl Guest for Store {
    type Message = RaftMessage;
    type Ask = Ask;
    type Tell = Tell;
    type Clients = clients::StoreClients;

    fn open(
        setup: &Setup<'_>,
        scene: &mut Scene<'_>,
        now: Time,
        disk: &ModelDisk,
    ) -> Result<Self, OpenRefused> {
        let founders = if setup.is_founder { u64::from(setup.members) } else { 0 };
        let fresh = BootstrapConfig {
            identity: StoreIdentity { cluster: CLUSTER, member: setup.member },
            membership: synod_raft::Membership::new((1..=founders).map(MemberId::new)),
        };
        let seed = setup.keyed.number(About::Open, setup.member.get(), setup.openings);
        let (replica, opening) =
            Replica::open(now, options(setup.script), fresh, seed, &Directory(disk)).map_err(
                |error| OpenRefused {
                    reason: error.to_string(),
                    is_forgetful: matches!(
                        error,
                        MachineOpenError::Log(RecoverError::HardStateLost { .. })
                    ),
                },
            )?;
        let owner = replica.identity().member;
        if owner != setup.member {
            let reason = format!("the disk belongs to n{}", owner.get());
            return Err(OpenRefused { reason, is_forgetful: false });
        }
        scene.observe(&Observation::Started { member: setup.member, replica: &replica });
        Ok(Self {
            replica,
            opening,
            asked: BTreeMap::new(),
            streams: BTreeMap::new(),
            names: 0,
            tells: Vec::new(),
            upgrade: Upgrade::new(setup.script),
        })
    }

    fn take(&mut self, scene: &mut Scene<'_>, now: Time, wall: Time, input: Take<Self>) {
        let input = match input {
            Take::Ask { client, ask } => match self.on_ask(client, ask, wall) {
                Some(input) => input,
                None => return,
            },
            Take::DiskDone { lane, ticket } => ReplicaInput::DiskDone { lane, ticket },
            Take::DiskFailed { reason } => ReplicaInput::DiskFailed { reason },
            Take::DiskRead { ticket, bytes } => ReplicaInput::DiskRead { ticket, bytes },
            Take::Operate { token, action } => {
                let token = self.name(Asker::Operator { token });
                match action {
                    Action::Change(change) => ReplicaInput::ChangeMembership { token, change },
                    Action::Snapshot => ReplicaInput::Snapshot { token },
                    Action::Transfer(to) => ReplicaInput::TransferLeadership { token, to },
                }
            }
            Take::Receive { from, message } => ReplicaInput::Receive { from, message: *message },
            Take::SnapshotFailed { ticket, failure } => {
                ReplicaInput::SnapshotFailed { ticket, failure }
            }
            Take::Timeout => ReplicaInput::Timeout,
        };
        self.take_input(scene, now, input);
        self.raise(scene, now, wall);
    }

    fn flush(&mut self, scene: &mut Scene<'_>, now: Time, effects: &mut Vec<Effect<Self>>) {
        let mut outputs = self.replica.flush(now);
        if !self.opening.is_empty() {
            outputs.splice(0..0, self.opening.drain(..));
        }
        let (member, replica) = (scene.member, &self.replica);
        scene.observe(&Observation::Stepped { member, replica, outputs: &outputs });
        for output in outputs {
            self.on_output(output, effects);
        }
        let tells = self.tells.drain(..);
        effects.extend(tells.map(|(client, tell)| Effect::Tell { client, tell }));
    }

    fn next_timeout(&self) -> Option<Time> {
        self.replica.next_timeout()
    }

    fn standing(&self) -> Standing {
        let status = self.replica.status();
        Standing {
            role: match status.role {
                RaftRole::Candidate => "candidate",
                RaftRole::Follower => "follower",
                RaftRole::Leader => "leader",
                RaftRole::PreCandidate => "pre-candidate",
            },
            is_leader: status.role == RaftRole::Leader,
            has_authority: status.is_confirmed_leader,
            term: status.term,
            vote: status.vote,
            commit: status.commit,
            applied: self.replica.applied(),
            last: status.last.index,
            is_durable: status.durable == status.last.index,
            is_damaged: status.lost_up_to.index != LogIndex::ZERO
                || !self.replica.has_all_records(),
        }
    }

    fn membership(&self) -> Option<&synod_raft::Membership> {
        Some(self.replica.raft().membership())
    }

    fn committed_membership(&self) -> Option<&synod_raft::Membership> {
        Some(self.replica.raft().committed_membership())
    }

    fn raft(&self) -> Option<&synod_raft::Raft> {
        Some(self.replica.raft())
    }

    fn raft_message(message: &RaftMessage) -> Option<&RaftMessage> {
        Some(message)
    }

    fn end(&self, drive: &Drive) -> Option<MemberEndState> {
        let request = RangeRequest::new(KEYSPACE, KeyRange::all());
        let keyspaces = self.replica.keyspaces();
        let found = keyspaces.range(&request).ok()?;
        let (files, is_written) = (self.replica.record_files(), drive.is_idle(DiskLane::Snapshot));
        Some(MemberEndState {
            member: self.replica.identity().member,
            applied: self.replica.applied_position(),
            digest: keyspaces.digest(),
            revision: found.revision,
            reads: found.kvs.iter().filter_map(|kv| read_of(kv)).collect(),
            records: files
                .map(|(name, len)| end_file(&drive.model, name, len, is_written))
                .collect(),
        })
    }

    fn restored(drive: &Drive, script: &Script) -> Option<Result<Vec<FileEndState>, String>> {
        restored::restored(&drive.model, script)
    }

    fn force(disk: ModelDisk, script: &Script) -> Option<Result<Successor, String>> {
        restored::force(disk, script)
    }

    fn restore(disk: &ModelDisk, script: &Script) -> Option<Result<Successor, String>> {
        restored::restore(disk, script)
    }

    fn recall_committed(&mut self, committed: LogPosition) {
        self.replica.restore_commit(committed);
    }

    fn revision(&self) -> synod_base::Revision {
        let stats = self.replica.keyspaces().stats(KEYSPACE);
        stats.map_or(synod_base::Revision::ZERO, |stats| stats.revision)
    }

    fn on_released(scene: &mut Scene<'_>, to: MemberId, message: &RaftMessage) {
        let from = scene.member;
        scene.observe(&Observation::Released { from, to, message });
    }

    fn read_garbled(message: &RaftMessage, dice: &mut Xoshiro256) {
        let mut bytes = encode_to_vec(message);
        let sum = checksum(0, &bytes);
        let start = below(dice, bytes.len());
        let len = 1 + below(dice, 16.min(bytes.len() - start));
        let mask = u8::try_from(1 + dice.below(255)).expect("it is a byte");
        bytes[start..start + len].iter_mut().for_each(|byte| *byte ^= mask);
        assert_ne!(checksum(0, &bytes), sum, "the checksum tells");
        // What it says then is nobody's concern.
        drop(decode_all::<RaftMessage>(&bytes));
    }

    fn damage_chunk(message: &mut RaftMessage, dice: &mut Xoshiro256) -> bool {
        damage::damage_chunk(message, dice)
    }

    /// The entries keep their positions and lose their commands.
    fn falsify(message: &mut RaftMessage) {
        if let synod_raft::MessageBody::AppendEntries { entries, .. } = &mut message.body {
            for entry in entries {
                if matches!(entry.payload, synod_raft::EntryPayload::Command(_)) {
                    entry.payload = synod_raft::EntryPayload::Noop;
                }
            }
        }
    }

    fn is_repeatable(packet: &Packet<Self>) -> bool {
        match packet {
            Packet::Message(_) => true,
            // Clients count on TCP: who asked once, and is told that its session had ended, knows that
            // nothing was done.
            Packet::Ask(_) => false,
            Packet::Tell(tell) => !matches!(tell.what, Telling::Answer(_)),
        }
    }

    fn fingerprint(packet: &Packet<Self>) -> u64 {
        labels::fingerprint(packet)
    }

    fn label(packet: &Packet<Self>) -> String {
        labels::label(packet)
    }
}

impl Store {
    fn name(&mut self, asker: Asker) -> RequestToken {
        self.names += 1;
        self.asked.insert(self.names, asker);
        RequestToken::new(self.names)
    }

    fn on_ask(&mut self, client: NodeId, ask: Ask, wall: Time) -> Option<ReplicaInput> {
        let number = ask.number;
        let asker = Asker::Client { client, number };
        Some(match ask.what {
            Asking::Credit { consumed, is_ping } => {
                return self.on_credit((client, number), consumed, is_ping);
            }
            Asking::KeepAlive { lease } => {
                ReplicaInput::LeaseKeepAlive { token: self.name(asker), lease }
            }
            Asking::Propose { session, sequence, command } => {
                let origin = RequestOrigin { client: session, sequence, signature: None };
                let command = (*command).clone();
                let request = CommandRequest { origin, time: wall, command };
                ReplicaInput::Propose { token: self.name(asker), request }
            }
            Asking::Read { request, is_linearizable } => {
                let consistency = consistency(is_linearizable);
                ReplicaInput::Read { token: self.name(asker), request: *request, consistency }
            }
            Asking::ReadRecords { pick, bytes_max, is_linearizable } => ReplicaInput::ReadRecords {
                token: self.name(asker),
                keyspace: KEYSPACE,
                pick,
                bytes_max,
                consistency: consistency(is_linearizable),
            },
            Asking::Watch { from, credit, span } => {
                let token = self.name(asker);
                let watch = WatchId::new(self.names);
                let stream = Stream {
                    client,
                    number,
                    sent: 0,
                    granted: u64::from(credit),
                    credit: u64::from(credit),
                };
                self.streams.insert(watch, stream);
                let range = span.map_or_else(KeyRange::all, range_of);
                let from = (from > synod_base::Revision::ZERO).then_some(from);
                ReplicaInput::WatchOpen { token, watch, keyspace: KEYSPACE, range, from, credit }
            }
        })
    }

    /// The client has consumed so many batches of a stream, and may want to know whether it lives.
    fn on_credit(
        &mut self,
        (client, number): (NodeId, u64),
        consumed: u64,
        is_ping: bool,
    ) -> Option<ReplicaInput> {
        let mut streams = self.streams.iter_mut();
        let found = streams.find(|(_, stream)| (stream.client, stream.number) == (client, number));
        let Some((watch, stream)) = found else {
            self.tells.push((client, Tell { number, what: Telling::Gone }));
            return None;
        };
        let sent = stream.sent;
        if is_ping {
            self.tells.push((client, Tell { number, what: Telling::Alive { sent } }));
        }
        let total = stream.credit + consumed;
        let batches = u32::try_from(total.saturating_sub(stream.granted)).unwrap_or(u32::MAX);
        stream.granted = stream.granted.max(total);
        (batches > 0).then_some(ReplicaInput::WatchCredit { watch: *watch, batches })
    }

    fn on_output(&mut self, output: ReplicaOutput, effects: &mut Vec<Effect<Self>>) {
        match output {
            ReplicaOutput::Disk(job) => effects.push(Effect::Disk(job)),
            ReplicaOutput::DiskRead { ticket, file, offset, len } => {
                effects.push(Effect::DiskRead { ticket, file, offset, len });
            }
            // Readers of the simulation ask again.
            ReplicaOutput::RecordsAppended { .. } => {}
            ReplicaOutput::Halt { reason } => effects.push(Effect::Halt { reason }),
            ReplicaOutput::Reply { token, result } => self.on_reply(token, result, effects),
            ReplicaOutput::Send { to, message, after } => {
                let message = Box::new(message);
                effects.push(Effect::Send { to, message, after });
            }
            ReplicaOutput::Warn(_) => {}
            ReplicaOutput::WatchBatch { watch, events, revision } => {
                if let Some(stream) = self.streams.get_mut(&watch) {
                    let what = Telling::Batch { nth: stream.sent, events: events.into(), revision };
                    stream.sent += 1;
                    self.tells.push((stream.client, Tell { number: stream.number, what }));
                }
            }
            ReplicaOutput::WatchEnded { watch, error } => {
                if let Some(stream) = self.streams.remove(&watch) {
                    let what = Telling::Ended { nth: stream.sent, error };
                    self.tells.push((stream.client, Tell { number: stream.number, what }));
                }
            }
        }
    }

    fn on_reply(
        &mut self,
        token: RequestToken,
        result: Result<MachineResponse, synod_replica::Error>,
        effects: &mut Vec<Effect<Self>>,
    ) {
        match self.asked.remove(&token.get()) {
            Some(Asker::Client { client, number }) => {
                if result.is_err() {
                    self.streams.remove(&WatchId::new(token.get()));
                }
                let what = Telling::Answer(Box::new(result));
                self.tells.push((client, Tell { number, what }));
            }
            Some(Asker::Operator { token }) => {
                effects.push(Effect::Operated { token, is_done: result.is_ok() });
            }
            Some(Asker::Upgrade) => self.upgrade.is_asked = false,
            None => {}
        }
    }

    /// The leader raises the feature level, as members do when all voters understand more.
    fn raise(&mut self, scene: &mut Scene<'_>, now: Time, wall: Time) {
        let level = self.upgrade.level(now);
        let is_due = !self.upgrade.is_asked && self.replica.keyspaces().feature_level() < level;
        if is_due && self.replica.status().is_confirmed_leader {
            self.upgrade.is_asked = true;
            let token = self.name(Asker::Upgrade);
            let command = Command::RaiseFeatures { level };
            let request = CommandRequest { origin: RequestOrigin::default(), time: wall, command };
            self.take_input(scene, now, ReplicaInput::Propose { token, request });
        }
    }

    fn take_input(&mut self, scene: &mut Scene<'_>, now: Time, input: ReplicaInput) {
        let (member, replica) = (scene.member, &self.replica);
        scene.observe(&Observation::InputReceived { member, replica, input: &input });
        self.replica.handle(now, input);
    }
}

/// How the feature level rises.
#[derive(Clone, Copy, Debug)]
struct Upgrade {
    level: u32,
    /// Members of the last release are there until then.
    at: Time,
    is_asked: bool,
}

impl Upgrade {
    fn new(script: &Script) -> Self {
        let at = Time::ZERO + Duration::from_micros(script.tuning.upgraded_us);
        Self { level: script.tuning.feature_level, at, is_asked: false }
    }

    fn level(&self, now: Time) -> u32 {
        if now < self.at { self.level.saturating_sub(1) } else { self.level }
    }
}

fn end_file(disk: &ModelDisk, name: FileName, len: u64, is_written: bool) -> FileEndState {
    let there = usize::try_from(len).ok().and_then(|len| disk.read(name, 0, len));
    FileEndState { name, len, bytes: there.unwrap_or_default(), is_written }
}

fn consistency(is_linearizable: bool) -> ReadConsistency {
    if is_linearizable { ReadConsistency::Linearizable } else { ReadConsistency::Serializable }
}

fn options(script: &Script) -> ReplicaOptions {
    let tuning = &script.tuning;
    let bytes = |bytes: u32| bytes.max(1) as usize;
    let history = HistoryBudget {
        // Tight, so that automatic compaction has something to do.
        bytes: tuning.history_revisions * 128,
        revisions_min: tuning.history_revisions,
        ..HistoryBudget::default()
    };
    let mut sessions = SessionBudget::default();
    if tuning.sessions_max > 0 {
        sessions.sessions_max = tuning.sessions_max as usize;
    }
    if tuning.session_idle_us > 0 {
        sessions.idle = Duration::from_micros(tuning.session_idle_us);
    }
    let wait_max_us = match tuning.wait_max_us {
        // Often shorter than an election takes, so that requests are given up.
        0 => (1 + script.seed % 8) * tuning.election_timeout_us,
        given => given,
    };
    let raft = synod_raft::RaftOptions {
        election_timeout: Duration::from_micros(tuning.election_timeout_us),
        heartbeat_interval: Duration::from_micros(tuning.heartbeat_us),
        request_timeout: Duration::from_micros(wait_max_us),
        append_bytes_max: bytes(tuning.append_bytes_max),
        in_flight_bytes_max: bytes(tuning.append_bytes_max) * bytes(tuning.in_flight_max),
        in_flight_max: bytes(tuning.in_flight_max),
        uncommitted_bytes_max: bytes(tuning.uncommitted_bytes_max),
        apply_bytes_max: 4 * bytes(tuning.append_bytes_max),
        retained_bytes_max: tuning.kept_bytes_max as usize,
        replicated_bytes_max: tuning.kept_bytes_max as usize / 16,
        snapshot_chunk_bytes: tuning.snapshot_chunk_bytes,
        ..synod_raft::RaftOptions::default()
    };
    ReplicaOptions {
        segment_bytes: tuning.segment_bytes,
        record_file_bytes: match tuning.record_file_bytes {
            0 => ReplicaOptions::default().record_file_bytes,
            given => given.into(),
        },
        replay_bytes_max: match tuning.replay_bytes_max {
            0 => u64::MAX,
            given => given.into(),
        },
        snapshot_after_bytes: tuning.snapshot_after_bytes,
        snapshot_chunk_bytes: bytes(tuning.snapshot_chunk_bytes),
        poll: PollBudget { bytes_max: tuning.snapshot_chunk_bytes.into(), ..PollBudget::default() },
        history: if tuning.history_revisions == 0 { HistoryBudget::default() } else { history },
        sessions,
        raft,
        ..ReplicaOptions::default()
    }
}
