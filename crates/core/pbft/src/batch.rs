//! The unit of ordering: a batch of requests with a timestamp proposed by the primary (§4.6).

use alloc::sync::Arc;
use alloc::vec::Vec;

use synod_base::{Decode, DecodeError, Encode, Reader, Time, fields};

use crate::hash::Hash;
use crate::request::SignedRequest;
use crate::vote::QuorumCertificate;

/// A batch of requests. Cheap to clone.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RequestBatch {
    time: Time,
    requests: Arc<Vec<SignedRequest>>,
    digest: Hash,
}

/// A batch with its commit certificate, which proves the decision to a member that missed the
/// voting.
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

    /// Returns the null request, which fills a gap in a new view (§4.4). It is the same on every
    /// member.
    #[must_use]
    pub fn null() -> Self {
        Self::new(Time::ZERO, Vec::new())
    }

    /// Returns the primary's wall-clock time at the proposal.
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

    /// Returns the encoded size of the requests in bytes.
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
