//! Encoding of the replicated configuration.

use alloc::vec::Vec;

use synod_base::{Decode, DecodeError, Encode, Reader};

use crate::codec_util::{decode_duration, encode_duration};
use crate::{HistoryBudget, HoldLimits, KeyspacesConfig, RequestLimits, SessionBudget};

impl KeyspacesConfig {
    /// Encodes the fields that must be equal on all members: all except `hold_limits`.
    pub(crate) fn encode_replicated(&self, out: &mut Vec<u8>) {
        self.feature_level.encode(out);
        (self.limits.ops_max as u64).encode(out);
        (self.limits.keyspaces_max as u64).encode(out);
        self.history.encode(out);
        encode_duration(self.sessions.idle, out);
        (self.sessions.sessions_max as u64).encode(out);
        self.sessions.response_bytes_max.encode(out);
    }

    pub(crate) fn decode_replicated(
        input: &mut Reader<'_>,
        hold_limits: HoldLimits,
    ) -> Result<Self, DecodeError> {
        let feature_level = u32::decode(input)?;
        let limits =
            RequestLimits { ops_max: decode_usize(input)?, keyspaces_max: decode_usize(input)? };
        let history = HistoryBudget::decode(input)?;
        let sessions = SessionBudget {
            idle: decode_duration(input)?,
            sessions_max: decode_usize(input)?,
            response_bytes_max: u64::decode(input)?,
        };
        Ok(Self { feature_level, limits, history, sessions, hold_limits })
    }
}

impl Encode for HistoryBudget {
    fn encode(&self, out: &mut Vec<u8>) {
        self.bytes.encode(out);
        encode_duration(self.age, out);
        self.revisions_min.encode(out);
    }
}

impl Decode for HistoryBudget {
    fn decode(input: &mut Reader<'_>) -> Result<Self, DecodeError> {
        Ok(Self {
            bytes: u64::decode(input)?,
            age: decode_duration(input)?,
            revisions_min: u64::decode(input)?,
        })
    }
}

/// Decodes a `usize` that is stored as a `u64`.
pub(crate) fn decode_usize(input: &mut Reader<'_>) -> Result<usize, DecodeError> {
    let start = input.clone();
    usize::try_from(u64::decode(input)?).map_err(|_| start.error("a count that fits this machine"))
}
