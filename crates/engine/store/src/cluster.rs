//! The cluster behind a store: who belongs to it, and how its members stand.
//!
//! A port of its own, beside [`Store`](crate::Store): layers never need it, operators and fronts
//! that show the cluster do.

use std::collections::BTreeMap;
use std::time::Duration;

use synod_base::{LogPosition, MemberId};
use thiserror::Error as ThisError;
use tokio::sync::mpsc;

use crate::{
    BoxFuture, Bytes, Consistency, Error, HealthCheckResult, MemberMetrics, MemberStatus,
    WatchedRange,
};

/// The members behind a store, spoken to through one of them. Changes may be asked of any: the
/// leader makes them.
///
/// Cancel safety: dropping the future of a change leaves its outcome unknown; the others have no
/// effect.
pub trait Cluster: Send + Sync + 'static {
    /// How the member that was asked stands. Answered without asking others.
    fn status(&self) -> BoxFuture<'_, Result<MemberStatus, Error>>;

    /// Whether this is a PBFT member in this process.
    fn runs_pbft(&self) -> bool {
        false
    }

    /// What the member that was asked has measured; `None` where only it can tell.
    fn metrics(&self) -> Option<MemberMetrics> {
        None
    }

    /// The watches that are open on the member that was asked; `None` where only it can tell.
    fn watch_revisions(&self) -> Option<Vec<WatchedRange>> {
        None
    }

    /// Has the member ask all members how they stand, which needs no quorum; `None` where the member is remote,
    /// and under PBFT.
    fn check_health(
        &self,
    ) -> BoxFuture<'_, Result<Option<BTreeMap<MemberId, HealthCheckResult>>, Error>> {
        Box::pin(async { Ok(None) })
    }

    /// Everyone who belongs to the cluster, by id.
    fn members(&self, consistency: Consistency) -> BoxFuture<'_, Result<Vec<MemberInfo>, Error>>;

    /// Adds a member that is yet to be started. It has no vote at first, since a quorum must not
    /// hang on one that holds nothing yet. Unless it is to stay a learner, it gets its vote by
    /// itself once it has caught up.
    fn add_member(
        &self,
        member: NewMember,
    ) -> BoxFuture<'_, Result<MemberInfo, ClusterChangeError>>;

    fn remove_member(&self, id: MemberId) -> BoxFuture<'_, Result<(), ClusterChangeError>>;

    /// Gives a learner that has caught up a vote.
    fn promote_member(&self, id: MemberId) -> BoxFuture<'_, Result<(), ClusterChangeError>>;

    /// Notes that a member is reached elsewhere from now on.
    fn update_member(
        &self,
        id: MemberId,
        peer_urls: Vec<String>,
    ) -> BoxFuture<'_, Result<(), ClusterChangeError>>;

    /// Hands leadership over, whoever has it; `None` picks the voter that is closest behind.
    fn transfer_leadership(
        &self,
        to: Option<MemberId>,
    ) -> BoxFuture<'_, Result<MemberId, ClusterChangeError>>;

    /// Makes a token with which one new member can join, for so long. Only some members can, and only
    /// where members have certificates.
    fn invite(&self, valid_for: Duration) -> BoxFuture<'_, Result<String, ClusterChangeError>>;

    /// Hands the authority that signs the members' certificates to another member, which can then invite and admit.
    /// Only a member that holds the authority can, and only in its own process.
    fn share_authority(&self, _to: MemberId) -> BoxFuture<'_, Result<(), ClusterChangeError>> {
        let feature = "sharing an authority here; ask the member that has authority.pem";
        Box::pin(async move { Err(Error::Unsupported { feature: feature.into() }.into()) })
    }

    /// A snapshot of everything the group holds, as the bytes of its file. A member that no quorum answers gives
    /// [one with its log](Self::snapshot_with_log).
    fn snapshot(&self) -> BoxFuture<'_, Result<SnapshotStream, Error>>;

    /// Where the log of the member that was asked ends, if no quorum answers it for some seconds. `None` also where
    /// only the member itself can tell.
    fn log_end_without_quorum(&self) -> BoxFuture<'_, Result<Option<LogPosition>, Error>> {
        Box::pin(async { Ok(None) })
    }

    /// A snapshot of the state after the last entry in this member's log, whether that is committed or not.
    fn snapshot_with_log(&self) -> BoxFuture<'_, Result<SnapshotStream, Error>> {
        self.snapshot()
    }
}

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct MemberInfo {
    /// Its id, never used for another member.
    pub id: MemberId,
    /// Its name; empty until it was started for the first time.
    pub name: String,
    /// Where other members reach it.
    pub peer_urls: Vec<String>,
    /// Where clients reach it; empty until it was started for the first time.
    pub client_urls: Vec<String>,
    /// Whether it has no vote.
    pub is_learner: bool,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct NewMember {
    /// Where other members will reach it.
    pub peer_urls: Vec<String>,
    /// Whether it is to stay without a vote.
    pub is_learner: bool,
}

/// The bytes of a snapshot as they are read.
#[derive(Debug)]
pub struct SnapshotStream {
    /// All of its bytes.
    pub len: u64,
    /// Its parts, in order. The stream ends early only with an error.
    pub parts: mpsc::Receiver<Result<Bytes, Error>>,
}

/// Why a cluster was not changed.
#[derive(Clone, Debug, ThisError)]
pub enum ClusterChangeError {
    /// Another change has not ended yet, or the leader is new. Try again.
    #[error("the cluster is busy with another change")]
    Busy,
    /// A member can't be reached there.
    #[error("{url:?} is no URL of a member: {reason}")]
    InvalidUrl {
        url: String,
        /// What is wrong with it.
        reason: String,
    },
    #[error("member {0} exists already")]
    MemberExists(MemberId),
    #[error("member {0} not found")]
    MemberNotFound(MemberId),
    /// Only learners can be promoted.
    #[error("member {0} is no learner")]
    NotLearner(MemberId),
    /// Only a leader can do that, and for a while none was found. Nothing was done.
    #[error("the cluster has no leader")]
    NotLeader,
    /// The learner's log is too far behind.
    #[error("learner {0} has not caught up with the leader yet")]
    NotReady(MemberId),
    /// Another member is reached there.
    #[error("a member is reached at {0} already")]
    PeerUrlExists(String),
    /// After the change too few members would be up to go on.
    #[error("after this change no quorum would be up")]
    QuorumAtRisk,
    #[error(transparent)]
    Store(#[from] Error),
    /// The new leader did not take over in time.
    #[error("leadership was not taken over within {0:?}")]
    TransferTimedOut(Duration),
    /// There are as many learners as may be.
    #[error("the cluster has {0} learners already")]
    TooManyLearners(usize),
}
