//! etcd's Auth service, translated to [`synod_access`].

mod roles;
mod switch;
mod users;

use synod_access::AdminError;
use synod_etcd_proto::etcdserverpb::ResponseHeader;

use crate::Error;
use crate::call::Shared;

/// Converts the result of changing users or roles to a response header or an error.
fn change_header(shared: &Shared, result: Result<(), AdminError>) -> Result<ResponseHeader, Error> {
    match result {
        Ok(()) => Ok(shared.standing.header()),
        Err(AdminError::Access(error)) => Err(shared.txn_error(error)),
        Err(error) => Err(error.into()),
    }
}
