//! Classes of faults, as `--faults` names them.

use std::collections::BTreeSet;
use std::fmt;
use std::str::FromStr;

use synod_record::{Fault, OperatorAction, Script};

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum FaultClass {
    /// Clock offset, drift and jumps.
    Clock,
    /// Members lose power and restart.
    Crash,
    /// Disks that are slow, stuck, full or fail to sync.
    Disk,
    /// Messages that arrive twice, or again seconds later.
    Duplicate,
    /// Members and clients that break the protocol on purpose.
    Byzantine,
    /// Single directions of links that are cut, clogged or slow.
    Links,
    /// Messages that are lost or garbled.
    Loss,
    /// Members that are added, removed, replaced, or permanently lose their disk.
    Membership,
    /// Operator actions: leadership transfers, restarts and snapshots.
    Operator,
    /// Groups of members that do not reach each other.
    Partition,
    /// Members that are not scheduled for a while.
    Pause,
    /// Corruption of durable data: bit rot, and lost or misdirected writes.
    Corruption,
}

impl FaultClass {
    /// All classes, in the order in which the swarm samples them.
    pub const ALL: [Self; 12] = [
        Self::Clock,
        Self::Crash,
        Self::Disk,
        Self::Duplicate,
        Self::Links,
        Self::Loss,
        Self::Membership,
        Self::Operator,
        Self::Partition,
        Self::Pause,
        Self::Corruption,
        Self::Byzantine,
    ];

    /// Returns the name used on the command line.
    #[must_use]
    pub const fn name(self) -> &'static str {
        match self {
            Self::Clock => "clock",
            Self::Crash => "crash",
            Self::Disk => "disk",
            Self::Duplicate => "duplicate",
            Self::Byzantine => "lies",
            Self::Links => "links",
            Self::Loss => "loss",
            Self::Membership => "membership",
            Self::Operator => "operator",
            Self::Partition => "partition",
            Self::Pause => "pause",
            Self::Corruption => "rot",
        }
    }

    #[must_use]
    pub const fn from_fault(fault: &Fault) -> Self {
        match fault {
            Fault::ClockJump { .. } => Self::Clock,
            Fault::Crash { .. } => Self::Crash,
            Fault::DiskFull { .. }
            | Fault::DiskStuck { .. }
            | Fault::DiskSwap { .. }
            | Fault::DiskSyncError { .. } => Self::Disk,
            Fault::FaultyClient { .. } | Fault::Lie { .. } => Self::Byzantine,
            Fault::Link { .. } => Self::Links,
            Fault::Operator(
                OperatorAction::Add
                | OperatorAction::Rekey { .. }
                | OperatorAction::Remove { .. }
                | OperatorAction::Replace { .. },
            )
            | Fault::Cloned { .. }
            | Fault::RestartRemoved { .. }
            | Fault::CopyDirectory { .. }
            | Fault::ForceNewCluster { .. }
            | Fault::ForgeIncarnations { .. }
            | Fault::RollBackDirectory { .. }
            | Fault::RestartEmpty { .. }
            | Fault::RestoreBackup { .. }
            | Fault::Wipe { .. } => Self::Membership,
            Fault::Operator(
                OperatorAction::Restart { .. }
                | OperatorAction::Snapshot { .. }
                | OperatorAction::Transfer { .. },
            ) => Self::Operator,
            Fault::Partition { .. } => Self::Partition,
            Fault::Pause { .. } | Fault::TimerStarvation { .. } => Self::Pause,
            Fault::BitRot { .. }
            | Fault::SectorSwap { .. }
            | Fault::SegmentLost { .. }
            | Fault::SnapshotBitRot { .. } => Self::Corruption,
        }
    }
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct FaultClasses(BTreeSet<FaultClass>);

impl FaultClasses {
    #[must_use]
    pub fn all() -> Self {
        Self(FaultClass::ALL.into())
    }

    #[must_use]
    pub const fn none() -> Self {
        Self(BTreeSet::new())
    }

    #[must_use]
    pub fn contains(&self, class: FaultClass) -> bool {
        self.0.contains(&class)
    }

    /// Returns the classes that `script` uses.
    #[must_use]
    pub fn from_script(script: &Script) -> Self {
        let mut used: BTreeSet<FaultClass> =
            script.faults.iter().map(|fault| FaultClass::from_fault(&fault.item)).collect();
        let network = &script.network;
        let is_lost = |message_fault: &synod_record::ScriptedMessageFault| {
            let synod_record::MessageFault::Arrives { after_us } = &message_fault.fault;
            after_us.is_empty()
        };
        let is_duplicated = |message_fault: &synod_record::ScriptedMessageFault| {
            let synod_record::MessageFault::Arrives { after_us } = &message_fault.fault;
            after_us.len() > 1
        };
        let lost_or_corrupt_ppm = network.loss_ppm + network.corrupt_ppm + network.chunk_damage_ppm;
        if lost_or_corrupt_ppm > 0 || script.message_faults.iter().any(is_lost) {
            used.insert(FaultClass::Loss);
        }
        if network.duplicate_ppm + network.replay_ppm > 0
            || script.message_faults.iter().any(is_duplicated)
        {
            used.insert(FaultClass::Duplicate);
        }
        if script.disk.slow_ppm > 0 || script.disk.capacity_bytes > 0 {
            used.insert(FaultClass::Disk);
        }
        let clock = &script.clock;
        if clock.offset_us.iter().any(|offset| *offset != 0)
            || clock.rate_ppm.iter().any(|rate| *rate != 0)
        {
            used.insert(FaultClass::Clock);
        }
        Self(used)
    }
}

impl FromIterator<FaultClass> for FaultClasses {
    fn from_iter<I: IntoIterator<Item = FaultClass>>(classes: I) -> Self {
        Self(classes.into_iter().collect())
    }
}

impl fmt::Display for FaultClasses {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if self.0.is_empty() {
            return f.write_str("none");
        }
        if self.0.len() == FaultClass::ALL.len() {
            return f.write_str("all");
        }
        for (index, class) in self.0.iter().enumerate() {
            let separator = if index == 0 { "" } else { "," };
            write!(f, "{separator}{}", class.name())?;
        }
        Ok(())
    }
}

#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error(
    "unknown fault class {0:?}; use all, none, or a comma-separated list of clock, crash, disk, \
     duplicate, lies, links, loss, membership, operator, partition, pause and rot"
)]
pub struct ParseFaultClassError(String);

impl FromStr for FaultClasses {
    type Err = ParseFaultClassError;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        match text {
            "all" => return Ok(Self::all()),
            "none" => return Ok(Self::none()),
            _ => {}
        }
        let class = |name: &str| {
            let found = FaultClass::ALL.into_iter().find(|class| class.name() == name);
            found.ok_or_else(|| ParseFaultClassError(name.to_owned()))
        };
        text.split(',').map(|name| class(name.trim())).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn fault_classes_round_trip() {
        for text in ["all", "none", "crash", "crash,partition,rot"] {
            assert_eq!(text.parse::<FaultClasses>().map(|set| set.to_string()), Ok(text.into()));
        }
        let result = "crash,gremlins".parse::<FaultClasses>();
        assert_eq!(result, Err(ParseFaultClassError("gremlins".into())));
    }
}
