//! The handshake that opens or resumes a session.

use synod_base::Revision;
use synod_znode::SessionId;

use super::jute::{JuteReader, JuteWriter, MalformedError};

pub const PASSWORD_LEN: usize = 16;

const PROTOCOL_VERSION: i32 = 0;

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ConnectRequest {
    /// The newest zxid that the client has seen.
    pub last_zxid: Revision,
    pub timeout_ms: i32,
    /// Zero for a new session.
    pub session: SessionId,
    pub password: Vec<u8>,
    /// Whether the client accepts a read-only server. Old clients omit it.
    pub read_only: Option<bool>,
}

impl ConnectRequest {
    /// # Errors
    /// Fails if the body is truncated.
    pub fn decode(body: &[u8]) -> Result<Self, MalformedError> {
        let mut input = JuteReader(body);
        let _protocol_version = input.int()?;
        Ok(Self {
            last_zxid: input.zxid()?,
            timeout_ms: input.int()?,
            session: SessionId::new(input.long()?.cast_unsigned()),
            password: input.buffer()?.unwrap_or_default().to_vec(),
            read_only: input.bool().ok(),
        })
    }

    /// Appends the packet to `out`.
    pub fn encode(&self, out: &mut Vec<u8>) {
        let mut out = JuteWriter::new(out);
        out.int(PROTOCOL_VERSION).zxid(self.last_zxid).int(self.timeout_ms);
        out.long(self.session.get().cast_signed()).buffer(Some(&self.password));
        if let Some(read_only) = self.read_only {
            out.bool(read_only);
        }
    }
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ConnectResponse {
    /// Zero if the session has expired.
    pub timeout_ms: i32,
    pub session: SessionId,
    pub password: Vec<u8>,
    /// Present if the request had the field.
    pub read_only: Option<bool>,
}

impl ConnectResponse {
    /// # Errors
    /// Fails if the body is truncated.
    pub fn decode(body: &[u8]) -> Result<Self, MalformedError> {
        let mut input = JuteReader(body);
        let _protocol_version = input.int()?;
        Ok(Self {
            timeout_ms: input.int()?,
            session: SessionId::new(input.long()?.cast_unsigned()),
            password: input.buffer()?.unwrap_or_default().to_vec(),
            read_only: input.bool().ok(),
        })
    }

    /// Appends the packet to `out`.
    pub fn encode(&self, out: &mut Vec<u8>) {
        let mut out = JuteWriter::new(out);
        out.int(PROTOCOL_VERSION).int(self.timeout_ms);
        out.long(self.session.get().cast_signed()).buffer(Some(&self.password));
        if let Some(read_only) = self.read_only {
            out.bool(read_only);
        }
    }
}
