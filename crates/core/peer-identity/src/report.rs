//! What members tell each other of how far they have come.

use alloc::vec::Vec;

use synod_base::{Decode, DecodeError, Encode, MemberId, Reader};

use crate::Reach;

/// What a member tells another one.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Report {
    /// Its term, and its last entry or the last that it knows to have lost. Its disk may not have them yet.
    pub reach: Reach,
    /// Its note on itself is among them.
    pub notes: Vec<(MemberId, Reach)>,
    /// The voters of its newest membership.
    pub voters: Vec<MemberId>,
    /// The members that it knows to be removed for good.
    pub removed: Vec<MemberId>,
}

/// A member has less than it once had.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct GoneBack {
    pub member: MemberId,
    pub has: Reach,
    pub had: Reach,
}

impl Report {
    /// Compares the note on `member` with that member's `own` report, which it made after this one.
    ///
    /// A member that knows the noted index to be committed has lost nothing, even if the note names a later term
    /// there. Then it is the others that went back, and their leader took the member's log for its own.
    ///
    /// # Errors
    /// When it has less.
    pub fn judge(&self, member: MemberId, own: &Self) -> Result<(), GoneBack> {
        let Some(had) = self.note_on(member) else { return Ok(()) };
        let has = own.reach;
        let committed = own.note_on(member).unwrap_or_default().position.index;
        let has_entry = has.position >= had.position || committed >= had.position.index;
        if has.term >= had.term && has_entry { Ok(()) } else { Err(GoneBack { member, has, had }) }
    }

    fn note_on(&self, member: MemberId) -> Option<Reach> {
        self.notes.iter().find(|(noted, _)| *noted == member).map(|(_, note)| *note)
    }
}

impl Encode for Report {
    fn encode(&self, out: &mut Vec<u8>) {
        self.reach.encode(out);
        self.notes.encode(out);
        self.voters.encode(out);
        self.removed.encode(out);
    }
}

impl Decode for Report {
    fn decode(input: &mut Reader<'_>) -> Result<Self, DecodeError> {
        Ok(Self {
            reach: Decode::decode(input)?,
            notes: Decode::decode(input)?,
            voters: Decode::decode(input)?,
            removed: Decode::decode(input)?,
        })
    }
}

impl Encode for GoneBack {
    fn encode(&self, out: &mut Vec<u8>) {
        (self.member, (self.has, self.had)).encode(out);
    }
}

impl Decode for GoneBack {
    fn decode(input: &mut Reader<'_>) -> Result<Self, DecodeError> {
        let (member, (has, had)) = Decode::decode(input)?;
        Ok(Self { member, has, had })
    }
}

#[cfg(test)]
mod tests {
    use alloc::vec;

    use synod_base::{LogIndex, LogPosition, Term};

    use super::*;

    #[test]
    fn a_member_has_gone_back_unless_it_has_the_noted_term_and_entry() {
        let member = MemberId::new(1);
        let entry = |(term, index)| LogPosition::new(Term::new(term), LogIndex::new(index));
        let noting =
            |at| Report { notes: vec![(member, Reach::of_entry(entry(at)))], ..Report::default() };
        // Its term, its last entry, the last that it knows to be committed, and whether it is refused.
        for (term, last, committed, is_refused) in [
            (3, (3, 30), (0, 0), false),
            (3, (3, 29), (3, 29), true),
            (3, (2, 50), (2, 10), true),
            (3, (2, 30), (2, 30), false),
            (2, (2, 30), (2, 30), true),
        ] {
            let reach = Reach { term: Term::new(term), position: entry(last) };
            let judged = noting((3, 30)).judge(member, &Report { reach, ..noting(committed) });
            assert_eq!(judged.is_err(), is_refused, "{term}, {last:?}, {committed:?}");
        }
    }
}
