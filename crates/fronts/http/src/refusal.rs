//! The one place where errors from below become problems. Every variant is named, so that a new one
//! does not compile until it has its kind.

use synod_events::{ProjectionError, SubscriptionError};
use synod_jobs::{ApplyError, ChangeError, NotFound, ReadError};
use synod_sagas::SagaError;
use synod_store::Error as StoreError;

use crate::problem::{Kind, Problem};

impl From<StoreError> for Problem {
    fn from(error: StoreError) -> Self {
        Self::new(store_kind(&error), error.to_string())
    }
}

fn store_kind(error: &StoreError) -> Kind {
    match error {
        StoreError::Busy | StoreError::TooStale { .. } => Kind::Busy,
        StoreError::Denied { .. } => Kind::StoreDenied,
        StoreError::Refused(refusal) => refused_kind(refusal),
        StoreError::Stopped { .. } => Kind::StoreStopped,
        StoreError::TooLarge { .. } => Kind::TooLarge,
        StoreError::Unknown { .. } => Kind::OutcomeUnknown,
        StoreError::Unreachable { .. } => Kind::StoreUnreachable,
        StoreError::Unsupported { .. } => Kind::Unsupported,
    }
}

/// What a state may refuse whoever asks; anything else is a mistake of the layer that asked.
fn refused_kind(refusal: &synod_keyspace::Error) -> Kind {
    use synod_keyspace::Error as Refused;
    match refusal {
        Refused::FeatureLevel { .. } => Kind::Unsupported,
        Refused::QuotaExceeded { .. } | Refused::RecordsFull { .. } => Kind::StoreFull,
        Refused::TooManyOps { .. } => Kind::TooLarge,
        Refused::Compacted { .. }
        | Refused::DuplicateKey
        | Refused::EmptyKey
        | Refused::EmptyStreamName
        | Refused::FuturePosition { .. }
        | Refused::FutureRevision { .. }
        | Refused::InvalidName
        | Refused::KeyNotFound
        | Refused::LeaseExists(_)
        | Refused::LeaseNotFound(_)
        | Refused::LeaseTtlOutOfRange
        | Refused::NestedTooDeep { .. }
        | Refused::ReadOn { .. }
        | Refused::RecordExists { .. }
        | Refused::RecordMatches { .. }
        | Refused::RecordsGone { .. }
        | Refused::ReplyForgotten { .. }
        | Refused::SessionExpired { .. }
        | Refused::StreamRevision { .. }
        | Refused::TooManyKeyspaces { .. }
        | Refused::TooManyTags { .. }
        | Refused::UnknownKeyspace(_) => Kind::Internal,
    }
}

impl From<synod_store::ChangeError> for Problem {
    fn from(error: synod_store::ChangeError) -> Self {
        use synod_store::ChangeError as Refused;
        let detail = error.to_string();
        let kind = match error {
            Refused::Busy | Refused::NotLeader | Refused::TransferTimedOut(_) => Kind::Busy,
            Refused::InvalidUrl { .. } => Kind::InvalidBody,
            Refused::MemberExists(_)
            | Refused::NotLearner(_)
            | Refused::NotReady(_)
            | Refused::PeerUrlExists(_)
            | Refused::TooManyLearners(_) => Kind::MemberConflict,
            Refused::MemberNotFound(_) => Kind::MemberNotFound,
            Refused::QuorumAtRisk => Kind::QuorumAtRisk,
            Refused::Store(error) => return error.into(),
        };
        Self::new(kind, detail)
    }
}

impl From<synod_events::Invalid> for Problem {
    fn from(error: synod_events::Invalid) -> Self {
        Self::new(Kind::InvalidEvent, error.to_string())
    }
}

impl From<NotFound> for Problem {
    fn from(error: NotFound) -> Self {
        let kind = match error.what {
            "service" => Kind::ServiceNotFound,
            _ => Kind::AppNotFound,
        };
        Self::new(kind, error.to_string())
    }
}

impl From<ReadError> for Problem {
    fn from(error: ReadError) -> Self {
        match error {
            ReadError::Corrupt(error) => Self::new(Kind::UnreadableValue, error.to_string()),
            ReadError::NotFound(error) => error.into(),
            ReadError::Store(error) => error.into(),
        }
    }
}

impl From<ApplyError> for Problem {
    fn from(error: ApplyError) -> Self {
        let detail = error.to_string();
        match error {
            ApplyError::Conflict { .. } => Self::new(Kind::ChangedMeanwhile, detail),
            ApplyError::Corrupt(_) => Self::new(Kind::UnreadableValue, detail),
            ApplyError::DataOnOtherNode { .. } => Self::new(Kind::AppOnOtherNode, detail),
            ApplyError::PathConflict { .. } => Self::new(Kind::AppNameTaken, detail),
            ApplyError::Store(error) => error.into(),
            ApplyError::TakenDown { .. } => Self::new(Kind::BeingRemoved, detail),
            ApplyError::TooLarge { .. } => Self::new(Kind::TooLarge, detail),
            ApplyError::Unkept { .. } => Self::new(Kind::Internal, detail),
        }
    }
}

impl From<ChangeError> for Problem {
    fn from(error: ChangeError) -> Self {
        let detail = error.to_string();
        match error {
            ChangeError::Conflict { .. } => Self::new(Kind::ChangedMeanwhile, detail),
            ChangeError::Corrupt(_) => Self::new(Kind::UnreadableValue, detail),
            ChangeError::NotFound(error) => error.into(),
            ChangeError::NotRebuilt { .. } => Self::new(Kind::NotRebuilt, detail),
            ChangeError::Removing { .. } => Self::new(Kind::BeingRemoved, detail),
            ChangeError::Store(error) => error.into(),
        }
    }
}

impl From<synod_registry::Error> for Problem {
    fn from(error: synod_registry::Error) -> Self {
        use synod_registry::Error as Refused;
        match error {
            Refused::Corrupt(error) => Self::new(Kind::UnreadableValue, error.to_string()),
            Refused::Store(error) => error.into(),
            // Reading names nothing, and only agents change registrations.
            Refused::BadName { .. } | Refused::NotRegistered(_) => {
                Self::new(Kind::Internal, error.to_string())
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
            SagaError::Conflict { .. } => Kind::ChangedMeanwhile,
            SagaError::Corrupt(_) => Kind::UnreadableValue,
            SagaError::Gone { .. } => Kind::EventsGone,
            SagaError::Invalid { .. } => Kind::InvalidBody,
            SagaError::Misfit { .. } => Kind::SagaRefuses,
            SagaError::NotFound { .. } => Kind::SagaNotFound,
            SagaError::Reused { .. } => Kind::KeyReused,
            SagaError::Store(error) => return error.into(),
            SagaError::TooLong { .. } => Kind::TooLarge,
        };
        Self::new(kind, detail)
    }
}

impl From<SubscriptionError> for Problem {
    fn from(error: SubscriptionError) -> Self {
        let detail = error.to_string();
        let kind = match error {
            SubscriptionError::Ahead { .. } => Kind::InvalidBody,
            SubscriptionError::Conflict { .. } => Kind::ChangedMeanwhile,
            SubscriptionError::Corrupt(_) => Kind::UnreadableValue,
            SubscriptionError::Gone { .. } => Kind::EventsGone,
            SubscriptionError::NoDeadLetter { .. } => Kind::DeadLetterNotFound,
            SubscriptionError::NothingToSkip { .. } => Kind::NothingToSkip,
            SubscriptionError::NotPulled { .. } => Kind::EventsNotPulled,
            SubscriptionError::NotServed { .. } => Kind::EventsServedElsewhere,
            SubscriptionError::Store(error) => return error.into(),
        };
        Self::new(kind, detail)
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use synod_keyspace::Error as Refusal;
    use synod_store::KeyspaceId;

    use super::*;

    #[test]
    fn store_errors_have_their_kinds() {
        let keyspace = KeyspaceId::new(1);
        let text = || String::from("text");
        for (error, kind) in [
            (StoreError::Busy, Kind::Busy),
            (StoreError::Denied { reason: text() }, Kind::StoreDenied),
            (Refusal::EmptyKey.into(), Kind::Internal),
            (Refusal::FeatureLevel { needed: 2, level: 1 }.into(), Kind::Unsupported),
            (Refusal::QuotaExceeded { keyspace, used: 2, quota: 1 }.into(), Kind::StoreFull),
            (Refusal::TooManyOps { max: 128 }.into(), Kind::TooLarge),
            (StoreError::Stopped { reason: text() }, Kind::StoreStopped),
            (StoreError::TooLarge { len: 2, max: 1 }, Kind::TooLarge),
            (StoreError::TooStale { age: Duration::ZERO }, Kind::Busy),
            (StoreError::Unknown { reason: text() }, Kind::OutcomeUnknown),
            (StoreError::Unreachable { reason: text() }, Kind::StoreUnreachable),
            (StoreError::Unsupported { what: "streams".into() }, Kind::Unsupported),
        ] {
            let detail = error.to_string();
            assert_eq!(Problem::from(error), Problem::new(kind, detail));
        }
    }
}
