//! Controls the Byzantine members (attackers). Each runs the production code, with its incoming and
//! outgoing messages filtered.
//!
//! A [`Lie`] is one scripted misbehaviour. It alters outgoing messages, injects extra messages on
//! every tick, or both.

mod attacker_context;
mod certificates;
mod coalition;
mod forgery;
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
use attacker_context::AttackerContext;
use coalition::Coalition;

pub(super) struct Adversary {
    coalition: Coalition,
    active_lies: Vec<ActiveLie>,
    rng: Xoshiro256,
    has_flooded: bool,
}

struct ActiveLie {
    /// The index in the script's `faults`.
    fault_index: usize,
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
        self.coalition.includes(settings::member_id(member))
    }

    pub(super) fn has_flooded(&self) -> bool {
        self.has_flooded
    }

    pub(super) fn start_lie(&mut self, fault_index: usize, member: NodeId, lie: Lie) {
        self.has_flooded |= lie == Lie::Flood;
        self.active_lies.push(ActiveLie { fault_index, member, lie });
        // `CorruptBytes` runs last, because the other lies do arithmetic on a message's fields,
        // which could overflow on corrupt values.
        self.active_lies.sort_by_key(|active| active.lie == Lie::CorruptBytes);
    }

    pub(super) fn stop_lie(&mut self, fault_index: usize) {
        self.active_lies.retain(|active| active.fault_index != fault_index);
    }

    /// Inspects an incoming packet. Returns whether it reaches the production code.
    pub(super) fn filter_incoming(
        &mut self,
        ctx: &mut PbftSimContext<'_>,
        host: &PbftHost,
        from: NodeId,
        packet: &PbftPacket,
    ) -> bool {
        let is_from_honest = !self.controls(from);
        let Some((mut attacker, lies)) = self.attacker_context(ctx, host) else { return true };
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
                        Lie::WrongReplies if from == client => {
                            replies::send_false_replies(&mut attacker, request);
                        }
                        _ => {}
                    }
                }
                return is_delivered;
            }
            PbftPacket::Message(PbftMessage::Evidence(evidence)) => {
                return !attacker.coalition.includes(evidence.first.voter);
            }
            PbftPacket::Message(message) if is_from_honest => attacker.coalition.record(message),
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
        let Some((mut attacker, mut lies)) = self.attacker_context(ctx, host) else { return };
        match packet {
            PbftPacket::Message(PbftMessage::Evidence(it))
                if attacker.coalition.includes(it.first.voter) => {}
            PbftPacket::Message(message) => {
                attacker.coalition.record(&message);
                let alter = |message, lie| alter(&mut attacker, lie, to, message);
                if let Some(message) = lies.try_fold(message, alter) {
                    attacker.send(to, message);
                }
            }
            PbftPacket::Reply(_) if lies.any(|lie| *lie == Lie::WrongReplies) => {}
            packet => attacker.send_packet(to, packet),
        }
    }

    pub(super) fn on_tick(&mut self, ctx: &mut PbftSimContext<'_>, host: &PbftHost) {
        let Some((mut attacker, lies)) = self.attacker_context(ctx, host) else { return };
        for lie in lies {
            match lie {
                Lie::Flood => noise::flood(&mut attacker),
                Lie::Impersonate => forgery::impersonate(&mut attacker),
                Lie::Replay => noise::replay(&mut attacker),
                Lie::ProposeOutOfTurn => proposals::propose_out_of_turn(&mut attacker),
                Lie::WrongCertificates => certificates::send_invalid(&mut attacker),
                Lie::WrongSnapshots => snapshots::advertise(&mut attacker),
                _ => {}
            }
        }
    }

    /// Returns an attacker's context and active lies, or `None` for an honest or stopped member.
    fn attacker_context<'a, 'r>(
        &'a mut self,
        ctx: &'a mut PbftSimContext<'r>,
        host: &'a PbftHost,
    ) -> Option<(AttackerContext<'a, 'r>, impl Iterator<Item = &'a Lie> + use<'a>)> {
        let pbft = host.pbft().filter(|_| !host.is_honest)?;
        let (coalition, rng, committee) =
            (&mut self.coalition, &mut self.rng, pbft.epochs().current());
        let lies = self.active_lies.iter().filter(|active| active.member == host.node_id);
        let attacker = AttackerContext { ctx, host, pbft, committee, coalition, rng, delay_us: 0 };
        Some((attacker, lies.map(|active| &active.lie)))
    }
}

/// Applies one lie to an outgoing message. Returns `None` to drop it.
fn alter(
    attacker: &mut AttackerContext<'_, '_>,
    lie: &Lie,
    to: NodeId,
    message: PbftMessage,
) -> Option<PbftMessage> {
    Some(match (lie, message) {
        (Lie::Silent { to: ignored }, _) if ignored.contains(&to) => return None,
        (Lie::WithholdCommits, PbftMessage::Commit(_) | PbftMessage::Decisions(_))
        | (Lie::WithholdPrepares, PbftMessage::Prepare { .. }) => return None,
        (Lie::WrongStatus, PbftMessage::Status(status)) => {
            PbftMessage::Status(noise::falsify_status(attacker, status))
        }
        (Lie::DemandViewChange, PbftMessage::Status(status)) => {
            PbftMessage::Status(synod_pbft::PbftStatus { suspects: true, ..status })
        }
        (
            Lie::Delay { by_us },
            message @ (PbftMessage::NewView(_) | PbftMessage::PrePrepare { .. }),
        ) => {
            attacker.delay_us = *by_us;
            message
        }
        (Lie::Equivocate { to: deceived }, message) => {
            proposals::equivocate(attacker, to, deceived.contains(&to), message)
        }
        (Lie::CorruptBytes, message) => noise::corrupt_bytes(attacker, message)?,
        (Lie::WrongCertificates, PbftMessage::Handover(handover)) => {
            certificates::send_stale_epoch_decisions(attacker, to, &handover);
            PbftMessage::Handover(handover)
        }
        (Lie::WrongNewView, PbftMessage::NewView(new_view)) => {
            PbftMessage::NewView(view_changes::falsify_new_view(attacker, to, new_view))
        }
        (Lie::WrongSnapshots, message) => snapshots::alter(attacker, message)?,
        (Lie::WrongViewChange, PbftMessage::ViewChange(change)) => {
            PbftMessage::ViewChange(view_changes::falsify_view_change(attacker, change))
        }
        (lie, PbftMessage::PrePrepare { signed, batch }) => {
            proposals::alter(attacker, lie, signed, batch)
        }
        (_, message) => message,
    })
}
