//! The `Hash` and `HashKV` methods, used to compare members' data.

use synod_access::RequiredAccess;
use synod_etcd_proto::etcdserverpb::{HashKvRequest, HashKvResponse, HashRequest, HashResponse};
use synod_store::{Consistency, KeyRange, KeyValue, RangeRequest, Revision};
use xxhash_rust::xxh3::Xxh3Default;

use crate::Error;
use crate::call::{CallContext, UnaryCall};
use crate::convert::{lease_number, revision, revision_number};

/// Keys per read, limited so that other requests are not delayed.
const PAGE_SIZE: usize = 1000;

impl UnaryCall for HashRequest {
    type Response = HashResponse;

    fn access(&self) -> RequiredAccess {
        RequiredAccess::Administer
    }

    async fn serve(self, ctx: &CallContext) -> Result<HashResponse, Error> {
        let (hash, read_revision) = hash(ctx, None).await?;
        Ok(HashResponse { header: Some(ctx.status_cache.header_at(read_revision)), hash })
    }
}

impl UnaryCall for HashKvRequest {
    type Response = HashKvResponse;

    fn access(&self) -> RequiredAccess {
        RequiredAccess::Administer
    }

    async fn serve(self, ctx: &CallContext) -> Result<HashKvResponse, Error> {
        let (hash, read_revision) = hash(ctx, revision(self.revision)).await?;
        let stats = ctx.store.stats(ctx.keyspace).await?;
        Ok(HashKvResponse {
            header: Some(ctx.status_cache.header_at(stats.revision)),
            hash,
            // etcd reports -1 if it has never compacted.
            compact_revision: match stats.compaction {
                Revision::ZERO => -1,
                compaction => revision_number(compaction),
            },
            hash_revision: revision_number(read_revision),
        })
    }
}

/// Hashes all keys at a revision, by default the newest. Members with equal data have equal hashes,
/// which differ from etcd's.
async fn hash(
    ctx: &CallContext,
    read_revision: Option<Revision>,
) -> Result<(u32, Revision), Error> {
    let mut hash = Xxh3Default::new();
    let mut request = RangeRequest::new(ctx.keyspace, KeyRange::all());
    request.revision = read_revision;
    request.limit = Some(PAGE_SIZE);
    loop {
        // The hash must cover this member's local state.
        let page = ctx.store.range(request.clone(), Consistency::Serializable).await?;
        let read_revision = *request.revision.get_or_insert(page.revision);
        page.kvs.iter().for_each(|kv| hash_key_value(&mut hash, kv));
        let Some(last) = page.kvs.last().filter(|_| page.more) else {
            let low = hash.digest() & u64::from(u32::MAX);
            return Ok((u32::try_from(low).expect("the hash is masked to 32 bits"), read_revision));
        };
        request.range = KeyRange::From([&*last.key, &[0]].concat().into());
    }
}

fn hash_key_value(hash: &mut Xxh3Default, kv: &KeyValue) {
    for bytes in [&kv.key, &kv.value] {
        hash.update(&(bytes.len() as u64).to_le_bytes());
        hash.update(bytes);
    }
    let lease = kv.lease.map_or(0, lease_number).cast_unsigned();
    let revisions = [kv.create_revision.get(), kv.mod_revision.get()];
    for number in revisions.into_iter().chain([kv.version, lease]) {
        hash.update(&number.to_le_bytes());
    }
}
