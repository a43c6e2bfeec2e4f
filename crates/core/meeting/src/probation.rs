//! What a member may do whose directory is a copy.
//!
//! The copy may be older than the member's last vote and acknowledgement. So the member takes no part until
//! every other voter has reported. Their notes may be a moment late, but their own logs are not. Therefore the
//! member afterwards helps to elect only a candidate whose log is as new as any that was reported, and only in a
//! later term than any that was reported.

use alloc::collections::BTreeSet;

use synod_base::{LogPosition, MemberId};
use synod_raft::{Body, Message};

use crate::Reach;

/// The default is that of a directory that is no copy: it restricts nothing.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Probation {
    is_open: bool,
    awaited: BTreeSet<MemberId>,
    /// The most that an awaited voter has reported of itself.
    bar: Reach,
}

impl Probation {
    pub(crate) fn new(awaited: BTreeSet<MemberId>) -> Self {
        Self { is_open: !awaited.is_empty(), awaited, bar: Reach::default() }
    }

    pub(crate) fn is_open(&self) -> bool {
        self.is_open
    }

    pub(crate) fn awaited(&self) -> &BTreeSet<MemberId> {
        &self.awaited
    }

    /// Only a voter's first report counts: the member has promised nothing since it started.
    pub(crate) fn on_report(&mut self, voter: MemberId, reach: Reach) {
        if self.awaited.remove(&voter) {
            self.bar = self.bar.join(reach);
        }
    }

    /// The member's disk holds the log up to `position`. Returns whether that ends the probation.
    pub(crate) fn on_durable(&mut self, position: LogPosition) -> bool {
        let ends = self.is_open && self.awaited.is_empty() && position >= self.bar.position;
        self.is_open &= !ends;
        ends
    }

    /// Whether the member may send or receive `message`.
    pub(crate) fn allows(&self, message: &Message) -> bool {
        let is_new_enough = |last| !self.is_open || last >= self.bar.position;
        match message.body {
            _ if !self.awaited.is_empty() => false,
            Body::PreVote { last } => is_new_enough(last),
            Body::RequestVote { last, .. } => is_new_enough(last) && message.term > self.bar.term,
            _ => true,
        }
    }
}
