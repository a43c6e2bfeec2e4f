//! What etcd's errors mean. It tells them apart by their texts, which clients in many languages rely on.

use std::error::Error as Cause;
use std::iter::successors;

use synod_keyspace::Error as Refusal;
use synod_store::Error;
use tonic::{Code, ConnectError, Status};

/// Bytes of a request that etcd takes unless it is told otherwise, and how many more gRPC reads before it
/// refuses.
const REQUEST_BYTES_MAX: usize = 3 << 19;
const REQUEST_OVERHEAD: usize = 512 << 10;

/// What was asked, and so what a lost answer leaves open.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum CallKind {
    Read,
    Write,
}

/// An error of etcd's. Those with a name of their own need more than their text to be told.
#[derive(Clone, Debug)]
pub(crate) enum EtcdError {
    Compacted,
    NoSpace,
    FutureRevision,
    KeyNotFound,
    LeaseExists,
    LeaseNotFound,
    Other(Error),
    /// The request was refused for its length, with the most that is taken where that is told.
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
            // Refused before anything was done.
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

/// What etcd says, where nothing needs to be added.
pub(crate) fn store_error(kind: CallKind, status: &Status) -> Error {
    match EtcdError::new(kind, status) {
        EtcdError::KeyNotFound => Refusal::KeyNotFound.into(),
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

/// That a request of `len` bytes is longer than is taken. Where the limit is not told, it is the usual one,
/// unless that would have had room.
pub(crate) fn too_large(len: usize, max: Option<usize>) -> Error {
    let max = max.unwrap_or(REQUEST_BYTES_MAX);
    Error::TooLarge { len: len.max(max + 1), max }
}

/// Whether gRPC refused a message for its length before anybody looked at it.
fn is_grpc_size_error(text: &str) -> bool {
    text.contains("received message larger than max")
}

/// What such a refusal tells of the longest request that is taken.
fn parse_size_limit(text: &str) -> Option<usize> {
    let (_, max) = text.strip_suffix(')')?.rsplit_once(" vs. ")?;
    max.parse::<usize>().ok()?.checked_sub(REQUEST_OVERHEAD)
}

/// Whether no member even accepted the connection.
fn is_connect_error(status: &Status) -> bool {
    let mut causes = successors(status.source(), |&error| error.source());
    causes.any(<dyn Cause>::is::<ConnectError>)
}

/// Whether the user may not do that, or there is none.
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
        // As etcd 3.5.1 with `--max-request-bytes 2000000` has it.
        let text = "grpc: received message larger than max (3000018 vs. 2524288)";
        let rejected = EtcdError::new(CallKind::Write, &Status::resource_exhausted(text));
        let EtcdError::TooLarge(max) = rejected else { panic!("{rejected:?}") };
        assert!(matches!(
            too_large(3_000_018, max),
            Error::TooLarge { len: 3_000_018, max: 2_000_000 }
        ));
        // The same code also comes from HTTP/2, which has hung up.
        let lost =
            EtcdError::new(CallKind::Write, &Status::resource_exhausted("h2: too many pings"));
        assert!(matches!(lost, EtcdError::Other(Error::Unknown { .. })), "{lost:?}");
    }

    #[tokio::test]
    async fn unsent_write_is_unreachable() {
        // Nobody listens on port 1.
        let connector =
            MemberConnector::new(SharedEndpoints::from_addresses(["127.0.0.1:1"]), None, None);
        let connection = EtcdConnection::new(connector, &Tasks::new());
        let rejected = connection.unary(TxnRequest::default()).await.unwrap_err();
        let write = EtcdError::new(CallKind::Write, &rejected);
        assert!(matches!(write, EtcdError::Other(Error::Unreachable { .. })), "{write:?}");
    }
}
