//! Generates faults for the peer identity checks: a member restarts after its removal, with wrong
//! records of its peers' identities, or with an empty disk.

use synod_record::{Fault, OperatorAction};

use super::timeline::FaultTimeline;
use crate::rng::ScriptRng;

/// Schedules these faults across the whole script, independently of the episodes.
pub(super) fn schedule(timeline: &mut FaultTimeline<'_>, rng: &mut ScriptRng) {
    let (timeout_us, end) = (timeline.config.election_timeout_us, timeline.config.duration_us);
    for _ in 0..rng.uniform(1, 6) {
        let (at, member) =
            (rng.uniform(timeout_us * 2, end - timeout_us), timeline.pick_member(rng));
        let for_us = timeline.sample_duration(5, 600, rng);
        let kinds = [0, 1, 1, 2, 2];
        match rng.pick(&kinds) {
            0 if timeline.members.len() > 2 => {
                timeline.add_operator_action(at, OperatorAction::Remove { member });
                // The member's id is never reused.
                timeline.members.retain(|other| *other != member);
                for _ in 0..rng.uniform(1, 3) {
                    let restart_delay = timeline.sample_duration(50, 1_500, rng);
                    timeline.add(at + for_us + restart_delay, Fault::RestartRemoved { member });
                }
            }
            0 | 1 => timeline.add(at, Fault::ForgeIncarnations { member, for_us }),
            _ => timeline.add(at, Fault::RestartEmpty { member, down_us: for_us }),
        }
    }
}
