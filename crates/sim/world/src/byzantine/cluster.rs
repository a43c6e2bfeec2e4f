//! A run: what happens, one thing after the other.

use synod_pbft::EpochChain;
use synod_record::{EndState, Fault, NodeId, OperatorAction as Order, Script, TraceEventKind};

use super::clients::Clients;
use super::driver::Driver;
use super::faulty_client::FaultyClient;
use super::host::Host;
use super::judge::Judge;
use super::liars::Liars;
use super::operator::Operator;
use super::oracles::{Oracles, broken};
use super::stage::{Happening, InFlight, Job, Stage};
use super::twins::Side;
use super::{labels, settings};
use crate::network::CLIENTS;
use crate::panics;
use crate::run::{Recording, Run};
use crate::world::us;

/// More than this on its way at once is a storm of messages.
const QUEUED_MAX: usize = 200_000;

pub(super) struct Cluster<'r> {
    pub(super) stage: Stage<'r>,
    pub(super) founders: EpochChain,
    pub(super) hosts: Vec<Host>,
    pub(super) clients: Clients,
    pub(super) faulty_client: FaultyClient,
    pub(super) liars: Liars,
    pub(super) operator: Operator,
    pub(super) oracles: Oracles,
    pub(super) judge: Judge,
    /// The member that is at work, to be blamed for a panic.
    at_work: Option<NodeId>,
}

pub(crate) fn run(script: &Script, recording: Recording) -> Run {
    let mut cluster = Cluster::new(script, recording == Recording::Trace);
    if let Err(panic) = panics::caught(|| cluster.play()) {
        let Some(member) = cluster.at_work else { panics::resume(panic) };
        cluster.stage.check(broken("panic", member, &format!("panicked: {}", panic.message)));
    }
    cluster.finish()
}

impl<'r> Cluster<'r> {
    fn new(script: &'r Script, tells: bool) -> Self {
        let founders = EpochChain::new(settings::founders(script));
        let count = founders.first().roster.members().len();
        let adds = script.faults.iter().filter(|it| it.item == Fault::Operator(Order::Add));
        let members_max = count + adds.count();
        let mut stage = Stage::new(script, members_max, tells);
        if let Some(story) = stage.tape.story() {
            story.trace.nodes = columns(script, members_max);
        }
        for (fault, timed) in script.faults.iter().enumerate() {
            stage.at(us(timed.at_us), Happening::Fault { fault });
        }
        for (op, call) in script.calls.iter().enumerate() {
            stage.at(us(call.at_us), Happening::Call { op });
        }
        stage.at(us(script.duration_us), Happening::Judge);
        let mut cluster = Self {
            hosts: Vec::new(),
            clients: Clients::new(script, &founders),
            faulty_client: FaultyClient::default(),
            liars: Liars::new(&stage),
            operator: Operator::default(),
            oracles: Oracles::new(script, stage.options, &founders),
            judge: Judge::default(),
            at_work: None,
            stage,
            founders,
        };
        for number in (1..).take(count) {
            cluster.add_host(number);
        }
        cluster
    }

    /// A machine with an empty disk, which starts at once.
    pub(super) fn add_host(&mut self, number: NodeId) -> &mut Host {
        let (place, is_honest) = (self.hosts.len(), !self.liars.includes(number));
        let host = Host::new(&self.stage, place, number, is_honest);
        let now = self.stage.now;
        host.schedule(&mut self.stage, now, Job::Open);
        self.hosts.push(host);
        &mut self.hosts[place]
    }

    /// Where `hosts` has a copy of a member.
    pub(super) fn place(&self, number: NodeId, copy: Side) -> Option<usize> {
        let is_it = |host: &Host| (host.number, host.copy) == (number, copy) && !host.is_retired;
        self.hosts.iter().position(is_it)
    }

    fn play(&mut self) {
        while self.stage.violation.is_none()
            && !self.judge.is_over()
            && let Some(happening) = self.stage.next()
        {
            self.at_work = None;
            self.on_happening(happening);
            if self.stage.queued() > QUEUED_MAX {
                self.stage.check(broken("memory", 1, "and the others drown in messages"));
            }
        }
    }

    fn on_happening(&mut self, happening: Happening) {
        match happening {
            Happening::Arrive(arrived) => self.on_arrival(*arrived),
            Happening::Call { op } => self.clients.on_call(&mut self.stage, op),
            Happening::ClientTimer { client, attempt } => {
                self.clients.on_timer(&mut self.stage, client, attempt);
            }
            Happening::Fault { fault } => self.on_fault(fault),
            Happening::FaultEnds { fault } => self.on_fault_end(fault),
            Happening::FaultyClient => {
                self.faulty_client.act(&mut self.stage, self.oracles.committee());
            }
            Happening::Host { host, life, job, cause } => {
                self.stage.cause = cause;
                if self.hosts[host].life == life {
                    self.driver(host).on_job(job);
                }
            }
            Happening::Judge => self.on_judge(),
            Happening::Operator => self.on_operator(),
        }
    }

    fn on_arrival(&mut self, InFlight { key, side, packet, sent }: InFlight) {
        self.stage.tape.fold(self.stage.now.as_nanos() ^ u64::from(key.to));
        self.stage.cause = sent;
        let up = self.place(key.to, side).filter(|place| self.hosts[*place].process.is_some());
        if key.to < CLIENTS && up.is_none() {
            let why = "the member is down";
            let dropped = || TraceEventKind::Dropped {
                message: key,
                label: labels::of(&packet),
                reason: why,
            };
            self.stage.tell(key.to, dropped);
            return;
        }
        let delivered = || TraceEventKind::Delivered { message: key, label: labels::of(&packet) };
        self.stage.cause = self.stage.tell(key.to, delivered);
        match up {
            Some(place) => self.driver(place).on_packet(key.from, packet),
            None => self.clients.on_packet(&mut self.stage, &self.oracles, key.to, packet),
        }
    }

    fn driver(&mut self, place: usize) -> Driver<'_, 'r> {
        self.at_work = Some(self.hosts[place].number);
        Driver {
            host: &mut self.hosts[place],
            stage: &mut self.stage,
            liars: &mut self.liars,
            oracles: &mut self.oracles,
            founders: &self.founders,
        }
    }

    fn finish(self) -> Run {
        let Stage { mut stats, now, tape, violation, .. } = self.stage;
        stats.simulated = now;
        let trace_hash = tape.hash();
        let (trace, fates) = tape.into_story().map(|story| (story.trace, story.fates)).unzip();
        let end = EndState { converged: self.judge.is_over(), ..EndState::default() };
        Run { violation, trace_hash, trace, fates: fates.unwrap_or_default(), stats, end }
    }
}

/// The columns of the diagram.
fn columns(script: &Script, members: usize) -> Vec<(NodeId, String)> {
    let members = (1..).take(members).map(|number| (number, format!("n{number}")));
    let has_faulty = script.faults.iter().any(|it| matches!(it.item, Fault::FaultyClient { .. }));
    let clients = 0..script.clients + u32::from(has_faulty);
    members.chain(clients.map(|client| (CLIENTS + client, format!("c{client}")))).collect()
}
