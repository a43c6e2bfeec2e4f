//! Attacks on state transfer.

use synod_base::Bytes;
use synod_pbft::{PbftMessage, PbftSnapshot, PbftVote, Sequence, SnapshotOffer, View, VotePhase};

use super::liar_context::LiarContext;
use crate::byzantine::registers::SnapshotImage;

#[derive(Clone, Copy, PartialEq)]
enum SnapshotAttack {
    /// Offers a false state and sends it.
    Forge,
    /// Offers the true state and never sends it.
    Stall,
    /// Offers the true state and sends a false one.
    Swap,
    /// Sends one byte at a time.
    Trickle,
}

fn choose_attack(liar: &LiarContext<'_, '_>, sequence: Sequence) -> SnapshotAttack {
    let attacks = [
        SnapshotAttack::Forge,
        SnapshotAttack::Forge,
        SnapshotAttack::Stall,
        SnapshotAttack::Swap,
        SnapshotAttack::Trickle,
    ];
    attacks[liar.shared_choice(sequence.get(), attacks.len() as u64) as usize]
}

/// Sends an unsolicited offer of the liar's newest snapshot.
pub(super) fn advertise(liar: &mut LiarContext<'_, '_>) {
    let newest = liar.host.disk.images().last();
    if let Some(offer) = newest.and_then(|image| offer(liar, image.snapshot.sequence))
        && let Some(to) = liar.victim()
    {
        liar.send(to, offer);
    }
}

pub(super) fn alter(liar: &LiarContext<'_, '_>, message: PbftMessage) -> Option<PbftMessage> {
    match message {
        PbftMessage::Chunk { sequence, offset, bytes: Some(bytes) } => {
            let bytes: Bytes = match choose_attack(liar, sequence) {
                SnapshotAttack::Forge | SnapshotAttack::Swap => {
                    forged(liar, sequence)?.file.get(offset as usize..)?.get(..bytes.len())?.into()
                }
                SnapshotAttack::Stall => return None,
                SnapshotAttack::Trickle => bytes.get(..1)?.into(),
            };
            Some(PbftMessage::Chunk { sequence, offset, bytes: Some(bytes) })
        }
        PbftMessage::Decisions(_) => None,
        PbftMessage::Offer(real) => offer(liar, real.snapshot.sequence),
        message => Some(message),
    }
}

fn offer(liar: &LiarContext<'_, '_>, sequence: Sequence) -> Option<PbftMessage> {
    let snapshot: PbftSnapshot = match choose_attack(liar, sequence) {
        SnapshotAttack::Forge => forged(liar, sequence)?.snapshot,
        _ => liar.host.disk.image(sequence)?.snapshot.clone(),
    };
    let vote = PbftVote {
        view: View::ZERO,
        ..liar.vote(VotePhase::State, sequence, snapshot.state_hash())
    };
    Some(PbftMessage::Offer(SnapshotOffer { snapshot, signed: liar.sign(vote) }))
}

/// Returns the snapshot with its last register altered.
fn forged(liar: &LiarContext<'_, '_>, sequence: Sequence) -> Option<SnapshotImage> {
    let mut file = liar.host.disk.image(sequence)?.file.to_vec();
    *file.last_mut()? ^= 1;
    SnapshotImage::new(sequence, file)
}
