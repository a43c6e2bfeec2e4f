//! What is ordered: a batch of requests, and the time that the primary proposes for them (§4.6).

use alloc::sync::Arc;
use alloc::vec::Vec;

use synod_base::{Decode, DecodeError, Encode, Reader, Time, fields};

use crate::hash::Hash;
use crate::request::SignedRequest;
use crate::vote::QuorumCertificate;

/// Clones share their requests.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RequestBatch {
    time: Time,
    requests: Arc<Vec<SignedRequest>>,
    digest: Hash,
}

/// A batch with the commit votes of a quorum. It convinces a member that saw none of the voting.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct CommittedBatch {
    pub certificate: QuorumCertificate,
    pub batch: RequestBatch,
}

impl RequestBatch {
    #[must_use]
    pub fn new(time: Time, requests: Vec<SignedRequest>) -> Self {
        let parts: Vec<_> =
            requests.iter().map(|request| (request.digest(), request.signature())).collect();
        Self { time, requests: Arc::new(requests), digest: Hash::of("batch", &(time, parts)) }
    }

    /// The null request, which fills a gap in a new view (§4.4). It is the same on every member.
    #[must_use]
    pub fn null() -> Self {
        Self::new(Time::ZERO, Vec::new())
    }

    /// The primary's wall clock.
    #[must_use]
    pub fn time(&self) -> Time {
        self.time
    }

    #[must_use]
    pub fn requests(&self) -> &[SignedRequest] {
        &self.requests
    }

    #[must_use]
    pub fn digest(&self) -> Hash {
        self.digest
    }

    /// The encoded bytes of its requests.
    #[must_use]
    pub fn size(&self) -> usize {
        self.requests.iter().map(SignedRequest::size).sum()
    }
}

impl Encode for RequestBatch {
    fn encode(&self, out: &mut Vec<u8>) {
        self.time.encode(out);
        self.requests.encode(out);
    }
}

impl Decode for RequestBatch {
    fn decode(input: &mut Reader<'_>) -> Result<Self, DecodeError> {
        Ok(Self::new(Time::decode(input)?, Vec::decode(input)?))
    }
}

fields!(CommittedBatch { certificate, batch });
