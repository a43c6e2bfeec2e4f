//! A member's place in the world: its disk, its clocks, and what is on its way into and out of it.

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
    /// The running member; boxed, for it is taken out for each step.
    pub(crate) node: Option<Box<G>>,
    pub(crate) drive: SimDrive,
    pub(crate) clock: SimClock,
    pub(crate) is_founder: bool,
    /// It never comes back.
    pub(crate) is_lost: bool,
    /// Counts stops, so that what concerns an earlier life is recognised.
    pub(crate) generation: u32,
    pub(crate) start_count: u64,
    pub(crate) inbox: Vec<(NodeInput<G>, Option<EventId>)>,
    /// A step is on its way.
    pub(crate) is_step_scheduled: bool,
    /// How long a step takes, and how long things gather before one.
    pub(crate) step_time: Duration,
    /// It is busy with its last step before.
    pub(crate) busy_until: Time,
    /// It is not scheduled before.
    pub(crate) paused_until: Time,
    /// Its timers fire late by so much, until then.
    pub(crate) timer_delay: (u64, Time),
    /// The timer that is set, in true time.
    pub(crate) timer: Option<Time>,
    /// Messages that wait for the disk.
    pub(crate) held: VecDeque<DeferredMessage<G>>,
    /// The newest log job that was reported done.
    pub(crate) durable: Ticket,
    /// How it stood when it was last looked at.
    pub(crate) last_status: SimNodeStatus,
    /// Who belonged to the cluster when it was last looked at.
    pub(crate) membership: Option<Membership>,
    /// Its disk was damaged; it is whole again once it has applied this entry and misses none.
    pub(crate) damaged: Option<LogIndex>,
    /// A snapshot that has rotted while the member was up.
    pub(crate) corrupt_snapshot: Option<FileName>,
    /// The damage of this down time could not be repaired by the member alone.
    pub(crate) may_refuse: bool,
    /// It was the only voter once. Until it has a snapshot that says otherwise, it takes itself for
    /// that when it starts, and starts with no damage.
    pub(crate) was_sole_voter: bool,
    /// It holds another member's disk.
    pub(crate) swapped_with: Option<u32>,
    /// It lies to these members until then.
    pub(crate) deceived: (Vec<u32>, Time),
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
            timer: None,
            held: VecDeque::new(),
            durable: Ticket::ZERO,
            last_status: SimNodeStatus::default(),
            membership: None,
            damaged: None,
            corrupt_snapshot: None,
            may_refuse: false,
            was_sole_voter: false,
            swapped_with: None,
            deceived: (Vec::new(), Time::ZERO),
        }
    }

    pub(crate) fn id(&self) -> MemberId {
        MemberId::new(u64::from(self.number))
    }

    pub(crate) fn is_up(&self) -> bool {
        self.node.is_some()
    }

    /// Whether a snapshot that has rotted is still there.
    pub(crate) fn has_corrupt_snapshot(&self) -> bool {
        self.corrupt_snapshot.is_some_and(|file| self.drive.model.files().contains(&file))
    }

    /// Stops the member; what was only in memory is gone.
    pub(crate) fn stop(&mut self) {
        if let Some(node) = self.node.take() {
            self.last_status = node.status();
            self.membership = node.membership().cloned();
        }
        self.generation += 1;
        self.inbox.clear();
        self.is_step_scheduled = false;
        self.timer = None;
        self.held.clear();
        self.durable = Ticket::ZERO;
        self.paused_until = Time::ZERO;
    }

    /// How it stands, or stood when it was stopped.
    pub(crate) fn status(&self) -> SimNodeStatus {
        self.node.as_ref().map_or(self.last_status, |node| node.status())
    }

    /// Who belongs to the cluster, as it has it or had it.
    pub(crate) fn membership(&self) -> Option<&Membership> {
        self.node.as_ref().map_or(self.membership.as_ref(), |node| node.membership())
    }
}
