//! One thing that is drawn.

use synod_base::Time;

use crate::lane::Lane;
use crate::timing::seconds;

/// One thing that is drawn.
#[derive(Clone, Debug, PartialEq)]
pub(crate) struct Moment<'a> {
    /// Its place in the trace.
    pub(crate) id: usize,
    /// The place of what brought it about, if that is in the trace.
    pub(crate) cause: Option<usize>,
    pub(crate) at: Time,
    /// Its column; none for what concerns the whole network.
    pub(crate) lane: Option<usize>,
    pub(crate) label: &'a str,
    pub(crate) kind: Kind,
}

/// What sort of thing it is.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Kind {
    Disk,
    Fault {
        is_end: bool,
    },
    Invoked,
    /// A message, drawn where it ends. Its lane is the sender's.
    Message(Journey),
    Returned,
    State,
    Timer,
    Violation,
}

/// A message on its way.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Journey {
    /// The place of its sending in the trace, if it is there.
    pub(crate) sent: Option<usize>,
    pub(crate) sent_at: Time,
    pub(crate) from: usize,
    pub(crate) to: usize,
    pub(crate) end: JourneyEnd,
    /// Whether it took much longer than the others, or its sender changed meanwhile.
    pub(crate) is_late: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum JourneyEnd {
    Arrived,
    /// Another copy had arrived before.
    ArrivedAgain,
    Lost(&'static str),
    /// The trace ends before it does.
    OnItsWay,
}

impl JourneyEnd {
    /// Whether it does not get to its aim.
    pub(crate) fn is_on_the_way(self) -> bool {
        matches!(self, Self::Lost(_) | Self::OnItsWay)
    }

    /// In words, if it is not the usual one.
    pub(crate) fn remark(self) -> Option<&'static str> {
        match self {
            Self::Arrived => None,
            Self::ArrivedAgain => Some("again"),
            Self::Lost(why) => Some(why),
            Self::OnItsWay => Some("on its way"),
        }
    }
}

impl Moment<'_> {
    /// What a message's label leaves out: that it was late, lost, or a copy.
    pub(crate) fn remark(&self) -> Option<String> {
        let Kind::Message(journey) = self.kind else { return None };
        let late = journey.is_late.then(|| format!("sent {}", seconds(journey.sent_at)));
        let end = journey.end.remark().map(str::to_owned);
        let parts: Vec<String> = late.into_iter().chain(end).collect();
        (!parts.is_empty()).then(|| parts.join(", "))
    }

    /// All of it in words, for whoever does not see the picture.
    pub(crate) fn sentence(&self, lanes: &[Lane<'_>]) -> String {
        let name = |lane: usize| lanes[lane].name;
        let place = self.lane.map_or("network", name);
        let label = self.label;
        let remark = self.remark().map(|remark| format!(" ({remark})")).unwrap_or_default();
        match self.kind {
            Kind::Fault { .. } => format!("{place}: fault: {label}"),
            Kind::Invoked => format!("{place} asks: {label}"),
            Kind::Message(Journey { to, end, .. }) => {
                let lost = if matches!(end, JourneyEnd::Lost(_)) { " lost" } else { "" };
                format!("{place} → {}{lost}: {label}{remark}", name(to))
            }
            Kind::Returned => format!("{place} is answered: {label}"),
            Kind::Violation => format!("violation: {label}"),
            Kind::Disk | Kind::State | Kind::Timer => format!("{place}: {label}"),
        }
    }

    /// The first word of its label.
    pub(crate) fn word(&self) -> &str {
        crate::label::first_word(self.label)
    }
}
