//! Checks that members with the same applied entries have the same state (the state machine
//! approach: Schneider, 1990; Raft §2).
//!
//! The digest covers keys, leases, sessions and counters. It is compared whenever two members are
//! observed at the same applied index, also across restarts and snapshot installs.

use synod_base::{Digest, LogIndex, LogPosition, MemberId};

use crate::cluster::MemberView;
use crate::oracle::{Oracle, OracleContext, OracleError, member_name};

/// Remembers the first state seen at each index.
#[derive(Debug, Default)]
pub(crate) struct DigestOracle {
    first_seen_by_index: Vec<Option<(LogPosition, Digest, MemberId)>>,
}

impl Oracle for DigestOracle {
    const NAME: &'static str = "digest";

    fn check_member(
        &mut self,
        _: &OracleContext<'_>,
        view: &MemberView<'_>,
    ) -> Result<(), OracleError> {
        let applied = view.state.applied;
        let before = view.before.map(|before| before.applied);
        if applied.index == LogIndex::ZERO || before == Some(applied) {
            return Ok(());
        }
        let index = usize::try_from(applied.index.get()).expect("log index fits in usize");
        if self.first_seen_by_index.len() <= index {
            self.first_seen_by_index.resize(index + 1, None);
        }
        let digest = view.log.digest();
        match self.first_seen_by_index[index] {
            None => self.first_seen_by_index[index] = Some((applied, digest, view.member)),
            Some((position, other_digest, other_member))
                if (position, other_digest) != (applied, digest) =>
            {
                let (first, second) = (member_name(view.member), member_name(other_member));
                return Err(OracleError::members(
                    view.member,
                    other_member,
                    format!(
                        "{first} has applied {applied} to {digest}, {second} {position} to \
                         {other_digest}"
                    ),
                ));
            }
            Some(_) => (),
        }
        Ok(())
    }
}
