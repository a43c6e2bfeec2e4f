//! Coverage marks: code paths that at least one simulator seed must reach.
//!
//! With the `marks` feature, `mark!(RaftVoteRefused)` counts how often it is executed; otherwise it
//! compiles to nothing. The simulator reports marks that no seed has hit, since those paths are
//! untested. The idea comes from TigerBeetle's `src/testing/marks.zig`.

/// Checks that the mark exists. Hits are counted only with the `marks` feature.
#[cfg(not(feature = "marks"))]
#[macro_export]
macro_rules! mark {
    ($name:ident) => {{
        const _: $crate::Mark = $crate::Mark::$name;
    }};
}

/// Counts a hit of the mark.
#[cfg(feature = "marks")]
#[macro_export]
macro_rules! mark {
    ($name:ident) => {
        $crate::hit_mark($crate::Mark::$name)
    };
}

macro_rules! marks {
    ($($name:ident,)*) => {
        /// A code path that at least one seed must reach, named after its area and event.
        #[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
        pub enum Mark {
            $($name,)*
        }

        impl Mark {
            pub const ALL: &[Self] = &[$(Self::$name,)*];

            /// Returns the name used in reports.
            #[must_use]
            pub const fn name(self) -> &'static str {
                match self {
                    $(Self::$name => stringify!($name),)*
                }
            }
        }
    };
}

// Alphabetical.
marks! {
    KeyspaceResponseEvicted,
    KeyspaceResponseTooLong,
    KeyspaceBudgetCompacted,
    KeyspaceRecordRepeated,
    KeyspaceReplyForgotten,
    KeyspaceReplyRepeated,
    KeyspaceSequenceLate,
    KeyspaceSessionEvicted,
    KeyspaceSessionIdle,
    KeyspaceSnapshotAborted,
    KeyspaceWatchBehind,
    KeyspaceWatchOvertaken,
    RaftReplyFromNonMember,
    RaftAppendMismatch,
    RaftAppliedBeforeSnapshot,
    RaftApplyHeldBack,
    RaftAuthorityLost,
    RaftCampaign,
    RaftCampaignLost,
    RaftChangeRefused,
    RaftChangeSettledBySnapshot,
    RaftChangeTruncated,
    RaftChunkDamaged,
    RaftChunkOutOfOrder,
    RaftElected,
    RaftJointLeft,
    RaftLeaderFollowed,
    RaftLeaderRetired,
    RaftForwardBusy,
    RaftForwardGap,
    RaftForwardMisdirected,
    RaftForwardFromNonMember,
    RaftForwardedAgain,
    RaftLogTruncated,
    RaftLossSuspected,
    RaftMatchForgotten,
    RaftMessageInvalid,
    RaftMessageStale,
    RaftMismatchStale,
    RaftPreCampaign,
    RaftPreVoteRefused,
    RaftProbeRetried,
    RaftProposalBusy,
    RaftProposalNotPlaced,
    RaftProposalNotSeen,
    RaftProposalOvertaken,
    RaftProposedAgain,
    RaftReadAborted,
    RaftReadIndexMisdirected,
    RaftReadIndexRepeated,
    RaftSnapshotDamaged,
    RaftSnapshotGone,
    RaftSnapshotKeptTail,
    RaftSnapshotOvertaken,
    RaftSnapshotReplacedLog,
    RaftSnapshotResumed,
    RaftSnapshotSent,
    RaftSnapshotUnneeded,
    RaftSnapshotWanted,
    RaftStaleLeaderNotified,
    RaftSteppedDown,
    RaftTermOvertaken,
    RaftTransferCampaign,
    RaftTransferTimedOut,
    RaftTransferred,
    RaftUnknownSettled,
    RaftVoteIgnoredLeaderAlive,
    RaftVoteRefused,
    RaftWindowFull,
    ReplicaApplyInParts,
    ReplicaLeaseExpiryRefused,
    ReplicaLogRepaired,
    ReplicaOlderSnapshotUsed,
    ReplicaReadWaited,
    ReplicaRecordFileFull,
    ReplicaRecordsDamaged,
    ReplicaRecordsFetched,
    ReplicaRecordsRead,
    ReplicaRecordsRepaired,
    ReplicaSnapshotInstalled,
    ReplicaSnapshotReadDamaged,
    ReplicaSnapshotReadGone,
    ReplicaSnapshotRejected,
    ReplicaWatchReseated,
    WalCacheDistrusted,
    WalDamageFound,
    WalDamageIsPast,
    WalDamageRepaired,
    WalNewestSegmentMissing,
    WalResetBySnapshot,
    WalRingProvedDamage,
    WalSealedSegmentDamaged,
    WalSnapshotWins,
    WalTornTailCut,
    WalTruncatedIntoOlderSegment,
}

#[cfg(feature = "marks")]
static HITS: [core::sync::atomic::AtomicU64; Mark::ALL.len()] =
    [const { core::sync::atomic::AtomicU64::new(0) }; Mark::ALL.len()];

/// Counts a hit of `mark`.
#[cfg(feature = "marks")]
pub fn hit_mark(mark: Mark) {
    HITS[mark as usize].fetch_add(1, core::sync::atomic::Ordering::Relaxed);
}

/// Returns each mark's hit count in this process.
#[cfg(feature = "marks")]
pub fn mark_hits() -> impl Iterator<Item = (Mark, u64)> {
    let hits = |mark: &Mark| HITS[*mark as usize].load(core::sync::atomic::Ordering::Relaxed);
    Mark::ALL.iter().map(move |mark| (*mark, hits(mark)))
}
