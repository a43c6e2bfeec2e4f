//! Detects a PBFT member that was started on an empty directory with a key that has voted before.
//!
//! Such a member can contradict its forgotten votes. A peer's claim would prove nothing. The proof
//! is in the certificates that the member receives while it catches up: a valid signature of its
//! key that this process did not make.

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
    signed_hashes: Arc<Mutex<Option<BTreeSet<Hash>>>>,
}

impl TrackingSigner {
    pub(crate) fn new(key: SigningKey) -> Self {
        Self { key, signed_hashes: Arc::new(Mutex::new(Some(BTreeSet::new()))) }
    }

    pub(crate) fn stop_tracking(&self) {
        *self.lock_signed_hashes() = None;
    }

    /// Returns whether `message` proves that another process has voted with this key.
    pub(crate) fn proves_reuse(
        &self,
        cluster: Hash,
        local_member: MemberId,
        message: &PbftMessage,
    ) -> bool {
        let untracked_signature = |certificate: &QuorumCertificate| {
            let signed_hashes = self.lock_signed_hashes();
            let signed_hashes = signed_hashes.as_ref()?;
            let (_, signature) =
                *certificate.signatures.iter().find(|(signer_id, _)| *signer_id == local_member)?;
            let hash = certificate.vote.hash(cluster);
            (!signed_hashes.contains(&hash)).then(|| SignatureClaim {
                key: self.public_key(),
                hash,
                signature,
            })
        };
        // At most one signature per message is verified, since a peer can send many forged ones.
        let claim = match message {
            PbftMessage::Decisions(decisions) => decisions
                .iter()
                .rev()
                .find_map(|decision| untracked_signature(&decision.certificate)),
            PbftMessage::Handover(handover) => untracked_signature(&handover.certificate),
            PbftMessage::Stable(certificate) => untracked_signature(certificate),
            _ => None,
        };
        claim.is_some_and(|claim| self.verify(&claim))
    }

    fn lock_signed_hashes(&self) -> MutexGuard<'_, Option<BTreeSet<Hash>>> {
        self.signed_hashes.lock().unwrap_or_else(PoisonError::into_inner)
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
        let mut signed_hashes = self.lock_signed_hashes();
        match signed_hashes.as_mut() {
            Some(hashes) if hashes.len() < SIGNATURES_MAX => {
                hashes.insert(*hash);
            }
            _ => *signed_hashes = None,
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
        let (cluster, local_member) = (Hash([1; 32]), MemberId::new(1));
        let (epoch, view, sequence) = Default::default();
        let vote =
            PbftVote { phase: VotePhase::Checkpoint, epoch, view, sequence, digest: cluster };
        let signed_by = |signer: &dyn Signer| {
            let signatures = vec![(local_member, signer.sign(&vote.hash(cluster)))];
            PbftMessage::Stable(QuorumCertificate { vote, signatures })
        };
        let [key, other_key] = [(); 2].map(|()| SigningKey::generate().unwrap());
        let signer = TrackingSigner::new(key.clone());
        assert!(!signer.proves_reuse(cluster, local_member, &signed_by(&other_key)));
        assert!(signer.proves_reuse(cluster, local_member, &signed_by(&key)));
        assert!(!signer.proves_reuse(cluster, local_member, &signed_by(&signer)));
        signer.stop_tracking();
        assert!(!signer.proves_reuse(cluster, local_member, &signed_by(&key)));
    }
}
