//! One thing that is drawn.

use synod_base::Time;

use crate::lane::Lane;
use crate::timing::seconds;

/// One thing that is drawn.
#[derive(Clone, Debug, PartialEq)]
pub(crate) struct DiagramEvent<'a> {
    /// Its place in the trace.
    pub(crate) id: usize,
    /// The place of what brought it about, if that is in the trace.
    pub(crate) cause: Option<usize>,
    pub(crate) at: Time,
    /// Its column; none for what concerns the whole network.
    pub(crate) lane: Option<usize>,
    pub(crate) label: &'a str,
    pub(crate) kind: DiagramEventKind,
}

/// What sort of thing it is.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum DiagramEventKind {
    Disk,
    Fault {
        is_end: bool,
    },
    Invoked,
    /// A message, drawn where it ends. Its lane is the sender's.
    Message(MessageArrow),
    Returned,
    State,
    Timer,
    Violation,
}

/// A message on its way.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct MessageArrow {
    /// The place of its sending in the trace, if it is there.
    pub(crate) sent: Option<usize>,
    pub(crate) sent_at: Time,
    pub(crate) from: usize,
    pub(crate) to: usize,
    pub(crate) outcome: MessageOutcome,
    /// Whether it took much longer than the others, or its sender changed meanwhile.
    pub(crate) is_late: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum MessageOutcome {
    Delivered,
    /// Another copy had arrived before.
    Duplicate,
    Lost(&'static str),
    /// The trace ends before it does.
    InFlight,
}

impl MessageOutcome {
    /// Whether it does not get to its aim.
    pub(crate) fn is_undelivered(self) -> bool {
        matches!(self, Self::Lost(_) | Self::InFlight)
    }

    /// In words, if it is not the usual one.
    pub(crate) fn remark(self) -> Option<&'static str> {
        match self {
            Self::Delivered => None,
            Self::Duplicate => Some("again"),
            Self::Lost(reason) => Some(reason),
            Self::InFlight => Some("on its way"),
        }
    }
}

impl DiagramEvent<'_> {
    /// What a message's label leaves out: that it was late, lost, or a copy.
    pub(crate) fn remark(&self) -> Option<String> {
        let DiagramEventKind::Message(arrow) = self.kind else { return None };
        let late = arrow.is_late.then(|| format!("sent {}", seconds(arrow.sent_at)));
        let outcome = arrow.outcome.remark().map(str::to_owned);
        let parts: Vec<String> = late.into_iter().chain(outcome).collect();
        (!parts.is_empty()).then(|| parts.join(", "))
    }

    /// All of it in words, for whoever does not see the picture.
    pub(crate) fn describe(&self, lanes: &[Lane<'_>]) -> String {
        let name = |lane: usize| lanes[lane].name;
        let location = self.lane.map_or("network", name);
        let label = self.label;
        let remark = self.remark().map(|remark| format!(" ({remark})")).unwrap_or_default();
        match self.kind {
            DiagramEventKind::Fault { .. } => format!("{location}: fault: {label}"),
            DiagramEventKind::Invoked => format!("{location} asks: {label}"),
            DiagramEventKind::Message(MessageArrow { to, outcome, .. }) => {
                let lost = if matches!(outcome, MessageOutcome::Lost(_)) { " lost" } else { "" };
                format!("{location} → {}{lost}: {label}{remark}", name(to))
            }
            DiagramEventKind::Returned => format!("{location} is answered: {label}"),
            DiagramEventKind::Violation => format!("violation: {label}"),
            DiagramEventKind::Disk | DiagramEventKind::State | DiagramEventKind::Timer => {
                format!("{location}: {label}")
            }
        }
    }

    /// The first word of its label.
    pub(crate) fn first_word(&self) -> &str {
        crate::label::first_word(self.label)
    }
}
