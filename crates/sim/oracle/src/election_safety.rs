//! Election safety: at most one leader can be elected in a given term (Raft §5.2, figure 3).

use std::collections::BTreeMap;

use synod_base::{MemberId, Term};

use crate::cluster::MemberView;
use crate::oracle::{Oracle, OracleContext, OracleError, member_name};

/// Tracks the leader of each term.
#[derive(Debug, Default)]
pub(crate) struct ElectionSafetyOracle {
    leaders: BTreeMap<Term, MemberId>,
}

impl Oracle for ElectionSafetyOracle {
    const NAME: &'static str = "election-safety";

    fn check_member(
        &mut self,
        _: &OracleContext<'_>,
        view: &MemberView<'_>,
    ) -> Result<(), OracleError> {
        if !view.became_leader() {
            return Ok(());
        }
        let (term, member) = (view.state.term, view.member);
        let leader = *self.leaders.entry(term).or_insert(member);
        if leader == member {
            return Ok(());
        }
        let (first, second) = (member_name(leader), member_name(member));
        let message = format!("{first} and {second} were both elected in term {term}");
        Err(OracleError::members(leader, member, message))
    }
}
