//! A simple reference model of a group, which keeps every version and event.
//!
//! A transaction runs on a copy, which is discarded on rejection. Compaction frees nothing; it only
//! raises the revision below which reads are rejected.

use std::collections::BTreeMap;

use synod_base::{KeyspaceId, LeaseId, Revision};
use synod_keyspace::{
    Command, Compare, CompareOp, Event, KeyCheck, KeyRange, KeySuffix, KeyValue, LeaseChange,
    OnExpiry, Op, OpResponse, Put, RangeRequest, RangeResponse, RequestLimits, Txn, TxnResponse,
    ValueChange,
};

use crate::session_model::SessionModel;
use crate::streams::ModelRecord;

type ModelKey = Vec<u8>;
type ModelAttachment = Option<(u64, OnExpiry)>;

/// The model rejected a request. Other tests check the specific error.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct ModelError;

#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct ModelVersion {
    pub(crate) value: Vec<u8>,
    pub(crate) create_revision: u64,
    pub(crate) mod_revision: u64,
    pub(crate) version: u64,
    pub(crate) lease: ModelAttachment,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct ModelEvent {
    pub(crate) revision: u64,
    pub(crate) index: u64,
    pub(crate) key: ModelKey,
    /// `None` for a deletion.
    pub(crate) after: Option<ModelVersion>,
    pub(crate) before: Option<ModelVersion>,
}

#[derive(Clone, Debug)]
pub(crate) struct ModelKeyspace {
    pub(crate) revision: u64,
    pub(crate) compaction: u64,
    pub(crate) live: BTreeMap<ModelKey, ModelVersion>,
    pub(crate) log: Vec<ModelEvent>,
    pub(crate) records: Vec<ModelRecord>,
}

#[derive(Clone, Debug)]
pub(crate) struct GroupModel {
    pub(crate) keyspaces: Vec<ModelKeyspace>,
    /// Generation by id.
    pub(crate) leases: BTreeMap<u64, u64>,
    generation: u64,
    counters: BTreeMap<(u32, ModelKey), u64>,
    pub(crate) sessions: SessionModel,
}

/// The part of a response that the model predicts.
#[derive(Debug, PartialEq)]
pub(crate) enum ModelResponse {
    Unchecked,
    LeasesExpired(Vec<LeaseId>),
    Txn(TxnResponse),
}

impl GroupModel {
    pub(crate) fn new(keyspaces: usize) -> Self {
        let (log, records) = Default::default();
        let space =
            ModelKeyspace { revision: 1, compaction: 0, live: BTreeMap::new(), log, records };
        let keyspaces = vec![space; keyspaces];
        Self {
            keyspaces,
            leases: BTreeMap::new(),
            generation: 0,
            counters: BTreeMap::new(),
            sessions: SessionModel::default(),
        }
    }

    pub(crate) fn apply(
        &mut self,
        index: u64,
        command: &Command,
    ) -> Result<ModelResponse, ModelError> {
        let mut next = self.clone();
        let response = next.run(index, command)?;
        *self = next;
        Ok(response)
    }

    fn run(&mut self, index: u64, command: &Command) -> Result<ModelResponse, ModelError> {
        match command {
            Command::Compact { keyspace, revision } => {
                let space = self.keyspace_mut(*keyspace)?;
                if revision.get() <= space.compaction || revision.get() > space.revision {
                    return Err(ModelError);
                }
                space.compaction = revision.get();
                Ok(ModelResponse::Unchecked)
            }
            Command::LeaseGrant { id, .. } => {
                if self.leases.contains_key(&id.get()) {
                    return Err(ModelError);
                }
                self.generation += 1;
                self.leases.insert(id.get(), self.generation);
                Ok(ModelResponse::Unchecked)
            }
            Command::LeaseRevoke { id } => {
                self.leases.get(&id.get()).ok_or(ModelError)?;
                self.remove_leases(index, &[id.get()]);
                Ok(ModelResponse::Unchecked)
            }
            Command::LeaseExpire { expired } => {
                let mut due = Vec::new();
                for expiry in expired {
                    let id = expiry.lease.get();
                    if self.leases.get(&id) == Some(&expiry.generation) && !due.contains(&id) {
                        due.push(id);
                    }
                }
                self.remove_leases(index, &due);
                Ok(ModelResponse::LeasesExpired(due.into_iter().map(LeaseId::new).collect()))
            }
            Command::Noop => Ok(ModelResponse::Unchecked),
            Command::Txn(txn) => self.txn(index, txn).map(ModelResponse::Txn),
            Command::SessionClose { client } => {
                self.sessions.open.remove(&client.get()).ok_or(ModelError)?;
                Ok(ModelResponse::Unchecked)
            }
            Command::SessionOpen => {
                // The timestamp of entry n is n nanoseconds.
                self.sessions.open(index, index);
                Ok(ModelResponse::Unchecked)
            }
            Command::CreateKeyspace { .. }
            | Command::DropRecords { .. }
            | Command::LeaseRevokeIf { .. }
            | Command::RaiseFeatures { .. }
            | Command::SetBudgets { .. }
            | Command::SetRetention { .. }
            | Command::SkipRevisions { .. }
            | Command::Tree { .. } => {
                unreachable!("not generated")
            }
        }
    }

    fn keyspace_mut(&mut self, id: KeyspaceId) -> Result<&mut ModelKeyspace, ModelError> {
        self.keyspaces.get_mut((id.get() as usize).wrapping_sub(1)).ok_or(ModelError)
    }

    fn remove_leases(&mut self, index: u64, ids: &[u64]) {
        for id in ids {
            self.leases.remove(id);
            for space in &mut self.keyspaces {
                for (key, version) in space.live.clone() {
                    match version.lease {
                        Some((lease, OnExpiry::Delete)) if lease == *id => {
                            space.write(index, &key, None);
                        }
                        Some((lease, OnExpiry::Detach)) if lease == *id => {
                            space.write(index, &key, Some((version.value, None)));
                        }
                        _ => {}
                    }
                }
            }
        }
        self.keyspaces.iter_mut().for_each(ModelKeyspace::commit);
    }

    fn txn(&mut self, index: u64, txn: &Txn) -> Result<TxnResponse, ModelError> {
        check_sizes(txn, RequestLimits::default().ops_max)?;
        for branch in [&txn.then, &txn.otherwise] {
            for key in put_keys(branch) {
                check_single_write(branch, &key)?;
            }
        }
        let before = self.clone();
        let mut path = Vec::new();
        let mut response = self.run_branch(&before, index, txn, &mut path)?;
        for (slot, write) in path.iter().enumerate() {
            if path[..slot].iter().any(|other| write.conflicts(other)) {
                return Err(ModelError);
            }
        }
        self.keyspaces.iter_mut().for_each(ModelKeyspace::commit);
        for (slot, space) in self.keyspaces.iter().enumerate() {
            if space.revision > before.keyspaces[slot].revision {
                let id = KeyspaceId::new(u32::try_from(slot).expect("few") + 1);
                response.changed.push((id, Revision::new(space.revision)));
            }
        }
        Ok(response)
    }

    fn run_branch(
        &mut self,
        before: &Self,
        index: u64,
        txn: &Txn,
        path: &mut Vec<ModelWrite>,
    ) -> Result<TxnResponse, ModelError> {
        let mut before_mut = before.clone();
        for compare in &txn.compares {
            check_range(&compare.range)?;
            self.keyspace_mut(compare.keyspace)?;
        }
        self.validate_branches(txn)?;
        let succeeded = txn.compares.iter().all(|compare| {
            let space = before_mut.keyspace_mut(compare.keyspace).expect("checked");
            holds(space, compare)
        });
        let mut responses = Vec::new();
        for op in if succeeded { &txn.then } else { &txn.otherwise } {
            responses.push(match op {
                Op::Append(append) => {
                    let before = &before.keyspaces[append.keyspace.get() as usize - 1];
                    self.keyspace_mut(append.keyspace)?.append(before, append)?
                }
                Op::Delete(delete) => {
                    path.push(ModelWrite::Delete(delete.keyspace, delete.range.clone()));
                    let space = self.keyspace_mut(delete.keyspace)?;
                    let live = space.live.clone();
                    let deleted = live.iter().filter(|(key, _)| delete.range.contains(key));
                    let deleted: Vec<_> = deleted.collect();
                    for (key, _) in &deleted {
                        space.write(index, key, None);
                    }
                    let prev = deleted.iter().map(|(key, version)| kv(key, version));
                    let prev = prev.filter(|_| delete.return_prev).map(Into::into).collect();
                    OpResponse::Delete { deleted: deleted.len(), prev }
                }
                Op::Put(put) => self.put(before, index, put, path)?,
                Op::Range(range) => OpResponse::Range(self.range(before, range)?),
                Op::Txn(nested) => OpResponse::Txn(self.run_branch(before, index, nested, path)?),
            });
        }
        Ok(TxnResponse { succeeded, changed: Vec::new(), responses })
    }

    /// Checks on every branch that keyspaces exist and single keys are not empty.
    fn validate_branches(&mut self, txn: &Txn) -> Result<(), ModelError> {
        for op in txn.then.iter().chain(&txn.otherwise) {
            match op {
                Op::Append(append) => {
                    self.keyspace_mut(append.keyspace)?;
                    if append.stream.is_empty() {
                        return Err(ModelError);
                    }
                }
                Op::Delete(delete) => {
                    check_range(&delete.range)?;
                    self.keyspace_mut(delete.keyspace)?;
                }
                Op::Put(put) => {
                    self.keyspace_mut(put.keyspace)?;
                    if put.key.is_empty() {
                        return Err(ModelError);
                    }
                }
                Op::Range(range) => {
                    check_range(&range.range)?;
                    self.keyspace_mut(range.keyspace)?;
                }
                Op::Txn(nested) => {
                    for compare in &nested.compares {
                        check_range(&compare.range)?;
                        self.keyspace_mut(compare.keyspace)?;
                    }
                    self.validate_branches(nested)?;
                }
            }
        }
        Ok(())
    }

    fn put(
        &mut self,
        before: &Self,
        index: u64,
        put: &Put,
        path: &mut Vec<ModelWrite>,
    ) -> Result<OpResponse, ModelError> {
        let mut key = put.key.to_vec();
        match put.suffix {
            Some(KeySuffix::Counter) => {
                let counter = (put.keyspace.get(), key.clone());
                let next = self.counters.entry(counter).or_default();
                key.extend(format!("{next:010}").bytes());
                *next += 1;
            }
            Some(KeySuffix::Revision) => {
                let revision = before.keyspaces[put.keyspace.get() as usize - 1].revision + 1;
                key.extend(format!("{revision:020}").bytes());
            }
            None => {}
        }
        path.push(ModelWrite::Put(put.keyspace, key.clone()));
        let leases = self.leases.clone();
        let space = self.keyspace_mut(put.keyspace)?;
        let old = space.live.get(&key).cloned();
        let value = match &put.value {
            ValueChange::Set(value) => value.to_vec(),
            ValueChange::Keep => old.clone().ok_or(ModelError)?.value,
        };
        let lease = match put.lease {
            LeaseChange::Clear => None,
            LeaseChange::Keep => old.clone().ok_or(ModelError)?.lease,
            LeaseChange::Set(attach) if leases.contains_key(&attach.lease.get()) => {
                Some((attach.lease.get(), attach.on_expiry))
            }
            LeaseChange::Set(_) => return Err(ModelError),
        };
        space.write(index, &key, Some((value, lease)));
        let prev = old.filter(|_| put.return_prev).map(|old| kv(&key, &old).into());
        Ok(OpResponse::Put { key: key.into(), prev })
    }

    fn range(
        &mut self,
        before: &Self,
        request: &RangeRequest,
    ) -> Result<RangeResponse, ModelError> {
        let newest = before.keyspaces[request.keyspace.get() as usize - 1].revision;
        if request.revision.is_some_and(|revision| revision.get() > newest) {
            return Err(ModelError);
        }
        let space = self.keyspace_mut(request.keyspace)?;
        space.range(request)
    }
}

impl ModelKeyspace {
    fn has_pending_writes(&self) -> bool {
        self.log.last().is_some_and(|change| change.revision > self.revision)
    }

    fn commit(&mut self) {
        if self.has_pending_writes() {
            self.revision += 1;
        }
    }

    fn write(&mut self, index: u64, key: &[u8], new_value: Option<(Vec<u8>, ModelAttachment)>) {
        let revision = self.revision + 1;
        let before = self.live.get(key).cloned();
        let after = new_value.map(|(value, lease)| ModelVersion {
            value,
            create_revision: before.as_ref().map_or(revision, |before| before.create_revision),
            mod_revision: revision,
            version: before.as_ref().map_or(1, |before| before.version + 1),
            lease,
        });
        match &after {
            Some(version) => self.live.insert(key.to_vec(), version.clone()),
            None => self.live.remove(key),
        };
        self.log.push(ModelEvent { revision, index, key: key.to_vec(), after, before });
    }

    /// Returns the live keys at `revision` by replaying the log.
    pub(crate) fn live_at(&self, revision: u64) -> BTreeMap<ModelKey, ModelVersion> {
        let mut live = BTreeMap::new();
        for change in self.log.iter().filter(|change| change.revision <= revision) {
            match &change.after {
                Some(version) => live.insert(change.key.clone(), version.clone()),
                None => live.remove(&change.key),
            };
        }
        live
    }

    /// Ignores sorting and filters, which generated requests do not use.
    pub(crate) fn range(&self, request: &RangeRequest) -> Result<RangeResponse, ModelError> {
        check_range(&request.range)?;
        let newest = if self.has_pending_writes() { self.revision + 1 } else { self.revision };
        let read_revision = request.revision.map_or(newest, Revision::get);
        if request.revision.is_some() && (read_revision < self.compaction || read_revision > newest)
        {
            return Err(ModelError);
        }
        let all = self.live_at(read_revision);
        let found: Vec<_> = all.iter().filter(|(key, _)| request.range.contains(key)).collect();
        let limit = request.limit.unwrap_or(usize::MAX);
        let kvs = found.iter().take(if request.count_only { 0 } else { limit });
        Ok(RangeResponse {
            kvs: kvs.map(|(key, version)| kv(key, version).into()).collect(),
            more: found.len() > limit && !request.count_only,
            count: found.len(),
            revision: Revision::new(newest),
        })
    }

    /// Returns the events of keys in `range` at revisions `from..=to`.
    pub(crate) fn changes(&self, range: &KeyRange, from: u64, to: u64) -> Vec<Event> {
        let is_match = |change: &&ModelEvent| {
            (from..=to).contains(&change.revision) && range.contains(&change.key)
        };
        self.log.iter().filter(is_match).map(event).collect()
    }
}

pub(crate) fn kv(key: &[u8], version: &ModelVersion) -> KeyValue {
    KeyValue {
        key: key.into(),
        value: version.value.clone().into(),
        create_revision: Revision::new(version.create_revision),
        mod_revision: Revision::new(version.mod_revision),
        version: version.version,
        lease: version.lease.map(|(lease, _)| LeaseId::new(lease)),
    }
}

fn event(change: &ModelEvent) -> Event {
    let tombstone = ModelVersion {
        value: Vec::new(),
        create_revision: 0,
        mod_revision: change.revision,
        version: 0,
        lease: None,
    };
    Event {
        index: synod_base::LogIndex::new(change.index),
        kv: kv(&change.key, change.after.as_ref().unwrap_or(&tombstone)).into(),
        prev: change.before.as_ref().map(|before| kv(&change.key, before).into()),
    }
}

/// A write on a transaction's path.
#[derive(Debug)]
enum ModelWrite {
    Delete(KeyspaceId, KeyRange),
    Put(KeyspaceId, ModelKey),
}

impl ModelWrite {
    fn conflicts(&self, other: &Self) -> bool {
        match (self, other) {
            (Self::Delete(..), Self::Delete(..)) => false,
            (Self::Delete(keyspace, range), Self::Put(other_keyspace, key))
            | (Self::Put(other_keyspace, key), Self::Delete(keyspace, range)) => {
                keyspace == other_keyspace && range.contains(key)
            }
            (Self::Put(keyspace, key), Self::Put(other_keyspace, other)) => {
                keyspace == other_keyspace && key == other
            }
        }
    }
}

fn check_range(range: &KeyRange) -> Result<(), ModelError> {
    if *range == KeyRange::key("") { Err(ModelError) } else { Ok(()) }
}

fn check_sizes(txn: &Txn, ops_left: usize) -> Result<(), ModelError> {
    let longest = txn.compares.len().max(txn.then.len()).max(txn.otherwise.len());
    let ops_left = ops_left.checked_sub(longest).ok_or(ModelError)?;
    for op in txn.then.iter().chain(&txn.otherwise) {
        if let Op::Txn(nested) = op {
            check_sizes(nested, ops_left)?;
        }
    }
    Ok(())
}

/// Returns the keys of all puts, on any branch.
fn put_keys(ops: &[Op]) -> Vec<(KeyspaceId, ModelKey)> {
    let mut keys = Vec::new();
    for op in ops {
        match op {
            Op::Put(put) if put.suffix.is_none() => keys.push((put.keyspace, put.key.to_vec())),
            Op::Txn(nested) => {
                keys.extend(put_keys(&nested.then));
                keys.extend(put_keys(&nested.otherwise));
            }
            _ => {}
        }
    }
    keys
}

/// Returns whether `ops` put and whether they delete `key`. Fails on conflicting writes.
fn check_single_write(
    ops: &[Op],
    key: &(KeyspaceId, ModelKey),
) -> Result<(bool, bool), ModelError> {
    let (mut put, mut deleted) = (false, false);
    for op in ops {
        let (puts, deletes) = match op {
            Op::Delete(delete) => {
                (false, delete.keyspace == key.0 && delete.range.contains(&key.1))
            }
            Op::Put(put) => {
                (put.suffix.is_none() && put.keyspace == key.0 && *put.key == key.1[..], false)
            }
            Op::Append(_) | Op::Range(_) => (false, false),
            Op::Txn(nested) => {
                let then = check_single_write(&nested.then, key)?;
                let otherwise = check_single_write(&nested.otherwise, key)?;
                (then.0 || otherwise.0, then.1 || otherwise.1)
            }
        };
        if puts && (put || deleted) || deletes && put {
            return Err(ModelError);
        }
        put |= puts;
        deleted |= deletes;
    }
    Ok((put, deleted))
}

fn holds(space: &ModelKeyspace, compare: &Compare) -> bool {
    let keys: Vec<_> = space.live.iter().filter(|(key, _)| compare.range.contains(key)).collect();
    let zero = ModelVersion {
        value: Vec::new(),
        create_revision: 0,
        mod_revision: 0,
        version: 0,
        lease: None,
    };
    let check = |version: &ModelVersion, exists: bool| {
        let (op, found) = match &compare.check {
            KeyCheck::Absent => return !exists,
            KeyCheck::CreateRevision(op, n) => (op, version.create_revision.cmp(&n.get())),
            KeyCheck::Lease(op, n) => (op, version.lease.map_or(0, |(lease, _)| lease).cmp(n)),
            KeyCheck::ModRevision(op, n) => (op, version.mod_revision.cmp(&n.get())),
            KeyCheck::Value(_, _) if !exists => return false,
            KeyCheck::Value(op, value) => (op, version.value[..].cmp(value)),
            KeyCheck::Version(op, n) => (op, version.version.cmp(n)),
        };
        match op {
            CompareOp::Equal => found.is_eq(),
            CompareOp::Greater => found.is_gt(),
            CompareOp::Less => found.is_lt(),
            CompareOp::NotEqual => found.is_ne(),
        }
    };
    if keys.is_empty() {
        return check(&zero, false);
    }
    keys.iter().all(|(_, version)| check(version, true))
}
