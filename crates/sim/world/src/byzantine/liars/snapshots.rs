//! Lies in state transfer.

use synod_base::Bytes;
use synod_pbft::{PbftMessage, PbftSnapshot, PbftVote, Sequence, SnapshotOffer, View, VotePhase};

use super::plot::Plot;
use crate::byzantine::registers::Image;

/// What the liars do about one snapshot.
#[derive(Clone, Copy, PartialEq)]
enum Way {
    /// They offer a false state, and send it.
    Forge,
    /// They offer the true state, and never send it.
    Stall,
    /// They offer the true state, and send a false one.
    Swap,
    /// They send a byte at a time.
    Trickle,
}

fn way(plot: &Plot<'_, '_>, sequence: Sequence) -> Way {
    let ways = [Way::Forge, Way::Forge, Way::Stall, Way::Swap, Way::Trickle];
    ways[plot.choice(sequence.get(), ways.len() as u64) as usize]
}

/// Offers its newest snapshot without being asked.
pub(super) fn advertise(plot: &mut Plot<'_, '_>) {
    let newest = plot.host.disk.images().last();
    if let Some(offer) = newest.and_then(|image| offer(plot, image.snapshot.sequence))
        && let Some(to) = plot.victim()
    {
        plot.send(to, offer);
    }
}

pub(super) fn alter(plot: &Plot<'_, '_>, message: PbftMessage) -> Option<PbftMessage> {
    match message {
        PbftMessage::Chunk { sequence, offset, bytes: Some(bytes) } => {
            let bytes: Bytes = match way(plot, sequence) {
                Way::Forge | Way::Swap => {
                    forged(plot, sequence)?.file.get(offset as usize..)?.get(..bytes.len())?.into()
                }
                Way::Stall => return None,
                Way::Trickle => bytes.get(..1)?.into(),
            };
            Some(PbftMessage::Chunk { sequence, offset, bytes: Some(bytes) })
        }
        PbftMessage::Decisions(_) => None,
        PbftMessage::Offer(real) => offer(plot, real.snapshot.sequence),
        message => Some(message),
    }
}

fn offer(plot: &Plot<'_, '_>, sequence: Sequence) -> Option<PbftMessage> {
    let snapshot: PbftSnapshot = match way(plot, sequence) {
        Way::Forge => forged(plot, sequence)?.snapshot,
        _ => plot.host.disk.image(sequence)?.snapshot.clone(),
    };
    let vote = PbftVote {
        view: View::ZERO,
        ..plot.vote(VotePhase::State, sequence, snapshot.state_hash())
    };
    Some(PbftMessage::Offer(SnapshotOffer { snapshot, signed: plot.sign(vote) }))
}

/// The snapshot with another value in the last register.
fn forged(plot: &Plot<'_, '_>, sequence: Sequence) -> Option<Image> {
    let mut file = plot.host.disk.image(sequence)?.file.to_vec();
    *file.last_mut()? ^= 1;
    Image::new(sequence, file)
}
