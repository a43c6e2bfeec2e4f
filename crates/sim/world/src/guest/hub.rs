//! What everything in the world has in common: time, the network, the observer, the tape.

use std::time::Duration;

use synod_base::{MemberId, Time, Xoshiro256};
use synod_record::{
    DiskParams, EventId, MessageFault, MessageKey, NodeId, Observation, Observer, Script,
    ScriptedMessageFault, TraceEventKind, Violation,
};
use synod_replica::DiskLane;

use crate::guest::{Guest, Packet};
use crate::keyed::Keyed;
use crate::network::{GARBLED, Network};
use crate::panics;
use crate::queue::Queue;
use crate::run::Stats;
use crate::slab::Slab;
use crate::tape::Tape;

/// Something that is going to happen.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Happening {
    Arrive {
        packet: u32,
    },
    /// A call of the script is due.
    Call {
        op: u32,
    },
    ClientTimer {
        client: NodeId,
        timer: u64,
    },
    /// A disk goes on with a lane.
    Disk {
        member: u32,
        epoch: u32,
        lane: DiskLane,
    },
    /// A disk has read what was asked for longest.
    DiskRead {
        member: u32,
        epoch: u32,
    },
    /// A fault of the script begins.
    Fault {
        fault: u32,
    },
    /// A lasting fault is over; only the story needs to know.
    FaultEnds {
        fault: u32,
    },
    /// The end is looked for.
    Judge,
    /// A member starts, unless it was stopped again.
    Open {
        member: u32,
        epoch: u32,
    },
    /// The operator looks how things stand.
    Operator,
    /// A member calls those that it has no connection to.
    Knock {
        member: u32,
        epoch: u32,
    },
    /// Somebody sees that a member's directory was edited.
    Mend {
        member: u32,
    },
    /// A member takes what has gathered.
    Process {
        member: u32,
        epoch: u32,
    },
    /// A member that was removed is switched off.
    Retire {
        member: u32,
    },
    Timer {
        member: u32,
        epoch: u32,
    },
}

/// A packet on its way.
pub(crate) struct InFlight<G: Guest> {
    pub(crate) from: NodeId,
    pub(crate) to: NodeId,
    pub(crate) number: u64,
    pub(crate) packet: Packet<G>,
    pub(crate) sent: Option<EventId>,
}

pub(crate) struct Hub<'r, G: Guest> {
    pub(crate) script: &'r Script,
    pub(crate) keyed: Keyed,
    pub(crate) now: Time,
    pub(crate) network: Network,
    /// As in the script, until they are healed.
    pub(crate) disk: DiskParams,
    /// Members that clients may turn to.
    pub(crate) addresses: Vec<u32>,
    pub(crate) packets: Slab<InFlight<G>>,
    pub(crate) tape: Tape,
    pub(crate) stats: Stats,
    pub(crate) violation: Option<Violation>,
    queue: Queue<Happening>,
    observer: &'r mut dyn Observer,
}

/// The observer, seen from one member.
pub(crate) struct Scene<'a> {
    pub(crate) at: Time,
    pub(crate) member: MemberId,
    observer: &'a mut dyn Observer,
    violation: &'a mut Option<Violation>,
}

impl Scene<'_> {
    pub(crate) fn observe(&mut self, observation: &Observation<'_>) {
        if self.violation.is_none()
            && let Err(violation) = self.observer.observe(self.at, observation)
        {
            *self.violation = Some(violation);
        }
    }
}

impl<'r, G: Guest> Hub<'r, G> {
    pub(crate) fn new(
        script: &'r Script,
        members: usize,
        tells: bool,
        observer: &'r mut dyn Observer,
    ) -> Self {
        let keyed = Keyed::new(script.seed);
        let clients = script.clients as usize;
        Self {
            script,
            keyed,
            now: Time::ZERO,
            network: Network::new(
                keyed,
                script.network.clone(),
                &script.message_faults,
                members,
                clients,
            ),
            disk: script.disk.clone(),
            addresses: Vec::new(),
            packets: Slab::new(),
            tape: Tape::new(tells),
            stats: Stats::default(),
            violation: None,
            queue: Queue::new(),
            observer,
        }
    }

    pub(crate) fn scene(&mut self, member: u32) -> Scene<'_> {
        Scene {
            at: self.now,
            member: MemberId::new(u64::from(member)),
            observer: &mut *self.observer,
            violation: &mut self.violation,
        }
    }

    pub(crate) fn observe(&mut self, observation: &Observation<'_>) {
        self.scene(0).observe(observation);
    }

    pub(crate) fn fail(&mut self, oracle: &'static str, nodes: Vec<NodeId>, what: String) {
        self.violation.get_or_insert(Violation { oracle, message: what, nodes });
    }

    pub(crate) fn at(&mut self, at: Time, happening: Happening) {
        self.queue.push(at, happening);
    }

    pub(crate) fn after_us(&mut self, us: u64, happening: Happening) {
        self.queue.push(self.now + Duration::from_micros(us), happening);
    }

    /// Goes on to what happens next.
    pub(crate) fn next(&mut self) -> Option<Happening> {
        let (at, happening) = self.queue.pop()?;
        debug_assert!(at >= self.now, "time goes forward");
        self.now = at;
        self.stats.happenings += 1;
        Some(happening)
    }

    pub(crate) fn queued(&self) -> usize {
        self.queue.len()
    }

    pub(crate) fn tell(
        &mut self,
        node: NodeId,
        cause: Option<EventId>,
        what: impl FnOnce() -> TraceEventKind,
    ) -> Option<EventId> {
        self.tape.tell(self.now, node, cause, what)
    }

    /// Gives a packet to the network.
    pub(crate) fn send(
        &mut self,
        from: NodeId,
        to: NodeId,
        mut packet: Packet<G>,
        cause: Option<EventId>,
    ) {
        let sending = self.network.send(self.now, from, to, !G::is_repeatable(&packet));
        self.stats.messages += 1;
        self.tape.fold(u64::from(from) << 48 | u64::from(to) << 32 | sending.number);
        self.tape.fold(G::fingerprint(&packet));
        let message = MessageKey { from, to, number: sending.number };
        if sending.why == GARBLED {
            self.read_garbled(to, &packet, sending.number);
        }
        let is_damaged = self.damage(message, &mut packet);
        let mut sent = None;
        if self.tape.tells() {
            let label = G::label(&packet) + if is_damaged { ", damaged" } else { "" };
            let copy = label.clone();
            sent = self.tell(from, cause, || TraceEventKind::Sent { to, message, label });
            let after_us: Vec<u64> = sending.arrivals.iter().collect();
            if after_us.is_empty() {
                let why = sending.why;
                self.tell(to, sent, || TraceEventKind::Dropped {
                    message,
                    label: copy,
                    reason: why,
                });
            }
            let fate = ScriptedMessageFault { message, fault: MessageFault::Arrives { after_us } };
            self.tape.story().expect("it is told").fates.push(fate);
        }
        let mut arrivals = sending.arrivals.iter().peekable();
        let mut packet = Some(packet);
        while let Some(after) = arrivals.next() {
            let packet = if arrivals.peek().is_some() { packet.clone() } else { packet.take() };
            let packet = packet.expect("it is taken with the last arrival");
            let in_flight = InFlight { from, to, number: sending.number, packet, sent };
            let packet = self.packets.put(in_flight);
            self.after_us(after, Happening::Arrive { packet });
        }
    }

    /// Damages the packet if that is its fate. Returns whether it did.
    fn damage(&self, key: MessageKey, packet: &mut Packet<G>) -> bool {
        let Packet::Message(message) = packet else { return false };
        self.network.damage(key).is_some_and(|mut dice| G::damage_chunk(message, &mut dice))
    }

    fn read_garbled(&mut self, to: NodeId, packet: &Packet<G>, number: u64) {
        let Packet::Message(message) = packet else { return };
        self.stats.garbled += 1;
        let mut dice = Xoshiro256::new(G::fingerprint(packet) ^ number);
        if let Err(caught) = panics::caught(|| G::read_garbled(message, &mut dice)) {
            self.fail("panic", vec![to], format!("on a garbled message: {}", caught.message));
        }
    }
}
