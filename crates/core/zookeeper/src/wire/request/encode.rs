//! Encodes requests, for Synod's own clients: the migration and the tests.

use synod_znode::{NodeKind, ZnodeOp};

use super::{ReadOp, Request, SetWatches, WatchKinds, WriteOp, create_mode, opcode};
use crate::wire::JuteWriter;

impl Request {
    /// Appends the packet to `out`.
    pub fn encode(&self, xid: i32, out: &mut Vec<u8>) {
        let mut out = JuteWriter::new(out);
        let out = out.int(xid);
        match self {
            Self::AddWatch { path, is_recursive } => {
                out.int(opcode::ADD_WATCH).string(path).int((*is_recursive).into())
            }
            Self::Auth { scheme, credentials } => {
                out.int(opcode::AUTH).int(0).string(scheme).buffer(credentials.as_deref())
            }
            Self::CheckWatches { path, kinds } => {
                out.int(opcode::CHECK_WATCHES).string(path).int(kinds.watcher_type())
            }
            Self::CloseSession => out.int(opcode::CLOSE_SESSION),
            Self::GetAcl { path } => out.int(opcode::GET_ACL).string(path),
            Self::GetAllChildrenNumber { path } => {
                out.int(opcode::GET_ALL_CHILDREN_NUMBER).string(path)
            }
            Self::GetEphemerals { prefix } => out.int(opcode::GET_EPHEMERALS).string(prefix),
            Self::Multi(ops) => {
                out.int(opcode::MULTI);
                ops.iter()
                    .fold(out, |out, op| op.encode(out.multi_header(op.opcode, -1)))
                    .multi_end()
            }
            Self::MultiRead(ops) => {
                out.int(opcode::MULTI_READ);
                ops.iter()
                    .fold(out, |out, op| op.encode(out.multi_header(op.kind as i32, -1)))
                    .multi_end()
            }
            Self::Ping => out.int(opcode::PING),
            Self::Read(op) => op.encode(out.int(op.kind as i32)),
            Self::Reconfig => {
                out.int(opcode::RECONFIG).buffer(None).buffer(None).buffer(None).long(-1)
            }
            Self::RemoveWatches { path, kinds } => {
                out.int(opcode::REMOVE_WATCHES).string(path).int(kinds.watcher_type())
            }
            Self::Sasl => out.int(opcode::SASL).buffer(None),
            Self::SetWatches(watches) => watches.encode(out.int(opcode::SET_WATCHES2)),
            Self::Sync { path } => out.int(opcode::SYNC).string(path),
            Self::WhoAmI => out.int(opcode::WHO_AM_I),
            Self::Write(op) => op.encode(out.int(op.opcode)),
        };
    }
}

impl From<ZnodeOp> for WriteOp {
    /// Picks the opcode that the Java client would use to get a stat.
    fn from(op: ZnodeOp) -> Self {
        let opcode = match op {
            ZnodeOp::Check { .. } => opcode::CHECK,
            ZnodeOp::Create { kind: NodeKind::Container, .. } => opcode::CREATE_CONTAINER,
            ZnodeOp::Create { kind: NodeKind::Ttl(_), .. } => opcode::CREATE_TTL,
            ZnodeOp::Create { .. } | ZnodeOp::Invalid => opcode::CREATE2,
            ZnodeOp::Delete { .. } => opcode::DELETE,
            ZnodeOp::SetAcl { .. } => opcode::SET_ACL,
            ZnodeOp::SetData { .. } => opcode::SET_DATA,
        };
        Self { opcode, op }
    }
}

impl WriteOp {
    fn encode<'a, 'b>(&self, out: &'a mut JuteWriter<'b>) -> &'a mut JuteWriter<'b> {
        match &self.op {
            ZnodeOp::Check { path, version } | ZnodeOp::Delete { path, version } => {
                out.string(path).int(*version)
            }
            ZnodeOp::Create { path, data, acl, kind, is_sequential } => {
                out.string(path).buffer(data.as_deref()).acl(acl).int(mode(*kind, *is_sequential));
                let NodeKind::Ttl(ttl_ms) = kind else { return out };
                out.long(ttl_ms.cast_signed())
            }
            ZnodeOp::Invalid => out.string("").buffer(None).acl(&[]).int(-1),
            ZnodeOp::SetAcl { path, acl, version } => out.string(path).acl(acl).int(*version),
            ZnodeOp::SetData { path, data, version } => {
                out.string(path).buffer(data.as_deref()).int(*version)
            }
        }
    }
}

fn mode(kind: NodeKind, is_sequential: bool) -> i32 {
    match (kind, is_sequential) {
        (NodeKind::Container, false) => create_mode::CONTAINER,
        (NodeKind::Ephemeral(_), false) => create_mode::EPHEMERAL,
        (NodeKind::Ephemeral(_), true) => create_mode::EPHEMERAL_SEQUENTIAL,
        (NodeKind::Persistent, false) => create_mode::PERSISTENT,
        (NodeKind::Container | NodeKind::Persistent, true) => create_mode::PERSISTENT_SEQUENTIAL,
        (NodeKind::Ttl(_), false) => create_mode::TTL,
        (NodeKind::Ttl(_), true) => create_mode::TTL_SEQUENTIAL,
    }
}

impl ReadOp {
    fn encode<'a, 'b>(&self, out: &'a mut JuteWriter<'b>) -> &'a mut JuteWriter<'b> {
        out.string(&self.path).bool(self.watch)
    }
}

impl SetWatches {
    fn encode<'a, 'b>(&self, out: &'a mut JuteWriter<'b>) -> &'a mut JuteWriter<'b> {
        out.zxid(self.relative_zxid);
        for paths in [&self.data, &self.exist, &self.children, &self.persistent, &self.recursive] {
            out.list(paths, JuteWriter::string);
        }
        out
    }
}

impl WatchKinds {
    fn watcher_type(self) -> i32 {
        (1..).zip(Self::TYPES).find(|(_, kinds)| *kinds == self).map_or(0, |(number, _)| number)
    }
}
