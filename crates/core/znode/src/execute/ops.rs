//! The operations of clients. Each makes its checks in ZooKeeper's order, which decides the error
//! of a request that is wrong in several ways.

use alloc::format;
use alloc::string::String;
use alloc::vec::Vec;

use synod_base::{Bytes, encode_to_vec};

use super::Outcome;
use super::transaction::Transaction;
use crate::{
    ANY_VERSION, AclEntry, ChangeKind, ChildrenRecord, ErrorCode, Identity, KeyWrite, NodeChange,
    NodeKind, NodeRecord, OpResult, Permissions, SessionId, StoredAcl, TreeKeys, WriteError, Znode,
    ZnodeOp, keys, path,
};

/// Limits the values of one multi, which large ACLs could make far larger than the request.
const WRITTEN_BYTES_MAX: usize = 16 << 20;

pub(super) struct Client<'a> {
    pub(super) session: SessionId,
    pub(super) identities: &'a [Identity],
}

pub(super) fn apply_all(
    txn: &mut Transaction<'_>,
    client: &Client<'_>,
    ops: &[ZnodeOp],
) -> Outcome {
    let (mut results, mut changes) = (Vec::with_capacity(ops.len()), Vec::new());
    for (index, op) in (0..).zip(ops) {
        let result = match txn.written_bytes {
            0..=WRITTEN_BYTES_MAX => apply(txn, client, op),
            _ => Err(ErrorCode::BadArguments),
        };
        let result = result.map_err(|code| WriteError { index, code })?;
        if ops.len() > 1 {
            changes.extend(change(txn, op, &result));
        }
        results.push(result);
    }
    if !changes.is_empty() {
        txn.write(keys::MULTI.to_vec(), KeyWrite::Put(encode_to_vec(&changes).into()));
    }
    Ok(results)
}

/// Returns the step that watchers see of an operation that has just been applied.
fn change(txn: &Transaction<'_>, op: &ZnodeOp, result: &OpResult) -> Option<NodeChange> {
    let (path, kind) = match (op, result) {
        (_, OpResult::Created { path, .. }) => {
            (path, ChangeKind::Created { acl: Znode::read(txn, path)?.record.acl.to_bytes() })
        }
        (ZnodeOp::Delete { path, .. }, _) => (path, ChangeKind::Deleted),
        (ZnodeOp::SetData { path, .. }, _) => (path, ChangeKind::DataChanged),
        _ => return None,
    };
    Some(NodeChange { path: path.clone(), kind })
}

fn apply(
    txn: &mut Transaction<'_>,
    client: &Client<'_>,
    op: &ZnodeOp,
) -> Result<OpResult, ErrorCode> {
    match op {
        ZnodeOp::Check { path, version } => {
            validate(path)?;
            let node = client.open(txn, path, Permissions::READ)?;
            check_version(node.record.version, *version).map(|()| OpResult::Done)
        }
        ZnodeOp::Create { path, data, acl, kind, is_sequential } => {
            let kind = match kind {
                NodeKind::Ephemeral(_) => NodeKind::Ephemeral(client.session),
                kind => *kind,
            };
            let node = NewNode { data: data.as_deref(), acl, kind, is_sequential: *is_sequential };
            create(txn, client, path, &node)
        }
        ZnodeOp::Delete { path, version } => delete(txn, client, path, *version),
        ZnodeOp::Invalid => Err(ErrorCode::BadArguments),
        ZnodeOp::SetAcl { path, acl, version } => {
            validate(path)?;
            let acl = StoredAcl::resolve(acl, client.identities)?;
            let mut node = client.open(txn, path, Permissions::ADMIN)?;
            check_version(node.record.aversion, *version)?;
            node.record.aversion = next_version(node.record.aversion);
            node.record.acl = StoredAcl(&acl);
            let (stat, record) = (node.stat(), node.record.encode());
            txn.put_node(path, record);
            Ok(OpResult::Updated(stat))
        }
        ZnodeOp::SetData { path, data, version } => {
            validate(path)?;
            let mut node = client.open(txn, path, Permissions::WRITE)?;
            check_version(node.record.version, *version)?;
            node.record.version = next_version(node.record.version);
            (node.record.mzxid, node.record.mtime_ms) = (txn.zxid, txn.now_ms);
            node.record.data = data.as_deref();
            let (stat, record) = (node.stat(), node.record.encode());
            txn.put_node(path, record);
            Ok(OpResult::Updated(stat))
        }
    }
}

struct NewNode<'a> {
    data: Option<&'a [u8]>,
    acl: &'a [AclEntry],
    kind: NodeKind,
    is_sequential: bool,
}

fn create(
    txn: &mut Transaction<'_>,
    client: &Client<'_>,
    requested: &str,
    new: &NewNode<'_>,
) -> Result<OpResult, ErrorCode> {
    let parent_path = parent_of(requested)?;
    let acl = StoredAcl::resolve(new.acl, client.identities)?;
    let parent = client.open(txn, parent_path, Permissions::CREATE)?;
    let ChildrenRecord { creates, count, .. } = parent.children;
    let path: String = match new.is_sequential {
        true => format!("{requested}{creates:010}"),
        false => requested.into(),
    };
    validate(&path)?;
    let key = keys::node(&path);
    if txn.get(&key).is_some() {
        return Err(ErrorCode::NodeExists);
    }
    if matches!(parent.record.kind, NodeKind::Ephemeral(_)) {
        return Err(ErrorCode::NoChildrenForEphemerals);
    }
    let record = NodeRecord {
        kind: new.kind,
        czxid: txn.zxid,
        mzxid: txn.zxid,
        ctime_ms: txn.now_ms,
        mtime_ms: txn.now_ms,
        version: 0,
        aversion: 0,
        acl: StoredAcl(&acl),
        data: new.data,
    };
    txn.write(key, KeyWrite::Put(record.encode()));
    let (creates, count) = (creates.wrapping_add(1), count.wrapping_add(1));
    txn.put_children(parent_path, ChildrenRecord { creates, count, pzxid: txn.zxid });
    if let NodeKind::Ephemeral(session) = new.kind {
        txn.write(keys::ephemeral(session, &path), KeyWrite::Put(Bytes::default()));
    }
    Ok(OpResult::Created { path, stat: Znode::new(record, None).stat() })
}

fn delete(
    txn: &mut Transaction<'_>,
    client: &Client<'_>,
    path: &str,
    version: i32,
) -> Result<OpResult, ErrorCode> {
    if path::BUILT_IN.contains(&path) {
        return Err(ErrorCode::BadArguments);
    }
    client.open(txn, parent_of(path)?, Permissions::DELETE)?;
    let node = Znode::read(txn, path).ok_or(ErrorCode::NoNode)?;
    check_version(node.record.version, version)?;
    if node.children.count > 0 {
        return Err(ErrorCode::NotEmpty);
    }
    txn.remove_node(path);
    Ok(OpResult::Done)
}

impl Client<'_> {
    /// Reads a node on which the client needs a permission.
    fn open<'a>(
        &self,
        txn: &'a Transaction<'_>,
        path: &str,
        needed: Permissions,
    ) -> Result<Znode<'a>, ErrorCode> {
        let node = Znode::read(txn, path).ok_or(ErrorCode::NoNode)?;
        node.record.acl.check(needed, self.identities)?;
        Ok(node)
    }
}

fn validate(path: &str) -> Result<(), ErrorCode> {
    if path::is_valid(path) { Ok(()) } else { Err(ErrorCode::BadArguments) }
}

fn parent_of(path: &str) -> Result<&str, ErrorCode> {
    path::parent(path).filter(|_| !path.contains('\0')).ok_or(ErrorCode::BadArguments)
}

fn check_version(actual: i32, expected: i32) -> Result<(), ErrorCode> {
    if expected == ANY_VERSION || expected == actual { Ok(()) } else { Err(ErrorCode::BadVersion) }
}

/// Skips -1 when the version wraps, because a client could not compare it (ZOOKEEPER-4743).
fn next_version(version: i32) -> i32 {
    match version.wrapping_add(1) {
        ANY_VERSION => 0,
        next => next,
    }
}
