//! What the command is told.

use std::path::PathBuf;

use clap::{Parser, ValueEnum};

use crate::consensus::ConsensusProtocol;
use crate::fault::ClusterFault;

/// Members as real processes, under real faults and load; the histories of the clients are
/// checked. Exits with 1 when something was found.
#[derive(Clone, Debug, Parser)]
#[command(name = "cargo xtask torture")]
pub(crate) struct TortureArgs {
    /// Tortures apps and their commands instead of members
    #[arg(long, conflicts_with_all = ["consensus", "faults", "leaks", "from"])]
    pub(crate) apps: bool,

    /// With --apps: takes the steps of this file once, instead of those of seeds
    #[arg(long, value_name = "FILE", requires = "apps", conflicts_with_all = ["minutes", "seed"])]
    pub(crate) steps: Option<PathBuf>,

    /// Three members run Raft, and four run PBFT
    #[arg(long, value_enum, default_value_t, conflicts_with_all = ["leaks", "from"])]
    pub(crate) consensus: ConsensusProtocol,

    /// How long it goes on [default: 5, or 10 with --leaks]
    #[arg(long, value_name = "MINUTES")]
    minutes: Option<f64>,

    /// Decides which faults come when, and what clients ask [default: a new one each time]
    #[arg(long)]
    pub(crate) seed: Option<u64>,

    /// Only these faults
    #[arg(long, value_delimiter = ',', value_enum, value_name = "FAULT,..")]
    pub(crate) faults: Vec<ClusterFault>,

    /// Looks for leaks instead: no faults, steady load, and clients that come and go
    #[arg(long, conflicts_with = "faults")]
    pub(crate) leaks: bool,

    /// The `synod` to torture [default: a fresh build]
    #[arg(long, value_name = "FILE")]
    pub(crate) synod: PathBuf,

    /// The members begin with this `synod`, of an earlier release, and are upgraded under load before anything
    /// else is done to them
    #[arg(long, value_name = "FILE", conflicts_with = "leaks")]
    pub(crate) from: Option<PathBuf>,

    /// Where data, logs and histories go; removed when nothing was found
    #[arg(long, value_name = "DIR")]
    pub(crate) dir: PathBuf,
}

impl TortureArgs {
    pub(crate) fn faults(&self) -> &[ClusterFault] {
        match (&self.faults[..], self.consensus) {
            ([], ConsensusProtocol::Pbft) => &ClusterFault::SUPPORTED_BY_PBFT,
            ([], ConsensusProtocol::Raft) => ClusterFault::value_variants(),
            (some, _) => some,
        }
    }

    pub(crate) fn minutes(&self) -> f64 {
        self.minutes.unwrap_or(if self.leaks { 10.0 } else { 5.0 })
    }

    /// The arguments that decide what a run does, but for the seed.
    pub(crate) fn rerun_args(&self) -> String {
        let faults: Vec<String> = self.faults.iter().map(|fault| fault.name()).collect();
        let faults = match self.leaks {
            true => " --leaks".to_owned(),
            false if faults.is_empty() => String::new(),
            false => format!(" --faults {}", faults.join(",")),
        };
        let pbft = if self.consensus == ConsensusProtocol::Pbft { " --consensus pbft" } else { "" };
        format!("--minutes {}{faults}{pbft}", self.minutes())
    }
}
