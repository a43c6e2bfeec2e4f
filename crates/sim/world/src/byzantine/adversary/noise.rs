//! Untargeted attacks: floods, replays, corrupt bytes and false statuses.

use synod_base::{decode_all, encode_to_vec};
use synod_pbft::{
    Epoch, Hash, PbftMessage, PbftStatus, PbftVote, Sequence, View, ViewChange, VotePhase,
};

use super::liar_context::LiarContext;

/// Sends the first honest member messages that it might buffer, or that request large replies.
pub(super) fn flood(liar: &mut LiarContext<'_, '_>) {
    let Some(to) = liar.honest().first().copied() else { return };
    let status = liar.pbft.status();
    let mut far = || 1 + (liar.rng.next_u64() >> liar.rng.below(64)) / 2;
    let (sequence, view) = (status.stable.plus(far()), status.view.plus(far()));
    let vote = |phase| PbftVote { view, ..liar.vote(phase, sequence, Hash::ZERO) };
    let prepare = liar.sign(vote(VotePhase::Prepare));
    let signed = liar.sign(ViewChange::vote(liar.committee, view, None, &[]));
    let messages = [
        PbftMessage::Prepare { signed: prepare, proposal: prepare.signature },
        PbftMessage::Commit(liar.sign(vote(VotePhase::Commit))),
        PbftMessage::Checkpoint(liar.sign(vote(VotePhase::Checkpoint))),
        PbftMessage::ViewChange(ViewChange { signed, stable: None, prepared: Vec::new() }),
        PbftMessage::FetchDecisions { after: status.stable },
        PbftMessage::FetchChunk { sequence: status.stable, offset: sequence.get() },
    ];
    messages.into_iter().for_each(|message| liar.send(to, message));
}

pub(super) fn replay(liar: &mut LiarContext<'_, '_>) {
    for is_rare in [false, true] {
        let from = if is_rare { &liar.coalition.rare } else { &liar.coalition.common };
        let message = from.get(liar.rng.below(from.len().max(1) as u64) as usize).cloned();
        if let (Some(message), Some(to)) = (message, liar.victim()) {
            liar.send(to, message);
        }
    }
}

/// Corrupts a byte in a quarter of the messages. Drops a message that no longer decodes.
pub(super) fn garble(liar: &mut LiarContext<'_, '_>, message: PbftMessage) -> Option<PbftMessage> {
    if !liar.rng.chance(250_000) {
        return Some(message);
    }
    let mut bytes = encode_to_vec(&message);
    let index = liar.rng.below(bytes.len() as u64) as usize;
    bytes[index] ^= 1 + liar.rng.below(255) as u8;
    decode_all(&bytes).ok()
}

pub(super) fn falsify_status(liar: &mut LiarContext<'_, '_>, status: PbftStatus) -> PbftStatus {
    let rng = &mut *liar.rng;
    let mut claim = |truth: u64| match rng.below(8) {
        0 => 0,
        1 => truth.saturating_add(1),
        2 => truth.saturating_add(100),
        3 => u64::MAX,
        _ => truth,
    };
    PbftStatus {
        epoch: Epoch::new(claim(status.epoch.get())),
        view: View::new(claim(status.view.get())),
        stable: Sequence::new(claim(status.stable.get())),
        executed: Sequence::new(claim(status.executed.get())),
        is_active: rng.chance(500_000),
        suspects: rng.chance(500_000),
        is_stalled: rng.chance(500_000),
    }
}
