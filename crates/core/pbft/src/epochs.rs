//! The chain of rosters, from the founding one to the current one. The paper has a fixed
//! membership.
//!
//! The batch in which a new roster gets its last endorsement ends the epoch and is a checkpoint.
//! That checkpoint's digest covers the new roster, so its certificate proves that the old members
//! approved their successors. The first roster thus suffices to verify every later one, even
//! offline.
//!
//! The old members may have ordered batches beyond that checkpoint. These batches are never
//! executed, and their requests are ordered again.

use alloc::vec;
use alloc::vec::Vec;

use synod_base::fields;

use crate::committee::Committee;
use crate::hash::Hash;
use crate::keys::Verifier;
use crate::numbers::{Epoch, Sequence};
use crate::roster::Roster;
use crate::vote::{QuorumCertificate, VotePhase};

/// All known epochs, linked by verified handovers.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct EpochChain {
    committees: Vec<Committee>,
    handovers: Vec<Handover>,
}

/// Proof that an epoch has ended, with the roster of the next epoch.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Handover {
    /// The epoch's last checkpoint.
    pub certificate: QuorumCertificate,
    /// The ledger's digest at that checkpoint.
    pub ledger: Hash,
    pub roster: Roster,
}

impl EpochChain {
    #[must_use]
    pub fn new(founders: Roster) -> Self {
        let (cluster, epoch, start) = (founders.digest(), Epoch::ZERO, Sequence::ZERO);
        let first = Committee { cluster, epoch, start, roster: founders };
        Self { committees: vec![first], handovers: Vec::new() }
    }

    #[must_use]
    pub fn first(&self) -> &Committee {
        &self.committees[0]
    }

    #[must_use]
    pub fn current(&self) -> &Committee {
        self.committees.last().expect("the first epoch always exists")
    }

    #[must_use]
    pub fn get(&self, epoch: Epoch) -> Option<&Committee> {
        self.committees.get(usize::try_from(epoch.get()).ok()?)
    }

    /// Returns the committee that orders `sequence`, judging by the known handovers.
    #[must_use]
    pub fn committee_for(&self, sequence: Sequence) -> &Committee {
        let found = self.committees.iter().rfind(|committee| committee.start < sequence);
        found.unwrap_or(self.first())
    }

    /// Returns the handovers that end `epoch` and all later epochs.
    #[must_use]
    pub fn handovers_from(&self, epoch: Epoch) -> &[Handover] {
        let first = usize::try_from(epoch.get()).ok();
        first.and_then(|first| self.handovers.get(first..)).unwrap_or_default()
    }

    /// Starts the next epoch if `handover` validly ends the current one. Returns whether it did.
    pub fn extend(&mut self, verifier: &dyn Verifier, handover: &Handover) -> bool {
        let (current, vote) = (self.current(), handover.certificate.vote);
        let is_valid = vote.digest == checkpoint_digest(handover.ledger, Some(&handover.roster))
            && current.is_certified(verifier, VotePhase::Checkpoint, &handover.certificate);
        if is_valid {
            self.committees.push(Committee {
                cluster: current.cluster,
                epoch: current.epoch.next(),
                start: vote.sequence,
                roster: handover.roster.clone(),
            });
            self.handovers.push(handover.clone());
        }
        is_valid
    }
}

/// Returns the digest that a checkpoint vote signs. `next` is the new roster if the checkpoint ends
/// the epoch.
pub(crate) fn checkpoint_digest(ledger: Hash, next: Option<&Roster>) -> Hash {
    Hash::of("checkpoint", &(ledger, next.map(Roster::digest)))
}

fields!(Handover { certificate, ledger, roster });
