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
pub(crate) enum Asked {
    Read,
    Write,
}

/// An error of etcd's. Those with a name of their own need more than their text to be told.
#[derive(Clone, Debug)]
pub(crate) enum Failure {
    Compacted,
    Full,
    FutureRevision,
    KeyNotFound,
    LeaseExists,
    LeaseNotFound,
    Other(Error),
    /// The request was refused for its length, with the most that is taken where that is told.
    TooLarge(Option<usize>),
}

impl Failure {
    pub(crate) fn new(asked: Asked, status: &Status) -> Self {
        let text = status.message();
        let reason = || format!("etcd: {text}");
        match text {
            "etcdserver: key not found" => Self::KeyNotFound,
            "etcdserver: lease already exists" => Self::LeaseExists,
            "etcdserver: mvcc: database space exceeded" => Self::Full,
            "etcdserver: mvcc: required revision has been compacted" => Self::Compacted,
            "etcdserver: mvcc: required revision is a future revision" => Self::FutureRevision,
            "etcdserver: request is too large" => Self::TooLarge(None),
            "etcdserver: requested lease not found" => Self::LeaseNotFound,
            "etcdserver: no leader" | "etcdserver: too many requests" => Self::Other(Error::Busy),
            _ if was_unread(text) => Self::TooLarge(read_max(text)),
            _ if was_not_sent(status) => Self::Other(Error::Unreachable { reason: reason() }),
            _ if is_denial(status) => Self::Other(Error::Denied { reason: reason() }),
            // Refused before anything was done.
            _ if is_refusal(status.code()) => Self::Other(Error::Unsupported {
                what: format!("this request ({})", reason()).into(),
            }),
            _ => Self::Other(match asked {
                Asked::Read => Error::Unreachable { reason: reason() },
                Asked::Write => Error::Unknown { reason: reason() },
            }),
        }
    }
}

/// What etcd says, where nothing needs to be added.
pub(crate) fn plain(asked: Asked, status: &Status) -> Error {
    match Failure::new(asked, status) {
        Failure::KeyNotFound => Refusal::KeyNotFound.into(),
        Failure::TooLarge(max) => too_large(0, max),
        Failure::Other(error) => error,
        Failure::Compacted
        | Failure::Full
        | Failure::FutureRevision
        | Failure::LeaseExists
        | Failure::LeaseNotFound => {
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
fn was_unread(text: &str) -> bool {
    text.contains("received message larger than max")
}

/// What such a refusal tells of the longest request that is taken.
fn read_max(text: &str) -> Option<usize> {
    let (_, max) = text.strip_suffix(')')?.rsplit_once(" vs. ")?;
    max.parse::<usize>().ok()?.checked_sub(REQUEST_OVERHEAD)
}

/// Whether no member even accepted the connection.
fn was_not_sent(status: &Status) -> bool {
    let mut causes = successors(status.source(), |&error| error.source());
    causes.any(<dyn Cause>::is::<ConnectError>)
}

/// Whether the user may not do that, or there is none.
fn is_denial(status: &Status) -> bool {
    let is_unknown = matches!(
        status.message(),
        "etcdserver: authentication failed, invalid user ID or password"
            | "etcdserver: user name is empty"
    );
    is_unknown || matches!(status.code(), Code::PermissionDenied | Code::Unauthenticated)
}

fn is_refusal(code: Code) -> bool {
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
    use crate::connection::Connection;
    use crate::members::Members;

    #[test]
    fn a_lost_answer_leaves_only_a_write_open() {
        let lost = Status::unavailable("the connection was reset");
        let read = Failure::new(Asked::Read, &lost);
        assert!(matches!(read, Failure::Other(Error::Unreachable { .. })), "{read:?}");
        let write = Failure::new(Asked::Write, &lost);
        assert!(matches!(write, Failure::Other(Error::Unknown { .. })), "{write:?}");
        let denied = Status::permission_denied("etcdserver: permission denied");
        let nameless = Status::invalid_argument("etcdserver: user name is empty");
        for refusal in [denied, nameless] {
            let write = Failure::new(Asked::Write, &refusal);
            assert!(matches!(write, Failure::Other(Error::Denied { .. })), "{write:?}");
        }
    }

    #[test]
    fn a_request_that_is_too_long_was_refused() {
        // As etcd 3.5.1 with `--max-request-bytes 2000000` has it.
        let text = "grpc: received message larger than max (3000018 vs. 2524288)";
        let refused = Failure::new(Asked::Write, &Status::resource_exhausted(text));
        let Failure::TooLarge(max) = refused else { panic!("{refused:?}") };
        assert!(matches!(
            too_large(3_000_018, max),
            Error::TooLarge { len: 3_000_018, max: 2_000_000 }
        ));
        // The same code also comes from HTTP/2, which has hung up.
        let lost = Failure::new(Asked::Write, &Status::resource_exhausted("h2: too many pings"));
        assert!(matches!(lost, Failure::Other(Error::Unknown { .. })), "{lost:?}");
    }

    #[tokio::test]
    async fn a_write_that_no_member_took_was_not_done() {
        // Nobody listens on port 1.
        let members = Members::new(SharedEndpoints::from_addresses(["127.0.0.1:1"]), None, None);
        let connection = Connection::new(members, &Tasks::new());
        let refused = connection.unary(TxnRequest::default()).await.unwrap_err();
        let write = Failure::new(Asked::Write, &refused);
        assert!(matches!(write, Failure::Other(Error::Unreachable { .. })), "{write:?}");
    }
}
