//! Runs members' disk jobs and releases the messages that wait for them.

use std::collections::VecDeque;

use synod_base::{MemberId, Ticket, checksum};
use synod_record::{EventId, Observation, TraceEventKind};
use synod_replica::{DiskJob, DiskLane};
use synod_wal::DiskOp;

use crate::drive::{DriveContext, LaneProgress};
use crate::node::context::SimEvent;
use crate::node::{NodeInput, Packet, SimNode};
use crate::world::World;

impl<G: SimNode> World<'_, G> {
    pub(crate) fn submit(&mut self, number: u32, job: DiskJob, cause: Option<EventId>) {
        let id = MemberId::new(u64::from(number));
        self.ctx
            .recorder
            .mix(job.ticket.get() << 8 ^ u64::from(number) << 1 ^ job.ops.len() as u64);
        for op in &job.ops {
            if let DiskOp::Write { offset, bytes, .. } = op {
                self.ctx.recorder.mix(*offset ^ checksum(*offset, bytes));
            }
        }
        let (lane, ticket) = (job.lane, job.ticket);
        let issued = self.ctx.trace(number, cause, || TraceEventKind::Disk {
            label: format!("{} #{ticket} begins", lane_name(lane)),
        });
        self.ctx.observe(&Observation::DiskIssued { member: id, job: &job });
        if self.member(number).drive.submit(job, issued) {
            self.advance_disk(number, lane);
        }
    }

    pub(crate) fn advance_disk(&mut self, number: u32, lane: DiskLane) {
        loop {
            let (now, rngs) = (self.ctx.now, self.ctx.rngs);
            let at = DriveContext { now, rngs, params: &self.ctx.disk, member: number };
            self.active_member = Some(number);
            let member = &mut self.members[number as usize - 1];
            let advance = member.drive.advance(at, lane);
            let (id, generation) = (member.id(), member.generation);
            self.active_member = None;
            match advance {
                LaneProgress::Done { ticket, issued } => {
                    self.ctx.observe(&Observation::DiskDone { member: id, lane, ticket });
                    let cause = self.ctx.trace(number, issued, || TraceEventKind::Disk {
                        label: format!("{} #{ticket} durable", lane_name(lane)),
                    });
                    self.deliver(number, NodeInput::DiskDone { lane, ticket }, cause);
                }
                LaneProgress::Failed { ticket, failure } => {
                    let label = failure.reason.clone();
                    let cause = self.ctx.trace(number, None, || TraceEventKind::Fault { label });
                    let input = match lane {
                        DiskLane::Log => NodeInput::DiskFailed { reason: failure.reason },
                        DiskLane::Snapshot => {
                            self.ctx.observe(&Observation::DiskFailed { member: id, lane, ticket });
                            NodeInput::SnapshotFailed { ticket, failure }
                        }
                    };
                    self.deliver(number, input, cause);
                }
                LaneProgress::Idle => return,
                LaneProgress::Wait(at) => {
                    return self
                        .ctx
                        .schedule_at(at, SimEvent::Disk { member: number, generation, lane });
                }
            }
        }
    }

    pub(crate) fn on_disk_read(&mut self, number: u32, generation: u32) {
        let member = self.member(number);
        if member.generation != generation {
            return;
        }
        if let Some((ticket, bytes)) = member.drive.finish_read() {
            self.deliver(number, NodeInput::DiskRead { ticket, bytes }, None);
        }
    }

    /// Sends the messages that waited for this job or an earlier one.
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
        G::on_released(&mut self.ctx.observer_for(number), to, &message);
        let (deceived, until) = &self.members[number as usize - 1].deceived;
        if deceived.contains(&to_number) && self.ctx.now < *until {
            G::falsify(&mut message);
        }
        self.ctx.send(number, to_number, Packet::Message(message), cause);
    }
}

fn lane_name(lane: DiskLane) -> &'static str {
    match lane {
        DiskLane::Log => "log",
        DiskLane::Snapshot => "snapshot",
    }
}
