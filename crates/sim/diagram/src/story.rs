//! What is drawn, before it is known how: columns, moments, and the time faults last.

use std::collections::{BTreeMap, BTreeSet};

use synod_base::Time;
use synod_record::{NodeId, Trace, TraceEvent, What};

use crate::label::{first_word, kind_of_state, label};
use crate::lane::Lane;
use crate::moment::{Journey, JourneyEnd, Kind, Moment};
use crate::span::{Ends, ends_of, is_end, is_standstill, is_start};
use crate::timing::median;

/// A message is late when it takes this many times as long as most.
const LATE: u32 = 4;

/// What is drawn.
#[derive(Debug)]
pub(crate) struct Story<'a> {
    pub(crate) lanes: Vec<Lane<'a>>,
    pub(crate) moments: Vec<Moment<'a>>,
    pub(crate) spans: Vec<Span<'a>>,
    /// What brought the sending of a message about, by the message's moment.
    pub(crate) sent_causes: BTreeMap<usize, usize>,
    pub(crate) shown: usize,
    pub(crate) left_out: usize,
}

/// The time that a fault lasts.
#[derive(Clone, Debug, PartialEq)]
pub(crate) struct Span<'a> {
    /// Its column; none for the whole network.
    pub(crate) lane: Option<usize>,
    pub(crate) label: &'a str,
    pub(crate) from: Time,
    /// None: beyond what is drawn.
    pub(crate) until: Option<Time>,
    /// Whether the member does nothing meanwhile.
    pub(crate) is_standstill: bool,
}

impl<'a> Story<'a> {
    pub(crate) fn new(trace: &'a Trace, picked: &BTreeSet<usize>) -> Self {
        let lanes = lanes(trace, picked);
        let column = |node: NodeId| lanes.iter().position(|lane| lane.node == node);
        let travelled = travelled(trace, picked);
        let mut moments: Vec<Moment<'a>> = Vec::new();
        let mut arrived = BTreeSet::new();
        let ends = ends_of(trace);
        let ended: BTreeSet<usize> = ends.values().filter_map(|ends| ends.event()).collect();
        for at in picked.iter().copied() {
            let event = &trace.events[at];
            let kind = match &event.what {
                What::Delivered { message, .. } => {
                    let end = match arrived.insert(*message) {
                        true => JourneyEnd::Arrived,
                        false => JourneyEnd::ArrivedAgain,
                    };
                    journey(trace, event, (column(message.from), column(message.to)), end)
                }
                What::Disk { .. } => Some(Kind::Disk),
                What::Dropped { message, why, .. } => {
                    let ends = (column(message.from), column(message.to));
                    journey(trace, event, ends, JourneyEnd::Lost(why))
                }
                What::Fault { label } => Some(Kind::Fault { is_end: is_end(label) }),
                What::Invoked { .. } => Some(Kind::Invoked),
                What::Returned { .. } => Some(Kind::Returned),
                What::Sent { .. } if travelled.contains(&at) => None,
                What::Sent { message, .. } => {
                    let ends = (column(message.from), column(message.to));
                    journey(trace, event, ends, JourneyEnd::OnItsWay).map(|kind| match kind {
                        Kind::Message(journey) => {
                            Kind::Message(Journey { sent: Some(at), ..journey })
                        }
                        other => other,
                    })
                }
                What::State { .. } => Some(Kind::State),
                What::Timer { .. } => Some(Kind::Timer),
                What::Violation { .. } => Some(Kind::Violation),
            };
            let Some(kind) = kind else { continue };
            let label = label(&event.what);
            // The end of a crash that never was is a member's first start.
            let is_first = is_start(label) && !ended.contains(&at);
            let (kind, label) = if is_first { (Kind::State, "starts") } else { (kind, label) };
            moments.push(Moment {
                id: at,
                cause: event.cause.map(|cause| cause.0 as usize),
                at: event.at,
                lane: match kind {
                    Kind::Message(journey) => Some(journey.from),
                    _ => column(event.node),
                },
                label,
                kind,
            });
        }
        moments.sort_by_key(|moment| moment.at);
        mark_late(&mut moments);
        let spans = spans(trace, picked, &ends, column);
        let sent_cause = |moment: &Moment<'_>| {
            let Kind::Message(Journey { sent: Some(sent), .. }) = moment.kind else { return None };
            trace.events[sent].cause.map(|cause| (moment.id, cause.0 as usize))
        };
        let sent_causes = moments.iter().filter_map(sent_cause).collect();
        let shown = picked.len();
        Self { lanes, moments, spans, sent_causes, shown, left_out: trace.events.len() - shown }
    }

    /// The faults that stop a member at a time.
    pub(crate) fn is_standing_still(&self, lane: usize, at: Time) -> bool {
        self.spans.iter().any(|span| {
            span.is_standstill
                && span.lane == Some(lane)
                && span.from <= at
                && span.until.is_none_or(|until| at < until)
        })
    }
}

/// The columns, in the trace's order, of nodes that something happens to.
fn lanes<'a>(trace: &'a Trace, picked: &BTreeSet<usize>) -> Vec<Lane<'a>> {
    let mut nodes = BTreeSet::new();
    for at in picked {
        let event = &trace.events[*at];
        nodes.insert(event.node);
        if let What::Delivered { message, .. }
        | What::Dropped { message, .. }
        | What::Sent { message, .. } = &event.what
        {
            nodes.extend([message.from, message.to]);
        }
    }
    let known = trace.nodes.iter().filter(|(node, _)| *node != 0 && nodes.contains(node));
    known.map(|(node, name)| Lane { node: *node, name }).collect()
}

/// Sendings whose end is drawn too.
fn travelled(trace: &Trace, picked: &BTreeSet<usize>) -> BTreeSet<usize> {
    let events = picked.iter().map(|at| &trace.events[*at]);
    let ends =
        events.filter(|event| matches!(event.what, What::Delivered { .. } | What::Dropped { .. }));
    ends.filter_map(|event| event.cause).map(|cause| cause.0 as usize).collect()
}

fn journey(
    trace: &Trace,
    event: &TraceEvent,
    (from, to): (Option<usize>, Option<usize>),
    end: JourneyEnd,
) -> Option<Kind> {
    let sent = event.cause.map(|cause| cause.0 as usize).filter(|sent| {
        trace.events.get(*sent).is_some_and(|sent| matches!(sent.what, What::Sent { .. }))
    });
    let sent_at = sent.map_or(event.at, |sent| trace.events[sent].at);
    Some(Kind::Message(Journey { sent, sent_at, from: from?, to: to?, end, is_late: false }))
}

/// Finds messages that took so long that the world had changed when they came.
fn mark_late(moments: &mut [Moment<'_>]) {
    let delays = moments.iter().filter_map(|moment| match moment.kind {
        Kind::Message(Journey { sent_at, end: JourneyEnd::Arrived, .. }) => {
            Some(moment.at.since(sent_at))
        }
        _ => None,
    });
    let usual = median(delays.collect());
    // A sender that has changed since: it crashed, or it has another role or term.
    let mut changes: BTreeMap<usize, Vec<Time>> = BTreeMap::new();
    for moment in &*moments {
        let is_change = match moment.kind {
            Kind::Fault { .. } => true,
            Kind::State => matches!(kind_of_state(moment.word()), "role" | "term"),
            _ => false,
        };
        if let (true, Some(lane)) = (is_change, moment.lane) {
            changes.entry(lane).or_default().push(moment.at);
        }
    }
    for moment in moments {
        let at = moment.at;
        if let Kind::Message(journey) = &mut moment.kind
            && matches!(journey.end, JourneyEnd::Arrived | JourneyEnd::ArrivedAgain)
        {
            let changed = changes.get(&journey.from).is_some_and(|changes| {
                changes.iter().any(|change| journey.sent_at < *change && *change < at)
            });
            journey.is_late = changed || at.since(journey.sent_at) > usual * LATE;
        }
    }
}

fn spans<'a>(
    trace: &'a Trace,
    picked: &BTreeSet<usize>,
    ends: &BTreeMap<usize, Ends>,
    column: impl Fn(NodeId) -> Option<usize>,
) -> Vec<Span<'a>> {
    let mut spans = Vec::new();
    for (begin, ends) in ends {
        let event = &trace.events[*begin];
        let until = match ends {
            Ends::At(end) => Some(trace.events[*end].at),
            Ends::Never => None,
            Ends::Atonce => continue,
        };
        if picked.contains(begin) && (event.node == 0 || column(event.node).is_some()) {
            let label = label(&event.what);
            spans.push(Span {
                lane: column(event.node),
                label,
                from: event.at,
                until,
                is_standstill: event.node != 0 && is_standstill(first_word(label)),
            });
        }
    }
    spans
}
