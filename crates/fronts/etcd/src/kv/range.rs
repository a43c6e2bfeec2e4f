//! The `Range` method, which reads keys.

use synod_access::{KeyAccess, RequiredAccess};
use synod_etcd_proto::etcdserverpb::range_request::{SortOrder, SortTarget};
use synod_etcd_proto::etcdserverpb::{RangeRequest, RangeResponse, ResponseHeader};
use synod_store::{Consistency, KeyspaceId, RangeSort, RevisionFilter, SortDirection};

use crate::call::{CallContext, UnaryCall};
use crate::convert::{key_range, key_value, revision, signed};
use crate::{Error, EtcdFrontOptions};

impl UnaryCall for RangeRequest {
    type Response = RangeResponse;

    fn check(&self, _: &EtcdFrontOptions) -> Result<(), Error> {
        check(self)
    }

    fn access(&self) -> RequiredAccess {
        RequiredAccess::Keys(vec![access(self)])
    }

    async fn serve(self, ctx: &CallContext) -> Result<RangeResponse, Error> {
        let consistency = consistency(&self);
        let request = to_store(&self, ctx.keyspace);
        let found = ctx.range(request, consistency).await?;
        let header = ctx.status_cache.header_at(found.revision);
        Ok(to_response(&found, header))
    }
}

pub(super) fn check(request: &RangeRequest) -> Result<(), Error> {
    if request.key.is_empty() {
        return Err(Error::EmptyKey);
    }
    let is_valid_order = SortOrder::try_from(request.sort_order).is_ok();
    let is_valid_target = SortTarget::try_from(request.sort_target).is_ok();
    if is_valid_order && is_valid_target { Ok(()) } else { Err(Error::InvalidSortOption) }
}

pub(super) fn access(request: &RangeRequest) -> KeyAccess {
    KeyAccess::Read(key_range(&request.key, &request.range_end))
}

pub(super) fn consistency(request: &RangeRequest) -> Consistency {
    if request.serializable { Consistency::Serializable } else { Consistency::Linearizable }
}

pub(super) fn to_store(request: &RangeRequest, keyspace: KeyspaceId) -> synod_store::RangeRequest {
    synod_store::RangeRequest {
        keyspace,
        range: key_range(&request.key, &request.range_end),
        revision: revision(request.revision),
        limit: usize::try_from(request.limit).ok().filter(|limit| *limit > 0),
        sort: sort(request.sort_target(), request.sort_order()),
        keys_only: request.keys_only,
        count_only: request.count_only,
        filter: RevisionFilter {
            min_create: revision(request.min_create_revision),
            max_create: upper_bound(request.max_create_revision),
            min_mod: revision(request.min_mod_revision),
            max_mod: upper_bound(request.max_mod_revision),
        },
    }
}

/// Converts an upper revision bound. Zero means unbounded, and a negative bound matches nothing.
fn upper_bound(number: i64) -> Option<synod_store::Revision> {
    let bound = u64::try_from(number).unwrap_or(0);
    (number != 0).then(|| synod_store::Revision::new(bound))
}

/// Converts the sort options. The order defaults to ascending, and ascending key order needs no
/// sort.
fn sort(target: SortTarget, order: SortOrder) -> Option<RangeSort> {
    let order = match order {
        SortOrder::None | SortOrder::Ascend if target == SortTarget::Key => return None,
        SortOrder::None | SortOrder::Ascend => SortDirection::Ascending,
        SortOrder::Descend => SortDirection::Descending,
    };
    let target = match target {
        SortTarget::Create => synod_store::SortTarget::CreateRevision,
        SortTarget::Key => synod_store::SortTarget::Key,
        SortTarget::Mod => synod_store::SortTarget::ModRevision,
        SortTarget::Value => synod_store::SortTarget::Value,
        SortTarget::Version => synod_store::SortTarget::Version,
    };
    Some(RangeSort { target, order })
}

pub(super) fn to_response(
    found: &synod_store::RangeResponse,
    header: ResponseHeader,
) -> RangeResponse {
    RangeResponse {
        header: Some(header),
        kvs: found.kvs.iter().map(|kv| key_value(kv)).collect(),
        more: found.more,
        count: signed(found.count as u64),
    }
}
