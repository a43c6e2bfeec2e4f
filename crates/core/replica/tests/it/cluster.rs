//! A test cluster of replicas in one process, with model disks and a controllable network.
//!
//! Disk jobs and messages complete immediately unless a test blocks them. Time advances only when
//! the cluster is idle.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::time::Duration;

use synod_base::{Bytes, ClusterId, LogIndex, MemberId, Ticket, Time, decode_all, encode_to_vec};
use synod_keyspace::{
    ApplyEffects, Command, CommandRequest, KeyRange, RangeRequest, RequestOrigin,
};
use synod_raft::RaftRole;
use synod_replica::{
    BootstrapConfig, DiskJob, DiskLane, Error, MachineOpenError, MachineResponse, MachineWarning,
    Membership, MembershipChange, RaftMessage, ReadConsistency, Replica, ReplicaInput,
    ReplicaOptions, ReplicaOutput, ReplicaOutputs, RequestToken, StoreIdentity, WatchId,
};
use synod_wal::{DiskOp, FileName, ModelDisk};

use crate::fixture::{DiskImage, SYNOD, execute, small_options};

const CLUSTER: ClusterId = ClusterId::new(0xc1);

/// The number of rounds after which `run_until` fails.
const ROUNDS_MAX: usize = 20_000;

pub(crate) fn member(number: u64) -> MemberId {
    MemberId::new(number)
}

/// Returns options with small sizes, short timeouts and a short in-memory log.
pub(crate) fn cluster_options() -> ReplicaOptions {
    let raft = synod_raft::RaftOptions {
        election_timeout: Duration::from_millis(1000),
        heartbeat_interval: Duration::from_millis(100),
        retained_bytes_max: 1000,
        snapshot_chunk_bytes: 700,
        ..synod_raft::RaftOptions::default()
    };
    ReplicaOptions { snapshot_after_bytes: u64::MAX, raft, ..small_options() }
}

/// A replica with its disk and queues.
#[derive(Debug)]
pub(crate) struct ReplicaNode {
    /// Used if the disk is empty.
    bootstrap: BootstrapConfig,
    /// `None` while the member is down.
    replica: Option<Replica>,
    pub(crate) disk: ModelDisk,
    jobs: VecDeque<DiskJob>,
    /// Messages that wait for the disk.
    held_messages: Vec<(Ticket, MemberId, RaftMessage)>,
    inputs: Vec<ReplicaInput>,
    pub(crate) halted: Option<String>,
    pub(crate) warnings: Vec<MachineWarning>,
    /// The disk size in bytes.
    pub(crate) disk_capacity: usize,
}

#[derive(Debug)]
pub(crate) struct ReplicaCluster {
    pub(crate) now: Time,
    options: ReplicaOptions,
    nodes: BTreeMap<MemberId, ReplicaNode>,
    /// Members that can neither send nor receive messages.
    isolated: BTreeSet<MemberId>,
    /// Members whose disks execute no jobs.
    pub(crate) stalled_disks: BTreeSet<MemberId>,
    /// Members whose disks execute only log jobs.
    pub(crate) stalled_snapshots: BTreeSet<MemberId>,
    /// Members that are frozen without noticing. Their inputs are queued.
    pub(crate) paused: BTreeSet<MemberId>,
    pub(crate) replies: BTreeMap<RequestToken, Result<MachineResponse, Error>>,
    /// The revisions delivered to each watch.
    pub(crate) watch_revisions: BTreeMap<WatchId, Vec<u64>>,
    pub(crate) watch_errors: BTreeMap<WatchId, Error>,
    last_token: u64,
    open_count: u64,
}

impl ReplicaCluster {
    /// Starts a cluster with ids `1..=members`.
    pub(crate) fn new(members: u64, options: ReplicaOptions) -> Self {
        let mut cluster = Self {
            now: Time::ZERO + Duration::from_secs(1),
            options,
            nodes: BTreeMap::new(),
            isolated: BTreeSet::new(),
            stalled_disks: BTreeSet::new(),
            stalled_snapshots: BTreeSet::new(),
            paused: BTreeSet::new(),
            replies: BTreeMap::new(),
            watch_revisions: BTreeMap::new(),
            watch_errors: BTreeMap::new(),
            last_token: 0,
            open_count: 0,
        };
        let membership = Membership::new((1..=members).map(member));
        for number in 1..=members {
            cluster.add(member(number), &membership);
        }
        cluster
    }

    /// Starts a new member with an empty disk.
    pub(crate) fn add(&mut self, id: MemberId, membership: &Membership) {
        self.add_with_disk(id, membership, ModelDisk::new());
    }

    /// Starts a new member with an existing disk.
    pub(crate) fn add_with_disk(&mut self, id: MemberId, membership: &Membership, disk: ModelDisk) {
        let identity = StoreIdentity { cluster: CLUSTER, member: id };
        let node = ReplicaNode {
            bootstrap: BootstrapConfig { identity, membership: membership.clone() },
            replica: None,
            disk,
            jobs: VecDeque::new(),
            held_messages: Vec::new(),
            inputs: Vec::new(),
            halted: None,
            warnings: Vec::new(),
            disk_capacity: usize::MAX,
        };
        self.nodes.insert(id, node);
        self.start(id).expect("the directory is empty or intact");
    }

    /// Sets the feature level supported by members that start from now on.
    pub(crate) fn set_supported_level(&mut self, feature_level: u32) {
        self.options.feature_level = feature_level;
    }

    /// Starts a member that is down.
    pub(crate) fn start(&mut self, id: MemberId) -> Result<(), MachineOpenError> {
        self.open_count += 1;
        let node = self.nodes.get_mut(&id).expect("member exists");
        let (bootstrap, image) = (node.bootstrap.clone(), DiskImage(&node.disk));
        let (replica, outputs) =
            Replica::open(self.now, self.options, bootstrap, self.open_count, &image)?;
        node.replica = Some(replica);
        self.on_outputs(id, outputs);
        Ok(())
    }

    /// Simulates a power loss that drops all unsynced data.
    pub(crate) fn crash(&mut self, id: MemberId) {
        self.crash_keeping(id, || false);
    }

    /// Simulates a power loss in which `survives` selects the unsynced data to keep.
    pub(crate) fn crash_keeping(&mut self, id: MemberId, survives: impl FnMut() -> bool) {
        let node = self.nodes.get_mut(&id).expect("member exists");
        node.replica = None;
        node.jobs.clear();
        node.held_messages.clear();
        node.inputs.clear();
        node.disk.crash(survives);
    }

    /// Partitions a member from all others.
    pub(crate) fn isolate(&mut self, id: MemberId) {
        self.isolated.insert(id);
    }

    pub(crate) fn heal(&mut self) {
        self.isolated.clear();
    }

    pub(crate) fn node(&mut self, id: MemberId) -> &mut ReplicaNode {
        self.nodes.get_mut(&id).expect("member exists")
    }

    pub(crate) fn replica_mut(&mut self, id: MemberId) -> &mut Replica {
        self.node(id).replica.as_mut().expect("the member is up")
    }

    pub(crate) fn replica(&self, id: MemberId) -> &Replica {
        self.nodes[&id].replica.as_ref().expect("the member is up")
    }

    /// Returns the members that are up, including paused ones.
    pub(crate) fn live_members(&self) -> Vec<MemberId> {
        self.nodes.iter().filter(|(_, node)| node.replica.is_some()).map(|(id, _)| *id).collect()
    }

    fn unpaused_members(&self) -> impl Iterator<Item = MemberId> {
        self.live_members().into_iter().filter(|id| !self.paused.contains(id))
    }

    /// Returns the leader, if a quorum has confirmed it.
    pub(crate) fn leader(&self) -> Option<MemberId> {
        self.unpaused_members().find(|id| {
            let status = self.replica(*id).status();
            status.role == RaftRole::Leader && status.is_confirmed_leader
        })
    }

    /// Runs until a leader has applied an entry of its own term, and returns that leader.
    pub(crate) fn elect(&mut self) -> MemberId {
        self.run_until(|cluster| {
            cluster.leader().is_some_and(|id| {
                let replica = cluster.replica(id);
                replica.applied_position().term == replica.status().term
            })
        });
        self.leader().expect("cluster has a leader")
    }

    pub(crate) fn token(&mut self) -> RequestToken {
        self.last_token += 1;
        RequestToken::new(self.last_token)
    }

    /// Queues an input for the member's next round.
    pub(crate) fn enqueue(&mut self, id: MemberId, input: ReplicaInput) {
        self.node(id).inputs.push(input);
    }

    pub(crate) fn propose(&mut self, id: MemberId, command: Command) -> RequestToken {
        let token = self.token();
        let request = CommandRequest { origin: RequestOrigin::default(), time: self.now, command };
        self.enqueue(id, ReplicaInput::Propose { token, request });
        token
    }

    pub(crate) fn wait_for_response(
        &mut self,
        token: RequestToken,
    ) -> Result<MachineResponse, Error> {
        self.run_until(|cluster| cluster.replies.contains_key(&token));
        self.replies.remove(&token).expect("response exists")
    }

    /// Proposes a command on the leader and waits until it is applied.
    pub(crate) fn apply(&mut self, command: Command) -> ApplyEffects {
        let leader = self.elect();
        let token = self.propose(leader, command);
        match self.wait_for_response(token) {
            Ok(MachineResponse::Applied(applied)) => applied,
            other => panic!("unexpected response to a proposal: {other:?}"),
        }
    }

    pub(crate) fn read_value(
        &mut self,
        id: MemberId,
        key: &str,
        consistency: ReadConsistency,
    ) -> Result<Option<String>, Error> {
        let token = self.token();
        let request = RangeRequest::new(SYNOD, KeyRange::key(key));
        self.enqueue(id, ReplicaInput::Read { token, request, consistency });
        match self.wait_for_response(token)? {
            MachineResponse::Range(range) => {
                Ok(range.kvs.first().map(|kv| kv.value.to_text_lossy()))
            }
            other => panic!("unexpected response to a read: {other:?}"),
        }
    }

    pub(crate) fn value(&mut self, id: MemberId, key: &str) -> Option<String> {
        self.read_value(id, key, ReadConsistency::Linearizable).expect("served")
    }

    pub(crate) fn change_membership(
        &mut self,
        id: MemberId,
        change: MembershipChange,
    ) -> Result<MachineResponse, Error> {
        let token = self.token();
        self.enqueue(id, ReplicaInput::ChangeMembership { token, change });
        self.wait_for_response(token)
    }

    /// Creates a snapshot on a member and waits until it is durable.
    pub(crate) fn snapshot(&mut self, id: MemberId) -> LogIndex {
        let token = self.token();
        self.enqueue(id, ReplicaInput::Snapshot { token });
        match self.wait_for_response(token) {
            Ok(MachineResponse::Snapshot { index }) => index,
            other => panic!("unexpected response to a snapshot request: {other:?}"),
        }
    }

    /// Runs until every reachable member has applied the leader's whole log and has no disk jobs.
    pub(crate) fn converge(&mut self) {
        self.run_until(|cluster| {
            let live = cluster.live_members();
            let reachable: Vec<_> =
                live.iter().filter(|id| !cluster.isolated.contains(id)).collect();
            let Some(leader) = cluster.leader() else { return false };
            let leader_last = cluster.replica(leader).status().last.index;
            let busy = |id: &&MemberId| !cluster.nodes[*id].jobs.is_empty();
            reachable.iter().all(|id| cluster.replica(**id).applied() == leader_last)
                && !reachable.iter().any(busy)
        });
        let states: BTreeSet<String> = self
            .live_members()
            .into_iter()
            .filter(|id| !self.isolated.contains(id))
            .map(|id| self.replica(id).keyspaces().digest().to_string())
            .collect();
        assert_eq!(states.len(), 1, "members at the same index must have the same state");
    }

    pub(crate) fn run_until(&mut self, done: impl Fn(&Self) -> bool) {
        for _ in 0..ROUNDS_MAX {
            if done(self) {
                return;
            }
            self.round();
        }
        let states: Vec<_> =
            self.live_members().into_iter().map(|id| self.replica(id).status()).collect();
        let timeouts: Vec<_> =
            self.live_members().into_iter().map(|id| self.replica(id).next_timeout()).collect();
        panic!("condition not met at {} with timers {timeouts:?}: {states:#?}", self.now);
    }

    pub(crate) fn run_for(&mut self, duration: Duration) {
        let end = self.now + duration;
        self.run_until(|cluster| cluster.now >= end);
    }

    /// Runs one disk job and all queued inputs on each member. If there were none, advances time
    /// toward the next timer.
    pub(crate) fn round(&mut self) {
        let unpaused: Vec<MemberId> = self.unpaused_members().collect();
        let mut is_idle = true;
        for id in &unpaused {
            is_idle &= !self.disk_step(*id);
        }
        for id in &unpaused {
            is_idle &= !self.handle_inputs(*id);
        }
        if is_idle {
            self.advance_time();
        }
    }

    fn advance_time(&mut self) {
        let unpaused: Vec<MemberId> = self.unpaused_members().collect();
        let due = unpaused.iter().filter_map(|id| self.replica(*id).next_timeout()).min();
        let step = self.now + Duration::from_millis(100);
        self.now = due.map_or(step, |due| due.clamp(self.now, step));
        for id in unpaused {
            if self.replica(id).next_timeout().is_some_and(|due| due <= self.now) {
                self.enqueue(id, ReplicaInput::Timeout);
            }
        }
    }

    fn handle_inputs(&mut self, id: MemberId) -> bool {
        let (now, node) = (self.now, self.node(id));
        let inputs = std::mem::take(&mut node.inputs);
        if inputs.is_empty() {
            return false;
        }
        let replica = node.replica.as_mut().expect("the member is up");
        for input in inputs {
            replica.handle(now, input);
        }
        let outputs = replica.flush(now);
        self.on_outputs(id, outputs);
        true
    }

    /// Executes all of a member's disk jobs in `lane`, and none in the other lane.
    pub(crate) fn finish_lane(&mut self, id: MemberId, lane: DiskLane) {
        let jobs = std::mem::take(&mut self.node(id).jobs);
        let (selected, others) = jobs.into_iter().partition(|job| job.lane == lane);
        self.node(id).jobs = selected;
        while self.disk_step(id) {}
        self.node(id).jobs = others;
    }

    /// Executes a member's next disk job. Returns whether there was one.
    pub(crate) fn disk_step(&mut self, id: MemberId) -> bool {
        if self.stalled_disks.contains(&id) {
            return false;
        }
        let is_for_log_only = self.stalled_snapshots.contains(&id);
        let node = self.node(id);
        let next = node.jobs.iter().position(|job| job.lane == DiskLane::Log || !is_for_log_only);
        let next = next.and_then(|next| node.jobs.remove(next));
        let Some(DiskJob { lane, ticket, ops }) = next else { return false };
        let capacity = node.disk_capacity;
        if let Err(failure) = ops.iter().try_for_each(|op| execute(&mut node.disk, op, capacity)) {
            assert_eq!(lane, DiskLane::Snapshot, "a log job must not fail: {failure:?}");
            node.inputs.push(ReplicaInput::SnapshotFailed { ticket, failure });
            return true;
        }
        node.inputs.push(ReplicaInput::DiskDone { lane, ticket });
        if lane == DiskLane::Log {
            let held = std::mem::take(&mut node.held_messages);
            let (released, held) = held.into_iter().partition(|(after, _, _)| *after <= ticket);
            node.held_messages = held;
            let released: Vec<(Ticket, MemberId, RaftMessage)> = released;
            for (_, to, message) in released {
                self.deliver(id, to, &message);
            }
        }
        true
    }

    fn on_outputs(&mut self, id: MemberId, outputs: ReplicaOutputs) {
        for output in outputs {
            match output {
                ReplicaOutput::Disk(job) => self.node(id).jobs.push_back(job),
                ReplicaOutput::DiskRead { ticket, file, offset, len } => {
                    let node = self.node(id);
                    let bytes = node.disk.read(file, offset, len).map(Bytes::from);
                    node.inputs.push(ReplicaInput::DiskRead { ticket, bytes });
                }
                ReplicaOutput::RecordsAppended { .. } => {}
                ReplicaOutput::Halt { reason } => self.node(id).halted = Some(reason),
                ReplicaOutput::Reply { token, result } => {
                    let earlier = self.replies.insert(token, result);
                    assert!(earlier.is_none(), "{token:?} got two responses");
                }
                ReplicaOutput::Send { to, message, after: Some(ticket) } => {
                    self.node(id).held_messages.push((ticket, to, message));
                }
                ReplicaOutput::Send { to, message, after: None } => self.deliver(id, to, &message),
                ReplicaOutput::Warn(warning) => self.node(id).warnings.push(warning),
                ReplicaOutput::WatchBatch { watch, events, .. } => {
                    let revisions = events.iter().map(|event| event.kv.mod_revision.get());
                    self.watch_revisions.entry(watch).or_default().extend(revisions);
                    self.enqueue(id, ReplicaInput::WatchCredit { watch, batches: 1 });
                }
                ReplicaOutput::WatchEnded { watch, error } => {
                    self.watch_errors.insert(watch, error);
                }
            }
        }
    }

    /// Delivers a message through the codec.
    fn deliver(&mut self, from: MemberId, to: MemberId, message: &RaftMessage) {
        let is_isolated = self.isolated.contains(&from) || self.isolated.contains(&to);
        if let Some(node) = self.nodes.get_mut(&to).filter(|node| node.replica.is_some())
            && !is_isolated
        {
            let message = decode_all(&encode_to_vec(message)).expect("canonical bytes decode");
            node.inputs.push(ReplicaInput::Receive { from, message });
        }
    }

    pub(crate) fn files(&self, id: MemberId) -> Vec<FileName> {
        self.nodes[&id].disk.files()
    }

    /// Returns whether the member has pending disk jobs.
    pub(crate) fn has_jobs(&self, id: MemberId) -> bool {
        !self.nodes[&id].jobs.is_empty()
    }

    /// Returns whether the member has pending disk jobs in `lane`.
    pub(crate) fn has_lane_jobs(&self, id: MemberId, lane: DiskLane) -> bool {
        self.nodes[&id].jobs.iter().any(|job| job.lane == lane)
    }

    /// Returns the number of snapshots that the member's pending disk jobs will complete.
    pub(crate) fn unwritten_snapshots(&self, id: MemberId) -> usize {
        let ops = self.nodes[&id].jobs.iter().flat_map(|job| &job.ops);
        ops.filter(|op| matches!(op, DiskOp::Rename { to: FileName::Snapshot(_), .. })).count()
    }

    /// Returns the member's snapshot files, oldest first.
    pub(crate) fn snapshots(&self, id: MemberId) -> Vec<FileName> {
        let files = self.nodes[&id].disk.files();
        files.into_iter().filter(|file| matches!(file, FileName::Snapshot(_))).collect()
    }
}
