//! A sequential model of the tree, without ACLs and times. It shares no logic with the store.

use std::collections::BTreeMap;
use std::sync::Arc;

use synod_base::{Bytes, Revision};
use synod_znode::{ANY_VERSION, ErrorCode, NodeKind, SessionId, Stat, ZnodeOp, path};
use synod_zookeeper::wire::{EventType, ReadKind, ReadOp, Request, Response};

/// The tree at one revision.
#[derive(Clone, Debug, Default)]
pub(super) struct TreeModel {
    pub(super) nodes: BTreeMap<Arc<str>, ModelNode>,
    /// The changes that led to this revision, in order.
    pub(super) changes: Vec<(EventType, String)>,
    pub(super) zxid: Revision,
}

#[derive(Clone, Debug, Default)]
pub(super) struct ModelNode {
    pub(super) data: Option<Bytes>,
    pub(super) stat: Stat,
    next_sequence: u32,
}

impl TreeModel {
    /// Returns the tree at revision 1. The root counts `/zookeeper`, which clients do not use.
    pub(super) fn new() -> Self {
        let stat = Stat { cversion: -1, num_children: 1, ..Stat::default() };
        let root = ModelNode { data: Some(Bytes::default()), stat, next_sequence: 0 };
        let nodes = BTreeMap::from([(path::ROOT.into(), root)]);
        Self { nodes, changes: Vec::new(), zxid: Revision::new(1) }
    }

    /// Returns the next revision, without changes.
    pub(super) fn successor(&self) -> Self {
        Self { nodes: self.nodes.clone(), changes: Vec::new(), zxid: self.zxid.next() }
    }

    pub(super) fn read(&self, op: &ReadOp) -> Response {
        let Some(node) = self.nodes.get(&*op.path) else {
            return Response::Error(ErrorCode::NoNode as i32);
        };
        match op.kind {
            ReadKind::Children | ReadKind::ChildrenWithStat => {
                let prefix = format!("{}/", op.path);
                let below = self.nodes.keys().filter_map(|path| path.strip_prefix(&prefix));
                let names = below.filter(|name| !name.contains('/')).map(String::from).collect();
                Response::Children(names, (op.kind != ReadKind::Children).then_some(node.stat))
            }
            ReadKind::Data => Response::Data(node.data.clone(), node.stat),
            ReadKind::Exists => Response::Stat(node.stat),
        }
    }

    /// Returns the response to a write, and the next revision if the write succeeds.
    pub(super) fn write(&self, session: SessionId, request: &Request) -> (Response, Option<Self>) {
        let (mut next, ops) = (self.successor(), write_ops(request));
        let mut parts = Vec::new();
        for op in ops {
            match next.apply(session, &op.op) {
                Ok(response) => parts.push(response),
                Err(code) => {
                    parts.fill(Response::Error(0));
                    parts.push(Response::Error(code as i32));
                    parts
                        .resize(ops.len(), Response::Error(ErrorCode::RuntimeInconsistency as i32));
                    return (join(request, parts), None);
                }
            }
        }
        (join(request, parts), Some(next))
    }

    pub(super) fn ephemerals(&self, session: SessionId) -> Vec<Arc<str>> {
        let owned = self.nodes.iter().filter(|(_, it)| it.stat.ephemeral_owner == session.get());
        owned.map(|(path, _)| Arc::clone(path)).collect()
    }

    pub(super) fn delete(&mut self, path: &str) {
        self.nodes.remove(path);
        self.record_child_change(EventType::Deleted, path);
    }

    fn apply(&mut self, session: SessionId, op: &ZnodeOp) -> Result<Response, ErrorCode> {
        let zxid = self.zxid;
        match op {
            ZnodeOp::Check { path, version } => self.open(path, *version).map(|_| Response::Done),
            ZnodeOp::Create { path, data, kind, is_sequential, .. } => {
                let parent = self.open(parent_of(path), ANY_VERSION)?.clone();
                let sequence = is_sequential.then(|| format!("{:010}", parent.next_sequence));
                let path = format!("{path}{}", sequence.unwrap_or_default());
                if self.nodes.contains_key(&*path) {
                    return Err(ErrorCode::NodeExists);
                }
                if parent.stat.ephemeral_owner != 0 {
                    return Err(ErrorCode::NoChildrenForEphemerals);
                }
                let mut node = ModelNode::default();
                (node.stat.czxid, node.stat.pzxid) = (zxid, zxid);
                if matches!(kind, NodeKind::Ephemeral(_)) {
                    node.stat.ephemeral_owner = session.get();
                }
                let stat = node.set_data(zxid, data.clone());
                self.nodes.insert(path.as_str().into(), node);
                self.record_child_change(EventType::Created, &path);
                Ok(Response::Created(path, Some(stat)))
            }
            ZnodeOp::Delete { path, version } => {
                if self.open(path, *version)?.stat.num_children > 0 {
                    return Err(ErrorCode::NotEmpty);
                }
                self.delete(path);
                Ok(Response::Done)
            }
            ZnodeOp::SetData { path, data, version } => {
                let node = self.open(path, *version)?;
                node.stat.version += 1;
                let stat = node.set_data(zxid, data.clone());
                self.changes.push((EventType::DataChanged, path.clone()));
                Ok(Response::Stat(stat))
            }
            ZnodeOp::Invalid | ZnodeOp::SetAcl { .. } => Err(ErrorCode::Unimplemented),
        }
    }

    fn open(&mut self, path: &str, version: i32) -> Result<&mut ModelNode, ErrorCode> {
        let node = self.nodes.get_mut(path).ok_or(ErrorCode::NoNode)?;
        let matches = version == ANY_VERSION || version == node.stat.version;
        if matches { Ok(node) } else { Err(ErrorCode::BadVersion) }
    }

    fn record_child_change(&mut self, event: EventType, path: &str) {
        let parent = self.nodes.get_mut(parent_of(path)).expect("every node has a parent");
        let is_created = event == EventType::Created;
        parent.next_sequence += u32::from(is_created);
        parent.stat.num_children += if is_created { 1 } else { -1 };
        parent.stat.cversion += 1;
        parent.stat.pzxid = self.zxid;
        self.changes.push((event, path.into()));
        self.changes.push((EventType::ChildrenChanged, parent_of(path).into()));
    }
}

impl ModelNode {
    fn set_data(&mut self, zxid: Revision, data: Option<Bytes>) -> Stat {
        let len = data.as_ref().map_or(0, |data| data.len());
        self.stat.data_length = len.try_into().expect("data is short");
        (self.stat.mzxid, self.data) = (zxid, data);
        self.stat
    }
}

/// Returns the operations of a request, which has none unless it is a write.
pub(super) fn write_ops(request: &Request) -> &[synod_zookeeper::wire::WriteOp] {
    match request {
        Request::Multi(ops) => ops,
        Request::Write(op) => std::slice::from_ref(op),
        _ => &[],
    }
}

pub(super) fn without_times(response: &Response) -> Response {
    let mut response = response.clone();
    match &mut response {
        Response::Children(_, Some(stat))
        | Response::Created(_, Some(stat))
        | Response::Data(_, stat)
        | Response::Stat(stat) => (stat.ctime_ms, stat.mtime_ms) = (0, 0),
        Response::Multi(parts) => *parts = parts.iter().map(without_times).collect(),
        _ => {}
    }
    response
}

fn join(request: &Request, mut parts: Vec<Response>) -> Response {
    if matches!(request, Request::Multi(_)) { Response::Multi(parts) } else { parts.remove(0) }
}

fn parent_of(path: &str) -> &str {
    path::parent(path).unwrap_or(path::ROOT)
}
