//! The world: what happens, one thing after the other.

mod copies;
pub(crate) mod faults;
mod judge;
mod meetings;
mod operator;

use std::time::Duration;

use synod_base::{MemberId, Time};
use synod_record::{
    CrashRetention, EndState, EventId, Fault, FileEndState, MessageKey, NodeId, Observation,
    Observer, RunMode, Script, Timed, TraceEventKind, Violation,
};
use synod_replica::DiskLane;

use crate::clock::Clock;
use crate::drive::{Failure, READ_US};
use crate::guest::hub::{Happening, Hub};
use crate::guest::{Clients, Effect, Guest, Packet, Setup, Take};
use crate::keyed::About;
use crate::member::{Held, Member};
use crate::network::CLIENTS;
use crate::panics;
use crate::run::{Recording, Run};
use crate::world::copies::Notebooks;
use crate::world::judge::Judge;
use crate::world::meetings::Meetings;
use crate::world::operator::Operators;

/// How long a member's steps take, one of these in a run: what comes in meanwhile is taken together.
const PACES_US: [u64; 4] = [2, 10, 50, 150];

/// More than this in one simulated second is a busy loop.
const HAPPENINGS_PER_SECOND: u64 = 2_000_000;

/// More than this on its way at once is a leak.
const QUEUED_MAX: usize = 200_000;

/// More than this waiting for one member's disk is a leak.
const HELD_MAX: usize = 50_000;

/// A restart after the disk was full.
const RETRY_US: u64 = 500_000;

pub(crate) struct World<'r, G: Guest> {
    pub(crate) hub: Hub<'r, G>,
    pub(crate) members: Vec<Member<G>>,
    pub(crate) clients: G::Clients,
    pub(crate) queues: Vec<std::collections::VecDeque<u32>>,
    pub(crate) operators: Operators,
    pub(crate) judge: Judge,
    pub(crate) meetings: Meetings,
    pub(crate) notebooks: Notebooks,
    pub(crate) members_max: usize,
    /// What the group has agreed on, and who said so first.
    decided: Option<(u64, u32)>,
    effects: Vec<Effect<G>>,
    /// The member that is at work, to be blamed for a panic.
    pub(crate) at_work: Option<u32>,
    /// Start of the current second, and happenings then.
    second: (u64, u64),
}

impl<'r, G: Guest> World<'r, G> {
    /// Runs a script from beginning to end.
    pub(crate) fn run(
        script: &'r Script,
        observer: &'r mut dyn Observer,
        recording: Recording,
    ) -> Run {
        let mut world = Self::new(script, observer, recording == Recording::Trace);
        let panic = panics::caught(|| world.play());
        if let Err(panic) = panic {
            let Some(member) = world.at_work else { panics::resume(panic) };
            let what = format!("n{member} panicked: {}", panic.message);
            world.hub.fail("panic", vec![member], what);
        }
        world.finish()
    }

    fn new(script: &'r Script, observer: &'r mut dyn Observer, tells: bool) -> Self {
        let members_max = crate::world::faults::members_max(script);
        let mut hub = Hub::new(script, members_max, tells, observer);
        if let Some(story) = hub.tape.story() {
            let members = (1..).take(members_max).map(|number| (number, format!("n{number}")));
            let clients =
                (0..script.clients).map(|client| (CLIENTS + client, format!("c{client}")));
            story.trace.nodes = members.chain(clients).collect();
        }
        for (op, call) in (0..).zip(&script.calls) {
            hub.at(us(call.at_us), Happening::Call { op });
        }
        for (fault, timed) in (0..).zip(&script.faults) {
            hub.at(us(timed.at_us), Happening::Fault { fault });
        }
        hub.at(us(script.duration_us), Happening::Judge);
        let mut world = Self {
            hub,
            members: Vec::with_capacity(members_max),
            clients: G::Clients::new(script),
            queues: vec![std::collections::VecDeque::new(); script.clients as usize],
            operators: Operators::default(),
            judge: Judge::default(),
            meetings: Meetings::new(script, members_max),
            notebooks: Notebooks::new(script, members_max),
            members_max,
            decided: None,
            effects: Vec::new(),
            at_work: None,
            second: (0, 0),
        };
        for _ in 0..script.members {
            world.add_member(true);
        }
        world
    }

    /// A new member, to be opened at once.
    pub(crate) fn add_member(&mut self, is_founder: bool) -> u32 {
        let number = u32::try_from(self.members.len() + 1).expect("a few members");
        let dials = &self.hub.script.clock;
        let place = self.members.len();
        let rate = dials.rate_ppm.get(place).copied().unwrap_or(0);
        let offset = dials.offset_us.get(place).copied().unwrap_or(0);
        self.hub.addresses.push(number);
        let mut dice = self.hub.keyed.dice(About::Pace, u64::from(number), 0);
        let pace = PACES_US[usize::try_from(dice.below(4)).expect("one of four")];
        let (clock, pace) = (Clock::new(rate, offset), Duration::from_micros(pace));
        self.members.push(Member::new(number, clock, pace, is_founder));
        self.hub.after_us(0, Happening::Open { member: number, epoch: 0 });
        number
    }

    fn play(&mut self) {
        while self.hub.violation.is_none() && !self.judge.is_over() {
            let Some(happening) = self.hub.next() else { break };
            self.on_happening(happening);
            self.check_bounds();
        }
    }

    fn on_happening(&mut self, happening: Happening) {
        match happening {
            Happening::Arrive { packet } => self.on_arrival(packet),
            Happening::Call { op } => self.on_call(op),
            Happening::ClientTimer { client, timer } => {
                self.clients.on_timer(&mut self.hub, client, timer);
                self.next_call(client);
            }
            Happening::Disk { member, epoch, lane } => {
                if self.member(member).epoch == epoch {
                    self.advance_disk(member, lane);
                }
            }
            Happening::DiskRead { member, epoch } => self.on_disk_read(member, epoch),
            Happening::Fault { fault } => self.on_fault(fault),
            Happening::FaultEnds { fault } => self.on_fault_end(fault),
            Happening::Judge => self.on_judge(),
            Happening::Knock { member, epoch } => self.on_knock(member, epoch),
            Happening::Mend { member } => self.mend_directory(member),
            Happening::Open { member, epoch } => {
                let found = self.member(member);
                if found.epoch == epoch && !found.is_up() && !found.is_lost {
                    self.open(member);
                }
            }
            Happening::Operator => self.on_operator(),
            Happening::Process { member, epoch } => {
                if self.member(member).epoch == epoch {
                    self.process(member);
                }
            }
            Happening::Retire { member } => self.retire(member),
            Happening::Timer { member, epoch } => self.on_timer(member, epoch),
        }
    }

    pub(crate) fn member(&mut self, number: u32) -> &mut Member<G> {
        &mut self.members[number as usize - 1]
    }

    fn on_arrival(&mut self, packet: u32) {
        let arrived = self.hub.packets.take(packet);
        let message = MessageKey { from: arrived.from, to: arrived.to, number: arrived.number };
        self.hub.tape.fold(self.hub.now.as_nanos() ^ arrived.number << 40 ^ u64::from(arrived.to));
        let label = if self.hub.tape.tells() { G::label(&arrived.packet) } else { String::new() };
        let (from, to) = (arrived.from, arrived.to);
        if to >= CLIENTS {
            self.hub.tell(to, arrived.sent, || TraceEventKind::Delivered { message, label });
            if let Packet::Tell(tell) = arrived.packet {
                self.clients.on_tell(&mut self.hub, to, from, tell);
                self.next_call(to);
            }
            return;
        }
        let is_up = self.members.get(to as usize - 1).is_some_and(Member::is_up);
        if !is_up {
            let why = "the member is down";
            self.hub.tell(to, arrived.sent, || TraceEventKind::Dropped {
                message,
                label,
                reason: why,
            });
            return;
        }
        if from < CLIENTS && !self.is_connected(from, to) {
            let why = "there is no connection";
            self.hub.tell(to, arrived.sent, || TraceEventKind::Dropped {
                message,
                label,
                reason: why,
            });
            return;
        }
        let cause =
            self.hub.tell(to, arrived.sent, || TraceEventKind::Delivered { message, label });
        let take = match arrived.packet {
            Packet::Ask(ask) => Take::Ask { client: from, ask },
            Packet::Message(message) => {
                Take::Receive { from: MemberId::new(u64::from(from)), message }
            }
            Packet::Tell(_) => return,
        };
        self.deliver(to, take, cause);
    }

    /// Puts something before a member, which takes it with its next step.
    pub(crate) fn deliver(&mut self, member: u32, take: Take<G>, cause: Option<EventId>) {
        let now = self.hub.now;
        let member = self.member(member);
        member.inbox.push((take, cause));
        if !member.is_due {
            member.is_due = true;
            let at = (now + member.pace).max(member.busy).max(member.paused);
            let (member, epoch) = (member.number, member.epoch);
            self.hub.at(at, Happening::Process { member, epoch });
        }
    }

    /// The member takes everything that has gathered, and is flushed once.
    fn process(&mut self, number: u32) {
        let now = self.hub.now;
        let member = &mut self.members[number as usize - 1];
        if now < member.paused {
            let (member, epoch, at) = (number, member.epoch, member.paused);
            return self.hub.at(at, Happening::Process { member, epoch });
        }
        member.is_due = false;
        let Some(mut guest) = member.guest.take() else { return };
        self.at_work = Some(number);
        let before = self.hub.tape.tells().then(|| guest.standing());
        let (local, wall) = (member.clock.local(now), member.clock.wall(now));
        let mut inbox = std::mem::take(&mut member.inbox);
        let causes: Vec<(Option<MemberId>, Option<EventId>)> = if before.is_some() {
            inbox.iter().map(|(take, cause)| (sender(take), *cause)).collect()
        } else {
            Vec::new()
        };
        self.hub.stats.steps += 1;
        for (take, cause) in inbox.drain(..) {
            self.hub.stats.inputs += 1;
            if let Take::DiskDone { lane: DiskLane::Log, ticket } = take {
                self.release_held(number, ticket, cause);
            }
            if self.notebooks.admits(number, &take) {
                guest.take(&mut self.hub.scene(number), local, wall, take);
            }
        }
        let mut effects = std::mem::take(&mut self.effects);
        guest.flush(&mut self.hub.scene(number), local, &mut effects);
        self.at_work = None;
        let after = before.is_some().then(|| guest.standing());
        let member = &mut self.members[number as usize - 1];
        self.notebooks.on_step(number, &*guest, member.durable, &mut effects);
        member.was_alone |= guest.membership().is_some_and(|all| all.voters() == [member.id()]);
        if let Some(newest) = member.damaged {
            let standing = guest.standing();
            if standing.applied >= newest && !standing.is_damaged {
                member.damaged = None;
            }
        }
        member.guest = Some(guest);
        member.inbox = inbox;
        member.busy = now + member.pace;
        if let (Some(before), Some(after)) = (before, after) {
            let cause = causes.last().and_then(|(_, cause)| *cause);
            for label in G::news(&before, &after) {
                self.hub.tell(number, cause, || TraceEventKind::State { label });
            }
        }
        self.carry_out(number, &mut effects, &causes);
        effects.clear();
        self.effects = effects;
        self.set_timer(number);
    }

    fn carry_out(
        &mut self,
        number: u32,
        effects: &mut Vec<Effect<G>>,
        causes: &[(Option<MemberId>, Option<EventId>)],
    ) {
        let epoch = self.member(number).epoch;
        let last = causes.last().and_then(|(_, cause)| *cause);
        // What answers a message was brought about by it, whatever came in the same batch.
        let cause_for = |to: Option<MemberId>| {
            let answered = causes.iter().rev().find(|(from, _)| from.is_some() && *from == to);
            answered.map_or(last, |(_, cause)| *cause)
        };
        let mut halt = None;
        for effect in effects.drain(..) {
            match effect {
                Effect::Decided { value } => self.on_decided(number, value),
                Effect::Disk(job) => self.submit(number, job, last),
                Effect::DiskRead { ticket, file, offset, len } => {
                    self.member(number).drive.read(ticket, file, offset, len);
                    self.hub.after_us(READ_US, Happening::DiskRead { member: number, epoch });
                }
                Effect::Halt { reason } => halt = Some(reason),
                Effect::Operated { token, is_done } => self.operators.on_answer(token, is_done),
                Effect::Send { to, message, after } => {
                    let cause = cause_for(Some(to));
                    let member = self.member(number);
                    match after {
                        Some(after) if after > member.durable => {
                            member.held.push_back(Held { to, message, after, cause });
                        }
                        _ => self.release(number, to, message, cause),
                    }
                }
                Effect::Tell { client, tell } => {
                    let cause = cause_for(Some(MemberId::new(u64::from(client))));
                    self.hub.send(number, client, Packet::Tell(tell), cause);
                }
            }
        }
        if let Some(reason) = halt {
            self.on_halt(number, &reason);
        }
    }

    fn on_decided(&mut self, number: u32, value: u64) {
        if !self.clients.was_asked(value) {
            let what = format!("n{number} has chosen #{value}, which nobody proposed");
            self.hub.fail("validity", vec![number], what);
        }
        let (chosen, by) = *self.decided.get_or_insert((value, number));
        if chosen != value {
            let what = format!("n{by} has chosen #{chosen}, and n{number} #{value}");
            self.hub.fail("agreement", vec![by, number], what);
        }
    }

    /// Sets the timer that the member wants.
    fn set_timer(&mut self, number: u32) {
        let now = self.hub.now;
        let member = self.member(number);
        let Some(due) = member.guest.as_ref().and_then(|guest| guest.next_timeout()) else {
            return;
        };
        let mut at = member.clock.when(due).max(now);
        let (late_us, until) = member.late;
        if now < until {
            at = at + Duration::from_micros(late_us);
        }
        if member.timer.is_none_or(|set| at < set) {
            member.timer = Some(at);
            let epoch = member.epoch;
            self.hub.at(at, Happening::Timer { member: number, epoch });
        }
    }

    fn on_timer(&mut self, number: u32, epoch: u32) {
        let now = self.hub.now;
        let member = self.member(number);
        if member.epoch != epoch || member.timer != Some(now) {
            return;
        }
        member.timer = None;
        let local = member.clock.local(now);
        let due = member.guest.as_ref().and_then(|guest| guest.next_timeout());
        if due.is_some_and(|due| due <= local) {
            let cause =
                self.hub.tell(number, None, || TraceEventKind::Timer { label: "timeout".into() });
            self.deliver(number, Take::Timeout, cause);
        } else {
            self.set_timer(number);
        }
    }

    /// Opens a member from its disk.
    fn open(&mut self, number: u32) {
        let script = self.hub.script;
        let keyed = self.hub.keyed;
        let now = self.hub.now;
        let member = &mut self.members[number as usize - 1];
        let setup = Setup {
            script,
            keyed,
            member: member.id(),
            openings: member.openings,
            is_founder: member.is_founder,
            members: script.members,
        };
        member.openings += 1;
        self.at_work = Some(number);
        let local = member.clock.local(now);
        let opened = G::open(&setup, &mut self.hub.scene(number), local, &member.drive.model);
        self.at_work = None;
        self.hub.tape.fold(u64::from(number) ^ now.as_nanos() << 8);
        match opened {
            Ok(_) if member.swapped.is_some() => {
                let what = format!("n{number} has started from another member's disk");
                self.hub.fail("disk-swap", vec![number], what);
            }
            Ok(guest) => {
                member.guest = Some(Box::new(guest));
                self.hub
                    .tell(number, None, || TraceEventKind::Fault { label: "crash ends".into() });
                // An empty step: what opening wants done comes with its flush.
                let (epoch, at) = (member.epoch, now);
                member.is_due = true;
                self.hub.at(at, Happening::Process { member: number, epoch });
                self.open_notebook(number);
                self.enter(number);
            }
            Err(refused) => self.on_refusal(number, &refused),
        }
    }

    /// Stops a member: what was only in memory is gone, and of what was not synced what `keep`
    /// says.
    pub(crate) fn crash(&mut self, number: u32, keep: CrashRetention, is_damaged: bool) {
        let mut dice = self.hub.keyed.dice(
            About::Crash,
            u64::from(number),
            u64::from(self.member(number).epoch),
        );
        let member = self.member(number);
        if !member.is_up() {
            return;
        }
        let id = member.id();
        if member.has_rotten_snapshot() {
            member.damaged = member.damaged.max(Some(member.standing().last));
            member.may_refuse = true;
        }
        // Until it has got back what it lost, any restart may show the loss.
        let is_damaged = is_damaged || member.damaged.is_some();
        member.stop();
        member.drive.crash(keep, &mut dice);
        self.hub.stats.crashes += 1;
        self.hub.tape.fold(u64::from(number) << 32 ^ 0xc4a5);
        self.hub.observe(&Observation::Crashed { member: id, is_damaged });
    }

    /// Has a member opened after a while.
    pub(crate) fn open_after(&mut self, number: u32, us: u64) {
        let epoch = self.member(number).epoch;
        self.hub.after_us(us, Happening::Open { member: number, epoch });
    }

    fn on_halt(&mut self, number: u32, reason: &str) {
        let now = self.hub.now;
        let member = self.member(number);
        let (failure, full) = (member.drive.failure(), member.drive.full_until());
        let down_us = match failure {
            Some(Failure::Full) => {
                let full_us = u64::try_from(full.since(now).as_micros()).unwrap_or(RETRY_US);
                full_us.max(RETRY_US)
            }
            Some(Failure::Page) => RETRY_US,
            Some(Failure::Sync { down_us }) => down_us,
            None => {
                let what = format!("n{number} has halted although its disk is well: {reason}");
                return self.hub.fail("halt", vec![number], what);
            }
        };
        // The process ends; the machine keeps what was written.
        self.crash(number, CrashRetention::All, false);
        self.hub.tell(number, None, || TraceEventKind::Fault {
            label: "crash: its disk failed".into(),
        });
        self.open_after(number, down_us);
    }

    fn on_call(&mut self, op: u32) {
        let client = self.hub.script.calls[op as usize].item.client;
        if let Some(queue) = self.queues.get_mut(client as usize) {
            queue.push_back(op);
            self.next_call(CLIENTS + client);
        }
    }

    /// Lets a client that waits for nothing make its next call.
    fn next_call(&mut self, client: NodeId) {
        let place = (client - CLIENTS) as usize;
        while self.hub.violation.is_none()
            && !self.queues[place].is_empty()
            && self.clients.is_idle(client)
        {
            let op = self.queues[place].pop_front().expect("it is not empty");
            let call = &self.hub.script.calls[op as usize].item;
            let (op, call, retries) = (synod_record::OpId(u64::from(op)), &call.call, call.retries);
            self.clients.on_call(&mut self.hub, op, call, retries);
        }
    }

    fn check_bounds(&mut self) {
        let second = self.hub.now.as_nanos() / 1_000_000_000;
        let happenings = self.hub.stats.happenings;
        if second != self.second.0 {
            self.second = (second, happenings);
        }
        if happenings - self.second.1 > HAPPENINGS_PER_SECOND {
            let what = format!("more than {HAPPENINGS_PER_SECOND} events in one second");
            self.hub.fail("busy-loop", Vec::new(), what);
        }
        if self.hub.queued() > QUEUED_MAX {
            let what = format!("more than {QUEUED_MAX} events and messages on their way");
            self.hub.fail("memory", Vec::new(), what);
        }
        if happenings.is_multiple_of(1024)
            && let Some(member) = self.members.iter().find(|member| member.held.len() > HELD_MAX)
        {
            let number = member.number;
            let what = format!("n{number} has {HELD_MAX} messages waiting for its disk");
            self.hub.fail("memory", vec![number], what);
        }
    }

    fn finish(mut self) -> Run {
        let end = self.end_state();
        let mut stats = self.hub.stats;
        stats.simulated = self.hub.now;
        stats.syncs = self.members.iter().map(|member| member.drive.syncs()).sum();
        if let Some(Violation { message: what, nodes, .. }) = self.hub.violation.clone() {
            let node = nodes.first().copied().unwrap_or(0);
            self.hub.tell(node, None, || TraceEventKind::Violation { label: what });
        }
        let trace_hash = self.hub.tape.hash();
        let violation = self.hub.violation;
        let story = self.hub.tape.into_story();
        let (trace, fates) =
            story.map_or((None, Vec::new()), |story| (Some(story.trace), story.fates));
        Run { violation, trace_hash, trace, fates, stats, end }
    }

    fn end_state(&self) -> EndState {
        let leader = self.leader().map(|leader| &self.members[leader as usize - 1]);
        let membership = leader.and_then(Member::membership);
        let belongs = |member: &Member<G>| {
            let is_in = membership.is_none_or(|all| all.members().any(|id| id == member.id()));
            is_in && (self.hub.script.mode == RunMode::Safety || self.judge.is_core(member.number))
        };
        EndState {
            converged: self.judge.has_converged(),
            members: self
                .members
                .iter()
                .filter(|member| belongs(member))
                .filter_map(|member| member.guest.as_ref()?.end(&member.drive))
                .collect(),
            voters: membership.map_or_else(Vec::new, |all| all.voters().to_vec()),
            restored: self.restored(),
        }
    }

    /// What a backup of the leader would begin with, where there are streams and nothing rots.
    fn restored(&self) -> Option<Result<Vec<FileEndState>, String>> {
        let script = self.hub.script;
        let rots = |fault: &Timed<Fault>| {
            matches!(
                fault.item,
                Fault::Rot { .. }
                    | Fault::SectorSwap { .. }
                    | Fault::SegmentLost { .. }
                    | Fault::SnapshotRot { .. }
            )
        };
        if !self.judge.has_converged()
            || script.tuning.feature_level == 0
            || script.faults.iter().any(rots)
        {
            return None;
        }
        G::restored(&self.members[self.leader()? as usize - 1].drive, script)
    }

    /// The member that leads in the newest term, if it surely knows who belongs to the cluster: a
    /// quorum has confirmed it lately, it belongs itself, and everything that it has is committed.
    pub(crate) fn sure_leader(&self) -> Option<u32> {
        let leader = self.leader()?;
        let member = &self.members[leader as usize - 1];
        let standing = member.standing();
        let belongs = member.membership()?.members().any(|id| id == member.id());
        let is_sure = standing.has_authority && standing.applied == standing.last && belongs;
        is_sure.then_some(leader)
    }

    /// The member that leads in the newest term, if any does.
    pub(crate) fn leader(&self) -> Option<u32> {
        let up = self.members.iter().filter_map(|member| {
            let standing = member.guest.as_ref()?.standing();
            standing.is_leader.then_some((standing.term, member.number))
        });
        up.max().map(|(_, number)| number)
    }
}

fn sender<G: Guest>(take: &Take<G>) -> Option<MemberId> {
    match take {
        Take::Ask { client, .. } => Some(MemberId::new(u64::from(*client))),
        Take::Receive { from, .. } => Some(*from),
        _ => None,
    }
}

/// A time so many microseconds from the beginning.
pub(crate) fn us(us: u64) -> Time {
    Time::ZERO + Duration::from_micros(us)
}
