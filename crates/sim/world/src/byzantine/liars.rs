//! The liars. Each runs the production code, and its lies change what it hears and sends.
//!
//! A lie has up to two parts. One alters a message on its way out. The other acts at every tick, and
//! sends what the production code never would.

mod cabal;
mod certificates;
mod forgery;
mod noise;
mod plot;
mod proposals;
mod replies;
mod snapshots;
mod view_changes;

use synod_base::Xoshiro256;
use synod_pbft::PbftMessage;
use synod_record::{Lie, NodeId};

use super::host::Host;
use super::stage::{Packet, Stage};
use super::{keys, settings};
use crate::keyed::About;
use crate::network::CLIENTS;
use cabal::Cabal;
use plot::Plot;

pub(super) struct Liars {
    cabal: Cabal,
    told: Vec<Told>,
    dice: Xoshiro256,
    have_flooded: bool,
}

/// A lie that is being told.
struct Told {
    /// Its place in the script.
    fault: usize,
    member: NodeId,
    lie: Lie,
}

impl Liars {
    pub(super) fn new(stage: &Stage<'_>) -> Self {
        let (cabal, dice) = (Cabal::new(stage.script.liars()), stage.keyed.dice(About::Lie, 0, 0));
        Self { cabal, told: Vec::new(), dice, have_flooded: false }
    }

    pub(super) fn includes(&self, member: NodeId) -> bool {
        self.cabal.includes(settings::id(member))
    }

    pub(super) fn have_flooded(&self) -> bool {
        self.have_flooded
    }

    pub(super) fn begin(&mut self, fault: usize, member: NodeId, lie: Lie) {
        self.have_flooded |= lie == Lie::Flood;
        self.told.push(Told { fault, member, lie });
        // The other lies compute with the numbers in a message, so they must come first.
        self.told.sort_by_key(|told| told.lie == Lie::Garble);
    }

    pub(super) fn end(&mut self, fault: usize) {
        self.told.retain(|told| told.fault != fault);
    }

    /// Whether a packet gets through to the production code.
    pub(super) fn hears(
        &mut self,
        stage: &mut Stage<'_>,
        host: &Host,
        from: NodeId,
        packet: &Packet,
    ) -> bool {
        let is_from_outside = !self.includes(from);
        let Some((mut plot, lies)) = self.plot(stage, host) else { return true };
        match packet {
            Packet::Message(PbftMessage::Request(request)) | Packet::Request { request, .. } => {
                let client = keys::owner(request.client());
                let mut is_heard = true;
                for lie in lies {
                    match lie {
                        Lie::Censor { client: victim } => is_heard &= client != CLIENTS + victim,
                        Lie::WrongReplies if from == client => replies::preempt(&mut plot, request),
                        _ => {}
                    }
                }
                return is_heard;
            }
            Packet::Message(PbftMessage::Evidence(evidence)) => {
                return !plot.cabal.includes(evidence.first.voter);
            }
            Packet::Message(message) if is_from_outside => plot.cabal.learn(message),
            _ => {}
        }
        true
    }

    /// Sends what the lies make of a packet.
    pub(super) fn send(&mut self, stage: &mut Stage<'_>, host: &Host, to: NodeId, packet: Packet) {
        let Some((mut plot, mut lies)) = self.plot(stage, host) else { return };
        match packet {
            Packet::Message(PbftMessage::Evidence(it)) if plot.cabal.includes(it.first.voter) => {}
            Packet::Message(message) => {
                plot.cabal.learn(&message);
                let alter = |message, lie| alter(&mut plot, lie, to, message);
                if let Some(message) = lies.try_fold(message, alter) {
                    plot.send(to, message);
                }
            }
            Packet::Reply(_) if lies.any(|lie| *lie == Lie::WrongReplies) => {}
            packet => plot.send_packet(to, packet),
        }
    }

    pub(super) fn on_tick(&mut self, stage: &mut Stage<'_>, host: &Host) {
        let Some((mut plot, lies)) = self.plot(stage, host) else { return };
        for lie in lies {
            match lie {
                Lie::Flood => noise::flood(&mut plot),
                Lie::Impersonate => forgery::impersonate(&mut plot),
                Lie::Replay => noise::replay(&mut plot),
                Lie::Usurp => proposals::usurp(&mut plot),
                Lie::WrongCertificates => certificates::mislead(&mut plot),
                Lie::WrongSnapshots => snapshots::advertise(&mut plot),
                _ => {}
            }
        }
    }

    /// What a liar has to work with, and its lies. `None` for an honest member.
    fn plot<'a, 'r>(
        &'a mut self,
        stage: &'a mut Stage<'r>,
        host: &'a Host,
    ) -> Option<(Plot<'a, 'r>, impl Iterator<Item = &'a Lie> + use<'a>)> {
        let pbft = host.pbft().filter(|_| !host.is_honest)?;
        let (cabal, dice, committee) = (&mut self.cabal, &mut self.dice, pbft.epochs().current());
        let lies = self.told.iter().filter(|told| told.member == host.number);
        let plot = Plot { stage, host, pbft, committee, cabal, dice, held_us: 0 };
        Some((plot, lies.map(|told| &told.lie)))
    }
}

/// What one lie makes of a message; `None` if it does not leave.
fn alter(
    plot: &mut Plot<'_, '_>,
    lie: &Lie,
    to: NodeId,
    message: PbftMessage,
) -> Option<PbftMessage> {
    Some(match (lie, message) {
        (Lie::Silent { to: shunned }, _) if shunned.contains(&to) => return None,
        (Lie::WithholdCommits, PbftMessage::Commit(_) | PbftMessage::Decisions(_))
        | (Lie::WithholdPrepares, PbftMessage::Prepare { .. }) => return None,
        (Lie::Boast, PbftMessage::Status(status)) => {
            PbftMessage::Status(noise::boast(plot, status))
        }
        (Lie::Complain, PbftMessage::Status(status)) => {
            PbftMessage::Status(synod_pbft::PbftStatus { suspects: true, ..status })
        }
        (
            Lie::Delay { by_us },
            message @ (PbftMessage::NewView(_) | PbftMessage::PrePrepare { .. }),
        ) => {
            plot.held_us = *by_us;
            message
        }
        (Lie::Equivocate { to: deceived }, message) => {
            proposals::equivocate(plot, to, deceived.contains(&to), message)
        }
        (Lie::Garble, message) => noise::garble(plot, message)?,
        (Lie::WrongCertificates, PbftMessage::Handover(handover)) => {
            certificates::outlast(plot, to, &handover);
            PbftMessage::Handover(handover)
        }
        (Lie::WrongNewView, PbftMessage::NewView(new_view)) => {
            PbftMessage::NewView(view_changes::new_view(plot, to, new_view))
        }
        (Lie::WrongSnapshots, message) => snapshots::alter(plot, message)?,
        (Lie::WrongViewChange, PbftMessage::ViewChange(change)) => {
            PbftMessage::ViewChange(view_changes::view_change(plot, change))
        }
        (lie, PbftMessage::PrePrepare { signed, batch }) => {
            proposals::alter(plot, lie, signed, batch)
        }
        (_, message) => message,
    })
}
