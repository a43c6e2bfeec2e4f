//! Command-line arguments.

use std::path::PathBuf;

use clap::{Parser, ValueEnum};

use crate::consensus::ConsensusProtocol;
use crate::fault::ClusterFault;

/// Runs members as real processes under faults and load, and checks the clients' histories. Exits
/// with 1 on a violation.
#[derive(Clone, Debug, Parser)]
#[command(name = "cargo xtask torture")]
pub(crate) struct TortureArgs {
    /// Tortures apps and their commands instead of members
    #[arg(long, conflicts_with_all = ["consensus", "faults", "leaks", "from"])]
    pub(crate) apps: bool,

    /// With --apps: runs the steps in this file once, instead of generating them from seeds
    #[arg(long, value_name = "FILE", requires = "apps", conflicts_with_all = ["minutes", "seed"])]
    pub(crate) steps: Option<PathBuf>,

    /// The protocol: Raft with three members, or PBFT with four
    #[arg(long, value_enum, default_value_t, conflicts_with_all = ["leaks", "from"])]
    pub(crate) consensus: ConsensusProtocol,

    /// Duration of the run [default: 5, or 10 with --leaks]
    #[arg(long, value_name = "MINUTES")]
    minutes: Option<f64>,

    /// Seed for the faults and the client calls [default: a new one each time]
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

    /// Starts the members with this earlier release of `synod`, and upgrades them under load before
    /// the first fault
    #[arg(long, value_name = "FILE", conflicts_with = "leaks")]
    pub(crate) from: Option<PathBuf>,

    /// Fails instead of skipping Curator's lock if Java or the jars are missing [default: with CI=true]
    #[arg(long, conflicts_with_all = ["apps", "consensus", "from", "leaks"])]
    pub(crate) curator: bool,

    /// The directory that `interop/install.sh` has filled
    #[arg(long, value_name = "DIR", default_value = "target/clients")]
    pub(crate) clients: PathBuf,

    /// Directory for data, logs and histories, which are removed if the run passes
    #[arg(long, value_name = "DIR")]
    pub(crate) dir: PathBuf,
}

impl TortureArgs {
    pub(crate) fn faults(&self) -> &[ClusterFault] {
        match (&self.faults[..], self.consensus) {
            ([], ConsensusProtocol::Pbft) => &ClusterFault::SUPPORTED_BY_PBFT,
            ([], ConsensusProtocol::Raft) => ClusterFault::value_variants(),
            (selected, _) => selected,
        }
    }

    pub(crate) fn minutes(&self) -> f64 {
        self.minutes.unwrap_or(if self.leaks { 10.0 } else { 5.0 })
    }

    /// Returns the arguments that repeat this run, except the seed.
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
