//! The encoding of commands and results in the store's log and protocol.

use alloc::vec::Vec;

use synod_base::{Decode, DecodeError, Encode, Reader, fields, variants};

use crate::{
    AclEntry, ChangeKind, ErrorCode, Identity, ImportedNode, NodeChange, NodeKind, OpResult,
    PasswordHash, Permissions, Stat, TreeCommand, TreeWrite, WriteError, WriteResult, ZnodeOp,
};

fields!(AclEntry { permissions, identity });
fields!(Identity { scheme, id });
fields!(ImportedNode { path, data, acl, stat });
fields!(NodeChange { path, kind });
fields!(Stat {
    czxid,
    mzxid,
    ctime_ms,
    mtime_ms,
    version,
    cversion,
    aversion,
    ephemeral_owner,
    data_length,
    num_children,
    pzxid,
});
fields!(WriteError { index, code });

variants!(ChangeKind, "a kind of change" { 0 => Created { acl }, 1 => DataChanged, 2 => Deleted });
variants!(NodeKind, "a kind of node" {
    0 => Persistent, 1 => Ephemeral(session), 2 => Container, 3 => Ttl(ttl_ms),
});
variants!(OpResult, "an operation's result" {
    0 => Done, 1 => Created { path, stat }, 2 => Updated(stat),
});
variants!(TreeCommand, "a tree command" {
    0 => Write { session, epoch, identities, writes },
    1 => OpenSession { session, timeout_ms, password },
    2 => ResumeSession { session, password },
    3 => RemoveSession { session },
    4 => DeleteExpired { path, mzxid },
    5 => Import { removed, nodes },
});
variants!(TreeWrite, "a write" { 0 => Ops(ops), 1 => CloseSession });
variants!(ZnodeOp, "a znode operation" {
    0 => Create { path, data, acl, kind, is_sequential },
    1 => Delete { path, version },
    2 => SetData { path, data, version },
    3 => SetAcl { path, acl, version },
    4 => Check { path, version },
    5 => Invalid,
});

impl Encode for ErrorCode {
    fn encode(&self, out: &mut Vec<u8>) {
        (*self as i32).encode(out);
    }
}

impl Decode for ErrorCode {
    fn decode(input: &mut Reader<'_>) -> Result<Self, DecodeError> {
        let error = input.error("a ZooKeeper error code");
        Self::from_code(i32::decode(input)?).ok_or(error)
    }
}

impl Encode for PasswordHash {
    fn encode(&self, out: &mut Vec<u8>) {
        out.extend_from_slice(&self.0);
    }
}

impl Decode for PasswordHash {
    fn decode(input: &mut Reader<'_>) -> Result<Self, DecodeError> {
        input.array().map(Self)
    }
}

impl Encode for Permissions {
    fn encode(&self, out: &mut Vec<u8>) {
        self.0.encode(out);
    }
}

impl Decode for Permissions {
    fn decode(input: &mut Reader<'_>) -> Result<Self, DecodeError> {
        u32::decode(input).map(Self)
    }
}

impl Encode for WriteResult {
    fn encode(&self, out: &mut Vec<u8>) {
        self.zxid.encode(out);
        self.outcome.is_err().encode(out);
        match &self.outcome {
            Ok(results) => results.encode(out),
            Err(error) => error.encode(out),
        }
    }
}

impl Decode for WriteResult {
    fn decode(input: &mut Reader<'_>) -> Result<Self, DecodeError> {
        let zxid = Decode::decode(input)?;
        let outcome = match bool::decode(input)? {
            true => Err(Decode::decode(input)?),
            false => Ok(Decode::decode(input)?),
        };
        Ok(Self { zxid, outcome })
    }
}

#[cfg(test)]
mod tests {
    use alloc::vec;
    use core::fmt::Debug;

    use synod_base::{Revision, decode_all, encode_to_vec, hex};

    use super::*;
    use crate::SessionId;

    fn assert_golden<T: Encode + Decode + PartialEq + Debug>(value: &T, golden: &str) {
        let bytes = encode_to_vec(value);
        assert_eq!(hex(&bytes), golden.replace(' ', ""));
        assert_eq!(&decode_all::<T>(&bytes).unwrap(), value);
    }

    #[test]
    fn op_encoding_is_stable() {
        let (path, version) = (|| "/".into(), -1);
        let acl =
            || vec![AclEntry { permissions: Permissions(3), identity: Identity::new("a", "b") }];
        let (data, kind) = (Some("d".into()), NodeKind::Ttl(9));
        assert_golden(
            &ZnodeOp::Create { path: path(), data, acl: acl(), kind, is_sequential: true },
            "00 010000002f 010100000064 01000000 03000000 0100000061 0100000062 030900000000000000 01",
        );
        assert_golden(&ZnodeOp::Delete { path: path(), version }, "01 010000002f ffffffff");
        let set_data = ZnodeOp::SetData { path: path(), data: None, version };
        assert_golden(&set_data, "02 010000002f 00 ffffffff");
        let set_acl = ZnodeOp::SetAcl { path: path(), acl: Vec::new(), version };
        assert_golden(&set_acl, "03 010000002f 00000000 ffffffff");
        assert_golden(&ZnodeOp::Check { path: path(), version }, "04 010000002f ffffffff");
    }

    #[test]
    fn command_encoding_is_stable() {
        let (session, password) = (SessionId::new(7), PasswordHash([1; 32]));
        let writes = vec![TreeWrite::Ops(vec![ZnodeOp::Invalid]), TreeWrite::CloseSession];
        assert_golden(
            &TreeCommand::Write { session, epoch: Revision::new(2), identities: vec![], writes },
            "00 0700000000000000 0200000000000000 00000000 02000000 00 01000000 05 01",
        );
        let hash = "01".repeat(32);
        let open = TreeCommand::OpenSession { session, timeout_ms: 5, password };
        assert_golden(&open, &alloc::format!("01 0700000000000000 05000000 {hash}"));
        let resume = TreeCommand::ResumeSession { session, password };
        assert_golden(&resume, &alloc::format!("02 0700000000000000 {hash}"));
        assert_golden(&TreeCommand::RemoveSession { session }, "03 0700000000000000");
        let expired = TreeCommand::DeleteExpired { path: "/".into(), mzxid: Revision::new(2) };
        assert_golden(&expired, "04 010000002f 0200000000000000");
        let import = TreeCommand::Import { removed: vec!["/".into()], nodes: vec![] };
        assert_golden(&import, "05 01000000 010000002f 00000000");
    }

    #[test]
    fn result_encoding_is_stable() {
        let result = |outcome| WriteResult { zxid: Revision::new(2), outcome };
        assert_golden(&result(Ok(vec![OpResult::Done])), "0200000000000000 00 01000000 00");
        let error = WriteError { index: 1, code: ErrorCode::NoNode };
        assert_golden(&result(Err(error)), "0200000000000000 01 01000000 9bffffff");
    }
}
