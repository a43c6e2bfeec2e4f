//! Canonical wire encoding of this crate's types, for remote implementations.
//!
//! Tags never change; a new variant gets a new tag.

use std::sync::Arc;
use std::time::Duration;

use synod_base::{Decode, DecodeError, Encode, LeaseId, MemberId, Reader};

use crate::{
    ClusterChangeError, Consistency, Error, LeaseStatus, MemberInfo, MemberStatus, NewMember,
    RecordSelector, RecordsRequest, RecordsResponse, StoreCapabilities, StoredRecord, WatchRequest,
};

impl Encode for Error {
    fn encode(&self, out: &mut Vec<u8>) {
        match self {
            Self::Busy => out.push(0),
            Self::Rejected(error) => {
                out.push(1);
                error.encode(out);
            }
            Self::Stopped { reason } => {
                out.push(2);
                reason.encode(out);
            }
            Self::TooLarge { len, max } => {
                out.push(3);
                (*len as u64).encode(out);
                (*max as u64).encode(out);
            }
            Self::TooStale { age } => {
                out.push(4);
                encode_duration(*age, out);
            }
            Self::Unknown { reason } => {
                out.push(5);
                reason.encode(out);
            }
            Self::Unreachable { reason } => {
                out.push(6);
                reason.encode(out);
            }
            Self::Unsupported { feature } => {
                out.push(7);
                feature.as_ref().encode(out);
            }
            Self::Denied { reason } => {
                out.push(8);
                reason.encode(out);
            }
        }
    }
}

impl Decode for Error {
    fn decode(input: &mut Reader<'_>) -> Result<Self, DecodeError> {
        let start = input.clone();
        Ok(match u8::decode(input)? {
            0 => Self::Busy,
            1 => Self::Rejected(Decode::decode(input)?),
            2 => Self::Stopped { reason: Decode::decode(input)? },
            3 => Self::TooLarge { len: decode_size(input)?, max: decode_size(input)? },
            4 => Self::TooStale { age: decode_duration(input)? },
            5 => Self::Unknown { reason: Decode::decode(input)? },
            6 => Self::Unreachable { reason: Decode::decode(input)? },
            7 => Self::Unsupported { feature: String::decode(input)?.into() },
            8 => Self::Denied { reason: Decode::decode(input)? },
            _ => return Err(start.error("an error's tag (0 to 8)")),
        })
    }
}

impl Encode for ClusterChangeError {
    fn encode(&self, out: &mut Vec<u8>) {
        let encode_with_id = |tag: u8, id: &MemberId, out: &mut Vec<u8>| {
            out.push(tag);
            id.encode(out);
        };
        match self {
            Self::Busy => out.push(0),
            Self::MemberExists(id) => encode_with_id(1, id, out),
            Self::MemberNotFound(id) => encode_with_id(2, id, out),
            Self::NotLearner(id) => encode_with_id(3, id, out),
            Self::NotLeader => out.push(4),
            Self::NotReady(id) => encode_with_id(5, id, out),
            Self::PeerUrlExists(url) => {
                out.push(6);
                url.encode(out);
            }
            Self::QuorumAtRisk => out.push(7),
            Self::Store(error) => {
                out.push(8);
                error.encode(out);
            }
            Self::TransferTimedOut(after) => {
                out.push(9);
                encode_duration(*after, out);
            }
            Self::TooManyLearners(count) => {
                out.push(10);
                (*count as u64).encode(out);
            }
            Self::InvalidUrl { url, reason } => {
                out.push(11);
                url.encode(out);
                reason.encode(out);
            }
        }
    }
}

impl Decode for ClusterChangeError {
    fn decode(input: &mut Reader<'_>) -> Result<Self, DecodeError> {
        let start = input.clone();
        Ok(match u8::decode(input)? {
            0 => Self::Busy,
            1 => Self::MemberExists(Decode::decode(input)?),
            2 => Self::MemberNotFound(Decode::decode(input)?),
            3 => Self::NotLearner(Decode::decode(input)?),
            4 => Self::NotLeader,
            5 => Self::NotReady(Decode::decode(input)?),
            6 => Self::PeerUrlExists(Decode::decode(input)?),
            7 => Self::QuorumAtRisk,
            8 => Self::Store(Decode::decode(input)?),
            9 => Self::TransferTimedOut(decode_duration(input)?),
            10 => Self::TooManyLearners(decode_size(input)?),
            11 => Self::InvalidUrl { url: Decode::decode(input)?, reason: Decode::decode(input)? },
            _ => return Err(start.error("a cluster change error's tag (0 to 11)")),
        })
    }
}

impl Encode for Consistency {
    fn encode(&self, out: &mut Vec<u8>) {
        match self {
            Self::Linearizable => out.push(0),
            Self::Serializable => out.push(1),
            Self::Bounded(age) => {
                out.push(2);
                encode_duration(*age, out);
            }
        }
    }
}

impl Decode for Consistency {
    fn decode(input: &mut Reader<'_>) -> Result<Self, DecodeError> {
        let start = input.clone();
        Ok(match u8::decode(input)? {
            0 => Self::Linearizable,
            1 => Self::Serializable,
            2 => Self::Bounded(decode_duration(input)?),
            _ => return Err(start.error("a consistency's tag (0 to 2)")),
        })
    }
}

impl Encode for StoreCapabilities {
    fn encode(&self, out: &mut Vec<u8>) {
        self.dense_revisions.encode(out);
        self.apply_suffix.encode(out);
        self.streams.encode(out);
        self.own_compaction.encode(out);
        self.bounded_reads.encode(out);
        self.sessions.encode(out);
        self.keyspaces.encode(out);
        self.detaching_leases.encode(out);
        (self.max_ops as u64).encode(out);
    }
}

impl Decode for StoreCapabilities {
    fn decode(input: &mut Reader<'_>) -> Result<Self, DecodeError> {
        Ok(Self {
            dense_revisions: Decode::decode(input)?,
            apply_suffix: Decode::decode(input)?,
            streams: Decode::decode(input)?,
            own_compaction: Decode::decode(input)?,
            bounded_reads: Decode::decode(input)?,
            sessions: Decode::decode(input)?,
            keyspaces: Decode::decode(input)?,
            detaching_leases: Decode::decode(input)?,
            max_ops: decode_size(input)?,
        })
    }
}

impl Encode for LeaseStatus {
    fn encode(&self, out: &mut Vec<u8>) {
        self.id.encode(out);
        encode_duration(self.ttl, out);
        encode_duration(self.remaining, out);
    }
}

impl Decode for LeaseStatus {
    fn decode(input: &mut Reader<'_>) -> Result<Self, DecodeError> {
        Ok(Self {
            id: LeaseId::decode(input)?,
            ttl: decode_duration(input)?,
            remaining: decode_duration(input)?,
        })
    }
}

impl Encode for WatchRequest {
    fn encode(&self, out: &mut Vec<u8>) {
        self.keyspace.encode(out);
        self.range.encode(out);
        self.from.encode(out);
    }
}

impl Decode for WatchRequest {
    fn decode(input: &mut Reader<'_>) -> Result<Self, DecodeError> {
        Ok(Self {
            keyspace: Decode::decode(input)?,
            range: Decode::decode(input)?,
            from: Decode::decode(input)?,
        })
    }
}

impl Encode for RecordsRequest {
    fn encode(&self, out: &mut Vec<u8>) {
        self.keyspace.encode(out);
        match &self.selector {
            RecordSelector::After(position) => (0_u8, *position).encode(out),
            RecordSelector::BackwardFrom(position) => (1_u8, *position).encode(out),
            RecordSelector::Last(stream) => (2_u8, stream.clone()).encode(out),
            RecordSelector::Stream { stream, after } => {
                (3_u8, (stream.clone(), *after)).encode(out);
            }
        }
        (self.bytes_max as u64).encode(out);
        encode_duration(self.wait, out);
    }
}

impl Decode for RecordsRequest {
    fn decode(input: &mut Reader<'_>) -> Result<Self, DecodeError> {
        let keyspace = Decode::decode(input)?;
        let start = input.clone();
        let selector = match u8::decode(input)? {
            0 => RecordSelector::After(Decode::decode(input)?),
            1 => RecordSelector::BackwardFrom(Decode::decode(input)?),
            2 => RecordSelector::Last(Decode::decode(input)?),
            3 => RecordSelector::Stream {
                stream: Decode::decode(input)?,
                after: Decode::decode(input)?,
            },
            _ => return Err(start.error("a record selector's tag (0 to 3)")),
        };
        Ok(Self {
            keyspace,
            selector,
            bytes_max: decode_size(input)?,
            wait: decode_duration(input)?,
        })
    }
}

/// Records use their on-disk encoding.
impl Encode for RecordsResponse {
    fn encode(&self, out: &mut Vec<u8>) {
        self.next.encode(out);
        self.revision.encode(out);
        u32::try_from(self.records.len()).expect("a page has few records").encode(out);
        for record in &self.records {
            record.keyspace.encode(out);
            let mut bytes = Vec::new();
            StoredRecord::encode(record, &mut bytes);
            bytes.encode(out);
        }
    }
}

impl Decode for RecordsResponse {
    fn decode(input: &mut Reader<'_>) -> Result<Self, DecodeError> {
        let next = Decode::decode(input)?;
        let revision = Decode::decode(input)?;
        let count = u32::decode(input)?;
        let mut records = Vec::new();
        for _ in 0..count {
            let keyspace = Decode::decode(input)?;
            let start = input.clone();
            let record = StoredRecord::decode(keyspace, input.byte_string()?);
            records.push(Arc::new(record.map_err(|error| start.error(error.expected))?));
        }
        Ok(Self { records, next, revision })
    }
}

impl Encode for MemberStatus {
    fn encode(&self, out: &mut Vec<u8>) {
        self.cluster.encode(out);
        self.id.encode(out);
        self.leader.encode(out);
        self.term.encode(out);
        self.committed.encode(out);
        self.applied.encode(out);
        self.digest.encode(out);
        self.is_learner.encode(out);
        self.feature_level.encode(out);
    }
}

impl Decode for MemberStatus {
    fn decode(input: &mut Reader<'_>) -> Result<Self, DecodeError> {
        Ok(Self {
            cluster: Decode::decode(input)?,
            id: Decode::decode(input)?,
            leader: Decode::decode(input)?,
            term: Decode::decode(input)?,
            committed: Decode::decode(input)?,
            applied: Decode::decode(input)?,
            digest: Decode::decode(input)?,
            is_learner: Decode::decode(input)?,
            feature_level: Decode::decode(input)?,
        })
    }
}

impl Encode for MemberInfo {
    fn encode(&self, out: &mut Vec<u8>) {
        self.id.encode(out);
        self.name.encode(out);
        self.peer_urls.encode(out);
        self.client_urls.encode(out);
        self.is_learner.encode(out);
    }
}

impl Decode for MemberInfo {
    fn decode(input: &mut Reader<'_>) -> Result<Self, DecodeError> {
        Ok(Self {
            id: Decode::decode(input)?,
            name: Decode::decode(input)?,
            peer_urls: Decode::decode(input)?,
            client_urls: Decode::decode(input)?,
            is_learner: Decode::decode(input)?,
        })
    }
}

impl Encode for NewMember {
    fn encode(&self, out: &mut Vec<u8>) {
        self.peer_urls.encode(out);
        self.is_learner.encode(out);
    }
}

impl Decode for NewMember {
    fn decode(input: &mut Reader<'_>) -> Result<Self, DecodeError> {
        Ok(Self { peer_urls: Decode::decode(input)?, is_learner: Decode::decode(input)? })
    }
}

/// Encodes nanoseconds as a `u64`, which fits the longest lease.
fn encode_duration(duration: Duration, out: &mut Vec<u8>) {
    u64::try_from(duration.as_nanos()).unwrap_or(u64::MAX).encode(out);
}

fn decode_duration(input: &mut Reader<'_>) -> Result<Duration, DecodeError> {
    u64::decode(input).map(Duration::from_nanos)
}

fn decode_size(input: &mut Reader<'_>) -> Result<usize, DecodeError> {
    let start = input.clone();
    usize::try_from(u64::decode(input)?).map_err(|_| start.error("a count that fits this machine"))
}

#[cfg(test)]
mod tests;
