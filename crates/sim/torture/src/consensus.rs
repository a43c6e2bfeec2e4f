//! The consensus protocol under test.

use clap::ValueEnum;

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, ValueEnum)]
pub(crate) enum ConsensusProtocol {
    Pbft,
    #[default]
    Raft,
}
