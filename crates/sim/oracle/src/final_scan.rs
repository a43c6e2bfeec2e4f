//! Checks that after healing, every member has every acknowledged write.

use synod_base::Revision;
use synod_record::{CallOutcome, EndState, KeyRead, MemberEndState, Observation, StoreCall};

use crate::oracle::{Oracle, OracleContext, OracleError, member_name};
use crate::serial::{describe_read, first_difference};

/// Compares the members' final states with each other and with the ground truth.
#[derive(Debug, Default)]
pub(crate) struct FinalScanOracle {
    /// The newest revision that any client has seen.
    newest_seen_revision: Revision,
}

impl Oracle for FinalScanOracle {
    const NAME: &'static str = "final-scan";

    fn observe(
        &mut self,
        cx: &OracleContext<'_>,
        observation: &Observation<'_>,
    ) -> Result<(), OracleError> {
        match observation {
            Observation::Returned {
                op,
                outcome: CallOutcome::Keys { revision, .. } | CallOutcome::Written { revision, .. },
                ..
            } => {
                // A watch's response carries its start revision, which may be in the future.
                let is_watch =
                    cx.calls.get(*op).is_some_and(|op| matches!(op.call, StoreCall::Watch { .. }));
                if !is_watch {
                    self.newest_seen_revision = self.newest_seen_revision.max(*revision);
                }
            }
            Observation::WatchBatch { revision, .. } => {
                self.newest_seen_revision = self.newest_seen_revision.max(*revision);
            }
            _ => (),
        }
        Ok(())
    }

    fn finish(&mut self, cx: &OracleContext<'_>, end: &EndState) -> Result<(), OracleError> {
        for member in &end.members {
            check_keys(cx, member)?;
        }
        let has_same_index =
            |pair: &&[MemberEndState]| pair[0].applied.index == pair[1].applied.index;
        for pair in end.members.windows(2).filter(has_same_index) {
            check_identical(&pair[0], &pair[1])?;
        }
        if !end.converged {
            return Ok(());
        }
        for member in &end.members {
            if member.revision < self.newest_seen_revision {
                return Err(OracleError::member(
                    member.member,
                    format!(
                        "{} ends at revision {}, but clients have seen {}",
                        member_name(member.member),
                        member.revision,
                        self.newest_seen_revision
                    ),
                ));
            }
        }
        Ok(())
    }
}

/// Checks a member's keys against the ground truth at its revision.
fn check_keys(cx: &OracleContext<'_>, member: &MemberEndState) -> Result<(), OracleError> {
    if !cx.truth.is_known(member.revision) {
        return Ok(());
    }
    let truth: Vec<KeyRead> = cx.truth.keys_at(member.revision).collect();
    let mut reads = member.reads.clone();
    reads.sort_unstable_by_key(|read| read.key);
    match first_difference(&reads, &truth) {
        None => Ok(()),
        Some((actual, expected)) => Err(OracleError::member(
            member.member,
            format!(
                "{} ends at revision {} with {}, expected {}",
                member_name(member.member),
                member.revision,
                describe_read(actual),
                describe_read(expected)
            ),
        )),
    }
}

/// Checks that two members with the same applied index are identical.
fn check_identical(first: &MemberEndState, other: &MemberEndState) -> Result<(), OracleError> {
    let is_same = first.applied == other.applied
        && first.digest == other.digest
        && first.revision == other.revision
        && first.reads == other.reads;
    if is_same {
        return Ok(());
    }
    Err(OracleError::members(
        first.member,
        other.member,
        format!(
            "{} and {} end differently at entry {}: {}, revision {} and {}, revision {}",
            member_name(first.member),
            member_name(other.member),
            first.applied.index,
            first.digest,
            first.revision,
            other.digest,
            other.revision
        ),
    ))
}
