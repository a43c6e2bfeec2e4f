//! Detects a member that was started on an empty directory with a key that has voted before.
//!
//! Such a member can contradict its forgotten votes. A peer's claim would prove nothing, but the certificates that the
//! member receives while it catches up do: a valid signature of its key that this process did not make.

use std::collections::BTreeSet;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use synod_base::MemberId;
use synod_crypto::ed25519::SigningKey;
use synod_pbft::{
    Hash, PbftMessage, PublicKey, QuorumCertificate, Signature, SignatureClaim, Signer, Verifier,
};

/// Detection ends after this many signatures, which bounds its memory.
const SIGNATURES_MAX: usize = 4096;

/// A signer that remembers its first signatures. Clones share them.
#[derive(Clone, Debug)]
pub(crate) struct TrackingSigner {
    key: SigningKey,
    /// `None` once detection has ended.
    signed: Arc<Mutex<Option<BTreeSet<Hash>>>>,
}

impl TrackingSigner {
    pub(crate) fn new(key: SigningKey) -> Self {
        Self { key, signed: Arc::new(Mutex::new(Some(BTreeSet::new()))) }
    }

    pub(crate) fn stop_tracking(&self) {
        *self.signed() = None;
    }

    /// Returns whether `message` proves that another process has voted with this key.
    pub(crate) fn proves_reuse(&self, cluster: Hash, own: MemberId, message: &PbftMessage) -> bool {
        let untracked = |certificate: &QuorumCertificate| {
            let signed = self.signed();
            let signed = signed.as_ref()?;
            let (_, signature) = *certificate.signatures.iter().find(|(by, _)| *by == own)?;
            let hash = certificate.vote.hash(cluster);
            (!signed.contains(&hash)).then(|| SignatureClaim {
                key: self.public_key(),
                hash,
                signature,
            })
        };
        // At most one signature per message is verified, since a peer can send many forged ones.
        let claim = match message {
            PbftMessage::Decisions(all) => {
                all.iter().rev().find_map(|it| untracked(&it.certificate))
            }
            PbftMessage::Handover(handover) => untracked(&handover.certificate),
            PbftMessage::Stable(certificate) => untracked(certificate),
            _ => None,
        };
        claim.is_some_and(|claim| self.verify(&claim))
    }

    fn signed(&self) -> MutexGuard<'_, Option<BTreeSet<Hash>>> {
        self.signed.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Verifier for TrackingSigner {
    fn verify(&self, claim: &SignatureClaim) -> bool {
        self.key.verify(claim)
    }

    fn verify_all(&self, claims: &[SignatureClaim]) -> bool {
        self.key.verify_all(claims)
    }
}

impl Signer for TrackingSigner {
    fn public_key(&self) -> PublicKey {
        Signer::public_key(&self.key)
    }

    fn sign(&self, hash: &Hash) -> Signature {
        let mut signed = self.signed();
        match signed.as_mut() {
            Some(hashes) if hashes.len() < SIGNATURES_MAX => {
                hashes.insert(*hash);
            }
            _ => *signed = None,
        }
        Signer::sign(&self.key, hash)
    }
}

#[cfg(test)]
mod tests {
    use synod_pbft::{PbftVote, VotePhase};

    use super::*;

    #[test]
    fn only_a_valid_signature_from_another_process_proves_reuse() {
        let (cluster, own) = (Hash([1; 32]), MemberId::new(1));
        let (epoch, view, sequence) = Default::default();
        let vote =
            PbftVote { phase: VotePhase::Checkpoint, epoch, view, sequence, digest: cluster };
        let signed_by = |signer: &dyn Signer| {
            let signatures = vec![(own, signer.sign(&vote.hash(cluster)))];
            PbftMessage::Stable(QuorumCertificate { vote, signatures })
        };
        let [key, other_key] = [(); 2].map(|()| SigningKey::generate().unwrap());
        let signer = TrackingSigner::new(key.clone());
        assert!(!signer.proves_reuse(cluster, own, &signed_by(&other_key)));
        assert!(signer.proves_reuse(cluster, own, &signed_by(&key)));
        assert!(!signer.proves_reuse(cluster, own, &signed_by(&signer)));
        signer.stop_tracking();
        assert!(!signer.proves_reuse(cluster, own, &signed_by(&key)));
    }
}
