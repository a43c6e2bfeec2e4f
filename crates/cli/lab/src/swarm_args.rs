//! Command-line options that configure a [`Swarm`], which generates a simulation script from each
//! seed.

use std::ops::RangeInclusive;

use anyhow::Result;
use clap::{Args, ValueEnum};
use synod_lab::{FaultClasses, Profile, Swarm};
use synod_operation::{Failure, FailureKind};

/// A larger cluster is unrealistic and probably a typo.
const MEMBERS_MAX: i64 = 15;
const CLIENTS_MAX: i64 = 200;
const OPERATIONS_MAX: i64 = 1_000_000;
/// Multi-Paxos has no snapshots, and each write to disk holds its whole log.
const MULTI_PAXOS_OPERATIONS_MAX: u32 = 2_000;

/// Options for generating a script from a seed.
#[derive(Clone, Debug, Args)]
pub(crate) struct SwarmArgs {
    /// The protocol to simulate [default: the profile's protocol]
    #[arg(long, value_enum, value_name = "NAME")]
    protocol: Option<ProtocolArg>,

    /// The focus of the test: byzantine, byzantine-store, copies, disk, keyspace, liveness,
    /// membership, multi-paxos, paxos, safety, snapshots, storage, strangers, streams or zookeeper
    /// [default: safety]
    #[arg(long, value_name = "NAME")]
    profile: Option<Profile>,

    /// The initial number of voters [default: chosen by the seed]
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u32).range(1..=MEMBERS_MAX))]
    members: Option<u32>,

    /// The number of clients [default: chosen by the seed]
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u32).range(1..=CLIENTS_MAX))]
    clients: Option<u32>,

    /// The number of client calls [default: chosen by the seed]
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u32).range(0..=OPERATIONS_MAX))]
    operations: Option<u32>,

    /// The faults that seeds may inject: all, none, or a list of clock, crash, disk, duplicate,
    /// lies, links, loss, membership, operator, partition, pause and rot [default: all]
    #[arg(long, value_name = "LIST")]
    faults: Option<FaultClasses>,
}

/// The protocol to simulate.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
enum ProtocolArg {
    /// A log on Multi-Paxos
    MultiPaxos,
    /// Single-decree Paxos
    Paxos,
    /// PBFT, with members that lie
    Pbft,
    /// The store on Raft
    Raft,
}

impl SwarmArgs {
    pub(crate) fn swarm(&self) -> Result<Swarm> {
        let profile = match (self.protocol, self.profile) {
            (
                Some(ProtocolArg::Raft),
                Some(
                    profile @ (Profile::Byzantine
                    | Profile::ByzantineStore
                    | Profile::MultiPaxos
                    | Profile::Paxos),
                ),
            ) => {
                let message = format!("profile {profile} does not run Raft; leave --protocol out");
                return Err(Failure::new(FailureKind::Usage, message).into());
            }
            (Some(ProtocolArg::Paxos), Some(Profile::Byzantine)) => {
                let message = "profile byzantine does not run Paxos; leave --protocol out";
                return Err(Failure::new(FailureKind::Usage, message).into());
            }
            (Some(ProtocolArg::Pbft), Some(profile)) if !profile.is_pbft() => {
                let message = format!("profile {profile} does not run PBFT; leave --profile out");
                return Err(Failure::new(FailureKind::Usage, message).into());
            }
            (Some(ProtocolArg::Paxos), Some(profile)) if profile != Profile::Paxos => {
                let message = format!("profile {profile} does not run Paxos; leave --profile out");
                return Err(Failure::new(FailureKind::Usage, message).into());
            }
            (Some(ProtocolArg::MultiPaxos), Some(profile)) if profile != Profile::MultiPaxos => {
                let message =
                    format!("profile {profile} does not run Multi-Paxos; leave --profile out");
                return Err(Failure::new(FailureKind::Usage, message).into());
            }
            (_, Some(profile)) => profile,
            (Some(ProtocolArg::MultiPaxos), None) => Profile::MultiPaxos,
            (Some(ProtocolArg::Paxos), None) => Profile::Paxos,
            (Some(ProtocolArg::Pbft), None) => Profile::Byzantine,
            (_, None) => Profile::Safety,
        };
        if profile == Profile::MultiPaxos && self.operations > Some(MULTI_PAXOS_OPERATIONS_MAX) {
            let message = format!(
                "Multi-Paxos runs at most {MULTI_PAXOS_OPERATIONS_MAX} calls; lower --operations"
            );
            return Err(Failure::new(FailureKind::Usage, message).into());
        }
        Ok(Swarm {
            profile,
            members: self.members,
            clients: self.clients,
            operations: self.operations,
            faults: self.faults.clone().unwrap_or_else(FaultClasses::all),
            always: FaultClasses::none(),
        })
    }

    /// Returns whether any of these options was given.
    pub(crate) fn has_any_option(&self) -> bool {
        self.protocol.is_some()
            || self.profile.is_some()
            || self.members.is_some()
            || self.clients.is_some()
            || self.operations.is_some()
            || self.faults.is_some()
    }
}

/// Formats the options that generate the same script from a seed.
pub(crate) fn format_options(swarm: &Swarm) -> String {
    let mut options = format!("--profile {}", swarm.profile);
    let numbers =
        [("members", swarm.members), ("clients", swarm.clients), ("operations", swarm.operations)];
    for (name, number) in numbers {
        if let Some(number) = number {
            options.push_str(&format!(" --{name} {number}"));
        }
    }
    if swarm.faults != FaultClasses::all() {
        options.push_str(&format!(" --faults {}", swarm.faults));
    }
    options
}

/// Parses `7` or the inclusive range `1..2000`.
pub(crate) fn parse_seeds(text: &str) -> Result<RangeInclusive<u64>, String> {
    let parse_seed = |text: &str| {
        let invalid =
            || format!("{text:?} is not a valid seed; write 7 or 1..2000, both ends included");
        text.parse::<u64>().map_err(|_| invalid())
    };
    let (first, last) = match text.split_once("..") {
        Some((first, last)) => (parse_seed(first)?, parse_seed(last.trim_start_matches('='))?),
        None => (parse_seed(text)?, parse_seed(text)?),
    };
    if first > last {
        return Err(format!("seed range {text} is empty; write {last}..{first}"));
    }
    // The sweep counts one past the last seed, which would overflow.
    if last == u64::MAX {
        return Err(format!("{last} is past the last seed, {}", last - 1));
    }
    Ok(first..=last)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn parses_seed_and_range() {
        assert_eq!(parse_seeds("7"), Ok(7..=7));
        assert_eq!(parse_seeds("1..2000"), Ok(1..=2000));
        assert_eq!(parse_seeds("1..=2000"), Ok(1..=2000));
        assert!(parse_seeds("9..1").is_err_and(|error| error.contains("1..9")));
        assert!(
            parse_seeds("1..x").is_err_and(|error| error.contains("\"x\" is not a valid seed"))
        );
        assert!(parse_seeds("-3").is_err());
        assert!(
            parse_seeds("18446744073709551615").is_err_and(|error| error.contains("last seed"))
        );
        assert_eq!(parse_seeds("18446744073709551614"), Ok(u64::MAX - 1..=u64::MAX - 1));
    }

    #[test]
    fn formats_replay_options() {
        let faults = "crash,partition".parse().expect("two classes");
        let swarm = Swarm { members: Some(5), faults, ..Swarm::new(Profile::Disk) };
        assert_eq!(format_options(&swarm), "--profile disk --members 5 --faults crash,partition");
        assert_eq!(format_options(&Swarm::new(Profile::Safety)), "--profile safety");
    }
}
