//! Checks that a member uses the newest membership in its log, committed or not (Ongaro,
//! "Consensus: bridging theory and practice", §4.1). If the log has none, the membership at the
//! snapshot applies, with both halves if it was joint.
//!
//! A wrong membership rarely corrupts data, so it is checked directly whenever a member starts,
//! gets a snapshot or changes its membership. A sent snapshot must carry the membership as of its
//! last entry, not the sender's current one (Raft §7).

use std::collections::BTreeMap;

use synod_base::{LogIndex, MemberId, Term};
use synod_raft::{Membership, MessageBody};
use synod_record::Observation;

use crate::cluster::MemberView;
use crate::oracle::{Oracle, OracleContext, OracleError, member_name};

/// Remembers every change of the membership that any log has held.
#[derive(Debug, Default)]
pub(crate) struct MembershipInForceOracle {
    initial: Option<Membership>,
    /// Keyed by the entry's index and term.
    changes: BTreeMap<(LogIndex, Term), Membership>,
}

impl Oracle for MembershipInForceOracle {
    const NAME: &'static str = "membership-in-force";

    fn observe(
        &mut self,
        cx: &OracleContext<'_>,
        observation: &Observation<'_>,
    ) -> Result<(), OracleError> {
        let Observation::Released { from, to, message } = *observation else { return Ok(()) };
        let MessageBody::SnapshotChunk { snapshot, .. } = &message.body else { return Ok(()) };
        let (position, sent) = (snapshot.position, &snapshot.membership);
        match self.committed_membership(cx, position.index) {
            Some(expected) if expected != sent => {
                let (name, sent, expected) =
                    (member_name(from), describe_membership(sent), describe_membership(expected));
                let message =
                    format!("{name} sent snapshot {position} with {sent}, but it was {expected}");
                Err(OracleError::members(from, to, message))
            }
            _ => Ok(()),
        }
    }

    fn check_member(
        &mut self,
        cx: &OracleContext<'_>,
        view: &MemberView<'_>,
    ) -> Result<(), OracleError> {
        let (state, log, member) = (view.state, view.log, view.member);
        let found = log.membership();
        self.record_changes(view);
        if self.initial.is_none() && self.changes.is_empty() {
            // The initial voters start first.
            self.initial = Some(found.clone());
        }
        let tracked = cx.cluster.get(member);
        let has_changed = tracked.is_none_or(|tracked| tracked.membership != *found)
            || view.before.is_none_or(|before| before.snapshot != state.snapshot);
        let Some(expected) = has_changed.then(|| self.expected_membership(cx, view)).flatten()
        else {
            return Ok(());
        };
        if expected == found {
            return Ok(());
        }
        let (name, found, expected) =
            (member_name(member), describe_membership(found), describe_membership(expected));
        let message = format!("{name} uses membership {found}, but its log has {expected}");
        Err(OracleError::member(member, message))
    }
}

impl MembershipInForceOracle {
    fn record_changes(&mut self, view: &MemberView<'_>) {
        let (state, log) = (view.state, view.log);
        let mut index = match view.before {
            Some(before) if before.last == state.last => return,
            Some(before) if log.position_of(before.last.index) == Some(before.last) => {
                before.last.index
            }
            Some(before) => before.commit,
            None => LogIndex::new(state.first_retained.get().saturating_sub(1)),
        };
        while index < state.last.index {
            index = index.next();
            if let (Some(change), Some(position)) =
                (log.membership_change(index), log.position_of(index))
            {
                let key = (index, position.term);
                self.changes.entry(key).or_insert_with(|| change.clone());
            }
        }
    }

    /// Returns the membership that the member must use, if known.
    fn expected_membership<'a>(
        &'a self,
        cx: &OracleContext<'_>,
        view: &'a MemberView<'_>,
    ) -> Option<&'a Membership> {
        let (state, log) = (view.state, view.log);
        let mut index = state.last.index;
        while index >= state.first_retained && index > LogIndex::ZERO {
            if let Some(change) = log.membership_change(index) {
                return Some(change);
            }
            index = LogIndex::new(index.get() - 1);
        }
        // A member that was added later starts without a membership.
        if index == LogIndex::ZERO && !self.initial.as_ref()?.voters().contains(&view.member) {
            return None;
        }
        // Earlier entries are no longer in memory, so they are committed.
        self.committed_membership(cx, index)
    }

    /// Returns the committed membership as of `index`, if known.
    fn committed_membership(&self, cx: &OracleContext<'_>, index: LogIndex) -> Option<&Membership> {
        for ((change_index, term), change) in
            self.changes.range(..=(index, Term::new(u64::MAX))).rev()
        {
            if cx.cluster.slot(*change_index)?.term == *term {
                return Some(change);
            }
        }
        self.initial.as_ref()
    }
}

fn describe_membership(membership: &Membership) -> String {
    let list = |members: &[MemberId]| {
        members.iter().map(|member| member_name(*member)).collect::<Vec<_>>().join(" ")
    };
    let mut text = format!("[{}]", list(membership.voters()));
    if membership.is_joint() {
        text.push_str(&format!(" with [{}] outgoing", list(membership.outgoing())));
    }
    text
}
