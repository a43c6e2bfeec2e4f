//! etcd's error codes and texts.
//!
//! Clients match the full text, some before they check the code, so both are part of the wire
//! format. Only this module defines them.

use synod_access::{AccessError, AdminError, LoginError};
use synod_coordination::QueueError;
use synod_keyspace::Error as KeyspaceError;
use synod_store::{ClusterChangeError, Error as StoreError};
use tonic::{Code, Status};

macro_rules! errors {
    ($($(#[$doc:meta])* $name:ident = $code:ident $text:literal;)+) => {
        /// An error returned to etcd clients.
        #[derive(Clone, Copy, Debug, PartialEq, Eq)]
        pub enum Error {
            $($(#[$doc])* $name,)+
        }

        impl Error {
            /// All variants.
            pub const ALL: &[Self] = &[$(Self::$name),+];

            #[must_use]
            pub fn code(self) -> Code {
                match self {
                    $(Self::$name => Code::$code,)+
                }
            }

            /// Returns the text that clients match.
            #[must_use]
            pub fn text(self) -> &'static str {
                match self {
                    $(Self::$name => $text,)+
                }
            }
        }
    };
}

impl Error {
    /// Converts the error of a transaction. As in etcd, an overloaded member that has a leader reports too many
    /// requests. Clients never retry a transaction by themselves.
    pub(crate) fn from_txn(error: StoreError, has_leader: bool) -> Self {
        match error {
            StoreError::Busy if has_leader => Self::TooManyRequests,
            error => error.into(),
        }
    }

    /// Formats the code and text like a Go gRPC error. A rejected watch uses this as its cancel
    /// reason, which clients match to decide whether to refresh their token.
    pub(crate) fn with_code(self) -> String {
        format!("rpc error: code = {} desc = {}", code_name(self.code()), self.text())
    }
}

/// Returns Go's name for a code, which clients and dashboards match.
pub(crate) fn code_name(code: Code) -> &'static str {
    match code {
        Code::Aborted => "Aborted",
        Code::AlreadyExists => "AlreadyExists",
        Code::Cancelled => "Canceled",
        Code::DataLoss => "DataLoss",
        Code::DeadlineExceeded => "DeadlineExceeded",
        Code::FailedPrecondition => "FailedPrecondition",
        Code::Internal => "Internal",
        Code::InvalidArgument => "InvalidArgument",
        Code::NotFound => "NotFound",
        Code::Ok => "OK",
        Code::OutOfRange => "OutOfRange",
        Code::PermissionDenied => "PermissionDenied",
        Code::ResourceExhausted => "ResourceExhausted",
        Code::Unauthenticated => "Unauthenticated",
        Code::Unavailable => "Unavailable",
        Code::Unimplemented => "Unimplemented",
        Code::Unknown => "Unknown",
    }
}

errors! {
    AuthFailed = InvalidArgument "etcdserver: authentication failed, invalid user ID or password";
    AuthNotEnabled = FailedPrecondition "etcdserver: authentication is not enabled";
    BadLeaderTransferee = FailedPrecondition "etcdserver: bad leader transferee";
    BadMemberUrls = InvalidArgument "etcdserver: given member URLs are invalid";
    Compacted = OutOfRange "etcdserver: mvcc: required revision has been compacted";
    Corrupt = DataLoss "etcdserver: corrupt cluster";
    /// The client's `grpc-timeout` has elapsed.
    DeadlineExceeded = DeadlineExceeded "context deadline exceeded";
    DowngradeInProgress = FailedPrecondition
        "etcdserver: cluster has a downgrade job in progress";
    DowngradeInvalidTarget = InvalidArgument "etcdserver: invalid downgrade target version";
    DowngradeNone = FailedPrecondition "etcdserver: no inflight downgrade job";
    DowngradeWrongFormat = InvalidArgument "etcdserver: wrong downgrade target version format";
    /// A transaction writes a key twice.
    DuplicateKey = InvalidArgument "etcdserver: duplicate key given in txn request";
    /// The request has no leader key.
    ElectionLeaderMissing = Unknown "\"leader\" field must be provided";
    ElectionNoLeader = Unknown "election: no leader";
    ElectionNotLeader = Unknown "election: not leader";
    EmptyKey = InvalidArgument "etcdserver: key is not provided";
    FutureRevision = OutOfRange "etcdserver: mvcc: required revision is a future revision";
    /// The change to users or roles is not allowed.
    InvalidAuthManagement = InvalidArgument "etcdserver: invalid auth management";
    /// The token is unknown or has expired.
    InvalidAuthToken = Unauthenticated "etcdserver: invalid auth token";
    InvalidSortOption = InvalidArgument "etcdserver: invalid sort option";
    /// A put with `ignore_value` or `ignore_lease` found no key.
    KeyNotFound = InvalidArgument "etcdserver: key not found";
    LeaderChanged = Unavailable "etcdserver: leader changed";
    /// The learner's log is behind.
    LearnerNotReady = FailedPrecondition
        "etcdserver: can only promote a learner member which is in sync with leader";
    LeaseExists = FailedPrecondition "etcdserver: lease already exists";
    LeaseNotFound = NotFound "etcdserver: requested lease not found";
    /// A put has both a lease and `ignore_lease`.
    LeaseProvided = InvalidArgument "etcdserver: lease is provided";
    LeaseTtlTooLarge = OutOfRange "etcdserver: too large lease TTL";
    /// The caller's lease expired while it waited for a lock.
    LockExpired = Unknown "mutex: session is expired";
    MemberExists = FailedPrecondition "etcdserver: member ID already exist";
    MemberNotFound = NotFound "etcdserver: member not found";
    MemberNotLearner = FailedPrecondition "etcdserver: can only promote a learner member";
    NoLeader = Unavailable "etcdserver: no leader";
    /// The keyspace is full.
    NoSpace = ResourceExhausted "etcdserver: mvcc: database space exceeded";
    /// The cluster's feature level does not support the operation.
    NotCapable = FailedPrecondition "etcdserver: not capable";
    /// The change would leave too few running members for a quorum.
    NotEnoughStarted = FailedPrecondition
        "etcdserver: re-configuration failed due to not enough started members";
    NotLeader = FailedPrecondition "etcdserver: not leader";
    NotSupportedForLearner = FailedPrecondition "etcdserver: rpc not supported for learner";
    PeerUrlExists = FailedPrecondition "etcdserver: Peer URLs already exists";
    PermissionDenied = PermissionDenied "etcdserver: permission denied";
    PermissionNotGiven = InvalidArgument "etcdserver: permission not given";
    PermissionNotGranted = FailedPrecondition
        "etcdserver: permission is not granted to the role";
    RequestTooLarge = InvalidArgument "etcdserver: request is too large";
    RoleEmpty = InvalidArgument "etcdserver: role name is empty";
    RoleExists = FailedPrecondition "etcdserver: role name already exists";
    RoleNotFound = FailedPrecondition "etcdserver: role name not found";
    RoleNotGranted = FailedPrecondition "etcdserver: role is not granted to the user";
    RootRoleNotGranted = FailedPrecondition "etcdserver: root user does not have root role";
    RootUserNotFound = FailedPrecondition "etcdserver: root user does not exist";
    Stopped = Unavailable "etcdserver: server stopped";
    /// The request may or may not have taken effect.
    Timeout = Unavailable "etcdserver: request timed out";
    TooManyLearners = FailedPrecondition "etcdserver: too many learner members in cluster";
    TooManyOps = InvalidArgument "etcdserver: too many operations in txn request";
    /// The queues are full.
    TooManyRequests = ResourceExhausted "etcdserver: too many requests";
    /// Some members are down.
    Unhealthy = Unavailable "etcdserver: unhealthy cluster";
    /// The health check supports only the empty service name.
    UnknownService = NotFound "unknown service";
    UnsupportedFilter = Unimplemented "RangeStream does not support revision filters";
    UnsupportedOrder = Unimplemented "RangeStream does not support custom sort orders";
    Unsupported = Unimplemented "etcdserver: not supported by the store";
    UserEmpty = InvalidArgument "etcdserver: user name is empty";
    UserExists = FailedPrecondition "etcdserver: user name already exists";
    UserNotFound = FailedPrecondition "etcdserver: user name not found";
    /// A put has both a value and `ignore_value`.
    ValueProvided = InvalidArgument "etcdserver: value is provided";
    WatchCanceled = Cancelled "etcdserver: watch canceled";
    /// A server invariant was violated.
    Internal = Internal "etcdserver: internal error";
}

impl From<Error> for Status {
    fn from(error: Error) -> Self {
        Self::new(error.code(), error.text())
    }
}

impl From<StoreError> for Error {
    fn from(error: StoreError) -> Self {
        match error {
            // The store may be cut off from its quorum. etcd's Go client retries a read at another member only if
            // the code is `Unavailable`.
            StoreError::Busy => Self::NoLeader,
            StoreError::Denied { .. } => Self::PermissionDenied,
            StoreError::Rejected(error) => error.into(),
            // In both cases the client should try another member.
            StoreError::Stopped { .. } | StoreError::Unreachable { .. } => Self::Stopped,
            StoreError::TooLarge { .. } => Self::RequestTooLarge,
            StoreError::TooStale { .. } | StoreError::Unknown { .. } => Self::Timeout,
            StoreError::Unsupported { .. } => Self::Unsupported,
        }
    }
}

impl From<KeyspaceError> for Error {
    fn from(error: KeyspaceError) -> Self {
        match error {
            KeyspaceError::Compacted { .. } => Self::Compacted,
            KeyspaceError::DuplicateKey => Self::DuplicateKey,
            KeyspaceError::EmptyKey => Self::EmptyKey,
            KeyspaceError::FeatureLevelTooLow { .. } => Self::NotCapable,
            KeyspaceError::FutureRevision { .. } => Self::FutureRevision,
            KeyspaceError::KeyNotFound => Self::KeyNotFound,
            KeyspaceError::LeaseExists(_) => Self::LeaseExists,
            KeyspaceError::LeaseNotFound(_) => Self::LeaseNotFound,
            KeyspaceError::LeaseTtlOutOfRange => Self::LeaseTtlTooLarge,
            KeyspaceError::NestedTooDeep { .. } | KeyspaceError::TooManyOps { .. } => {
                Self::TooManyOps
            }
            KeyspaceError::QuotaExceeded { .. } => Self::NoSpace,
            // These concern sessions, streams and keyspaces, which the etcd API does not expose.
            KeyspaceError::EmptyStreamName
            | KeyspaceError::FuturePosition { .. }
            | KeyspaceError::InvalidName
            | KeyspaceError::PositionTooOld { .. }
            | KeyspaceError::RecordExists { .. }
            | KeyspaceError::AppendConflict { .. }
            | KeyspaceError::RecordQuotaExceeded { .. }
            | KeyspaceError::RecordsDropped { .. }
            | KeyspaceError::ResponseEvicted { .. }
            | KeyspaceError::SessionExpired { .. }
            | KeyspaceError::StreamRevisionMismatch { .. }
            | KeyspaceError::TooManyKeyspaces { .. }
            | KeyspaceError::TooManyTags { .. }
            | KeyspaceError::UnknownKeyspace(_) => Self::Internal,
        }
    }
}

impl From<ClusterChangeError> for Error {
    fn from(error: ClusterChangeError) -> Self {
        match error {
            ClusterChangeError::Busy => Self::Unhealthy,
            ClusterChangeError::InvalidUrl { .. } => Self::BadMemberUrls,
            ClusterChangeError::MemberExists(_) => Self::MemberExists,
            ClusterChangeError::MemberNotFound(_) => Self::MemberNotFound,
            ClusterChangeError::NotLeader => Self::NoLeader,
            ClusterChangeError::NotLearner(_) => Self::MemberNotLearner,
            ClusterChangeError::NotReady(_) => Self::LearnerNotReady,
            ClusterChangeError::PeerUrlExists(_) => Self::PeerUrlExists,
            ClusterChangeError::QuorumAtRisk => Self::NotEnoughStarted,
            ClusterChangeError::Store(error) => error.into(),
            ClusterChangeError::TooManyLearners(_) => Self::TooManyLearners,
            ClusterChangeError::TransferTimedOut(_) => Self::Timeout,
        }
    }
}

impl From<AccessError> for Error {
    fn from(error: AccessError) -> Self {
        match error {
            AccessError::Crypto => Self::Internal,
            AccessError::InvalidToken => Self::InvalidAuthToken,
            AccessError::PermissionDenied => Self::PermissionDenied,
            AccessError::Read(error) | AccessError::Txn(error) => error.into(),
            AccessError::Timeout => Self::Timeout,
            AccessError::Unauthenticated => Self::UserEmpty,
        }
    }
}

impl From<LoginError> for Error {
    fn from(error: LoginError) -> Self {
        match error {
            LoginError::Access(error) => error.into(),
            LoginError::Disabled => Self::AuthNotEnabled,
            LoginError::WrongCredentials => Self::AuthFailed,
        }
    }
}

impl From<AdminError> for Error {
    fn from(error: AdminError) -> Self {
        match error {
            AdminError::Access(error) => error.into(),
            AdminError::EmptyRange | AdminError::RootRequired => Self::InvalidAuthManagement,
            AdminError::EmptyRoleName => Self::RoleEmpty,
            AdminError::EmptyUserName => Self::UserEmpty,
            AdminError::PermissionNotGranted => Self::PermissionNotGranted,
            AdminError::RoleExists => Self::RoleExists,
            AdminError::RoleNotFound => Self::RoleNotFound,
            AdminError::RoleNotGranted => Self::RoleNotGranted,
            AdminError::RootRoleNotGranted => Self::RootRoleNotGranted,
            AdminError::RootUserNotFound => Self::RootUserNotFound,
            AdminError::UserExists => Self::UserExists,
            AdminError::UserNotFound => Self::UserNotFound,
        }
    }
}

impl From<QueueError<Self>> for Error {
    fn from(error: QueueError<Self>) -> Self {
        match error {
            QueueError::Backend(error) => error,
            QueueError::EntryLost => Self::LeaseNotFound,
            QueueError::UnexpectedResponse => Self::Internal,
        }
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use synod_store::{KeyspaceId, LeaseId, MemberId, Revision};

    use super::*;

    #[test]
    fn maps_store_errors() {
        let (keyspace, lease, revision) = (KeyspaceId::new(1), LeaseId::new(1), Revision::new(1));
        let text = || String::from("text");
        let mvcc = "etcdserver: mvcc: ";
        for (error, code, expected) in [
            (StoreError::Busy, Code::Unavailable, "etcdserver: no leader".to_owned()),
            (
                KeyspaceError::Compacted { requested: revision, compacted: revision }.into(),
                Code::OutOfRange,
                format!("{mvcc}required revision has been compacted"),
            ),
            (
                KeyspaceError::FutureRevision { requested: revision, newest: revision }.into(),
                Code::OutOfRange,
                format!("{mvcc}required revision is a future revision"),
            ),
            (
                KeyspaceError::QuotaExceeded { keyspace, used: 2, quota: 1 }.into(),
                Code::ResourceExhausted,
                format!("{mvcc}database space exceeded"),
            ),
            (
                KeyspaceError::DuplicateKey.into(),
                Code::InvalidArgument,
                "etcdserver: duplicate key given in txn request".into(),
            ),
            (
                KeyspaceError::EmptyKey.into(),
                Code::InvalidArgument,
                "etcdserver: key is not provided".into(),
            ),
            (
                KeyspaceError::KeyNotFound.into(),
                Code::InvalidArgument,
                "etcdserver: key not found".into(),
            ),
            (
                KeyspaceError::LeaseExists(lease).into(),
                Code::FailedPrecondition,
                "etcdserver: lease already exists".into(),
            ),
            (
                KeyspaceError::LeaseNotFound(lease).into(),
                Code::NotFound,
                "etcdserver: requested lease not found".into(),
            ),
            (
                KeyspaceError::LeaseTtlOutOfRange.into(),
                Code::OutOfRange,
                "etcdserver: too large lease TTL".into(),
            ),
            (
                KeyspaceError::TooManyOps { max: 1 }.into(),
                Code::InvalidArgument,
                "etcdserver: too many operations in txn request".into(),
            ),
            (
                KeyspaceError::FeatureLevelTooLow { needed: 2, level: 1 }.into(),
                Code::FailedPrecondition,
                "etcdserver: not capable".into(),
            ),
            (
                StoreError::Stopped { reason: text() },
                Code::Unavailable,
                "etcdserver: server stopped".into(),
            ),
            (
                StoreError::TooLarge { len: 2, max: 1 },
                Code::InvalidArgument,
                "etcdserver: request is too large".into(),
            ),
            (
                StoreError::TooStale { age: Duration::ZERO },
                Code::Unavailable,
                "etcdserver: request timed out".into(),
            ),
            (
                StoreError::Unknown { reason: text() },
                Code::Unavailable,
                "etcdserver: request timed out".into(),
            ),
        ] {
            let description = format!("{error:?}");
            let status = Status::from(Error::from(error));
            assert_eq!(
                (status.code(), status.message()),
                (code, expected.as_str()),
                "{description}"
            );
        }
    }

    #[test]
    fn maps_membership_errors() {
        let member = MemberId::new(1);
        for (error, expected) in [
            (ClusterChangeError::MemberNotFound(member), "etcdserver: member not found"),
            (
                ClusterChangeError::NotLearner(member),
                "etcdserver: can only promote a learner member",
            ),
            (
                ClusterChangeError::NotReady(member),
                "etcdserver: can only promote a learner member which is in sync with leader",
            ),
            (
                ClusterChangeError::PeerUrlExists(String::new()),
                "etcdserver: Peer URLs already exists",
            ),
            (
                ClusterChangeError::QuorumAtRisk,
                "etcdserver: re-configuration failed due to not enough started members",
            ),
            (
                ClusterChangeError::TooManyLearners(1),
                "etcdserver: too many learner members in cluster",
            ),
            (ClusterChangeError::NotLeader, "etcdserver: no leader"),
        ] {
            assert_eq!(Error::from(error).text(), expected);
        }
    }

    #[test]
    fn transient_errors_are_unavailable() {
        let reason = String::new;
        for error in [
            ClusterChangeError::Busy,
            ClusterChangeError::NotLeader,
            ClusterChangeError::TransferTimedOut(Duration::ZERO),
            StoreError::Busy.into(),
            StoreError::Stopped { reason: reason() }.into(),
            StoreError::TooStale { age: Duration::ZERO }.into(),
            StoreError::Unknown { reason: reason() }.into(),
            StoreError::Unreachable { reason: reason() }.into(),
        ] {
            assert_eq!(Error::from(error.clone()).code(), Code::Unavailable, "{error:?}");
        }
    }

    #[test]
    fn txn_reports_overload_only_with_leader() {
        assert_eq!(Error::from_txn(StoreError::Busy, true), Error::TooManyRequests);
        assert_eq!(Error::from_txn(StoreError::Busy, false), Error::NoLeader);
    }

    #[test]
    fn error_texts_are_unique() {
        let mut texts: Vec<_> = Error::ALL.iter().map(|error| error.text()).collect();
        texts.sort_unstable();
        texts.dedup();
        assert_eq!(texts.len(), Error::ALL.len());
    }
}
