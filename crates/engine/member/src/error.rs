//! Converts the replica's errors to the store's.

use synod_store::Error;

pub(crate) fn store_error(error: synod_replica::Error) -> Error {
    match error {
        // In both cases the request had no effect and can be retried.
        synod_replica::Error::Busy | synod_replica::Error::NotLeader { .. } => Error::Busy,
        synod_replica::Error::Denied { reason } => Error::Denied { reason },
        synod_replica::Error::Rejected(rejection) => Error::Rejected(rejection),
        synod_replica::Error::Stopped { reason } => Error::Stopped { reason },
        synod_replica::Error::TooLarge { len, max } => Error::TooLarge { len, max },
        synod_replica::Error::Unknown { reason } => Error::Unknown { reason },
        other => Error::Unknown { reason: other.to_string() },
    }
}
