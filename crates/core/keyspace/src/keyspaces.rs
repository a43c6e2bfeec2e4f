//! A group's keyspaces: the state machine that entries are applied to.

use alloc::collections::BTreeSet;
use alloc::string::String;
use alloc::sync::Arc;
use alloc::vec::Vec;

use synod_base::{
    Bytes, ClientId, Digest, Encode, KeyspaceId, LeaseId, LogIndex, Position, Revision, Time, mark,
};

use crate::check::check_past;
use crate::codec::decode_answer;
use crate::history::{FIRST_EVENT, History};
use crate::keyspace::Keyspace;
use crate::lease::Leases;
use crate::ledger::Ledger;
use crate::name_hash::NameHash;
use crate::pin::Pin;
use crate::session::{Sessions, Standing};
use crate::streams::{Head, STREAMS_MAX};
use crate::{
    Applied, AttachedKey, Command, Compare, Config, Error, Event, Expiry, Lease, OPS_MAX, OnExpiry,
    Outcome, RangeRequest, RangeResponse, Request, Retention, Session, Stats,
};

/// The keyspace every group is born with.
const SYNOD: &str = "synod";
const NAME_LEN_MAX: usize = 255;
/// Events that each entry trims beside as many as it may have added.
const TRIM_STEP: usize = 8;

/// A group's keyspaces with their leases: a value that entries change, deterministically.
#[derive(Clone, Debug)]
pub struct Keyspaces {
    pub(crate) config: Config,
    /// Keyspace `n` at place `n - 1`; keyspaces are never removed.
    pub(crate) keyspaces: Vec<Keyspace>,
    pub(crate) leases: Leases,
    /// The next number of each suffix counter, by keyspace and key beginning.
    pub(crate) counters: Ledger<(KeyspaceId, Bytes), u64>,
    pub(crate) counters_digest: Digest,
    pub(crate) sessions: Sessions,
    pub(crate) applied: LogIndex,
    /// The newest time agreed in an entry. It never goes back, though leaders' clocks may.
    pub(crate) clock: Time,
    pub(crate) pin: Option<Pin>,
    /// Pins made so far, so that an old cursor does not take a new pin for its own.
    pub(crate) pins: u64,
    /// The lowest revision that spared watchers still need, by place of the keyspace.
    spared: Vec<Option<Revision>>,
}

impl Keyspaces {
    /// The state before the first entry: keyspace 1, named `synod`, without quota, at revision 1.
    #[must_use]
    pub fn new(config: Config) -> Self {
        let mut new = Self::empty(config);
        new.add_keyspace(String::from(SYNOD), 0);
        new
    }

    /// Not even the first keyspace.
    pub(crate) fn empty(config: Config) -> Self {
        Self {
            config,
            keyspaces: Vec::new(),
            leases: Leases::default(),
            counters: Ledger::default(),
            counters_digest: Digest::default(),
            sessions: Sessions::default(),
            applied: LogIndex::ZERO,
            clock: Time::ZERO,
            pin: None,
            pins: 0,
            spared: Vec::new(),
        }
    }

    /// Refuses what nobody may put into the log now: what [`Command::check`] refuses, and a command
    /// that members of an earlier release could not read there. What passes may be proposed to any
    /// leader at any later time, since the feature level never falls along the log.
    ///
    /// # Errors
    /// What applying the command would answer.
    pub fn check(&self, command: &Command) -> Result<(), Error> {
        command.check(&self.config.limits)?;
        self.check_level(command)
    }

    fn check_level(&self, command: &Command) -> Result<(), Error> {
        let (needed, level) = (command.feature_level(), self.config.feature_level);
        if needed > level { Err(Error::FeatureLevel { needed, level }) } else { Ok(()) }
    }

    /// Applies the entry at `index`. The same entries give the same state on every member.
    ///
    /// # Errors
    /// When the request is refused. Then only [`applied_index`](Self::applied_index) has changed,
    /// and what its session remembers.
    ///
    /// # Panics
    /// When `index` does not lie after the last one.
    pub fn apply(&mut self, index: LogIndex, request: &Request) -> Result<Applied, Error> {
        assert!(index > self.applied, "entry {index} is applied already");
        self.applied = index;
        let now = self.clock.max(request.time);
        if request.origin.client == ClientId::new(0) {
            return self.apply_new(index, now, &request.command);
        }
        self.apply_once(index, now, request)
    }

    /// Applies a request of a session, unless it was done already.
    fn apply_once(
        &mut self,
        index: LogIndex,
        now: Time,
        request: &Request,
    ) -> Result<Applied, Error> {
        let (client, sequence) = (request.origin.client, request.origin.sequence);
        match self.sessions.standing((client, sequence), now, &self.config.sessions) {
            Standing::Done(answer) => {
                mark!(KeyspaceReplyRepeated);
                let answer = decode_answer(&answer).expect("answers were encoded here");
                answer.map(|outcome| Applied { outcome, repeated: true, ..Applied::default() })
            }
            Standing::Expired => {
                // Time may be what ended it: then it must not come back by an earlier one.
                if self.sessions.close(client) {
                    self.set_clock(now);
                }
                Err(Error::SessionExpired { client })
            }
            Standing::Forgotten => {
                mark!(KeyspaceReplyForgotten);
                Err(Error::ReplyForgotten { client, sequence })
            }
            Standing::New => {
                self.sessions.touch(client, now);
                let result = self.apply_new(index, now, &request.command);
                let budget = &self.config.sessions;
                self.sessions.remember(index, (client, sequence), &result, budget);
                self.set_clock(now);
                result
            }
        }
    }

    fn apply_new(
        &mut self,
        index: LogIndex,
        now: Time,
        command: &Command,
    ) -> Result<Applied, Error> {
        self.check_level(command)?;
        let mut applied = match command {
            Command::Compact { keyspace, revision } => self.compact(*keyspace, *revision)?,
            Command::CreateKeyspace { name, quota_bytes } => {
                self.create_keyspace(name, *quota_bytes)?
            }
            Command::DropRecords { keyspace, from, below, bytes } => {
                let streams = &mut self.keyspace_known(*keyspace)?.streams;
                let is_due = streams.drop_before(*from, *below, *bytes);
                let dropped = is_due.then_some((*keyspace, *below)).into_iter().collect();
                Applied { dropped, ..Applied::default() }
            }
            Command::LeaseExpire { expired } => self.expire(index, now, expired),
            Command::LeaseGrant { id, ttl } => {
                let lease = self.leases.grant(index, *id, *ttl, now)?;
                Applied { outcome: Outcome::LeaseGranted(lease), ..Applied::default() }
            }
            Command::LeaseRevoke { id } => self.revoke(index, now, *id)?,
            Command::LeaseRevokeIf { id, keys, compares } => {
                match self.may_revoke(*id, keys, compares)? {
                    true => self.revoke(index, now, *id)?,
                    false => Applied::default(),
                }
            }
            Command::Noop => Applied::default(),
            Command::RaiseFeatures { level } => {
                let Config { feature_level, limits, .. } = &mut self.config;
                *feature_level = (*feature_level).max(*level);
                if *feature_level >= 2 {
                    limits.ops_max = limits.ops_max.max(OPS_MAX);
                }
                Applied::default()
            }
            Command::SessionClose { client } => {
                if !self.sessions.close(*client) {
                    return Err(Error::SessionExpired { client: *client });
                }
                Applied { outcome: Outcome::SessionClosed(*client), ..Applied::default() }
            }
            Command::SessionOpen => {
                let client = self.sessions.open(index, now, &self.config.sessions);
                Applied { outcome: Outcome::SessionOpened(client), ..Applied::default() }
            }
            Command::SetBudgets { keyspace, quota_bytes, history } => {
                let keyspace = self.keyspace_known(*keyspace)?;
                keyspace.quota_bytes = quota_bytes.unwrap_or(keyspace.quota_bytes);
                keyspace.history_budget = history.or(keyspace.history_budget);
                Applied::default()
            }
            Command::SetRetention { keyspace, quota_bytes, retention } => {
                let kept = &mut self.keyspace_known(*keyspace)?.streams.kept;
                kept.quota_bytes = quota_bytes.unwrap_or(kept.quota_bytes);
                kept.retention = retention.unwrap_or(kept.retention);
                Applied::default()
            }
            Command::SkipRevisions { keyspace, past } => {
                self.skip_past(index, now, *keyspace, *past)?
            }
            Command::Txn(txn) => self.apply_txn(index, now, txn)?,
        };
        self.set_clock(now);
        let turn = self.turn(index);
        self.keep_budgets(turn, &mut applied);
        self.trim_step(turn, &applied);
        Ok(applied)
    }

    /// Moves the agreed time on, which ends idle sessions.
    fn set_clock(&mut self, now: Time) {
        self.clock = now;
        self.sessions.expire(now, &self.config.sessions);
    }

    #[must_use]
    pub fn config(&self) -> &Config {
        &self.config
    }

    /// What entries may ask for.
    #[must_use]
    pub fn feature_level(&self) -> u32 {
        self.config.feature_level
    }

    /// The last entry applied, refused ones included.
    #[must_use]
    pub fn applied_index(&self) -> LogIndex {
        self.applied
    }

    /// The newest time agreed in an entry.
    #[must_use]
    pub fn clock(&self) -> Time {
        self.clock
    }

    /// Reads a range.
    ///
    /// # Errors
    /// When the keyspace is unknown, the single key empty, or the revision compacted or ahead.
    pub fn range(&self, request: &RangeRequest) -> Result<RangeResponse, Error> {
        let keyspace = self.keyspace(request.keyspace)?;
        keyspace.check_range(request)?;
        Ok(keyspace.range(request))
    }

    #[must_use]
    pub fn keyspace_named(&self, name: &str) -> Option<KeyspaceId> {
        self.keyspaces.iter().find(|keyspace| keyspace.name == name).map(|keyspace| keyspace.id)
    }

    /// All keyspaces with their names, by id.
    pub fn names(&self) -> impl Iterator<Item = (KeyspaceId, &str)> {
        self.keyspaces.iter().map(|keyspace| (keyspace.id, keyspace.name.as_str()))
    }

    /// The newest revision of a keyspace.
    ///
    /// # Errors
    /// When the keyspace is unknown.
    pub fn revision(&self, keyspace: KeyspaceId) -> Result<Revision, Error> {
        Ok(self.keyspace(keyspace)?.revision)
    }

    /// How full a keyspace is.
    ///
    /// # Errors
    /// When the keyspace is unknown.
    pub fn stats(&self, keyspace: KeyspaceId) -> Result<Stats, Error> {
        Ok(self.keyspace(keyspace)?.stats())
    }

    /// The newest record of a keyspace's streams.
    ///
    /// # Errors
    /// When the keyspace is unknown.
    pub fn position(&self, keyspace: KeyspaceId) -> Result<Position, Error> {
        Ok(self.keyspace(keyspace)?.streams.recent.last())
    }

    /// The oldest record that a keyspace keeps; zero when it keeps all.
    ///
    /// # Errors
    /// When the keyspace is unknown.
    pub fn oldest_record(&self, keyspace: KeyspaceId) -> Result<Position, Error> {
        Ok(self.keyspace(keyspace)?.streams.kept.oldest)
    }

    /// The keyspaces that need not keep all records, with what they keep at least, and the oldest record.
    pub fn retentions(&self) -> impl Iterator<Item = (KeyspaceId, &Retention, Position)> {
        let bounded = |keyspace: &&Keyspace| keyspace.streams.kept.retention.is_bounded();
        self.keyspaces
            .iter()
            .filter(bounded)
            .map(|Keyspace { id, streams, .. }| (*id, &streams.kept.retention, streams.kept.oldest))
    }

    /// The revision of a stream's last record, and where that is. It keeps the revision when its records are gone, and
    /// the position is zero then, as it is for a stream that is not known.
    ///
    /// # Errors
    /// When the keyspace is unknown.
    pub fn stream(&self, keyspace: KeyspaceId, name: &[u8]) -> Result<(Revision, Position), Error> {
        let streams = &self.keyspace(keyspace)?.streams;
        let Head { revision, position } = streams.head(NameHash::of(name));
        let is_there = position >= streams.kept.oldest;
        Ok((revision, if is_there { position } else { Position::ZERO }))
    }

    /// The agreed time at which a revision was written, as long as this member holds its events.
    #[must_use]
    pub fn time(&self, keyspace: KeyspaceId, revision: Revision) -> Option<Time> {
        self.keyspace(keyspace).ok()?.history.time(revision)
    }

    /// The events of one revision, in the order of the operations that made them. Empty when the
    /// keyspace or the revision is not there.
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

    /// All leases, by id.
    pub fn leases(&self) -> impl Iterator<Item = &Lease> {
        self.leases.table.iter().map(|(_, lease)| lease)
    }

    /// The keys attached to a lease, by keyspace and key.
    ///
    /// # Errors
    /// When there is no such lease.
    pub fn lease_keys(&self, id: LeaseId) -> Result<Vec<AttachedKey>, Error> {
        self.leases.get(id).ok_or(Error::LeaseNotFound(id))?;
        Ok(self.leases.keys(id))
    }

    /// The open sessions, by client.
    pub fn sessions(&self) -> impl Iterator<Item = Session> {
        let sessions = self.sessions.table.iter();
        sessions.map(|(client, memory)| Session { client: *client, used: memory.used })
    }

    /// A digest of the whole state but its history: equal on all members at the same index, after
    /// replay and after restore. Costs one step per keyspace.
    #[must_use]
    pub fn digest(&self) -> Digest {
        let mut digest = self.leases.digest();
        digest.merge(self.counters_digest);
        digest.merge(self.sessions.digest());
        for keyspace in &self.keyspaces {
            digest.merge(keyspace.digest());
        }
        digest.add(&self.group_item());
        digest
    }

    /// The digest computed anew from every key, lease, counter and session: what [`digest`](Self::digest)
    /// must say. For audits and tests.
    #[must_use]
    pub fn recomputed_digest(&self) -> Digest {
        let mut digest = self.leases.recomputed();
        for (counter, next) in self.counters.iter() {
            digest.add(&counter_item(counter, *next));
        }
        digest.merge(self.sessions.recomputed());
        for keyspace in &self.keyspaces {
            digest.merge(keyspace.recomputed());
        }
        digest.add(&self.group_item());
        digest
    }

    /// Keeps the events of `keyspace` from `revision` on for slow watchers and long reads, although
    /// they may be compacted, within [`Held`](crate::Held); `None` keeps nothing. Local to this
    /// member: who is spared, and for how long, is for its owner to decide.
    ///
    /// # Errors
    /// When the keyspace is unknown.
    pub fn spare(&mut self, keyspace: KeyspaceId, revision: Option<Revision>) -> Result<(), Error> {
        let at = self.place(keyspace)?;
        self.spared[at] = revision;
        Ok(())
    }

    /// Moves every keyspace on by `by` revisions and forgets what was before; and by as many positions, where its
    /// records stay. This is no command: it makes the state that a new cluster begins with.
    pub fn skip_revisions(&mut self, by: u64) {
        // Members of earlier releases could not read a state with records.
        let has_streams = self.config.feature_level >= 4;
        for keyspace in &mut self.keyspaces {
            keyspace.skip_revisions(by, self.applied, self.clock);
            if has_streams {
                keyspace.streams.skip_positions(keyspace.id, by, self.config.feature_level);
            }
        }
    }

    /// Writes a key in a new revision, ignoring the quota. The key keeps its lease. This is not a command: it prepares the
    /// state that a new cluster starts with.
    ///
    /// # Errors
    /// When the keyspace is unknown.
    pub fn put_initial(&mut self, id: KeyspaceId, key: &Bytes, value: Bytes) -> Result<(), Error> {
        let (index, time) = (self.applied, self.clock);
        let keyspace = self.keyspace_known(id)?;
        let lease = keyspace.index.newest(key).and_then(|kv| kv.lease);
        keyspace.put(index, key, value, lease);
        keyspace.commit(time);
        Ok(())
    }

    /// Frees up to `events_max` compacted events, in idle time. Returns whether more could be
    /// freed. Entries do a little of it as they apply.
    pub fn trim(&mut self, events_max: usize) -> bool {
        let (mut room, mut more) = (events_max, false);
        for at in 0..self.keyspaces.len() {
            more |= self.trim_keyspace(at, &mut room);
        }
        more
    }

    pub(crate) fn keyspace(&self, id: KeyspaceId) -> Result<&Keyspace, Error> {
        Ok(&self.keyspaces[self.place(id)?])
    }

    pub(crate) fn keyspace_mut(&mut self, id: KeyspaceId) -> &mut Keyspace {
        let at = self.place(id).expect("the plan checked that the keyspace exists");
        &mut self.keyspaces[at]
    }

    fn keyspace_known(&mut self, id: KeyspaceId) -> Result<&mut Keyspace, Error> {
        let at = self.place(id)?;
        Ok(&mut self.keyspaces[at])
    }

    fn place(&self, id: KeyspaceId) -> Result<usize, Error> {
        let place = (id.get() as usize).checked_sub(1);
        place.filter(|at| *at < self.keyspaces.len()).ok_or(Error::UnknownKeyspace(id))
    }

    fn create_keyspace(&mut self, name: &str, quota_bytes: u64) -> Result<Applied, Error> {
        let outcome = match self.keyspace_named(name) {
            Some(id) => Outcome::Keyspace { id, created: false },
            None if name.is_empty() || name.len() > NAME_LEN_MAX => return Err(Error::InvalidName),
            None if self.keyspaces.len() >= self.config.limits.keyspaces_max => {
                return Err(Error::TooManyKeyspaces { max: self.config.limits.keyspaces_max });
            }
            None => {
                let id = self.add_keyspace(String::from(name), quota_bytes);
                Outcome::Keyspace { id, created: true }
            }
        };
        Ok(Applied { outcome, ..Applied::default() })
    }

    fn add_keyspace(&mut self, name: String, quota_bytes: u64) -> KeyspaceId {
        let count = u32::try_from(self.keyspaces.len()).expect("limits keep keyspaces few");
        let id = KeyspaceId::new(count + 1);
        // A new keyspace is at revision 1, as in etcd, without an event.
        let (revision, history) = (Revision::new(1), History::new(FIRST_EVENT));
        let mut keyspace = Keyspace::new(id, name, quota_bytes, revision, history);
        // The cluster may have begun with a backup that was made before the keyspace first was.
        let left_out = self.keyspaces.first().map(|first| first.streams.kept.left_out());
        if let Some(by) = left_out.filter(|by| *by > 0) {
            keyspace.streams.skip_positions(id, by, self.config.feature_level);
        }
        self.push_keyspace(keyspace);
        id
    }

    pub(crate) fn push_keyspace(&mut self, keyspace: Keyspace) {
        self.keyspaces.push(keyspace);
        self.spared.push(None);
    }

    fn compact(&mut self, id: KeyspaceId, revision: Revision) -> Result<Applied, Error> {
        let at = self.place(id)?;
        let keyspace = &mut self.keyspaces[at];
        if revision <= keyspace.compaction {
            return Err(Error::Compacted { requested: revision, compacted: keyspace.compaction });
        }
        keyspace.check_readable(revision)?;
        keyspace.compaction = revision;
        let compacted = alloc::vec![(id, revision)];
        Ok(Applied { outcome: Outcome::Compacted, compacted, ..Applied::default() })
    }

    fn skip_past(
        &mut self,
        index: LogIndex,
        now: Time,
        id: KeyspaceId,
        past: Revision,
    ) -> Result<Applied, Error> {
        check_past(past)?;
        let at = self.place(id)?;
        let by = past.get().saturating_sub(self.keyspaces[at].revision.get());
        if by == 0 {
            return Ok(Applied::default());
        }
        // It needs the past that goes.
        self.unpin();
        let keyspace = &mut self.keyspaces[at];
        keyspace.skip_revisions(by, index, now);
        let news = alloc::vec![(id, keyspace.revision)];
        let (changed, compacted) = (news.clone(), news);
        Ok(Applied { outcome: Outcome::Compacted, changed, compacted, ..Applied::default() })
    }

    fn revoke(&mut self, index: LogIndex, now: Time, id: LeaseId) -> Result<Applied, Error> {
        self.leases.get(id).ok_or(Error::LeaseNotFound(id))?;
        self.end_lease(index, id);
        let changed = self.commit(now);
        Ok(Applied { outcome: Outcome::LeaseRevoked(id), changed, ..Applied::default() })
    }

    /// Whether a lease has no other keys than these, and the compares hold.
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

    fn expire(&mut self, index: LogIndex, now: Time, expired: &[Expiry]) -> Applied {
        let mut ended = Vec::new();
        for expiry in expired {
            let lease = self.leases.get(expiry.lease);
            if lease.is_some_and(|lease| lease.generation == expiry.generation) {
                self.end_lease(index, expiry.lease);
                ended.push(expiry.lease);
            }
        }
        let changed = self.commit(now);
        Applied { outcome: Outcome::LeaseExpired(ended), changed, ..Applied::default() }
    }

    fn end_lease(&mut self, index: LogIndex, id: LeaseId) {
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

    /// Ends the revision of every keyspace written to.
    pub(crate) fn commit(&mut self, now: Time) -> Vec<(KeyspaceId, Revision)> {
        let mut changed = Vec::new();
        for keyspace in &mut self.keyspaces {
            if let Some(revision) = keyspace.commit(now) {
                changed.push((keyspace.id, revision));
            }
        }
        changed
    }

    fn keep_budgets(&mut self, turn: usize, applied: &mut Applied) {
        let Applied { changed, compacted, .. } = applied;
        let Config { history, feature_level, .. } = &self.config;
        for at in due(turn, changed) {
            let keyspace = &mut self.keyspaces[at];
            if let Some(revision) = keyspace.keep_budget(history, self.clock, *feature_level) {
                mark!(KeyspaceBudgetCompacted);
                compacted.retain(|(id, _)| *id != keyspace.id);
                compacted.push((keyspace.id, revision));
            }
        }
    }

    /// The place of the keyspace whose turn it is to be looked after, so that an idle keyspace's
    /// history ages away too.
    fn turn(&self, index: LogIndex) -> usize {
        let turn = index.get() % self.keyspaces.len() as u64;
        usize::try_from(turn).expect("less than the number of keyspaces")
    }

    fn trim_step(&mut self, turn: usize, applied: &Applied) {
        if self.pin.is_some() && self.holds_too_much() {
            mark!(KeyspaceSnapshotGivenUp);
            self.unpin();
        }
        let appended = applied.appended.first().map(|record| record.keyspace.get() as usize - 1);
        for at in appended.into_iter().filter(|at| *at != turn).chain([turn]) {
            let keyspace = &mut self.keyspaces[at];
            keyspace.streams.sweep(keyspace.id, STREAMS_MAX);
        }
        for at in due(turn, &applied.changed) {
            let keyspace = &self.keyspaces[at];
            let is_changed = applied.changed.iter().any(|(changed, _)| *changed == keyspace.id);
            let added = if is_changed { keyspace.added } else { 0 };
            self.trim_keyspace(at, &mut (TRIM_STEP + 2 * added));
        }
    }

    fn holds_too_much(&self) -> bool {
        let held = &self.config.held;
        self.entries_kept() > held.entries_max
            || self.keyspaces.iter().any(|keyspace| keyspace.held_bytes() > held.bytes_max)
    }

    /// About how long a snapshot of the present state is.
    #[must_use]
    pub fn snapshot_len(&self) -> u64 {
        let len = |keyspace: &Keyspace| {
            let stats = keyspace.stats();
            stats.live_bytes + stats.history_bytes + keyspace.streams.snapshot_len()
        };
        self.keyspaces.iter().map(len).sum()
    }

    /// How much is used of what this member may hold for a running snapshot, in thousandths. Past all
    /// of it the snapshot is given up.
    #[must_use]
    pub fn held_thousandths(&self) -> u64 {
        let held = &self.config.held;
        let thousandths = |part: u64, whole: u64| part.saturating_mul(1000) / whole.max(1);
        let bytes = self.keyspaces.iter().map(Keyspace::held_bytes).max().unwrap_or(0);
        let entries = thousandths(self.entries_kept() as u64, held.entries_max as u64);
        thousandths(bytes, held.bytes_max).max(entries)
    }

    /// Old values of leases, counters, sessions and streams that are put aside for a snapshot.
    fn entries_kept(&self) -> usize {
        let leases = self.leases.table.kept() + self.leases.attachments.kept();
        let streams: usize = self.keyspaces.iter().map(|keyspace| keyspace.streams.kept()).sum();
        leases + self.counters.kept() + self.sessions.table.kept() + streams
    }

    fn trim_keyspace(&mut self, at: usize, room: &mut usize) -> bool {
        let keyspace = &mut self.keyspaces[at];
        let pinned = self.pin.as_ref().and_then(|pin| pin.hold(keyspace.id));
        let spared =
            self.spared[at].filter(|_| keyspace.held_bytes() <= self.config.held.bytes_max);
        let hold = match (pinned, spared) {
            (Some(pinned), Some(spared)) => Some(pinned.min(spared)),
            (one, other) => one.or(other),
        };
        keyspace.trim(hold, room)
    }

    fn group_item(&self) -> Vec<u8> {
        let mut item = alloc::vec![crate::digest::GROUP];
        self.config.encode_agreed(&mut item);
        self.clock.encode(&mut item);
        self.leases.generation.encode(&mut item);
        item
    }
}

/// The places of the keyspaces that changed and of the one whose turn it is.
fn due(turn: usize, changed: &[(KeyspaceId, Revision)]) -> impl Iterator<Item = usize> {
    let changed = changed.iter().map(|(id, _)| id.get() as usize - 1);
    core::iter::once(turn).chain(changed.filter(move |at| *at != turn))
}

pub(crate) fn counter_item(counter: &(KeyspaceId, Bytes), next: u64) -> Vec<u8> {
    let mut item = alloc::vec![crate::digest::COUNTER];
    counter.encode(&mut item);
    next.encode(&mut item);
    item
}
