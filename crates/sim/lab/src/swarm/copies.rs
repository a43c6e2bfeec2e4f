//! Members that get old copies of their directories back or are cloned, and clusters that begin anew from them.

use synod_record::{Fault, Keep};

use super::timeline::Timeline;
use crate::FaultClass;
use crate::dice::Dice;

/// Places some, over the whole script and beside everything else.
pub(super) fn place(timeline: &mut Timeline<'_>, dice: &mut Dice) {
    let (unit, end) = (timeline.setting.unit_us, timeline.setting.duration_us);
    for _ in 0..dice.between(2, 6) {
        let (at, member) = (dice.between(unit * 2, end - unit), timeline.member(dice));
        if dice.percent(20) {
            timeline.add(at, Fault::Cloned { member });
            continue;
        }
        timeline.add(at, Fault::Copied { member });
        let (back, down_us) = (at + timeline.span(5, 1_500, dice), timeline.span(5, 300, dice));
        timeline.add(back, Fault::PutBack { member, is_image: dice.percent(40), down_us });
        // Those who have the writes lose their latest notes, and are away when the copy starts.
        for other in timeline.members.clone() {
            if other != member && timeline.setting.has(FaultClass::Crash) && dice.percent(40) {
                let away_us = timeline.span(5, 600, dice);
                timeline.crash(back + 1, other, away_us, dice);
            }
        }
    }
    for _ in 0..dice.between(2, 6) {
        let (at, member) = (dice.between(unit * 2, end - unit), timeline.member(dice));
        let keep = dice
            .weighted(&[(Keep::All, 1), (Keep::Nothing, 1), (Keep::Subset, 2)])
            .expect("some have a weight");
        let is_forced = dice.percent(75);
        timeline.add(
            at,
            if is_forced { Fault::Forced { member, keep } } else { Fault::Restored { member } },
        );
    }
}
