//! Signed client requests: ⟨REQUEST, o, t, c⟩ (§4.1).
//!
//! In the paper, a client has one request in flight and uses increasing timestamps. Here that
//! applies to each *session* of a key, so that several programs can share a key. A request may
//! contain many commands, so a busy client batches them while it waits and signs once.

use alloc::sync::Arc;
use alloc::vec::Vec;

use synod_base::{
    Bytes, Decode, DecodeError, Encode, Reader, Time, encode_to_vec, fields, variants,
};

use crate::hash::{Hash, Hasher};
use crate::keys::{PublicKey, Signature, SignatureClaim, Signer};
use crate::numbers::Epoch;
use crate::roster::Roster;

/// A request with a signature, which may not have been verified. Cheap to clone.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SignedRequest(Arc<RequestInner>);

#[derive(Debug, PartialEq, Eq)]
struct RequestInner {
    content: RequestContent,
    signature: Signature,
    digest: Hash,
    size: usize,
}

#[derive(Debug, PartialEq, Eq)]
struct RequestContent {
    client: PublicKey,
    session: u64,
    timestamp: Time,
    operation: PbftOperation,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum PbftOperation {
    /// Commands for the state machine, executed in order. An empty list only advances the agreed
    /// time and serves as a barrier: a member that executes it has caught up.
    Commands(Vec<Bytes>),
    /// A member's approval of `roster` as the successor to the roster of `epoch`.
    Endorse { epoch: Epoch, roster: Roster },
}

impl SignedRequest {
    /// Creates a signed request. `session` is a random id of the client process. `timestamp` is its
    /// wall-clock time and must increase within the session.
    #[must_use]
    pub fn sign(
        signer: &dyn Signer,
        cluster: Hash,
        session: u64,
        timestamp: Time,
        operation: PbftOperation,
    ) -> Self {
        let content = RequestContent { client: signer.public_key(), session, timestamp, operation };
        Self::new(content, |digest| signer.sign(&signed_hash(cluster, digest)))
    }

    fn new(content: RequestContent, signature: impl FnOnce(Hash) -> Signature) -> Self {
        let bytes = encode_to_vec(&content);
        let mut hasher = Hasher::new("request");
        hasher.update(&bytes);
        let digest = hasher.finish();
        let size = bytes.len() + size_of::<Signature>();
        Self(Arc::new(RequestInner { content, signature: signature(digest), digest, size }))
    }

    #[must_use]
    pub fn client(&self) -> PublicKey {
        self.0.content.client
    }

    #[must_use]
    pub fn session(&self) -> u64 {
        self.0.content.session
    }

    #[must_use]
    pub fn timestamp(&self) -> Time {
        self.0.content.timestamp
    }

    #[must_use]
    pub fn operation(&self) -> &PbftOperation {
        &self.0.content.operation
    }

    /// Returns the digest of everything but the signature.
    #[must_use]
    pub fn digest(&self) -> Hash {
        self.0.digest
    }

    /// Returns the encoded size in bytes.
    #[must_use]
    pub fn size(&self) -> usize {
        self.0.size
    }

    /// Returns the signature to verify, bound to `cluster`.
    #[must_use]
    pub fn claim(&self, cluster: Hash) -> SignatureClaim {
        let hash = signed_hash(cluster, self.digest());
        SignatureClaim { key: self.client(), hash, signature: self.signature() }
    }

    #[must_use]
    pub fn signature(&self) -> Signature {
        self.0.signature
    }
}

fn signed_hash(cluster: Hash, digest: Hash) -> Hash {
    Hash::of("signed request", &(cluster, digest))
}

fields!(RequestContent { client, session, timestamp, operation });
variants!(PbftOperation, "an operation" { 0 => Commands(commands), 1 => Endorse { epoch, roster } });

impl Encode for SignedRequest {
    fn encode(&self, out: &mut Vec<u8>) {
        self.0.content.encode(out);
        self.0.signature.encode(out);
    }
}

impl Decode for SignedRequest {
    fn decode(input: &mut Reader<'_>) -> Result<Self, DecodeError> {
        let (content, signature) = Decode::decode(input)?;
        Ok(Self::new(content, |_| signature))
    }
}
