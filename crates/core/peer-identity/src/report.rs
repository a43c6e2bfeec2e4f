//! The progress reports that members exchange.

use alloc::vec::Vec;

use synod_base::{Decode, DecodeError, Encode, MemberId, Reader};

use crate::MemberProgress;

/// A member's progress, watermarks and view of the membership.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ProgressReport {
    /// The sender's term, and its last entry or the last entry it knows it lost. They may not be
    /// durable yet.
    pub progress: MemberProgress,
    /// The highest progress that the sender has seen of each member, including itself.
    pub watermarks: Vec<(MemberId, MemberProgress)>,
    /// The voters of the sender's latest membership.
    pub voters: Vec<MemberId>,
    /// The members known to be permanently removed.
    pub removed: Vec<MemberId>,
}

/// A member's progress is below its watermark.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct RollbackError {
    pub member: MemberId,
    pub actual: MemberProgress,
    pub expected: MemberProgress,
}

impl ProgressReport {
    /// Checks this report's watermark for `member` against `member_report`, which that member must
    /// have created after this report.
    ///
    /// A member that knows the watermark's index to be committed has lost nothing, even if the
    /// watermark has a later term at that index. In that case the other members rolled back, and
    /// their leader mistook the member's log for its own.
    ///
    /// # Errors
    /// Fails if the member is below the watermark.
    pub fn check_rollback(
        &self,
        member: MemberId,
        member_report: &Self,
    ) -> Result<(), RollbackError> {
        let Some(expected) = self.watermark_for(member) else { return Ok(()) };
        let actual = member_report.progress;
        let committed = member_report.watermark_for(member).unwrap_or_default().position.index;
        let has_entry =
            actual.position >= expected.position || committed >= expected.position.index;
        if actual.term >= expected.term && has_entry {
            Ok(())
        } else {
            Err(RollbackError { member, actual, expected })
        }
    }

    fn watermark_for(&self, member: MemberId) -> Option<MemberProgress> {
        self.watermarks.iter().find(|(id, _)| *id == member).map(|(_, watermark)| *watermark)
    }
}

impl Encode for ProgressReport {
    fn encode(&self, out: &mut Vec<u8>) {
        self.progress.encode(out);
        self.watermarks.encode(out);
        self.voters.encode(out);
        self.removed.encode(out);
    }
}

impl Decode for ProgressReport {
    fn decode(input: &mut Reader<'_>) -> Result<Self, DecodeError> {
        Ok(Self {
            progress: Decode::decode(input)?,
            watermarks: Decode::decode(input)?,
            voters: Decode::decode(input)?,
            removed: Decode::decode(input)?,
        })
    }
}

impl Encode for RollbackError {
    fn encode(&self, out: &mut Vec<u8>) {
        (self.member, (self.actual, self.expected)).encode(out);
    }
}

impl Decode for RollbackError {
    fn decode(input: &mut Reader<'_>) -> Result<Self, DecodeError> {
        let (member, (actual, expected)) = Decode::decode(input)?;
        Ok(Self { member, actual, expected })
    }
}

#[cfg(test)]
mod tests {
    use alloc::vec;

    use synod_base::{LogIndex, LogPosition, Term};

    use super::*;

    #[test]
    fn detects_progress_below_watermark() {
        let member = MemberId::new(1);
        let entry = |(term, index)| LogPosition::new(Term::new(term), LogIndex::new(index));
        let report_with_watermark = |position| ProgressReport {
            watermarks: vec![(member, MemberProgress::from_entry(entry(position)))],
            ..ProgressReport::default()
        };
        for (term, last, committed, is_rejected) in [
            (3, (3, 30), (0, 0), false),
            (3, (3, 29), (3, 29), true),
            (3, (2, 50), (2, 10), true),
            (3, (2, 30), (2, 30), false),
            (2, (2, 30), (2, 30), true),
        ] {
            let progress = MemberProgress { term: Term::new(term), position: entry(last) };
            let result = report_with_watermark((3, 30)).check_rollback(
                member,
                &ProgressReport { progress, ..report_with_watermark(committed) },
            );
            assert_eq!(result.is_err(), is_rejected, "{term}, {last:?}, {committed:?}");
        }
    }
}
