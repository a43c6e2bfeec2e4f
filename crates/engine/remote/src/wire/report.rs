//! The public status report of a PBFT member.

use std::time::Duration;

use synod_base::{Decode, DecodeError, Encode, Reader};
use synod_pbft::{Epoch, EpochChain, Handover, Hash, PbftOverview, PeerOverview};

/// A member's self-reported status. Only its certificates, evidence and handovers can be verified.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PbftMemberReport {
    /// The cluster's identity: the digest of its initial member list.
    pub cluster: Hash,
    pub overview: PbftOverview,
    /// One page of handovers, starting at the requested epoch. Each proves that an epoch has ended
    /// and lists the next epoch's members.
    pub handovers: Vec<Handover>,
}

impl PbftMemberReport {
    /// The page size, since each handover contains a whole member list. A client that gets a full
    /// page requests the next one.
    pub const HANDOVERS_MAX: usize = 16;

    /// Creates the report for a client that knows the epochs up to `known_epoch`.
    #[must_use]
    pub fn new(overview: PbftOverview, epochs: &EpochChain, known_epoch: Epoch) -> Self {
        let handovers = epochs.handovers_from(known_epoch).iter().take(Self::HANDOVERS_MAX);
        Self { cluster: epochs.first().cluster, overview, handovers: handovers.cloned().collect() }
    }
}

impl Encode for PbftMemberReport {
    fn encode(&self, out: &mut Vec<u8>) {
        self.cluster.encode(out);
        encode_overview(&self.overview, out);
        self.handovers.encode(out);
    }
}

impl Decode for PbftMemberReport {
    fn decode(input: &mut Reader<'_>) -> Result<Self, DecodeError> {
        Ok(Self {
            cluster: Decode::decode(input)?,
            overview: decode_overview(input)?,
            handovers: Decode::decode(input)?,
        })
    }
}

fn encode_overview(overview: &PbftOverview, out: &mut Vec<u8>) {
    overview.id.encode(out);
    overview.is_voter.encode(out);
    overview.status.encode(out);
    overview.primary.encode(out);
    overview.time.encode(out);
    overview.wall.encode(out);
    nanos(overview.timeout).encode(out);
    (overview.pending as u64).encode(out);
    overview.stable.encode(out);
    overview.committed.encode(out);
    overview.endorsements.encode(out);
    overview.evidence.encode(out);
    let peers = overview.peers.iter().map(|it| ((it.id, it.status), nanos(it.silent_for)));
    peers.collect::<Vec<_>>().encode(out);
}

fn decode_overview(input: &mut Reader<'_>) -> Result<PbftOverview, DecodeError> {
    let peer = |((id, status), silent_for)| PeerOverview {
        id,
        status,
        silent_for: Duration::from_nanos(silent_for),
    };
    Ok(PbftOverview {
        id: Decode::decode(input)?,
        is_voter: Decode::decode(input)?,
        status: Decode::decode(input)?,
        primary: Decode::decode(input)?,
        time: Decode::decode(input)?,
        wall: Decode::decode(input)?,
        timeout: Duration::from_nanos(Decode::decode(input)?),
        pending: usize::try_from(u64::decode(input)?).unwrap_or(usize::MAX),
        stable: Decode::decode(input)?,
        committed: Decode::decode(input)?,
        endorsements: Decode::decode(input)?,
        evidence: Decode::decode(input)?,
        peers: Vec::decode(input)?.into_iter().map(peer).collect(),
    })
}

fn nanos(duration: Duration) -> u64 {
    u64::try_from(duration.as_nanos()).unwrap_or(u64::MAX)
}
