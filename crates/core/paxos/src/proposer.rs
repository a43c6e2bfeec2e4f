//! The proposer: one attempt after the other, until a value is chosen.

use alloc::collections::BTreeSet;

use synod_base::{Bytes, MemberId};

use crate::Ballot;

/// An attempt under way.
#[derive(Clone, Debug)]
pub(crate) struct BallotAttempt {
    pub(crate) ballot: Ballot,
    /// Who has answered in this phase.
    pub(crate) replies: ReplySet,
    /// In phase 1, the accepted value of the highest ballot told so far; in phase 2, the value
    /// asked for.
    pub(crate) value: Option<(Ballot, Bytes)>,
    pub(crate) phase: PaxosPhase,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum PaxosPhase {
    Prepare,
    Accept,
}

/// Members that have answered, each once.
#[derive(Clone, Debug, Default)]
pub(crate) struct ReplySet {
    members: BTreeSet<MemberId>,
}

impl ReplySet {
    pub(crate) fn add(&mut self, member: MemberId) {
        self.members.insert(member);
    }

    /// Whether those are a majority of `members`: any two majorities share a member.
    pub(crate) fn is_quorum(&self, members: usize) -> bool {
        self.members.len() > members / 2
    }
}

impl BallotAttempt {
    pub(crate) fn new(ballot: Ballot) -> Self {
        Self { ballot, replies: ReplySet::default(), value: None, phase: PaxosPhase::Prepare }
    }

    /// A promise told what its acceptor had accepted.
    pub(crate) fn record_accepted(&mut self, accepted: Option<(Ballot, Bytes)>) {
        let Some((ballot, value)) = accepted else { return };
        if self.value.as_ref().is_none_or(|(highest, _)| ballot > *highest) {
            self.value = Some((ballot, value));
        }
    }
}
