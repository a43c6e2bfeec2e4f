//! Runs one member: gives it its inputs, and does what its outputs ask for.

use std::mem;

use synod_base::{Bytes, Ticket};
use synod_pbft::{
    BatchExecution, Epoch, EpochChain, JournalRecord, Pbft, PbftInput, PbftOutput, PbftSnapshot,
    PbftStartState, SignedRequest,
};
use synod_record::{NodeId, TraceEventKind, Violation};

use super::host::{Host, Process};
use super::liars::Liars;
use super::oracles::{Oracles, broken};
use super::registers::Image;
use super::stage::{Job, Packet, Stage};
use super::{keys, labels, settings};
use crate::network::CLIENTS;

/// A host with what it borrows for one happening.
pub(super) struct Driver<'a, 'r> {
    pub(super) host: &'a mut Host,
    pub(super) stage: &'a mut Stage<'r>,
    pub(super) liars: &'a mut Liars,
    pub(super) oracles: &'a mut Oracles,
    /// The first roster.
    pub(super) founders: &'a EpochChain,
}

impl Driver<'_, '_> {
    pub(super) fn on_job(&mut self, job: Job) {
        match job {
            Job::Cut(image) => self.keep(*image, PbftInput::SnapshotCreated),
            Job::Executed(replies) => {
                self.process().is_executing = false;
                replies.into_iter().for_each(|(to, reply)| self.send(to, Packet::Reply(reply)));
                self.host.deliver(self.stage, PbftInput::Executed);
            }
            Job::Input(input) => self.host.deliver(self.stage, *input),
            Job::Kept(image) => self.keep(*image, |PbftSnapshot { sequence, .. }| {
                PbftInput::SnapshotPersisted { sequence, is_durable: true }
            }),
            Job::Open => self.open(),
            Job::Step => self.step(),
            Job::Synced(ticket) => self.on_synced(ticket),
            Job::Timer => {
                self.process().has_timer = false;
                self.liars.on_tick(self.stage, self.host);
                self.host.deliver(self.stage, PbftInput::Timeout);
            }
        }
    }

    /// A packet for a member that is up.
    pub(super) fn on_packet(&mut self, from: NodeId, packet: Packet) {
        if !self.liars.hears(self.stage, self.host, from, &packet) {
            return;
        }
        match packet {
            Packet::Message(message) => {
                self.host
                    .deliver(self.stage, PbftInput::Receive { from: settings::id(from), message });
            }
            Packet::Request { request, epoch, is_alone } => {
                self.on_request(from, request, epoch, is_alone);
            }
            Packet::Handover(_) | Packet::Reply(_) => {}
        }
    }

    fn on_request(&mut self, client: NodeId, request: SignedRequest, epoch: Epoch, is_alone: bool) {
        for handover in self.process().pbft.epochs().handovers_from(epoch).to_vec() {
            self.send(client, Packet::Handover(handover));
        }
        let Process { pbft, registers, .. } = self.process();
        if let Some((sequence, result)) = registers.answer(&request).cloned() {
            for reply in pbft.sign_replies(sequence, vec![(request.digest(), result)]) {
                self.send(client, Packet::Reply(reply));
            }
        } else {
            let input =
                if is_alone { PbftInput::Submit(request) } else { PbftInput::Request(request) };
            self.host.deliver(self.stage, input);
        }
    }

    fn open(&mut self) {
        let host = &mut *self.host;
        if host.process.is_some() || host.is_retired {
            return;
        }
        let newest = host.disk.images().last();
        let state = newest.map(|image| image.read().expect("only good snapshots are kept"));
        let (ledger, registers) = state.unzip();
        let restored = PbftStartState {
            id: settings::id(host.number),
            signer: Box::new(host.key),
            epochs: self.founders.clone(),
            snapshot: newest.map(|image| image.snapshot.clone()).zip(ledger),
            journal: host.disk.read_back(),
            wall: host.clock.wall(self.stage.now),
        };
        let pbft = Pbft::open(host.clock.local(self.stage.now), self.stage.options, restored);
        let status = pbft.status();
        host.process = Some(Box::new(Process::new(pbft, registers.unwrap_or_default())));
        self.stage.tell(host.number, || TraceEventKind::Fault { label: "crash ends".into() });
        self.watch(|oracles, number| oracles.on_started(number, &status));
        self.step();
    }

    fn step(&mut self) {
        let now = self.stage.now;
        if now < self.host.paused {
            return self.host.schedule(self.stage, self.host.paused, Job::Step);
        }
        let (local, wall) = (self.host.clock.local(now), self.host.clock.wall(now));
        let process = self.host.process.as_mut().expect("jobs are for a running process");
        process.is_due = false;
        self.stage.stats.steps += 1;
        for (input, cause) in process.inbox.drain(..) {
            let is_clock = matches!(input, PbftInput::Clock { .. });
            process.pbft.handle(local, if is_clock { PbftInput::Clock { wall } } else { input });
            self.stage.cause = cause.or(self.stage.cause);
            self.stage.stats.inputs += 1;
        }
        let outputs = process.pbft.flush(local);
        let (status, timeout) = (process.pbft.status(), process.pbft.next_timeout());
        if !mem::replace(&mut process.has_timer, true) {
            self.host.schedule(self.stage, self.host.clock.when(timeout), Job::Timer);
        }
        self.watch(|oracles, number| oracles.on_stepped(number, &status, wall));
        outputs.into_iter().for_each(|output| self.on_output(output));
        self.sync();
    }

    fn on_output(&mut self, output: PbftOutput) {
        match output {
            PbftOutput::Event(event) => {
                self.tell(|| labels::event(event));
                self.watch(|oracles, number| oracles.on_event(number, event));
            }
            PbftOutput::Execute(execution) => self.execute(&execution),
            PbftOutput::Compact { before } => self.host.disk.forget(before),
            PbftOutput::InstallSnapshot(snapshot) => self.install(&snapshot),
            PbftOutput::PersistSnapshot(_) => {
                let image = self.process().received.clone().expect("a snapshot was read");
                let done = self.host.disk_done(self.stage);
                self.host.schedule(self.stage, done, Job::Kept(Box::new(image)));
            }
            PbftOutput::Append { ticket, record } => self.note(ticket, record),
            PbftOutput::ReadSnapshot { to, sequence, offset, len } => {
                let bytes = self.host.disk.chunk(sequence, offset, len);
                self.report(PbftInput::SnapshotChunk { to, sequence, offset, bytes });
            }
            // Clients ask again whatever the reason.
            PbftOutput::Rejected { .. } => {}
            PbftOutput::Send { to, message } => {
                self.watch(|oracles, number| oracles.on_sent(number, &message));
                self.send(settings::number(to), Packet::Message(message));
            }
            PbftOutput::WriteSnapshot { snapshot, offset, bytes } => {
                self.write(&snapshot, offset, &bytes);
            }
        }
    }

    fn note(&mut self, ticket: Ticket, record: JournalRecord) {
        self.watch(|oracles, number| oracles.on_noted(number, &record));
        if !self.host.disk.append(ticket, record) {
            self.fail("durability", "has left a gap in its journal's tickets");
        }
    }

    fn sync(&mut self) {
        if !self.host.disk.is_synced() && !mem::replace(&mut self.process().is_syncing, true) {
            self.stage.stats.syncs += 1;
            let done = self.host.disk_done(self.stage);
            self.host.schedule(self.stage, done, Job::Synced(self.host.disk.last()));
        }
    }

    fn on_synced(&mut self, ticket: Ticket) {
        let (number, is_honest) = (self.host.number, self.host.is_honest);
        for (_, record) in self.host.disk.sync(ticket).iter().filter(|_| is_honest) {
            self.oracles.on_durable(number, record);
        }
        self.process().is_syncing = false;
        self.host.deliver(self.stage, PbftInput::Durable { ticket });
        self.sync();
    }

    fn execute(&mut self, execution: &BatchExecution) {
        let sequence = execution.sequence;
        self.tell(|| format!("executes #{sequence} {}", labels::short(execution.digest)));
        if mem::replace(&mut self.process().is_executing, true) {
            self.fail("execution", &format!("executes #{sequence} while a batch is under way"));
        }
        let results = self.process().registers.execute(execution);
        self.watch(|oracles, number| oracles.on_executed(number, execution, &results));
        let clients = execution.requests.iter().map(|(request, _)| keys::owner(request.client()));
        let replies = clients.zip(self.process().pbft.sign_replies(sequence, results));
        let known = CLIENTS..CLIENTS + self.stage.script.clients;
        let replies = replies.filter(|(client, _)| known.contains(client)).collect();
        let done = self.host.work_done(self.stage);
        self.host.schedule(self.stage, done, Job::Executed(replies));
        self.cut(execution);
    }

    fn cut(&mut self, execution: &BatchExecution) {
        let Some(ledger) = &execution.checkpoint else { return };
        let (after_bytes, padding) =
            (self.stage.script.tuning.snapshot_after_bytes, self.host.number as u8);
        let Some(image) = self.process().registers.cut(ledger, after_bytes, padding) else {
            return;
        };
        self.watch(|oracles, number| oracles.on_cut(number, &image.snapshot));
        let done = self.host.disk_done(self.stage);
        self.host.schedule(self.stage, done, Job::Cut(Box::new(image)));
    }

    fn keep(&mut self, image: Image, report: impl FnOnce(PbftSnapshot) -> PbftInput) {
        self.watch(|oracles, number| oracles.on_kept(number, &image.snapshot));
        self.host.deliver(self.stage, report(image.snapshot.clone()));
        self.host.disk.keep(image);
    }

    fn write(&mut self, snapshot: &PbftSnapshot, offset: u64, bytes: &Bytes) {
        let process = self.process();
        process.receiving.truncate(offset as usize);
        process.receiving.extend_from_slice(bytes);
        if process.receiving.len() as u64 >= snapshot.len {
            let sequence = snapshot.sequence;
            process.received = Image::new(sequence, mem::take(&mut process.receiving));
            let read = |image: &Image| Some((image.snapshot.digest, image.read()?.0));
            let found = process.received.as_ref().and_then(read);
            self.report(PbftInput::SnapshotRead { sequence, contents: found });
        }
    }

    fn install(&mut self, snapshot: &PbftSnapshot) {
        self.tell(|| format!("installs #{}", snapshot.sequence));
        let process = self.process();
        let state = process.received.take().and_then(|image| image.read());
        process.registers = state.expect("the snapshot that was kept is installed").1;
        self.watch(|oracles, number| oracles.on_installed(number, snapshot));
    }

    /// The state machine answers after a while.
    fn report(&mut self, input: PbftInput) {
        let done = self.host.work_done(self.stage);
        self.host.schedule(self.stage, done, Job::Input(Box::new(input)));
    }

    fn send(&mut self, to: NodeId, packet: Packet) {
        if self.host.is_honest {
            self.stage.send(self.host.number, to, packet);
        } else {
            self.liars.send(self.stage, self.host, to, packet);
        }
    }

    /// Shows the oracles something, if this member is honest.
    fn watch(&mut self, show: impl FnOnce(&mut Oracles, NodeId) -> Result<(), Violation>) {
        if self.host.is_honest {
            self.stage.check(show(self.oracles, self.host.number));
        }
    }

    fn fail(&mut self, oracle: &'static str, what: &str) {
        self.watch(|_, number| broken(oracle, number, what));
    }

    fn tell(&mut self, label: impl FnOnce() -> String) {
        self.stage.tell(self.host.number, || TraceEventKind::State { label: label() });
    }

    fn process(&mut self) -> &mut Process {
        self.host.process.as_mut().expect("jobs are for a running process")
    }
}
