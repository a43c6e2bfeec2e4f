//! Classifies etcd's errors by their texts, which are stable because many clients match them.

use std::error::Error as Cause;
use std::iter::successors;

use synod_keyspace::Error as KeyspaceError;
use synod_store::Error;
use tonic::{Code, ConnectError, Status};

/// etcd's default request size limit. gRPC reads up to [`REQUEST_OVERHEAD`] more bytes before it
/// rejects a message.
const REQUEST_BYTES_MAX: usize = 3 << 19;
const REQUEST_OVERHEAD: usize = 512 << 10;

/// Determines the error for a lost response: only a write has an unknown outcome.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum CallKind {
    Read,
    Write,
}

/// A classified etcd error. The specific variants need context from the caller to become a store
/// error.
#[derive(Clone, Debug)]
pub(crate) enum EtcdError {
    Compacted,
    NoSpace,
    FutureRevision,
    KeyNotFound,
    LeaseExists,
    LeaseNotFound,
    Other(Error),
    /// Holds the size limit, if etcd reported it.
    TooLarge(Option<usize>),
}

impl EtcdError {
    pub(crate) fn new(kind: CallKind, status: &Status) -> Self {
        let text = status.message();
        let reason = || format!("etcd: {text}");
        match text {
            "etcdserver: key not found" => Self::KeyNotFound,
            "etcdserver: lease already exists" => Self::LeaseExists,
            "etcdserver: mvcc: database space exceeded" => Self::NoSpace,
            "etcdserver: mvcc: required revision has been compacted" => Self::Compacted,
            "etcdserver: mvcc: required revision is a future revision" => Self::FutureRevision,
            "etcdserver: request is too large" => Self::TooLarge(None),
            "etcdserver: requested lease not found" => Self::LeaseNotFound,
            "etcdserver: no leader" | "etcdserver: too many requests" => Self::Other(Error::Busy),
            _ if is_grpc_size_error(text) => Self::TooLarge(parse_size_limit(text)),
            _ if is_connect_error(status) => Self::Other(Error::Unreachable { reason: reason() }),
            _ if is_auth_error(status) => Self::Other(Error::Denied { reason: reason() }),
            // The request was rejected before it had any effect.
            _ if is_rejection(status.code()) => Self::Other(Error::Unsupported {
                feature: format!("this request ({})", reason()).into(),
            }),
            _ => Self::Other(match kind {
                CallKind::Read => Error::Unreachable { reason: reason() },
                CallKind::Write => Error::Unknown { reason: reason() },
            }),
        }
    }
}

/// Converts an etcd error without adding context.
pub(crate) fn store_error(kind: CallKind, status: &Status) -> Error {
    match EtcdError::new(kind, status) {
        EtcdError::KeyNotFound => KeyspaceError::KeyNotFound.into(),
        EtcdError::TooLarge(max) => too_large(0, max),
        EtcdError::Other(error) => error,
        EtcdError::Compacted
        | EtcdError::NoSpace
        | EtcdError::FutureRevision
        | EtcdError::LeaseExists
        | EtcdError::LeaseNotFound => {
            Error::Unknown { reason: format!("etcd: {}", status.message()) }
        }
    }
}

/// Returns the error for an oversized request of `len` bytes. If etcd reported no limit, its
/// default is assumed.
pub(crate) fn too_large(len: usize, max: Option<usize>) -> Error {
    let max = max.unwrap_or(REQUEST_BYTES_MAX);
    Error::TooLarge { len: len.max(max + 1), max }
}

/// Returns whether gRPC rejected a message for its size, before etcd processed it.
fn is_grpc_size_error(text: &str) -> bool {
    text.contains("received message larger than max")
}

/// Derives etcd's request size limit from gRPC's size error.
fn parse_size_limit(text: &str) -> Option<usize> {
    let (_, max) = text.strip_suffix(')')?.rsplit_once(" vs. ")?;
    max.parse::<usize>().ok()?.checked_sub(REQUEST_OVERHEAD)
}

/// Returns whether no member accepted the connection.
fn is_connect_error(status: &Status) -> bool {
    let mut causes = successors(status.source(), |&error| error.source());
    causes.any(<dyn Cause>::is::<ConnectError>)
}

/// Returns whether authentication or authorization failed.
fn is_auth_error(status: &Status) -> bool {
    let is_unknown_user = matches!(
        status.message(),
        "etcdserver: authentication failed, invalid user ID or password"
            | "etcdserver: user name is empty"
    );
    is_unknown_user || matches!(status.code(), Code::PermissionDenied | Code::Unauthenticated)
}

fn is_rejection(code: Code) -> bool {
    matches!(
        code,
        Code::FailedPrecondition | Code::InvalidArgument | Code::OutOfRange | Code::Unimplemented
    )
}

#[cfg(test)]
mod tests {
    use synod_dial::SharedEndpoints;
    use synod_etcd_proto::etcdserverpb::TxnRequest;
    use synod_task::Tasks;

    use super::*;
    use crate::connection::EtcdConnection;
    use crate::connector::MemberConnector;

    #[test]
    fn only_lost_writes_have_unknown_outcome() {
        let lost = Status::unavailable("the connection was reset");
        let read = EtcdError::new(CallKind::Read, &lost);
        assert!(matches!(read, EtcdError::Other(Error::Unreachable { .. })), "{read:?}");
        let write = EtcdError::new(CallKind::Write, &lost);
        assert!(matches!(write, EtcdError::Other(Error::Unknown { .. })), "{write:?}");
        let denied = Status::permission_denied("etcdserver: permission denied");
        let anonymous = Status::invalid_argument("etcdserver: user name is empty");
        for status in [denied, anonymous] {
            let write = EtcdError::new(CallKind::Write, &status);
            assert!(matches!(write, EtcdError::Other(Error::Denied { .. })), "{write:?}");
        }
    }

    #[test]
    fn recognizes_oversized_request() {
        // Captured from etcd 3.5.1 with `--max-request-bytes 2000000`.
        let text = "grpc: received message larger than max (3000018 vs. 2524288)";
        let rejected = EtcdError::new(CallKind::Write, &Status::resource_exhausted(text));
        let EtcdError::TooLarge(max) = rejected else { panic!("{rejected:?}") };
        assert!(matches!(
            too_large(3_000_018, max),
            Error::TooLarge { len: 3_000_018, max: 2_000_000 }
        ));
        // A closed HTTP/2 connection can produce the same code.
        let lost =
            EtcdError::new(CallKind::Write, &Status::resource_exhausted("h2: too many pings"));
        assert!(matches!(lost, EtcdError::Other(Error::Unknown { .. })), "{lost:?}");
    }

    #[tokio::test]
    async fn unsent_write_is_unreachable() {
        // Nothing listens on port 1.
        let connector =
            MemberConnector::new(SharedEndpoints::from_addresses(["127.0.0.1:1"]), None, None);
        let connection = EtcdConnection::new(connector, &Tasks::new());
        let rejected = connection.unary(TxnRequest::default()).await.unwrap_err();
        let write = EtcdError::new(CallKind::Write, &rejected);
        assert!(matches!(write, EtcdError::Other(Error::Unreachable { .. })), "{write:?}");
    }
}
