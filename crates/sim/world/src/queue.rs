//! The simulator's event queue, ordered by time.
//!
//! This is a radix heap. Time only moves forward, so an item is bucketed by the highest bit in
//! which its time differs from the current time. When its bucket is the lowest, the item is
//! redistributed, at most once per lower bit. Items with equal times always move together, so they
//! keep their insertion order.

use std::collections::VecDeque;

use synod_base::Time;

/// One bucket per bit of a timestamp.
const BUCKETS: usize = 64;

/// A priority queue by time. Items with equal times are popped in insertion order.
#[derive(Debug)]
pub(crate) struct EventQueue<T> {
    /// The time of the last popped item.
    now: u64,
    /// The items due at `now`.
    due: VecDeque<T>,
    /// Bucket `n` holds the items whose time first differs from `now` in bit `n`.
    buckets: Vec<Vec<(u64, T)>>,
    /// A bitmap of the non-empty buckets.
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

    /// Adds an item. A time in the past is treated as now.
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

    /// Advances `now` to the earliest queued time.
    fn advance(&mut self) {
        if self.occupied == 0 {
            return;
        }
        let bit = self.occupied.trailing_zeros() as usize;
        self.occupied &= !(1 << bit);
        let mut items = std::mem::take(&mut self.buckets[bit]);
        self.now = items.iter().map(|(at, _)| *at).min().expect("bucket is not empty");
        for (at, item) in items.drain(..) {
            self.insert(at, item);
        }
        // Reuse the allocation. No item returned to this bucket, because all now match `now` in
        // this bit.
        self.buckets[bit] = items;
    }

    fn insert(&mut self, at: u64, item: T) {
        let differing_bits = at ^ self.now;
        if differing_bits == 0 {
            return self.due.push_back(item);
        }
        let bit = 63 - differing_bits.leading_zeros() as usize;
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
