//! Scripts: everything that will happen to a run from outside, as data.
//!
//! What is not written down one by one, such as each message's delay, follows from the script's
//! seed and the message's own name (sender, receiver, how manieth on the link), not from a stream of
//! random numbers: taking one event out of a script leaves the others as they were. That is what
//! makes scripts shrinkable.

use std::collections::BTreeSet;

use serde::{Deserialize, Serialize};

use crate::{ClientAttack, ClientId, Lie, StoreCall};

/// Members are numbered from 1, in the order in which they come to be.
type MemberNumber = u32;

/// A whole run.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case", deny_unknown_fields)]
pub struct Script {
    pub version: u32,
    /// Decides what the script leaves open.
    pub seed: u64,
    pub protocol: ConsensusProtocol,
    /// What is asked of the run.
    pub mode: RunMode,
    /// Voters at the beginning.
    pub members: u32,
    /// Clients, numbered from 0.
    pub clients: u32,
    /// Sizes and times of the members.
    pub tuning: Tuning,
    pub network: NetworkParams,
    pub disk: DiskParams,
    pub clock: ClockParams,
    /// Client calls by time, the number of each being its place in the list.
    pub calls: Vec<Timed<ClientCall>>,
    /// Faults and operator actions by time.
    pub faults: Vec<Timed<Fault>>,
    /// Messages whose fate is written down.
    #[serde(rename = "fates")]
    pub message_faults: Vec<ScriptedMessageFault>,
    /// When faults and calls end, in microseconds. What comes after is healing and judgement.
    pub duration_us: u64,
}

impl Script {
    /// The members that lie at some time. They count as faulty for the whole run.
    #[must_use]
    pub fn liars(&self) -> BTreeSet<MemberNumber> {
        let liar = |fault: &Timed<Fault>| match fault.item {
            Fault::Lie { member, .. } => Some(member),
            _ => None,
        };
        self.faults.iter().filter_map(liar).collect()
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum ConsensusProtocol {
    /// Single-decree Paxos.
    Paxos,
    /// Registers on PBFT.
    Pbft,
    /// The store on Raft.
    Raft,
}

/// What is asked of a run.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum RunMode {
    /// A quorum is healed at the end and every other fault becomes permanent: the quorum must make
    /// progress.
    Liveness,
    /// Everything may fail and everything heals at the end: no answer may be wrong.
    Safety,
}

/// Something at a time, in microseconds from the beginning.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Timed<T> {
    pub at_us: u64,
    #[serde(rename = "what")]
    pub item: T,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub struct ClientCall {
    /// Who calls. A client makes its calls one after the other: one that is due while the client
    /// still waits comes next.
    pub client: ClientId,
    pub call: StoreCall,
    /// Whether the client retries under its session when it hears nothing, or gives up and takes
    /// the outcome for unknown.
    pub retries: bool,
}

/// Sizes and times of the members.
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
    pub kept_bytes_max: u32,
    pub uncommitted_bytes_max: u32,
    pub history_revisions: u64,
    /// The most open sessions; zero for more than there are clients.
    #[serde(default)]
    pub sessions_max: u32,
    /// After this without a request a session ends; zero for longer than any run.
    #[serde(default)]
    pub session_idle_us: u64,
    /// Bytes of the log that a start holds in memory; zero for as many as there are.
    #[serde(default)]
    pub replay_bytes_max: u32,
    pub client_timeout_us: u64,
    /// How long members let requests wait for a leader; zero for a time that follows from the seed,
    /// often shorter than an election takes.
    #[serde(default)]
    pub wait_max_us: u64,
    /// Clients ask members of their own zone, where there are any.
    #[serde(default)]
    pub clients_stay_near: bool,
    /// The feature level that the cluster rises to; zero for what a new one has. Streams need the fourth.
    #[serde(default)]
    pub feature_level: u32,
    /// Until then the level is the one before, as long as members of the last release are there.
    #[serde(default)]
    pub upgraded_us: u64,
    /// Bytes after which a file of streams' records is followed by the next; zero for many.
    #[serde(default)]
    pub record_file_bytes: u32,
}

/// The network. Chances are in parts per million, per message.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case", deny_unknown_fields)]
pub struct NetworkParams {
    pub delay_min_us: u64,
    /// The mean of what comes on top (exponential); zero for links that keep the order.
    pub delay_mean_us: u64,
    pub loss_ppm: u32,
    pub duplicate_ppm: u32,
    /// A copy is delivered again, up to seconds later.
    pub replay_ppm: u32,
    /// Garbled on the way, which the receiving end's checksum sees: the message is lost.
    pub corrupt_ppm: u32,
    /// A chunk of a snapshot is damaged before the transport computes its checksum, and so arrives.
    #[serde(default)]
    pub chunk_damage_ppm: u32,
    /// The zone of each member; empty for one zone. Members that come later are in zone 0.
    pub zones: Vec<u32>,
    /// The zone of each client; clients without a place are in zone 0.
    #[serde(default)]
    pub client_zones: Vec<u32>,
    /// One-way delay between zones, added to the above.
    pub zone_delay_us: Vec<Vec<u64>>,
}

/// The disks. Chances are in parts per million, per operation.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case", deny_unknown_fields)]
pub struct DiskParams {
    /// The least time that a sync takes.
    pub sync_min_us: u64,
    /// The mean of what comes on top (exponential).
    pub sync_mean_us: u64,
    /// A sync that takes a hundred times as long.
    pub slow_ppm: u32,
    /// The bytes that the disk has; zero for enough.
    pub capacity_bytes: u64,
}

/// The clocks, one place per member; members without a place have a true clock.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case", deny_unknown_fields)]
pub struct ClockParams {
    /// Wall clock minus true time.
    pub offset_us: Vec<i64>,
    /// How much faster than true time the timers' clock runs.
    pub rate_ppm: Vec<i32>,
}

/// Something that goes wrong, or that an operator does.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Fault {
    /// The member's wall clock jumps.
    ClockJump { member: MemberNumber, by_us: i64 },
    /// A clone of the member runs at another address, and calls the others until one refuses it.
    Cloned { member: MemberNumber },
    /// A member that was removed, and has ended when it heard so, is started again. Its directory was edited:
    /// it says that every other member is another than it was.
    Comeback { member: MemberNumber },
    /// Somebody copies the member's directory, for a later `PutBack`.
    Copied { member: MemberNumber },
    /// The member loses power and comes back.
    Crash { member: MemberNumber, keep: CrashRetention, down_us: u64 },
    /// Two members that are down swap disks, which both must notice (they stay down if they do).
    DiskSwap { first: MemberNumber, second: MemberNumber },
    /// Syncs do not return for this long.
    DiskStuck { member: MemberNumber, for_us: u64 },
    /// The next sync fails. The pages that it was to write are dropped; or some are written, and the
    /// kernel keeps the others in its cache and takes them for written. The member stops, and is
    /// restarted after a while.
    DiskSyncError {
        member: MemberNumber,
        down_us: u64,
        #[serde(default)]
        is_kept: bool,
    },
    /// The disk has no room for this long, once so many operations that need some have found it.
    DiskFull {
        member: MemberNumber,
        for_us: u64,
        #[serde(default)]
        spared: u32,
    },
    /// One more client than the script has does this from now on. Only under PBFT.
    FaultyClient { trick: ClientAttack },
    /// A new cluster is forced from the member's directory, as a crash would leave it. The old cluster goes on.
    Forced { member: MemberNumber, keep: CrashRetention },
    /// The member is restarted with an edited directory, and takes every other one for another than it was.
    /// After a while somebody puts it in order.
    Forged { member: MemberNumber, for_us: u64 },
    /// The member lies for this long, or for good. A lie outlasts the end of the other faults.
    Lie { member: MemberNumber, lie: Lie, for_us: Option<u64> },
    /// One direction of a link changes for a while.
    Link { from: MemberNumber, to: MemberNumber, state: LinkState, for_us: u64 },
    /// An operator's action.
    Operator(OperatorAction),
    /// The member is not scheduled for this long; its disk goes on.
    Pause { member: MemberNumber, for_us: u64 },
    /// Members of different groups do not reach each other for this long. Those in no group form
    /// one of their own.
    Partition { groups: Vec<Vec<MemberNumber>>, for_us: u64 },
    /// The member is stopped, and started from the copy that was made of its directory. An image does not look
    /// like a copy. An operator replaces the member if it is refused.
    PutBack { member: MemberNumber, is_image: bool, down_us: u64 },
    /// The member loses its disk and is started again as the one that it was, with an empty one. Others have
    /// to see that. An operator replaces it when it has ended.
    Reborn { member: MemberNumber, down_us: u64 },
    /// A new cluster is restored from a backup of the member. The old cluster goes on.
    Restored { member: MemberNumber },
    /// The member loses power; before it comes back, acknowledged bytes of its log or newest
    /// snapshot rot, or a sector of them can't be read any more, within what the others can repair; or
    /// the file that says whose disk it is is gone.
    Rot {
        member: MemberNumber,
        place: u64,
        down_us: u64,
        #[serde(default)]
        is_unreadable: bool,
    },
    /// As `Rot`, but a whole sector or frame holds another one's content (a misdirected write), or
    /// what it held before (a lost write).
    SectorSwap { member: MemberNumber, place: u64, is_lost: bool, down_us: u64 },
    /// As `Rot`, but a whole file of the log is gone.
    SegmentLost { member: MemberNumber, place: u64, down_us: u64 },
    /// Bytes of the newest snapshot rot while the member runs on. It finds out when it sends the
    /// snapshot to a follower, or starts from it.
    SnapshotRot { member: MemberNumber, place: u64 },
    /// Timers fire late by this much for a while.
    TimerStarvation { member: MemberNumber, late_us: u64, for_us: u64 },
    /// The member loses its disk for good. An operator removes it and adds a new one in its place.
    Wipe { member: MemberNumber },
}

/// What an operator does.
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
    /// Cuts a snapshot on the member.
    Snapshot { member: MemberNumber },
    /// Hands leadership over.
    Transfer { to: Option<MemberNumber> },
}

/// Which unsynced writes survive a loss of power.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum CrashRetention {
    /// Everything, as when only the process dies.
    All,
    Nothing,
    /// Those written first.
    Prefix,
    /// Any subset of sectors and names.
    Subset,
}

/// How one direction of a link is.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum LinkState {
    /// Messages wait and all come at the end.
    Clogged,
    /// Messages are lost.
    Cut,
    /// Messages take this much longer.
    Slow { by_us: u64 },
}

/// A message by name: the how manieth one from one member to another. Clients are members
/// numbered from 1000.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct MessageKey {
    pub from: u32,
    pub to: u32,
    pub number: u64,
}

/// The fate of one message, written down.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ScriptedMessageFault {
    pub message: MessageKey,
    #[serde(rename = "fate")]
    pub fault: MessageFault,
}

/// What becomes of a message.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum MessageFault {
    /// It arrives once after each of these delays: none for a lost message, two for a duplicate. What a
    /// client asks arrives once at most, as over TCP.
    Arrives { after_us: Vec<u64> },
}
