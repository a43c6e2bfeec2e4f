//! etcd's Auth service, translated to [`synod_access`].

mod authentication;
mod roles;
mod users;

use synod_access::AdminError;
use synod_etcd_proto::etcdserverpb::ResponseHeader;

use crate::Error;
use crate::call::CallContext;

/// Converts the result of changing users or roles to a response header or an error.
fn change_header(
    ctx: &CallContext,
    result: Result<(), AdminError>,
) -> Result<ResponseHeader, Error> {
    match result {
        Ok(()) => Ok(ctx.status_cache.header()),
        Err(AdminError::Access(error)) => Err(ctx.txn_error(error)),
        Err(error) => Err(error.into()),
    }
}
