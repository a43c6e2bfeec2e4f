//! Checks that a member's memory use stays within its configured bounds for any input.
//!
//! The check counts struct names in the member's `Debug` output, so it needs no access to private
//! fields.

use std::fmt::{self, Write};

use synod_pbft::{Pbft, PbftOptions};
use synod_record::NodeId;

use super::{OracleResult, violation};

#[derive(Default)]
struct StructCounter {
    tallies: usize,
    votes: usize,
    requests: usize,
}

impl Write for StructCounter {
    fn write_str(&mut self, text: &str) -> fmt::Result {
        match text {
            "QueuedRequest" => self.requests += 1,
            "SignedVote" => self.votes += 1,
            "VoteTally" => self.tallies += 1,
            _ => {}
        }
        Ok(())
    }
}

pub(in crate::byzantine) fn check(
    member: NodeId,
    pbft: &Pbft,
    options: &PbftOptions,
) -> OracleResult {
    let mut counter = StructCounter::default();
    write!(counter, "{pbft:?}").expect("counting does not fail");
    let (roster, window) = (&pbft.epochs().current().roster, options.window as usize);
    let (members, keys) = (roster.members().len(), roster.members().len() + roster.clients().len());
    // Each sequence number in the window has three phases. A fourth tally's worth of votes covers
    // proposals, view changes, evidence, and votes that wait for the disk.
    let bounds = [
        ("tallies", counter.tallies, 3 * window),
        ("votes", counter.votes, 4 * window * members),
        ("requests", counter.requests, keys * options.sessions_max),
    ];
    match bounds.into_iter().find(|(_, count, limit)| count > limit) {
        Some((name, count, limit)) => {
            violation("memory", member, &format!("holds {count} {name}, more than {limit}"))
        }
        None => Ok(()),
    }
}
