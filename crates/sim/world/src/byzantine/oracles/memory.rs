//! What a member holds is bounded by its options, whatever it is sent.
//!
//! The member's `Debug` text names every struct in it. Counting those names needs no look inside.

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
            "Held" => self.requests += 1,
            "SignedVote" => self.votes += 1,
            "Tally" => self.tallies += 1,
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
    // Each number in the window has three phases. One more tally's worth is for proposals, view
    // changes, evidence, and votes that wait for the disk.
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
