//! The refusals of a route's policies.

use std::borrow::Cow;

/// A policy refused a request.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Rejection {
    pub kind: RejectionKind,
    /// Any client may see it, unless the kind is [`RejectionKind::Unavailable`].
    pub reason: Cow<'static, str>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RejectionKind {
    Address,
    BodySize,
    Concurrency,
    Cors,
    Forbidden,
    /// No rule of the mesh allows the call.
    Mesh,
    Rate,
    Unauthenticated,
    /// A policy cannot be compiled or evaluated.
    Unavailable,
}

impl RejectionKind {
    #[must_use]
    pub fn because(self, reason: impl Into<Cow<'static, str>>) -> Rejection {
        Rejection { kind: self, reason: reason.into() }
    }

    /// Returns the policy's label in statistics.
    #[must_use]
    pub fn policy(self) -> &'static str {
        match self {
            Self::Address => "address",
            Self::BodySize => "max_body",
            Self::Concurrency => "concurrency",
            Self::Cors => "cors",
            Self::Forbidden | Self::Unauthenticated => "auth",
            Self::Mesh => "mesh",
            Self::Rate => "rate",
            Self::Unavailable => "unavailable",
        }
    }

    pub(crate) fn status(self) -> u16 {
        match self {
            Self::Unauthenticated => 401,
            Self::Address | Self::Cors | Self::Forbidden | Self::Mesh => 403,
            Self::BodySize => 413,
            Self::Concurrency | Self::Rate => 429,
            Self::Unavailable => 503,
        }
    }

    pub(crate) fn code(self) -> &'static str {
        match self {
            Self::Address => "address_denied",
            Self::BodySize => "body_too_large",
            Self::Concurrency => "concurrency_limited",
            Self::Cors => "cors_denied",
            Self::Forbidden => "forbidden",
            Self::Mesh => "mesh_denied",
            Self::Rate => "rate_limited",
            Self::Unauthenticated => "unauthenticated",
            Self::Unavailable => "policy_unavailable",
        }
    }

    pub(crate) fn title(self) -> &'static str {
        match self {
            Self::Address | Self::Cors | Self::Forbidden | Self::Mesh => {
                "the request is not allowed"
            }
            Self::BodySize => "the request body is too large",
            Self::Concurrency | Self::Rate => "too many requests",
            Self::Unauthenticated => "authentication is required",
            Self::Unavailable => "the route is unavailable",
        }
    }
}
