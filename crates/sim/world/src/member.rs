//! The simulator's state for one member: its disk, clocks, and queued inputs and outputs.

use std::collections::VecDeque;
use std::time::Duration;

use synod_base::{LogIndex, MemberId, Ticket, Time};
use synod_raft::Membership;
use synod_record::EventId;
use synod_wal::FileName;

use crate::clock::SimClock;
use crate::drive::SimDrive;
use crate::node::{NodeInput, SimNode, SimNodeStatus};

pub(crate) struct SimMember<G: SimNode> {
    pub(crate) number: u32,
    /// The running process. Boxed because each step moves it out.
    pub(crate) node: Option<Box<G>>,
    pub(crate) drive: SimDrive,
    pub(crate) clock: SimClock,
    pub(crate) is_founder: bool,
    /// Whether the member is permanently gone.
    pub(crate) is_lost: bool,
    /// Incremented on every stop, so that events for an earlier process are ignored.
    pub(crate) generation: u32,
    pub(crate) start_count: u64,
    pub(crate) inbox: Vec<(NodeInput<G>, Option<EventId>)>,
    pub(crate) is_step_scheduled: bool,
    /// The duration of a step, and of the batching delay before it.
    pub(crate) step_time: Duration,
    /// The end of the latest step.
    pub(crate) busy_until: Time,
    pub(crate) paused_until: Time,
    /// The delay of its timers in microseconds, and the time at which that fault ends.
    pub(crate) timer_delay: (u64, Time),
    /// The deadline of the pending timer, in true time.
    pub(crate) timer_deadline: Option<Time>,
    /// Messages that wait for the disk.
    pub(crate) deferred_messages: VecDeque<DeferredMessage<G>>,
    /// The newest log job that was reported done.
    pub(crate) durable_ticket: Ticket,
    /// The status when the member last stopped.
    pub(crate) last_status: SimNodeStatus,
    /// The membership when the member last stopped.
    pub(crate) last_membership: Option<Membership>,
    /// Set while the member's disk is damaged. The member has recovered once it has applied this
    /// entry and has no lost entries.
    pub(crate) damaged_until: Option<LogIndex>,
    /// A snapshot that was corrupted while the member was running.
    pub(crate) corrupt_snapshot: Option<FileName>,
    /// Whether it may refuse to start, because it cannot repair its damage alone.
    pub(crate) may_refuse_start: bool,
    /// Whether it was ever the only voter. Until a snapshot records otherwise, it assumes on
    /// startup that it still is, and refuses to start with any damage.
    pub(crate) was_sole_voter: bool,
    /// The member whose disk it currently has.
    pub(crate) swapped_with: Option<u32>,
    /// The members that get falsified messages, and the time at which that fault ends.
    pub(crate) equivocation: (Vec<u32>, Time),
}

/// A message that waits for the disk.
pub(crate) struct DeferredMessage<G: SimNode> {
    pub(crate) to: MemberId,
    pub(crate) message: Box<G::Message>,
    pub(crate) after: Ticket,
    pub(crate) cause: Option<EventId>,
}

impl<G: SimNode> SimMember<G> {
    pub(crate) fn new(number: u32, clock: SimClock, step_time: Duration, is_founder: bool) -> Self {
        Self {
            number,
            node: None,
            drive: SimDrive::default(),
            clock,
            is_founder,
            is_lost: false,
            generation: 0,
            start_count: 0,
            inbox: Vec::new(),
            is_step_scheduled: false,
            step_time,
            busy_until: Time::ZERO,
            paused_until: Time::ZERO,
            timer_delay: (0, Time::ZERO),
            timer_deadline: None,
            deferred_messages: VecDeque::new(),
            durable_ticket: Ticket::ZERO,
            last_status: SimNodeStatus::default(),
            last_membership: None,
            damaged_until: None,
            corrupt_snapshot: None,
            may_refuse_start: false,
            was_sole_voter: false,
            swapped_with: None,
            equivocation: (Vec::new(), Time::ZERO),
        }
    }

    pub(crate) fn id(&self) -> MemberId {
        MemberId::new(u64::from(self.number))
    }

    pub(crate) fn is_up(&self) -> bool {
        self.node.is_some()
    }

    /// Returns whether the corrupted snapshot is still on disk.
    pub(crate) fn has_corrupt_snapshot(&self) -> bool {
        self.corrupt_snapshot.is_some_and(|file| self.drive.model.files().contains(&file))
    }

    /// Stops the member and drops its in-memory state.
    pub(crate) fn stop(&mut self) {
        if let Some(node) = self.node.take() {
            self.last_status = node.status();
            self.last_membership = node.membership().cloned();
        }
        self.generation += 1;
        self.inbox.clear();
        self.is_step_scheduled = false;
        self.timer_deadline = None;
        self.deferred_messages.clear();
        self.durable_ticket = Ticket::ZERO;
        self.paused_until = Time::ZERO;
    }

    /// Returns the current status, or the last one if the member is down.
    pub(crate) fn status(&self) -> SimNodeStatus {
        self.node.as_ref().map_or(self.last_status, |node| node.status())
    }

    /// Returns the current membership, or the last one if the member is down.
    pub(crate) fn membership(&self) -> Option<&Membership> {
        self.node.as_ref().map_or(self.last_membership.as_ref(), |node| node.membership())
    }
}
