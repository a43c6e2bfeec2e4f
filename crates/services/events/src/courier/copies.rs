//! Copies of events that were begun and not taken, where `[events]` may remove them before they are.

use std::sync::Arc;

use synod_delivery::Checkpoint;
use synod_spec::{Retention, Subscription};
use synod_store::{Error, KeyspaceId, Op, Position, Put, Store};

use super::desk::Desk;
use crate::letters::{Letter, fetch};
use crate::rebuild_subscription::is_beside;
use crate::stored::{DeadLetter, copy};

/// The most events that one write has, and about how many bytes.
const EVENTS_MAX: usize = 50;
const EVENTS_BYTES: usize = 1 << 20;

/// Copies that are to be written.
#[derive(Default)]
pub(super) struct Copies {
    wanted: Vec<(Position, Option<Arc<Letter>>)>,
    /// There are more than go into one write.
    pub(super) are_more: bool,
}

impl Copies {
    /// Those that the open events of a checkpoint need.
    pub(super) fn wanted(
        now_ms: u64,
        checkpoint: &Checkpoint,
        spec: &Subscription,
        desk: &Desk,
    ) -> Self {
        // A rebuild that lacks an event is begun again.
        if desk.retention == Retention::default() || is_beside(&spec.name) {
            return Self::default();
        }
        let give_up_ms = u64::try_from(spec.give_up.as_millis()).unwrap_or(u64::MAX);
        let ends_ms = now_ms.saturating_add(give_up_ms);
        let begun = checkpoint.open.iter().filter(|(position, open)| {
            let is_begun = open.since_ms.is_some() || open.lease.is_some();
            is_begun && !open.is_held && !checkpoint.copies.contains(position)
        });
        let letters = begun.map(|(position, _)| (*position, desk.letters.get(*position)));
        let mut letters = letters.filter(|(_, letter)| {
            let at_ms = letter.as_ref().map(|one| one.record.time.as_nanos() / 1_000_000);
            may_go(desk.retention, at_ms, ends_ms)
        });
        let mut fits = fit();
        let mut copies = Self::default();
        copies.are_more = letters.any(|(position, letter)| {
            let has_place = fits(letter.as_deref());
            if has_place {
                copies.wanted.push((position, letter));
            }
            !has_place
        });
        copies
    }

    pub(super) fn is_empty(&self) -> bool {
        self.wanted.is_empty()
    }

    /// What writes them, and notes in the checkpoint that they are there.
    pub(super) async fn puts(
        self,
        store: &dyn Store,
        keyspace: KeyspaceId,
        name: &str,
        checkpoint: &mut Checkpoint,
    ) -> Result<Vec<Op>, Error> {
        let mut puts = Vec::new();
        for (position, letter) in self.wanted {
            let letter = match letter {
                None => fetch(store, keyspace, position).await?,
                letter => letter,
            };
            // One that is gone already is not looked for again.
            checkpoint.copies.insert(position);
            if let Some(letter) = letter {
                let event = DeadLetter::event_of(&letter.record).get().as_bytes().to_vec();
                puts.push(Op::Put(Put::new(keyspace, copy(name, position), event)));
            }
        }
        Ok(puts)
    }
}

/// Whether an event of a time, if that is known, may be removed before `ends_ms`.
fn may_go(retention: Retention, at_ms: Option<u64>, ends_ms: u64) -> bool {
    let Retention { age, bytes, count } = retention;
    let (Some(age), None, None, Some(at_ms)) = (age, bytes, count, at_ms) else { return true };
    u128::from(at_ms) + age.as_millis() < u128::from(ends_ms)
}

/// Says of one event after another whether it still goes into the same write.
pub(super) fn fit() -> impl FnMut(Option<&Letter>) -> bool {
    let (mut count, mut bytes) = (0, 0);
    move |letter| {
        count += 1;
        // One that is not in memory any more goes alone: nobody knows how long it is.
        bytes += letter.map_or(EVENTS_BYTES, |letter| letter.record.record.body.len());
        count == 1 || count <= EVENTS_MAX && bytes <= EVENTS_BYTES
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    #[test]
    fn an_event_that_stays_for_longer_than_it_is_tried_needs_no_copy() {
        let age = Some(Duration::from_secs(60));
        let old = Retention { age, ..Retention::default() };
        let check = |retention, at_ms| may_go(retention, at_ms, 100_000);
        assert_eq!([39_999, 40_000].map(|at_ms| check(old, Some(at_ms))), [true, false]);
        assert!(check(old, None), "it is not known how old it is");
        assert!(check(Retention { count: Some(9), ..old }, Some(99_999)));
    }
}
