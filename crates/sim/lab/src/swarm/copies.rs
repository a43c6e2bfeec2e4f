//! Generates faults that roll a member back to an old copy of its directory, clone it, or bootstrap
//! a new cluster from it.

use synod_record::{CrashRetention, Fault};

use super::timeline::FaultTimeline;
use crate::FaultClass;
use crate::rng::ScriptRng;

/// Schedules these faults across the whole script, independently of the episodes.
pub(super) fn schedule(timeline: &mut FaultTimeline<'_>, rng: &mut ScriptRng) {
    let (timeout_us, end) = (timeline.config.election_timeout_us, timeline.config.duration_us);
    for _ in 0..rng.uniform(2, 6) {
        let (at, member) =
            (rng.uniform(timeout_us * 2, end - timeout_us), timeline.pick_member(rng));
        if rng.percent(20) {
            timeline.add(at, Fault::Cloned { member });
            continue;
        }
        timeline.add(at, Fault::CopyDirectory { member });
        let (rollback_at, down_us) =
            (at + timeline.sample_duration(5, 1_500, rng), timeline.sample_duration(5, 300, rng));
        timeline.add(
            rollback_at,
            Fault::RollBackDirectory { member, is_image: rng.percent(40), down_us },
        );
        // Peers detect a rollback from their record of the member's progress. Make that harder:
        // crash some of them, so that they lose their latest record and are down when the copy
        // starts.
        for other in timeline.members.clone() {
            if other != member && timeline.config.is_enabled(FaultClass::Crash) && rng.percent(40) {
                let peer_down_us = timeline.sample_duration(5, 600, rng);
                timeline.add_crash(rollback_at + 1, other, peer_down_us, rng);
            }
        }
    }
    for _ in 0..rng.uniform(2, 6) {
        let (at, member) =
            (rng.uniform(timeout_us * 2, end - timeout_us), timeline.pick_member(rng));
        let keep = rng
            .weighted(&[
                (CrashRetention::All, 1),
                (CrashRetention::Nothing, 1),
                (CrashRetention::Subset, 2),
            ])
            .expect("weights are not zero");
        let is_forced = rng.percent(75);
        timeline.add(
            at,
            if is_forced {
                Fault::ForceNewCluster { member, keep }
            } else {
                Fault::RestoreBackup { member }
            },
        );
    }
}
