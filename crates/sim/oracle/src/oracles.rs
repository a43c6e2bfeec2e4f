//! All oracles together: the observer that a run is given.

use synod_base::{ClusterId, KeyspaceId, MemberId, Time};
use synod_keyspace::{KeyRange, RangeRequest};
use synod_record::{
    EndState, Observation, Observer, Protocol, Read, Script, Violation, key_named, serial_in,
};
use synod_replica::Replica;

use crate::acknowledged::Acknowledged;
use crate::appends::Appends;
use crate::bounds::Bounds;
use crate::calls::Calls;
use crate::cluster::{Cluster, Glimpse, Log, State, state_of};
use crate::commit_quorum::CommitQuorum;
use crate::digest::Digests;
use crate::disk_order::DiskOrder;
use crate::durability::Durability;
use crate::election_safety::ElectionSafety;
use crate::final_scan::FinalScan;
use crate::leader_completeness::LeaderCompleteness;
use crate::lease_ids::LeaseIds;
use crate::leases::Leases;
use crate::linearizability::Linearizability;
use crate::log_matching::LogMatching;
use crate::membership::MembershipChanges;
use crate::membership_in_force::MembershipInForce;
use crate::monotone::Monotone;
use crate::oracle::{Context, Objection, Oracle, name_of, node_of};
use crate::order::Order;
use crate::record_files::RecordFiles;
use crate::record_reads::RecordReads;
use crate::records::{Records, Written, written};
use crate::roles::Roles;
use crate::serial::Serials;
use crate::sessions::Sessions;
use crate::spans::Spans;
use crate::state_machine_safety::StateMachineSafety;
use crate::stream_order::StreamOrder;
use crate::succession::Succession;
use crate::truth::{Change, Truth};
use crate::watches::Watches;

/// The keyspace that clients use.
const KEYSPACE: KeyspaceId = KeyspaceId::new(1);

/// What is checked.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Options {
    /// Configurations that the linearizability checker may visit per key before it says that it
    /// does not know; zero to leave it out, as for all but a sample of runs. The other oracles are
    /// always on.
    pub linearizability_visits_max: u64,
}

impl Default for Options {
    fn default() -> Self {
        Self { linearizability_visits_max: 200_000 }
    }
}

/// What kind of thing an oracle checks, as the kill matrix abbreviates it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Letter {
    /// State digests.
    D,
    /// Effects: durability before send.
    E,
    /// Invariants of the protocol.
    I,
    /// Linearizability by search.
    L,
    /// What clients were told, by serials: reads, writes, sessions, locks, the final scan.
    S,
    /// Liveness and safety nets, which the world itself raises.
    V,
    /// Watches.
    W,
}

/// What all oracles came to.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Verdict {
    /// What was wrong at the end, if anything.
    pub violation: Option<Violation>,
    /// Keys that the linearizability checker has judged.
    pub checked_partitions: u64,
    /// Keys among them for which it does not know.
    pub unknown_partitions: u64,
}

macro_rules! oracles {
    ($($field:ident: $oracle:ty, $letter:ident;)*) => {
        /// One of each. Calls are resolved when this is compiled: an oracle that does not look at
        /// something costs nothing.
        #[derive(Debug)]
        struct All {
            $($field: $oracle,)*
        }

        impl All {
            fn observe(&mut self, cx: &Context<'_>, seen: &Observation<'_>) -> Result<(), Violation> {
                $(self.$field.observe(cx, seen).map_err(violation::<$oracle>)?;)*
                Ok(())
            }

            fn glimpse(&mut self, cx: &Context<'_>, glimpse: &Glimpse<'_>) -> Result<(), Violation> {
                $(self.$field.glimpse(cx, glimpse).map_err(violation::<$oracle>)?;)*
                Ok(())
            }

            fn change(&mut self, cx: &Context<'_>, change: &Change) -> Result<(), Violation> {
                $(self.$field.change(cx, change).map_err(violation::<$oracle>)?;)*
                Ok(())
            }

            fn record(&mut self, cx: &Context<'_>, written: &Written<'_>) -> Result<(), Violation> {
                $(self.$field.record(cx, written).map_err(violation::<$oracle>)?;)*
                Ok(())
            }

            fn finish(&mut self, cx: &Context<'_>, end: &EndState) -> Result<(), Violation> {
                $(self.$field.finish(cx, end).map_err(violation::<$oracle>)?;)*
                Ok(())
            }
        }

        const NAMES: &[(&str, Letter)] = &[$((<$oracle>::NAME, Letter::$letter),)*];
    };
}

// Those that say most precisely what is wrong come first.
oracles! {
    disk_order: DiskOrder, V;
    durability: Durability, E;
    acknowledged: Acknowledged, I;
    monotone: Monotone, I;
    election_safety: ElectionSafety, I;
    leader_completeness: LeaderCompleteness, I;
    state_machine_safety: StateMachineSafety, I;
    log_matching: LogMatching, I;
    commit_quorum: CommitQuorum, I;
    membership: MembershipChanges, I;
    membership_in_force: MembershipInForce, I;
    order: Order, I;
    roles: Roles, I;
    digests: Digests, D;
    sessions: Sessions, S;
    leases: Leases, S;
    lease_ids: LeaseIds, S;
    serials: Serials, S;
    spans: Spans, S;
    appends: Appends, S;
    stream_order: StreamOrder, S;
    record_files: RecordFiles, D;
    record_reads: RecordReads, S;
    watches: Watches, W;
    succession: Succession, S;
    final_scan: FinalScan, S;
    bounds: Bounds, V;
    linearizability: Linearizability, L;
}

fn violation<O: Oracle>(objection: Objection) -> Violation {
    let Objection { what, nodes } = objection;
    Violation { oracle: O::NAME, what, nodes }
}

/// All oracles. Give it to a run as its observer, and ask for the verdict when the run is over.
#[derive(Debug)]
pub struct Oracles {
    script: Script,
    at: Time,
    calls: Calls,
    truth: Truth,
    records: Records,
    cluster: Cluster,
    all: All,
}

impl Oracles {
    /// All oracles, for a run of this script.
    #[must_use]
    pub fn new(script: &Script) -> Self {
        Self::with(script, Options::default())
    }

    #[must_use]
    pub fn with(script: &Script, options: Options) -> Self {
        let all = All {
            disk_order: DiskOrder::default(),
            durability: Durability,
            acknowledged: Acknowledged,
            monotone: Monotone,
            election_safety: ElectionSafety::default(),
            leader_completeness: LeaderCompleteness,
            state_machine_safety: StateMachineSafety,
            log_matching: LogMatching::default(),
            commit_quorum: CommitQuorum,
            membership: MembershipChanges::default(),
            membership_in_force: MembershipInForce::default(),
            order: Order,
            roles: Roles::default(),
            digests: Digests::default(),
            sessions: Sessions,
            leases: Leases::default(),
            lease_ids: LeaseIds::default(),
            serials: Serials::default(),
            spans: Spans,
            appends: Appends,
            stream_order: StreamOrder,
            record_files: RecordFiles::default(),
            record_reads: RecordReads,
            watches: Watches::default(),
            succession: Succession,
            final_scan: FinalScan::default(),
            bounds: Bounds,
            linearizability: Linearizability::new(options.linearizability_visits_max),
        };
        // Calls and fates are not looked at, and are most of a script.
        let script = Script { calls: Vec::new(), fates: Vec::new(), ..script.clone() };
        Self {
            script,
            at: Time::ZERO,
            calls: Calls::default(),
            truth: Truth::default(),
            records: Records::default(),
            cluster: Cluster::default(),
            all,
        }
    }

    /// The fixed names of all oracles, as violations carry them, with their letters.
    #[must_use]
    pub fn names() -> &'static [(&'static str, Letter)] {
        NAMES
    }

    /// The letter of the oracle with this name. What the world raises by itself is `V`.
    #[must_use]
    pub fn letter(oracle: &str) -> Letter {
        NAMES.iter().find(|(name, _)| *name == oracle).map_or(Letter::V, |(_, letter)| *letter)
    }

    /// The run is over without a violation so far, and this is how it stands.
    pub fn finish(&mut self, end: &EndState) -> Verdict {
        let (cx, all) = self.parts();
        let violation = all.finish(&cx, end).err();
        Verdict {
            violation,
            checked_partitions: self.all.linearizability.checked,
            unknown_partitions: self.all.linearizability.unknown,
        }
    }

    fn parts(&mut self) -> (Context<'_>, &mut All) {
        let cx = Context {
            at: self.at,
            script: &self.script,
            calls: &self.calls,
            truth: &self.truth,
            records: &self.records,
            cluster: &self.cluster,
        };
        (cx, &mut self.all)
    }

    fn on_started(&mut self, id: MemberId, replica: &Replica) -> Result<(), Violation> {
        self.truth.set_whole();
        self.on_opened(id, replica.identity().cluster, replica, state_of(replica))?;
        self.look(replica)
    }

    fn on_opened(
        &mut self,
        member: MemberId,
        cluster: ClusterId,
        log: &dyn Log,
        state: State,
    ) -> Result<(), Violation> {
        let is_damaged = self.cluster.is_damaged(member);
        let glimpse = Glimpse { member, state: &state, before: None, is_damaged, log };
        let (cx, all) = self.parts();
        all.glimpse(&cx, &glimpse)?;
        self.cluster.start(member, cluster, log, state);
        self.cluster.update(&glimpse);
        Ok(())
    }

    fn on_stepped(&mut self, id: MemberId, replica: &Replica) -> Result<(), Violation> {
        let state = state_of(replica);
        let before = self.cluster.get(id).and_then(|member| member.state);
        if before != Some(state) {
            self.on_moved(id, replica, &state, before.as_ref())?;
        }
        if before.is_none_or(|before| before.applied != state.applied) {
            self.look(replica)?;
        }
        Ok(())
    }

    fn on_moved(
        &mut self,
        member: MemberId,
        log: &dyn Log,
        state: &State,
        before: Option<&State>,
    ) -> Result<(), Violation> {
        let glimpse = Glimpse { member, state, before, is_damaged: false, log };
        let (cx, all) = self.parts();
        all.glimpse(&cx, &glimpse)?;
        self.cluster.update(&glimpse);
        Ok(())
    }

    /// Learns of revisions that no member had reached before.
    fn look(&mut self, replica: &Replica) -> Result<(), Violation> {
        let keyspaces = replica.keyspaces();
        let newest = keyspaces.revision(KEYSPACE).unwrap_or_default();
        while self.truth.newest() < newest {
            let revision = self.truth.newest().next();
            let events: Vec<_> = keyspaces.events(KEYSPACE, revision).cloned().collect();
            if events.is_empty() {
                self.truth.leap(newest, &live(replica));
                return Ok(());
            }
            self.learn(Change::read(revision, &events))?;
        }
        Ok(())
    }

    fn on_written(&mut self, written: &Written<'_>) -> Result<(), Violation> {
        let (cx, all) = self.parts();
        all.record(&cx, written)?;
        if let Some(record) = written.record {
            self.records.learn(record);
        }
        Ok(())
    }

    fn learn(&mut self, change: Change) -> Result<(), Violation> {
        let (cx, all) = self.parts();
        all.change(&cx, &change)?;
        self.truth.learn(change);
        Ok(())
    }

    /// Without members to look at, watchers teach what happened.
    fn learn_from_watcher(
        &mut self,
        events: &[std::sync::Arc<synod_keyspace::Event>],
    ) -> Result<(), Violation> {
        for whole in events.chunk_by(|a, b| a.kv.mod_revision == b.kv.mod_revision) {
            let revision = whole[0].kv.mod_revision;
            if revision == self.truth.newest().next() {
                self.learn(Change::read(revision, whole))?;
            }
        }
        Ok(())
    }

    /// What follows from an observation for what all oracles share.
    fn follow(&mut self, seen: &Observation<'_>) -> Result<(), Violation> {
        match *seen {
            Observation::Copied { member } => self.cluster.copy(member),
            Observation::Crashed { member, is_damaged } => self.cluster.crash(member, is_damaged),
            Observation::DiskDone { member, lane, ticket } => {
                self.cluster.done(member, lane, ticket).map_err(|misplaced| Violation {
                    oracle: Durability::NAME,
                    what: format!(
                        "{} made entry {} durable before its term: only term {} was",
                        name_of(member),
                        misplaced.entry,
                        misplaced.term
                    ),
                    nodes: vec![node_of(member)],
                })?;
            }
            Observation::DiskGivenUp { member, ticket, .. } => self.cluster.give_up(member, ticket),
            Observation::DiskIssued { member, job } => self.cluster.issue(member, job),
            Observation::Forgotten { member } => self.cluster.forget(member),
            Observation::Lost { member } => self.cluster.crash(member, true),
            Observation::PutBack { member } => self.cluster.put_back(member),
            Observation::Released { from, message, .. } => self.cluster.release(from, message),
            Observation::Returned { op, outcome, .. } => self.calls.on_returned(op, outcome),
            Observation::Started { member, replica } => self.on_started(member, replica)?,
            Observation::Stepped { member, replica, outputs } => {
                self.on_stepped(member, replica)?;
                written(member, outputs, |written| self.on_written(&written))?;
            }
            Observation::WatchBatch { events, revision, .. } => {
                if !self.truth.is_whole() {
                    self.learn_from_watcher(events)?;
                }
                self.calls.on_seen(revision);
            }
            _ => (),
        }
        Ok(())
    }
}

impl Observer for Oracles {
    fn observe(&mut self, at: Time, seen: &Observation<'_>) -> Result<(), Violation> {
        self.at = at;
        match *seen {
            // Single-decree Paxos keeps no store; the world itself checks agreement.
            _ if self.script.protocol == Protocol::Paxos => return Ok(()),
            // Most of what happens, and only one's concern.
            Observation::Taken { .. } => {
                let (cx, all) = self.parts();
                return all.roles.observe(&cx, seen).map_err(violation::<Roles>);
            }
            Observation::Invoked { client, op, call } => {
                self.calls.on_invoked(at, client, op, call);
            }
            _ => (),
        }
        let (cx, all) = self.parts();
        all.observe(&cx, seen)?;
        self.follow(seen)
    }
}

/// All of the clients' keys as the replica has them.
fn live(replica: &Replica) -> Vec<Read> {
    let request = RangeRequest::new(KEYSPACE, KeyRange::all());
    let response = replica.keyspaces().range(&request).unwrap_or_default();
    let reads = response.kvs.iter().filter_map(|kv| {
        let serial = serial_in(&kv.value).unwrap_or(u64::MAX);
        let (mod_revision, create_revision) = (kv.mod_revision, kv.create_revision);
        Some(Read { key: key_named(&kv.key)?, serial, mod_revision, create_revision })
    });
    reads.collect()
}

#[cfg(test)]
mod tests;
