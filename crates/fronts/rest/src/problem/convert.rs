//! Converts the errors of lower crates into problems. The matches are exhaustive, so a new variant
//! does not compile until it has a kind.

use synod_events::{ProjectionError, SubscriptionError};
use synod_jobs::{AppChangeError, AppReadError, ApplyError, NotFoundError};
use synod_sagas::SagaError;
use synod_store::{ClusterChangeError, Error as StoreError};

use crate::problem::{Problem, ProblemKind};

impl From<StoreError> for Problem {
    fn from(error: StoreError) -> Self {
        Self::new(store_kind(&error), error.to_string())
    }
}

fn store_kind(error: &StoreError) -> ProblemKind {
    match error {
        StoreError::Busy | StoreError::TooStale { .. } => ProblemKind::Busy,
        StoreError::Denied { .. } => ProblemKind::StoreDenied,
        StoreError::Rejected(rejection) => keyspace_error_kind(rejection),
        StoreError::Stopped { .. } => ProblemKind::StoreStopped,
        StoreError::TooLarge { .. } => ProblemKind::TooLarge,
        StoreError::Unknown { .. } => ProblemKind::OutcomeUnknown,
        StoreError::Unreachable { .. } => ProblemKind::StoreUnreachable,
        StoreError::Unsupported { .. } => ProblemKind::Unsupported,
    }
}

/// Classifies a keyspace error. Only limits can affect any request; other errors that reach this
/// point are bugs in the calling layer.
fn keyspace_error_kind(rejection: &synod_keyspace::Error) -> ProblemKind {
    use synod_keyspace::Error as KeyspaceError;
    match rejection {
        KeyspaceError::FeatureLevelTooLow { .. } => ProblemKind::Unsupported,
        KeyspaceError::QuotaExceeded { .. } | KeyspaceError::RecordQuotaExceeded { .. } => {
            ProblemKind::StoreFull
        }
        KeyspaceError::TooManyOps { .. } => ProblemKind::TooLarge,
        KeyspaceError::Compacted { .. }
        | KeyspaceError::DuplicateKey
        | KeyspaceError::EmptyKey
        | KeyspaceError::EmptyStreamName
        | KeyspaceError::FuturePosition { .. }
        | KeyspaceError::FutureRevision { .. }
        | KeyspaceError::InvalidName
        | KeyspaceError::KeyNotFound
        | KeyspaceError::LeaseExists(_)
        | KeyspaceError::LeaseNotFound(_)
        | KeyspaceError::LeaseTtlOutOfRange
        | KeyspaceError::NestedTooDeep { .. }
        | KeyspaceError::PositionTooOld { .. }
        | KeyspaceError::RecordExists { .. }
        | KeyspaceError::AppendConflict { .. }
        | KeyspaceError::RecordsDropped { .. }
        | KeyspaceError::ResponseEvicted { .. }
        | KeyspaceError::SessionExpired { .. }
        | KeyspaceError::StreamRevisionMismatch { .. }
        | KeyspaceError::TooManyKeyspaces { .. }
        | KeyspaceError::TooManyTags { .. }
        | KeyspaceError::UnknownKeyspace(_) => ProblemKind::Internal,
    }
}

impl From<ClusterChangeError> for Problem {
    fn from(error: ClusterChangeError) -> Self {
        let detail = error.to_string();
        let kind = match error {
            ClusterChangeError::Busy
            | ClusterChangeError::NotLeader
            | ClusterChangeError::TransferTimedOut(_) => ProblemKind::Busy,
            ClusterChangeError::InvalidUrl { .. } => ProblemKind::InvalidBody,
            ClusterChangeError::MemberExists(_)
            | ClusterChangeError::NotLearner(_)
            | ClusterChangeError::NotReady(_)
            | ClusterChangeError::PeerUrlExists(_)
            | ClusterChangeError::TooManyLearners(_) => ProblemKind::MemberConflict,
            ClusterChangeError::MemberNotFound(_) => ProblemKind::MemberNotFound,
            ClusterChangeError::QuorumAtRisk => ProblemKind::QuorumAtRisk,
            ClusterChangeError::Store(error) => return error.into(),
        };
        Self::new(kind, detail)
    }
}

impl From<synod_events::InvalidEventError> for Problem {
    fn from(error: synod_events::InvalidEventError) -> Self {
        Self::new(ProblemKind::InvalidEvent, error.to_string())
    }
}

impl From<NotFoundError> for Problem {
    fn from(error: NotFoundError) -> Self {
        let kind = match error.kind {
            "service" => ProblemKind::ServiceNotFound,
            _ => ProblemKind::AppNotFound,
        };
        Self::new(kind, error.to_string())
    }
}

impl From<AppReadError> for Problem {
    fn from(error: AppReadError) -> Self {
        match error {
            AppReadError::Corrupt(error) => {
                Self::new(ProblemKind::UnreadableValue, error.to_string())
            }
            AppReadError::NotFound(error) => error.into(),
            AppReadError::Store(error) => error.into(),
        }
    }
}

impl From<ApplyError> for Problem {
    fn from(error: ApplyError) -> Self {
        let detail = error.to_string();
        match error {
            ApplyError::Conflict { .. } => Self::new(ProblemKind::ConcurrentChange, detail),
            ApplyError::Corrupt(_) => Self::new(ProblemKind::UnreadableValue, detail),
            ApplyError::DataOnOtherNode { .. } => Self::new(ProblemKind::AppOnOtherNode, detail),
            ApplyError::NoMatchingNode { .. } => Self::new(ProblemKind::InvalidBody, detail),
            ApplyError::MeshUnsupported { .. } | ApplyError::OutdatedNodes { .. } => {
                Self::new(ProblemKind::Unsupported, detail)
            }
            ApplyError::PathConflict { .. } => Self::new(ProblemKind::AppNameTaken, detail),
            ApplyError::Store(error) => error.into(),
            ApplyError::TakenDown { .. } => Self::new(ProblemKind::AppBeingRemoved, detail),
            ApplyError::TooLarge { .. } => Self::new(ProblemKind::TooLarge, detail),
            ApplyError::SaveEnvironment { .. } => Self::new(ProblemKind::Internal, detail),
        }
    }
}

impl From<AppChangeError> for Problem {
    fn from(error: AppChangeError) -> Self {
        let detail = error.to_string();
        match error {
            AppChangeError::Conflict { .. } => Self::new(ProblemKind::ConcurrentChange, detail),
            AppChangeError::Corrupt(_) => Self::new(ProblemKind::UnreadableValue, detail),
            AppChangeError::NotFound(error) => error.into(),
            AppChangeError::CannotRebuild { .. } => Self::new(ProblemKind::CannotRebuild, detail),
            AppChangeError::Refused { .. } => Self::new(ProblemKind::CannotChangeService, detail),
            AppChangeError::Removing { .. } => Self::new(ProblemKind::AppBeingRemoved, detail),
            AppChangeError::Store(error) => error.into(),
        }
    }
}

impl From<synod_registry::Error> for Problem {
    fn from(error: synod_registry::Error) -> Self {
        use synod_registry::Error as RegistryError;
        match error {
            RegistryError::Corrupt(error) => {
                Self::new(ProblemKind::UnreadableValue, error.to_string())
            }
            RegistryError::Store(error) => error.into(),
            // The API only reads the registry. These errors come from writes, which only agents
            // make.
            RegistryError::InvalidName { .. } | RegistryError::NotRegistered(_) => {
                Self::new(ProblemKind::Internal, error.to_string())
            }
        }
    }
}

impl From<ProjectionError> for Problem {
    fn from(error: ProjectionError) -> Self {
        match error {
            ProjectionError::App(error) => error.into(),
            ProjectionError::Subscription(error) => error.into(),
        }
    }
}

impl From<SagaError> for Problem {
    fn from(error: SagaError) -> Self {
        let detail = error.to_string();
        let kind = match error {
            SagaError::App(error) => return error.into(),
            SagaError::Conflict { .. } => ProblemKind::ConcurrentChange,
            SagaError::Corrupt(_) => ProblemKind::UnreadableValue,
            SagaError::Expired { .. } => ProblemKind::EventsGone,
            SagaError::Invalid { .. } => ProblemKind::InvalidBody,
            SagaError::NotApplicable { .. } => ProblemKind::SagaConflict,
            SagaError::NotFound { .. } => ProblemKind::SagaNotFound,
            SagaError::KeyReused { .. } => ProblemKind::IdempotencyKeyReused,
            SagaError::Store(error) => return error.into(),
            SagaError::TooLong { .. } => ProblemKind::TooLarge,
        };
        Self::new(kind, detail)
    }
}

impl From<SubscriptionError> for Problem {
    fn from(error: SubscriptionError) -> Self {
        let detail = error.to_string();
        let kind = match error {
            SubscriptionError::FuturePosition { .. } => ProblemKind::InvalidBody,
            SubscriptionError::Conflict { .. } => ProblemKind::ConcurrentChange,
            SubscriptionError::Corrupt(_) => ProblemKind::UnreadableValue,
            SubscriptionError::EventRemoved { .. } => ProblemKind::EventsGone,
            SubscriptionError::NoDeadLetter { .. } => ProblemKind::DeadLetterNotFound,
            SubscriptionError::NothingToSkip { .. } => ProblemKind::NothingToSkip,
            SubscriptionError::NotPullSubscription { .. } => ProblemKind::NotPullSubscription,
            SubscriptionError::NotServed { .. } => ProblemKind::EventsServedElsewhere,
            SubscriptionError::Store(error) => return error.into(),
        };
        Self::new(kind, detail)
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use synod_keyspace::Error as KeyspaceError;
    use synod_store::KeyspaceId;

    use super::*;

    #[test]
    fn maps_store_errors_to_problem_kinds() {
        let keyspace = KeyspaceId::new(1);
        let text = || String::from("text");
        for (error, kind) in [
            (StoreError::Busy, ProblemKind::Busy),
            (StoreError::Denied { reason: text() }, ProblemKind::StoreDenied),
            (KeyspaceError::EmptyKey.into(), ProblemKind::Internal),
            (
                KeyspaceError::FeatureLevelTooLow { needed: 2, level: 1 }.into(),
                ProblemKind::Unsupported,
            ),
            (
                KeyspaceError::QuotaExceeded { keyspace, used: 2, quota: 1 }.into(),
                ProblemKind::StoreFull,
            ),
            (KeyspaceError::TooManyOps { max: 128 }.into(), ProblemKind::TooLarge),
            (StoreError::Stopped { reason: text() }, ProblemKind::StoreStopped),
            (StoreError::TooLarge { len: 2, max: 1 }, ProblemKind::TooLarge),
            (StoreError::TooStale { age: Duration::ZERO }, ProblemKind::Busy),
            (StoreError::Unknown { reason: text() }, ProblemKind::OutcomeUnknown),
            (StoreError::Unreachable { reason: text() }, ProblemKind::StoreUnreachable),
            (StoreError::Unsupported { feature: "streams".into() }, ProblemKind::Unsupported),
        ] {
            let detail = error.to_string();
            assert_eq!(Problem::from(error), Problem::new(kind, detail));
        }
    }
}
