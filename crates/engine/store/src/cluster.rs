//! Membership and status of the cluster behind a store.
//!
//! This trait is separate from [`Store`](crate::Store), because only operator commands and some
//! fronts need it.

use std::collections::BTreeMap;
use std::time::Duration;

use synod_base::{LogPosition, MemberId};
use thiserror::Error as ThisError;
use tokio::sync::mpsc;

use crate::{
    BoxFuture, Bytes, Consistency, Error, HealthCheckResult, MemberMetrics, MemberStatus,
    WatchedRange,
};

/// Administers a cluster through one of its members. Any member accepts changes and forwards them
/// to the leader.
///
/// Cancel safety: dropping the future of a change leaves its outcome unknown; dropping any other
/// has no effect.
pub trait Cluster: Send + Sync + 'static {
    /// Returns this member's status, without contacting others.
    fn status(&self) -> BoxFuture<'_, Result<MemberStatus, Error>>;

    /// Returns whether this is a PBFT member in this process.
    fn runs_pbft(&self) -> bool {
        false
    }

    /// Returns this member's metrics, or `None` if it is remote.
    fn metrics(&self) -> Option<MemberMetrics> {
        None
    }

    /// Returns the ranges watched on this member, or `None` if it is remote.
    fn watched_ranges(&self) -> Option<Vec<WatchedRange>> {
        None
    }

    /// Collects a health report from every member, which needs no quorum. Returns `None` if this
    /// member is remote or runs PBFT.
    fn check_health(
        &self,
    ) -> BoxFuture<'_, Result<Option<BTreeMap<MemberId, HealthCheckResult>>, Error>> {
        Box::pin(async { Ok(None) })
    }

    /// Returns all members, ordered by id.
    fn members(&self, consistency: Consistency) -> BoxFuture<'_, Result<Vec<MemberInfo>, Error>>;

    /// Adds a member that has not started yet. It joins as a learner, so that no quorum depends on
    /// a member without data. Unless `is_learner` is set, it is promoted automatically once it has
    /// caught up.
    fn add_member(
        &self,
        member: NewMember,
    ) -> BoxFuture<'_, Result<MemberInfo, ClusterChangeError>>;

    fn remove_member(&self, id: MemberId) -> BoxFuture<'_, Result<(), ClusterChangeError>>;

    /// Promotes a learner that has caught up to a voter.
    fn promote_member(&self, id: MemberId) -> BoxFuture<'_, Result<(), ClusterChangeError>>;

    /// Changes a member's peer URLs.
    fn update_member(
        &self,
        id: MemberId,
        peer_urls: Vec<String>,
    ) -> BoxFuture<'_, Result<(), ClusterChangeError>>;

    /// Transfers leadership from the current leader. `None` picks the most up-to-date voter.
    fn transfer_leadership(
        &self,
        to: Option<MemberId>,
    ) -> BoxFuture<'_, Result<MemberId, ClusterChangeError>>;

    /// Creates a token with which one new member can join. This needs a cluster whose members use
    /// certificates, and a member that holds the certificate authority.
    fn invite(&self, valid_for: Duration) -> BoxFuture<'_, Result<String, ClusterChangeError>>;

    /// Shares the members' certificate authority with another member, which can then invite and
    /// admit members. Works only in the process of a member that holds the authority.
    fn share_authority(&self, _to: MemberId) -> BoxFuture<'_, Result<(), ClusterChangeError>> {
        let feature = "sharing an authority here; use the member that has authority.pem";
        Box::pin(async move { Err(Error::Unsupported { feature: feature.into() }.into()) })
    }

    /// Streams a snapshot file of the whole group. Without a quorum, falls back to
    /// [`snapshot_with_log`](Self::snapshot_with_log).
    fn snapshot(&self) -> BoxFuture<'_, Result<SnapshotStream, Error>>;

    /// Returns this member's last log position if it cannot reach a quorum for some seconds.
    /// Returns `None` otherwise, or if the member is remote.
    fn log_end_without_quorum(&self) -> BoxFuture<'_, Result<Option<LogPosition>, Error>> {
        Box::pin(async { Ok(None) })
    }

    /// Streams a snapshot of the state after this member's last log entry, committed or not.
    fn snapshot_with_log(&self) -> BoxFuture<'_, Result<SnapshotStream, Error>> {
        self.snapshot()
    }
}

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct MemberInfo {
    /// Never reused for another member.
    pub id: MemberId,
    /// Empty until the member first starts.
    pub name: String,
    pub peer_urls: Vec<String>,
    /// Empty until the member first starts.
    pub client_urls: Vec<String>,
    pub is_learner: bool,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct NewMember {
    pub peer_urls: Vec<String>,
    /// Whether the member stays a learner instead of being promoted automatically.
    pub is_learner: bool,
}

/// The bytes of a snapshot as they are read.
#[derive(Debug)]
pub struct SnapshotStream {
    /// The total length in bytes.
    pub len: u64,
    /// The chunks, in order. The stream ends early only with an error.
    pub parts: mpsc::Receiver<Result<Bytes, Error>>,
}

/// The reason a cluster change failed.
#[derive(Clone, Debug, ThisError)]
pub enum ClusterChangeError {
    /// Another change is in progress, or the leader is new. Retry later.
    #[error("the cluster is busy with another change")]
    Busy,
    #[error("{url:?} is not a valid member URL: {reason}")]
    InvalidUrl { url: String, reason: String },
    #[error("member {0} already exists")]
    MemberExists(MemberId),
    #[error("member {0} not found")]
    MemberNotFound(MemberId),
    /// Only learners can be promoted.
    #[error("member {0} is not a learner")]
    NotLearner(MemberId),
    /// No leader was found in time. The request had no effect.
    #[error("the cluster has no leader")]
    NotLeader,
    /// The learner's log is too far behind.
    #[error("learner {0} has not caught up with the leader yet")]
    NotReady(MemberId),
    #[error("peer URL {0} is already in use")]
    PeerUrlExists(String),
    /// Too few members would be up for a quorum after the change.
    #[error("after this change no quorum would be up")]
    QuorumAtRisk,
    #[error(transparent)]
    Store(#[from] Error),
    /// The new leader did not take over in time.
    #[error("the leadership transfer timed out after {0:?}")]
    TransferTimedOut(Duration),
    /// The learner limit is reached.
    #[error("the cluster already has the maximum of {0} learners")]
    TooManyLearners(usize),
}
