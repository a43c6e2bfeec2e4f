//! Controls the Byzantine members (liars). Each runs the production code, with its incoming and
//! outgoing messages filtered.
//!
//! A lie has up to two parts: one alters outgoing messages, and the other injects extra messages on
//! every tick.

mod certificates;
mod coalition;
mod forgery;
mod liar_context;
mod noise;
mod proposals;
mod replies;
mod snapshots;
mod view_changes;

use synod_base::Xoshiro256;
use synod_pbft::PbftMessage;
use synod_record::{Lie, NodeId};

use super::context::{PbftPacket, PbftSimContext};
use super::host::PbftHost;
use super::{keys, settings};
use crate::keyed_rng::RngDomain;
use crate::network::FIRST_CLIENT;
use coalition::Coalition;
use liar_context::LiarContext;

pub(super) struct Adversary {
    coalition: Coalition,
    active_lies: Vec<ActiveLie>,
    rng: Xoshiro256,
    has_flooded: bool,
}

struct ActiveLie {
    /// The index of the fault in the script.
    fault: usize,
    member: NodeId,
    lie: Lie,
}

impl Adversary {
    pub(super) fn new(ctx: &PbftSimContext<'_>) -> Self {
        let (coalition, rng) =
            (Coalition::new(ctx.script.byzantine_members()), ctx.rngs.rng(RngDomain::Lie, 0, 0));
        Self { coalition, active_lies: Vec::new(), rng, has_flooded: false }
    }

    pub(super) fn controls(&self, member: NodeId) -> bool {
        self.coalition.includes(settings::id(member))
    }

    pub(super) fn has_flooded(&self) -> bool {
        self.has_flooded
    }

    pub(super) fn start_lie(&mut self, fault: usize, member: NodeId, lie: Lie) {
        self.has_flooded |= lie == Lie::Flood;
        self.active_lies.push(ActiveLie { fault, member, lie });
        // `Garble` runs last, because the other lies do arithmetic on a message's fields.
        self.active_lies.sort_by_key(|active| active.lie == Lie::CorruptBytes);
    }

    pub(super) fn stop_lie(&mut self, fault: usize) {
        self.active_lies.retain(|active| active.fault != fault);
    }

    /// Inspects an incoming packet. Returns whether it reaches the production code.
    pub(super) fn filter_incoming(
        &mut self,
        ctx: &mut PbftSimContext<'_>,
        host: &PbftHost,
        from: NodeId,
        packet: &PbftPacket,
    ) -> bool {
        let is_from_outside = !self.controls(from);
        let Some((mut liar, lies)) = self.liar_context(ctx, host) else { return true };
        match packet {
            PbftPacket::Message(PbftMessage::Request(request))
            | PbftPacket::Request { request, .. } => {
                let client = keys::owner(request.client());
                let mut is_delivered = true;
                for lie in lies {
                    match lie {
                        Lie::Censor { client: victim } => {
                            is_delivered &= client != FIRST_CLIENT + victim;
                        }
                        Lie::WrongReplies if from == client => replies::preempt(&mut liar, request),
                        _ => {}
                    }
                }
                return is_delivered;
            }
            PbftPacket::Message(PbftMessage::Evidence(evidence)) => {
                return !liar.coalition.includes(evidence.first.voter);
            }
            PbftPacket::Message(message) if is_from_outside => liar.coalition.record(message),
            _ => {}
        }
        true
    }

    /// Applies the host's lies to a packet and sends the result.
    pub(super) fn send(
        &mut self,
        ctx: &mut PbftSimContext<'_>,
        host: &PbftHost,
        to: NodeId,
        packet: PbftPacket,
    ) {
        let Some((mut liar, mut lies)) = self.liar_context(ctx, host) else { return };
        match packet {
            PbftPacket::Message(PbftMessage::Evidence(it))
                if liar.coalition.includes(it.first.voter) => {}
            PbftPacket::Message(message) => {
                liar.coalition.record(&message);
                let alter = |message, lie| alter(&mut liar, lie, to, message);
                if let Some(message) = lies.try_fold(message, alter) {
                    liar.send(to, message);
                }
            }
            PbftPacket::Reply(_) if lies.any(|lie| *lie == Lie::WrongReplies) => {}
            packet => liar.send_packet(to, packet),
        }
    }

    pub(super) fn on_tick(&mut self, ctx: &mut PbftSimContext<'_>, host: &PbftHost) {
        let Some((mut liar, lies)) = self.liar_context(ctx, host) else { return };
        for lie in lies {
            match lie {
                Lie::Flood => noise::flood(&mut liar),
                Lie::Impersonate => forgery::impersonate(&mut liar),
                Lie::Replay => noise::replay(&mut liar),
                Lie::ProposeOutOfTurn => proposals::propose_out_of_turn(&mut liar),
                Lie::WrongCertificates => certificates::send_invalid(&mut liar),
                Lie::WrongSnapshots => snapshots::advertise(&mut liar),
                _ => {}
            }
        }
    }

    /// Returns a liar's context and active lies, or `None` for an honest or stopped member.
    fn liar_context<'a, 'r>(
        &'a mut self,
        ctx: &'a mut PbftSimContext<'r>,
        host: &'a PbftHost,
    ) -> Option<(LiarContext<'a, 'r>, impl Iterator<Item = &'a Lie> + use<'a>)> {
        let pbft = host.pbft().filter(|_| !host.is_honest)?;
        let (coalition, rng, committee) =
            (&mut self.coalition, &mut self.rng, pbft.epochs().current());
        let lies = self.active_lies.iter().filter(|active| active.member == host.number);
        let liar = LiarContext { ctx, host, pbft, committee, coalition, rng, delay_us: 0 };
        Some((liar, lies.map(|active| &active.lie)))
    }
}

/// Applies one lie to an outgoing message. Returns `None` to drop it.
fn alter(
    liar: &mut LiarContext<'_, '_>,
    lie: &Lie,
    to: NodeId,
    message: PbftMessage,
) -> Option<PbftMessage> {
    Some(match (lie, message) {
        (Lie::Silent { to: ignored }, _) if ignored.contains(&to) => return None,
        (Lie::WithholdCommits, PbftMessage::Commit(_) | PbftMessage::Decisions(_))
        | (Lie::WithholdPrepares, PbftMessage::Prepare { .. }) => return None,
        (Lie::WrongStatus, PbftMessage::Status(status)) => {
            PbftMessage::Status(noise::falsify_status(liar, status))
        }
        (Lie::DemandViewChange, PbftMessage::Status(status)) => {
            PbftMessage::Status(synod_pbft::PbftStatus { suspects: true, ..status })
        }
        (
            Lie::Delay { by_us },
            message @ (PbftMessage::NewView(_) | PbftMessage::PrePrepare { .. }),
        ) => {
            liar.delay_us = *by_us;
            message
        }
        (Lie::Equivocate { to: deceived }, message) => {
            proposals::equivocate(liar, to, deceived.contains(&to), message)
        }
        (Lie::CorruptBytes, message) => noise::garble(liar, message)?,
        (Lie::WrongCertificates, PbftMessage::Handover(handover)) => {
            certificates::send_stale_epoch_decisions(liar, to, &handover);
            PbftMessage::Handover(handover)
        }
        (Lie::WrongNewView, PbftMessage::NewView(new_view)) => {
            PbftMessage::NewView(view_changes::new_view(liar, to, new_view))
        }
        (Lie::WrongSnapshots, message) => snapshots::alter(liar, message)?,
        (Lie::WrongViewChange, PbftMessage::ViewChange(change)) => {
            PbftMessage::ViewChange(view_changes::view_change(liar, change))
        }
        (lie, PbftMessage::PrePrepare { signed, batch }) => {
            proposals::alter(liar, lie, signed, batch)
        }
        (_, message) => message,
    })
}
