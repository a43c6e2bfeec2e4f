//! The fixed set of Raft timers.

use synod_base::Time;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum RaftTimer {
    /// A pending request may have timed out.
    Deadline,
    /// The leader is unresponsive, or an election had no result.
    Election,
    /// The leader's next heartbeat is due.
    Heartbeat,
    /// A request to the leader may be lost.
    Retry,
    /// A leadership transfer has timed out.
    Transfer,
}

impl RaftTimer {
    const ALL: [Self; 5] =
        [Self::Deadline, Self::Election, Self::Heartbeat, Self::Retry, Self::Transfer];
}

/// The deadline of each timer that is set.
#[derive(Debug, Default)]
pub(crate) struct RaftTimers {
    deadlines: [Option<Time>; RaftTimer::ALL.len()],
}

impl RaftTimers {
    pub(crate) const fn set(&mut self, timer: RaftTimer, deadline: Time) {
        self.deadlines[timer as usize] = Some(deadline);
    }

    pub(crate) const fn clear(&mut self, timer: RaftTimer) {
        self.deadlines[timer as usize] = None;
    }

    pub(crate) const fn is_set(&self, timer: RaftTimer) -> bool {
        self.deadlines[timer as usize].is_some()
    }

    /// Returns the earliest deadline.
    pub(crate) fn next(&self) -> Option<Time> {
        self.deadlines.iter().flatten().min().copied()
    }

    pub(crate) fn take_due(&mut self, now: Time) -> Option<RaftTimer> {
        let is_due = |timer: &RaftTimer| {
            self.deadlines[*timer as usize].is_some_and(|deadline| deadline <= now)
        };
        let due = RaftTimer::ALL.into_iter().find(is_due)?;
        self.clear(due);
        Some(due)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_due_timer_fires_once() {
        let mut timers = RaftTimers::default();
        timers.set(RaftTimer::Transfer, Time::from_nanos(5));
        timers.set(RaftTimer::Election, Time::from_nanos(7));
        assert_eq!(timers.next(), Some(Time::from_nanos(5)));
        assert_eq!(timers.take_due(Time::from_nanos(4)), None);
        assert_eq!(timers.take_due(Time::from_nanos(6)), Some(RaftTimer::Transfer));
        assert_eq!(timers.take_due(Time::from_nanos(6)), None);
        assert_eq!(timers.next(), Some(Time::from_nanos(7)));
    }
}
