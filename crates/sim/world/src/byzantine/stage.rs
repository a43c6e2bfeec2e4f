//! What everything in a run shares: time, the network, the tape, and the first violation.

use std::time::Duration;

use synod_base::{Ticket, Time};
use synod_pbft::{
    Epoch, Handover, PbftInput, PbftMessage, PbftOptions, SignedReply, SignedRequest,
};
use synod_record::{
    EventId, MessageFault, MessageKey, NodeId, Script, ScriptedMessageFault, TraceEventKind,
    Violation,
};

use super::registers::Image;
use super::twins::{Side, Twins};
use super::{labels, settings};
use crate::clock::Clock;
use crate::keyed::Keyed;
use crate::network::Network;
use crate::queue::Queue;
use crate::run::Stats;
use crate::tape::Tape;

pub(super) struct Stage<'r> {
    pub(super) script: &'r Script,
    pub(super) options: PbftOptions,
    pub(super) keyed: Keyed,
    pub(super) now: Time,
    pub(super) network: Network,
    pub(super) twins: Twins,
    pub(super) tape: Tape,
    /// The event that has brought about what happens now.
    pub(super) cause: Option<EventId>,
    pub(super) stats: Stats,
    pub(super) violation: Option<Violation>,
    queue: Queue<Happening>,
}

#[derive(Clone, Debug)]
pub(super) enum Packet {
    /// For a client whose roster is out of date.
    Handover(Handover),
    Message(PbftMessage),
    Reply(SignedReply),
    /// `epoch` is the newest that the client knows. A request that `is_alone` goes to no other member.
    Request {
        request: SignedRequest,
        epoch: Epoch,
        is_alone: bool,
    },
}

pub(super) enum Happening {
    Arrive(Box<InFlight>),
    Call {
        op: usize,
    },
    ClientTimer {
        client: NodeId,
        attempt: u64,
    },
    Fault {
        fault: usize,
    },
    FaultEnds {
        fault: usize,
    },
    FaultyClient,
    /// Something for one life of a host.
    Host {
        host: usize,
        life: u32,
        job: Job,
        cause: Option<EventId>,
    },
    Judge,
    Operator,
}

pub(super) enum Job {
    /// A snapshot of the own state has become durable.
    Cut(Box<Image>),
    /// A batch is executed; its replies leave.
    Executed(Vec<(NodeId, SignedReply)>),
    Input(Box<PbftInput>),
    /// A received snapshot has become durable.
    Kept(Box<Image>),
    Open,
    Step,
    Synced(Ticket),
    Timer,
}

pub(super) struct InFlight {
    pub(super) key: MessageKey,
    /// Which copy gets it, if the receiver has a twin.
    pub(super) side: Side,
    pub(super) packet: Packet,
    pub(super) sent: Option<EventId>,
}

impl<'r> Stage<'r> {
    pub(super) fn new(script: &'r Script, members_max: usize, tells: bool) -> Self {
        let (keyed, clients) = (Keyed::new(script.seed), settings::clients(script));
        let dials = script.network.clone();
        Self {
            script,
            options: settings::options(script),
            keyed,
            now: Time::ZERO,
            network: Network::new(keyed, dials, &script.message_faults, members_max, clients),
            twins: Twins::new(keyed),
            tape: Tape::new(tells),
            cause: None,
            stats: Stats::default(),
            violation: None,
            queue: Queue::new(),
        }
    }

    /// What a true wall clock says.
    pub(super) fn wall(&self) -> Time {
        Clock::default().wall(self.now)
    }

    pub(super) fn at(&mut self, at: Time, happening: Happening) {
        self.queue.push(at, happening);
    }

    pub(super) fn after(&mut self, wait: Duration, happening: Happening) {
        self.queue.push(self.now + wait, happening);
    }

    pub(super) fn next(&mut self) -> Option<Happening> {
        let (at, happening) = self.queue.pop()?;
        (self.now, self.cause) = (at, None);
        self.stats.happenings += 1;
        Some(happening)
    }

    pub(super) fn queued(&self) -> usize {
        self.queue.len()
    }

    pub(super) fn check(&mut self, verdict: Result<(), Violation>) {
        if let (Err(violation), None) = (verdict, &self.violation) {
            let node = violation.nodes.first().copied().unwrap_or(0);
            self.tell(node, || TraceEventKind::Violation { label: violation.message.clone() });
            self.violation = Some(violation);
        }
    }

    /// The story ends with the violation, though the step goes on.
    pub(super) fn tell(
        &mut self,
        node: NodeId,
        what: impl FnOnce() -> TraceEventKind,
    ) -> Option<EventId> {
        self.violation.is_none().then(|| self.tape.tell(self.now, node, self.cause, what))?
    }

    /// Sends what a client or an honest member says.
    pub(super) fn send(&mut self, from: NodeId, to: NodeId, packet: Packet) {
        self.send_as((from, Side::First), to, packet, 0);
    }

    /// Sends from one copy of a member, which holds the packet back for a while.
    pub(super) fn send_as(
        &mut self,
        (from, copy): (NodeId, Side),
        to: NodeId,
        packet: Packet,
        held_us: u64,
    ) {
        let Some(side) = self.twins.route(self.now, (from, copy), to) else { return };
        let sending = self.network.send(self.now, from, to, false);
        self.stats.messages += 1;
        self.tape.fold(u64::from(from) << 48 ^ u64::from(to) << 32 ^ labels::fingerprint(&packet));
        let key = MessageKey { from, to, number: sending.number };
        let sent = self.tell(from, || TraceEventKind::Sent {
            to,
            message: key,
            label: labels::of(&packet),
        });
        if let Some(story) = self.tape.story() {
            let after_us: Vec<u64> = sending.arrivals.iter().collect();
            let is_lost = after_us.is_empty();
            story.fates.push(ScriptedMessageFault {
                message: key,
                fault: MessageFault::Arrives { after_us },
            });
            if is_lost && sent.is_some() {
                let (label, why) = (labels::of(&packet), sending.why);
                self.tape.tell(self.now, to, sent, || TraceEventKind::Dropped {
                    message: key,
                    label,
                    reason: why,
                });
            }
        }
        let mut arrive = |after_us: u64, packet| {
            let wait = Duration::from_micros(after_us.saturating_add(held_us));
            self.after(wait, Happening::Arrive(Box::new(InFlight { key, side, packet, sent })));
        };
        sending.arrivals.iter().skip(1).for_each(|after_us| arrive(after_us, packet.clone()));
        if let Some(after_us) = sending.arrivals.iter().next() {
            arrive(after_us, packet);
        }
    }
}
