//! Checks a successor: a new cluster that disaster recovery starts from one member's disk (forced)
//! or backup (restored). It must have the data that it claims, and must report the entries that may
//! not have been committed.

use synod_base::{LogIndex, MemberId, Revision};
use synod_record::{KeyRead, Observation, Successor};

use crate::oracle::{Oracle, OracleContext, OracleError, member_name};
use crate::serial::{describe_read, first_difference};

/// Compares a new cluster with the old one's committed entries.
#[derive(Debug, Default)]
pub(crate) struct SuccessionOracle;

impl Oracle for SuccessionOracle {
    const NAME: &'static str = "succession";

    fn observe(
        &mut self,
        cx: &OracleContext<'_>,
        observation: &Observation<'_>,
    ) -> Result<(), OracleError> {
        let Observation::SuccessorStarted { member, revision, successor } = observation else {
            return Ok(());
        };
        let problem = match successor {
            Ok(successor) => check_position(cx, *member, successor)
                .or_else(|| check_revisions(cx, (*member, *revision), successor))
                .or_else(|| check_keys(cx, successor)),
            Err(reason) => Some(format!("failed to start: {reason}")),
        };
        let Some(problem) = problem else { return Ok(()) };
        Err(OracleError::member(
            *member,
            format!("a new cluster from {} {problem}", member_name(*member)),
        ))
    }
}

fn check_position(
    cx: &OracleContext<'_>,
    member: MemberId,
    successor: &Successor,
) -> Option<String> {
    let Successor { last_entry: last, uncertain_entries: uncertain, .. } = successor;
    let claimed_commit = LogIndex::new(last.index.get() - uncertain.unwrap_or(0));
    if claimed_commit > cx.cluster.max_commit_index {
        return Some(format!("wrongly considers entry {claimed_commit} committed"));
    }
    let durable = &cx.cluster.get(member)?.shadow.durable;
    let is_committed = |index: &LogIndex| {
        cx.cluster.slot(*index).is_some_and(|slot| durable.term_at(*index) == Some(slot.term))
    };
    let dropped_indexes = last.index.get() + 1..=durable.last().index.get();
    // A restored cluster is exempt, because a backup ends at its snapshot.
    let missing = uncertain.and(dropped_indexes.map(LogIndex::new).find(is_committed))?;
    Some(format!("ends at {last}, but the disk had the committed entry {missing}"))
}

fn check_revisions(
    cx: &OracleContext<'_>,
    (member, member_revision): (MemberId, Revision),
    successor: &Successor,
) -> Option<String> {
    let Successor { last_entry: last, inherited_revision: inherited, revision, .. } = successor;
    let applied = cx.cluster.get(member)?.state?.applied;
    if last.index >= applied.index && *inherited < member_revision {
        return Some(format!(
            "claims {last} with revision {inherited}; {applied} had {member_revision}"
        ));
    }
    let reuses_revisions = *inherited > Revision::ZERO && *revision <= cx.truth.newest();
    reuses_revisions.then(|| format!("begins at revision {revision}, which clients may have seen"))
}

/// Compares the keys with the ground truth, which exists only for committed entries.
fn check_keys(cx: &OracleContext<'_>, successor: &Successor) -> Option<String> {
    let Successor { last_entry: last, inherited_revision: inherited, reads, .. } = successor;
    if cx.cluster.slot(last.index)?.term != last.term || !cx.truth.is_known(*inherited) {
        return None;
    }
    let (mut reads, truth): (_, Vec<KeyRead>) =
        (reads.clone(), cx.truth.keys_at(*inherited).collect());
    reads.sort_unstable_by_key(|read| read.key);
    let (reported, actual) = first_difference(&reads, &truth)?;
    Some(format!(
        "has {} at revision {inherited}, expected {}",
        describe_read(reported),
        describe_read(actual)
    ))
}
