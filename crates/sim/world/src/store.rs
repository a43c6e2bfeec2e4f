//! Runs the Raft store in the simulator: a [`Replica`] with a minimal server for client requests.

use std::borrow::Borrow;
use std::collections::BTreeMap;
use std::time::Duration;

use synod_base::{
    LogIndex, LogPosition, MemberId, Time, Xoshiro256, checksum, decode_all, encode_to_vec,
};
use synod_keyspace::{
    Command, CommandRequest, HistoryBudget, HoldLimits, KeyRange, PollBudget, RangeRequest,
    RecordRetention, RequestOrigin, SessionBudget,
};
use synod_raft::{RaftMessage, RaftRole};
use synod_record::{FileEndState, MemberEndState, NodeId, Observation, Script, Successor};
use synod_replica::{
    BootstrapConfig, DirectoryImage, DiskLane, ImageReadError, MachineOpenError, MachineResponse,
    ReadConsistency, Replica, ReplicaInput, ReplicaOptions, ReplicaOutput, ReplicaOutputs,
    RequestToken, StoreIdentity, WatchId,
};
use synod_wal::{FileName, ModelDisk, RecoverError};

use crate::drive::SimDrive;
use crate::keyed_rng::RngDomain;
use crate::node::context::MemberObserver;
use crate::node::{
    AdminAction, NodeEffect, NodeInput, NodeOpenError, NodeSetup, Packet, SimNode, SimNodeStatus,
};
use crate::storage_faults::{CLUSTER, random_index};

pub(crate) mod calls;
mod client;
mod clients;
mod damage;
pub(crate) mod labels;
mod restore;
mod watch;
pub(crate) mod wire;

use calls::{KEYSPACE, decode_read, key_range};
pub use labels::message_label;
use wire::{SimRequest, SimRequestBody, SimResponse, SimResponseBody};

/// A replica with its pending requests and open watches.
#[derive(Debug)]
pub(crate) struct StoreNode {
    replica: Replica,
    /// The outputs of opening the replica, emitted by the first flush.
    startup_outputs: ReplicaOutputs,
    /// The requester of each pending token.
    pending: BTreeMap<u64, Requester>,
    watches: BTreeMap<WatchId, ServedWatch>,
    last_token: u64,
    responses: Vec<(NodeId, SimResponse)>,
    upgrade: FeatureUpgrade,
    gate: StartupGate,
}

/// A restarted replica may have applied nothing beyond its snapshot. Until one linearizable read has
/// succeeded, all reads of keys therefore wait for a quorum.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum StartupGate {
    Closed,
    Probing,
    Open,
}

#[derive(Clone, Copy, Debug)]
enum Requester {
    Client {
        client: NodeId,
        request_id: u64,
    },
    Operator {
        token: u64,
    },
    /// The member itself, raising the feature level or setting the retention.
    Upgrade,
    /// The member itself, to open its [`StartupGate`].
    Startup,
}

/// The server side of a watch. Batches are numbered, so that the client can restore their order.
#[derive(Clone, Copy, Debug)]
struct ServedWatch {
    client: NodeId,
    request_id: u64,
    sent_batches: u64,
    granted_credit: u64,
    initial_credit: u64,
}

pub(crate) struct ModelDirectory<D>(pub(crate) D);

impl<D: Borrow<ModelDisk>> DirectoryImage for ModelDirectory<D> {
    fn files(&self) -> Vec<FileName> {
        self.0.borrow().files()
    }

    fn read(&self, file: FileName, offset: u64, len: usize) -> Result<Vec<u8>, ImageReadError> {
        let is_corruption = self.0.borrow().files().contains(&file);
        let reason = if is_corruption { "input/output error" } else { "file not found" };
        let error = || ImageReadError { file, reason: reason.into(), is_corruption };
        self.0.borrow().read(file, offset, len).ok_or_else(error)
    }

    fn is_on_disk(&self, file: FileName, offset: u64, bytes: &[u8]) -> bool {
        self.0.borrow().is_on_disk(file, offset, bytes.len())
    }
}

impl SimNode for StoreNode {
    type Message = RaftMessage;
    type Request = SimRequest;
    type Response = SimResponse;
    type Clients = clients::StoreClients;

    fn open(
        setup: &NodeSetup<'_>,
        observer: &mut MemberObserver<'_>,
        now: Time,
        disk: &ModelDisk,
    ) -> Result<Self, NodeOpenError> {
        let founders = if setup.is_founder { u64::from(setup.members) } else { 0 };
        let bootstrap_config = BootstrapConfig {
            identity: StoreIdentity { cluster: CLUSTER, member: setup.member },
            membership: synod_raft::Membership::new((1..=founders).map(MemberId::new)),
        };
        let seed = setup.rngs.number(RngDomain::Open, setup.member.get(), setup.start_count);
        let (replica, startup_outputs) = Replica::open(
            now,
            options(setup.script),
            bootstrap_config,
            seed,
            &ModelDirectory(disk),
        )
        .map_err(|error| NodeOpenError {
            reason: error.to_string(),
            has_lost_vote: matches!(
                error,
                MachineOpenError::Log(RecoverError::HardStateLost { .. })
            ),
        })?;
        let owner = replica.identity().member;
        if owner != setup.member {
            let reason = format!("the disk belongs to n{}", owner.get());
            return Err(NodeOpenError { reason, has_lost_vote: false });
        }
        observer.observe(&Observation::Started { member: setup.member, replica: &replica });
        let is_gated = setup.script.tuning.has_startup_gate && setup.start_count > 0;
        Ok(Self {
            replica,
            startup_outputs,
            pending: BTreeMap::new(),
            watches: BTreeMap::new(),
            last_token: 0,
            responses: Vec::new(),
            upgrade: FeatureUpgrade::new(setup.script),
            gate: if is_gated { StartupGate::Closed } else { StartupGate::Open },
        })
    }

    fn handle(
        &mut self,
        observer: &mut MemberObserver<'_>,
        now: Time,
        wall: Time,
        input: NodeInput<Self>,
    ) {
        let input = match input {
            NodeInput::Request { client, request } => {
                match self.on_request(client, request, wall) {
                    Some(input) => input,
                    None => return,
                }
            }
            NodeInput::DiskDone { lane, ticket } => ReplicaInput::DiskDone { lane, ticket },
            NodeInput::DiskFailed { reason } => ReplicaInput::DiskFailed { reason },
            NodeInput::DiskRead { ticket, bytes } => ReplicaInput::DiskRead { ticket, bytes },
            NodeInput::Admin { token, action } => {
                let token = self.issue_token(Requester::Operator { token });
                match action {
                    AdminAction::Change(change) => ReplicaInput::ChangeMembership { token, change },
                    AdminAction::Snapshot => ReplicaInput::Snapshot { token },
                    AdminAction::Transfer(to) => ReplicaInput::TransferLeadership { token, to },
                }
            }
            NodeInput::Receive { from, message } => {
                ReplicaInput::Receive { from, message: *message }
            }
            NodeInput::SnapshotFailed { ticket, failure } => {
                ReplicaInput::SnapshotFailed { ticket, failure }
            }
            NodeInput::Timeout => ReplicaInput::Timeout,
        };
        self.handle_input(observer, now, input);
        self.configure_cluster(observer, now, wall);
        self.probe_quorum(observer, now);
    }

    fn flush(
        &mut self,
        observer: &mut MemberObserver<'_>,
        now: Time,
        effects: &mut Vec<NodeEffect<Self>>,
    ) {
        let mut outputs = self.replica.flush(now);
        if !self.startup_outputs.is_empty() {
            outputs.splice(0..0, self.startup_outputs.drain(..));
        }
        let (member, replica) = (observer.member, &self.replica);
        observer.observe(&Observation::Stepped { member, replica, outputs: &outputs });
        for output in outputs {
            self.on_output(output, effects);
        }
        let responses = self.responses.drain(..);
        effects
            .extend(responses.map(|(client, response)| NodeEffect::Respond { client, response }));
    }

    fn next_timeout(&self) -> Option<Time> {
        self.replica.next_timeout()
    }

    fn status(&self) -> SimNodeStatus {
        let status = self.replica.status();
        SimNodeStatus {
            role: match status.role {
                RaftRole::Candidate => "candidate",
                RaftRole::Follower => "follower",
                RaftRole::Leader => "leader",
                RaftRole::PreCandidate => "pre-candidate",
            },
            is_leader: status.role == RaftRole::Leader,
            is_confirmed_leader: status.is_confirmed_leader,
            term: status.term,
            vote: status.vote,
            commit: status.commit,
            applied: self.replica.applied(),
            last_index: status.last.index,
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

    fn end_state(&self, drive: &SimDrive) -> Option<MemberEndState> {
        let request = RangeRequest::new(KEYSPACE, KeyRange::all());
        let keyspaces = self.replica.keyspaces();
        let found = keyspaces.range(&request).ok()?;
        let (files, is_written) = (self.replica.record_files(), drive.is_idle(DiskLane::Snapshot));
        Some(MemberEndState {
            member: self.replica.identity().member,
            applied: self.replica.applied_position(),
            digest: keyspaces.digest(),
            revision: found.revision,
            reads: found.kvs.iter().filter_map(|kv| decode_read(kv)).collect(),
            record_files: files
                .map(|(name, len)| file_end_state(&drive.model, name, len, is_written))
                .collect(),
        })
    }

    fn restored_record_files(
        drive: &SimDrive,
        script: &Script,
    ) -> Option<Result<Vec<FileEndState>, String>> {
        restore::restored_record_files(&drive.model, script)
    }

    fn force(disk: ModelDisk, script: &Script) -> Option<Result<Successor, String>> {
        restore::force(disk, script)
    }

    fn restore(disk: &ModelDisk, script: &Script) -> Option<Result<Successor, String>> {
        restore::restore(disk, script)
    }

    fn restore_commit(&mut self, committed: LogPosition) {
        self.replica.restore_commit(committed);
    }

    fn revision(&self) -> synod_base::Revision {
        let stats = self.replica.keyspaces().stats(KEYSPACE);
        stats.map_or(synod_base::Revision::ZERO, |stats| stats.revision)
    }

    fn on_released(observer: &mut MemberObserver<'_>, to: MemberId, message: &RaftMessage) {
        let from = observer.member;
        observer.observe(&Observation::Released { from, to, message });
    }

    fn decode_corrupted(message: &RaftMessage, rng: &mut Xoshiro256) {
        let mut bytes = encode_to_vec(message);
        let sum = checksum(0, &bytes);
        let start = random_index(rng, bytes.len());
        let len = 1 + random_index(rng, 16.min(bytes.len() - start));
        let mask = u8::try_from(1 + rng.below(255)).expect("mask fits in a byte");
        bytes[start..start + len].iter_mut().for_each(|byte| *byte ^= mask);
        assert_ne!(checksum(0, &bytes), sum, "checksum must detect the corruption");
        // The result is irrelevant, but decoding must not panic.
        drop(decode_all::<RaftMessage>(&bytes));
    }

    fn damage_chunk(message: &mut RaftMessage, rng: &mut Xoshiro256) -> bool {
        damage::damage_chunk(message, rng)
    }

    /// Replaces the entries' commands with no-ops.
    fn falsify(message: &mut RaftMessage) {
        if let synod_raft::MessageBody::AppendEntries { entries, .. } = &mut message.body {
            for entry in entries {
                if matches!(entry.payload, synod_raft::EntryPayload::Command(_)) {
                    entry.payload = synod_raft::EntryPayload::Noop;
                }
            }
        }
    }

    fn may_duplicate(packet: &Packet<Self>) -> bool {
        match packet {
            Packet::Message(_) => true,
            // Requests are never duplicated, as over TCP. Clients rely on that: if a request sent
            // once fails with an expired session, it had no effect.
            Packet::Request(_) => false,
            Packet::Response(response) => !matches!(response.body, SimResponseBody::Result(_)),
        }
    }

    fn fingerprint(packet: &Packet<Self>) -> u64 {
        labels::fingerprint(packet)
    }

    fn label(packet: &Packet<Self>) -> String {
        labels::label(packet)
    }
}

impl StoreNode {
    fn issue_token(&mut self, requester: Requester) -> RequestToken {
        self.last_token += 1;
        self.pending.insert(self.last_token, requester);
        RequestToken::new(self.last_token)
    }

    fn on_request(
        &mut self,
        client: NodeId,
        client_request: SimRequest,
        wall: Time,
    ) -> Option<ReplicaInput> {
        let request_id = client_request.request_id;
        let requester = Requester::Client { client, request_id };
        Some(match client_request.body {
            SimRequestBody::Credit { consumed, is_ping } => {
                return self.on_credit((client, request_id), consumed, is_ping);
            }
            SimRequestBody::KeepAlive { lease } => {
                ReplicaInput::LeaseKeepAlive { token: self.issue_token(requester), lease }
            }
            SimRequestBody::Propose { session, sequence, command } => {
                let origin = RequestOrigin { client: session, sequence, signature: None };
                let command = (*command).clone();
                let request = CommandRequest { origin, time: wall, command };
                ReplicaInput::Propose { token: self.issue_token(requester), request }
            }
            SimRequestBody::Read { request, is_linearizable } => {
                let consistency = consistency(is_linearizable || self.gate != StartupGate::Open);
                ReplicaInput::Read {
                    token: self.issue_token(requester),
                    request: *request,
                    consistency,
                }
            }
            SimRequestBody::ReadRecords { selector, bytes_max, is_linearizable } => {
                ReplicaInput::ReadRecords {
                    token: self.issue_token(requester),
                    keyspace: KEYSPACE,
                    selector,
                    bytes_max,
                    consistency: consistency(is_linearizable),
                }
            }
            SimRequestBody::Watch { from, credit, span } => {
                let token = self.issue_token(requester);
                let watch = WatchId::new(self.last_token);
                let served_watch = ServedWatch {
                    client,
                    request_id,
                    sent_batches: 0,
                    granted_credit: u64::from(credit),
                    initial_credit: u64::from(credit),
                };
                self.watches.insert(watch, served_watch);
                let range = span.map_or_else(KeyRange::all, key_range);
                let from = (from > synod_base::Revision::ZERO).then_some(from);
                ReplicaInput::WatchOpen { token, watch, keyspace: KEYSPACE, range, from, credit }
            }
        })
    }

    /// Grants watch credit for consumed batches, and responds to a ping.
    fn on_credit(
        &mut self,
        (client, request_id): (NodeId, u64),
        consumed: u64,
        is_ping: bool,
    ) -> Option<ReplicaInput> {
        let mut watches = self.watches.iter_mut();
        let found = watches.find(|(_, served_watch)| {
            (served_watch.client, served_watch.request_id) == (client, request_id)
        });
        let Some((watch, served_watch)) = found else {
            self.responses
                .push((client, SimResponse { request_id, body: SimResponseBody::WatchNotFound }));
            return None;
        };
        let sent = served_watch.sent_batches;
        if is_ping {
            self.responses.push((
                client,
                SimResponse { request_id, body: SimResponseBody::Alive { sent_batches: sent } },
            ));
        }
        let total = served_watch.initial_credit + consumed;
        let batches =
            u32::try_from(total.saturating_sub(served_watch.granted_credit)).unwrap_or(u32::MAX);
        served_watch.granted_credit = served_watch.granted_credit.max(total);
        (batches > 0).then_some(ReplicaInput::WatchCredit { watch: *watch, batches })
    }

    fn on_output(&mut self, output: ReplicaOutput, effects: &mut Vec<NodeEffect<Self>>) {
        match output {
            ReplicaOutput::Disk(job) => effects.push(NodeEffect::Disk(job)),
            ReplicaOutput::DiskRead { ticket, file, offset, len } => {
                effects.push(NodeEffect::DiskRead { ticket, file, offset, len });
            }
            // Simulated readers poll instead.
            ReplicaOutput::RecordsAppended { .. } => {}
            ReplicaOutput::Halt { reason } => effects.push(NodeEffect::Halt { reason }),
            ReplicaOutput::Reply { token, result } => self.on_reply(token, result, effects),
            ReplicaOutput::Send { to, message, after } => {
                let message = Box::new(message);
                effects.push(NodeEffect::Send { to, message, after });
            }
            ReplicaOutput::Warn(_) => {}
            ReplicaOutput::WatchBatch { watch, events, revision } => {
                if let Some(served_watch) = self.watches.get_mut(&watch) {
                    let body = SimResponseBody::Batch {
                        batch_index: served_watch.sent_batches,
                        events: events.into(),
                        revision,
                    };
                    served_watch.sent_batches += 1;
                    self.responses.push((
                        served_watch.client,
                        SimResponse { request_id: served_watch.request_id, body },
                    ));
                }
            }
            ReplicaOutput::WatchEnded { watch, error } => {
                if let Some(served_watch) = self.watches.remove(&watch) {
                    let body =
                        SimResponseBody::Ended { batch_index: served_watch.sent_batches, error };
                    self.responses.push((
                        served_watch.client,
                        SimResponse { request_id: served_watch.request_id, body },
                    ));
                }
            }
        }
    }

    fn on_reply(
        &mut self,
        token: RequestToken,
        result: Result<MachineResponse, synod_replica::Error>,
        effects: &mut Vec<NodeEffect<Self>>,
    ) {
        match self.pending.remove(&token.get()) {
            Some(Requester::Client { client, request_id }) => {
                if result.is_err() {
                    self.watches.remove(&WatchId::new(token.get()));
                }
                let body = SimResponseBody::Result(Box::new(result));
                self.responses.push((client, SimResponse { request_id, body }));
            }
            Some(Requester::Operator { token }) => {
                effects.push(NodeEffect::AdminResult { token, succeeded: result.is_ok() });
            }
            Some(Requester::Upgrade) => self.upgrade.is_proposed = false,
            Some(Requester::Startup) => {
                self.gate = if result.is_ok() { StartupGate::Open } else { StartupGate::Closed };
            }
            None => {}
        }
    }

    /// Raises the feature level on the leader, as production does once all voters support it, and
    /// then sets the retention.
    fn configure_cluster(&mut self, observer: &mut MemberObserver<'_>, now: Time, wall: Time) {
        let Some(command) = self.upgrade.next_command(now, &self.replica) else { return };
        if !self.upgrade.is_proposed && self.replica.status().is_confirmed_leader {
            self.upgrade.is_proposed = true;
            let token = self.issue_token(Requester::Upgrade);
            let request = CommandRequest { origin: RequestOrigin::default(), time: wall, command };
            self.handle_input(observer, now, ReplicaInput::Propose { token, request });
        }
    }

    fn probe_quorum(&mut self, observer: &mut MemberObserver<'_>, now: Time) {
        if self.gate == StartupGate::Closed {
            self.gate = StartupGate::Probing;
            let token = self.issue_token(Requester::Startup);
            let request = RangeRequest::new(KEYSPACE, KeyRange::all());
            let consistency = ReadConsistency::Linearizable;
            self.handle_input(observer, now, ReplicaInput::Read { token, request, consistency });
        }
    }

    fn handle_input(&mut self, observer: &mut MemberObserver<'_>, now: Time, input: ReplicaInput) {
        let (member, replica) = (observer.member, &self.replica);
        observer.observe(&Observation::InputReceived { member, replica, input: &input });
        self.replica.handle(now, input);
    }
}

/// The scripted upgrade of the feature level.
#[derive(Clone, Copy, Debug)]
struct FeatureUpgrade {
    level: u32,
    /// The time at which the last member of the previous release is gone.
    at: Time,
    /// Set once the feature level allows it.
    retention: Option<RecordRetention>,
    is_proposed: bool,
}

impl FeatureUpgrade {
    fn new(script: &Script) -> Self {
        let at = Time::ZERO + Duration::from_micros(script.tuning.upgrade_at_us);
        let retention = script.tuning.stream_limits.map(|limits| RecordRetention {
            records: limits.retained_records.get(),
            ..RecordRetention::default()
        });
        Self { level: script.tuning.feature_level, at, retention, is_proposed: false }
    }

    fn next_command(&self, now: Time, replica: &Replica) -> Option<Command> {
        let (level, keyspaces) = (self.level(now), replica.keyspaces());
        if keyspaces.feature_level() < level {
            return Some(Command::RaiseFeatures { level });
        }
        let retention = Some(self.retention?);
        let command = Command::SetRetention { keyspace: KEYSPACE, quota_bytes: None, retention };
        let is_due = keyspaces.retentions().next().is_none() && keyspaces.check(&command).is_ok();
        is_due.then_some(command)
    }

    fn level(&self, now: Time) -> u32 {
        if now < self.at { self.level.saturating_sub(1) } else { self.level }
    }
}

fn file_end_state(disk: &ModelDisk, name: FileName, len: u64, is_written: bool) -> FileEndState {
    let contents = usize::try_from(len).ok().and_then(|len| disk.read(name, 0, len));
    FileEndState { name, len, bytes: contents.unwrap_or_default(), is_written }
}

fn consistency(is_linearizable: bool) -> ReadConsistency {
    if is_linearizable { ReadConsistency::Linearizable } else { ReadConsistency::Serializable }
}

fn options(script: &Script) -> ReplicaOptions {
    let tuning = &script.tuning;
    let at_least_one = |at_least_one: u32| at_least_one.max(1) as usize;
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
    let mut hold_limits = HoldLimits::default();
    if let Some(limits) = tuning.stream_limits {
        hold_limits.streams_max = limits.streams_max;
    }
    let wait_max_us = match tuning.wait_max_us {
        // Often shorter than an election, so that requests time out.
        0 => (1 + script.seed % 8) * tuning.election_timeout_us,
        configured => configured,
    };
    let raft = synod_raft::RaftOptions {
        election_timeout: Duration::from_micros(tuning.election_timeout_us),
        heartbeat_interval: Duration::from_micros(tuning.heartbeat_us),
        request_timeout: Duration::from_micros(wait_max_us),
        append_bytes_max: at_least_one(tuning.append_bytes_max),
        in_flight_bytes_max: at_least_one(tuning.append_bytes_max)
            * at_least_one(tuning.in_flight_max),
        in_flight_max: at_least_one(tuning.in_flight_max),
        uncommitted_bytes_max: at_least_one(tuning.uncommitted_bytes_max),
        apply_bytes_max: 4 * at_least_one(tuning.append_bytes_max),
        retained_bytes_max: tuning.retained_bytes_max as usize,
        replicated_bytes_max: tuning.retained_bytes_max as usize / 16,
        snapshot_chunk_bytes: tuning.snapshot_chunk_bytes,
        ..synod_raft::RaftOptions::default()
    };
    ReplicaOptions {
        segment_bytes: tuning.segment_bytes,
        record_file_bytes: match tuning.record_file_bytes {
            0 => ReplicaOptions::default().record_file_bytes,
            configured => configured.into(),
        },
        replay_bytes_max: match tuning.replay_bytes_max {
            0 => u64::MAX,
            configured => configured.into(),
        },
        snapshot_after_bytes: tuning.snapshot_after_bytes,
        snapshot_chunk_bytes: at_least_one(tuning.snapshot_chunk_bytes),
        poll: PollBudget { bytes_max: tuning.snapshot_chunk_bytes.into(), ..PollBudget::default() },
        history: if tuning.history_revisions == 0 { HistoryBudget::default() } else { history },
        sessions,
        hold_limits,
        raft,
        ..ReplicaOptions::default()
    }
}
