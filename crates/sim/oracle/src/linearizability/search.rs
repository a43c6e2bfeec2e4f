//! Searches for a linearization with Wing and Gong's algorithm and Lowe's cache.
//!
//! A history is a list of invocation and response events. A call can be linearized next if its
//! invocation precedes the first remaining response. The search removes such a call from the list
//! and continues, and backtracks when no call fits. Each configuration (the set of linearized calls
//! and the register's value) is visited once.

use std::collections::HashSet;
use std::hash::{BuildHasherDefault, Hasher};

use synod_base::Xoshiro256;
use synod_record::Serial;

use crate::linearizability::RegisterStep;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum SearchOutcome {
    Linearizable,
    /// The search exceeded its visit limit.
    Unknown,
    /// No valid order exists. `blocking_step` is the index of the call that blocked the longest
    /// partial order.
    Violation {
        blocking_step: usize,
    },
}

/// Searches at most `visits_max` configurations for a valid order. `steps` must be sorted by
/// invocation.
pub(crate) fn search(steps: &[RegisterStep], visits_max: u64) -> SearchOutcome {
    let mut list = HistoryList::new(steps);
    let mut remaining = steps.iter().filter(|step| step.returned != u64::MAX).count();
    let total = remaining;
    let hashes = call_hashes(steps.len());
    let mut visited = VisitedSet::default();
    // The linearized calls, each with the register's previous value.
    let mut linearized: Vec<(usize, Option<Serial>)> = Vec::with_capacity(steps.len());
    let (mut register, mut set_hash) = (None, 0u128);
    let (mut blocking_step, mut min_remaining) = (0, usize::MAX);
    let mut visits = 0;
    let mut index = list.first();
    while remaining > 0 {
        let node = list.nodes[index];
        let step = node.call;
        if node.is_invocation {
            let next_register = steps[step].effect.apply(register);
            let next_set_hash = set_hash ^ hashes[step];
            let is_new = next_register
                .is_some_and(|next_register| visited.insert(next_set_hash, next_register));
            if let (Some(next_register), true) = (next_register, is_new) {
                visits += 1;
                if visits > visits_max {
                    return SearchOutcome::Unknown;
                }
                linearized.push((step, register));
                (register, set_hash) = (next_register, next_set_hash);
                remaining -= usize::from(steps[step].returned != u64::MAX);
                list.remove(step);
                index = list.first();
                continue;
            }
            index = node.next;
            continue;
        }
        // No call before the first remaining response fits, so backtrack.
        if remaining < min_remaining {
            (blocking_step, min_remaining) = (step, remaining);
        }
        let Some((last, prev)) = linearized.pop() else {
            debug_assert!(min_remaining <= total);
            return SearchOutcome::Violation { blocking_step };
        };
        (register, set_hash) = (prev, set_hash ^ hashes[last]);
        remaining += usize::from(steps[last].returned != u64::MAX);
        list.restore(last);
        index = list.nodes[list.invocation_node(last)].next;
    }
    SearchOutcome::Linearizable
}

/// Returns a random 128-bit hash per call. A set's hash is the XOR of its members' hashes (Zobrist
/// hashing), so collisions are negligible.
fn call_hashes(count: usize) -> Vec<u128> {
    let mut rng = Xoshiro256::new(count as u64);
    let mut next = || u128::from(rng.next_u64()) << 64 | u128::from(rng.next_u64());
    (0..count).map(|_| next()).collect()
}

/// The visited configurations. The set is never iterated, so its order cannot affect determinism.
#[derive(Default)]
struct VisitedSet(HashSet<u128, BuildHasherDefault<XorHasher>>);

impl VisitedSet {
    fn insert(&mut self, set_hash: u128, register: Option<Serial>) -> bool {
        let content = register.map_or(0, |serial| u128::from(serial) + 1);
        self.0.insert(set_hash ^ content.wrapping_mul(0x9e37_79b9_7f4a_7c15_f39c_c060_5ced_c835))
    }
}

/// A trivial hasher for keys that are already random.
#[derive(Default)]
struct XorHasher(u64);

impl Hasher for XorHasher {
    fn finish(&self) -> u64 {
        self.0
    }

    fn write(&mut self, bytes: &[u8]) {
        for chunk in bytes.chunks(8) {
            let mut word = [0; 8];
            word[..chunk.len()].copy_from_slice(chunk);
            self.0 ^= u64::from_ne_bytes(word);
        }
    }

    fn write_u128(&mut self, word: u128) {
        let [low, high] = [word as u64, (word >> 64) as u64];
        self.0 ^= low ^ high;
    }
}

/// A circular doubly linked list of invocations and responses, with one sentinel node.
struct HistoryList {
    nodes: Vec<HistoryNode>,
    /// The nodes of each call's invocation and response, if any.
    call_nodes: Vec<(usize, Option<usize>)>,
}

#[derive(Clone, Copy)]
struct HistoryNode {
    call: usize,
    is_invocation: bool,
    prev: usize,
    next: usize,
}

const SENTINEL: usize = 0;

impl HistoryList {
    fn new(steps: &[RegisterStep]) -> Self {
        let calls = steps.iter().enumerate().map(|(call, step)| (step.invoked, true, call));
        let responses = steps.iter().enumerate().filter(|(_, step)| step.returned != u64::MAX);
        let responses = responses.map(|(call, step)| (step.returned, false, call));
        let mut events: Vec<(u64, bool, usize)> = calls.chain(responses).collect();
        events.sort_unstable();
        let mut nodes =
            vec![HistoryNode { call: 0, is_invocation: false, prev: SENTINEL, next: SENTINEL }];
        let mut call_nodes = vec![(SENTINEL, None); steps.len()];
        for (_, is_invocation, call) in events {
            let index = nodes.len();
            nodes.push(HistoryNode { call, is_invocation, prev: index - 1, next: SENTINEL });
            nodes[index - 1].next = index;
            if is_invocation {
                call_nodes[call].0 = index;
            } else {
                call_nodes[call].1 = Some(index);
            }
        }
        nodes[SENTINEL].prev = nodes.len() - 1;
        Self { nodes, call_nodes }
    }

    fn first(&self) -> usize {
        self.nodes[SENTINEL].next
    }

    fn invocation_node(&self, call: usize) -> usize {
        self.call_nodes[call].0
    }

    fn remove(&mut self, call: usize) {
        let (invoked, returned) = self.call_nodes[call];
        self.unlink(invoked);
        if let Some(returned) = returned {
            self.unlink(returned);
        }
    }

    /// Undoes the last `remove`.
    fn restore(&mut self, call: usize) {
        let (invoked, returned) = self.call_nodes[call];
        if let Some(returned) = returned {
            self.link(returned);
        }
        self.link(invoked);
    }

    fn unlink(&mut self, index: usize) {
        let HistoryNode { prev, next, .. } = self.nodes[index];
        self.nodes[prev].next = next;
        self.nodes[next].prev = prev;
    }

    fn link(&mut self, index: usize) {
        let HistoryNode { prev, next, .. } = self.nodes[index];
        self.nodes[prev].next = index;
        self.nodes[next].prev = index;
    }
}
