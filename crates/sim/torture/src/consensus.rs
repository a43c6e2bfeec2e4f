//! The consensus protocol under test.

use clap::ValueEnum;

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, ValueEnum)]
pub(crate) enum Consensus {
    Pbft,
    #[default]
    Raft,
}
