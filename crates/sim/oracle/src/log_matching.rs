//! Log matching: if two logs contain an entry with the same index and term, then the logs are
//! identical in all entries up through it (Raft §5.3, figure 3).
//!
//! By induction it is enough that entries with the same index and term have the same payload and
//! follow an entry of the same term.

use std::collections::BTreeMap;

use synod_base::{LogIndex, MemberId, Term};

use crate::cluster::{EntrySummary, MemberView};
use crate::oracle::{Oracle, OracleContext, OracleError, member_name};

/// Remembers every entry that any log has held.
#[derive(Debug, Default)]
pub(crate) struct LogMatchingOracle {
    /// The entries seen at each index, one per term.
    seen: Vec<Vec<ObservedEntry>>,
    /// The number of times that each member has started.
    generations: BTreeMap<MemberId, u32>,
}

#[derive(Clone, Copy, Debug)]
struct ObservedEntry {
    term: Term,
    content_hash: u64,
    /// The term of the entry before; `None` when it was not in memory.
    previous_term: Option<Term>,
    first_holder: MemberId,
    /// The start count of `first_holder` when it had the entry.
    generation: u32,
    /// Whether another member has had the entry too.
    is_shared: bool,
}

impl Oracle for LogMatchingOracle {
    const NAME: &'static str = "log-matching";

    fn check_member(
        &mut self,
        _: &OracleContext<'_>,
        view: &MemberView<'_>,
    ) -> Result<(), OracleError> {
        let (state, log) = (view.state, view.log);
        if view.before.is_some_and(|before| before.last == state.last) {
            return Ok(());
        }
        if view.before.is_none() {
            *self.generations.entry(view.member).or_default() += 1;
        }
        // Entries after the previous last one are new. If that one is gone, any uncommitted entry
        // may have been replaced.
        let mut index = match view.before {
            Some(before) if log.position_of(before.last.index) == Some(before.last) => {
                before.last.index
            }
            Some(before) => before.commit,
            None => LogIndex::new(state.first_retained.get().saturating_sub(1)),
        };
        while index < state.last.index {
            let previous_term = log.position_of(index).map(|position| position.term);
            index = index.next();
            let Some(entry) = log.entry(index) else { continue };
            self.compare(view.member, entry, previous_term)?;
        }
        Ok(())
    }
}

impl LogMatchingOracle {
    fn compare(
        &mut self,
        member: MemberId,
        entry: EntrySummary,
        previous_term: Option<Term>,
    ) -> Result<(), OracleError> {
        let EntrySummary { position, content_hash, .. } = entry;
        let index = usize::try_from(position.index.get()).expect("log index fits in usize");
        if self.seen.len() <= index {
            self.seen.resize(index + 1, Vec::new());
        }
        let generation = self.generations.get(&member).copied().unwrap_or_default();
        let term = position.term;
        let new = ObservedEntry {
            term,
            content_hash,
            previous_term,
            first_holder: member,
            generation,
            is_shared: false,
        };
        let Some(known) = self.seen[index].iter_mut().find(|known| known.term == position.term)
        else {
            self.seen[index].push(new);
            return Ok(());
        };
        if known.first_holder == member && known.generation != generation && !known.is_shared {
            // A sole voter may lead the same term again if it crashed before the term and entry
            // were durable. No other node has seen the old entry then.
            *known = new;
            return Ok(());
        }
        known.is_shared |= known.first_holder != member;
        let (first, second) = (member_name(known.first_holder), member_name(member));
        if known.content_hash != content_hash {
            let message = format!("{first} and {second} have different entries {position}");
            return Err(OracleError::members(known.first_holder, member, message));
        }
        match (known.previous_term, previous_term) {
            (Some(a), Some(b)) if a != b => Err(OracleError::members(
                known.first_holder,
                member,
                format!(
                    "{first} has entry {position} after one of term {a}, {second} after one of \
                     {b}"
                ),
            )),
            (None, Some(_)) => {
                known.previous_term = previous_term;
                Ok(())
            }
            _ => Ok(()),
        }
    }
}
