//! The tree at every zxid, and the request that caused each revision.

use std::collections::BTreeMap;
use std::sync::Arc;

use synod_base::{Bytes, Revision, Time};
use synod_keyspace::{Event, Keyspaces};
use synod_record::{ClientId, Violation};
use synod_znode::keys::{self, TreeKey};
use synod_znode::{NodeRecord, SessionId, TreeKeys, Znode, ZnodeOp};
use synod_zookeeper::wire::{ReadKind, ReadOp, Request, Response};

use super::model::{TreeModel, without_times, write_ops};
use super::sessions::SessionTracker;
use super::{REQUEST_ORDER, SESSION_END, SentRequest, TREE, violation};
use crate::KEYSPACE;

#[derive(Debug)]
pub(super) struct TreeHistory {
    /// Starts at revision 1.
    trees: Vec<TreeModel>,
    stored: StoredKeys,
    /// The writes of all clients, in the order sent.
    writes: Vec<SentWrite>,
    /// By the data that a write stores, or else by the key that it deletes.
    write_ids: BTreeMap<Bytes, usize>,
    /// For each client, the first write that may still apply.
    next_writes: BTreeMap<ClientId, usize>,
    has_gap: bool,
}

#[derive(Debug)]
struct SentWrite {
    client: ClientId,
    session: SessionId,
    request: Request,
    /// The newest revision when the write was sent.
    sent_after: Revision,
    applied_at: Option<Revision>,
}

/// The members' keys at the newest revision.
#[derive(Debug, Default)]
struct StoredKeys(BTreeMap<Bytes, Bytes>);

impl TreeKeys for StoredKeys {
    fn get(&self, key: &[u8]) -> Option<&[u8]> {
        self.0.get(key).map(|value| &**value)
    }
}

impl TreeHistory {
    pub(super) fn new() -> Self {
        Self {
            trees: vec![TreeModel::new()],
            stored: StoredKeys::default(),
            writes: Vec::new(),
            write_ids: BTreeMap::new(),
            next_writes: BTreeMap::new(),
            has_gap: false,
        }
    }

    /// Returns whether a revision was compacted before it was observed, which ends the checks.
    pub(super) fn has_gap(&self) -> bool {
        self.has_gap
    }

    pub(super) fn newest(&self) -> Revision {
        Revision::new(self.trees.len() as u64)
    }

    pub(super) fn at(&self, zxid: Revision) -> &TreeModel {
        &self.trees[index(zxid) - 1]
    }

    /// Returns the revisions after `after`, up to and including `last`.
    pub(super) fn between(&self, after: Revision, last: Revision) -> &[TreeModel] {
        self.trees.get(index(after)..index(last)).unwrap_or_default()
    }

    pub(super) fn on_connected(&mut self, client: ClientId) {
        self.next_writes.insert(client, self.writes.len());
    }

    /// Records a request if it is a write. Returns the number of earlier writes.
    pub(super) fn on_sent(
        &mut self,
        client: ClientId,
        session: SessionId,
        sent: &Request,
    ) -> usize {
        let position = self.writes.len();
        let mark: Bytes = match write_ops(sent).last().map(|op| &op.op) {
            Some(
                ZnodeOp::Create { data: Some(data), .. }
                | ZnodeOp::SetData { data: Some(data), .. },
            ) => data.clone(),
            Some(ZnodeOp::Delete { path, .. }) => keys::node(path).into(),
            _ => return position,
        };
        self.write_ids.insert(mark, position);
        let (request, sent_after) = (sent.clone(), self.newest());
        self.writes.push(SentWrite { client, session, request, sent_after, applied_at: None });
        position
    }

    /// Records the revisions that this member is the first to reach.
    pub(super) fn catch_up(
        &mut self,
        now: Time,
        keyspaces: &Keyspaces,
        sessions: &mut SessionTracker,
    ) -> Result<(), Violation> {
        while self.newest() < keyspaces.revision(KEYSPACE).unwrap_or_default() {
            let events: Vec<_> = keyspaces.events(KEYSPACE, self.newest().next()).collect();
            if events.is_empty() {
                self.has_gap = true;
                break;
            }
            let tree = match self.apply_session_changes(now, &events, sessions)? {
                Some(tree) => tree,
                None => self.apply_write(&events, sessions)?,
            };
            self.compare_with_store(&tree, &events)?;
            self.trees.push(tree);
        }
        Ok(())
    }

    /// Returns the next revision if it opens, moves, ends or removes sessions.
    fn apply_session_changes(
        &self,
        now: Time,
        events: &[&Arc<Event>],
        sessions: &mut SessionTracker,
    ) -> Result<Option<TreeModel>, Violation> {
        let mut next = None;
        for kv in events.iter().map(|event| &event.kv) {
            let Some(TreeKey::Session(session)) = TreeKey::parse(&kv.key) else { continue };
            let tree = next.get_or_insert_with(|| self.at(self.newest()).successor());
            if kv.is_tombstone() {
                tree.ephemerals(session).iter().for_each(|path| tree.delete(path));
            }
            if kv.is_tombstone() || kv.lease.is_none() {
                sessions.on_ended(now, session, kv.is_tombstone())?;
            }
        }
        Ok(next)
    }

    fn apply_write(
        &mut self,
        events: &[&Arc<Event>],
        sessions: &SessionTracker,
    ) -> Result<TreeModel, Violation> {
        let zxid = self.newest().next();
        let nodes = events.iter().map(|it| &it.kv).filter(|kv| kv.key.starts_with(keys::NODES));
        let stamps = nodes.clone().filter_map(|kv| NodeRecord::decode(&kv.value)?.data);
        let mut marks = stamps.chain(nodes.map(|kv| &*kv.key));
        let Some(id) = marks.find_map(|mark| self.write_ids.get(mark).copied()) else {
            return Err(store_violation(format!("no client requested revision {zxid}")));
        };
        let SentWrite { client, session, ref request, .. } = self.writes[id];
        let fail = |oracle, problem: &str| {
            Err(violation(oracle, client, &format!("has a write at {zxid} {problem}")))
        };
        if sessions.has_ended(session) {
            return fail(SESSION_END, "although its session has ended");
        }
        let first = self.next_writes.get(&client).copied().unwrap_or_default();
        if id < first {
            return fail(REQUEST_ORDER, "after a later write or handshake");
        }
        let mut skipped = self.writes[first..id].iter().filter(|write| write.client == client);
        if !skipped.all(|write| self.may_have_failed(write)) {
            return fail(REQUEST_ORDER, "before an earlier write of its connection");
        }
        let (response, tree) = self.at(self.newest()).write(session, request);
        let Some(tree) = tree else { return fail(TREE, &format!("that must fail: {response:?}")) };
        self.next_writes.insert(client, id + 1);
        self.writes[id].applied_at = Some(zxid);
        Ok(tree)
    }

    /// A failed write leaves no revision.
    fn may_have_failed(&self, write: &SentWrite) -> bool {
        let mut trees = self.trees[index(write.sent_after) - 1..].iter().rev();
        trees.any(|tree| tree.write(write.session, &write.request).1.is_none())
    }

    /// Compares the nodes that either the store or the model has changed.
    fn compare_with_store(
        &mut self,
        tree: &TreeModel,
        events: &[&Arc<Event>],
    ) -> Result<(), Violation> {
        let mut paths: Vec<String> = tree.changes.iter().map(|(_, path)| path.clone()).collect();
        for kv in events.iter().map(|event| &event.kv) {
            if kv.is_tombstone() {
                self.stored.0.remove(&kv.key);
            } else {
                self.stored.0.insert(kv.key.clone(), kv.value.clone());
            }
            match TreeKey::parse(&kv.key) {
                Some(TreeKey::Children(path)) => paths.push(path.into()),
                Some(TreeKey::Node(path)) => paths.push(path.into()),
                _ => {}
            }
        }
        for path in paths.into_iter().filter(|path| !path.starts_with("/zookeeper")) {
            let stored = Znode::read(&self.stored, &path).map(|node| {
                without_times(&Response::Data(node.record.data.map(Bytes::from), node.stat()))
            });
            let op = ReadOp { kind: ReadKind::Data, path, watch: false };
            let expected = tree.nodes.contains_key(&*op.path).then(|| tree.read(&op));
            if stored != expected {
                let (path, zxid) = (op.path, tree.zxid);
                let message = format!("{path} at {zxid} is {stored:?}, expected {expected:?}");
                return Err(store_violation(message));
            }
        }
        Ok(())
    }

    pub(super) fn check_response(
        &self,
        client: ClientId,
        sent: &SentRequest,
        zxid: Revision,
        response: &Response,
    ) -> Result<(), Violation> {
        let is_write = !write_ops(&sent.request).is_empty();
        let mut later = self.writes[sent.position + usize::from(is_write)..].iter();
        let is_visible = |write: &SentWrite| write.applied_at.is_some_and(|at| at <= zxid);
        if later.any(|write| write.client == client && is_visible(write)) {
            let problem = format!("got a response at {zxid} that shows a later write of its own");
            return Err(violation(REQUEST_ORDER, client, &problem));
        }
        let expected = match &sent.request {
            Request::Read(op) => self.at(zxid).read(op),
            request if is_write => {
                let SentWrite { session, applied_at, .. } = self.writes[sent.position];
                let before = applied_at.map_or(zxid, |at| Revision::new(at.get() - 1));
                let (expected, tree) = self.at(before).write(session, request);
                if applied_at != tree.map(|_| zxid) {
                    let problem = format!("got {zxid} for a write that applied at {applied_at:?}");
                    return Err(violation(TREE, client, &problem));
                }
                expected
            }
            _ => Response::Done,
        };
        if without_times(response) == expected {
            return Ok(());
        }
        Err(violation(TREE, client, &format!("got {response:?} at {zxid}, expected {expected:?}")))
    }

    pub(super) fn check_session_is_gone(
        &self,
        client: ClientId,
        session: SessionId,
        sessions: &SessionTracker,
    ) -> Result<(), Violation> {
        let problem = match self.at(self.newest()).ephemerals(session).first() {
            _ if !sessions.has_ended(session) => "learned of the end of a live session".into(),
            Some(path) => format!("learned of its session's end while {path} exists"),
            None => return Ok(()),
        };
        Err(violation(SESSION_END, client, &problem))
    }
}

fn index(zxid: Revision) -> usize {
    usize::try_from(zxid.get()).expect("runs are short")
}

fn store_violation(message: String) -> Violation {
    Violation { oracle: TREE, message, nodes: Vec::new() }
}
