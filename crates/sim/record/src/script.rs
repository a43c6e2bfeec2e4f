//! Scripts: all external inputs of a run, as data.
//!
//! Choices that a script leaves open, such as a message's delay, derive from the seed and the
//! message's key (sender, receiver, index on the link) instead of a shared random stream. Removing
//! one event therefore leaves the others unchanged, which makes scripts shrinkable.

use std::collections::BTreeSet;

use serde::{Deserialize, Serialize};

use crate::{ClientAttack, ClientId, Lie, StoreCall};

/// Members are numbered from 1 in order of creation.
type MemberNumber = u32;

/// The complete description of a simulated run.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case", deny_unknown_fields)]
pub struct Script {
    pub version: u32,
    /// Determines every choice that the script leaves open.
    pub seed: u64,
    pub protocol: ConsensusProtocol,
    pub mode: RunMode,
    /// The initial number of voters.
    pub members: u32,
    /// The number of clients, which are numbered from 0.
    pub clients: u32,
    pub tuning: Tuning,
    pub network: NetworkParams,
    pub disk: DiskParams,
    pub clock: ClockParams,
    /// Client calls in time order. A call's index is its `OpId`.
    pub calls: Vec<Timed<ClientCall>>,
    /// Faults and operator actions by time.
    pub faults: Vec<Timed<Fault>>,
    /// Messages whose delivery the script specifies instead of deriving it from the seed.
    #[serde(rename = "fates")]
    pub message_faults: Vec<ScriptedMessageFault>,
    /// The time at which faults and calls stop. Healing and the final checks follow.
    pub duration_us: u64,
}

impl Script {
    /// Returns the members that have a [`Lie`] at any time. They count as faulty for the whole run.
    #[must_use]
    pub fn byzantine_members(&self) -> BTreeSet<MemberNumber> {
        let byzantine_member = |fault: &Timed<Fault>| match fault.item {
            Fault::Lie { member, .. } => Some(member),
            _ => None,
        };
        self.faults.iter().filter_map(byzantine_member).collect()
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum ConsensusProtocol {
    /// A log of values on Multi-Paxos.
    MultiPaxos,
    /// Single-decree Paxos.
    Paxos,
    /// A small register store on PBFT.
    Pbft,
    /// The store on PBFT. A call without `retries` goes through a member's front.
    PbftStore,
    /// The store on Raft.
    Raft,
    /// The store on Raft, whose clients use the ZooKeeper front of each member.
    #[serde(rename = "zookeeper")]
    ZooKeeper,
}

impl ConsensusProtocol {
    #[must_use]
    pub const fn is_pbft(self) -> bool {
        matches!(self, Self::Pbft | Self::PbftStore)
    }

    /// Returns whether this is a kind of Paxos. These choose values, and have no store.
    #[must_use]
    pub const fn is_paxos(self) -> bool {
        matches!(self, Self::MultiPaxos | Self::Paxos)
    }
}

/// The property that a run tests.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum RunMode {
    /// A quorum is healed at the end and every other fault becomes permanent: the quorum must make
    /// progress.
    Liveness,
    /// Anything may fail, and everything heals at the end. All responses must be correct.
    Safety,
}

/// An item scheduled `at_us` microseconds after the start of the run.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Timed<T> {
    pub at_us: u64,
    #[serde(rename = "what")]
    pub item: T,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub struct ClientCall {
    /// A client makes one call at a time. A call that is due while another is in flight is queued.
    pub client: ClientId,
    pub call: StoreCall,
    /// Whether the client retries in its session after a timeout. Otherwise the outcome is unknown.
    pub retries: bool,
}

/// Size limits and timeouts of members and clients.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case", deny_unknown_fields)]
pub struct Tuning {
    pub election_timeout_us: u64,
    pub heartbeat_us: u64,
    pub segment_bytes: u32,
    pub snapshot_after_bytes: u64,
    pub snapshot_chunk_bytes: u32,
    pub append_bytes_max: u32,
    pub in_flight_max: u32,
    #[serde(rename = "kept-bytes-max")]
    pub retained_bytes_max: u32,
    pub uncommitted_bytes_max: u32,
    pub history_revisions: u64,
    /// The session limit; zero for more than the number of clients.
    #[serde(default)]
    pub sessions_max: u32,
    /// The idle timeout of a session; zero for longer than any run.
    #[serde(default)]
    pub session_idle_us: u64,
    /// The log bytes held in memory during startup replay; zero for no limit.
    #[serde(default)]
    pub replay_bytes_max: u32,
    pub client_timeout_us: u64,
    /// The longest that a request waits for a leader. Zero derives a value from the seed, often
    /// shorter than an election.
    #[serde(default)]
    pub wait_max_us: u64,
    /// Whether clients prefer members in their own zone.
    #[serde(default)]
    #[serde(rename = "clients-stay-near")]
    pub clients_prefer_own_zone: bool,
    /// The feature level to upgrade to; zero for a new cluster's default. Streams need level 4.
    #[serde(default)]
    pub feature_level: u32,
    /// The time of the upgrade. Until then the cluster runs one level lower, as if it had members
    /// of the previous release.
    #[serde(default)]
    #[serde(rename = "upgraded-us")]
    pub upgrade_at_us: u64,
    /// The size at which a record file is rotated; zero for the default.
    #[serde(default)]
    pub record_file_bytes: u32,
    /// Without limits, all records and streams are kept.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub stream_limits: Option<crate::StreamLimits>,
    /// The replies that each phase of Paxos or Multi-Paxos waits for; zero for a majority.
    #[serde(default, skip_serializing_if = "is_default")]
    pub quorum: u32,
    /// Whether a restarted member delays local reads until it has caught up with a quorum, as
    /// `synod server` does.
    #[serde(default, skip_serializing_if = "is_default")]
    pub has_startup_gate: bool,
    /// Whether to check only that the honest members agree. Otherwise a liar under Raft or Paxos
    /// ends the run before it harms anyone. PBFT's oracles always ignore liars.
    #[serde(default, skip_serializing_if = "is_default")]
    pub checks_only_honest_members: bool,
}

fn is_default<T: Default + PartialEq>(value: &T) -> bool {
    *value == T::default()
}

/// Network parameters. Probabilities are in parts per million, per message.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case", deny_unknown_fields)]
pub struct NetworkParams {
    pub delay_min_us: u64,
    /// The mean of an additional exponential delay. With zero, links preserve order.
    pub delay_mean_us: u64,
    pub loss_ppm: u32,
    pub duplicate_ppm: u32,
    /// The probability that a copy is delivered up to seconds later.
    pub replay_ppm: u32,
    /// The probability of corruption in transit. The receiver's checksum detects it, so the message
    /// is lost.
    pub corrupt_ppm: u32,
    /// The probability that a snapshot chunk is corrupted before the transport computes its
    /// checksum, so that it still arrives.
    #[serde(default)]
    pub chunk_damage_ppm: u32,
    /// The zone of each member. Unlisted members are in zone 0.
    pub zones: Vec<u32>,
    /// The zone of each client. Unlisted clients are in zone 0.
    #[serde(default)]
    pub client_zones: Vec<u32>,
    /// One-way delay between zones, added to the above.
    pub zone_delay_us: Vec<Vec<u64>>,
}

/// Disk parameters. Probabilities are in parts per million, per operation.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case", deny_unknown_fields)]
pub struct DiskParams {
    pub sync_min_us: u64,
    /// The mean of an additional exponential delay.
    pub sync_mean_us: u64,
    /// The probability that a sync takes 100 times as long.
    pub slow_ppm: u32,
    /// Zero means unlimited.
    pub capacity_bytes: u64,
}

/// Clock parameters, one entry per member. Unlisted members have exact clocks.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case", deny_unknown_fields)]
pub struct ClockParams {
    /// Wall clock minus true time.
    pub offset_us: Vec<i64>,
    /// The drift of the monotonic clock; positive is faster than true time.
    pub rate_ppm: Vec<i32>,
    /// The time that diagrams show as zero: the end of a scenario's warm-up. It does not affect
    /// the run.
    #[serde(default, skip_serializing_if = "is_default")]
    pub origin_us: u64,
}

/// An injected failure or an operator action.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Fault {
    /// The member's wall clock jumps.
    ClockJump {
        member: MemberNumber,
        by_us: i64,
    },
    /// A clone of the member runs at another address, and dials the peers until one rejects it.
    Cloned {
        member: MemberNumber,
    },
    /// A removed member that has exited is restarted, with a directory edited to hold wrong
    /// incarnations (data directory ids) for all peers.
    #[serde(rename = "comeback")]
    RestartRemoved {
        member: MemberNumber,
    },
    /// The member's directory is copied, for a later `RollBackDirectory`.
    #[serde(rename = "copied")]
    CopyDirectory {
        member: MemberNumber,
    },
    /// The member loses power and restarts after `down_us`.
    Crash {
        member: MemberNumber,
        keep: CrashRetention,
        down_us: u64,
    },
    /// Two stopped members swap disks. Both must detect this and refuse to start.
    DiskSwap {
        first: MemberNumber,
        second: MemberNumber,
    },
    /// Syncs do not return for this long.
    DiskStuck {
        member: MemberNumber,
        for_us: u64,
    },
    /// The next sync fails, and its pages are dropped. With `keeps_pages`, some are written, and
    /// the kernel caches the rest as clean. The member halts and restarts after `down_us`.
    DiskSyncError {
        member: MemberNumber,
        down_us: u64,
        #[serde(default)]
        #[serde(rename = "is_kept")]
        keeps_pages: bool,
    },
    /// The disk is full for `for_us`. The first `allowed_ops` operations that need space still
    /// succeed.
    DiskFull {
        member: MemberNumber,
        for_us: u64,
        #[serde(default)]
        #[serde(rename = "spared")]
        allowed_ops: u32,
    },
    /// An extra client runs this attack from now on. Only under PBFT.
    FaultyClient {
        #[serde(rename = "trick")]
        attack: ClientAttack,
    },
    /// A new cluster is forced from the member's directory, as a crash would leave it. The old
    /// cluster keeps running.
    #[serde(rename = "forced")]
    ForceNewCluster {
        member: MemberNumber,
        keep: CrashRetention,
    },
    /// The member restarts with a directory edited to hold wrong incarnations for all peers. The
    /// edit is reverted after `for_us`.
    #[serde(rename = "forged")]
    ForgeIncarnations {
        member: MemberNumber,
        for_us: u64,
    },
    /// The member lies for `for_us`, or permanently. Lies continue after the other faults have
    /// healed.
    Lie {
        member: MemberNumber,
        lie: Lie,
        for_us: Option<u64>,
    },
    /// One direction of a link changes for a while.
    Link {
        from: MemberNumber,
        to: MemberNumber,
        state: LinkState,
        for_us: u64,
    },
    Operator(OperatorAction),
    /// The member is not scheduled for `for_us`. Its disk keeps working.
    Pause {
        member: MemberNumber,
        for_us: u64,
    },
    /// Members of different groups cannot reach each other. Unlisted members form one more group.
    Partition {
        groups: Vec<Vec<MemberNumber>>,
        for_us: u64,
    },
    /// The member restarts from the earlier copy of its directory. With `is_image`, the copy is a
    /// disk image, which the member cannot distinguish from the original. The operator replaces the
    /// member if its peers reject it.
    #[serde(rename = "put-back")]
    RollBackDirectory {
        member: MemberNumber,
        is_image: bool,
        down_us: u64,
    },
    /// The member restarts under its old id with an empty disk, which its peers must detect. The
    /// operator replaces it once it has exited.
    #[serde(rename = "reborn")]
    RestartEmpty {
        member: MemberNumber,
        down_us: u64,
    },
    /// A new cluster is restored from a backup of the member. The old cluster keeps running.
    #[serde(rename = "restored")]
    RestoreBackup {
        member: MemberNumber,
    },
    /// The member loses power. Before it restarts, durable bytes of its log or newest snapshot
    /// become corrupt or unreadable, or its identity file is lost. The damage stays repairable by
    /// the peers. `site_seed` selects the location.
    #[serde(rename = "rot")]
    BitRot {
        member: MemberNumber,
        #[serde(rename = "place")]
        site_seed: u64,
        down_us: u64,
        #[serde(default)]
        is_unreadable: bool,
    },
    /// Like `BitRot`, but a whole sector or frame holds another's contents (a misdirected write)
    /// or, with `is_lost`, its previous contents (a lost write).
    SectorSwap {
        member: MemberNumber,
        #[serde(rename = "place")]
        site_seed: u64,
        is_lost: bool,
        down_us: u64,
    },
    /// Like `BitRot`, but a whole log segment is lost.
    SegmentLost {
        member: MemberNumber,
        #[serde(rename = "place")]
        site_seed: u64,
        down_us: u64,
    },
    /// The newest snapshot is corrupted while the member runs. The member detects this when it
    /// sends the snapshot to a follower or restarts from it.
    #[serde(rename = "snapshot-rot")]
    SnapshotBitRot {
        member: MemberNumber,
        #[serde(rename = "place")]
        site_seed: u64,
    },
    /// Timers fire late by this much for a while.
    TimerStarvation {
        member: MemberNumber,
        late_us: u64,
        for_us: u64,
    },
    /// The member loses its disk permanently. The operator replaces it with a new member.
    Wipe {
        member: MemberNumber,
    },
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum OperatorAction {
    /// Starts a new member and adds it: as a learner, then as a voter.
    Add,
    /// Gives the member a new key. Only under PBFT.
    Rekey { member: MemberNumber },
    /// Removes the member; it keeps running for a while, unaware.
    Remove { member: MemberNumber },
    /// Makes these the voters in one joint change; members that do not exist yet are started.
    Replace { voters: Vec<MemberNumber> },
    /// Stops and starts the member cleanly.
    Restart { member: MemberNumber },
    /// Takes a snapshot on the member.
    Snapshot { member: MemberNumber },
    /// Transfers leadership.
    Transfer { to: Option<MemberNumber> },
}

/// Selects the unsynced writes that survive a crash.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum CrashRetention {
    /// Everything, as when only the process dies.
    All,
    Nothing,
    /// The earliest writes.
    Prefix,
    /// Any subset of sectors and directory entries.
    Subset,
}

/// A fault on one direction of a link.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum LinkState {
    /// Messages are held until the fault ends.
    Clogged,
    /// Messages are lost.
    Cut,
    /// Messages take this much longer.
    Slow { by_us: u64 },
}

/// Identifies a message by its link and its index on that link. Clients are numbered from 1000.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct MessageKey {
    pub from: u32,
    pub to: u32,
    pub number: u64,
}

/// Specifies the delivery of one message.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ScriptedMessageFault {
    pub message: MessageKey,
    #[serde(rename = "fate")]
    pub fault: MessageFault,
}

/// Drops, delays or duplicates a message.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum MessageFault {
    /// The message arrives once per listed delay: none for a loss, two for a duplicate. Client
    /// requests arrive at most once, as over TCP.
    Arrives { after_us: Vec<u64> },
}
