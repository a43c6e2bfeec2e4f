//! Responses and watch events.

mod decode;

use synod_base::Revision;
use synod_znode::{ErrorCode, OpResult, WriteError};

use super::{JuteWriter, opcode};
pub use decode::Response;

pub const EVENT_XID: i32 = -1;

/// The `KeeperState` of every event that a server sends.
const STATE_CONNECTED: i32 = 3;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ResponseHeader {
    pub xid: i32,
    /// `None` is -1 on the wire.
    pub zxid: Option<Revision>,
    /// Zero, or an [`ErrorCode`].
    pub error: i32,
}

impl ResponseHeader {
    pub(crate) fn ok(xid: i32, zxid: Revision) -> Self {
        Self { xid, zxid: Some(zxid), error: 0 }
    }

    pub(crate) fn with_error(self, code: ErrorCode) -> Self {
        Self { error: code as i32, ..self }
    }

    /// Starts a packet with this header.
    pub(crate) fn start(self, out: &mut Vec<u8>) -> JuteWriter<'_> {
        let mut packet = JuteWriter::new(out);
        self.write(&mut packet);
        packet
    }

    pub(crate) fn write(self, out: &mut JuteWriter<'_>) {
        let zxid = self.zxid.map_or(-1, |zxid| zxid.get().cast_signed());
        out.int(self.xid).long(zxid).int(self.error);
    }
}

/// The discriminants are those of the wire protocol.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum EventType {
    Created = 1,
    Deleted = 2,
    DataChanged = 3,
    ChildrenChanged = 4,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct WatchEvent {
    pub event: EventType,
    pub path: String,
    /// The zxid of the change. It is unknown for a change that was missed between connections.
    pub zxid: Option<Revision>,
}

impl WatchEvent {
    /// Appends the packet to `out`.
    pub fn encode(&self, out: &mut Vec<u8>) {
        let header = ResponseHeader { xid: EVENT_XID, zxid: self.zxid, error: 0 };
        header.start(out).int(self.event as i32).int(STATE_CONNECTED).string(&self.path);
    }
}

/// Writes the result of an operation that had `opcode`.
pub(crate) fn write_op_result(out: &mut JuteWriter<'_>, opcode: i32, result: &OpResult) {
    match result {
        OpResult::Created { path, .. } if opcode == opcode::CREATE => out.string(path),
        OpResult::Created { path, stat } => out.string(path).stat(stat),
        OpResult::Done => out,
        OpResult::Updated(stat) => out.stat(stat),
    };
}

/// Writes the body of a multi's response. If the multi failed, each part is an error code.
pub(crate) fn write_multi_results(
    out: &mut JuteWriter<'_>,
    opcodes: &[i32],
    outcome: &Result<Vec<OpResult>, WriteError>,
) {
    match outcome {
        Ok(results) => {
            for (opcode, result) in opcodes.iter().copied().zip(results) {
                let opcode = match opcode {
                    opcode::CREATE_CONTAINER | opcode::CREATE_TTL => opcode::CREATE2,
                    opcode => opcode,
                };
                write_op_result(out.multi_header(opcode, 0), opcode, result);
            }
        }
        Err(failed) => {
            for (index, _) in (0..).zip(opcodes) {
                let code = match u32::cmp(&index, &failed.index) {
                    core::cmp::Ordering::Less => 0,
                    core::cmp::Ordering::Equal => failed.code as i32,
                    core::cmp::Ordering::Greater => ErrorCode::RuntimeInconsistency as i32,
                };
                out.multi_header(opcode::ERROR, code).int(code);
            }
        }
    }
    out.multi_end();
}
