//! What led to an event.
//!
//! Lamport's happened-before, as a whole, reaches back to the beginning of nearly any run: too much
//! to read. So links are given a price and the cheapest events are taken until there are enough. A
//! direct cause is cheap; the state that a node was in when it acted costs more; a long chain of
//! either costs its sum. Sending and arrival of a message are taken together.
//!
//! Two kinds of event are no ancestors and yet explain a lot. A quorum is told by several, of which
//! only the last is the direct cause: the others are taken with it. And a message that was lost has
//! no consequences, which is just the point: it is taken if a step that is shown sent it.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet, BinaryHeap};

use synod_record::{EventId, NodeId, Trace, TraceEvent, What};

use crate::label::{first_word, kind_of_state, label};
use crate::span::{Ends, ends_of};

/// Lost messages shown at most; the latest ones.
const LOST_MAX: usize = 10;

/// Faults shown at most, the latest ones.
const FAULTS_MAX: usize = 12;

/// How far back a node's own events are looked through for what it acted on.
const LOOK_BACK: usize = 2_000;

/// Clients are numbered from here.
const CLIENTS: NodeId = 1_000;

/// Earlier answers shown beside a wrong one at most.
const ANSWERS_MAX: usize = 3;

const PRICE_ANSWER: u32 = 2;
const PRICE_CAUSE: u32 = 2;
const PRICE_QUORUM: u32 = 2;
const PRICE_SAME_STEP: u32 = 3;
const PRICE_FAULT_BEFORE: u32 = 3;
const PRICE_STATE_BEFORE: u32 = 4;

/// Nothing is worth more.
const PRICE_MAX: u32 = 24;

/// The links of a trace, ready to be followed backward.
pub(crate) struct Ancestry<'a> {
    trace: &'a Trace,
    /// Each node's events in order.
    by_node: BTreeMap<NodeId, Vec<usize>>,
    /// State changes by what brought them about.
    states_of: BTreeMap<usize, Vec<usize>>,
}

impl<'a> Ancestry<'a> {
    pub(crate) fn new(trace: &'a Trace) -> Self {
        let mut by_node: BTreeMap<NodeId, Vec<usize>> = BTreeMap::new();
        let mut states_of: BTreeMap<usize, Vec<usize>> = BTreeMap::new();
        for (at, event) in trace.events.iter().enumerate() {
            by_node.entry(event.node).or_default().push(at);
            if let (What::State { .. }, Some(EventId(cause))) = (&event.what, event.cause) {
                states_of.entry(cause as usize).or_default().push(at);
            }
        }
        Self { trace, by_node, states_of }
    }

    /// What led to the event at this place: up to `max` ancestors, then faults and losses.
    pub(crate) fn of(&self, end: usize, max: usize) -> BTreeSet<usize> {
        let mut picked = BTreeSet::new();
        // Cheapest first, then latest first.
        let mut open = BinaryHeap::from([(Reverse(0), end)]);
        for node in self.mentioned(end) {
            open.extend(self.states_before(node, end).map(|at| (Reverse(PRICE_CAUSE), at)));
        }
        open.extend(self.answers_about(end).into_iter().map(|at| (Reverse(PRICE_ANSWER), at)));
        while picked.len() < max
            && let Some((Reverse(price), at)) = open.pop()
        {
            if price <= PRICE_MAX && picked.insert(at) {
                let links = self.links(at).into_iter();
                open.extend(links.map(|(more, to)| (Reverse(price + more), to)));
            }
        }
        self.complete(&mut picked);
        self.add_losses(&mut picked);
        self.add_faults(&mut picked);
        picked
    }

    fn event(&self, at: usize) -> &'a TraceEvent {
        &self.trace.events[at]
    }

    fn cause(&self, at: usize) -> Option<usize> {
        self.event(at).cause.map(|cause| cause.0 as usize).filter(|cause| *cause < at)
    }

    /// Nodes that a violation's text names, and the one it happened on.
    fn mentioned(&self, at: usize) -> Vec<NodeId> {
        let event = self.event(at);
        let words = words(label(&event.what));
        let named = self
            .trace
            .nodes
            .iter()
            .filter(|(id, name)| *id == event.node || words.contains(&name.as_str()));
        named.map(|(id, _)| *id).collect()
    }

    /// What clients were told before of what a violation's text speaks of. A wrong answer is wrong
    /// only beside the right ones, and these are no ancestors of it.
    fn answers_about(&self, at: usize) -> Vec<usize> {
        let event = self.event(at);
        if event.node < CLIENTS {
            return Vec::new();
        }
        let told = words(label(&event.what)).into_iter();
        let told: BTreeSet<&str> = told
            .filter(|word| word.contains(|c: char| c.is_ascii_digit()))
            .filter(|word| self.trace.nodes.iter().all(|(_, name)| name != word))
            .collect();
        let speaks_of_it = |at: &usize| match &self.event(*at).what {
            What::Returned { label } => words(label).iter().any(|word| told.contains(word)),
            _ => false,
        };
        (0..at).rev().filter(speaks_of_it).take(ANSWERS_MAX).collect()
    }

    /// Where to look next from an event, and at what price.
    fn links(&self, at: usize) -> Vec<(u32, usize)> {
        let event = self.event(at);
        let mut links = Vec::new();
        if let Some(cause) = self.cause(at) {
            let is_arrival = matches!(event.what, What::Delivered { .. } | What::Dropped { .. });
            links.push((if is_arrival { 0 } else { PRICE_CAUSE }, cause));
            if let What::State { label } = &event.what {
                let told = self.quorum(at, cause, first_word(label));
                links.extend(told.into_iter().map(|at| (PRICE_QUORUM, at)));
            }
        }
        let same_step = self.states_of.get(&at).into_iter().flatten();
        links.extend(same_step.map(|state| (PRICE_SAME_STEP, *state)));
        match event.what {
            What::Violation { .. } if event.cause.is_none() => {
                links.extend(self.before(event.node, at).next().map(|at| (PRICE_CAUSE, at)));
                let asked = |at: &usize| matches!(self.event(*at).what, What::Invoked { .. });
                let asked = self.before(event.node, at).find(asked);
                links.extend(asked.map(|at| (PRICE_CAUSE, at)));
            }
            What::Sent { .. } | What::State { .. } | What::Violation { .. } => {
                let states = self.states_before(event.node, at);
                let states = states.filter(|before| self.is_role(*before) || !self.is_vote(at));
                links.extend(states.map(|at| (PRICE_STATE_BEFORE, at)));
                let fault = self.before(event.node, at).find(|at| self.is_fault(*at));
                links.extend(fault.map(|at| (PRICE_FAULT_BEFORE, at)));
            }
            What::Returned { .. } => {
                // An answer that is not said to come from a message came from the one that came then.
                let told = |at: &usize| matches!(self.event(*at).what, What::Delivered { .. });
                let told = self.before(event.node, at).find(told);
                let told =
                    told.filter(|told| event.cause.is_none() && self.event(*told).at == event.at);
                links.extend(told.map(|at| (PRICE_CAUSE, at)));
                let asked = |at: &usize| matches!(self.event(*at).what, What::Invoked { .. });
                let asked = self.before(event.node, at).find(asked);
                links.extend(asked.map(|at| (PRICE_CAUSE, at)));
            }
            _ => {}
        }
        links
    }

    /// A node's own events before a place, the nearest first.
    fn before(&self, node: NodeId, at: usize) -> impl Iterator<Item = usize> {
        let own = self.by_node.get(&node).map_or(&[][..], Vec::as_slice);
        let end = own.partition_point(|other| *other < at);
        own[..end].iter().rev().take(LOOK_BACK).copied()
    }

    /// The state that a node was in: its newest change of each kind.
    fn states_before(&self, node: NodeId, at: usize) -> impl Iterator<Item = usize> {
        let mut kinds = BTreeSet::new();
        self.before(node, at).filter(move |at| match &self.event(*at).what {
            What::State { label } => kinds.insert(kind_of_state(first_word(label))),
            _ => false,
        })
    }

    /// What other members told a node in the same words as `cause`, since the state last changed
    /// in this way.
    fn quorum(&self, state: usize, cause: usize, kind: &str) -> Vec<usize> {
        let What::Delivered { label: told, message } = &self.event(cause).what else {
            return Vec::new();
        };
        let mut tellers = BTreeSet::from([message.from]);
        let mut siblings = Vec::new();
        for at in self.before(self.event(state).node, cause) {
            match &self.event(at).what {
                What::Delivered { label, message }
                    if first_word(label) == first_word(told) && tellers.insert(message.from) =>
                {
                    siblings.push(at);
                }
                What::State { label }
                    if kind_of_state(first_word(label)) == kind_of_state(kind) =>
                {
                    break;
                }
                _ => {}
            }
        }
        siblings
    }

    /// Whether this is a change of role, term or vote.
    fn is_role(&self, at: usize) -> bool {
        let word = first_word(label(&self.event(at).what));
        matches!(kind_of_state(word), "role" | "term")
    }

    /// Whether this is about who leads: then how far a member has committed, which changes all the
    /// time, explains nothing.
    fn is_vote(&self, at: usize) -> bool {
        match &self.event(at).what {
            What::Sent { to, .. } => *to < CLIENTS,
            What::State { .. } => self.is_role(at),
            _ => false,
        }
    }

    fn is_fault(&self, at: usize) -> bool {
        matches!(self.event(at).what, What::Fault { .. })
    }

    /// No arrival without its sending.
    fn complete(&self, picked: &mut BTreeSet<usize>) {
        let arrivals = picked.iter().filter(|at| {
            matches!(self.event(**at).what, What::Delivered { .. } | What::Dropped { .. })
        });
        let sent: Vec<usize> = arrivals.filter_map(|at| self.cause(*at)).collect();
        picked.extend(sent);
        // And no sending alone: it is there only for its arrival, which the budget cut off.
        let arrived: BTreeSet<usize> = picked
            .iter()
            .filter(|at| !matches!(self.event(**at).what, What::Sent { .. }))
            .filter_map(|at| self.cause(*at))
            .collect();
        picked.retain(|at| {
            !matches!(self.event(*at).what, What::Sent { .. }) || arrived.contains(at)
        });
    }

    /// Messages that were lost, if they were sent in a step that is shown.
    fn add_losses(&self, picked: &mut BTreeSet<usize>) {
        let steps: BTreeSet<usize> = picked
            .iter()
            .filter(|at| matches!(self.event(**at).what, What::Sent { .. }))
            .filter_map(|at| self.cause(*at))
            .chain(picked.iter().copied())
            .collect();
        let end = picked.last().copied().unwrap_or_default();
        let lost = (0..=end).rev().filter_map(|at| {
            let sent = self.cause(at)?;
            let is_lost = matches!(self.event(at).what, What::Dropped { .. });
            (is_lost && steps.contains(&self.cause(sent)?)).then_some([sent, at])
        });
        let lost: Vec<usize> = lost.take(LOST_MAX).flatten().collect();
        picked.extend(lost);
    }

    /// Faults of the time that is shown, on nodes that are shown or on the network, with the
    /// beginnings of those that still last.
    fn add_faults(&self, picked: &mut BTreeSet<usize>) {
        let (Some(first), Some(last)) = (picked.first().copied(), picked.last().copied()) else {
            return;
        };
        let nodes: BTreeSet<NodeId> =
            picked.iter().map(|at| self.event(*at).node).chain([0]).collect();
        let ends = ends_of(self.trace);
        let touches = |at: &usize| {
            *at >= first
                || match ends.get(at) {
                    Some(Ends::At(end)) => *end >= first,
                    Some(Ends::Never) => true,
                    Some(Ends::Atonce) | None => false,
                }
        };
        let faults = (0..last)
            .rev()
            .filter(|at| self.is_fault(*at) && nodes.contains(&self.event(*at).node))
            .filter(touches);
        let faults: Vec<usize> = faults.take(FAULTS_MAX).collect();
        picked.extend(faults);
    }
}

fn words(text: &str) -> Vec<&str> {
    text.split(|c: char| !c.is_ascii_alphanumeric()).filter(|word| !word.is_empty()).collect()
}
