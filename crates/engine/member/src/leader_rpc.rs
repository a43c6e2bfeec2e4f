//! The requests that members forward to the leader, and their wire format.
//!
//! Only the leader tracks lease expiry and changes the membership.

use std::time::Duration;

use synod_base::{Decode, DecodeError, Encode, LeaseId, MemberId, Reader, decode_all};
use synod_store::{ClusterChangeError, Error, LeaseStatus, MemberInfo, NewMember};

/// The version of the wire format.
const VERSION: u8 = 1;

/// A request that only the leader can execute.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum LeaderRequest {
    AddMember(NewMember),
    LeaseKeepAlive(LeaseId),
    LeaseStatus(LeaseId),
    PromoteMember(MemberId),
    RemoveMember(MemberId),
    /// Transfers leadership.
    Transfer(Option<MemberId>),
    UpdateMember(MemberId, Vec<String>),
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum LeaderResponse {
    Done,
    Lease(LeaseStatus),
    Member(MemberInfo),
    Transferred(MemberId),
}

impl LeaderRequest {
    pub(crate) fn is_idempotent(&self) -> bool {
        matches!(self, Self::LeaseKeepAlive(_) | Self::LeaseStatus(_))
    }

    pub(crate) fn to_bytes(&self) -> Vec<u8> {
        let mut out = vec![VERSION];
        match self {
            Self::AddMember(NewMember { peer_urls, is_learner }) => {
                out.push(1);
                peer_urls.encode(&mut out);
                is_learner.encode(&mut out);
            }
            Self::LeaseKeepAlive(lease) => {
                out.push(2);
                lease.encode(&mut out);
            }
            Self::LeaseStatus(lease) => {
                out.push(3);
                lease.encode(&mut out);
            }
            Self::PromoteMember(member) => {
                out.push(4);
                member.encode(&mut out);
            }
            Self::RemoveMember(member) => {
                out.push(5);
                member.encode(&mut out);
            }
            Self::Transfer(to) => {
                out.push(6);
                to.encode(&mut out);
            }
            Self::UpdateMember(member, peer_urls) => {
                out.push(7);
                member.encode(&mut out);
                peer_urls.encode(&mut out);
            }
        }
        out
    }

    pub(crate) fn from_bytes(bytes: &[u8]) -> Result<Self, DecodeError> {
        decode_all(bytes)
    }
}

impl Decode for LeaderRequest {
    fn decode(input: &mut Reader<'_>) -> Result<Self, DecodeError> {
        check_version(input)?;
        let start = input.clone();
        Ok(match u8::decode(input)? {
            1 => Self::AddMember(NewMember {
                peer_urls: Decode::decode(input)?,
                is_learner: Decode::decode(input)?,
            }),
            2 => Self::LeaseKeepAlive(Decode::decode(input)?),
            3 => Self::LeaseStatus(Decode::decode(input)?),
            4 => Self::PromoteMember(Decode::decode(input)?),
            5 => Self::RemoveMember(Decode::decode(input)?),
            6 => Self::Transfer(Decode::decode(input)?),
            7 => Self::UpdateMember(Decode::decode(input)?, Decode::decode(input)?),
            _ => return Err(start.error("a request type (1 to 7)")),
        })
    }
}

pub(crate) fn encode_result(result: &Result<LeaderResponse, ClusterChangeError>) -> Vec<u8> {
    let mut out = vec![VERSION];
    match result {
        Ok(response) => {
            out.push(0);
            encode_response(response, &mut out);
        }
        Err(error) => {
            out.push(1);
            encode_error(error, &mut out);
        }
    }
    out
}

pub(crate) fn decode_result(
    bytes: &[u8],
) -> Result<Result<LeaderResponse, ClusterChangeError>, DecodeError> {
    let mut input = Reader::new(bytes);
    check_version(&mut input)?;
    let is_error = bool::decode(&mut input)?;
    let result =
        if is_error { Err(decode_error(&mut input)?) } else { Ok(decode_response(&mut input)?) };
    input.finish()?;
    Ok(result)
}

fn check_version(input: &mut Reader<'_>) -> Result<(), DecodeError> {
    let start = input.clone();
    if u8::decode(input)? == VERSION { Ok(()) } else { Err(start.error("version 1")) }
}

fn encode_response(response: &LeaderResponse, out: &mut Vec<u8>) {
    match response {
        LeaderResponse::Done => out.push(1),
        LeaderResponse::Lease(LeaseStatus { id, ttl, remaining }) => {
            out.push(2);
            id.encode(out);
            nanos(*ttl).encode(out);
            nanos(*remaining).encode(out);
        }
        LeaderResponse::Member(member) => {
            out.push(3);
            member.id.encode(out);
            member.name.encode(out);
            member.peer_urls.encode(out);
            member.client_urls.encode(out);
            member.is_learner.encode(out);
        }
        LeaderResponse::Transferred(to) => {
            out.push(4);
            to.encode(out);
        }
    }
}

fn decode_response(input: &mut Reader<'_>) -> Result<LeaderResponse, DecodeError> {
    let start = input.clone();
    Ok(match u8::decode(input)? {
        1 => LeaderResponse::Done,
        2 => LeaderResponse::Lease(LeaseStatus {
            id: Decode::decode(input)?,
            ttl: Duration::from_nanos(Decode::decode(input)?),
            remaining: Duration::from_nanos(Decode::decode(input)?),
        }),
        3 => LeaderResponse::Member(MemberInfo {
            id: Decode::decode(input)?,
            name: Decode::decode(input)?,
            peer_urls: Decode::decode(input)?,
            client_urls: Decode::decode(input)?,
            is_learner: Decode::decode(input)?,
        }),
        4 => LeaderResponse::Transferred(Decode::decode(input)?),
        _ => return Err(start.error("a response type (1 to 4)")),
    })
}

/// Converts to nanoseconds. Leases may last centuries, but this saturates only after 584 years.
fn nanos(duration: Duration) -> u64 {
    u64::try_from(duration.as_nanos()).unwrap_or(u64::MAX)
}

fn encode_error(error: &ClusterChangeError, out: &mut Vec<u8>) {
    let encode_with_member = |kind: u8, member: &MemberId, out: &mut Vec<u8>| {
        out.push(kind);
        member.encode(out);
    };
    match error {
        ClusterChangeError::Busy | ClusterChangeError::Store(Error::Busy) => out.push(1),
        ClusterChangeError::InvalidUrl { url, reason } => {
            out.push(2);
            url.encode(out);
            reason.encode(out);
        }
        ClusterChangeError::MemberExists(id) => encode_with_member(3, id, out),
        ClusterChangeError::MemberNotFound(id) => encode_with_member(4, id, out),
        ClusterChangeError::NotLearner(id) => encode_with_member(5, id, out),
        ClusterChangeError::NotReady(id) => encode_with_member(7, id, out),
        ClusterChangeError::PeerUrlExists(url) => {
            out.push(8);
            url.encode(out);
        }
        ClusterChangeError::QuorumAtRisk => out.push(9),
        ClusterChangeError::Store(Error::Rejected(rejection)) => {
            out.push(10);
            rejection.encode(out);
        }
        ClusterChangeError::TransferTimedOut(after) => {
            out.push(11);
            nanos(*after).encode(out);
        }
        ClusterChangeError::TooManyLearners(count) => {
            out.push(12);
            (*count as u64).encode(out);
        }
        // A stopped member did not execute the request, so the caller can retry with the next
        // leader.
        ClusterChangeError::NotLeader | ClusterChangeError::Store(Error::Stopped { .. }) => {
            out.push(6);
        }
        ClusterChangeError::Store(Error::Unknown { reason }) => {
            out.push(13);
            reason.encode(out);
        }
        other => {
            out.push(13);
            other.to_string().encode(out);
        }
    }
}

fn decode_error(input: &mut Reader<'_>) -> Result<ClusterChangeError, DecodeError> {
    let start = input.clone();
    Ok(match u8::decode(input)? {
        1 => ClusterChangeError::Busy,
        2 => ClusterChangeError::InvalidUrl {
            url: Decode::decode(input)?,
            reason: Decode::decode(input)?,
        },
        3 => ClusterChangeError::MemberExists(Decode::decode(input)?),
        4 => ClusterChangeError::MemberNotFound(Decode::decode(input)?),
        5 => ClusterChangeError::NotLearner(Decode::decode(input)?),
        6 => ClusterChangeError::NotLeader,
        7 => ClusterChangeError::NotReady(Decode::decode(input)?),
        8 => ClusterChangeError::PeerUrlExists(Decode::decode(input)?),
        9 => ClusterChangeError::QuorumAtRisk,
        10 => ClusterChangeError::Store(Error::Rejected(Decode::decode(input)?)),
        11 => ClusterChangeError::TransferTimedOut(Duration::from_nanos(Decode::decode(input)?)),
        12 => {
            let count = u64::decode(input)?;
            ClusterChangeError::TooManyLearners(usize::try_from(count).unwrap_or(usize::MAX))
        }
        13 => ClusterChangeError::Store(Error::Unknown { reason: Decode::decode(input)? }),
        _ => return Err(start.error("an error type (1 to 13)")),
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn requests_match_golden_bytes() {
        let id = MemberId::new(0x0102);
        let new = NewMember { peer_urls: vec!["ab".into()], is_learner: true };
        let golden: [(LeaderRequest, &[u8]); 7] = [
            (LeaderRequest::AddMember(new), &[1, 1, 1, 0, 0, 0, 2, 0, 0, 0, b'a', b'b', 1]),
            (LeaderRequest::LeaseKeepAlive(LeaseId::new(7)), &[1, 2, 7, 0, 0, 0, 0, 0, 0, 0]),
            (LeaderRequest::LeaseStatus(LeaseId::new(7)), &[1, 3, 7, 0, 0, 0, 0, 0, 0, 0]),
            (LeaderRequest::PromoteMember(id), &[1, 4, 2, 1, 0, 0, 0, 0, 0, 0]),
            (LeaderRequest::RemoveMember(id), &[1, 5, 2, 1, 0, 0, 0, 0, 0, 0]),
            (LeaderRequest::Transfer(None), &[1, 6, 0]),
            (LeaderRequest::UpdateMember(id, vec![]), &[1, 7, 2, 1, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0]),
        ];
        for (request, bytes) in golden {
            assert_eq!(request.to_bytes(), bytes);
            assert_eq!(LeaderRequest::from_bytes(bytes), Ok(request));
            assert!(LeaderRequest::from_bytes(&bytes[..bytes.len() - 1]).is_err());
        }
        assert!(LeaderRequest::from_bytes(&[2, 6, 0]).is_err(), "unsupported version");
    }

    #[test]
    fn responses_round_trip() {
        let id = MemberId::new(3);
        let lease = LeaseStatus {
            id: LeaseId::new(9),
            ttl: Duration::from_secs(60),
            remaining: Duration::from_millis(5),
        };
        let member = MemberInfo {
            id,
            name: "n3".into(),
            peer_urls: vec!["http://a:1".into()],
            client_urls: vec!["http://a:2".into()],
            is_learner: true,
        };
        for reply in [
            LeaderResponse::Done,
            LeaderResponse::Lease(lease),
            LeaderResponse::Member(member),
            LeaderResponse::Transferred(id),
        ] {
            let decoded =
                decode_result(&encode_result(&Ok(reply.clone()))).expect("decode response");
            assert_eq!(decoded.expect("a reply"), reply);
        }
        let not_found = synod_keyspace::Error::LeaseNotFound(LeaseId::new(9));
        for error in [
            ClusterChangeError::Busy,
            ClusterChangeError::InvalidUrl { url: "x".into(), reason: "y".into() },
            ClusterChangeError::MemberExists(id),
            ClusterChangeError::MemberNotFound(id),
            ClusterChangeError::NotLeader,
            ClusterChangeError::NotLearner(id),
            ClusterChangeError::NotReady(id),
            ClusterChangeError::PeerUrlExists("http://a:1".into()),
            ClusterChangeError::QuorumAtRisk,
            ClusterChangeError::Store(Error::Rejected(not_found)),
            ClusterChangeError::TransferTimedOut(Duration::from_secs(1)),
            ClusterChangeError::TooManyLearners(1),
        ] {
            let decoded =
                decode_result(&encode_result(&Err(error.clone()))).expect("decode response");
            assert_eq!(decoded.expect_err("an error").to_string(), error.to_string());
        }
        let unknown = ClusterChangeError::Store(Error::Unknown { reason: "cut off".into() });
        let decoded = decode_result(&encode_result(&Err(unknown))).expect("decode response");
        assert!(
            matches!(&decoded, Err(ClusterChangeError::Store(Error::Unknown { reason })) if reason == "cut off"),
            "{decoded:?}"
        );
    }
}
