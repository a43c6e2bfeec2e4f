//! A member goes by the newest membership in its log, committed or not, and by nothing else
//! (Ongaro, "Consensus: bridging theory and practice", §4.1). Where its log begins behind a
//! snapshot, that is the membership which was in force at the snapshot, with both halves if it was
//! joint.
//!
//! Wrong memberships seldom show in wrong data, so this is looked at directly: when a member starts,
//! gets a snapshot, or goes by another membership than before. A snapshot that is sent must bring
//! the membership as of its last entry, whatever its sender goes by in the meantime (Raft §7).

use std::collections::BTreeMap;

use synod_base::{LogIndex, MemberId, Term};
use synod_raft::{Membership, MessageBody};
use synod_record::Observation;

use crate::cluster::Glimpse;
use crate::oracle::{Context, Objection, Oracle, name_of};

/// Remembers every change of the membership that any log has held.
#[derive(Debug, Default)]
pub(crate) struct MembershipInForce {
    /// What the cluster began with.
    first: Option<Membership>,
    /// By the place and the term of their entries.
    changes: BTreeMap<(LogIndex, Term), Membership>,
}

impl Oracle for MembershipInForce {
    const NAME: &'static str = "membership-in-force";

    fn observe(&mut self, cx: &Context<'_>, seen: &Observation<'_>) -> Result<(), Objection> {
        let Observation::Released { from, to, message } = *seen else { return Ok(()) };
        let MessageBody::SnapshotChunk { snapshot, .. } = &message.body else { return Ok(()) };
        let (position, brought) = (snapshot.position, &snapshot.membership);
        match self.committed(cx, position.index) {
            Some(expected) if expected != brought => {
                let (name, brought, expected) = (name_of(from), names(brought), names(expected));
                let what = format!(
                    "{name} sent snapshot {position} with {brought}, but it was {expected}"
                );
                Err(Objection::members(from, to, what))
            }
            _ => Ok(()),
        }
    }

    fn glimpse(&mut self, cx: &Context<'_>, glimpse: &Glimpse<'_>) -> Result<(), Objection> {
        let (state, log, member) = (glimpse.state, glimpse.log, glimpse.member);
        let found = log.membership();
        self.remember(glimpse);
        if self.first.is_none() && self.changes.is_empty() {
            // The founders start before anyone else.
            self.first = Some(found.clone());
        }
        let seen = cx.cluster.get(member);
        let is_news = seen.is_none_or(|seen| seen.membership != *found)
            || glimpse.before.is_none_or(|before| before.snapshot != state.snapshot);
        let Some(expected) = is_news.then(|| self.expected(cx, glimpse)).flatten() else {
            return Ok(());
        };
        if expected == found {
            return Ok(());
        }
        let (name, found, expected) = (name_of(member), names(found), names(expected));
        let what = format!("{name} goes by {found}, but its log says {expected}");
        Err(Objection::member(member, what))
    }
}

impl MembershipInForce {
    fn remember(&mut self, glimpse: &Glimpse<'_>) {
        let (state, log) = (glimpse.state, glimpse.log);
        let mut index = match glimpse.before {
            Some(before) if before.last == state.last => return,
            Some(before) if log.position_of(before.last.index) == Some(before.last) => {
                before.last.index
            }
            Some(before) => before.commit,
            None => LogIndex::new(state.first_kept.get().saturating_sub(1)),
        };
        while index < state.last.index {
            index = index.next();
            if let (Some(change), Some(position)) = (log.change(index), log.position_of(index)) {
                let key = (index, position.term);
                self.changes.entry(key).or_insert_with(|| change.clone());
            }
        }
    }

    /// What the member is to go by; `None` where that is not known.
    fn expected<'a>(
        &'a self,
        cx: &Context<'_>,
        glimpse: &'a Glimpse<'_>,
    ) -> Option<&'a Membership> {
        let (state, log) = (glimpse.state, glimpse.log);
        let mut index = state.last.index;
        while index >= state.first_kept && index > LogIndex::ZERO {
            if let Some(change) = log.change(index) {
                return Some(change);
            }
            index = LogIndex::new(index.get() - 1);
        }
        // Who was added later begins without any.
        if index == LogIndex::ZERO && !self.first.as_ref()?.voters().contains(&glimpse.member) {
            return None;
        }
        // The rest is gone from memory, so it is committed.
        self.committed(cx, index)
    }

    /// What the committed entries up to `index` come to; `None` where that is not known.
    fn committed(&self, cx: &Context<'_>, index: LogIndex) -> Option<&Membership> {
        for ((at, term), change) in self.changes.range(..=(index, Term::new(u64::MAX))).rev() {
            if cx.cluster.slot(*at)?.term == *term {
                return Some(change);
            }
        }
        self.first.as_ref()
    }
}

fn names(membership: &Membership) -> String {
    let list = |members: &[MemberId]| {
        members.iter().map(|member| name_of(*member)).collect::<Vec<_>>().join(" ")
    };
    let mut text = format!("[{}]", list(membership.voters()));
    if membership.is_joint() {
        text.push_str(&format!(" with [{}] going", list(membership.outgoing())));
    }
    text
}
