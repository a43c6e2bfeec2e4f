//! A group's keyspaces: the state machine that entries are applied to.

use alloc::collections::BTreeSet;
use alloc::string::String;
use alloc::sync::Arc;
use alloc::vec::Vec;

use synod_base::{
    Bytes, ClientId, Digest, Encode, KeyspaceId, LeaseId, LogIndex, Position, Revision, Time, mark,
};

use crate::check::check_skip_target;
use crate::codec::decode_result;
use crate::history::{EventHistory, FIRST_EVENT_REVISION};
use crate::keyspace::Keyspace;
use crate::lease::LeaseTable;
use crate::name_hash::NameHash;
use crate::pin::SnapshotPin;
use crate::session::{DedupStatus, SessionTable};
use crate::snapshot_map::SnapshotMap;
use crate::streams::StreamHead;
use crate::{
    ApplyEffects, AttachedKey, ClientSession, Command, CommandOutcome, CommandRequest, Compare,
    Error, Event, KeyspaceStats, KeyspacesConfig, Lease, LeaseExpiry, OPS_MAX, OnExpiry,
    RangeRequest, RangeResponse, RecordRetention,
};

/// The name of the keyspace that every group starts with.
const SYSTEM_KEYSPACE_NAME: &str = "synod";
const NAME_LEN_MAX: usize = 255;
/// Number of events that each entry trims, in addition to twice the number that it added.
const TRIM_STEP: usize = 8;

/// The deterministic state machine of a group: its keyspaces, leases and sessions.
#[derive(Clone, Debug)]
pub struct Keyspaces {
    pub(crate) config: KeyspacesConfig,
    /// Keyspace `n` is in slot `n - 1`. Keyspaces are never removed.
    pub(crate) keyspaces: Vec<Keyspace>,
    pub(crate) leases: LeaseTable,
    /// The next number of each suffix counter, by keyspace and key prefix.
    pub(crate) counters: SnapshotMap<(KeyspaceId, Bytes), u64>,
    pub(crate) counters_digest: Digest,
    pub(crate) sessions: SessionTable,
    pub(crate) applied: LogIndex,
    /// The highest entry timestamp so far. It is monotonic, even if leaders' clocks are not.
    pub(crate) clock: Time,
    pub(crate) pin: Option<SnapshotPin>,
    /// Number of pins created so far. Pins are numbered so that a stale cursor cannot use a newer
    /// one.
    pub(crate) pin_count: u64,
    /// The lowest revision that lagging watchers still need, by keyspace slot.
    history_holds: Vec<Option<Revision>>,
}

impl Keyspaces {
    /// Creates the initial state: keyspace 1, named `synod`, without quota, at revision 1.
    #[must_use]
    pub fn new(config: KeyspacesConfig) -> Self {
        let mut new = Self::empty(config);
        new.add_keyspace(String::from(SYSTEM_KEYSPACE_NAME), 0);
        new
    }

    /// Creates a state without any keyspace.
    pub(crate) fn empty(config: KeyspacesConfig) -> Self {
        Self {
            config,
            keyspaces: Vec::new(),
            leases: LeaseTable::default(),
            counters: SnapshotMap::default(),
            counters_digest: Digest::default(),
            sessions: SessionTable::default(),
            applied: LogIndex::ZERO,
            clock: Time::ZERO,
            pin: None,
            pin_count: 0,
            history_holds: Vec::new(),
        }
    }

    /// Checks that a command may be proposed. The feature level never decreases, so a command that
    /// passes may be proposed to any leader at any later time.
    ///
    /// # Errors
    /// Fails if [`Command::check`] does, or if the command needs a higher feature level, because
    /// older members could not decode it.
    pub fn check(&self, command: &Command) -> Result<(), Error> {
        command.check(&self.config.limits)?;
        self.check_level(command)
    }

    fn check_level(&self, command: &Command) -> Result<(), Error> {
        let (needed, level) = (command.feature_level(), self.config.feature_level);
        if needed > level { Err(Error::FeatureLevelTooLow { needed, level }) } else { Ok(()) }
    }

    /// Applies the entry at `index`. The same entries give the same state on every member.
    ///
    /// # Errors
    /// Fails if the request is rejected. Only [`applied_index`](Self::applied_index) and session
    /// state change in that case.
    ///
    /// # Panics
    /// Panics if `index` is not greater than the last applied index.
    pub fn apply(
        &mut self,
        index: LogIndex,
        request: &CommandRequest,
    ) -> Result<ApplyEffects, Error> {
        assert!(index > self.applied, "entry {index} was already applied");
        self.applied = index;
        let now = self.clock.max(request.time);
        if request.origin.client == ClientId::new(0) {
            return self.apply_command(index, now, &request.command);
        }
        self.apply_once(index, now, request)
    }

    /// Applies a session's request, unless it is a duplicate.
    fn apply_once(
        &mut self,
        index: LogIndex,
        now: Time,
        request: &CommandRequest,
    ) -> Result<ApplyEffects, Error> {
        let (client, sequence) = (request.origin.client, request.origin.sequence);
        match self.sessions.dedup_status((client, sequence), now, &self.config.sessions) {
            DedupStatus::Done(response) => {
                mark!(KeyspaceReplyRepeated);
                let response = decode_result(&response).expect("cached responses are valid");
                response.map(|outcome| ApplyEffects {
                    outcome,
                    duplicate: true,
                    ..ApplyEffects::default()
                })
            }
            DedupStatus::Expired => {
                // Close a session that timed out, so that an entry with an earlier timestamp cannot
                // revive it.
                if self.sessions.close(client) {
                    self.set_clock(now);
                }
                Err(Error::SessionExpired { client })
            }
            DedupStatus::Evicted => {
                mark!(KeyspaceReplyForgotten);
                Err(Error::ResponseEvicted { client, sequence })
            }
            DedupStatus::New => {
                self.sessions.touch(client, now);
                let result = self.apply_command(index, now, &request.command);
                let budget = &self.config.sessions;
                self.sessions.cache_result(index, (client, sequence), &result, budget);
                self.set_clock(now);
                result
            }
        }
    }

    fn apply_command(
        &mut self,
        index: LogIndex,
        now: Time,
        command: &Command,
    ) -> Result<ApplyEffects, Error> {
        self.check_level(command)?;
        let mut effects = match command {
            Command::Compact { keyspace, revision } => self.compact(*keyspace, *revision)?,
            Command::CreateKeyspace { name, quota_bytes } => {
                self.create_keyspace(name, *quota_bytes)?
            }
            Command::DropRecords { keyspace, from, below, bytes } => {
                let streams = &mut self.try_keyspace_mut(*keyspace)?.streams;
                let did_drop = streams.drop_before(*from, *below, *bytes);
                let dropped = did_drop.then_some((*keyspace, *below)).into_iter().collect();
                ApplyEffects { dropped, ..ApplyEffects::default() }
            }
            Command::LeaseExpire { expired } => self.expire_leases(index, now, expired),
            Command::LeaseGrant { id, ttl } => {
                let lease = self.leases.grant(index, *id, *ttl, now)?;
                ApplyEffects {
                    outcome: CommandOutcome::LeaseGranted(lease),
                    ..ApplyEffects::default()
                }
            }
            Command::LeaseRevoke { id } => self.revoke_lease(index, now, *id)?,
            Command::LeaseRevokeIf { id, keys, compares } => {
                match self.may_revoke(*id, keys, compares)? {
                    true => self.revoke_lease(index, now, *id)?,
                    false => ApplyEffects::default(),
                }
            }
            Command::Noop => ApplyEffects::default(),
            Command::RaiseFeatures { level } => {
                let KeyspacesConfig { feature_level, limits, .. } = &mut self.config;
                *feature_level = (*feature_level).max(*level);
                if *feature_level >= 2 {
                    limits.ops_max = limits.ops_max.max(OPS_MAX);
                }
                ApplyEffects::default()
            }
            Command::SessionClose { client } => {
                if !self.sessions.close(*client) {
                    return Err(Error::SessionExpired { client: *client });
                }
                ApplyEffects {
                    outcome: CommandOutcome::SessionClosed(*client),
                    ..ApplyEffects::default()
                }
            }
            Command::SessionOpen => {
                let client = self.sessions.open(index, now, &self.config.sessions);
                ApplyEffects {
                    outcome: CommandOutcome::SessionOpened(client),
                    ..ApplyEffects::default()
                }
            }
            Command::SetBudgets { keyspace, quota_bytes, history } => {
                let keyspace = self.try_keyspace_mut(*keyspace)?;
                keyspace.quota_bytes = quota_bytes.unwrap_or(keyspace.quota_bytes);
                keyspace.history_budget = history.or(keyspace.history_budget);
                ApplyEffects::default()
            }
            Command::SetRetention { keyspace, quota_bytes, retention } => {
                let retention_state =
                    &mut self.try_keyspace_mut(*keyspace)?.streams.retention_state;
                retention_state.quota_bytes = quota_bytes.unwrap_or(retention_state.quota_bytes);
                retention_state.retention = retention.unwrap_or(retention_state.retention);
                ApplyEffects::default()
            }
            Command::SkipRevisions { keyspace, past } => {
                self.skip_past(index, now, *keyspace, *past)?
            }
            Command::Tree { keyspace, commands } => {
                self.apply_tree(index, now, *keyspace, commands)?
            }
            Command::Txn(txn) => self.apply_txn(index, now, txn)?,
        };
        self.set_clock(now);
        let maintenance_slot = self.maintenance_slot(index);
        self.enforce_budgets(maintenance_slot, &mut effects);
        self.trim_step(maintenance_slot, &effects);
        Ok(effects)
    }

    /// Advances the clock and expires idle sessions.
    fn set_clock(&mut self, now: Time) {
        self.clock = now;
        self.sessions.expire(now, &self.config.sessions);
    }

    #[must_use]
    pub fn config(&self) -> &KeyspacesConfig {
        &self.config
    }

    #[must_use]
    pub fn feature_level(&self) -> u32 {
        self.config.feature_level
    }

    /// Returns the index of the last applied entry, even if it was rejected.
    #[must_use]
    pub fn applied_index(&self) -> LogIndex {
        self.applied
    }

    /// Returns the highest entry timestamp so far.
    #[must_use]
    pub fn clock(&self) -> Time {
        self.clock
    }

    /// Reads a range.
    ///
    /// # Errors
    /// Fails if the keyspace is unknown, the single key is empty, or the revision is compacted or
    /// in the future.
    pub fn range(&self, request: &RangeRequest) -> Result<RangeResponse, Error> {
        let keyspace = self.keyspace(request.keyspace)?;
        keyspace.check_range(request)?;
        Ok(keyspace.range(request))
    }

    #[must_use]
    pub fn keyspace_named(&self, name: &str) -> Option<KeyspaceId> {
        self.keyspaces.iter().find(|keyspace| keyspace.name == name).map(|keyspace| keyspace.id)
    }

    /// Returns the ids and names of all keyspaces, ordered by id.
    pub fn names(&self) -> impl Iterator<Item = (KeyspaceId, &str)> {
        self.keyspaces.iter().map(|keyspace| (keyspace.id, keyspace.name.as_str()))
    }

    /// Returns a keyspace's newest revision.
    ///
    /// # Errors
    /// Fails if the keyspace is unknown.
    pub fn revision(&self, keyspace: KeyspaceId) -> Result<Revision, Error> {
        Ok(self.keyspace(keyspace)?.revision)
    }

    /// Returns a keyspace's usage statistics.
    ///
    /// # Errors
    /// Fails if the keyspace is unknown.
    pub fn stats(&self, keyspace: KeyspaceId) -> Result<KeyspaceStats, Error> {
        Ok(self.keyspace(keyspace)?.stats())
    }

    /// Returns the position of a keyspace's newest record.
    ///
    /// # Errors
    /// Fails if the keyspace is unknown.
    pub fn position(&self, keyspace: KeyspaceId) -> Result<Position, Error> {
        Ok(self.keyspace(keyspace)?.streams.recent.last())
    }

    /// Returns the position of a keyspace's oldest retained record, or zero if none was dropped.
    ///
    /// # Errors
    /// Fails if the keyspace is unknown.
    pub fn oldest_record(&self, keyspace: KeyspaceId) -> Result<Position, Error> {
        Ok(self.keyspace(keyspace)?.streams.retention_state.oldest)
    }

    /// Returns the id, retention and oldest position of each keyspace with bounded retention.
    pub fn retentions(&self) -> impl Iterator<Item = (KeyspaceId, &RecordRetention, Position)> {
        let bounded =
            |keyspace: &&Keyspace| keyspace.streams.retention_state.retention.is_bounded();
        self.keyspaces.iter().filter(bounded).map(|Keyspace { id, streams, .. }| {
            (*id, &streams.retention_state.retention, streams.retention_state.oldest)
        })
    }

    /// Returns the revision and position of a stream's last record. The position is zero if the
    /// stream is unknown or all its records were dropped. Dropping records does not reset the
    /// revision.
    ///
    /// # Errors
    /// Fails if the keyspace is unknown.
    pub fn stream(&self, keyspace: KeyspaceId, name: &[u8]) -> Result<(Revision, Position), Error> {
        let streams = &self.keyspace(keyspace)?.streams;
        let StreamHead { revision, position } = streams.head(NameHash::new(name));
        let is_retained = position >= streams.retention_state.oldest;
        Ok((revision, if is_retained { position } else { Position::ZERO }))
    }

    /// Returns the timestamp of a revision, if this member still holds its events.
    #[must_use]
    pub fn time(&self, keyspace: KeyspaceId, revision: Revision) -> Option<Time> {
        self.keyspace(keyspace).ok()?.history.time(revision)
    }

    /// Returns the events of a revision in operation order. Empty if the keyspace or revision is
    /// not found.
    pub fn events(
        &self,
        keyspace: KeyspaceId,
        revision: Revision,
    ) -> impl Iterator<Item = &Arc<Event>> {
        self.keyspace(keyspace)
            .ok()
            .map(|keyspace| keyspace.history.events(revision))
            .into_iter()
            .flatten()
    }

    #[must_use]
    pub fn lease(&self, id: LeaseId) -> Option<&Lease> {
        self.leases.get(id)
    }

    /// Returns all leases, ordered by id.
    pub fn leases(&self) -> impl Iterator<Item = &Lease> {
        self.leases.table.iter().map(|(_, lease)| lease)
    }

    /// Returns the keys attached to a lease, ordered by keyspace and key.
    ///
    /// # Errors
    /// Fails if the lease is not found.
    pub fn lease_keys(&self, id: LeaseId) -> Result<Vec<AttachedKey>, Error> {
        self.leases.get(id).ok_or(Error::LeaseNotFound(id))?;
        Ok(self.leases.keys(id))
    }

    /// Returns the open sessions, ordered by client id.
    pub fn sessions(&self) -> impl Iterator<Item = ClientSession> {
        let sessions = self.sessions.table.iter();
        sessions.map(|(client, session)| ClientSession {
            client: *client,
            last_used: session.last_used,
        })
    }

    /// Returns a digest of the whole state except its history. It is equal on all members at the
    /// same index, also after a replay or restore. Takes constant time per keyspace.
    #[must_use]
    pub fn digest(&self) -> Digest {
        let mut digest = self.leases.digest();
        digest.merge(self.counters_digest);
        digest.merge(self.sessions.digest());
        for keyspace in &self.keyspaces {
            digest.merge(keyspace.digest());
        }
        digest.add(&self.group_digest_item());
        digest
    }

    /// Recomputes [`digest`](Self::digest) from every key, lease, counter and session, for audits
    /// and tests.
    #[must_use]
    pub fn recomputed_digest(&self) -> Digest {
        let mut digest = self.leases.recomputed_digest();
        for (counter, next) in self.counters.iter() {
            digest.add(&counter_digest_item(counter, *next));
        }
        digest.merge(self.sessions.recomputed_digest());
        for keyspace in &self.keyspaces {
            digest.merge(keyspace.recomputed_digest());
        }
        digest.add(&self.group_digest_item());
        digest
    }

    /// Keeps the events of `keyspace` from `revision` on for slow watchers and long reads, even if
    /// they are compacted, within [`HoldLimits`](crate::HoldLimits). `None` releases the hold. The
    /// hold is local to this member, and the caller decides which readers get it and for how long.
    ///
    /// # Errors
    /// Fails if the keyspace is unknown.
    pub fn hold_history(
        &mut self,
        keyspace: KeyspaceId,
        revision: Option<Revision>,
    ) -> Result<(), Error> {
        let slot = self.slot(keyspace)?;
        self.history_holds[slot] = revision;
        Ok(())
    }

    /// Skips `count` revisions and `count` positions in every keyspace, discarding history but
    /// keeping records. This is not a command: it prepares the state that a cluster restored from a
    /// backup starts with, so that it reuses no revision or position that clients have seen.
    pub fn skip_revisions(&mut self, count: u64) {
        // Skipping positions creates stream state, which releases below feature level 4 cannot
        // read.
        let has_streams = self.config.feature_level >= 4;
        for keyspace in &mut self.keyspaces {
            keyspace.skip_revisions(count, self.applied, self.clock);
            if has_streams {
                keyspace.streams.skip_positions(keyspace.id, count, self.config.feature_level);
            }
        }
    }

    /// Writes a key in a new revision, ignoring the quota. The key keeps its lease. This is not a
    /// command: it prepares the state that a new cluster starts with.
    ///
    /// # Errors
    /// Fails if the keyspace is unknown.
    pub fn put_initial(&mut self, id: KeyspaceId, key: &Bytes, value: Bytes) -> Result<(), Error> {
        let (index, time) = (self.applied, self.clock);
        let keyspace = self.try_keyspace_mut(id)?;
        let lease = keyspace.index.newest(key).and_then(|kv| kv.lease);
        keyspace.put(index, key, value, lease);
        keyspace.commit(time);
        Ok(())
    }

    /// Frees up to `events_max` compacted events, and returns whether more could be freed. Intended
    /// for idle time; applying an entry also frees a few.
    pub fn trim(&mut self, events_max: usize) -> bool {
        let (mut budget, mut more) = (events_max, false);
        for slot in 0..self.keyspaces.len() {
            more |= self.trim_keyspace(slot, &mut budget);
        }
        more
    }

    pub(crate) fn keyspace(&self, id: KeyspaceId) -> Result<&Keyspace, Error> {
        Ok(&self.keyspaces[self.slot(id)?])
    }

    pub(crate) fn keyspace_mut(&mut self, id: KeyspaceId) -> &mut Keyspace {
        let slot = self.slot(id).expect("the plan checked that the keyspace exists");
        &mut self.keyspaces[slot]
    }

    fn try_keyspace_mut(&mut self, id: KeyspaceId) -> Result<&mut Keyspace, Error> {
        let slot = self.slot(id)?;
        Ok(&mut self.keyspaces[slot])
    }

    pub(crate) fn slot(&self, id: KeyspaceId) -> Result<usize, Error> {
        let slot = (id.get() as usize).checked_sub(1);
        slot.filter(|slot| *slot < self.keyspaces.len()).ok_or(Error::UnknownKeyspace(id))
    }

    fn create_keyspace(&mut self, name: &str, quota_bytes: u64) -> Result<ApplyEffects, Error> {
        let outcome = match self.keyspace_named(name) {
            Some(id) => CommandOutcome::Keyspace { id, created: false },
            None if name.is_empty() || name.len() > NAME_LEN_MAX => return Err(Error::InvalidName),
            None if self.keyspaces.len() >= self.config.limits.keyspaces_max => {
                return Err(Error::TooManyKeyspaces { max: self.config.limits.keyspaces_max });
            }
            None => {
                let id = self.add_keyspace(String::from(name), quota_bytes);
                CommandOutcome::Keyspace { id, created: true }
            }
        };
        Ok(ApplyEffects { outcome, ..ApplyEffects::default() })
    }

    fn add_keyspace(&mut self, name: String, quota_bytes: u64) -> KeyspaceId {
        let count = u32::try_from(self.keyspaces.len()).expect("limits keep keyspaces few");
        let id = KeyspaceId::new(count + 1);
        // A new keyspace is at revision 1, as in etcd, without an event.
        let (revision, history) = (Revision::new(1), EventHistory::new(FIRST_EVENT_REVISION));
        let mut keyspace = Keyspace::new(id, name, quota_bytes, revision, history);
        // The cluster may have been restored from a backup that predates this keyspace, so skip the
        // positions that the old cluster may have used.
        let gap_end = self.keyspaces.first().map(|first| first.streams.retention_state.gap_end());
        if let Some(gap_len) = gap_end.filter(|gap_len| *gap_len > 0) {
            keyspace.streams.skip_positions(id, gap_len, self.config.feature_level);
        }
        self.push_keyspace(keyspace);
        id
    }

    pub(crate) fn push_keyspace(&mut self, keyspace: Keyspace) {
        self.keyspaces.push(keyspace);
        self.history_holds.push(None);
    }

    fn compact(&mut self, id: KeyspaceId, revision: Revision) -> Result<ApplyEffects, Error> {
        let slot = self.slot(id)?;
        let keyspace = &mut self.keyspaces[slot];
        if revision <= keyspace.compaction {
            return Err(Error::Compacted { requested: revision, compacted: keyspace.compaction });
        }
        keyspace.check_readable(revision)?;
        keyspace.compaction = revision;
        let compacted = alloc::vec![(id, revision)];
        Ok(ApplyEffects {
            outcome: CommandOutcome::Compacted,
            compacted,
            ..ApplyEffects::default()
        })
    }

    fn skip_past(
        &mut self,
        index: LogIndex,
        now: Time,
        id: KeyspaceId,
        past: Revision,
    ) -> Result<ApplyEffects, Error> {
        check_skip_target(past)?;
        let slot = self.slot(id)?;
        let count = past.get().saturating_sub(self.keyspaces[slot].revision.get());
        if count == 0 {
            return Ok(ApplyEffects::default());
        }
        // A snapshot in progress needs the history that is about to be discarded.
        self.unpin();
        let keyspace = &mut self.keyspaces[slot];
        keyspace.skip_revisions(count, index, now);
        let revisions = alloc::vec![(id, keyspace.revision)];
        let (changed, compacted) = (revisions.clone(), revisions);
        Ok(ApplyEffects {
            outcome: CommandOutcome::Compacted,
            changed,
            compacted,
            ..ApplyEffects::default()
        })
    }

    fn revoke_lease(
        &mut self,
        index: LogIndex,
        now: Time,
        id: LeaseId,
    ) -> Result<ApplyEffects, Error> {
        self.leases.get(id).ok_or(Error::LeaseNotFound(id))?;
        self.remove_lease(index, id);
        let changed = self.commit(now);
        Ok(ApplyEffects {
            outcome: CommandOutcome::LeaseRevoked(id),
            changed,
            ..ApplyEffects::default()
        })
    }

    /// Returns whether all of the lease's keys are in `keys` and all `compares` hold.
    fn may_revoke(
        &self,
        id: LeaseId,
        keys: &[(KeyspaceId, Bytes)],
        compares: &[Compare],
    ) -> Result<bool, Error> {
        self.leases.get(id).ok_or(Error::LeaseNotFound(id))?;
        for compare in compares {
            if !compare.holds(self.keyspace(compare.keyspace)?) {
                return Ok(false);
            }
        }
        let keys: BTreeSet<_> = keys.iter().map(|(keyspace, key)| (*keyspace, key)).collect();
        let attached = self.leases.keys(id);
        Ok(attached.iter().all(|attached| keys.contains(&(attached.keyspace, &attached.key))))
    }

    fn expire_leases(
        &mut self,
        index: LogIndex,
        now: Time,
        expired: &[LeaseExpiry],
    ) -> ApplyEffects {
        let mut expired_ids = Vec::new();
        for expiry in expired {
            let lease = self.leases.get(expiry.lease);
            if lease.is_some_and(|lease| lease.generation == expiry.generation) {
                self.remove_lease(index, expiry.lease);
                expired_ids.push(expiry.lease);
            }
        }
        let changed = self.commit(now);
        ApplyEffects {
            outcome: CommandOutcome::LeaseExpired(expired_ids),
            changed,
            ..ApplyEffects::default()
        }
    }

    fn remove_lease(&mut self, index: LogIndex, id: LeaseId) {
        for AttachedKey { keyspace, key, on_expiry } in self.leases.keys(id) {
            self.leases.detach(keyspace, &key, id);
            let keyspace = self.keyspace_mut(keyspace);
            match on_expiry {
                OnExpiry::Delete => {
                    keyspace.delete(index, &key);
                }
                OnExpiry::Detach => {
                    let value = keyspace.index.newest(&key).map(|kv| kv.value.clone());
                    let value = value.expect("only live keys are attached");
                    keyspace.put(index, &key, value, None);
                }
            }
        }
        self.leases.remove(id);
    }

    /// Commits the pending revision of every modified keyspace.
    pub(crate) fn commit(&mut self, now: Time) -> Vec<(KeyspaceId, Revision)> {
        let mut changed = Vec::new();
        for keyspace in &mut self.keyspaces {
            if let Some(revision) = keyspace.commit(now) {
                changed.push((keyspace.id, revision));
            }
        }
        changed
    }

    fn enforce_budgets(&mut self, maintenance_slot: usize, effects: &mut ApplyEffects) {
        let ApplyEffects { changed, compacted, .. } = effects;
        let KeyspacesConfig { history, feature_level, .. } = &self.config;
        for slot in slots_to_maintain(maintenance_slot, changed) {
            let keyspace = &mut self.keyspaces[slot];
            if let Some(revision) = keyspace.enforce_budget(history, self.clock, *feature_level) {
                mark!(KeyspaceBudgetCompacted);
                compacted.retain(|(id, _)| *id != keyspace.id);
                compacted.push((keyspace.id, revision));
            }
        }
    }

    /// Picks a keyspace to maintain, round-robin, so that the history of idle keyspaces also
    /// expires.
    fn maintenance_slot(&self, index: LogIndex) -> usize {
        let maintenance_slot = index.get() % self.keyspaces.len() as u64;
        usize::try_from(maintenance_slot).expect("less than the number of keyspaces")
    }

    fn trim_step(&mut self, maintenance_slot: usize, effects: &ApplyEffects) {
        if self.pin.is_some() && self.exceeds_hold_limits() {
            mark!(KeyspaceSnapshotAborted);
            self.unpin();
        }
        let appended_slot =
            effects.appended.first().map(|record| record.keyspace.get() as usize - 1);
        for slot in appended_slot
            .into_iter()
            .filter(|slot| *slot != maintenance_slot)
            .chain([maintenance_slot])
        {
            let keyspace = &mut self.keyspaces[slot];
            keyspace.streams.evict_empty_streams(keyspace.id, self.config.hold_limits.streams_max);
        }
        for slot in slots_to_maintain(maintenance_slot, &effects.changed) {
            let keyspace = &self.keyspaces[slot];
            let is_changed = effects.changed.iter().any(|(changed, _)| *changed == keyspace.id);
            let added = if is_changed { keyspace.last_event_count } else { 0 };
            self.trim_keyspace(slot, &mut (TRIM_STEP + 2 * added));
        }
    }

    fn exceeds_hold_limits(&self) -> bool {
        let limits = &self.config.hold_limits;
        self.preserved_len() > limits.entries_max
            || self.keyspaces.iter().any(|keyspace| keyspace.held_bytes() > limits.bytes_max)
    }

    /// Estimates the size of a snapshot of the current state.
    #[must_use]
    pub fn snapshot_len(&self) -> u64 {
        let len = |keyspace: &Keyspace| {
            let stats = keyspace.stats();
            stats.live_bytes + stats.history_bytes + keyspace.streams.snapshot_len()
        };
        self.keyspaces.iter().map(len).sum()
    }

    /// Returns the usage of the hold limits in thousandths. Above 1000, the snapshot in progress is
    /// aborted.
    #[must_use]
    pub fn held_thousandths(&self) -> u64 {
        let limits = &self.config.hold_limits;
        let thousandths = |part: u64, whole: u64| part.saturating_mul(1000) / whole.max(1);
        let bytes = self.keyspaces.iter().map(Keyspace::held_bytes).max().unwrap_or(0);
        let entries = thousandths(self.preserved_len() as u64, limits.entries_max as u64);
        thousandths(bytes, limits.bytes_max).max(entries)
    }

    /// Counts the old lease, counter, session and stream entries preserved for a snapshot.
    fn preserved_len(&self) -> usize {
        let leases = self.leases.table.preserved_len() + self.leases.attachments.preserved_len();
        let streams: usize =
            self.keyspaces.iter().map(|keyspace| keyspace.streams.preserved_len()).sum();
        leases + self.counters.preserved_len() + self.sessions.table.preserved_len() + streams
    }

    fn trim_keyspace(&mut self, slot: usize, budget: &mut usize) -> bool {
        let keyspace = &mut self.keyspaces[slot];
        let pinned = self.pin.as_ref().and_then(|pin| pin.hold(keyspace.id));
        let reader_hold = self.history_holds[slot]
            .filter(|_| keyspace.held_bytes() <= self.config.hold_limits.bytes_max);
        let hold = match (pinned, reader_hold) {
            (Some(pinned), Some(reader_hold)) => Some(pinned.min(reader_hold)),
            (one, other) => one.or(other),
        };
        keyspace.trim(hold, budget)
    }

    fn group_digest_item(&self) -> Vec<u8> {
        let mut item = alloc::vec![crate::digest::GROUP];
        self.config.encode_replicated(&mut item);
        self.clock.encode(&mut item);
        self.leases.generation.encode(&mut item);
        item
    }
}

/// Returns `maintenance_slot` and the slots of the changed keyspaces, without duplicates.
fn slots_to_maintain(
    maintenance_slot: usize,
    changed: &[(KeyspaceId, Revision)],
) -> impl Iterator<Item = usize> {
    let by_keyspace = changed.chunk_by(|left, right| left.0 == right.0);
    let changed = by_keyspace.map(|revisions| revisions[0].0.get() as usize - 1);
    core::iter::once(maintenance_slot).chain(changed.filter(move |slot| *slot != maintenance_slot))
}

pub(crate) fn counter_digest_item(counter: &(KeyspaceId, Bytes), next: u64) -> Vec<u8> {
    let mut item = alloc::vec![crate::digest::COUNTER];
    counter.encode(&mut item);
    next.encode(&mut item);
    item
}
