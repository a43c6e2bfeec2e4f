//! Builds the requests of scripted calls, and describes packets for the trace.

use synod_base::Bytes;
use synod_record::{ZnodeRead, ZnodeWrite};
use synod_znode::{ANY_VERSION, AclEntry, ErrorCode, NodeKind, SessionId, ZnodeOp, path};
use synod_zookeeper::wire::{ReadKind, ReadOp, Request, Response};

pub(super) fn read(path: String, kind: ZnodeRead, watch: bool) -> Request {
    let kind = match kind {
        ZnodeRead::Children => ReadKind::ChildrenWithStat,
        ZnodeRead::Data => ReadKind::Data,
        ZnodeRead::Exists => ReadKind::Exists,
    };
    Request::Read(ReadOp { kind, path, watch })
}

/// Builds a write whose last operation stores `stamp`, by which the oracles recognize its revision.
pub(super) fn write(mut writes: Vec<ZnodeWrite>, stamp: &Bytes) -> Request {
    if !matches!(writes.last(), Some(ZnodeWrite::Create { .. } | ZnodeWrite::Set { .. })) {
        writes.push(ZnodeWrite::Set { path: path::ROOT.into(), version: ANY_VERSION });
    }
    let mut ops: Vec<_> = writes.into_iter().map(|write| operation(write, stamp).into()).collect();
    if ops.len() == 1 { Request::Write(ops.remove(0)) } else { Request::Multi(ops) }
}

pub(super) fn create(path: String, is_ephemeral_sequential: bool, stamp: &Bytes) -> Request {
    let (is_ephemeral, is_sequential) = (is_ephemeral_sequential, is_ephemeral_sequential);
    write(vec![ZnodeWrite::Create { path, is_ephemeral, is_sequential }], stamp)
}

fn operation(write: ZnodeWrite, stamp: &Bytes) -> ZnodeOp {
    let data = Some(stamp.clone());
    match write {
        ZnodeWrite::Check { path, version } => ZnodeOp::Check { path, version },
        ZnodeWrite::Create { path, is_ephemeral, is_sequential } => {
            let ephemeral = NodeKind::Ephemeral(SessionId::default());
            let kind = if is_ephemeral { ephemeral } else { NodeKind::Persistent };
            ZnodeOp::Create { path, data, acl: AclEntry::open(), kind, is_sequential }
        }
        ZnodeWrite::Delete { path, version } => ZnodeOp::Delete { path, version },
        ZnodeWrite::Set { path, version } => ZnodeOp::SetData { path, data, version },
    }
}

pub(super) fn request_label(request: &Request) -> String {
    let op_label = |op: &ZnodeOp| match op {
        ZnodeOp::Create { path, .. } => format!("create {path}"),
        ZnodeOp::Delete { path, .. } => format!("delete {path}"),
        ZnodeOp::SetData { path, .. } => format!("set {path}"),
        _ => "check".into(),
    };
    match request {
        Request::AddWatch { path, .. } => format!("watch all under {path}"),
        Request::Multi(ops) => ops.iter().map(|op| op_label(&op.op)).collect::<Vec<_>>().join(", "),
        Request::Read(ReadOp { kind, path, watch }) => {
            format!("{kind:?} {path}{}", if *watch { ", watch" } else { "" })
        }
        Request::SetWatches(watches) => format!("restore watches from {}", watches.relative_zxid),
        Request::Sync { .. } => "sync".into(),
        Request::Write(op) => op_label(&op.op),
        other => format!("{other:?}"),
    }
}

pub(super) fn response_label(response: &Response) -> String {
    match response {
        Response::Children(names, _) => format!("[{}]", names.join(" ")),
        Response::Created(path, _) => path.clone(),
        Response::Data(_, stat) | Response::Stat(stat) => format!("version {}", stat.version),
        Response::Error(code) => {
            ErrorCode::from_code(*code).map_or("undone".into(), |code| format!("{code:?}"))
        }
        Response::Multi(parts) => parts.iter().map(response_label).collect::<Vec<_>>().join(", "),
        _ => "done".into(),
    }
}
