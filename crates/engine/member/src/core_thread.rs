//! The core: owns the replica and carries out what it decides, on whichever thread that is.

pub(crate) mod mailbox;
pub(crate) mod pbft_driver;
pub(crate) mod pbft_request;
pub(crate) mod protocol;
mod waiters;

use std::fmt;
use std::sync::Arc;
use std::sync::mpsc::{Receiver, Sender};
use std::time::Duration;

use synod_base::Time;
use synod_keyspace::CommandRequest;
use synod_net::Notebook;
use synod_replica::{DiskLane, ReplicaInput, ReplicaOutput, ReplicaOutputs};
use synod_store::{RecordsRequest, WatchBatch};

use crate::clock::{Clock, wall_clock};
use crate::combiner::Core;
use crate::core_thread::mailbox::{Mailbox, Message};
use crate::core_thread::protocol::Protocol;
use crate::core_thread::waiters::{Waiter, Waiters};
use crate::disk_job::Job;
use crate::flight::Flight;
use crate::outbox::Outbox;
use crate::slow_writes::{SlowWrites, Told};
use crate::view::Heard;

/// Messages taken in a turn. What follows from all of them is carried out at once, so that writes
/// that arrive together share a batch; the limit keeps timers on time.
const DRAIN_MAX: usize = 1024;

/// How long a shutdown waits for requests that are under way.
const SHUTDOWN_PATIENCE: Duration = Duration::from_secs(5);

/// The replica and everyone who waits for it.
pub(crate) struct CoreThread {
    replica: Protocol,
    flight: Option<Flight>,
    clock: Clock,
    mailbox: Mailbox,
    messages: Receiver<Message>,
    /// `None` once it has stopped: that ends the writer threads too.
    disk: Option<Disk>,
    outbox: Outbox,
    /// `None` under PBFT, and for a member that nobody else can reach.
    notebook: Option<Arc<Notebook>>,
    heard: Heard,
    waiters: Waiters,
    slow_writes: SlowWrites,
    /// Questions about the keyspaces that came while a snapshot was loaded. Each holds its place in the mailbox.
    put_off: Vec<Message>,
    /// When to end although requests wait, once a shutdown was asked for.
    ends_at: Option<Time>,
    /// When the core thread looks at the timers next.
    returns_at: Option<Time>,
}

/// A writer thread per lane: nobody may wait for a snapshot's sync but the snapshot.
pub(crate) struct Disk {
    pub(crate) log: Sender<Job>,
    pub(crate) snapshot: Sender<Job>,
}

impl Disk {
    /// A writer that has ended has reported why; the report is on its way.
    fn send(&self, job: Job) {
        let _ = match job.lane() {
            DiskLane::Log => self.log.send(job),
            DiskLane::Snapshot => self.snapshot.send(job),
        };
    }
}

impl fmt::Debug for CoreThread {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("CoreThread").finish_non_exhaustive()
    }
}

impl CoreThread {
    pub(crate) fn new(
        replica: Protocol,
        flight: Option<Flight>,
        clock: Clock,
        mailbox: Mailbox,
        messages: Receiver<Message>,
        disk: Disk,
        outbox: Outbox,
    ) -> Self {
        Self {
            replica,
            flight,
            clock,
            mailbox,
            messages,
            disk: Some(disk),
            outbox,
            notebook: None,
            heard: Heard::default(),
            waiters: Waiters::default(),
            slow_writes: SlowWrites::default(),
            put_off: Vec::new(),
            ends_at: None,
            returns_at: None,
        }
    }

    pub(crate) fn with_notebook(self, notebook: Option<Arc<Notebook>>) -> Self {
        Self { notebook, ..self }
    }
}

impl Core for CoreThread {
    fn turn(&mut self) -> bool {
        let (now, wall) = (self.clock.now(), wall_clock());
        if self.replica.next_timeout().is_some_and(|timeout| timeout <= now) {
            self.take(now, ReplicaInput::Timeout);
        }
        let mut room = DRAIN_MAX;
        while room > 0
            && let Ok(message) = self.messages.try_recv()
        {
            self.on_message(now, wall, message);
            room -= 1;
        }
        if !self.replica.is_loading() {
            for message in std::mem::take(&mut self.put_off) {
                self.on_message(now, wall, message);
            }
        }
        let mut outputs = self.replica.flush(now);
        if let Some(flight) = &mut self.flight {
            flight.recorder.flush(now, &outputs);
        }
        self.carry_out(now, &mut outputs);
        self.slow_writes.tell(now, wall, || self.replica.standing());
        room > 0
    }

    /// Whether it is shut down, or stopped by the disk.
    fn is_over(&self) -> bool {
        self.disk.is_none() || self.can_end()
    }

    fn rest(&mut self) -> Option<Duration> {
        self.returns_at = self.next_timeout();
        self.returns_at.map(|timeout| timeout.since(self.clock.now()))
    }

    fn is_due_early(&self) -> bool {
        let returns_at = self.returns_at;
        self.next_timeout().is_some_and(|timeout| returns_at.is_none_or(|at| timeout < at))
    }
}

impl CoreThread {
    /// The slow writes that it tells of.
    pub(crate) fn slow_writes(&self) -> Told {
        self.slow_writes.told()
    }

    fn next_timeout(&self) -> Option<Time> {
        [self.replica.next_timeout(), self.ends_at].into_iter().flatten().min()
    }

    /// Requests that wait for a quorum may wait for ever.
    fn can_end(&self) -> bool {
        let is_late = |ends_at| ends_at <= self.clock.now();
        self.ends_at.is_some_and(|ends_at| self.replica.is_settled() || is_late(ends_at))
    }

    fn take(&mut self, now: Time, input: ReplicaInput) {
        if let Some(flight) = &mut self.flight {
            flight.recorder.record_input(now, &input);
        }
        self.replica.take(now, input);
    }

    fn on_message(&mut self, now: Time, wall: Time, message: Message) {
        let input = match message {
            Message::Extent(..) | Message::Stats(..) if self.replica.is_loading() => {
                return self.put_off.push(message);
            }
            Message::Change(change, answer, place) => ReplicaInput::ChangeMembership {
                token: self.waiters.add(Waiter::Change(answer), place),
                change,
            },
            Message::Checksum(index, response, _permit) => {
                let _ = response.send(Ok(self.replica.checksum_at(index)));
                return;
            }
            Message::Command(origin, command, asked, answer, place) => {
                let began = self.slow_writes.on_taken(self.clock.at(asked), now);
                let token = self.waiters.add(Waiter::Applied(answer, began), place);
                let request = CommandRequest { origin, time: wall, command };
                ReplicaInput::Propose { token, request }
            }
            Message::Disk(report) => {
                if let ReplicaInput::DiskDone { lane: DiskLane::Log, ticket } = report {
                    self.slow_writes.on_durable(now);
                    self.outbox.on_durable(ticket);
                }
                report
            }
            // Removed, it would serve clients old values; without its data, alone or with others that have
            // lost theirs, an empty store.
            Message::Expelled(reason) => ReplicaInput::DiskFailed { reason },
            Message::Extent(keyspace, answer, _place) => {
                let last = self.replica.keyspaces().position(keyspace);
                let extent = last.map(|last| self.waiters.follow_extent(keyspace, last));
                let _ = answer.send(extent.map_err(synod_replica::Error::Rejected));
                return;
            }
            Message::FlightRecording(answer, _place) => {
                let flight = self.flight.as_ref();
                let _ = answer.send(Ok(flight.map(|flight| flight.recorder.recording())));
                return;
            }
            Message::LeaseKeepAlive(lease, answer, place) => ReplicaInput::LeaseKeepAlive {
                token: self.waiters.add(Waiter::Lease(answer), place),
                lease,
            },
            Message::LeaseKeys(lease, answer, place) => ReplicaInput::LeaseKeys {
                token: self.waiters.add(Waiter::LeaseKeys(answer), place),
                lease,
            },
            Message::LeaseList(answer, place) => {
                ReplicaInput::LeaseList { token: self.waiters.add(Waiter::Leases(answer), place) }
            }
            Message::LeaseStatus(lease, answer, place) => ReplicaInput::LeaseStatus {
                token: self.waiters.add(Waiter::Lease(answer), place),
                lease,
            },
            Message::Party(message) => {
                if let Protocol::Pbft(driver) = &mut self.replica {
                    driver.on_message(now, message);
                }
                return;
            }
            Message::ReadRecords(request, consistency, answer, place) => {
                let consistency = self.replica.consistency(consistency);
                let token = self.waiters.add(Waiter::Records(answer), place);
                let RecordsRequest { keyspace, pick, bytes_max, wait: _ } = request;
                ReplicaInput::ReadRecords { token, keyspace, pick, bytes_max, consistency }
            }
            Message::Read(request, consistency, answer, place) => {
                let consistency = self.replica.consistency(consistency);
                let token = self.waiters.add(Waiter::Range(answer), place);
                ReplicaInput::Read { token, request, consistency }
            }
            Message::Receive(from, mut messages, _load) => {
                if let Some(notebook) = &self.notebook {
                    notebook.with(|memory| messages.retain(|message| memory.admit(from, message)));
                }
                self.heard.note(from, now);
                for message in messages {
                    self.take(now, ReplicaInput::Receive { from, message });
                }
                return;
            }
            Message::RecordChecksums(is_on) => return self.replica.record_checksums(is_on),
            Message::Shutdown => {
                self.ends_at = Some(now + SHUTDOWN_PATIENCE);
                return;
            }
            Message::Snapshot(answer, place) => {
                ReplicaInput::Snapshot { token: self.waiters.add(Waiter::Snapshot(answer), place) }
            }
            Message::Stats(keyspace, answer, _place) => {
                let stats = self.replica.keyspaces().stats(keyspace);
                let _ = answer.send(stats.map_err(synod_replica::Error::Rejected));
                return;
            }
            Message::Transfer(to, answer, place) => ReplicaInput::TransferLeadership {
                token: self.waiters.add(Waiter::Transfer(answer), place),
                to,
            },
            Message::View(answer, _place) => {
                let _ = answer.send(self.replica.view(&self.heard, now));
                return;
            }
            Message::WatchClose(watch) => {
                self.waiters.forget_watch(watch);
                ReplicaInput::WatchClose { watch }
            }
            Message::WatchCredit(watch) => ReplicaInput::WatchCredit { watch, batches: 1 },
            Message::WatchOpen(request, answer, place) => {
                let watch = self.waiters.new_watch();
                let token = self.waiters.add(Waiter::Watch(watch, answer), place);
                let synod_store::WatchRequest { keyspace, range, from } = request;
                ReplicaInput::WatchOpen { token, watch, keyspace, range, from, credit: 0 }
            }
        };
        self.take(now, input);
    }

    /// Carries out what the replica decided at its start.
    pub(crate) fn begin(&mut self, outputs: &mut ReplicaOutputs) {
        self.carry_out(self.clock.now(), outputs);
    }

    /// Notes how far the members have come, and drops the messages that this one may not send.
    fn take_notes(&self, outputs: &mut ReplicaOutputs) {
        let (Some(notebook), Protocol::Raft(replica)) = (&self.notebook, &self.replica) else {
            return;
        };
        notebook.with(|memory| {
            memory.observe(replica.raft(), self.outbox.is_synced());
            outputs.retain(|output| match output {
                ReplicaOutput::Send { message, .. } => memory.allows(message),
                _ => true,
            });
        });
    }

    fn carry_out(&mut self, now: Time, outputs: &mut ReplicaOutputs) {
        self.take_notes(outputs);
        for output in outputs.drain(..) {
            match output {
                ReplicaOutput::Disk(job) => {
                    if job.lane == DiskLane::Log {
                        self.slow_writes.on_sent(now);
                    }
                    self.send_to_disk(Job::Execute(job));
                }
                ReplicaOutput::DiskRead { ticket, file, offset, len } => {
                    self.send_to_disk(Job::Read { ticket, file, offset, len });
                }
                ReplicaOutput::RecordsAppended { keyspace, last } => {
                    self.waiters.on_extended(keyspace, last)
                }
                ReplicaOutput::Halt { reason } => {
                    tracing::error!(reason, "the member stopped");
                    self.flight.iter().for_each(Flight::leave);
                    self.mailbox.set_stop_reason(&reason);
                    self.disk = None;
                }
                ReplicaOutput::Reply { token, result } => {
                    self.waiters.reply(token, result, &self.mailbox, &mut self.slow_writes);
                }
                ReplicaOutput::Send { to, message, after } => self.outbox.send(to, &message, after),
                ReplicaOutput::Warn(warning) => tracing::warn!(%warning, "the member works on"),
                ReplicaOutput::WatchBatch { watch, events, revision } => {
                    self.waiters.on_batch(watch, WatchBatch { events, revision });
                }
                ReplicaOutput::WatchEnded { watch, error } => {
                    self.waiters.on_watch_ended(watch, error)
                }
            }
        }
    }

    fn send_to_disk(&self, job: Job) {
        self.disk.as_ref().expect("no job comes after a halt").send(job);
    }
}
