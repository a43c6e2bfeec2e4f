//! What is going to happen, in order of time.
//!
//! A radix heap: time only goes forward, so a thing need not be compared with others, only put
//! by the highest bit in which its time differs from the present. It is looked at again when that
//! bit's turn comes, at most once for each lower bit. Things of one instant stay in the order in
//! which they were put in: they always move together.

use std::collections::VecDeque;

use synod_base::Time;

/// Bits of a time.
const BUCKETS: usize = 64;

/// Happenings by time; those of one instant in the order in which they were put in.
#[derive(Debug)]
pub(crate) struct EventQueue<T> {
    /// The time of what came out last.
    now: u64,
    /// What happens at this very time.
    due: VecDeque<T>,
    /// What differs from it first in bit `n`, at place `n`.
    buckets: Vec<Vec<(u64, T)>>,
    /// A bit for each bucket that holds something.
    occupied: u64,
    len: usize,
}

impl<T> EventQueue<T> {
    pub(crate) fn new() -> Self {
        Self {
            now: 0,
            due: VecDeque::with_capacity(64),
            buckets: (0..BUCKETS).map(|_| Vec::new()).collect(),
            occupied: 0,
            len: 0,
        }
    }

    /// Puts something in. What is late already happens now.
    pub(crate) fn push(&mut self, at: Time, item: T) {
        self.len += 1;
        self.insert(at.as_nanos().max(self.now), item);
    }

    pub(crate) fn pop(&mut self) -> Option<(Time, T)> {
        if self.due.is_empty() {
            self.advance();
        }
        let item = self.due.pop_front()?;
        self.len -= 1;
        Some((Time::from_nanos(self.now), item))
    }

    pub(crate) fn len(&self) -> usize {
        self.len
    }

    /// Goes on to the next time at which something happens.
    fn advance(&mut self) {
        if self.occupied == 0 {
            return;
        }
        let bit = self.occupied.trailing_zeros() as usize;
        self.occupied &= !(1 << bit);
        let mut items = std::mem::take(&mut self.buckets[bit]);
        self.now = items.iter().map(|(at, _)| *at).min().expect("it holds something");
        for (at, item) in items.drain(..) {
            self.insert(at, item);
        }
        // Its room is used again: nothing came back to it, for all now agree with the present there.
        self.buckets[bit] = items;
    }

    fn insert(&mut self, at: u64, item: T) {
        let differs = at ^ self.now;
        if differs == 0 {
            return self.due.push_back(item);
        }
        let bit = 63 - differs.leading_zeros() as usize;
        self.occupied |= 1 << bit;
        self.buckets[bit].push((at, item));
    }
}

#[cfg(test)]
mod tests {
    use synod_base::Xoshiro256;

    use super::*;

    #[test]
    fn orders_by_time_then_insertion() {
        let mut queue = EventQueue::new();
        for (at, item) in [(5, 'c'), (1, 'a'), (5, 'd'), (2, 'b')] {
            queue.push(Time::from_nanos(at), item);
        }
        let order: String = std::iter::from_fn(|| queue.pop()).map(|(_, item)| item).collect();
        assert_eq!(order, "abcd");
    }

    #[test]
    fn matches_sorted_model() {
        for seed in 0..50 {
            let mut rng = Xoshiro256::new(seed);
            let (mut queue, mut model, mut now) = (EventQueue::new(), Vec::new(), 0);
            for number in 0..2000_u64 {
                if rng.chance(600_000) {
                    let spread = 1 << rng.below(40);
                    let at = now + rng.below(spread);
                    queue.push(Time::from_nanos(at), number);
                    model.push((at, number));
                } else {
                    model.sort_unstable();
                    let expected = (!model.is_empty()).then(|| model.remove(0));
                    now = expected.map_or(now, |(at, _)| at);
                    assert_eq!(queue.pop().map(|(at, item)| (at.as_nanos(), item)), expected);
                    assert_eq!(queue.len(), model.len());
                }
            }
        }
    }
}
