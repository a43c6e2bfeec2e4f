//! A cluster that is forced or restored from another has what it says it has, and says what it may lack.

use synod_base::{LogIndex, MemberId, Revision};
use synod_record::{Observation, Read, Successor};

use crate::oracle::{Context, Objection, Oracle, name_of};
use crate::serial::{first_difference, show};

/// Compares a new cluster with what the old one had committed.
#[derive(Debug, Default)]
pub(crate) struct Succession;

impl Oracle for Succession {
    const NAME: &'static str = "succession";

    fn observe(&mut self, cx: &Context<'_>, seen: &Observation<'_>) -> Result<(), Objection> {
        let Observation::Succeeded { member, revision, successor } = seen else { return Ok(()) };
        let flaw = match successor {
            Ok(successor) => in_position(cx, *member, successor)
                .or_else(|| in_revisions(cx, (*member, *revision), successor))
                .or_else(|| in_keys(cx, successor)),
            Err(reason) => Some(format!("does not begin: {reason}")),
        };
        let Some(flaw) = flaw else { return Ok(()) };
        Err(Objection::member(*member, format!("a new cluster from {} {flaw}", name_of(*member))))
    }
}

fn in_position(cx: &Context<'_>, member: MemberId, successor: &Successor) -> Option<String> {
    let Successor { last, uncertain, .. } = successor;
    let certain = LogIndex::new(last.index.get() - uncertain.unwrap_or(0));
    if certain > cx.cluster.committed {
        return Some(format!("takes entry {certain} for committed, which it is not"));
    }
    let durable = &cx.cluster.get(member)?.shadow.durable;
    let is_committed = |index: &LogIndex| {
        cx.cluster.slot(*index).is_some_and(|slot| durable.term_at(*index) == Some(slot.term))
    };
    let behind = last.index.get() + 1..=durable.last().index.get();
    // A backup is as old as its snapshot.
    let lacked = uncertain.and(behind.map(LogIndex::new).find(is_committed))?;
    Some(format!("ends at {last}, but the disk had the committed entry {lacked}"))
}

fn in_revisions(
    cx: &Context<'_>,
    (member, reached): (MemberId, Revision),
    successor: &Successor,
) -> Option<String> {
    let Successor { last, inherited, revision, .. } = successor;
    let applied = cx.cluster.get(member)?.state?.applied;
    if last.index >= applied.index && *inherited < reached {
        return Some(format!("claims {last} with revision {inherited}; {applied} had {reached}"));
    }
    let is_reused = *inherited > Revision::ZERO && *revision <= cx.truth.newest();
    is_reused.then(|| format!("begins at revision {revision}, which clients may have seen"))
}

/// What is uncertain has no truth yet.
fn in_keys(cx: &Context<'_>, successor: &Successor) -> Option<String> {
    let Successor { last, inherited, reads, .. } = successor;
    if cx.cluster.slot(last.index)?.term != last.term || !cx.truth.knows(*inherited) {
        return None;
    }
    let (mut reads, truth): (_, Vec<Read>) = (reads.clone(), cx.truth.state(*inherited).collect());
    reads.sort_unstable_by_key(|read| read.key);
    let (held, was) = first_difference(&reads, &truth)?;
    Some(format!("has {} at revision {inherited}, the truth is {}", show(held), show(was)))
}
