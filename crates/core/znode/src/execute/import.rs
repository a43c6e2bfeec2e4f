//! Writes the nodes of another server.

use alloc::string::String;
use alloc::vec::Vec;

use super::Outcome;
use super::transaction::Transaction;
use crate::{
    ChildrenRecord, ErrorCode, ImportedNode, NodeKind, NodeRecord, StoredAcl, WriteError, Znode,
    path,
};

/// An error's index counts `removed` first, and then `nodes`.
pub(super) fn apply(
    txn: &mut Transaction<'_>,
    removed: &[String],
    nodes: &[ImportedNode],
) -> Outcome {
    txn.create_built_in_nodes();
    for (index, path) in (0..).zip(removed) {
        remove(txn, path).map_err(|code| WriteError { index, code })?;
    }
    for (index, node) in (removed.len() as u32..).zip(nodes) {
        put(txn, node).map_err(|code| WriteError { index, code })?;
    }
    Ok(Vec::new())
}

fn remove(txn: &mut Transaction<'_>, path: &str) -> Result<(), ErrorCode> {
    if !path::is_valid(path) || path::BUILT_IN.contains(&path) {
        return Err(ErrorCode::BadArguments);
    }
    if Znode::read(txn, path).is_some_and(|node| node.children.count > 0) {
        return Err(ErrorCode::NotEmpty);
    }
    txn.remove_node(path);
    Ok(())
}

fn put(txn: &mut Transaction<'_>, node: &ImportedNode) -> Result<(), ErrorCode> {
    let ImportedNode { path, data, acl, stat } = node;
    let is_from_future = stat.czxid.max(stat.mzxid).max(stat.pzxid) >= txn.zxid;
    if !path::is_valid(path) || is_from_future {
        return Err(ErrorCode::BadArguments);
    }
    let count = match Znode::read(txn, path) {
        Some(old) if old.record.kind != NodeKind::Persistent => return Err(ErrorCode::NodeExists),
        Some(old) => old.children.count,
        None => add_to_parent(txn, path).map(|()| 0)?,
    };
    let acl = StoredAcl::encode(acl);
    let record = NodeRecord {
        kind: NodeKind::Persistent,
        czxid: stat.czxid,
        mzxid: stat.mzxid,
        ctime_ms: stat.ctime_ms,
        mtime_ms: stat.mtime_ms,
        version: stat.version,
        aversion: stat.aversion,
        acl: StoredAcl(&acl),
        data: data.as_deref(),
    };
    txn.put_node(path, record.encode());
    let children = ChildrenRecord { creates: stat.creates(), count, pzxid: stat.pzxid };
    if Znode::read(txn, path).is_some_and(|node| node.children != children) {
        txn.put_children(path, children);
    }
    Ok(())
}

fn add_to_parent(txn: &mut Transaction<'_>, path: &str) -> Result<(), ErrorCode> {
    let parent_path = path::parent(path).unwrap_or(path::ROOT);
    let Znode { record, children } = Znode::read(txn, parent_path).ok_or(ErrorCode::NoNode)?;
    if matches!(record.kind, NodeKind::Ephemeral(_)) {
        return Err(ErrorCode::NoChildrenForEphemerals);
    }
    let count = children.count.wrapping_add(1);
    txn.put_children(parent_path, ChildrenRecord { count, ..children });
    Ok(())
}
