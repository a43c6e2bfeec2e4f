//! The connection handshake.

use synod_base::{ClusterId, Decode, DecodeError, Encode, MemberId, Reader};
use synod_store::StoreCapabilities;

/// The first bytes on a connection. Neither TLS nor any text protocol starts with a zero byte, so
/// one port can serve them all.
pub const PREFACE: [u8; 8] = *b"\0synod\r\n";

/// The protocol version, incremented when messages change. A member rejects clients of another
/// version.
pub const VERSION: u32 = 1;

/// The empty capability set that a PBFT member announces, since it serves only signed requests.
pub const SIGNED_ONLY: StoreCapabilities = StoreCapabilities {
    dense_revisions: false,
    apply_suffix: false,
    streams: false,
    own_compaction: false,
    bounded_reads: false,
    sessions: false,
    keyspaces: false,
    detaching_leases: false,
    max_ops: 0,
};

/// The client's first message.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct NativeHello {
    /// The version that the client speaks.
    pub version: u32,
    /// The cluster that the client was connected to before, if any.
    pub cluster: Option<ClusterId>,
}

/// The member's response to [`NativeHello`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum HelloResponse {
    Accepted {
        /// The cluster that the member belongs to.
        cluster: ClusterId,
        member: MemberId,
        capabilities: StoreCapabilities,
    },
    /// The member closes the connection after this message.
    Rejected {
        /// A human-readable explanation.
        reason: String,
    },
}

impl Encode for NativeHello {
    fn encode(&self, out: &mut Vec<u8>) {
        self.version.encode(out);
        self.cluster.encode(out);
    }
}

impl Decode for NativeHello {
    /// Ignores all bytes after the version number if the version differs.
    fn decode(input: &mut Reader<'_>) -> Result<Self, DecodeError> {
        let version = u32::decode(input)?;
        if version != VERSION {
            input.take(input.remaining())?;
            return Ok(Self { version, cluster: None });
        }
        Ok(Self { version, cluster: Decode::decode(input)? })
    }
}

impl Encode for HelloResponse {
    fn encode(&self, out: &mut Vec<u8>) {
        match self {
            Self::Rejected { reason } => {
                out.push(0);
                reason.encode(out);
            }
            Self::Accepted { cluster, member, capabilities } => {
                out.push(1);
                cluster.encode(out);
                member.encode(out);
                capabilities.encode(out);
            }
        }
    }
}

impl Decode for HelloResponse {
    fn decode(input: &mut Reader<'_>) -> Result<Self, DecodeError> {
        let start = input.clone();
        Ok(match u8::decode(input)? {
            0 => Self::Rejected { reason: Decode::decode(input)? },
            1 => Self::Accepted {
                cluster: Decode::decode(input)?,
                member: Decode::decode(input)?,
                capabilities: Decode::decode(input)?,
            },
            _ => return Err(start.error("a handshake response tag (0 or 1)")),
        })
    }
}
