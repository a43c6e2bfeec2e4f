//! The members' network: one namespace each, joined by a bridge.
//!
//! Links are not cut by closing sockets. Instead, the sender's neighbour table maps the peer to an
//! unused MAC address, so packets are dropped silently.

use std::process::Command;

use crate::sandbox::run;

pub(crate) const RAFT_MEMBERS: usize = 3;

const BLACKHOLE_MAC: &str = "02:00:00:00:00:01";

#[derive(Clone, Debug)]
pub(crate) enum MemberNetwork {
    /// Each member has its own network namespace.
    Namespaced { member_count: usize, has_netem: bool },
    /// Members use loopback addresses specific to this run. Links cannot be cut.
    Loopback { net: [u8; 2] },
}

impl MemberNetwork {
    /// Creates the bridge, the namespaces and their veth pairs.
    pub(crate) fn create(member_count: usize) -> anyhow::Result<Self> {
        ip("link add hub type bridge")?;
        ip("addr add 10.0.0.1/24 dev hub")?;
        ip("link set hub up")?;
        for index in 0..member_count {
            let (netns, address) = (namespace(index), address(index));
            ip(&format!("netns add {netns}"))?;
            ip(&format!("link add {netns} type veth peer name wire netns {netns}"))?;
            ip(&format!("link set {netns} master hub up"))?;
            ip(&format!("-n {netns} link set lo up"))?;
            ip(&format!("-n {netns} addr add {address}/24 dev wire"))?;
            ip(&format!("-n {netns} link set wire up"))?;
        }
        let has_netem = tc(0, "add", "netem delay 1ms").is_ok();
        if has_netem {
            tc(0, "del", "")?;
        }
        Ok(Self::Namespaced { member_count, has_netem })
    }

    pub(crate) fn address(&self, index: usize) -> String {
        match self {
            Self::Namespaced { .. } => address(index),
            Self::Loopback { net: [high, low] } => format!("127.{high}.{low}.{}", index + 1),
        }
    }

    /// Returns a command that runs in the member's network namespace.
    pub(crate) fn command(&self, index: usize, program: &std::path::Path) -> Command {
        match self {
            Self::Namespaced { .. } => {
                let mut command = Command::new("nsenter");
                command
                    .arg(format!("--net=/run/netns/{}", namespace(index)))
                    .arg("--")
                    .arg(program);
                command
            }
            Self::Loopback { .. } => Command::new(program),
        }
    }

    pub(crate) fn can_be_cut(&self) -> bool {
        matches!(self, Self::Namespaced { .. })
    }

    /// Drops all packets from one member to another.
    pub(crate) fn cut(&self, from: usize, to: usize) -> anyhow::Result<()> {
        let (from, to) = (namespace(from), address(to));
        ip(&format!("-n {from} neigh replace {to} lladdr {BLACKHOLE_MAC} dev wire nud permanent"))
    }

    /// Takes the member's link down, for clients too.
    pub(crate) fn unplug(&self, index: usize) -> anyhow::Result<()> {
        ip(&format!("link set {} down", namespace(index)))
    }

    /// Delays the member's outgoing packets. Without netem, limits the bandwidth instead, so that
    /// packets queue.
    pub(crate) fn delay(&self, index: usize, ms: u64) -> anyhow::Result<()> {
        match self {
            Self::Namespaced { has_netem: true, .. } => {
                tc(index, "replace", &format!("netem delay {ms}ms {}ms", ms / 4))
            }
            _ => tc(index, "replace", &format!("tbf rate 2mbit burst 5kb latency {}ms", ms * 4)),
        }
    }

    pub(crate) fn heal(&self) -> anyhow::Result<()> {
        let Self::Namespaced { member_count, .. } = *self else { return Ok(()) };
        for index in 0..member_count {
            let netns = namespace(index);
            ip(&format!("-n {netns} neigh flush dev wire nud permanent"))?;
            ip(&format!("link set {netns} up"))?;
            // This fails if the member has no delay, which is fine.
            let _ = tc(index, "del", "");
        }
        Ok(())
    }
}

fn namespace(index: usize) -> String {
    format!("member{}", index + 1)
}

fn address(index: usize) -> String {
    format!("10.0.0.{}", index + 11)
}

fn ip(arguments: &str) -> anyhow::Result<()> {
    run("ip", arguments.split_whitespace())
}

fn tc(index: usize, verb: &str, discipline: &str) -> anyhow::Result<()> {
    let arguments = format!("-n {} qdisc {verb} dev wire root {discipline}", namespace(index));
    run("tc", arguments.split_whitespace())
}
