//! Members' disks at work, and the messages that wait for them.

use std::collections::VecDeque;

use synod_base::{MemberId, Ticket, checksum};
use synod_record::{EventId, Observation, TraceEventKind};
use synod_replica::{DiskJob, DiskLane};
use synod_wal::DiskOp;

use crate::drive::{Advance, At};
use crate::guest::hub::Happening;
use crate::guest::{Guest, Packet, Take};
use crate::world::World;

impl<G: Guest> World<'_, G> {
    pub(crate) fn submit(&mut self, number: u32, job: DiskJob, cause: Option<EventId>) {
        let id = MemberId::new(u64::from(number));
        self.hub.tape.fold(job.ticket.get() << 8 ^ u64::from(number) << 1 ^ job.ops.len() as u64);
        for op in &job.ops {
            if let DiskOp::Write { offset, bytes, .. } = op {
                self.hub.tape.fold(*offset ^ checksum(*offset, bytes));
            }
        }
        let (lane, ticket) = (job.lane, job.ticket);
        let issued = self.hub.tell(number, cause, || TraceEventKind::Disk {
            label: format!("{} #{ticket} begins", lane_name(lane)),
        });
        self.hub.observe(&Observation::DiskIssued { member: id, job: &job });
        if self.member(number).drive.submit(job, issued) {
            self.advance_disk(number, lane);
        }
    }

    pub(crate) fn advance_disk(&mut self, number: u32, lane: DiskLane) {
        loop {
            let (now, keyed) = (self.hub.now, self.hub.keyed);
            let at = At { now, keyed, dials: &self.hub.disk, member: number };
            self.at_work = Some(number);
            let member = &mut self.members[number as usize - 1];
            let advance = member.drive.advance(at, lane);
            let (id, epoch) = (member.id(), member.epoch);
            self.at_work = None;
            match advance {
                Advance::Done { ticket, issued } => {
                    self.hub.observe(&Observation::DiskDone { member: id, lane, ticket });
                    let cause = self.hub.tell(number, issued, || TraceEventKind::Disk {
                        label: format!("{} #{ticket} durable", lane_name(lane)),
                    });
                    self.deliver(number, Take::DiskDone { lane, ticket }, cause);
                }
                Advance::Failed { ticket, failure } => {
                    let label = failure.reason.clone();
                    let cause = self.hub.tell(number, None, || TraceEventKind::Fault { label });
                    let take = match lane {
                        DiskLane::Log => Take::DiskFailed { reason: failure.reason },
                        DiskLane::Snapshot => {
                            self.hub.observe(&Observation::DiskFailed { member: id, lane, ticket });
                            Take::SnapshotFailed { ticket, failure }
                        }
                    };
                    self.deliver(number, take, cause);
                }
                Advance::Idle => return,
                Advance::Wait(at) => {
                    return self.hub.at(at, Happening::Disk { member: number, epoch, lane });
                }
            }
        }
    }

    pub(crate) fn on_disk_read(&mut self, number: u32, epoch: u32) {
        let member = self.member(number);
        if member.epoch != epoch {
            return;
        }
        if let Some((ticket, bytes)) = member.drive.finish_reading() {
            self.deliver(number, Take::DiskRead { ticket, bytes }, None);
        }
    }

    /// Messages that waited for this job, or an earlier one, leave.
    pub(crate) fn release_held(&mut self, number: u32, ticket: Ticket, cause: Option<EventId>) {
        let member = self.member(number);
        member.durable = member.durable.max(ticket);
        if member.held.is_empty() {
            return;
        }
        let mut held = std::mem::take(&mut member.held);
        let mut kept = VecDeque::new();
        while let Some(waiting) = held.pop_front() {
            if waiting.after <= ticket {
                self.release(number, waiting.to, waiting.message, cause.or(waiting.cause));
            } else {
                kept.push_back(waiting);
            }
        }
        self.member(number).held = kept;
    }

    pub(crate) fn release(
        &mut self,
        number: u32,
        to: MemberId,
        mut message: Box<G::Message>,
        cause: Option<EventId>,
    ) {
        let Ok(to_number) = u32::try_from(to.get()) else { return };
        if to_number == 0 || to_number as usize > self.members_max {
            return;
        }
        G::on_released(&mut self.hub.scene(number), to, &message);
        let (deceived, until) = &self.members[number as usize - 1].deceived;
        if deceived.contains(&to_number) && self.hub.now < *until {
            G::falsify(&mut message);
        }
        self.hub.send(number, to_number, Packet::Message(message), cause);
    }
}

fn lane_name(lane: DiskLane) -> &'static str {
    match lane {
        DiskLane::Log => "log",
        DiskLane::Snapshot => "snapshot",
    }
}
