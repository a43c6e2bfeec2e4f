//! Errors as RFC 9457 problem documents.

mod convert;
mod deploy;
mod releases;
mod secrets;

use std::collections::BTreeMap;

use axum::response::{IntoResponse, Response};
use http::header::{CONTENT_TYPE, RETRY_AFTER, WWW_AUTHENTICATE};
use http::{HeaderValue, StatusCode};
use synod_api::ProblemDocument;

use crate::json::Json;

/// An error response.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Problem {
    pub kind: ProblemKind,
    pub detail: String,
    /// Extension members: numbers that a client needs in order to continue.
    pub extensions: BTreeMap<&'static str, u64>,
}

/// The kinds of problem. Their names in `ProblemType` are part of the API.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ProblemKind {
    AccessTokenExists,
    AccessTokenNotFound,
    AppNameTaken,
    AppNotFound,
    AppOnOtherNode,
    AppRunning,
    BadQuery,
    AppBeingRemoved,
    BodyTooLarge,
    Busy,
    CertificateNotFound,
    CertificateNotRenewable,
    ConcurrentChange,
    ConfigConflict,
    ConfigNotFound,
    DataConflict,
    DataNotFound,
    DeadLetterNotFound,
    DaemonStopped,
    EndpointNotFound,
    ConflictingEvent,
    EventIdTaken,
    EventNotFound,
    EventsGone,
    NotPullSubscription,
    EventsServedElsewhere,
    /// The caller is authenticated, but lacks the right.
    Forbidden,
    HostNotAllowed,
    Internal,
    InvalidBody,
    InvalidEvent,
    KeyNotFound,
    IdempotencyKeyReused,
    MalformedBody,
    MemberConflict,
    MemberNotFound,
    MessageTaken,
    MethodNotAllowed,
    CannotChangeService,
    CannotRebuild,
    CannotRollBack,
    NodeInUse,
    NodeNotFound,
    NodeUnreachable,
    NothingToSkip,
    OriginNotAllowed,
    OutcomeUnknown,
    PreconditionFailed,
    QuorumAtRisk,
    ConditionTooOld,
    ReleaseNotFound,
    RootKeyMissing,
    SagaNotFound,
    SagaConflict,
    SecretConflict,
    SecretInUse,
    SecretNotFound,
    ServiceNotFound,
    StoreDenied,
    StoreFull,
    StoreStopped,
    StoreUnreachable,
    SubscriptionNotFound,
    StreamChanged,
    TimerNotFound,
    TooLarge,
    TraceNotFound,
    Unauthorized,
    UnreadableValue,
    Unsupported,
    UnsupportedMediaType,
}

/// The fixed properties of a [`ProblemKind`].
struct ProblemType {
    status: StatusCode,
    name: &'static str,
    title: &'static str,
    /// The code for `synod explain`. Without one, `name` is the code.
    code: Option<&'static str>,
}

impl ProblemKind {
    fn problem_type(self) -> ProblemType {
        use StatusCode as S;
        let (status, name, title, code) = match self {
            Self::AccessTokenExists => {
                (S::CONFLICT, "access-token-exists", "The token's name is taken", None)
            }
            Self::AccessTokenNotFound => {
                (S::NOT_FOUND, "access-token-not-found", "There is no such token", None)
            }
            Self::AppNameTaken => {
                (S::CONFLICT, "app-name-taken", "The app's name is taken", Some("SYN-0002"))
            }
            Self::AppNotFound => (S::NOT_FOUND, "app-not-found", "There is no such app", None),
            Self::AppOnOtherNode => {
                (S::CONFLICT, "app-on-other-node", "The app's data is on another node", None)
            }
            Self::AppRunning => (S::CONFLICT, "app-runs", "The app is running", None),
            Self::BadQuery => (S::BAD_REQUEST, "bad-query", "The query is invalid", None),
            Self::AppBeingRemoved => {
                (S::CONFLICT, "app-being-removed", "The app is being taken down", None)
            }
            Self::BodyTooLarge => {
                (S::PAYLOAD_TOO_LARGE, "body-too-large", "The body is too large", None)
            }
            Self::Busy => (S::SERVICE_UNAVAILABLE, "busy", "The server is busy", None),
            Self::CertificateNotFound => {
                (S::NOT_FOUND, "certificate-not-found", "There is no such certificate", None)
            }
            Self::CertificateNotRenewable => {
                (S::CONFLICT, "certificate-not-renewable", "The daemon cannot renew this", None)
            }
            Self::ConcurrentChange => (
                S::CONFLICT,
                "changed-meanwhile",
                "The request conflicts with a concurrent change",
                None,
            ),
            Self::ConfigConflict => {
                (S::CONFLICT, "config-conflict", "The configuration is at another version", None)
            }
            Self::ConfigNotFound => {
                (S::NOT_FOUND, "config-not-found", "There is no such configuration", None)
            }
            Self::DataConflict => {
                (S::CONFLICT, "data-conflict", "The data cannot be changed now", None)
            }
            Self::DataNotFound => (S::NOT_FOUND, "data-not-found", "The slot has no data", None),
            Self::DeadLetterNotFound => {
                (S::NOT_FOUND, "dead-letter-not-found", "There is no such dead letter", None)
            }
            Self::DaemonStopped => {
                (S::SERVICE_UNAVAILABLE, "ended", "The daemon has stopped", None)
            }
            Self::EndpointNotFound => {
                (S::NOT_FOUND, "endpoint-not-found", "There is no such endpoint", None)
            }
            Self::NotPullSubscription => {
                (S::CONFLICT, "events-not-pulled", "The events are sent to a service", None)
            }
            Self::EventsServedElsewhere => {
                (S::CONFLICT, "events-served-elsewhere", "Another daemon delivers the events", None)
            }
            Self::ConflictingEvent => {
                (S::CONFLICT, "event-came", "A conflicting event exists", None)
            }
            Self::EventIdTaken => {
                (S::CONFLICT, "event-id-taken", "Another event has that source and id", None)
            }
            Self::EventNotFound => {
                (S::NOT_FOUND, "event-not-found", "There is no such event", None)
            }
            Self::EventsGone => (S::GONE, "events-gone", "Retention has removed the events", None),
            Self::Forbidden => (S::FORBIDDEN, "forbidden", "The caller may not do this", None),
            Self::HostNotAllowed => {
                (S::FORBIDDEN, "host-not-allowed", "The host is not allowed", None)
            }
            Self::Internal => (S::INTERNAL_SERVER_ERROR, "internal", "Internal error", None),
            Self::InvalidBody => {
                (S::UNPROCESSABLE_ENTITY, "invalid-body", "The body is invalid", None)
            }
            Self::InvalidEvent => (S::BAD_REQUEST, "invalid-event", "The event is invalid", None),
            Self::KeyNotFound => (S::NOT_FOUND, "key-not-found", "There is no such key", None),
            Self::IdempotencyKeyReused => (
                S::UNPROCESSABLE_ENTITY,
                "idempotency-key-reused",
                "The idempotency key is already in use",
                None,
            ),
            Self::MalformedBody => {
                (S::BAD_REQUEST, "malformed-body", "The body is not valid JSON", None)
            }
            Self::MemberConflict => (
                S::CONFLICT,
                "member-conflict",
                "The change conflicts with the current membership",
                None,
            ),
            Self::MemberNotFound => {
                (S::NOT_FOUND, "member-not-found", "There is no such member", None)
            }
            Self::MessageTaken => {
                (S::CONFLICT, "message-taken", "The message was already taken", None)
            }
            Self::MethodNotAllowed => {
                (S::METHOD_NOT_ALLOWED, "method-not-allowed", "The method is not allowed", None)
            }
            Self::CannotChangeService => (
                S::CONFLICT,
                "cannot-change-service",
                "The service does not allow this change",
                None,
            ),
            Self::CannotRebuild => {
                (S::CONFLICT, "not-rebuilt", "The read model cannot be rebuilt now", None)
            }
            Self::CannotRollBack => {
                (S::CONFLICT, "cannot-roll-back", "The release cannot be restored", None)
            }
            Self::NodeInUse => (S::CONFLICT, "node-in-use", "The node is in use", None),
            Self::NodeNotFound => (S::NOT_FOUND, "node-not-found", "There is no such node", None),
            Self::NodeUnreachable => {
                (S::SERVICE_UNAVAILABLE, "node-unreachable", "A node is unreachable", None)
            }
            Self::NothingToSkip => {
                (S::CONFLICT, "nothing-to-skip", "No such event blocks the subscription", None)
            }
            Self::OriginNotAllowed => {
                (S::FORBIDDEN, "origin-not-allowed", "The origin is not allowed", None)
            }
            Self::OutcomeUnknown => {
                (S::GATEWAY_TIMEOUT, "outcome-unknown", "The outcome is not known", None)
            }
            Self::PreconditionFailed => {
                (S::PRECONDITION_FAILED, "precondition-failed", "The precondition failed", None)
            }
            Self::QuorumAtRisk => {
                (S::CONFLICT, "quorum-at-risk", "No quorum would be left", Some("SYN-0013"))
            }
            Self::ConditionTooOld => {
                (S::CONFLICT, "read-on", "Too many newer events to check the condition", None)
            }
            Self::ReleaseNotFound => {
                (S::NOT_FOUND, "release-not-found", "There is no such release", None)
            }
            Self::RootKeyMissing => {
                (S::CONFLICT, "root-key-missing", "The daemon lacks the root key", None)
            }
            Self::SagaNotFound => (S::NOT_FOUND, "saga-not-found", "There is no such saga", None),
            Self::SagaConflict => {
                (S::CONFLICT, "saga-refuses", "The saga's state does not allow this action", None)
            }
            Self::SecretConflict => {
                (S::CONFLICT, "secret-conflict", "The secret cannot be rotated", None)
            }
            Self::SecretInUse => (S::CONFLICT, "secret-in-use", "A service uses the secret", None),
            Self::SecretNotFound => {
                (S::NOT_FOUND, "secret-not-found", "There is no such secret", None)
            }
            Self::ServiceNotFound => {
                (S::NOT_FOUND, "service-not-found", "There is no such service", None)
            }
            Self::StoreDenied => {
                let title = "The store denied the request";
                (S::FORBIDDEN, "store-denied", title, None)
            }
            Self::StoreFull => (S::INSUFFICIENT_STORAGE, "store-full", "The store is full", None),
            Self::StoreStopped => {
                let title = "The store has stopped";
                (S::SERVICE_UNAVAILABLE, "store-stopped", title, Some("SYN-0009"))
            }
            Self::StoreUnreachable => {
                let title = "The store cannot be reached";
                (S::SERVICE_UNAVAILABLE, "store-unreachable", title, None)
            }
            Self::SubscriptionNotFound => {
                (S::NOT_FOUND, "subscription-not-found", "There is no such subscription", None)
            }
            Self::StreamChanged => {
                (S::CONFLICT, "stream-changed", "The stream is at another revision", None)
            }
            Self::TimerNotFound => {
                (S::NOT_FOUND, "timer-not-found", "There is no such delayed event", None)
            }
            Self::TooLarge => (
                S::UNPROCESSABLE_ENTITY,
                "too-large",
                "The request is too large for the store",
                None,
            ),
            Self::TraceNotFound => {
                (S::NOT_FOUND, "trace-not-found", "There is no such trace", None)
            }
            Self::Unauthorized => {
                (S::UNAUTHORIZED, "unauthorized", "The token is missing or wrong", None)
            }
            Self::UnreadableValue => {
                let title = "A value in the store cannot be read";
                (S::INTERNAL_SERVER_ERROR, "unreadable-value", title, None)
            }
            Self::Unsupported => {
                (S::UNPROCESSABLE_ENTITY, "unsupported", "The operation is not supported", None)
            }
            Self::UnsupportedMediaType => {
                let title = "The media type is not supported";
                (S::UNSUPPORTED_MEDIA_TYPE, "unsupported-media-type", title, None)
            }
        };
        ProblemType { status, name, title, code }
    }
}

impl Problem {
    pub fn new(kind: ProblemKind, detail: impl Into<String>) -> Self {
        Self { kind, detail: detail.into(), extensions: BTreeMap::new() }
    }

    /// Adds an extension member.
    pub fn with(mut self, name: &'static str, number: u64) -> Self {
        self.extensions.insert(name, number);
        self
    }
}

impl IntoResponse for Problem {
    fn into_response(self) -> Response {
        let ProblemType { status, name, title, code } = self.kind.problem_type();
        let document = ProblemDocument {
            r#type: format!("urn:synod:problem:{name}"),
            title: title.to_owned(),
            status: status.as_u16(),
            detail: Some(self.detail),
            code: Some(code.unwrap_or(name).to_owned()),
            extensions: self.extensions,
        };
        let mut response = (status, Json(document)).into_response();
        let headers = response.headers_mut();
        headers.insert(CONTENT_TYPE, HeaderValue::from_static("application/problem+json"));
        if status == StatusCode::UNAUTHORIZED {
            headers.insert(WWW_AUTHENTICATE, HeaderValue::from_static("Bearer"));
        }
        if status == StatusCode::SERVICE_UNAVAILABLE {
            headers.insert(RETRY_AFTER, HeaderValue::from_static("1"));
        }
        response
    }
}
