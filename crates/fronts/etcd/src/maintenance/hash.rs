//! Hashes of the data, by which members are compared with each other.

use synod_access::RequiredAccess;
use synod_etcd_proto::etcdserverpb::{HashKvRequest, HashKvResponse, HashRequest, HashResponse};
use synod_store::{Consistency, KeyRange, KeyValue, RangeRequest, Revision};
use xxhash_rust::xxh3::Xxh3Default;

use crate::Error;
use crate::call::{Call, Shared};
use crate::convert::{lease_number, revision, revision_number};

/// Keys read at a time, so that nobody else waits long.
const PART_KEYS: usize = 1000;

impl Call for HashRequest {
    type Answer = HashResponse;

    fn access(&self) -> RequiredAccess {
        RequiredAccess::Administer
    }

    async fn serve(self, shared: &Shared) -> Result<HashResponse, Error> {
        let (hash, at) = hash(shared, None).await?;
        Ok(HashResponse { header: Some(shared.standing.header_at(at)), hash })
    }
}

impl Call for HashKvRequest {
    type Answer = HashKvResponse;

    fn access(&self) -> RequiredAccess {
        RequiredAccess::Administer
    }

    async fn serve(self, shared: &Shared) -> Result<HashKvResponse, Error> {
        let (hash, at) = hash(shared, revision(self.revision)).await?;
        let stats = shared.store.stats(shared.keyspace).await?;
        Ok(HashKvResponse {
            header: Some(shared.standing.header_at(stats.revision)),
            hash,
            // As etcd says it of a keyspace that never was compacted.
            compact_revision: match stats.compaction {
                Revision::ZERO => -1,
                compaction => revision_number(compaction),
            },
            hash_revision: revision_number(at),
        })
    }
}

/// A hash of everything that can be read at a revision, the newest by default. Members with the
/// same data have the same; etcd's own is another.
async fn hash(shared: &Shared, at: Option<Revision>) -> Result<(u32, Revision), Error> {
    let mut hash = Xxh3Default::new();
    let mut request = RangeRequest::new(shared.keyspace, KeyRange::all());
    request.revision = at;
    request.limit = Some(PART_KEYS);
    loop {
        // This member's own state is what is asked for.
        let part = shared.store.range(request.clone(), Consistency::Serializable).await?;
        let at = *request.revision.get_or_insert(part.revision);
        part.kvs.iter().for_each(|kv| add(&mut hash, kv));
        let Some(last) = part.kvs.last().filter(|_| part.more) else {
            let low = hash.digest() & u64::from(u32::MAX);
            return Ok((u32::try_from(low).expect("the rest is cut off"), at));
        };
        request.range = KeyRange::From([&*last.key, &[0]].concat().into());
    }
}

fn add(hash: &mut Xxh3Default, kv: &KeyValue) {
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
