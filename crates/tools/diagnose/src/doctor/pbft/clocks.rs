//! Checks clock skew. A backup rejects batches from a primary whose clock differs from its own, and
//! members reject requests from a client whose clock is far off.

use std::time::{Duration, Instant};

use synod_pbft_client::PbftClusterStatus;
use synod_sys::clock::unix_time;

use crate::doctor::DoctorFinding;

/// The maximum offset between this machine's clock and the members'.
const LOCAL_OFFSET_MAX: Duration = Duration::from_secs(60);

/// Wall clock readings, as durations since the Unix epoch.
pub(super) struct ClockReadings<'a> {
    members: Vec<(&'a str, Duration)>,
    local: Duration,
    /// The readings were taken within this time, so equal clocks may differ by as much.
    poll_duration: Duration,
}

impl<'a> ClockReadings<'a> {
    /// Collects the readings of a poll that started at `start` and has just finished.
    pub(super) fn new(statuses: &'a PbftClusterStatus, start: Instant) -> Self {
        let members = statuses.members.iter().filter_map(|(member, response)| {
            Some((
                member.name.as_str(),
                Duration::from_nanos(response.as_ref().ok()?.wall.as_nanos()),
            ))
        });
        let local = unix_time();
        Self { members: members.collect(), local, poll_duration: start.elapsed() }
    }

    pub(super) fn is_skewed(&self, name: &str) -> bool {
        self.members
            .iter()
            .any(|(member, wall)| *member == name && self.offset(*wall, skew_max()).is_some())
    }

    pub(super) fn finding(&self) -> DoctorFinding {
        if self.members.is_empty() {
            return DoctorFinding::warning("clocks", "no member responds");
        }
        let members = self.members.iter().map(|(name, wall)| (*name, *wall, skew_max()));
        let all = members.chain([("this machine", self.local, LOCAL_OFFSET_MAX)]);
        let problems: Vec<String> = all
            .filter_map(|(name, wall, max)| Some(format!("{name} is {}", self.offset(wall, max)?)))
            .collect();
        if problems.is_empty() {
            return DoctorFinding::good("clocks", "the members that respond agree on the time");
        }
        let detail =
            format!("against the members' median, {}; synchronise the clocks", problems.join(", "));
        DoctorFinding::warning("clocks", detail)
    }

    /// Describes a reading's offset from the median, if it certainly exceeds `max`.
    fn offset(&self, wall: Duration, max: Duration) -> Option<String> {
        let median = self.median()?;
        let (distance, side) =
            (wall.abs_diff(median), if wall > median { "ahead" } else { "behind" });
        (distance > max + self.poll_duration).then(|| format!("{} s {side}", distance.as_secs()))
    }

    /// Returns the median. Of two middle readings, picks the one closer to this machine's clock.
    fn median(&self) -> Option<Duration> {
        let mut walls: Vec<Duration> = self.members.iter().map(|(_, wall)| *wall).collect();
        walls.sort_unstable();
        let middle = [walls[walls.len().checked_sub(1)? / 2], walls[walls.len() / 2]];
        middle.into_iter().min_by_key(|wall| wall.abs_diff(self.local))
    }
}

fn skew_max() -> Duration {
    synod_pbft::PbftOptions::default().clock_skew_max
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::doctor::CheckState;

    /// All arguments are in seconds.
    fn clocks(members: [u64; 4], local: u64, poll_duration: u64) -> ClockReadings<'static> {
        let walls = members.map(Duration::from_secs);
        ClockReadings {
            members: ["n1", "n2", "n3", "n4"].into_iter().zip(walls).collect(),
            local: Duration::from_secs(local),
            poll_duration: Duration::from_secs(poll_duration),
        }
    }

    #[test]
    fn allows_for_poll_duration() {
        let quick = clocks([100, 100, 105, 100], 100, 0);
        assert!(quick.is_skewed("n3") && !quick.is_skewed("n1"));
        assert!(quick.finding().detail.contains("n3 is 5 s ahead"));
        assert_eq!(clocks([100, 100, 105, 100], 100, 3).finding().state, CheckState::Good);
    }

    #[test]
    fn tolerates_one_minute_of_local_skew() {
        assert_eq!(clocks([100; 4], 40, 0).finding().state, CheckState::Good);
        assert!(clocks([100; 4], 39, 0).finding().detail.contains("this machine is 61 s behind"));
    }
}
