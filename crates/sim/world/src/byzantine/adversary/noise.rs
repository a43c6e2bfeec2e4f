//! Untargeted attacks: floods, replays, corrupt bytes and false statuses.

use synod_base::{decode_all, encode_to_vec};
use synod_pbft::{
    Epoch, Hash, PbftMessage, PbftStatus, PbftVote, Sequence, View, ViewChange, VotePhase,
};

use super::attacker_context::AttackerContext;

/// Sends the first honest member messages that it might buffer, or that request large replies.
pub(super) fn flood(attacker: &mut AttackerContext<'_, '_>) {
    let Some(to) = attacker.honest_members().first().copied() else { return };
    let status = attacker.pbft.status();
    let mut random_distance = || 1 + (attacker.rng.next_u64() >> attacker.rng.below(64)) / 2;
    let (sequence, view) =
        (status.stable.plus(random_distance()), status.view.plus(random_distance()));
    let vote = |phase| PbftVote { view, ..attacker.vote(phase, sequence, Hash::ZERO) };
    let prepare = attacker.sign(vote(VotePhase::Prepare));
    let signed = attacker.sign(ViewChange::vote(attacker.committee, view, None, &[]));
    let messages = [
        PbftMessage::Prepare { signed: prepare, proposal: prepare.signature },
        PbftMessage::Commit(attacker.sign(vote(VotePhase::Commit))),
        PbftMessage::Checkpoint(attacker.sign(vote(VotePhase::Checkpoint))),
        PbftMessage::ViewChange(ViewChange { signed, stable: None, prepared: Vec::new() }),
        PbftMessage::FetchDecisions { after: status.stable },
        PbftMessage::FetchChunk { sequence: status.stable, offset: sequence.get() },
    ];
    messages.into_iter().for_each(|message| attacker.send(to, message));
}

pub(super) fn replay(attacker: &mut AttackerContext<'_, '_>) {
    for is_rare in [false, true] {
        let messages = if is_rare {
            &attacker.coalition.rare_messages
        } else {
            &attacker.coalition.sampled_messages
        };
        let message =
            messages.get(attacker.rng.below(messages.len().max(1) as u64) as usize).cloned();
        if let (Some(message), Some(to)) = (message, attacker.pick_honest_member()) {
            attacker.send(to, message);
        }
    }
}

/// Corrupts a byte in a quarter of the messages. Drops a message that no longer decodes.
pub(super) fn corrupt_bytes(
    attacker: &mut AttackerContext<'_, '_>,
    message: PbftMessage,
) -> Option<PbftMessage> {
    if !attacker.rng.chance(250_000) {
        return Some(message);
    }
    let mut bytes = encode_to_vec(&message);
    let index = attacker.rng.below(bytes.len() as u64) as usize;
    bytes[index] ^= 1 + attacker.rng.below(255) as u8;
    decode_all(&bytes).ok()
}

pub(super) fn falsify_status(
    attacker: &mut AttackerContext<'_, '_>,
    status: PbftStatus,
) -> PbftStatus {
    let rng = &mut *attacker.rng;
    let mut falsify = |actual: u64| match rng.below(8) {
        0 => 0,
        1 => actual.saturating_add(1),
        2 => actual.saturating_add(100),
        3 => u64::MAX,
        _ => actual,
    };
    PbftStatus {
        epoch: Epoch::new(falsify(status.epoch.get())),
        view: View::new(falsify(status.view.get())),
        stable: Sequence::new(falsify(status.stable.get())),
        executed: Sequence::new(falsify(status.executed.get())),
        is_active: rng.chance(500_000),
        suspects: rng.chance(500_000),
        is_stalled: rng.chance(500_000),
    }
}
