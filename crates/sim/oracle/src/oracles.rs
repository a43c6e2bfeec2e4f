//! Combines all oracles into one observer.

use synod_base::{ClusterId, MemberId, Time};
use synod_keyspace::{KeyRange, RangeRequest};
use synod_record::{
    ConsensusProtocol, EndState, KeyRead, Observation, Observer, Script, Violation, decode_serial,
    parse_key,
};
use synod_replica::Replica;

use crate::KEYSPACE;
use crate::acknowledged::AcknowledgedOracle;
use crate::appends::AppendOracle;
use crate::bounds::BoundsOracle;
use crate::calls::CallHistory;
use crate::cluster::{ClusterTracker, LogView, MemberView, RaftSummary, summarize};
use crate::commit_quorum::CommitQuorumOracle;
use crate::digest::DigestOracle;
use crate::disk_order::DiskOrderOracle;
use crate::durability::DurabilityOracle;
use crate::election_safety::ElectionSafetyOracle;
use crate::final_scan::FinalScanOracle;
use crate::honest_agreement::HonestAgreementOracle;
use crate::leader_completeness::LeaderCompletenessOracle;
use crate::lease_ids::LeaseIdOracle;
use crate::leases::LeaseOracle;
use crate::linearizability::LinearizabilityOracle;
use crate::log_matching::LogMatchingOracle;
use crate::membership::MembershipChangeOracle;
use crate::membership_in_force::MembershipInForceOracle;
use crate::monotone::MonotoneOracle;
use crate::oracle::{Oracle, OracleContext, OracleError, member_name, member_node};
use crate::order::IndexOrderOracle;
use crate::record_files::RecordFileOracle;
use crate::record_reads::RecordReadOracle;
use crate::records::{RecordFrameWrite, RecordHistory, for_each_written_frame};
use crate::roles::RoleOracle;
use crate::serial::SerialOracle;
use crate::sessions::SessionOracle;
use crate::spans::SpanOracle;
use crate::state_machine_safety::StateMachineSafetyOracle;
use crate::stream_order::StreamOrderOracle;
use crate::succession::SuccessionOracle;
use crate::truth::{GroundTruth, RevisionChange};
use crate::watches::WatchOracle;
use crate::zookeeper::ZooKeeperOracles;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct OracleOptions {
    /// The number of configurations per key after which the linearizability search gives up. Zero
    /// disables it, as in all but a sample of runs. The other oracles always run.
    pub linearizability_visits_max: u64,
}

impl Default for OracleOptions {
    fn default() -> Self {
        Self { linearizability_visits_max: 200_000 }
    }
}

/// An oracle's category. The lab prints these letters in its table of which oracles detect which
/// mutant.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum OracleCategory {
    /// State digests.
    D,
    /// Effects: durability before send.
    E,
    /// Invariants of the protocol.
    I,
    /// Linearizability by search.
    L,
    /// Client responses, checked by serial: reads, writes, sessions, locks and the final scan.
    S,
    /// Liveness and sanity checks, including the simulator's own.
    V,
    /// Watches.
    W,
}

/// The result of the end-of-run checks.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct OracleVerdict {
    pub violation: Option<Violation>,
    /// The number of keys checked for linearizability. A ZooKeeper tree counts as one.
    pub checked_partitions: u64,
    /// The number of keys for which the check was inconclusive.
    pub unknown_partitions: u64,
}

macro_rules! oracles {
    ($($field:ident: $oracle:ty, $letter:ident;)*) => {
        /// One instance of each oracle. Dispatch is static, so unused hooks cost nothing.
        #[derive(Debug)]
        struct OracleSet {
            $($field: $oracle,)*
        }

        impl OracleSet {
            fn observe(&mut self, cx: &OracleContext<'_>, seen: &Observation<'_>) -> Result<(), Violation> {
                $(self.$field.observe(cx, seen).map_err(violation::<$oracle>)?;)*
                Ok(())
            }

            fn check_member(&mut self, cx: &OracleContext<'_>, view: &MemberView<'_>) -> Result<(), Violation> {
                $(self.$field.check_member(cx, view).map_err(violation::<$oracle>)?;)*
                Ok(())
            }

            fn check_revision(&mut self, cx: &OracleContext<'_>, change: &RevisionChange) -> Result<(), Violation> {
                $(self.$field.check_revision(cx, change).map_err(violation::<$oracle>)?;)*
                Ok(())
            }

            fn check_record(&mut self, cx: &OracleContext<'_>, written: &RecordFrameWrite<'_>) -> Result<(), Violation> {
                $(self.$field.check_record(cx, written).map_err(violation::<$oracle>)?;)*
                Ok(())
            }

            fn finish(&mut self, cx: &OracleContext<'_>, end: &EndState) -> Result<(), Violation> {
                $(self.$field.finish(cx, end).map_err(violation::<$oracle>)?;)*
                Ok(())
            }
        }

        const NAMES: &[(&str, OracleCategory)] = &[$((<$oracle>::NAME, OracleCategory::$letter),)*];
    };
}

// Oracles with the most specific messages come first.
oracles! {
    disk_order: DiskOrderOracle, V;
    durability: DurabilityOracle, E;
    acknowledged: AcknowledgedOracle, I;
    monotone: MonotoneOracle, I;
    election_safety: ElectionSafetyOracle, I;
    leader_completeness: LeaderCompletenessOracle, I;
    state_machine_safety: StateMachineSafetyOracle, I;
    log_matching: LogMatchingOracle, I;
    commit_quorum: CommitQuorumOracle, I;
    membership: MembershipChangeOracle, I;
    membership_in_force: MembershipInForceOracle, I;
    order: IndexOrderOracle, I;
    roles: RoleOracle, I;
    digests: DigestOracle, D;
    sessions: SessionOracle, S;
    leases: LeaseOracle, S;
    lease_ids: LeaseIdOracle, S;
    serials: SerialOracle, S;
    spans: SpanOracle, S;
    appends: AppendOracle, S;
    stream_order: StreamOrderOracle, S;
    record_files: RecordFileOracle, D;
    record_reads: RecordReadOracle, S;
    watches: WatchOracle, W;
    succession: SuccessionOracle, S;
    final_scan: FinalScanOracle, S;
    bounds: BoundsOracle, V;
    linearizability: LinearizabilityOracle, L;
}

fn violation<O: Oracle>(error: OracleError) -> Violation {
    let OracleError { message, nodes } = error;
    Violation { oracle: O::NAME, message, nodes }
}

/// Runs all oracles. Pass it to a run as the observer, then call [`finish`](Self::finish).
#[derive(Debug)]
pub struct Oracles {
    script: Script,
    now: Time,
    calls: CallHistory,
    truth: GroundTruth,
    records: RecordHistory,
    cluster: ClusterTracker,
    oracle_set: OracleSet,
    /// If present, it runs instead of `oracle_set`.
    honest_agreement: Option<HonestAgreementOracle>,
    zookeeper: Option<ZooKeeperOracles>,
}

impl Oracles {
    /// Creates the oracles with default options.
    #[must_use]
    pub fn new(script: &Script) -> Self {
        Self::with_options(script, OracleOptions::default())
    }

    #[must_use]
    pub fn with_options(script: &Script, options: OracleOptions) -> Self {
        let oracle_set = OracleSet {
            disk_order: DiskOrderOracle::default(),
            durability: DurabilityOracle,
            acknowledged: AcknowledgedOracle,
            monotone: MonotoneOracle,
            election_safety: ElectionSafetyOracle::default(),
            leader_completeness: LeaderCompletenessOracle,
            state_machine_safety: StateMachineSafetyOracle,
            log_matching: LogMatchingOracle::default(),
            commit_quorum: CommitQuorumOracle,
            membership: MembershipChangeOracle::default(),
            membership_in_force: MembershipInForceOracle::default(),
            order: IndexOrderOracle,
            roles: RoleOracle::default(),
            digests: DigestOracle::default(),
            sessions: SessionOracle,
            leases: LeaseOracle::default(),
            lease_ids: LeaseIdOracle::default(),
            serials: SerialOracle::default(),
            spans: SpanOracle,
            appends: AppendOracle,
            stream_order: StreamOrderOracle,
            record_files: RecordFileOracle::default(),
            record_reads: RecordReadOracle,
            watches: WatchOracle::default(),
            succession: SuccessionOracle,
            final_scan: FinalScanOracle::default(),
            bounds: BoundsOracle,
            linearizability: LinearizabilityOracle::new(options.linearizability_visits_max),
        };
        // Drop the calls and message faults, which are large and unused here.
        let script = Script { calls: Vec::new(), message_faults: Vec::new(), ..script.clone() };
        Self {
            honest_agreement: HonestAgreementOracle::for_script(&script),
            zookeeper: (script.protocol == ConsensusProtocol::ZooKeeper)
                .then(|| ZooKeeperOracles::new(&script)),
            script,
            now: Time::ZERO,
            calls: CallHistory::default(),
            truth: GroundTruth::default(),
            records: RecordHistory::default(),
            cluster: ClusterTracker::default(),
            oracle_set,
        }
    }

    /// Returns the id and category of every oracle.
    #[must_use]
    pub fn names() -> &'static [(&'static str, OracleCategory)] {
        NAMES
    }

    /// Returns an oracle's category. The simulator's own checks are `V`.
    #[must_use]
    pub fn category(oracle: &str) -> OracleCategory {
        NAMES
            .iter()
            .find(|(name, _)| *name == oracle)
            .map_or(OracleCategory::V, |(_, category)| *category)
    }

    /// Runs the final checks, after a run that had no violation.
    pub fn finish(&mut self, end: &EndState) -> OracleVerdict {
        if self.honest_agreement.is_some() {
            return OracleVerdict { violation: None, checked_partitions: 0, unknown_partitions: 0 };
        }
        let (cx, oracle_set) = self.context_and_oracles();
        let violation = oracle_set.finish(&cx, end).err();
        let LinearizabilityOracle { checked_keys, inconclusive_keys, .. } =
            self.oracle_set.linearizability;
        let is_tree_undecided = self.zookeeper.as_ref().is_some_and(ZooKeeperOracles::is_undecided);
        OracleVerdict {
            violation,
            checked_partitions: checked_keys + u64::from(self.zookeeper.is_some()),
            unknown_partitions: inconclusive_keys + u64::from(is_tree_undecided),
        }
    }

    fn context_and_oracles(&mut self) -> (OracleContext<'_>, &mut OracleSet) {
        let cx = OracleContext {
            now: self.now,
            script: &self.script,
            calls: &self.calls,
            truth: &self.truth,
            records: &self.records,
            cluster: &self.cluster,
        };
        (cx, &mut self.oracle_set)
    }

    fn on_started(&mut self, id: MemberId, replica: &Replica) -> Result<(), Violation> {
        self.truth.set_authoritative();
        self.on_opened(id, replica.identity().cluster, replica, summarize(replica))?;
        self.record_new_revisions(replica)
    }

    fn on_opened(
        &mut self,
        member: MemberId,
        cluster: ClusterId,
        log: &dyn LogView,
        state: RaftSummary,
    ) -> Result<(), Violation> {
        let is_damaged = self.cluster.is_damaged(member);
        let view = MemberView { member, state: &state, before: None, is_damaged, log };
        let (cx, oracle_set) = self.context_and_oracles();
        oracle_set.check_member(&cx, &view)?;
        self.cluster.start(member, cluster, log, state);
        self.cluster.update(&view);
        Ok(())
    }

    fn on_stepped(&mut self, id: MemberId, replica: &Replica) -> Result<(), Violation> {
        let state = summarize(replica);
        let before = self.cluster.get(id).and_then(|member| member.state);
        if before != Some(state) {
            self.on_state_changed(id, replica, &state, before.as_ref())?;
        }
        if before.is_none_or(|before| before.applied != state.applied) {
            self.record_new_revisions(replica)?;
        }
        Ok(())
    }

    fn on_state_changed(
        &mut self,
        member: MemberId,
        log: &dyn LogView,
        state: &RaftSummary,
        before: Option<&RaftSummary>,
    ) -> Result<(), Violation> {
        let view = MemberView { member, state, before, is_damaged: false, log };
        let (cx, oracle_set) = self.context_and_oracles();
        oracle_set.check_member(&cx, &view)?;
        self.cluster.update(&view);
        Ok(())
    }

    /// Records the revisions that this replica is the first to reach.
    fn record_new_revisions(&mut self, replica: &Replica) -> Result<(), Violation> {
        let keyspaces = replica.keyspaces();
        let newest = keyspaces.revision(KEYSPACE).unwrap_or_default();
        while self.truth.newest() < newest {
            let revision = self.truth.newest().next();
            let events: Vec<_> = keyspaces.events(KEYSPACE, revision).cloned().collect();
            if events.is_empty() {
                self.truth.skip_to(newest, &live_keys(replica));
                return Ok(());
            }
            self.record_revision(RevisionChange::from_events(revision, &events))?;
        }
        Ok(())
    }

    fn on_record_written(&mut self, written: &RecordFrameWrite<'_>) -> Result<(), Violation> {
        let (cx, oracle_set) = self.context_and_oracles();
        oracle_set.check_record(&cx, written)?;
        if let Some(record) = written.record {
            self.records.push(record);
        }
        Ok(())
    }

    fn record_revision(&mut self, change: RevisionChange) -> Result<(), Violation> {
        let (cx, oracle_set) = self.context_and_oracles();
        oracle_set.check_revision(&cx, &change)?;
        self.truth.push(change);
        Ok(())
    }

    /// Derives the ground truth from watch events, when no members are observed.
    fn record_watch_events(
        &mut self,
        events: &[std::sync::Arc<synod_keyspace::Event>],
    ) -> Result<(), Violation> {
        for revision_events in events.chunk_by(|a, b| a.kv.mod_revision == b.kv.mod_revision) {
            let revision = revision_events[0].kv.mod_revision;
            if revision == self.truth.newest().next() {
                self.record_revision(RevisionChange::from_events(revision, revision_events))?;
            }
        }
        Ok(())
    }

    /// Applies an observation to the oracles' shared state.
    fn update_shared_state(&mut self, observation: &Observation<'_>) -> Result<(), Violation> {
        match *observation {
            Observation::Copied { member } => self.cluster.copy_disk(member),
            Observation::Crashed { member, is_damaged } => self.cluster.crash(member, is_damaged),
            Observation::DiskDone { member, lane, ticket } => {
                self.cluster.on_job_done(member, lane, ticket).map_err(|misplaced| Violation {
                    oracle: DurabilityOracle::NAME,
                    message: format!(
                        "{} made entry {} durable before its term: only term {} was",
                        member_name(member),
                        misplaced.entry,
                        misplaced.term
                    ),
                    nodes: vec![member_node(member)],
                })?;
            }
            Observation::DiskFailed { member, ticket, .. } => {
                self.cluster.on_snapshot_job_failed(member, ticket);
            }
            Observation::DiskIssued { member, job } => self.cluster.on_job_issued(member, job),
            Observation::Wiped { member } => self.cluster.wipe(member),
            Observation::Lost { member } => self.cluster.crash(member, true),
            Observation::RolledBack { member } => self.cluster.roll_back(member),
            Observation::Released { from, message, .. } => {
                self.cluster.on_message_sent(from, message);
            }
            Observation::Returned { op, outcome, .. } => self.calls.on_returned(op, outcome),
            Observation::Started { member, replica } => self.on_started(member, replica)?,
            Observation::Stepped { member, replica, outputs } => {
                self.on_stepped(member, replica)?;
                for_each_written_frame(member, outputs, |written| {
                    self.on_record_written(&written)
                })?;
            }
            Observation::WatchBatch { events, revision, .. } => {
                if !self.truth.is_authoritative() {
                    self.record_watch_events(events)?;
                }
                self.calls.on_seen(revision);
            }
            _ => (),
        }
        Ok(())
    }
}

impl Observer for Oracles {
    fn observe(&mut self, at: Time, observation: &Observation<'_>) -> Result<(), Violation> {
        if let Some(oracle) = &mut self.honest_agreement {
            return oracle.observe(observation);
        }
        self.now = at;
        match *observation {
            // Paxos has no store, and the simulator itself checks agreement.
            _ if self.script.protocol.is_paxos() => return Ok(()),
            // Fast path: this is the most frequent observation, and only one oracle needs it.
            Observation::InputReceived { .. } => {
                let (cx, oracle_set) = self.context_and_oracles();
                return oracle_set.roles.observe(&cx, observation).map_err(violation::<RoleOracle>);
            }
            Observation::Invoked { client, op, call } => {
                self.calls.on_invoked(at, client, op, call);
            }
            _ => (),
        }
        let (cx, oracle_set) = self.context_and_oracles();
        oracle_set.observe(&cx, observation)?;
        self.update_shared_state(observation)?;
        self.zookeeper.as_mut().map_or(Ok(()), |oracles| oracles.observe(at, observation))
    }
}

/// Returns the replica's current version of every client key.
fn live_keys(replica: &Replica) -> Vec<KeyRead> {
    let request = RangeRequest::new(KEYSPACE, KeyRange::all());
    let response = replica.keyspaces().range(&request).unwrap_or_default();
    let reads = response.kvs.iter().filter_map(|kv| {
        let serial = decode_serial(&kv.value).unwrap_or(u64::MAX);
        let (mod_revision, create_revision) = (kv.mod_revision, kv.create_revision);
        Some(KeyRead { key: parse_key(&kv.key)?, serial, mod_revision, create_revision })
    });
    reads.collect()
}

#[cfg(test)]
mod tests;
