//! Lies without a plan: floods, replays, random bytes and wild claims.

use synod_base::{decode_all, encode_to_vec};
use synod_pbft::{
    Epoch, Hash, PbftMessage, PbftStatus, PbftVote, Sequence, View, ViewChange, VotePhase,
};

use super::plot::Plot;

/// Sends the first honest member what it might be tempted to keep, or to answer at length.
pub(super) fn flood(plot: &mut Plot<'_, '_>) {
    let Some(to) = plot.honest().first().copied() else { return };
    let status = plot.pbft.status();
    let mut far = || 1 + (plot.dice.next_u64() >> plot.dice.below(64)) / 2;
    let (sequence, view) = (status.stable.plus(far()), status.view.plus(far()));
    let vote = |phase| PbftVote { view, ..plot.vote(phase, sequence, Hash::ZERO) };
    let prepare = plot.sign(vote(VotePhase::Prepare));
    let signed = plot.sign(ViewChange::vote(plot.committee, view, None, &[]));
    let messages = [
        PbftMessage::Prepare { signed: prepare, proposal: prepare.signature },
        PbftMessage::Commit(plot.sign(vote(VotePhase::Commit))),
        PbftMessage::Checkpoint(plot.sign(vote(VotePhase::Checkpoint))),
        PbftMessage::ViewChange(ViewChange { signed, stable: None, prepared: Vec::new() }),
        PbftMessage::FetchDecisions { after: status.stable },
        PbftMessage::FetchChunk { sequence: status.stable, offset: sequence.get() },
    ];
    messages.into_iter().for_each(|message| plot.send(to, message));
}

pub(super) fn replay(plot: &mut Plot<'_, '_>) {
    for is_rare in [false, true] {
        let from = if is_rare { &plot.cabal.rare } else { &plot.cabal.common };
        let message = from.get(plot.dice.below(from.len().max(1) as u64) as usize).cloned();
        if let (Some(message), Some(to)) = (message, plot.victim()) {
            plot.send(to, message);
        }
    }
}

/// Changes a byte in every fourth message. What no longer decodes is lost.
pub(super) fn garble(plot: &mut Plot<'_, '_>, message: PbftMessage) -> Option<PbftMessage> {
    if !plot.dice.chance(250_000) {
        return Some(message);
    }
    let mut bytes = encode_to_vec(&message);
    let place = plot.dice.below(bytes.len() as u64) as usize;
    bytes[place] ^= 1 + plot.dice.below(255) as u8;
    decode_all(&bytes).ok()
}

pub(super) fn boast(plot: &mut Plot<'_, '_>, status: PbftStatus) -> PbftStatus {
    let dice = &mut *plot.dice;
    let mut claim = |truth: u64| match dice.below(8) {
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
        is_active: dice.chance(500_000),
        suspects: dice.chance(500_000),
        is_stalled: dice.chance(500_000),
    }
}
