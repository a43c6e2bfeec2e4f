//! Selects the events that led to a given event.
//!
//! Lamport's happened-before relation reaches back to the start of nearly every run, which is too
//! much to read. So each link has a cost, and the cheapest events are selected up to a limit. A
//! direct cause is cheap, a node's prior state costs more, and costs add up along a chain. A
//! message's send and delivery are selected together.
//!
//! Two kinds of event are not ancestors but are selected too. Of a quorum's messages only the last
//! is the direct cause, so the others are added with it. A lost message has no effects, but its
//! loss may be the explanation, so it is added if a selected step sent it.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet, BinaryHeap};

use synod_record::{EventId, NodeId, Trace, TraceEvent, TraceEventKind};

use crate::fault::{FaultEnd, fault_ends};
use crate::label::{first_word, label, state_kind};

/// Maximum number of lost messages shown. The latest are kept.
const LOST_MAX: usize = 10;

/// Maximum number of faults shown. The latest are kept.
const FAULTS_MAX: usize = 12;

/// Maximum number of a node's earlier events to search.
const LOOK_BACK: usize = 2_000;

const FIRST_CLIENT_ID: NodeId = 1_000;

/// Maximum number of earlier responses shown beside an incorrect one.
const RESPONSES_MAX: usize = 3;

const COST_RESPONSE: u32 = 2;
const COST_CAUSE: u32 = 2;
const COST_QUORUM: u32 = 2;
const COST_SAME_STEP: u32 = 3;
const COST_PRIOR_FAULT: u32 = 3;
const COST_PRIOR_STATE: u32 = 4;

/// Events with a higher total cost are never selected.
const COST_MAX: u32 = 24;

/// An index for following a trace's causal links backward.
pub(crate) struct Ancestry<'a> {
    trace: &'a Trace,
    /// Each node's events in order.
    by_node: BTreeMap<NodeId, Vec<usize>>,
    states_by_cause: BTreeMap<usize, Vec<usize>>,
}

impl<'a> Ancestry<'a> {
    pub(crate) fn new(trace: &'a Trace) -> Self {
        let mut by_node: BTreeMap<NodeId, Vec<usize>> = BTreeMap::new();
        let mut states_by_cause: BTreeMap<usize, Vec<usize>> = BTreeMap::new();
        for (index, event) in trace.events.iter().enumerate() {
            by_node.entry(event.node).or_default().push(index);
            if let (TraceEventKind::State { .. }, Some(EventId(cause))) = (&event.kind, event.cause)
            {
                states_by_cause.entry(cause as usize).or_default().push(index);
            }
        }
        Self { trace, by_node, states_by_cause }
    }

    /// Selects up to `max` ancestors of the event at index `end`, plus related faults and lost
    /// messages.
    pub(crate) fn select(&self, end: usize, max: usize) -> BTreeSet<usize> {
        let mut selected = BTreeSet::new();
        // Cheapest first, then latest first.
        let mut frontier = BinaryHeap::from([(Reverse(0), end)]);
        for node in self.mentioned_nodes(end) {
            frontier
                .extend(self.states_before(node, end).map(|index| (Reverse(COST_CAUSE), index)));
        }
        frontier.extend(
            self.related_responses(end).into_iter().map(|index| (Reverse(COST_RESPONSE), index)),
        );
        while selected.len() < max
            && let Some((Reverse(cost), index)) = frontier.pop()
        {
            if cost <= COST_MAX && selected.insert(index) {
                let links = self.links(index).into_iter();
                frontier.extend(links.map(|(link_cost, to)| (Reverse(cost + link_cost), to)));
            }
        }
        self.pair_messages(&mut selected);
        self.add_losses(&mut selected);
        self.add_faults(&mut selected);
        selected
    }

    fn event(&self, index: usize) -> &'a TraceEvent {
        &self.trace.events[index]
    }

    fn cause(&self, index: usize) -> Option<usize> {
        self.event(index).cause.map(|cause| cause.0 as usize).filter(|cause| *cause < index)
    }

    /// Returns the nodes that a violation's text names, and the node where it occurred.
    fn mentioned_nodes(&self, index: usize) -> Vec<NodeId> {
        let event = self.event(index);
        let words = words(label(&event.kind));
        let named = self
            .trace
            .nodes
            .iter()
            .filter(|(id, name)| *id == event.node || words.contains(&name.as_str()));
        named.map(|(id, _)| *id).collect()
    }

    /// Returns earlier client responses that share a key or number with a violation's text. They
    /// show why a response is incorrect, but are not its ancestors.
    fn related_responses(&self, index: usize) -> Vec<usize> {
        let event = self.event(index);
        if event.node < FIRST_CLIENT_ID {
            return Vec::new();
        }
        let tokens = words(label(&event.kind)).into_iter();
        let tokens: BTreeSet<&str> = tokens
            .filter(|word| word.contains(|c: char| c.is_ascii_digit()))
            .filter(|word| self.trace.nodes.iter().all(|(_, name)| name != word))
            .collect();
        let is_related = |index: &usize| match &self.event(*index).kind {
            TraceEventKind::Returned { label } => {
                words(label).iter().any(|word| tokens.contains(word))
            }
            _ => false,
        };
        (0..index).rev().filter(is_related).take(RESPONSES_MAX).collect()
    }

    /// Returns the `(cost, index)` of each event to visit from this one.
    fn links(&self, index: usize) -> Vec<(u32, usize)> {
        let event = self.event(index);
        let mut links = Vec::new();
        if let Some(cause) = self.cause(index) {
            let is_arrival = matches!(
                event.kind,
                TraceEventKind::Delivered { .. } | TraceEventKind::Dropped { .. }
            );
            links.push((if is_arrival { 0 } else { COST_CAUSE }, cause));
            if let TraceEventKind::State { label } = &event.kind {
                let delivery = self.quorum_deliveries(index, cause, first_word(label));
                links.extend(delivery.into_iter().map(|index| (COST_QUORUM, index)));
            }
        }
        let same_step = self.states_by_cause.get(&index).into_iter().flatten();
        links.extend(same_step.map(|state| (COST_SAME_STEP, *state)));
        match event.kind {
            TraceEventKind::Violation { .. } if event.cause.is_none() => {
                links.extend(
                    self.events_before(event.node, index).next().map(|index| (COST_CAUSE, index)),
                );
                let invocation = |index: &usize| {
                    matches!(self.event(*index).kind, TraceEventKind::Invoked { .. })
                };
                let invocation = self.events_before(event.node, index).find(invocation);
                links.extend(invocation.map(|index| (COST_CAUSE, index)));
            }
            TraceEventKind::Sent { .. }
            | TraceEventKind::State { .. }
            | TraceEventKind::Violation { .. } => {
                let states = self.states_before(event.node, index);
                let states = states.filter(|before| {
                    self.is_role_change(*before) || !self.concerns_leadership(index)
                });
                links.extend(states.map(|index| (COST_PRIOR_STATE, index)));
                let fault =
                    self.events_before(event.node, index).find(|index| self.is_fault(*index));
                links.extend(fault.map(|index| (COST_PRIOR_FAULT, index)));
            }
            TraceEventKind::Returned { .. } => {
                // A response without a recorded cause came from the message delivered at the same
                // instant.
                let delivery = |index: &usize| {
                    matches!(self.event(*index).kind, TraceEventKind::Delivered { .. })
                };
                let delivery = self.events_before(event.node, index).find(delivery);
                let delivery = delivery.filter(|delivery| {
                    event.cause.is_none() && self.event(*delivery).at == event.at
                });
                links.extend(delivery.map(|index| (COST_CAUSE, index)));
                let invocation = |index: &usize| {
                    matches!(self.event(*index).kind, TraceEventKind::Invoked { .. })
                };
                let invocation = self.events_before(event.node, index).find(invocation);
                links.extend(invocation.map(|index| (COST_CAUSE, index)));
            }
            _ => {}
        }
        links
    }

    /// Returns a node's events before `index`, latest first.
    fn events_before(&self, node: NodeId, index: usize) -> impl Iterator<Item = usize> {
        let events = self.by_node.get(&node).map_or(&[][..], Vec::as_slice);
        let end = events.partition_point(|other| *other < index);
        events[..end].iter().rev().take(LOOK_BACK).copied()
    }

    /// Returns a node's latest state change of each kind before `index`.
    fn states_before(&self, node: NodeId, index: usize) -> impl Iterator<Item = usize> {
        let mut kinds = BTreeSet::new();
        self.events_before(node, index).filter(move |index| match &self.event(*index).kind {
            TraceEventKind::State { label } => kinds.insert(state_kind(first_word(label))),
            _ => false,
        })
    }

    /// Returns deliveries from other senders with the same message type as `cause`, since the
    /// node's last state change of this kind.
    fn quorum_deliveries(&self, state: usize, cause: usize, kind: &str) -> Vec<usize> {
        let TraceEventKind::Delivered { label: cause_label, message } = &self.event(cause).kind
        else {
            return Vec::new();
        };
        let mut senders = BTreeSet::from([message.from]);
        let mut siblings = Vec::new();
        for index in self.events_before(self.event(state).node, cause) {
            match &self.event(index).kind {
                TraceEventKind::Delivered { label, message }
                    if first_word(label) == first_word(cause_label)
                        && senders.insert(message.from) =>
                {
                    siblings.push(index);
                }
                TraceEventKind::State { label }
                    if state_kind(first_word(label)) == state_kind(kind) =>
                {
                    break;
                }
                _ => {}
            }
        }
        siblings
    }

    /// Returns whether the event changes a role, term or vote.
    fn is_role_change(&self, index: usize) -> bool {
        let word = first_word(label(&self.event(index).kind));
        matches!(state_kind(word), "role" | "term")
    }

    /// Returns whether the event may concern leadership. The constantly changing commit index does
    /// not explain such events.
    fn concerns_leadership(&self, index: usize) -> bool {
        match &self.event(index).kind {
            TraceEventKind::Sent { to, .. } => *to < FIRST_CLIENT_ID,
            TraceEventKind::State { .. } => self.is_role_change(index),
            _ => false,
        }
    }

    fn is_fault(&self, index: usize) -> bool {
        matches!(self.event(index).kind, TraceEventKind::Fault { .. })
    }

    /// Adds the send event of every selected delivery or drop.
    fn pair_messages(&self, selected: &mut BTreeSet<usize>) {
        let arrivals = selected.iter().filter(|index| {
            matches!(
                self.event(**index).kind,
                TraceEventKind::Delivered { .. } | TraceEventKind::Dropped { .. }
            )
        });
        let sent: Vec<usize> = arrivals.filter_map(|index| self.cause(*index)).collect();
        selected.extend(sent);
        // Remove sends whose delivery was cut off by the limit.
        let arrived: BTreeSet<usize> = selected
            .iter()
            .filter(|index| !matches!(self.event(**index).kind, TraceEventKind::Sent { .. }))
            .filter_map(|index| self.cause(*index))
            .collect();
        selected.retain(|index| {
            !matches!(self.event(*index).kind, TraceEventKind::Sent { .. })
                || arrived.contains(index)
        });
    }

    /// Adds lost messages that a selected step sent.
    fn add_losses(&self, selected: &mut BTreeSet<usize>) {
        let steps: BTreeSet<usize> = selected
            .iter()
            .filter(|index| matches!(self.event(**index).kind, TraceEventKind::Sent { .. }))
            .filter_map(|index| self.cause(*index))
            .chain(selected.iter().copied())
            .collect();
        let end = selected.last().copied().unwrap_or_default();
        let lost = (0..=end).rev().filter_map(|index| {
            let sent = self.cause(index)?;
            let is_lost = matches!(self.event(index).kind, TraceEventKind::Dropped { .. });
            (is_lost && steps.contains(&self.cause(sent)?)).then_some([sent, index])
        });
        let lost: Vec<usize> = lost.take(LOST_MAX).flatten().collect();
        selected.extend(lost);
    }

    /// Adds the faults of the selected nodes and the network (node 0) during the selected period,
    /// including earlier faults that are still active.
    fn add_faults(&self, selected: &mut BTreeSet<usize>) {
        let (Some(first), Some(last)) = (selected.first().copied(), selected.last().copied())
        else {
            return;
        };
        let nodes: BTreeSet<NodeId> =
            selected.iter().map(|index| self.event(*index).node).chain([0]).collect();
        let ends = fault_ends(self.trace);
        let overlaps = |index: &usize| {
            *index >= first
                || match ends.get(index) {
                    Some(FaultEnd::At(end)) => *end >= first,
                    Some(FaultEnd::Never) => true,
                    Some(FaultEnd::Immediate) | None => false,
                }
        };
        let faults = (0..last)
            .rev()
            .filter(|index| self.is_fault(*index) && nodes.contains(&self.event(*index).node))
            .filter(overlaps);
        let faults: Vec<usize> = faults.take(FAULTS_MAX).collect();
        selected.extend(faults);
    }
}

fn words(text: &str) -> Vec<&str> {
    text.split(|c: char| !c.is_ascii_alphanumeric()).filter(|word| !word.is_empty()).collect()
}
