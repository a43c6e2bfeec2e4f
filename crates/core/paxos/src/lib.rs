//! Single-decree Paxos as a value (Lamport, "Paxos Made Simple", 2001): a group agrees on one
//! value, once.
//!
//! It is the reference that the other cores can be read against, and the first guest of the
//! simulator. Each member is proposer, acceptor and learner:
//!
//! 1. A proposer picks a ballot larger than any it has seen and asks all acceptors to *promise* it
//!    (phase 1). A promise tells the value that the acceptor has accepted, if any.
//! 2. With promises of a majority it asks them to *accept* (phase 2): the value accepted in the
//!    highest ballot among the promises or, if there is none, its own.
//! 3. A value accepted by a majority in one ballot is *chosen*, for ever: every later majority
//!    shares a member with that one, and tells of it.
//!
//! An acceptor answers only what its disk has kept ([`PaxosOutput::Send`]'s `after`). Proposers that
//! meet retreat for a random time; without that they could go on for ever (Fischer, Lynch and
//! Paterson, 1985).

#![no_std]

extern crate alloc;

mod acceptor;
mod node;
mod proposer;

pub use acceptor::{AcceptorState, Ballot};
pub use node::{PaxosInput, PaxosMessage, PaxosNode, PaxosOptions, PaxosOutput};
