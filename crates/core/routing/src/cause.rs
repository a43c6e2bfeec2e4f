//! The errors that the proxy reports to its clients.

use std::fmt;
use std::time::Duration;

use crate::{BadRequestError, Rejection, RejectionKind, RouteError};

/// The reason why the proxy failed to serve a request.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ErrorCause {
    /// Connecting to a ready instance failed.
    ConnectFailed {
        /// `<app>/<service>`.
        service: String,
        instance: String,
        reason: String,
    },
    /// No instance of the service is ready.
    NoEndpoints {
        /// `<app>/<service>`.
        service: String,
        /// One line per instance that explains why it is not ready.
        unready_reasons: Vec<String>,
    },
    NoRoute {
        host: String,
        path: String,
    },
    /// The instance has reached its limit of concurrent requests.
    Overloaded {
        /// `<app>/<service>`.
        service: String,
        instance: String,
    },
    BadRequest(BadRequestError),
    /// The circuit breaker has ejected every instance.
    CircuitOpen {
        /// `<app>/<service>`.
        service: String,
    },
    DeadlineExceeded {
        /// `<app>/<service>`.
        service: String,
        after: Duration,
    },
    /// A required part of an aggregated response failed.
    PartFailed {
        part: String,
        status: u16,
        reason: String,
    },
    Rejected(Rejection),
    /// The route's timeout expired.
    Timeout {
        /// `<app>/<service>`.
        service: String,
        /// The route's timeout.
        after: Duration,
    },
    /// The connection to the instance failed before a valid response arrived.
    UpstreamFailed {
        /// `<app>/<service>`.
        service: String,
        instance: String,
        reason: String,
    },
}

impl ErrorCause {
    /// Returns the HTTP status code of the error response.
    #[must_use]
    pub fn status(&self) -> u16 {
        match self {
            Self::ConnectFailed { .. }
            | Self::NoEndpoints { .. }
            | Self::Overloaded { .. }
            | Self::CircuitOpen { .. } => 503,
            Self::NoRoute { .. } => 404,
            Self::BadRequest(error) => error.status(),
            Self::PartFailed { status, .. } => *status,
            Self::Rejected(rejection) => rejection.kind.status(),
            Self::DeadlineExceeded { .. } | Self::Timeout { .. } => 504,
            Self::UpstreamFailed { .. } => 502,
        }
    }

    /// Returns the stable, machine-readable error code.
    #[must_use]
    pub fn code(&self) -> &'static str {
        match self {
            Self::ConnectFailed { .. } => "connect_failed",
            Self::NoEndpoints { .. } => "no_endpoints",
            Self::NoRoute { .. } => "no_route",
            Self::Overloaded { .. } => "overloaded",
            Self::BadRequest(_) => "bad_request",
            Self::CircuitOpen { .. } => "circuit_open",
            Self::DeadlineExceeded { .. } => "deadline_exceeded",
            Self::PartFailed { .. } => "part_failed",
            Self::Rejected(rejection) => rejection.kind.code(),
            Self::Timeout { .. } => "timeout",
            Self::UpstreamFailed { .. } => "upstream_failed",
        }
    }

    /// Returns a short summary without request-specific details.
    #[must_use]
    pub fn title(&self) -> &'static str {
        match self {
            Self::ConnectFailed { .. } => "the instance cannot be reached",
            Self::NoEndpoints { .. } => "no instance is ready",
            Self::NoRoute { .. } => "no route matches",
            Self::Overloaded { .. } => "the instance is overloaded",
            Self::BadRequest(_) => "the request is invalid",
            Self::CircuitOpen { .. } => "the circuit breaker is open",
            Self::DeadlineExceeded { .. } => "the deadline has passed",
            Self::PartFailed { .. } => "a required part failed",
            Self::Rejected(rejection) => rejection.kind.title(),
            Self::Timeout { .. } => "the request took too long",
            Self::UpstreamFailed { .. } => "the instance failed to respond",
        }
    }
}

impl fmt::Display for ErrorCause {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::ConnectFailed { service, instance, reason } => {
                write!(f, "failed to connect to {instance} of {service}: {reason}")
            }
            Self::NoEndpoints { service, unready_reasons } if unready_reasons.is_empty() => {
                write!(f, "no ready instance of {service}: none is running")
            }
            Self::NoEndpoints { service, unready_reasons } => {
                write!(f, "no ready instance of {service}: {}", unready_reasons.join("; "))
            }
            Self::NoRoute { host, path } => write!(f, "no route matches http://{host}{path}"),
            Self::Overloaded { service, instance } => {
                write!(f, "{instance} of {service} has reached its limit of concurrent requests")
            }
            Self::BadRequest(error) => error.fmt(f),
            Self::CircuitOpen { service } => {
                write!(f, "every instance of {service} is ejected after repeated failures")
            }
            Self::DeadlineExceeded { service, after } => {
                write!(f, "{service} did not respond within the deadline of {after:?}")
            }
            Self::PartFailed { part, reason, .. } => write!(f, "part {part} failed: {reason}"),
            Self::Rejected(rejection) => f.write_str(&rejection.reason),
            Self::Timeout { service, after } => {
                write!(f, "{service} did not respond within {after:?}")
            }
            Self::UpstreamFailed { service, instance, reason } => {
                write!(f, "{instance} of {service} failed to respond: {reason}")
            }
        }
    }
}

impl From<Rejection> for ErrorCause {
    fn from(rejection: Rejection) -> Self {
        Self::Rejected(rejection)
    }
}

impl From<RouteError> for ErrorCause {
    fn from(error: RouteError) -> Self {
        let kind = match error {
            RouteError::BadRequest(error) => return Self::BadRequest(error),
            RouteError::NoRoute { host, path } => return Self::NoRoute { host, path },
            RouteError::Protected { .. } => RejectionKind::Forbidden,
            RouteError::Unavailable { .. } => RejectionKind::Unavailable,
        };
        kind.because(error.to_string()).into()
    }
}

impl From<BadRequestError> for ErrorCause {
    fn from(error: BadRequestError) -> Self {
        Self::BadRequest(error)
    }
}
